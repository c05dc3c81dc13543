//! `qiang flows`: reads the change feed (every accepted change, in commit order) from a node or a
//! data directory, and verifies counters against it.

mod export;
mod rebuild;
mod report;
mod tail;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use qiang_consumers::program::Failure;
use qiang_consumers::verify::{offline, online};
use qiang_engine::{OrderId, PromotionId};

use super::Session;

#[derive(Debug, Subcommand)]
#[command(
    after_help = "Example:\n  qiang flows verify\n  qiang flows rebuild --data-dir qiang-data"
)]
pub(crate) enum FlowsCommand {
    /// Print the stored flows; to follow a sale, use `qiang changes`
    #[command(
        after_help = "Example:\n  qiang flows tail\n  qiang flows tail --promotion A --follow\n  \
        qiang flows tail --shard 3 --after 1200 --limit 50 -o json\n\n\
        Every flow has a cursor that increases within its shard. Resuming with --after CURSOR neither skips nor \
        repeats a flow."
    )]
    Tail(TailArgs),
    /// Write flows as NDJSON, from a running node or a stopped node's data directory
    #[command(after_help = "Example:\n  qiang flows export > flows.ndjson\n  \
        qiang flows export --data-dir qiang-data --shard 3 --out shard-3.ndjson\n  \
        qiang flows export --data-dir qiang-data --salvage --out flows.ndjson\n\n\
        With --salvage, damaged data does not abort the export. Intact flows are written, missing ones are reported, \
        and the exit code is 5.")]
    Export(ExportArgs),
    /// Compare every promotion's counters with its flows; exit code 6 if they differ or a node has
    /// diverged
    #[command(
        after_help = "Example:\n  qiang flows verify\n  qiang flows verify --data-dir qiang-data\n\n\
        Queries a running node, which may be serving grabs. With --data-dir it reads the data of a stopped node."
    )]
    Verify(VerifyArgs),
    /// Rebuild every counter by replaying the flows in a stopped node's data directory
    #[command(after_help = "Example:\n  qiang flows rebuild --data-dir qiang-data\n  \
        qiang flows rebuild --data-dir qiang-data --out states.ndjson\n\n\
        The directory is not modified. The rebuilt counters are compared with those derived from the newest snapshot; \
        exit code 6 if they differ. If the first flows are gone, after retention or a restore, the replay starts from that \
        snapshot instead, and says so. If data is damaged, the counters are those from just before the damage or from \
        the newest snapshot, whichever is later. Missing entries are reported, and the exit code is 5.")]
    Rebuild(RebuildArgs),
}

#[derive(Debug, Args)]
pub(crate) struct TailArgs {
    /// Only this shard
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(..i64::from(qiang_engine::routing::SHARDS)))]
    shard: Option<u16>,
    /// Only flows about this promotion
    #[arg(long, value_name = "PROMOTION_ID", conflicts_with = "shard")]
    promotion: Option<PromotionId>,
    /// Only flows about this order
    #[arg(long, value_name = "ORDER_ID")]
    order: Option<OrderId>,
    /// Only flows after this cursor; cursors are per shard
    #[arg(long, value_name = "CURSOR")]
    after: Option<u64>,
    /// Print at most this many flows
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
    /// Keep running and print new flows as they are committed
    #[arg(short, long)]
    follow: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Only this shard
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(..i64::from(qiang_engine::routing::SHARDS)))]
    shard: Option<u16>,
    /// Only flows after this cursor; cursors are per shard
    #[arg(long, value_name = "CURSOR", requires = "shard")]
    after: Option<u64>,
    /// Read the data directory of a stopped node
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// If data is damaged, export the intact flows and report what is missing
    #[arg(long, requires = "data_dir")]
    salvage: bool,
    /// Write to this file, which must not exist yet; `-` and the default are stdout
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Verify the data directory of a stopped node instead of querying a running node
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct RebuildArgs {
    /// The data directory of a stopped node
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: PathBuf,
    /// Do not read snapshots. This needs all flows, and the counters are not compared with anything
    #[arg(long)]
    ignore_snapshots: bool,
    /// Also write every promotion and order to this file, which must not exist yet
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

pub(crate) async fn run(command: FlowsCommand, session: &mut Session) -> Result<(), Failure> {
    match command {
        FlowsCommand::Tail(args) => tail::run(&args, session).await,
        FlowsCommand::Export(args) => export::run(&args, session).await,
        FlowsCommand::Verify(args) => match &args.data_dir {
            Some(dir) => report::print(&offline::verify(dir)?, &mut session.out),
            None => report::print(&online::verify(&session.client).await?, &mut session.out),
        },

        FlowsCommand::Rebuild(args) => rebuild::run(&args, &mut session.out),
    }
}

/// The selected shard, or all shards.
fn shards(only: Option<u16>) -> std::ops::Range<u16> {
    only.map_or(0..qiang_engine::routing::SHARDS, |shard| shard..shard + 1)
}
