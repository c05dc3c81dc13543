//! Lets a tokio task read and write a [`ClientStream`].
//!
//! tokio-rustls is not used here, because it cannot take over an existing TLS session from the fast
//! path.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::serving::connection::stream::ClientStream;

/// A client's stream that is registered with the runtime of one thread.
pub(super) struct AsyncStream(ClientStream<NonBlocking>);

/// A tokio socket with the standard library's interface, which the TLS session needs.
struct NonBlocking(TcpStream);

impl AsyncStream {
    /// Registers the stream with the runtime of the current thread.
    pub(super) fn register(stream: ClientStream) -> Option<Self> {
        let stream = stream.try_map_socket(TcpStream::from_std)?;
        Some(AsyncStream(stream.map_socket(NonBlocking)))
    }

    pub(super) fn deregister(self) -> Option<ClientStream> {
        self.0.try_map_socket(|socket| socket.0.into_std())
    }

    /// After this call, closing the socket without a prior shutdown resets the connection (TCP
    /// RST). This also applies if the process dies.
    pub(super) fn reset_unless_shut_down(&self) {
        self.set_linger(Some(Duration::ZERO));
    }

    #[expect(deprecated, reason = "only a linger time above zero blocks the thread")]
    fn set_linger(&self, time: Option<Duration>) {
        // This fails only if the connection is already broken.
        let _ = self.0.socket.0.set_linger(time);
    }

    /// Repeats `write` whenever the socket is writable, until it does not block.
    fn poll_writing<T>(
        &mut self,
        context: &mut Context<'_>,
        write: impl Fn(&mut ClientStream<NonBlocking>) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            ready!(self.0.socket.0.poll_write_ready(context))?;
            match write(&mut self.0) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }
}

impl AsyncRead for AsyncStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let stream = &mut self.0;
        if stream.tls.is_none() {
            return Pin::new(&mut stream.socket.0).poll_read(context, into);
        }

        // Read before waiting, because the TLS session may hold data while the socket is empty.
        loop {
            match stream.read(into.initialize_unfilled()) {
                Ok(received) => {
                    into.advance(received.length);
                    return Poll::Ready(Ok(()));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
            ready!(stream.socket.0.poll_read_ready(context))?;
        }
    }
}

impl AsyncWrite for AsyncStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_writing(context, |stream| stream.send(bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.0.tls.as_ref().is_none_or(|tls| !tls.wants_write()) {
            return Poll::Ready(Ok(()));
        }
        self.poll_writing(context, |stream| stream.send(&[]).map(drop))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.0.tls.is_some() {
            ready!(self.poll_writing(context, ClientStream::close_tls))?;
        }
        self.set_linger(None);
        Pin::new(&mut self.0.socket.0).poll_shutdown(context)
    }
}

impl Read for NonBlocking {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

impl Write for NonBlocking {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(parts)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
