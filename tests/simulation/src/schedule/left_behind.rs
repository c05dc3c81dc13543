//! A leader stands still for long. Meanwhile the others elect another, new machines come, and an
//! operator removes the old followers, and then the leader, of which these do not hear any more.
//! When it goes on, all it knows of are voters of which most have left. By their votes it would
//! lead again, and sell beside its successor.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Leader, decider, grab};
use crate::judge::Judge;
use crate::machine::any_speed;
use crate::story::{Stage, join, leave};

/// The machines that come.
const NEWCOMERS: [(u64, &str); 4] = [(10, "a"), (11, "b"), (12, "a"), (13, "b")];

/// How long an election may take.
const ELECTED_WITHIN: Duration = Duration::from_secs(10);

/// How long the leader is watched once it goes on: several elections.
const WATCHED_FOR: Duration = Duration::from_secs(10);

/// Plays it: whether the leader still took itself for one when it went on.
pub async fn play(seed: u64) -> Result<bool, String> {
    let schedule = async |stage: &Arc<Stage>| {
        let promotion = &stage.offers[1].id;
        let leader = Leader::of(stage, promotion).await?;
        leader.process.life.pause();
        let begun = Instant::now();
        let successor = loop {
            match decider(stage, promotion, Some(leader.id)) {
                Some((id, _)) => break id,
                None if begun.elapsed() >= ELECTED_WITHIN => return Err("no successor".to_owned()),
                None => sleep(Duration::from_millis(5)).await,
            }
        };
        let mut left = leader.followers(stage);
        left.retain(|(id, _)| *id != successor);
        for (id, dc) in NEWCOMERS {
            stage.machine_comes(id, dc);
            join(stage, successor, (id, dc)).await?;
        }
        for (id, _) in &left {
            leave(stage, *id).await?;
        }
        leave(stage, leader.id).await?;
        leader.process.life.resume();
        let (mut judge, mut led) = (Judge::default(), false);
        let begun = Instant::now();
        while begun.elapsed() < WATCHED_FOR {
            judge.look(stage);
            if stage.trace.violation().is_some() {
                return Ok(led);
            }
            led |= leader.status().leads;
            sleep(Duration::from_millis(1)).await;
        }
        let (_, last) = decider(stage, promotion, Some(leader.id)).ok_or("nobody decides")?;
        grab(&last, promotion, "last").await?;
        Ok(led)
    };
    super::play(seed, |_| any_speed(), schedule).await
}
