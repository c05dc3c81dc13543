//! Runs one node from start to stop. This file wires up the listeners, storage, Raft groups,
//! service, HTTP, fast path and signal handlers.

mod cluster_start;
mod data_format;
#[cfg(test)]
mod idle_connections_tests;
mod memory_monitor;
#[cfg(test)]
mod panic_tests;
#[cfg(test)]
mod protocol_gate_tests;
mod reload;
mod systemd;
#[cfg(test)]
mod test_node;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use qiang_raft::peer::{Tls, TlsError};
use qiang_raft::{Node, StartError, StartMode};
use tokio::net::{TcpListener, TcpSocket};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch::Sender;

use self::cluster_start::{NodeStart, load_secrets};
use self::reload::Reloadable;
use crate::access_log::AccessLog;
use crate::auth::{Auth, AuthError};
use crate::fast_path::FastPath;
use crate::service::Service;
use crate::serving::{Phase, ServerContext, ServerLimits, Workers};
use crate::settings::node_config::{HttpSection, NodeConfig};
use crate::timeline::Timeline;
use crate::{http, redis};

/// How long a stopping node keeps serving while it reports not ready, so that load balancers can
/// stop sending traffic.
const DRAIN_NOTICE: Duration = Duration::from_millis(300);

/// The listen backlog. The system caps it at `net.core.somaxconn`.
const BACKLOG: u32 = 65_535;

/// Why a node failed to start or to keep running.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The node cannot listen on an address.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// A client address is not a loopback address, and no tokens are configured.
    #[error(
        "{key} is {address}, which others can reach: without tokens only a loopback address such as 127.0.0.1:7400 is served"
    )]
    NotLoopback {
        /// The setting.
        key: &'static str,
        /// The address.
        address: SocketAddr,
    },
    /// No tokens are configured, and no setting accepts the consequence.
    #[error(
        "no tokens are configured, so every process on this machine would be an admin, and so would every visitor of a proxy here. Create a token with `qiang token new ops --role admin --append-to FILE`, and set http.tokens = \"@FILE\" (QIANG_HTTP__TOKENS=@FILE). If every local process may be an admin, as in a trial, you can set http.trust_local_processes = true (--trust-local-processes) instead"
    )]
    NoTokens,
    /// Other machines can reach the peer port, which has no TLS, and the network is not trusted.
    #[error(
        "peer.listen is {address} without TLS, so anyone who reaches it could read and change all data. Set peer.tls_certificate, peer.tls_key and peer.tls_authority. If only the other nodes can reach that port, you can set peer.trusted_network = true (QIANG_PEER__TRUSTED_NETWORK=true) instead. A cluster that runs without TLS needs the latter, because nodes with and without TLS cannot connect"
    )]
    OpenPeerPort {
        /// The address.
        address: SocketAddr,
    },
    /// The tokens or the certificate for clients cannot be used.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// The access log cannot be opened.
    #[error("log.access: cannot open {}: {source}", path.display())]
    AccessLog {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The certificate for peers cannot be used.
    #[error("no TLS between nodes: {0}")]
    Tls(#[from] TlsError),
    /// The shared secret of the nodes cannot be used.
    #[error("peer.secret: {0}")]
    Secret(String),
    /// The node cannot start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// An operating system call failed.
    #[error("cannot {doing}: {source}")]
    System {
        /// The operation that failed.
        doing: &'static str,
        /// The cause.
        source: io::Error,
    },
}

impl ServeError {
    /// Whether the cause is the settings rather than the machine.
    pub fn is_usage(&self) -> bool {
        matches!(
            self,
            ServeError::NotLoopback { .. }
                | ServeError::NoTokens
                | ServeError::OpenPeerPort { .. }
                | ServeError::Auth(_)
                | ServeError::AccessLog { .. }
                | ServeError::Tls(_)
                | ServeError::Secret(_)
                | ServeError::Start(
                    StartError::NotBootstrapped { .. }
                        | StartError::SameNode { .. }
                        | StartError::OtherDc { .. }
                )
        )
    }
}

/// Runs a node until SIGTERM or SIGINT, serving connections on `workers`. `start_mode` determines
/// how an empty data directory is initialized. If `is_numbered` is false, the settings give no node
/// number, and the node finds one itself. `is_demo` marks a node of `qiang demo`.
pub async fn run(
    mut config: NodeConfig,
    start_mode: StartMode,
    is_numbered: bool,
    is_demo: bool,
    workers: Workers,
) -> Result<(), ServeError> {
    check_peer_port(&config)?;
    if !is_demo {
        check_tokens(&config.http)?;
    }

    let auth = Arc::new(Auth::load(&config.http)?);
    let reachable = check_reachable_address(&config, &auth)?;
    let access_log = AccessLog::open(&config.log)
        .map_err(|source| ServeError::AccessLog { path: config.log.access.clone(), source })?;

    // Install the signal handlers before starting anything that needs a graceful shutdown.
    let mut stop_requested = Box::pin(stop_signal()?);
    let hang_up = watch(SignalKind::hangup())?;

    let mut start = NodeStart::new(&config, start_mode, is_numbered)?;
    let reloadable = start_reloading(&config, &auth, &start, access_log.as_ref(), hang_up);

    tokio::select! {
        discovered = start.discover(&mut config, &auth) => discovered?,
        () = &mut stop_requested => return Ok(()),
    }

    // Bind now, but listen only when the node can serve. Until then, clients are refused and try
    // another node.
    let http_socket = bind(&mut config.http.listen)?;
    let redis_socket = config.redis.listen.0.as_mut().map(bind).transpose()?;
    let peer_socket = bind(&mut config.peer.listen)?;

    let waits_to_join = start.waits_to_join(&config)?;
    let node = tokio::select! {
        started = start.start(&mut config) => started?,
        () = &mut stop_requested, if waits_to_join => return Ok(()),
    };

    report_files(&node, reloadable);
    let memory_monitor = memory_monitor::start(node.clone(), config.memory.budget_bytes);
    node.serve_peers(listen(peer_socket, config.peer.listen)?);
    let http_listener = listen(http_socket, config.http.listen)?;

    let service = Service::new(node.clone(), Duration::from_millis(config.http.request_timeout_ms));
    let (timeline, recording) = Timeline::start(&service)
        .map_err(|source| ServeError::System { doing: "start the timeline thread", source })?;
    let (context, phase) = ServerContext::new(
        service,
        timeline,
        ServerLimits::from(&config.http),
        auth.clone(),
        access_log.clone(),
        workers,
        is_demo,
    );

    let fast_path = FastPath::start(&context).map_err(|source| ServeError::System {
        doing: "start the threads that serve connections",
        source,
    })?;
    let redis_listener = listen_for_redis(redis_socket, &config, &context.service)?;

    log_start(&config, &auth, &node, reachable);
    systemd::notify_started("serving");

    let mut halted = None;
    let shutdown = async { halted = wait_for_shutdown(&node, stop_requested).await };
    let served = accept_clients(
        http_listener,
        redis_listener,
        &config,
        context,
        phase,
        &fast_path,
        shutdown,
    )
    .await;

    drop(fast_path);
    recording.end().await;
    memory_monitor.abort();
    node.stop().await;
    access_log.iter().for_each(AccessLog::flush);

    if let Some(error) = halted {
        return Err(error.into());
    }
    tracing::info!("stopped");
    served.map_err(|source| ServeError::System { doing: "serve HTTP", source })
}

/// Refuses a peer port that has neither TLS nor a trusted network. Loading the settings does not
/// check this, because commands such as `qiang restore` read them without opening that port.
fn check_peer_port(config: &NodeConfig) -> Result<(), ServeError> {
    let address = config.peer.listen;
    if address.ip().is_loopback() || config.peer_tls().is_some() || config.peer.trusted_network {
        return Ok(());
    }
    Err(ServeError::OpenPeerPort { address })
}

/// Refuses a node without tokens, unless a setting allows that. A loopback address is no
/// protection, because a proxy need not mark the requests that it forwards.
fn check_tokens(http: &HttpSection) -> Result<(), ServeError> {
    if http.has_tokens() || http.trust_local_processes || http.gateway_authenticates {
        return Ok(());
    }
    Err(ServeError::NoTokens)
}

/// Returns a client address that other machines can reach, with the name of its setting. Such an
/// address is an error unless tokens are configured.
fn check_reachable_address(
    config: &NodeConfig,
    auth: &Auth,
) -> Result<Option<(&'static str, SocketAddr)>, ServeError> {
    let reachable = config.callers_listen().find(|(_, listen)| !listen.ip().is_loopback());
    if let Some((key, address)) = reachable
        && !auth.needs_tokens()
    {
        return Err(ServeError::NotLoopback { key, address });
    }
    Ok(reachable)
}

/// Starts the tasks that reload on SIGHUP, on a change of a certificate, and on `qiang reload`.
fn start_reloading(
    config: &NodeConfig,
    auth: &Arc<Auth>,
    start: &NodeStart,
    access_log: Option<&AccessLog>,
    hang_up: Signal,
) -> Arc<Reloadable> {
    let reloadable = Arc::new(Reloadable {
        config: config.clone(),
        auth: auth.clone(),
        peer_tls: start.peer_tls(),
        access_log: access_log.cloned(),
        failures: Mutex::default(),
    });

    tokio::spawn(reloadable.clone().reload_on_signal(hang_up));
    tokio::spawn(reloadable.clone().reload_on_change());
    systemd::serve_reloads(reloadable.clone());
    reloadable
}

/// Adds the settings, the certificates and the results of reloads to the node's report.
fn report_files(node: &Node, reloadable: Arc<Reloadable>) {
    let status = node.status();
    let certificates = reloadable.clone();
    status.report_settings(reloadable.config.shared_settings());
    status.report_certificates(move || certificates.expiries());
    status.report_reloads(move || reloadable.status());
}

/// Listens for Redis clients, if that interface is configured.
fn listen_for_redis(
    socket: Option<TcpSocket>,
    config: &NodeConfig,
    service: &Service,
) -> Result<Option<TcpListener>, ServeError> {
    let (Some(socket), Some(address)) = (socket, config.redis.listen.0) else {
        return Ok(None);
    };

    let listener = listen(socket, address)?;
    tracing::info!(redis = %address, "Redis clients are served");

    let advertised = config.redis_address().expect("the listener is configured");
    service.track_redis_nodes(advertised);
    Ok(Some(listener))
}

/// Logs that the node is serving, and the warnings about its settings. `reachable` is the result of
/// [`check_reachable_address`].
fn log_start(
    config: &NodeConfig,
    auth: &Auth,
    node: &Node,
    reachable: Option<(&'static str, SocketAddr)>,
) {
    let served = match (auth.needs_tokens(), config.peer.listen.ip().is_loopback()) {
        (true, _) => "clients must present a token",
        (false, true) => "no tokens are configured, so only this machine is served",
        (false, false) => "no tokens are configured, so HTTP is on loopback; the peer port is not",
    };
    tracing::info!(
        node = config.node.id, dc = config.node.dc, http = %config.http.listen, peer = %config.peer.listen, data_dir = %config.node.data_dir.display(),
        cluster = node.store().identity().cluster_id, "serving; {served}"
    );

    if let Some((key, address)) = reachable
        && !auth.uses_tls()
    {
        tracing::warn!(
            %key,
            %address,
            "tokens are sent unencrypted: set http.tls_certificate and http.tls_key, unless a gateway in front of this node terminates TLS"
        );
    }
    for warning in warnings(auth) {
        tracing::warn!("{warning}");
    }
}

/// Passes new connections to the fast path until `shutdown` completes. Then waits up to the drain
/// timeout for the requests in flight.
async fn accept_clients(
    http_listener: TcpListener,
    redis_listener: Option<TcpListener>,
    config: &NodeConfig,
    context: Arc<ServerContext>,
    phase: Sender<Phase>,
    fast_path: &FastPath,
    shutdown: impl Future<Output = ()>,
) -> io::Result<()> {
    let accept_redis = redis_listener.map(|listener| {
        let handle = fast_path.handle();
        let to_fast_path =
            move |stream, client, session| handle.serve_redis(stream, client, session);
        redis::serve(listener, context.clone(), config.redis.report_replica_role, to_fast_path)
    });

    let handle = fast_path.handle();
    let to_fast_path = move |stream, client| handle.serve_http(stream, client);
    let accept_http = http::serve(http_listener, context, phase, to_fast_path, shutdown);

    // Both listeners accept on the main thread. A spawned task would run on Raft's thread.
    let (served, ()) = tokio::join!(accept_http, async {
        if let Some(accept_redis) = accept_redis {
            accept_redis.await;
        }
    });
    served
}

/// Waits for a stop signal and drains the node. Returns early, with the reason, if the node halts
/// by itself.
async fn wait_for_shutdown(
    node: &Node,
    stop_requested: impl Future<Output = ()>,
) -> Option<StartError> {
    tokio::select! {
        error = node.halted() => return Some(error),
        () = stop_requested => {}
    }

    tracing::info!("shutting down: transferring leadership and finishing requests in flight");
    node.drain().await;
    tokio::time::sleep(DRAIN_NOTICE).await;
    None
}

/// Startup warnings for operators.
fn warnings(auth: &Auth) -> Vec<String> {
    auth.certificate_warning().into_iter().chain(auth.token_warnings()).collect()
}

/// Reads the files named in the settings, and returns the warnings about a start.
///
/// # Errors
/// The errors that would prevent a start.
pub fn check_files(config: &NodeConfig) -> Result<Vec<String>, ServeError> {
    check_peer_port(config)?;
    check_tokens(&config.http)?;
    let auth = Auth::load(&config.http)?;
    config.peer_tls().as_ref().map(Tls::load).transpose()?;
    load_secrets(config)?;

    let format_warning = data_format::check(config)?;
    Ok(warnings(&auth).into_iter().chain(format_warning).collect())
}

/// Binds to `address`. Port 0 is replaced by the port that the system chose.
fn bind(address: &mut SocketAddr) -> Result<TcpSocket, ServeError> {
    let try_bind = || {
        let socket = match address {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        // The previous process's connections may still be in `TIME_WAIT`.
        socket.set_reuseaddr(true)?;
        socket.bind(*address)?;
        Ok((socket.local_addr()?, socket))
    };

    let (bound_address, socket) =
        try_bind().map_err(|source| ServeError::Listen { address: *address, source })?;

    *address = bound_address;
    Ok(socket)
}

fn listen(socket: TcpSocket, address: SocketAddr) -> Result<TcpListener, ServeError> {
    socket.listen(BACKLOG).map_err(|source| ServeError::Listen { address, source })
}

fn watch(kind: SignalKind) -> Result<Signal, ServeError> {
    signal(kind).map_err(|source| ServeError::System { doing: "watch for signals", source })
}

/// Returns a future that completes on SIGTERM or SIGINT (Ctrl-C).
fn stop_signal() -> Result<impl Future<Output = ()>, ServeError> {
    let mut terminate = watch(SignalKind::terminate())?;
    let mut interrupt = watch(SignalKind::interrupt())?;

    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn binding_to_port_0_reports_the_chosen_port() {
        let mut address = SocketAddr::from(([127, 0, 0, 1], 0));
        let socket = bind(&mut address).unwrap();
        assert_ne!(address.port(), 0);
        let listener = listen(socket, address).unwrap();
        assert_eq!(listener.local_addr().unwrap(), address);
    }
}
