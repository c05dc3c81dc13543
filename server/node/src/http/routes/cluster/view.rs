//! The operator's view of the cluster: all nodes and groups, built from the desired state and each
//! node's own report.
//!
//! A node's `commit_index` counts the entries that it knows to be committed. Its `lag` counts the
//! committed entries that it has not applied yet. Both are sums over the sales log and the meta
//! log. The sales log counts once, although all shards share it.
//!
//! Invariant: every node in the desired state is listed, reachable or not. Unknown values are null.

use std::collections::BTreeMap;

use qiang_api::reply::cluster_view::{
    CertificateView, ClusterView, DifferingReplicasView, ExpiryHoldView, GroupView, NodeView,
    NotSellingView, ReaderView, UpgradeView,
};
use qiang_api::reply::time::Time;
use qiang_engine::routing::SHARDS;
use qiang_engine::{UnixMs, protocol};
use qiang_raft::{
    Cause, Cluster, DifferingReplicas, Duty, ExpiryHold, GroupStatus, LineageStatus, NodeInfo,
    NodeReport, NotSelling, Replacement, SelfCheck,
};
use qiang_storage::node_number;

use super::generation_view::{
    earlier_history_views, generation_view, other_view, replacement_view, second_life,
    take_over_view,
};
use super::group_view::{Scope, group_view};
use super::numbers::{Nodes, with_node_numbers};
use super::primary;
use crate::http::routes::health::META;

/// The result of querying a node.
#[derive(Debug)]
pub(super) enum NodeResponse {
    /// The node's report.
    Report(Box<NodeReport>),
    /// The node did not respond.
    Unreachable,
    /// The node runs, but its binary lacks the cluster's protocol. This is its rejection.
    Outdated(String),
    /// The node was not queried.
    NotQueried,
}

impl NodeResponse {
    fn report(&self) -> Option<&NodeReport> {
        match self {
            NodeResponse::Report(report) => Some(report),
            NodeResponse::Unreachable | NodeResponse::Outdated(_) | NodeResponse::NotQueried => {
                None
            }
        }
    }
}

/// The collected state of the cluster.
#[derive(Debug)]
pub(super) struct ClusterReport {
    cluster: Cluster,
    /// The responding node.
    told_by: u64,
    nodes: Nodes,
    pub(super) generations: Option<LineageStatus>,
    pub(super) replacement: Option<Replacement>,
    /// How far each node's clock is ahead of the time that `told_by` uses for decisions.
    pub(super) clock_offsets_ms: BTreeMap<u64, i64>,
    /// Whether each node's memory is full, as far as `told_by` knows.
    pub(super) memory_full: BTreeMap<u64, bool>,
    pub(super) expiry_hold: Option<ExpiryHold>,
    pub(super) overdue_since: Option<UnixMs>,
    pub(super) degraded_percent: Option<u32>,
    pub(super) are_disks_full: bool,
    /// Whether `told_by` serves its clients over TLS.
    pub(super) uses_tls: bool,
    pub(super) differing_replicas: Option<DifferingReplicas>,
    pub(super) awaited_voter: Option<u64>,
    pub(super) protocol: u16,
    pub(super) upgrade: UpgradeView,
    scope: Scope,
}

impl ClusterReport {
    /// Builds the view from the reports that node `told_by` collected from all nodes.
    pub(super) fn from_all_nodes(cluster: &Cluster, told_by: u64, nodes: Nodes) -> Self {
        Self::of(cluster, told_by, nodes, Scope::All)
    }

    /// Builds the view from one node's local knowledge.
    pub(super) fn from_local_node(cluster: &Cluster, local_report: NodeReport) -> Self {
        let mut nodes: Nodes = cluster
            .nodes
            .iter()
            .map(|(id, member)| (*id, (member.info.clone(), NodeResponse::NotQueried)))
            .collect();
        let told_by = local_report.node_id;
        nodes.insert(
            told_by,
            (local_report.info.clone(), NodeResponse::Report(Box::new(local_report))),
        );
        Self::of(cluster, told_by, nodes, Scope::One)
    }

    fn of(cluster: &Cluster, told_by: u64, nodes: Nodes, scope: Scope) -> Self {
        let (cluster, nodes) = with_node_numbers(cluster, told_by, nodes);
        ClusterReport {
            cluster,
            told_by: node_number(told_by),
            nodes,
            generations: None,
            replacement: None,
            clock_offsets_ms: BTreeMap::new(),
            memory_full: BTreeMap::new(),
            expiry_hold: None,
            overdue_since: None,
            degraded_percent: None,
            are_disks_full: false,
            uses_tls: false,
            differing_replicas: None,
            awaited_voter: None,
            protocol: protocol::OLDEST,
            upgrade: UpgradeView::default(),
            scope,
        }
    }

    fn url_of(&self, node: &NodeInfo) -> String {
        let scheme = if self.uses_tls { "https" } else { "http" };
        format!("{scheme}://{}", node.http_address)
    }

    /// Converts to the JSON view.
    pub(super) fn to_json(&self) -> ClusterView {
        let reports: Vec<&NodeReport> =
            self.nodes.values().filter_map(|(_, response)| response.report()).collect();
        let group =
            |name: &str, number| group_view(name, number, &self.cluster, &reports, self.scope);
        let shards: Vec<_> = (0..SHARDS).map(|shard| group(&shard.to_string(), shard)).collect();
        // The meta group is numbered after the shards.
        let meta = group(META, SHARDS);

        let own_report = self.own_report();
        let generations = self.generations.as_ref();
        let others = generations.iter().flat_map(|lineage| &lineage.others);
        let nodes = self
            .nodes
            .iter()
            .map(|(id, (info, response))| self.node(*id, info, response, &shards, &meta));

        ClusterView {
            cluster_id: own_report.map_or_default(|report| report.cluster_id.clone()),
            incarnation: own_report.map_or(0, |report| report.incarnation),
            protocol: Some(self.protocol),
            upgrade: Some(self.upgrade),
            revision: self.cluster.revision,
            preferred_dc: self.cluster.preferred_dc.clone(),
            primary: primary::view(&self.cluster, &reports, own_report),
            told_by: self.told_by,
            url: own_report.map_or_default(|report| self.url_of(&report.info)),
            nodes: nodes.collect(),
            removed: self.cluster.removed.iter().copied().collect(),
            not_selling: shards
                .first()
                .and_then(|sales| self.not_selling(sales))
                .or_else(|| self.replacement.and_then(take_over_view)),
            differing_replicas: self.differing_replicas.as_ref().map(|differing| {
                DifferingReplicasView { index: differing.index, sides: differing.numbered_sides() }
            }),
            awaited_voter: self.awaited_voter,
            shards,
            meta,
            sinks: latest_progress(reports.iter().flat_map(|report| {
                readers_of(report.sinks.as_ref(), report.sink_lags_ms.as_ref())
            })),
            archivers: latest_progress(
                reports.iter().flat_map(|report| readers_of(report.archivers.as_ref(), None)),
            ),
            disk_full: self.are_disks_full,
            expiry_hold: self.expiry_hold.map(expiry_hold_view),
            overdue_since: self.overdue_since.map(Time),
            degraded_percent: self.degraded_percent,
            second_life: generations.and_then(second_life),
            generation: generations.map(|lineage| generation_view(&lineage.own)),
            other_generations: others.map(other_view).collect(),
            replacement: self.replacement.map(replacement_view),
            earlier_histories: earlier_history_views(&self.cluster),
        }
    }

    /// The self-check of each node that has responded.
    pub(super) fn self_checks(&self) -> Vec<(u64, Option<&SelfCheck>)> {
        self.nodes
            .iter()
            .filter_map(|(id, (_, response))| Some((*id, response.report()?.self_check.as_ref())))
            .collect()
    }

    /// The leader knows best whether the cluster sells. Without one, the responding node explains.
    fn not_selling(&self, sales: &GroupView) -> Option<NotSellingView> {
        let leader = sales.leader.and_then(|id| self.nodes.get(&id)?.1.report());
        let report = leader.or(self.own_report())?;

        // A follower that has no leader and no cause either sells through another node.
        let is_cut_off = |group: &GroupStatus| !group.leads && !group.has_quorum;
        let is_relayed = report.health.is_some() && report.groups.first().is_some_and(is_cut_off);

        let stop = report.health.as_ref().and_then(|health| health.not_selling.as_ref());
        let followers_stop = if is_relayed { self.stop_seen_by_followers() } else { None };
        let (cause, detail) = match stop.or(followers_stop) {
            Some(stop) => (stop.cause, stop.detail.as_str()),
            None if is_relayed || sales.has_quorum != Some(false) => return None,
            None => (Cause::NoLeader, "no leader with a quorum responds"),
        };
        Some(NotSellingView { cause: cause.as_str().to_owned(), detail: detail.to_owned() })
    }

    /// Why the leader commits nothing, according to a node in contact with it. Such a leader still
    /// answers the reads of a node that reaches it only through others.
    fn stop_seen_by_followers(&self) -> Option<&NotSelling> {
        let causes = [Cause::DiskStalled, Cause::OtherDc, Cause::NoCommit];
        self.nodes
            .values()
            .filter_map(|(_, response)| response.report())
            .filter(|report| report.groups.first().is_some_and(|group| group.has_quorum))
            .filter_map(|report| report.health.as_ref()?.not_selling.as_ref())
            .find(|stop| causes.contains(&stop.cause))
    }

    /// The responding nodes, each with its shared settings if it has sent them.
    pub(super) fn settings(&self) -> Vec<(u64, Option<&BTreeMap<String, String>>)> {
        self.nodes
            .iter()
            .filter_map(|(id, (_, response))| Some((*id, response.report()?.settings.as_ref())))
            .collect()
    }

    fn own_report(&self) -> Option<&NodeReport> {
        self.nodes.get(&self.told_by)?.1.report()
    }

    fn node(
        &self,
        id: u64,
        info: &NodeInfo,
        response: &NodeResponse,
        shards: &[GroupView],
        meta: &GroupView,
    ) -> NodeView {
        let report = response.report();
        let info = report.map_or(info, |report| &report.info);
        let groups = || shards.iter().chain([meta]);

        // All shards share one log, so the first shard represents them all.
        let replicas: Vec<_> = shards
            .iter()
            .take(1)
            .chain([meta])
            .flat_map(|group| &group.replicas)
            .filter(|replica| replica.node == id)
            .collect();
        let holds = |group: &&GroupView| match report {
            Some(_) => group.replicas.iter().any(|replica| replica.node == id),
            None => group.voters.contains(&id) || group.learners.contains(&id),
        };

        let certificate = report.and_then(|report| report.certificate.as_ref());
        let disk = report.and_then(|report| report.disk);
        let risks = report.map_or_default(NodeReport::restart_risks);

        NodeView {
            id,
            name: info.name.clone(),
            dc: info.dc.clone(),
            state: self.state(id, response, groups()).to_owned(),
            duty: self.cluster.nodes.get(&id).map(|member| member.duty.as_str().to_owned()),
            voter: groups().any(|group| group.voters.contains(&id)),
            leads: shards.iter().filter(|group| group.leader == Some(id)).count(),
            replicas: shards.iter().filter(holds).count(),
            http_address: info.http_address.clone(),
            peer_address: info.peer_address.clone(),
            version: report.map(|report| report.version.clone()),
            started_at: report.map(|report| Time(UnixMs(report.started_at))),
            commit_index: report
                .map(|_| replicas.iter().map(|replica| replica.committed_index).sum()),
            lag: report.map(|_| replicas.iter().map(|replica| replica.lag).sum()),
            snapshot_progress: report.and_then(|report| report.snapshot_progress),
            fault: report.and_then(|report| report.fault.clone()),
            fenced: report.and_then(|report| report.fenced.clone()),
            diverged: report.and_then(NodeReport::divergence).map(str::to_owned),
            clock_offset_ms: self.clock_offsets_ms.get(&id).copied(),
            memory_full: self.memory_full.get(&id).copied(),
            disk_free_bytes: disk.map(|disk| disk.free_bytes),
            disk_full: disk.map(|disk| disk.is_full),
            memory_needed_bytes: report.and_then(|report| Some(report.memory?.needed_bytes)),
            memory_budget_bytes: report.and_then(|report| Some(report.memory?.budget_bytes)),
            certificate: certificate.map(|certificate| CertificateView {
                name: certificate.name.clone(),
                expires_at: Time(certificate.at),
            }),
            problem: match response {
                NodeResponse::Outdated(rejection) => Some(rejection.clone()),
                _ => risks.problem,
            },
            disk_stalled: risks.has_stalled_disk,
            disk_slow: risks.has_slow_disk,
            silent_nodes: risks.silent_nodes,
        }
    }

    /// The node's state: the condition that matters most to an operator.
    fn state<'g>(
        &self,
        id: u64,
        response: &NodeResponse,
        mut groups: impl Iterator<Item = &'g GroupView> + Clone,
    ) -> &'static str {
        if self.cluster.removed.contains(&id) {
            return "removed";
        }

        let is_outside = self.own_report().is_some_and(|report| report.fenced.is_some());
        let report = match response {
            // Healthy nodes reject the requests of a fenced node.
            NodeResponse::Unreachable if is_outside => return "unknown",
            NodeResponse::Unreachable => return "unreachable",
            NodeResponse::Outdated(_) => return "outdated",
            NodeResponse::NotQueried => return "unknown",
            NodeResponse::Report(report) => report,
        };

        let duty = self.cluster.nodes.get(&id).map(|member| member.duty);
        let hosts =
            |name: &str| report.groups.iter().any(|group| group.group == name && group.hosted);
        let lacks_quorum = groups.clone().any(GroupView::is_led_without_quorum);
        let mut lacks_a_vote = || {
            groups.any(|group| group.planned_voters.contains(&id) && !group.voters.contains(&id))
        };

        match report {
            _ if report.fenced.is_some() => "fenced",
            _ if report.fault.is_some() => "faulted",
            _ if report.divergence().is_some() => "diverged",
            _ if report.draining => "draining",
            _ if matches!(duty, Some(Duty::NoLeading | Duty::Leaving)) => "draining",
            _ if !hosts(META) && !report.is_in_recovery() => "joining",
            _ if lacks_quorum || report.restart_risks().problem.is_some() => "degraded",
            _ if lacks_a_vote() => "joining",
            _ if report.catching_up.is_some() => "catching_up",
            _ => "ready",
        }
    }
}

pub(crate) fn expiry_hold_view(hold: ExpiryHold) -> ExpiryHoldView {
    let reason = if hold.is_manual { "operator" } else { "outage" };
    ExpiryHoldView {
        until: Time(hold.until),
        reason: reason.to_owned(),
        outage_until: hold.outage_until.map(Time),
    }
}

/// The readers that one node knows, with their lags if it has any.
fn readers_of<'a>(
    progress: Option<&'a BTreeMap<String, UnixMs>>,
    lags_ms: Option<&'a BTreeMap<String, u64>>,
) -> impl Iterator<Item = ReaderView> + 'a {
    let to_view = move |(name, at): (&String, &UnixMs)| ReaderView {
        name: name.clone(),
        progress_at: Time(*at),
        lag_ms: lags_ms.and_then(|lags_ms| lags_ms.get(name)).copied(),
    };
    progress.into_iter().flatten().map(to_view)
}

/// Each reader once, as the node that has its latest progress knows it.
fn latest_progress(readers: impl Iterator<Item = ReaderView>) -> Vec<ReaderView> {
    let mut readers: Vec<ReaderView> = readers.collect();
    readers.sort_by(|a, b| a.name.cmp(&b.name).then(b.progress_at.0.cmp(&a.progress_at.0)));
    readers.dedup_by(|a, b| a.name == b.name);
    readers
}
