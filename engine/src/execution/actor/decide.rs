//! The job in which the actors decide the commands in their queues.
//!
//! A command that requires several shards, such as a cart, is in the queue of each shard. The
//! command acts as a barrier: an actor that reaches it is parked. The thread that runs the last
//! actor to arrive decides the command. It then makes the other actors ready again. No thread
//! blocks.
//!
//! Invariant: all queues are in the order of the batch. The earliest undecided command is therefore
//! at the front of all its queues, so the job cannot deadlock. The results are the same as if the
//! commands were decided one after the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use smallvec::SmallVec;

use super::audit::mark_records;
use super::{Actors, RunQueue, ShardActor};
use crate::execution::executor::{Executor, Job, Step};
use crate::ids::ShardIndex;
use crate::limits::SHARDS;
use crate::log::details::NewDetails;
use crate::log::record::FlowRecord;
use crate::model::command::{Answer, Command, CommandChunk, CommandResult, Refusal};
use crate::protocol;
use crate::shard::{
    ApplyError, Decision, DecisionContext, PREFETCH_MAX, Prefetcher, RefusedLines, ShardMask,
    ShardSet, ShardStock,
};

/// One command in an actor's queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Task {
    /// The position of its chunk among the submitted chunks.
    pub(crate) chunk: u32,
    /// The position of the command in that chunk.
    pub(crate) command: u8,
    /// The shard that the command was sent to. For a grab, that is the shard of its first item.
    pub(crate) first_shard: ShardIndex,
    /// The shards that are needed to decide the command.
    pub(crate) required: ShardMask,
    /// The required shards that may hold the command's order id.
    pub(crate) order_shards: ShardMask,
    /// The index of its barrier, if it requires several shards.
    pub(crate) barrier: u32,
}

/// Runs the actors until their queues are empty. For each barrier, `barriers` holds the number of
/// actors that must reach it.
pub(crate) fn decide_queued(
    actors: &mut Actors,
    chunks: Arc<Vec<CommandChunk>>,
    barriers: Vec<AtomicU8>,
    context: DecisionContext,
    executor: &dyn Executor,
    extra_threads: usize,
) -> Result<(), ApplyError> {
    let busy =
        actors.iter().filter(|actor| !actor.queue.is_empty()).map(|actor| actor.index).collect();
    let job = Arc::new(DecideJob {
        shard_count: actors.len(),
        actors: RunQueue::new(actors, busy),
        chunks,
        barriers,
        context,
    });

    executor.run(job.clone(), extra_threads);
    job.actors.drain_into(actors);

    let failure = actors.iter_mut().find_map(|actor| actor.failure.take());
    failure.map_or(Ok(()), Err)
}

struct DecideJob {
    actors: RunQueue,
    shard_count: usize,
    chunks: Arc<Vec<CommandChunk>>,
    /// For each barrier, how many actors have not reached it yet.
    barriers: Vec<AtomicU8>,
    context: DecisionContext,
}

impl Job for DecideJob {
    fn step(&self, preferred: ShardIndex) -> Step {
        self.actors.step(preferred, |actor| self.run(actor))
    }
}

impl DecideJob {
    /// Runs an actor until its queue is empty or it has to wait at a barrier.
    fn run(&self, mut actor: Box<ShardActor>) {
        while let Some(task) = self.next_task(&mut actor) {
            if task.required.is_single() {
                self.execute(std::slice::from_mut(&mut actor), task);
                continue;
            }

            // Park before counting down, so that the last thread to arrive finds every actor.
            let shard_index = actor.index;
            self.actors.park(actor);
            if self.barriers[task.barrier as usize].fetch_sub(1, Ordering::AcqRel) > 1 {
                return;
            }

            self.execute_at_barrier(task);
            self.actors.wake(task.required.without(shard_index));
            actor = self.actors.take(shard_index);
        }
        self.actors.finish(actor);
    }

    /// Takes the actor's next task. Prefetches memory for several tasks at a time.
    fn next_task(&self, actor: &mut ShardActor) -> Option<Task> {
        if actor.prefetched == 0 && !actor.queue.is_empty() {
            actor.prefetched = actor.queue.len().min(PREFETCH_MAX);
            let mut prefetcher = Prefetcher::default();
            for task in
                actor.queue.iter().take(PREFETCH_MAX).filter(|task| task.required.is_single())
            {
                prefetcher.command(&actor.shard, self.command(*task));
            }
            prefetcher.fetch();
        }

        let task = actor.queue.pop_front()?;
        actor.prefetched -= 1;
        Some(task)
    }

    // Kept out of line, so that its stack frame does not slow down commands of one shard.
    #[inline(never)]
    fn execute_at_barrier(&self, task: Task) {
        let mut actors: SmallVec<_, { SHARDS as usize }> =
            task.required.iter().map(|index| self.actors.take(index)).collect();

        let shards = self.shard_set(&actors, task);
        shards.prefetch(task.first_shard, self.command(task));
        self.execute(&mut actors, task);

        for actor in actors {
            self.actors.park(actor);
        }
    }

    /// Decides a command using the actors that it requires, and stores the outcome in the first
    /// actor.
    fn execute(&self, actors: &mut [Box<ShardActor>], task: Task) {
        if actors.iter().any(|actor| actor.failure.is_some()) {
            return;
        }

        match self.decide_and_apply(actors, task) {
            Ok(outcome) => actors[0].outcomes.push_back(outcome),
            Err(error) => {
                for actor in actors {
                    actor.failure = Some(error.clone());
                }
            }
        }
    }

    fn decide_and_apply(
        &self,
        actors: &mut [Box<ShardActor>],
        task: Task,
    ) -> Result<CommandResult, ApplyError> {
        let command = self.command(task);
        let context = &self.context;
        if context.keeps_out(self.submitted(task)) {
            return Ok(Err(Refusal::Unavailable));
        }

        let shards = self.shard_set(actors, task);
        let mut refused = RefusedLines::default();
        let decision = match command {
            Command::Settle(settle) => shards.decide_settle(settle, &mut refused, context),
            _ => shards.decide(task.first_shard, command, context),
        };

        if let Command::Grab(grab) = command {
            shards.count_attempts(task.first_shard, grab, &decision, context);
        }

        let (records, paid) = match decision {
            Ok(Decision::Records(ref records)) => (records, None),
            Ok(Decision::Paid(ref records, answer)) => (records, Some(answer)),
            Ok(Decision::Answer(answer)) => return Ok(Ok(answer)),
            Err(rejection) => return Ok(Err(Refusal::Rejected(rejection))),
        };

        // These conditions are temporary, so reply `unavailable`. The router then retries.
        let (first_shard, first) = &records[0];
        let stock = ShardStock::of(shards.shard(*first_shard));
        let is_mark_too_new =
            self.submitted(task).is_recovery() && context.protocol_version < protocol::RECOVERY;
        if is_mark_too_new || !context.allows(records) || stock.interrupts_dismissal(first) {
            return Ok(Err(Refusal::Unavailable));
        }

        // Apply each record at once, so that the next command sees its effect.
        for (shard, record) in records {
            let owner = actors
                .iter_mut()
                .find(|actor| actor.index == *shard)
                .expect("a command writes only to shards that it requires");
            owner.accept(record)?;
            owner.accepted.size += record.size();
        }

        let accepted = &mut actors[0].accepted;
        accepted.changes += 1;
        if command.is_cancel() {
            accepted.cancels += 1;
        }
        accepted.first_chunk.get_or_insert(task.chunk as usize);

        let read_answer = || self.shard_set(actors, task).answer_to(records, context);
        let answer = match paid {
            None => read_answer(),
            Some(answer) => {
                debug_assert_eq!(answer.order(), read_answer().order());
                answer
            }
        };

        // Add what readers of the log need besides the records: the order's details and audit
        // marks.
        if let Some(details) = NewDetails::of(first, &answer, Some(command))
            && let Some(owner) = actors.iter_mut().find(|actor| actor.index == *first_shard)
        {
            owner.describe(records, &details);
            owner.accepted.size.items += details.item_count();
            if matches!(first, FlowRecord::OrderReplaced(_)) {
                describe_second_step(owner, records, details);
            }
        }

        if let Command::Audited(audited) = self.submitted(task) {
            mark_records(actors, audited, records, &answer);
        }

        Ok(Ok(match (answer, command) {
            (Answer::Order(order), Command::Grab(grab)) if grab.replace.is_some() => {
                self.shard_set(actors, task).answer_to_replace(*order, false)
            }
            (Answer::Order(order), Command::Settle(settle)) => refused.answer(settle, *order),
            (answer, _) => answer,
        }))
    }

    fn command(&self, task: Task) -> &Command {
        self.submitted(task).inner()
    }

    /// The command with its audit wrapper, if it has one.
    fn submitted(&self, task: Task) -> &Command {
        &self.chunks[task.chunk as usize].commands()[usize::from(task.command)]
    }

    fn shard_set<'a>(&self, actors: &'a [Box<ShardActor>], task: Task) -> ShardSet<'a> {
        let shards = actors.iter().map(|actor| (actor.index, &actor.shard));
        ShardSet::subset(shards, self.shard_count, task.order_shards)
    }
}

/// If the records replace an order and then confirm it, adds the details of that second decision.
#[cold]
fn describe_second_step(
    owner: &mut ShardActor,
    records: &[(ShardIndex, FlowRecord)],
    first_step: NewDetails<'_>,
) {
    let pays = |(_, record): &(_, FlowRecord)| matches!(record, FlowRecord::Confirmed { .. });
    if let Some(start) = records.iter().position(pays) {
        owner.accepted.size.items += first_step.item_count();
        owner.describe(&records[start..], &first_step.into_second_step());
    }
}
