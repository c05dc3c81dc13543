//! Arrival patterns: bursts of concurrent orders for one promotion, and a steady stream of buyers.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::buyers::{cancel, confirm, grab_all};
use crate::story::Stage;

/// The number of orders in a burst. One in `BATCH_ONE_IN` bursts is sent as a single batch.
const CROWD: u64 = 6;
const BATCH_ONE_IN: u32 = 3;

/// The time windows within which a burst's grabs and follow-ups are sent. They range from the
/// duration of one commit to much longer.
const CROWD_WITHIN_MS: [u64; 3] = [3, 10, 40];

/// What a buyer does without waiting for the grab's response.
#[derive(Clone, Copy)]
enum Haste {
    Waits,
    TakesBack,
    Pays,
}

/// Confirms are the most common, because a confirm depends on the grab before it.
const HASTES: [Haste; 5] = [
    Haste::Waits,
    Haste::TakesBack,
    Haste::Pays,
    Haste::Pays,
    Haste::Pays,
];

/// Sends a burst of orders for the offer with this index, singly or as one batch. Most are
/// confirmed or cancelled before the grab returns. That makes log entries depend on earlier entries
/// that are still uncommitted.
pub async fn crowd(stage: Arc<Stage>, offer: usize, name: String) -> Vec<String> {
    let offer = &stage.offers[offer];
    let within_ms = CROWD_WITHIN_MS[Random.random_range(0..CROWD_WITHIN_MS.len())];
    let orders: Vec<String> = (0..CROWD)
        .map(|member| format!("{name}-{member}"))
        .collect();
    for order in &orders {
        stage.write(order, |told| {
            told.items.push((offer.id.clone(), 1));
            told.expires |= offer.expires;
        });
    }
    let together = Random.random_range(0..BATCH_ONE_IN) == 0;
    let place = |orders: &[String]| {
        let (stage, orders) = (stage.clone(), orders.to_vec());
        let haste = |_| HASTES[Random.random_range(0..HASTES.len())];
        let hastes: Vec<Haste> = orders.iter().map(haste).collect();
        tokio::spawn(async move {
            sleep(Duration::from_millis(Random.random_range(0..within_ms))).await;
            let members = orders.iter().zip(hastes);
            let hurry = members.map(|member| hurry(&stage, member, within_ms));
            tokio::join!(grab_all(&stage, &orders), join_all(hurry));
        })
    };
    let placed: Vec<_> = if together {
        vec![place(&orders)]
    } else {
        orders.chunks(1).map(place).collect()
    };
    for placed in placed {
        placed.await.expect("a grab does not panic");
    }
    orders
}

/// Sends a buyer's follow-up while its grab is in flight.
async fn hurry(stage: &Arc<Stage>, (order, haste): (&String, Haste), within_ms: u64) {
    sleep(Duration::from_millis(Random.random_range(0..within_ms))).await;
    match haste {
        Haste::Waits => {}
        Haste::TakesBack => cancel(stage, order).await,
        Haste::Pays => confirm(stage, order).await,
    }
}

/// Spawns `visit(n)` at random intervals of up to `every_ms`, until `is_over` returns true. Visits
/// may overlap.
pub async fn come_one_by_one<V: Future<Output = ()> + Send + 'static>(
    every_ms: u64,
    is_over: impl Fn() -> bool,
    visit: impl Fn(usize) -> V,
) {
    let mut people = JoinSet::new();
    while !is_over() {
        sleep(Duration::from_millis(Random.random_range(1..every_ms))).await;
        people.spawn(visit(people.len()));
    }
    // Propagate any panic of a visit.
    people.join_all().await;
}
