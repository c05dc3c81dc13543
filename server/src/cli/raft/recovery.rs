//! `qiang raft recover`: going on in one data centre after the other is lost.

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use super::listed;
use super::progress::{Progress, Stage};
use super::wait::wait;
use crate::cli::output::Output;
use crate::cli::values::Prompt;
use crate::client::{Client, ClusterView, NodeView};
use crate::program::Failure;

/// How long recovery may take beyond any other answer: every step of it on every survivor.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(2);

/// What is left.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// The data centre that is left
    #[arg(long, value_name = "NAME")]
    pub(super) dc: String,
    /// A node of this data centre that is lost for good, too
    #[arg(long = "lost-node", value_name = "ID")]
    pub(super) lost_nodes: Vec<u64>,
    /// Also where acknowledged grabs are lost: those of a majority that is lost, or of a later life
    /// of the cluster that is lost, too
    #[arg(long)]
    pub(super) force: bool,
}

pub(super) async fn run(
    args: &RecoverArgs,
    prompt: Prompt,
    client: &Client,
    out: &mut Output,
) -> Result<(), Failure> {
    let before = ClusterView::fetch(client, true).await?;
    prompt.confirm(&confirmation_text(&before, args))?;
    let response = client
        .post_waiting(
            "/v1/cluster/recover",
            &json!({"dc": args.dc, "lost_nodes": args.lost_nodes, "force": args.force}),
            RECOVERY_TIMEOUT,
        )
        .await?;
    let recovered = response.json()?;
    let progress = Progress::new("groups elect their leaders".to_owned(), "groups");
    wait(client, before.revision, progress, |view| {
        Ok(writable_groups(view))
    })
    .await?;
    if out.is_json() {
        return out.json(response.text()?);
    }
    out.text(&summary(&recovered))
}

/// What is asked before: who is out, how they come back, and what may be lost with them.
pub(super) fn confirmation_text(view: &ClusterView, args: &RecoverArgs) -> String {
    let RecoverArgs {
        dc,
        lost_nodes,
        force,
    } = args;
    let is_lost = |node: &&NodeView| node.dc != *dc || lost_nodes.contains(&node.id);
    let lost = view.nodes.iter().filter(is_lost);
    let lost: Vec<u64> = lost.map(|node| node.id).collect();
    let risk = if *force {
        " With --force grabs may be lost that were acknowledged."
    } else {
        ""
    };
    let outside = view.outsider_warning();
    let outside = outside.map_or_else(String::new, |outside| format!("Mind that {outside}. "));
    format!(
        "{outside}Go on with data centre {dc} alone? What is not left (nodes {}) is out of the cluster for good: should such a \
         node return, it is fenced, and it can only be wiped and added anew.{risk}",
        listed(&lost)
    )
}

/// How many groups decide again.
pub(super) fn writable_groups(view: &ClusterView) -> Stage {
    let decide = view.groups().filter(|group| group.has_quorum == Some(true));
    Stage::of(decide.count(), view.groups_count())
}

/// What recovery came to.
pub(super) fn summary(recovered: &Value) -> String {
    let numbers = |field: &str| {
        let items = recovered[field].as_array();
        let numbers: Vec<u64> = items
            .into_iter()
            .flatten()
            .filter_map(Value::as_u64)
            .collect();
        listed(&numbers)
    };
    format!(
        "the cluster goes on with nodes {}; nodes {} are out of the cluster. This is incarnation {}",
        numbers("survivors"),
        numbers("abandoned"),
        recovered["incarnation"]
    )
}
