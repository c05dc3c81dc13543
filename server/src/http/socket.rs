//! A connection's stream as hyper sees it. What hyper writes gathers here and leaves when the
//! connection has been driven, so the answers to requests that came together go in one write.
//!
//! hyper can gather them, too (`pipeline_flush`). But it holds back every answer for as long as
//! anything follows the request, be it a stray line's end, and however many there are.
//!
//! Invariant: when the connection has been polled nothing waits here, unless the stream takes no
//! more; and never do more than [`WRITE_BUFFER_BYTES_MAX`] wait.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::api::connection::idle::OpenConnection;

/// Bytes that wait for the stream at most. More at once goes to it directly.
const WRITE_BUFFER_BYTES_MAX: usize = 64 << 10;

/// Room that a connection keeps while nothing waits: enough for a few answers.
const WRITE_BUFFER_BYTES_KEPT: usize = 4 << 10;

/// Bytes that are read behind a request that waits, to find the end of what its client sends.
const READ_AHEAD_BYTES_MAX: usize = 16 << 10;

/// What every answer begins with, whatever it will be.
const RESPONSE_PREFIX: &[u8] = b"HTTP/1.";

/// A stream, shared by hyper and by whoever drives the connection, in one task.
pub(crate) struct Socket<S>(Mutex<BufferedStream<S>>);

struct BufferedStream<S> {
    stream: S,
    /// What was read of the stream before, and is still to be read here.
    read: Bytes,
    tracker: Arc<OpenConnection>,
    write_buffer: Vec<u8>,
    /// How many of the gathered bytes the stream has taken.
    sent: usize,
    /// hyper holds nothing back of the answers so far.
    is_flushed: bool,
    /// How many bytes of the next answer were sent before it was there.
    prefix_sent: usize,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// `read` is what was read of the stream before.
    pub(crate) fn new(stream: S, read: Bytes, tracker: Arc<OpenConnection>) -> Self {
        Socket(Mutex::new(BufferedStream {
            stream,
            read,
            tracker,
            write_buffer: Vec::new(),
            sent: 0,
            is_flushed: true,
            prefix_sent: 0,
        }))
    }

    /// Drives `connection`, which reads and writes here, until it has ended and all that it wrote
    /// is sent, or the stream fails.
    pub(crate) async fn drive(&self, connection: impl Future) {
        let mut connection = pin!(connection);
        let mut has_ended = false;
        poll_fn(|context| {
            has_ended = has_ended || connection.as_mut().poll(context).is_ready();
            let mut gathering = self.lock();
            let BufferedStream {
                stream,
                read,
                tracker,
                ..
            } = &mut *gathering;
            tracker.check_eof(|| poll_end(stream, read, context).is_ready());
            match gathering.poll_send(context) {
                Poll::Ready(Ok(())) if !has_ended => Poll::Pending,
                sent => sent.map(drop),
            }
        })
        .await;
    }

    /// For as long as a request waits for its answer: has the connection fail if the client has
    /// left. The probes are the first bytes of that answer, so one that still reads gets nothing
    /// else than it would have.
    pub(crate) async fn probe(&self) -> Infallible {
        let mut probes = self.lock().tracker.probes();
        for _ in RESPONSE_PREFIX {
            probes.next().await;
            let mut gathering = self.lock();
            // Otherwise an earlier answer is still being sent, which tells as much.
            if gathering.is_flushed
                && let Some(byte) = RESPONSE_PREFIX.get(gathering.prefix_sent)
            {
                gathering.write_buffer.push(*byte);
                gathering.prefix_sent += 1;
            }
        }
        pending().await
    }

    fn lock(&self) -> MutexGuard<'_, BufferedStream<S>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ready when the client sends no more. hyper does not look for that while it waits for an answer;
/// what comes before the end is kept for it in `read`.
fn poll_end(
    stream: &mut (impl AsyncRead + Unpin),
    read: &mut Bytes,
    context: &mut Context<'_>,
) -> Poll<()> {
    let mut buffer = [0; 1 << 10];
    while read.len() < READ_AHEAD_BYTES_MAX {
        let mut came = ReadBuf::new(&mut buffer);
        let outcome = ready!(Pin::new(&mut *stream).poll_read(context, &mut came));
        if outcome.is_err() || came.filled().is_empty() {
            return Poll::Ready(());
        }
        *read = [read, came.filled()].concat().into();
        // hyper may have been waiting for just this.
        context.waker().wake_by_ref();
    }
    Poll::Pending
}

impl<S: AsyncWrite + Unpin> BufferedStream<S> {
    /// Sends all that waits.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.write_buffer.len() {
            let waiting = &self.write_buffer[self.sent..];
            match ready!(Pin::new(&mut self.stream).poll_write(context, waiting))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                taken => self.sent += taken,
            }
            self.tracker.on_bytes_written();
        }
        self.sent = 0;
        self.write_buffer.clear();
        self.write_buffer.shrink_to(WRITE_BUFFER_BYTES_KEPT);
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

impl<S: AsyncRead + Unpin + AsyncWrite> AsyncRead for &Socket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut gathering = self.lock();
        if gathering.read.is_empty() {
            return Pin::new(&mut gathering.stream).poll_read(context, into);
        }
        let length = gathering.read.len().min(into.remaining());
        into.put_slice(&gathering.read.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for &Socket<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut gathering = self.lock();
        gathering.is_flushed = false;
        if gathering.prefix_sent > 0 {
            let known = gathering.prefix_sent.min(bytes.len());
            gathering.prefix_sent -= known;
            return Poll::Ready(Ok(known));
        }
        if gathering.write_buffer.len() + bytes.len() > WRITE_BUFFER_BYTES_MAX {
            ready!(gathering.poll_send(context))?;
            if bytes.len() > WRITE_BUFFER_BYTES_MAX {
                let taken = ready!(Pin::new(&mut gathering.stream).poll_write(context, bytes));
                gathering.tracker.on_bytes_written();
                return Poll::Ready(taken);
            }
        }
        gathering.write_buffer.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    /// Sends nothing: whoever drives the connection sends what waits.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.lock().is_flushed = true;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut gathering = self.lock();
        ready!(gathering.poll_send(context))?;
        Pin::new(&mut gathering.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::timeout;

    use super::*;
    use crate::api::connection::idle::Connections;

    fn socket<S: AsyncRead + AsyncWrite + Unpin>(stream: S) -> Socket<S> {
        let tracker = Connections::new(Duration::from_secs(10)).open();
        Socket::new(stream, Bytes::new(), tracker)
    }

    #[tokio::test]
    async fn what_was_written_leaves_while_the_connection_waits_for_something_else() {
        let (near, mut far) = duplex(1 << 10);
        let socket = socket(near);
        let connection = socket.drive(async {
            for part in ["one ", "two ", "three"] {
                (&socket).write_all(part.as_bytes()).await.unwrap();
            }
            pending::<()>().await;
        });
        let mut read = [0; 13];
        tokio::select! {
            () = connection => panic!("it waits for ever"),
            all = far.read_exact(&mut read) => all.unwrap(),
        };
        assert_eq!(&read, b"one two three");
    }

    #[tokio::test]
    async fn all_is_sent_before_a_connection_has_ended() {
        let (near, mut far) = duplex(100);
        let socket = socket(near);
        let sent = vec![7; 3 * WRITE_BUFFER_BYTES_MAX];
        let write = socket.drive(async { (&socket).write_all(&sent).await.unwrap() });
        let mut read = vec![0; sent.len()];
        let ((), all) = tokio::join!(write, far.read_exact(&mut read));
        all.unwrap();
        assert_eq!(read, sent);
    }

    #[tokio::test]
    async fn answers_that_nobody_reads_have_a_bound() {
        let (near, _far) = duplex(100);
        let socket = socket(near);
        let taken = AtomicUsize::new(0);
        let connection = socket.drive(async {
            loop {
                (&socket).write_all(&[7; 1_000]).await.unwrap();
                taken.fetch_add(1_000, Ordering::Relaxed);
            }
        });
        let waits = timeout(Duration::from_millis(50), connection).await;
        assert!(waits.is_err());
        let taken = taken.load(Ordering::Relaxed);
        assert!(taken <= WRITE_BUFFER_BYTES_MAX + 100, "{taken}");
    }
}
