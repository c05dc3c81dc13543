//! The leader's disk fills up and stays full, either while it is idle or during a sale. The leader
//! is still reachable but cannot commit, so another node must take over.

use std::sync::Arc;
use std::time::Duration;

use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::sleep;

use super::{Leader, grab};
use crate::environment::machine::any_speed;
use crate::sim::Sim;

/// How long the leader is idle first, in runs without a sale.
const IDLE_FOR: Duration = Duration::from_secs(4);

/// Runs the schedule. Returns whether the disk filled up during a sale.
pub async fn play(seed: u64) -> Result<bool, String> {
    let schedule = async |sim: &Arc<Sim>| {
        let promotion = &sim.offers[1].id;
        let leader = Leader::of(sim, promotion).await?;
        let is_sale = Random.random_range(0..2) == 0;
        if !is_sale {
            sleep(IDLE_FOR).await;
        }

        let come = |number: u32| {
            let (process, promotion) = (leader.process.clone(), promotion.clone());
            let order = format!("amid-{number}");
            tokio::spawn(async move { grab(&process, &promotion, &order).await });
        };
        if is_sale {
            for number in 1..Random.random_range(2..5) {
                come(number);
                sleep(Duration::from_micros(Random.random_range(0..2_000))).await;
            }
        }

        sim.fill_disk(leader.id);
        // The next write makes the leader notice the full disk.
        come(0);
        leader.check_after_failover(sim, |_| {}).await?;
        Ok(is_sale)
    };

    super::play(seed, |_| any_speed(), schedule).await
}
