//! A leader has a slow clock and its followers have fast ones. One follower loses contact and keeps
//! requesting votes, which the others refuse while the leader is alive. Then all followers lose
//! contact, and their timeouts expire early by the leader's clock. If the lease were as long as
//! that timeout, the leader would serve stale reads while its successor sells.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::PromotionId;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::{HEARD_WITHIN, Leader, SOLD_WITHIN, ask_to_lead, decider};
use crate::judge::Judge;
use crate::machine::{FASTEST, SLOWEST};
use crate::story::Stage;

/// The machine with the slow clock.
const SLOW: u64 = 1;

/// The follower that loses contact first.
const DEAF: u64 = 4;

/// How long only that follower has no contact. It is enough for its timeout to expire.
const DEAF_MS: Range<u64> = 800..1_200;

/// Runs the schedule. Returns whether the successor took over while a lease without its safety
/// margin would still have been valid.
pub async fn play(seed: u64) -> Result<bool, String> {
    let speed = |id| if id == SLOW { SLOWEST } else { FASTEST };
    let schedule = async |stage: &Arc<Stage>| {
        let promotion = &stage.offers[1].id;
        lead(stage, promotion).await?;
        let leader = Leader::of(stage, promotion).await?;
        sleep(HEARD_WITHIN).await;
        stage.net.cut(leader.id, DEAF);
        sleep(Duration::from_millis(Random.random_range(DEAF_MS))).await;
        for (follower, _) in leader.followers(stage) {
            stage.net.cut(leader.id, follower);
        }
        let timing = leader.process.timing;
        let margin = timing.liveness_timeout().saturating_sub(timing.lease());
        let (mut vouched_for_at, mut tempted) = (Instant::now(), false);
        let mut judge = Judge::default();
        let look = |succeeded| {
            judge.look(stage);
            let (now, status) = (Instant::now(), leader.status());
            if status.leads && status.has_quorum {
                vouched_for_at = now;
            }
            tempted |= succeeded && now < vouched_for_at + margin;
        };
        leader.is_succeeded(stage, look).await?;
        Ok(tempted)
    };
    super::play(seed, speed, schedule).await
}

/// Transfers the leadership to the machine with the slow clock.
async fn lead(stage: &Stage, promotion: &PromotionId) -> Result<(), String> {
    let process = stage.process(SLOW).ok_or("the slow one does not run")?;
    ask_to_lead(&process, SLOW).await?;
    let until = Instant::now() + SOLD_WITHIN;
    while decider(stage, promotion, None).is_none_or(|(id, _)| id != SLOW) {
        if Instant::now() >= until {
            return Err("the slow one does not lead".to_owned());
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}
