//! What other nodes report: their status, and the members of their groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use qiang_storage::{GroupId, node_number};

use super::Reporter;
use crate::base::cluster::member::NodeInfo;
use crate::base::peer::Peers;
use crate::base::peer::rpc::MessageKind;
use crate::operation::messages::{Members, NodeReport, ShardRequest};
use crate::replication::group::groups::Groups;
use crate::replication::group::status::members;
use crate::replication::lease::leadership::Leadership;

/// Timeout of a status request. After it, the node counts as unreachable.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_millis(700);

/// Timeout of a request for another node's view of a group.
const MEMBERS_TIMEOUT: Duration = Duration::from_millis(500);

impl Reporter {
    /// Every node of the cluster with its status report, or `None` if it does not respond. Each
    /// survey also updates [`Reporter::differing_replicas`].
    pub async fn survey(&self) -> BTreeMap<u64, (NodeInfo, Option<NodeReport>)> {
        let cluster = self.groups.cluster();
        let mut nodes: BTreeMap<u64, NodeInfo> =
            cluster.nodes.iter().map(|(id, member)| (*id, member.info.clone())).collect();
        // Always include this node, even if it is not a member.
        nodes.entry(self.groups.node_id).or_insert_with(|| self.groups.info.clone());

        let calls = nodes.into_iter().map(|(id, info)| async move {
            let report = if id == self.groups.node_id {
                Some(self.report())
            } else {
                fetch_report(&self.groups.peers, id).await
            };
            (id, (info, report))
        });
        let survey: BTreeMap<_, _> = join_all(calls).await.into_iter().collect();

        self.compare_replicas(survey.iter().map(|(id, (_, report))| (*id, report.as_ref())));
        survey
    }

    /// Why `node` rejects this node's connections, if its binary lacks the cluster's protocol.
    pub fn protocol_rejection(&self, node: u64) -> Option<String> {
        // A handshake's rejection has no code, and older binaries have this text.
        let rejection = format!("node {} speaks protocol", node_number(node));
        let why = self.groups.peers.connect_failure(node)?.why;
        why.contains(&rejection).then(|| why.to_string())
    }

    /// The nodes that can take part in commits. Being reachable is not enough: for example, a node
    /// with a full disk still responds.
    pub(crate) async fn alive(&self) -> BTreeSet<u64> {
        self.survey()
            .await
            .into_iter()
            .filter(|(_, (_, report))| report.as_ref().is_some_and(NodeReport::can_commit))
            .map(|(id, _)| id)
            .collect()
    }
}

/// Fetches another node's status report. `None` if it does not respond.
pub(crate) async fn fetch_report(peers: &Peers, node: u64) -> Option<NodeReport> {
    peers.request(node, MessageKind::Report, &(), REPORT_TIMEOUT).await.ok()
}

/// The members of a group, as this node knows them.
pub(crate) fn local_members(groups: &Groups, group: GroupId) -> Result<Members, String> {
    let raft = groups.raft(group).ok_or("the group does not run here")?;
    let lease = groups.timing.lease();
    Ok(raft.with_metrics(|metrics| {
        let (voters, learners) = members(metrics);
        Members { leads: Leadership(metrics).has_recent_quorum(lease), voters, learners }
    }))
}

/// The members of a group as `node` knows them, which may be this node.
pub(crate) async fn fetch_members(groups: &Groups, node: u64, group: GroupId) -> Option<Members> {
    if node == groups.node_id {
        return local_members(groups, group).ok();
    }

    let request = ShardRequest::Members { group: group.0 };
    groups.peers.request(node, MessageKind::Shard, &request, MEMBERS_TIMEOUT).await.ok()
}
