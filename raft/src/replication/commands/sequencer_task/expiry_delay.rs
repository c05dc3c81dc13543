//! Computes how long past its deadline an order must be to expire in a batch.
//!
//! Invariant: no order expires because an outage kept its payment from being committed.

use std::sync::atomic::Ordering;
use std::time::Duration;

use qiang_engine::sequencer::Sequencer;
use qiang_engine::shard::Shard;
use tokio::time::Instant;

use super::SequencerTask;
use crate::base::health_state::GRAB_TIMEOUT;
use crate::base::options::ExpiryPolicy;
use crate::replication::clock::uptime::Serving;
use crate::replication::lease::leadership::Leadership;
use crate::replication::mailbox::command_list::ReplySender;

impl SequencerTask {
    /// Records that this leader serves. Returns how long past its deadline an order must be to
    /// expire in this batch, in milliseconds, or `None` if expiry is held.
    pub(super) fn record_serving(
        &mut self,
        sequencer: &Sequencer<ReplySender>,
        policy: Option<ExpiryPolicy>,
    ) -> Option<u64> {
        // An outage lasts while nothing could commit, even if no entry is pending. Slow disks
        // still commit a payment, unless it must wait behind a backlog.
        let health = *self.group.health();
        let commit_time = match (health.has_slow_commits, health.commit_block) {
            (true, _) if self.has_backlog() => return None,
            // A hold after each slow commit would never end. Instead, orders expire so late that a
            // payment from before the deadline has had its whole timeout.
            (true, _) => GRAB_TIMEOUT,
            (false, Some(_)) => return None,
            (false, None) => Duration::ZERO,
        };

        let group = &self.group;
        let began_at = self.leadership_began_at;
        let acked_at = group
            .with_metrics(|metrics| Leadership(metrics).quorum_acked_at())
            .flatten()
            .map_or(began_at, |at| at.max(began_at));

        // The wait for a required data centre stops sales just as the loss of the quorum does. So
        // does its silence, because a primary without an uplink gets no request that could wait.
        let silent_since = group.with_metrics(|metrics| {
            let silence = group.sites.other_site_silence(metrics, began_at)?;
            Instant::now().checked_sub(silence)
        });

        // Hanging disks stop commits without ending the quorum. So while an entry is pending, only
        // a commit shows that the leader still serves.
        let applied = sequencer.applied_index();
        let stuck_since = match self.last_served {
            Some((index, at)) if index == applied && sequencer.pending() > 0 => Some(at),
            _ => None,
        };

        let stops = [group.sites.held_since(), silent_since.flatten(), stuck_since];
        let quorum_at = stops.into_iter().flatten().fold(acked_at, Instant::min);
        self.last_served = Some((applied, quorum_at));

        let is_config_current = self.group.has_current_config.load(Ordering::Acquire);
        let may_expire = self.context.uptime.record_serving(Serving {
            now: sequencer.context().now,
            quorum_at,
            commit_time,
            has_unpaid_orders: sequencer.replica().shards().any(Shard::has_unpaid_orders),
            awaits_take_over: self.awaits_take_over(),
            policy: if is_config_current { policy } else { None },
        });

        // A leader that has lost its quorum still proposes entries, and they are committed when the
        // quorum returns. So the deadlines are paused from the end of its lease.
        let without_quorum = quorum_at.elapsed().saturating_sub(self.context.lease.get());
        let delay = without_quorum + commit_time;
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        may_expire.then(|| delay_ms.saturating_add(self.context.clock.uncertainty_ms()))
    }

    /// How long past its deadline an order must be to expire, given that a primary data centre
    /// keeps its quorum when it loses its uplink. In milliseconds, and 0 in other layouts.
    pub(super) fn site_delay_ms(
        &mut self,
        sequencer: &Sequencer<ReplySender>,
        policy: Option<ExpiryPolicy>,
    ) -> u64 {
        let mut shards = sequencer.replica().shards();
        self.lone_expiry.delay_ms(
            sequencer.context().now,
            policy.map_or(0, |policy| policy.outage_hold_ms_max),
            self.group.sites.isolation(),
            &self.group.buyer_contact,
            |at| shards.any(|shard| shard.first_due(at).is_some()),
        )
    }
}
