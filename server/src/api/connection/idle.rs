//! The open connections: who takes too long to send a request's head is closed, and all
//! are called when the node stops.
//!
//! A timer for every head would be set and taken back with every request. Here a request only marks
//! its connection, and all are looked at now and then.
//!
//! Invariant: a connection is closed for want of a request only if none was under way on it for the
//! whole header timeout; and a call is heard, whenever it comes.

use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;

use super::probes::Probes;

/// How often connections are looked at, at least and at most, whatever the header timeout is.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// No time that a look is made at.
const NOT_SEEN: u64 = u64::MAX;

/// All open connections.
pub(crate) struct Connections {
    header_timeout: Duration,
    started_at: Instant,
    tracked: Mutex<Vec<Weak<OpenConnection>>>,
}

/// One open connection, as seen from outside.
#[derive(Debug)]
pub(crate) struct OpenConnection {
    /// Requests whose head was read and whose answer is not written yet.
    in_flight: AtomicU32,
    /// The first look that found none, in milliseconds since the
    /// beginning; [`NOT_SEEN`] if none has yet.
    idle_since_ms: AtomicU64,
    /// It is to be closed at once.
    is_timed_out: AtomicBool,
    /// The node is stopping.
    is_draining: AtomicBool,
    waker: Mutex<Option<Waker>>,
    /// Who is to hear that the client sends no more.
    end: Mutex<Option<oneshot::Sender<()>>>,
}

/// How waiting for a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionEnd {
    /// It ended by itself.
    Finished,
    /// No request came in time.
    TimedOut,
    /// The node is stopping.
    Draining,
}

impl Connections {
    /// None yet; each is given `header_timeout` for a request's head.
    pub(crate) fn new(header_timeout: Duration) -> Self {
        Connections {
            header_timeout,
            started_at: Instant::now(),
            tracked: Mutex::default(),
        }
    }

    /// How long it should be from one look to the next.
    pub(crate) fn check_interval(&self) -> Duration {
        (self.header_timeout / 8).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)
    }

    /// A new connection.
    pub(crate) fn open(&self) -> Arc<OpenConnection> {
        let connection = Arc::new(OpenConnection {
            idle_since_ms: AtomicU64::new(NOT_SEEN),
            in_flight: AtomicU32::new(0),
            is_timed_out: AtomicBool::new(false),
            is_draining: AtomicBool::new(false),
            waker: Mutex::default(),
            end: Mutex::default(),
        });
        self.lock().push(Arc::downgrade(&connection));
        connection
    }

    /// Looks at all: those that are late are called.
    pub(crate) fn check_idle(&self) {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let (now, timeout) = (ms(self.started_at.elapsed()), ms(self.header_timeout));
        self.lock().retain(|connection| {
            let Some(connection) = connection.upgrade() else {
                return false;
            };
            if connection.in_flight.load(Ordering::Acquire) == 0 {
                let since = &connection.idle_since_ms;
                match since.load(Ordering::Relaxed) {
                    NOT_SEEN => since.store(now, Ordering::Relaxed),
                    since if now - since > timeout => connection.wake(&connection.is_timed_out),
                    _ => {}
                }
            }
            true
        });
    }

    /// Calls all: the node is stopping.
    pub(crate) fn drain(&self) {
        for connection in self.lock().iter().filter_map(Weak::upgrade) {
            connection.wake(&connection.is_draining);
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Weak<OpenConnection>>> {
        self.tracked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenConnection {
    /// A request's head was read; it is under way until what is returned is dropped.
    pub(crate) fn begin(self: &Arc<Self>) -> InFlightRequest {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        InFlightRequest(self.clone())
    }

    /// The client has taken a part of an answer: it is not idle.
    pub(crate) fn on_bytes_written(&self) {
        self.idle_since_ms.store(NOT_SEEN, Ordering::Relaxed);
    }

    /// For the request under way, which may wait for long: when to try whether its client is still
    /// there. To be called in the connection's task.
    pub(crate) fn probes(&self) -> Probes {
        let (sender, end) = oneshot::channel();
        *self.end.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        Probes::after(end)
    }

    /// If a request waits to hear that its client sends no more, tells it when `has_ended` says so.
    pub(crate) fn check_eof(&self, has_ended: impl FnOnce() -> bool) {
        let mut end = self.end.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sender) = end.take_if(|sender| sender.is_closed() || has_ended()) {
            // The request may be over.
            let _ = sender.send(());
        }
    }

    /// Drives `connection`, always in the same task, until it ends or is called.
    pub(crate) async fn drive(&self, connection: impl Future) -> ConnectionEnd {
        let mut connection = pin!(connection);
        let mut is_known = false;
        std::future::poll_fn(|context| {
            // A call after this wakes the task, and one before is seen below.
            if !std::mem::replace(&mut is_known, true) {
                *self.lock() = Some(context.waker().clone());
            }
            // First what has come already: a request among it is to be answered.
            if connection.as_mut().poll(context).is_ready() {
                return Poll::Ready(ConnectionEnd::Finished);
            }
            self.wake_reason().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// What it was called for, if it was and that still holds: for who looks by himself now and
    /// then, and is not to be woken.
    pub(crate) fn wake_reason(&self) -> Option<ConnectionEnd> {
        if self.is_draining.load(Ordering::Acquire) {
            return Some(ConnectionEnd::Draining);
        }
        let is_idle = self.in_flight.load(Ordering::Acquire) == 0
            && self.idle_since_ms.load(Ordering::Relaxed) != NOT_SEEN;
        let is_timed_out = self.is_timed_out.load(Ordering::Acquire)
            && self.is_timed_out.swap(false, Ordering::AcqRel);
        (is_timed_out && is_idle).then_some(ConnectionEnd::TimedOut)
    }

    fn wake(&self, how: &AtomicBool) {
        how.store(true, Ordering::Release);
        let waker = self.lock().clone();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Option<Waker>> {
        self.waker.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request that is under way.
pub(crate) struct InFlightRequest(Arc<OpenConnection>);

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        self.0.idle_since_ms.store(NOT_SEEN, Ordering::Relaxed);
        self.0.in_flight.fetch_sub(1, Ordering::Release);
    }
}

/// The body of an answer, which is under way until all of it is written.
pub(crate) struct TrackedBody<B> {
    pub(crate) body: B,
    pub(crate) _in_flight: InFlightRequest,
}

impl<B: Body + Unpin> Body for TrackedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::thread::sleep;

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(40);

    /// Looks until `connection` was called, or for three times as long as it may take.
    fn check_idle_after(connections: &Connections, connection: &OpenConnection) -> Duration {
        let started_at = Instant::now();
        while !connection.is_timed_out.load(Ordering::Relaxed) && started_at.elapsed() < 6 * TIMEOUT
        {
            connections.check_idle();
            sleep(Duration::from_millis(2));
        }
        started_at.elapsed()
    }

    #[test]
    fn a_connection_without_a_request_is_late_after_the_timeout_and_not_before() {
        let connections = Connections::new(TIMEOUT);
        let connection = connections.open();
        assert!(check_idle_after(&connections, &connection) >= TIMEOUT);
        assert!(connection.is_timed_out.load(Ordering::Relaxed));
    }

    #[test]
    fn it_is_not_late_while_a_request_is_under_way_and_has_all_the_time_after_it() {
        let connections = Connections::new(TIMEOUT);
        let connection = connections.open();
        let (first, second) = (connection.begin(), connection.begin());
        check_idle_after(&connections, &connection);
        drop(first);
        check_idle_after(&connections, &connection);
        assert!(!connection.is_timed_out.load(Ordering::Relaxed));
        drop(second);
        assert!(check_idle_after(&connections, &connection) >= TIMEOUT);
        assert!(connection.is_timed_out.load(Ordering::Relaxed));
    }

    #[test]
    fn a_connection_that_is_gone_is_forgotten() {
        let connections = Connections::new(TIMEOUT);
        let kept = connections.open();
        drop(connections.open());
        connections.check_idle();
        assert_eq!(connections.lock().len(), 1);
        drop(kept);
        connections.check_idle();
        assert!(connections.lock().is_empty());
    }

    #[tokio::test]
    async fn a_call_is_heard_whether_it_comes_before_the_waiting_or_in_it() {
        let connections = Connections::new(TIMEOUT);
        let connection = connections.open();
        assert_eq!(connection.drive(async {}).await, ConnectionEnd::Finished);
        let waiting = connection.clone();
        let waiting = tokio::spawn(async move { waiting.drive(pending::<()>()).await });
        tokio::task::yield_now().await;
        connections.drain();
        assert_eq!(waiting.await.unwrap(), ConnectionEnd::Draining);
        assert_eq!(
            connection.drive(pending::<()>()).await,
            ConnectionEnd::Draining
        );
    }
}
