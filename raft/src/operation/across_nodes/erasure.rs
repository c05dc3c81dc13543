//! Makes an erasure take effect for the readers of flows and changes on every node.
//!
//! Invariant: after a restart, a node serves no log entries until it has replayed all erasures that
//! it knew to be committed.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchSender;
use qiang_engine::erasure::PinHash;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::feed::ChangeFeed;
use crate::operation::status::survey::fetch_report;
use crate::replication::flows::error::FlowError;
use crate::replication::group::groups::Groups;

/// How long a read waits for the replay at start-up before it fails.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long an erasure waits for other nodes. A healthy node needs at most a heartbeat.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);

/// How often another node's progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until this node has applied the entries that were committed when its group started.
pub(crate) async fn wait_for_replay(groups: &Groups) -> Result<(), FlowError> {
    let shards = &groups.shards;
    let is_done = || *shards.applied.borrow() >= shards.replay_end.load(Ordering::Acquire);
    if !is_done() {
        let mut applied = shards.applied.subscribe();
        let wait = async { while !is_done() && applied.next().await {} };
        let _ = timeout(REPLAY_TIMEOUT, wait).await;
    }

    if is_done() { Ok(()) } else { Err(FlowError::Unavailable) }
}

impl ChangeFeed {
    /// Waits until this node redacts the account `hash` in all entries up to the index `through`.
    /// Then waits briefly for the other reachable nodes. Returns false if this node has not applied
    /// the erasure by the deadline.
    pub async fn wait_for_erasure(&self, hash: PinHash, through: u64, deadline: Instant) -> bool {
        let shards = &self.groups.shards;
        let mut applied = shards.applied.subscribe();
        let is_done = || shards.erased_pins().through(hash) >= Some(through);
        let wait = async { while !is_done() && applied.next().await {} };
        let _ = timeout_at(deadline, wait).await;
        if !is_done() {
            return false;
        }

        // The list of erased accounts is published before the applied index, so that index may not
        // include the erasure yet. The erasure's own index is at least `through + 1`.
        let index = (through + 1).max(*shards.applied.borrow());
        let wait_for_node = |node| self.wait_for_node(node, index);
        let waits = join_all(self.groups.other_nodes().into_iter().map(wait_for_node));
        let _ = timeout_at(deadline.min(Instant::now() + PROPAGATION_TIMEOUT), waits).await;
        true
    }

    /// Waits until another node has applied the entry at `index`, or does not respond.
    async fn wait_for_node(&self, node: u64, index: u64) {
        while let Some(report) = fetch_report(&self.groups.peers, node).await
            && let Some(shard) = report.groups.first()
            && shard.applied_index < index
        {
            sleep(POLL_INTERVAL).await;
        }
    }
}
