//! The leader crashes during a draw that has more winners than one log entry can serve. Its
//! successor must continue that draw. If the draw was lost with the leader, the successor performs
//! it.

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::PromotionId;
use qiang_engine::routing::shard_of;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::{sleep, timeout};

use super::{Leader, SOLD_WITHIN};
use crate::checks::draws::check_entries;
use crate::checks::invariants::InvariantChecker;
use crate::environment::machine::any_speed;
use crate::scenario::settle;
use crate::sim::Sim;
use crate::workloads::draws::{DrawSale, move_command};
use crate::workloads::{backups, feed_reader};

/// The winners need two log entries.
const ENTRIES: usize = 1_200;
const WINNERS: u64 = 1_100;

/// Longer than the run, so that no winner expires.
const PAYMENT_TIMEOUT_MS: u64 = 3_600_000;

/// The timeout of the whole schedule, whose clients retry until they get a definite result.
const ENDS_WITHIN: Duration = Duration::from_mins(5);

/// The maximum time from the draw's log entry to the crash. It is about one commit.
const CRASH_WITHIN_MS: u64 = 8;

/// Runs the schedule. Returns whether both leaders served winners.
pub async fn play(seed: u64) -> Result<bool, String> {
    let schedule = async |sim: &Arc<Sim>| {
        let endless = |_| format!("the draw has not ended after {ENDS_WITHIN:?}");
        let played = timeout(ENDS_WITHIN, crash_during_draw(sim)).await;
        played.map_err(endless)?
    };
    super::play(seed, |_| any_speed(), schedule).await
}

async fn crash_during_draw(sim: &Arc<Sim>) -> Result<bool, String> {
    let id = PromotionId::new("large draw").expect("an id");
    let sale = DrawSale { sim: sim.clone(), id: id.clone() };
    sale.create(WINNERS, ENTRIES, PAYMENT_TIMEOUT_MS).await;
    sale.enter(0..ENTRIES).await;

    let leader = Leader::of(sim, &sim.offers[1].id).await?;
    draw_on(&leader, &id).await;
    sleep(Duration::from_millis(Random.random_range(0..CRASH_WITHIN_MS))).await;
    let crashed_at = sim.clocks().now();
    sim.crash(leader.id);

    sale.move_draw().await;
    sim.start(leader.id, false).await;
    sleep(SOLD_WITHIN).await;

    // This also compares the digests of all replicas.
    settle(sim, &mut InvariantChecker::default()).await?;
    sim.set_stopping(true);
    feed_reader::follow(sim.clone()).await;
    let shards = backups::of_settled(sim).await?.shards;
    check_entries(&shards, &sim.draw_entries())?;

    let orders = shards[usize::from(shard_of(&id).0)].orders();
    let winners =
        orders.filter(|order| order.state.holds_units() && order.items[0].promotion_id == id);
    let (before, after): (Vec<_>, Vec<_>) =
        winners.partition(|winner| winner.granted_at <= crashed_at);
    let (before, after) = (before.len(), after.len());
    if (before + after) as u64 != WINNERS {
        return Err(format!(
            "{before} entries won before the crash and {after} after it, for {WINNERS} units"
        ));
    }
    Ok(before > 0 && after > 0)
}

/// Moves the draw to the present, and waits until the leader has appended that log entry.
async fn draw_on(leader: &Leader<'_>, id: &PromotionId) {
    let last_index = leader.status().last_index;
    let (service, id) = (leader.process.service.clone(), id.clone());
    let moving = leader.process.life.spawn(async move {
        let command = move_command(&id, service.now());
        service.promotion(&id, command).await
    });
    while leader.status().last_index == last_index && !moving.is_finished() {
        sleep(Duration::from_millis(1)).await;
    }
}
