//! Disaster recovery after the permanent loss of a data centre. The surviving replicas of each
//! group continue alone.
//!
//! Two of four replicas survive, which is not a majority. But every committed entry reached three
//! replicas, so at least one survivor has it. The survivor with the greater last log id therefore
//! has all committed entries. If only two of five voters survive, both may lack a committed entry.
//! The recovery is then refused unless it is forced.
//!
//! One node coordinates the recovery, in this module:
//! 1. It finds all nodes (`discovery`) and checks that the recovery may proceed (`checks`).
//! 2. It fences every survivor. A fenced node stops its groups, starts the next incarnation, and
//!    reports where each log ends (`survivor`).
//! 3. For each group, the survivor with the longest log writes a membership that contains only
//!    survivors (`plan`). Then the groups restart.
//!
//! Invariants:
//! - Nothing is changed until three things are certain. No group has a quorum that depends on the
//!   lost nodes. No node of the lost data centre responds, in any protocol, or is seen by a
//!   survivor. Every survivor responds, except those declared lost.
//! - The survivors are all nodes of the data centre that appear in any survivor's meta log. This
//!   includes all its voters. Every voter is listed in a desired state that a majority has stored,
//!   so some survivor has that log entry, even if it does not know that the entry was committed.
//! - After the first `Fence`, every node that took part rejects nodes of older incarnations.
//! - A group's log does not change between the plan and the restart. A survivor restarts its groups
//!   only for the attempt that fenced it, and only if it has stayed fenced since then.
//! - If acknowledged writes may be lost, a new history starts before anything is written, because
//!   cursors will be reused. Every survivor stores the loss too, so the next generation waits for
//!   its take-over even if a later attempt needs no force.
//! - After any crash, running the same command again completes the recovery.

pub mod abandoned;
mod checks;
mod discovery;
mod plan;
pub mod survivor;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use qiang_engine::codec;
use qiang_engine::protocol;
use qiang_engine::routing::SHARDS;
use qiang_storage::{GroupId, node_number};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use self::checks::check_fenced;
use self::discovery::Discovery;
use self::plan::plan;
use crate::base::cluster::desired_state::ClusterChange;
use crate::base::cluster::member::NodeInfo;
use crate::base::peer::TrafficClass;
use crate::base::peer::rpc::{self, MessageKind};
use crate::base::runtime::random_u64;
use crate::operation::control::meta_leader::MetaLeader;
use crate::operation::control::new_history::new_history_id;
use crate::operation::discovery::MemberDiscovery;
use crate::operation::lineage::Lineage;
use crate::operation::messages::{Fenced, MetaResponse, RecoverRequest, ResumePlan};
use crate::replication::group::groups::Groups;
use crate::replication::log::group_id::META_GROUP;

/// Timeout of the request that checks whether a node is alive.
const ALIVE_TIMEOUT: Duration = Duration::from_millis(700);

/// Timeout of one step on a survivor.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for the recovered meta group to elect a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of a recovery.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Recovered {
    /// The new incarnation.
    pub incarnation: u64,
    /// The nodes that continue.
    pub survivors: Vec<u64>,
    /// The nodes that were removed from the cluster.
    pub abandoned: Vec<u64>,
    /// The number of recovered shards, plus one for the meta group.
    pub groups: usize,
}

/// Why recovery was refused, or where it stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    /// The recovery is not needed or not possible. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The recovery started but did not finish. Running the same command again resumes it.
    #[error("{0}; run the same command again to continue")]
    Interrupted(String),
}

/// Coordinates one recovery.
pub(super) struct Coordinator<'a> {
    pub groups: &'a Groups,
    pub lineage: &'a Lineage,
    pub discovery: &'a MemberDiscovery,
    pub meta: &'a MetaLeader,
}

impl Coordinator<'_> {
    /// Implements [`Admin::recover`](super::admin::Admin::recover).
    pub async fn recover(
        &self,
        dc: &str,
        lost: &[u64],
        force: bool,
    ) -> Result<Recovered, RecoverError> {
        let mut discovery = self.discover_nodes().await;
        let mut checked = self.check_recovery(&discovery, dc, lost, force);

        // The check may have failed on outdated data: the survivors may still report live peers and
        // leaders from just before the outage.
        if checked.is_err() && discovery.only_dc_responds(dc) {
            sleep(self.groups.timing.liveness_timeout()).await;
            discovery = self.discover_nodes().await;
            checked = self.check_recovery(&discovery, dc, lost, force);
        }
        let survivors = checked?;

        let incarnation = discovery.newest_incarnation() + 1;
        let attempt = random_u64();
        let loses_commits = force && self.check_recovery(&discovery, dc, lost, false).is_err();
        let begins_history = loses_commits || !discovery.share_history(&survivors);
        let starts_wait = loses_commits && self.can_start_wait();
        let lost_orders_in =
            if starts_wait { Some(incarnation) } else { discovery.lost_orders_in(&survivors) };
        let fence = RecoverRequest::Fence {
            incarnation,
            attempt,
            history: begins_history.then(|| new_history_id(self.groups)),
            lost_orders_in,
        };

        let mut ends = BTreeMap::new();
        for node in &survivors {
            let fenced: Fenced = self.step(*node, &fence).await?;
            discovery.merge(&fenced.cluster);
            ends.insert(*node, fenced.ends);
        }

        // The cluster may have changed between the first check and the fence.
        check_fenced(&discovery, &ends, dc, lost, loses_commits)
            .map_err(RecoverError::Interrupted)?;

        // An old leader may still be running, with a lease that is based on a survivor's last
        // acknowledgement. Wait until that lease has expired.
        sleep(self.groups.timing.liveness_timeout()).await;

        let plan = plan(&discovery, &ends)?;
        self.resume_survivors(&survivors, &plan, attempt).await?;

        self.record_recovery(ClusterChange::Recovered { dc: dc.to_owned() }).await?;
        self.remove_lost_nodes(&discovery, dc, lost).await?;

        let stored_groups: BTreeSet<u16> = ends.values().flatten().map(|end| end.group).collect();
        let shards = |group| match GroupId(group) {
            META_GROUP => 1,
            _ => usize::from(SHARDS),
        };
        let number = |id: &u64| node_number(*id);
        Ok(Recovered {
            incarnation,
            survivors: survivors.iter().map(number).collect(),
            abandoned: discovery
                .nodes
                .keys()
                .filter(|id| !survivors.contains(id))
                .map(number)
                .collect(),
            groups: stored_groups.into_iter().map(shards).sum(),
        })
    }

    /// Whether the cluster's protocol can store a wait. Logs a warning if not.
    fn can_start_wait(&self) -> bool {
        let can_store = self.groups.protocol_version() >= protocol::RECOVERY_WAITS;
        if !can_store {
            tracing::warn!(
                "recovery: the upgrade is not finalized, so the cluster sells at once although it may lack orders"
            );
        }
        can_store
    }

    /// Restarts the groups of each survivor, according to `plan`.
    async fn resume_survivors(
        &self,
        survivors: &BTreeSet<u64>,
        plan: &BTreeMap<u64, Vec<ResumePlan>>,
        attempt: u64,
    ) -> Result<(), RecoverError> {
        // The nodes that write a membership resume last, so that they find the others running.
        let writes_membership =
            |node: &u64| plan[node].iter().filter(|group| group.writes_membership).count();
        let mut order: Vec<u64> = survivors.iter().copied().collect();
        order.sort_by_key(writes_membership);

        for node in order {
            let groups = plan[&node].clone();
            let resume = RecoverRequest::Resume { attempt, groups };
            self.step::<()>(node, &resume).await?;
        }
        Ok(())
    }

    /// Removes the nodes of data centre `dc` that the operator has declared lost.
    async fn remove_lost_nodes(
        &self,
        discovery: &Discovery,
        dc: &str,
        lost: &[u64],
    ) -> Result<(), RecoverError> {
        let is_lost_too =
            |(id, info): &(&u64, &NodeInfo)| info.dc == dc && lost.contains(&node_number(**id));
        for (&node_id, _) in discovery.nodes.iter().filter(is_lost_too) {
            let change = ClusterChange::Remove { node_id, force: true };
            let removed = self.record_recovery(change).await;
            // The surviving desired state may never have listed this node.
            if self.groups.cluster().nodes.contains_key(&node_id) {
                removed?;
            }
        }
        Ok(())
    }

    async fn step<T: DeserializeOwned>(
        &self,
        node: u64,
        request: &RecoverRequest,
    ) -> Result<T, RecoverError> {
        self.call_survivor(node, request, STEP_TIMEOUT).await.map_err(|error| {
            RecoverError::Interrupted(format!("node {}: {error}", node_number(node)))
        })
    }

    async fn call_survivor<T: DeserializeOwned>(
        &self,
        node: u64,
        request: &RecoverRequest,
        timeout: Duration,
    ) -> Result<T, rpc::RpcError> {
        let payload = codec::encode_message(request);
        let call = self.groups.peers.call(
            node,
            TrafficClass::Recovery,
            MessageKind::Recover as u8,
            &payload,
        );
        rpc::decode_response(call.with_timeout(timeout).await)
    }

    /// Records the recovery in the desired state, retrying until the meta group has a leader.
    async fn record_recovery(&self, change: ClusterChange) -> Result<(), RecoverError> {
        let until = Instant::now() + LEADER_TIMEOUT;
        loop {
            let why = match self.meta.change_cluster(change.clone()).await {
                Ok(_) => return Ok(()),
                Err(MetaResponse::Refused(why)) => why,
                Err(answer) => format!("{answer:?}"),
            };

            if Instant::now() >= until {
                return Err(RecoverError::Interrupted(format!(
                    "the meta group does not accept writes yet: {why}"
                )));
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

#[cfg(test)]
mod tests;
