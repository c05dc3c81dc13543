//! `qiang flows`: every accepted change in commit order, from a node or from a data directory,
//! and what can be proved with them.

mod export;
mod line;
mod rebuild;
mod report;
mod tail;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use qiang_engine::{OrderId, PromotionId};

use super::output::Output;
use crate::client::Client;
use crate::program::Failure;
use crate::sink;
use crate::verify::{offline, online};

/// What to do with flows.
#[derive(Debug, Subcommand)]
#[command(
    after_help = "Example:\n  qiang flows tail --follow\n  qiang flows verify\n  qiang flows rebuild --data-dir qiang-data"
)]
pub(crate) enum FlowsCommand {
    /// Print flows, and follow them
    #[command(
        after_help = "Example:\n  qiang flows tail\n  qiang flows tail --promotion A --follow\n  \
        qiang flows tail --shard 3 --after 1200 --limit 50 -o json\n\n\
        Every flow has a cursor that grows within its shard. A reader that goes on with --after CURSOR misses none and\n\
        sees none twice."
    )]
    Tail(TailArgs),
    /// Write flows as NDJSON, from a node or from the data directory of a stopped one
    #[command(after_help = "Example:\n  qiang flows export > flows.ndjson\n  \
        qiang flows export --data-dir qiang-data --shard 3 --out shard-3.ndjson\n  \
        qiang flows export --data-dir qiang-data --salvage --out flows.ndjson\n\n\
        With --salvage, damaged data does not end it: what is whole is written, and what is missing is told, with exit code 5.")]
    Export(ExportArgs),
    /// Compare every promotion's counters with its flows; exit code 6 if they differ
    #[command(
        after_help = "Example:\n  qiang flows verify\n  qiang flows verify --data-dir qiang-data\n\n\
        Asks a running node, also one that is serving grabs; with --data-dir it reads the data of a stopped one."
    )]
    Verify(VerifyArgs),
    /// Rebuild every counter from the flows alone, from the data directory of a stopped node
    #[command(
        after_help = "Example:\n  qiang flows rebuild --data-dir qiang-data\n  \
        qiang flows rebuild --data-dir qiang-data --out states.ndjson\n  \
        qiang flows rebuild --from-sql mysql://qiang@db.example/qiang --data-dir /var/lib/new\n\n\
        But for --from-sql the directory stays as it is. The counters are compared with those that the newest snapshot leads to; exit code 6\n\
        if they differ. Where data is damaged, they are those before the damage or of the newest snapshot, whichever is\n\
        later. What is missing is told, and the exit code is 5."
    )]
    Rebuild(RebuildArgs),
}

/// Which flows to print.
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
    /// Only flows after this one; a cursor belongs to its shard
    #[arg(long, value_name = "CURSOR")]
    after: Option<u64>,
    /// At most so many
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
    /// Wait for further flows instead of ending
    #[arg(short, long)]
    follow: bool,
}

/// Which flows to write, and where.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Only this shard
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(..i64::from(qiang_engine::routing::SHARDS)))]
    shard: Option<u16>,
    /// Only flows after this one; a cursor belongs to its shard
    #[arg(long, value_name = "CURSOR", requires = "shard")]
    after: Option<u64>,
    /// Read the data of a stopped node
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// Write what is whole where data is damaged, and tell what is missing
    #[arg(long, requires = "data_dir")]
    salvage: bool,
    /// Write to this file, which must not exist yet, instead of stdout
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// What to verify.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Verify the data of a stopped node instead of asking a running one
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
}

/// What to rebuild from.
#[derive(Debug, Args)]
pub(crate) struct RebuildArgs {
    /// The data of a stopped node; with --from-sql, that of a new one, absent or empty
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: PathBuf,
    /// Make that directory from the tables that `qiang sink` keeps in this database
    #[arg(long, value_name = "DATABASE", conflicts_with_all = ["ignore_snapshots", "out"])]
    from_sql: Option<sink::DatabaseUrl>,
    /// The file that the database's password is in, unless it is in `QIANG_DATABASE_PASSWORD`
    #[arg(long, value_name = "FILE", requires = "from_sql")]
    password_file: Option<PathBuf>,
    /// Do not even look at snapshots: nothing is compared then
    #[arg(long)]
    ignore_snapshots: bool,
    /// Also write every promotion and order to this file, which must not exist yet
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// Runs the command.
pub(crate) async fn run(
    command: FlowsCommand,
    client: &Client,
    out: &mut Output,
) -> Result<(), Failure> {
    match command {
        FlowsCommand::Tail(args) => tail::run(&args, client, out).await,
        FlowsCommand::Export(args) => export::run(&args, client, out).await,
        FlowsCommand::Verify(args) => match &args.data_dir {
            Some(dir) => report::print(&offline::verify(dir)?, out),
            None => report::print(&online::verify(client).await?, out),
        },
        FlowsCommand::Rebuild(args) => match &args.from_sql {
            Some(address) => {
                // The drivers of databases have runtimes of their own.
                let password_file = args.password_file.clone();
                let address = address.clone();
                let read = move || sink::backup_of(&address, password_file.as_ref());
                let file = std::thread::spawn(read).join();
                let file =
                    file.map_err(|_| Failure::Server("reading the tables broke off".to_owned()))??;
                super::raft::restore(file.path(), &args.data_dir, out)
            }
            None => rebuild::run(&args, out),
        },
    }
}

/// The shards that a command is about.
fn shards(only: Option<u16>) -> std::ops::Range<u16> {
    only.map_or(0..qiang_engine::routing::SHARDS, |shard| shard..shard + 1)
}
