//! Recovery after a data centre is lost for good: what is left of each group goes on alone.
//!
//! Of four replicas two are left, which is no majority. But every commit had three, so at least one
//! of the two has it, and of two logs the one with the greater last log id has every commit. (Were
//! there five, and two are left, it may not be so, and recovery is refused unless it is forced.)
//! One node leads the recovery, which is here: it has every survivor stop its groups and begin the
//! cluster's next incarnation, learns where each group ends on each, and has the one with the
//! longest log of each group write a membership of the survivors alone. Then the groups start
//! again. Who is there is found out in `roll`, whether recovery may go on in `checks`, and how each
//! group goes on in `plan`. What each survivor does is in `survivor`.
//!
//! Invariants: nothing is changed before it is sure that no group has a quorum that needs the lost
//! nodes, that nobody of the lost data centre answers, in whatever language, or is heard by a
//! survivor, and that every survivor does (but those that are said to be lost). Survivors are all
//! of the data centre that any of them has in its log of the document: whoever votes somewhere is
//! named by a document that a majority had, one of them at least, though it may not have heard that
//! it was committed. From the first `Fence` on, nodes of the past are heard by nobody who has taken
//! part. A group goes on where its log ended when the plan was made: what a survivor is told to
//! resume has stood still since the same attempt stopped it, or nothing is done. Where what was
//! acknowledged may be given up, flows begin another history before anything is written: their
//! cursors come again. Whatever dies in between, the same command run again ends it.

mod checks;
mod discovery;
mod plan;
pub mod split_brain;
mod survivor;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use qiang_engine::codec;
use qiang_engine::routing::SHARDS;
use qiang_storage::{GroupId, node_number};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use self::checks::check_fenced;
use self::plan::plan;
use crate::cluster::desired_state::ClusterChange;
use crate::cluster::member::NodeInfo;
use crate::log::group_id::META_GROUP;
use crate::node::Node;
use crate::node::messages::{Fenced, MetaResponse, RecoverRequest};
use crate::peer::Lane;
use crate::peer::rpc::{self, MessageKind};
use crate::runtime::random_u64;

/// How long a node is asked whether it lives.
const ALIVE_TIMEOUT: Duration = Duration::from_millis(700);

/// How long one step may take on a survivor.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the recovered meta group may take to have a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// What recovery came to.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Recovered {
    /// The cluster's life that began.
    pub incarnation: u64,
    /// The nodes that go on.
    pub survivors: Vec<u64>,
    /// The nodes that are out of the cluster.
    pub abandoned: Vec<u64>,
    /// Shards that were brought back, and the meta group.
    pub groups: usize,
}

/// Why recovery was refused, or where it stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    /// It is not needed or not possible; nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// It was begun and not ended; the same command goes on from there.
    #[error("{0}; run the same command again to continue")]
    Interrupted(String),
}

impl Node {
    /// Brings every group back on the nodes of data centre `dc`, the others being lost for good,
    /// and those of its own with the numbers `lost` as well; by `force` also where that loses what
    /// was acknowledged: where the lost nodes were a majority, or a later life of the cluster, that
    /// these have heard of, is lost, too.
    pub async fn recover(
        &self,
        dc: &str,
        lost: &[u64],
        force: bool,
    ) -> Result<Recovered, RecoverError> {
        let mut discovery = self.discover_nodes().await;
        let mut checked = self.check_recovery(&discovery, dc, lost, force);
        // What survivors hear and lead may be of just before the others were lost.
        if checked.is_err() && discovery.only_dc_responds(dc) {
            sleep(self.timing().liveness_timeout()).await;
            discovery = self.discover_nodes().await;
            checked = self.check_recovery(&discovery, dc, lost, force);
        }
        let survivors = checked?;
        let incarnation = discovery.newest_incarnation() + 1;
        let attempt = random_u64();
        let loses_commits = force && self.check_recovery(&discovery, dc, lost, false).is_err();
        let begins_history = loses_commits || !discovery.share_history(&survivors);
        let fence = RecoverRequest::Fence {
            incarnation,
            attempt,
            history: begins_history.then(|| format!("{:016x}", random_u64())),
        };
        let mut ends = BTreeMap::new();
        for node in &survivors {
            let fenced: Fenced = self.step(*node, &fence).await?;
            discovery.merge(&fenced.cluster);
            ends.insert(*node, fenced.ends);
        }
        check_fenced(&discovery, &ends, dc, lost, loses_commits)
            .map_err(RecoverError::Interrupted)?;
        // Should a leader of the past still run somewhere, one of them may have answered it just
        // before, and trusts it for so long.
        sleep(self.timing().liveness_timeout()).await;
        let plan = plan(&discovery, &ends)?;
        // Whoever begins a group finds the others already up.
        let writes_membership = |node: &u64| {
            plan[node]
                .iter()
                .filter(|group| group.writes_membership)
                .count()
        };
        let mut order: Vec<u64> = survivors.iter().copied().collect();
        order.sort_by_key(writes_membership);
        for node in order {
            let groups = plan[&node].clone();
            let resume = RecoverRequest::Resume { attempt, groups };
            self.step::<()>(node, &resume).await?;
        }
        let change = ClusterChange::Recovered { dc: dc.to_owned() };
        self.record_recovery(change).await?;
        let is_lost_too =
            |(id, info): &(&u64, &NodeInfo)| info.dc == dc && lost.contains(&node_number(**id));
        for (node_id, _) in discovery.nodes.iter().filter(is_lost_too) {
            let (node_id, force) = (*node_id, true);
            let change = ClusterChange::Remove { node_id, force };
            let removed = self.record_recovery(change).await;
            // The document that survived may never have known it.
            if self.cluster().nodes.contains_key(&node_id) {
                removed?;
            }
        }
        let held: BTreeSet<u16> = ends.values().flatten().map(|end| end.group).collect();
        let shards = |group| match GroupId(group) {
            META_GROUP => 1,
            _ => usize::from(SHARDS),
        };
        let abandoned = discovery.nodes.keys();
        let abandoned = abandoned.filter(|id| !survivors.contains(id));
        let number = |id: &u64| node_number(*id);
        Ok(Recovered {
            incarnation,
            survivors: survivors.iter().map(number).collect(),
            abandoned: abandoned.map(number).collect(),
            groups: held.into_iter().map(shards).sum(),
        })
    }

    async fn step<T: DeserializeOwned>(
        &self,
        node: u64,
        request: &RecoverRequest,
    ) -> Result<T, RecoverError> {
        self.call_survivor(node, request, STEP_TIMEOUT)
            .await
            .map_err(|error| {
                RecoverError::Interrupted(format!("node {}: {error}", node_number(node)))
            })
    }

    async fn call_survivor<T: DeserializeOwned>(
        &self,
        node: u64,
        request: &RecoverRequest,
        timeout: Duration,
    ) -> Result<T, rpc::Error> {
        let payload = codec::encode(request);
        let call =
            self.groups()
                .peers
                .call(node, Lane::Recovery, MessageKind::Recover as u8, &payload);
        rpc::decode_response(call.with_timeout(timeout).await)
    }

    /// Once the meta group decides again: only the survivors are left.
    async fn record_recovery(&self, change: ClusterChange) -> Result<(), RecoverError> {
        let until = Instant::now() + LEADER_TIMEOUT;
        loop {
            let why = match self.change_cluster(change.clone()).await {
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
