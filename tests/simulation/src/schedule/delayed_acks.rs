//! The followers' responses to a leader are delayed, and then the leader's outgoing messages are
//! dropped. The delayed responses arrive just before the followers start an election. If the leader
//! counted them as acknowledgements of newer requests, it would extend its lease, and serve stale
//! reads while its successor sells.

use std::sync::Arc;
use std::time::Duration;

use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::{DELIVERED_WITHIN, Leader, grab};
use crate::environment::machine::any_speed;
use crate::sim::Sim;

/// The pause between the two grabs. It is longer than replication takes, so that each gets its own
/// log entry.
const APART: Duration = Duration::from_millis(20);

/// Runs the schedule. Returns whether the successor sold, without the old leader knowing, while a
/// lease that began with the responses' arrival would have lasted.
pub async fn play(seed: u64) -> Result<bool, String> {
    let schedule = async |sim: &Arc<Sim>| {
        let promotion = &sim.offers[1].id;
        let leader = Leader::of(sim, promotion).await?;
        let followers = leader.followers(sim);

        // Deliver the responses just before the election. The election starts after the followers'
        // timeout plus a random delay.
        let wait = Duration::from_millis(Random.random_range(100..300));
        let mut earliest = Duration::MAX;
        for (follower, process) in &followers {
            let late = process.timing.liveness_timeout() + wait;
            sim.net.add_delay(*follower, leader.id, late);
            earliest = earliest.min(late);
        }

        let shortest_lease = followers
            .iter()
            .map(|(_, process)| process.timing.lease())
            .fold(leader.process.timing.lease(), Duration::min);
        let wrong_lease_until = Instant::now() + earliest + shortest_lease;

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
            was_at_risk |= succeeded && leader.status().leads && Instant::now() < wrong_lease_until;
        };
        leader.check_after_failover(sim, on_poll).await?;
        Ok(was_at_risk)
    };

    super::play(seed, |_| any_speed(), schedule).await
}
