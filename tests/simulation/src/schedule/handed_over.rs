//! A leader transfers its leadership, and receives nothing once its successor starts the election.
//! The successor does not wait for the lease to expire. If the old leader still trusted that lease,
//! it would serve stale reads while the successor sells.

use std::sync::Arc;
use std::time::Duration;

use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::{HEARD_WITHIN, Leader, SOLD_WITHIN, ask_to_lead, status};
use crate::judge::Judge;
use crate::machine::any_speed;
use crate::story::Stage;

/// Runs the schedule. Returns whether the successor took over well within the lease, without the
/// old leader knowing.
pub async fn play(seed: u64) -> Result<bool, String> {
    let schedule = async |stage: &Arc<Stage>| {
        let promotion = &stage.offers[1].id;
        let leader = Leader::of(stage, promotion).await?;
        let followers = leader.followers(stage);
        // Delay the successor's vote request, so that it is still in transit when the links are
        // cut.
        for (follower, _) in &followers {
            stage.net.hold_up(*follower, leader.id, HEARD_WITHIN);
        }
        let (heir, process) = &followers[Random.random_range(0..followers.len())];
        let (term, until) = (leader.status().term, Instant::now() + SOLD_WITHIN);
        ask_to_lead(&leader.process, *heir).await?;
        while status(process, promotion).term == term {
            if Instant::now() >= until {
                return Err(format!("node {heir} does not stand for election"));
            }
            sleep(Duration::from_millis(1)).await;
        }
        for (follower, _) in &followers {
            stage.net.cut(*follower, leader.id);
        }
        let lease_lasts_until = Instant::now() + leader.process.timing.lease() / 4;
        let (mut judge, mut tempted) = (Judge::default(), false);
        let look = |succeeded| {
            judge.look(stage);
            let has_not_heard = leader.status().term == term;
            tempted |= succeeded && has_not_heard && Instant::now() < lease_lasts_until;
        };
        leader.is_succeeded(stage, look).await?;
        Ok(tempted)
    };
    super::play(seed, |_| any_speed(), schedule).await
}
