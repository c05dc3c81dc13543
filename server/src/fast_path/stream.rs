//! A socket that never waits, with TLS or without.
//!
//! Invariant: `WouldBlock` comes from the socket alone, so an event follows when it is over.

use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;

use mio::net::TcpStream;
use tokio_rustls::rustls::ServerConnection;

pub(super) struct ClientStream {
    pub(super) socket: TcpStream,
    /// TLS whose handshake is done.
    tls: Option<Box<ServerConnection>>,
}

impl ClientStream {
    pub(super) fn new(socket: std::net::TcpStream, tls: Option<Box<ServerConnection>>) -> Self {
        // An answer must not wait for the acknowledgement of the one before it.
        if let Err(error) = socket.set_nodelay(true) {
            tracing::debug!(%error, "cannot set TCP_NODELAY");
        }
        let socket = TcpStream::from_std(socket);
        ClientStream { socket, tls }
    }

    /// Whether a read that leaves room in its buffer has taken all there is.
    pub(super) fn short_read_drains(&self) -> bool {
        self.tls.is_none()
    }

    /// Reads as a socket does; 0 is the end.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.socket.read(buffer);
        };
        loop {
            match tls.reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // Commands say where they end, so nothing is cut short unnoticed.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                read => return read,
            }
            tls.read_tls(&mut self.socket)?;
            tls.process_new_packets().map_err(io::Error::other)?;
        }
    }

    /// Sends what it has taken before, then takes some of `bytes`; how many. What it takes may
    /// wait here for the next call: all is sent when one without bytes has succeeded.
    pub(super) fn send(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let some = |taken| match taken {
            0 => Err(ErrorKind::WriteZero.into()),
            taken => Ok(taken),
        };
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(&mut self.socket).and_then(some)?;
        }
        match &mut self.tls {
            _ if bytes.is_empty() => Ok(0),
            Some(tls) => tls.writer().write(bytes).and_then(some),
            None => self.socket.write(bytes).and_then(some),
        }
    }

    /// Says that nothing more is sent. Whether the client hears it is its own affair.
    pub(super) fn end(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
        }
        let _ = self.send(&[]);
        let _ = self.socket.shutdown(Shutdown::Write);
    }
}
