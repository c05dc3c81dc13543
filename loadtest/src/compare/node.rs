//! Starts qiang on one node or as a cluster, and waits until it is ready.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::callgrind;
use super::contender::BenchEnv;
use super::process::{Servers, first_json_line, free_ports};
use super::security::ServerSecrets;
use super::sites::build_slow_sync;
use crate::client::{AdminClient, Credentials, TargetAddress};
use crate::error::LoadTestError;

/// The flag that lets a node start without tokens.
const TRUST_FLAG: &str = "--trust-local-processes";

/// Starts a single node with `command`, which runs `binary`. Returns an admin client for it.
pub fn start_one(
    servers: &mut Servers,
    env: &BenchEnv,
    binary: &Path,
    mut command: Command,
    secrets: &ServerSecrets,
) -> Result<AdminClient, LoadTestError> {
    let port = free_ports(2);
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));

    command
        .args(["serve", "--bootstrap", "--data-dir"])
        .arg(servers.dir().join("data"))
        .args(["--listen", &address(port).to_string()])
        .args(["--peer-listen", &address(port + 1).to_string()]);
    protect(&mut command, binary, secrets);

    servers.start(&mut command)?;
    let node = admin_client(address(port), secrets)?;
    wait_ready(servers, env, &node)?;
    Ok(node)
}

/// Sets the certificate and the tokens for clients.
fn protect(command: &mut Command, binary: &Path, secrets: &ServerSecrets) {
    if let Some(tls) = &secrets.tls {
        command.env("QIANG_HTTP__TLS_CERTIFICATE", &tls.certificate);
        command.env("QIANG_HTTP__TLS_KEY", &tls.key);
    }
    if let Some(file) = &secrets.token_file {
        command.env("QIANG_HTTP__TOKENS", format!("@{}", file.display()));
    } else if has_trust_flag(binary) {
        command.arg(TRUST_FLAG);
    }
}

/// A baseline of an older release rejects the flag, and does not need it.
fn has_trust_flag(binary: &Path) -> bool {
    let help = Command::new(binary).args(["help", "serve"]).output();
    help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains(TRUST_FLAG))
}

fn admin_client(http: SocketAddr, secrets: &ServerSecrets) -> Result<AdminClient, LoadTestError> {
    let target = TargetAddress::from(http).with_tls(secrets.tls.is_some());
    let credentials = secrets.credentials(secrets.admin_token.as_deref())?;
    Ok(AdminClient::new(target, &credentials))
}

/// The offset of a demo's peer ports from its HTTP ports.
const PEER_PORT_OFFSET: u16 = 100;

/// Starts a demo cluster on `port` or on any free port, with `settings` as environment variables.
/// Returns the nodes' HTTP addresses and pids.
pub fn start_demo(
    servers: &mut Servers,
    env: &BenchEnv,
    binary: &Path,
    node_count: u16,
    port: Option<u16>,
    settings: &[(&str, &str)],
) -> Result<(Vec<SocketAddr>, Vec<u32>), LoadTestError> {
    let port = port.unwrap_or_else(|| free_ports(PEER_PORT_OFFSET + node_count));
    let mut command = Command::new(binary);
    command
        .args(["demo", "--nodes", &node_count.to_string(), "-o", "json", "--data-dir"])
        .arg(servers.dir().join("demo"))
        .envs(settings.iter().copied())
        .args(["--base-port", &port.to_string()]);
    servers.start(&mut command)?;

    let dir = servers.dir().to_owned();
    let output = servers.wait("qiang demo", || first_json_line(&dir))?;

    let nodes = output["nodes"].as_array().map_or(&[][..], Vec::as_slice);
    let target = |node: &Value| {
        let http = node["http"].as_str()?;
        http.trim_start_matches("http://").parse().ok()
    };
    let targets: Option<Vec<SocketAddr>> = nodes.iter().map(target).collect();
    let pids: Option<Vec<u32>> =
        nodes.iter().map(|node| node["pid"].as_u64().map(|pid| pid as u32)).collect();
    let (Some(targets), Some(pids)) = (targets, pids) else {
        return Err(LoadTestError::Server(format!(
            "cannot read the nodes from the output of qiang demo: {output}"
        )));
    };

    servers.track_grandchildren(&pids);
    for target in &targets {
        wait_ready(servers, env, &AdminClient::new((*target).into(), &Credentials::default()))?;
    }

    Ok((targets, pids))
}

/// Starts two nodes in each of two [distant data centres](super::sites). The first node leads.
/// With TLS, the nodes also use it between each other.
pub fn start_in_two_sites(
    servers: &mut Servers,
    env: &BenchEnv,
    binary: &Path,
    secrets: &ServerSecrets,
) -> Result<Vec<AdminClient>, LoadTestError> {
    let slow_sync = build_slow_sync(servers.dir())?;
    let mut members = Vec::new();
    for dc in ["a", "a", "b", "b"] {
        let mut command = Command::new(binary);
        command.env("LD_PRELOAD", &slow_sync);
        members.push(Member { command, dc, is_distant: dc == "b" });
    }
    start_voters(servers, env, binary, members, secrets)
}

/// Starts a leader and a follower, which are both voters. The node at the position `in_callgrind`
/// runs in callgrind.
pub fn start_two(
    servers: &mut Servers,
    env: &BenchEnv,
    binary: &Path,
    in_callgrind: Option<usize>,
    secrets: &ServerSecrets,
) -> Result<Vec<AdminClient>, LoadTestError> {
    let mut members = Vec::new();
    for (position, dc) in ["a", "b"].into_iter().enumerate() {
        let mut command = Command::new(binary);
        if in_callgrind == Some(position) {
            command = callgrind::command(binary, servers.dir());
        }
        command.envs(callgrind::SETTINGS);
        members.push(Member { command, dc, is_distant: false });
    }
    start_voters(servers, env, binary, members, secrets)
}

/// A node that is about to start.
struct Member {
    /// A command that runs qiang, without arguments.
    command: Command,
    dc: &'static str,
    /// Whether the other nodes reach it through a long link.
    is_distant: bool,
}

/// Starts a cluster, and waits until all members are voters and the first one leads.
fn start_voters(
    servers: &mut Servers,
    env: &BenchEnv,
    binary: &Path,
    members: Vec<Member>,
    secrets: &ServerSecrets,
) -> Result<Vec<AdminClient>, LoadTestError> {
    let ids: Vec<u16> = (1..).take(members.len()).collect();
    let first_port = free_ports(2 * ids.len() as u16);
    let address = |offset: u16| SocketAddr::from(([127, 0, 0, 1], first_port + offset));

    let mut nodes: Vec<AdminClient> = Vec::new();
    for (&id, Member { mut command, dc, is_distant }) in ids.iter().zip(members) {
        let http = address(2 * id - 2);
        let peer = address(2 * id - 1);
        let advertised = if is_distant { servers.long_link_to(peer)? } else { peer }.to_string();

        command
            .args(["serve", "--dc", dc, "--node-id", &id.to_string()])
            .args(["--listen", &http.to_string()])
            .args(["--peer-listen", &peer.to_string(), "--data-dir"])
            .arg(servers.dir().join(format!("node-{id}")))
            .env("QIANG_PEER__ADVERTISE", &advertised);
        protect(&mut command, binary, secrets);
        if let Some(tls) = &secrets.tls {
            command.env("QIANG_PEER__TLS_CERTIFICATE", &tls.certificate);
            command.env("QIANG_PEER__TLS_KEY", &tls.key);
            command.env("QIANG_PEER__TLS_AUTHORITY", &tls.authority);
        }

        if let Some(leader) = nodes.first() {
            servers.start(command.args(["--join", &address(1).to_string()]))?;
            let member = json!({"node_id": id, "address": advertised, "dc": dc});
            let add = || leader.post("/v1/cluster/nodes", &member);
            servers.wait("a joining node", || env.runtime.block_on(add()).ok())?;
        } else {
            servers.start(command.arg("--bootstrap"))?;
        }

        let node = admin_client(http, secrets)?;
        wait_ready(servers, env, &node)?;
        nodes.push(node);
    }

    servers.wait("the cluster of voters", || {
        let cluster = env.runtime.block_on(nodes[0].get_json("/v1/cluster")).ok()?;
        let sales = &cluster["shards"][0];
        let has_voters = sales["voters"] == json!(ids) && sales["changing"] == false;
        (has_voters && sales["leader"] == 1).then_some(())
    })?;

    Ok(nodes)
}

/// The Redis address of a running demo's first node.
pub fn redis_of_demo(servers: &Servers) -> Result<SocketAddr, LoadTestError> {
    let output = first_json_line(servers.dir()).unwrap_or_default();
    output["nodes"][0]["redis"].as_str().and_then(|address| address.parse().ok()).ok_or_else(|| {
        LoadTestError::Server(format!("the output of qiang demo has no Redis port: {output}"))
    })
}

fn wait_ready(
    servers: &mut Servers,
    env: &BenchEnv,
    node: &AdminClient,
) -> Result<(), LoadTestError> {
    servers.wait("qiang", || env.runtime.block_on(node.get("/readyz")).ok().map(drop))
}
