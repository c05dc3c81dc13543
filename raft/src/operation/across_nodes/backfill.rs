//! Backfill of older flows. A replica that starts from a snapshot has the state, but not the log
//! entries that led to it. This module fetches those entries from other nodes. As a result,
//! replacing nodes loses no flows. Only retention deletes them.
//!
//! Invariant: a node leaves a group only after the remaining replicas have its flows on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use qiang_engine::codec;
use qiang_storage::{GroupId, GroupLog};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::member::Duty;
use crate::base::peer::TrafficClass;
use crate::base::peer::rpc::{self, MessageKind};
use crate::base::runtime::{blocking, capacity};
use crate::operation::messages::ShardRequest;
use crate::replication::group::groups::Groups;
use crate::replication::legacy::old_logs::{flow_groups, gaps_of};
use crate::replication::log::group_id::{META_GROUP, SALES_GROUP, name};

/// How often a node checks its logs for gaps.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Delay before retrying a gap that no node could fill. If all other nodes have already deleted
/// those flows, the gap remains until they are past retention on this node too.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Bytes of entries per request. The page is small so that it does not delay other syncs.
const PAGE_BYTES: usize = 256 << 10;

/// Timeout of a request for entries, which the other node reads from its disk.
const ENTRIES_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of a request for another node's [`LogRanges`].
const LOG_RANGES_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a leaving node may be unreachable before its flows are considered lost.
const LOST_AFTER: Duration = Duration::from_secs(5);

/// Consecutive committed entries, in their stored encoding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryPage {
    pub first_index: u64,
    /// The entries. Never empty.
    pub values: Vec<Bytes>,
}

/// The index ranges that are present in a group's log, and the ranges that are missing because a
/// snapshot replaced them. Ranges are ascending, with exclusive ends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRanges {
    /// Entries that this node has.
    pub runs: Vec<Range<u64>>,
    /// Entries that are missing and are not known to be past retention.
    pub gaps: Vec<Range<u64>>,
}

/// The task that fills the gaps in this node's logs.
pub struct Backfill {
    pub groups: Arc<Groups>,
}

impl Backfill {
    /// Runs until the task is dropped.
    pub async fn run(self) {
        // For each group: the gaps that no node could fill, and the time of that attempt.
        let mut missing: BTreeMap<GroupId, (Vec<Range<u64>>, Instant)> = BTreeMap::new();

        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            // A node that has not been added to the cluster does not need flows yet.
            if !self.groups.shards.is_alive() {
                continue;
            }

            for group in flow_groups(&self.groups.store) {
                let Ok(log) = self.groups.store.log(group) else {
                    continue;
                };

                let gaps = gaps_of(&self.groups.store, &log);
                let was_just_tried = |(tried_gaps, at): &(Vec<Range<u64>>, Instant)| {
                    *tried_gaps == gaps && at.elapsed() < RETRY_INTERVAL
                };
                if gaps.is_empty() || missing.get(&group).is_some_and(was_just_tried) {
                    continue;
                }

                if let Err(error) = self.fill_gaps(group, &log).await {
                    let group = name(group);
                    tracing::debug!(
                        group,
                        error,
                        "backfill of older flows failed; it will be retried"
                    );
                }

                let gaps = gaps_of(&self.groups.store, &log);
                missing.insert(group, (gaps, Instant::now()));
            }
        }
    }

    /// Fills the gaps in a group's log with entries from any other node.
    async fn fill_gaps(&self, group: GroupId, log: &GroupLog) -> Result<(), String> {
        for gap in gaps_of(&self.groups.store, log) {
            let mut missing = gap;
            while !missing.is_empty() {
                let started_at = Instant::now();
                let Some(page) = find_entries(&self.groups, group, missing.clone()).await else {
                    break;
                };

                missing.start = page.first_index + page.values.len() as u64;
                let log = log.clone();
                let fill = move || log.fill(page.first_index, page.values);
                blocking(fill).await.map_err(error_text)?.map_err(error_text)?;

                // Throttle: leave at least half of the disk and network time to the sale.
                tokio::time::sleep(started_at.elapsed()).await;
            }
        }
        Ok(())
    }
}

/// The other nodes that may have flows: the voters in the desired state and the members of the
/// Raft group. Both lists are needed. The group may not have caught up with the desired state,
/// and this node's copy of the desired state may be outdated.
pub(crate) fn candidate_nodes(groups: &Groups) -> BTreeSet<u64> {
    let cluster = groups.cluster();
    let mut nodes: BTreeSet<u64> = cluster.voters().iter().copied().collect();
    groups.shards.with_metrics(|metrics| {
        nodes.extend(metrics.membership_config.nodes().map(|(id, _)| *id));
    });
    nodes.remove(&groups.node_id);
    nodes
}

/// Fetches the earliest entries in `missing` that any other node has.
pub(crate) async fn find_entries(
    groups: &Groups,
    group: GroupId,
    missing: Range<u64>,
) -> Option<EntryPage> {
    let request = ShardRequest::Entries { group: group.0, range: missing.clone() };
    let mut earliest: Option<EntryPage> = None;

    for node in candidate_nodes(groups) {
        let response = call_bulk::<Option<EntryPage>>(groups, node, &request, ENTRIES_TIMEOUT);
        let Ok(Some(page)) = response.await else {
            continue;
        };

        let lies_within = |page: &EntryPage| {
            let end = page.first_index + page.values.len() as u64;
            missing.start <= page.first_index && end <= missing.end && !page.values.is_empty()
        };
        let is_earlier = |page: &EntryPage| {
            earliest.as_ref().is_none_or(|earliest| page.first_index < earliest.first_index)
        };

        if lies_within(&page) && is_earlier(&page) {
            let is_first = page.first_index == missing.start;
            earliest = Some(page);
            if is_first {
                break;
            }
        }
    }
    earliest
}

/// The entry at `index` in its stored encoding, if `node` has committed it and still has it.
pub(crate) async fn fetch_entry(
    groups: &Groups,
    node: u64,
    group: GroupId,
    index: u64,
) -> Result<Option<Bytes>, rpc::RpcError> {
    let request = ShardRequest::Entries { group: group.0, range: index..index + 1 };
    let page: Option<EntryPage> = call_bulk(groups, node, &request, ENTRIES_TIMEOUT).await?;
    Ok(page.and_then(|page| page.values.into_iter().next()))
}

/// Reads the first committed entries in `range` from the local log, for a peer's backfill.
pub(crate) async fn local_entries(
    groups: &Groups,
    group: GroupId,
    range: Range<u64>,
) -> Result<Option<EntryPage>, String> {
    // Backfill would copy entries that the cluster's log does not have.
    if groups.divergence(SALES_GROUP).is_diverged() {
        return Err("this node's log has diverged".to_owned());
    }

    let log = groups.store.log(group).map_err(error_text)?;
    let shards = groups.shard_group(group);
    let committed = match shards {
        // Also limit by the log's committed index: the applied index may be outdated if the log
        // was cleared.
        Some(shards) => {
            let committed = log.committed().map_or(0, |(index, _)| index);
            committed.min(*shards.applied.borrow())
        }
        None => u64::MAX,
    };

    let read = move || first_committed(&log, committed, range);
    blocking(read).await.map_err(error_text)?
}

/// The ranges that the local log of a group has and lacks.
pub(crate) async fn log_ranges(groups: &Groups, group: GroupId) -> Result<LogRanges, String> {
    let log = groups.store.log(group).map_err(error_text)?;
    let store = groups.store.clone();
    let inspect = move || {
        // List the gaps first, then sync. An entry that is backfilled after the sync may not be
        // durable, so it must still be reported as missing.
        let gaps = gaps_of(&store, &log);
        log.durable_gaps().map_err(error_text)?;
        let runs = log.runs();
        Ok(LogRanges { runs, gaps })
    };
    blocking(inspect).await.map_err(error_text)?
}

/// Returns the nodes in `leaving` that can leave the group now. A node must stay while it has
/// flows that a remaining voter lacks. No node can leave unless a majority of the remaining
/// voters respond.
pub(crate) async fn removable_nodes(
    groups: &Groups,
    cluster: &Cluster,
    group: GroupId,
    leaving: BTreeSet<u64>,
) -> BTreeSet<u64> {
    if group == META_GROUP {
        return leaving;
    }

    let mut removable = leaving;
    for group in flow_groups(&groups.store) {
        removable = removable_for_log(groups, cluster, group, removable).await;
    }
    removable
}

/// Like [`removable_nodes`], for a single log.
async fn removable_for_log(
    groups: &Groups,
    cluster: &Cluster,
    group: GroupId,
    leaving: BTreeSet<u64>,
) -> BTreeSet<u64> {
    let staying = cluster.voters();
    let mut responses = 0;
    let mut missing = Vec::new();
    for node in staying {
        // A voter that does not respond can backfill from the others later.
        if let Some(log_ranges) = fetch_log_ranges(groups, *node, group).await {
            responses += 1;
            missing.extend(log_ranges.gaps);
        }
    }

    if 2 * responses <= staying.len() {
        return BTreeSet::new();
    }

    let mut removable = BTreeSet::new();
    for node in leaving {
        // A node must stay while it has entries that a voter lacks.
        let can_go = match fetch_log_ranges(groups, node, group).await {
            Some(log_ranges) => !overlap(&log_ranges.runs, &missing),
            None => is_lost(groups, cluster, node),
        };
        if can_go {
            removable.insert(node);
        }
    }
    removable
}

/// Whether a leaving node has been unreachable for so long that its flows are abandoned.
fn is_lost(groups: &Groups, cluster: &Cluster, node: u64) -> bool {
    let member = cluster.nodes.get(&node);
    let leaves = member.is_none_or(|member| member.duty == Duty::Leaving);
    leaves && groups.liveness.silent_for(node) >= LOST_AFTER
}

pub(super) async fn fetch_log_ranges(
    groups: &Groups,
    node: u64,
    group: GroupId,
) -> Option<LogRanges> {
    if node == groups.node_id {
        return log_ranges(groups, group).await.ok();
    }
    let request = ShardRequest::LogRanges { group: group.0 };
    call_bulk(groups, node, &request, LOG_RANGES_TIMEOUT).await.ok()
}

async fn call_bulk<T: DeserializeOwned>(
    groups: &Groups,
    node: u64,
    request: &ShardRequest,
    timeout: Duration,
) -> Result<T, rpc::RpcError> {
    let payload = codec::encode_message(request);
    let call = groups.peers.call(node, TrafficClass::Bulk, MessageKind::Shard as u8, &payload);
    rpc::decode_response(call.with_timeout(timeout).await)
}

/// Reads the first entries that `log` has in `range`, up to the index `committed`.
fn first_committed(
    log: &GroupLog,
    committed: u64,
    range: Range<u64>,
) -> Result<Option<EntryPage>, String> {
    let first_run = log
        .runs()
        .into_iter()
        .map(|run| run.start.max(range.start)..run.end.min(range.end))
        .find(|run| !run.is_empty());
    let Some(run) = first_run else {
        return Ok(None);
    };

    let end = run.end.min(committed.saturating_add(1));
    let values = log.read(run.start, end, capacity(PAGE_BYTES)).map_err(error_text)?;
    Ok((!values.is_empty()).then_some(EntryPage { first_index: run.start, values }))
}

/// Whether any range in `these` overlaps any range in `those`.
fn overlap(these: &[Range<u64>], those: &[Range<u64>]) -> bool {
    let overlap = |a: &Range<u64>, b: &Range<u64>| a.start < b.end && b.start < a.end;
    these.iter().any(|this| those.iter().any(|that| overlap(this, that)))
}

fn error_text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
