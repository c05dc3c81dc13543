//! Logs what happens to the cluster, as this node sees it: changes of the leader, of sales, of its
//! disk's speed, of its peers, of the membership, of the primary's mode and of the hold of expiry.
//!
//! A task observes the node a few times a second. `changes` turns the differences between two
//! observations into lines, and `throttle` limits their rate.
//!
//! Invariant: the task only reads. It contacts no node, and never waits for the disk.

mod changes;
#[cfg(test)]
mod tests;
mod throttle;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use qiang_storage::node_number;
use tokio::time::Instant;

use self::changes::{Changes, Leader, Membership, Observation, Peer};
use self::throttle::Line;
use super::Reporter;
use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::member::Duty;
use crate::base::options::PolicyCell;
use crate::base::runtime::sleep_to_tick;
use crate::replication::clock::uptime::Uptime;
use crate::replication::group::sales_permit::TakeOver;
use crate::replication::group::status::members;
use crate::replication::log::group_id::{META_GROUP, SALES_GROUP};

/// The time between two observations, and so the precision of the logged durations.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(250);

/// A peer is lost after this long without contact. This is longer than a few TCP retransmissions.
const LOST_AFTER_MIN: Duration = Duration::from_secs(2);

/// The task that writes the lines.
pub struct EventLog {
    pub status: Arc<Reporter>,
    pub uptime: Uptime,
    pub policy: PolicyCell,
}

impl EventLog {
    /// Runs until the task is dropped, or until the node begins to shut down.
    pub async fn run(self) {
        let lost_after = LOST_AFTER_MIN.max(self.status.groups.timing.quorum_timeout());
        let mut changes = Changes::new(lost_after, Instant::now());
        while !self.status.is_draining() {
            for line in changes.observe(&self.observe(), Instant::now()) {
                write(&line);
            }
            sleep_to_tick(OBSERVE_INTERVAL).await;
        }
    }

    fn observe(&self) -> Observation {
        let groups = &self.status.groups;
        let now = self.status.clock.now();
        let cluster = groups.meta_state.borrow().cluster.clone();
        // A replica that is catching up passes through states that are long over.
        let is_current = groups.has_caught_up(SALES_GROUP) && groups.has_caught_up(META_GROUP);
        let take_over = groups.shards.permit.take_over.load();
        // Until the take-over, the hold has no end.
        let expiry = if take_over == TakeOver::Awaited { None } else { self.policy.get().expiry };

        Observation {
            now,
            disk: groups.health_of(groups.node_id).disk,
            leader: self.leader(&cluster),
            not_selling: self.status.why_not_selling(),
            take_over,
            peers: self.peers(&cluster),
            membership: is_current.then(|| self.membership(&cluster)),
            site_mode: is_current.then(|| groups.shards.sites.mode()),
            hold: expiry.and_then(|policy| self.uptime.hold(policy, now)),
        }
    }

    fn leader(&self, cluster: &Cluster) -> Option<Leader> {
        let groups = &self.status.groups;
        let raft = groups.raft(SALES_GROUP)?;
        let (leader, term) =
            raft.with_metrics(|metrics| (metrics.current_leader, metrics.current_term));

        // After a restart, Raft names the leader for which it once voted.
        let has_contact = groups.since_leader_contact(SALES_GROUP).is_some();
        let id = leader?;
        if !raft.is_leader() && !has_contact {
            return None;
        }

        Some(Leader {
            number: node_number(id),
            dc: cluster.nodes.get(&id).map(|member| member.info.dc.clone()),
            is_this_node: id == groups.node_id,
            term,
        })
    }

    fn peers(&self, cluster: &Cluster) -> BTreeMap<u64, Peer> {
        let groups = &self.status.groups;
        // A node with a failed store sends no heartbeats, so the silence of others means nothing.
        let has_heartbeats = groups.store.fault().is_none();
        if !has_heartbeats {
            return BTreeMap::new();
        }

        cluster
            .nodes
            .iter()
            .filter(|(id, _)| **id != groups.node_id)
            .map(|(id, member)| {
                let peer = Peer {
                    dc: member.info.dc.clone(),
                    is_in_other_dc: member.info.dc != groups.info.dc,
                    address: member.info.peer_address.clone(),
                    silent_for: groups.liveness.silent_for(*id),
                    failure: groups.peers.connect_failure(*id),
                };
                (*id, peer)
            })
            .collect()
    }

    fn membership(&self, cluster: &Cluster) -> Membership {
        let raft = self.status.groups.raft(SALES_GROUP);
        let voters = raft.map_or_else(Vec::new, |raft| raft.with_metrics(members).0);

        cluster
            .nodes
            .iter()
            .map(|(id, member)| {
                let role = match (member.duty, voters.contains(id)) {
                    (Duty::Leaving, _) => "leaving",
                    (Duty::NoLeading, true) => "drained voter",
                    (Duty::NoLeading, false) => "drained learner",
                    (_, true) => "voter",
                    (_, false) => "learner",
                };
                (*id, (member.info.dc.clone(), role))
            })
            .collect()
    }
}

fn write(line: &Line) {
    let event = line.event;
    let text = &line.text;
    if line.is_warning {
        tracing::warn!(event, "{text}");
    } else {
        tracing::info!(event, "{text}");
    }
}
