//! The way of commands to the leader, wherever that is: here, or forwarded, many to a frame; and
//! again, until the deadline, while leaders change.
//!
//! Invariant: what another node is to pass on goes from there to the leader, and no further.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::RaftMetrics;
use qiang_engine::command::Grab;
use qiang_engine::routing::SHARDS;
use qiang_engine::{Command, Place, Refusal, Rejection, ShardId, codec};
use smallvec::smallvec;
use tokio::time::{Instant, sleep};

use crate::commands::by_shard::ByShard;
use crate::commands::detour::Detour;
use crate::commands::early_refusal::EarlyRefusals;
use crate::commands::forward::{ANY_SHARD, ForwardAnswer, Forwarded, PASS_ON};
use crate::commands::journey::{Journey, Tried, are_final};
use crate::group::groups::Groups;
use crate::log::group_id::SALES;
use crate::log::types::TypeConfig;
use crate::mailbox::question::{Each, Outcome, Question, place_of, shard_of_grab};
use crate::peer::rpc::{self, Kind};
use crate::peer::{CallError, Lane, Responder};
use crate::world::spawn;

/// The pause before a leader is looked for again: the first, and the longest.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(40);

/// How long the leader is waited for on behalf of another node: longer than anybody waits there.
const PASSED_ON_MAX: Duration = Duration::from_mins(1);

/// Commands that are forwarded as one question. A refusal may show an order of some 15 KB, and all
/// answers must fit a frame.
const FORWARDED_MAX: usize = 1024;

/// Whom commands are given to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    /// The node that leads.
    Leader(u64),
    /// A node that reaches it where this one does not.
    Through(u64),
}

/// The place of a shard; none for [`ANY_SHARD`].
fn place(shard: ShardId) -> Option<Place> {
    (shard != ANY_SHARD).then(|| shard.place())
}

/// Finds leaders.
#[derive(Clone)]
pub struct Router {
    groups: Arc<Groups>,
    early: EarlyRefusals,
    detour: Detour,
}

impl Router {
    pub fn new(groups: Arc<Groups>, early: EarlyRefusals) -> Self {
        let detour = Detour::default();
        Router {
            groups,
            early,
            detour,
        }
    }

    /// Has the leader answer each command of `question`, which are for `shard`, in their order.
    pub async fn ask(
        &self,
        shard: ShardId,
        question: &Arc<Question>,
        deadline: Instant,
    ) -> Each<Outcome> {
        let commands = question.commands();
        if shard.0 >= SHARDS {
            return Journey::of(commands).end();
        }
        if let [command] = commands
            && let Some(refused) = self.refuse_command(shard, command)
        {
            return smallvec![refused];
        }
        let way = self.way(0);
        let tried = self.attempt(way, shard, question, deadline).await;
        match tried {
            Tried::Answered(outcomes) if are_final(commands, &outcomes) => outcomes,
            tried => Box::pin(self.try_again(shard, commands, (way, tried), deadline)).await,
        }
    }

    /// Has the leader answer grabs of any shards, in their order.
    pub async fn ask_grabs(&self, grabs: Vec<Command>, deadline: Instant) -> Each<Outcome> {
        if grabs.is_empty() {
            return Each::new();
        }
        let (way, question) = (self.way(0), Question::new(grabs));
        let tried = self.attempt(way, ANY_SHARD, &question, deadline).await;
        let grabs = question.commands();
        match tried {
            Tried::Answered(outcomes) if are_final(grabs, &outcomes) => outcomes,
            tried => Box::pin(self.try_again(ANY_SHARD, grabs, (way, tried), deadline)).await,
        }
    }

    /// The same without a task that waits: `told` is given all outcomes on whatever thread has the
    /// last.
    ///
    /// If the actor never answers, nor does this: the caller has to keep the deadline, too.
    pub fn tell(
        self: &Arc<Self>,
        grabs: Vec<Command>,
        deadline: Instant,
        told: impl FnOnce(Each<Outcome>) + Send + 'static,
    ) {
        let router = self.clone();
        if self.leader(0) != Some(self.groups.node_id) {
            let ask = async move { told(router.ask_grabs(grabs, deadline).await) };
            return drop(self.groups.home.host(|| spawn(ask)));
        }
        let taker = move |grabs: &[Command], outcomes: Each<Outcome>| {
            if are_final(grabs, &outcomes) {
                return told(outcomes);
            }
            let (grabs, home) = (grabs.to_vec(), router.groups.home.clone());
            let ask = async move {
                let here = Some(Way::Leader(router.groups.node_id));
                let tried = (here, Tried::Answered(outcomes));
                told(router.try_again(ANY_SHARD, &grabs, tried, deadline).await);
            };
            home.host(|| spawn(ask));
        };
        let mailbox = &self.groups.shards.mailbox;
        mailbox.put(None, &Question::for_taker(grabs.into(), taker));
        mailbox.wake();
    }

    /// Asks anew, until the deadline, what the first attempt did not bring to its end.
    async fn try_again(
        &self,
        shard: ShardId,
        commands: &[Command],
        (mut way, mut tried): (Option<Way>, Tried),
        deadline: Instant,
    ) -> Each<Outcome> {
        let mut journey = Journey::of(commands);
        let mut open = journey.open();
        let mut pause = PAUSE_MIN;
        let mut attempt = 0;
        loop {
            let unreached = way.filter(|_| matches!(tried, Tried::NotSent));
            let hint = journey.take_all(open, tried);
            open = journey.open();
            let in_vain = || Instant::now() + pause >= deadline || self.is_hopeless();
            if open.is_empty() || in_vain() {
                return journey.end();
            }
            attempt += 1;
            if hint.is_none() {
                sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
            way = hint.map(Way::Leader).or_else(|| self.way(attempt));
            if (way.is_none() || way == unreached) && self.has_lost_leader() {
                let through = self.detour.through(&self.groups);
                way = through.map(Way::Through).or(way);
            }
            let again = open.iter().map(|at| commands[*at].clone());
            let again = Question::new(again.collect::<Each<_>>());
            tried = self.attempt(way, shard, &again, deadline).await;
        }
    }

    /// Asks whoever stands on this way.
    async fn attempt(
        &self,
        way: Option<Way>,
        shard: ShardId,
        question: &Arc<Question>,
        deadline: Instant,
    ) -> Tried {
        match way {
            Some(Way::Leader(leader)) if leader == self.groups.node_id => {
                let mailbox = &self.groups.shards.mailbox;
                Tried::Answered(mailbox.ask(place(shard), question, deadline).await)
            }
            Some(way) => {
                let commands = question.commands();
                self.forward(way, shard, commands, deadline).await
            }
            None => Tried::NotDone { leader: None },
        }
    }

    /// Refuses a grab without asking the actor, if this node is where it is decided and it is
    /// certain.
    pub fn refuse_early(&self, grab: &Grab) -> Option<Rejection> {
        let place = shard_of_grab(grab).place();
        self.early.refuse(&self.groups.shards, place, grab)
    }

    /// The same of a command that `shard` is asked.
    fn refuse_command(&self, shard: ShardId, command: &Command) -> Option<Outcome> {
        let Command::Grab(grab) = command else {
            return None;
        };
        let place = place_of(place(shard), command);
        let rejection = self.early.refuse(&self.groups.shards, place, grab)?;
        Some(Err(Refusal::Rejected(rejection)))
    }

    /// Answers another node's question; it believes that this one leads.
    pub fn answer_forwarded(&self, forwarded: Forwarded<Each<Command>>, to: Responder) {
        let Forwarded {
            shard,
            mut commands,
        } = forwarded;
        let is_to_be_passed_on = shard & PASS_ON != 0;
        let shard = ShardId(shard & !PASS_ON);
        let answer = |to: Responder, answer| {
            to.answer(&rpc::encode_answer::<ForwardAnswer>(&Ok(answer)));
        };
        let is_known = shard.0 < SHARDS || shard == ANY_SHARD;
        if !is_known || commands.is_empty() && !is_to_be_passed_on {
            return answer(to, ForwardAnswer::Elsewhere { leader: None });
        }
        let group = &self.groups.shards;
        if group.look(|metrics| metrics.state.is_leader()) != Some(true) {
            let leader = group.look(|metrics| metrics.current_leader).flatten();
            let mut leader = leader.filter(|leader| *leader != self.groups.node_id);
            if is_to_be_passed_on {
                // A follower does not forget a leader that is gone.
                leader = leader.filter(|_| !self.has_lost_leader());
                if let Some(leader) = leader.filter(|_| !commands.is_empty()) {
                    let router = self.clone();
                    let passed_on =
                        async move { answer(to, router.pass_on(leader, shard, &commands).await) };
                    drop(spawn(passed_on));
                    return;
                }
            }
            return answer(to, ForwardAnswer::Elsewhere { leader });
        }
        if commands.is_empty() {
            let leader = Some(self.groups.node_id);
            return answer(to, ForwardAnswer::Elsewhere { leader });
        }
        // What follows a command that goes to the actor may rest on it.
        let refuse = |command| self.refuse_command(shard, command);
        let refused: Each<Outcome> = commands.iter().map_while(refuse).collect();
        commands.drain(..refused.len());
        if commands.is_empty() {
            return answer(to, ForwardAnswer::Decided(refused));
        }
        let taker = move |_: &[Command], mut outcomes: Each<Outcome>| {
            outcomes.insert_many(0, refused);
            answer(to, ForwardAnswer::Decided(outcomes));
        };
        let question = Question::for_taker(commands, taker);
        group.mailbox.tell(place(shard), &question);
    }

    /// Whom commands are given to: the leader, or, once another node was needed to reach it, that
    /// one until the leader is heard again.
    fn way(&self, attempt: usize) -> Option<Way> {
        let leader = self.leader(attempt);
        if self.detour.known().is_some() {
            if leader != Some(self.groups.node_id) && self.has_lost_leader() {
                let through = self.detour.through(&self.groups);
                return through.map(Way::Through).or(leader.map(Way::Leader));
            }
            self.detour.forget();
        }
        leader.map(Way::Leader)
    }

    /// Whether no leader's word has come for longer than it takes to elect one: the others may well
    /// have one.
    fn has_lost_leader(&self) -> bool {
        let heard = self.groups.heard(SALES);
        heard.is_none_or(|heard| heard >= 2 * self.groups.liveness.trust())
    }

    /// Asks the leader on behalf of a node that does not reach it.
    async fn pass_on(&self, leader: u64, shard: ShardId, commands: &[Command]) -> ForwardAnswer {
        let deadline = Instant::now() + PASSED_ON_MAX;
        let way = Way::Leader(leader);
        match self.forward(way, shard, commands, deadline).await {
            Tried::Answered(outcomes) => ForwardAnswer::Decided(outcomes),
            Tried::NotDone { .. } | Tried::NotSent => ForwardAnswer::Elsewhere { leader: None },
            Tried::Unknown => {
                let unknown = smallvec![Err(Refusal::OutcomeUnknown); commands.len()];
                ForwardAnswer::Decided(unknown)
            }
        }
    }

    /// Who leads, as far as this node knows; where it runs no replica, another that has one.
    fn leader(&self, attempt: usize) -> Option<u64> {
        let leader = |metrics: &RaftMetrics<TypeConfig>| {
            let runs = metrics.running_state.is_ok();
            runs.then_some(metrics.current_leader)
        };
        if let Some(leader) = self.groups.shards.look(leader).flatten() {
            return leader;
        }
        let state = self.groups.meta_state.borrow();
        let place = &state.cluster.placement;
        let first = place.leader.into_iter();
        let others = first
            .chain(place.voters.iter().copied())
            .filter(|id| *id != self.groups.node_id);
        let others: Vec<u64> = others.collect();
        others.get(attempt % others.len().max(1)).copied()
    }

    /// Whether waiting for a leader is in vain: the cluster goes on without this node, or the
    /// shards or the whole store stopped here and nobody else has them.
    fn is_hopeless(&self) -> bool {
        if self.groups.peers.credentials().out().is_some() {
            return true;
        }
        let group = &self.groups.shards;
        let stopped = || group.stopped().is_some() || self.groups.store.fault().is_some();
        let own = self.groups.node_id;
        let alone = || {
            let state = self.groups.meta_state.borrow();
            state.cluster.voters().iter().all(|id| *id == own)
        };
        stopped() && alone()
    }

    /// Sends commands to another node, in their order.
    async fn forward(
        &self,
        way: Way,
        shard: ShardId,
        commands: &[Command],
        deadline: Instant,
    ) -> Tried {
        let tried = if commands.len() <= FORWARDED_MAX {
            self.forward_piece(way, shard, commands, deadline).await
        } else {
            let pieces = commands.chunks(FORWARDED_MAX).map(|piece| (shard, piece));
            self.forward_pieces(way, pieces.collect(), deadline).await
        };
        if shard != ANY_SHARD || !matches!(tried, Tried::NotDone { leader: None }) {
            return tried;
        }
        // So answers an older leader, too, who needs the shard named.
        let grabs = ByShard::of(commands);
        let pieces = grabs.pieces(FORWARDED_MAX);
        grabs.in_order(self.forward_pieces(way, pieces, deadline).await)
    }

    async fn forward_pieces(
        &self,
        way: Way,
        pieces: Vec<(ShardId, &[Command])>,
        deadline: Instant,
    ) -> Tried {
        let pieces = pieces.into_iter().map(|(shard, piece)| async move {
            let tried = self.forward_piece(way, shard, piece, deadline).await;
            (piece.len(), tried)
        });
        Tried::of_all(join_all(pieces).await)
    }

    async fn forward_piece(
        &self,
        way: Way,
        shard: ShardId,
        commands: &[Command],
        deadline: Instant,
    ) -> Tried {
        let patience = deadline.saturating_duration_since(Instant::now());
        let (node, pass_on) = match way {
            Way::Leader(leader) => (leader, 0),
            Way::Through(node) => (node, PASS_ON),
        };
        let forwarded = Forwarded {
            shard: shard.0 | pass_on,
            commands,
        };
        let payload = codec::encode(&forwarded);
        let call = self
            .groups
            .peers
            .call(node, Lane::Forward, Kind::Forward as u8, &payload);
        match rpc::answer::<ForwardAnswer>(call.within(patience).await) {
            Ok(ForwardAnswer::Decided(outcomes)) if outcomes.len() == commands.len() => {
                Tried::Answered(outcomes)
            }
            Ok(ForwardAnswer::Decided(_)) => Tried::Unknown,
            Ok(ForwardAnswer::Elsewhere { leader }) => Tried::NotDone { leader },
            Err(rpc::Error::Call(CallError::NotSent(_))) => Tried::NotSent,
            Err(error) => {
                tracing::debug!(node, shard = shard.0, %error, "the outcome of forwarded commands is not known");
                Tried::Unknown
            }
        }
    }
}
