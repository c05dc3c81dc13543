//! Runs one batch on the leader: decides the commands in the mailbox, expires orders, runs
//! maintenance and serves the waiting lists. Its changes become one log entry.

use std::sync::atomic::Ordering;
use std::time::Duration;

use qiang_engine::limits::GRAB_RETRY_WINDOW_MS;
use qiang_engine::sequencer::Sequencer;
use qiang_engine::shard::{DecisionContext, Retention};
use qiang_engine::{Fatal, UnixMs};
use tokio::time::Instant;

use super::SequencerTask;
use crate::base::runtime::spawn;
use crate::replication::group::sales_permit::TakeOver;
use crate::replication::group::status::members;
use crate::replication::mailbox::command_list::ReplySender;

/// How often the leader checks for ended promotions and data past its retention.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(200);

/// Replaces [`MAINTENANCE_INTERVAL`] while there is a backlog of data to purge. Even at this
/// interval, most of the sequencer's time remains available for grabs.
const MAINTENANCE_INTERVAL_BEHIND: Duration = Duration::from_millis(10);

/// A node that becomes leader right after it starts waits this long for the other voters' clock
/// readings. Those voters have just elected it, so they normally respond within one heartbeat.
const CLOCK_READINGS_TIMEOUT: Duration = Duration::from_secs(2);

/// Why this node may not sell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SalesBlock {
    /// It is not the leader, or has not applied all earlier entries.
    NoWriteSession,
    /// Another cluster sells instead.
    Superseded,
    LeaderTransfer,
    /// Its sales permit has expired, or it has had none yet.
    NoPermit,
    NoClockReadings,
}

impl SequencerTask {
    /// Why this node may not sell, or `None` if it may. Batches, early responses and the published
    /// status all follow this.
    pub(super) fn sales_block(&self, sequencer: &Sequencer<ReplySender>) -> Option<SalesBlock> {
        if !sequencer.deciding() {
            Some(SalesBlock::NoWriteSession)
        } else if self.group.permit.is_refused() {
            Some(SalesBlock::Superseded)
        } else if self.group.paused.load(Ordering::Acquire) {
            Some(SalesBlock::LeaderTransfer)
        } else if !self.group.permit.allows_sales() {
            Some(SalesBlock::NoPermit)
        } else if self.context.waits_for_clocks {
            Some(SalesBlock::NoClockReadings)
        } else {
            None
        }
    }

    /// Whether a leader that may sell runs a batch now. If not, the task sleeps until a log event
    /// or a command arrives, or a paced batch is due.
    pub(super) fn should_run_batch(&self, sequencer: &Sequencer<ReplySender>) -> bool {
        sequencer.ready() && sequencer.should_propose(self.group.mailbox.depth())
            || self.paced_batch_at().is_some_and(|at| at <= Instant::now())
    }

    /// Whether the units must stay as they are, because lost orders may need them.
    pub(super) fn awaits_take_over(&self) -> bool {
        self.group.permit.take_over.load() == TakeOver::Awaited
    }

    /// Whether a new command would miss the next batch.
    pub(super) fn has_backlog(&self) -> bool {
        self.group.mailbox.is_full() || self.group.mailbox.depth() > self.events_max
    }

    /// When the [pacer](super::pacer) starts a batch for the queued commands.
    pub(super) fn paced_batch_at(&self) -> Option<Instant> {
        let due = self.pacer.next_batch_at(self.context.lease.get())?;
        let nodes = self.group.with_metrics(|metrics| metrics.membership_config.nodes().count());
        (nodes > Some(1) && self.group.mailbox.depth() > 0).then_some(due)
    }

    /// Runs one batch. Returns whether it had any command.
    pub(super) fn run_batch(
        &mut self,
        sequencer: &mut Sequencer<ReplySender>,
    ) -> Result<bool, Fatal> {
        let policy = self.context.policy.get();
        let now = self.context.clock.now();
        sequencer.begin_batch(DecisionContext {
            now,
            default_rate: policy.default_rate,
            rate_percent: policy.rate_percent,
            protocol_version: self.group.protocol_version(),
            is_memory_full: self.group.memory.is_any_node_full(),
            is_disk_full: self.group.disk.refuses_grabs(),
            awaits_take_over: self.awaits_take_over(),
            ..DecisionContext::at(now)
        });

        // This comes before the commands, whose new orders an earlier outage cannot have affected.
        let expiry_delay_ms = self.record_serving(sequencer, policy.expiry);
        let site_delay_ms = self.site_delay_ms(sequencer, policy.expiry);

        let takes_commands = sequencer.resolve_two_phase_orders()?;
        let changes_before = sequencer.batch_changes();
        let had_commands = if takes_commands { self.decide_queued(sequencer)? } else { false };
        self.has_client_change = sequencer.batch_changes() > changes_before;

        if let Some(delay_ms) = expiry_delay_ms {
            sequencer.expire_orders(delay_ms.max(site_delay_ms))?;
        }
        if self.next_maintenance_at <= Instant::now() {
            self.run_maintenance(sequencer, now, policy.order_retention_ms)?;
        }

        sequencer.serve_waiting_lists()?;

        // Check the lease after the batch's last command has arrived. If the check came first, a
        // new leader could take over before that command arrives. The command's client might then
        // have seen newer state than this node has.
        sequencer.end_batch(self.has_lease());
        self.group.mailbox.end_batch();
        Ok(had_commands)
    }

    /// Decides commands from the mailbox until it is empty or the batch is full. Commands that
    /// arrive while the actors are running still join this batch.
    fn decide_queued(&self, sequencer: &mut Sequencer<ReplySender>) -> Result<bool, Fatal> {
        let mut commands = 0;
        loop {
            let before = commands;
            while commands < self.events_max
                && !sequencer.batch_full()
                && let Some((chunk, reply)) = self.group.mailbox.take_commands()
            {
                commands += chunk.positions().len();
                self.group.buyer_contact.observe(chunk.commands());
                sequencer.submit(chunk, reply);
            }

            if commands == before {
                break;
            }
            sequencer.decide()?;
        }

        // A batch takes at most one order search. A search costs as much time as many grabs, but it
        // writes no records, so the batch's size limit would not restrict searches.
        if let Some((search, reply)) = self.group.mailbox.take_search() {
            commands += 1;
            sequencer.submit(search, reply);
            sequencer.decide()?;
        }

        Ok(commands > 0)
    }

    fn run_maintenance(
        &mut self,
        sequencer: &mut Sequencer<ReplySender>,
        now: UnixMs,
        retention_ms: u64,
    ) -> Result<(), Fatal> {
        self.next_maintenance_at = Instant::now() + MAINTENANCE_INTERVAL;

        sequencer.undo_early_ends(self.context.steady_time.now())?;
        let ahead_ms = self.context.steady_time.ahead_ms(now);
        let is_behind = sequencer.run_maintenance(Retention {
            closed_ms: retention_ms.saturating_add(ahead_ms),
            while_open_ms: retention_ms.max(GRAB_RETRY_WINDOW_MS).saturating_add(ahead_ms),
        })?;

        if is_behind {
            // Set a timer for the next maintenance, because no command may arrive to wake the task.
            self.next_maintenance_at = Instant::now() + MAINTENANCE_INTERVAL_BEHIND;
            let at = self.next_maintenance_at;
            let mailbox = self.group.mailbox.clone();
            spawn(async move {
                tokio::time::sleep_until(at).await;
                mailbox.wake();
            });
        }

        Ok(())
    }

    /// Whether this node holds the leader lease for the term in which its sequencer began to accept
    /// writes. A lease for a later term does not count. Other nodes may have led between the two
    /// terms, and their entries may not have reached the sequencer yet.
    pub(super) fn has_lease(&self) -> bool {
        self.leadership.is_some_and(|leadership| {
            let term = leadership.leader_id.term;
            self.group.is_confirmed_leader(term, self.context.lease.get())
        })
    }

    /// Whether to keep waiting for the other voters' clock readings. This node's clock may have
    /// been wrong since its machine booted, and only enough other readings can correct it.
    pub(super) fn lacks_clock_readings(&mut self) -> bool {
        let since = *self.first_write_session_at.get_or_insert_with(Instant::now);
        let voters = self.group.with_metrics(|metrics| members(metrics).0).unwrap_or_default();
        let has_reading = |voter: &&u64| self.context.clock.has_reading(**voter);

        // Wait for at least three readings, because it takes two other clocks to overrule this
        // node's clock.
        let needed = (voters.len() / 2 + 1).max(3).min(voters.len());
        voters.iter().filter(has_reading).count() < needed
            && since.elapsed() < CLOCK_READINGS_TIMEOUT
    }
}
