//! `qiang raft primary`: chooses the data centre that continues alone if the other one fails. Also
//! has what `status` and `recover` say about that layout.

use clap::{ArgGroup, Args};
use qiang_api::reply::cluster_view::{ClusterView, GroupView, PrimaryState, PrimaryView};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::printable;
use serde_json::json;

use super::wait::wait;
use super::{WaitArgs, done, revision};
use crate::cli::Session;
use crate::cli::cells::local_time;
use crate::cli::progress::{Progress, Stage};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub(crate) struct PrimaryArgs {
    /// The data centre to make primary
    #[arg(long, value_name = "NAME", group = "action")]
    dc: Option<String>,
    /// With --dc: how long the other data centre may store nothing before the primary continues
    /// alone [default: unchanged, at first 5s]
    #[arg(long, value_name = "DURATION", value_parser = qiang_api::units::milliseconds,
        conflicts_with_all = ["none", "continue_alone"])]
    timeout_ms: Option<u64>,
    /// Return to the layout without a primary, in which sales need both data centres
    #[arg(long, group = "action")]
    none: bool,
    /// Confirm that the other data centre was not recovered, so that a primary that has started
    /// without it continues alone
    #[arg(long, group = "action")]
    continue_alone: bool,
    #[command(flatten)]
    waiting: WaitArgs,
}

pub(super) async fn run(args: &PrimaryArgs, session: &mut Session) -> Result<(), Failure> {
    if args.continue_alone {
        return continue_alone(args.waiting, session).await;
    }

    let Session { client, prompt, out } = session;
    let (title, result) = match &args.dc {
        Some(dc) => (
            format!("making data centre {dc} the primary"),
            format!("data centre {dc} is the primary"),
        ),
        None => (
            "returning to the layout without a primary".to_owned(),
            "the cluster has no primary data centre".to_owned(),
        ),
    };

    if let Some(dc) = &args.dc
        && client.cluster(true).await?.primary.is_none()
    {
        prompt.confirm(&format!(
            "Make data centre {dc} the primary? If the other data centre fails, {dc} keeps selling alone. \
             Until the other one has caught up again, losing {dc} loses the grabs that it sold alone."
        ))?;
    }

    let mut body = json!({"dc": args.dc});
    if let Some(timeout_ms) = args.timeout_ms {
        body["timeout_ms"] = timeout_ms.into();
    }
    let revision = revision(&client.post("/v1/cluster/primary", Some(&body)).await?)?;
    if args.waiting.no_wait {
        return done(out, revision, &title);
    }

    let progress = Progress::new(title, "steps");
    wait(client, revision, progress, |view| changed(view, args.dc.as_deref())).await?;
    done(out, revision, &result)
}

/// Counts the groups that have their planned voters and leader, and the change of the site mode.
pub(super) fn changed(view: &ClusterView, dc: Option<&str>) -> Result<Stage, Failure> {
    let primary = view.primary.as_ref();
    if primary.and_then(|primary| primary.dc.as_deref()) != dc {
        return Err(Failure::Refused(
            "another client changed the primary in the meantime".to_owned(),
        ));
    }

    let is_in_effect = match primary {
        Some(primary) => dc.is_some() && primary.state != PrimaryState::Pending,
        None => true,
    };

    let absent = view.nodes.iter().find(|node| node.is_absent());
    let is_placed = |group: &&GroupView| {
        group.votes_as_planned() && (group.is_led_as_planned() || has_stand_in(view, group, dc))
    };
    let steps_done = view.groups().filter(is_placed).count() + usize::from(is_in_effect);
    Ok(Stage {
        blocked_by: absent.map(|node| format!("node {} is {}", node.id, printable(&node.state))),
        ..Stage::of(steps_done, view.groups_count() + 1)
    })
}

/// Whether the planned leader is down, and another node leads in its place. With a primary `dc`,
/// that node must be in it.
fn has_stand_in(view: &ClusterView, group: &GroupView, dc: Option<&str>) -> bool {
    let planned = group.planned_leader.and_then(|id| view.node(id));
    let leader = group.leader.and_then(|id| view.node(id));
    planned
        .zip(leader)
        .is_some_and(|(planned, leader)| planned.is_absent() && dc.is_none_or(|dc| leader.dc == dc))
}

async fn continue_alone(waiting: WaitArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, prompt, out } = session;

    let view = client.cluster(true).await?;
    if let Some(why) = view.node(view.told_by).and_then(|node| node.fenced.as_ref()) {
        return Err(Failure::Refused(format!(
            "split brain: this side cannot continue alone, because {}. See docs/operations/split-brain.md",
            printable(why)
        )));
    }

    let revision = view.revision;
    prompt.confirm(
        "Continue without the other data centre? Confirm only if nobody has run `qiang raft recover` there. \
         Otherwise both data centres sell the same stock.",
    )?;

    let path = "/v1/cluster/primary/continue-alone";
    client.post(path, None).await?;

    if !waiting.no_wait {
        let progress = Progress::new("continuing alone".to_owned(), "steps");
        let resumed = |view: &ClusterView| {
            let sells = view.shards.iter().all(|shard| shard.deciding);
            Ok(Stage::of(usize::from(sells), 1))
        };
        wait(client, revision, progress, resumed).await?;
    }

    done(out, revision, "the primary data centre continues alone")
}

/// The line of `qiang status` on where grabs are stored. It is a warning while that is one data
/// centre.
pub(super) fn status_line(view: &ClusterView) -> Option<String> {
    let primary = view.primary.as_ref()?;
    if let Some(alone) = &primary.alone {
        return Some(format!(
            "warning: grabs are stored in one data centre, {}, since {}. Losing it would lose them: restore the other data centre",
            printable(&alone.dc),
            local_time(alone.since)
        ));
    }

    let Some(dc) = &primary.dc else {
        return Some("the cluster is returning to the layout without a primary".to_owned());
    };
    Some(format!(
        "data centre {} is the primary: it continues alone if the other one stores nothing for {}",
        printable(dc),
        timeout(primary)
    ))
}

/// Says that a lone primary keeps overdue orders, if it does.
pub(super) fn overdue_notice(view: &ClusterView) -> Option<String> {
    view.primary.as_ref()?.alone.as_ref()?;
    Some(format!(
        "warning: overdue orders keep their units, the oldest since {}. A primary that is alone expires an order only \
         outage_hold_ms_max after a later grab or confirm, because its payment may be unable to arrive",
        local_time(view.overdue_since?)
    ))
}

/// Fails if sales wait for an operator's confirmation.
pub(super) fn check_not_waiting(view: &ClusterView) -> Result<(), Failure> {
    let state = view.primary.as_ref().map(|primary| primary.state);
    if state != Some(PrimaryState::Waiting) {
        return Ok(());
    }
    Err(Failure::Check(
        "sales are paused: the primary data centre has not reached the other one since all its nodes started. \
         Start the other data centre. If it stays down and nobody has recovered it, run `qiang raft primary --continue-alone`"
            .to_owned(),
    ))
}

/// For the prompt of a recovery in `dc`: what that data centre knows about a primary elsewhere.
pub(super) fn recovery_note(view: &ClusterView, dc: &str) -> Option<String> {
    let primary = view.primary.as_ref()?;
    let lone = primary.alone.as_ref().map(|alone| alone.dc.as_str());
    let other =
        printable(lone.into_iter().chain(primary.dc.as_deref()).find(|other| *other != dc)?);

    let contact = match primary.other_dc_seen_at {
        Some(at) => format!("This node last reached it at {}.", local_time(at)),
        None => "This node has not reached it since it started.".to_owned(),
    };

    let risk = match &primary.alone {
        Some(alone) => format!(
            "It has sold alone since {}, and this node had not caught up: grabs since then may be lost.",
            local_time(alone.since)
        ),
        None => format!(
            "As far as this node knows, every grab is stored in both data centres. But it cannot know whether {other} \
             continued alone, which happens after {} without this data centre. If not, no grab is lost.",
            timeout(primary)
        ),
    };

    Some(format!(
        "Data centre {other} is the primary, so this recovery needs --force. {contact} {risk} \
         Stop its nodes if you can, and send no buyers to them. "
    ))
}

fn timeout(primary: &PrimaryView) -> String {
    format!("{} s", primary.timeout_ms as f64 / 1e3)
}
