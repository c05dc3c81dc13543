//! Suspends the sales of a restored cluster while its source cluster is still running. The source
//! cluster is the one from which the backup was taken. If any node can reach a member of the source
//! cluster, it reports that to the leader in its heartbeats.
//!
//! One reachable member is enough to suspend sales. That member may belong to a majority whose
//! other nodes are unreachable from here. It could also sell alone after a forced recovery.
//!
//! Invariant: nothing is stored, so sales resume by themselves once that member has stopped.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use qiang_storage::node_number;
use tokio::time::Instant;

use crate::lease::liveness::SourceMember;
use crate::node::Node;

/// How long a member of the source cluster counts as running after it was last seen. This is longer
/// than a survey takes when some addresses are unreachable.
const SOURCE_SEEN_FOR: Duration = Duration::from_secs(10);

impl Node {
    /// Records that this node has just seen a member of the source cluster.
    pub(crate) fn record_source_member(&self, member: SourceMember) {
        let seen = self.inner.source_seen.lock();
        *seen.unwrap_or_else(PoisonError::into_inner) = Some((member, Instant::now()));
        self.update_suspension();
    }

    /// The member of the source cluster that this node has seen recently, if any.
    pub(crate) fn own_source_member(&self) -> Option<SourceMember> {
        let seen = self.inner.source_seen.lock();
        let (member, at) = seen.unwrap_or_else(PoisonError::into_inner).clone()?;
        (at.elapsed() < SOURCE_SEEN_FOR).then_some(member)
    }

    /// A member of the source cluster that any node has seen recently.
    pub(crate) fn source_member(&self) -> Option<SourceMember> {
        let reported = || self.groups().liveness.reported_source_member();
        self.own_source_member().or_else(reported)
    }

    /// While sales are suspended: a message with the reason and what to do.
    pub fn suspension(&self) -> Option<String> {
        let SourceMember { identity, address } = self.source_member()?;
        let (number, cluster) = (node_number(identity.node_id), identity.cluster_id);
        let contact = match address.as_str() {
            "" => "calls it".to_owned(),
            address => format!("responds at {address}"),
        };
        Some(format!(
            "sales are suspended: this cluster was restored, and node {number} of cluster {cluster}, which may have the same stock, {contact}. Stop all nodes of that cluster, and sales resume within {} s",
            SOURCE_SEEN_FOR.as_secs()
        ))
    }

    /// Suspends or resumes the sequencer, and logs a change.
    pub(crate) fn update_suspension(&self) {
        let (reason, shards) = (self.suspension(), &self.groups().shards);
        let was_suspended = shards.suspended.swap(reason.is_some(), Ordering::AcqRel);
        match (was_suspended, reason) {
            (false, Some(reason)) => tracing::error!("{reason}"),
            (true, None) => tracing::info!("sales resume: the source cluster no longer responds"),
            _ => {}
        }
    }
}
