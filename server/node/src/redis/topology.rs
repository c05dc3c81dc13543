//! The commands with which Redis clients find their master: `CLUSTER`, `SENTINEL` and `ROLE`.
//!
//! To a cluster client, qiang is one shard that has all hash slots. To a Sentinel client, every
//! node is a sentinel that watches one master. The master is the leader, and the rest are replicas.

use std::fmt::Write as _;

use super::reply::Replies;
use crate::service::{RedisNode, RedisTopology};

/// The name of the master, for Sentinel clients.
pub(super) const MASTER_NAME: &str = "qiang";

/// The number of hash slots in a Redis cluster.
const SLOTS: i64 = 16_384;

/// `CLUSTER SLOTS|SHARDS|NODES|INFO|MYID`
pub(super) fn cluster(args: &[&[u8]], topology: &RedisTopology, replies: &mut Replies) {
    match &*args[1].to_ascii_uppercase() {
        b"SLOTS" => write_slots(topology, replies),
        b"SHARDS" => write_shards(topology, replies),
        b"NODES" => replies.bulk(nodes_text(topology).as_bytes()),
        b"INFO" => {
            let text = format!(
                "cluster_state:ok\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{SLOTS}\r\n\
                 cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:{}\r\n\
                 cluster_size:1\r\n",
                topology.replicas.len() + 1
            );
            replies.bulk(text.as_bytes());
        }
        b"MYID" => replies.bulk(name_of(topology.own_id).as_bytes()),
        _ => replies.error("ERR", "CLUSTER supports only SLOTS, SHARDS, NODES, INFO and MYID"),
    }
}

/// A node id in the form of Redis: 40 hexadecimal digits.
fn name_of(id: u64) -> String {
    format!("{id:040x}")
}

/// The master, followed by the replicas that are up.
fn live_nodes(topology: &RedisTopology) -> Vec<&RedisNode> {
    let replicas = topology.replicas.iter().filter(|node| node.is_up);
    [&topology.master].into_iter().chain(replicas).collect()
}

/// The master, followed by the replicas that a client should ask for the next master. Clients
/// replace their own addresses with these. Without a majority, the silent nodes may be the ones
/// that sell, so they are listed too.
fn seed_nodes(topology: &RedisTopology) -> Vec<&RedisNode> {
    let replicas = topology.replicas.iter().filter(|node| node.is_up || !topology.has_majority);
    [&topology.master].into_iter().chain(replicas).collect()
}

fn write_slots(topology: &RedisTopology, replies: &mut Replies) {
    let nodes = seed_nodes(topology);
    replies.array(1);
    replies.array(2 + nodes.len());
    replies.number(0);
    replies.number(SLOTS - 1);

    for node in nodes {
        replies.array(3);
        replies.bulk(node.host.as_bytes());
        replies.number(node.port.into());
        replies.bulk(name_of(node.id).as_bytes());
    }
}

fn write_shards(topology: &RedisTopology, replies: &mut Replies) {
    let nodes = seed_nodes(topology);
    replies.array(1);
    replies.map(2);

    replies.bulk(b"slots");
    replies.array(2);
    replies.number(0);
    replies.number(SLOTS - 1);

    replies.bulk(b"nodes");
    replies.array(nodes.len());
    for (position, node) in nodes.into_iter().enumerate() {
        let texts = [
            ("id", &*name_of(node.id)),
            ("ip", &node.host),
            ("endpoint", &node.host),
            ("role", if position == 0 { "master" } else { "replica" }),
            ("health", if position == 0 || node.is_up { "online" } else { "failed" }),
        ];
        let numbers = [("port", node.port.into()), ("replication-offset", 0)];

        replies.map(texts.len() + numbers.len());
        replies.pairs(&texts);
        for (name, number) in numbers {
            replies.bulk(name.as_bytes());
            replies.number(number);
        }
    }
}

fn nodes_text(topology: &RedisTopology) -> String {
    let mut text = String::new();
    for (position, node) in seed_nodes(topology).into_iter().enumerate() {
        let link = if node.is_up { "connected" } else { "disconnected" };
        let myself_flag = if node.id == topology.own_id { "myself," } else { "" };
        let role = match position {
            0 => format!("master - 0 0 1 connected 0-{}", SLOTS - 1),
            _ => format!("slave {} 0 0 1 {link}", name_of(topology.master.id)),
        };
        let RedisNode { id, host, port, .. } = node;
        let _ = writeln!(text, "{} {host}:{port}@0 {myself_flag}{role}", name_of(*id));
    }
    text
}

/// `SENTINEL GET-MASTER-ADDR-BY-NAME|MASTER|REPLICAS|SLAVES|SENTINELS name`, `SENTINEL MASTERS`
pub(super) fn sentinel(args: &[&[u8]], topology: &RedisTopology, replies: &mut Replies) {
    let master = &topology.master;
    let nodes = live_nodes(topology);
    let write_list = |nodes: &[&RedisNode], role, replies: &mut Replies| {
        replies.array(nodes.len());
        for node in nodes {
            write_instance(node, role, topology, replies);
        }
    };

    let is_known = args.get(2) == Some(&MASTER_NAME.as_bytes());
    match (&*args[1].to_ascii_uppercase(), args.len()) {
        (b"MASTERS", 2) => write_list(&[master], "master", replies),
        (b"GET-MASTER-ADDR-BY-NAME", 3) if is_known => {
            replies.array(2);
            replies.bulk(master.host.as_bytes());
            replies.bulk(master.port.to_string().as_bytes());
        }
        (b"GET-MASTER-ADDR-BY-NAME", 3) => replies.null(),

        (b"MASTER" | b"REPLICAS" | b"SLAVES" | b"SENTINELS", 3) if !is_known => {
            let detail = format!("No such master with that name: the master is `{MASTER_NAME}`");
            replies.error("ERR", &detail);
        }
        (b"MASTER", 3) => write_instance(master, "master", topology, replies),
        (b"REPLICAS" | b"SLAVES", 3) => write_list(&nodes[1..], "slave", replies),
        (b"SENTINELS", 3) => {
            let mut others = seed_nodes(topology);
            others.retain(|node| node.id != topology.own_id);
            write_list(&others, "sentinel", replies);
        }

        _ => replies.error(
            "ERR",
            "SENTINEL supports only MASTERS, and GET-MASTER-ADDR-BY-NAME, MASTER, REPLICAS and SENTINELS with a name",
        ),
    }
}

/// Writes the description of a master, replica or sentinel.
fn write_instance(node: &RedisNode, role: &str, topology: &RedisTopology, replies: &mut Replies) {
    let port = node.port.to_string();
    let id = name_of(node.id);
    let master = &topology.master;
    let master_port = master.port.to_string();
    let replica_count = topology.replicas.len().to_string();
    let address = format!("{}:{port}", node.host);
    let name = if role == "master" { MASTER_NAME } else { &address };

    let mut fields =
        vec![("name", name), ("ip", &node.host), ("port", &port), ("runid", &id), ("flags", role)];
    match role {
        "master" => fields
            .extend([("num-slaves", &*replica_count), ("num-other-sentinels", &replica_count)]),
        "slave" => fields.extend([
            ("master-link-status", "ok"),
            ("master-host", &master.host),
            ("master-port", &master_port),
        ]),
        _ => {}
    }

    replies.map(fields.len());
    replies.pairs(&fields);
}

/// `ROLE`
pub(super) fn role(topology: &RedisTopology, replies: &mut Replies) {
    let master = &topology.master;
    if master.id != topology.own_id {
        replies.array(5);
        replies.bulk(b"slave");
        replies.bulk(master.host.as_bytes());
        replies.number(master.port.into());
        replies.bulk(b"connected");
        return replies.number(0);
    }

    let replicas = &live_nodes(topology)[1..];
    replies.array(3);
    replies.bulk(b"master");
    replies.number(0);
    replies.array(replicas.len());
    for node in replicas {
        replies.array(3);
        for text in [&node.host, &node.port.to_string(), "0"] {
            replies.bulk(text.as_bytes());
        }
    }
}

/// The fields of the section `Replication` of `INFO`. Without a topology, the node is a master with
/// no replicas.
pub(super) fn replication_info(topology: Option<&RedisTopology>) -> String {
    let replicas = match topology {
        Some(RedisTopology { master, own_id, .. }) if master.id != *own_id => {
            return format!(
                "role:slave\r\nmaster_host:{}\r\nmaster_port:{}\r\nmaster_link_status:up\r\n\
                 slave_read_only:0\r\nconnected_slaves:0\r\n",
                master.host, master.port
            );
        }
        Some(topology) => live_nodes(topology).split_off(1),
        None => Vec::new(),
    };

    let mut text = format!("role:master\r\nconnected_slaves:{}\r\n", replicas.len());
    for (number, RedisNode { host, port, .. }) in replicas.into_iter().enumerate() {
        let _ = write!(text, "slave{number}:ip={host},port={port},state=online,offset=0,lag=0\r\n");
    }
    text
}
