//! A node without data has found a cluster, and asks to be added to it.
//!
//! Invariant: the node joins a cluster only if one of its members has an address listed in
//! `--peers`. If there are several such clusters, it joins none.

use std::collections::BTreeSet;
use std::time::Duration;

use qiang_storage::Identity;

use super::messages::{Admission, DiscoveryRequest, NodeCandidate, Standing};
use super::survey::Survey;
use super::transport::DiscoveryTransport;

/// Timeout of an admission request. In this time, the leader connects back to the new node, checks
/// the existing members, and commits a change.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks the meta leader in `survey` to add `candidate`. `seen` is the id of a cluster that this
/// node has seen, possibly in an earlier survey. It is used only in an error message.
pub async fn request_admission(
    transport: &DiscoveryTransport,
    candidate: &NodeCandidate,
    survey: &Survey,
    seen: &str,
) -> Result<Identity, String> {
    // Only the addresses in `--peers` determine which cluster to join. Other addresses may be
    // outdated. They may also lead to an unrelated cluster that once had a member at this node's
    // address.
    let clusters: BTreeSet<&str> = survey
        .listed_contacts()
        .filter(|(_, contact)| contact.greeting.is_ok())
        .filter_map(|(_, contact)| contact.cluster_id())
        .collect();

    let failures = survey.describe_failures();
    let Some(cluster_id) = clusters.first() else {
        return Err(format!(
            "it has seen cluster {seen}, so it founds no other, but no address in --peers has a member that it can join{failures}. If that cluster is gone for good, stop all nodes together, empty their data directories, and start them again"
        ));
    };
    if clusters.len() > 1 {
        return Err(format!(
            "the peers belong to different clusters, {clusters:?}: stop the wrong one, or correct --peers"
        ));
    }

    let leader = survey.contacts.values().find_map(|contact| {
        let greeting = contact.greeting.as_ref().ok()?;
        let leads = matches!(greeting.standing, Standing::Member { leads: true });
        (leads && clusters.contains(contact.cluster_id()?)).then_some(&greeting.address)
    });
    let Some(leader) = leader else {
        return Err(format!(
            "cluster {cluster_id} exists, but no leader that could add this node responds{failures}"
        ));
    };

    let request = DiscoveryRequest::Admit(candidate.clone());
    let admission: Admission = transport
        .call(leader, &request, ADMIT_TIMEOUT)
        .await
        .map_err(|why| format!("the leader at {leader} has not added it: {why}"))?;

    Ok(Identity {
        incarnation: admission.incarnation,
        history: admission.history,
        old_logs: admission.old_logs,
        joined: true,
        ..Identity::new(admission.cluster_id, admission.node_id, 1)
    })
}
