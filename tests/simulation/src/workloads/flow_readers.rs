//! A workload that follows the flows as a downstream service would. Each shard has one reader. It
//! repeatedly asks a random node for the page after its last cursor, until no flows are left. With
//! short retention, a reader may fall behind and continue from the oldest retained flow.
//!
//! Invariant: each reader gets a contiguous range of its shard's flows. The range starts at the
//! first flow, unless the reader fell behind.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::ShardId;
use qiang_raft::runtime::Random;
use qiang_raft::{Flow, FlowError, FlowQuery, ScanLimit};
use rand::RngExt;
use tokio::time::sleep;

use crate::sim::Sim;
use crate::workloads::buyers::call_any_node;
use crate::workloads::erasures::restore_buyer;

/// The maximum pause between two pages, and the maximum long-poll time.
const PAGES_EVERY_MS: u64 = 400;
const WAITS_MS: u64 = 200;

/// The maximum page size.
const PAGE_MAX: usize = 12;

/// A cursor that precedes all flows. It points to the first log entry, which holds the Raft group's
/// membership. Cursor 0 cannot be used, because it means "the oldest retained flow".
pub const BEGINNING: u64 = (1 << 16) - 1;

/// The flows read so far, by shard.
pub type FlowsRead = BTreeMap<u16, FlowRange>;

/// A gapless range of a shard's flows that starts after a cursor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlowRange {
    pub after: u64,
    pub flows: Vec<Flow>,
}

impl FlowRange {
    /// An empty range that starts after `cursor`.
    pub fn after(cursor: u64) -> Self {
        FlowRange { after: cursor, flows: Vec::new() }
    }

    /// The cursor to resume from.
    pub fn end(&self) -> u64 {
        self.flows.last().map_or(self.after, |flow| flow.cursor)
    }

    /// The flows after `cursor`.
    fn beyond(&self, cursor: u64) -> &[Flow] {
        let known = self.flows.partition_point(|flow| flow.cursor <= cursor);
        &self.flows[known..]
    }
}

/// Reads one shard until the workloads stop and no flow is left.
pub async fn follow(sim: Arc<Sim>, shard: u16) {
    let mut history: Option<String> = None;
    loop {
        let is_stopping = sim.is_stopping();
        sleep(Duration::from_millis(Random.random_range(1..PAGES_EVERY_MS))).await;

        let after = sim.flows_read().get(&shard).map_or(BEGINNING, FlowRange::end);
        let query = FlowQuery {
            shard: ShardId(shard),
            after,
            limit: Random.random_range(1..=PAGE_MAX),
            wait: Duration::from_millis(Random.random_range(0..WAITS_MS)),
            promotion_id: None,
            order_id: None,
        };
        let known = history.clone();
        let page = call_any_node(&sim, move |service| async move {
            let page = service.flows(known.as_deref(), query, ScanLimit::Continue);
            page.await.map(|page| (page.history, page.flows))
        })
        .await;

        match page {
            Some(Ok((_, page))) if page.is_empty() && is_stopping => return,
            Some(Ok((present, page))) => {
                history = Some(present);
                let mut read = sim.flows_read();
                let run = read.entry(shard).or_insert(FlowRange::after(after));
                run.flows.extend(page.into_iter().map(restore_buyer));
            }
            Some(Err(FlowError::Forgotten { oldest })) if sim.may_lack_flows() => {
                let trace = &sim.trace;
                trace.note(format_args!("the reader of shard {shard} fell behind retention"));
                sim.flows_read().insert(shard, FlowRange::after(oldest));
            }
            // No simulated recovery loses committed entries, so cursors must stay valid.
            Some(Err(error @ (FlowError::Forgotten { .. } | FlowError::OtherHistory { .. }))) => {
                let trace = &sim.trace;
                return trace.violate(format_args!("the reader of shard {shard}: {error}"));
            }
            // Retry, probably on another node.
            Some(Err(_)) | None => {}
        }
    }
}

/// Checks a reader's flows against the shard's retained flows. If these two ranges together contain
/// every flow of the shard, returns the complete list.
pub fn check(read: &FlowsRead, shard: u16, kept: &FlowRange) -> Result<Option<Vec<Flow>>, String> {
    let nothing = FlowRange::after(BEGINNING);
    let read = read.get(&shard).unwrap_or(&nothing);
    let (ours, theirs) = (read.beyond(kept.after), kept.beyond(read.after));
    if !theirs.starts_with(ours) {
        let differs = ours.iter().zip(theirs).find(|(read, is)| read != is);
        return Err(format!(
            "shard {shard}: a reader read {} flows after {}, where {} after {} are kept; the first that differs is {differs:?}",
            read.flows.len(),
            read.after,
            kept.flows.len(),
            kept.after
        ));
    }
    if kept.after == BEGINNING {
        return Ok(Some(kept.flows.clone()));
    }
    let reaches = read.after == BEGINNING && read.end() >= kept.after;
    let whole = || [&read.flows[..], kept.beyond(read.end())].concat();
    Ok(reaches.then(whole))
}
