//! Checks and reserves the ports of the demo's nodes.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use qiang_consumers::program::Failure;
use tokio::net::TcpSocket;

/// Whether two sockets with `SO_REUSEADDR` can bind the same address, if the first does not listen.
/// macOS and the BSDs refuse the second.
const CAN_BIND_TWICE: bool = cfg!(target_os = "linux");

/// A reserved port. Linux assigns it to no other socket, but a node can still listen on it.
///
/// The socket is bound with `SO_REUSEADDR` and does not listen. On other systems it would block the
/// node, so it is closed. There, another process could get the port before the node binds it.
pub(super) struct ReservedPort {
    pub(super) address: SocketAddr,
    _socket: Option<TcpSocket>,
}

impl ReservedPort {
    /// Reserves a free port of 127.0.0.1 until the value is dropped.
    pub(super) fn any() -> Result<Self, Failure> {
        Self::bind(CAN_BIND_TWICE)
    }

    fn bind(can_bind_twice: bool) -> Result<Self, Failure> {
        let reserve = || -> io::Result<Self> {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            Ok(Self { address: socket.local_addr()?, _socket: can_bind_twice.then_some(socket) })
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
    fn the_port_stays_free_on_a_system_that_cannot_bind_it_twice() {
        let port = ReservedPort::bind(false).unwrap();
        // Without `SO_REUSEADDR`, Linux refuses a second bind too.
        TcpSocket::new_v4().unwrap().bind(port.address).unwrap();
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_reserved_port_is_in_use_but_a_node_can_listen_on_it() {
        let port = ReservedPort::any().unwrap();
        let refused = TcpSocket::new_v4().unwrap().bind(port.address).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AddrInUse);
        TcpListener::bind(port.address).unwrap();
    }
}
