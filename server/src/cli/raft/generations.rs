//! `qiang raft take-over`, and what `qiang status` says about other generations.

use qiang_api::reply::cluster_view::ClusterView;
use qiang_api::reply::generation_view::{GenerationView, OtherGenerationView, StandingView};
use qiang_programs::program::Failure;
use qiang_programs::program::terminal::printable;
use qiang_raft::AWAITS_TAKE_OVER;

use crate::cli::Session;
use crate::cli::cells::local_time;

/// The prompt on a replacement, which cannot know what the other side has sold.
const REPLACED_LOSE: &str = "The cluster that this one replaces will stop when the two meet, however many orders it has. \
    If it is still selling, every change that it has accepted since the backup or the recovery is discarded, \
    including paid orders, and those units are sold again. So first make sure that buyers reach only this cluster, \
    and recover the paid orders that it lacks. If the old cluster was itself recovered or restored after the two \
    parted, it can still win when they first meet. In that case, run this command again afterwards.";

/// The warning on a replacement that has not taken over yet.
const OLD_SIDE_CAN_WIN: &str = "warning: the cluster that this one replaces can still win if it returns, and would \
    discard the orders of this one: once buyers reach only this cluster and its paid orders are recovered, \
    run `qiang raft take-over`";

pub(super) async fn take_over(session: &mut Session) -> Result<(), Failure> {
    let Session { client, prompt, out } = session;
    client.require_one_node("qiang raft take-over")?;

    let view = client.cluster(true).await?;
    if awaits_generation(&view) {
        return Err(Failure::Refused(format!(
            "node {} does not know its generation yet: try again, and see `qiang status` if that persists",
            view.told_by
        )));
    }

    let Some(question) = confirmation_text(&view) else {
        return Err(Failure::Refused(format!(
            "no other generation keeps node {} from selling, and its cluster replaces none, so nothing is reversed",
            view.told_by
        )));
    };
    prompt.confirm(&question)?;

    let response = client.post("/v1/cluster/take-over", None).await?;
    if out.is_json() {
        return out.json(response.text()?);
    }

    let generation: GenerationView = response.read()?;
    out.text(&format!(
        "generation {} sells. The nodes of the other side stop as soon as they reach one of its nodes",
        printable(&generation.id)
    ))
}

/// Whether the responding node has yet to learn its generation. The first leader after a restore or
/// a recovery commits it. Until then, the node cannot tell whether it replaces another cluster.
pub(super) fn awaits_generation(view: &ClusterView) -> bool {
    view.generation.is_none()
}

/// What a take-over discards. `None` if there is nothing to take over from.
fn confirmation_text(view: &ClusterView) -> Option<String> {
    let generation = view.generation.as_ref()?;
    let others = &view.other_generations;
    let is_stopped = view.node(view.told_by)?.fenced.is_some() && !others.is_empty();
    if !is_stopped && view.replacement.is_none() {
        return None;
    }

    let mut lines: Vec<String> = others
        .iter()
        .filter(|other| is_stopped && other.standing != StandingView::Lost)
        .map(loss_of)
        .collect();
    if view.replacement.is_some() {
        lines.push(REPLACED_LOSE.to_owned());
    }

    let question = if is_stopped {
        "Sell here instead?"
    } else if view.awaits_take_over() {
        "Let buyers in?"
    } else {
        "Keep selling here?"
    };
    Some(format!(
        "{}\nThis generation stores {} orders. {question}",
        lines.join("\n"),
        generation.orders
    ))
}

fn loss_of(other: &OtherGenerationView) -> String {
    let generation = &other.generation;
    let changes = match generation.began_at {
        _ if !generation.has_changes => "It had accepted no change of its own".to_owned(),
        Some(at) => format!("It has accepted changes since {}", local_time(at)),
        None => "It is the original cluster".to_owned(),
    };

    format!(
        "This stops {}. {changes}, and stored {} orders at the last contact. Every change that it \
         has accepted since the two parted is discarded, and those units are sold again. Save the \
         changes first, with `qiang flows export --server {}`.",
        name_of(other),
        generation.orders,
        printable(&other.http_address)
    )
}

fn name_of(other: &OtherGenerationView) -> String {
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
