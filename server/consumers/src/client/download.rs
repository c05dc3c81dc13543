//! A response body that may not fit in memory, as a blocking reader.
//!
//! Invariant: a truncated body is always a failure, even if the consumer accepted the partial data.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::nodes::NodeList;
use super::transport::{NodeReply, interrupted};
use crate::program::Failure;

/// The download fails after this long without data. The node may have to replay a long log before
/// it sends the next byte.
const READ_TIMEOUT: Duration = Duration::from_mins(2);

/// The maximum number of blocks queued between the connection and the consumer.
const BLOCKS_MAX: usize = 16;

/// A successful response whose body is still unread.
#[derive(Debug)]
pub(crate) struct Download {
    pub server: String,
    /// The id of the change feed that the body belongs to.
    pub history: Option<String>,
    body: Incoming,
    nodes: Arc<NodeList>,
}

impl Download {
    pub(super) fn of(mut reply: NodeReply, nodes: Arc<NodeList>) -> Result<Self, Failure> {
        let body = reply.stream.take().ok_or_else(|| reply.failure())?;
        Ok(Download { server: reply.server, history: reply.history, body, nodes })
    }

    /// Runs `consume` on a blocking thread, with a reader of the body.
    pub(crate) async fn read_with<T: Send + 'static>(
        mut self,
        consume: impl FnOnce(&mut dyn Read) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let (blocks, incoming) = mpsc::channel(BLOCKS_MAX);
        let consumer = tokio::task::spawn_blocking(move || {
            consume(&mut BodyReader { incoming, block: Bytes::new() })
        });

        let nodes = self.nodes.clone();
        let node = nodes.named(&self.server).expect("one of the nodes sent it");
        let forwarded = tokio::select! {
            forwarded = self.forward(blocks) => forwarded,
            failure = nodes.lost(node) => Err(failure),
        };

        let consumed = consumer.await;
        forwarded?;
        consumed.map_err(|error| Failure::Server(format!("reading the response failed: {error}")))
    }

    /// Forwards the body's blocks until the body ends or the consumer returns.
    async fn forward(&mut self, blocks: mpsc::Sender<Bytes>) -> Result<(), Failure> {
        loop {
            let Ok(frame) = timeout(READ_TIMEOUT, self.body.frame()).await else {
                let server = &self.server;
                let seconds = READ_TIMEOUT.as_secs();
                return Err(Failure::Server(format!("{server} sent nothing for {seconds} s")));
            };

            let Some(frame) = frame else {
                return Ok(());
            };
            let frame = frame.map_err(|error| interrupted(&self.server, &error))?;
            if let Ok(block) = frame.into_data()
                && blocks.send(block).await.is_err()
            {
                return Ok(());
            }
        }
    }
}

/// A reader over the received blocks.
struct BodyReader {
    incoming: mpsc::Receiver<Bytes>,
    block: Bytes,
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.block.is_empty() {
            let Some(block) = self.incoming.blocking_recv() else {
                return Ok(0);
            };
            self.block = block;
        }

        let length = buffer.len().min(self.block.len());
        buffer[..length].copy_from_slice(&self.block.split_to(length));
        Ok(length)
    }
}
