//! Sends grabs to the leader, singly or in batches.

use std::time::Instant;

use qiang_engine::command::{Grab, Granted};
use qiang_engine::{Answer, Command, Refusal};
use qiang_raft::{CommandResult, PerCommand, shard_of_grab};

use super::Service;
use super::refusal_counter::RefusalCounter;

/// The results of a batch of grabs, in request order. Each refusal is counted when the iterator
/// yields it.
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
    /// Executes a grab atomically: all items or none.
    pub async fn grab(&self, grab: Grab) -> Result<Granted, Refusal> {
        let answer = self.execute(shard_of_grab(&grab), Command::Grab(grab), self.deadline());
        grab_result(answer.await, self.refusal_counter())
    }

    /// Returns a refusal if the grab is certain to be refused, so that it need not be submitted. Do
    /// not call this while earlier grabs are waiting to be [submitted](Self::submit_grabs), because
    /// the refusal would overtake them.
    pub(crate) fn refuse_early(&self, grab: &Grab) -> Option<Refusal> {
        let refusal = Refusal::Rejected(self.node.refuse_early(grab)?);
        self.refusal_counter().count(&refusal, 1);
        Some(refusal)
    }

    /// Submits independent grabs in order, without blocking. `on_complete` gets their results, on
    /// the thread that completes the last grab.
    ///
    /// The deadline is counted from `started_at`, the time when the first grab was read.
    /// `on_complete` is not guaranteed to run by the deadline, so the caller needs its own timeout.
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

    /// Executes independent grabs. They are decided, and their results returned, in order.
    pub async fn grab_batch(
        &self,
        grabs: Vec<Grab>,
    ) -> impl Iterator<Item = Result<Granted, Refusal>> + use<> {
        let grabs = grabs.into_iter().map(Command::Grab).collect();
        let outcomes = self.node.execute_grabs(grabs, self.deadline()).await;
        GrabResults(outcomes.into_iter(), self.refusal_counter())
    }
}

/// Converts a command result. Every grab that this file submits passes through here once, so its
/// refusal is counted here.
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
