//! Authorisation: the role that each route requires, and how the command line and the settings
//! handle bearer tokens.
//!
//! Invariant: an unauthorised request changes nothing, and no token is ever printed.

use qiang_tests::{Client, Node, RawConnection, Response, Run, binary, run, wait_until};
use serde_json::json;
use std::fs;
use std::process::Command;
use std::time::Duration;

const CLIENT: &str = "client-0123456789abcdef0123456789abcdef";
const ADMIN: &str = "admin-0123456789abcdef0123456789abcdef";
const WRONG: &str = "wrong-0123456789abcdef0123456789abcdef";

/// Long enough for a busy machine.
const RESPONSE_WITHIN: Duration = Duration::from_secs(20);

const RENEWED_WITHIN: Duration = Duration::from_secs(10);

/// Routes that the roles of [`CLIENT`] may use.
const FOR_CLIENTS: [(&str, &str); 23] = [
    ("POST", "/v1/grabs"),
    ("POST", "/v1/batch"),
    ("GET", "/v1/orders/o-1"),
    ("POST", "/v1/orders/o-1/confirm"),
    ("POST", "/v1/orders/o-1/settle"),
    ("POST", "/v1/orders/o-1/cancel"),
    ("GET", "/v1/promotions"),
    ("GET", "/v1/promotions/A"),
    ("GET", "/v1/changes"),
    ("GET", "/v1/changes/snapshot"),
    ("GET", "/v1/flows?shard=0"),
    ("GET", "/v1/events?wrong"),
    ("GET", "/v1/timeline"),
    ("GET", "/v1/availability?promotion_id=A"),
    ("GET", "/v1/availability/list?promotion_id=A"),
    ("GET", "/v1/config"),
    ("GET", "/v1/config/history"),
    ("GET", "/v1/cluster"),
    ("GET", "/v1/cluster/moves"),
    ("POST", "/v1/cluster/snapshot"),
    ("GET", "/v1/cluster/log"),
    ("GET", "/metrics"),
    ("GET", "/v1/orders/o-1?promotion_id=A"),
];

/// Routes that require the admin role.
const FOR_ADMINS: [(&str, &str); 19] = [
    ("POST", "/v1/promotions"),
    ("POST", "/v1/promotions/import"),
    ("PATCH", "/v1/promotions/A"),
    ("DELETE", "/v1/promotions/nothing"),
    ("POST", "/v1/promotions/nothing/stop"),
    ("POST", "/v1/promotions/nothing/resume"),
    ("PUT", "/v1/config"),
    ("POST", "/v1/config/rollback"),
    ("POST", "/v1/cluster/nodes"),
    ("DELETE", "/v1/cluster/nodes/7"),
    ("POST", "/v1/cluster/nodes/7/drain"),
    ("POST", "/v1/cluster/preferred-dc"),
    ("POST", "/v1/cluster/primary"),
    ("POST", "/v1/cluster/primary/continue-alone"),
    ("POST", "/v1/cluster/shards/0/leader"),
    ("POST", "/v1/cluster/rebalance"),
    ("POST", "/v1/cluster/take-over"),
    ("POST", "/v1/cluster/finalize-upgrade"),
    ("POST", "/v1/cluster/recover"),
];

/// A node with the tokens [`CLIENT`] and [`ADMIN`].
fn node_with_tokens() -> Node {
    Node::builder()
        .named_token("shop", "checkout,monitor,feed", CLIENT)
        .env("QIANG_HTTP__ADMIN_TOKENS", ADMIN)
        .start()
}

/// Sends a request with an invalid or empty body, so that it has no effect even if it is
/// authorised.
#[track_caller]
fn ask(client: &Client, method: &str, path: &str) -> Response {
    match method {
        "GET" => client.get(path),
        "DELETE" => client.delete(path),
        "PATCH" => client.patch(path, &json!({})),
        "PUT" => client.put(path, &json!({})),
        _ => client.post_text(path, "x"),
    }
}

#[track_caller]
fn unauthorised(response: &Response) {
    response.refused(401, "unauthorised");
    assert_eq!(response.header("www-authenticate"), Some("Bearer"));
}

#[test]
fn every_route_requires_the_token_of_its_role() {
    let node = node_with_tokens();
    let (client, admin) = (node.with_token(CLIENT), node.with_token(ADMIN));
    admin.promotion("A").create();
    let routes = FOR_CLIENTS.iter().chain(&FOR_ADMINS);
    for (method, path) in routes {
        unauthorised(&ask(&node, method, path));
        unauthorised(&ask(&node.with_token(WRONG), method, path));
        let response = ask(&admin, method, path);
        assert!(![401, 403].contains(&response.status), "{response}");
    }
    for (method, path) in FOR_CLIENTS {
        let response = ask(&client, method, path);
        assert!(![401, 403].contains(&response.status), "{response}");
    }
    for (method, path) in FOR_ADMINS {
        ask(&client, method, path).refused(403, "forbidden");
    }
}

#[test]
fn public_availability_opens_no_other_route() {
    let node = Node::builder()
        .env("QIANG_HTTP__ADMIN_TOKENS", ADMIN)
        .env("QIANG_HTTP__AVAILABILITY_PUBLIC", "true")
        .env("QIANG_HTTP__AVAILABILITY_ORIGINS", "*")
        .start();
    node.with_token(ADMIN).promotion("A").create();
    for (method, path) in FOR_CLIENTS.iter().chain(&FOR_ADMINS) {
        let response = ask(&node, method, path);
        let allowed_origin = response.header("access-control-allow-origin");
        if path.starts_with("/v1/availability") {
            assert_eq!((response.status, allowed_origin), (200, Some("*")));
        } else {
            unauthorised(&response);
            assert_eq!(allowed_origin, None, "{response}");
        }
    }
}

#[test]
fn health_checks_and_unknown_routes_need_no_token() {
    let node = node_with_tokens();
    assert_eq!(node.get("/livez").status, 200);
    assert_eq!(node.get("/readyz").status, 200);
    node.get("/nowhere").refused(404, "not_found");
    node.delete("/v1/grabs").refused(405, "method_not_allowed");
}

#[test]
fn without_tokens_a_cross_site_request_can_only_read() {
    let node = Node::start();
    node.promotion("A").create();
    let ask = |method: &str, path: &str, site: &str| {
        let mut connection = RawConnection::connect(&node.http_address());
        let head = format!("{method} {path} HTTP/1.1\r\nhost: node\r\nsec-fetch-site: {site}\r\n");
        connection.send(head + "content-length: 0\r\n\r\n");
        connection.read(RESPONSE_WITHIN).response()
    };
    let stop = "/v1/promotions/A/stop";
    ask("POST", stop, "cross-site").refused(403, "foreign_page");
    assert_eq!(node.get("/v1/promotions/A").expect(200)["state"], "active");
    assert_eq!(ask("GET", "/console", "cross-site").status, 200);
    assert_eq!(ask("POST", stop, "same-origin").status, 200);
}

/// Sends a `POST` with exactly these headers.
fn post_with(node: &Node, path: &str, headers: &str, body: &str) -> Response {
    let mut connection = RawConnection::connect(&node.http_address());
    let length = body.len();
    connection.send(format!(
        "POST {path} HTTP/1.1\r\n{headers}\r\ncontent-length: {length}\r\n\r\n{body}"
    ));
    connection.read(RESPONSE_WITHIN).response()
}

#[test]
fn without_tokens_a_foreign_origin_header_blocks_writes() {
    let node = Node::start();
    node.promotion("A").create();
    let grab = r#"{"order_id":"o-1","pin":"alice","ip":"203.0.113.9","channel":"app","items":[{"promotion_id":"A","quantity":1}]}"#;
    let changes = [("/v1/grabs", grab), ("/v1/promotions/A/stop", "")];
    for origin in ["http://other.example", "http://node:8080", "null"] {
        for (path, body) in changes {
            let headers = format!("host: node:7400\r\norigin: {origin}");
            post_with(&node, path, &headers, body).refused(403, "foreign_page");
        }
    }
    assert_eq!(node.promotion_by_id("A").remaining(), 100);
    for (path, body) in changes {
        let headers = "host: node:7400\r\norigin: http://node:7400";
        post_with(&node, path, headers, body).expect(200);
    }
    let by_gateway = "host: node\r\norigin: https://shop.example\r\nsec-fetch-site: same-origin";
    post_with(&node, "/v1/promotions/A/resume", by_gateway, "").expect(200);
}

#[test]
fn with_a_token_a_gateway_may_send_any_host_and_origin() {
    let node = node_with_tokens();
    node.with_token(ADMIN).promotion("A").create();
    for host in ["qiang_backend", "shop.example"] {
        let headers = format!(
            "host: {host}\r\norigin: http://office.example\r\nauthorization: Bearer {ADMIN}"
        );
        post_with(&node, "/v1/promotions/A/stop", &headers, "").expect(200);
    }
}

#[test]
fn a_grab_without_a_token_takes_nothing_however_large_it_is() {
    let node = node_with_tokens();
    let admin = node.with_token(ADMIN);
    admin.promotion("A").quantity(10).create();
    unauthorised(&node.grab("o-1", "alice").of("A", 1).response());
    // This is more than a node buffers of a body, but the response must still arrive.
    let large = " ".repeat(900_000);
    unauthorised(&node.post_text("/v1/grabs", &large));
    admin.order("o-1").response().refused(404, "order_not_found");
    let client = node.with_token(CLIENT);
    client.grab("o-1", "alice").of("A", 1).granted();
    assert_eq!(client.promotion_by_id("A").remaining(), 9);
}

#[test]
fn tokens_are_rotated_while_the_node_sells() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = home.path().join("client.tokens");
    let write = |tokens: &[&str]| {
        let lines: Vec<_> = tokens.iter().map(|token| format!("shop checkout {token}")).collect();
        fs::write(&file, format!("# the order service\n{}", lines.join("\n"))).expect("written");
    };
    write(&[CLIENT]);
    let node = Node::builder()
        .env("QIANG_HTTP__TOKENS", &format!("@{}", file.display()))
        .env("QIANG_HTTP__ADMIN_TOKENS", ADMIN)
        .start();
    node.with_token(ADMIN).promotion("A").create();
    let (old, new) = (node.with_token(CLIENT), node.with_token(WRONG));
    old.grab("o-1", "alice").of("A", 1).granted();
    unauthorised(&new.grab("o-2", "alice").of("A", 1).response());

    let wait_for_token = |client: &Client, known: bool| {
        wait_until(RENEWED_WITHIN, "the token file is reloaded", || {
            let response = client.get("/v1/promotions/A");
            let expected = if known { 200 } else { 401 };
            (response.status == expected).then_some(()).ok_or(response.text)
        });
    };
    write(&[CLIENT, WRONG]);
    node.send_sighup();
    wait_for_token(&new, true);
    old.grab("o-3", "alice").of("A", 1).granted();
    write(&[WRONG]);
    node.send_sighup();
    wait_for_token(&old, false);
    new.grab("o-4", "alice").of("A", 1).granted();

    // An invalid token file is logged and leaves the current tokens in effect.
    write(&["short"]);
    node.send_sighup();
    wait_until(RENEWED_WITHIN, "a line in the log", || {
        let log = node.log();
        log.contains("the previous ones stay in use").then_some(()).ok_or(log)
    });
    new.grab("o-5", "alice").of("A", 1).granted();
    assert!(!node.log().contains(WRONG) && !node.log().contains(CLIENT));
}

#[test]
fn with_tokens_a_public_address_is_served_and_the_log_warns_of_plaintext() {
    let node = Node::builder().public().env("QIANG_HTTP__ADMIN_TOKENS", ADMIN).start();
    assert!(node.log().contains("tokens are sent unencrypted"));
    let admin = node.with_token(ADMIN);
    admin.promotion("A").create();
    // The node advertises a reachable address, not 0.0.0.0.
    let cluster = admin.get("/v1/cluster").expect(200);
    let reported = cluster["nodes"][0]["http_address"].as_str();
    assert_eq!(reported, Some(&*node.http_address()), "{cluster}");
}

#[test]
fn invalid_tokens_stop_the_start_and_are_not_printed() {
    let admins = "QIANG_HTTP__ADMIN_TOKENS";
    let cases = [
        (admins, "0123456789abcdef", ["http.admin_tokens", "16 characters"]),
        (admins, "0123456789abcdef 0123456789abcdef", ["http.admin_tokens", "characters other"]),
        (admins, "@/no/such/file", ["http.admin_tokens", "/no/such/file"]),
        ("QIANG_HTTP__CLIENT_TOKENS", CLIENT, ["CLIENT_TOKENS", "is not a setting"]),
    ];
    for (variable, value, named) in cases {
        let node = Node::builder().env(variable, value).prepare();
        let run = node.serve_and_fail(true);
        run.fails_naming(2, &named);
        assert!(value.starts_with('@') || !run.stderr.contains(value), "{run}");
        assert!(!node.data_dir().exists(), "nothing was created");
    }
}

#[test]
fn the_command_line_sends_its_token_and_exits_with_4_if_it_is_rejected() {
    let node = node_with_tokens();
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = home.path().join("token");
    fs::write(&file, format!("{ADMIN}\n")).expect("written");
    let in_file = format!("@{}", file.display());

    node.cli(&["promo", "list"]).fails_naming(4, &["unauthorised", "--token"]);
    node.cli(&["promo", "list", "--token", WRONG]).fails_naming(4, &["unauthorised"]);
    node.cli_with_token(&in_file, &["promo", "create", "A", "--quantity", "3"]).ok();
    let grab = ["grab", "--order", "o-1", "--pin", "alice", "--ip", "::1", "A:1"];
    node.cli_with_token(CLIENT, &grab).ok();
    node.cli_with_token(CLIENT, &["promo", "stop", "A"]).fails_naming(4, &["forbidden"]);
    // A flag overrides the environment.
    node.cli_with_token(CLIENT, &["promo", "stop", "A", "--token", ADMIN]).ok();
    // Commands that stream their response use a different code path.
    let backup = home.path().join("backup");
    let backup = backup.to_str().expect("a UTF-8 path");
    node.cli_with_token(ADMIN, &["backup", backup]).ok();
    node.cli_with_token(ADMIN, &["flows", "verify"]).ok();
}

#[test]
fn printed_settings_and_file_errors_contain_no_token() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = home.path().join("node.toml");
    let path = file.to_str().expect("a UTF-8 path");
    let qiang = |arguments: &[&str]| -> Run {
        let run = run(Command::new(binary())
            .args(arguments)
            .env_remove("QIANG_SERVER")
            .env("QIANG_PEER__SECRET", CLIENT));
        for token in [CLIENT, ADMIN] {
            assert!(
                !run.stdout.contains(token) && !run.stderr.contains(token),
                "a token was printed: {run}"
            );
        }
        run
    };
    let write = |text: &str| fs::write(&file, text).expect("written");
    write(&format!("[http]\nlisten = \"0.0.0.0:7400\"\nadmin_tokens = [\"{ADMIN}\"]\n"));
    let print = ["serve", "--print-config", "--config", path];
    assert!(qiang(&print).ok().contains("admin_tokens = \"<hidden>\""));
    qiang(&[&print[..], &["-o", "json"]].concat()).ok();
    qiang(&["config", "check", path, "-o", "json"]).ok();
    for wrong in [
        format!("[http]\nadmin_token = \"{ADMIN}\"\n"),
        format!("[http]\nadmin_tokens = [\n  \"{ADMIN}\" 1\n]\n"),
        format!("[http]\nadmin_tokens = \"{ADMIN}\n"),
    ] {
        write(&wrong);
        qiang(&print).fails_naming(2, &[path, "line "]);
    }
}
