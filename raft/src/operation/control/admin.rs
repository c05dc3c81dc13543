//! The operator's commands. Any node accepts them, and forwards the changes to the meta leader.
//!
//! `add_node` and `primary::requests` have further commands.

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::codec::Since;
use tokio::time::{Instant, sleep};

use crate::base::cluster::audit::Requester;
use crate::base::cluster::desired_state::{Cluster, ClusterChange};
use crate::base::cluster::generation::LineageRecord;
use crate::base::cluster::placement::Move;
use crate::base::cluster::state::{ConfigRefusal, ConfigVersion};
use crate::operation::control::meta_leader::MetaLeader;
use crate::operation::control::recover::{Coordinator, RecoverError, Recovered};
use crate::operation::control::upgrade::Upgrade;
use crate::operation::discovery::MemberDiscovery;
use crate::operation::lineage::{Lineage, LineageState};
use crate::operation::messages::{MetaRequest, MetaResponse};
use crate::operation::status::Reporter;
use crate::operation::status::sites::Confirmation;
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::group::groups::Groups;

/// How long a take-over waits until this node sells, and how often it checks.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(5);
const TAKE_OVER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Executes the commands of an operator.
#[derive(Clone)]
pub struct Admin {
    pub(super) groups: Arc<Groups>,
    pub(super) clock: AgreedTime,
    pub(super) status: Arc<Reporter>,
    pub(super) lineage: Arc<Lineage>,
    pub(super) confirmation: Arc<Confirmation>,
    pub(super) discovery: Arc<MemberDiscovery>,
    pub(super) upgrade: Arc<Upgrade>,
    pub(super) meta: MetaLeader,
}

impl Admin {
    /// Returns a handle for one client. Configuration and cluster changes made through the handle
    /// are recorded in the audit trail. `by` is the name of the client's token.
    #[must_use]
    pub fn acting_for(&self, by: Option<&str>) -> Admin {
        let by = by.map(str::to_owned);
        let mut admin = self.clone();
        admin.meta.requester = Some(Requester { by });
        admin
    }

    /// This node's copy of the desired state.
    pub fn cluster(&self) -> Cluster {
        self.groups.cluster()
    }

    /// Replaces the configuration with `document` if its current version is `expected`.
    pub async fn put_config(
        &self,
        expected: u64,
        document: String,
    ) -> Result<ConfigVersion, ConfigRefusal> {
        let next = ConfigVersion { version: 0, at: self.clock.now(), document };
        let request = MetaRequest::PutConfig { expected, next: next.clone() };
        match self.meta.call(request).await {
            MetaResponse::Done(version) => Ok(ConfigVersion { version, ..next }),
            MetaResponse::Conflict(current) => Err(ConfigRefusal::Conflict { current }),
            MetaResponse::Refused(_) | MetaResponse::NotLeader { .. } => {
                Err(ConfigRefusal::Unavailable)
            }
            MetaResponse::Unknown => Err(ConfigRefusal::OutcomeUnknown),
        }
    }

    /// Changes the desired state and returns the new revision.
    pub async fn change_cluster(&self, change: ClusterChange) -> Result<u64, MetaResponse> {
        self.meta.change_cluster(change).await
    }

    /// The revision of the desired state, and what a rebalance would move in it.
    pub async fn planned_move(&self) -> (u64, Option<Move>) {
        let alive = self.status.alive().await;
        let cluster = self.groups.cluster();
        (cluster.revision, cluster.planned_move(&alive))
    }

    /// Switches the cluster to the newest protocol now, even if a node has set `upgrade.hold`.
    /// Returns that protocol. Repeating the call changes nothing.
    pub async fn finalize_upgrade(&self) -> Result<u16, MetaResponse> {
        if self.groups.protocol_version() < self.upgrade.newest_protocol() {
            // An older leader would switch to its own newest protocol, and report success.
            self.upgrade.survey().await.map_err(MetaResponse::Refused)?;
            let response = self.meta.call(MetaRequest::FinalizeUpgrade).await;
            if !matches!(response, MetaResponse::Done(_)) {
                return Err(response);
            }
        }

        Ok(self.upgrade.newest_protocol())
    }

    /// Decides that this generation sells. It reverses the verdicts against this generation. On a
    /// replacement, it also makes the replaced generations lose when they are met. Returns once
    /// this node has told the others that it can reach.
    ///
    /// It also ends the generation's wait, unless the generation has lost. That one could not
    /// recover its orders, so it only wins, and waits for a second take-over.
    ///
    /// # Errors
    /// If there is nothing to decide, or if this generation has no quorum.
    pub async fn take_over(&self) -> Result<(), MetaResponse> {
        self.commit_take_over(false).await
    }

    /// Like [`Admin::take_over`] on a generation that waits, but never ends the wait. So it is safe
    /// to repeat.
    ///
    /// # Errors
    /// If this generation does not wait, or has no quorum.
    pub async fn take_over_and_keep_waiting(&self) -> Result<(), MetaResponse> {
        self.commit_take_over(true).await
    }

    async fn commit_take_over(&self, keeps_waiting: bool) -> Result<(), MetaResponse> {
        let change = self.take_over_record(keeps_waiting).map_err(MetaResponse::Refused)?;
        let covers_replaced = change.taken_over.0.is_some();
        let response = self.meta.call(MetaRequest::Lineage(change)).await;
        if !matches!(response, MetaResponse::Done(_)) {
            return Err(response);
        }

        let is_known =
            || !covers_replaced || self.lineage.read(|state| state.knowledge.has_taken_over());
        let may_sell = || is_known() && self.groups.shards.permit.allows_sales();
        let deadline = Instant::now() + TAKE_OVER_TIMEOUT;
        // After a long stop, grabs fail at once until the leader reports that it commits again.
        while !(may_sell() && self.status.is_ready_for_sales()) {
            if Instant::now() >= deadline {
                return if may_sell() { Ok(()) } else { Err(MetaResponse::Unknown) };
            }
            sleep(TAKE_OVER_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// What a take-over commits, or why it is refused.
    fn take_over_record(&self, keeps_waiting: bool) -> Result<LineageRecord, String> {
        let Some(status) = self.lineage.status() else {
            let why = "this node does not know its generation yet: try again, and see `qiang status` if that persists";
            return Err(why.to_owned());
        };

        let is_stopped = self.groups.shards.permit.is_refused();
        let verdicts =
            if is_stopped { self.lineage.read(LineageState::reversals) } else { Vec::new() };

        let waits = status.replacement.is_some_and(|replacement| replacement.awaits_take_over);
        if waits && (is_stopped || keeps_waiting) {
            return Ok(verdicts.into());
        }
        if keeps_waiting {
            let why = "this cluster does not wait for a take-over, so it cannot keep buyers out";
            return Err(why.to_owned());
        }
        if verdicts.is_empty() && status.replacement.is_none() {
            let why = "no other generation keeps this one from selling, and it replaces none, so nothing is reversed";
            return Err(why.to_owned());
        }

        let generation = status.own.generation;
        Ok(LineageRecord {
            generation: waits.then(|| generation.begun(self.clock.now())),
            taken_over: Since(status.replacement.map(|_| generation.id)),
            ..verdicts.into()
        })
    }

    /// Recovers every group on the nodes of data centre `dc`. All other nodes, and the nodes of
    /// `dc` whose numbers are in `lost`, are treated as permanently lost.
    ///
    /// With `force`, the recovery proceeds even if acknowledged writes may be lost. Writes may be
    /// lost in two cases: the lost nodes were a majority, or a newer incarnation existed and is
    /// lost too. The cluster then waits for its take-over.
    pub async fn recover(
        &self,
        dc: &str,
        lost: &[u64],
        force: bool,
    ) -> Result<Recovered, RecoverError> {
        let coordinator = Coordinator {
            groups: &self.groups,
            lineage: &self.lineage,
            discovery: &self.discovery,
            meta: &self.meta,
        };
        coordinator.recover(dc, lost, force).await
    }
}
