//! Threats to the cluster's redundancy: missing voters, an uneven spread of voters over the data
//! centres, and expiring certificates.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Reporter;
use crate::operation::messages::CertificateExpiry;
use crate::replication::group::status::members;
use crate::replication::log::group_id::SALES_GROUP;

/// A voter that is silent for this long is missing. This is longer than a network stall.
const MISSING_AFTER: Duration = Duration::from_secs(5);

/// The voters of the sales group, as one node sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redundancy {
    /// The number of voters in each data centre that has a member.
    pub voters_by_dc: BTreeMap<String, usize>,
    /// The number of actual or planned voters that send no heartbeats.
    pub missing_voters: usize,
    /// Whether one of two data centres can commit alone, and no primary guards against that.
    pub has_majority_in_one_dc: bool,
}

/// Lists the certificates that the process currently uses.
pub(crate) type CertificateSource = Box<dyn Fn() -> Vec<CertificateExpiry> + Send + Sync>;

impl Reporter {
    /// The redundancy of the cluster. It contacts no other node.
    pub fn redundancy(&self) -> Redundancy {
        let groups = &self.groups;
        let cluster = groups.cluster();
        let raft = groups.raft(SALES_GROUP);
        let voters = raft.map_or_else(Vec::new, |raft| raft.with_metrics(members).0);

        let expected: BTreeSet<u64> = voters.iter().chain(cluster.voters()).copied().collect();
        let is_missing =
            |id: &u64| *id != groups.node_id && groups.liveness.silent_for(*id) >= MISSING_AFTER;
        let voters_by_dc = cluster
            .voters_by_dc(&voters)
            .into_iter()
            .map(|(dc, count)| (dc.to_owned(), count))
            .collect();

        Redundancy {
            voters_by_dc,
            missing_voters: expected.into_iter().filter(is_missing).count(),
            has_majority_in_one_dc: cluster.dc_with_majority(&voters).is_some()
                && self.site_status().is_none(),
        }
    }

    /// Sets the source of [`Reporter::certificates`]. Only the first call has an effect.
    pub fn report_certificates(
        &self,
        source: impl Fn() -> Vec<CertificateExpiry> + Send + Sync + 'static,
    ) {
        self.certificates.get_or_init(|| Box::new(source));
    }

    /// The certificates that this node uses.
    pub fn certificates(&self) -> Vec<CertificateExpiry> {
        self.certificates.get().map_or_else(Vec::new, |source| source())
    }
}
