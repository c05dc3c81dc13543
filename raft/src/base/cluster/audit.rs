//! The meta group's part of the audit trail: the changes of the configuration and of the cluster
//! that clients requested. Changes that the nodes make by themselves are not recorded.
//!
//! Invariant: a change and its audit record come from the same log entry. A change that does not
//! take effect gets no audit record.

use std::collections::{BTreeMap, BTreeSet};

use qiang_engine::UnixMs;
use qiang_engine::audit::AuditEntry;
use serde::{Deserialize, Serialize};

use crate::base::cluster::desired_state::{Cluster, ClusterChange};
use crate::base::cluster::generation::{LineageRecord, Verdict};
use crate::base::cluster::member::Member;
use crate::base::cluster::state::{EntryOutcome, MetaCommand, MetaState};

/// The size limit of the trail in encoded bytes: some thousand changes. Every snapshot of the meta
/// group holds all of it.
const TRAIL_BYTES_MAX: usize = 4 << 20;

/// The client that requested a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    /// The name of its token. `None` on a node without tokens.
    pub by: Option<String>,
}

/// A command of the meta group that a client requested.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AuditedMetaCommand {
    pub requester: Requester,
    pub at: UnixMs,
    /// The request, if the command replaces the desired state.
    pub request: Option<ClusterChange>,
    pub command: MetaCommand,
}

/// One audited change of the configuration or the cluster.
///
/// The order of the variants and of their fields is the stored format: append, never reorder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaChange {
    /// The configuration was replaced.
    Config {
        /// The new version.
        version: u64,
        /// The old document. Empty for the default configuration.
        before: String,
        /// The new document.
        after: String,
    },
    /// The desired state was changed.
    Cluster {
        /// The client's request.
        request: ClusterChange,
        /// The old state, without the nodes that did not change.
        before: Box<Cluster>,
        /// The new state, without the nodes that did not change.
        after: Box<Cluster>,
    },
    /// An operator decided that this generation sells.
    TakeOver {
        /// The id of this generation.
        winner: String,
        /// The ids of the generations that must stop selling, as far as this one has met them.
        losers: Vec<String>,
    },
    /// An operator finalized an upgrade.
    Upgrade {
        /// The old protocol.
        before: u16,
        /// The new protocol.
        after: u16,
    },
}

impl MetaState {
    /// Executes an audited command, and records it if it takes effect.
    pub(super) fn execute_audited(&mut self, audited: AuditedMetaCommand) -> EntryOutcome {
        let config = self.document();
        let cluster = self.cluster.clone();
        let protocol = self.protocol;
        let lineage = self.lineage.clone();

        let outcome = self.execute(audited.command.clone());
        if !matches!(outcome, EntryOutcome::Done(_)) {
            return outcome;
        }

        let change = match (audited.request, audited.command) {
            (Some(request), _) => Some(MetaChange::Cluster {
                request,
                before: without_common_nodes(&cluster, &self.cluster),
                after: without_common_nodes(&self.cluster, &cluster),
            }),
            (None, MetaCommand::Lineage(_)) => take_over(&lineage, &self.lineage),
            (None, MetaCommand::SetProtocol { .. }) => (self.protocol > protocol)
                .then_some(MetaChange::Upgrade { before: protocol, after: self.protocol }),
            (None, _) => Some(MetaChange::Config {
                version: self.config_version(),
                before: config,
                after: self.document(),
            }),
        };

        let Some(change) = change else {
            return outcome;
        };

        let entry = AuditEntry {
            seq: self.audit.last_seq() + 1,
            at: audited.at,
            by: audited.requester.by,
            change,
        };
        self.audit.push(&entry, TRAIL_BYTES_MAX);
        outcome
    }

    fn document(&self) -> String {
        self.versions.last().map_or_default(|last| last.document.clone())
    }
}

/// The take-over that changed the record from `before` to `after`. `None` if nothing is new.
fn take_over(before: &LineageRecord, after: &LineageRecord) -> Option<MetaChange> {
    let is_new = |verdict: &&Verdict| !before.verdicts.contains(verdict);
    let new_verdicts: Vec<&Verdict> = after.verdicts.iter().filter(is_new).collect();
    let early_winner =
        if before.taken_over.0.is_none() { after.taken_over.0.as_ref() } else { None };
    let winner = new_verdicts.first().map(|verdict| verdict.winner.id()).or(early_winner)?;

    Some(MetaChange::TakeOver {
        winner: winner.to_string(),
        losers: new_verdicts.iter().map(|verdict| verdict.loser.id().to_string()).collect(),
    })
}

/// Whether a client's request gets an audit record. A repeated request gets none if it changes only
/// the revision. A recovery always gets one, because it starts a new incarnation.
pub(crate) fn is_audited(request: &ClusterChange, before: &Cluster, after: &Cluster) -> bool {
    let unchanged = Cluster { revision: after.revision, ..before.clone() };
    *after != unchanged || matches!(request, ClusterChange::Recovered { .. })
}

/// A copy of `cluster` for an audit record. It omits the ids of removed nodes, and the nodes that
/// are identical in `other`.
fn without_common_nodes(cluster: &Cluster, other: &Cluster) -> Box<Cluster> {
    let mut nodes: BTreeMap<u64, Member> = cluster.nodes.clone();
    nodes.retain(|id, member| other.nodes.get(id) != Some(member));
    Box::new(Cluster { nodes, removed: BTreeSet::new(), ..cluster.clone() })
}
