//! A probe: a connection for one request. It is used when the node at an address is unknown.
//!
//! Invariant: the handshake names no target node, so any node at the address may accept it.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::frame::{FRAME_BYTES_MAX, FrameWriter, read_frame};
use super::handshake::{Credentials, PeerIdentity, send_handshake};
use super::{Stream, TrafficClass};

/// A connection after its handshake.
pub(crate) struct ProbeConnection {
    /// The identity of the node that accepted it.
    pub identity: PeerIdentity,
    stream: Box<dyn Stream>,
}

impl ProbeConnection {
    /// Performs the handshake on a new connection.
    pub async fn open(
        mut stream: Box<dyn Stream>,
        credentials: &Credentials,
        class: TrafficClass,
    ) -> io::Result<Self> {
        let (identity, _) = send_handshake(stream.as_mut(), credentials, None, class).await?;
        Ok(ProbeConnection { identity, stream })
    }

    /// Sends the request and returns its response. Fails with `UnexpectedEof` if the node does not
    /// know this kind of request.
    pub async fn call(mut self, kind: u8, payload: &[u8]) -> io::Result<Bytes> {
        let mut frame = FrameWriter::default();
        frame.push(1, kind, payload);
        self.stream.write_all(&frame.finish()).await?;
        self.stream.flush().await?;

        let mut response = None;
        read_frame(&mut self.stream, FRAME_BYTES_MAX, |message| {
            response = Some(message.payload);
        })
        .await?;
        Ok(response.ok_or(io::ErrorKind::UnexpectedEof)?)
    }
}

/// Fails with `TimedOut` unless `exchange` completes within `time_limit`.
pub(crate) async fn within<T>(
    time_limit: Duration,
    exchange: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout(time_limit, exchange).await.unwrap_or_else(|_| {
        Err(io::Error::new(io::ErrorKind::TimedOut, "timed out waiting for the response"))
    })
}
