//! `qiang serve`: loads the settings, starts logging and the runtimes, and runs the node until it
//! receives a stop signal.

use std::io::IsTerminal;
use std::path::PathBuf;

use clap::Args;
use qiang_consumers::program::Failure;
use qiang_node::Workers;
use qiang_node::settings::node_config::{EffectiveConfig, FlagSetting, LogFormat, NodeConfig};
use qiang_node::settings::peer_list::PeerList;
use qiang_node::{serve, stderr};
use qiang_raft::StartMode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::Runtime;

use crate::cli::config::unusable;
use crate::cli::machine::variables;
use crate::cli::output::Output;

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  qiang serve --data-dir trial --bootstrap --trust-local-processes\n  \
    qiang serve --config node.toml --dc a --peers qiang.internal:7500 --expect 4\n  \
    QIANG_HTTP__LISTEN=127.0.0.1:7401 qiang serve --config node.toml --print-config\n\n\
    Precedence, highest first: flags, environment variables (QIANG_SECTION__KEY), the file, defaults."
)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct ServeArgs {
    /// The node's settings, a TOML file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// This node's id in its cluster, from 1; defaults to the id in the data directory, or with
    /// --peers or --join to a free id
    #[arg(long, value_name = "NUMBER")]
    node_id: Option<u64>,
    /// This node's data centre
    #[arg(long, value_name = "NAME")]
    dc: Option<String>,
    /// This node's data directory
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// Address of the public HTTP interface
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<String>,
    /// Start without tokens. Every process on this machine is then an admin, and so is every
    /// visitor of a proxy here
    #[arg(long)]
    trust_local_processes: bool,
    /// Address for Redis clients; without it the Redis protocol is disabled
    #[arg(long, value_name = "ADDRESS")]
    redis_listen: Option<String>,
    /// Address for the other nodes of the cluster
    #[arg(long, value_name = "ADDRESS")]
    peer_listen: Option<String>,
    /// Address at which the other nodes reach this one, if it differs from --peer-listen
    #[arg(long, value_name = "HOST:PORT")]
    peer_advertise: Option<String>,
    /// Peer addresses of the cluster's nodes, separated by commas; a name may stand for several
    /// nodes. A node with an empty data directory joins the cluster that it finds there
    #[arg(long, value_name = "HOST:PORT,...")]
    peers: Vec<String>,
    /// With --peers: found a new cluster once this many nodes have met and all are empty
    #[arg(long, value_name = "NODES")]
    expect: Option<usize>,
    /// Create a new one-node cluster if the data directory is empty. Use it for the first start
    /// only: after the loss of the directory, it would create a second cluster
    #[arg(long, conflicts_with = "join")]
    bootstrap: bool,
    /// Wait for a node at one of these peer addresses and join its cluster, if the data directory
    /// is empty; then add this node with `qiang raft add-node`
    #[arg(long, value_name = "PEER_ADDRESS,...")]
    join: Vec<PeerList>,
    /// Print the effective settings and their sources, then exit
    #[arg(long)]
    print_config: bool,
    /// Exit when the parent process with this id exits
    #[arg(long, value_name = "PID", hide = true)]
    parent: Option<u32>,
    /// This node belongs to `qiang demo`, so it needs no tokens, and its checks expect no archiver
    /// and no sink
    #[arg(long, hide = true)]
    demo: bool,
}

/// Runs the node until it receives a stop signal.
pub(crate) fn run(args: &ServeArgs, out: &mut Output) -> Result<(), Failure> {
    if let Some(parent) = args.parent {
        exit_with_parent(parent)?;
    }

    let effective = EffectiveConfig::load(args.config.as_deref(), variables(), &args.flags()?)
        .map_err(|error| unusable(&error))?;
    if args.print_config {
        return print(&effective, out);
    }

    let is_numbered = effective.is_set("node.id");
    let overrides = effective.override_warnings();
    let mut config = effective.config;
    let start_mode = args.start_mode(&config)?;

    stderr::start()
        .map_err(|error| Failure::Server(format!("cannot start the threads: {error}")))?;
    init_logging(&config);
    for warning in overrides {
        tracing::warn!("{warning}");
    }

    raise_file_limit(&mut config);
    disable_huge_pages();
    qiang_allocator::start_returning_memory()
        .map_err(|error| Failure::Server(format!("cannot start the threads: {error}")))?;

    let log = runtime("log", 1)?;
    let connections: Vec<Runtime> =
        (0..config.connection_threads()).map(|_| runtime("http", 1)).collect::<Result<_, _>>()?;
    let fallback = connections.is_empty().then_some(&log);
    let runtimes = connections.iter().chain(fallback);
    let workers = Workers::new(runtimes.map(|runtime| runtime.handle().clone()));

    log.block_on(serve::run(config, start_mode, is_numbered, args.demo, workers)).map_err(|error| {
        if error.is_usage() {
            Failure::Usage(error.to_string())
        } else {
            Failure::Server(error.to_string())
        }
    })
}

fn runtime(name: &str, threads: usize) -> Result<Runtime, Failure> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name(name)
        .enable_all()
        .build()
        .map_err(|error| Failure::Server(format!("cannot start the threads: {error}")))
}

impl ServeArgs {
    /// How to initialise an empty data directory.
    fn start_mode(&self, config: &NodeConfig) -> Result<StartMode, Failure> {
        if self.bootstrap && !config.discovery.peers.0.is_empty() {
            return Err(Failure::Usage(
                "--bootstrap cannot be used with discovery.peers (--peers), because it ignores an existing cluster: use --expect instead".to_owned(),
            ));
        }

        if self.bootstrap {
            return Ok(StartMode::Bootstrap);
        }
        if self.join.is_empty() {
            return Ok(StartMode::Existing);
        }

        let addresses: Vec<String> = self.join.iter().flat_map(|list| list.0.clone()).collect();
        if addresses.is_empty() {
            return Err(Failure::Usage("--join needs a peer address".to_owned()));
        }
        Ok(StartMode::Join(addresses))
    }

    /// The flags that override settings.
    fn flags(&self) -> Result<Vec<FlagSetting>, Failure> {
        let data_dir = match &self.data_dir {
            Some(path) => Some(path.to_str().ok_or_else(|| {
                Failure::Usage(format!("--data-dir {}: its name must be UTF-8", path.display()))
            })?),
            None => None,
        };

        let trust = self.trust_local_processes.then(|| true.to_string());
        let given = [
            ("--node-id", "node.id", self.node_id.map(|id| id.to_string())),
            ("--dc", "node.dc", self.dc.clone()),
            ("--data-dir", "node.data_dir", data_dir.map(str::to_owned)),
            ("--listen", "http.listen", self.listen.clone()),
            ("--trust-local-processes", "http.trust_local_processes", trust),
            ("--redis-listen", "redis.listen", self.redis_listen.clone()),
            ("--peer-listen", "peer.listen", self.peer_listen.clone()),
            ("--peer-advertise", "peer.advertise", self.peer_advertise.clone()),
            ("--peers", "discovery.peers", (!self.peers.is_empty()).then(|| self.peers.join(","))),
            ("--expect", "discovery.expect", self.expect.map(|count| count.to_string())),
        ];
        Ok(given.into_iter().filter_map(|(flag, key, value)| Some((flag, key, value?))).collect())
    }
}

fn print(effective: &EffectiveConfig, out: &mut Output) -> Result<(), Failure> {
    if out.is_json() {
        let json = serde_json::to_string(&effective.config)
            .map_err(|error| Failure::Server(error.to_string()))?;
        return out.json(&json);
    }
    out.bytes(effective.to_toml().as_bytes())
}

fn init_logging(config: &NodeConfig) {
    let filter = config.log.filter().expect("the level was checked with the settings");
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(stderr::LogWriter);
    match config.log.format {
        LogFormat::Json => log.json().flatten_event(true).init(),
        LogFormat::Text => log.with_ansi(std::io::stderr().is_terminal() && !no_colour()).init(),
    }
}

/// Whether `NO_COLOR` is set and not empty; see <https://no-color.org>.
fn no_colour() -> bool {
    std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
}

/// File descriptors reserved for peer connections, tables, logs and snapshots.
const RESERVED_FILE_DESCRIPTORS: u64 = 2_048;

/// Raises the open-file limit to its maximum. If needed, lowers `http.connections_max` so that
/// `RESERVED_FILE_DESCRIPTORS` stay free. A node stops if it cannot open its next log file.
fn raise_file_limit(config: &mut NodeConfig) {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, ..limit };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::debug!(%error, "cannot raise the open-file limit");
    }

    let Some(files) = getrlimit(Resource::Nofile).current else {
        return;
    };
    let capacity = files - RESERVED_FILE_DESCRIPTORS.min(files / 2);
    let capacity = usize::try_from(capacity).unwrap_or(usize::MAX);
    if capacity < config.http.connections_max {
        tracing::warn!(
            files,
            connections = capacity,
            "the open-file limit is low, so this node accepts fewer connections than http.connections_max: raise the limit (ulimit -n, LimitNOFILE=)"
        );
        config.http.connections_max = capacity;
    }
}

/// Disables transparent huge pages. The system may enable them, and they keep megabytes of mostly
/// unused memory resident. Call this before starting threads, so that it applies to every thread.
#[cfg(target_os = "linux")]
fn disable_huge_pages() {
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "cannot disable transparent huge pages; memory use will be higher");
    }
}

/// Does nothing on other platforms.
#[cfg(not(target_os = "linux"))]
fn disable_huge_pages() {}

/// Asks the kernel to send this process SIGTERM when `parent` exits for any reason.
#[cfg(target_os = "linux")]
fn exit_with_parent(parent: u32) -> Result<(), Failure> {
    use rustix::process::{Signal, getppid, set_parent_process_death_signal};
    set_parent_process_death_signal(Some(Signal::TERM))
        .map_err(|error| Failure::Server(format!("cannot watch the parent process: {error}")))?;

    // The parent may have exited before the signal was registered.
    let current_parent = getppid().map(|pid| pid.as_raw_nonzero().get().unsigned_abs());
    if current_parent == Some(parent) {
        Ok(())
    } else {
        Err(Failure::Server(format!("parent process {parent} has exited")))
    }
}

/// On other platforms the parent stops its children during a graceful shutdown.
#[cfg(not(target_os = "linux"))]
fn exit_with_parent(_parent: u32) -> Result<(), Failure> {
    Ok(())
}
