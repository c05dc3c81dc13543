//! Routes commands to the leader: to the local mailbox, or to another node, several in one message.
//! During a leader change, it retries until the deadline.
//!
//! Invariant: a relay node forwards only to the leader, so a command is relayed at most once.

use std::sync::Arc;
use std::time::Duration;

use openraft::RaftMetrics;
use qiang_engine::routing::SHARDS;
use qiang_engine::{Command, Refusal};
use tokio::time::{Instant, sleep};

use crate::base::peer::{Responder, rpc};
use crate::base::runtime::spawn;
use crate::replication::commands::early_response::{EarlyResponder, RefusalSampler};
use crate::replication::commands::messages::{ForwardResponse, Forwarded, ListKind, RELAY_FLAG};
use crate::replication::commands::relay::Relay;
use crate::replication::commands::retry::{AttemptResult, RetryState, are_final};
use crate::replication::group::groups::Groups;
use crate::replication::log::group_id::SALES_GROUP;
use crate::replication::log::types::TypeConfig;
use crate::replication::mailbox::command_list::{CommandList, CommandResult, PerCommand};

/// The first and the longest backoff before a retry.
const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(40);

/// How long a relay node waits for the leader. It exceeds any timeout on the originating node.
const RELAY_TIMEOUT: Duration = Duration::from_mins(1);

/// The node to which commands are sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Leader(u64),
    /// A node that can reach the leader when this one cannot.
    Relay(u64),
}

/// One element for each command of a list, up to the last that was answered early. `None` stands
/// for a command that goes to the sequencer.
type EarlyResults = PerCommand<Option<CommandResult>>;

/// Merges the early results of a list with the sequencer's results. Positions without an early
/// result are filled from `decided`, in order.
fn merge(early: EarlyResults, decided: PerCommand<CommandResult>) -> PerCommand<CommandResult> {
    if early.is_empty() {
        return decided;
    }

    let mut results = PerCommand::with_capacity(early.len() + decided.len());
    let mut decided = decided.into_iter();
    results.extend(early.into_iter().filter_map(|early| early.or_else(|| decided.next())));
    results.extend(decided);
    results
}

/// Whether an attempt after `backoff` has as long again to finish. An attempt that meets the
/// deadline has an unknown outcome, even if the leader is about to refuse it like all before.
fn has_time_to_retry(now: Instant, backoff: Duration, deadline: Instant) -> bool {
    now + 2 * backoff < deadline
}

/// Sends commands to the leader.
#[derive(Clone)]
pub struct Router {
    pub(super) groups: Arc<Groups>,
    early: EarlyResponder,
    relay: Relay,
}

impl Router {
    pub fn new(groups: Arc<Groups>, early: EarlyResponder) -> Self {
        let relay = Relay::default();
        Router { groups, early, relay }
    }

    /// Whether this node leads in `term`, and holds the lease.
    pub fn is_confirmed_leader(&self, term: u64) -> bool {
        let lease = self.early.lease.get();
        self.groups.shards.is_confirmed_leader(term, lease)
    }

    /// Executes commands on the leader, in order.
    pub async fn execute(
        &self,
        kind: ListKind,
        mut commands: PerCommand<Command>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        if matches!(kind, ListKind::Shard(shard) if shard.0 >= SHARDS) {
            return RetryState::new(&commands).finish();
        }

        let early = self.take_answered(kind, &mut commands);
        merge(early, self.route(kind, commands, deadline).await)
    }

    /// Sends a [batch](ListKind::Batch) to the leader, without a waiting task. `on_complete`
    /// receives all outcomes, on the thread that produces the last one.
    ///
    /// If the sequencer never replies, `on_complete` is never called. So the caller must also
    /// enforce the deadline.
    pub fn submit(
        self: &Arc<Self>,
        commands: Vec<Command>,
        deadline: Instant,
        on_complete: impl FnOnce(PerCommand<CommandResult>) + Send + 'static,
    ) {
        // Another node may be the leader, and forwarding needs a task.
        if self.leader(0) != Some(self.groups.node_id) {
            let router = self.clone();
            let request_task = async move {
                let outcomes = router.route(ListKind::Batch, commands.into(), deadline).await;
                on_complete(outcomes);
            };
            self.groups.node_runtime.enter(|| spawn(request_task));
            return;
        }

        // The router owns the mailbox, so a queued list must not keep the router alive.
        let router = Arc::downgrade(self);
        let on_first_attempt = move |commands: &[Command], outcomes: PerCommand<CommandResult>| {
            if are_final(commands, &outcomes) {
                return on_complete(outcomes);
            }
            let Some(router) = router.upgrade() else {
                return on_complete(outcomes);
            };

            let commands = commands.to_vec();
            let node_runtime = router.groups.node_runtime.clone();
            let request_task = async move {
                let target = Some(Target::Leader(router.groups.node_id));
                let first_attempt = (target, AttemptResult::Completed(outcomes));
                let outcomes =
                    router.retry(ListKind::Batch, &commands, first_attempt, deadline).await;
                on_complete(outcomes);
            };
            node_runtime.enter(|| spawn(request_task));
        };

        let mailbox = &self.groups.shards.mailbox;
        mailbox.put(None, &CommandList::with_callback(commands.into(), on_first_attempt));
        mailbox.wake();
    }

    /// Sends the commands to the leader, and retries those that get no final result.
    async fn route(
        &self,
        kind: ListKind,
        commands: PerCommand<Command>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        if commands.is_empty() {
            return PerCommand::new();
        }

        let list = &CommandList::new(commands);
        let target = self.target(0);
        let commands = list.commands();

        match self.attempt(target, kind, list, deadline).await {
            AttemptResult::Completed(outcomes) if are_final(commands, &outcomes) => outcomes,
            result => Box::pin(self.retry(kind, commands, (target, result), deadline)).await,
        }
    }

    /// Retries the commands that the first attempt left unresolved, until the deadline.
    async fn retry(
        &self,
        kind: ListKind,
        commands: &[Command],
        (mut target, mut result): (Option<Target>, AttemptResult),
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        let mut retry = match kind {
            ListKind::Transaction => RetryState::of_transaction(commands),
            ListKind::Shard(_) | ListKind::Batch => RetryState::new(commands),
        };
        let mut unresolved = retry.unresolved();
        let mut backoff = BACKOFF_MIN;
        let mut attempt = 0;

        loop {
            let unreached = if matches!(result, AttemptResult::NotSent) { target } else { None };
            let hint = retry.record_attempt(unresolved, result);
            if !matches!(kind, ListKind::Shard(_)) {
                retry.fail_overtaken();
            }

            unresolved = retry.unresolved();
            let should_stop = || {
                !has_time_to_retry(Instant::now(), backoff, deadline) || self.is_waiting_pointless()
            };
            if unresolved.is_empty() || should_stop() {
                return retry.finish();
            }

            attempt += 1;
            if hint.is_none() {
                sleep(backoff).await;
                backoff = (backoff * 2).min(BACKOFF_MAX);
            }

            target = hint.map(Target::Leader).or_else(|| self.target(attempt));
            if (target.is_none() || target == unreached) && self.has_lost_leader() {
                let relay = self.relay.find(&self.groups);
                target = relay.map(Target::Relay).or(target);
            }

            let resent: PerCommand<_> = unresolved.iter().map(|at| commands[*at].clone()).collect();
            let list = CommandList::new(resent);
            result = self.attempt(target, kind, &list, deadline).await;
        }
    }

    /// Sends the list to `target` once.
    async fn attempt(
        &self,
        target: Option<Target>,
        kind: ListKind,
        list: &Arc<CommandList>,
        deadline: Instant,
    ) -> AttemptResult {
        match target {
            Some(Target::Leader(leader)) if leader == self.groups.node_id => {
                let mailbox = &self.groups.shards.mailbox;
                AttemptResult::Completed(mailbox.execute(kind.shard_index(), list, deadline).await)
            }
            Some(target) => {
                let commands = list.commands();
                self.forward(target, kind, commands, deadline).await
            }
            None => AttemptResult::NotLeader { leader: None },
        }
    }

    /// Answers without the sequencer, if this node is the leader and the result is certain.
    /// `unsubmitted` are the earlier commands that the caller will still submit.
    pub fn answer_early(
        &self,
        command: &Command,
        unsubmitted: &[Command],
    ) -> Option<CommandResult> {
        self.early.answer(&self.groups.shards, None, command, unsubmitted)
    }

    /// Removes the commands that this node can answer without the sequencer, and returns their
    /// results. A transaction takes effect at one point in time, so it is answered only as a whole.
    fn take_answered(&self, kind: ListKind, commands: &mut PerCommand<Command>) -> EarlyResults {
        let group = &self.groups.shards;
        let mut early = EarlyResults::new();
        if group.leader_term().is_none() {
            return early;
        }

        if kind == ListKind::Transaction || commands.iter().all(Command::is_read) {
            if let Some(results) = self.early.answer_all(group, commands) {
                commands.clear();
                early.extend(results.into_iter().map(Some));
            }
            return early;
        }

        // Move the commands that need the sequencer to the front, and keep their order.
        let mut sampler = RefusalSampler::default();
        let list = commands.as_mut_slice();
        let mut kept = 0;

        for at in 0..list.len() {
            if matches!(list[at], Command::Grab(_))
                && sampler.selects(kept)
                && let Some(result) =
                    self.early.answer(group, kind.shard_index(), &list[at], &list[..kept])
            {
                sampler.on_refused();
                if early.len() < at {
                    early.resize(at, None);
                }
                early.reserve(list.len() - at);
                early.push(Some(result));
                continue;
            }

            if kept < at {
                list.swap(kept, at);
            }
            kept += 1;
        }

        commands.truncate(kept);
        early
    }

    /// Handles commands from a node that believes this node is the leader, or that requests a
    /// relay.
    pub fn handle_forwarded(&self, forwarded: Forwarded<PerCommand<Command>>, to: Responder) {
        let Forwarded { shard, mut commands } = forwarded;
        let should_relay = shard & RELAY_FLAG != 0;
        let answer = |to: Responder, answer| {
            to.respond(&rpc::encode_response::<ForwardResponse>(&Ok(answer)));
        };

        let kind = match ListKind::decode(shard & !RELAY_FLAG) {
            Some(kind) if should_relay || !commands.is_empty() => kind,
            _ => return answer(to, ForwardResponse::NotLeader { leader: None }),
        };

        let group = &self.groups.shards;
        if group.with_metrics(|metrics| metrics.state.is_leader()) != Some(true) {
            let mut leader = group.leader().filter(|leader| *leader != self.groups.node_id);
            if should_relay {
                // Raft keeps reporting the last leader even after it has become unreachable.
                if leader.is_some() && self.has_lost_leader() {
                    leader = None;
                }

                if let Some(leader) = leader
                    && !commands.is_empty()
                {
                    let router = self.clone();
                    let relayed = async move {
                        answer(to, router.relay_to_leader(leader, kind, &commands).await);
                    };
                    drop(spawn(relayed));
                    return;
                }
            }

            return answer(to, ForwardResponse::NotLeader { leader });
        }

        // An empty relay request is a probe, which asks only whether this node knows a leader.
        if commands.is_empty() {
            let leader = Some(self.groups.node_id);
            return answer(to, ForwardResponse::NotLeader { leader });
        }

        let early = self.take_answered(kind, &mut commands);
        let respond = move |decided| answer(to, ForwardResponse::Decided(merge(early, decided)));
        if commands.is_empty() {
            return respond(PerCommand::new());
        }

        let on_complete = move |_: &[Command], outcomes| respond(outcomes);
        let list = CommandList::with_callback(commands, on_complete);
        group.mailbox.submit(kind.shard_index(), &list);
    }

    /// The node to send commands to. Normally this is the leader. While the leader is unreachable,
    /// it is the relay node, if one is in use.
    fn target(&self, attempt: usize) -> Option<Target> {
        let leader = self.leader(attempt);
        if self.relay.current().is_some() {
            if leader != Some(self.groups.node_id) && self.has_lost_leader() {
                let relay = self.relay.find(&self.groups);
                return relay.map(Target::Relay).or(leader.map(Target::Leader));
            }
            self.relay.clear();
        }

        leader.map(Target::Leader)
    }

    /// Whether this node has had no contact with a leader for longer than an election takes. The
    /// other nodes may still have a leader.
    fn has_lost_leader(&self) -> bool {
        let elapsed = self.groups.since_leader_contact(SALES_GROUP);
        elapsed.is_none_or(|elapsed| elapsed >= 2 * self.groups.liveness.liveness_timeout())
    }

    /// Forwards commands to the leader on behalf of a node that cannot reach it.
    async fn relay_to_leader(
        &self,
        leader: u64,
        kind: ListKind,
        commands: &[Command],
    ) -> ForwardResponse {
        let deadline = Instant::now() + RELAY_TIMEOUT;
        let target = Target::Leader(leader);
        match self.forward(target, kind, commands, deadline).await {
            AttemptResult::Completed(outcomes) => ForwardResponse::Decided(outcomes),
            AttemptResult::NotLeader { .. } | AttemptResult::NotSent => {
                ForwardResponse::NotLeader { leader: None }
            }
            AttemptResult::Unknown => {
                let unknown =
                    std::iter::repeat_n(Err(Refusal::OutcomeUnknown), commands.len()).collect();
                ForwardResponse::Decided(unknown)
            }
        }
    }

    /// The leader, as far as this node knows. A node without a running replica does not know the
    /// leader. It returns one of the other voters instead, and `attempt` selects which one.
    fn leader(&self, attempt: usize) -> Option<u64> {
        let leader = |metrics: &RaftMetrics<TypeConfig>| {
            let runs = metrics.running_state.is_ok();
            runs.then_some(metrics.current_leader)
        };
        if let Some(leader) = self.groups.shards.with_metrics(leader).flatten() {
            return leader;
        }

        let state = self.groups.meta_state.borrow();
        let placement = &state.cluster.placement;
        let others: Vec<u64> = placement
            .leader
            .into_iter()
            .chain(placement.voters.iter().copied())
            .filter(|id| *id != self.groups.node_id)
            .collect();
        others.get(attempt % others.len().max(1)).copied()
    }

    /// Whether to stop retrying, because no leader will accept the commands. There are two cases.
    /// Another cluster sells instead of this node's. Or this node is the only voter, and its shards
    /// or its store have stopped.
    fn is_waiting_pointless(&self) -> bool {
        let group = &self.groups.shards;
        if group.permit.is_refused() {
            return true;
        }

        let stopped = || group.stopped().is_some() || self.groups.store.fault().is_some();
        let alone = || {
            let state = self.groups.meta_state.borrow();
            state.cluster.voters().iter().all(|id| *id == self.groups.node_id)
        };
        stopped() && alone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_retry_starts_just_before_the_deadline() {
        let now = Instant::now();
        let has_time = |left_ms| {
            has_time_to_retry(now, Duration::from_millis(40), now + Duration::from_millis(left_ms))
        };
        assert_eq!([41, 80, 81].map(has_time), [false, false, true]);
    }
}
