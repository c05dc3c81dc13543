//! TLS for clients. A client that does not complete a handshake uses only bounded resources.
//!
//! Invariant: the only plaintext that the node sends is the `tls_required` error.

use qiang_tests::{Authority, Builder, Node, Raw, RawAnswer, Run, wait_until};
use std::fs;
use std::time::{Duration, Instant};

const TOKEN: &str = "admin-0123456789abcdef0123456789abcdef";

/// Long enough for any response that should be immediate.
const AT_ONCE: Duration = Duration::from_secs(5);

/// Long enough for a start on a loaded machine.
const WITHIN: Duration = Duration::from_mins(1);

/// The start of a TLS handshake record that is never completed.
const BEGUN: &[u8] = b"\x16\x03\x01\x02\x00\x01";

/// Starts a node with a certificate from `authority`, and waits until it serves over TLS.
#[track_caller]
fn start(authority: &Authority, node: Builder) -> Node {
    let mut node = node
        .env("QIANG_HTTP__TLS_CERTIFICATE", &authority.file("node.pem"))
        .env("QIANG_HTTP__TLS_KEY", &authority.file("node.key"))
        .env("QIANG_HTTP__ADMIN_TOKENS", TOKEN)
        .prepare();
    node.launch(true);
    wait_until(WITHIN, "the node takes a promotion over TLS", || {
        secured(
            &node,
            authority,
            &["promo", "create", "A", "--quantity", "9"],
        )
        .if_ok()
    });
    node
}

/// Runs `qiang ARGUMENTS` over TLS, trusting `authority`.
#[track_caller]
fn secured(node: &Node, authority: &Authority, arguments: &[&str]) -> Run {
    let server = format!("https://{}", node.http_address());
    let authority = authority.file("authority.pem");
    let common = ["--server", &server, "--ca", &authority];
    node.cli_showing(TOKEN, &[arguments, &common].concat())
}

#[test]
fn who_trusts_the_authority_is_served_and_nobody_else_sends_a_token() {
    let authority = Authority::new();
    let node = start(&authority, Node::builder());
    assert!(!node.log().contains("in the clear"), "{}", node.log());
    secured(&node, &authority, &["promo", "get", "A"]).ok();
    let stranger = Authority::new();
    secured(&node, &stranger, &["promo", "get", "A"]).fails_naming(3, &["certificate", "--ca"]);
    // Use a host name that is not in the certificate.
    let elsewhere = node.http_address().replace("127.0.0.1", "localhost");
    let elsewhere = format!("https://{elsewhere}");
    let ca = authority.file("authority.pem");
    node.cli_showing(
        TOKEN,
        &["promo", "list", "--server", &elsewhere, "--ca", &ca],
    )
    .fails_naming(3, &["certificate"]);
}

#[test]
fn plain_http_is_told_that_tls_is_spoken_here() {
    let authority = Authority::new();
    let node = start(&authority, Node::builder());
    let mut plain = Raw::connect(&node.http_address());
    plain.request("GET", "/v1/promotions/A", "");
    let answer = plain.read(AT_ONCE).answer();
    answer.refused(400, "tls_required");
    node.cli_showing(TOKEN, &["promo", "get", "A"])
        .fails_naming(2, &["tls_required", "https://"]);
    // The opposite case: a TLS client and a plaintext server.
    let plain = Node::start();
    secured(&plain, &authority, &["promo", "list"]).fails_naming(3, &["does not answer in TLS"]);
}

#[test]
fn who_never_ends_a_handshake_holds_a_connection_no_longer_than_a_slow_request() {
    let authority = Authority::new();
    let node = Node::builder()
        .env("QIANG_HTTP__HEADER_TIMEOUT_MS", "1000")
        .env("QIANG_HTTP__CONNECTIONS_MAX", "4");
    let node = start(&authority, node);
    let began = Instant::now();
    let begin = |bytes: &[u8]| {
        let mut slow = Raw::connect(&node.http_address());
        slow.send(bytes);
        slow
    };
    // The last connection sends nothing.
    for mut slow in [BEGUN, BEGUN, BEGUN, b""].map(begin) {
        if let RawAnswer::Silent(_) = slow.read(AT_ONCE) {
            panic!("kept open for {:?}", began.elapsed());
        }
    }
    wait_until(AT_ONCE, "others are served", || {
        secured(&node, &authority, &["promo", "get", "A"]).if_ok()
    });
}

#[test]
fn a_renewed_certificate_is_shown_without_a_restart() {
    let (authority, next) = (Authority::new(), Authority::new());
    let node = start(&authority, Node::builder());
    for name in ["node.pem", "node.key"] {
        fs::copy(next.file(name), authority.file(name)).expect("copied");
    }
    node.hang_up();
    wait_until(AT_ONCE, "the new certificate is shown", || {
        secured(&node, &next, &["promo", "get", "A"]).if_ok()
    });
}

#[test]
fn a_certificate_that_has_expired_or_is_another_hosts_does_not_take_the_place_of_a_good_one() {
    let authority = Authority::new();
    let node = start(&authority, Node::builder());
    for (next, why) in [
        (
            Authority::issuing("127.0.0.1", 2020),
            "expired at 2020-01-01",
        ),
        (
            Authority::issuing("other.example", 4000),
            "not for 127.0.0.1",
        ),
    ] {
        for name in ["node.pem", "node.key"] {
            fs::copy(next.file(name), authority.file(name)).expect("copied");
        }
        node.hang_up();
        says(&node, why);
        secured(&node, &authority, &["promo", "get", "A"]).ok();
    }
}

#[test]
fn a_node_starts_with_a_certificate_that_has_expired_and_says_so() {
    let authority = Authority::issuing("127.0.0.1", 2020);
    let mut node = Node::builder()
        .env("QIANG_HTTP__TLS_CERTIFICATE", &authority.file("node.pem"))
        .env("QIANG_HTTP__TLS_KEY", &authority.file("node.key"))
        .prepare();
    node.launch(true);
    says(&node, "expired at 2020-01-01");
    node.hang_up();
    says(&node, "were read again");
}

#[track_caller]
fn says(node: &Node, text: &str) {
    wait_until(WITHIN / 4, text, || {
        let log = node.log();
        log.contains(text).then_some(()).ok_or(log)
    });
}

#[test]
fn a_certificate_that_cannot_be_used_is_named_before_anything_is_begun() {
    let (authority, other) = (Authority::new(), Authority::new());
    let (certificate, key) = (authority.file("node.pem"), authority.file("node.key"));
    let strange_key = other.file("node.key");
    let cases = [
        (&*certificate, "", "http.tls_key"),
        ("", &*key, "http.tls_certificate"),
        ("/no/such/file", &*key, "/no/such/file"),
        (&*key, &*key, &*key),
        (&*certificate, &*strange_key, &*certificate),
    ];
    for (certificate, key, named) in cases {
        let node = Node::builder()
            .env("QIANG_HTTP__TLS_CERTIFICATE", certificate)
            .env("QIANG_HTTP__TLS_KEY", key)
            .prepare();
        node.serve_and_fail(true).fails_naming(2, &[named]);
        assert!(!node.data_dir().exists(), "nothing was created");
    }
}
