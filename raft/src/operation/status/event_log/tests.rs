//! Tests of the lines that a series of observations causes.

use std::time::Duration;

use qiang_engine::UnixMs;
use qiang_engine::sites::{LoneSite, SiteMode};
use tokio::time::Instant;

use super::changes::{Changes, LONG_STOP, Leader, Observation, Peer};
use super::throttle::{BURST, INTERVAL, spell};
use super::{LOST_AFTER_MIN, OBSERVE_INTERVAL};
use crate::base::health_state::{Cause, NotSelling};
use crate::base::peer::ConnectFailure;
use crate::replication::clock::uptime::ExpiryHold;
use crate::replication::group::sales_permit::TakeOver;

const NOTHING: [&str; 0] = [];

/// Node 1 of data centre a. It sells, and reaches nodes 3 and 4 of b.
struct Observer {
    changes: Changes,
    now: Instant,
    seen: Observation,
    /// The peers that send no heartbeats.
    silent: Vec<u64>,
}

impl Observer {
    fn new() -> Self {
        let now = Instant::now();
        let peer = |id: u64| Peer {
            dc: "b".to_owned(),
            is_in_other_dc: true,
            address: format!("host-{id}:7500"),
            silent_for: Duration::ZERO,
            failure: None,
        };
        let mut observer = Observer {
            changes: Changes::new(LOST_AFTER_MIN, now),
            now,
            seen: Observation {
                peers: [3, 4].map(|id| (id, peer(id))).into(),
                ..Observation::default()
            },
            silent: Vec::new(),
        };
        assert_eq!(observer.run(5), ["INFO this node started selling"]);
        observer
    }

    /// Observes for `seconds`, and returns the lines.
    fn run(&mut self, seconds: u64) -> Vec<String> {
        let end = self.now + Duration::from_secs(seconds);
        let mut lines = Vec::new();
        while self.now < end {
            lines.extend(self.step(OBSERVE_INTERVAL));
        }
        lines
    }

    fn step(&mut self, time: Duration) -> Vec<String> {
        self.now += time;
        self.seen.now.0 += u64::try_from(time.as_millis()).unwrap();
        for (id, peer) in &mut self.seen.peers {
            peer.silent_for = (peer.silent_for + time) * u32::from(self.silent.contains(id));
        }
        let lines = self.changes.observe(&self.seen, self.now).into_iter();
        let level = |is_warning| if is_warning { "WARN" } else { "INFO" };
        lines.map(|line| format!("{} {}", level(line.is_warning), line.text)).collect()
    }

    fn stop(&mut self, cause: Cause, detail: &str) {
        let detail = detail.to_owned();
        self.seen.not_selling = Some(NotSelling { cause, detail });
    }

    fn lead(&mut self, number: u64, term: u64) {
        self.seen.leader =
            Some(Leader { number, dc: Some("b".to_owned()), is_this_node: number == 1, term });
    }

    fn fail_to_connect(&mut self, why: &str, seconds: u64) {
        self.seen.peers.get_mut(&3).unwrap().failure =
            Some(ConnectFailure { why: why.into(), lasted: Duration::from_secs(seconds) });
    }
}

#[test]
fn a_node_that_has_yet_to_learn_its_generation_does_not_claim_to_sell() {
    let mut node = Observer::new();
    node.changes = Changes::new(LOST_AFTER_MIN, node.now);
    node.seen.take_over = TakeOver::Unknown;
    assert_eq!(node.run(1), NOTHING);

    node.seen.take_over = TakeOver::NotAwaited;
    assert_eq!(node.run(1), ["INFO this node started selling"]);
}

#[test]
fn a_failover_has_one_line() {
    let mut node = Observer::new();
    node.lead(1, 1);
    assert_eq!(node.run(1), ["INFO the leader is node 1 (this node), in term 1"]);
    node.seen.leader = None;
    node.stop(Cause::NoLeader, "no leader");
    assert_eq!(node.run(1), NOTHING);
    node.lead(3, 2);
    node.seen.not_selling = None;
    assert_eq!(
        node.run(60),
        ["INFO the leader is node 3 in data centre b, in term 2; it was node 1"]
    );
}

#[test]
fn a_stop_is_logged_with_each_lasting_cause_and_its_duration() {
    let mut node = Observer::new();
    let mut stop = |cause: Cause, detail: &str, seconds: u64| {
        node.stop(cause, detail);
        node.run(seconds).concat()
    };
    assert_eq!(
        stop(Cause::NoLeader, "node 3 is down", 4),
        "WARN this node stopped selling 1.0 s ago: node 3 is down"
    );
    assert_eq!(
        stop(Cause::NoLeader, "two are down", 6),
        "WARN this node is still not selling after 5.0 s: two are down"
    );
    assert_eq!(
        stop(Cause::DiskStalled, "a disk hangs", 50),
        "WARN this node is still not selling after 11.0 s: a disk hangs"
    );
    assert_eq!(stop(Cause::NoLeader, "no leader again", 9), "");
    assert_eq!(stop(Cause::NoCommit, "only for a moment", 1), "");
    node.seen.not_selling = None;
    assert_eq!(node.run(60), ["INFO this node resumed selling after 1 min 10 s"]);
}

#[test]
fn a_node_that_starts_warns_only_if_it_cannot_sell_for_long() {
    let mut node = Observer::new();
    node.changes = Changes::new(LOST_AFTER_MIN, node.now);
    node.stop(Cause::NoLeader, "no leader");
    assert_eq!(node.run(LONG_STOP.as_secs()), NOTHING);
    assert_eq!(node.run(5), ["WARN this node is not selling yet: no leader"]);
    node.seen.not_selling = None;
    assert_eq!(node.run(1), ["INFO this node started selling after 10.0 s"]);
}

#[test]
fn a_lost_data_centre_is_named_and_each_node_is_logged_when_it_is_back() {
    let mut node = Observer::new();
    node.silent = vec![3, 4];
    node.fail_to_connect("refused", 0);
    assert_eq!(
        node.run(30),
        [
            "WARN node 3 in data centre b is lost, without contact for 2.0 s: cannot connect to host-3:7500: refused",
            "WARN node 4 in data centre b is lost, without contact for 2.0 s; no node of data centre b is reachable"
        ]
    );
    node.silent = vec![3];
    assert_eq!(node.run(1), ["INFO node 4 in data centre b is back after 30.2 s"]);
}

#[test]
fn a_peer_that_this_node_cannot_dial_is_lost_and_each_error_is_logged_once() {
    let mut node = Observer::new();
    let mut lines = Vec::new();
    for why in ["refused", "bad certificate"].repeat(3) {
        node.fail_to_connect(why, 2);
        lines.extend(node.run(1));
    }
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert!(lines[1].ends_with("still lost: cannot connect to host-3:7500: bad certificate"));
}

#[test]
fn a_slow_disk_has_one_line_when_it_is_noticed_and_one_when_it_is_fast_again() {
    let mut node = Observer::new();
    node.seen.disk.is_slow = true;
    let lines = node.run(70);
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(lines[0].starts_with("WARN syncs on this node's disk are slow"));
    node.seen.disk.is_slow = false;
    let fast = "INFO this node's disk no longer counts as slow, after 1 min 10 s";
    assert_eq!(node.run(60), [fast]);
}

#[test]
fn a_disk_is_not_called_fast_while_it_counts_as_stalled() {
    let mut node = Observer::new();
    (node.seen.disk.is_slow, node.seen.disk.is_stalled) = (true, true);
    assert_eq!(node.run(20).len(), 1);
    node.seen.disk.is_slow = false;
    assert_eq!(node.run(30), NOTHING);
    node.seen.disk.is_stalled = false;
    assert!(node.run(1).concat().contains("no longer counts as slow"));
}

#[test]
fn a_paused_node_does_not_blame_its_peers() {
    let mut node = Observer::new();
    node.silent = vec![3, 4];
    let lines = node.step(Duration::from_secs(30));
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(lines[0].starts_with("WARN this node did not run for 30.0 s"));
    node.silent.clear();
    assert_eq!(node.run(5), NOTHING);
}

#[test]
fn a_flapping_peer_gets_one_line_a_minute_and_the_last_line_is_its_state() {
    let mut node = Observer::new();
    let mut lines = Vec::new();
    for _ in 0..900 {
        node.silent = vec![3];
        lines.extend(node.run(3));
        node.silent.clear();
        lines.extend(node.run(1));
    }
    lines.extend(node.run(INTERVAL.as_secs()));
    assert!(lines.len() <= BURST as usize + 61, "{}", lines.len());
    let left_out = |line: &String| line.split_once("not logged: ")?.1.parse::<usize>().ok();
    assert_eq!(lines.len() + lines.iter().filter_map(left_out).sum::<usize>(), 1800);
    assert!(lines.last().unwrap().contains("node 3 in data centre b is back"));
}

#[test]
fn a_long_stop_and_its_end_are_logged_at_once_even_after_flapping() {
    let mut node = Observer::new();
    for _ in 0..BURST {
        node.stop(Cause::NoLeader, "no leader");
        node.run(2);
        node.seen.not_selling = None;
        node.run(1);
    }
    node.stop(Cause::DiskStalled, "a disk hangs");
    let lines = node.run(LONG_STOP.as_secs() + 1);
    assert_eq!(
        lines,
        [
            "WARN this node stopped selling 1.0 s ago: a disk hangs; that was 4.0 s ago; flapping, earlier changes not logged: 11"
        ]
    );
    node.seen.not_selling = None;
    assert_eq!(node.run(1), ["INFO this node resumed selling after 6.0 s"]);
}

#[test]
fn a_change_of_the_membership_names_the_change_and_the_members() {
    let mut node = Observer::new();
    let mut change = |members: &[(u64, &'static str)]| {
        let members = members.iter().map(|(id, role)| (*id, ("a".to_owned(), *role)));
        node.seen.membership = Some(members.collect());
        node.run(2).concat()
    };
    assert_eq!(change(&[(1, "voter")]), "INFO the members are 1 (a, voter)");
    assert_eq!(
        change(&[(1, "voter"), (2, "learner")]),
        "INFO node 2 has joined; the members are 1 (a, voter), 2 (a, learner)"
    );
    assert_eq!(
        change(&[(2, "voter")]),
        "INFO node 1 has left, node 2 went from learner to voter; the members are 2 (a, voter)"
    );
}

#[test]
fn a_primary_has_one_line_when_it_is_alone_and_one_when_that_ends() {
    let mut node = Observer::new();
    let lone = LoneSite { dc: "a".to_owned(), since: node.seen.now };
    let mut switch = |mode: SiteMode| {
        node.seen.site_mode = Some(mode);
        node.run(10).concat()
    };
    let alone = switch(SiteMode::Alone(lone.clone()));
    assert!(alone.starts_with("WARN data centre a began to continue alone"), "{alone}");
    assert_eq!(switch(SiteMode::Rejoining(lone)), "");
    assert_eq!(
        switch(SiteMode::Both),
        "INFO grabs are stored in both data centres again, after 20.2 s in a alone"
    );
    assert!(switch(SiteMode::Quorum).ends_with("no longer has a primary data centre"));
}

#[test]
fn a_hold_has_a_line_when_it_starts_changes_and_ends() {
    let mut node = Observer::new();
    let mut hold = |hold: Option<(u64, bool)>| {
        node.seen.hold = hold.map(|(ms, is_manual)| ExpiryHold {
            until: UnixMs(node.seen.now.0 + 250 + ms),
            is_manual,
            outage_until: None,
        });
        node.run(1).concat()
    };
    assert!(
        hold(Some((9_000, false))).starts_with("INFO expiry is held for 9.0 s after an outage")
    );
    assert_eq!(hold(Some((9_000, false))), "");
    assert_eq!(hold(Some((90_000, true))), "INFO expiry is held for 1 min 30 s by an operator");
    assert_eq!(hold(None), "INFO the hold of expiry has ended");
}

#[test]
fn long_durations_are_in_hours_and_minutes() {
    assert_eq!(spell(Duration::from_secs(11_159)), "3 h 5 min");
}
