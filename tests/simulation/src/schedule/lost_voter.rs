//! A voter is lost and no operator reacts. After a while, a learner in its data centre is promoted
//! in its place, so that the cluster survives another loss.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Leader, grab};
use crate::checks::invariants::InvariantChecker;
use crate::environment::machine::any_speed;
use crate::scenario::{join, settle};
use crate::sim::Sim;

/// The voter that is lost first, and one in the other data centre that is lost later.
const LOST: [u64; 2] = [2, 4];

/// The learner.
const FOLLOWER: (u64, &str) = (10, "a");

/// The earliest and the latest time for the promotion of the learner, allowing for clock speeds.
const REPLACED_WITHIN: [Duration; 2] = [Duration::from_mins(8), Duration::from_mins(12)];

/// Runs the schedule.
pub async fn play(seed: u64) -> Result<(), String> {
    let schedule = async |sim: &Arc<Sim>| {
        sim.add_machine(FOLLOWER.0, FOLLOWER.1);
        join(sim, 1, FOLLOWER).await?;
        settle(sim, &mut InvariantChecker::default()).await?;

        sim.crash(LOST[0]);
        let lost_at = Instant::now();
        let votes = || {
            let cluster = sim.newest_cluster();
            cluster.is_some_and(|cluster| cluster.voters().contains(&FOLLOWER.0))
        };
        while !votes() {
            if lost_at.elapsed() > REPLACED_WITHIN[1] {
                return Err("no learner replaced the lost voter".to_owned());
            }
            sleep(Duration::from_secs(1)).await;
        }
        if lost_at.elapsed() < REPLACED_WITHIN[0] {
            return Err("the lost voter was replaced too early".to_owned());
        }

        settle(sim, &mut InvariantChecker::default()).await?;
        sim.crash(LOST[1]);
        let promotion = &sim.offers[1].id;
        let leader = Leader::of(sim, promotion).await?;
        grab(&leader.process, promotion, "later").await.map(drop)
    };

    super::play(seed, |_| any_speed(), schedule).await
}
