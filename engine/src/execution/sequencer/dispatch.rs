//! Runs the shard actors, which decide the submitted commands in parallel. A batch calls
//! [`Sequencer::decide`] one or more times, and each call has four steps:
//!
//! 1. **Find the shards** that each command requires, in parallel.
//! 2. **Plan**, in order: put each command into the queues of those shards.
//! 3. **Decide**, in parallel: the actors decide, apply and encode.
//! 4. **Collect**, in order: gather the outcomes into one reply for each chunk.
//!
//! Invariant: the log entry, the replies and the state are the same as if the commands had been
//! decided one after the other.

use std::sync::Arc;
use std::sync::atomic::AtomicU8;

use smallvec::SmallVec;

use super::find_shards::{FindShardsJob, RoutedCommand};
use super::{DeferredReply, Fatal, Sequencer, SequencerAction};
use crate::execution::actor::decide_queued;
use crate::execution::executor::extra_threads_for;
use crate::ids::ShardIndex;
use crate::limits::{CART_ITEM_ITEMS_MAX, CHUNK_COMMANDS_MAX, COMMANDS_PER_THREAD_MIN, SHARDS};
use crate::model::command::{
    Answer, ChangeSetSize, Command, CommandChunk, CommandResults, Refusal,
};
use crate::shard::ShardMask;
use crate::shard::key_filter::Key;

/// The commands that were submitted and are not decided yet.
#[derive(Debug)]
pub(super) struct Submitted<R> {
    chunks: Vec<CommandChunk>,
    /// For each chunk, where to send its reply and how many commands it has.
    callers: Vec<(R, usize)>,
    /// The maximum size that these commands can add to the batch's change set.
    pub(super) size_max: ChangeSetSize,
    cart_ids: SeenKeys,
}

/// A set of keys with one bit for each. It may report a key that it has not seen.
#[derive(Debug, Default)]
struct SeenKeys {
    words: Vec<u64>,
    /// The words that were set. Most calls have few keys, so only these words are cleared.
    used: Vec<usize>,
}

impl SeenKeys {
    /// Enough for 3 % of false positives among the commands of one call.
    const WORDS: usize = 1024;

    /// Adds a key, and returns whether it may have been there.
    fn replace(&mut self, Key(hash): Key) -> bool {
        let position = (hash >> 6) as usize % Self::WORDS;
        self.words.resize(Self::WORDS, 0);
        self.used.push(position);

        let word = &mut self.words[position];
        let bit = 1 << (hash % 64);
        std::mem::replace(word, *word | bit) & bit != 0
    }

    fn clear(&mut self) {
        for position in self.used.drain(..) {
            self.words[position] = 0;
        }
    }
}

impl<R> Default for Submitted<R> {
    fn default() -> Self {
        Submitted {
            chunks: Vec::new(),
            callers: Vec::new(),
            size_max: ChangeSetSize::default(),
            cart_ids: SeenKeys::default(),
        }
    }
}

/// The result of the planning step. That step also fills the actors' queues.
struct Plan {
    /// For each command, the actor that will store its outcome.
    outcome_holders: Vec<ShardIndex>,
    /// For each barrier, how many actors it waits for.
    barriers: Vec<AtomicU8>,
}

impl<R> Sequencer<R> {
    /// Adds a chunk of commands to the next call of [`Sequencer::decide`]. The caller must stop
    /// submitting when the [batch is full](Sequencer::batch_full).
    pub fn submit(&mut self, chunk: CommandChunk, reply_to: R) {
        self.submitted.size_max += chunk.size_max();
        self.reserve_for_rewrites(&chunk);
        let commands = chunk.positions().len();
        self.submitted.callers.push((reply_to, commands));
        self.submitted.chunks.push(chunk);
    }

    /// A cart item or a grab with `replace` rewrites an existing order. Nearly all of them start a
    /// new order instead, so the larger size is reserved only if the order id may be known.
    fn reserve_for_rewrites(&mut self, chunk: &CommandChunk) {
        let mut filters = None;
        let mut queries = SmallVec::<(Key, bool), CHUNK_COMMANDS_MAX>::new();
        for command in chunk.commands() {
            if let Command::Grab(grab) = command.inner()
                && (grab.is_cart_item || grab.replace.is_some())
            {
                let filters = filters.get_or_insert_with(|| self.known_keys.filters());
                let key = filters.orders().order(&grab.order_id);
                queries.push((key, self.submitted.cart_ids.replace(key)));
            }
        }
        let Some(filters) = filters else { return };

        filters.orders().may_have_each(&mut queries);
        let rewrites = queries.iter().filter(|(_, may_be_known)| *may_be_known).count();
        self.submitted.size_max.records += rewrites * usize::from(SHARDS);
        self.submitted.size_max.items += rewrites * CART_ITEM_ITEMS_MAX;
    }

    /// Runs the shard actors to decide the submitted commands.
    pub fn decide(&mut self) -> Result<(), Fatal> {
        if self.write_session.is_none() || self.submitted.chunks.is_empty() {
            self.refuse_submitted();
            return Ok(());
        }

        // The next call is likely to have as many chunks as this one, or a few.
        let next_chunks = Vec::with_capacity(self.submitted.chunks.len().max(4));
        let chunks = Arc::new(std::mem::replace(&mut self.submitted.chunks, next_chunks));
        let order_filter = self.known_keys.filters().orders().clone();
        // The distribution over the shards is not known yet, so use as many threads as last time.
        let routed = FindShardsJob::run(
            &mut self.replica.actors,
            chunks.clone(),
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
            chunks.clone(),
            plan.barriers,
            self.batch.context,
            &*self.executor,
            self.extra_threads,
        )
        .map_err(Fatal::undecided)?;
        self.collect(&chunks, &plan.outcome_holders);
        Ok(())
    }

    /// Replies `unavailable` to the submitted chunks.
    pub(super) fn refuse_submitted(&mut self) {
        for (to, commands) in std::mem::take(&mut self.submitted).callers {
            let outcomes = std::iter::repeat_n(Err(Refusal::Unavailable), commands).collect();
            self.actions.push(SequencerAction::Reply { to, outcomes });
        }
    }

    /// Puts each command into the queue of every shard that it requires.
    fn plan(&mut self, routed: &FindShardsJob) -> Plan {
        let commands = routed.work_units().map(<[RoutedCommand]>::len).sum();
        let mut plan = Plan { outcome_holders: Vec::with_capacity(commands), barriers: Vec::new() };
        let mut earlier = EarlierCommands::with_capacity(commands);
        let mut tied = ShardMask::NONE;

        for unit in routed.work_units() {
            for &RoutedCommand { mut task, order_key, ties_shards } in unit {
                // `task.required` predates the commands of this call. An earlier command of the
                // call may tie more shards together, by setting pools or joining a waiting list.
                if tied.intersects(task.required) {
                    task.required |= tied;
                }
                if ties_shards {
                    tied |= task.required;
                }

                if let Some(key) = order_key {
                    // The order was looked up before any command of this call was decided. An
                    // earlier command may still create the order, on any of that command's shards.
                    let earlier = earlier.shards_mut(key);
                    task.order_shards |= *earlier;
                    task.required |= task.order_shards;
                    if task.required == ShardMask::NONE {
                        // The order does not exist. Any actor can report that.
                        task.required = ShardMask::of(task.first_shard);
                    }
                    *earlier |= task.required;
                }

                plan.outcome_holders.push(task.required.lowest());
                if !task.required.is_single() {
                    task.barrier = plan.barriers.len() as u32;
                    plan.barriers.push(AtomicU8::new(task.required.len()));
                }

                for shard in task.required.iter() {
                    self.replica.actors[shard.index()].queue.push_back(task);
                }
            }
        }

        plan
    }

    /// Adds what the actors accepted to the batch, and queues a reply for each chunk.
    fn collect(&mut self, chunks: &[CommandChunk], outcome_holders: &[ShardIndex]) {
        let actors = &mut self.replica.actors;

        // The index of the first chunk whose reply waits for the change set to commit. Earlier
        // replies were decided before the batch had a record, so they wait for the lease.
        let mut first_awaiting_commit = if self.batch.is_empty() { usize::MAX } else { 0 };
        for actor in actors.iter_mut() {
            let accepted = std::mem::take(&mut actor.accepted);
            self.batch.size += accepted.size;
            self.batch.changes += accepted.changes;
            self.batch.client_changes += (accepted.changes - accepted.cancels) as u64;
            first_awaiting_commit =
                first_awaiting_commit.min(accepted.first_chunk.unwrap_or(usize::MAX));
        }

        self.submitted.size_max = ChangeSetSize::default();
        self.submitted.cart_ids.clear();

        // Each actor stored its outcomes in the order of the batch, so they are taken in that
        // order.
        let mut holders = outcome_holders.iter();
        for (chunk, (to, commands)) in self.submitted.callers.drain(..).enumerate() {
            let mut outcomes = CommandResults::with_capacity(commands);
            for shard in holders.by_ref().take(commands) {
                let outcome = actors[shard.index()].outcomes.pop_front();
                outcomes.push(outcome.expect("every command was decided"));
            }

            if chunk < first_awaiting_commit {
                self.batch.awaiting_lease.push(DeferredReply { to, outcomes });
            } else {
                let reply = self.batch.replies.len();
                let changed = changed_waiting(&chunks[chunk], &outcomes);
                self.batch.changed_waiting.extend(changed.map(|position| (reply, position)));
                self.batch.replies.push(DeferredReply { to, outcomes });
            }
        }
    }
}

/// The positions of the chunk's changes that left an order waiting.
fn changed_waiting(chunk: &CommandChunk, outcomes: &CommandResults) -> impl Iterator<Item = usize> {
    (0..outcomes.len()).filter(move |position| {
        matches!(&outcomes[*position], Ok(Answer::Order(order)) if order.state.is_waiting())
            && matches!(chunk.commands()[*position].inner(), Command::ChangeOrder(_))
    })
}

/// For each order id, the shards required by earlier commands with that id in this `decide` call.
///
/// It is a hash table with linear probing that stores only a part of each hash. If two ids are
/// mistaken for each other, a command requires more shards than necessary, which is harmless.
struct EarlierCommands(Vec<(u16, ShardMask)>);

impl EarlierCommands {
    fn with_capacity(commands: usize) -> Self {
        let slots = (4 * commands).next_power_of_two();
        EarlierCommands(vec![(0, ShardMask::NONE); slots])
    }

    /// The entry of a key. The caller must add at least one shard, because an empty mask means that
    /// the slot is free.
    fn shards_mut(&mut self, Key(hash): Key) -> &mut ShardMask {
        let fingerprint = (hash >> 48) as u16;
        let last = self.0.len() - 1;

        let mut slot = hash as usize & last;
        while self.0[slot].1 != ShardMask::NONE && self.0[slot].0 != fingerprint {
            slot = (slot + 1) & last;
        }

        let entry = &mut self.0[slot];
        entry.0 = fingerprint;
        &mut entry.1
    }
}
