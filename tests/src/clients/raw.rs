//! A raw TCP connection, for requests that no HTTP client would send.
//!
//! Invariant: every read has a timeout, so a server that never responds fails the test instead of
//! hanging it.

use crate::{Response, TestCa};
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};
use tokio_rustls::rustls::{ClientConnection, Stream};

/// Long enough for a busy machine.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(20);

/// A TCP connection that sends arbitrary bytes and parses HTTP responses.
#[derive(Debug)]
pub struct RawConnection {
    stream: TcpStream,
    tls: Option<ClientConnection>,
    buffer: Vec<u8>,
}

/// The result of a read.
#[derive(Debug)]
pub enum RawRead {
    /// A complete HTTP response.
    Response(Response),
    /// The server closed the connection before a complete response. Holds the bytes received.
    Closed(String),
    /// The read timed out. Holds the bytes received.
    Silent(String),
}

impl RawRead {
    /// Returns the response. Panics if the connection was closed or the read timed out.
    #[track_caller]
    pub fn response(self) -> Response {
        match self {
            Self::Response(response) => response,
            other => panic!("no HTTP response: {other:?}"),
        }
    }
}

impl RawConnection {
    /// Connects to `host:port`.
    #[track_caller]
    pub fn connect(address: &str) -> Self {
        let stream = TcpStream::connect(address)
            .unwrap_or_else(|error| panic!("connecting to {address}: {error}"));
        stream.set_nodelay(true).expect("a TCP option");
        Self { stream, tls: None, buffer: Vec::new() }
    }

    /// Connects to `127.0.0.1:port` with TLS.
    #[track_caller]
    pub fn connect_tls(address: &str, authority: &TestCa) -> Self {
        let (mut raw, mut tls) = (Self::connect(address), authority.client_session());
        let timeout = raw.stream.set_read_timeout(Some(HANDSHAKE_WITHIN));
        timeout.expect("a positive timeout");
        tls.complete_io(&mut raw.stream).expect("a TLS handshake");
        raw.tls = Some(tls);
        raw
    }

    /// Sends bytes. It is not an error if the server has closed the connection, because its
    /// response may still be readable.
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        let written = match &mut self.tls {
            Some(tls) => Stream::new(tls, &mut self.stream).write_all(bytes.as_ref()),
            None => self.stream.write_all(bytes.as_ref()),
        };
        if let Err(error) = written {
            let closed = matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset);
            assert!(closed, "sending: {error}");
        }
        self
    }

    /// Sends a well-formed request with a `content-length` header.
    pub fn request(&mut self, method: &str, path: &str, body: impl AsRef<[u8]>) -> &mut Self {
        let body = body.as_ref();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nhost: test\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        self.send(head).send(body)
    }

    /// Half-closes the connection. Reading is still possible.
    pub fn finish_sending(&mut self) -> &mut Self {
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
            let sent = Stream::new(tls, &mut self.stream).flush();
            sent.expect("an open connection takes an alert");
        }
        self.stream.shutdown(Shutdown::Write).expect("an open connection can be half-closed");
        self
    }

    /// Reads until a response is complete, the server closes the connection, or `within` has
    /// passed.
    pub fn read(&mut self, within: Duration) -> RawRead {
        let deadline = Instant::now() + within;
        loop {
            if let Some(response) = self.take_response() {
                return RawRead::Response(response);
            }

            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return RawRead::Silent(self.seen());
            }
            self.stream.set_read_timeout(Some(left)).expect("a positive timeout");

            let mut chunk = [0; 16 * 1024];
            let read = match &mut self.tls {
                Some(tls) => Stream::new(tls, &mut self.stream).read(&mut chunk),
                None => self.stream.read(&mut chunk),
            };
            match read {
                Ok(0) => return RawRead::Closed(self.seen()),
                Ok(count) => self.buffer.extend_from_slice(&chunk[..count]),
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
                Err(_) => return RawRead::Closed(self.seen()),
            }
        }
    }

    fn seen(&self) -> String {
        String::from_utf8_lossy(&self.buffer).into_owned()
    }

    /// Removes the first response from the buffer, if its headers and its `content-length` bytes of
    /// body have arrived.
    fn take_response(&mut self) -> Option<Response> {
        let end = self.buffer.windows(4).position(|window| window == b"\r\n\r\n")?;
        let head = String::from_utf8_lossy(&self.buffer[..end]).into_owned();
        let mut lines = head.split("\r\n");
        let first = lines.next()?;
        assert!(first.starts_with("HTTP/1."), "invalid status line: {first}");
        let status = first.split(' ').nth(1)?.parse().ok()?;
        let headers: Vec<(String, String)> = lines
            .filter_map(|line| line.split_once(':'))
            .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
            .collect();
        let length = headers
            .iter()
            .find(|(name, _)| name == "content-length")
            .map_or(0, |(_, value)| value.parse::<usize>().unwrap_or(0));
        let body = self.buffer.get(end + 4..end + 4 + length)?;
        let text = String::from_utf8_lossy(body).into_owned();
        self.buffer.drain(..end + 4 + length);
        Some(Response { status, headers, text, request: "a raw request".to_owned(), resend: None })
    }
}
