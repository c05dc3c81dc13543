//! Mutual TLS between nodes: only peers with a certificate from the cluster's CA are accepted.

use qiang_tests::{Authority, Builder, Cluster, Node, Raw, Run, audit, wait_until};
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(30);

/// Configures a node with a peer certificate from this CA.
fn vouched_for(authority: &Authority, node: Builder) -> Builder {
    node.env("QIANG_PEER__TLS_CERTIFICATE", &authority.file("node.pem"))
        .env("QIANG_PEER__TLS_KEY", &authority.file("node.key"))
        .env(
            "QIANG_PEER__TLS_AUTHORITY",
            &authority.file("authority.pem"),
        )
}

/// Starts a node whose join must fail, and waits for it to exit.
fn join_in_vain(cluster: &Cluster, node: Builder) -> Run {
    let joins = node.join(&cluster.any().peer_address());
    joins.prepare().serve_and_fail(false)
}

#[test]
fn nodes_with_certificates_of_one_authority_are_a_cluster_and_no_others_come_in() {
    let authority = Authority::new();
    let mut cluster = Cluster::of_one(vouched_for(&authority, Node::builder()));
    for (id, dc) in [(2, "a"), (3, "b"), (4, "b")] {
        cluster.add_built(vouched_for(&authority, Node::builder().number(id, dc)));
    }
    cluster.settle();
    cluster.any().promotion("A").quantity(100).create();
    for node in cluster.running() {
        let order = format!("o-{}", node.id());
        node.grab(&order, "alice").of("A", 1).granted();
    }

    let plain = join_in_vain(&cluster, Node::builder().number(5, "a"));
    assert_ne!(plain.code, Some(0), "{}", plain.stderr);
    let other = Authority::new();
    let stranger = vouched_for(&other, Node::builder().number(5, "a"));
    let stranger = join_in_vain(&cluster, stranger);
    assert_ne!(stranger.code, Some(0));
    assert!(
        stranger.stderr.contains("certificate"),
        "{}",
        stranger.stderr
    );
    // A plaintext connection is dropped with one log line.
    let node = cluster.node(1);
    let dropped = || {
        let log = node.log();
        let lines = log.lines();
        lines
            .filter(|line| line.contains("a connection on the peer port was dropped"))
            .count()
    };
    let before = dropped();
    Raw::connect(&node.peer_address()).send("GET / HTTP/1.1\r\nhost: a\r\n\r\n");
    wait_until(WITHIN, "a line in the log", || {
        (dropped() == before + 1)
            .then_some(())
            .ok_or_else(|| node.log())
    });
    // The rejected connections did no harm.
    node.grab("o-5", "bob").of("A", 1).granted();
    assert_eq!(node.offered("A").remaining(), 95);
    // The audit reads flows from this node, so it must catch up with the leader first.
    cluster.settle();
    audit(node);
}

#[test]
fn a_certificate_that_cannot_be_used_is_named_before_anything_is_begun() {
    let authority = Authority::new();
    let key = authority.file("node.key");
    let cases = [
        ("QIANG_PEER__TLS_KEY", "", "peer.tls_key"),
        (
            "QIANG_PEER__TLS_CERTIFICATE",
            "/no/such/file",
            "/no/such/file",
        ),
        // A key file is not a certificate.
        ("QIANG_PEER__TLS_AUTHORITY", &*key, "node.key"),
    ];
    for (variable, value, named) in cases {
        let node = vouched_for(&authority, Node::builder()).env(variable, value);
        let run = node.prepare().serve_and_fail(true);
        run.fails_naming(2, &[named]);
    }
}
