//! A non-blocking socket, with or without TLS.
//!
//! Invariant: `WouldBlock` always comes from the socket, never from the TLS layer. The caller can
//! therefore wait for the socket's next readiness event.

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

    /// Whether a short read (one that does not fill the buffer) means that the stream has no more
    /// data.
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
                // An EOF without the TLS `close_notify` alert is safe to accept, because the parser
                // detects a truncated command.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                read => return read,
            }
            tls.read_tls(&mut self.socket)?;
            tls.process_new_packets().map_err(io::Error::other)?;
        }
    }

    /// Flushes buffered TLS data, then writes as much of `bytes` as possible. Returns the number of
    /// bytes accepted.
    ///
    /// With TLS, accepted bytes may stay buffered until the next call. To flush them, call this
    /// with empty `bytes` until it succeeds.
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
