//! Keeps a copy of a data directory from starting beside the node that it was copied from, as on a
//! cloned machine. Two processes with one id could vote twice, and each would forget what the other
//! has acknowledged.
//!
//! Invariant: the check runs once for each start, before the node serves peers. A later check could
//! reach this very process through address translation, or stop the original after a copy has
//! registered its own address.

// The exit code is one that supervisors retry, so a node that is moved starts as soon as its old
// process has ended. A marker outside the data volume could also reveal a copy, but it would block
// the replacement of a machine.

use std::time::Duration;

use qiang_storage::{Store, node_number};

use crate::base::cluster::desired_state::Cluster;
use crate::base::options::{Environment, NodeOptions, StartError};
use crate::base::peer::{Credentials, ProbeConnection, TrafficClass, within};

/// Timeout of the handshake. A node that has moved away from a silent address starts this much
/// later.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Fails if this node has a new peer address, and its identity still answers at the registered one.
pub(super) async fn check_no_twin_runs(
    store: &Store,
    cluster: &Cluster,
    options: &NodeOptions,
    environment: &Environment,
) -> Result<(), StartError> {
    let identity = store.identity();
    let given = &options.info.peer_address;
    let registered = cluster.nodes.get(&identity.node_id).map(|member| &member.info.peer_address);
    let Some(registered) = registered.filter(|registered| *registered != given) else {
        return Ok(());
    };

    // The handshake of a non-member changes nothing on either side.
    let credentials = Credentials::of_non_member(options.protocols.clone());
    let probe = async {
        let stream = environment.dial.dial(registered, TrafficClass::Control).await?;
        ProbeConnection::open(stream, &credentials, TrafficClass::Control).await
    };
    let Ok(ProbeConnection { identity: peer, .. }) = within(PROBE_TIMEOUT, probe).await else {
        return Ok(());
    };

    if peer.cluster_id == identity.cluster_id && peer.node_id == identity.node_id {
        return Err(StartError::AlreadyRunning {
            node_id: node_number(identity.node_id),
            registered: registered.clone(),
            given: given.clone(),
        });
    }
    Ok(())
}
