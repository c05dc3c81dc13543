//! Response bodies: buffered in memory, or streamed from a blocking thread.
//!
//! Invariant: only a few blocks of a streamed body are in memory at a time. A client that reads
//! nothing for [`STALL_TIMEOUT`] is dropped. If producing the body fails, the response is aborted,
//! so the client cannot mistake it for a complete one.
//!
//! Invariant: a blocking thread polls no timer. The thread can outlive the runtime, and a timer
//! panics after the runtime has shut down. See [`BlockWriter::wait_for`].

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Body, Bytes, Frame, SizeHint};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

const BLOCK_BYTES: usize = 64 << 10;

/// Maximum number of blocks queued for the connection.
const BLOCKS_MAX: usize = 4;

/// The client is considered gone if the queue stays full for this long.
pub const STALL_TIMEOUT: Duration = Duration::from_mins(1);

pub type Block = io::Result<Bytes>;

pub enum ReplyBody {
    /// In memory.
    Buffered(Full<Bytes>),
    /// Streamed while it is produced. An empty block marks the end. If the channel closes before
    /// that block arrives, the body has failed.
    Streamed(mpsc::Receiver<Block>),
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        match self.get_mut() {
            ReplyBody::Buffered(whole) => {
                Pin::new(whole).poll_frame(context).map_err(|never| match never {})
            }
            ReplyBody::Streamed(blocks) => blocks.poll_recv(context).map(|block| match block {
                Some(Ok(block)) if block.is_empty() => None,
                Some(block) => Some(block.map(Frame::data)),
                None => Some(Err(io::ErrorKind::UnexpectedEof.into())),
            }),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            ReplyBody::Buffered(whole) => whole.is_end_stream(),
            ReplyBody::Streamed(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            ReplyBody::Buffered(whole) => whole.size_hint(),
            ReplyBody::Streamed(_) => SizeHint::default(),
        }
    }
}

/// Runs `write` on a blocking thread and streams its output.
pub fn stream(
    write: impl FnOnce(&mut BlockWriter) -> io::Result<()> + Send + 'static,
) -> mpsc::Receiver<Block> {
    let (blocks, body) = mpsc::channel(BLOCKS_MAX);
    let runtime = Handle::current();
    let span = tracing::Span::current();

    tokio::task::spawn_blocking(move || {
        let _in_span = span.enter();
        let mut writer = BlockWriter { blocks, runtime, block: Vec::with_capacity(BLOCK_BYTES) };

        let written = write(&mut writer)
            .and_then(|()| io::Write::flush(&mut writer))
            .and_then(|()| writer.send(Ok(Bytes::new())));
        if let Err(error) = written {
            tracing::warn!(%error, "a streamed response was interrupted");
            // Sending fails only if the client is gone.
            let _ = writer.send(Err(error));
        }
    });

    body
}

/// Forwards the blocks of `body` to the returned channel. If `stop` completes first, the response
/// is aborted, and the producer of `body` stops as if the client had disconnected.
pub fn abort_on(
    stop: impl Future + Send + 'static,
    mut body: mpsc::Receiver<Block>,
) -> mpsc::Receiver<Block> {
    let (blocks, forwarded) = mpsc::channel(1);
    tokio::spawn(async move {
        let forward = async {
            while let Some(block) = body.recv().await {
                if blocks.send(block).await.is_err() {
                    break;
                }
            }
        };

        tokio::select! {
            biased;
            _ = stop => {}
            () = blocks.closed() => {}
            () = forward => {}
        }
    });

    forwarded
}

/// Sends `text` as one block. Empty text is skipped, because an empty block would end the response.
/// Returns false if the client has disconnected or stalled.
pub async fn send_text(to: &mpsc::Sender<Block>, text: String) -> bool {
    if text.is_empty() {
        return true;
    }
    to.send_timeout(Ok(text.into()), STALL_TIMEOUT).await.is_ok()
}

/// Writes a streamed body in blocks. A write waits while the queue is full.
pub struct BlockWriter {
    blocks: mpsc::Sender<Block>,
    runtime: Handle,
    block: Vec<u8>,
}

impl BlockWriter {
    /// Runs `work` as a task of the runtime, and blocks until it ends. Fails if the runtime shuts
    /// down first, because that cancels the task.
    pub fn wait_for<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> io::Result<T> {
        let task = self.runtime.spawn(work);
        self.runtime.block_on(task).map_err(|error| {
            if error.is_cancelled() {
                io::Error::other("the node is shutting down")
            } else {
                io::Error::other(error)
            }
        })
    }

    fn send(&self, block: Block) -> io::Result<()> {
        let blocks = self.blocks.clone();
        let sending = async move { blocks.send_timeout(block, STALL_TIMEOUT).await };
        self.wait_for(sending)?.map_err(|_| {
            io::Error::new(io::ErrorKind::BrokenPipe, "the client disconnected or stopped reading")
        })
    }
}

impl io::Write for BlockWriter {
    fn write(&mut self, content: &[u8]) -> io::Result<usize> {
        let taken = content.len().min(BLOCK_BYTES - self.block.len());
        self.block.extend_from_slice(&content[..taken]);
        if self.block.len() == BLOCK_BYTES {
            self.flush()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.block.is_empty() {
            return Ok(());
        }

        let block = std::mem::replace(&mut self.block, Vec::with_capacity(BLOCK_BYTES));
        self.send(Ok(Bytes::from(block)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use std::io::Write;

    #[tokio::test]
    async fn written_bytes_arrive_complete_and_in_order() {
        let content: Vec<u8> = (0..BLOCK_BYTES * 9 + 5).map(|at| (at * 7) as u8).collect();
        let expected = content.clone();
        let body = ReplyBody::Streamed(stream(move |out| out.write_all(&content)));
        let collected = body.collect().await.unwrap().to_bytes();
        assert!(collected == expected);
    }

    #[tokio::test]
    async fn a_write_error_reaches_the_reader() {
        let body = ReplyBody::Streamed(stream(|out| {
            out.write_all(&[1; 10])?;
            Err(io::Error::other("the disk is gone"))
        }));
        let error = body.collect().await.unwrap_err();
        assert_eq!(error.to_string(), "the disk is gone");
    }

    #[tokio::test]
    async fn a_panic_of_the_writer_fails_the_body() {
        let body = ReplyBody::Streamed(stream(|out| {
            out.write_all(&vec![1; BLOCK_BYTES])?;
            panic!("a test provoked this panic")
        }));
        let error = body.collect().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_without_its_end_marker_is_an_error() {
        let (to, blocks) = mpsc::channel(BLOCKS_MAX);
        to.send(Ok(Bytes::from_static(b"half"))).await.unwrap();
        drop(to);
        let error = ReplyBody::Streamed(blocks).collect().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }

    /// Shuts the runtime down while `write` blocks, and returns the error that `write` gets. The
    /// client reads nothing.
    fn error_at_shutdown(write: fn(&mut BlockWriter) -> io::Result<()>) -> io::Error {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_time()
            .build()
            .unwrap();
        let (start, started) = std::sync::mpsc::channel();
        let (end, ended) = std::sync::mpsc::channel();
        let _body = runtime.block_on(async {
            stream(move |out| {
                start.send(()).unwrap();
                end.send(write(out)).unwrap();
                Ok(())
            })
        });

        started.recv().unwrap();
        drop(runtime);
        ended.recv().expect("the writer does not panic").unwrap_err()
    }

    #[test]
    fn a_writer_that_outlives_the_runtime_gets_an_error() {
        let overfill =
            |out: &mut BlockWriter| out.write_all(&vec![1; BLOCK_BYTES * (BLOCKS_MAX + 1)]);
        assert_eq!(error_at_shutdown(overfill).to_string(), "the node is shutting down");

        let sleep =
            |out: &mut BlockWriter| out.wait_for(async { tokio::time::sleep(STALL_TIMEOUT).await });
        assert_eq!(error_at_shutdown(sleep).to_string(), "the node is shutting down");
    }

    #[tokio::test]
    async fn a_disconnected_reader_stops_the_writer() {
        let (sender, ended) = std::sync::mpsc::channel();
        let body = stream(move |out| {
            let block = vec![1; BLOCK_BYTES];
            let written = loop {
                if let Err(error) = out.write_all(&block) {
                    break error;
                }
            };
            sender.send(written.kind()).unwrap();
            Err(written)
        });
        drop(body);
        let kind = tokio::task::spawn_blocking(move || ended.recv()).await.unwrap();
        assert_eq!(kind, Ok(io::ErrorKind::BrokenPipe));
    }
}
