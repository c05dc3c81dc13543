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
use tokio::time::sleep;

use crate::backup::{self, Saved};
use crate::buyers::{self, Book, Told, order_id};
use crate::crowd::crowd;
use crate::faults::Faults;
use crate::hours;
use crate::judge::{Judge, Part, judge_offers, judge_orders, parts};
use crate::partners;
use crate::story::{Stage, grow, settle};

/// The new cluster's first machine, and those that join it. Their ids are unused.
const FIRST: (u64, &str) = (1_001, "a");
const OTHERS: [(u64, &str); 3] = [(1_002, "a"), (1_003, "b"), (1_004, "b")];

/// How long faults are injected while the new cluster grows.
const FAULTS_LAST: Duration = Duration::from_secs(5);

/// The ids of the buyers during that time. They are unused too.
const BUYERS: Range<usize> = 1_000..1_003;

/// A backup file and its decoded contents.
pub struct Kept {
    pub file: Vec<u8>,
    pub saved: Saved,
}

/// Restores the last backup, if there is one, and sells on one node and then on four.
pub async fn judge(stage: &Arc<Stage>) -> Result<(), String> {
    let Some(kept) = stage.take_last_backup() else {
        return Ok(());
    };
    let Kept { file, saved } = kept;
    let book = stage.book();
    stage.trace.note("the last backup is restored");
    let path = stage.path_of("backup");
    std::fs::write(&path, file).map_err(|error| error.to_string())?;
    stage.restore(FIRST, &path).await?;
    let mut judge = Judge::default();
    settle(stage, &mut judge).await?;
    judge_restored(stage, &saved, &book).await?;
    stage.stock().begin_anew(|order| {
        let mut known = saved
            .shards
            .iter()
            .filter_map(|shard| shard.order(&order_id(order)));
        known.any(|order| order.state.live())
    });
    sell(stage, &mut judge, "r", &book).await?;
    grow_amid_faults(stage, &mut judge).await?;
    judge_restored(stage, &saved, &book).await?;
    sell(stage, &mut judge, "g", &book).await
}

/// Adds three machines during faults and load.
async fn grow_amid_faults(stage: &Arc<Stage>, judge: &mut Judge) -> Result<(), String> {
    stage.set_quiet(false);
    let buyers: Vec<_> = BUYERS
        .map(|number| tokio::spawn(buyers::run(stage.clone(), number)))
        .collect();
    let growing = stage.clone();
    let growing = tokio::spawn(async move { grow(&growing, FIRST.0, OTHERS).await });
    let mut faults = Faults::amid_growth([FIRST].into_iter().chain(OTHERS));
    faults.rage(stage, judge, FAULTS_LAST).await;
    stage.set_quiet(true);
    faults.heal(stage).await;
    let panicked = |error| format!("a buyer panicked: {error}");
    for buyer in buyers {
        buyer.await.map_err(panicked)?;
    }
    let grown = growing.await;
    grown.map_err(|error| format!("an operator panicked: {error}"))??;
    faults.all_end().await?;
    settle(stage, judge).await
}

/// Checks the restored cluster against the backup.
async fn judge_restored(stage: &Arc<Stage>, saved: &Saved, book: &Book) -> Result<(), String> {
    let mut restored = backup::of_settled(stage).await?.shards;
    if hours::judge(stage, &restored).is_err() {
        // The cluster may have only just started, and not closed the ended promotions yet.
        sleep(Duration::from_millis(hours::CLOSED_WITHIN_MS)).await;
        restored = backup::of_settled(stage).await?.shards;
    }
    judge_offers(stage, &restored, "in the restored cluster");
    hours::judge(stage, &restored)?;
    partners::note_all(stage, &restored);
    for (order, told) in book {
        if let Err(why) = judge_order(stage, &saved.shards, &restored, order, told) {
            return Err(format!("order {order} in the restored cluster {why}"));
        }
    }
    Ok(())
}

/// Checks that an order has the same state as in the backup, unless it has expired. An order that
/// was undecided must not exist.
fn judge_order(
    stage: &Stage,
    saved: &[Shard],
    restored: &[Shard],
    order: &str,
    told: &Told,
) -> Result<(), String> {
    let was = parts(stage, saved, order, told)?;
    let is = parts(stage, restored, order, told)?;
    let becomes = |part: &Part| match part {
        Part::Tentative => Part::Nothing,
        part => *part,
    };
    // The first item's shard is the primary, and the others follow it. If it has purged the order,
    // they have all followed already.
    let mut known = was.iter().filter(|part| **part != Part::Forgotten);
    let wanted = known.next().map_or(Part::Nothing, becomes);
    let expired = told.expires && wanted == Part::Held;
    let follows = |part: &Part| {
        *part == wanted
            || *part == Part::Forgotten
            || expired && *part == Part::Returned
            // With short retention, the expired order may also have been purged.
            || expired && *part == Part::Nothing && stage.retention.is_short()
            // A cancel before its grab leaves a tombstone on the shard that handled it, and nothing
            // on the others.
            || wanted == Part::Nothing && *part == Part::Returned
            || wanted == Part::Returned && *part == Part::Nothing
    };
    if is.iter().all(follows) {
        Ok(())
    } else {
        Err(format!("was {was:?} and is {is:?}"))
    }
}

/// Sends a burst of orders to every offer. Checks that something is granted, that nothing is
/// oversold, and that all orders not in `before` match their responses.
async fn sell(
    stage: &Arc<Stage>,
    judge: &mut Judge,
    crowds: &str,
    before: &Book,
) -> Result<(), String> {
    let granted = stage.trace.granted();
    for offer in 0..stage.offers.len() {
        crowd(stage.clone(), offer, format!("{crowds}-{offer}")).await;
    }
    if stage.trace.granted() == granted {
        return Err("the restored cluster grants nothing".to_owned());
    }
    settle(stage, judge).await?;
    let shards = backup::of_settled(stage).await?.shards;
    judge_offers(stage, &shards, "after a restore");
    let mut since = stage.book();
    since.retain(|order, _| !before.contains_key(order));
    judge_orders(stage, &shards, since.into_keys());
    Ok(())
}
