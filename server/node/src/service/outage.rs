//! Detects a known outage, in which new grabs fail at once instead of waiting for their timeout.
//!
//! Invariant: a node whose reads a leader still answers reports an outage only for a stalled disk.

use std::sync::atomic::Ordering;
use std::time::Duration;

use qiang_engine::{Command, PromotionId, Refusal};
use qiang_raft::{Cause, own_shard};
use tokio::time::{Instant, sleep};

use super::Service;
use crate::settings::node_config::REQUEST_TIMEOUT_MS_DEFAULT;

/// After this long without sales, an outage is known. It is far longer than a failover.
const KNOWN_AFTER: Duration = Duration::from_secs(10);

/// The time that a primary data centre gets for its switch, after its own timeout.
const SWITCH_MARGIN: Duration = Duration::from_secs(5);

/// How often a node checks that it can still sell.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout of a probe, and the pause before the next one. Together they are below a second.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const PROBE_PAUSE: Duration = Duration::from_millis(100);

/// Whether a new grab could be granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sales {
    Running,
    /// The leader responds, but syncs take seconds. They may end within a request's timeout.
    Slow,
    NoLeader,
}

/// An uninterrupted time in which sales are not [`Sales::Running`].
struct Disruption {
    began_at: Instant,
    leader_reached_at: Instant,
}

impl Disruption {
    fn new(now: Instant) -> Self {
        Disruption { began_at: now, leader_reached_at: now }
    }

    /// Returns for how long no grab could be granted. Slow disks cost the leader its lease now and
    /// then, so the time before such a gap counts only if a disk has turned out to hang.
    fn observe(&mut self, sales: Sales, is_any_disk_stalled: bool, now: Instant) -> Duration {
        if sales == Sales::Slow {
            self.leader_reached_at = now;
        }
        if is_any_disk_stalled { now - self.began_at } else { now - self.leader_reached_at }
    }
}

impl Service {
    /// Whether this node has been unable to sell for long.
    #[inline]
    pub(crate) fn is_in_outage(&self) -> bool {
        self.shared.has_outage.load(Ordering::Relaxed) && !self.node.status().is_ready_for_sales()
    }

    /// Whether new grabs fail at once. An operator who raises the timeout wants them to wait.
    #[inline]
    pub(crate) fn fails_fast(&self) -> bool {
        let default_timeout = Duration::from_millis(REQUEST_TIMEOUT_MS_DEFAULT);
        self.is_in_outage() && self.request_timeout() <= default_timeout
    }

    pub(super) async fn watch_for_outages(self) {
        while !self.draining() {
            sleep(CHECK_INTERVAL).await;

            let mut disruption = Disruption::new(Instant::now());
            while !self.draining()
                && let sales @ (Sales::Slow | Sales::NoLeader) = self.sales().await
            {
                let is_stalled = self.node.status().is_any_disk_stalled();
                let stopped_for = disruption.observe(sales, is_stalled, Instant::now());
                let is_known = stopped_for >= self.outage_threshold();
                self.shared.has_outage.store(is_known, Ordering::Relaxed);
                sleep(PROBE_PAUSE).await;
            }

            self.shared.has_outage.store(false, Ordering::Relaxed);
        }
    }

    fn outage_threshold(&self) -> Duration {
        let primary_ms = self.node.meta_state().borrow().cluster.primary_timeout_ms();
        KNOWN_AFTER.max(Duration::from_millis(primary_ms) + SWITCH_MARGIN)
    }

    /// A node without a leader may still reach one through another node. So it sends a read, which
    /// only a leader that may sell can answer. A leader answers reads even if its disks hang, so
    /// the verdict has the last word.
    async fn sales(&self) -> Sales {
        let status = self.node.status();
        if status.is_ready_for_sales() {
            return Sales::Running;
        }

        let promotion_id = PromotionId::new("qiang-probe").expect("a valid id");
        let probe = Command::GetPromotion { promotion_id };
        let result = self.execute(own_shard(&probe), probe, Instant::now() + PROBE_TIMEOUT);
        // `Overloaded` is no answer, because the queue of a leader without a quorum also fills up.
        // A leader with a lease answers from its read view, even if its queue is full.
        if !matches!(result.await, Ok(_) | Err(Refusal::Rejected(_))) {
            return Sales::NoLeader;
        }

        status.record_leader_probe();
        match status.why_not_selling().map(|stop| stop.cause) {
            Some(Cause::DiskStalled) => Sales::Slow,
            _ => Sales::Running,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds without sales after each observation. The observations are a second apart.
    fn seconds_stopped<const N: usize>(observations: [(Sales, bool); N]) -> [u64; N] {
        let mut now = Instant::now();
        let mut disruption = Disruption::new(now);
        observations.map(|(sales, is_stalled)| {
            now += Duration::from_secs(1);
            disruption.observe(sales, is_stalled, now).as_secs()
        })
    }

    #[test]
    fn disks_cause_an_outage_only_if_one_is_stalled() {
        let (slow, stalled) = ((Sales::Slow, false), (Sales::Slow, true));
        assert_eq!(seconds_stopped([slow, slow, stalled]), [0, 0, 3]);
    }

    #[test]
    fn a_failed_probe_does_not_count_the_slow_time_before_it() {
        let (slow, failed) = ((Sales::Slow, false), (Sales::NoLeader, false));
        assert_eq!(seconds_stopped([slow, failed, failed, slow]), [0, 1, 2, 0]);
    }
}
