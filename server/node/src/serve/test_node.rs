//! A node in the test's own process, for conditions that a test cannot create in the binary.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::protocol;
use qiang_raft::{DiscoveryOptions, Environment, Node, NodeInfo, NodeOptions, StartMode, Timing};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;

use crate::auth::Auth;
use crate::fast_path::{FastPath, FastPathHandle};
use crate::service::{Service, initial_policy};
use crate::serving::{ServerContext, ServerLimits, Workers};
use crate::settings::node_config::NodeConfig;
use crate::timeline::Timeline;
use crate::{http, redis};

/// Long enough for a loaded machine.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

pub(super) struct TestNode {
    pub(super) http: SocketAddr,
    pub(super) redis: SocketAddr,
    pub(super) fast_path: FastPathHandle,
}

/// Runs a node that supports the protocols up to `newest`, until `client` returns.
pub(super) async fn with_node(newest: u16, client: impl AsyncFnOnce(TestNode)) {
    let (dir, config) = (tempfile::tempdir().unwrap(), NodeConfig::default());
    let options = NodeOptions {
        node_id: 1,
        info: NodeInfo {
            peer_address: "unused:1".to_owned(),
            http_address: "unused:2".to_owned(),
            dc: "a".to_owned(),
            name: "node-1".to_owned(),
        },
        data_dir: dir.path().join("data"),
        start_mode: StartMode::Bootstrap,
        discovery: DiscoveryOptions::default(),
        snapshot_entries: 1_000,
        entries_kept: 100,
        shard_threads: 1,
        timing: Timing { election_ms_min: config.peer.election_timeout_ms },
        version: "test".to_owned(),
        holds_upgrade: false,
        may_migrate: false,
        protocols: protocol::OLDEST..=newest,
        storage: qiang_storage::Options { wal_warm_bytes: 0, ..qiang_storage::Options::default() },
    };

    let node = Node::start(options, initial_policy(), Environment::default());
    let node = node.await.unwrap();
    assert_eq!(node.protocol_version(), newest);

    let service = Service::new(node.clone(), REQUEST_TIMEOUT);
    let (timeline, recording) = Timeline::start(&service).unwrap();
    let auth = Arc::new(Auth::load(&config.http).unwrap());
    let (limits, workers) = (ServerLimits::from(&config.http), [Handle::current()]);
    let (context, phase) =
        ServerContext::new(service, timeline, limits, auth, None, Workers::new(workers), false);
    let fast_path = FastPath::start(&context).unwrap();

    let http_listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let redis_listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let test_node = TestNode {
        http: http_listener.local_addr().unwrap(),
        redis: redis_listener.local_addr().unwrap(),
        fast_path: fast_path.handle(),
    };

    context.service.track_redis_nodes(test_node.redis.to_string());
    let handle = fast_path.handle();
    let serve_redis = move |stream, client, session| handle.serve_redis(stream, client, session);
    tokio::spawn(redis::serve(redis_listener, context.clone(), false, serve_redis));

    let handle = fast_path.handle();
    let serve_http = move |stream, client| handle.serve_http(stream, client);
    let served = http::serve(http_listener, context, phase, serve_http, client(test_node)).await;

    drop(fast_path);
    recording.end().await;
    node.stop().await;
    served.unwrap();
}

/// Sends a command. Returns the first line of the reply.
pub(super) async fn send_redis(address: SocketAddr, command: &str) -> String {
    let mut stream = BufReader::new(TcpStream::connect(address).await.unwrap());
    let args = command.split(' ');
    let args: Vec<_> = args.map(|arg| format!("${}\r\n{arg}\r\n", arg.len())).collect();
    let text = format!("*{}\r\n{}", args.len(), args.concat());
    stream.write_all(text.as_bytes()).await.unwrap();
    let mut reply = String::new();
    stream.read_line(&mut reply).await.unwrap();
    reply
}
