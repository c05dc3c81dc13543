//! A leader is paused for a long time. Meanwhile the others elect a successor, new nodes join, and
//! an operator removes the old followers and then the old leader. The old followers never learn of
//! the leader's removal. When it resumes, most of the voters that it knows have left. If they voted
//! for it, it would lead again and sell alongside its successor.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Leader, active_leader, grab};
use crate::checks::invariants::InvariantChecker;
use crate::environment::machine::any_speed;
use crate::scenario::{join, leave};
use crate::sim::Sim;

/// The machines that join.
const NEWCOMERS: [(u64, &str); 4] = [(10, "a"), (11, "b"), (12, "a"), (13, "b")];

/// The timeout for an election.
const ELECTED_WITHIN: Duration = Duration::from_secs(10);

/// How long the old leader is watched after it resumes. It is enough for several elections.
const WATCHED_FOR: Duration = Duration::from_secs(10);

/// Runs the schedule. Returns whether the old leader still considered itself the leader when it
/// resumed.
pub async fn play(seed: u64) -> Result<bool, String> {
    let schedule = async |sim: &Arc<Sim>| {
        let promotion = &sim.offers[1].id;
        let leader = Leader::of(sim, promotion).await?;

        leader.process.life.pause();
        let begun = Instant::now();
        let successor = loop {
            match active_leader(sim, promotion, Some(leader.id)) {
                Some((id, _)) => break id,
                None if begun.elapsed() >= ELECTED_WITHIN => return Err("no successor".to_owned()),
                None => sleep(Duration::from_millis(5)).await,
            }
        };

        let mut left = leader.followers(sim);
        left.retain(|(id, _)| *id != successor);
        for (id, dc) in NEWCOMERS {
            sim.add_machine(id, dc);
            join(sim, successor, (id, dc)).await?;
        }
        for (id, _) in &left {
            leave(sim, *id).await?;
        }
        leave(sim, leader.id).await?;

        leader.process.life.resume();
        let (mut checker, mut led) = (InvariantChecker::default(), false);
        let begun = Instant::now();
        while begun.elapsed() < WATCHED_FOR {
            checker.check(sim);
            if sim.trace.violation().is_some() {
                return Ok(led);
            }
            led |= leader.status().leads;
            sleep(Duration::from_millis(1)).await;
        }

        let (_, last) =
            active_leader(sim, promotion, Some(leader.id)).ok_or("no leader accepts writes")?;
        grab(&last, promotion, "last").await?;
        Ok(led)
    };

    super::play(seed, |_| any_speed(), schedule).await
}
