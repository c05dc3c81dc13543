//! The stream that hyper reads and writes. Writes are buffered and sent after each poll of the
//! connection, so the responses to pipelined requests share one write.
//!
//! hyper's own `pipeline_flush` is not suitable. It holds responses back as long as there is any
//! unread input, even a stray newline. It also buffers any number of responses.
//!
//! Invariant: after a poll, the buffer is empty unless the stream is blocked. The buffer never
//! exceeds [`WRITE_BUFFER_BYTES_MAX`].

use std::future::{pending, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::serving::connection::idle::OpenConnection;

/// Maximum size of the write buffer. Larger writes go directly to the stream.
const WRITE_BUFFER_BYTES_MAX: usize = 64 << 10;

/// The capacity that an empty write buffer keeps, enough for a few responses.
const WRITE_BUFFER_BYTES_KEPT: usize = 4 << 10;

/// The most bytes that are read ahead to detect the client's EOF while a request is in flight.
const READ_AHEAD_BYTES_MAX: usize = 16 << 10;

/// The bytes that every response starts with.
const RESPONSE_PREFIX: &[u8] = b"HTTP/1.";

/// A stream shared within one task by hyper and the code that polls the connection.
pub(crate) struct Socket<S>(Mutex<BufferedStream<S>>);

struct BufferedStream<S> {
    stream: S,
    /// Bytes already read from the stream, which hyper has not consumed yet.
    read: Bytes,
    tracker: Arc<OpenConnection>,
    write_buffer: Vec<u8>,
    /// How many bytes of `write_buffer` have been sent.
    sent: usize,
    /// Whether hyper has flushed all its responses so far.
    is_flushed: bool,
    /// How many bytes of the next response were sent in advance, to detect a disconnected client.
    prefix_sent: usize,
    handback: Handback,
}

/// The progress of taking the connection away from hyper, between two requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Handback {
    NotWanted,
    /// hyper gets no more input. It still serves the complete requests in its own buffer.
    Wanted,
    /// hyper has asked for the next request, so it has none in progress.
    BetweenRequests,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// `read` holds bytes that were already read from the stream.
    pub(crate) fn new(stream: S, read: Bytes, tracker: Arc<OpenConnection>) -> Self {
        Socket(Mutex::new(BufferedStream {
            stream,
            read,
            tracker,
            write_buffer: Vec::new(),
            sent: 0,
            is_flushed: true,
            prefix_sent: 0,
            handback: Handback::NotWanted,
        }))
    }

    /// Requests or cancels a handback to the fast path. If one is requested, [`Socket::drive`]
    /// returns before the next request is read from the stream. Pass true only after hyper has read
    /// a whole request. Pass false when the next request starts.
    pub(crate) fn request_handback(&self, is_wanted: bool) {
        self.lock().handback = if is_wanted { Handback::Wanted } else { Handback::NotWanted };
    }

    /// Whether [`Socket::drive`] has stopped between two requests, with all responses sent.
    pub(crate) fn can_hand_back(&self) -> bool {
        let buffered = self.lock();
        buffered.is_between_requests() && buffered.write_buffer.is_empty()
    }

    /// Gives access to the stream's options.
    pub(crate) fn with_stream(&self, configure: impl FnOnce(&S)) {
        configure(&self.lock().stream);
    }

    /// Returns the stream, and the bytes that were read from it and not given to hyper.
    pub(crate) fn into_parts(self) -> (S, Bytes) {
        let buffered = self.0.into_inner().unwrap_or_else(PoisonError::into_inner);
        (buffered.stream, buffered.read)
    }

    /// Polls `connection`, which uses this socket. Returns when the connection has finished and all
    /// its output is sent, when the stream fails, or when a requested handback is possible.
    pub(crate) async fn drive(&self, connection: impl Future) {
        let mut connection = pin!(connection);
        let mut has_ended = false;
        poll_fn(|context| {
            if !has_ended {
                has_ended = connection.as_mut().poll(context).is_ready();
            }

            let mut buffered = self.lock();
            let BufferedStream { stream, read, tracker, .. } = &mut *buffered;
            tracker.check_eof(|| poll_end(stream, read, context).is_ready());

            match buffered.poll_send(context) {
                Poll::Ready(Ok(())) if !has_ended && !buffered.is_between_requests() => {
                    Poll::Pending
                }
                sent => sent.map(drop),
            }
        })
        .await;
    }

    /// Makes the connection fail if the client disconnects while a request is waiting. Only a write
    /// can detect a disconnect. So this sends the first bytes of the response (`HTTP/1.`) early,
    /// one at a time. A client that is still connected receives a normal response.
    pub(crate) async fn probe(&self) -> ! {
        let mut probes = self.lock().tracker.probes();
        for _ in RESPONSE_PREFIX {
            probes.next().await;

            let mut buffered = self.lock();
            // If an earlier response is still being sent, that response acts as the probe.
            if buffered.is_flushed
                && let Some(byte) = RESPONSE_PREFIX.get(buffered.prefix_sent)
            {
                buffered.write_buffer.push(*byte);
                buffered.prefix_sent += 1;
            }
        }
        pending().await
    }

    fn lock(&self) -> MutexGuard<'_, BufferedStream<S>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns `Ready` once the client has sent EOF. This is needed because hyper does not check for
/// EOF while a handler runs. Bytes that arrive before the EOF are kept for hyper in `read`.
fn poll_end(
    stream: &mut (impl AsyncRead + Unpin),
    read: &mut Bytes,
    context: &mut Context<'_>,
) -> Poll<()> {
    let mut buffer = [0; 1 << 10];
    while read.len() < READ_AHEAD_BYTES_MAX {
        let mut received = ReadBuf::new(&mut buffer);
        let outcome = ready!(Pin::new(&mut *stream).poll_read(context, &mut received));
        if outcome.is_err() || received.filled().is_empty() {
            return Poll::Ready(());
        }

        *read = [read, received.filled()].concat().into();
        // hyper may be waiting for these bytes.
        context.waker().wake_by_ref();
    }
    Poll::Pending
}

impl<S: AsyncWrite + Unpin> BufferedStream<S> {
    fn is_between_requests(&self) -> bool {
        self.handback == Handback::BetweenRequests && self.is_flushed
    }

    /// Sends the whole write buffer.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.write_buffer.len() {
            let unsent = &self.write_buffer[self.sent..];
            match ready!(Pin::new(&mut self.stream).poll_write(context, unsent))? {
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
        let mut buffered = self.lock();
        if buffered.handback != Handback::NotWanted {
            // No waker is needed, because `drive` returns once the responses are sent.
            buffered.handback = Handback::BetweenRequests;
            return Poll::Pending;
        }

        if buffered.read.is_empty() {
            return Pin::new(&mut buffered.stream).poll_read(context, into);
        }

        let length = buffered.read.len().min(into.remaining());
        into.put_slice(&buffered.read.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for &Socket<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut buffered = self.lock();
        buffered.is_flushed = false;

        if buffered.prefix_sent > 0 {
            let already_sent = buffered.prefix_sent.min(bytes.len());
            buffered.prefix_sent -= already_sent;
            return Poll::Ready(Ok(already_sent));
        }

        if buffered.write_buffer.len() + bytes.len() > WRITE_BUFFER_BYTES_MAX {
            ready!(buffered.poll_send(context))?;
            if bytes.len() > WRITE_BUFFER_BYTES_MAX {
                let taken = ready!(Pin::new(&mut buffered.stream).poll_write(context, bytes));
                buffered.tracker.on_bytes_written();
                return Poll::Ready(taken);
            }
        }

        buffered.write_buffer.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    /// Sends nothing. [`Socket::drive`] sends the buffer after each poll.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.lock().is_flushed = true;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.lock();
        ready!(buffered.poll_send(context))?;
        Pin::new(&mut buffered.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::timeout;

    use super::*;
    use crate::serving::connection::idle::Connections;

    fn socket<S: AsyncRead + AsyncWrite + Unpin>(stream: S) -> Socket<S> {
        let tracker = Connections::new(Duration::from_secs(10)).open();
        Socket::new(stream, Bytes::new(), tracker)
    }

    #[tokio::test]
    async fn buffered_bytes_are_sent_while_the_connection_is_pending() {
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
    async fn all_bytes_are_sent_before_the_connection_ends() {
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
    async fn unread_responses_are_bounded() {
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
