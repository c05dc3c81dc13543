//! A client's non-blocking socket, with or without TLS. It moves between the fast path and hyper.
//!
//! Invariant: `WouldBlock` always comes from the socket, never from the TLS layer. The caller can
//! therefore wait for the socket's next readiness event.

use std::io::{self, ErrorKind, Read, Write};

use tokio_rustls::rustls::ServerConnection;

/// `S` is the socket type of the event loop that serves the stream. While the stream moves between
/// threads, it is a standard socket.
pub(crate) struct ClientStream<S = std::net::TcpStream> {
    pub(crate) socket: S,
    /// The TLS session, after its handshake.
    pub(crate) tls: Option<Box<ServerConnection>>,
}

/// The result of a read.
pub(crate) struct Received {
    /// The number of bytes read. 0 means EOF.
    pub(crate) length: usize,
    /// Whether the stream has no more data for now. The caller can then skip the next read.
    pub(crate) is_drained: bool,
}

impl<S> ClientStream<S> {
    /// Converts the socket, and keeps the TLS session.
    pub(crate) fn map_socket<T>(self, convert: impl FnOnce(S) -> T) -> ClientStream<T> {
        ClientStream { socket: convert(self.socket), tls: self.tls }
    }

    /// Like [`ClientStream::map_socket`], but logs a failure and closes the connection.
    pub(crate) fn try_map_socket<T>(
        self,
        convert: impl FnOnce(S) -> io::Result<T>,
    ) -> Option<ClientStream<T>> {
        let warn = |error: &_| tracing::warn!(%error, "cannot serve a connection; closing it");
        Some(ClientStream { socket: convert(self.socket).inspect_err(warn).ok()?, tls: self.tls })
    }
}

impl<S: Read + Write> ClientStream<S> {
    /// Reads the available bytes, as far as they fit into `buffer`.
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> io::Result<Received> {
        let received = |length, is_drained| Ok(Received { length, is_drained });
        let mut socket = DrainDetector { socket: &mut self.socket, is_drained: false };
        let Some(tls) = &mut self.tls else {
            return received(socket.read(buffer)?, socket.is_drained);
        };

        let mut length = 0;
        while length < buffer.len() {
            match tls.reader().read(&mut buffer[length..]) {
                Ok(0) => break,
                Ok(more) => length += more,
                // An EOF without the TLS `close_notify` alert is safe to accept, because the
                // parsers detect a truncated request.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => break,
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if socket.is_drained && length > 0 => return received(length, true),

                // No plaintext is buffered, so read and decrypt more records.
                Err(_) => match tls.read_tls(&mut socket) {
                    Ok(_) => {
                        tls.process_new_packets().map_err(io::Error::other)?;
                    }
                    Err(error) if length == 0 => return Err(error),
                    Err(error) => return received(length, error.kind() == ErrorKind::WouldBlock),
                },
            }
        }

        received(length, false)
    }

    /// Flushes buffered TLS data, then writes as much of `bytes` as possible. Returns the number of
    /// bytes accepted.
    ///
    /// With TLS, accepted bytes may stay buffered until the next call. To flush them, call this
    /// with empty `bytes` until it succeeds.
    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let require_progress = |taken| match taken {
            0 => Err(ErrorKind::WriteZero.into()),
            taken => Ok(taken),
        };

        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(&mut self.socket).and_then(require_progress)?;
        }

        match &mut self.tls {
            _ if bytes.is_empty() => Ok(0),
            Some(tls) => tls.writer().write(bytes).and_then(require_progress),
            None => self.socket.write(bytes).and_then(require_progress),
        }
    }

    /// Tells a TLS client that no more data follows. Call it again after `WouldBlock`.
    pub(crate) fn close_tls(&mut self) -> io::Result<()> {
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
        }
        self.send(&[]).map(drop)
    }
}

/// Notices when a read does not fill its buffer, which means that the socket is empty.
struct DrainDetector<'a, S> {
    socket: &'a mut S,
    is_drained: bool,
}

impl<S: Read> Read for DrainDetector<'_, S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.socket.read(buffer)?;
        self.is_drained = length < buffer.len();
        Ok(length)
    }
}
