//! A workload that follows the change feed through random nodes, and gives each log entry to the
//! checks of fairness and of draws.

use std::sync::Arc;
use std::time::Duration;

use qiang_raft::runtime::Random;
use qiang_raft::{FeedEntry, FlowError};
use rand::RngExt;
use tokio::time::sleep;

use crate::checks::draws::DrawChecker;
use crate::checks::fairness::FairnessChecker;
use crate::sim::Sim;
use crate::trace::DrawCounts;
use crate::workloads::buyers::call_any_node;
use crate::workloads::flow_readers::BEGINNING;

/// The maximum pause between two reads.
const READ_EVERY_MS: u64 = 400;

/// Reads the feed until the workloads stop and a node has no further entry.
pub async fn follow(sim: Arc<Sim>) {
    let (mut after, mut checker) = (BEGINNING, Checkers::default());
    let mut draws = DrawCounts::default();

    loop {
        let is_stopping = sim.is_stopping();
        sleep(Duration::from_millis(Random.random_range(1..READ_EVERY_MS))).await;
        let chunk =
            call_any_node(
                &sim,
                move |service| async move { service.node().feed().chunk(after).await },
            );

        match chunk.await {
            Some(Ok(chunk)) if chunk.entries.is_empty() && is_stopping => return,
            Some(Ok(chunk)) => {
                after = chunk.next;
                for entry in &chunk.entries {
                    if let Err(why) = checker.check(entry, &mut draws) {
                        let cursor = entry.end();
                        return sim.trace.violate(format_args!("before cursor {cursor}: {why}"));
                    }
                }
                if !sim.is_stopping() {
                    sim.trace.set_draws(draws);
                }
            }
            Some(Err(FlowError::Forgotten { oldest })) if sim.may_lack_flows() => {
                sim.trace.note("the reader of the change feed fell behind retention");
                // The checks resume with the next sale.
                (after, checker) = (oldest, Checkers::default());
            }
            Some(Err(error @ FlowError::Forgotten { .. })) => {
                return sim.trace.violate(format_args!("the reader of the change feed: {error}"));
            }
            // Retry, probably on another node.
            Some(Err(_)) | None => {}
        }
    }
}

#[derive(Default)]
struct Checkers {
    fairness: FairnessChecker,
    draws: DrawChecker,
}

impl Checkers {
    fn check(&mut self, entry: &FeedEntry, draws: &mut DrawCounts) -> Result<(), String> {
        let events = entry.events().map_err(|error| error.to_string())?;
        let events: Vec<_> = events.map(|(_, (event, _))| event).collect();
        self.fairness.check_entry(&events)?;
        self.draws.check_entry(&events, draws)
    }
}
