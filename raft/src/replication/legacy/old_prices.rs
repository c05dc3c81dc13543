//! Restores the prices of orders from data format 5, whose snapshots stored none.
//!
//! Replaying the log gives every order its price, but loading such a snapshot does not. Without
//! this step, nodes would disagree on an order's price, depending on when they took their
//! snapshots. Later versions copied the unpriced orders into their own snapshots. So the step runs
//! at every start, until the revenue of those orders has been counted.
//!
//! Invariant: a snapshot is replaced atomically, and only by one with the same digests.

use std::io;

use qiang_engine::executor::SingleThread;
use qiang_engine::promotion::Promotion;
use qiang_engine::{Replica, Shard, protocol};
use qiang_storage::{FIRST_START_FORMAT, GroupId, Store};

use crate::replication::snapshot::{self, ReplayState, replay_start};

/// Rebuilds each snapshot that lacks prices from the log, provided that the log is complete. A
/// failure leaves the snapshot unchanged. Blocks on the disk.
pub fn restore(store: &Store) {
    let identity = store.identity();
    if store.format() >= u64::from(protocol::EXACT_MONEY) || identity.old_logs.is_some() {
        return;
    }

    for group in (0..identity.logs).map(GroupId) {
        if let Err(error) = restore_in(store, group) {
            tracing::warn!(%error, "cannot restore the prices of older orders from the log; they may stay without prices");
        }
    }
}

fn restore_in(store: &Store, group: GroupId) -> io::Result<()> {
    let snapshots = store.snapshots(group);
    let Some(mut reader) = snapshots.newest().map_err(io::Error::other)? else {
        return Ok(());
    };

    let log = store.log(group).map_err(io::Error::other)?;
    let index = reader.index();
    let is_whole = log.runs().first().is_some_and(|run| run.end > index);
    let (true, Ok(from)) = (is_whole, replay_start(&log, None)) else {
        return Ok(());
    };

    // From format 8 on, an unpriced order is usually correct: its promotion had no price when the
    // order was granted.
    let is_converted_now = store.format() <= FIRST_START_FORMAT;
    let expects_price = |promotion: &Promotion| {
        promotion.created_terms.price.is_some() || is_converted_now && promotion.is_priced()
    };
    let saved_replica = snapshot::load(&mut reader, &SingleThread)?;
    if !saved_replica.shards().any(|shard| shard.lacks_prices(expects_price)) {
        return Ok(());
    }

    let expected_digests = digests(&saved_replica);
    drop(saved_replica);

    tracing::info!(index, "replaying the log to restore the prices of older orders");
    let mut state = ReplayState::new(expected_digests.len());
    snapshot::replay(&mut state, &log, from, index, &SingleThread)?;
    if digests(&state.replica) != expected_digests {
        return Err(io::Error::other("the log and the snapshot differ"));
    }

    let mut writer = snapshots.create(index, reader.meta()).map_err(io::Error::other)?;
    state.replica.save(&mut writer, &SingleThread)?;
    writer.finish().map(drop).map_err(io::Error::other)
}

fn digests(replica: &Replica) -> Vec<u64> {
    replica.shards().map(Shard::digest).collect()
}
