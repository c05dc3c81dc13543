//! An operator moves the leadership to a follower behind a slow link. The follower must not get it
//! while it lags, because sales would pause until it has caught up.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Leader, active_leader, grab, transfer_leadership};
use crate::environment::machine::any_speed;
use crate::sim::Sim;

/// More than the lag of a replica that has caught up, and less than the timeout of its status.
const DELAY: Duration = Duration::from_millis(600);

/// The grabs keep the follower behind for five seconds, which is enough for several transfers.
const GRABS: u32 = 100;
const GRAB_INTERVAL: Duration = Duration::from_millis(50);

/// This includes the backoff after the transfers that have failed.
const TRANSFERRED_WITHIN: Duration = Duration::from_secs(30);

#[test]
fn a_follower_gets_the_leadership_only_once_it_has_caught_up() {
    let schedule = async |sim: &Arc<Sim>| {
        let promotion = &sim.offers[1].id;
        let leader = Leader::of(sim, promotion).await?;
        let successor = if leader.id == 1 { 2 } else { 1 };
        let term = leader.status().term;
        sim.net.add_delay(leader.id, successor, DELAY);
        transfer_leadership(&leader.process, successor).await?;
        for number in 0..GRABS {
            grab(&leader.process, promotion, &format!("o-{number}")).await?;
            if leader.status().term != term {
                return Err(format!("the term has changed while node {successor} lags"));
            }
            sleep(GRAB_INTERVAL).await;
        }

        sim.net.add_delay(leader.id, successor, Duration::ZERO);
        let until = Instant::now() + TRANSFERRED_WITHIN;
        while active_leader(sim, promotion, None).is_none_or(|(id, _)| id != successor) {
            if Instant::now() >= until {
                return Err(format!("node {successor} has not become the leader"));
            }
            sleep(GRAB_INTERVAL).await;
        }
        Ok(())
    };
    let played = crate::simulated(1, super::play(1, |_| any_speed(), schedule));
    played.unwrap_or_else(|why| panic!("{why}"));
}
