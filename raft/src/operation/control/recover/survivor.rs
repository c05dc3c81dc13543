//! A survivor's part in a recovery: it reports its state, stops its groups, and restarts them as
//! the coordinator instructs.
//!
//! Invariant: once a survivor has reported where its logs end, it writes nothing to them until it
//! resumes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::impls::Vote;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::{EntryPayload, Membership};
use qiang_engine::codec;
use qiang_storage::GroupId;
use tokio::sync::oneshot;

use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::member::NodeInfo;
use crate::base::cluster::state::MetaState;
use crate::base::peer::Exclusion;
use crate::operation::control::generations::Generations;
use crate::operation::control::recover::abandoned::record_abandoned;
use crate::operation::lineage::Lineage;
use crate::operation::messages::{Fenced, GroupEnd, ResumePlan, SurvivorState};
use crate::operation::status::Reporter;
use crate::replication::group::groups::{Groups, RecoveryFence, Voters};
use crate::replication::group::raft::GroupRaft;
use crate::replication::log::group_id::{GROUPS, META_GROUP, name};
use crate::replication::log::log_store::LogStore;
use crate::replication::log::types::{Entry, LogId, encode_entry};

/// Executes the coordinator's requests on this node.
pub struct Survivor {
    pub(in crate::operation::control) groups: Arc<Groups>,
    pub(in crate::operation::control) lineage: Arc<Lineage>,
    pub(in crate::operation::control) status: Arc<Reporter>,
    pub(in crate::operation::control) generations: Generations,
}

impl Survivor {
    /// This node's state, for the coordinator of a recovery.
    pub(crate) async fn state(&self) -> Result<SurvivorState, String> {
        let cluster = self.desired_state_on_disk().await?;
        let recovery_fence = self.groups.recovery_fence.read().await;
        let ends = match &*recovery_fence {
            Some(recovery_fence) => self.ends(&recovery_fence.voters)?,
            None => self.ends(&voters_of(&self.running()))?,
        };

        // A restarted node forgets its exclusion until a peer rejects it again. So also use the
        // newer incarnation that is recorded on its disk.
        let identity = self.groups.store.identity();
        // A card may name that incarnation before any handshake does.
        let newer_incarnation = self
            .lineage
            .status()
            .into_iter()
            .flat_map(|status| status.others)
            .map(|other| other.side.generation.id)
            .filter(|id| id.cluster_id == identity.cluster_id)
            .map(|id| id.incarnation)
            .max()
            .filter(|incarnation| *incarnation > identity.incarnation);
        let outlived = identity.outlived_by.max(newer_incarnation).map(Exclusion::SupersededBy);

        Ok(SurvivorState {
            report: self.status.base_report(),
            history: identity.history().to_owned(),
            cluster,
            ends,
            alive_peers: self.groups.liveness.alive(),
            is_fenced: recovery_fence.is_some(),
            exclusion: outlived.max(self.groups.peers.credentials().exclusion()),
            successor: successor_of(&self.lineage),
            lost_orders_in: identity.lost_orders_in,
        })
    }

    async fn desired_state_on_disk(&self) -> Result<Cluster, String> {
        let on_disk = MetaState::in_store(&self.groups.store)
            .await
            .map_err(|error| format!("group {}: {error}", name(META_GROUP)))?;
        Ok(on_disk.cluster.as_ref().clone())
    }

    /// Starts the next incarnation on this node, which then rejects nodes of older incarnations.
    /// Stops all groups until the recovery attempt `attempt` resumes them.
    pub(crate) async fn fence(
        &self,
        incarnation: u64,
        attempt: u64,
        history: Option<String>,
        lost_orders_in: Option<u64>,
    ) -> Result<Fenced, String> {
        let groups = &self.groups;
        let mut recovery_fence = groups.recovery_fence.write().await;
        // Another recovery has started since the coordinator collected the nodes' states.
        let identity = groups.store.identity();
        if incarnation <= identity.incarnation || lost_orders_in < identity.lost_orders_in {
            return Err(format!(
                "incarnation {} has started in the meantime",
                identity.incarnation
            ));
        }

        groups
            .store
            .set_incarnation(incarnation, history, lost_orders_in)
            .map_err(|error| error.to_string())?;
        groups.peers.begin_incarnation(incarnation);
        // The permit of the old generation must not outlast it.
        self.generations.observe();
        tracing::warn!(
            incarnation,
            "recovery: stopping every group and starting the cluster's next incarnation"
        );

        let running = self.running();
        groups.stop_all().await;

        // The recovery chooses the log, and a forced one may give up committed entries.
        for group in GROUPS {
            groups.vote_guard(group).lift();
        }

        // For a running group, use its latest voters. If an earlier attempt stopped the group, use
        // the voters that were recorded by that attempt.
        let mut voters = recovery_fence.take().map_or_default(|earlier_fence| earlier_fence.voters);
        voters.extend(voters_of(&running));
        let RecoveryFence { voters, .. } = recovery_fence.insert(RecoveryFence { attempt, voters });

        let ends = self.ends(voters)?;
        let cluster = self.desired_state_on_disk().await?;
        record_abandoned(groups, &cluster)
            .await
            .map_err(|error| format!("cannot record the abandoned nodes: {error}"))?;
        Ok(Fenced { cluster, ends })
    }

    /// The groups that are running on this node.
    fn running(&self) -> Vec<(GroupId, GroupRaft)> {
        GROUPS.into_iter().filter_map(|id| Some((id, self.groups.raft(id)?))).collect()
    }

    /// The log end of each group stored on this node, together with its `voters`.
    fn ends(&self, voters: &Voters) -> Result<Vec<GroupEnd>, String> {
        let stored_groups = self.groups.stored_groups().map_err(|error| error.to_string())?;
        let end_of = |group: GroupId| {
            let voters = voters.get(&group.0).cloned();
            self.end_of(group, voters.unwrap_or_default())
        };
        stored_groups.into_iter().map(end_of).collect()
    }

    fn end_of(&self, group: GroupId, voters: Vec<Vec<u64>>) -> Result<GroupEnd, String> {
        let to_error = |error: &dyn std::fmt::Display| format!("group {}: {error}", name(group));
        let log = self.groups.store.log(group).map_err(|error| to_error(&error))?;
        let store = LogStore::new(log);
        let last = store.last().map_err(|error| to_error(&error))?;
        let vote = store.vote().map_err(|error| to_error(&error))?;

        Ok(GroupEnd {
            group: group.0,
            last,
            term: vote.map_or(0, |vote| vote.leader_id.term),
            voters,
        })
    }

    /// Restarts the groups according to this attempt's plan.
    pub(crate) async fn resume(&self, attempt: u64, plans: Vec<ResumePlan>) -> Result<(), String> {
        let groups = &self.groups;
        let mut recovery_fence = groups.recovery_fence.write().await;
        // Resume only if this attempt's fence still holds. Otherwise the logs may have changed
        // since their ends were reported.
        if recovery_fence.take_if(|still| still.attempt == attempt).is_none() {
            return Err(
                "it was restarted, or fenced by another recovery, after it reported where its logs end".to_owned(),
            );
        }

        for group in plans.iter().filter(|group| group.writes_membership) {
            self.write_new_membership(group).await?;
        }

        groups.reopen().await;
        for group in &plans {
            groups.start(GroupId(group.group)).await.map_err(|error| error.to_string())?;
        }

        for group in plans.iter().filter(|group| group.writes_membership) {
            if let Some(raft) = groups.raft(GroupId(group.group)) {
                raft.trigger().elect(false).await.map_err(|error| error.to_string())?;
            }
        }

        tracing::warn!(groups = plans.len(), "recovery: the groups have restarted");
        Ok(())
    }

    /// Appends a membership of the survivors to a stopped group's log, in a term above all others.
    async fn write_new_membership(&self, group: &ResumePlan) -> Result<(), String> {
        let id = GroupId(group.group);
        let to_error = |error: &dyn std::fmt::Display| format!("group {}: {error}", name(id));
        let log = self.groups.store.log(id).map_err(|error| to_error(&error))?;
        let store = LogStore::new(log.clone());
        let last = store.last().map_err(|error| to_error(&error))?;

        let leader_id = LeaderId { term: group.term, node_id: self.groups.node_id };
        let voters: BTreeSet<u64> = group.voters.iter().map(|(id, _)| *id).collect();
        let nodes: BTreeMap<u64, Arc<NodeInfo>> =
            group.voters.iter().map(|(id, info)| (*id, Arc::new(info.clone()))).collect();
        let membership = Membership::new(vec![voters], nodes).map_err(|error| to_error(&error))?;
        let log_id = LogId { leader_id, index: last.map_or(0, |last| last.index + 1) };
        let entry = Entry { log_id, payload: EntryPayload::Membership(membership) };
        let vote: Vote<LeaderId<u64, u64>> = Vote { leader_id, committed: false };

        let (saved, vote_saved) = oneshot::channel();
        log.save_vote(codec::encode(&vote).into(), Box::new(|result| drop(saved.send(result))));
        let (appended, entry_appended) = oneshot::channel();
        log.append(
            log_id.index,
            vec![encode_entry(&entry)],
            Box::new(|result| drop(appended.send(result))),
        );

        for written in [vote_saved, entry_appended] {
            written.await.map_err(|error| to_error(&error))?.map_err(|error| to_error(&error))?;
        }
        Ok(())
    }
}

/// The voters of each running group. During a joint consensus, both the old and the new set.
fn voters_of(running: &[(GroupId, GroupRaft)]) -> Voters {
    let voters = |raft: &GroupRaft| {
        raft.with_metrics(|metrics| {
            metrics
                .membership_config
                .membership()
                .get_joint_config()
                .iter()
                .map(|set| set.iter().copied().collect())
                .collect()
        })
    };
    running.iter().map(|(id, raft)| (id.0, voters(raft))).collect()
}

/// Describes a generation that may have replaced this node's, if it knows one.
pub(super) fn successor_of(lineage: &Lineage) -> Option<String> {
    Some(lineage.status()?.successor()?.describe())
}

#[cfg(test)]
mod tests {
    use qiang_engine::protocol;

    use crate::operation::messages::MetaResponse;
    use crate::replication::group::sales_permit::TakeOver;
    use crate::testing::start_node;

    #[tokio::test(flavor = "multi_thread")]
    async fn only_the_attempt_whose_fence_holds_can_resume_the_groups() {
        let dir = tempfile::tempdir().expect("a directory");
        let node = start_node(&dir, protocol::NEWEST).await;
        let survivor = &node.inner.control.survivor;
        let is_refused = async |attempt| {
            let resumed = survivor.resume(attempt, Vec::new()).await;
            resumed.is_err_and(|why| why.contains("restarted, or fenced by another recovery"))
        };
        assert!(is_refused(7).await, "a restarted node has no fence");
        let incarnation = node.groups().store.identity().incarnation;
        for (incarnation, attempt) in [(incarnation + 1, 7), (incarnation + 2, 8)] {
            let fenced = survivor.fence(incarnation, attempt, None, None).await;
            fenced.expect("the incarnation is new");
        }
        assert!(is_refused(7).await, "attempt 8 has replaced the fence");
        assert_eq!(survivor.resume(8, Vec::new()).await, Ok(()));
        node.stop().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_interrupted_recovery_asks_for_another_recovery() {
        let dir = tempfile::tempdir().expect("a directory");
        let node = start_node(&dir, protocol::NEWEST).await;
        let (survivor, status) = (&node.inner.control.survivor, node.status());
        let incarnation = node.groups().store.identity().incarnation;
        let fenced = survivor.fence(incarnation + 1, 7, None, None).await;
        fenced.expect("the incarnation is new");
        for reason in [
            status.why_not_ready().map(|it| it.detail),
            status.why_not_selling().map(|it| it.detail),
            status.report().restart_risks().problem,
        ] {
            let reason = reason.expect("the groups are stopped");
            assert!(reason.contains("`qiang raft recover` again"), "{reason}");
        }
        assert_eq!(survivor.resume(7, Vec::new()).await, Ok(()));
        assert!(!status.report().is_in_recovery());
        node.stop().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_survivor_knows_that_the_old_side_can_win_before_it_has_the_new_generation() {
        let dir = tempfile::tempdir().expect("a directory");
        let node = start_node(&dir, protocol::NEWEST).await;
        let survivor = &node.inner.control.survivor;
        assert_eq!(node.status().replacement(), None);

        let incarnation = node.groups().store.identity().incarnation;
        let fenced = survivor.fence(incarnation + 1, 7, Some("forced".to_owned()), None).await;
        fenced.expect("the incarnation is new");

        assert_eq!(node.status().generations(), None);
        assert!(node.status().replacement().is_some_and(|it| it.old_side_can_win));
        node.stop().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_loss_of_orders_keeps_buyers_out_from_the_fence_on() {
        let dir = tempfile::tempdir().expect("a directory");
        let node = start_node(&dir, protocol::NEWEST).await;
        let survivor = &node.inner.control.survivor;

        survivor.fence(2, 7, None, Some(2)).await.expect("the incarnation is new");
        assert_eq!(node.take_over(), TakeOver::Awaited);
        assert_eq!(survivor.state().await.expect("its state").lost_orders_in, Some(2));

        let unaware = survivor.fence(3, 8, None, None).await;
        assert!(unaware.is_err(), "the other survivors of attempt 8 would not wait");
        node.stop().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_take_over_during_a_recovery_is_told_to_try_again() {
        let dir = tempfile::tempdir().expect("a directory");
        let node = start_node(&dir, protocol::NEWEST).await;
        let survivor = &node.inner.control.survivor;
        let incarnation = node.groups().store.identity().incarnation;
        let fenced = survivor.fence(incarnation + 1, 7, None, None).await;
        fenced.expect("the incarnation is new");
        let response = node.admin().take_over().await;
        std::assert_matches!(
            &response,
            Err(MetaResponse::Refused(why)) if why.contains("try again")
        );
        node.stop().await;
    }
}
