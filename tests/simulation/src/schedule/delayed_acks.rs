//! The followers' responses to a leader are delayed, and then the leader's outgoing messages are
//! dropped. The delayed responses arrive just before the followers start an election. openraft
//! counts them as acknowledgements of newer requests. If the leader extended its lease because of
//! them, it would serve stale reads while its successor sells.

use std::sync::Arc;
use std::time::Duration;

use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::sleep;

use super::{DELIVERED_WITHIN, Leader, grab};
use crate::environment::machine::any_speed;
use crate::sim::Sim;

/// The pause between the two grabs. It is longer than replication takes, so that each gets its own
/// log entry.
const APART: Duration = Duration::from_millis(20);

/// Runs the schedule. Returns whether openraft still considered the old lease valid after the
/// successor had sold.
pub async fn play(seed: u64) -> Result<bool, String> {
    let schedule = async |sim: &Arc<Sim>| {
        let promotion = &sim.offers[1].id;
        let leader = Leader::of(sim, promotion).await?;
        let followers = leader.followers(sim);
        // Deliver the responses just before the election. The election starts after the followers'
        // timeout plus a random delay.
        let wait = Duration::from_millis(Random.random_range(100..300));
        for (follower, process) in &followers {
            let late = process.timing.liveness_timeout() + wait;
            sim.net.add_delay(*follower, leader.id, late);
        }
        for order in ["second", "third"] {
            let (process, promotion) = (leader.process.clone(), promotion.clone());
            tokio::spawn(async move { grab(&process, &promotion, order).await });
            sleep(APART).await;
        }
        sleep(DELIVERED_WITHIN).await;
        for (follower, _) in &followers {
            sim.net.cut(leader.id, *follower);
        }
        let mut was_at_risk = false;
        let on_poll = |succeeded| {
            let status = leader.status();
            was_at_risk |= succeeded && status.leads && status.has_quorum;
        };
        leader.check_after_failover(sim, on_poll).await?;
        Ok(was_at_risk)
    };
    super::play(seed, |_| any_speed(), schedule).await
}
