//! A leader falls silent without closing its connections, just as a follower forwards a grab to it.
//! The follower must retry the grab when it sees the new leader. Its connection to the old one
//! would time out only seconds later.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Leader, SOLD_WITHIN, active_leader, grab};
use crate::environment::machine::any_speed;
use crate::sim::Sim;

/// The time from the new leader's first decision until the waiting grab must be granted.
const RETRIED_WITHIN: Duration = Duration::from_millis(300);

/// Runs the schedule.
pub async fn play(seed: u64) -> Result<(), String> {
    let schedule = async |sim: &Arc<Sim>| {
        let promotion = &sim.offers[1].id;
        let leader = Leader::of(sim, promotion).await?;
        let followers = leader.followers(sim);
        let (_, follower) = &followers[0];

        // This grab opens the connection that the next one is forwarded on.
        grab(follower, promotion, "before").await?;
        for (follower, _) in &followers {
            sim.net.cut(*follower, leader.id);
            sim.net.cut(leader.id, *follower);
        }

        let granted = async {
            let granted = grab(follower, promotion, "waiting").await;
            granted.map(|_| Instant::now())
        };
        let replaced = async {
            let until = Instant::now() + SOLD_WITHIN;
            while active_leader(sim, promotion, Some(leader.id)).is_none() && Instant::now() < until
            {
                sleep(Duration::from_millis(1)).await;
            }
            Instant::now()
        };
        let (granted_at, replaced_at) = tokio::join!(biased; granted, replaced);

        let waited = granted_at?.saturating_duration_since(replaced_at);
        if waited > RETRIED_WITHIN {
            return Err(format!("a grab waited {waited:?} longer than the election"));
        }
        Ok(())
    };

    super::play(seed, |_| any_speed(), schedule).await
}
