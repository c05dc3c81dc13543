//! Detects a known outage, in which new grabs fail at once instead of waiting for their timeout.
//!
//! Invariant: a node that is ready, or whose requests still reach a leader, reports no outage.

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
            let since = Instant::now();
            while !self.draining() && !self.can_sell().await {
                let is_known = since.elapsed() >= self.outage_threshold();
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
    async fn can_sell(&self) -> bool {
        let status = self.node.status();
        if status.is_ready_for_sales() {
            return true;
        }
        let promotion_id = PromotionId::new("qiang-probe").expect("a valid id");
        let probe = Command::GetPromotion { promotion_id };
        let result = self.execute(own_shard(&probe), probe, Instant::now() + PROBE_TIMEOUT);
        if matches!(
            result.await,
            Err(Refusal::Unavailable | Refusal::OutcomeUnknown)
        ) {
            return false;
        }
        status.record_leader_probe();
        status
            .why_not_selling()
            .is_none_or(|stop| stop.cause != Cause::DiskStalled)
    }
}
