//! The command line. One file per family of commands; each asks a node over HTTP or reads
//! a data directory, prints data on stdout and everything else on stderr, and ends with
//! one of the contract's exit codes.
//!
//! Invariant: the exit code follows from the kind of [`Failure`] alone, so that no command can end
//! differently from another for the same reason.

mod config;
mod flows;
mod generate;
mod grab;
mod node;
mod order;
mod output;
mod promo;
mod raft;
mod sink;
mod timeline;
mod values;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, CommandFactory, Parser, Subcommand};

use output::{Format, Output};
use values::Prompt;

use self::generate::{completions, man_pages};
use self::node::{demo, health, serve};
use crate::client::Client;
use crate::client::address::ServerAddress;
use crate::program::terminal::print_stderr;
use crate::program::{Failure, failure};
use crate::settings::tokens::TokenSource;

/// The top of the command line.
#[derive(Debug, Parser)]
#[command(
    name = "qiang",
    version,
    about = "Flash sales: grabs that are never granted twice and never lost",
    after_help = "Example:\n  qiang demo\n  qiang grab --order o-1 --pin alice --ip 203.0.113.9 open:1",
    arg_required_else_help = true
)]
struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

/// What every command takes.
#[derive(Debug, Args)]
#[command(next_help_heading = "Common options")]
struct GlobalArgs {
    /// The node to ask, host:port or https://host:port; any node answers for all
    #[arg(
        long,
        global = true,
        env = "QIANG_SERVER",
        hide_env_values = true,
        value_name = "ADDRESS",
        default_value = "127.0.0.1:7400"
    )]
    server: ServerAddress,
    /// Token to show where a node asks for one; @FILE for the first in a file, which other
    /// users of this machine do not see
    #[arg(
        long,
        global = true,
        env = "QIANG_TOKEN",
        hide_env_values = true,
        value_name = "TOKEN"
    )]
    token: Option<TokenSource>,
    /// Certificates of the authorities to trust over https, a PEM file; without it
    /// those that this machine trusts
    #[arg(
        long,
        global = true,
        env = "QIANG_CA",
        hide_env_values = true,
        value_name = "FILE"
    )]
    ca: Option<PathBuf>,
    /// How data is printed
    #[arg(
        short = 'o',
        long,
        global = true,
        value_enum,
        value_name = "FORMAT",
        default_value_t = Format::Table
    )]
    output: Format,
    /// Do not ask before what cannot be taken back, or looks like a mistake
    #[arg(long, global = true)]
    yes: bool,
}

#[derive(Debug, Subcommand)]
#[expect(
    clippy::large_enum_variant,
    reason = "there is one, for as long as the program runs"
)]
enum Command {
    /// Run one node
    Serve(serve::ServeArgs),
    /// Run a cluster with sample promotions, to try things
    Demo(demo::DemoArgs),
    /// Promotions: create, look at, change, stop
    #[command(subcommand)]
    Promo(promo::PromoCommand),
    /// Grab units of promotions for an order
    Grab(grab::GrabArgs),
    /// Orders: look at, confirm, cancel
    #[command(subcommand)]
    Order(order::OrderCommand),
    /// How a sale went: when it sold out, who came too late, what was never paid
    Timeline(timeline::TimelineArgs),
    /// The cluster's configuration, and checks of a node's file
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Flows: follow, export, verify, rebuild
    #[command(subcommand)]
    Flows(flows::FlowsCommand),
    /// Bring every flow to a database or a web service
    Sink(sink::SinkArgs),
    /// The cluster: nodes, leaders, recovery
    #[command(subcommand)]
    Raft(raft::RaftCommand),
    /// Ask whether a node should get traffic: for health checks
    Health(health::HealthArgs),
    /// Print a completion script for a shell
    Completions(completions::CompletionsArgs),
    /// Write the manual pages of all commands
    ManPages(man_pages::ManPagesArgs),
}

/// Runs the command line `arguments`, the program's name first, and
/// says how the process should end.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let cli = match Cli::try_parse_from(arguments) {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version go to stdout with code 0, wrong use to stderr
            // with code 2: clap knows which.
            let code = u8::try_from(error.exit_code()).unwrap_or(failure::USAGE);
            return match error.print().map_err(Failure::from) {
                Ok(()) | Err(Failure::ReaderGone) => ExitCode::from(code),
                Err(_) => ExitCode::from(failure::SERVER),
            };
        }
    };
    match dispatch(cli) {
        Ok(()) | Err(Failure::ReaderGone) => ExitCode::SUCCESS,
        Err(failure) => {
            print_stderr(format_args!("error: {failure}"));
            ExitCode::from(failure.exit_code())
        }
    }
}

fn dispatch(cli: Cli) -> Result<(), Failure> {
    let GlobalArgs {
        server,
        token,
        ca,
        output,
        yes,
    } = cli.global;
    let is_list = matches!(
        cli.command,
        Command::Promo(promo::PromoCommand::List(_)) | Command::Order(order::OrderCommand::List(_))
    );
    if output == Format::Csv && !is_list {
        let only = "-o csv is for `qiang promo list` and `qiang order list`";
        return Err(Failure::Usage(only.to_owned()));
    }
    let prompt = Prompt { yes };
    let mut out = Output::stdout(output);
    let client = || Client::new(&server, token.as_ref(), ca.as_deref());
    match cli.command {
        Command::Serve(args) => serve::run(&args, &mut out),
        Command::Demo(args) => block_on(demo::run(args, &mut out)),
        Command::Promo(command) => block_on(promo::run(command, prompt, &client()?, &mut out)),
        Command::Grab(args) => block_on(grab::run(args, &client()?, &mut out)),
        Command::Order(command) => block_on(order::run(command, &client()?, &mut out)),
        Command::Config(command) => block_on(config::run(command, prompt, &client()?, &mut out)),
        Command::Flows(command) => block_on(flows::run(command, &client()?, &mut out)),
        Command::Timeline(args) => block_on(timeline::run(args, &client()?, &mut out)),
        Command::Sink(args) => block_on(sink::run(args, &client()?, &mut out)),
        Command::Raft(command) => block_on(raft::run(command, prompt, &client()?, &mut out)),
        Command::Health(args) => block_on(health::run(&args, &client()?, &mut out)),
        Command::Completions(args) => completions::run(&args, &mut Cli::command(), &mut out),
        Command::ManPages(args) => man_pages::run(&args, Cli::command()),
    }
}

/// Drives a command to its end on this thread: a client needs no more than one.
fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::Server(format!("cannot start the runtime: {error}")))?
        .block_on(command)
}

#[cfg(test)]
mod tests;
