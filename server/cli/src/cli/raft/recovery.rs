//! `qiang raft recover`: continues in one data centre after the other is lost.

use std::time::Duration;

use clap::Args;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use qiang_api::reply::cluster_view::{ClusterView, NodeView};
use qiang_consumers::client::Client;
use qiang_consumers::client::cluster_view::outsider_warning;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use qiang_engine::protocol;
use qiang_raft::{AWAITS_TAKE_OVER, Recovered};
use serde_json::json;

use super::generations::{awaits_generation, with_server};
use super::listed;
use super::primary::recovery_note;
use super::wait::wait;
use crate::cli::Session;
use crate::cli::progress::{Progress, Stage};

/// Time allowed in addition to the usual request timeout, for all recovery steps on all survivors.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(2);

/// What a recovery that may lack orders does in the middle of an upgrade.
const SELLS_AT_ONCE: &str = "The upgrade is not finalized, so the cluster sells at once, even the units of orders \
    that it lacks. Keep buyers out until you have recovered the paid orders and run `qiang raft take-over`.";

#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// The surviving data centre
    #[arg(long, value_name = "NAME")]
    pub(super) dc: String,
    /// A node of the surviving data centre that is also permanently lost
    #[arg(long = "lost-node", value_name = "ID")]
    pub(super) lost_nodes: Vec<u64>,
    /// Recover even if acknowledged grabs are lost: those held by a lost majority, or by a later
    /// incarnation (epoch) of the cluster that is also lost. Sales then wait for
    /// `qiang raft take-over`
    #[arg(long)]
    pub(super) force: bool,
}

pub(super) async fn run(args: &RecoverArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, prompt, out } = session;

    let client = &find_survivor(client, args).await?;
    let before = client.cluster(true).await?;
    prompt.confirm(&confirmation_text(&before, args))?;

    let response = client
        .post_waiting(
            "/v1/cluster/recover",
            &json!({"dc": args.dc, "lost_nodes": args.lost_nodes, "force": args.force}),
            RECOVERY_TIMEOUT,
        )
        .await?;
    let recovered = response.read()?;

    let progress = Progress::new("groups elect their leaders".to_owned(), "groups");
    let after = wait(client, before.revision, progress, |view| Ok(recovered_groups(view))).await?;

    if after.awaits_take_over() {
        let warning = format!("warning: sales have not resumed: {AWAITS_TAKE_OVER}");
        print_stderr(with_server(&warning, client.server()));
    } else if sells_at_once(&before, args) {
        print_stderr(format_args!("warning: {}", with_server(SELLS_AT_ONCE, client.server())));
    }

    if out.is_json() {
        return out.json(response.text()?);
    }
    out.text(&summary(&recovered))
}

/// The confirmation prompt: which nodes are excluded, how they can rejoin, and what may be lost.
pub(super) fn confirmation_text(view: &ClusterView, args: &RecoverArgs) -> String {
    let RecoverArgs { dc, lost_nodes, force } = args;
    let is_lost = |node: &&NodeView| node.dc != *dc || lost_nodes.contains(&node.id);
    let lost: Vec<u64> = view.nodes.iter().filter(is_lost).map(|node| node.id).collect();

    // Only a forced recovery can abandon nodes that have a quorum of their own.
    let risk = if *force {
        "With --force acknowledged grabs may be lost. If the lost nodes are only cut off and have a quorum, they \
         keep selling, and can win when the two sides meet, until you run `qiang raft take-over` here."
    } else {
        "If one of them returns, it is fenced."
    };
    let sales = if sells_at_once(view, args) {
        format!(" {SELLS_AT_ONCE}")
    } else if *force {
        " If grabs may be lost, this side sells nothing until then.".to_owned()
    } else {
        String::new()
    };

    let outside =
        outsider_warning(view).map_or_else(String::new, |outside| format!("Note that {outside}. "));
    let primary = recovery_note(view, dc).unwrap_or_default();
    format!(
        "{outside}{primary}Continue with data centre {dc} alone? The lost nodes ({}) are removed permanently, and \
         must be wiped before they can be added again. {risk}{sales}",
        listed(&lost)
    )
}

/// Whether the recovered cluster may lack orders, but its protocol cannot make it wait.
fn sells_at_once(view: &ClusterView, args: &RecoverArgs) -> bool {
    let may_lack_orders = args.force || view.awaits_take_over();
    may_lack_orders && view.protocol < Some(protocol::RECOVERY_WAITS)
}

/// The only given node, or the first to respond as a member in the surviving data centre. A node
/// that is out of the cluster is never chosen from a list.
async fn find_survivor(client: &Client, args: &RecoverArgs) -> Result<Client, Failure> {
    let nodes = client.each_node();
    if nodes.len() == 1 {
        return Ok(client.clone());
    }

    let ask = |node: Client| async { (node.cluster(true).await, node) };
    let mut responses: FuturesUnordered<_> = nodes.into_iter().map(ask).collect();

    let survives = |node: &NodeView| node.dc == args.dc && !args.lost_nodes.contains(&node.id);
    let mut reasons = Vec::new();
    while let Some((view, node)) = responses.next().await {
        reasons.push(match view {
            Ok(view) if view.node(view.told_by).is_some_and(survives) => {
                match outsider_warning(&view) {
                    Some(warning) => warning,
                    None => return Ok(node),
                }
            }
            Ok(_) => format!("{} is among the lost nodes, but responds", node.server()),
            Err(failure) => failure.to_string(),
        });
    }

    Err(Failure::Usage(format!(
        "a recovery needs one node of data centre {}, and none was found. Name it with --server:\n  {}",
        args.dc,
        reasons.join("\n  ")
    )))
}

/// Counts the groups that have a quorum again. The meta group must also have committed the new
/// generation, because the operator's next steps depend on it: the status and a take-over.
pub(super) fn recovered_groups(view: &ClusterView) -> Stage {
    let is_pending = awaits_generation(view);
    let recovered = view
        .groups()
        .filter(|group| group.has_quorum == Some(true))
        .filter(|group| group.shard.is_some() || !is_pending);
    Stage {
        blocked_by: is_pending.then(|| "the new generation is not committed yet".to_owned()),
        ..Stage::of(recovered.count(), view.groups_count())
    }
}

pub(super) fn summary(recovered: &Recovered) -> String {
    let verb = if recovered.abandoned.len() == 1 { "is" } else { "are" };
    format!(
        "the cluster continues with {}; {} {verb} out of the cluster. This is incarnation {}",
        listed(&recovered.survivors),
        listed(&recovered.abandoned),
        recovered.incarnation
    )
}
