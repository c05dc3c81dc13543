//! A workload that follows the change feed through random nodes, and gives each log entry to the
//! fairness checks.

use std::sync::Arc;
use std::time::Duration;

use qiang_raft::runtime::Random;
use qiang_raft::{FeedEntry, FlowError};
use rand::RngExt;
use tokio::time::sleep;

use crate::checks::fairness::FairnessChecker;
use crate::sim::Sim;
use crate::workloads::buyers::call_any_node;
use crate::workloads::flow_readers::BEGINNING;

/// The maximum pause between two reads.
const READ_EVERY_MS: u64 = 400;

/// Reads the feed until the workloads stop and a node has no further entry.
pub async fn follow(sim: Arc<Sim>) {
    let (mut after, mut checker) = (BEGINNING, FairnessChecker::default());
    loop {
        let is_stopping = sim.is_stopping();
        sleep(Duration::from_millis(Random.random_range(1..READ_EVERY_MS))).await;
        let chunk = call_any_node(&sim, move |service| async move {
            service.node().feed_chunk(after).await
        });
        match chunk.await {
            Some(Ok(chunk)) if chunk.entries.is_empty() && is_stopping => return,
            Some(Ok(chunk)) => {
                after = chunk.next;
                for entry in &chunk.entries {
                    if let Err(why) = check(entry, &mut checker) {
                        let cursor = entry.end();
                        return sim
                            .trace
                            .violate(format_args!("before cursor {cursor}: {why}"));
                    }
                }
            }
            Some(Err(FlowError::Forgotten { oldest })) if sim.may_lack_flows() => {
                sim.trace
                    .note("the reader of the change feed fell behind retention");
                // The checks resume with the next sale.
                (after, checker) = (oldest, FairnessChecker::default());
            }
            Some(Err(error @ FlowError::Forgotten { .. })) => {
                return sim
                    .trace
                    .violate(format_args!("the reader of the change feed: {error}"));
            }
            // Retry, probably on another node.
            Some(Err(_)) | None => {}
        }
    }
}

fn check(entry: &FeedEntry, checker: &mut FairnessChecker) -> Result<(), String> {
    let events = entry.events().map_err(|error| error.to_string())?;
    checker.check_entry(&events.map(|(_, (event, _))| event).collect::<Vec<_>>())
}
