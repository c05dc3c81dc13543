//! Checks and reserves the ports of the demo's nodes.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use qiang_programs::program::Failure;
use tokio::net::TcpSocket;

/// A reserved port. The system assigns it to no other socket, but a node can still listen on it.
///
/// The socket is bound with `SO_REUSEADDR` and does not listen. If it were closed instead, another
/// process could get the port before the node binds it.
pub(super) struct ReservedPort {
    pub(super) address: SocketAddr,
    _socket: TcpSocket,
}

impl ReservedPort {
    /// Reserves a free port of 127.0.0.1 until the value is dropped.
    pub(super) fn any() -> Result<Self, Failure> {
        let reserve = || -> io::Result<Self> {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            Ok(Self {
                address: socket.local_addr()?,
                _socket: socket,
            })
        };
        reserve().map_err(|error| {
            Failure::Server(format!("cannot find a free port for the demo: {error}"))
        })
    }
}

/// Fails if the port is in use, so that the error appears before a node starts. Another process may
/// still take the port after this check.
pub(super) fn check_free(address: SocketAddr) -> Result<(), Failure> {
    match TcpListener::bind(address) {
        Ok(_) => Ok(()),
        Err(error) => Err(Failure::Server(format!(
            "the demo needs {address}: {error}; stop the process that listens there, or start a new demo on other ports with --base-port"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserved_port_is_in_use_but_a_node_can_listen_on_it() {
        let port = ReservedPort::any().unwrap();
        let refused = TcpSocket::new_v4().unwrap().bind(port.address).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AddrInUse);
        TcpListener::bind(port.address).unwrap();
    }
}
