//! The sequencer's input: a bounded queue of client commands, a queue of log events, and a wake-up
//! signal. Handles are cheap to clone.

pub mod command_list;
pub(crate) mod undecided;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use crossbeam::queue::SegQueue;
use qiang_engine::command::CommandChunk;
use qiang_engine::sites::SiteSwitch;
use qiang_engine::{ChangeSetId, Command, OrderId, Refusal, Replica, ShardIndex};
use smallvec::SmallVec;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::base::runtime::{capacity, spawn, yield_to_others};
use crate::replication::log::types::LogId;
use crate::replication::mailbox::command_list::{
    CommandList, CommandResult, PerCommand, ReplySender, chunks_of,
};
use crate::replication::mailbox::undecided::Undecided;

/// The maximum number of queued commands. Further commands get `overloaded` at once.
/// [Urgent](Command::is_urgent) commands, such as confirms and cancels, may exceed the limit by
/// 100 %. Order lookups may exceed it by 50 %, because clients read an order before they confirm or
/// cancel it.
const MAILBOX_COMMANDS_MAX: usize = 32_768;

/// Maximum queued log events. Beyond it, the state machine's `apply` waits.
const LOG_EVENTS_MAX: usize = 1024;

/// An event from the log. The sequencer receives them in order.
pub enum LogEvent {
    /// A change set was committed.
    ChangeSet { index: u64, bytes: Bytes },
    /// A no-op entry was committed. `leader` is set if this process proposed it as leader.
    Blank { index: u64, leader: Option<LogId> },
    /// A switch of the site mode was committed.
    Switch { index: u64, switch: Box<SiteSwitch> },
    /// This node has lost the leadership. Its own entries that follow may be in only one data
    /// centre, so they must not be acknowledged.
    Deposed,
    /// An entry that does not affect the shards was committed.
    Other { index: u64 },
    /// The shards must be freed, because the next entry is a snapshot. `freed` is dropped when they
    /// are gone.
    Unload { freed: oneshot::Sender<()> },
    /// A snapshot replaces the state.
    Snapshot { index: u64, replica: Box<Replica> },
    /// A proposal was rejected before it was appended to the log.
    Refused { change_set_id: ChangeSetId },
    /// A proposal's outcome is not known.
    Unknown { change_set_id: ChangeSetId },
    /// The group was stopped on this node. Later events start from an empty state.
    Reset,
}

/// The queued chunks of one command list.
type Chunks = smallvec::IntoIter<(CommandChunk, ReplySender), 1>;

struct MailboxState {
    /// A list is queued as one element, so that no other command gets between its chunks.
    commands: SegQueue<Chunks>,
    /// The remaining chunks of a partly taken list. Only the sequencer uses this field.
    begun: Mutex<Chunks>,
    /// Order searches, which are taken one at a time.
    searches: SegQueue<(CommandChunk, ReplySender)>,
    commands_waiting: AtomicUsize,
    commands_max: usize,
    /// Tracks the commands in `commands`. Searches are not tracked, because they affect no grab.
    undecided: Undecided,
    log: SegQueue<LogEvent>,
    log_waiting: AtomicUsize,
    log_max: usize,
    log_drained: Notify,
    wakeup: Notify,
    /// One bit for each thread that has a pending [`WakeUp`].
    wake_ups: AtomicU64,
}

thread_local! {
    /// This thread's bit in [`MailboxState::wake_ups`]. Two threads may share a bit. That is
    /// harmless: one thread's commands then wait for the other thread's wake-up.
    static THREAD: u64 = {
        static THREADS: AtomicU64 = AtomicU64::new(0);
        1 << (THREADS.fetch_add(1, Ordering::Relaxed) % u64::from(u64::BITS))
    };
}

/// A pending wake-up of the sequencer. Dropping this value wakes the sequencer, so the wake-up
/// happens even if the caller is cancelled.
struct WakeUp {
    mailbox: Mailbox,
    thread: u64,
}

impl WakeUp {
    /// Fires after all other ready tasks on this thread have run.
    async fn soon(self) {
        yield_to_others().await;
        drop(self);
    }
}

impl Drop for WakeUp {
    fn drop(&mut self) {
        self.mailbox.0.wake_ups.fetch_and(!self.thread, Ordering::AcqRel);
        self.mailbox.wake();
    }
}

/// A handle to the sequencer's mailbox.
#[derive(Clone)]
pub struct Mailbox(Arc<MailboxState>);

impl Mailbox {
    pub(crate) fn new() -> Self {
        Mailbox(Arc::new(MailboxState {
            commands: SegQueue::new(),
            begun: Mutex::new(SmallVec::new().into_iter()),
            searches: SegQueue::new(),
            commands_waiting: AtomicUsize::new(0),
            commands_max: capacity(MAILBOX_COMMANDS_MAX),
            undecided: Undecided::new(),
            log: SegQueue::new(),
            log_waiting: AtomicUsize::new(0),
            log_max: capacity(LOG_EVENTS_MAX),
            log_drained: Notify::new(),
            wakeup: Notify::new(),
            wake_ups: AtomicU64::new(0),
        }))
    }

    /// Queues a list for the given shard and waits for its results until `deadline`. Commands that
    /// do not fit into the queue get `overloaded` at once. Commands without a result by the
    /// deadline get `outcome_unknown`.
    pub async fn execute(
        &self,
        shard_index: impl Into<Option<ShardIndex>>,
        list: &Arc<CommandList>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        self.put(shard_index, list);
        if let Some(wake_up) = self.begin_wake_up() {
            wake_up.soon().await;
        }
        list.results(deadline).await
    }

    /// Like [`Mailbox::execute`], but does not wait for the results.
    pub fn submit(&self, shard_index: impl Into<Option<ShardIndex>>, list: &Arc<CommandList>) {
        self.put(shard_index, list);
        if let Some(wake_up) = self.begin_wake_up() {
            spawn(wake_up.soon());
        }
    }

    /// Queues a list without waking the sequencer. If no shard is given, each command goes to its
    /// own shard.
    pub fn put(&self, shard_index: impl Into<Option<ShardIndex>>, list: &Arc<CommandList>) {
        let commands_waiting = &self.0.commands_waiting;
        let commands_max = self.0.commands_max;
        let limit_of = |command: &Command| match command {
            Command::GetOrder { .. } => commands_max + commands_max / 2,
            command if command.is_urgent() => 2 * commands_max,
            _ => commands_max,
        };

        // A chunk is refused as a whole. So near the limit, confirms and cancels go into separate
        // chunks. Otherwise they would be refused together with grabs.
        let has_room = self.depth() + list.commands().len() <= commands_max / 2;
        let may_share = |a: &Command, b: &Command| has_room || limit_of(a) == limit_of(b);

        let mut admitted = SmallVec::<(CommandChunk, ReplySender), 1>::new();
        for (chunk, reply) in chunks_of(list, shard_index.into(), may_share) {
            let commands = chunk.commands();
            let count = chunk.positions().len();
            if commands_waiting.fetch_add(count, Ordering::Relaxed) >= limit_of(&commands[0]) {
                commands_waiting.fetch_sub(count, Ordering::Relaxed);
                reply.refuse(&Refusal::Overloaded);
            } else if matches!(commands.last(), Some(Command::FindOrders(_))) {
                self.0.searches.push((chunk, reply));
            } else {
                admitted.push((chunk, reply));
            }
        }

        if !admitted.is_empty() {
            let commands = admitted.iter().flat_map(|(chunk, _)| chunk.commands());

            // Hold the guard until the commands are queued, so that their numbers match the queue's
            // order.
            let _in_order = self.0.undecided.add(commands);
            self.0.commands.push(admitted.into_iter());
        }
    }

    /// Starts a deferred wake-up, which fires after all ready tasks on this thread have run.
    /// Commands that arrive together are then decided together, and the sequencer's thread is woken
    /// only once. Returns `None` if this thread already has a pending wake-up. That wake-up covers
    /// the new commands too.
    fn begin_wake_up(&self) -> Option<WakeUp> {
        let thread = THREAD.with(|bit| *bit);
        let in_flight = self.0.wake_ups.fetch_or(thread, Ordering::AcqRel);
        (in_flight & thread == 0).then(|| WakeUp { mailbox: self.clone(), thread })
    }

    /// Wakes the sequencer now.
    pub(crate) fn wake(&self) {
        self.0.wakeup.notify_one();
    }

    /// Waits until the sequencer is woken.
    pub(crate) async fn wakeup(&self) {
        self.0.wakeup.notified().await;
    }

    /// The number of queued commands.
    pub fn depth(&self) -> usize {
        self.0.commands_waiting.load(Ordering::Relaxed)
    }

    /// Whether a new grab would be refused.
    pub fn is_full(&self) -> bool {
        self.depth() >= self.0.commands_max
    }

    /// Takes the oldest queued commands, excluding searches.
    pub(crate) fn take_commands(&self) -> Option<(CommandChunk, ReplySender)> {
        let mut begun = self.begun();
        if begun.len() == 0 {
            *begun = self.0.commands.pop()?;
        }

        begun.next().inspect(|(chunk, _)| {
            self.0.undecided.on_taken(chunk.positions().len());
            self.on_taken(chunk);
        })
    }

    /// Takes the oldest queued search.
    pub(crate) fn take_search(&self) -> Option<(CommandChunk, ReplySender)> {
        self.0.searches.pop().inspect(|(chunk, _)| self.on_taken(chunk))
    }

    fn begun(&self) -> MutexGuard<'_, Chunks> {
        self.0.begun.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn on_taken(&self, chunk: &CommandChunk) {
        let count = chunk.positions().len();
        self.0.commands_waiting.fetch_sub(count, Ordering::Relaxed);
    }

    /// Records that the sequencer has finished with all commands taken so far: each was decided or
    /// refused.
    pub(crate) fn end_batch(&self) {
        self.0.undecided.on_decided();
    }

    /// An early refusal rejects a grab without queueing it, so it overtakes the undecided commands.
    /// Returns their number, or `None` if one of them must be decided before this order may be
    /// refused. Call this before reading the Bloom filters and the read view.
    pub(crate) fn overtaken_by(&self, order_id: &OrderId) -> Option<u64> {
        self.0.undecided.overtaken_by(order_id)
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

    /// Waits until the queue of log events is below its limit.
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
        let has_commands = !self.0.commands.is_empty() || self.begun().len() > 0;
        !has_commands && self.0.searches.is_empty() && self.0.log.is_empty()
    }
}

#[cfg(test)]
mod tests;
