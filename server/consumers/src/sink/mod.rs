//! `qiang sink`: a separate process that delivers every flow to the shop's own systems (change data
//! capture).
//!
//! `source` reads flows from a node. `sql` writes them to a database, `webhook` posts them to a
//! URL, and `kafka` sends them to a topic. `progress` and `metrics` report the position and lag.
//! The webhook and Kafka sinks keep their checkpoint in a `state` file, and count their `backlog`.
//! They can also deliver change events instead of flows: `feed` defines that choice, and
//! `change_source` reads them. They `resume` after a restore, once the cluster has had its
//! `take_over`.
//!
//! Invariant: a cursor advances only after its flows were delivered, so a sink may be killed at any
//! time.

mod backlog;
mod change_source;
mod feed;
mod flow;
mod kafka;
mod metrics;
mod progress;
mod recent_pages;
mod resume;
mod source;
mod sql;
mod state;
mod take_over;
mod webhook;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufWriter;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use qiang_api::reply::cursor::Cursor;
use qiang_api::request::route::SINK_NAME_CHARS_MAX;
use qiang_engine::routing::shard_of;
use qiang_engine::{PromotionId, UnixMs};
use qiang_raft::backup;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

pub use self::sql::{DATABASE_TIMEOUT_S, DatabaseLogin, DatabaseUrl};

pub use self::feed::Feed;
pub use self::kafka::KafkaOptions;
use self::progress::SinkProgress;
use self::sql::SqlWriter;
pub use self::webhook::WebhookOptions;
use crate::client::Client;
use crate::program::terminal::{print_stderr, print_warning};
use crate::program::{Failure, StopSignals};

/// The time allowed for the current transaction to finish after a stop signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the sink reports its progress to a node.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// A destination that is not a database.
#[derive(Debug, clap::Subcommand)]
pub enum Destination {
    /// POST every change or flow to a URL, signed according to Standard Webhooks
    Webhook(WebhookOptions),
    /// Send every change or flow to a topic of Kafka or a Kafka-compatible broker
    Kafka(KafkaOptions),
}

/// Options of the database sink. `qiang sink --help` describes each.
pub struct DatabaseOptions {
    pub address: DatabaseUrl,
    pub create_tables: bool,
    pub reconcile: Option<PathBuf>,
    pub force: bool,
    pub login: DatabaseLogin,
    pub flows: FlowOptions,
}

#[derive(Debug, clap::Args)]
pub struct FlowOptions {
    /// Where to start on the first run: at the oldest flow, at the next new flow, or at the log
    /// entry of a cursor
    #[arg(long, value_name = "start|now|CURSOR", default_value = "start")]
    pub from: StartPosition,
    /// Only flows or changes of these types. In a database, the tables of orders and promotions are
    /// still updated from all flows
    #[arg(long, value_name = "TYPE,…", value_delimiter = ',')]
    pub types: Vec<String>,
    /// Only flows about this promotion
    #[arg(long, value_name = "PROMOTION_ID")]
    pub promotion: Option<PromotionId>,
    /// Serve metrics for Prometheus at this address
    #[arg(long, value_name = "HOST:PORT")]
    pub metrics: Option<SocketAddr>,
}

/// Where a sink starts on its first run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartPosition {
    /// At the oldest available flow.
    Start,
    /// At the next new flow.
    Now,
    /// At the log entry of this cursor.
    At(u64),
}

impl FromStr for StartPosition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(match text {
            "start" => StartPosition::Start,
            "now" => StartPosition::Now,
            cursor => StartPosition::At(cursor.parse().map_err(|_| {
                format!("{cursor:?} is neither `start` nor `now`, nor the cursor of a flow")
            })?),
        })
    }
}

impl FlowOptions {
    /// The id and shard of the `--promotion` filter, if any.
    fn promotion(&self) -> Option<(String, u16)> {
        self.promotion.as_ref().map(|id| (id.to_string(), shard_of(id).0))
    }
}

/// Returns the id of the current change feed (history), and the cursor at which each shard starts.
async fn begin(
    client: &Client,
    begin: StartPosition,
) -> Result<(String, BTreeMap<u16, u64>), Failure> {
    // Read the history id before the cursors. If the cluster is restored between the two reads, the
    // node then rejects the outdated id, so the sink never uses cursors from another history.
    let history = client.history().await?;
    let ends = client.committed_indexes().await?;

    let cursor = |(shard, end): (u16, u64)| match begin {
        StartPosition::Start => Ok((shard, 0)),
        StartPosition::At(cursor) => Ok((shard, Cursor(cursor).end_of_previous_entry().0)),
        StartPosition::Now if end < u64::MAX => Ok((shard, Cursor::end_of_entry(end).0)),
        StartPosition::Now => Err(Failure::Server(format!(
            "shard {shard} has no leader at the moment, so the end of its flows is unknown"
        ))),
    };
    let cursors = (0..).zip(ends).map(cursor).collect::<Result<_, Failure>>()?;
    Ok((history, cursors))
}

/// Runs the webhook or Kafka sink.
pub async fn deliver(mut destination: Destination, client: &Client) -> Result<(), Failure> {
    let mut stop = StopSignals::listen()?;

    let (name, feed, flows) = match &mut destination {
        Destination::Webhook(options) => {
            let feed = state::choose_feed(&options.state, options.feed)?;
            if options.concurrency.is_some() && feed == Feed::Flows {
                let why = "--concurrency needs --feed changes: flows use one request per shard";
                return Err(Failure::Usage(why.to_owned()));
            }

            // Use only the host, because the rest of the URL may contain a secret.
            let host = options.url.host();
            let name = format!("webhook {host} ({})", options.state.display());
            (name, feed, &mut options.flows)
        }

        Destination::Kafka(options) => {
            let feed = state::choose_feed(&options.state, options.feed)?;
            let name = format!("kafka {} ({})", options.topic, options.state.display());
            (name, feed, &mut options.flows)
        }
    };
    flows.types = feed.types_named(&flows.types)?;

    let progress = start_progress(&name, flows, client).await?;

    let client = client.clone();
    let sink_progress = progress.clone();
    let delivery = async {
        match destination {
            Destination::Webhook(options) => {
                webhook::run(options, feed, client, sink_progress).await
            }
            Destination::Kafka(options) => kafka::run(options, feed, client, sink_progress).await,
        }
    };
    let outcome = tokio::select! {
        outcome = delivery => outcome,
        () = stop.received() => Ok(()),
    };

    progress.end();
    outcome
}

/// Runs the database sink.
pub async fn write(options: DatabaseOptions, client: &Client) -> Result<(), Failure> {
    let types = Feed::Flows.types_named(&options.flows.types)?;
    let mut signals = StopSignals::listen()?;
    let progress = start_progress(&options.address.to_string(), &options.flows, client).await?;

    let (stop, stopped) = watch::channel(false);
    let promotion = options.flows.promotion();
    let writer_options = sql::WriterOptions {
        begin: options.flows.from,
        create_tables: options.create_tables,
        reconcile: options.reconcile,
        force: options.force,
        types,
        promotion,
    };

    let writer =
        SqlWriter::new(options.address, options.login, client, writer_options, &progress, stopped);

    let (done, mut ended) = oneshot::channel();
    // The database drivers block, so the writer needs its own thread.
    std::thread::spawn(move || done.send(writer.run()));

    let outcome = tokio::select! {
        outcome = &mut ended => outcome,
        () = signals.received() => {
            stop.send_replace(true);
            match timeout(STOP_TIMEOUT, ended).await {
                Ok(outcome) => outcome,
                // Exiting is safe, because the open transaction is atomic.
                Err(_) => Ok(Ok(())),
            }
        }
    };

    progress.end();
    let flows = progress.flows();
    if flows > 0 {
        print_stderr(format_args!("{flows} flows were delivered"));
    }

    outcome.unwrap_or_else(|_| {
        Err(Failure::Server("the sink's writer thread panicked: this is a bug".to_owned()))
    })
}

/// Rebuilds the cluster's state from the database's tables and writes it as a backup file.
pub fn backup_of(address: &DatabaseUrl, login: &DatabaseLogin) -> Result<NamedTempFile, Failure> {
    let rebuilt = sql::read(address, login, rand::random(), now())?;
    print_stderr(format_args!(
        "read from the database: promotions: {}, orders: {}\n\
         the audit trail is not restored, because the tables do not hold it",
        rebuilt.promotions, rebuilt.orders
    ));

    let file = NamedTempFile::new()?;
    write_backup(rebuilt, file.as_file())?;
    Ok(file)
}

/// Writes a rebuilt state as a backup, and prints warnings about the data that the tables lacked.
fn write_backup(mut rebuilt: sql::RebuiltState, file: &File) -> Result<(), Failure> {
    for warning in rebuilt.warnings {
        print_warning(format_args!("warning: {warning}"));
    }

    let version = env!("CARGO_PKG_VERSION");
    let out = BufWriter::new(file);
    Ok(backup::write_state(
        &mut rebuilt.state,
        rebuilt.config,
        &rebuilt.history,
        rebuilt.index,
        now(),
        version,
        out,
    )?)
}

/// This machine's time.
fn now() -> UnixMs {
    UnixMs(u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default())
}

/// Creates the progress tracker. Starts reporting to the cluster, and serves metrics if requested.
async fn start_progress(
    name: &str,
    options: &FlowOptions,
    client: &Client,
) -> Result<Arc<SinkProgress>, Failure> {
    let progress = Arc::new(SinkProgress::new());
    if let Some(address) = options.metrics {
        metrics::serve(address, progress.clone()).await?;
    }

    let name = name.chars().take(SINK_NAME_CHARS_MAX).collect();
    tokio::spawn(report_progress(name, client.clone(), progress.clone()));
    Ok(progress)
}

/// Periodically reports progress to a node, so that `qiang check` can show a stalled or slow sink.
async fn report_progress(name: String, client: Client, progress: Arc<SinkProgress>) {
    let started_at = Instant::now();

    loop {
        let advanced_at = Some(progress.stalled_since()).filter(|at| *at > started_at);
        let stalled_ms = advanced_at.and_then(|at| u64::try_from(at.elapsed().as_millis()).ok());
        // The lag is unknown until the sink has read something.
        let lag_ms = advanced_at
            .map(|_| Duration::from_secs_f64(progress.lag().seconds))
            .and_then(|lag| u64::try_from(lag.as_millis()).ok());

        // The feed reader logs the failures of the connection.
        let report = json!({"name": name, "stalled_ms": stalled_ms, "lag_ms": lag_ms});
        drop(client.post("/v1/cluster/sinks", Some(&report)).await);

        sleep(REPORT_INTERVAL).await;
    }
}
