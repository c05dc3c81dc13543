//! The first step of [`Sequencer::decide`](super::Sequencer::decide): finds the shards that each
//! command requires.
//!
//! This step only reads, and does not depend on the order of the commands. So any number of threads
//! share it, each taking a few chunks at a time.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use crate::execution::actor::{Actors, Task};
use crate::execution::executor::{Executor, Job, Step};
use crate::ids::ShardIndex;
use crate::model::command::{Command, CommandChunk};
use crate::shard::key_filter::{Key, KeyFilter};
use crate::shard::{PREFETCH_MAX, Prefetcher, ShardMask, ShardSet};

/// How many commands a thread takes at a time: enough for their cache misses to overlap.
const WORK_UNIT_COMMANDS: usize = 64;

/// A command and its required shards. They are found before any submitted command is decided.
#[derive(Debug, Clone, Copy)]
pub(super) struct RoutedCommand {
    pub(super) task: Task,
    /// The hash of the command's order id, if it has one.
    pub(super) order_key: Option<Key>,
    /// Whether this command may tie its shards together, so that later commands need all of them.
    pub(super) ties_shards: bool,
}

/// The job that finds the shards for the submitted commands.
pub(super) struct FindShardsJob {
    chunks: Arc<Vec<CommandChunk>>,
    /// The threads only read the shards. The sequencer takes the actors back when the job is done.
    actors: RwLock<Actors>,
    order_filter: Arc<KeyFilter>,
    work_units: Vec<WorkUnit>,
    started: AtomicUsize,
    finished: AtomicUsize,
}

struct WorkUnit {
    chunks: Range<usize>,
    routed: OnceLock<Vec<RoutedCommand>>,
}

impl FindShardsJob {
    /// Finds the shards for all commands in the chunks. Uses at most `extra_threads` besides the
    /// calling thread.
    pub(super) fn run(
        actors: &mut Actors,
        chunks: Arc<Vec<CommandChunk>>,
        order_filter: Arc<KeyFilter>,
        executor: &dyn Executor,
        extra_threads: usize,
    ) -> Arc<Self> {
        let job = Arc::new(FindShardsJob {
            work_units: work_units_of(&chunks),
            chunks,
            actors: RwLock::new(std::mem::take(actors)),
            order_filter,
            started: AtomicUsize::new(0),
            finished: AtomicUsize::new(0),
        });

        executor.run(job.clone(), extra_threads.min(job.work_units.len() / 2));
        *actors = std::mem::take(&mut job.actors.write().unwrap_or_else(PoisonError::into_inner));
        job
    }

    /// The commands with their shards, one work unit at a time, in the order in which they were
    /// submitted.
    pub(super) fn work_units(&self) -> impl Iterator<Item = &[RoutedCommand]> {
        self.work_units
            .iter()
            .map(|unit| unit.routed.get())
            .map(|routed| &routed.expect("an executor finishes its job")[..])
    }

    fn find_shards(&self, chunks: Range<usize>) -> Vec<RoutedCommand> {
        let actors = self.actors.read().unwrap_or_else(PoisonError::into_inner);
        let shards = ShardSet::new(actors.iter().map(|actor| &actor.shard));

        let mut routed = Vec::with_capacity(WORK_UNIT_COMMANDS);
        for (position, chunk) in chunks.clone().zip(&self.chunks[chunks]) {
            for (offset, command) in (0..).zip(chunk.commands()) {
                let (first_shard, required) = shards.named_shards(chunk.shard(), command.inner());
                let task = Task {
                    chunk: u32::try_from(position).expect("a batch is bounded"),
                    command: offset,
                    first_shard,
                    required,
                    order_shards: ShardMask::NONE,
                    barrier: 0,
                };

                let order_key = command.order_id().map(|id| self.order_filter.order(id));
                let ties_shards =
                    !required.is_single() && ShardSet::may_tie_shards(command.inner());
                routed.push(RoutedCommand { task, order_key, ties_shards });
            }
        }

        self.locate_orders(&shards, &mut routed);
        routed
    }

    /// Finds the shards that hold each order id. Nearly all grabs have a new id, so the Bloom
    /// filter usually saves them a lookup on sixteen shards. The order of a settle nearly always
    /// exists, so it is looked up at once.
    fn locate_orders(&self, shards: &ShardSet<'_>, routed: &mut [RoutedCommand]) {
        let is_settle = |task: Task| matches!(self.command(task).inner(), Command::Settle(_));
        let mut queries = Vec::with_capacity(routed.len());
        for RoutedCommand { task, order_key, .. } in &*routed {
            if !is_settle(*task) {
                queries.push((order_key.unwrap_or_default(), false));
            }
        }
        self.order_filter.may_have_each(&mut queries);

        let mut may_be_known = queries.into_iter().map(|(_, is_found)| is_found);
        let known = routed
            .iter_mut()
            .filter(|routed| is_settle(routed.task) || may_be_known.next() == Some(true))
            .filter_map(|RoutedCommand { task, .. }| {
                let command = self.command(*task);
                Some((task, command.order_id()?, command.promotion_hint()))
            });

        for known in known.collect::<Vec<_>>().chunks_mut(PREFETCH_MAX) {
            let mut prefetcher = Prefetcher::default();
            for (_, order_id, promotion_hint) in &*known {
                shards.prefetch_order(order_id, *promotion_hint, &mut prefetcher);
            }
            prefetcher.fetch();

            for (task, order_id, promotion_hint) in known {
                task.order_shards = shards.shards_of_order(order_id, *promotion_hint);
            }
        }
    }

    fn command(&self, task: Task) -> &Command {
        &self.chunks[task.chunk as usize].commands()[usize::from(task.command)]
    }
}

impl Job for FindShardsJob {
    fn step(&self, _preferred: ShardIndex) -> Step {
        let next = |started: usize| (started < self.work_units.len()).then_some(started + 1);
        let Ok(number) = self.started.try_update(Ordering::Relaxed, Ordering::Relaxed, next) else {
            let is_done = self.finished.load(Ordering::Acquire) == self.work_units.len();
            return if is_done { Step::Done } else { Step::Idle };
        };

        let WorkUnit { chunks, routed } = &self.work_units[number];
        routed.get_or_init(|| self.find_shards(chunks.clone()));
        self.finished.fetch_add(1, Ordering::Release);
        Step::Ran(None)
    }
}

fn work_units_of(chunks: &[CommandChunk]) -> Vec<WorkUnit> {
    let mut work_units = Vec::new();
    let mut first = 0;
    let mut commands = 0;
    for (end, chunk) in (1..).zip(chunks) {
        commands += chunk.positions().len();
        if commands >= WORK_UNIT_COMMANDS || end == chunks.len() {
            work_units.push(WorkUnit { chunks: first..end, routed: OnceLock::new() });
            first = end;
            commands = 0;
        }
    }
    work_units
}
