//! Admission: the meta leader adds a node without data. If the node was a member before it lost its
//! data, it replaces that member.
//!
//! Invariants:
//! - A node is admitted before it creates its data directory. So it never stores a number that the
//!   cluster has given to another node.
//! - A new node replaces a voter only if both are in the same data centre.
//! - A node is admitted only if it supports the cluster's protocol.

use std::sync::Arc;

use qiang_storage::{new_node_id, node_number};

use crate::base::cluster::desired_state::{Cluster, ClusterChange};
use crate::base::cluster::member::{Duty, NodeInfo};
use crate::base::runtime::random_u64;
use crate::operation::control::meta_leader::MetaLeader;
use crate::operation::discovery::messages::{
    Admission, DiscoveryRequest, Greeting, NodeCandidate, Standing,
};
use crate::operation::discovery::transport::CALL_TIMEOUT;
use crate::operation::discovery::{MemberDiscovery, has_token};
use crate::operation::messages::{MetaRequest, MetaResponse};
use crate::operation::status::survey::{fetch_report, local_members};
use crate::replication::group::groups::Groups;
use crate::replication::log::group_id::GROUPS;

/// Admits the nodes that discovery brings.
pub struct Admitter {
    pub(super) groups: Arc<Groups>,
    pub(super) discovery: Arc<MemberDiscovery>,
    pub(super) meta: MetaLeader,
    /// Whether this node adds nodes automatically.
    pub(super) may_admit: bool,
    /// Held while a node is admitted.
    pub(super) one_at_a_time: tokio::sync::Mutex<()>,
}

impl Admitter {
    /// Adds `candidate` to the desired state, unless an earlier request has done so.
    pub async fn admit(&self, candidate: NodeCandidate) -> Result<Admission, String> {
        if !self.may_admit {
            return Err(
                "it adds no nodes automatically: the members need peer TLS or peer.secret, or on loopback --peers"
                    .to_owned(),
            );
        }

        let identity = self.groups.store.identity();
        self.check_reachable(&candidate).await?;

        // Concurrent admissions could choose the same free number.
        let _one_at_a_time = self.one_at_a_time.lock().await;
        if !self.groups.is_confirmed_meta_leader() {
            return Err("it is no longer the leader".to_owned());
        }

        self.check_protocol(&candidate)?;

        let cluster = self.groups.cluster();
        let admitted_id = cluster.nodes.keys().copied().find(|id| has_token(*id, candidate.token));
        let node_id = match admitted_id {
            Some(id) => id,
            None => self.add_candidate(&cluster, &candidate).await?,
        };

        if self.groups.store.identity().incarnation != identity.incarnation {
            return Err("the cluster is being recovered".to_owned());
        }
        Ok(Admission {
            cluster_id: identity.cluster_id,
            node_id,
            incarnation: identity.incarnation,
            history: identity.history,
            old_logs: identity.old_logs,
        })
    }

    /// Checks that the candidate is waiting at its advertised address. This also defeats a replayed
    /// request.
    async fn check_reachable(&self, candidate: &NodeCandidate) -> Result<(), String> {
        let transport = &self.discovery.transport;
        let address = &candidate.info.peer_address;
        let from = transport.address.clone();
        let hello = DiscoveryRequest::Hello { from };

        let why = match transport.call(address, &hello, CALL_TIMEOUT).await {
            Ok(Greeting { standing: Standing::Waiting { candidate: found, .. }, .. })
                if found == *candidate =>
            {
                return Ok(());
            }
            Ok(_) => "another node responds there".to_owned(),
            Err(why) => why,
        };
        Err(format!("cannot reach the node at its advertised address {address}: {why}"))
    }

    /// An older node could not talk to the members, but its admission would remove its predecessor.
    fn check_protocol(&self, candidate: &NodeCandidate) -> Result<(), String> {
        let (supported, used) = (candidate.protocol, self.groups.protocol_version());
        if supported >= used {
            return Ok(());
        }

        let version = self.meta.status.report().version;
        Err(format!(
            "this node is too old: it supports peer protocols up to {supported}, and the cluster uses protocol {used}. Install the leader's version, {version}, on this node"
        ))
    }

    async fn add_candidate(
        &self,
        cluster: &Cluster,
        candidate: &NodeCandidate,
    ) -> Result<u64, String> {
        let number = match candidate.number {
            Some(number) => number,
            None => self.number_of_candidate(cluster, &candidate.info).await?,
        };

        // The id is normally derived from the token. That id cannot be reused if the node was
        // admitted earlier and then removed before it started. In that case, use a random id.
        let node_id = new_node_id(number, candidate.token)
            .filter(|id| !cluster.removed.contains(id))
            .or_else(|| new_node_id(number, random_u64()))
            .ok_or_else(|| format!("the node id {number} is too large"))?;

        let former = cluster.find(number).ok();
        if let Some(former) = former.filter(|id| self.is_voter(cluster, *id)) {
            cluster
                .check_same_dc(former, &candidate.info)
                .map_err(|refusal| refusal.to_string())?;
        }

        let former = former.map(|id| &cluster.nodes[&id]);
        let change = ClusterChange::Add {
            node_id,
            info: candidate.info_as(number),
            learner: former.is_some_and(|former| former.duty == Duty::Spare),
        };

        match self.meta.handle(MetaRequest::Change(change)).await {
            MetaResponse::Done(_) => {
                let address = &candidate.info.peer_address;
                if former.is_some() {
                    tracing::warn!(
                        node = number,
                        address,
                        replaces = true,
                        "admitted a node with an empty data directory in place of a member with the same id; unless you replaced its disk, check that its volume is mounted"
                    );
                } else {
                    tracing::info!(node = number, address, replaces = false, "admitted a node");
                }
                Ok(node_id)
            }
            MetaResponse::Refused(why) => Err(why),
            _ => Err("the change is not committed yet".to_owned()),
        }
    }

    /// Whether a node is a voter in the desired state, or is still a voter in a Raft group.
    fn is_voter(&self, cluster: &Cluster, id: u64) -> bool {
        let votes_in = |group| {
            local_members(&self.groups, group).is_ok_and(|members| members.voters.contains(&id))
        };
        cluster.voters().contains(&id) || GROUPS.into_iter().any(votes_in)
    }

    /// Chooses the candidate's number. If an unreachable member has the same name, the candidate
    /// gets that member's number. Otherwise, if a member has the same address, it gets that
    /// member's number. If neither exists, it gets a free number.
    async fn number_of_candidate(&self, cluster: &Cluster, info: &NodeInfo) -> Result<u64, String> {
        let members = || cluster.nodes.iter();
        let namesakes = members().filter(|(_, member)| member.info.name == info.name);
        if let [(id, _)] = namesakes.collect::<Vec<_>>()[..]
            && *id != self.groups.node_id
            && fetch_report(&self.groups.peers, *id).await.is_none()
        {
            return Ok(node_number(*id));
        }

        // An unrelated node may get a member's address while that member is only restarting. So do
        // not replace the member if the two have different configured names.
        let owner = members().find(|(_, member)| member.info.peer_address == info.peer_address);
        if let Some((id, member)) = owner {
            let number = node_number(*id);
            let name = &member.info.name;
            let is_named = *name != NodeInfo::default_name(number);
            if is_named && !info.name.is_empty() && *name != info.name {
                return Err(format!(
                    "node {number} ({name}) still has the address {}. To replace that node, start this one with --node-id {number}",
                    info.peer_address
                ));
            }
        }

        Ok(self.meta.assign_number_locally(&info.peer_address))
    }
}
