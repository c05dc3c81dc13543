//! A batch of commands that a caller submits to the sequencer, and their results.
//!
//! Invariant: every submitted command gets exactly one result. A dropped [`ReplySender`] sends
//! `outcome_unknown`, so a caller never waits for ever and never gets a result that may be wrong.

use std::future::poll_fn;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use futures::task::AtomicWaker;
use qiang_engine::command::Grab;
use qiang_engine::routing::shard_of;
use qiang_engine::{Answer, Command, Place, Refusal, ShardId};
use smallvec::{SmallVec, smallvec};
use tokio::time::{Instant, timeout_at};

/// The result of one command.
pub type CommandResult = Result<Answer, Refusal>;

/// One value per command of a batch. The common case of a single command needs no allocation.
pub type PerCommand<T> = SmallVec<[T; 1]>;

/// The result of a batch with one command.
///
/// # Panics
/// If there is no result.
pub fn only_result(outcomes: PerCommand<CommandResult>) -> CommandResult {
    let outcome = outcomes.into_iter().next();
    outcome.expect("one command has one outcome")
}

/// The shard that a grab is routed to: the shard of its first item.
pub fn shard_of_grab(grab: &Grab) -> ShardId {
    let first = grab.items.first();
    first.map_or(ShardId(0), |item| shard_of(&item.promotion_id))
}

/// The shard of a command in a batch that is not addressed to one shard.
pub fn own_shard(command: &Command) -> ShardId {
    match command {
        Command::Grab(grab) => shard_of_grab(grab),
        _ => ShardId(0),
    }
}

/// Independent commands that a caller submits together, and their results. A batch can be submitted
/// only once.
pub struct CommandBatch {
    commands: PerCommand<Command>,
    results: Mutex<Results>,
    remaining: AtomicUsize,
    waiter: AtomicWaker,
}

struct Results {
    /// Each result is `outcome_unknown` until it is set.
    outcomes: PerCommand<CommandResult>,
    /// Receives all results, if the caller does not await them.
    on_complete: Option<OnComplete>,
}

type OnComplete = Box<dyn FnOnce(&[Command], PerCommand<CommandResult>) + Send>;

impl CommandBatch {
    /// A batch whose results the caller awaits.
    pub fn new(commands: impl Into<PerCommand<Command>>) -> Arc<Self> {
        Self::with(commands.into(), None)
    }

    /// A batch that calls `on_complete` with its commands and results when all results are set.
    pub fn with_callback(
        commands: PerCommand<Command>,
        on_complete: impl FnOnce(&[Command], PerCommand<CommandResult>) + Send + 'static,
    ) -> Arc<Self> {
        Self::with(commands, Some(Box::new(on_complete)))
    }

    fn with(commands: PerCommand<Command>, on_complete: Option<OnComplete>) -> Arc<Self> {
        let outcomes = smallvec![Err(Refusal::OutcomeUnknown); commands.len()];
        Arc::new(CommandBatch {
            results: Mutex::new(Results {
                outcomes,
                on_complete,
            }),
            remaining: AtomicUsize::new(commands.len()),
            waiter: AtomicWaker::new(),
            commands,
        })
    }

    /// The commands.
    pub fn commands(&self) -> &[Command] {
        &self.commands
    }

    /// Waits for the results until `deadline`, and returns them in command order. A missing result
    /// is `outcome_unknown`.
    pub async fn results(&self, deadline: Instant) -> PerCommand<CommandResult> {
        // On a timeout, return the results that are set so far.
        let _ = timeout_at(deadline, self.complete()).await;
        self.take_results()
    }

    async fn complete(&self) {
        poll_fn(|context| {
            // Register the waker before checking, so that a result in between still wakes the task.
            self.waiter.register(context.waker());
            match self.remaining.load(Ordering::Acquire) {
                0 => Poll::Ready(()),
                _ => Poll::Pending,
            }
        })
        .await;
    }

    fn take_results(&self) -> PerCommand<CommandResult> {
        std::mem::take(&mut self.lock().outcomes)
    }

    fn set_result(&self, position: usize, outcome: CommandResult) {
        // A caller that has timed out learns the outcome by retrying with the same order id.
        if let Some(answer) = self.lock().outcomes.get_mut(position) {
            *answer = outcome;
        }
        if self.remaining.fetch_sub(1, Ordering::AcqRel) > 1 {
            return;
        }
        let on_complete = self.lock().on_complete.take();
        match on_complete {
            Some(on_complete) => on_complete(&self.commands, self.take_results()),
            None => self.waiter.wake(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends the result of one command to its batch.
pub struct ReplySender(Option<(Arc<CommandBatch>, usize)>);

impl ReplySender {
    /// A sender whose result is discarded.
    #[cfg(test)]
    pub fn detached() -> Self {
        ReplySender(None)
    }

    /// Sends the result.
    pub fn send(mut self, outcome: CommandResult) {
        self.fill(outcome);
    }

    fn fill(&mut self, outcome: CommandResult) {
        if let Some((batch, position)) = self.0.take() {
            batch.set_result(position, outcome);
        }
    }
}

impl Drop for ReplySender {
    fn drop(&mut self) {
        self.fill(Err(Refusal::OutcomeUnknown));
    }
}

/// Consecutive commands of a batch, queued in the mailbox.
pub struct CommandSlice {
    /// The target shard. `None` if each command goes to [its own](own_shard).
    place: Option<Place>,
    batch: Arc<CommandBatch>,
    /// Positions in the batch of the commands that are not decided yet.
    positions: Range<usize>,
}

impl CommandSlice {
    /// Splits all commands of `batch` into slices of at most `slice_len`.
    pub fn all(
        place: impl Into<Option<Place>>,
        batch: &Arc<CommandBatch>,
        slice_len: usize,
    ) -> impl Iterator<Item = CommandSlice> {
        let (place, count) = (place.into(), batch.commands.len());
        (0..count)
            .step_by(slice_len)
            .map(move |first| CommandSlice {
                place,
                batch: batch.clone(),
                positions: first..count.min(first + slice_len),
            })
    }

    /// The number of commands.
    pub fn len(&self) -> usize {
        self.positions.len()
    }

    /// The commands, each with its shard.
    pub fn commands(&self) -> impl Iterator<Item = (Place, &Command)> {
        let commands = &self.batch.commands[self.positions.clone()];
        let commands = commands.iter();
        commands.map(|command| (place_of(self.place, command), command))
    }

    /// Calls `decide` for each command, and stops at the first error.
    pub fn decide<E>(
        mut self,
        mut decide: impl FnMut(Place, &Command, ReplySender) -> Result<(), E>,
    ) -> Result<(), E> {
        let batch = self.batch.clone();
        for position in self.positions.by_ref() {
            let reply = ReplySender(Some((batch.clone(), position)));
            let command = &batch.commands[position];
            decide(place_of(self.place, command), command, reply)?;
        }
        Ok(())
    }

    /// Answers all commands with `refusal`.
    pub fn refuse(mut self, refusal: &Refusal) {
        self.end(refusal);
    }

    fn end(&mut self, refusal: &Refusal) {
        for position in std::mem::take(&mut self.positions) {
            self.batch.set_result(position, Err(refusal.clone()));
        }
    }
}

impl Drop for CommandSlice {
    fn drop(&mut self) {
        self.end(&Refusal::OutcomeUnknown);
    }
}

/// The shard of a command: the `requested` one, or otherwise [its own](own_shard).
pub fn place_of(requested: Option<Place>, command: &Command) -> Place {
    requested.unwrap_or_else(|| own_shard(command).place())
}

#[cfg(test)]
#[path = "command_batch_tests.rs"]
mod tests;
