//! Bad input on the peer port: invalid frames, invalid handshakes, handshakes meant for another
//! cluster, and forbidden messages after a valid handshake.
//!
//! Invariant: each such connection is closed with one log line, and the cluster keeps selling.

mod wire;

use super::buyers;
use qiang_tests::{Cluster, Node, Random, RawConnection, RawRead, wait_until};
use serde_json::Value;
use std::fs;
use std::time::Duration;
use wire::{Hello, TrafficClass, frame, frame_of_length, message, spoiled};

/// The handshake timeout is five seconds. The rest is slack for a busy machine.
const DROPPED_WITHIN: Duration = Duration::from_secs(20);

/// A node id that is in no cluster of these tests.
const STRANGER: u64 = 77;

/// The log message for a dropped connection.
const DROPPED: &str = "a connection on the peer port was dropped";

/// The protocol's maximum size of a frame body.
const FRAME_BYTES_MAX: u32 = 64 << 20;

/// Connects, sends `bytes`, and waits until the node closes the connection. Returns the node's
/// response and its new warnings.
#[track_caller]
fn dropped(node: &Node, bytes: &[u8]) -> (String, Vec<String>) {
    let before = warnings(node).len();
    let mut stranger = RawConnection::connect(&node.peer_address());
    stranger.send(bytes);
    let received = match stranger.read(DROPPED_WITHIN) {
        RawRead::Closed(received) => received,
        other => panic!("the connection was not closed: {other:?}"),
    };
    let logged = wait_until(DROPPED_WITHIN, "a line in the log", || {
        let lines = warnings(node).split_off(before);
        (!lines.is_empty()).then_some(lines).ok_or_else(|| node.log())
    });
    (received, logged)
}

/// The node's warnings and errors, except those about unreachable peers and elections.
fn warnings(node: &Node) -> Vec<String> {
    let log = node.log();
    let is_warning = |line: &&str| line.contains("WARN") || line.contains("ERROR");
    let is_other = |line: &&str| line.contains("::event_log") || line.contains("openraft::");
    let lines = log.lines().filter(is_warning);
    let own = lines.filter(|line| !is_other(line));
    own.map(str::to_owned).collect()
}

/// Asserts that there is exactly one log line, and that it contains `why`.
#[track_caller]
fn assert_one_line(logged: &[String], why: &str) {
    let [line] = logged else { panic!("expected exactly one log line: {logged:#?}") };
    assert!(line.contains(why), "the log line lacks {why:?}: {line}");
}

/// Changes the declared length of the cluster id in an encoded handshake.
fn with_name_length(hello: &[u8], bytes: u64) -> Vec<u8> {
    const LENGTH_AT: usize = 7;
    let (before, after) = (&hello[..LENGTH_AT], &hello[LENGTH_AT + 1..]);
    [before, &[0xfd], &bytes.to_le_bytes(), after].concat()
}

/// Random bytes whose length prefix is too large for a handshake.
fn noise(random: &mut Random) -> Vec<u8> {
    let mut noise: Vec<u8> = (0..8192).flat_map(|_| random.bits().to_le_bytes()).collect();
    noise[3] |= 0x80;
    noise
}

#[test]
fn an_invalid_handshake_is_dropped_with_one_log_line_and_sales_continue() {
    let mut random = Random::from_environment();
    let cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let buyers = buyers(&cluster, "p", &promotions, &random);
    let (node, follower) = (cluster.node(1), cluster.node(4));
    let whole = Hello::of(&cluster, STRANGER).encoded();
    let cases = [
        ("noise", noise(&mut random), "longer"),
        (
            "another protocol altogether",
            b"GET / HTTP/1.1\r\nhost: a\r\n\r\n".to_vec(),
            "an HTTP request arrived at the peer port",
        ),
        ("the largest possible frame length", frame_of_length(u32::MAX), "longer"),
        ("one byte more than a handshake may have", frame_of_length(4097), "longer"),
        ("a checksum that is wrong", spoiled(frame(&message(0, 0, &whole))), "checksum"),
        ("no message", frame(b""), "empty"),
        ("a message's head cut short", frame(&[0; 12]), "head"),
        ("a message longer than its frame", frame(&[0xff; 13]), "within a message"),
        ("no value", frame(&message(0, 0, b"")), "not a valid handshake"),
        (
            "a newer encoding",
            frame(&message(0, 0, &[&[2], &whole[1..]].concat())),
            "not a valid handshake",
        ),
        (
            "half a handshake",
            frame(&message(0, 0, &whole[..whole.len() / 2])),
            "not a valid handshake",
        ),
        (
            "a handshake with trailing bytes",
            frame(&message(0, 0, &[&whole[..], b"!"].concat())),
            "not a valid handshake",
        ),
        (
            "a name that needs more memory than there is",
            frame(&message(0, 0, &with_name_length(&whole, 1 << 47))),
            "not a valid handshake",
        ),
        (
            "a name longer than anything",
            frame(&message(0, 0, &with_name_length(&whole, u64::MAX))),
            "not a valid handshake",
        ),
        (
            "other first bytes",
            frame(&message(0, 0, &[&[1], &b"NASDA"[..], &whole[6..]].concat())),
            "not a valid handshake",
        ),
    ];
    for (name, bytes, why) in &cases {
        for target in [node, follower] {
            let (received, logged) = dropped(target, bytes);
            assert_eq!(received, "", "{name} got a response");
            assert_one_line(&logged, why);
            assert!(logged[0].contains(DROPPED), "{name}: {logged:?}");
        }
    }
    // A silent connection is dropped too, after a timeout.
    let (_, logged) = dropped(node, b"");
    assert_one_line(&logged, "sent no handshake in time");
    let (_, logged) = dropped(node, &frame(&message(0, 0, &whole))[..20]);
    assert_one_line(&logged, "sent no handshake in time");
    buyers.wait_for_sales(100);
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.assert_has_sales(&sold);
    println!("{} strangers were dropped beside {} sales", cases.len() * 2 + 2, sold.len());
}

#[test]
fn a_handshake_for_another_cluster_or_version_is_rejected_with_the_reason() {
    let random = Random::from_environment();
    let mut cluster = Cluster::of_four();
    let identity = cluster.node(4).data_dir().join("identity.json");
    let identity = fs::read_to_string(identity).expect("a string");
    let identity: Value = serde_json::from_str(&identity).expect("JSON");
    // A repeated rejection is logged only once a minute, so the real node must not cause the first.
    cluster.node_mut(4).kill();
    cluster.remove(4);
    let promotions = cluster.promotions();
    let buyers = buyers(&cluster, "q", &promotions, &random);
    let node = cluster.node(1);
    let own = || Hello::of(&cluster, STRANGER);
    let known = own().cluster_id;
    let cases = [
        (Hello { cluster_id: "another".to_owned(), ..own() }, known.as_str()),
        (Hello { protocol: 22, ..own() }, "protocol 21, not 22"),
        (Hello { protocol: 11, ..own() }, "protocol 21, not 11"),
        (Hello { to: Some(2), ..own() }, "this is node 1"),
        (Hello { incarnation: 0, ..own() }, "incarnation 1"),
        (
            Hello { node_id: identity["node_id"].as_u64().expect("an id"), ..own() },
            "node 4 was removed",
        ),
    ];
    for (hello, why) in &cases {
        let (received, logged) = dropped(node, &hello.framed());
        assert!(received.contains(why), "the peer did not receive {why:?}: {received:?}");
        assert_one_line(&logged, why);
        assert!(logged[0].contains("was rejected"), "{logged:?}");
    }
    buyers.wait_for_sales(100);
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.assert_has_sales(&sold);
}

#[test]
fn a_peer_that_sends_a_forbidden_message_after_its_handshake_is_dropped() {
    let random = Random::from_environment();
    let cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let buyers = buyers(&cluster, "r", &promotions, &random);
    let node = cluster.node(1);
    let member = Hello::of(&cluster, STRANGER);
    let nobody = Hello { cluster_id: String::new(), ..member.clone() };
    let recovery = Hello { class: TrafficClass::Recovery, incarnation: 9, ..member.clone() };
    let request = |kind: u8| frame(&message(1, kind, b"\x01"));
    let cases = [
        ("a frame too long by a byte", &member, frame_of_length(FRAME_BYTES_MAX + 1), "longer"),
        ("a frame with a wrong checksum", &member, spoiled(request(1)), "checksum"),
        ("an unknown message kind", &member, request(200), "unknown kind"),
        // Log entries and votes from a peer that is not a member, and messages on the wrong traffic
        // class.
        ("a stranger's log entries", &nobody, request(1), "may not send"),
        ("a stranger's vote", &nobody, request(2), "may not send"),
        (
            "a second request from a non-member",
            &nobody,
            frame(&[message(1, 10, b""), message(2, 10, b"")].concat()),
            "more than one request",
        ),
        ("a stranger's recovery", &nobody, request(12), "may not send"),
        ("a vote on the lane of recovery", &recovery, request(2), "may not send"),
        ("recovery on the lane of the log", &member, request(12), "may not send"),
    ];
    for (name, hello, bytes, why) in &cases {
        let (received, logged) = dropped(node, &[hello.framed(), bytes.clone()].concat());
        assert!(!received.is_empty(), "{name}: the handshake was not accepted");
        assert_one_line(&logged, why);
    }
    // A request that cannot be decoded gets a response and does not crash the node.
    for kind in 1..=12 {
        let mut peer = RawConnection::connect(&node.peer_address());
        let class = if kind == 12 { TrafficClass::Recovery } else { TrafficClass::Control };
        let hello = Hello { class, ..member.clone() };
        peer.send(hello.framed()).send(frame(&message(1, kind, b"\x01\xff\xff\xff")));
        peer.finish_sending();
        assert!(matches!(peer.read(DROPPED_WITHIN), RawRead::Closed(_)), "kind {kind}");
    }
    buyers.wait_for_sales(100);
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.assert_has_sales(&sold);
}

#[test]
fn a_request_for_a_node_number_gets_no_more_memory_than_a_handshake() {
    const NUMBER: u8 = 15;
    let cluster = Cluster::of_one(Node::builder());
    let hello = Hello { cluster_id: String::new(), ..Hello::of(&cluster, STRANGER) };
    // The address claims a megabyte. Within the limit, the decoder would reserve that memory, and
    // only then find that the bytes are missing.
    let request = [&[1, 0xfd], &(1_u64 << 20).to_le_bytes()[..]].concat();
    let mut peer = RawConnection::connect(&cluster.node(1).peer_address());
    peer.send(hello.framed()).send(frame(&message(1, NUMBER, &request)));
    let response = wait_until(DROPPED_WITHIN, "the request is refused", || {
        match peer.read(Duration::from_millis(50)) {
            RawRead::Closed(text) | RawRead::Silent(text) if text.contains("decode") => Ok(text),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(response.contains("LimitExceeded"), "{response}");
}

/// A node that runs on an old copy of its data may know no peers, while they still treat it as
/// their leader. If it executed their forwarded commands, no other replica would have the results.
#[test]
fn a_node_executes_no_command_forwarded_by_an_unknown_peer() {
    const FORWARD: u8 = 7;
    const STOP_PROMOTION: u8 = 6;
    let cluster = Cluster::of_one(Node::builder());
    let node = cluster.node(1);
    node.promotion("A").create();
    let shard = u8::try_from(qiang_tests::shard_of("A")).expect("few shards");
    let stop = [1, shard, 1, STOP_PROMOTION, 1, b'A', 1];
    let hello = Hello { class: TrafficClass::Forward, ..Hello::of(&cluster, STRANGER) };
    let mut peer = RawConnection::connect(&node.peer_address());
    peer.send(hello.framed()).send(frame(&message(1, FORWARD, &stop)));
    peer.finish_sending();
    assert!(matches!(peer.read(DROPPED_WITHIN), RawRead::Closed(_)));
    let promotion = node.get("/v1/promotions/A").expect(200);
    assert_eq!(promotion["state"], "active");
}
