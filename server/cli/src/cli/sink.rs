//! `qiang sink`: the arguments of the database sink. The other sinks declare their own.

use std::path::PathBuf;

use clap::Args;
use qiang_api::units;
use qiang_consumers::program::Failure;
use qiang_consumers::sink::{
    self, DATABASE_TIMEOUT_S, DatabaseLogin, DatabaseOptions, DatabaseUrl, Destination, FlowOptions,
};

use super::Session;

const EXAMPLE: &str = "Example:\n  export QIANG_DATABASE_PASSWORD=…\n  \
    qiang sink mysql://qiang@127.0.0.1/qiang --create-tables\n  \
    qiang sink postgres://qiang@127.0.0.1/qiang --print-schema\n\n\
    Every flow is applied exactly once, even after a crash: the position is stored with the tables.\n\
        SIGTERM or Ctrl-C stops the sink.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLE, args_conflicts_with_subcommands = true)]
pub(crate) struct SinkArgs {
    #[command(subcommand)]
    command: Option<Destination>,
    #[command(flatten)]
    database: DatabaseArgs,
}

#[derive(Debug, Args)]
struct DatabaseArgs {
    /// The database, without a password: mysql://USER@HOST/DATABASE or
    /// postgres://USER@HOST/DATABASE
    #[arg(value_name = "DATABASE")]
    address: Option<DatabaseUrl>,
    /// Create missing tables
    #[arg(long)]
    create_tables: bool,
    /// Print the statements that create the tables, then exit
    #[arg(long)]
    print_schema: bool,
    /// Repair tables that followed another history or that lack purged flows, then continue. Flows
    /// that the cluster does not have are saved to this file, and the tables to a backup next to
    /// it. After a restore or a forced recovery, it waits for `qiang raft take-over`
    #[arg(long, value_name = "FILE")]
    reconcile: Option<PathBuf>,
    /// Reconcile even if the cluster has none of the tables' promotions, or if the tables cannot be
    /// backed up
    #[arg(long, requires = "reconcile")]
    force: bool,
    /// Read the database password from this file instead of `QIANG_DATABASE_PASSWORD`
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Reconnect if the database does not respond to a statement within this time: seconds, or a
    /// duration such as 2m
    #[arg(long, value_name = "SECONDS", default_value_t = DATABASE_TIMEOUT_S,
        value_parser = units::seconds)]
    database_timeout: u32,
    #[command(flatten)]
    flows: FlowOptions,
}

/// Delivers flows until the process receives a stop signal.
pub(crate) async fn run(args: SinkArgs, session: &mut Session) -> Result<(), Failure> {
    match args.command {
        Some(command) => sink::deliver(command, &session.client).await,
        None => run_database(args.database, session).await,
    }
}

async fn run_database(args: DatabaseArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let address = args.address.ok_or_else(|| {
        Failure::Usage("name a database, `webhook` or `kafka`: see qiang sink --help".to_owned())
    })?;
    if args.print_schema {
        return out.text(address.schema().trim_end());
    }

    let options = DatabaseOptions {
        address,
        create_tables: args.create_tables,
        reconcile: args.reconcile,
        force: args.force,
        login: DatabaseLogin::new(args.password_file.as_ref(), args.database_timeout)?,
        flows: args.flows,
    };
    sink::write(options, client).await
}
