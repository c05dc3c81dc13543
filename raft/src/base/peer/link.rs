//! A link carries one class of traffic to one node. It holds the queued requests and the
//! callers that await responses.
//!
//! Invariant: every caller gets exactly one result. `NotSent` means that the request was never
//! given to a connection. `Broken` means that its connection ended before the response arrived.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fxhash::FxHashMap;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::frame::{Outbox, PeerMessage, fits};
use super::peers::CallError;

/// Maximum queued requests per link. Further requests fail at once with `NotSent`.
pub const QUEUE_MAX: u64 = 16_384;

/// Maximum queued bytes per link.
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// How long a connection may be silent while responses are outstanding. This exceeds any round trip
/// and any sync of a healthy disk. A longer silence probably means a broken network path.
/// Reconnecting then recovers faster than waiting for TCP to retransmit.
pub const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The slowest supported link, in bytes per millisecond: 2 Mbit/s.
const SLOWEST_BYTES_PER_MS: usize = 256;

/// The extra time that a request of this size may take.
pub fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis((bytes / SLOWEST_BYTES_PER_MS) as u64)
}

/// From this size on, a request's transfer time is added to the timeout.
const LARGE_BYTES: usize = 32 << 10;

/// How long an idle connection is kept.
const IDLE_MAX: Duration = Duration::from_mins(1);

/// Delivers a response to its caller.
pub type ResponseSender = oneshot::Sender<Result<Bytes, CallError>>;

/// A series of failed attempts to connect.
#[derive(Debug, Clone)]
pub struct ConnectFailure {
    /// The error of the last attempt.
    pub why: Arc<str>,
    /// The time from the first attempt to the last.
    pub lasted: Duration,
}

/// The state that the callers and the dialler of one link share.
#[derive(Default)]
pub struct Link {
    state: Mutex<LinkState>,
    /// Signals that there is something to send, or that the link was closed.
    wakeup: Notify,
}

#[derive(Default)]
struct LinkState {
    outbox: Outbox,
    callers: FxHashMap<u64, ResponseSender>,
    /// The ids and sizes of large requests, starting at the oldest outstanding one.
    large: VecDeque<(u64, usize)>,
    /// The number of requests so far, which is also the id of the latest.
    enqueued: u64,
    /// The id of the latest request that was given to a connection.
    sent: u64,
    /// The time of the last response, or when the wait for responses began.
    last_activity: Option<Instant>,
    /// Why nothing can be sent at the moment.
    down: Option<Arc<str>>,
    /// The attempts that have failed since the last connection, and when the first one did.
    failure: Option<(Instant, ConnectFailure)>,
    closed: bool,
}

impl Link {
    fn lock(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a request. `caller` receives the result, at once if the request cannot be sent.
    pub fn enqueue(&self, kind: u8, payload: &[u8], caller: ResponseSender) {
        let mut state = self.lock();
        if let Some(why) = state.rejection(payload) {
            drop(state);
            // This cannot fail: the caller still holds the receiver.
            let _ = caller.send(Err(CallError::NotSent(why)));
            return;
        }

        let is_first = state.outbox.is_empty();
        if state.callers.is_empty() {
            state.last_activity = Some(Instant::now());
        }

        state.enqueued += 1;
        let id = state.enqueued;
        state.callers.insert(id, caller);
        if payload.len() >= LARGE_BYTES {
            state.large.push_back((id, payload.len()));
        }
        state.outbox.push(id, kind, payload);
        drop(state);

        if is_first {
            self.wakeup.notify_one();
        }
    }

    pub fn is_closed(&self) -> bool {
        self.lock().closed
    }

    /// Closes the link and fails all its requests.
    pub fn close(&self) {
        self.lock().closed = true;
        self.mark_down("this node is stopping".into());
        self.disconnect();
        self.wakeup.notify_one();
    }

    /// Waits until a request is queued. Returns false if the link was closed.
    pub async fn wait_for_requests(&self) -> bool {
        let must_wait = || {
            let state = self.lock();
            !state.closed && state.outbox.is_empty()
        };

        while must_wait() {
            self.wakeup.notified().await;
        }
        !self.is_closed()
    }

    /// Records the start of a connection.
    pub fn begin(&self) {
        let mut state = self.lock();
        state.last_activity = Some(Instant::now());
        state.failure = None;
    }

    /// Records a failed attempt to connect.
    pub fn record_failure(&self, why: Arc<str>) {
        let mut state = self.lock();
        let since = state.failure.take().map_or_else(Instant::now, |(since, _)| since);
        let lasted = since.elapsed();
        state.failure = Some((since, ConnectFailure { why, lasted }));
    }

    /// `None` if the last attempt to connect has succeeded.
    pub fn connect_failure(&self) -> Option<ConnectFailure> {
        let state = self.lock();
        state.failure.as_ref().map(|(_, failure)| failure.clone())
    }

    /// The next frame for the connection.
    pub fn take_frame(&self) -> Option<BytesMut> {
        let mut state = self.lock();
        let frame = state.outbox.take()?;
        state.sent = frame.last_id;
        Some(frame.bytes)
    }

    /// Records that the peer has accepted part of a frame, so it is not silent.
    pub fn record_progress(&self) {
        self.lock().last_activity = Some(Instant::now());
    }

    /// Delivers the responses of one frame.
    pub fn deliver_responses(&self, responses: &mut Vec<PeerMessage>) {
        let mut state = self.lock();
        state.last_activity = Some(Instant::now());

        let deliveries: Vec<_> = responses
            .drain(..)
            .filter_map(|response| Some((state.callers.remove(&response.id)?, response.payload)))
            .collect();
        state.forget_large();
        drop(state);

        for (caller, payload) in deliveries {
            // The caller may have stopped waiting.
            let _ = caller.send(Ok(payload));
        }
    }

    /// Whether the connection should be closed: a response is overdue, or it has long been idle.
    pub fn should_close(&self) -> bool {
        let state = self.lock();
        let time_limit = if state.callers.is_empty() {
            IDLE_MAX
        } else {
            // The peer cannot respond before a large request has fully arrived.
            let largest = state.large.iter().map(|(_, bytes)| *bytes).max();
            SILENCE_MAX + transfer_time(largest.unwrap_or(0))
        };
        state.last_activity.is_some_and(|last_activity| last_activity.elapsed() > time_limit)
    }

    /// Fails the requests that were sent on a connection that has ended.
    pub fn disconnect(&self) {
        let state = self.lock();
        let sent = state.sent;
        fail_requests(state, |id| id <= sent, &CallError::Broken);
    }

    /// Fails all queued requests, and all new ones until [`Link::mark_up`].
    pub fn mark_down(&self, why: Arc<str>) {
        self.lock().down = Some(why.clone());
        self.drop_waiting(why);
    }

    /// Fails all queued requests with `NotSent`.
    pub fn drop_waiting(&self, why: Arc<str>) {
        let mut state = self.lock();
        state.outbox = Outbox::default();
        let sent = state.sent;
        state.sent = state.enqueued;
        fail_requests(state, |id| id > sent, &CallError::NotSent(why));
    }

    /// Accepts requests again.
    pub fn mark_up(&self) {
        let mut state = self.lock();
        if !state.closed {
            state.down = None;
        }
    }
}

impl LinkState {
    /// Removes completed requests from the front of `large`.
    fn forget_large(&mut self) {
        while let Some((id, _)) = self.large.front()
            && !self.callers.contains_key(id)
        {
            self.large.pop_front();
        }
    }

    /// Why a request cannot be queued, if it cannot.
    fn rejection(&self, payload: &[u8]) -> Option<Arc<str>> {
        if let Some(why) = &self.down {
            return Some(why.clone());
        }
        if !fits(payload) {
            return Some("the request exceeds the maximum frame size".into());
        }
        let is_full =
            self.enqueued - self.sent >= QUEUE_MAX || self.outbox.bytes() >= QUEUE_BYTES_MAX;
        is_full.then(|| "the send queue for this peer is full".into())
    }
}

/// Fails the requests whose ids match `which`.
fn fail_requests(
    mut state: MutexGuard<'_, LinkState>,
    which: impl Fn(u64) -> bool,
    error: &CallError,
) {
    let mut failed_callers: Vec<_> = state.callers.extract_if(|id, _| which(*id)).collect();
    state.forget_large();
    drop(state);

    // Fail them in request order, so that a simulation is deterministic.
    failed_callers.sort_unstable_by_key(|(id, _)| *id);
    for (_, caller) in failed_callers {
        // The caller may have stopped waiting.
        let _ = caller.send(Err(error.clone()));
    }
}
