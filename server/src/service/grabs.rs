//! Grabs on their way to the leader, alone and in batches.

use std::time::Instant;

use qiang_engine::command::{Grab, Granted};
use qiang_engine::{Answer, Command, Refusal};
use qiang_raft::{CommandResult, PerCommand, shard_of_grab};

use super::Service;
use super::refusal_counter::RefusalCounter;

/// What grabs that were asked for together came to, in their order. A refusal is counted when it is
/// taken.
pub(crate) struct GrabResults(
    <PerCommand<CommandResult> as IntoIterator>::IntoIter,
    RefusalCounter,
);

impl Iterator for GrabResults {
    type Item = Result<Granted, Refusal>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(grab_result(self.0.next()?, self.1))
    }
}

impl Service {
    /// Grabs: all items or none.
    pub async fn grab(&self, grab: Grab) -> Result<Granted, Refusal> {
        let answer = self.execute(shard_of_grab(&grab), Command::Grab(grab), self.deadline());
        grab_result(answer.await, self.refusal_counter())
    }

    /// Refuses a grab at once, if that is certain. It is not for one that came after grabs which
    /// are still to be [begun](Self::submit_grabs).
    pub(crate) fn refuse_early(&self, grab: &Grab) -> Option<Refusal> {
        let refusal = Refusal::Rejected(self.node.refuse_early(grab)?);
        self.refusal_counter().count(&refusal, 1);
        Some(refusal)
    }

    /// Asks for independent grabs in their order, for a thread that waits for many answers at once:
    /// `on_complete` is given their outcomes on whatever thread has the last. The first of them `started_at`
    /// when it was read; if nobody answers in time, nor does this, so that whoever asks keeps the
    /// time, too.
    pub(crate) fn submit_grabs(
        &self,
        grabs: Vec<Command>,
        started_at: Instant,
        on_complete: impl FnOnce(GrabResults) + Send + 'static,
    ) {
        let deadline = (started_at + self.request_timeout()).into();
        let refusals = self.refusal_counter();
        let on_complete = move |each: PerCommand<CommandResult>| {
            on_complete(GrabResults(each.into_iter(), refusals));
        };
        self.node.submit(grabs, deadline, on_complete);
    }

    /// Independent grabs, decided and answered in their order.
    pub async fn grab_batch(
        &self,
        grabs: Vec<Grab>,
    ) -> impl Iterator<Item = Result<Granted, Refusal>> + use<> {
        let grabs = grabs.into_iter().map(Command::Grab).collect();
        let outcomes = self.node.execute_grabs(grabs, self.deadline()).await;
        GrabResults(outcomes.into_iter(), self.refusal_counter())
    }
}

/// What a grab came to. Every one that was asked for passes here once, where refusals are counted.
fn grab_result(outcome: CommandResult, refusals: RefusalCounter) -> Result<Granted, Refusal> {
    match outcome {
        Ok(Answer::Granted(granted)) => Ok(granted),
        Ok(_) => Err(Refusal::OutcomeUnknown),
        Err(refusal) => {
            refusals.count(&refusal, 1);
            Err(refusal)
        }
    }
}
