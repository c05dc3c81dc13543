//! A restored or rebuilt cluster has the same stock as its source cluster. This module keeps the
//! two from selling at the same time. A node detects the source when a member of the source
//! connects to the node, or responds at one of the node's listed peer addresses. A node contacts no
//! other address, so a staging copy with its own addresses does not find its source.
//!
//! A node that is alone in its cluster [halts](super::second_cluster). A restored cluster with
//! several nodes may have newer orders than its source. So it only
//! [suspends](crate::control::suspension) its sales, for as long as the contact lasts.
//!
//! Invariant: after each start, a node of a restored cluster is on *probation* and decides nothing.
//! The probation ends when the node has contacted its listed peers and waited for calls from the
//! source. It also ends when the node follows a leader, because the leader has made those checks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use qiang_storage::node_number;
use tokio::time::{Instant, sleep, sleep_until};

use super::second_cluster::{ForeignCalls, RESTORED, is_meant_for};
use crate::cluster::desired_state::Cluster;
use crate::group::shard_group::ShardGroup;
use crate::lease::liveness::SourceMember;
use crate::log::group_id::SALES_GROUP;
use crate::node::Node;
use crate::peer::PeerIdentity;
use crate::runtime::spawn;

/// How long the node waits for calls from the source cluster before it sells. Members call an
/// unreachable node at least once a second.
const PROBATION: Duration = Duration::from_secs(2);

/// How often a node on probation checks whether it has a leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The pause between two surveys of the peers.
const SURVEY_PAUSE: Duration = Duration::from_secs(1);

/// Pauses the sequencer for the probation. Call it before the groups start.
pub(super) fn begin_probation(shards: &ShardGroup) {
    shards.paused.store(true, Ordering::Release);
}

impl Node {
    /// Spawns a task that looks for the source cluster and ends the probation. `known` is the
    /// desired state on disk. Call this before the reconciler starts.
    pub(super) fn watch_for_source(&self, known: &Cluster) {
        let known_source = known.restored_from.0.clone();
        // Block membership changes and leadership transfers during the probation.
        let is_on_probation = known_source.is_some() && self.begin_change(SALES_GROUP);
        let was_alone = is_on_probation && known.nodes.len() <= 1;
        let (node, calls, started_at) = (self.clone(), ForeignCalls::of(self), Instant::now());
        self.add_task(spawn(async move {
            let source_id = match known_source {
                Some(source_id) => source_id,
                None => node.learn_source_id().await,
            };
            let watch = SourceWatch {
                node,
                source_id,
                was_alone,
                calls,
                started_at,
            };
            watch.run(is_on_probation).await;
        }));
    }

    /// Completes when a joining node learns that its cluster was restored.
    async fn learn_source_id(&self) -> String {
        let mut state = self.meta_state();
        // This cannot fail, because the node owns the sender.
        let _ = state
            .wait_until(|state| state.cluster.restored_from.0.is_some())
            .await;
        self.cluster().restored_from.0.unwrap_or_default()
    }

    /// Completes when another node leads. That leader looks for the source cluster itself.
    async fn follow_leader(&self) {
        while self.groups().since_leader_contact(SALES_GROUP).is_none() {
            sleep(LEADER_POLL_INTERVAL).await;
        }
    }
}

/// A member of another cluster, which may have the same stock.
struct Sighting {
    member: SourceMember,
    evidence: String,
}

struct SourceWatch {
    node: Node,
    /// Empty if any other cluster may be the source.
    source_id: String,
    /// Whether the desired state on disk listed no other member at startup. The applied state is
    /// not used for this, because it may be incomplete just after a start.
    was_alone: bool,
    calls: ForeignCalls,
    started_at: Instant,
}

impl SourceWatch {
    async fn run(mut self, mut is_on_probation: bool) {
        let node = self.node.clone();
        loop {
            let sighting = if is_on_probation {
                tokio::select! {
                    biased;
                    sighting = self.look_for(PROBATION) => sighting,
                    () = node.follow_leader() => None,
                }
            } else {
                self.look_for(SURVEY_PAUSE).await
            };
            let has_sighted = sighting.is_some();
            if let Some(Sighting { member, evidence }) = sighting {
                if self.is_alone() {
                    return node.halt(format!("{RESTORED}{evidence}")).await;
                }
                if may_be_source(&self.source_id, &member.identity) {
                    node.record_source_member(member);
                }
            }
            if std::mem::take(&mut is_on_probation) {
                self.end_probation();
            }
            if has_sighted {
                sleep(SURVEY_PAUSE).await;
            }
        }
    }

    fn is_alone(&self) -> bool {
        self.was_alone && self.node.cluster().nodes.len() <= 1
    }

    fn end_probation(&self) {
        self.node.update_suspension();
        let shards = &self.node.groups().shards;
        shards.paused.store(false, Ordering::Release);
        shards.mailbox.wake();
        self.node.end_change(SALES_GROUP);
    }

    /// Looks for another cluster. Contacts the listed peers once, and listens for calls meanwhile.
    /// If it finds nothing, it listens for at least `duration`. A node that is alone reports any
    /// other cluster, because that cluster may be an earlier restore of the same source.
    async fn look_for(&mut self, duration: Duration) -> Option<Sighting> {
        let (node, source_id, started_at) = (&self.node, &self.source_id, self.started_at);
        let is_alone = self.is_alone();
        let called = self.calls.next(|call| {
            may_be_source(source_id, &call.from)
                || is_alone && is_meant_for(node, call, Some(started_at))
        });
        let surveyed = async {
            let until = Instant::now() + duration;
            let mut found = node.listed_foreign_members().await;
            found.retain(|(_, member)| is_alone || may_be_source(source_id, member));
            if found.is_empty() {
                sleep_until(until).await;
            }
            found.pop()
        };
        let (identity, address, evidence) = tokio::select! {
            biased;
            call = called => (call.from.clone(), String::new(), call.to_string()),
            found = surveyed => {
                let (address, member) = found?;
                let (number, cluster) = (node_number(member.node_id), &member.cluster_id);
                let evidence = format!("node {number} of cluster {cluster} responds at {address}");
                (member, address, evidence)
            }
        };
        let member = SourceMember { identity, address };
        Some(Sighting { member, evidence })
    }
}

fn may_be_source(source_id: &str, member: &PeerIdentity) -> bool {
    source_id.is_empty() || source_id == member.cluster_id
}
