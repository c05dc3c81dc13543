//! Routes commands to the leader: to the local mailbox, or to another node, several in one message.
//! During a leader change, it retries until the deadline.
//!
//! Invariant: a relay node forwards only to the leader, so a command is relayed at most once.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::RaftMetrics;
use qiang_engine::routing::SHARDS;
use qiang_engine::{Command, Refusal, ShardId};
use smallvec::smallvec;
use tokio::time::{Instant, sleep};

use crate::commands::early_response::EarlyResponder;
use crate::commands::messages::{ForwardResponse, Forwarded, ListKind, RELAY_FLAG};
use crate::commands::relay::Relay;
use crate::commands::retry::{AttemptResult, RetryState, are_final};
use crate::group::groups::Groups;
use crate::log::group_id::SALES_GROUP;
use crate::log::types::TypeConfig;
use crate::mailbox::command_list::{CommandList, CommandResult, PerCommand};
use crate::peer::Responder;
use crate::peer::rpc;
use crate::runtime::spawn;

/// The first and the longest backoff before a retry.
const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(40);

/// How long a relay node waits for the leader. It exceeds any timeout on the originating node.
const RELAY_TIMEOUT: Duration = Duration::from_mins(1);

/// Limits the search for early refusals in a list. The search stops once the grabs that it passed
/// on outnumber the refused grabs by this much. The sale is then probably running, and further
/// checks would only delay its grabs.
const UNREFUSED_SURPLUS_MAX: usize = 4;

/// The search also stops after it has passed on this many grabs, because each refusal is compared
/// with all of them.
const UNREFUSED_MAX: usize = 256;

/// The node to which commands are sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Leader(u64),
    /// A node that can reach the leader when this one cannot.
    Relay(u64),
}

/// Merges the early results of a list with the sequencer's results. Positions without an early
/// result are filled from `decided`, in order.
fn merge(
    early: Vec<Option<CommandResult>>,
    decided: PerCommand<CommandResult>,
) -> PerCommand<CommandResult> {
    if early.is_empty() {
        return decided;
    }
    let mut decided = decided.into_iter();
    let first = early
        .into_iter()
        .filter_map(|early| early.or_else(|| decided.next()));
    let mut results: PerCommand<_> = first.collect();
    results.extend(decided);
    results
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
        Router {
            groups,
            early,
            relay,
        }
    }

    /// Whether this node leads in `term`, and holds the lease.
    pub fn is_confirmed_leader(&self, term: u64) -> bool {
        let lease = self.early.lease.get();
        self.groups.shards.is_confirmed_leader(term, lease)
    }

    /// Executes the commands of `list` on the leader, in order. All are for `shard`.
    pub async fn execute(
        &self,
        shard: ShardId,
        list: &Arc<CommandList>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        let commands = list.commands();
        if shard.0 >= SHARDS {
            return RetryState::new(commands).finish();
        }
        let kind = ListKind::Shard(shard);
        if let [command] = commands
            && let Some(result) = self.answer_command(kind, command, &[])
        {
            return smallvec![result];
        }
        self.route(kind, list, deadline).await
    }

    /// Executes independent requests on the leader, in order. Unlike the commands of
    /// [`Router::execute_in_order`], they need not take effect at one point in time. So grabs can
    /// be refused early.
    pub async fn execute_batch(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        let mut commands = PerCommand::from_vec(commands);
        let refused = self.refuse_early(ListKind::Batch, &mut commands);
        let decided = self.route_all(ListKind::Batch, commands, deadline).await;
        merge(refused, decided)
    }

    /// Executes commands for any shards on the leader, in order.
    pub async fn execute_in_order(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        self.route_all(ListKind::Transaction, commands.into(), deadline)
            .await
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
        if self.leader(0) != Some(self.groups.node_id) {
            let router = self.clone();
            let request_task = async move {
                let outcomes = router.route_all(ListKind::Batch, commands.into(), deadline);
                on_complete(outcomes.await);
            };
            return drop(self.groups.node_runtime.enter(|| spawn(request_task)));
        }
        // The router owns the mailbox, so a queued list must not keep the router alive.
        let router = Arc::downgrade(self);
        let on_first_attempt = move |commands: &[Command], outcomes: PerCommand<CommandResult>| {
            let needs_retry = !are_final(commands, &outcomes);
            let Some(router) = needs_retry.then(|| router.upgrade()).flatten() else {
                return on_complete(outcomes);
            };
            let (commands, node_runtime) = (commands.to_vec(), router.groups.node_runtime.clone());
            let request_task = async move {
                let here = Some(Target::Leader(router.groups.node_id));
                let result = (here, AttemptResult::Completed(outcomes));
                let outcomes = router.retry(ListKind::Batch, &commands, result, deadline);
                on_complete(outcomes.await);
            };
            node_runtime.enter(|| spawn(request_task));
        };
        let mailbox = &self.groups.shards.mailbox;
        mailbox.put(
            None,
            &CommandList::with_callback(commands.into(), on_first_attempt),
        );
        mailbox.wake();
    }

    /// Like [`Router::route`], for any number of commands.
    async fn route_all(
        &self,
        kind: ListKind,
        commands: PerCommand<Command>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        if commands.is_empty() {
            return PerCommand::new();
        }
        self.route(kind, &CommandList::new(commands), deadline)
            .await
    }

    /// Sends the list to the leader, and retries the commands that get no final result.
    async fn route(
        &self,
        kind: ListKind,
        list: &Arc<CommandList>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        let (target, commands) = (self.target(0), list.commands());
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
            let unreached = target.filter(|_| matches!(result, AttemptResult::NotSent));
            let hint = retry.record_attempt(unresolved, result);
            if !matches!(kind, ListKind::Shard(_)) {
                retry.fail_overtaken();
            }
            unresolved = retry.unresolved();
            let should_stop =
                || Instant::now() + backoff >= deadline || self.is_waiting_pointless();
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
            let again = unresolved.iter().map(|at| commands[*at].clone());
            let again = CommandList::new(again.collect::<PerCommand<_>>());
            result = self.attempt(target, kind, &again, deadline).await;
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
        self.answer_command(ListKind::Batch, command, unsubmitted)
    }

    fn answer_command(
        &self,
        kind: ListKind,
        command: &Command,
        unsubmitted: &[Command],
    ) -> Option<CommandResult> {
        self.early.answer(
            &self.groups.shards,
            kind.shard_index(),
            command,
            unsubmitted,
        )
    }

    /// Answers a forwarded list without the sequencer, if it has only reads.
    ///
    /// The list may be a transaction, so no other client's change may come between its reads.
    /// Therefore either all reads are answered from one state of the read view, or none is.
    fn answer_reads(
        &self,
        kind: ListKind,
        commands: &[Command],
    ) -> Option<PerCommand<CommandResult>> {
        let revealed_index = || self.groups.shards.revealed_index.load(Ordering::Acquire);
        let before = revealed_index();
        let read = |command: &Command| {
            let is_read = command.is_read();
            is_read.then(|| self.answer_command(kind, command, &[]))?
        };
        let all: Option<PerCommand<_>> = commands.iter().map(read).collect();
        all.filter(|_| revealed_index() == before)
    }

    /// Removes the grabs that can be refused early. The returned vector has one element for each
    /// original position, up to the last refusal. An element is `None` if that command stays in the
    /// list.
    fn refuse_early(
        &self,
        kind: ListKind,
        commands: &mut PerCommand<Command>,
    ) -> Vec<Option<CommandResult>> {
        let mut early = Vec::new();
        let mut unrefused = Vec::new();
        let mut refused = 0;
        for (at, command) in commands.iter().enumerate() {
            match command {
                Command::Grab(_) => {}
                // These cannot change the result of a grab that is certain to be refused.
                Command::Confirm { .. } => continue,
                command if command.is_read() => continue,
                _ => break,
            }
            if let Some(result) = self.answer_command(kind, command, &unrefused) {
                early.resize(at, None);
                early.push(Some(result));
                refused += 1;
            } else if unrefused.len() + 1 < UNREFUSED_MAX.min(refused + UNREFUSED_SURPLUS_MAX) {
                unrefused.push(command.clone());
            } else {
                break;
            }
        }
        if refused > 0 {
            let mut early = early.iter();
            commands.retain(|_| early.next().is_none_or(Option::is_none));
        }
        early
    }

    /// Handles commands from a node that believes this node is the leader, or that requests a
    /// relay.
    pub fn handle_forwarded(&self, forwarded: Forwarded<PerCommand<Command>>, to: Responder) {
        let Forwarded {
            shard,
            mut commands,
        } = forwarded;
        let should_relay = shard & RELAY_FLAG != 0;
        let answer = |to: Responder, answer| {
            to.respond(&rpc::encode_response::<ForwardResponse>(&Ok(answer)));
        };
        let kind = ListKind::decode(shard & !RELAY_FLAG);
        let Some(kind) = kind.filter(|_| should_relay || !commands.is_empty()) else {
            return answer(to, ForwardResponse::NotLeader { leader: None });
        };
        let group = &self.groups.shards;
        if group.with_metrics(|metrics| metrics.state.is_leader()) != Some(true) {
            let leader = group.leader();
            let mut leader = leader.filter(|leader| *leader != self.groups.node_id);
            if should_relay {
                // Raft keeps reporting the last leader even after it has become unreachable.
                leader = leader.filter(|_| !self.has_lost_leader());
                if let Some(leader) = leader.filter(|_| !commands.is_empty()) {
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
        if commands.is_empty() {
            let leader = Some(self.groups.node_id);
            return answer(to, ForwardResponse::NotLeader { leader });
        }
        if let Some(results) = self.answer_reads(kind, &commands) {
            return answer(to, ForwardResponse::Decided(results));
        }
        // Grabs do not depend on one point in time, but the other commands of a transaction may.
        let is_grab = |command: &Command| matches!(command, Command::Grab(_));
        let refused = if kind == ListKind::Batch || commands.iter().all(is_grab) {
            self.refuse_early(kind, &mut commands)
        } else {
            Vec::new()
        };
        let respond = move |decided| answer(to, ForwardResponse::Decided(merge(refused, decided)));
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
                let unknown = smallvec![Err(Refusal::OutcomeUnknown); commands.len()];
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
        let first = placement.leader.into_iter();
        let others = first
            .chain(placement.voters.iter().copied())
            .filter(|id| *id != self.groups.node_id);
        let others: Vec<u64> = others.collect();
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
        let own = self.groups.node_id;
        let alone = || {
            let state = self.groups.meta_state.borrow();
            state.cluster.voters().iter().all(|id| *id == own)
        };
        stopped() && alone()
    }
}
