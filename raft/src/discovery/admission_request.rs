//! The request of a node without data to be added to the cluster that it has found.
//!
//! Invariant: the node never chooses between several clusters.

use std::collections::BTreeSet;
use std::time::Duration;

use qiang_storage::Identity;

use super::messages::{Admission, DiscoveryRequest, NodeCandidate, Standing};
use super::survey::{Contact, Survey};
use super::transport::DiscoveryTransport;

/// Timeout of an admission. The leader calls back, checks its members, and commits a change.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks the meta leader in `survey` to add `candidate`. `seen` is the id of a cluster that an
/// earlier survey may have found.
pub async fn request_admission(
    transport: &DiscoveryTransport,
    candidate: &NodeCandidate,
    survey: &Survey,
    seen: &str,
) -> Result<Identity, String> {
    // Other nodes may know outdated addresses that now belong to an unrelated cluster. So only
    // the listed addresses decide which cluster to join, unless none of them has one.
    let mut clusters = clusters_of(survey.listed_contacts().map(|(_, contact)| contact));
    if clusters.is_empty() {
        clusters = clusters_of(survey.contacts.values());
    }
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
            "cluster {} exists, but no leader that could add this node responds{}",
            clusters.first().unwrap_or(&seen),
            survey.describe_failures()
        ));
    };
    let request = DiscoveryRequest::Admit(candidate.clone());
    let admission = transport.call(leader, &request, ADMIT_TIMEOUT).await;
    let admission: Admission =
        admission.map_err(|why| format!("the leader at {leader} has not added it: {why}"))?;
    Ok(Identity {
        incarnation: admission.incarnation,
        history: admission.history,
        old_logs: admission.old_logs,
        joined: true,
        ..Identity::new(admission.cluster_id, admission.node_id, 1)
    })
}

/// The clusters of the contacts that have sent an authentic greeting.
fn clusters_of<'a>(contacts: impl Iterator<Item = &'a Contact>) -> BTreeSet<&'a str> {
    let greeted = contacts.filter(|contact| contact.greeting.is_ok());
    greeted.filter_map(Contact::cluster_id).collect()
}
