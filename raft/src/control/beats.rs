//! A node says to the others that it is there, compares clocks with them, and looks whether groups
//! have a leader.

use std::time::Duration;

use qiang_engine::{UnixMs, codec};
use tokio::time::Instant;

use crate::control::witness::Leaderless;
use crate::lease::liveness::Beat;
use crate::node::Node;
use crate::peer::Lane;
use crate::peer::rpc::{self, Kind};
use crate::world::{sleep_to_beat, spawn};

/// The protocol from which on nodes tell each other the time.
pub const CLOCKS_PROTOCOL: u16 = 13;

/// How long the time is waited for. A late answer tells less, but nothing wrong.
const CLOCK_PATIENCE: Duration = Duration::from_secs(2);

/// Says to the nodes with greater numbers that this one is there, and hears the same from them,
/// until the task is dropped. A node whose store takes no more writes is as good as gone, and does
/// not.
pub async fn run_beats(node: Node) {
    let interval = node.options().timing.beat();
    let mut leaderless = Leaderless::new();
    for number in 0.. {
        sleep_to_beat(interval).await;
        compare_clocks(&node, number);
        if node.store().fault().is_some() {
            return;
        }
        let groups = node.groups();
        let beat = codec::encode(&groups.liveness.own_beat());
        node.stand_in(&mut leaderless);
        let others = node.other_nodes().into_iter();
        for other in others.filter(|other| *other > node.node_id()) {
            let asked_at = Instant::now();
            let kind = Kind::Beat as u8;
            let call = groups.peers.call(other, Lane::Control, kind, &beat);
            let (groups, patience) = (groups.clone(), 2 * interval);
            spawn(async move {
                if let Ok(beat) = rpc::answer::<Beat>(call.within(patience).await) {
                    groups.liveness.note(other, &beat, asked_at);
                }
            });
        }
    }
}

/// Asks one other node for the time, each in its turn, and all whose clocks are not known.
fn compare_clocks(node: &Node, beat: usize) {
    let clock = &node.inner.clock;
    clock.compare();
    if node.protocol() < CLOCKS_PROTOCOL {
        return;
    }
    let others = node.other_nodes();
    for (place, &other) in others.iter().enumerate() {
        if place != beat % others.len() && clock.has_heard(other) {
            continue;
        }
        let (clock, asked_at) = (clock.clone(), Instant::now());
        let peers = &node.groups().peers;
        let call = peers.call(other, Lane::Control, Kind::Clock as u8, &[]);
        spawn(async move {
            if let Ok(shown) = rpc::answer::<UnixMs>(call.within(CLOCK_PATIENCE).await) {
                clock.note(other, shown, asked_at);
            }
        });
    }
}
