//! TLS for clients. A client that does not complete a handshake uses only bounded resources.
//!
//! Invariant: the only plaintext that the node sends is the `tls_required` error.

use qiang_tests::{Node, NodeBuilder, RawConnection, RawRead, Run, TestCa, wait_until};
use std::fs;
use std::time::{Duration, Instant};

const TOKEN: &str = "admin-0123456789abcdef0123456789abcdef";

/// Long enough for any response that should be immediate.
const RESPONSE_WITHIN: Duration = Duration::from_secs(5);

/// Long enough for a start on a loaded machine.
const WITHIN: Duration = Duration::from_mins(1);

/// The start of a TLS handshake record that is never completed.
const PARTIAL_HANDSHAKE: &[u8] = b"\x16\x03\x01\x02\x00\x01";

/// Starts a node with a certificate from `authority`, and waits until it serves over TLS.
#[track_caller]
fn start(authority: &TestCa, node: NodeBuilder) -> Node {
    let mut node = node
        .env("QIANG_HTTP__TLS_CERTIFICATE", &authority.file("node.pem"))
        .env("QIANG_HTTP__TLS_KEY", &authority.file("node.key"))
        .env("QIANG_HTTP__ADMIN_TOKENS", TOKEN)
        .prepare();
    node.launch(true);
    wait_until(WITHIN, "the node takes a promotion over TLS", || {
        cli_over_tls(&node, authority, &["promo", "create", "A", "--quantity", "9"]).if_ok()
    });
    node
}

/// Runs `qiang ARGUMENTS` over TLS, trusting `authority`.
#[track_caller]
fn cli_over_tls(node: &Node, authority: &TestCa, arguments: &[&str]) -> Run {
    let server = format!("https://{}", node.http_address());
    let authority = authority.file("authority.pem");
    let common = ["--server", &server, "--ca", &authority];
    node.cli_with_token(TOKEN, &[arguments, &common].concat())
}

#[test]
fn only_a_client_that_trusts_the_ca_connects_and_sends_its_token() {
    let authority = TestCa::new();
    let node = start(&authority, Node::builder());
    assert!(!node.log().contains("sent unencrypted"), "{}", node.log());
    cli_over_tls(&node, &authority, &["promo", "get", "A"]).ok();
    let stranger = TestCa::new();
    cli_over_tls(&node, &stranger, &["promo", "get", "A"])
        .fails_naming(3, &["certificate", "--ca"]);
    // Use a host name that is not in the certificate.
    let elsewhere = node.http_address().replace("127.0.0.1", "localhost");
    let elsewhere = format!("https://{elsewhere}");
    let ca = authority.file("authority.pem");
    node.cli_with_token(TOKEN, &["promo", "list", "--server", &elsewhere, "--ca", &ca])
        .fails_naming(3, &["certificate"]);
}

#[test]
fn plain_http_on_the_tls_port_gets_tls_required() {
    let authority = TestCa::new();
    let node = start(&authority, Node::builder());
    let mut plain = RawConnection::connect(&node.http_address());
    plain.request("GET", "/v1/promotions/A", "");
    let response = plain.read(RESPONSE_WITHIN).response();
    response.refused(400, "tls_required");
    node.cli_with_token(TOKEN, &["promo", "get", "A"])
        .fails_naming(2, &["tls_required", "https://"]);
    // The opposite case: a TLS client and a plaintext server.
    let plain = Node::start();
    cli_over_tls(&plain, &authority, &["promo", "list"]).fails_naming(3, &["does not use TLS"]);
}

#[test]
fn an_unfinished_handshake_times_out_like_a_slow_request() {
    let authority = TestCa::new();
    let node = Node::builder()
        .env("QIANG_HTTP__HEADER_TIMEOUT_MS", "1000")
        .env("QIANG_HTTP__CONNECTIONS_MAX", "4");
    let node = start(&authority, node);
    let began = Instant::now();
    let begin = |bytes: &[u8]| {
        let mut slow = RawConnection::connect(&node.http_address());
        slow.send(bytes);
        slow
    };
    // The last connection sends nothing.
    for mut slow in [PARTIAL_HANDSHAKE, PARTIAL_HANDSHAKE, PARTIAL_HANDSHAKE, b""].map(begin) {
        if let RawRead::Silent(_) = slow.read(RESPONSE_WITHIN) {
            panic!("kept open for {:?}", began.elapsed());
        }
    }
    wait_until(RESPONSE_WITHIN, "other clients are served", || {
        cli_over_tls(&node, &authority, &["promo", "get", "A"]).if_ok()
    });
}

#[test]
fn a_renewed_certificate_is_served_without_a_restart() {
    let (authority, next) = (TestCa::new(), TestCa::new());
    let node = start(&authority, Node::builder());
    for name in ["node.pem", "node.key"] {
        fs::copy(next.file(name), authority.file(name)).expect("copied");
    }
    node.send_sighup();
    wait_until(RESPONSE_WITHIN, "the new certificate is served", || {
        cli_over_tls(&node, &next, &["promo", "get", "A"]).if_ok()
    });
}

#[test]
fn an_expired_or_wrong_host_certificate_does_not_replace_a_valid_one() {
    let authority = TestCa::new();
    let node = start(&authority, Node::builder());
    for (next, why) in [
        (TestCa::for_host("127.0.0.1", 2020), "expired at 2020-01-01"),
        (TestCa::for_host("other.example", 4000), "not for 127.0.0.1"),
    ] {
        for name in ["node.pem", "node.key"] {
            fs::copy(next.file(name), authority.file(name)).expect("copied");
        }
        node.send_sighup();
        wait_for_log(&node, why);
        cli_over_tls(&node, &authority, &["promo", "get", "A"]).ok();
    }
}

#[test]
fn tokens_and_the_certificate_are_reloaded_independently() {
    const LEAKED: &str = "client-0123456789abcdef0123456789abcdef";
    let (authority, next) = (TestCa::new(), TestCa::new());
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&file, format!("shop checkout {LEAKED}")).expect("written");
    let setting = format!("@{}", file.path().display());
    let builder = Node::builder().env("QIANG_HTTP__TOKENS", &setting);
    let node = start(&authority, builder);
    let server = format!("https://{}", node.http_address());
    let ca = authority.file("authority.pem");
    let read = ["promo", "get", "A", "--server", &server, "--ca", &ca];
    node.cli_with_token(LEAKED, &read).ok();

    fs::write(&file, "").expect("written");
    fs::write(authority.file("node.pem"), "not a certificate").expect("written");
    node.send_sighup();
    wait_for_log(&node, "cannot reload the certificate");
    assert!(node.cli_with_token(LEAKED, &read).if_ok().is_err());
    cli_over_tls(&node, &authority, &["promo", "get", "A"]).ok();

    fs::write(&file, "short").expect("written");
    for name in ["node.pem", "node.key"] {
        fs::copy(next.file(name), authority.file(name)).expect("copied");
    }
    node.send_sighup();
    wait_for_log(&node, "cannot reload the tokens");
    wait_for_log(&node, "reloaded the certificate");
    cli_over_tls(&node, &next, &["promo", "get", "A"]).ok();
}

#[test]
fn a_node_starts_with_an_expired_certificate_and_logs_a_warning() {
    let authority = TestCa::for_host("127.0.0.1", 2020);
    let mut node = Node::builder()
        .env("QIANG_HTTP__TLS_CERTIFICATE", &authority.file("node.pem"))
        .env("QIANG_HTTP__TLS_KEY", &authority.file("node.key"))
        .prepare();
    node.launch(true);
    wait_for_log(&node, "expired at 2020-01-01");
    node.send_sighup();
    wait_for_log(&node, "reloaded the tokens");
}

#[track_caller]
fn wait_for_log(node: &Node, text: &str) {
    wait_until(WITHIN / 4, text, || {
        let log = node.log();
        log.contains(text).then_some(()).ok_or(log)
    });
}

#[test]
fn an_unusable_certificate_stops_the_start_and_is_named() {
    let (authority, other) = (TestCa::new(), TestCa::new());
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
