//! The command line, with one module per command group. Commands query a node over HTTP or read a
//! data directory. They print data on stdout and everything else on stderr.
//!
//! Invariant: the exit code depends only on the kind of `Failure`, so the same cause gives the
//! same exit code in every command.

mod archive;
mod audit;
mod cells;
mod changes;
mod check;
mod config;
mod erase;
mod feed_rows;
mod flag_names;
mod flows;
mod generate;
mod grab;
mod help;
mod hints;
mod init;
mod machine;
mod node;
mod order;
mod output;
mod progress;
mod promo;
mod raft;
mod restore;
mod sink;
mod stalls;
mod timeline;
mod token;
mod values;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, CommandFactory, Parser, Subcommand};
use output::{Format, Output};
use qiang_api::tokens::TokenSource;
use qiang_consumers::client::Client;
use qiang_consumers::client::address::ServerList;
use qiang_consumers::program::terminal::print_stderr;
use qiang_consumers::program::url_secrets;
use qiang_consumers::program::{Failure, exit_on_signal_as_init, failure};
use qiang_node::settings::node_config::NodeConfig;
use qiang_node::stderr;
use values::Prompt;

use self::generate::{completions, man_pages};
use self::node::{demo, health, reload, serve};
use self::raft::RaftCommand;

#[derive(Debug, Parser)]
#[command(
    name = "qiang",
    version,
    about = "Flash sales: reserves limited stock for a rush of buyers",
    after_help = "Example:\n  qiang demo\n  qiang promo list\n  qiang status\n\n\
    `qiang COMMAND --help` shows a command's flags and examples.",
    help_template = help::template(),
    arg_required_else_help = true
)]
struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: TopLevelCommand,
}

/// Options that every command accepts.
#[derive(Debug, Args)]
#[command(next_help_heading = "Common options")]
struct GlobalArgs {
    /// The node to connect to, host:port or https://host:port; any node of the cluster works. With
    /// several nodes, separated by commas, the command fails over between them. Defaults to the
    /// node of /etc/qiang/node.toml, or else to 127.0.0.1:7400
    #[arg(
        long,
        global = true,
        env = "QIANG_SERVER",
        hide_env_values = true,
        value_name = "ADDRESS"
    )]
    server: Vec<ServerList>,
    /// Access token, if the node requires one; @FILE uses the first token in a file, which hides it
    /// from other users of this machine
    #[arg(long, global = true, env = "QIANG_TOKEN", hide_env_values = true, value_name = "TOKEN")]
    token: Option<TokenSource>,
    /// PEM file with the CA certificates to trust for https; defaults to the system's trust store
    /// and the CA of /etc/qiang/node.toml
    #[arg(long, global = true, env = "QIANG_CA", hide_env_values = true, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Output format
    #[arg(
        short = 'o',
        long,
        global = true,
        value_enum,
        value_name = "FORMAT",
        default_value_t = Format::Table
    )]
    output: Format,
    /// Skip confirmation prompts for irreversible actions and likely mistakes
    #[arg(long, global = true)]
    yes: bool,
}

// The flag of the commands that change orders. A doc comment would replace their help.
#[derive(Debug, Clone, Copy, Args)]
struct RecoveryArgs {
    /// Repeat a lost change, also before the take-over. It needs the role admin
    #[arg(long, global = true)]
    recovery: bool,
}

impl RecoveryArgs {
    fn apply(self, session: Session) -> Session {
        let client = if self.recovery { session.client.for_recovery() } else { session.client };
        Session { client, ..session }
    }
}

#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "only one value exists per process")]
enum TopLevelCommand {
    /// Run one node
    Serve(serve::ServeArgs),
    /// Run a local demo cluster with sample promotions
    Demo(crate::demo::DemoOptions),
    /// Write the settings, certificates and tokens of a production cluster
    Init(init::InitArgs),
    /// Check whether the cluster is ready for a sale, and show what to fix
    Check(check::ClusterCheckArgs),
    /// Promotions: create, show, change, stop
    #[command(subcommand)]
    Promo(promo::PromoCommand),
    /// Reserve (grab) units of promotions for an order
    Grab {
        #[command(flatten)]
        args: grab::GrabArgs,
        #[command(flatten)]
        recovery: RecoveryArgs,
    },
    /// Orders: show, list, confirm, change, cancel
    Order {
        #[command(subcommand)]
        command: order::OrderCommand,
        #[command(flatten)]
        recovery: RecoveryArgs,
    },
    /// Erase a buyer: remove an account, its IP addresses and its keys from all orders and changes
    Erase(erase::EraseArgs),
    /// Show a sale over time: when it sold out, refused grabs, unpaid orders
    Timeline(timeline::TimelineArgs),
    /// Show or change the cluster configuration, or check a node's configuration file
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Print or follow the change feed: one event for each decision, in commit order
    Changes(changes::ChangesArgs),
    /// Print the audit trail: which token changed a promotion, an order or the cluster
    Audit(audit::AuditArgs),
    /// Flows (each shard's records): verify or replay the counters, print, export
    #[command(subcommand)]
    Flows(flows::FlowsCommand),
    /// Copy orders and their changes to a database, a webhook or Kafka
    Sink(sink::SinkArgs),
    /// Continuously archive the cluster to a directory, for point-in-time restore
    Archive(archive::ArchiveArgs),
    /// Create the data directory of a new one-node cluster from an archive, a backup or SQL tables
    Restore(restore::RestoreArgs),
    /// The cluster: nodes, leaders, recovery
    #[command(subcommand)]
    Raft(RaftCommand),
    /// Show nodes and Raft groups; exit code 6 if the cluster or the responding node is unhealthy
    #[command(
        after_help = "Example:\n  qiang status\n  qiang status --stale --server 127.0.0.1:7402\n  \
        qiang status -o json\n\n\
        COMMIT is the number of entries that a node knows to be committed; LAG is how many of those it has not applied \
        yet. Both are summed over the node's groups. ADDRESS is the node's HTTP address. JSON also shows every shard.\n\
        There are two Raft groups: sales, the log shared by all shards, and meta, the cluster's metadata.\n\
        Warnings go to stderr. During an upgrade to a newer protocol, a line there says whether a rollback is possible."
    )]
    Status(raft::StatusArgs),
    /// Save the state of the whole cluster to a file
    #[command(
        after_help = "Example:\n  qiang backup backup.qiang\n  qiang backup backup.qiang --yes --server 127.0.0.1:7402\n\n\
        The cluster keeps serving. The backup contains every change that was acknowledged before it started. It holds \
        the state, not the flows. An existing file is replaced only after confirmation or with --yes. If it is a backup of \
        another cluster, it is kept as FILE.CLUSTER_ID."
    )]
    Backup(raft::SaveArgs),
    /// Access tokens: generate one, or show what one may do
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Check whether a node is ready for traffic
    Health(health::HealthArgs),
    /// Reload the tokens and certificates of this machine's node, as `systemctl reload` does
    Reload(reload::ReloadArgs),
    /// Print a completion script for a shell
    Completions(completions::CompletionsArgs),
    /// Write the manual pages of all commands
    ManPages(man_pages::ManPagesArgs),
}

impl TopLevelCommand {
    /// Whether the command handles the stop signals itself, to shut down gracefully.
    fn stops_gracefully(&self) -> bool {
        match self {
            Self::Serve(_) | Self::Demo(_) | Self::Sink(_) => true,
            Self::Archive(args) => args.runs_archiver(),
            _ => false,
        }
    }
}

/// Parses and runs `arguments`, whose first element is the program name. Returns the exit code.
///
/// `commit` is the Git commit that the binary was built from, if it is known.
pub fn run(arguments: impl IntoIterator<Item = OsString>, commit: Option<&str>) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let cli = match Cli::try_parse_from(&arguments) {
        Ok(cli) => cli,
        Err(mut error) => {
            url_secrets::hide_in(&mut error);
            hints::add_to(&mut error);

            // clap prints help and version to stdout with code 0, and usage errors to stderr with
            // code 2.
            let code = u8::try_from(error.exit_code()).unwrap_or(failure::USAGE);
            let printed = error.print();

            // Scripts parse the version line, so it stays alone on stdout.
            if error.kind() == clap::error::ErrorKind::DisplayVersion {
                print_stderr(format_args!("commit {}", commit.unwrap_or("unknown")));
            }

            return match printed.map_err(Failure::from) {
                Ok(()) | Err(Failure::ReaderGone) => ExitCode::from(code),
                Err(_) => ExitCode::from(failure::SERVER),
            };
        }
    };

    let code = match dispatch(cli, &arguments) {
        Ok(()) | Err(Failure::ReaderGone) => ExitCode::SUCCESS,
        Err(failure) => {
            let message = flag_names::message(&failure, Cli::command(), &arguments);
            stderr::print_error(format_args!("error: {message}"));
            ExitCode::from(failure.exit_code())
        }
    };
    stderr::flush();
    code
}

/// The client, the prompt and the output of a command that sends requests to a node.
struct Session {
    client: Client,
    prompt: Prompt,
    out: Output,
}

fn dispatch(cli: Cli, arguments: &[OsString]) -> Result<(), Failure> {
    let GlobalArgs { server, token, ca, output, yes } = cli.global;
    let is_list = matches!(
        cli.command,
        TopLevelCommand::Promo(promo::PromoCommand::List(_))
            | TopLevelCommand::Order { command: order::OrderCommand::List(_), .. }
    );
    if output == Format::Csv && !is_list {
        let message = "-o csv is for `qiang promo list` and `qiang order list`";
        return Err(Failure::Usage(message.to_owned()));
    }

    if !cli.command.stops_gracefully() {
        exit_on_signal_as_init()?;
    }

    let prompt = Prompt { yes };
    let mut out = Output::stdout(output);
    let is_copy = matches!(&cli.command, TopLevelCommand::Restore(args) if args.is_copy());
    let servers: Vec<_> = server.into_iter().flat_map(|list| list.0).collect();
    let client = || {
        let local = if is_copy { NodeConfig::default() } else { machine::settings()? };
        machine::client(&local, &servers, token.as_ref(), ca.as_deref())
    };
    let session = || {
        let client = client()?;
        let out = Output::stdout(output);
        Ok::<_, Failure>(Session { client, prompt, out })
    };

    match cli.command {
        TopLevelCommand::Serve(args) => serve::run(&args, &mut out),
        TopLevelCommand::Demo(args) => block_on(demo::run(args, &mut out)),
        TopLevelCommand::Init(args) => init::run(&args, &mut out),
        TopLevelCommand::Check(args) => block_on(check::run(args, &mut session()?)),
        TopLevelCommand::Promo(command) => {
            block_on(promo::run(command, arguments, &mut session()?))
        }
        TopLevelCommand::Grab { args, recovery } => {
            block_on(grab::run(args, &mut recovery.apply(session()?)))
        }
        TopLevelCommand::Order { command, recovery } => {
            block_on(order::run(command, &mut recovery.apply(session()?)))
        }
        TopLevelCommand::Erase(args) => block_on(erase::run(args, &mut session()?)),
        TopLevelCommand::Config(command) => {
            block_on(config::run(command, client, prompt, &mut out))
        }
        TopLevelCommand::Changes(args) => block_on(changes::run(args, &mut session()?)),
        TopLevelCommand::Audit(args) => block_on(audit::run(args, &mut session()?)),
        TopLevelCommand::Flows(command) => block_on(flows::run(command, &mut session()?)),
        TopLevelCommand::Timeline(args) => block_on(timeline::run(args, &mut session()?)),
        TopLevelCommand::Sink(args) => block_on(sink::run(args, &mut session()?)),
        TopLevelCommand::Archive(args) => block_on(archive::run(args, client, &mut out)),
        TopLevelCommand::Restore(args) => block_on(restore::run(&args, client, prompt, &mut out)),
        TopLevelCommand::Raft(command) => block_on(raft::run(command, &mut session()?)),
        TopLevelCommand::Status(args) => block_on(raft::status(args, &mut session()?)),
        TopLevelCommand::Backup(args) => block_on(raft::backup(&args, &mut session()?)),
        TopLevelCommand::Token(token::TokenCommand::New(args)) => token::new(&args, &mut out),
        TopLevelCommand::Token(token::TokenCommand::Show) => block_on(token::show(&mut session()?)),
        TopLevelCommand::Health(args) => block_on(health::run(&args, &mut session()?)),
        TopLevelCommand::Reload(args) => reload::run(&args, &mut out),
        TopLevelCommand::Completions(args) => {
            completions::run(&args, &mut Cli::command(), &mut out)
        }
        TopLevelCommand::ManPages(args) => man_pages::run(&args, Cli::command(), &mut out),
    }
}

/// Runs a command to completion on a single-threaded runtime, which is enough for a client.
fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::Server(format!("cannot start the runtime: {error}")))?
        .block_on(command)
}

#[cfg(test)]
mod tests;
