//! Has the shard actors decide the submitted commands in parallel. A turn calls
//! [`Sequencer::decide`] one or more times, and each call has four steps:
//!
//! 1. **Find the shards** that each command requires, in parallel.
//! 2. **Plan**, in order: put each command into the queues of those shards.
//! 3. **Decide**, in parallel: the actors decide, apply and encode.
//! 4. **Collect**, in order: gather the outcomes into one reply for each slice.
//!
//! Invariant: the log entry, the replies and the state are the same as if the commands had been
//! decided one after the other.

use std::sync::Arc;
use std::sync::atomic::AtomicU8;

use super::find_shards::{FindShardsJob, RoutedCommand};
use super::{Effect, Fatal, HeldReply, Sequencer};
use crate::actor::decide_queued;
use crate::batch::BatchSize;
use crate::command::{CommandResults, CommandSlice, Refusal};
use crate::executor::extra_threads_for;
use crate::ids::ShardIndex;
use crate::key_filter::Key;
use crate::limits::COMMANDS_PER_THREAD_MIN;
use crate::shard::ShardMask;

/// The commands that were submitted and are not decided yet.
#[derive(Debug)]
pub(super) struct Submitted<R> {
    slices: Vec<CommandSlice>,
    /// For each slice, where to send its reply and how many commands it has.
    callers: Vec<(R, usize)>,
    /// The maximum size that these commands can add to the turn's batch.
    pub(super) size_max: BatchSize,
}

impl<R> Default for Submitted<R> {
    fn default() -> Self {
        Submitted {
            slices: Vec::new(),
            callers: Vec::new(),
            size_max: BatchSize::default(),
        }
    }
}

/// The result of planning, besides the actors' queues.
struct Plan {
    /// For each command, the actor that will store its outcome.
    outcome_holders: Vec<ShardIndex>,
    /// For each rendezvous, how many actors it waits for.
    rendezvous: Vec<AtomicU8>,
}

impl<R> Sequencer<R> {
    /// Adds a slice of commands to the next call of [`Sequencer::decide`]. The caller must stop
    /// submitting when the [turn is full](Sequencer::turn_full).
    pub fn submit(&mut self, slice: CommandSlice, reply_to: R) {
        self.submitted.size_max += slice.size_max();
        let commands = slice.positions().len();
        self.submitted.callers.push((reply_to, commands));
        self.submitted.slices.push(slice);
    }

    /// Runs the shard actors to decide the submitted commands.
    pub fn decide(&mut self) -> Result<(), Fatal> {
        if self.period.is_none() || self.submitted.slices.is_empty() {
            self.refuse_submitted();
            return Ok(());
        }
        let slices = Arc::new(std::mem::take(&mut self.submitted.slices));
        let order_filter = self.known_keys.filters().orders().clone();
        // The distribution over the shards is not known yet, so use as many threads as last time.
        let routed = FindShardsJob::run(
            &mut self.replica.actors,
            slices.clone(),
            order_filter,
            &*self.executor,
            self.extra_threads,
        );
        let plan = self.plan(&routed);
        let actors = &mut self.replica.actors;
        let queued = actors.iter().map(|actor| actor.queue.len());
        self.extra_threads = extra_threads_for(queued, COMMANDS_PER_THREAD_MIN);
        for actor in actors.iter_mut() {
            actor.decisions += actor.queue.len() as u64;
        }
        decide_queued(
            actors,
            slices,
            plan.rendezvous,
            self.turn.context,
            &*self.executor,
            self.extra_threads,
        )
        .map_err(Fatal::undecided)?;
        self.collect(&plan.outcome_holders);
        Ok(())
    }

    /// Replies `unavailable` to the submitted slices.
    pub(super) fn refuse_submitted(&mut self) {
        for (to, commands) in std::mem::take(&mut self.submitted).callers {
            let outcomes = CommandResults::from_elem(Err(Refusal::Unavailable), commands);
            self.effects.push(Effect::Reply { to, outcomes });
        }
    }

    /// Puts each command into the queue of every shard that it requires.
    fn plan(&mut self, routed: &FindShardsJob) -> Plan {
        let commands = routed.chunks().map(<[RoutedCommand]>::len).sum();
        let mut plan = Plan {
            outcome_holders: Vec::with_capacity(commands),
            rendezvous: Vec::new(),
        };
        let mut earlier = EarlierCommands::with_capacity(commands);
        for chunk in routed.chunks() {
            for &RoutedCommand {
                mut task,
                order_key,
            } in chunk
            {
                if let Some(key) = order_key {
                    // The shards were found before any submitted command was decided. An earlier
                    // submitted command may still create this order, on any shard that it requires.
                    let earlier = earlier.shards_mut(key);
                    task.order_shards |= *earlier;
                    task.required |= task.order_shards;
                    if task.required == ShardMask::NONE {
                        // The order does not exist. Any actor can report that.
                        task.required = ShardMask::of(task.primary);
                    }
                    *earlier |= task.required;
                }
                plan.outcome_holders.push(task.required.lowest());
                if !task.required.is_single() {
                    task.rendezvous = plan.rendezvous.len() as u32;
                    plan.rendezvous.push(AtomicU8::new(task.required.len()));
                }
                for shard in task.required.iter() {
                    self.replica.actors[shard.index()].queue.push_back(task);
                }
            }
        }
        plan
    }

    /// Adds what the actors accepted to the turn, and queues a reply for each slice.
    fn collect(&mut self, outcome_holders: &[ShardIndex]) {
        let actors = &mut self.replica.actors;
        // Replies from this slice on wait for the turn's batch to commit. Earlier replies were
        // decided before the turn had a record, so they wait for the lease.
        let mut first_awaiting_commit = if self.turn.is_empty() { usize::MAX } else { 0 };
        for actor in actors.iter_mut() {
            let accepted = std::mem::take(&mut actor.accepted);
            self.turn.size += accepted.size;
            self.turn.changes += accepted.changes;
            first_awaiting_commit =
                first_awaiting_commit.min(accepted.first_slice.unwrap_or(usize::MAX));
        }
        self.submitted.size_max = BatchSize::default();
        let mut holders = outcome_holders.iter();
        for (slice, (to, commands)) in self.submitted.callers.drain(..).enumerate() {
            let mut outcomes = CommandResults::with_capacity(commands);
            for shard in holders.by_ref().take(commands) {
                let outcome = actors[shard.index()].outcomes.pop_front();
                outcomes.push(outcome.expect("every command was decided"));
            }
            if slice < first_awaiting_commit {
                self.turn.awaiting_lease.push(HeldReply { to, outcomes });
            } else {
                self.turn.replies.push(HeldReply { to, outcomes });
            }
        }
    }
}

/// For each order id, the shards that earlier commands required in this call of `decide`.
///
/// It is a hash table with linear probing that stores only a part of each hash. If two ids are
/// mistaken for each other, a command requires more shards than necessary, which is harmless.
struct EarlierCommands(Vec<(u16, ShardMask)>);

impl EarlierCommands {
    fn with_capacity(commands: usize) -> Self {
        let slots = (4 * commands).next_power_of_two();
        EarlierCommands(vec![(0, ShardMask::NONE); slots])
    }

    /// The entry of a key. The caller must add at least one shard, which marks the slot as taken.
    fn shards_mut(&mut self, Key(hash): Key) -> &mut ShardMask {
        let (fingerprint, last) = ((hash >> 48) as u16, self.0.len() - 1);
        let mut slot = hash as usize & last;
        while self.0[slot].1 != ShardMask::NONE && self.0[slot].0 != fingerprint {
            slot = (slot + 1) & last;
        }
        let entry = &mut self.0[slot];
        entry.0 = fingerprint;
        &mut entry.1
    }
}
