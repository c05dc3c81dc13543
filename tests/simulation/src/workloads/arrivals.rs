//! Arrival patterns: bursts of concurrent orders for one promotion, and a steady stream of buyers.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::sim::Sim;
use crate::workloads::buyers::{cancel, confirm, grab_all};

/// The number of orders in a burst. One in `BATCH_ONE_IN` bursts is sent as a single batch.
const BURST_ORDERS: u64 = 6;
const BATCH_ONE_IN: u32 = 3;

/// The possible durations of a burst, including its confirms and cancels. The shortest is about the
/// duration of one commit.
const BURST_WITHIN_MS: [u64; 3] = [3, 10, 40];

/// What a buyer does without waiting for the grab's response.
#[derive(Clone, Copy)]
enum FollowUp {
    Waits,
    Cancels,
    Pays,
}

/// Confirms are the most common, because a confirm depends on the grab before it.
const FOLLOW_UPS: [FollowUp; 5] =
    [FollowUp::Waits, FollowUp::Cancels, FollowUp::Pays, FollowUp::Pays, FollowUp::Pays];

/// Sends a burst of orders for the permanent promotion with index `offer`, singly or as one batch.
/// Most orders are confirmed or cancelled before their grab returns. That makes log entries depend
/// on earlier entries that are still uncommitted.
pub async fn burst(sim: Arc<Sim>, offer: usize, name: String) -> Vec<String> {
    let offer = &sim.offers[offer];
    let within_ms = BURST_WITHIN_MS[Random.random_range(0..BURST_WITHIN_MS.len())];
    let orders: Vec<String> = (0..BURST_ORDERS).map(|member| format!("{name}-{member}")).collect();
    for order in &orders {
        sim.update_observed(order, |observed| {
            observed.items.push((offer.id.clone(), 1));
            observed.expires |= offer.expires;
        });
    }

    let together = Random.random_range(0..BATCH_ONE_IN) == 0;
    let place = |orders: &[String]| {
        let (sim, orders) = (sim.clone(), orders.to_vec());
        let follow_up = |_| FOLLOW_UPS[Random.random_range(0..FOLLOW_UPS.len())];
        let follow_ups: Vec<FollowUp> = orders.iter().map(follow_up).collect();
        tokio::spawn(async move {
            sleep(Duration::from_millis(Random.random_range(0..within_ms))).await;
            let members = orders.iter().zip(follow_ups);
            let send_follow_up = members.map(|member| send_follow_up(&sim, member, within_ms));
            tokio::join!(grab_all(&sim, &orders), join_all(send_follow_up));
        })
    };

    let placed: Vec<_> =
        if together { vec![place(&orders)] } else { orders.chunks(1).map(place).collect() };
    for placed in placed {
        placed.await.expect("a grab does not panic");
    }
    orders
}

/// Sends a buyer's next request, such as a confirm or a cancel, while its grab is still in flight.
async fn send_follow_up(sim: &Arc<Sim>, (order, follow_up): (&String, FollowUp), within_ms: u64) {
    sleep(Duration::from_millis(Random.random_range(0..within_ms))).await;
    match follow_up {
        FollowUp::Waits => {}
        FollowUp::Cancels => cancel(sim, order).await,
        FollowUp::Pays => confirm(sim, order).await,
    }
}

/// Spawns `visit(n)` at random intervals of up to `every_ms`, until `is_over` returns true. Visits
/// may overlap.
pub async fn spawn_visits<V: Future<Output = ()> + Send + 'static>(
    every_ms: u64,
    is_over: impl Fn() -> bool,
    visit: impl Fn(usize) -> V,
) {
    let mut visits = JoinSet::new();
    while !is_over() {
        sleep(Duration::from_millis(Random.random_range(1..every_ms))).await;
        visits.spawn(visit(visits.len()));
    }
    // Propagate any panic of a visit.
    visits.join_all().await;
}
