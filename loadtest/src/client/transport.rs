//! The byte stream of one load connection: TCP, with or without TLS.
//!
//! Invariant: requests that are sent together cost one write call and one TLS record per 16 KiB,
//! and responses that arrive together cost one read call. This holds for every server and protocol.
//!
//! After the handshake, the code drives rustls directly. Reading through `TlsStream` would cost a
//! system call for every 4 KiB.

use std::io::{self, BufRead, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConnection;
use tokio_rustls::rustls::pki_types::ServerName;

use super::{Credentials, TargetAddress, command};
use crate::error::LoadTestError;

/// The timeout for connecting, including the TLS handshake and `AUTH`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The free space that a buffer has before each read. It fits 16 pipelined responses.
const READ_BYTES: usize = 16 << 10;

/// A resolved target of the load, with the credentials for it.
#[derive(Debug, Clone)]
pub struct Endpoint {
    /// The target as the user named it.
    pub target: TargetAddress,
    /// The token and the trusted CAs.
    pub credentials: Credentials,
    address: SocketAddr,
}

impl Endpoint {
    /// Resolves a target.
    ///
    /// # Errors
    /// The host name cannot be resolved.
    pub fn new(target: &TargetAddress, credentials: &Credentials) -> Result<Self, LoadTestError> {
        Ok(Self {
            address: target.resolve()?,
            target: target.clone(),
            credentials: credentials.clone(),
        })
    }

    /// Opens a connection. In the Redis protocol, it also sends the token.
    pub(crate) async fn connect(&self) -> Result<Transport, LoadTestError> {
        tokio::time::timeout(CONNECT_TIMEOUT, self.open())
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|error| {
                LoadTestError::Connect(format!("cannot connect to {}: {error}", self.target))
            })
    }

    async fn open(&self) -> io::Result<Transport> {
        let socket = TcpStream::connect(self.address).await?;
        socket.set_nodelay(true)?;

        let (socket, tls) = if self.target.is_tls() {
            let name =
                ServerName::try_from(self.target.host().to_owned()).map_err(io::Error::other)?;
            let connector = TlsConnector::from(Arc::clone(self.credentials.tls()));
            let (socket, mut tls) = connector.connect(name, socket).await?.into_inner();
            // The pipeline depth already limits the unsent bytes.
            tls.set_buffer_limit(None);
            (socket, Some(Box::new(tls)))
        } else {
            (socket, None)
        };

        let mut transport =
            Transport { socket, tls, unsent: Vec::new(), written: 0, ciphertext: Vec::new() };
        if self.target.is_redis() {
            // Without a token, `PING` detects a server that requires one, or that expects TLS.
            let greeting = match self.credentials.token() {
                Some(token) => command(&[b"AUTH", token]),
                None => command(&[b"PING"]),
            };
            transport.greet(greeting).await?;
        }

        Ok(transport)
    }
}

/// An open connection.
#[derive(Debug)]
pub(crate) struct Transport {
    socket: TcpStream,
    tls: Option<Box<ClientConnection>>,
    /// Bytes for the socket. With TLS, they are already encrypted.
    unsent: Vec<u8>,
    /// The number of bytes of `unsent` that have been written.
    written: usize,
    /// The buffer for received TLS records.
    ciphertext: Vec<u8>,
}

impl Transport {
    /// Queues and clears `requests`, then writes until the socket would block.
    pub(crate) fn send(&mut self, requests: &mut Vec<u8>) -> io::Result<()> {
        match &mut self.tls {
            Some(tls) => {
                tls.writer().write_all(requests)?;
                while tls.wants_write() {
                    tls.write_tls(&mut self.unsent)?;
                }
                requests.clear();
            }
            None => self.unsent.append(requests),
        }

        while self.written < self.unsent.len() {
            match self.socket.try_write(&self.unsent[self.written..]) {
                Ok(bytes) => self.written += bytes,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }

        self.unsent.clear();
        self.written = 0;
        Ok(())
    }

    /// Waits until bytes arrive or queued bytes can be written. Appends what arrived to `input`.
    /// Cancelling the call loses no data.
    pub(crate) async fn receive(&mut self, input: &mut Vec<u8>) -> io::Result<()> {
        let buffer = match self.tls {
            Some(_) => &mut self.ciphertext,
            None => &mut *input,
        };
        buffer.reserve(READ_BYTES);

        let (mut read, write) = self.socket.split();
        let bytes = tokio::select! {
            biased;
            bytes = read.read_buf(buffer) => bytes?,
            ready = write.writable(), if !self.unsent.is_empty() => return ready,
        };
        if bytes == 0 {
            let closed = "the server closed the connection";
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, closed));
        }

        if let Some(tls) = &mut self.tls {
            decrypt(tls, &self.ciphertext, input)?;
            self.ciphertext.clear();
        }
        Ok(())
    }

    /// Waits until all queued bytes are written.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        while !self.unsent.is_empty() {
            self.socket.writable().await?;
            self.send(&mut Vec::new())?;
        }
        Ok(())
    }

    /// The socket, for options and readiness only.
    pub(crate) fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Sends a Redis command that must get a simple string as its reply.
    async fn greet(&mut self, mut greeting: Vec<u8>) -> io::Result<()> {
        let mut reply = Vec::new();
        while !reply.contains(&b'\n') {
            self.send(&mut greeting)?;
            self.receive(&mut reply).await?;
        }

        if reply.starts_with(b"+") {
            return Ok(());
        }
        let reply = String::from_utf8_lossy(&reply);
        let line = reply.lines().next().unwrap_or_default();
        Err(io::Error::other(format!("the server replied {line:?}")))
    }
}

/// Appends the plaintext of `records` to `input`. rustls keeps an incomplete last record.
fn decrypt(tls: &mut ClientConnection, mut records: &[u8], input: &mut Vec<u8>) -> io::Result<()> {
    // `read_tls` returns 0 after the server's `close_notify`.
    while !records.is_empty() && tls.read_tls(&mut records)? > 0 {
        tls.process_new_packets().map_err(io::Error::other)?;
        let mut reader = tls.reader();
        while let Ok(plaintext @ [_, ..]) = reader.fill_buf() {
            input.extend_from_slice(plaintext);
            let bytes = plaintext.len();
            reader.consume(bytes);
        }
    }
    Ok(())
}
