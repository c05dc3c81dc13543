//! Grabs on their way to their shards, alone and in batches.

use std::time::Instant;

use futures::future::join_all;
use qiang_engine::command::{Grab, Granted};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::{Answer, Command, Refusal, ShardId};
use qiang_raft::{Each, Outcome, Question};

use super::timeline::RefusalCounter;
use super::{Service, shards};

impl Service {
    /// Grabs: all items or none.
    pub async fn grab(&self, grab: Grab) -> Result<Granted, Refusal> {
        let answer = self.ask(shard_of_grab(&grab), Command::Grab(grab), self.deadline());
        granted_of(answer.await, self.refusal_counter())
    }

    /// Grabs as [`Self::grab`] does, for a thread that waits for many answers at once: `told` is
    /// given the outcome on whatever thread has it; what is refused at once is returned instead.
    /// [`Self::wake`] is to be called when all grabs that came together were begun. It `began` when
    /// the request was read; if nobody answers in time, nor does this, so that whoever asks keeps
    /// the time, too. For HTTP's front.
    pub(crate) fn begin_grab(
        &self,
        grab: Grab,
        began: Instant,
        told: impl FnOnce(Result<Granted, Refusal>) + Send + 'static,
    ) -> Option<Result<Granted, Refusal>> {
        let shard = shard_of_grab(&grab);
        let deadline = (began + self.request_timeout()).into();
        let refusals = self.refusal_counter();
        let told = move |outcome| told(granted_of(outcome, refusals));
        let refused = self.node.tell(shard, Command::Grab(grab), deadline, told);
        refused.map(|outcome| granted_of(outcome, refusals))
    }

    /// Has the actor look at the grabs that were begun.
    pub(crate) fn wake(&self) {
        self.node.wake();
    }

    /// Independent grabs, answered in their order. Those whose first items are on one shard go to
    /// it together.
    pub async fn grab_batch(
        &self,
        grabs: Vec<Grab>,
    ) -> impl Iterator<Item = Result<Granted, Refusal>> + use<> {
        let deadline = self.deadline();
        let mut ways = Vec::with_capacity(grabs.len());
        // With room for more than an even share, so that few grow.
        let room = 2 * grabs.len() / usize::from(SHARDS);
        let mut of_shard: Vec<Vec<Command>> = shards().map(|_| Vec::with_capacity(room)).collect();
        for grab in grabs {
            let shard = usize::from(shard_of_grab(&grab).0);
            ways.push(shard);
            of_shard[shard].push(Command::Grab(grab));
        }
        let asked = shards().zip(of_shard).map(|(shard, commands)| async move {
            if commands.is_empty() {
                return Each::new();
            }
            let question = Question::new(commands);
            self.node.ask_many(shard, &question, deadline).await
        });
        let outcomes = join_all(asked).await;
        // Each way has its outcomes in the order of its grabs.
        let mut outcomes: Vec<_> = outcomes.into_iter().map(Each::into_iter).collect();
        let refusals = self.refusal_counter();
        ways.into_iter().map(move |shard| {
            let outcome = outcomes[shard].next();
            granted_of(outcome.unwrap_or(Err(Refusal::OutcomeUnknown)), refusals)
        })
    }
}

/// The shard that a grab goes to: that of its first item.
fn shard_of_grab(grab: &Grab) -> ShardId {
    let first = grab.items.first();
    first.map_or(ShardId(0), |item| shard_of(&item.promotion_id))
}

/// What a grab came to. Every one passes here once, so this is where refusals are counted.
fn granted_of(outcome: Outcome, refusals: RefusalCounter) -> Result<Granted, Refusal> {
    match outcome {
        Ok(Answer::Granted(granted)) => Ok(granted),
        Ok(_) => Err(Refusal::OutcomeUnknown),
        Err(refusal) => {
            refusals.count(&refusal, 1);
            Err(refusal)
        }
    }
}
