//! `qiang status`: prints one row per node, including unreachable nodes.

use std::iter::once;
use std::time::{Duration, Instant};

use clap::Args;
use jiff::Timestamp;
use qiang_api::reply::cluster_view::{ClusterView, GroupView, NodeView};
use qiang_consumers::client::cluster_view::{check_replicas_agree, outsider_warning};
use qiang_consumers::client::{Client, ClientResponse};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{print_stderr, printable};
use qiang_engine::limits::CLOCK_TOLERANCE_MS;
use qiang_raft::{Cause, IN_RECOVERY, WITNESS_DC};

use super::generations::{check_split_brain, notices, with_server};
use super::{primary, redundancy, sales, upgrade};
use crate::cli::Session;
use crate::cli::cells::local_time;
use crate::cli::output::table;

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct StatusArgs {
    /// Show only the local view of the queried node, which may be stale; contact no other node
    #[arg(long)]
    stale: bool,
}

/// How long the status waits for a change of the leader to end. A planned one takes milliseconds,
/// and buyers' requests wait for it too, so it does not stop sales.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

const HANDOVER_POLL_INTERVAL: Duration = Duration::from_millis(50);

const COLUMNS: [&str; 10] =
    [">ID", "NAME", "DC", "ADDRESS", "STATE", "VOTER", "ROLE", ">COMMIT", ">LAG", ">DISK-FREE"];

pub(crate) async fn run(args: StatusArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let response = if args.stale {
        client.require_one_node("qiang status --stale")?;
        client.get("/v1/cluster?local=true").await?
    } else {
        status_after_handover(client).await?
    };
    let view: ClusterView = response.read()?;

    out.outlive_reader();
    if out.is_json() {
        out.json(response.text()?)?;
    } else {
        out.text(&rows(&view))?;
        let lines = node_problems(&view)
            .into_iter()
            .chain(hold_notice(&view))
            .chain(sales::lines(&view))
            .chain(notices(&view))
            .chain(primary::status_line(&view))
            .chain(primary::overdue_notice(&view))
            .chain(degraded_notice(&view))
            .chain(redundancy::warnings(&view, Timestamp::now()))
            .chain(upgrade::rollback_notice(&view));
        for line in lines {
            print_stderr(with_server(&line, client.server()));
        }

        if args.stale {
            print_stderr(format_args!("this is the local view of node {}", view.told_by));
            if let Some(outside) = outsider_warning(&view) {
                print_stderr(outside);
            }
        }
    }

    // Check for split brain first. Nodes that fenced themselves after a split brain have no quorum
    // either, and the quorum error would hide the real cause.
    check_split_brain(&view, client.server())?;
    check_health(&view)?;

    // A local view may not show whether there is a quorum, and then nothing has failed.
    for advice in advice_to_keep_voters(&view) {
        print_stderr(advice);
    }
    Ok(())
}

/// Reads the cluster's status. During a change of the leader, it reads it again.
async fn status_after_handover(client: &Client) -> Result<ClientResponse, Failure> {
    let deadline = Instant::now() + HANDOVER_TIMEOUT;
    loop {
        let response = client.get("/v1/cluster").await?;
        if !may_be_in_handover(&response.read()?) || Instant::now() >= deadline {
            return Ok(response);
        }
        tokio::time::sleep(HANDOVER_POLL_INTERVAL).await;
    }
}

/// Whether a group has no working leader, although most voters could elect one.
pub(super) fn may_be_in_handover(view: &ClusterView) -> bool {
    let lacks_leader =
        sales::lack_leader(view) || view.groups().any(|group| group.has_quorum == Some(false));

    let voters = || view.nodes.iter().filter(|node| node.voter);
    let present = voters().filter(|node| !node.is_absent());
    lacks_leader && 2 * present.count() > voters().count()
}

/// Fails with the cluster's worst problem, and names the voters that must keep running. That advice
/// is part of the error, because the JSON output has no warnings.
pub(super) fn check_health(view: &ClusterView) -> Result<(), Failure> {
    match fail_for_worst_problem(view) {
        Err(Failure::Check(problem)) => {
            let lines: Vec<String> = once(problem).chain(advice_to_keep_voters(view)).collect();
            Err(Failure::Check(lines.join("\n")))
        }
        other => other,
    }
}

fn fail_for_worst_problem(view: &ClusterView) -> Result<(), Failure> {
    check_replicas_agree(view)?;

    // An awaited voter and hanging disks cost the quorum too, and the advice for a lost quorum
    // would then mislead.
    check_no_voter_is_awaited(view)?;
    sales::fail_for(view, &[Cause::DiskStalled])?;

    check_quorum(view)?;
    primary::check_not_waiting(view)?;
    sales::fail_for(view, &[Cause::OtherDc, Cause::NoCommit, Cause::MemoryFull, Cause::DiskFull])?;
    sales::check_responding_node(view)
}

/// One line for each faulted or stalled voter that may have the only copy of some orders. An
/// awaited voter and a diverged one have their own advice.
fn advice_to_keep_voters(view: &ClusterView) -> impl Iterator<Item = String> {
    let needs_advice = |node: &&NodeView| {
        view.may_have_only_copy(node)
            && view.awaited_voter != Some(node.id)
            && node.diverged.is_none()
    };

    view.nodes.iter().filter(needs_advice).map(|node| {
        let id = node.id;
        let is_faulted = node.state == "faulted";
        let fault = if is_faulted { "is faulted" } else { "has a stalled disk" };
        if view.nodes.len() == 1 {
            // After a failed repair of deleted log files, only the process has the newest writes.
            let may_restart = node.fault.as_ref().is_some_and(|it| !it.contains("keep it running"));
            let restart = if is_faulted && may_restart { ". Then restart it" } else { "" };
            return format!(
                "Node {id} {fault}, and no other node has its orders. Keep its data, and repair its disk{restart}"
            );
        }

        // A voter reports a wait only after some seconds, and only if enough voters run. But while
        // the election waits for a voter, the other nodes must not simply be started.
        let preparation = match view.awaited_voter {
            None => "start the voters that are down, wait ten seconds, and then ",
            Some(_) => "",
        };
        format!(
            "Keep node {id} running: it {fault}, and may have the only copy of some orders. \
             Before you stop, restart or replace it, {preparation}ask each of the other voters \
             with `qiang status --server ADDRESS` whether the election waits for it. \
             See \"A faulted or stalled voter without a quorum\" in docs/operations/damaged-disk.md"
        )
    })
}

/// Formats the table of nodes.
pub(super) fn rows(view: &ClusterView) -> String {
    let number =
        |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
    let row = |node: &NodeView| {
        let voter = match (node.voter, node.duty.as_deref()) {
            (true, _) => "yes",
            (false, Some("learner")) => "learner",
            (false, _) => "no",
        };
        vec![
            node.id.to_string(),
            printable(&node.name),
            printable(&node.dc),
            printable(&node.http_address),
            printable(&node.state),
            voter.to_owned(),
            role(view, node).to_owned(),
            number(node.commit_index),
            number(node.lag),
            node.disk_free_bytes.map_or_else(|| "-".to_owned(), size),
        ]
    };

    let rows: Vec<_> = view.nodes.iter().map(row).collect();
    table(&COLUMNS, &rows)
}

/// The node's role in the sales group. Nobody leads or follows while there is no quorum.
fn role(view: &ClusterView, node: &NodeView) -> &'static str {
    let is_led = |shard: &GroupView| shard.leader.is_some() && shard.has_quorum != Some(false);
    let has_leader = view.shards.iter().any(is_led);
    if node.is_absent() || !has_leader {
        "-"
    } else if node.leads > 0 {
        "leader"
    } else if node.dc == WITNESS_DC {
        "witness"
    } else if node.voter {
        "follower"
    } else if node.duty.is_some() {
        "learner"
    } else {
        "-"
    }
}

/// Formats a number of bytes as `df -h` does, such as `310M` or `12.5G`.
fn size(bytes: u64) -> String {
    match bytes >> 30 {
        0 => format!("{}M", bytes >> 20),
        _ => format!("{:.1}G", bytes as f64 / f64::from(1 << 30)),
    }
}

fn is_in_recovery(node: &NodeView) -> bool {
    node.problem.as_deref() == Some(IN_RECOVERY)
}

fn is_outdated(node: &NodeView) -> bool {
    node.state == "outdated"
}

/// One line for each node that is faulted, fenced, outdated or stopped by a recovery, has a full
/// memory or disk, or has too much clock skew.
pub(super) fn node_problems(view: &ClusterView) -> Vec<String> {
    let mut lines = Vec::new();
    for node in &view.nodes {
        let mut add = |text: &str| lines.push(format!("node {}: {text}", node.id));
        if let Some(why) = node.fenced.as_ref().or(node.fault.as_ref()) {
            add(&printable(why));
        }

        if is_outdated(node) {
            let why = printable(node.problem.as_deref().unwrap_or_default());
            add(&format!(
                "its binary is too old for the cluster ({why}): keep its data, and restart it with the binary of the other nodes"
            ));
        }

        if is_in_recovery(node) {
            add(IN_RECOVERY);
        }

        if node.memory_full == Some(true) {
            // A node with a stalled disk applies no purge of orders.
            let remedy = match node.disk_stalled {
                Some(true) if view.may_have_only_copy(node) => "repair its stalled disk",
                Some(true) => "repair its stalled disk, or stop the node",
                _ => "give it more memory, or lower order_retention_ms",
            };
            add(&format!("its memory is full, so new grabs are refused: {remedy}"));
        }

        match (node.disk_full, view.disk_full) {
            (Some(true), true) => add(
                "its disk is full, and new grabs are refused: enlarge it, or lower flow_retention_ms",
            ),
            (Some(true), false) => add("its disk is full: enlarge it, or lower flow_retention_ms"),
            _ => {}
        }

        let offset_ms = node.clock_offset_ms.unwrap_or(0);
        if offset_ms.unsigned_abs() > CLOCK_TOLERANCE_MS {
            let seconds = offset_ms.unsigned_abs() as f64 / 1e3;
            let responding_node = view.told_by;
            let side = if offset_ms > 0 { "ahead of" } else { "behind" };
            add(&format!(
                "its clock is {seconds:.1} s {side} the cluster time of node {responding_node}"
            ));
        }
    }
    lines
}

/// Says that the limits are lowered, if they are.
fn degraded_notice(view: &ClusterView) -> Option<String> {
    Some(format!(
        "warning: `degraded` is on, so grab_concurrency and all rate limits are at {} %. To end that, run `qiang config set degraded=false`",
        view.degraded_percent?
    ))
}

/// Says until when expiry is held, if it is.
fn hold_notice(view: &ClusterView) -> Option<String> {
    let hold = view.expiry_hold.as_ref()?;
    let until = local_time(hold.until);
    Some(if hold.reason == "operator" {
        format!(
            "expiry is held until {until}; to end the hold now, run `qiang config set expiry_held_until=null`"
        )
    } else {
        format!("expiry is held until {until} after an outage, so that late confirmations succeed")
    })
}

/// Fails if the responding node elects no leader without the entries of another node.
///
/// A restart can make that node forget that its last entries were committed. Then only its vote
/// protects them, so the advice keeps it in every majority until sales have resumed.
pub(super) fn check_no_voter_is_awaited(view: &ClusterView) -> Result<(), Failure> {
    let Some(voter) = view.awaited_voter else {
        return Ok(());
    };

    Err(Failure::Check(format!(
        "the election waits for node {voter}, which has committed entries that the other voters lack: their disks may have been rolled back.\n\
         Keep node {voter} and its data until `qiang raft wait` succeeds. If it is stopped or replaced while they run, they continue without its orders.\n\
         If node {voter} cannot lead, stop all other nodes first. Then repair and restart node {voter}, and read the voters from its `qiang status --stale`.\n\
         Start just enough voters to form a majority together with node {voter}, beginning in another data centre. Start the rest only once sales have resumed"
    )))
}

/// Fails if any group is known to have no leader with a quorum.
pub(super) fn check_quorum(view: &ClusterView) -> Result<(), Failure> {
    let lost: Vec<&str> = view
        .groups()
        .filter(|group| group.has_quorum == Some(false))
        .map(GroupView::name)
        .collect();
    if lost.is_empty() {
        return Ok(());
    }

    if let Some(outside) = outsider_warning(view) {
        return Err(Failure::Check(outside));
    }

    let responds = |node: &NodeView| node.version.is_some() && !node.is_absent();
    let responds_or_is_kept = |node: &NodeView| responds(node) || view.may_have_only_copy(node);
    let remedy = if view.awaits_recovery() || view.nodes.iter().any(is_in_recovery) {
        "A recovery has not finished: if none is running now, run `qiang raft recover` again"
    } else if view.nodes.iter().any(is_outdated) {
        "Restart the outdated nodes with the binary of the others, and start any node that is down"
    } else if view.nodes.iter().all(responds) {
        "All nodes respond, so check the speed of their disks and the network between them"
    } else if view.nodes.iter().all(responds_or_is_kept) {
        "All nodes respond, but not all can write to their disks"
    } else {
        "Restore the unreachable nodes; if a data centre is permanently lost, see `qiang raft recover --help`"
    };
    Err(Failure::Check(format!(
        "{} of {} groups have no leader with a quorum: {}. {remedy}",
        lost.len(),
        view.groups_count(),
        lost.join(", ")
    )))
}
