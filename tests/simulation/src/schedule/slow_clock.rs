//! A leader has a slow clock and its followers have fast ones. One follower loses contact and keeps
//! requesting votes, which the others refuse while the leader is alive. Then all followers lose
//! contact. Their election timeouts expire sooner than the leader expects. If the lease were as
//! long as the election timeout, the leader would serve stale reads while its successor sells.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::PromotionId;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::{DELIVERED_WITHIN, Leader, SOLD_WITHIN, active_leader, transfer_leadership};
use crate::checks::invariants::InvariantChecker;
use crate::environment::machine::{FASTEST, SLOWEST};
use crate::sim::Sim;

/// The machine with the slow clock.
const SLOW: u64 = 1;

/// The follower that loses contact first.
const CUT_OFF: u64 = 4;

/// How long only that follower has no contact. It is enough for its timeout to expire.
const CUT_OFF_MS: Range<u64> = 800..1_200;

/// Runs the schedule. Returns whether the lease's safety margin mattered: without it, the old lease
/// would still have been valid when the new leader took over.
pub async fn play(seed: u64) -> Result<bool, String> {
    let speed = |id| if id == SLOW { SLOWEST } else { FASTEST };

    let schedule = async |sim: &Arc<Sim>| {
        let promotion = &sim.offers[1].id;
        lead(sim, promotion).await?;
        let leader = Leader::of(sim, promotion).await?;
        sleep(DELIVERED_WITHIN).await;

        sim.net.cut(leader.id, CUT_OFF);
        sleep(Duration::from_millis(Random.random_range(CUT_OFF_MS))).await;
        for (follower, _) in leader.followers(sim) {
            sim.net.cut(leader.id, follower);
        }

        let timing = leader.process.timing;
        let margin = timing.liveness_timeout().saturating_sub(timing.lease());
        let (mut had_quorum_at, mut was_at_risk) = (Instant::now(), false);
        let mut checker = InvariantChecker::default();
        let on_poll = |succeeded| {
            checker.check(sim);
            let (now, status) = (Instant::now(), leader.status());
            if status.leads && status.has_quorum {
                had_quorum_at = now;
            }
            was_at_risk |= succeeded && now < had_quorum_at + margin;
        };
        leader.check_after_failover(sim, on_poll).await?;
        Ok(was_at_risk)
    };

    super::play(seed, speed, schedule).await
}

/// Transfers the leadership to the machine with the slow clock.
async fn lead(sim: &Sim, promotion: &PromotionId) -> Result<(), String> {
    let process = sim.process(SLOW).ok_or("the node with the slow clock is not running")?;
    transfer_leadership(&process, SLOW).await?;
    let until = Instant::now() + SOLD_WITHIN;
    while active_leader(sim, promotion, None).is_none_or(|(id, _)| id != SLOW) {
        if Instant::now() >= until {
            return Err("the node with the slow clock did not become leader".to_owned());
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}
