//! `qiang raft`: cluster membership, leadership and recovery.
//!
//! Most commands change the cluster's desired state and then wait until the cluster has reached it.
//! `--no-wait` returns at once; the cluster carries out the change in either case.
//!
//! Invariant: exit code 0 means that the change is complete, unless `--no-wait` was given.

mod generations;
mod leaders;
mod node_choice;
mod nodes;
mod primary;
mod readiness;
mod recovery;
mod redundancy;
mod sales;
mod snapshot;
mod status;
mod take_over;
#[cfg(test)]
mod tests;
mod upgrade;
mod wait;

use clap::{Args, Subcommand};
use qiang_api::reply::cluster_view::RevisionJson;
use serde_json::json;

pub(super) use self::generations::with_server;
use self::snapshot::SnapshotCommand;
pub(super) use self::snapshot::{SaveArgs, backup, describe_backup, header_json, unusable};
pub(super) use self::status::{StatusArgs, run as status};
use qiang_consumers::client::ClientResponse;
use qiang_consumers::program::Failure;

use super::Session;
use super::output::Output;

#[derive(Debug, Subcommand)]
#[command(
    after_help = "Example:\n  qiang raft wait\n  qiang raft add-node 5 --address 10.0.0.5:7500 --dc a\n  \
    qiang raft move-leaders --dc b"
)]
pub(crate) enum RaftCommand {
    /// Wait until every node is ready and has caught up, so that one of them can be restarted
    #[command(
        after_help = "Example:\n  qiang raft wait\n  qiang raft wait --host 10.1.0.3 --timeout 30m\n\n\
        Exit code 6 after the timeout. The message names what is still missing."
    )]
    Wait(readiness::ReadinessArgs),
    /// Add a node that was started with `qiang serve --join`
    #[command(after_help = "Example:\n  qiang raft add-node 5 --address 10.0.0.5:7500 --dc a\n  \
        qiang raft add-node 6 --address 10.0.0.6:7500 --dc b --learner\n\n\
        Waits until the node has joined and, if planned, has become a voter. A learner has all data but does not \
        vote; run the same command without --learner to promote it.")]
    AddNode(nodes::AddArgs),
    /// Remove a node permanently; it can rejoin only with an empty data directory
    #[command(
        after_help = "Example:\n  qiang raft remove-node --host 10.1.0.1\n  qiang raft remove-node 5 --force --yes\n\n\
        Waits until other nodes have taken over its replicas."
    )]
    RemoveNode(nodes::RemoveArgs),
    /// Move all leadership off a node, before maintenance
    #[command(after_help = "Example:\n  qiang raft drain 2\n  qiang raft drain 2 --undo")]
    Drain(nodes::DrainArgs),
    /// Transfer the leadership of all shards, which share one leader, to a voter
    #[command(after_help = "Example:\n  qiang raft transfer-leader 2")]
    TransferLeader(leaders::TransferArgs),
    /// Move the leadership of all shards to one data centre
    #[command(after_help = "Example:\n  qiang raft move-leaders --dc b")]
    MoveLeaders(leaders::MoveArgs),
    /// Choose the data centre that keeps selling alone if the other one fails
    #[command(
        after_help = "Example:\n  qiang raft primary --dc a\n  qiang raft primary --dc a --timeout-ms 3s\n  \
        qiang raft primary --none\n\n\
        Grabs are stored in both data centres while both work. The other data centre never continues by itself.\n\
        To maintain the primary data centre, first make the other one primary."
    )]
    Primary(primary::PrimaryArgs),
    /// Assign vacant voter seats and the leadership to the nodes that should have them
    #[command(after_help = "Example:\n  qiang raft rebalance --dry-run\n  qiang raft rebalance")]
    Rebalance(leaders::RebalanceArgs),
    /// Disaster recovery: continue in one data centre after the other is permanently lost
    #[command(after_help = "Example:\n  qiang raft recover --dc b --server 127.0.0.1:7402\n\n\
        --server must include a node of the surviving data centre. Recovery is refused if:\n\
        - a group still has a quorum;\n\
        - a node of the lost data centre responds or still sends messages;\n\
        - a node of the surviving data centre does not respond, unless --lost-node names it;\n\
        - no lost node is a voter in any group.\n\
        Without --force it is also refused if acknowledged grabs would be lost. That is the case if the lost nodes are a \
        majority of a group (as a primary is, or with a witness), or if a survivor knows that the cluster continued \
        elsewhere and that side is lost too. With --force the cluster then sells nothing until `qiang raft take-over`.")]
    Recover(recovery::RecoverArgs),
    /// After a restore, a recovery or a split brain: decide that this side sells, and stop the
    /// other
    #[command(after_help = "Example:\n  qiang raft take-over --server 127.0.0.1:7402\n\n\
        Only one generation of a cluster may sell: the original, or one of its restores and recoveries. Send this to a \
        node of the generation that should sell, while that generation has a quorum. It reverses a lost verdict. After a \
        recovery or a restore with --replace, it also works before the two sides meet. After a restore or a forced \
        recovery, it lets buyers in. If such a cluster has lost, the first take-over only makes it the winner, so that \
        you can recover its paid orders before the second. The command first shows what is \
        discarded, and asks for confirmation. Both sides keep their data directories.")]
    TakeOver,
    /// End an upgrade that `upgrade.hold` holds: switch to the new protocol, which rules out a
    /// rollback
    #[command(after_help = "Example:\n  qiang raft finalize-upgrade\n\n\
        It is refused unless every node responds and runs the new binary.")]
    FinalizeUpgrade,
    /// Verify a file of `qiang backup`
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
}

/// Whether to wait until the cluster has reached the desired state.
#[derive(Debug, Clone, Copy, Args)]
struct WaitArgs {
    /// Do not wait for the change to complete
    #[arg(long)]
    no_wait: bool,
}

pub(crate) async fn run(command: RaftCommand, session: &mut Session) -> Result<(), Failure> {
    let result = match command {
        RaftCommand::Wait(args) => readiness::run(&args, session).await,
        RaftCommand::AddNode(args) => nodes::add(&args, session).await,
        RaftCommand::RemoveNode(args) => nodes::remove(&args, session).await,
        RaftCommand::Drain(args) => nodes::drain(&args, session).await,
        RaftCommand::TransferLeader(args) => leaders::transfer(&args, session).await,
        RaftCommand::MoveLeaders(args) => leaders::move_all(&args, session).await,
        RaftCommand::Primary(args) => primary::run(&args, session).await,
        RaftCommand::Rebalance(args) => leaders::rebalance(args, session).await,
        RaftCommand::Recover(args) => recovery::run(&args, session).await,
        RaftCommand::TakeOver => take_over::run(session).await,
        RaftCommand::FinalizeUpgrade => upgrade::finalize(session).await,
        RaftCommand::Snapshot(SnapshotCommand::Status(args)) => {
            snapshot::status(&args.file, &mut session.out)
        }
    };
    result.map_err(|failure| failure.with_outcome_advice("or check `qiang status`"))
}

/// The revision of the desired state that contains the change.
fn revision(response: &ClientResponse) -> Result<u64, Failure> {
    Ok(response.read::<RevisionJson>()?.revision)
}

/// Prints the result: `message`, or the revision with `-o json`.
fn done(out: &mut Output, revision: u64, message: &str) -> Result<(), Failure> {
    if out.is_json() {
        return out.json(&json!(RevisionJson { revision }).to_string());
    }
    out.text(message)
}

/// Formats node ids as `nodes 1, 2 and 5`.
fn listed(numbers: &[u64]) -> String {
    let texts: Vec<String> = numbers.iter().map(u64::to_string).collect();
    match texts.split_last() {
        None => "no nodes".to_owned(),
        Some((only, [])) => format!("node {only}"),
        Some((last, rest)) => format!("nodes {} and {last}", rest.join(", ")),
    }
}
