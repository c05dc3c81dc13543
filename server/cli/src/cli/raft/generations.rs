//! What `qiang status` says about other generations.

use qiang_api::reply::cluster_view::ClusterView;
use qiang_api::reply::generation_view::{OtherGenerationView, StandingView};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::printable;
use qiang_raft::AWAITS_TAKE_OVER;

/// The warning on a replacement that has not taken over yet.
const OLD_SIDE_CAN_WIN: &str = "warning: the cluster that this one replaces can still win if it returns, and would \
    discard the orders of this one: once buyers reach only this cluster and its paid orders are recovered, \
    run `qiang raft take-over`";

/// Whether the responding node has yet to learn its generation. The first leader after a restore or
/// a recovery commits it. Until then, the node cannot tell whether it replaces another cluster.
pub(super) fn awaits_generation(view: &ClusterView) -> bool {
    view.generation.is_none()
}

pub(super) fn name_of(other: &OtherGenerationView) -> String {
    format!(
        "generation {} (node {} at {})",
        printable(&other.generation.id),
        other.node_id,
        printable(&other.peer_address)
    )
}

/// One line for each other generation on which there is no verdict, and which stops no sales. Also
/// a warning if this generation waits for its take-over, or if a replaced one can still win.
pub(super) fn notices(view: &ClusterView) -> impl Iterator<Item = String> {
    let undecided = view
        .other_generations
        .iter()
        .filter(|other| other.standing == StandingView::Undecided)
        .map(|other| {
            let name = name_of(other);
            if other.newer {
                format!("this cluster was restored or recovered as the newer {name}")
            } else {
                format!("the older {name} of this cluster is running: stop its nodes")
            }
        });

    let take_over = if view.awaits_take_over() {
        Some(format!("warning: sales have not begun: {AWAITS_TAKE_OVER}"))
    } else {
        view.old_side_can_win().then(|| OLD_SIDE_CAN_WIN.to_owned())
    };
    undecided.chain(take_over)
}

/// Fails if the responding node has lost to another generation, or if a loser is still running.
pub(super) fn check_split_brain(view: &ClusterView, server: &str) -> Result<(), Failure> {
    let Some(other) = &view.second_life else {
        return Ok(());
    };

    let node = other.node_id;
    let address = printable(&other.peer_address);
    let fenced = view.node(view.told_by).and_then(|node| node.fenced.as_ref());
    let advice = match (&view.generation, fenced) {
        (Some(_), Some(why)) => format!("this side does not sell, because {}", printable(why)),
        (Some(_), None) => format!(
            "node {node} at {address} belongs to a generation that has lost to this one, and sells \
             nothing. Stop its nodes. `qiang status` there says how to export its orders"
        ),
        // The node has yet to learn its own generation.
        (None, _) => format!("node {node} at {address} has the same units. Stop one side"),
    };

    let message = format!("split brain: {advice}");
    Err(Failure::Check(with_server(&message, server)))
}

/// Makes the advice to take over safe to paste. The command needs one node, and `QIANG_SERVER`
/// usually names all. A node cannot add the flag, because it does not know how clients reach it.
pub(in crate::cli) fn with_server(text: &str, server: &str) -> String {
    text.replace("take-over`", &format!("take-over --server {server}`"))
}
