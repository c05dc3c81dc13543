//! Requests to other nodes, and the status reports of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use qiang_engine::codec;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Node;
use crate::cluster::member::NodeInfo;
use crate::node::messages::NodeReport;
use crate::peer::TrafficClass;
use crate::peer::rpc::{self, MessageKind};

/// Timeout of a status request. After it, the node counts as unreachable.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_millis(700);

impl Node {
    /// Every node of the cluster with its status report, or `None` if it does not respond.
    pub async fn survey(&self) -> BTreeMap<u64, (NodeInfo, Option<NodeReport>)> {
        let cluster = self.cluster();
        let mut known: BTreeMap<u64, NodeInfo> = cluster
            .nodes
            .iter()
            .map(|(id, member)| (*id, member.info.clone()))
            .collect();
        // Always include this node, even if it is not a member.
        known
            .entry(self.node_id())
            .or_insert_with(|| self.groups().info.clone());
        let response = known.into_iter().map(|(id, info)| async move {
            let report = if id == self.node_id() {
                Some(self.report())
            } else {
                self.fetch_report(id).await
            };
            (id, (info, report))
        });
        join_all(response).await.into_iter().collect()
    }

    /// The nodes that can take part in commits. Being reachable is not enough: for example, a node
    /// with a full disk still responds.
    pub(crate) async fn alive(&self) -> BTreeSet<u64> {
        let survey = self.survey().await.into_iter();
        let alive =
            survey.filter(|(_, (_, report))| report.as_ref().is_some_and(NodeReport::can_commit));
        alive.map(|(id, _)| id).collect()
    }

    /// Fetches another node's status report. `None` if it does not respond.
    pub(crate) async fn fetch_report(&self, node: u64) -> Option<NodeReport> {
        let response = self.call_node(node, MessageKind::Report, &(), REPORT_TIMEOUT);
        response.await.ok()
    }

    /// Sends a request to another node, and decodes the response.
    pub(crate) async fn call_node<T: DeserializeOwned>(
        &self,
        node: u64,
        kind: MessageKind,
        what: &impl Serialize,
        timeout: Duration,
    ) -> Result<T, rpc::RpcError> {
        let payload = codec::encode(what);
        let call = self
            .groups()
            .peers
            .call(node, TrafficClass::Control, kind as u8, &payload);
        rpc::decode_response(call.with_timeout(timeout).await)
    }
}
