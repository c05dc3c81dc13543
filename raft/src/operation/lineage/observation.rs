//! What a node sees of its own cluster at one instant, and which generation that makes it.
//!
//! Invariant: a node never takes the generation of another incarnation for its own.

use qiang_engine::UnixMs;
use qiang_storage::{FIRST_INCARNATION, Identity, Store};
use tokio::time::Instant;

use crate::base::cluster::generation::{Generation, lineage_of};
use crate::base::cluster::state::MetaState;

pub struct Observation {
    pub identity: Identity,
    pub meta: MetaState,
    /// The agreed time.
    pub now: UnixMs,
    /// The latest instant at which the sales group is known to have had a quorum.
    pub quorum_at: Option<Instant>,
    /// Whether this node leads the meta group, and has applied its log.
    pub leads: bool,
    pub leader_address: Option<String>,
    pub orders: u64,
    /// The count of client changes in the applied log. It is too low until `has_caught_up`.
    pub client_changes: u64,
    pub has_caught_up: bool,
    /// Whether the handshake of a peer has excluded this node.
    pub is_excluded: bool,
}

impl Observation {
    /// What a node knows before its groups start.
    pub fn on_disk(store: &Store, meta: MetaState, now: UnixMs) -> Self {
        Observation {
            identity: store.identity(),
            meta,
            now,
            quorum_at: None,
            leads: false,
            leader_address: None,
            orders: 0,
            client_changes: 0,
            has_caught_up: false,
            is_excluded: false,
        }
    }

    pub(super) fn is_current(&self, generation: &Generation) -> bool {
        generation.id.cluster_id == self.identity.cluster_id
            && generation.id.incarnation == self.identity.incarnation
    }

    /// The generation that the meta state shows. `None` until the meta leader has created it.
    pub(super) fn generation(&self, is_founder: bool) -> Option<Generation> {
        if let Some(recorded) = &self.meta.lineage.generation {
            return self.is_current(recorded).then(|| recorded.clone());
        }

        let incarnation = self.identity.incarnation;
        let knows_cluster = is_founder || self.meta.cluster.revision > 0;
        (knows_cluster && incarnation == FIRST_INCARNATION)
            .then(|| Generation::implicit(&self.identity.cluster_id, incarnation))
    }

    pub(super) fn is_restored(&self) -> bool {
        self.meta.cluster.restored_from.0.is_some()
    }

    pub(super) fn lineages(&self) -> Vec<String> {
        let source = self.meta.cluster.restored_from.0.as_deref();
        let mut lineages: Vec<String> =
            [self.identity.cluster_id.as_str(), self.identity.history()]
                .into_iter()
                .chain(source)
                .filter(|id| !id.is_empty())
                .map(|id| lineage_of(id).to_owned())
                .collect();
        lineages.dedup();
        lineages
    }
}
