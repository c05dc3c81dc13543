//! The task that owns a node's sequencer. It sleeps while there is nothing to do.
//!
//! Each iteration has three steps:
//!
//! 1. Pass the log's events to the sequencer (`log_events`).
//! 2. On the leader, decide the queued commands as one batch (`batch`).
//! 3. Perform the actions that the sequencer requests: propose, publish and reply.
//!
//! A write session is a span of time in which the leader accepts writes. It starts when a no-op
//! entry of that leader is committed. Within a session, batches run only while the group has its
//! [permit](crate::replication::group::sales_permit).

// The task shares a runtime with Raft. A dedicated thread is woken through the kernel for every
// command: with 1,024 connections, the task was 1.8 times as fast. Two threads for the sequencer
// and Raft were up to 14 % slower than one.

mod batch;
mod expiry_delay;
mod log_events;
mod pacer;
#[cfg(test)]
mod tests;

use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use qiang_engine::routing::SHARDS;
use qiang_engine::sequencer::{Sequencer, SequencerAction};
use qiang_engine::{Fatal, Refusal, Replica};
use tokio::time::{Instant, timeout_at};

use self::batch::SalesBlock;
use self::pacer::Pacer;
use crate::base::options::PolicyCell;
use crate::base::runtime::{
    InjectedDelays, blocking_in_place, capacity, in_background, is_simulated, random_u64,
    sleep_to_tick, spawn,
};
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::clock::lone_expiry::LoneExpiry;
use crate::replication::clock::steady_time::SteadyTime;
use crate::replication::clock::uptime::Uptime;
use crate::replication::commands::proposal::propose;
use crate::replication::commands::read_view::ReadView;
use crate::replication::group::shard_group::ShardGroup;
use crate::replication::group::status::raft_status;
use crate::replication::lease::liveness::Lease;
use crate::replication::log::types::LogId;
use crate::replication::mailbox::LogEvent;
use crate::replication::mailbox::command_list::ReplySender;

/// The maximum number of log events, and of commands, that one iteration handles. The limit keeps
/// iterations short, so that Raft and the peer connections can run between them.
const ITERATION_EVENTS_MAX: usize = 1024;

/// The longest sleep of the task. Payment deadlines are checked this often, because an unpaid order
/// must expire within a second of its deadline.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A leader that cannot accept writes yet proposes a no-op entry at this interval, unless its last
/// one is pending. It starts to accept writes once one of those entries is committed.
const BLANK_INTERVAL: Duration = Duration::from_millis(250);

/// How long a leader without a quorum keeps commands queued before it refuses them. It is longer
/// than a slow quorum takes to respond.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_millis(500);

/// How often the size of the shards is estimated for the memory budget.
const SIZE_INTERVAL: Duration = Duration::from_millis(20);

/// The parts of the node that the sequencer's task uses, besides its group.
#[derive(Clone)]
pub struct SequencerContext {
    pub read_view: ReadView,
    pub policy: PolicyCell,
    /// How long a quorum's acknowledgement is valid.
    pub lease: Lease,
    /// The clock for decisions.
    pub clock: AgreedTime,
    /// Whether this node must still wait for the other nodes' clock readings before it decides
    /// commands.
    pub waits_for_clocks: bool,
    /// The clock for retention.
    pub steady_time: SteadyTime,
    /// Decides whether expiry is held.
    pub uptime: Uptime,
}

/// The state of the sequencer's task.
pub struct SequencerTask {
    group: Arc<ShardGroup>,
    context: SequencerContext,
    /// `None` after an error has stopped the shards. It is boxed because each iteration moves it.
    sequencer: Option<Box<Sequencer<ReplySender>>>,
    /// The no-op entry that started this node's current leadership.
    leadership: Option<LogId>,
    /// When that entry was delivered. Its commit proves that there was a quorum.
    leadership_began_at: Instant,
    actions: Vec<SequencerAction<ReplySender>>,
    /// Whether `actions` proposes a change that a client has requested.
    has_client_change: bool,
    lone_expiry: LoneExpiry,
    /// The applied index at the last batch, and the time up to which this leader had then served.
    last_served: Option<(u64, Instant)>,
    /// [`ITERATION_EVENTS_MAX`], or less in a simulation.
    events_max: usize,
    pacer: Pacer,
    /// Set by an iteration that leaves commands queued for a paced batch.
    wake_at: Option<Instant>,
    next_maintenance_at: Instant,
    /// When this leader stopped deciding commands because it had no quorum.
    no_quorum_since: Option<Instant>,
    next_blank_at: Instant,
    next_size_at: Instant,
    /// When this node first became ready to accept writes as the leader.
    first_write_session_at: Option<Instant>,
    /// Delays that a simulation injects. Outside a simulation, only `end_round` has an effect. It
    /// yields to other tasks, so that commands that arrive together are decided together.
    injected_delays: InjectedDelays,
}

/// Why the shards are stopped on this node.
#[derive(Debug, thiserror::Error)]
enum StopReason {
    /// The log or the state is damaged, or there is a bug.
    #[error(transparent)]
    Engine(#[from] Fatal),
    /// Raft has stopped, for example because the store accepts no more writes.
    #[error("Raft stopped: {0}")]
    Raft(String),
}

/// Runs the sequencer until `stop` is set.
pub async fn run_sequencer_task(mut task: SequencerTask, stop: Arc<AtomicBool>) {
    // A simulation detects stalled shards by itself.
    let _guard = (!is_simulated()).then(|| DropGuard::new((), abort_on_panic));
    let mailbox = task.group.mailbox.clone();

    while !stop.load(Ordering::Acquire) {
        if !task.run_iteration().await {
            match task.wake_at.take() {
                Some(at) => timeout_at(at, mailbox.wakeup()).await.unwrap_or_default(),
                None => mailbox.wakeup().await,
            }
        }
        task.end_iteration().await;
    }

    task.shut_down();
}

/// Wakes the sequencer every [`POLL_INTERVAL`] until `stop` is set.
pub async fn run_ticker(group: Arc<ShardGroup>, stop: Arc<AtomicBool>) {
    while !stop.load(Ordering::Acquire) {
        sleep_to_tick(POLL_INTERVAL).await;
        group.mailbox.wake();
    }
}

/// Aborts the process if the sequencer panics. A panic is a bug after which the shards cannot be
/// trusted. A restart recovers them from the log.
fn abort_on_panic((): ()) {
    if std::thread::panicking() {
        tracing::error!(
            "the sequencer panicked, so the node stops; restart it to recover from the log"
        );
        std::process::abort();
    }
}

impl SequencerTask {
    pub fn new(group: Arc<ShardGroup>, context: SequencerContext) -> Self {
        let now = Instant::now();
        SequencerTask {
            sequencer: Some(Box::new(new_sequencer(&group))),
            group,
            context,
            leadership: None,
            leadership_began_at: now,
            actions: Vec::new(),
            has_client_change: false,
            lone_expiry: LoneExpiry::default(),
            last_served: None,
            events_max: capacity(ITERATION_EVENTS_MAX),
            pacer: Pacer::default(),
            wake_at: None,
            next_maintenance_at: now,
            no_quorum_since: None,
            next_blank_at: now + BLANK_INTERVAL,
            next_size_at: now,
            first_write_session_at: None,
            injected_delays: InjectedDelays::new(),
        }
    }

    /// Runs one iteration. Returns whether there was anything to do.
    async fn run_iteration(&mut self) -> bool {
        let Some(mut sequencer) = self.sequencer.take() else {
            return self.wait_for_reset().await;
        };

        match self.run_sequencer(&mut sequencer).await {
            Ok(was_busy) => {
                self.sequencer = Some(sequencer);
                was_busy
            }
            Err(reason) => {
                self.stop(*sequencer, &reason).await;
                true
            }
        }
    }

    async fn run_sequencer(
        &mut self,
        sequencer: &mut Sequencer<ReplySender>,
    ) -> Result<bool, StopReason> {
        let had_events = self.handle_log_events(sequencer).await?;
        if let Some(took) = self.pacer.track(sequencer.pending()) {
            self.group.health().last_commit = Some((took, self.has_backlog()));
        }

        if sequencer.is_unloaded() {
            // The empty shards must not be published. Loading the snapshot may fail and stop Raft.
            if let Some(fault) = self.group.raft().and_then(|raft| raft.fault()) {
                return Err(StopReason::Raft(fault));
            }
            let had_commands = refuse_queued(&self.group);
            return Ok(had_commands || had_events);
        }

        self.injected_delays.before_deciding().await;
        if self.context.waits_for_clocks && sequencer.deciding() {
            self.context.waits_for_clocks = self.lacks_clock_readings();
        }

        let block = self.sales_block(sequencer);
        let had_commands = self.handle_commands(sequencer, block)?;

        self.pacer.track(sequencer.pending());
        sequencer.take_actions(&mut self.actions);
        let had_actions = !self.actions.is_empty();

        // Publish before replying. A client that has its reply must be able to read the flow of its
        // command.
        self.group.publish(sequencer, block.is_none());

        if had_actions {
            self.injected_delays.before_acting().await;
        }
        if std::mem::take(&mut self.has_client_change) && !self.group.permit.admits_change().await {
            self.withdraw_proposals();
        }
        self.apply_actions();
        self.group.read_view_index.store(sequencer.applied_index(), Ordering::Release);

        // Publishing the term enables early refusals. Do it only after the actions have updated the
        // read view, so that no refusal is based on an outdated view.
        let may_sell = self.sales_block(sequencer).is_none();
        let leadership = if may_sell { self.leadership } else { None };
        self.group.publish_leader_term(leadership.map(|leadership| leadership.leader_id.term));

        sequencer.rebuild_filters();
        self.manage_memory(sequencer);

        // Decide whether the next iteration starts at once, or when the pacer allows it.
        let has_work = (!self.group.mailbox.idle() || sequencer.is_scanning_lists()) && may_sell;
        let has_more = has_work && self.should_run_batch(sequencer);
        let is_busy = had_events || had_commands || had_actions || has_more;
        if has_work && !is_busy {
            self.wake_at = self.paced_batch_at();
        }

        Ok(is_busy)
    }

    /// Decides the queued commands, refuses them, or leaves them queued. Returns whether it took
    /// any from the mailbox.
    fn handle_commands(
        &mut self,
        sequencer: &mut Sequencer<ReplySender>,
        block: Option<SalesBlock>,
    ) -> Result<bool, StopReason> {
        Ok(match block {
            None if self.should_run_batch(sequencer) => {
                self.no_quorum_since = None;
                self.run_batch(sequencer)?
            }
            Some(SalesBlock::NoWriteSession) => {
                self.seek_write_session()?;
                refuse_queued(&self.group)
            }
            Some(SalesBlock::Superseded) => refuse_queued(&self.group),
            Some(SalesBlock::LeaderTransfer) => {
                self.no_quorum_since = None;
                false
            }
            // Refuse the queued commands, which would otherwise be decided long after their callers
            // have timed out.
            None | Some(SalesBlock::NoPermit | SalesBlock::NoClockReadings) => {
                if self.has_lost_quorum() { refuse_queued(&self.group) } else { false }
            }
        })
    }

    /// Publishes the size of the shards, and frees what they have discarded.
    fn manage_memory(&mut self, sequencer: &mut Sequencer<ReplySender>) {
        let now = Instant::now();
        if now < self.next_size_at {
            return;
        }
        self.next_size_at = now + SIZE_INTERVAL;

        let bytes: Vec<u64> =
            sequencer.replica().shards().map(|shard| shard.heap_bytes() as u64).collect();
        self.group.memory.set_shard_bytes(&bytes);

        let discarded = sequencer.take_discarded();
        if !discarded.is_empty() {
            in_background(|| drop(discarded));
        }
    }

    async fn end_iteration(&mut self) {
        let lease = self.context.lease.get();
        let leads_without_lease = || {
            let status = self.group.with_metrics(|metrics| raft_status(metrics, lease));
            status.is_some_and(|status| status.leads && !status.has_quorum)
        };
        self.injected_delays.end_round(leads_without_lease).await;
    }

    /// Treats the change sets that are not proposed yet as refused by Raft.
    fn withdraw_proposals(&mut self) {
        self.actions.retain(|action| match *action {
            SequencerAction::Propose { change_set_id, .. } => {
                self.group.mailbox.push_log(LogEvent::Refused { change_set_id });
                false
            }
            _ => true,
        });
    }

    fn apply_actions(&mut self) {
        for action in self.actions.drain(..) {
            match action {
                SequencerAction::Reply { to, outcomes } => to.send(outcomes),
                SequencerAction::Propose { change_set_id, bytes } => {
                    propose(&self.group, self.leadership, change_set_id, bytes);
                }
                SequencerAction::Publish(changes) => {
                    for change in changes {
                        self.context.read_view.publish(change);
                    }
                }
            }
        }
    }

    /// Called while this leader cannot propose. Returns whether it has been without a quorum, or
    /// without a required data centre, for [`NO_QUORUM_TIMEOUT`].
    fn has_lost_quorum(&mut self) -> bool {
        if self.has_lease() && !self.group.sites.is_holding() {
            self.no_quorum_since = None;
            return false;
        }

        let since = *self.no_quorum_since.get_or_insert_with(Instant::now);
        since.elapsed() >= NO_QUORUM_TIMEOUT
    }

    /// If this node is the Raft leader but does not accept writes, proposes a no-op entry. Writes
    /// resume when that entry is committed. Raft proposes such an entry only after an election, but
    /// a refused or lost proposal can stop writes without an election.
    fn seek_write_session(&mut self) -> Result<(), StopReason> {
        let Some(raft) = self.group.raft() else {
            return Ok(());
        };
        if let Some(fault) = raft.fault() {
            return Err(StopReason::Raft(fault));
        }

        let now = Instant::now();
        let leads = raft.is_leader();
        if leads && now < self.next_blank_at {
            return Ok(());
        }

        // Raft itself proposes a no-op entry after an election. Advance the timer on a follower
        // too. If this node is then elected, Raft's entry has time to commit before another is
        // proposed.
        self.next_blank_at = now + BLANK_INTERVAL;

        // Another no-op entry would only queue behind the entries that wait for a data centre.
        if !leads || self.group.sites.is_holding() {
            return Ok(());
        }

        raft.propose_blank();
        Ok(())
    }

    /// Stops the shards on this node. Their state in memory cannot be trusted, but the log can.
    async fn stop(&mut self, sequencer: Sequencer<ReplySender>, reason: &StopReason) {
        let why = reason.to_string();
        match reason {
            StopReason::Engine(_) => tracing::error!(
                why,
                "the shards stopped: restart the node to recover them from their flows"
            ),
            // After some faults of the store, a restart would lose writes.
            StopReason::Raft(_) => {
                tracing::error!(why, "the shards stopped: `qiang status` says what to do");
            }
        }

        self.group.set_stopped(Some(why));
        self.group.deciding.store(false, Ordering::Relaxed);
        self.group.publish_leader_term(None);
        self.shut_down_raft();

        // This frees all orders, and the `meta` group must keep running meanwhile.
        self.actions = blocking_in_place(|| sequencer.abandon()).await;
        self.apply_actions();
    }

    /// While the shards are stopped: refuses commands and drops log events until the group is
    /// reset.
    async fn wait_for_reset(&mut self) -> bool {
        let mut was_busy = refuse_queued(&self.group);
        while let Some(event) = self.group.mailbox.take_log() {
            was_busy = true;
            if matches!(event, LogEvent::Reset) {
                let mut sequencer = Box::new(new_sequencer(&self.group));
                self.reset(&mut sequencer).await;
                self.sequencer = Some(sequencer);
                return was_busy;
            }
        }

        self.shut_down_raft();
        was_busy
    }

    /// Stops this node's Raft instance. Otherwise the node could become leader although its shards
    /// are stopped. This function is called repeatedly, because Raft may not be running yet if the
    /// shards stopped during the replay at start-up.
    fn shut_down_raft(&self) {
        if self.group.is_alive()
            && let Some(raft) = self.group.raft()
        {
            spawn(async move { raft.shutdown().await });
        }
    }

    /// The node is shutting down: replies to every command that is still waiting.
    fn shut_down(&mut self) {
        if let Some(sequencer) = self.sequencer.take() {
            self.actions = sequencer.abandon();
            self.apply_actions();
        }

        refuse_queued(&self.group);
        while self.group.mailbox.take_log().is_some() {}
    }
}

fn new_sequencer(group: &ShardGroup) -> Sequencer<ReplySender> {
    let replica = Replica::new(usize::from(SHARDS), random_u64());
    Sequencer::new(replica, 0, group.known_keys.clone(), group.threads.live.clone())
}

/// Replies `unavailable` to every command in the mailbox. Returns whether there was any.
fn refuse_queued(group: &ShardGroup) -> bool {
    let mut had_commands = false;
    let mailbox = &group.mailbox;
    while let Some((_, reply)) = mailbox.take_commands().or_else(|| mailbox.take_search()) {
        reply.refuse(&Refusal::Unavailable);
        had_commands = true;
    }

    mailbox.end_batch();
    had_commands
}
