//! Keeps a restored or rebuilt node from selling beside its source cluster, which has the same
//! stock. The source shows itself when its members call this node, or respond at a listed peer
//! address. The node contacts no other address, so a staging copy does not find its source.
//!
//! While the node is alone in its cluster, it [halts](super::second_cluster). Once other nodes have
//! joined, they would sell without it, so it reports a split brain instead.
//!
//! Invariant: after each start, a restored node that is alone decides nothing until it has surveyed
//! its peers and has waited for calls.

use std::sync::atomic::Ordering;
use std::time::Duration;

use qiang_storage::node_number;
use tokio::time::{Instant, sleep, sleep_until};

use super::origin::Origin;
use super::second_cluster::{ForeignCalls, is_meant_for};
use crate::group::shard_group::ShardGroup;
use crate::log::group_id::SALES_GROUP;
use crate::node::Node;
use crate::node::messages::SplitBrain;
use crate::runtime::spawn;

/// How long the node waits for calls before it sells. Members call an unreachable node at least
/// once a second.
const PROBATION: Duration = Duration::from_secs(2);

/// The pause between two surveys of the peers.
const SURVEY_PAUSE: Duration = Duration::from_secs(1);

/// Pauses the sequencer for the probation. Call it before the groups start.
pub(super) fn begin_probation(shards: &ShardGroup) {
    shards.paused.store(true, Ordering::Release);
}

impl Node {
    /// Spawns the task that looks for the source cluster, and ends the probation if there is one.
    /// Call it before the reconciler starts.
    pub(super) fn watch_for_source(&self, origin: Origin, is_on_probation: bool) {
        // No other node may get a vote or the leadership during the probation.
        let is_on_probation = is_on_probation && self.begin_change(SALES_GROUP);
        let mut watch = SourceWatch {
            calls: ForeignCalls::of(self),
            node: self.clone(),
            origin,
            started_at: Instant::now(),
        };
        self.add_task(spawn(async move {
            if is_on_probation {
                if let Some(sighting) = watch.look_for(PROBATION).await {
                    return watch.node.halt(sighting.evidence).await;
                }
                watch.end_probation();
            }
            watch.run(is_on_probation).await;
        }));
    }
}

/// A member of another cluster, which may have the same stock.
struct Sighting {
    member: SplitBrain,
    /// Whether it belongs to the source. Another cluster may be an earlier restore of the source.
    is_source: bool,
    evidence: String,
}

struct SourceWatch {
    node: Node,
    origin: Origin,
    calls: ForeignCalls,
    started_at: Instant,
}

impl SourceWatch {
    fn end_probation(&self) {
        let shards = &self.node.groups().shards;
        shards.paused.store(false, Ordering::Release);
        shards.mailbox.wake();
        self.node.end_change(SALES_GROUP);
    }

    /// `was_alone` is from the disk. The applied state may lack the other members after a start.
    async fn run(mut self, was_alone: bool) {
        loop {
            let Some(sighting) = self.look_for(SURVEY_PAUSE).await else {
                continue;
            };
            if was_alone && self.node.cluster().nodes.len() <= 1 {
                return self.node.halt(sighting.evidence).await;
            }
            if sighting.is_source {
                self.node.record_source_member(sighting.member);
            }
            sleep(SURVEY_PAUSE).await;
        }
    }

    /// Surveys the peers once, and waits for calls meanwhile and for at least `duration`.
    async fn look_for(&mut self, duration: Duration) -> Option<Sighting> {
        let (node, origin, started_at) = (&self.node, &self.origin, self.started_at);
        let called = self.calls.next(|call| {
            origin.may_be(&call.from.cluster_id) || is_meant_for(node, call, Some(started_at))
        });
        let surveyed = async {
            let until = Instant::now() + duration;
            let mut found = node.listed_foreign_members().await;
            found.sort_by_key(|(_, member)| origin.may_be(&member.cluster_id));
            if found.is_empty() {
                sleep_until(until).await;
            }
            found.pop()
        };
        let (member, address, evidence) = tokio::select! {
            biased;
            call = called => (call.from.clone(), String::new(), call.to_string()),
            found = surveyed => {
                let (address, member) = found?;
                let (number, cluster) = (node_number(member.node_id), &member.cluster_id);
                let evidence = format!("node {number} of cluster {cluster} responds at {address}");
                (member, address, evidence)
            }
        };
        Some(Sighting {
            is_source: origin.may_be(&member.cluster_id),
            member: SplitBrain {
                node_id: member.node_id,
                address,
                incarnation: member.incarnation,
                source_cluster_id: Some(member.cluster_id),
            },
            evidence,
        })
    }
}
