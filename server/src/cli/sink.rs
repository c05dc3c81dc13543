//! `qiang sink`: its arguments, and their conversion into the options of [`crate::sink`].

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use hyper::Uri;
use qiang_engine::PromotionId;

use super::output::Output;
use crate::client::Client;
use crate::program::Failure;
use crate::sink::{
    self, DatabaseOptions, DatabaseUrl, Destination, FlowOptions, KafkaOptions, StartPosition,
    WebhookOptions,
};

const EXAMPLE: &str = "Example:\n  export QIANG_DATABASE_PASSWORD=…\n  \
    qiang sink mysql://qiang@127.0.0.1/qiang --create-tables\n  \
    qiang sink postgres://qiang@127.0.0.1/qiang --print-schema\n\n\
    Every flow takes effect once, whatever is killed: the tables know how far they are. SIGTERM and Ctrl-C end it.";

/// Where flows go, and which.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLE, args_conflicts_with_subcommands = true)]
pub(crate) struct SinkArgs {
    #[command(subcommand)]
    command: Option<SinkCommand>,
    #[command(flatten)]
    database: DatabaseArgs,
}

/// Where flows go that go to no database.
#[derive(Debug, Subcommand)]
enum SinkCommand {
    /// Post every flow to a web service, signed as Standard Webhooks says
    Webhook(WebhookArgs),
    /// Send every flow to a topic of Kafka, or of what speaks its protocol
    Kafka(KafkaArgs),
}

/// A database, and what it is to have.
#[derive(Debug, Args)]
struct DatabaseArgs {
    /// The database, without a password: mysql://USER@HOST/DATABASE or
    /// postgres://USER@HOST/DATABASE
    #[arg(value_name = "DATABASE")]
    address: Option<DatabaseUrl>,
    /// Make the tables that are not there
    #[arg(long)]
    create_tables: bool,
    /// Print the statements that make the tables, and end
    #[arg(long)]
    print_schema: bool,
    /// Correct tables that followed another history, or lack flows that nobody has any more, and go
    /// on. Flows that the cluster does not have are put into this file
    #[arg(long, value_name = "FILE")]
    reconcile: Option<PathBuf>,
    /// The file that the database's password is in, unless it is in `QIANG_DATABASE_PASSWORD`
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    flows: FlowArgs,
}

/// Which flows.
#[derive(Debug, Args)]
struct FlowArgs {
    /// Where to begin the first time: with the oldest flow, the next one, or the log entry of a
    /// cursor
    #[arg(long, value_name = "start|now|CURSOR", default_value = "start")]
    from: StartPosition,
    /// Only flows of these types. Orders and promotions have tables of their own, which all flows
    /// keep up to date
    #[arg(long, value_name = "TYPE,…", value_delimiter = ',')]
    types: Vec<String>,
    /// Only flows about this promotion
    #[arg(long, value_name = "PROMOTION_ID")]
    promotion: Option<PromotionId>,
    /// Serve metrics for Prometheus at this address
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Option<SocketAddr>,
}

/// Where flows are sent.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  export QIANG_WEBHOOK_SECRET=whsec_$(openssl rand -base64 32)\n  \
    qiang sink webhook https://shop.example/flows --state webhook.json"
)]
struct WebhookArgs {
    /// The address that every flow is posted to
    #[arg(value_name = "URL")]
    url: Uri,
    /// The file that says how far it is
    #[arg(long, value_name = "FILE")]
    state: PathBuf,
    /// The file that secrets are in, one a line, unless one is in `QIANG_WEBHOOK_SECRET`. With two
    /// of them a request has both signatures, so that a secret can be changed without a pause
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// The file for flows that were refused for as long as --give-up-after
    #[arg(long, value_name = "FILE", default_value = "undelivered.ndjson")]
    dead_letters: PathBuf,
    /// After how many minutes a flow is given up, and the next one is sent
    #[arg(long, value_name = "MINUTES", default_value_t = 24 * 60)]
    give_up_after: u64,
    /// Certificates of the authorities to trust at that address, a PEM file; without it those that
    /// this machine trusts
    #[arg(long, value_name = "FILE")]
    webhook_ca: Option<PathBuf>,
    #[command(flatten)]
    flows: FlowArgs,
}

/// Where flows are sent.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    qiang sink kafka flows --brokers kafka-1:9092,kafka-2:9092 --state kafka.json\n\n\
    Needs the program qiang-sink-kafka beside this one, or in PATH: docs/guides/sinks.md says how to build it.")]
struct KafkaArgs {
    /// The topic
    topic: String,
    /// The brokers to ask first
    #[arg(long, value_name = "HOST:PORT,…")]
    brokers: String,
    /// The file that says how far it is
    #[arg(long, value_name = "FILE")]
    state: PathBuf,
    /// Settings of librdkafka, such as those of TLS and of users: a file with NAME=VALUE on each
    /// line
    #[arg(long, value_name = "FILE")]
    settings: Option<PathBuf>,
    #[command(flatten)]
    flows: FlowArgs,
}

/// Delivers flows until the process receives a stop signal.
pub(crate) async fn run(args: SinkArgs, client: &Client, out: &mut Output) -> Result<(), Failure> {
    match args.command {
        Some(command) => sink::deliver(command.into(), client).await,
        None => run_database(args.database, client, out).await,
    }
}

async fn run_database(
    args: DatabaseArgs,
    client: &Client,
    out: &mut Output,
) -> Result<(), Failure> {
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
        password_file: args.password_file,
        flows: args.flows.into(),
    };
    sink::write(options, client).await
}

impl From<SinkCommand> for Destination {
    fn from(command: SinkCommand) -> Self {
        match command {
            SinkCommand::Webhook(args) => Destination::Webhook(WebhookOptions {
                url: args.url,
                state: args.state,
                secret_file: args.secret_file,
                dead_letters: args.dead_letters,
                give_up_after: Duration::from_secs(args.give_up_after.saturating_mul(60)),
                ca: args.webhook_ca,
                flows: args.flows.into(),
            }),
            SinkCommand::Kafka(args) => Destination::Kafka(KafkaOptions {
                topic: args.topic,
                brokers: args.brokers,
                state: args.state,
                settings: args.settings,
                flows: args.flows.into(),
            }),
        }
    }
}

impl From<FlowArgs> for FlowOptions {
    fn from(args: FlowArgs) -> Self {
        FlowOptions {
            from: args.from,
            types: args.types,
            promotion: args.promotion,
            metrics: args.metrics,
        }
    }
}
