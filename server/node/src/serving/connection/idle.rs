//! Tracks open connections. Closes those that take too long to send request headers, and wakes all
//! of them at shutdown.
//!
//! There is no timer per request, because setting and cancelling timers is costly. A request only
//! records a timestamp. A periodic check visits a connection only when its timeout may have
//! expired, so about once per header timeout at most.
//!
//! Invariant: a connection is closed as idle only if it had no request in flight for the whole
//! header timeout. A wake-up is never lost.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;

use super::probes::Probes;

/// Bounds of the interval between idle checks, whatever the header timeout is.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// How many scheduled connections are swept for each new one. The sweep removes closed connections,
/// which would pile up under a long header timeout. It must advance faster than the schedule grows.
const SWEEP_STEPS: usize = 4;

/// The maximum number of connections that one idle check visits. The check runs on the thread that
/// accepts connections.
const CHECKS_MAX: usize = 1024;

/// All open connections.
pub(crate) struct Connections {
    header_timeout: Duration,
    schedule: Mutex<Schedule>,
}

#[derive(Default)]
struct Schedule {
    /// The connections, keyed by the time of the next check and the connection's number.
    checks: BTreeMap<(Instant, u64), Weak<OpenConnection>>,
    opened: u64,
    /// The key after which the sweep continues. `None` restarts it.
    swept_to: Option<(Instant, u64)>,
}

impl Schedule {
    /// Visits the next connection of the sweep, and removes it if it is closed.
    fn sweep_one(&mut self) {
        let after = self.swept_to.take().map_or(Bound::Unbounded, Bound::Excluded);
        if let Some((&key, open)) = self.checks.range((after, Bound::Unbounded)).next() {
            self.swept_to = Some(key);
            if open.strong_count() == 0 {
                self.checks.remove(&key);
            }
        }
    }
}

/// The tracked state of one open connection.
#[derive(Debug)]
pub(crate) struct OpenConnection {
    /// Requests whose headers were read and whose response is not yet written.
    in_flight: AtomicU32,
    header_timeout: Duration,
    opened_at: Instant,
    /// When the last request ended or the last bytes were written, in milliseconds since
    /// `opened_at`, rounded up.
    active_at_ms: AtomicU64,
    /// The connection handles its timeouts and the shutdown itself.
    is_untracked: AtomicBool,
    /// The idle timeout has expired, so the connection must close.
    is_timed_out: AtomicBool,
    /// The node is stopping.
    is_draining: AtomicBool,
    waker: Mutex<Option<Waker>>,
    /// Notified when the client closes its sending side (EOF).
    end: Mutex<Option<oneshot::Sender<()>>>,
}

/// Why [`OpenConnection::drive`] returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionEnd {
    /// The connection finished normally.
    Finished,
    /// No request arrived within the header timeout.
    TimedOut,
    /// The node is stopping.
    Draining,
}

impl Connections {
    /// Creates an empty tracker. Each connection gets `header_timeout` to send request headers.
    pub(crate) fn new(header_timeout: Duration) -> Self {
        Connections { header_timeout, schedule: Mutex::default() }
    }

    /// The interval between idle checks.
    pub(crate) fn check_interval(&self) -> Duration {
        (self.header_timeout / 8).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)
    }

    /// Starts tracking a new connection.
    pub(crate) fn open(&self) -> Arc<OpenConnection> {
        let connection = Arc::new(OpenConnection {
            header_timeout: self.header_timeout,
            opened_at: Instant::now(),
            active_at_ms: AtomicU64::new(0),
            is_untracked: AtomicBool::new(false),
            in_flight: AtomicU32::new(0),
            is_timed_out: AtomicBool::new(false),
            is_draining: AtomicBool::new(false),
            waker: Mutex::default(),
            end: Mutex::default(),
        });

        let schedule = &mut *self.lock();
        for _ in 0..SWEEP_STEPS {
            schedule.sweep_one();
        }

        schedule.opened += 1;
        let key = (connection.deadline(), schedule.opened);
        schedule.checks.insert(key, Arc::downgrade(&connection));
        connection
    }

    /// Wakes the connections that have timed out. Returns whether more checks may be due.
    pub(crate) fn check_idle(&self, now: Instant) -> bool {
        let checks = &mut self.lock().checks;
        for _ in 0..CHECKS_MAX {
            let Some(check) = checks.first_entry().filter(|check| check.key().0 < now) else {
                return false;
            };

            let ((_, number), weak) = check.remove_entry();
            let is_tracked =
                |open: &Arc<OpenConnection>| !open.is_untracked.load(Ordering::Relaxed);
            let Some(connection) = weak.upgrade().filter(is_tracked) else {
                continue;
            };

            let deadline = connection.is_idle().then(|| connection.deadline());
            if deadline.is_some_and(|deadline| deadline < now) {
                connection.wake(&connection.is_timed_out);
            }

            let next = deadline.filter(|deadline| *deadline >= now);
            checks.insert((next.unwrap_or(now + self.header_timeout), number), weak);
        }
        true
    }

    /// Wakes all connections for shutdown.
    pub(crate) fn drain(&self) {
        for connection in self.lock().checks.values().filter_map(Weak::upgrade) {
            connection.wake(&connection.is_draining);
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Schedule> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenConnection {
    /// Marks a request as in flight until the returned guard is dropped.
    pub(crate) fn begin(self: &Arc<Self>) -> InFlightRequest {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        InFlightRequest(self.clone())
    }

    /// Resets the idle time, because the client has accepted part of a response.
    pub(crate) fn on_bytes_written(&self) {
        self.restart_idle_time();
    }

    fn restart_idle_time(&self) {
        let ms = u64::try_from(self.opened_at.elapsed().as_millis()).unwrap_or(0);
        self.active_at_ms.store(ms + 1, Ordering::Relaxed);
    }

    /// When the connection times out, unless it has a request in flight.
    fn deadline(&self) -> Instant {
        let active_at = Duration::from_millis(self.active_at_ms.load(Ordering::Relaxed));
        self.opened_at + active_at + self.header_timeout
    }

    fn is_idle(&self) -> bool {
        self.in_flight.load(Ordering::Acquire) == 0
    }

    /// Ends the idle checks and wake-ups of this connection.
    pub(crate) fn untrack(&self) {
        self.is_untracked.store(true, Ordering::Relaxed);
    }

    /// Sets the waker that is called when the connection may have to close. Earlier wake-ups are
    /// not repeated, so the caller must then check [`OpenConnection::wake_reason`] once.
    pub(crate) fn set_waker(&self, waker: Waker) {
        *self.lock() = Some(waker);
    }

    /// Returns the schedule of probes: small writes that detect whether the client of a
    /// long-running request has disconnected. Must be called in the connection's task.
    pub(crate) fn probes(&self) -> Probes {
        let (sender, end) = oneshot::channel();
        *self.end.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        Probes::after(end)
    }

    /// If a request is waiting for the client's EOF, calls `has_ended`. If that returns true,
    /// notifies the request.
    pub(crate) fn check_eof(&self, has_ended: impl FnOnce() -> bool) {
        let mut end = self.end.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sender) = end.take_if(|sender| sender.is_closed() || has_ended()) {
            // The request may have finished already.
            let _ = sender.send(());
        }
    }

    /// Polls `connection`, always in the same task, until it finishes, times out or must drain.
    pub(crate) async fn drive(&self, connection: impl Future) -> ConnectionEnd {
        let mut connection = pin!(connection);
        let mut is_known = false;
        std::future::poll_fn(|context| {
            // Register the waker on the first poll. An earlier wake-up is not lost, because it has
            // set a flag that `wake_reason` reads below.
            if !std::mem::replace(&mut is_known, true) {
                self.set_waker(context.waker().clone());
            }

            // Poll the connection first, so that a request that has already arrived is served.
            if connection.as_mut().poll(context).is_ready() {
                return Poll::Ready(ConnectionEnd::Finished);
            }
            self.wake_reason().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Whether the connection has timed out or the node is stopping; `None` if neither applies.
    pub(crate) fn wake_reason(&self) -> Option<ConnectionEnd> {
        if self.is_draining.load(Ordering::Acquire) {
            return Some(ConnectionEnd::Draining);
        }

        // The load avoids a write to the flag in the usual case.
        if !self.is_timed_out.load(Ordering::Acquire)
            || !self.is_timed_out.swap(false, Ordering::AcqRel)
        {
            return None;
        }

        // A request may have arrived since the check.
        (self.is_idle() && self.deadline() <= Instant::now()).then_some(ConnectionEnd::TimedOut)
    }

    fn wake(&self, reason: &AtomicBool) {
        reason.store(true, Ordering::Release);
        let waker = self.lock().clone();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Option<Waker>> {
        self.waker.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A guard that counts a request as in flight.
pub(crate) struct InFlightRequest(Arc<OpenConnection>);

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        self.0.restart_idle_time();
        self.0.in_flight.fetch_sub(1, Ordering::Release);
    }
}

/// A response body that keeps its request in flight until the body is fully written.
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

    /// Long enough on a busy machine.
    const WITHIN: Duration = Duration::from_mins(1);

    /// Runs idle checks until `connection` times out, or for at most `limit`.
    fn check_idle_for(connections: &Connections, connection: &OpenConnection, limit: Duration) {
        let started_at = Instant::now();
        while !connection.is_timed_out.load(Ordering::Relaxed) && started_at.elapsed() < limit {
            connections.check_idle(Instant::now());
            sleep(Duration::from_millis(2));
        }
    }

    #[test]
    fn an_idle_connection_times_out_after_the_timeout_and_not_before() {
        let connections = Connections::new(TIMEOUT);
        let connection = connections.open();
        check_idle_for(&connections, &connection, WITHIN);
        assert!(connection.opened_at.elapsed() >= TIMEOUT);
        assert!(connection.is_timed_out.load(Ordering::Relaxed));
    }

    #[test]
    fn the_idle_timeout_starts_when_the_last_request_ends() {
        let connections = Connections::new(TIMEOUT);
        let connection = connections.open();
        let (first, second) = (connection.begin(), connection.begin());
        check_idle_for(&connections, &connection, 6 * TIMEOUT);
        drop(first);
        check_idle_for(&connections, &connection, 6 * TIMEOUT);
        assert!(!connection.is_timed_out.load(Ordering::Relaxed));
        let ended_at = Instant::now();
        drop(second);
        check_idle_for(&connections, &connection, WITHIN);
        assert!(ended_at.elapsed() >= TIMEOUT);
        assert!(connection.is_timed_out.load(Ordering::Relaxed));
    }

    #[test]
    fn a_check_visits_only_connections_whose_timeout_may_have_passed() {
        let connections = Connections::new(WITHIN);
        let (kept, untracked) = (connections.open(), connections.open());
        untracked.untrack();
        drop(connections.open());
        // A visit would remove the last two.
        connections.check_idle(Instant::now());
        assert_eq!(connections.lock().checks.len(), 3);
        connections.check_idle(Instant::now() + 2 * WITHIN);
        assert_eq!(connections.lock().checks.len(), 1);
        drop(kept);
        connections.check_idle(Instant::now() + 4 * WITHIN);
        assert!(connections.lock().checks.is_empty());
    }

    #[test]
    fn closed_connections_do_not_pile_up_before_their_timeout() {
        let connections = Connections::new(WITHIN);
        let open: Vec<_> = (0..100).map(|_| connections.open()).collect();
        (0..4_000).for_each(|_| drop(connections.open()));
        assert!(connections.lock().checks.len() <= 2 * open.len());
    }

    #[test]
    fn a_new_connection_sweeps_a_bounded_number_of_others() {
        let connections = Connections::new(WITHIN);
        drop((0..2_000).map(|_| connections.open()).collect::<Vec<_>>());
        for _ in 0..4_000 {
            let before = connections.lock().checks.len();
            drop(connections.open());
            assert!(connections.lock().checks.len() + SWEEP_STEPS > before);
        }
    }

    #[test]
    fn a_check_visits_a_bounded_number_of_connections() {
        let connections = Connections::new(WITHIN);
        drop((0..=CHECKS_MAX).map(|_| connections.open()).collect::<Vec<_>>());
        for left in [1, 0] {
            let has_more = connections.check_idle(Instant::now() + 2 * WITHIN);
            assert_eq!((has_more, connections.lock().checks.len()), (left > 0, left));
        }
    }

    #[tokio::test]
    async fn a_wake_up_before_or_during_the_wait_is_not_lost() {
        let connections = Connections::new(TIMEOUT);
        let connection = connections.open();
        assert_eq!(connection.drive(async {}).await, ConnectionEnd::Finished);
        let waiting = connection.clone();
        let waiting = tokio::spawn(async move { waiting.drive(pending::<()>()).await });
        tokio::task::yield_now().await;
        connections.drain();
        assert_eq!(waiting.await.unwrap(), ConnectionEnd::Draining);
        assert_eq!(connection.drive(pending::<()>()).await, ConnectionEnd::Draining);
    }
}
