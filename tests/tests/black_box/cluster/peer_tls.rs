//! Mutual TLS between nodes: only peers with a certificate from the cluster's CA are accepted.

use qiang_tests::{Cluster, Node, NodeBuilder, RawConnection, Run, TestCa, audit, wait_until};
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(30);

/// Configures a node with a peer certificate from this CA.
pub(super) fn with_certificate(authority: &TestCa, node: NodeBuilder) -> NodeBuilder {
    node.env("QIANG_PEER__TLS_CERTIFICATE", &authority.file("node.pem"))
        .env("QIANG_PEER__TLS_KEY", &authority.file("node.key"))
        .env("QIANG_PEER__TLS_AUTHORITY", &authority.file("authority.pem"))
}

/// Starts a node whose join must fail, and waits for it to exit.
fn failed_join(cluster: &Cluster, node: NodeBuilder) -> Run {
    let joins = node.join(&cluster.any().peer_address());
    joins.prepare().serve_and_fail(false)
}

#[test]
fn only_nodes_with_a_certificate_from_the_cluster_ca_can_join() {
    let authority = TestCa::new();
    let mut cluster = Cluster::of_one(with_certificate(&authority, Node::builder()));
    for (id, dc) in [(2, "a"), (3, "b"), (4, "b")] {
        cluster.add_with(with_certificate(&authority, Node::builder().node_id(id, dc)));
    }
    cluster.settle();
    cluster.any().promotion("A").quantity(100).create();
    for node in cluster.running() {
        let order = format!("o-{}", node.id());
        node.grab(&order, "alice").of("A", 1).granted();
    }

    // A plaintext connection is dropped with one log line. This comes before the failed joins,
    // because their log lines may appear after the joining nodes have exited.
    let node = cluster.node(1);
    let dropped = || {
        let log = node.log();
        let lines = log.lines();
        lines.filter(|line| line.contains("a connection on the peer port was dropped")).count()
    };
    let before = dropped();
    RawConnection::connect(&node.peer_address()).send("GET / HTTP/1.1\r\nhost: a\r\n\r\n");
    wait_until(WITHIN, "a line in the log", || {
        (dropped() == before + 1).then_some(()).ok_or_else(|| node.log())
    });

    let plain = failed_join(&cluster, Node::builder().node_id(5, "a"));
    assert_ne!(plain.code, Some(0), "{}", plain.stderr);
    let other = TestCa::new();
    let stranger = with_certificate(&other, Node::builder().node_id(5, "a"));
    let stranger = failed_join(&cluster, stranger);
    assert_ne!(stranger.code, Some(0));
    assert!(stranger.stderr.contains("certificate"), "{}", stranger.stderr);
    // The rejected connections did no harm.
    node.grab("o-5", "bob").of("A", 1).granted();
    assert_eq!(node.promotion_by_id("A").remaining(), 95);
    // The audit reads flows from this node, so it must catch up with the leader first.
    cluster.settle();
    audit(node);
}

#[test]
fn an_http_address_in_place_of_a_peer_address_is_named_with_and_without_tls() {
    let authority = TestCa::new();
    let plain = Node::start();
    let secure = with_certificate(&authority, Node::builder())
        .env("QIANG_HTTP__TLS_CERTIFICATE", &authority.file("node.pem"))
        .env("QIANG_HTTP__TLS_KEY", &authority.file("node.key"));
    let mut secure = secure.prepare();
    secure.launch(true);
    let (http, https) = (plain.http_address(), secure.http_address());
    for (address, has_tls, mistake) in [
        (&http, false, "this is an HTTP address, not a peer address"),
        (&http, true, "this is probably an HTTP address"),
        (&https, false, "this is an HTTP address, not a peer address"),
        (&https, true, "this is an HTTP address, not a peer address"),
    ] {
        let mut node = Node::builder().node_id(2, "a").join(address);
        if has_tls {
            node = with_certificate(&authority, node);
        }
        node.prepare().serve_and_fail(false).fails_naming(5, &[mistake]);
    }
    let added = plain.cli(&["raft", "add-node", "2", "--dc", "a", "--address", &http]);
    added.fails_naming(1, &["this is an HTTP address, not a peer address"]);
    assert!(!added.stderr.contains("Start it first"), "{added}");
}

#[test]
fn a_renewed_certificate_is_used_for_new_connections_and_a_wrong_one_is_not() {
    let (expired, renewed) = (TestCa::for_host("127.0.0.1", 2001), TestCa::new());
    let mut cluster = Cluster::of_one(with_certificate(&expired, Node::builder()));
    let node = cluster.node(1);
    let expiry = r#"qiang_certificate_expiry_timestamp_seconds{certificate="peer"} 978307200"#;
    let warning = "warning: the peer certificate of node 1 expired at 2001-01-01";
    let is_reported = || {
        let status = node.cli(&["status"]).stderr;
        [node.get("/metrics").text.contains(expiry), status.contains(warning)]
    };
    let reload = |from: &TestCa, names: &[&str], logged: &str| {
        for name in names {
            std::fs::copy(from.file(name), expired.file(name)).expect("copied");
        }
        node.send_sighup();
        wait_until(WITHIN, logged, || {
            let log = node.log();
            log.contains(logged).then_some(()).ok_or(log)
        });
    };
    let (own, all) = (["node.pem", "node.key"], ["node.pem", "node.key", "authority.pem"]);
    reload(&TestCa::for_host("other", 4000), &all, "not for 127.0.0.1");
    reload(&renewed, &own, "the other nodes would reject it");
    assert_eq!(is_reported(), [true, true]);
    reload(&renewed, &all, "reloaded the certificate for peers");
    assert_eq!(is_reported(), [false, false]);
    cluster.add_with(with_certificate(&renewed, Node::builder().node_id(2, "a")));
    cluster.settle();
}

#[test]
fn the_first_expiry_in_the_chain_is_reported() {
    let (authority, other) = (TestCa::new(), TestCa::for_host("issuer", 2100));
    let read = |ca: &TestCa| std::fs::read_to_string(ca.file("node.pem")).expect("a certificate");
    let chain = read(&authority) + &read(&other);
    std::fs::write(authority.file("node.pem"), chain).expect("written");
    let node = with_certificate(&authority, Node::builder()).start();
    let metrics = node.get("/metrics").text;
    let expiry = r#"qiang_certificate_expiry_timestamp_seconds{certificate="peer"} 4102444800"#;
    assert!(metrics.contains(expiry), "{metrics}");
}

#[test]
fn an_unusable_certificate_stops_the_start_and_is_named() {
    let authority = TestCa::new();
    let key = authority.file("node.key");
    let (old, damaged) = (authority.file("old.pem"), authority.file("damaged.key"));
    std::fs::write(&old, include_str!("version-1.crt")).expect("written");
    let pem = std::fs::read_to_string(&key).expect("a key");
    std::fs::write(&damaged, pem.replacen("-\nM", "-\nA", 1)).expect("written");

    let cases = [
        ("QIANG_PEER__TLS_KEY", "", "peer.tls_key"),
        ("QIANG_PEER__TLS_KEY", &*damaged, "RSA key of 2048"),
        ("QIANG_PEER__TLS_CERTIFICATE", &*old, "again with a subjectAltName"),
        ("QIANG_PEER__TLS_CERTIFICATE", "/no/such/file", "/no/such/file"),
        // A key file is not a certificate.
        ("QIANG_PEER__TLS_AUTHORITY", &*key, "node.key"),
    ];
    for (variable, value, named) in cases {
        let node = with_certificate(&authority, Node::builder()).env(variable, value);
        let run = node.prepare().serve_and_fail(true);
        run.fails_naming(2, &[named]);
    }

    let node = Node::builder().env("QIANG_HTTP__TLS_CERTIFICATE", &old);
    let run = node.env("QIANG_HTTP__TLS_KEY", &key).prepare().serve_and_fail(true);
    run.fails_naming(2, &["again with a subjectAltName"]);
}
