//! Collects the observations for a verdict, from this node or from the report of another.

use std::time::Duration;

use qiang_storage::node_number;
use tokio::time::Instant;

use super::verdict::{HealthVerdict, Member, NotReady, Observations, RestartRisks};
use crate::base::cluster::member::Duty;
use crate::base::health_state::{DiskHealth, IN_RECOVERY, NodeHealth, NotSelling};
use crate::operation::messages::{NodeReport, SiteStatus};
use crate::operation::status::Reporter;
use crate::replication::log::group_id::SALES_GROUP;

/// How long a successful probe shows that requests reach the leader. Probes are a second apart.
const PROBE_VALID_FOR: Duration = Duration::from_secs(2);

impl Reporter {
    /// Why this node grants no new grabs now. It is also set during a failover.
    pub fn why_not_selling(&self) -> Option<NotSelling> {
        self.verdict(None).not_selling
    }

    /// Why this node should get no traffic.
    pub fn why_not_ready(&self) -> Option<NotReady> {
        self.verdict(self.catching_up()).not_ready
    }

    /// Whether this node leads, or directly reaches a leader, that commits writes.
    pub fn is_ready_for_sales(&self) -> bool {
        self.verdict(None).commits
    }

    /// Records that the leader has answered a read. So a node without direct contact with the
    /// leader still sells, through another node.
    pub fn record_leader_probe(&self) {
        self.groups.shards.health().leader_probed_at = Some(Instant::now());
    }

    /// Sets the timeout by which the status judges slow commits.
    pub fn set_request_timeout(&self, timeout: Duration) {
        self.groups.shards.health().request_timeout = Some(timeout);
    }

    /// Whether the disk of this node, or of a node that it reaches, is stalled.
    pub fn is_any_disk_stalled(&self) -> bool {
        self.groups.is_any_disk_stalled()
    }

    pub(crate) fn health(&self) -> NodeHealth {
        let verdict = self.verdict(None);
        NodeHealth {
            disk: self.groups.shards.health().disk,
            silent_nodes: verdict.restart.silent_nodes,
            not_selling: verdict.not_selling,
        }
    }

    fn verdict(&self, catching_up: Option<String>) -> HealthVerdict {
        let groups = &self.groups;
        let shards = &groups.shards;
        let cluster = groups.meta_state.borrow().cluster.clone();

        let members = cluster.nodes.iter().map(|(id, member)| Member {
            id: *id,
            is_reached: groups.reaches(*id),
            takes_traffic: !member.is_witness() && member.duty != Duty::Leaving,
            health: groups.health_of(*id),
        });
        let silent = cluster.nodes.keys().filter(|id| groups.is_silent(**id));

        let own_health = *shards.health();
        let probed_at = own_health.leader_probed_at;
        let leader = shards.leader();

        let observations = Observations {
            node_id: groups.node_id,
            is_removed: cluster.removed.contains(&groups.node_id),
            fault: groups.store.fault(),
            fenced: self.superseded().or_else(|| self.excluded()),
            is_in_recovery: groups.is_in_recovery(),
            awaits_other_dc: self.site_status().is_some_and(|sites| sites.awaits_other_dc()),
            is_draining: self.is_draining(),
            catching_up,
            has_data: groups.caught_up_index(SALES_GROUP).is_some(),
            disk: own_health.disk,
            silent_nodes: silent.copied().map(node_number).collect(),
            is_relayed: probed_at.is_some_and(|at| at.elapsed() < PROBE_VALID_FOR),
            commit_block: leader.and_then(|id| groups.health_of(id).commit_block),
            members: members.collect(),
            is_memory_full: shards.memory.is_any_node_full(),
            are_disks_full: shards.disk.refuses_grabs(),
            groups: &self.readiness_statuses(),
            ..Observations::default()
        };
        observations.verdict()
    }
}

impl NodeReport {
    /// The health of the node's disk.
    pub(crate) fn disk_health(&self) -> DiskHealth {
        self.health.as_ref().map_or_default(|health| health.disk)
    }

    fn stop(&self) -> Option<&NotSelling> {
        self.health.as_ref()?.not_selling.as_ref()
    }

    /// Whether a disaster recovery has stopped the node's groups.
    pub fn is_in_recovery(&self) -> bool {
        self.stop().is_some_and(|stop| stop.detail == IN_RECOVERY)
    }

    /// What is wrong with the node, other than that it is catching up.
    pub fn restart_risks(&self) -> RestartRisks {
        let health = self.health.as_ref();
        let sites = self.sites.as_ref();
        let reported_stop = self.stop();

        let observations = Observations {
            node_id: self.node_id,
            fault: self.fault.clone(),
            fenced: self.fenced.clone(),
            is_in_recovery: self.is_in_recovery(),
            awaits_other_dc: sites.is_some_and(SiteStatus::awaits_other_dc),
            is_draining: self.draining,
            disk: self.disk_health(),
            silent_nodes: health.map_or(Vec::new(), |health| health.silent_nodes.clone()),
            is_relayed: reported_stop.is_none(),
            reported_stop,
            groups: &self.groups,
            ..Observations::default()
        };
        observations.verdict().restart
    }
}
