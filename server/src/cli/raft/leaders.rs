//! `qiang raft transfer-leader`, `move-leaders` and `rebalance`: who
//! leads what, and where replicas are.

use clap::Args;
use qiang_engine::routing::SHARDS;
use serde_json::{Value, json};

use super::progress::{Progress, Stage};
use super::wait::wait;
use super::{WaitArgs, done, revision};
use crate::cli::output::{Output, table};
use crate::client::{Client, ClusterView, GroupView};
use crate::program::Failure;
use crate::program::terminal::{cell, print_stderr, printable};

/// Who is to lead the shards.
#[derive(Debug, Args)]
pub(crate) struct TransferArgs {
    /// Any shard, 0 to 15: all sixteen move together
    #[arg(value_name = "SHARD", value_parser = clap::value_parser!(u16).range(0..i64::from(SHARDS)))]
    shard: u16,
    /// The node that is to lead them; it must vote
    #[arg(value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
    node: u64,
    #[command(flatten)]
    waiting: WaitArgs,
}

/// Where leaders are to be.
#[derive(Debug, Args)]
pub(crate) struct MoveArgs {
    /// The data centre
    #[arg(long, value_name = "NAME")]
    dc: String,
    #[command(flatten)]
    waiting: WaitArgs,
}

/// Whether to do it.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct RebalanceArgs {
    /// Only show what would be moved
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    waiting: WaitArgs,
}

pub(super) async fn transfer(
    args: &TransferArgs,
    client: &Client,
    out: &mut Output,
) -> Result<(), Failure> {
    let (shard, node) = (args.shard, args.node);
    let path = format!("/v1/cluster/shards/{shard}/leader");
    let response = client.post(&path, Some(&json!({"node_id": node}))).await?;
    let revision = revision(&response)?;
    let title = format!("the shards go to node {node}");
    if args.waiting.no_wait {
        // The change is made, whatever becomes of this look.
        let view = ClusterView::fetch(client, false).await.ok();
        if let Some(absence) = view.and_then(|view| view.absence_of_leader(node)) {
            print_stderr(absence);
        }
        return done(out, revision, &title);
    }
    let progress = Progress::new(title, "shards");
    let judge = |view: &ClusterView| transferred(view, shard, node);
    let view = wait(client, revision, progress, judge).await?;
    let led = match judge(&view)?.total {
        all if all == view.shards.len() => "all".to_owned(),
        some => format!("{some} of the"),
    };
    done(out, revision, &format!("node {node} leads {led} shards"))
}

/// How many of its shards `node` leads, while the plan is still that it leads `shard`. These are
/// all shards, but in an older cluster with several logs.
pub(super) fn transferred(view: &ClusterView, shard: u16, node: u64) -> Result<Stage, Failure> {
    let group = view.shards.get(usize::from(shard));
    let group = group.ok_or_else(|| Failure::Server(format!("the node shows no shard {shard}")))?;
    if group.planned_leader != Some(node) {
        return Err(Failure::Refused(
            "somebody else has changed the leader of the shards meanwhile".to_owned(),
        ));
    }
    let shards = view.shards.iter();
    let own = shards.filter(|group| group.planned_leader == Some(node));
    let led = own.clone().filter(|group| group.is_led_as_planned());
    Ok(Stage {
        blocked_by: view.absence_of_leader(node),
        ..Stage::of(led.count(), own.count())
    })
}

pub(super) async fn move_all(
    args: &MoveArgs,
    client: &Client,
    out: &mut Output,
) -> Result<(), Failure> {
    let dc = &args.dc;
    let before = ClusterView::fetch(client, false).await?;
    // Asked for a second time, there is nothing to change, but perhaps still to wait for.
    let revision = if is_move_planned(&before, dc) {
        before.revision
    } else {
        let response = client
            .post("/v1/cluster/preferred-dc", Some(&json!({"dc": dc})))
            .await?;
        revision(&response)?
    };
    if args.waiting.no_wait {
        return done(out, revision, &format!("leaders go to data centre {dc}"));
    }
    let progress = Progress::new(format!("leaders go to data centre {dc}"), "shards");
    wait(client, revision, progress, |view| Ok(moved(view))).await?;
    done(out, revision, &format!("data centre {dc} leads all shards"))
}

/// Whether the document has all leaders in `dc` already.
pub(super) fn is_move_planned(view: &ClusterView, dc: &str) -> bool {
    let in_dc = |id: u64| view.node(id).is_some_and(|node| node.dc == dc);
    let planned = |group: &GroupView| group.planned_leader.is_some_and(in_dc);
    view.preferred_dc == dc && view.shards.iter().all(planned)
}

/// How many shards are led as they should be.
pub(super) fn moved(view: &ClusterView) -> Stage {
    let moved = view.shards.iter().filter(|shard| shard.is_led_as_planned());
    Stage {
        blocked_by: absent_leader(view),
        ..Stage::of(moved.count(), view.shards.len())
    }
}

/// Says so if the node that is to lead the shards is away.
fn absent_leader(view: &ClusterView) -> Option<String> {
    view.absence_of_leader(view.shards.first()?.planned_leader?)
}

pub(super) async fn rebalance(
    args: RebalanceArgs,
    client: &Client,
    out: &mut Output,
) -> Result<(), Failure> {
    let planned = client.get("/v1/cluster/moves").await?;
    let json = planned.json()?;
    let moves = json["moves"].as_array().map_or(&[][..], Vec::as_slice);
    if args.dry_run || moves.is_empty() {
        if out.is_json() {
            return out.json(planned.text()?);
        }
        let view = ClusterView::fetch(client, false).await?;
        return out.text(&describe_plan(moves, &view));
    }
    let response = client.post("/v1/cluster/rebalance", None).await?;
    let revision = revision(&response)?;
    if args.waiting.no_wait {
        return done(out, revision, "replicas and leaders are being moved");
    }
    let progress = Progress::new("replicas and leaders move".to_owned(), "groups");
    wait(client, revision, progress, |view| {
        Ok(Stage {
            blocked_by: absent_leader(view),
            ..Stage::of(view.groups_as_planned(), view.groups_count())
        })
    })
    .await?;
    done(
        out,
        revision,
        "replicas and leaders are where they should be",
    )
}

/// What would be moved, and what is amiss besides. Moves follow from the cluster's document alone,
/// which does not know who answers or leads.
pub(super) fn describe_plan(moves: &[Value], view: &ClusterView) -> String {
    let away = view.nodes.iter().filter(|node| node.is_absent());
    let away = away.map(|node| format!("node {} is {}", node.id, printable(&node.state)));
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
        Some(format!("group {} {what}", view.name_of(group)))
    });
    let amiss: Vec<String> = match view.outsider_warning() {
        Some(outside) => vec![outside],
        None => away.chain(groups).collect(),
    };
    let planned = match (moves, &amiss[..]) {
        ([], []) => return "everything is where it should be".to_owned(),
        (_, []) => return plan(moves),
        ([], _) => "a rebalance moves nothing".to_owned(),
        _ => plan(moves),
    };
    format!(
        "{planned}\nnot as it should be, as node {} sees it:\n  {}",
        view.told_by,
        amiss.join("\n  ")
    )
}

/// What would be moved, as a table.
fn plan(moves: &[Value]) -> String {
    let leader = |lead: &Value| match (&lead["from"], &lead["to"]) {
        (_, Value::Null) => "-".to_owned(),
        (from, to) => format!("{} -> {}", cell(from), cell(to)),
    };
    let row = |planned: &Value| {
        vec![
            cell(&planned["group"]),
            cell(&planned["add"]),
            cell(&planned["remove"]),
            leader(&planned["lead"]),
        ]
    };
    let mut rows: Vec<_> = moves.iter().map(row).collect();
    // A node tells the move of the shards' one log once for each shard. An older one may have
    // several logs, which move apart.
    let shards = usize::from(SHARDS);
    let alike = |rows: &[Vec<String>]| rows.iter().all(|row| row[1..] == rows[0][1..]);
    if rows.get(..shards).is_some_and(alike) {
        rows.drain(1..shards);
        "sales".clone_into(&mut rows[0][0]);
    }
    table(&["GROUP", "TO NODES", "FROM NODES", "LEADER"], &rows)
}
