//! `qiang raft add-node`, `remove-node` and `drain`: cluster membership and node roles.

use clap::Args;
use qiang_api::reply::cluster_view::{ClusterView, GroupView, NodeView};
use qiang_consumers::client::Client;
use qiang_consumers::client::url::{url_encode, with_query};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::printable;
use qiang_consumers::program::url_secrets::address_without_password;
use serde_json::json;

use super::node_choice::NodeChoice;
use super::redundancy::majority_in_one_dc;
use super::wait::wait;
use super::{WaitArgs, done, revision};
use crate::cli::Session;
use crate::cli::progress::{Progress, Stage};
use crate::init::Host;

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// The node id it was started with
    #[arg(value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
    node: u64,
    /// Its peer address
    #[arg(long, value_name = "HOST:PORT", value_parser = address_without_password)]
    address: String,
    /// The data centre it was started with
    #[arg(long, value_name = "NAME")]
    dc: String,
    /// Add it as a learner, which receives all data but does not vote until it is added without
    /// this flag
    #[arg(long)]
    learner: bool,
    #[command(flatten)]
    waiting: WaitArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// The node
    #[arg(value_name = "ID", value_parser = clap::value_parser!(u64).range(1..),
        required_unless_present = "host")]
    node: Option<u64>,
    /// Instead of an id: the IP address or name of the node's machine
    #[arg(long, value_name = "HOST", conflicts_with = "node")]
    host: Option<Host>,
    /// Remove it even if groups would lose their quorum
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    waiting: WaitArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// The node
    #[arg(value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
    node: u64,
    /// Allow the node to lead again
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    waiting: WaitArgs,
}

pub(super) async fn add(args: &AddArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let node = args.node;

    let mut body = json!({"node_id": node, "address": args.address, "dc": args.dc});
    if args.learner {
        body["learner"] = json!(true);
    }

    let response = client.post("/v1/cluster/nodes", Some(&body)).await?;
    let revision = revision(&response)?;
    if args.waiting.no_wait {
        return done(out, revision, &format!("node {node} is being added"));
    }

    let progress = Progress::new(format!("node {node} joins"), "groups");
    let view = wait(client, revision, progress, |view| joined(view, node, args.learner)).await?;

    let votes = view.node(node).is_some_and(|node| node.voter);
    let message = if args.learner {
        format!("node {node} is a learner; add it again without --learner to promote it")
    } else if votes {
        format!("node {node} serves and votes")
    } else {
        format!(
            "node {node} serves as a non-voting replica, and becomes a voter when another voter is gone"
        )
    };
    done(out, revision, &message)
}

/// Counts the groups in which the node has reached its planned role.
pub(super) fn joined(view: &ClusterView, node: u64, learner: bool) -> Result<Stage, Failure> {
    if view.node(node).is_none() {
        return Err(Failure::Refused(format!(
            "node {node} was removed by another client in the meantime"
        )));
    }

    let is_planned_voter = |group: &&GroupView| group.planned_voters.contains(&node);
    let voter_groups: Vec<&GroupView> =
        view.groups().filter(|group| !learner && is_planned_voter(group)).collect();

    let replica =
        |group: &GroupView| group.replicas.iter().find(|replica| replica.node == node).cloned();
    let has_joined = |group: &GroupView| replica(group).is_some() && group.voters.contains(&node);
    let joined_count = voter_groups.iter().filter(|group| has_joined(group)).count();

    // A node that is not a voter of the meta group must be a learner of it.
    let needs_meta_learner = !voter_groups.iter().any(|group| group.is_meta());
    let is_meta_learner = view.meta.learners.contains(&node) && replica(&view.meta).is_some();

    let done = joined_count + usize::from(needs_meta_learner && is_meta_learner);
    Ok(Stage {
        moved: view.groups().filter_map(replica).map(|replica| replica.applied_index).sum(),
        ..Stage::of(done, voter_groups.len() + usize::from(needs_meta_learner))
    })
}

pub(super) async fn remove(args: &RemoveArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, prompt, out } = session;
    let choice = NodeChoice::of(args.node, args.host.as_ref());
    let node = id_of(&choice.expect("clap requires an id or a host"), client).await?;
    let client = &observer_of_removal(node, client).await?;

    let before = client.cluster(false).await?;
    prompt.confirm(&removal_question(&before, node))?;

    let path = with_query(
        &format!("/v1/cluster/nodes/{}", url_encode(&node.to_string())),
        &[("force", args.force.then(|| "true".to_owned()))],
    );
    let revision = revision(&client.delete(&path).await?)?;
    if args.waiting.no_wait {
        return done(out, revision, &format!("node {node} is being removed"));
    }

    let progress = Progress::new(format!("node {node} leaves"), "groups");
    wait(client, revision, progress, |view| Ok(left(view, node))).await?;

    let advice = if is_diverged(&before, node) {
        "keep its data, which has acknowledged writes that the cluster lacks"
    } else {
        "delete its data directory, but keep any archive on that machine"
    };
    let message = format!("node {node} has left the cluster; stop it and {advice}");
    done(out, revision, &message)
}

/// An id is not looked up, because the cluster itself explains an unknown or removed one.
async fn id_of(choice: &NodeChoice, client: &Client) -> Result<u64, Failure> {
    let host = match choice {
        NodeChoice::Id(id) => return Ok(*id),
        NodeChoice::Host(host) => host,
    };

    let view = client.cluster(false).await?;
    let node = choice.find(&view).map_err(Failure::Usage)?;
    node.map(|node| node.id).ok_or_else(|| {
        Failure::Refused(format!(
            "the cluster has no node on {host}, so nothing was removed. `qiang status` lists the nodes"
        ))
    })
}

/// The confirmation prompt for removing a node, including the risks of the removal.
pub(super) fn removal_question(view: &ClusterView, node: u64) -> String {
    let facts = view.node(node).map_or_else(String::new, |node| {
        let NodeView { http_address, dc, state, .. } = node;
        printable(&format!(" ({http_address} in data centre {dc}, {state})"))
    });
    let question = format!(
        "Remove node {node}{facts} from the cluster? It can rejoin only with an empty data directory."
    );

    let diverged = is_diverged(view, node).then(|| {
        "It has acknowledged writes that the cluster lacks: keep a copy of its data.".to_owned()
    });
    let majority = majority_in_one_dc(view, Some(node)).map(|dc| {
        format!("Data centre {dc} will have a majority of the voters, so its loss can lose acknowledged grabs.")
    });

    [Some(question), diverged, majority].into_iter().flatten().collect::<Vec<_>>().join(" ")
}

fn is_diverged(view: &ClusterView, node: u64) -> bool {
    view.node(node).is_some_and(|node| node.state == "diverged")
}

/// A client that is connected to another node, because `node` cannot observe its own removal.
async fn observer_of_removal(node: u64, client: &Client) -> Result<Client, Failure> {
    let mut client = client.clone();
    while client.cluster(true).await?.told_by == node {
        client = client.without_current_node().ok_or_else(|| {
            Failure::Usage(format!(
                "{} is node {node} itself, which cannot observe its own removal: choose another node with --server",
                client.server()
            ))
        })?;
    }
    Ok(client)
}

/// Counts the groups that a node has left. While the desired state still lists the node, the count
/// stays below the total.
pub(super) fn left(view: &ClusterView, node: u64) -> Stage {
    let holds = |group: &&GroupView| group.voters.contains(&node) || group.learners.contains(&node);
    let total = view.groups_count();
    let free = total - view.groups().filter(holds).count();

    // A node may have left all groups and still be a member of the cluster.
    let is_known = view.node(node).is_some();

    // The node stays in a group until the remaining replicas have copied its flows.
    let lacking: u64 = view
        .groups()
        .flat_map(|group| &group.replicas)
        .map(|replica| replica.lacking_entries)
        .sum();
    Stage { moved: lacking, ..Stage::of(if is_known { free.min(total - 1) } else { total }, total) }
}

pub(super) async fn drain(args: &DrainArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let node = args.node;

    let path = format!("/v1/cluster/nodes/{node}/drain");
    let body = json!({"drain": !args.undo});
    let revision = revision(&client.post(&path, Some(&body)).await?)?;

    if args.undo {
        return done(out, revision, &format!("node {node} may lead again"));
    }
    if args.waiting.no_wait {
        return done(out, revision, &format!("node {node} is being drained"));
    }

    let progress = Progress::new(format!("draining node {node}"), "groups led by others");
    wait(client, revision, progress, |view| drained(view, node)).await?;
    done(
        out,
        revision,
        &format!("node {node} leads nothing; `qiang raft drain {node} --undo` lets it lead again"),
    )
}

/// Counts the groups that a node does not lead.
pub(super) fn drained(view: &ClusterView, node: u64) -> Result<Stage, Failure> {
    let still_led: Vec<&str> = view
        .groups()
        .filter(|group| group.planned_leader == Some(node))
        .map(GroupView::name)
        .collect();
    if !still_led.is_empty() {
        return Err(Failure::Check(format!(
            "no other node can lead these groups, so node {node} still leads them: {}",
            still_led.join(", ")
        )));
    }

    let led_groups = view.groups().filter(|group| group.leader == Some(node));
    let total = view.groups_count();
    Ok(Stage::of(total - led_groups.count(), total))
}
