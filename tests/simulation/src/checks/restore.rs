//! At the end of a run, restores the last backup on a new machine. The backup's orders must exist,
//! and its undecided orders must be undone. The new cluster must then sell: on one node, while
//! three more join during faults, and on four nodes.
//!
//! Invariant: the original cluster is stopped before the new one starts, so the two never sell at
//! the same time.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::Shard;
use tokio::time::{sleep, timeout};

use crate::checks::invariants::{InvariantChecker, ItemState, check_offers, check_orders, parts};
use crate::environment::machine::Process;
use crate::faults::Faults;
use crate::scenario::{grow, settle};
use crate::sim::Sim;
use crate::workloads::arrivals::burst;
use crate::workloads::backups::{self, BackupContents};
use crate::workloads::buyers::{self, Observations, ObservedOrder, order_id};
use crate::workloads::concurrent_edits;
use crate::workloads::timed_sales;

/// The new cluster's first machine, and those that join it. Their ids are unused.
const FIRST: (u64, &str) = (1_001, "a");
const OTHERS: [(u64, &str); 3] = [(1_002, "a"), (1_003, "b"), (1_004, "b")];

/// A take-over is refused until the node has a leader and knows its generation.
const TAKE_OVER_PAUSE: Duration = Duration::from_millis(100);
const TAKE_OVER_WITHIN: Duration = Duration::from_mins(1);

/// How long faults are injected while the new cluster grows.
const FAULTS_LAST: Duration = Duration::from_secs(5);

/// The ids of the buyers that run while the new cluster grows. No earlier buyer has used them.
const BUYERS: Range<usize> = 1_000..1_003;

/// A backup file and its decoded contents.
pub struct BackupFile {
    pub file: Vec<u8>,
    pub saved: BackupContents,
}

/// Restores the last backup, if there is one, and sells on one node and then on four.
pub async fn check(sim: &Arc<Sim>) -> Result<(), String> {
    let Some(backup_file) = sim.take_last_backup() else {
        return Ok(());
    };
    let BackupFile { file, saved } = backup_file;
    let observations = sim.observations();
    sim.trace.note("the last backup is restored");
    let path = sim.path_of("backup");
    std::fs::write(&path, file).map_err(|error| error.to_string())?;
    sim.restore(FIRST, &path).await?;
    let mut checker = InvariantChecker::default();
    take_over(sim).await?;
    settle(sim, &mut checker).await?;
    check_restored(sim, &saved, &observations).await?;
    sim.stock().reset(|order| {
        let mut known = saved.shards.iter().filter_map(|shard| shard.order(&order_id(order)));
        known.any(|order| order.state.holds_units())
    });
    sell(sim, &mut checker, "r", &observations).await?;
    grow_during_faults(sim, &mut checker).await?;
    check_restored(sim, &saved, &observations).await?;
    sell(sim, &mut checker, "g", &observations).await
}

/// Until this, the restored cluster expires no order and serves no waiting list.
async fn take_over(sim: &Sim) -> Result<(), String> {
    let Process { life, node, .. } = sim.process(FIRST.0).ok_or("the restored node is down")?;
    let take_over = async move {
        while node.admin().take_over().await.is_err() {
            sleep(TAKE_OVER_PAUSE).await;
        }
    };

    let done = timeout(TAKE_OVER_WITHIN, life.spawn(take_over)).await;
    done.ok().and_then(Result::ok).ok_or_else(|| "the restored node cannot take over".to_owned())
}

/// Adds three machines during faults and load.
async fn grow_during_faults(sim: &Arc<Sim>, checker: &mut InvariantChecker) -> Result<(), String> {
    sim.set_stopping(false);
    let buyers: Vec<_> =
        BUYERS.map(|number| tokio::spawn(buyers::run(sim.clone(), number))).collect();
    let growing = sim.clone();
    let growing = tokio::spawn(async move { grow(&growing, FIRST.0, OTHERS).await });
    let mut faults = Faults::during_growth([FIRST].into_iter().chain(OTHERS));
    faults.inject(sim, checker, FAULTS_LAST).await;
    sim.set_stopping(true);
    faults.heal(sim).await;
    let panicked = |error| format!("a buyer panicked: {error}");
    for buyer in buyers {
        buyer.await.map_err(panicked)?;
    }
    let grown = growing.await;
    grown.map_err(|error| format!("an operator panicked: {error}"))??;
    faults.join_tasks().await?;
    settle(sim, checker).await
}

/// Checks the restored cluster against the backup.
async fn check_restored(
    sim: &Arc<Sim>,
    saved: &BackupContents,
    observations: &Observations,
) -> Result<(), String> {
    let mut restored = backups::of_settled(sim).await?.shards;
    if timed_sales::check(sim, &restored).is_err() {
        // The cluster may have only just started, and not closed the ended promotions yet.
        sleep(Duration::from_millis(timed_sales::CLOSED_WITHIN_MS)).await;
        restored = backups::of_settled(sim).await?.shards;
    }
    check_offers(sim, &restored, "in the restored cluster");
    timed_sales::check(sim, &restored)?;
    concurrent_edits::note_all(sim, &restored);
    for (order, observed) in observations {
        if let Err(why) = check_order(sim, &saved.shards, &restored, order, observed) {
            return Err(format!("order {order} in the restored cluster {why}"));
        }
    }
    Ok(())
}

/// Checks that an order has the same state as in the backup, unless it has expired. An order that
/// was undecided must not exist.
fn check_order(
    sim: &Sim,
    saved: &[Shard],
    restored: &[Shard],
    order: &str,
    observed: &ObservedOrder,
) -> Result<(), String> {
    let was = parts(sim, saved, order, observed)?;
    let is = parts(sim, restored, order, observed)?;
    let becomes = |part: &ItemState| match part {
        ItemState::Tentative => ItemState::Nothing,
        part => *part,
    };
    // The shard of the first item decides the order's state, and the other shards copy it. That
    // shard purges the order only after all others have done this copying.
    let mut known = was.iter().filter(|part| **part != ItemState::Forgotten);
    let wanted = known.next().map_or(ItemState::Nothing, becomes);
    let expired = observed.expires && wanted == ItemState::Held;
    let follows = |part: &ItemState| {
        *part == wanted
            || *part == ItemState::Forgotten
            || expired && *part == ItemState::Returned
            // With short retention, the expired order may also have been purged.
            || expired && *part == ItemState::Nothing && sim.retention.is_short()
            // A cancel before its grab leaves a tombstone on the shard that handled it, and nothing
            // on the others.
            || wanted == ItemState::Nothing && *part == ItemState::Returned
            || wanted == ItemState::Returned && *part == ItemState::Nothing
    };
    if is.iter().all(follows) { Ok(()) } else { Err(format!("was {was:?} and is {is:?}")) }
}

/// Sends a burst of orders to every permanent promotion. Checks that some order is granted and
/// nothing is oversold. Also checks that the stored state of each new order (one not in `before`)
/// matches its responses.
async fn sell(
    sim: &Arc<Sim>,
    checker: &mut InvariantChecker,
    prefix: &str,
    before: &Observations,
) -> Result<(), String> {
    let granted = sim.trace.granted();
    for offer in 0..sim.offers.len() {
        burst(sim.clone(), offer, format!("{prefix}-{offer}")).await;
    }
    if sim.trace.granted() == granted {
        return Err("the restored cluster grants nothing".to_owned());
    }
    settle(sim, checker).await?;
    let shards = backups::of_settled(sim).await?.shards;
    check_offers(sim, &shards, "after a restore");
    let mut since = sim.observations();
    since.retain(|order, _| !before.contains_key(order));
    check_orders(sim, &shards, since.into_keys());
    Ok(())
}
