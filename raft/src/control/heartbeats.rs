//! A node says to the others that it is there, compares clocks with them, and looks whether groups
//! have a leader.

use std::time::Duration;

use qiang_engine::{UnixMs, codec};
use tokio::time::Instant;

use crate::control::witness::Leaderless;
use crate::lease::liveness::NodeHeartbeat;
use crate::node::Node;
use crate::peer::Lane;
use crate::peer::rpc::{self, MessageKind};
use crate::runtime::{sleep_to_tick, spawn};

/// The protocol from which on nodes tell each other the time.
pub const CLOCKS_PROTOCOL: u16 = 13;

/// How long the time is waited for. A late answer tells less, but nothing wrong.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Says to the nodes with greater numbers that this one is there, and hears the same from them,
/// until the task is dropped. A node whose store takes no more writes is as good as gone, and does
/// not.
pub async fn run_heartbeats(node: Node) {
    let interval = node.options().timing.node_heartbeat_interval();
    let mut leaderless = Leaderless::new();
    for number in 0.. {
        sleep_to_tick(interval).await;
        compare_clocks(&node, number);
        if node.store().fault().is_some() {
            return;
        }
        let groups = node.groups();
        let heartbeat = codec::encode(&groups.liveness.own_heartbeat());
        node.campaign_if_leaderless(&mut leaderless);
        let others = node.other_nodes().into_iter();
        for other in others.filter(|other| *other > node.node_id()) {
            let requested_at = Instant::now();
            let kind = MessageKind::NodeHeartbeat as u8;
            let call = groups.peers.call(other, Lane::Control, kind, &heartbeat);
            let (groups, timeout) = (groups.clone(), 2 * interval);
            spawn(async move {
                if let Ok(heartbeat) =
                    rpc::decode_response::<NodeHeartbeat>(call.with_timeout(timeout).await)
                {
                    groups.liveness.record(other, &heartbeat, requested_at);
                }
            });
        }
    }
}

/// Asks one other node for the time, each in its turn, and all whose clocks are not known.
fn compare_clocks(node: &Node, heartbeat: usize) {
    let clock = &node.inner.clock;
    clock.compare();
    if node.protocol() < CLOCKS_PROTOCOL {
        return;
    }
    let others = node.other_nodes();
    for (place, &other) in others.iter().enumerate() {
        if place != heartbeat % others.len() && clock.has_reading(other) {
            continue;
        }
        let (clock, requested_at) = (clock.clone(), Instant::now());
        let peers = &node.groups().peers;
        let call = peers.call(other, Lane::Control, MessageKind::Clock as u8, &[]);
        spawn(async move {
            if let Ok(reported) =
                rpc::decode_response::<UnixMs>(call.with_timeout(CLOCK_TIMEOUT).await)
            {
                clock.record(other, reported, requested_at);
            }
        });
    }
}
