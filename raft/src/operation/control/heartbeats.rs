//! The periodic task that sends node heartbeats, compares clocks, and checks for groups that
//! lack a leader or a quorum.

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::{UnixMs, codec};
use tokio::time::Instant;

use crate::base::health_state::PeerHealth;
use crate::base::peer::TrafficClass;
use crate::base::peer::rpc::{self, MessageKind};
use crate::base::runtime::{sleep_to_tick, spawn};
use crate::operation::control::quorum_loss::{QuorumTimes, pause_heartbeats_without_quorum};
use crate::operation::control::witness::{Leaderless, campaign_if_leaderless};
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::clock::uptime::Uptime;
use crate::replication::group::groups::Groups;
use crate::replication::lease::liveness::NodeHeartbeat;

/// Timeout of a clock request. A late response is less precise, but never misleading.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Exchanges heartbeats and clock readings with the other nodes.
#[derive(Clone)]
pub struct Heartbeats {
    pub(super) groups: Arc<Groups>,
    pub(super) clock: AgreedTime,
    pub(super) uptime: Uptime,
}

impl Heartbeats {
    /// Sends heartbeats to all nodes with a higher id. Their responses count as their heartbeats.
    /// Runs until the task is dropped. If the store fails, the task ends, so that other nodes
    /// consider this node down.
    pub async fn run(self) {
        let interval = self.groups.timing.node_heartbeat_interval();
        let mut leaderless = Leaderless::new();
        let mut quorum_times = QuorumTimes::new();

        for number in 0.. {
            sleep_to_tick(interval).await;
            self.compare_clocks(number);
            if self.groups.store.fault().is_some() {
                return;
            }

            let groups = &self.groups;
            let heartbeat = codec::encode_message(&self.own_heartbeat());
            campaign_if_leaderless(groups, &mut leaderless);
            pause_heartbeats_without_quorum(groups, &mut quorum_times);
            groups.check_for_full_nodes();

            for other in groups.other_nodes().into_iter().filter(|other| *other > groups.node_id) {
                let requested_at = Instant::now();
                let kind = MessageKind::NodeHeartbeat as u8;
                let call = groups.peers.call(other, TrafficClass::Control, kind, &heartbeat);

                let heartbeats = self.clone();
                let timeout = 2 * interval;
                spawn(async move {
                    if let Ok(heartbeat) =
                        rpc::decode_response::<NodeHeartbeat>(call.with_timeout(timeout).await)
                    {
                        heartbeats.record_heartbeat(other, &heartbeat, requested_at);
                    }
                });
            }
        }
    }

    /// The heartbeat that this node sends.
    pub(crate) fn own_heartbeat(&self) -> NodeHeartbeat {
        let is_memory_full = self.groups.is_memory_full();
        let is_disk_full = self.groups.shards.disk.is_full();
        let health = self.groups.health_of(self.groups.node_id);
        let reports_health = health != PeerHealth::default();

        NodeHeartbeat {
            lease_ms: self.groups.timing.election_ms_min,
            is_memory_full: is_memory_full.then_some(true),
            unused: None,
            uptime: self.uptime.record(),
            is_disk_full: is_disk_full.then_some(true),
            health: reports_health.then_some(health),
        }
    }

    /// Records a heartbeat that shows that node `from` was alive at `at` or later.
    pub(crate) fn record_heartbeat(&self, from: u64, heartbeat: &NodeHeartbeat, at: Instant) {
        self.groups.liveness.record(from, heartbeat, at);
        if let Some(record) = heartbeat.uptime {
            self.uptime.merge(record, self.clock.now());
        }
    }

    /// Requests the clock of one other node, in rotation. Also requests every clock that has no
    /// reading yet. Unlike heartbeats, these requests test each link in both directions.
    fn compare_clocks(&self, heartbeat: usize) {
        let clock = &self.clock;
        clock.compare();

        let others = self.groups.other_nodes();
        for (place, &other) in others.iter().enumerate() {
            if place != heartbeat % others.len() && clock.has_reading(other) {
                continue;
            }

            let clock = clock.clone();
            let requested_at = Instant::now();
            let groups = self.groups.clone();
            groups.liveness.record_request(other);
            let call =
                groups.peers.call(other, TrafficClass::Control, MessageKind::Clock as u8, &[]);

            spawn(async move {
                if let Ok(reported) =
                    rpc::decode_response::<UnixMs>(call.with_timeout(CLOCK_TIMEOUT).await)
                {
                    clock.record(other, reported, requested_at);
                    groups.liveness.record_response(other);
                }
            });
        }
    }
}
