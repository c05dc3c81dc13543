//! One lane to one node: what waits to be sent, and who waits for answers.
//!
//! Invariant: whoever asks learns one end. `NotSent` is told only of what was given to no
//! connection; what was given to one that ended is `Broken`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fxhash::FxHashMap;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::frame::{Message, Outbox, fits};
use super::peers::CallError;

/// Questions that may wait for one lane's connection; past it the answer is `NotSent` at once.
pub const QUEUE_MAX: u64 = 16_384;

/// Bytes that may wait as well.
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// How long a connection may be silent while answers are awaited. It is longer than any round trip
/// and any sync of a healthy disk; what is silent for longer is likely cut, and a fresh connection
/// finds the way sooner than the old one's retransmissions.
pub const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Bytes that pass in a millisecond over the slowest link that nodes still live with: two megabits
/// a second.
const SLOWEST_BYTES_PER_MS: usize = 256;

/// How long a question of so many bytes may be under way beside what any may.
pub fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis((bytes / SLOWEST_BYTES_PER_MS) as u64)
}

/// Bytes from which on a question takes noticeably longer.
const LARGE_BYTES: usize = 32 << 10;

/// How long a connection without any traffic is kept.
const IDLE_MAX: Duration = Duration::from_mins(1);

/// Where an answer goes.
pub type ResponseSender = oneshot::Sender<Result<Bytes, CallError>>;

/// One lane to one node, as those who ask and its dialler share it.
#[derive(Default)]
pub struct Link {
    state: Mutex<LinkState>,
    /// There is something to send, or the link was closed.
    wakeup: Notify,
}

#[derive(Default)]
struct LinkState {
    outbox: Outbox,
    callers: FxHashMap<u64, ResponseSender>,
    /// Large questions and their bytes, the first of which may still be awaited.
    large: VecDeque<(u64, usize)>,
    /// Questions asked so far; the number of one is how many there were with it.
    enqueued: u64,
    /// Questions of those that were given to a connection.
    sent: u64,
    /// The last answer, or when answers began to be awaited.
    last_activity: Option<Instant>,
    /// Why nothing can be sent now.
    down: Option<Arc<str>>,
    closed: bool,
}

impl Link {
    fn lock(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks; `caller` learns the end, at once if it cannot be sent.
    pub fn enqueue(&self, kind: u8, payload: &[u8], caller: ResponseSender) {
        let mut state = self.lock();
        if let Some(why) = state.rejection(payload) {
            drop(state);
            // Whoever asks holds the other end.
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

    /// Whether nothing is sent any more.
    pub fn is_closed(&self) -> bool {
        self.lock().closed
    }

    /// Ends the link: nothing more is sent.
    pub fn close(&self) {
        self.lock().closed = true;
        self.mark_down("this node is stopping".into());
        self.disconnect();
        self.wakeup.notify_one();
    }

    /// Waits for something to send; false if the link was closed.
    pub async fn wait_for_requests(&self) -> bool {
        let waits = || {
            let state = self.lock();
            !state.closed && state.outbox.is_empty()
        };
        while waits() {
            self.wakeup.notified().await;
        }
        !self.is_closed()
    }

    /// A connection begins.
    pub fn begin(&self) {
        self.lock().last_activity = Some(Instant::now());
    }

    /// The next frame for the connection.
    pub fn take_frame(&self) -> Option<BytesMut> {
        let mut state = self.lock();
        let frame = state.outbox.take()?;
        state.sent = frame.last_id;
        Some(frame.bytes)
    }

    /// The other side has taken a part of a frame: it is not silent.
    pub fn record_progress(&self) {
        self.lock().last_activity = Some(Instant::now());
    }

    /// Gives out the answers of one frame.
    pub fn deliver_responses(&self, responses: &mut Vec<Message>) {
        let mut state = self.lock();
        state.last_activity = Some(Instant::now());
        let caller = |answer: Message| Some((state.callers.remove(&answer.id)?, answer.payload));
        let answered: Vec<_> = responses.drain(..).filter_map(caller).collect();
        state.forget_large();
        drop(state);
        for (caller, payload) in answered {
            // A caller that no longer waits needs no answer.
            let _ = caller.send(Ok(payload));
        }
    }

    /// Whether the connection is silent though answers are awaited, or
    /// nobody has needed it for long.
    pub fn should_close(&self) -> bool {
        let state = self.lock();
        let time_limit = if state.callers.is_empty() {
            IDLE_MAX
        } else {
            // Nobody answers before it has arrived.
            let largest = state.large.iter().map(|(_, bytes)| *bytes).max();
            SILENCE_MAX + transfer_time(largest.unwrap_or(0))
        };
        state
            .last_activity
            .is_some_and(|last_activity| last_activity.elapsed() > time_limit)
    }

    /// The connection has ended: what was sent over it gets no answer.
    pub fn disconnect(&self) {
        let state = self.lock();
        let sent = state.sent;
        end(state, |id| id <= sent, &CallError::Broken);
    }

    /// Nothing can be sent for now: whoever waits for it, and whoever asks until
    /// [`Link::mark_up`], learns why.
    pub fn mark_down(&self, why: Arc<str>) {
        self.lock().down = Some(why.clone());
        self.drop_waiting(why);
    }

    /// Whoever waits for it to be sent learns why it is not.
    pub fn drop_waiting(&self, why: Arc<str>) {
        let mut state = self.lock();
        state.outbox = Outbox::default();
        let sent = state.sent;
        state.sent = state.enqueued;
        end(state, |id| id > sent, &CallError::NotSent(why));
    }

    /// It may be tried again.
    pub fn mark_up(&self) {
        let mut state = self.lock();
        if !state.closed {
            state.down = None;
        }
    }
}

impl LinkState {
    /// Forgets the large questions before the first that is still awaited.
    fn forget_large(&mut self) {
        while let Some((id, _)) = self.large.front()
            && !self.callers.contains_key(id)
        {
            self.large.pop_front();
        }
    }

    /// Why a question cannot be sent, if it cannot.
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

/// Tells an end to the callers whose questions are `which`.
fn end(mut state: MutexGuard<'_, LinkState>, which: impl Fn(u64) -> bool, error: &CallError) {
    let mut ended: Vec<_> = state.callers.extract_if(|id, _| which(*id)).collect();
    state.forget_large();
    drop(state);
    // In the order of the questions, so that a simulation is a function of its seed.
    ended.sort_unstable_by_key(|(id, _)| *id);
    for (_, caller) in ended {
        // As above.
        let _ = caller.send(Err(error.clone()));
    }
}
