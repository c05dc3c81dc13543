//! The way into an actor: one bounded mailbox for clients, one queue for what the log says, and the
//! task to wake. Handles are cheap to clone.

pub mod command_batch;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use crossbeam::queue::SegQueue;
use qiang_engine::shard::PREFETCH_MAX;
use qiang_engine::{Command, Place, Refusal, Replica, Tag};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::log::types::LogId;
use crate::mailbox::command_batch::{CommandBatch, CommandResult, CommandSlice, PerCommand};
use crate::runtime::{capacity, spawn, yield_to_others};

/// Commands that may wait for one actor; past it the answer is `overloaded` at once. There is room
/// for half as many more that ask for an order, and for as many more that are
/// [urgent](Command::is_urgent): those who end an order ask for it first.
const MAILBOX_COMMANDS_MAX: usize = 32_768;

/// Entries that may wait for one actor before `apply` holds back.
const LOG_EVENTS_MAX: usize = 1024;

/// What the log tells an actor, in order.
pub enum LogEvent {
    /// A batch was committed.
    Batch { index: u64, bytes: Bytes },
    /// A blank entry was committed; `leader` is set if this process proposed it as leader.
    Blank { index: u64, leader: Option<LogId> },
    /// An entry without meaning for the shard was committed.
    Other { index: u64 },
    /// A snapshot replaces the state.
    Snapshot { index: u64, replica: Box<Replica> },
    /// A proposal was refused before it came into the log.
    Refused { tag: Tag },
    /// A proposal's outcome is not known.
    Unknown { tag: Tag },
    /// The group was stopped on this node: what comes next begins from nothing.
    Reset,
}

struct Inner {
    commands: SegQueue<CommandSlice>,
    /// Commands that search through orders, one at a time.
    searches: SegQueue<CommandSlice>,
    commands_waiting: AtomicUsize,
    commands_max: usize,
    log: SegQueue<LogEvent>,
    log_waiting: AtomicUsize,
    log_max: usize,
    log_drained: Notify,
    wakeup: Notify,
    /// Threads on which a [`WakeUp`] is under way, a bit for each.
    wake_ups: AtomicU64,
}

thread_local! {
    /// This thread's bit in [`Inner::wake_ups`]. Threads that share one
    /// only wait for each other's wake-ups.
    static THREAD: u64 = {
        static THREADS: AtomicU64 = AtomicU64::new(0);
        1 << (THREADS.fetch_add(1, Ordering::Relaxed) % u64::from(u64::BITS))
    };
}

/// A wake-up on its way to an actor, which finds the commands in the queue. It arrives when it is
/// dropped, even if its caller gives up.
struct WakeUp {
    mailbox: Mailbox,
    thread: u64,
}

impl WakeUp {
    /// Arrives after everybody who is ready has spoken.
    async fn soon(self) {
        yield_to_others().await;
        drop(self);
    }
}

impl Drop for WakeUp {
    fn drop(&mut self) {
        let wake_ups = &self.mailbox.0.wake_ups;
        wake_ups.fetch_and(!self.thread, Ordering::AcqRel);
        self.mailbox.wake();
    }
}

/// A handle to one actor's mailbox.
#[derive(Clone)]
pub struct Mailbox(Arc<Inner>);

impl Mailbox {
    pub(crate) fn new() -> Self {
        Mailbox(Arc::new(Inner {
            commands: SegQueue::new(),
            searches: SegQueue::new(),
            commands_waiting: AtomicUsize::new(0),
            commands_max: capacity(MAILBOX_COMMANDS_MAX),
            log: SegQueue::new(),
            log_waiting: AtomicUsize::new(0),
            log_max: capacity(LOG_EVENTS_MAX),
            log_drained: Notify::new(),
            wakeup: Notify::new(),
            wake_ups: AtomicU64::new(0),
        }))
    }

    /// Hands a question to the shard at `place` over and waits for all its answers
    /// until `deadline`. What finds no room is `overloaded` at once, what is not
    /// answered in time has an unknown outcome.
    pub async fn execute(
        &self,
        place: impl Into<Option<Place>>,
        batch: &Arc<CommandBatch>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        self.put(place, batch);
        if let Some(wake_up) = self.begin_wake_up() {
            wake_up.soon().await;
        }
        batch.results(deadline).await
    }

    /// Hands a question over as [`Mailbox::execute`] does, without waiting for its answers.
    pub fn submit(&self, place: impl Into<Option<Place>>, batch: &Arc<CommandBatch>) {
        self.put(place, batch);
        if let Some(wake_up) = self.begin_wake_up() {
            spawn(wake_up.soon());
        }
    }

    /// Hands a question over; without a place, each of its grabs goes to its own shard. The actor
    /// finds it when it is woken.
    pub fn put(&self, place: impl Into<Option<Place>>, batch: &Arc<CommandBatch>) {
        let waiting = &self.0.commands_waiting;
        let headroom = |command: &Command| match command {
            Command::GetOrder { .. } => self.0.commands_max / 2,
            command if command.is_urgent() => self.0.commands_max,
            _ => 0,
        };
        let headroom = batch.commands().iter().map(headroom).min();
        let most = self.0.commands_max + headroom.unwrap_or(0);
        let is_search = |command: &Command| matches!(command, Command::FindOrders(_));
        let (queue, slice_len) = if batch.commands().iter().any(is_search) {
            (&self.0.searches, 1)
        } else {
            (&self.0.commands, PREFETCH_MAX)
        };
        for slice in CommandSlice::all(place, batch, slice_len) {
            let count = slice.len();
            if waiting.fetch_add(count, Ordering::Relaxed) >= most {
                waiting.fetch_sub(count, Ordering::Relaxed);
                slice.refuse(&Refusal::Overloaded);
            } else {
                queue.push(slice);
            }
        }
    }

    /// Begins a call that has the actor look around as soon as everybody who is ready on this
    /// thread has spoken, so that what comes together is decided together and wakes the
    /// actor's thread once. With one under way none is begun: it is still to come, and will be
    /// heard after what was just put here.
    fn begin_wake_up(&self) -> Option<WakeUp> {
        let thread = THREAD.with(|bit| *bit);
        let in_flight = self.0.wake_ups.fetch_or(thread, Ordering::AcqRel);
        (in_flight & thread == 0).then(|| WakeUp {
            mailbox: self.clone(),
            thread,
        })
    }

    /// Has the actor look around now.
    pub(crate) fn wake(&self) {
        self.0.wakeup.notify_one();
    }

    /// Waits until there is something for the actor, or it was told to look around.
    pub(crate) async fn wakeup(&self) {
        self.0.wakeup.notified().await;
    }

    /// Commands that wait.
    pub fn depth(&self) -> usize {
        self.0.commands_waiting.load(Ordering::Relaxed)
    }

    /// Takes what waits longest, searches aside.
    pub(crate) fn take_commands(&self) -> Option<CommandSlice> {
        self.take(&self.0.commands)
    }

    /// Takes the search that waits longest.
    pub(crate) fn take_search(&self) -> Option<CommandSlice> {
        self.take(&self.0.searches)
    }

    fn take(&self, queue: &SegQueue<CommandSlice>) -> Option<CommandSlice> {
        let slice = queue.pop()?;
        self.0
            .commands_waiting
            .fetch_sub(slice.len(), Ordering::Relaxed);
        Some(slice)
    }

    pub(crate) fn push_log(&self, event: LogEvent) {
        self.0.log_waiting.fetch_add(1, Ordering::Relaxed);
        self.0.log.push(event);
        self.wake();
    }

    pub(crate) fn take_log(&self) -> Option<LogEvent> {
        let event = self.0.log.pop()?;
        if self.0.log_waiting.fetch_sub(1, Ordering::Relaxed) == self.0.log_max {
            self.0.log_drained.notify_waiters();
        }
        Some(event)
    }

    /// Waits until the actor is not too far behind the log.
    pub(crate) async fn wait_for_log_capacity(&self) {
        loop {
            let drained = self.0.log_drained.notified();
            tokio::pin!(drained);
            drained.as_mut().enable();
            if self.0.log_waiting.load(Ordering::Relaxed) < self.0.log_max {
                return;
            }
            drained.await;
        }
    }

    pub(crate) fn idle(&self) -> bool {
        self.0.commands.is_empty() && self.0.searches.is_empty() && self.0.log.is_empty()
    }
}

#[cfg(test)]
#[path = "mailbox_tests.rs"]
mod tests;
