//! What a caller asks of the actor: commands that are handed over
//! together, and the answers to them.
//!
//! Invariant: every command handed over is answered exactly once. A reply that is dropped
//! answers `outcome_unknown` by itself, so no caller waits for ever or is told what may be wrong.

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

/// What a command came to.
pub type CommandResult = Result<Answer, Refusal>;

/// One of each command that a caller hands over together, which is most often
/// one: that takes no allocation.
pub type PerCommand<T> = SmallVec<[T; 1]>;

/// The outcome of the only command.
///
/// # Panics
/// If there is none.
pub fn only_result(outcomes: PerCommand<CommandResult>) -> CommandResult {
    let outcome = outcomes.into_iter().next();
    outcome.expect("one command has one outcome")
}

/// The shard that a grab goes to: that of its first item.
pub fn shard_of_grab(grab: &Grab) -> ShardId {
    let first = grab.items.first();
    first.map_or(ShardId(0), |item| shard_of(&item.promotion_id))
}

/// The shard that a command goes to which came among grabs of any shards.
pub fn own_shard(command: &Command) -> ShardId {
    match command {
        Command::Grab(grab) => shard_of_grab(grab),
        _ => ShardId(0),
    }
}

/// Commands that a caller hands over together, independent of each other, and
/// their answers. It is asked once.
pub struct CommandBatch {
    commands: PerCommand<Command>,
    results: Mutex<Results>,
    remaining: AtomicUsize,
    waiter: AtomicWaker,
}

struct Results {
    /// `outcome_unknown` until it is there.
    outcomes: PerCommand<CommandResult>,
    /// Who takes all answers, if nobody waits for them.
    on_complete: Option<OnComplete>,
}

type OnComplete = Box<dyn FnOnce(&[Command], PerCommand<CommandResult>) + Send>;

impl CommandBatch {
    /// A question whose answers are waited for.
    pub fn new(commands: impl Into<PerCommand<Command>>) -> Arc<Self> {
        Self::with(commands.into(), None)
    }

    /// A question whose answers `taker` is given when all are there, with what was asked.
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

    /// What is asked.
    pub fn commands(&self) -> &[Command] {
        &self.commands
    }

    /// The answers that there are by `deadline`, in the order of the commands, and
    /// `outcome_unknown` for those that there are not.
    pub async fn results(&self, deadline: Instant) -> PerCommand<CommandResult> {
        // Whether all are there or the time is over, what is there is told.
        let _ = timeout_at(deadline, self.complete()).await;
        self.take_results()
    }

    async fn complete(&self) {
        poll_fn(|context| {
            // First be known, then look: an answer that comes in between wakes.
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
        // A caller that stopped waiting learns the outcome when it repeats the order id.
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

/// The reply to one command of a question.
pub struct ReplySender(Option<(Arc<CommandBatch>, usize)>);

impl ReplySender {
    /// A reply that nobody waits for.
    #[cfg(test)]
    pub fn detached() -> Self {
        ReplySender(None)
    }

    /// Answers.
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

/// Some of a question's commands on their way to the shard at a place.
pub struct CommandSlice {
    /// Absent where each goes to [its own](own_shard).
    place: Option<Place>,
    batch: Arc<CommandBatch>,
    /// Positions of those that were not taken.
    positions: Range<usize>,
}

impl CommandSlice {
    /// All commands of `question`, so many at a time.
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

    /// How many they are.
    pub fn len(&self) -> usize {
        self.positions.len()
    }

    /// The shard and the commands.
    pub fn commands(&self) -> impl Iterator<Item = (Place, &Command)> {
        let commands = &self.batch.commands[self.positions.clone()];
        let commands = commands.iter();
        commands.map(|command| (place_of(self.place, command), command))
    }

    /// Has `decide` answer each of the commands, until it fails.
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

    /// Refuses all of them.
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

/// Where a command goes that was asked of this place, or of none.
pub fn place_of(requested: Option<Place>, command: &Command) -> Place {
    requested.unwrap_or_else(|| own_shard(command).place())
}

#[cfg(test)]
#[path = "command_batch_tests.rs"]
mod tests;
