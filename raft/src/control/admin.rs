//! The operator's commands. Any node accepts them, and forwards the changes to the meta leader.
//!
//! `add_node` and `primary::requests` have further commands.

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::protocol;
use tokio::time::{Instant, sleep};

use crate::clock::agreed_time::AgreedTime;
use crate::cluster::audit::Requester;
use crate::cluster::desired_state::{Cluster, ClusterChange};
use crate::cluster::placement::Move;
use crate::cluster::state::{ConfigRefusal, ConfigVersion};
use crate::control::meta_leader::MetaLeader;
use crate::control::recover::{Coordinator, RecoverError, Recovered};
use crate::control::upgrade::Upgrade;
use crate::discovery::MemberDiscovery;
use crate::group::groups::Groups;
use crate::lineage::{Lineage, LineageState};
use crate::messages::{MetaRequest, MetaResponse};
use crate::status::Reporter;
use crate::status::sites::Confirmation;

/// How long a reversal waits until this node sells, and how often it checks.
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
        let next = ConfigVersion {
            version: 0,
            at: self.clock.now(),
            document,
        };
        let request = MetaRequest::PutConfig {
            expected,
            next: next.clone(),
        };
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
        let (alive, cluster) = (self.status.alive().await, self.groups.cluster());
        (cluster.revision, cluster.planned_move(&alive))
    }

    /// Switches the cluster to the newest protocol now, even if a node has set `upgrade.hold`.
    /// Returns that protocol. Repeating the call changes nothing.
    pub async fn finalize_upgrade(&self) -> Result<u16, MetaResponse> {
        if self.groups.protocol_version() < self.upgrade.newest_protocol() {
            // An older leader would not understand the request.
            let supported = self.upgrade.survey().await;
            supported.map_err(MetaResponse::Refused)?;
            let response = self.meta.call(MetaRequest::FinalizeUpgrade).await;
            if !matches!(response, MetaResponse::Done(_)) {
                return Err(response);
            }
        }
        Ok(self.upgrade.newest_protocol())
    }

    /// Reverses the verdicts against this generation, so that it sells and the others stop. Returns
    /// once this node has told the others that it can reach.
    ///
    /// # Errors
    /// If there is nothing to reverse, or if this generation has no quorum.
    pub async fn take_over(&self) -> Result<(), MetaResponse> {
        let permit = &self.groups.shards.permit;
        let reversals = self.lineage.read(LineageState::reversals);
        if !permit.is_refused() || reversals.is_empty() {
            let why = "no other generation keeps this one from selling, so nothing is reversed";
            return Err(MetaResponse::Refused(why.to_owned()));
        }
        if let Some(why) = self.lineage.status().and_then(|it| it.older_source()) {
            return Err(MetaResponse::Refused(why));
        }
        if self.groups.protocol_version() < protocol::GENERATIONS {
            let why = "the cluster cannot record a verdict before its upgrade is complete: run `qiang raft finalize-upgrade` first";
            return Err(MetaResponse::Refused(why.to_owned()));
        }
        let response = self.meta.call(MetaRequest::Lineage(reversals.into())).await;
        if !matches!(response, MetaResponse::Done(_)) {
            return Err(response);
        }
        let deadline = Instant::now() + TAKE_OVER_TIMEOUT;
        while !permit.allows_sales() {
            if Instant::now() >= deadline {
                return Err(MetaResponse::Unknown);
            }
            sleep(TAKE_OVER_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Recovers every group on the nodes of data centre `dc`. All other nodes, and the nodes of
    /// `dc` whose numbers are in `lost`, are treated as permanently lost.
    ///
    /// With `force`, the recovery proceeds even if acknowledged writes may be lost. Writes may be
    /// lost in two cases: the lost nodes were a majority, or a newer incarnation existed and is
    /// lost too.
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
