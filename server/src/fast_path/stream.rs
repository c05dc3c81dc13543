//! A non-blocking socket, with or without TLS.
//!
//! Invariant: only the socket itself causes `WouldBlock`, so a readiness event always follows.

use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;

use mio::net::TcpStream;
use tokio_rustls::rustls::ServerConnection;

pub(super) struct ClientStream {
    pub(super) socket: TcpStream,
    /// The TLS session, after its handshake.
    tls: Option<Box<ServerConnection>>,
}

impl ClientStream {
    pub(super) fn new(socket: std::net::TcpStream, tls: Option<Box<ServerConnection>>) -> Self {
        // Disable Nagle's algorithm, so a response does not wait for the previous one to be
        // acknowledged.
        if let Err(error) = socket.set_nodelay(true) {
            tracing::debug!(%error, "cannot set TCP_NODELAY");
        }
        let socket = TcpStream::from_std(socket);
        ClientStream { socket, tls }
    }

    /// Whether a read that does not fill its buffer proves that no more data is available.
    pub(super) fn short_read_drains(&self) -> bool {
        self.tls.is_none()
    }

    /// Reads like a socket. Returns 0 at EOF.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.socket.read(buffer);
        };
        loop {
            match tls.reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // EOF without `close_notify` is safe: commands are delimited, so truncation is
                // detected.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                read => return read,
            }
            tls.read_tls(&mut self.socket)?;
            tls.process_new_packets().map_err(io::Error::other)?;
        }
    }

    /// Flushes buffered TLS data, then writes a prefix of `bytes` and returns its length. Those
    /// bytes may stay buffered until the next call. Everything has been sent once a call with empty
    /// `bytes` succeeds.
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

    /// Shuts down the sending side, ignoring errors.
    pub(super) fn end(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
        }
        let _ = self.send(&[]);
        let _ = self.socket.shutdown(Shutdown::Write);
    }
}
