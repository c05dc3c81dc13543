//! The way of commands to the leader of their shard, wherever that is: here, or forwarded, many to
//! a frame; and again, until the deadline, while leaders change.
//!
//! Invariant: a command whose outcome is unknown is repeated only if once more is
//! the same as once, and however such a repeat is refused, the outcome stays
//! unknown: the first may still take effect. What another node is to pass on goes from there to the
//! leader, and no further.

use std::iter::zip;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::RaftMetrics;
use qiang_engine::command::Grab;
use qiang_engine::routing::SHARDS;
use qiang_engine::{Command, Place, Refusal, Rejection, ShardId, codec};
use smallvec::smallvec;
use tokio::time::{Instant, sleep};

use crate::commands::detour::Detour;
use crate::commands::early_refusal::EarlyRefusals;
use crate::commands::forward::{ANY_SHARD, ForwardAnswer, Forwarded, PASS_ON};
use crate::group::groups::Groups;
use crate::log::group_id::SALES;
use crate::log::types::TypeConfig;
use crate::mailbox::question::{Each, Outcome, Question, own_shard, place_of, shard_of_grab};
use crate::peer::rpc::{self, Kind};
use crate::peer::{CallError, Lane, Responder};
use crate::world::spawn;

/// The pause before a shard without a leader is asked again: the first, and the longest.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(40);

/// How long the leader is waited for on behalf of another node: longer than anybody waits there.
const PASSED_ON_MAX: Duration = Duration::from_mins(1);

/// Whom commands are given to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    /// The node that leads.
    Leader(u64),
    /// A node that reaches it where this one does not.
    Through(u64),
}

/// What asking one node came to.
enum Tried {
    /// An answer to each command.
    Answered(Each<Outcome>),
    /// Nothing was done; somebody else may lead.
    NotDone {
        leader: Option<u64>,
    },
    /// Nothing was done: it cannot be reached.
    NotSent,
    Unknown,
}

impl Tried {
    /// What it came to for the command at `position` alone.
    fn of_one(&self, position: usize) -> Tried {
        match self {
            Tried::Answered(outcomes) => Tried::Answered(smallvec![outcomes[position].clone()]),
            Tried::NotDone { leader } => Tried::NotDone { leader: *leader },
            Tried::NotSent => Tried::NotSent,
            Tried::Unknown => Tried::Unknown,
        }
    }
}

/// The place of a shard; none for [`ANY_SHARD`].
fn place(shard: ShardId) -> Option<Place> {
    (shard != ANY_SHARD).then(|| shard.place())
}

/// Whether none of the commands is to be tried again.
fn are_final(commands: &[Command], outcomes: &[Outcome]) -> bool {
    zip(commands, outcomes).all(|(command, outcome)| is_final(command, outcome))
}

/// Whether `outcome` is what the caller of `command` is to be told: it is not to be tried again.
fn is_final(command: &Command, outcome: &Outcome) -> bool {
    match outcome {
        Err(Refusal::Unavailable) => false,
        Err(Refusal::OutcomeUnknown) => !command.may_repeat(),
        _ => true,
    }
}

/// Commands that a first attempt did not bring to their end, and what they came to so far.
struct Journey<'a> {
    commands: &'a [Command],
    outcomes: Each<Option<Outcome>>,
    /// Whether an attempt may have taken effect, by command.
    unknown: Each<bool>,
}

impl<'a> Journey<'a> {
    fn of(commands: &'a [Command]) -> Self {
        Journey {
            commands,
            outcomes: smallvec![None; commands.len()],
            unknown: smallvec![false; commands.len()],
        }
    }

    /// Positions of commands without an outcome, ascending.
    fn open(&self) -> Each<usize> {
        let positions = 0..self.commands.len();
        positions
            .filter(|position| self.outcomes[*position].is_none())
            .collect()
    }

    /// Takes what an attempt at the commands at `open` came to; who
    /// leads instead, if that was learnt.
    fn take_all(&mut self, open: Each<usize>, tried: Tried) -> Option<u64> {
        let outcomes = match tried {
            Tried::Answered(outcomes) => outcomes,
            Tried::NotDone { leader } => return leader,
            Tried::NotSent => return None,
            Tried::Unknown => smallvec![Err(Refusal::OutcomeUnknown); open.len()],
        };
        for (position, outcome) in open.into_iter().zip(outcomes) {
            self.take(position, outcome);
        }
        None
    }

    /// Takes what the attempt at the command at `position` came to; it stays
    /// open if it is to be tried again.
    fn take(&mut self, position: usize, outcome: Outcome) {
        if is_final(&self.commands[position], &outcome) {
            // The attempt before may still take effect where this one did not.
            let in_doubt = outcome.is_err() && self.may_have_happened(position);
            self.outcomes[position] = Some(if in_doubt {
                Err(Refusal::OutcomeUnknown)
            } else {
                outcome
            });
        } else if outcome == Err(Refusal::OutcomeUnknown) {
            self.unknown[position] = true;
        }
    }

    fn may_have_happened(&self, position: usize) -> bool {
        self.unknown[position] && !self.commands[position].is_read()
    }

    /// The time is over: what is still open ends with what is known of it.
    fn end(mut self) -> Each<Outcome> {
        for position in self.open() {
            self.outcomes[position] = Some(Err(if self.may_have_happened(position) {
                Refusal::OutcomeUnknown
            } else {
                Refusal::Unavailable
            }));
        }
        self.outcomes.into_iter().flatten().collect()
    }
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

    /// Has the leader of `shard` answer each command of `question`, in their order.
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

    /// Has the leader answer grabs of any shards, in their order, without a task that waits: `told`
    /// is given all outcomes on whatever thread has the last.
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
            let ask = async move {
                let (way, question) = (router.way(0), Question::new(grabs));
                let tried = router.attempt(way, ANY_SHARD, &question, deadline).await;
                let grabs = question.commands();
                told(match tried {
                    Tried::Answered(outcomes) if are_final(grabs, &outcomes) => outcomes,
                    tried => router.try_each_again(grabs, way, tried, deadline).await,
                });
            };
            return drop(self.groups.home.host(|| spawn(ask)));
        }
        let taker = move |grabs: &[Command], outcomes: Each<Outcome>| {
            if are_final(grabs, &outcomes) {
                return told(outcomes);
            }
            let (grabs, home) = (grabs.to_vec(), router.groups.home.clone());
            let ask = async move {
                let here = Some(Way::Leader(router.groups.node_id));
                let tried = Tried::Answered(outcomes);
                told(router.try_each_again(&grabs, here, tried, deadline).await);
            };
            home.host(|| spawn(ask));
        };
        let mailbox = &self.groups.shards.mailbox;
        mailbox.put(None, &Question::for_taker(grabs.into(), taker));
        mailbox.wake();
    }

    /// Asks anew for grabs that were tried together, each by itself and of its own shard.
    async fn try_each_again(
        &self,
        grabs: &[Command],
        way: Option<Way>,
        tried: Tried,
        deadline: Instant,
    ) -> Each<Outcome> {
        let again = grabs.iter().enumerate().map(|(position, grab)| {
            let tried = (way, tried.of_one(position));
            self.try_again(own_shard(grab), slice::from_ref(grab), tried, deadline)
        });
        join_all(again).await.into_iter().flatten().collect()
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

    /// Answers another node's question for a shard that it believes is led here.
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

    async fn forward(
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

#[cfg(test)]
mod tests {
    use qiang_engine::command::Code;
    use qiang_engine::{Answer, PromotionId, Rejection};

    use super::*;
    use crate::mailbox::question::only_outcome;

    fn promotion() -> PromotionId {
        PromotionId::new("A").expect("an id")
    }

    /// A command that may be repeated, and may take effect.
    fn delete() -> Command {
        Command::DeletePromotion {
            promotion_id: promotion(),
        }
    }

    fn read() -> Command {
        Command::GetPromotion {
            promotion_id: promotion(),
        }
    }

    fn not_found() -> Refusal {
        Refusal::Rejected(Rejection::new(Code::PromotionNotFound, Some(promotion())))
    }

    /// What `command` comes to whose attempts come to these; the time is over after them.
    fn told(command: Command, attempts: impl IntoIterator<Item = Outcome>) -> Outcome {
        let commands = [command];
        let mut journey = Journey::of(&commands);
        for outcome in attempts {
            journey.take_all(journey.open(), Tried::Answered(smallvec![outcome]));
        }
        only_outcome(journey.end())
    }

    #[test]
    fn whatever_refuses_a_repeat_says_nothing_of_the_attempt_before() {
        for refusal in [not_found(), Refusal::Overloaded, Refusal::Unavailable] {
            let outcome = told(
                delete(),
                [Err(Refusal::OutcomeUnknown), Err(refusal.clone())],
            );
            assert_eq!(outcome, Err(Refusal::OutcomeUnknown), "{refusal:?}");
            let outcome = told(delete(), [Err(Refusal::Unavailable), Err(refusal.clone())]);
            assert_eq!(outcome, Err(refusal), "nothing had been done before");
        }
    }

    #[test]
    fn a_read_without_an_answer_has_done_nothing() {
        for refusal in [not_found(), Refusal::Overloaded, Refusal::Unavailable] {
            let outcome = told(read(), [Err(Refusal::OutcomeUnknown), Err(refusal.clone())]);
            assert_eq!(outcome, Err(refusal));
        }
    }

    #[test]
    fn what_others_may_undo_is_not_done_again() {
        let stop = Command::StopPromotion {
            promotion_id: promotion(),
            stopped: true,
        };
        let attempts = [Err(Refusal::OutcomeUnknown), Ok(Answer::Done)];
        assert_eq!(told(stop, attempts), Err(Refusal::OutcomeUnknown));
    }

    #[test]
    fn an_answer_ends_the_doubt() {
        let answered = told(delete(), [Err(Refusal::OutcomeUnknown), Ok(Answer::Done)]);
        assert_eq!(answered, Ok(Answer::Done));
    }
}
