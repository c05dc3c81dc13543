//! The task that a node's actor lives in. It owns the actor, and nobody else touches it; it sleeps
//! while there is nothing to do.
//!
//! One round of an actor: take what the log has to say, then, if it may decide, drain the mailbox
//! to a limit, decide, and propose all that was accepted as one entry.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use qiang_engine::actor::{Actor, Effect, Fatal};
use qiang_engine::limits::REPEATED_WITHIN_MS;
use qiang_engine::routing::SHARDS;
use qiang_engine::shard::{DecisionContext, PREFETCH_MAX, Retention};
use qiang_engine::{Refusal, Replica};
use rand::RngExt;
use tokio::time::Instant;

use crate::clock::agreed_time::AgreedTime;
use crate::clock::steady_time::SteadyTime;
use crate::commands::proposal::propose;
use crate::commands::read_view::ReadView;
use crate::group::shard_group::ShardGroup;
use crate::group::status::{members, raft_status};
use crate::lease::liveness::Lease;
use crate::log::types::LogId;
use crate::mailbox::LogEvent;
use crate::mailbox::command_batch::{CommandSlice, ReplySender};
use crate::options::PolicyCell;
use crate::runtime::{
    InjectedDelays, Random, capacity, is_simulated, random_u64, sleep_to_tick, spawn,
};

/// Log events and commands taken in one round, so that a busy actor lets other tasks run.
const ROUND_EVENTS_MAX: usize = 1024;

/// How long an actor sleeps at most: deadlines are looked at this often, and a tenth of a second is
/// little beside the second that they are promised within.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How often an actor looks at ends of promotions and retention.
const CHORES_INTERVAL: Duration = Duration::from_millis(200);

/// The same while there is much to forget: grabs keep most of the time.
const CHORES_INTERVAL_BEHIND: Duration = Duration::from_millis(10);

/// How long a leader that does not decide waits before it asks the log for a blank entry again.
const BLANK_INTERVAL: Duration = Duration::from_millis(250);

/// How long what waits is kept for a leader that hears no quorum: longer than one that is only slow
/// to hear it.
const CUT_OFF_AFTER: Duration = Duration::from_millis(500);

/// How long a node that leads right after its start waits for the clocks of the other voters. They
/// have just elected it, so they answer within a beat; this only bounds the wait.
const CLOCK_READINGS_TIMEOUT: Duration = Duration::from_secs(2);

/// What the actor works with, beside its group.
#[derive(Clone)]
pub struct ActorContext {
    pub read_view: ReadView,
    pub policy: PolicyCell,
    /// How long a quorum's answer is trusted.
    pub lease: Lease,
    /// The time that decisions are made by.
    pub clock: AgreedTime,
    /// Whether the other nodes will say what their clocks show, and have not yet.
    pub waits_for_clocks: bool,
    /// The time that orders are forgotten by.
    pub steady_time: SteadyTime,
}

/// An actor in its place: with its mailbox, its group and the node around it.
pub struct ActorTask {
    group: Arc<ShardGroup>,
    context: ActorContext,
    /// Absent once its shards were stopped.
    actor: Option<Actor<ReplySender>>,
    /// The blank entry that this node's present leadership began with.
    leadership: Option<LogId>,
    effects: Vec<Effect<ReplySender>>,
    /// Commands about to be decided.
    next: Vec<CommandSlice>,
    /// Log events, and commands, taken in one round.
    round_max: usize,
    chores_at: Instant,
    /// Since when nothing was decided for want of a quorum.
    cut_off_since: Option<Instant>,
    blank_at: Instant,
    /// When it could first have decided.
    first_stint_at: Option<Instant>,
    /// Delays that a simulation draws. Without one only `end_round` does anything: it lets others
    /// go first, so that commands that come together are decided together.
    injected_delays: InjectedDelays,
}

/// Why the shards of a group are stopped on this node.
#[derive(Debug, thiserror::Error)]
enum StopReason {
    /// Its log or its state is damaged, or there is a bug.
    #[error(transparent)]
    Actor(#[from] Fatal),
    /// Raft gave up, as it does when the store takes no more writes.
    #[error("Raft stopped: {0}")]
    Raft(String),
}

/// Runs an actor until `stop`.
pub async fn run_actor_task(mut task: ActorTask, stop: Arc<AtomicBool>) {
    // A simulation sees for itself that a shard stands still.
    let _guard = (!is_simulated()).then_some(AbortOnPanic);
    let mailbox = task.group.mailbox.clone();
    while !stop.load(Ordering::Acquire) {
        if !task.run_round().await {
            mailbox.wakeup().await;
        }
        task.end_round().await;
    }
    task.shut_down();
}

/// Has the actor look around at least every [`POLL_INTERVAL`], until `stop`.
pub async fn run_ticker(group: Arc<ShardGroup>, stop: Arc<AtomicBool>) {
    while !stop.load(Ordering::Acquire) {
        sleep_to_tick(POLL_INTERVAL).await;
        group.mailbox.wake();
    }
}

/// Ends the process when its actor panics, which is a bug that leaves the shard in a state that
/// cannot be trusted; a restart recovers it from its flows.
struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(
                "an actor panicked: the node stops here; restart it to recover from the log"
            );
            std::process::abort();
        }
    }
}

impl ActorTask {
    pub fn new(group: Arc<ShardGroup>, context: ActorContext) -> Self {
        let now = Instant::now();
        let actor = new_actor(&group);
        ActorTask {
            group,
            context,
            actor: Some(actor),
            leadership: None,
            effects: Vec::new(),
            next: Vec::with_capacity(PREFETCH_MAX),
            round_max: capacity(ROUND_EVENTS_MAX),
            chores_at: now,
            cut_off_since: None,
            blank_at: now + BLANK_INTERVAL,
            first_stint_at: None,
            injected_delays: InjectedDelays::new(),
        }
    }

    /// One round; whether there was anything to do.
    async fn run_round(&mut self) -> bool {
        let Some(actor) = self.actor.take() else {
            return self.wait_for_reset();
        };
        let mut actor = actor;
        match self.run_actor(&mut actor).await {
            Ok(busy) => {
                self.actor = Some(actor);
                busy
            }
            Err(fatal) => {
                self.stop(actor, &fatal.to_string());
                true
            }
        }
    }

    async fn run_actor(&mut self, actor: &mut Actor<ReplySender>) -> Result<bool, StopReason> {
        let had_events = self.handle_log_events(actor)?;
        self.injected_delays.before_deciding().await;
        if self.context.waits_for_clocks && actor.deciding() {
            self.context.waits_for_clocks = self.lacks_clocks();
        }
        let worked = if self.takes_turn(actor) {
            self.cut_off_since = None;
            self.run_turn(actor)?
        } else if !actor.deciding() {
            self.seek_stint()?;
            refuse_waiting(&self.group)
        } else {
            // It would be decided long after everybody has gone.
            self.is_cut_off() && refuse_waiting(&self.group)
        };
        actor.take_effects(&mut self.effects);
        let acted = !self.effects.is_empty();
        // Readers of flows must not be behind an answer.
        self.group.publish(actor);
        if acted {
            self.injected_delays.before_acting().await;
        }
        self.apply_effects();
        // Whoever refuses from the board must not find it as it was before this stint.
        let decides = actor.deciding() && !self.context.waits_for_clocks;
        let leadership = self.leadership.filter(|_| decides);
        self.group
            .show_stint_term(leadership.map(|leadership| leadership.leader_id.term));
        actor.renew_filters();
        let waits = self.takes_turn(actor) && !self.group.mailbox.idle();
        Ok(had_events || worked || acted || waits)
    }

    /// Whether the actor is to decide what waits. With its window full it sleeps until the log
    /// speaks, and so it does, or until more comes, while a turn does not pay.
    fn takes_turn(&self, actor: &Actor<ReplySender>) -> bool {
        let paused = self.group.paused.load(Ordering::Acquire);
        let waits = paused || self.context.waits_for_clocks;
        actor.ready() && !waits && actor.pays(self.group.mailbox.depth())
    }

    /// Whether too few voters have told the time to overrule this node's clock, which may have been
    /// wrong since its machine was switched on.
    fn lacks_clocks(&mut self) -> bool {
        let since = *self.first_stint_at.get_or_insert_with(Instant::now);
        let voters = self.group.with_metrics(|metrics| members(metrics).0);
        let voters = voters.unwrap_or_default();
        let has_reading = |voter: &&u64| self.context.clock.has_reading(**voter);
        // It takes two to overrule one.
        let needed = (voters.len() / 2 + 1).max(3).min(voters.len());
        voters.iter().filter(has_reading).count() < needed
            && since.elapsed() < CLOCK_READINGS_TIMEOUT
    }

    /// Takes what the log has to say.
    fn handle_log_events(&mut self, actor: &mut Actor<ReplySender>) -> Result<bool, Fatal> {
        let mut had_events = false;
        for _ in 0..self.round_max {
            let Some(event) = self.group.mailbox.take_log() else {
                break;
            };
            had_events = true;
            self.group.record_event(&event);
            match event {
                LogEvent::Batch { index, bytes } => actor.handle_batch(index, &bytes)?,
                LogEvent::Blank { index, leader } => {
                    self.handle_blank_entry(actor, index, leader)?;
                }
                LogEvent::Other { index } => actor.handle_other(index),
                LogEvent::Snapshot { index, replica } => actor.handle_snapshot(index, *replica)?,
                LogEvent::Refused { tag } => actor.handle_refused(tag)?,
                LogEvent::Unknown { tag } => actor.handle_unknown(tag),
                LogEvent::Reset => self.reset(actor),
            }
        }
        Ok(had_events)
    }

    /// The group was stopped on this node: whoever waits learns that the outcome is unknown, and
    /// the actor begins from nothing.
    fn reset(&mut self, actor: &mut Actor<ReplySender>) {
        let old = std::mem::replace(actor, new_actor(&self.group));
        self.effects.extend(old.abandon());
        self.leadership = None;
        self.group.set_stopped(None);
        self.context.read_view.clear();
    }

    /// After a fault: commands are refused and the log is not heard, until the group begins anew.
    fn wait_for_reset(&mut self) -> bool {
        let mut any = refuse_waiting(&self.group);
        while let Some(event) = self.group.mailbox.take_log() {
            any = true;
            if matches!(event, LogEvent::Reset) {
                let mut actor = new_actor(&self.group);
                self.reset(&mut actor);
                self.actor = Some(actor);
                return any;
            }
        }
        self.shut_down_raft();
        any
    }

    /// Ends this node's part in the group's Raft: it would be elected and decide nothing. While the
    /// log is read at a start, Raft does not run yet, so this is asked again until it does.
    fn shut_down_raft(&self) {
        if self.group.is_alive()
            && let Some(raft) = self.group.raft()
        {
            spawn(async move { raft.shutdown().await });
        }
    }

    /// A blank entry of this node's own leadership begins a stint. A further one of the
    /// same leadership, while that stint is under way, says nothing: what is pending
    /// lies in the same term and lives.
    fn handle_blank_entry(
        &mut self,
        actor: &mut Actor<ReplySender>,
        index: u64,
        leader: Option<LogId>,
    ) -> Result<(), Fatal> {
        let known = self.leadership.map(|known| known.leader_id);
        if actor.deciding() && leader.is_some() && leader.map(|blank| blank.leader_id) == known {
            actor.handle_other(index);
            return Ok(());
        }
        self.leadership = leader;
        actor.handle_blank(index, leader.map(|_| Random.random_range(1..=u64::MAX)))
    }

    /// Decides what waits, and then what the time brings.
    fn run_turn(&mut self, actor: &mut Actor<ReplySender>) -> Result<bool, Fatal> {
        let policy = self.context.policy.get();
        let now = self.context.clock.now();
        let moment = DecisionContext {
            now,
            default_rate: policy.default_rate,
            rate_percent: policy.rate_percent,
            protocol: self.group.protocol(),
        };
        actor.begin_turn(moment);
        let is_settled = actor.settle()?;
        let (mut commands, mut is_full) = (0, actor.turn_full());
        while is_settled && commands < self.round_max && !is_full {
            let next = self.take_commands();
            if next == 0 {
                break;
            }
            commands += next;
            if next > 1 {
                actor.prefetch(self.next.iter().flat_map(CommandSlice::commands));
            }
            for slice in self.next.drain(..) {
                slice.decide(|place, command, reply| {
                    is_full |= actor.split_turn();
                    actor.handle_command(place, command, reply)
                })?;
            }
            is_full |= actor.turn_full();
        }
        // A search takes as long as many grabs and adds no records, which would fill the turn: so
        // there is one in each, and the others wait.
        if is_settled && let Some(search) = self.group.mailbox.take_search() {
            commands += search.len();
            search.decide(|place, command, reply| actor.handle_command(place, command, reply))?;
        }
        actor.run_deadlines(self.context.clock.uncertainty_ms())?;
        if self.chores_at <= Instant::now() {
            self.chores_at = Instant::now() + CHORES_INTERVAL;
            actor.undo_early_ends(self.context.steady_time.now())?;
            let ahead_ms = self.context.steady_time.ahead_ms(now);
            let closed_ms = policy.order_retention_ms;
            let is_behind = actor.run_chores(Retention {
                closed_ms: closed_ms.saturating_add(ahead_ms),
                while_open_ms: closed_ms.max(REPEATED_WITHIN_MS).saturating_add(ahead_ms),
            })?;
            if is_behind {
                self.hasten_chores();
            }
        }
        // After everything was taken and decided: whoever asked later
        // may know more than this state.
        actor.end_turn(self.has_lease());
        Ok(commands > 0)
    }

    /// Has the next chores come soon, also where no command wakes the actor.
    fn hasten_chores(&mut self) {
        self.chores_at = Instant::now() + CHORES_INTERVAL_BEHIND;
        let (at, mailbox) = (self.chores_at, self.group.mailbox.clone());
        spawn(async move {
            tokio::time::sleep_until(at).await;
            mailbox.wake();
        });
    }

    /// Takes commands that wait, until they are worth being looked at together; how many they are.
    fn take_commands(&mut self) -> usize {
        let mut count = 0;
        while count < PREFETCH_MAX {
            let Some(slice) = self.group.mailbox.take_commands() else {
                break;
            };
            count += slice.len();
            self.next.push(slice);
        }
        count
    }

    /// Whether a quorum vouches for the leadership that the present stint began with:
    /// in a later one of this node others may have led in between, and what they
    /// committed may not have come here yet.
    fn has_lease(&self) -> bool {
        self.leadership.is_some_and(|leadership| {
            let term = leadership.leader_id.term;
            self.group
                .is_confirmed_leader(term, self.context.lease.get())
        })
    }

    /// Whether this leader, with all on its way that may be, has had no quorum for a while.
    fn is_cut_off(&mut self) -> bool {
        if self.group.paused.load(Ordering::Acquire) || self.has_lease() {
            self.cut_off_since = None;
            return false;
        }
        let since = *self.cut_off_since.get_or_insert_with(Instant::now);
        since.elapsed() >= CUT_OFF_AFTER
    }

    async fn end_round(&mut self) {
        let (group, lease) = (&self.group, self.context.lease.get());
        let leads_without_lease = || {
            let status = group.with_metrics(|metrics| raft_status(metrics, lease));
            status.is_some_and(|status| status.leads && !status.has_quorum)
        };
        self.injected_delays.end_round(leads_without_lease).await;
    }

    /// A leader that may not decide asks for a blank entry, from which on it may: after a refused
    /// or lost proposal no election need come.
    fn seek_stint(&mut self) -> Result<(), StopReason> {
        let Some(raft) = self.group.raft() else {
            return Ok(());
        };
        if let Some(fault) = raft.fault() {
            return Err(StopReason::Raft(fault));
        }
        let now = Instant::now();
        let leads = raft.is_leader();
        if leads && now < self.blank_at {
            return Ok(());
        }
        // A fresh leader's own blank is on its way: it is given its time.
        self.blank_at = now + BLANK_INTERVAL;
        if !leads {
            return Ok(());
        }
        spawn(async move {
            if let Err(error) = raft.write_blank().await {
                tracing::debug!(%error, "a blank entry was not written");
            }
        });
        Ok(())
    }

    fn apply_effects(&mut self) {
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            match effect {
                Effect::Reply { to, result } => to.send(result),
                Effect::Propose { tag, bytes } => {
                    propose(&self.group, self.leadership, tag, bytes);
                }
                Effect::Publish(changes) => changes
                    .into_iter()
                    .for_each(|change| self.context.read_view.publish(change)),
            }
        }
        // Empty again, and as large as a turn needs.
        self.effects = effects;
    }

    /// Stops the group's shards on this node, loudly. Its state in memory
    /// cannot be trusted; the log can.
    fn stop(&mut self, actor: Actor<ReplySender>, why: &str) {
        tracing::error!(
            why,
            "the shards stopped: restart the node to recover them from their flows"
        );
        self.group.set_stopped(Some(why.to_owned()));
        self.effects = actor.abandon();
        self.apply_effects();
        self.group.deciding.store(false, Ordering::Relaxed);
        self.group.show_stint_term(None);
        self.shut_down_raft();
    }

    /// The node is stopping: whoever still waits is answered.
    fn shut_down(&mut self) {
        if let Some(actor) = self.actor.take() {
            self.effects = actor.abandon();
            self.apply_effects();
        }
        self.refuse_all();
    }

    fn refuse_all(&self) {
        refuse_waiting(&self.group);
        while self.group.mailbox.take_log().is_some() {}
    }
}

fn new_actor(group: &ShardGroup) -> Actor<ReplySender> {
    let replica = Replica::new(usize::from(SHARDS), random_u64());
    Actor::new(replica, 0, group.met.clone())
}

/// Answers `unavailable` to every command that waits.
fn refuse_waiting(group: &ShardGroup) -> bool {
    let mut any = false;
    let mailbox = &group.mailbox;
    while let Some(slice) = mailbox.take_commands().or_else(|| mailbox.take_search()) {
        slice.refuse(&Refusal::Unavailable);
        any = true;
    }
    any
}

#[cfg(test)]
#[path = "actor_task_tests.rs"]
mod tests;
