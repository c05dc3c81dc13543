//! Cluster and Sentinel clients find the leader, and follow it when it changes.

use super::clients::{HOME, install_node_clients, install_redis_py};
use super::serving;
use qiang_tests::{
    Cluster, Network, Node, NodeBuilder, RedisClient, TcpProxy, free_port, skip, skip_missing,
    succeeds, wait_until,
};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const WITHIN: Duration = Duration::from_secs(30);

const LIBRARIES: [&str; 3] = ["redis-py", "ioredis", "node-redis"];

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
    form_cluster(ports.map(|port| on_port(Node::builder(), port)), ports)
}

/// Like [`cluster_of_four`], but a busy machine does not move the leadership.
fn steady_cluster_of_four() -> (Cluster, [u16; 4], usize) {
    let ports = [(); 4].map(|()| free_port());
    form_cluster(ports.map(|port| on_port(Node::builder().slow_to_elect(), port)), ports)
}

/// Like [`cluster_of_four`], for nodes that clients reach at `ports`.
fn form_cluster(nodes: [NodeBuilder; 4], ports: [u16; 4]) -> (Cluster, [u16; 4], usize) {
    let [first, others @ ..] = nodes;
    let mut cluster = Cluster::of_one(first);
    for ((id, dc), node) in [(2, "a"), (3, "b"), (4, "b")].into_iter().zip(others) {
        cluster.add_with(node.node_id(id, dc));
    }
    cluster.settle();
    let leader = wait_until(WITHIN, "all nodes name the leader and three replicas", || {
        let leader = usize::try_from(cluster.leader_of(0)).expect("a small number");
        let start = format!("[[0, 16383, [127.0.0.1, {}, ", ports[leader - 1]);
        let slots = ports.map(|port| connect(port).call("CLUSTER SLOTS"));
        let is_right = |one: &String| one.starts_with(&start) && one.matches('[').count() == 6;
        let are_right = slots.iter().all(is_right);
        are_right.then_some(leader).ok_or(format!("{slots:?}"))
    });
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
        ("INFO", format!("role:slave\r\nmaster_host:127.0.0.1\r\nmaster_port:{master}\r\n")),
        ("CLUSTER NODES", format!(" 127.0.0.1:{master}@0 master - 0 0 1 connected 0-16383\n")),
        ("CLUSTER NODES", format!(" 127.0.0.1:{other}@0 myself,slave ")),
        ("CLUSTER SHARDS", format!("role, master, health, online, port, {master}, ")),
        ("CLUSTER INFO", "cluster_known_nodes:4\r\n".to_owned()),
        ("SENTINEL get-master-addr-by-name qiang", format!("[127.0.0.1, {master}]")),
        ("SENTINEL get-master-addr-by-name other", "nil".to_owned()),
        ("SENTINEL MASTERS", format!("[[name, qiang, ip, 127.0.0.1, port, {master}, ")),
        ("SENTINEL SENTINELS qiang", format!("name, 127.0.0.1:{master}, ")),
        ("SENTINEL REPLICAS qiang", format!("name, 127.0.0.1:{other}, ")),
        ("COMMAND INFO grab", "[grab, -7, [write], 1, 1, 1]".to_owned()),
    ] {
        wait_for_reply(other, command, |reply| reply.contains(&part));
    }
    wait_for_reply(master, "ROLE", |reply| reply.starts_with("[master, 0, [["));
    wait_for_reply(master, "INFO", |reply| reply.contains("role:master\r\nconnected_slaves:3\r\n"));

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
    let replica = format!("slave 127.0.0.1:{master} 127.0.0.1 {master} @ qiang 127.0.0.1 {new}");
    assert_eq!(redis.read(), format!("[pmessage, *, +slave, {replica}]"));
}

#[test]
fn a_node_without_a_leader_closes_its_connections_once_and_names_no_master_until_it_has_one() {
    // A grab still waits for its timeout when the node gives up its clients.
    let ports = [(); 4].map(|()| free_port());
    let node = |port| on_port(Node::builder(), port).env("QIANG_HTTP__REQUEST_TIMEOUT_MS", "9000");
    let (cluster, ports, leader) = form_cluster(ports.map(node), ports);
    cluster.any().promotion("A").create();
    let port = ports[leader - 1];
    let (mut idle, mut busy) = (connect(port), connect(port));
    let others = || cluster.running().filter(|node| node.id() != leader as u64);

    others().for_each(Node::pause);
    let reply = busy.call("GRAB o-1 alice 203.0.113.9 app A 1");
    assert!(
        reply.starts_with("-UNAVAILABLE ") || reply.starts_with("-OUTCOME_UNKNOWN "),
        "{reply}"
    );
    assert_eq!([busy.read(), idle.read()], ["closed"; 2]);

    let mut later = connect(port);
    let commands =
        ["PING", "HELLO 2", "CLUSTER SLOTS", "SENTINEL MASTERS", "ROLE", "SUBSCRIBE +slave"];
    for reply in later.pipeline(&commands) {
        assert!(reply.starts_with("-CLUSTERDOWN "), "{reply}");
    }
    assert!(later.call("INFO").contains("qiang_version:"));

    others().for_each(Node::resume);
    wait_until(WITHIN, "the node names a master on the same connection", || {
        let reply = later.call("CLUSTER SLOTS");
        reply.starts_with("[[0, 16383, ").then_some(()).ok_or(reply)
    });
    wait_for_reply(port, "PING", |reply| reply == "PONG");
}

#[test]
fn a_node_omits_silent_replicas_only_while_it_reaches_a_majority() {
    let (cluster, ports, leader) = steady_cluster_of_four();
    let port = ports[leader - 1];
    let others: Vec<&Node> = cluster.running().filter(|node| node.id() != leader as u64).collect();
    let count_listed = |reply: &str| {
        ports.iter().filter(|port| reply.contains(&format!("[127.0.0.1, {port}, "))).count()
    };

    others[0].pause();
    wait_for_reply(port, "CLUSTER SLOTS", |reply| count_listed(reply) == 3);

    // The two silent nodes could be the other data centre, which sells alone.
    others[1].pause();
    let [_, slots, sentinels] = wait_until(WITHIN, "the node has one replica", || {
        let commands = ["INFO", "CLUSTER SLOTS", "SENTINEL SENTINELS qiang"];
        let replies = commands.map(|command| connect(port).call(command));
        let is_cut_off = replies[0].contains("connected_slaves:1\r\n");
        if is_cut_off { Ok(replies) } else { Err(format!("{replies:?}")) }
    });
    assert_eq!(count_listed(&slots), 4, "{slots}");
    assert_eq!(sentinels.matches("flags, sentinel").count(), 3, "{sentinels}");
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
    fn start(interpreter: &Path, library: &str, mode: &str, ports: [u16; 4]) -> Self {
        let (program, file) = match library {
            "redis-py" => (interpreter, "failover_client.py"),
            "phpredis" => (interpreter, "failover_client.php"),
            _ => ("node".as_ref(), "failover_client.cjs"),
        };
        let here = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/black_box/redis");

        let mut command = Command::new(program);
        command.arg(here.join(file)).args([library, mode]);
        command
            .args(ports.map(|port| port.to_string()))
            .env("NODE_PATH", Path::new(HOME).join("node_modules"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        Shop(command.spawn().expect("the client starts"))
    }

    fn begin_grab(&mut self) {
        writeln!(self.0.stdin.as_mut().expect("a pipe")).expect("the client is running");
    }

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

/// Starts each client library in its modes, applies `fault` to the leader, and requires a further
/// grab of each client. Returns the role of the node that each client then uses.
fn shops_survive(
    (mut cluster, mut ports, leader): (Cluster, [u16; 4], usize),
    interpreter: &Path,
    libraries: &[&str],
    fault: impl FnOnce(&mut Cluster, u64),
) -> Vec<String> {
    cluster.any().promotion("A").quantity(100).create();
    // The worst case: a client asks the failed node first.
    ports.swap(0, leader - 1);
    let mut shops = Vec::new();
    for library in libraries {
        for mode in ["cluster", "sentinel"] {
            if *library != "phpredis" || mode == "cluster" {
                shops.push(Shop::start(interpreter, library, mode, ports));
            }
        }
    }
    let masters = vec!["master"; shops.len()];
    let mut roles_after_a_grab = || {
        shops.iter_mut().for_each(Shop::begin_grab);
        shops.iter_mut().map(Shop::role).collect::<Vec<_>>()
    };
    assert_eq!(roles_after_a_grab(), masters);
    fault(&mut cluster, leader as u64);
    let failed_at = Instant::now();
    let roles = roles_after_a_grab();
    println!("all clients had grabbed after {:?}", failed_at.elapsed());
    let survivor = cluster.node(leader as u64 % 4 + 1);
    let sold = 100 - survivor.promotion_by_id("A").remaining();
    assert_eq!(usize::try_from(sold), Ok(2 * masters.len()), "{roles:?}");
    roles
}

/// Like [`shops_survive`], and requires that each client has found the new leader.
fn shops_follow(interpreter: &Path, libraries: &[&str], fault: fn(&mut Cluster, u64)) {
    let roles = shops_survive(cluster_of_four(), interpreter, libraries, fault);
    assert_eq!(roles, vec!["master"; roles.len()]);
}

fn kill(cluster: &mut Cluster, leader: u64) {
    cluster.node_mut(leader).kill();
}

fn freeze(cluster: &mut Cluster, leader: u64) {
    cluster.node(leader).pause();
}

#[test]
fn clients_with_the_documented_options_survive_a_killed_and_a_frozen_leader() {
    let python = install_redis_py().filter(|_| install_node_clients());
    let Some(python) = python else { return };
    shops_follow(&python, &LIBRARIES, kill);
    // The only timeout of node-redis is for idle sockets, so under load it stays on a frozen node.
    shops_follow(&python, &LIBRARIES[..2], freeze);
}

#[test]
fn clients_leave_a_leader_that_is_cut_off_from_the_other_nodes() {
    let python = install_redis_py().filter(|_| install_node_clients());
    let Some(python) = python else { return };
    let mut network = match Network::create() {
        Ok(network) => network,
        Err(why) => return skip(&why),
    };

    // The clients reach each host through a proxy, which the cut does not affect.
    let hosts = [1, 2, 3, 4].map(|number| network.host(number).expect("a host"));
    let listen = SocketAddr::from(([127, 0, 0, 1], 6379));
    let proxies = hosts.clone().map(|host| TcpProxy::start_into(host, listen));
    let ports = proxies.each_ref().map(|proxy| proxy.address().port());
    let nodes = std::array::from_fn(|at| {
        on_port(Node::builder().slow_to_elect().on(hosts[at].clone()), listen.port())
            .env("QIANG_REDIS__ADVERTISE", &proxies[at].address().to_string())
    });

    // The leadership may move twice, so a client may end on a node that forwards its grab.
    let isolate = |_: &mut Cluster, leader| network.isolate(leader);
    shops_survive(form_cluster(nodes, ports), &python, &LIBRARIES, isolate);
}

#[test]
fn clients_leave_a_leader_that_was_removed_and_still_runs() {
    let python = install_redis_py().filter(|_| install_node_clients());
    let Some(python) = python else { return };

    let (cluster, ports, leader) = steady_cluster_of_four();

    // redis-py is idle until its connections are closed, so it reconnects without seeing an error.
    let remove = |cluster: &mut Cluster, id| {
        wait_until(WITHIN, "the removal is accepted", || {
            let response = cluster.node(id % 4 + 1).delete(&format!("/v1/cluster/nodes/{id}"));
            (response.status == 200).then_some(()).ok_or_else(|| response.to_string())
        });
        wait_until(2 * WITHIN, "the node names no master", || {
            let reply = connect(ports[leader - 1]).call("ROLE");
            reply.starts_with("-CLUSTERDOWN ").then_some(()).ok_or(reply)
        });
    };
    shops_survive((cluster, ports, leader), &python, &LIBRARIES, remove);
}

/// Whether phpredis is installed. If not, marks the test as skipped.
fn has_phpredis() -> bool {
    let is_installed = succeeds("php", &["--ri", "redis"]);
    if !is_installed {
        skip_missing("php-redis");
    }
    is_installed
}

#[test]
fn phpredis_with_the_documented_options_survives_a_killed_and_a_frozen_leader() {
    if has_phpredis() {
        shops_follow("php".as_ref(), &["phpredis"; 4], kill);
        shops_follow("php".as_ref(), &["phpredis"; 4], freeze);
    }
}

#[test]
fn the_php_recipe_retries_during_an_outage_and_reports_a_sell_out() {
    if !has_phpredis() {
        return;
    }

    // A grab fails before the client's timeout, so phpredis gets an error reply and throws nothing.
    let ports = [(); 4].map(|()| free_port());
    let node = |port| on_port(Node::builder(), port).env("QIANG_HTTP__REQUEST_TIMEOUT_MS", "500");
    let (cluster, ports, leader) = form_cluster(ports.map(node), ports);
    let others = || cluster.running().filter(|node| node.id() != leader as u64);
    wait_until(WITHIN, "the promotion is created", || {
        let response = cluster.any().promotion("A").quantity(1).response();
        (response.status < 300).then_some(()).ok_or_else(|| response.to_string())
    });

    let mut shop = Shop::start("php".as_ref(), "phpredis", "cluster", [ports[leader - 1]; 4]);
    others().for_each(Node::pause);
    shop.begin_grab();
    wait_until(WITHIN, "the failed grab is retried", || {
        let node = cluster.node(leader as u64);
        let count = |result| node.metric(&format!("qiang_grabs_total{{result={result:?}}}"));
        let failures = count("unavailable") + count("outcome_unknown");
        (failures >= 2.0).then_some(()).ok_or(format!("{failures} failures"))
    });

    others().for_each(Node::resume);
    let role = shop.role();
    assert!(["master", "slave"].contains(&role.as_str()), "the grab is not granted: {role}");

    shop.begin_grab();
    assert_eq!(shop.role(), "SOLD_OUT");
}
