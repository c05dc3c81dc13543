//! Status reports of a node and its groups, for operators and other nodes.

use std::time::Duration;

use qiang_engine::routing::SHARDS;
use qiang_storage::GroupId;

use super::Reporter;
use crate::operation::messages::{Introduction, NodeReport};
use crate::replication::group::raft::GroupRaft;
use crate::replication::group::status::{GroupStatus, raft_status};
use crate::replication::lease::leadership::Leadership;
use crate::replication::legacy::old_logs::gaps_of;
use crate::replication::log::group_id::{GROUPS, META_GROUP, SALES_GROUP, name};

impl Reporter {
    /// The status of every shard on this node, in order, then of `meta`.
    pub fn group_statuses(&self) -> Vec<GroupStatus> {
        self.statuses_with(self.groups.timing.lease())
    }

    /// Like [`Reporter::group_statuses`], but tolerates interruptions that only delay requests,
    /// such as a TCP retransmission. During such an interruption, a leader counts as serving even
    /// without a lease.
    pub fn readiness_statuses(&self) -> Vec<GroupStatus> {
        let timeout = self.groups.timing.quorum_timeout();
        let mut statuses = self.statuses_with(timeout);

        // A leader that has just stopped accepting writes still counts as ready. It needs time to
        // resume: it must first regain its quorum, and then commit an entry.
        let since_session_ended = self.groups.shards.since_write_session_ended();
        if since_session_ended.is_some_and(|elapsed| elapsed < 2 * timeout) {
            for status in &mut statuses[..usize::from(SHARDS)] {
                status.deciding |= status.leads;
            }
        }

        // Heartbeats do not prove that the leader has a quorum. A leader without a quorum still
        // sends them half of the time. So a follower checks its own contact with the voters.
        for status in statuses.iter_mut().filter(|status| !status.leads) {
            status.has_quorum &= self.groups.reaches_majority_of(&status.voters);
        }
        statuses
    }

    /// The group statuses, treating a quorum's acknowledgement as valid for `lease`.
    fn statuses_with(&self, lease: Duration) -> Vec<GroupStatus> {
        let groups = &self.groups;
        let lacking_entries = self.lacking_entries();
        let mut statuses: Vec<GroupStatus> = groups
            .shards
            .statuses(lease)
            .map(|status| GroupStatus { lacking_entries, ..status })
            .collect();

        let mut meta = GroupStatus::default();
        if let Some(raft) = groups.raft(META_GROUP) {
            meta = raft.with_metrics(|metrics| raft_status(metrics, lease));
            meta.deciding = raft.with_metrics(|metrics| Leadership(metrics).is_caught_up());
        }
        "meta".clone_into(&mut meta.group);
        statuses.push(meta);

        let timeout = groups.timing.quorum_timeout();
        let group_ids = (0..SHARDS).map(|_| SALES_GROUP).chain([META_GROUP]);
        for (status, group) in statuses.iter_mut().zip(group_ids) {
            // A follower's metrics keep naming a leader that is gone, so check for recent contact.
            let follows =
                groups.since_leader_contact(group).is_some_and(|elapsed| elapsed < timeout);
            status.has_quorum &= status.leads || follows;
            let diverged = groups.divergence(group).stopped_reason();
            status.stopped = diverged.or(status.stopped.take());
        }

        statuses
    }

    /// How many older entries of the sales log backfill still has to fetch.
    fn lacking_entries(&self) -> u64 {
        let gaps = gaps_of(&self.groups.store, &self.sales_log);
        gaps.iter().map(|gap| gap.end - gap.start).sum()
    }

    /// This node's status report.
    pub fn report(&self) -> NodeReport {
        let catching_up = self.catching_up();
        // A transfer may have been abandoned, so it counts only while the node is behind.
        let snapshot_progress = self.groups.snapshot_progress.bytes(&self.groups.store);

        NodeReport {
            snapshot_progress: if catching_up.is_some() { snapshot_progress } else { None },
            catching_up,
            certificate: self.certificates().into_iter().min_by_key(|certificate| certificate.at),
            sinks: self.sinks.progress(),
            archivers: self.archivers.progress(),
            memory: self.groups.shards.memory.status(),
            disk: self.groups.shards.disk.status(),
            sites: self.site_status(),
            sink_lags_ms: self.sinks.lags_ms(),
            self_check: Some(self.self_check()),
            health: Some(self.health()),
            settings: self.settings.get().cloned(),
            ..self.base_report()
        }
    }

    /// The report without its optional fields. A recovery needs no more.
    pub(crate) fn base_report(&self) -> NodeReport {
        let store = &self.groups.store;
        let identity = store.identity();

        NodeReport {
            node_id: self.groups.node_id,
            info: self.groups.info.clone(),
            cluster_id: identity.cluster_id,
            incarnation: identity.incarnation,
            version: self.version.clone(),
            started_at: self.started_at.0,
            draining: self.is_draining(),
            fault: store.fault(),
            fenced: self.superseded().or_else(|| self.excluded()),
            groups: self.group_statuses(),
            snapshot_progress: None,
            catching_up: None,
            certificate: None,
            sinks: None,
            archivers: None,
            memory: None,
            disk: None,
            sites: None,
            sink_lags_ms: None,
            self_check: None,
            health: None,
            settings: None,
        }
    }

    /// Why this node cannot yet replace another voter in a quorum. `None` if it can.
    pub(crate) fn catching_up(&self) -> Option<String> {
        let groups = &self.groups;
        let own_id = groups.node_id;
        if let Some(behind) = GROUPS.into_iter().find(|id| !groups.has_caught_up(*id)) {
            let group = name(behind);
            return Some(format!("it lacks committed entries of group {group}"));
        }

        let cluster = groups.meta_state.borrow().cluster.clone();
        // Founders have a quorum before they have a desired state, which a recovery needs.
        if cluster.nodes.is_empty() {
            return Some("it lacks the cluster's list of nodes".to_owned());
        }

        let should_vote = cluster.voters().contains(&own_id);
        // During a joint consensus, a new voter is not in the old set, so it cannot help the old
        // set reach a majority.
        let votes = |raft: GroupRaft| {
            raft.with_metrics(|metrics| {
                let sets = metrics.membership_config.membership().get_joint_config();
                sets.iter().all(|voters| voters.contains(&own_id))
            })
        };
        let lacks_vote = |id: &GroupId| should_vote && !groups.raft(*id).is_some_and(votes);
        let group = name(GROUPS.into_iter().find(lacks_vote)?);
        Some(format!("it is not a voter of group {group} yet"))
    }

    /// This node's description, for nodes that do not know it yet.
    pub(crate) fn introduction(&self) -> Introduction {
        let has_groups = self.groups.stored_groups().map_or(true, |groups| !groups.is_empty());
        let identity = self.groups.store.identity();
        Introduction {
            node_id: self.groups.node_id,
            info: self.groups.info.clone(),
            fresh: !has_groups,
            history: identity.history,
            old_logs: identity.old_logs,
        }
    }
}
