//! What `qiang status` says about sick nodes, and about sales that have stopped.

use qiang_api::reply::cluster_view::{ClusterView, NodeView};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::printable;
use qiang_raft::{Cause, divergence_in};

/// One line for each sick node and each broken link, and the reason why there is no leader.
pub(super) fn lines(view: &ClusterView) -> Vec<String> {
    // The error gives the only safe steps for an awaited voter.
    let repairable = view.nodes.iter().filter(|node| view.awaited_voter != Some(node.id));
    let nodes = repairable.filter_map(|node| {
        let fault = disk_fault(view, node).or_else(|| stopped_shards(view, node))?;
        Some(format!("node {}: {fault}", node.id))
    });

    let links = view.broken_links().map(|(from, to)| {
        format!("node {from}: node {to} does not respond to it: repair the network between them")
    });

    // The other causes are in the error, or have their own lines.
    let stop = stop_for(view, &[Cause::NoLeader]);
    nodes.chain(links).chain(stop).collect()
}

fn disk_fault(view: &ClusterView, node: &NodeView) -> Option<String> {
    let is_stalled = node.disk_stalled == Some(true);
    let fault = if is_stalled && view.may_have_only_copy(node) {
        // The error has the advice.
        "its disk is stalled"
    } else if is_stalled {
        "its disk is stalled: repair or replace it, and restart no other node meanwhile"
    } else if node.disk_slow == Some(true) {
        "its disk is too slow for a failover: repair it, or raise peer.election_timeout_ms"
    } else {
        return None;
    };
    Some(fault.to_owned())
}

fn stopped_shards(view: &ClusterView, node: &NodeView) -> Option<String> {
    let why = view
        .shards
        .first()?
        .replicas
        .iter()
        .find(|replica| replica.node == node.id)?
        .stopped
        .as_deref()?;
    let is_explained = node.fault.is_some() || divergence_in(why).is_some();
    (!is_explained).then(|| format!("its shards have stopped ({}): restart it", printable(why)))
}

/// Whether no leader accepts writes. That includes a new leader that is not ready for them yet.
pub(super) fn lack_leader(view: &ClusterView) -> bool {
    stop_for(view, &[Cause::NoLeader]).is_some()
}

/// Fails if sales have stopped for one of these causes.
pub(super) fn fail_for(view: &ClusterView, causes: &[Cause]) -> Result<(), Failure> {
    stop_for(view, causes).map_or(Ok(()), |message| Err(Failure::Check(message)))
}

/// Fails if the responding node has stopped working. `not_selling` does not show that, because it
/// is the leader's report, and the other nodes may still sell.
pub(super) fn check_responding_node(view: &ClusterView) -> Result<(), Failure> {
    let has_stopped =
        |node: &NodeView| node.fault.is_some() || stopped_shards(view, node).is_some();

    let id = view.told_by;
    if view.node(id).is_some_and(has_stopped) {
        return Err(Failure::Check(format!("node {id} has stopped working, and grants no grabs")));
    }
    Ok(())
}

fn stop_for(view: &ClusterView, causes: &[Cause]) -> Option<String> {
    let stop = view.not_selling.as_ref()?;
    let is_listed = causes.iter().any(|cause| cause.as_str() == stop.cause);
    is_listed.then(|| format!("sales have stopped: {}", printable(&stop.detail)))
}
