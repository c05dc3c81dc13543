//! `qiang raft transfer-leader`, `move-leaders` and `rebalance`: placement of leaders and replicas.

use std::time::{Duration, Instant};

use clap::Args;
use qiang_api::reply::cluster_view::{ClusterView, GroupView, MoveJson, MovesJson};
use qiang_consumers::client::Client;
use qiang_consumers::client::cluster_view::outsider_warning;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{print_stderr, printable};
use qiang_engine::routing::SHARDS;
use serde_json::json;
use tokio::time::sleep;

use super::status::check_quorum;
use super::wait::{POLL_INTERVAL, wait};
use super::{WaitArgs, done, revision, sales};
use crate::cli::Session;
use crate::cli::cells::shown;
use crate::cli::output::table;
use crate::cli::progress::{Progress, Stage};

/// How long a move waits for a leader with a quorum. A node waits as long by default.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct TransferArgs {
    /// The new leader; it must be a voter
    #[arg(value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
    node: u64,
    #[command(flatten)]
    waiting: WaitArgs,
}

#[derive(Debug, Args)]
pub(crate) struct MoveArgs {
    /// The data centre
    #[arg(long, value_name = "NAME")]
    dc: String,
    #[command(flatten)]
    waiting: WaitArgs,
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct RebalanceArgs {
    /// Only show what would be moved
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    waiting: WaitArgs,
}

pub(super) async fn transfer(args: &TransferArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;

    let node = args.node;
    // Any shard would do, because all shards share one leader.
    let path = "/v1/cluster/shards/0/leader";
    let response = client.post(path, Some(&json!({"node_id": node}))).await?;
    let revision = revision(&response)?;

    let title = format!("moving leadership to node {node}");
    if args.waiting.no_wait {
        // The change is already committed, so a failure of this request is ignored.
        let view = client.cluster(false).await.ok();
        if let Some(absence) = view.and_then(|view| view.absence_of_leader(node)) {
            print_stderr(absence);
        }
        return done(out, revision, &title);
    }

    let progress = Progress::new(title, "steps");
    wait(client, revision, progress, |view| transferred(view, node)).await?;
    done(out, revision, &format!("node {node} leads all shards"))
}

/// Whether `node` leads and accepts writes yet. Fails if it is no longer the planned leader.
pub(super) fn transferred(view: &ClusterView, node: u64) -> Result<Stage, Failure> {
    let shard =
        view.shards.first().ok_or_else(|| Failure::Server("the node shows no shard".to_owned()))?;
    if shard.planned_leader != Some(node) {
        return Err(Failure::Refused(
            "another client changed the leader of the shards in the meantime".to_owned(),
        ));
    }

    let leads = shard.is_led_as_planned() && !sales::lack_leader(view);
    Ok(Stage { blocked_by: view.absence_of_leader(node), ..Stage::of(usize::from(leads), 1) })
}

pub(super) async fn move_all(args: &MoveArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let dc = &args.dc;

    let before = view_with_quorum(client).await?;
    // An earlier run may already have changed the desired state. In that case, only wait for the
    // move to finish.
    let planned_at = if is_move_planned(&before, dc) {
        before.revision
    } else {
        let response = client.post("/v1/cluster/preferred-dc", Some(&json!({"dc": dc}))).await?;
        revision(&response)?
    };

    let revision = match substitute_leader(&before, dc) {
        Some(node) => plan_substitute(client, node).await?.unwrap_or(planned_at),
        None => planned_at,
    };

    if args.waiting.no_wait {
        return done(out, revision, &format!("moving leaders to data centre {dc}"));
    }

    let progress = Progress::new(format!("moving leaders to data centre {dc}"), "steps");
    wait(client, revision, progress, |view| Ok(moved(view))).await?;
    done(out, revision, &format!("data centre {dc} leads all shards"))
}

/// The cluster's status, once it has a quorum. An election in progress is awaited.
async fn view_with_quorum(client: &Client) -> Result<ClusterView, Failure> {
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    loop {
        let view = client.cluster(false).await?;
        match check_quorum(&view) {
            Ok(()) => return Ok(view),
            Err(failure) if Instant::now() >= deadline => return Err(failure),
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Whether the desired state already places all leaders in `dc`.
pub(super) fn is_move_planned(view: &ClusterView, dc: &str) -> bool {
    let in_dc = |id: u64| view.node(id).is_some_and(|node| node.dc == dc);
    let planned = |group: &GroupView| group.planned_leader.is_some_and(in_dc);
    view.preferred_dc == dc && view.shards.iter().all(planned)
}

/// The voter that must be named as the leader in `dc`, because the plan may have one that cannot
/// lead now. The plan ignores stalled and slow disks, and nodes of version 0.8.2 or older also keep
/// a planned leader that is down.
pub(super) fn substitute_leader(view: &ClusterView, dc: &str) -> Option<u64> {
    let sales = view.shards.first()?;
    let in_dc = |id: &u64| view.node(*id).is_some_and(|node| node.dc == dc);
    let is_unavailable = |id: u64| view.absence_of_leader(id).is_some();

    // A planned leader in `dc` stays. Otherwise the plan may choose any voter there.
    let needs_substitute = match sales.planned_leader.filter(in_dc) {
        Some(planned) => is_unavailable(planned),
        None => sales.planned_voters.iter().copied().filter(in_dc).any(is_unavailable),
    };
    if !needs_substitute {
        return None;
    }

    // Prefer the current leader, because a transfer pauses the sale.
    view.available_voters(dc)
        .filter(|node| !node.is_drained())
        .map(|node| node.id)
        .min_by_key(|id| (sales.leader != Some(*id), *id))
}

/// Makes `node` the planned leader, and returns the new revision. If the cluster cannot do that
/// now, it only warns, because the move is planned and ends once the unavailable node is back.
async fn plan_substitute(client: &Client, node: u64) -> Result<Option<u64>, Failure> {
    match client.post("/v1/cluster/shards/0/leader", Some(&json!({"node_id": node}))).await {
        Ok(response) => revision(&response).map(Some),
        Err(failure) => {
            print_stderr(format_args!(
                "warning: cannot choose node {node} in place of an unavailable node: {failure}. \
                 If the leader does not move, run this command again"
            ));
            Ok(None)
        }
    }
}

/// Whether the planned leader leads and accepts writes yet.
pub(super) fn moved(view: &ClusterView) -> Stage {
    let has_moved =
        view.shards.iter().all(GroupView::is_led_as_planned) && !sales::lack_leader(view);
    Stage { blocked_by: absent_leader(view), ..Stage::of(usize::from(has_moved), 1) }
}

/// A notice if the planned leader of the shards is unavailable.
fn absent_leader(view: &ClusterView) -> Option<String> {
    view.absence_of_leader(view.shards.first()?.planned_leader?)
}

pub(super) async fn rebalance(args: RebalanceArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;

    let response = client.get("/v1/cluster/moves").await?;
    let MovesJson { moves, .. } = response.read()?;

    if args.dry_run || moves.is_empty() {
        if out.is_json() {
            return out.json(response.text()?);
        }
        let view = client.cluster(false).await?;
        return out.text(&describe_plan(&moves, &view));
    }

    let response = client.post("/v1/cluster/rebalance", None).await?;
    let revision = revision(&response)?;
    if args.waiting.no_wait {
        return done(out, revision, "replicas and leaders are being moved");
    }

    let progress = Progress::new("moving replicas and leaders".to_owned(), "groups");
    wait(client, revision, progress, |view| {
        Ok(Stage {
            blocked_by: absent_leader(view),
            ..Stage::of(view.groups_as_planned(), view.groups_count())
        })
    })
    .await?;
    done(out, revision, "replicas and leaders are where they should be")
}

/// Describes the planned moves and any current problems. The moves alone would hide problems: they
/// come from the desired state, which does not record which nodes are reachable or leading.
pub(super) fn describe_plan(moves: &[MoveJson], view: &ClusterView) -> String {
    let absent_nodes = view
        .nodes
        .iter()
        .filter(|node| node.is_absent())
        .map(|node| format!("node {} is {}", node.id, printable(&node.state)));

    let groups = view.groups().filter_map(|group| {
        let what = if group.has_quorum == Some(false) {
            "has no leader with a quorum"
        } else if !group.votes_as_planned() {
            "does not have its planned voters yet"
        } else if !group.is_led_as_planned() {
            "does not have its planned leader yet"
        } else {
            return None;
        };
        Some(format!("group {} {what}", group.name()))
    });

    let problems: Vec<String> = match outsider_warning(view) {
        Some(outside) => vec![outside],
        None => absent_nodes.chain(groups).collect(),
    };

    let planned = match (moves, &problems[..]) {
        ([], []) => return "everything is where it should be".to_owned(),
        (_, []) => return plan(moves),
        ([], _) => "a rebalance moves nothing".to_owned(),
        _ => plan(moves),
    };
    format!("{planned}\nproblems, as seen by node {}:\n  {}", view.told_by, problems.join("\n  "))
}

/// Formats the planned moves as a table.
fn plan(moves: &[MoveJson]) -> String {
    let row = |planned: &MoveJson| {
        let lead = planned.lead.as_ref().map(|lead| format!("{} -> {}", shown(lead.from), lead.to));
        vec![shown(&planned.group), shown(&planned.add), shown(&planned.remove), shown(lead)]
    };
    let mut rows: Vec<_> = moves.iter().map(row).collect();

    // The node reports the same move for every shard of the shared log, so merge those rows.
    let shards = usize::from(SHARDS);
    if rows.len() >= shards {
        rows.drain(1..shards);
        "sales".clone_into(&mut rows[0][0]);
    }
    table(&["GROUP", "TO NODES", "FROM NODES", "LEADER"], &rows)
}
