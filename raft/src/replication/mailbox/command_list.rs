//! A list of commands that a caller submits to the sequencer, and their results.
//!
//! Invariant: every submitted command gets exactly one result. A dropped [`ReplySender`] sends
//! `outcome_unknown`. So a caller never waits for ever, and never gets a guessed result.

use std::future::poll_fn;
use std::iter::repeat_n;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use futures::task::AtomicWaker;
pub use qiang_engine::command::CommandResult;
use qiang_engine::command::{CommandChunk, CommandResults, Grab};
use qiang_engine::routing::shard_of;
use qiang_engine::{Command, Refusal, ShardId, ShardIndex};
use smallvec::SmallVec;
use tokio::time::{Instant, timeout_at};

/// One value per command of a list. The common case of a single command needs no allocation.
pub type PerCommand<T> = SmallVec<T, 1>;

/// The result of a list with one command.
///
/// # Panics
/// If there is no result.
pub fn only_result(outcomes: PerCommand<CommandResult>) -> CommandResult {
    outcomes.into_iter().next().expect("one command has one outcome")
}

/// The shard that a grab is routed to: the shard of its first item.
pub fn shard_of_grab(grab: &Grab) -> ShardId {
    grab.items.first().map_or(ShardId(0), |item| shard_of(&item.promotion_id))
}

/// The shard that a command is routed to if the caller names no shard.
pub fn own_shard(command: &Command) -> ShardId {
    match command.inner() {
        Command::Grab(grab) => shard_of_grab(grab),
        Command::GetPromotion { promotion_id } => shard_of(promotion_id),
        // Any shard will do for an order, because the sequencer finds the shards that hold it.
        _ => ShardId(0),
    }
}

/// Independent commands that a caller submits together, and their results. A list can be submitted
/// only once.
pub struct CommandList {
    commands: PerCommand<Command>,
    results: Mutex<Results>,
    remaining: AtomicUsize,
    waiter: AtomicWaker,
}

/// The replies are kept as they arrive. The caller joins them, because the sequencer's thread is
/// the busiest.
struct Results {
    /// The reply to a list that is a single chunk.
    whole: Option<CommandResults>,
    /// The replies to the chunks of any other list, each with the position of its first command.
    parts: Vec<(usize, Vec<CommandResult>)>,
    /// The callback for the results. `None` if the caller awaits them instead.
    on_complete: Option<OnComplete>,
}

type OnComplete = Box<dyn FnOnce(&[Command], PerCommand<CommandResult>) + Send>;

impl CommandList {
    /// A list whose results the caller awaits.
    pub fn new(commands: impl Into<PerCommand<Command>>) -> Arc<Self> {
        Self::with(commands.into(), None)
    }

    /// A list that calls `on_complete` with its commands and results when all results are set.
    pub fn with_callback(
        commands: PerCommand<Command>,
        on_complete: impl FnOnce(&[Command], PerCommand<CommandResult>) + Send + 'static,
    ) -> Arc<Self> {
        Self::with(commands, Some(Box::new(on_complete)))
    }

    fn with(commands: PerCommand<Command>, on_complete: Option<OnComplete>) -> Arc<Self> {
        // Few chunks have only one command, so the sequencer's thread rarely allocates here.
        let parts = Vec::with_capacity(commands.len() / 2);
        Arc::new(CommandList {
            results: Mutex::new(Results { whole: None, parts, on_complete }),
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
            // Register the waker first, so that a result set just after the check wakes the task.
            self.waiter.register(context.waker());
            match self.remaining.load(Ordering::Acquire) {
                0 => Poll::Ready(()),
                _ => Poll::Pending,
            }
        })
        .await;
    }

    fn take_results(&self) -> PerCommand<CommandResult> {
        let mut results = self.lock();
        if let Some(whole) = results.whole.take() {
            return whole;
        }
        let mut parts = std::mem::take(&mut results.parts);
        drop(results);

        // A chunk has no reply yet if the caller has timed out. It learns the outcome by a retry.
        parts.sort_unstable_by_key(|(start, _)| *start);
        let mut outcomes = Vec::with_capacity(self.commands.len());
        for (start, mut part) in parts {
            outcomes.resize(start, Err(Refusal::OutcomeUnknown));
            outcomes.append(&mut part);
        }
        outcomes.resize(self.commands.len(), Err(Refusal::OutcomeUnknown));
        outcomes.into()
    }

    fn set_results(&self, positions: Range<usize>, outcomes: CommandResults) {
        assert_eq!(outcomes.len(), positions.len(), "each command has one outcome");
        if positions.len() == self.commands.len() {
            self.lock().whole = Some(outcomes);
        } else {
            self.lock().parts.push((positions.start, outcomes.into_vec()));
        }

        if self.remaining.fetch_sub(positions.len(), Ordering::AcqRel) > positions.len() {
            return;
        }

        // The binding releases the lock before the callback, because `take_results` locks again.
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

impl AsRef<[Command]> for CommandList {
    fn as_ref(&self) -> &[Command] {
        &self.commands
    }
}

/// Splits a list into chunks. A chunk is a range of consecutive commands that the sequencer takes
/// together. Each chunk comes with the handle for its reply.
pub fn chunks_of(
    list: &Arc<CommandList>,
    shard: Option<ShardIndex>,
    may_share: impl Fn(&Command, &Command) -> bool,
) -> impl Iterator<Item = (CommandChunk, ReplySender)> {
    CommandChunk::split_by(list.clone(), shard, may_share).map(|chunk| {
        let reply = ReplySender { list: list.clone(), positions: chunk.positions() };
        (chunk, reply)
    })
}

/// The handle for replying to one chunk of a list.
pub struct ReplySender {
    list: Arc<CommandList>,
    /// The positions of the chunk's commands. Empty once the reply was sent.
    positions: Range<usize>,
}

impl ReplySender {
    /// Replies with one outcome for each command.
    pub fn send(mut self, outcomes: CommandResults) {
        let positions = std::mem::take(&mut self.positions);
        self.list.set_results(positions, outcomes);
    }

    /// Replies with the same refusal for all commands.
    pub fn refuse(mut self, refusal: &Refusal) {
        self.refuse_if_unsent(refusal);
    }

    fn refuse_if_unsent(&mut self, refusal: &Refusal) {
        let positions = std::mem::take(&mut self.positions);
        if !positions.is_empty() {
            let outcomes = repeat_n(Err(refusal.clone()), positions.len()).collect();
            self.list.set_results(positions, outcomes);
        }
    }
}

impl Drop for ReplySender {
    fn drop(&mut self) {
        self.refuse_if_unsent(&Refusal::OutcomeUnknown);
    }
}

/// The shard of a command: the `requested` one, or otherwise [its own](own_shard).
pub fn shard_index_of(requested: Option<ShardIndex>, command: &Command) -> ShardIndex {
    requested.unwrap_or_else(|| own_shard(command).shard_index())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use qiang_engine::PromotionId;
    use tokio::sync::oneshot;

    use super::*;

    const SOON: Duration = Duration::from_secs(5);
    const UNKNOWN: CommandResult = Err(Refusal::OutcomeUnknown);
    const OVERLOADED: CommandResult = Err(Refusal::Overloaded);

    fn gets(count: usize) -> Vec<Command> {
        let get = |number: usize| Command::GetPromotion {
            promotion_id: PromotionId::new(&format!("P{number}")).expect("an id"),
        };
        (0..count).map(get).collect()
    }

    /// Commands in a full chunk.
    const FULL: usize = qiang_engine::limits::CHUNK_COMMANDS_MAX;

    fn replies(list: &Arc<CommandList>) -> Vec<ReplySender> {
        chunks_of(list, None, |_, _| true).map(|(_, reply)| reply).collect()
    }

    #[tokio::test]
    async fn chunks_keep_the_order_of_the_commands_and_get_their_replies_in_any_order() {
        let list = CommandList::new(gets(2 * FULL + 2));
        let (chunks, mut replies): (Vec<_>, Vec<_>) =
            chunks_of(&list, Some(ShardIndex(3)), |_, _| true).unzip();
        let commands: Vec<&[Command]> = chunks.iter().map(CommandChunk::commands).collect();
        assert_eq!(commands, gets(2 * FULL + 2).chunks(FULL).collect::<Vec<_>>());
        let last = [Err(Refusal::Unavailable), OVERLOADED];
        replies.pop().expect("three").send(last.iter().cloned().collect());
        // The second chunk is dropped without a reply.
        replies.truncate(1);
        replies.pop().expect("one").refuse(&Refusal::Overloaded);
        let outcomes = list.results(Instant::now() + SOON).await;
        let expected = [&[OVERLOADED; FULL][..], &[UNKNOWN; FULL], &last].concat();
        assert_eq!(outcomes.as_slice(), expected);
    }

    #[test]
    fn a_chunk_ends_after_a_command_that_may_write_a_promotions_terms() {
        let mut commands = gets(4);
        let promotion_id = PromotionId::new("P").expect("an id");
        commands.insert(1, Command::EndPromotion { promotion_id });
        let list = CommandList::new(commands);
        let chunks = chunks_of(&list, None, |_, _| true).map(|(chunk, _)| chunk.positions());
        assert_eq!(chunks.collect::<Vec<_>>(), [0..2, 2..5]);
    }

    #[tokio::test]
    async fn a_caller_that_times_out_gets_the_results_so_far() {
        let list = CommandList::new(gets(FULL + 1));
        let mut replies = replies(&list);
        let late = replies.pop().expect("two");
        replies.pop().expect("one").refuse(&Refusal::Overloaded);
        let outcomes = list.results(Instant::now()).await;
        assert_eq!(outcomes.as_slice(), [&[OVERLOADED; FULL][..], &[UNKNOWN]].concat());
        late.refuse(&Refusal::Overloaded);
    }

    #[tokio::test]
    async fn a_callback_gets_all_results_once() {
        let (sender, receiver) = oneshot::channel();
        let list =
            CommandList::with_callback(PerCommand::from_vec(gets(FULL + 1)), |_, outcomes| {
                sender.send(outcomes).expect("the test is waiting");
            });
        drop(replies(&list));
        let outcomes = receiver.await.expect("results");
        assert_eq!(outcomes.as_slice(), [UNKNOWN; FULL + 1]);
    }
}
