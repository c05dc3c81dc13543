//! The cluster as operators see it: each node and each group, from the document and from
//! what every node says of itself.
//!
//! A node's `commit_index` and `lag` are sums over the logs it holds, each counted once however
//! many shards share it, so that they can be compared between nodes that hold the same: entries
//! known to be committed, and entries committed that it has not applied yet.
//!
//! Invariant: every node of the document is shown, whether it answers or
//! not; what nobody said is null.

use std::collections::BTreeMap;

use qiang_engine::routing::SHARDS;
use qiang_engine::{UnixMs, protocol};
use qiang_raft::{Cluster, Duty, NodeInfo, NodeReport, SplitBrain};
use qiang_storage::node_number;
use serde::Serialize;

use super::group_view::{GroupJson, Scope};
use super::numbers::{Nodes, with_node_numbers};
use crate::api::reply::time::Time;
use crate::http::routes::health::{META, readiness};

/// What became of asking a node.
#[derive(Debug)]
pub(super) enum NodeResponse {
    /// It answered.
    Report(Box<NodeReport>),
    /// It did not.
    Unreachable,
    /// It was not asked.
    NotQueried,
}

impl NodeResponse {
    fn report(&self) -> Option<&NodeReport> {
        match self {
            NodeResponse::Report(report) => Some(report),
            NodeResponse::Unreachable | NodeResponse::NotQueried => None,
        }
    }
}

/// What is known of the cluster.
#[derive(Debug)]
pub(super) struct ClusterReport {
    cluster: Cluster,
    /// The node that tells it.
    told_by: u64,
    nodes: Nodes,
    second_life: Option<SplitBrain>,
    /// How far the nodes' clocks are ahead of the time that `told_by` decides by.
    clock_offsets_ms: BTreeMap<u64, i64>,
    protocol: u16,
    scope: Scope,
}

/// A node of another life of the cluster.
#[derive(Debug, Serialize)]
struct SecondLifeJson<'a> {
    node_id: u64,
    peer_address: &'a str,
    incarnation: u64,
}

#[derive(Debug, Serialize)]
pub(super) struct ClusterJson<'a> {
    cluster_id: &'a str,
    incarnation: u64,
    /// The peer protocol that the node which answers speaks.
    protocol: u16,
    revision: u64,
    preferred_dc: &'a str,
    /// The node that answers.
    told_by: u64,
    nodes: Vec<NodeJson<'a>>,
    /// Numbers that were removed and that no node has.
    removed: Vec<u64>,
    shards: Vec<GroupJson<'a>>,
    meta: GroupJson<'a>,
    /// Where the cluster was recovered as well, if the node that answers has met it.
    second_life: Option<SecondLifeJson<'a>>,
}

#[derive(Debug, Serialize)]
struct NodeJson<'a> {
    id: u64,
    name: &'a str,
    dc: &'a str,
    state: &'static str,
    duty: Option<&'static str>,
    /// Whether it votes in any group.
    voter: bool,
    /// Shards that it leads.
    leads: usize,
    /// Shards that it holds.
    replicas: usize,
    http_address: &'a str,
    peer_address: &'a str,
    version: Option<&'a str>,
    started_at: Option<Time>,
    commit_index: Option<u64>,
    lag: Option<u64>,
    fault: Option<&'a str>,
    fenced: Option<&'a str>,
    clock_offset_ms: Option<i64>,
}

impl ClusterReport {
    /// What all nodes say, asked by the node `told_by`.
    pub(super) fn from_all_nodes(cluster: &Cluster, told_by: u64, nodes: Nodes) -> Self {
        Self::of(cluster, told_by, nodes, Scope::All)
    }

    /// Beside it, where the cluster lives once more.
    pub(super) fn with_second_life(self, second_life: Option<SplitBrain>) -> Self {
        ClusterReport {
            second_life,
            ..self
        }
    }

    /// Beside it, how far clocks are off.
    pub(super) fn with_clocks(self, clock_offsets_ms: BTreeMap<u64, i64>) -> Self {
        ClusterReport {
            clock_offsets_ms,
            ..self
        }
    }

    /// Beside it, which peer protocol the node speaks.
    pub(super) fn with_protocol(self, protocol: u16) -> Self {
        ClusterReport { protocol, ..self }
    }

    /// What one node knows without asking anybody.
    pub(super) fn from_local_node(cluster: &Cluster, own: NodeReport) -> Self {
        let fields = cluster.nodes.iter();
        let mut nodes: Nodes = fields
            .map(|(id, field)| (*id, (field.info.clone(), NodeResponse::NotQueried)))
            .collect();
        let told_by = own.node_id;
        nodes.insert(
            told_by,
            (own.info.clone(), NodeResponse::Report(Box::new(own))),
        );
        Self::of(cluster, told_by, nodes, Scope::One)
    }

    fn of(cluster: &Cluster, told_by: u64, nodes: Nodes, scope: Scope) -> Self {
        let (cluster, nodes) = with_node_numbers(cluster, told_by, nodes);
        ClusterReport {
            cluster,
            told_by: node_number(told_by),
            nodes,
            second_life: None,
            clock_offsets_ms: BTreeMap::new(),
            protocol: protocol::OLDEST,
            scope,
        }
    }

    /// As it is shown.
    pub(super) fn to_json(&self) -> ClusterJson<'_> {
        let reports: Vec<&NodeReport> = self
            .nodes
            .values()
            .filter_map(|(_, response)| response.report())
            .collect();
        let group =
            |name: &str, number| GroupJson::of(name, number, &self.cluster, &reports, self.scope);
        let shards: Vec<_> = (0..SHARDS)
            .map(|shard| group(&shard.to_string(), shard))
            .collect();
        // The meta group's place comes after the shards'.
        let meta = group(META, SHARDS);
        let own = self.nodes.get(&self.told_by);
        let own = own.and_then(|(_, response)| response.report());
        let nodes = self.nodes.iter();
        let nodes =
            nodes.map(|(id, (info, response))| self.node(*id, info, response, &shards, &meta));
        ClusterJson {
            cluster_id: own.map_or("", |own| &own.cluster_id),
            incarnation: own.map_or(0, |own| own.incarnation),
            protocol: self.protocol,
            revision: self.cluster.revision,
            preferred_dc: &self.cluster.preferred_dc,
            told_by: self.told_by,
            nodes: nodes.collect(),
            removed: self.cluster.removed.iter().copied().collect(),
            shards,
            meta,
            second_life: self.second_life.as_ref().map(|met| SecondLifeJson {
                node_id: node_number(met.node_id),
                peer_address: &met.address,
                incarnation: met.incarnation,
            }),
        }
    }

    fn node<'a>(
        &'a self,
        id: u64,
        info: &'a NodeInfo,
        response: &'a NodeResponse,
        shards: &[GroupJson<'_>],
        meta: &GroupJson<'_>,
    ) -> NodeJson<'a> {
        let report = response.report();
        let info = report.map_or(info, |report| &report.info);
        let groups = || shards.iter().chain([meta]);
        // The shards share a log: the first stands for all.
        let logs = shards.iter().take(1);
        let held = logs.chain([meta]).flat_map(|group| &group.replicas);
        let held: Vec<_> = held.filter(|replica| replica.node == id).collect();
        let holds = |group: &&GroupJson<'_>| match report {
            Some(_) => group.replicas.iter().any(|replica| replica.node == id),
            None => group.voters.contains(&id) || group.learners.contains(&id),
        };
        NodeJson {
            id,
            name: &info.name,
            dc: &info.dc,
            state: self.state(id, response, groups()),
            duty: self
                .cluster
                .nodes
                .get(&id)
                .map(|field| duty_name(field.duty)),
            voter: groups().any(|group| group.voters.contains(&id)),
            leads: shards
                .iter()
                .filter(|group| group.leader == Some(id))
                .count(),
            replicas: shards.iter().filter(holds).count(),
            http_address: &info.http_address,
            peer_address: &info.peer_address,
            version: report.map(|report| report.version.as_str()),
            started_at: report.map(|report| Time(UnixMs(report.started_at))),
            commit_index: report.map(|_| held.iter().map(|held| held.committed_index).sum()),
            lag: report.map(|_| held.iter().map(|held| held.lag).sum()),
            fault: report.and_then(|report| report.fault.as_deref()),
            fenced: report.and_then(|report| report.fenced.as_deref()),
            clock_offset_ms: self.clock_offsets_ms.get(&id).copied(),
        }
    }

    /// One word for what an operator has to know first.
    fn state<'g>(
        &self,
        id: u64,
        response: &NodeResponse,
        mut groups: impl Iterator<Item = &'g GroupJson<'g>> + Clone,
    ) -> &'static str {
        if self.cluster.removed.contains(&id) {
            return "removed";
        }
        let report = match response {
            NodeResponse::Unreachable => return "unreachable",
            NodeResponse::NotQueried => return "unknown",
            NodeResponse::Report(report) => report,
        };
        let duty = self.cluster.nodes.get(&id).map(|field| field.duty);
        let hears = |name: &str| {
            let mut groups = report.groups.iter();
            groups.any(|group| group.group == name && group.hosted)
        };
        let lacks_quorum = groups.clone().any(GroupJson::is_led_without_quorum);
        let mut lacks_a_vote = || {
            groups.any(|group| group.planned_voters.contains(&id) && !group.voters.contains(&id))
        };
        match report {
            _ if report.fenced.is_some() => "fenced",
            _ if report.fault.is_some() => "faulted",
            _ if report.draining => "draining",
            _ if matches!(duty, Some(Duty::NoLeading | Duty::Leaving)) => "draining",
            _ if !hears(META) => "joining",
            _ if lacks_quorum || readiness(report).is_err() => "degraded",
            _ if lacks_a_vote() => "joining",
            _ => "ready",
        }
    }
}

fn duty_name(duty: Duty) -> &'static str {
    match duty {
        Duty::Serves => "serves",
        Duty::NoLeading => "drained",
        Duty::Leaving => "leaving",
        Duty::Spare => "learner",
    }
}
