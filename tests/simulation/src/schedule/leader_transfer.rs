//! A leader transfers its leadership, and receives nothing once its successor starts the election.
//! The successor does not wait for the lease to expire. If the old leader still trusted that lease,
//! it would serve stale reads while the successor sells.

use std::sync::Arc;
use std::time::Duration;

use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::{DELIVERED_WITHIN, Leader, SOLD_WITHIN, status, transfer_leadership};
use crate::checks::invariants::InvariantChecker;
use crate::environment::machine::any_speed;
use crate::sim::Sim;

/// Runs the schedule. Returns whether the successor took over well within the lease, without the
/// old leader knowing.
pub async fn play(seed: u64) -> Result<bool, String> {
    let schedule = async |sim: &Arc<Sim>| {
        let promotion = &sim.offers[1].id;
        let leader = Leader::of(sim, promotion).await?;
        let followers = leader.followers(sim);

        // Delay the successor's vote request, so that it is still in transit when the links are
        // cut.
        for (follower, _) in &followers {
            sim.net.add_delay(*follower, leader.id, DELIVERED_WITHIN);
        }

        let (successor, process) = &followers[Random.random_range(0..followers.len())];
        let (term, until) = (leader.status().term, Instant::now() + SOLD_WITHIN);
        transfer_leadership(&leader.process, *successor).await?;
        while status(process, promotion).term == term {
            if Instant::now() >= until {
                return Err(format!("node {successor} did not start an election"));
            }
            sleep(Duration::from_millis(1)).await;
        }

        for (follower, _) in &followers {
            sim.net.cut(*follower, leader.id);
        }

        let lease_lasts_until = Instant::now() + leader.process.timing.lease() / 4;
        let (mut checker, mut was_at_risk) = (InvariantChecker::default(), false);
        let on_poll = |succeeded| {
            checker.check(sim);
            let is_unaware = leader.status().term == term;
            was_at_risk |= succeeded && is_unaware && Instant::now() < lease_lasts_until;
        };
        leader.check_after_failover(sim, on_poll).await?;
        Ok(was_at_risk)
    };

    super::play(seed, |_| any_speed(), schedule).await
}
