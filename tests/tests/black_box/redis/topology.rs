//! Cluster and Sentinel clients find the leader, and follow it when it changes.

use super::clients::{install_node_clients, install_redis_py};
use super::serving;
use qiang_tests::{Cluster, Node, NodeBuilder, RedisClient, free_port, wait_until};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const WITHIN: Duration = Duration::from_secs(30);

/// The clients below get a mode and the ports of all nodes. Each grabs, prints its server's role,
/// waits for a line of input, and does the same again. It retries a failed grab, as a shop does.
const REDIS_PY: &str = r#"
import sys, time, redis
mode, nodes = sys.argv[1], [("127.0.0.1", int(port)) for port in sys.argv[2:]]
if mode == "cluster":
    shop = redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(*node) for node in nodes])
else:
    shop = redis.Sentinel(nodes, socket_timeout=5).master_for("qiang")
for step in range(2):
    deadline = time.monotonic() + 30
    while True:
        try:
            shop.execute_command("GRAB", f"py-{mode}-{step}", "p", "203.0.113.9", "app", "A", 1)
            break
        except (redis.RedisError, redis.exceptions.RedisClusterException):
            assert time.monotonic() < deadline
            time.sleep(0.05)
    print(shop.info()["role"], flush=True)
    sys.stdin.readline()
"#;

const IOREDIS: &str = r#"
const Redis = require("ioredis");
const [mode, ...ports] = process.argv.slice(1);
const nodes = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const shop = mode === "cluster" ? new Redis.Cluster(nodes) : new Redis({ sentinels: nodes, name: "qiang" });
shop.on("error", () => {});
const lines = require("readline").createInterface({ input: process.stdin })[Symbol.asyncIterator]();
(async () => {
  for (const step of [0, 1]) {
    const grab = () => shop.call("GRAB", `js-${mode}-${step}`, "p", "203.0.113.9", "app", "A", 1);
    const deadline = Date.now() + 30000;
    while (!(await grab().catch(() => null))) if (Date.now() > deadline) process.exit(1);
    console.log((await shop.info()).match(/role:(\w+)/)[1]);
    await lines.next();
  }
  process.exit(0);
})();
"#;

fn on_port(node: NodeBuilder, port: u16) -> NodeBuilder {
    node.env("QIANG_REDIS__LISTEN", &format!("127.0.0.1:{port}"))
        .env("QIANG_REDIS__REPORT_REPLICA_ROLE", "true")
}

fn connect(port: u16) -> RedisClient {
    RedisClient::connect(&format!("127.0.0.1:{port}"))
}

/// Four nodes that know each other's Redis ports. Returns those ports, and the leader's number.
pub(super) fn cluster_of_four() -> (Cluster, [u16; 4], usize) {
    let ports = [(); 4].map(|()| free_port());
    let mut cluster = Cluster::of_one(on_port(Node::builder(), ports[0]));
    for ((id, dc), port) in [(2, "a"), (3, "b"), (4, "b")].into_iter().zip(&ports[1..]) {
        cluster.add_with(on_port(Node::builder().node_id(id, dc), *port));
    }
    cluster.settle();
    let leader = wait_until(
        WITHIN,
        "all nodes name the leader and three replicas",
        || {
            let leader = usize::try_from(cluster.leader_of(0)).expect("a small number");
            let start = format!("[[0, 16383, [127.0.0.1, {}, ", ports[leader - 1]);
            let slots = ports.map(|port| connect(port).call("CLUSTER SLOTS"));
            let is_right = |one: &String| one.starts_with(&start) && one.matches('[').count() == 6;
            let are_right = slots.iter().all(is_right);
            are_right.then_some(leader).ok_or(format!("{slots:?}"))
        },
    );
    (cluster, ports, leader)
}

/// Repeats a command until its reply is right. On a busy machine, a node can briefly report a slow
/// peer as down, or name another leader.
#[track_caller]
fn wait_for_reply(port: u16, command: &str, is_right: impl Fn(&str) -> bool) {
    let mut redis = connect(port);
    wait_until(WITHIN, &format!("{command} has the right reply"), || {
        let reply = redis.call(command);
        is_right(&reply).then_some(()).ok_or(reply)
    });
}

#[test]
fn every_node_names_the_leader_as_the_master_and_announces_a_new_one() {
    let (mut cluster, ports, leader) = cluster_of_four();
    let (master, other) = (ports[leader - 1], ports[leader % 4]);
    for (command, part) in [
        ("ROLE", format!("[slave, 127.0.0.1, {master}, connected")),
        (
            "INFO",
            format!("role:slave\r\nmaster_host:127.0.0.1\r\nmaster_port:{master}\r\n"),
        ),
        (
            "CLUSTER NODES",
            format!(" 127.0.0.1:{master}@0 master - 0 0 1 connected 0-16383\n"),
        ),
        (
            "CLUSTER NODES",
            format!(" 127.0.0.1:{other}@0 myself,slave "),
        ),
        (
            "CLUSTER SHARDS",
            format!("role, master, health, online, port, {master}, "),
        ),
        ("CLUSTER INFO", "cluster_known_nodes:4\r\n".to_owned()),
        (
            "SENTINEL get-master-addr-by-name qiang",
            format!("[127.0.0.1, {master}]"),
        ),
        ("SENTINEL get-master-addr-by-name other", "nil".to_owned()),
        (
            "SENTINEL MASTERS",
            format!("[[name, qiang, ip, 127.0.0.1, port, {master}, "),
        ),
        (
            "SENTINEL SENTINELS qiang",
            format!("name, 127.0.0.1:{master}, "),
        ),
        (
            "SENTINEL REPLICAS qiang",
            format!("name, 127.0.0.1:{other}, "),
        ),
        (
            "COMMAND INFO grab",
            "[grab, -7, [write], 1, 1, 1]".to_owned(),
        ),
    ] {
        wait_for_reply(other, command, |reply| reply.contains(&part));
    }
    wait_for_reply(master, "ROLE", |reply| reply.starts_with("[master, 0, [["));
    wait_for_reply(master, "INFO", |reply| {
        reply.contains("role:master\r\nconnected_slaves:3\r\n")
    });

    let mut redis = connect(other);
    for (command, part) in [
        ("READONLY", "OK"),
        ("SUBSCRIBE +switch-master", "[subscribe, +switch-master, 1]"),
        ("PSUBSCRIBE *", "[psubscribe, *, 2]"),
        ("PING", "[pong, ]"),
        ("GRAB.ORDER o-1", "-ERR only (P)SUBSCRIBE"),
    ] {
        let reply = redis.call(command);
        assert!(reply.contains(part), "{command}: {reply}");
    }

    cluster.node_mut(leader as u64).kill();
    let message = redis.read();
    let switch = format!("+switch-master, qiang 127.0.0.1 {master} 127.0.0.1 ");
    let new = message.strip_prefix(&format!("[message, {switch}"));
    let new = new.unwrap_or_else(|| panic!("{message}"));
    assert_eq!(redis.read(), format!("[pmessage, *, {switch}{new}"));
    let new: u16 = new.trim_end_matches(']').parse().expect("a port");
    assert!(new != master && ports.contains(&new), "{message}");
}

#[test]
fn the_topology_needs_a_token_and_shows_the_advertised_address() {
    const TOKEN: &str = "0123456789abcdef0123456789abcdef";
    let node = Node::builder()
        .env("QIANG_HTTP__ADMIN_TOKENS", TOKEN)
        .env("QIANG_REDIS__ADVERTISE", "sale.example.com:6380");
    let (_node, address) = serving(node);
    let mut redis = RedisClient::connect(&address);
    for command in ["CLUSTER SLOTS", "SENTINEL MASTERS", "ROLE", "SUBSCRIBE a"] {
        assert!(redis.call(command).starts_with("-NOAUTH "), "{command}");
    }
    redis.call(&format!("AUTH {TOKEN}"));
    let master = redis.call("SENTINEL GET-MASTER-ADDR-BY-NAME qiang");
    assert_eq!(master, "[sale.example.com, 6380]");
}

/// A client process, which is killed on drop.
struct Shop(Child);

impl Shop {
    /// Waits until the client has grabbed. Returns the role of its server.
    fn role(&mut self) -> String {
        let output = self.0.stdout.as_mut().expect("a pipe");
        let mut line = String::new();
        let read = BufReader::new(output).read_line(&mut line);
        read.expect("a line");
        line.trim().to_owned()
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn redis_py_and_ioredis_survive_a_killed_leader_in_cluster_and_sentinel_mode() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let python = install_redis_py(home.path()).filter(|_| install_node_clients(home.path()));
    let Some(python) = python else { return };
    let (mut cluster, ports, leader) = cluster_of_four();
    cluster.any().promotion("A").quantity(100).create();
    let programs = [(&*python, "-c", REDIS_PY), ("node".as_ref(), "-e", IOREDIS)];
    let mut shops = Vec::new();
    for (program, flag, code) in programs {
        for mode in ["cluster", "sentinel"] {
            let mut command = Command::new(program);
            command
                .args([flag, code, mode])
                .args(ports.map(|port| port.to_string()));
            command
                .current_dir(home.path())
                .stdin(Stdio::piped())
                .stdout(Stdio::piped());
            shops.push(Shop(command.spawn().expect("the client starts")));
        }
    }
    assert_eq!(
        shops.iter_mut().map(Shop::role).collect::<Vec<_>>(),
        ["master"; 4]
    );
    cluster.node_mut(leader as u64).kill();
    let killed_at = Instant::now();
    for Shop(child) in &mut shops {
        writeln!(child.stdin.as_mut().expect("a pipe")).expect("the client is running");
    }
    assert_eq!(
        shops.iter_mut().map(Shop::role).collect::<Vec<_>>(),
        ["master"; 4]
    );
    println!("all clients had grabbed after {:?}", killed_at.elapsed());
    assert_eq!(cluster.any().promotion_by_id("A").remaining(), 92);
}
