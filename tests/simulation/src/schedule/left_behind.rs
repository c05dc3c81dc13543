//! A leader is paused for a long time. Meanwhile the others elect a successor, new nodes join, and
//! an operator removes the old followers and then the old leader. The old followers never learn of
//! the leader's removal. When it resumes, most of the voters that it knows have left. If they voted
//! for it, it would lead again and sell alongside its successor.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Leader, decider, grab};
use crate::judge::Judge;
use crate::machine::any_speed;
use crate::story::{Stage, join, leave};

/// The machines that join.
const NEWCOMERS: [(u64, &str); 4] = [(10, "a"), (11, "b"), (12, "a"), (13, "b")];

/// The timeout for an election.
const ELECTED_WITHIN: Duration = Duration::from_secs(10);

/// How long the old leader is watched after it resumes. It is enough for several elections.
const WATCHED_FOR: Duration = Duration::from_secs(10);

/// Runs the schedule. Returns whether the old leader still considered itself the leader when it
/// resumed.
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
