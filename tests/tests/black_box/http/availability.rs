//! `GET /v1/availability`: its fields, caching, CORS, and freshness in a cluster.

use qiang_tests::{Cluster, Node, RawConnection, Response, wait_until};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const PATH: &str = "/v1/availability?promotion_id=A";
const ADMIN: &str = "admin-0123456789abcdef0123456789abcdef";
const ALLOW_ORIGIN: &str = "access-control-allow-origin";
const SHOP: &str = "https://shop.example";

/// Long enough for a busy machine.
const WITHIN: Duration = Duration::from_secs(30);

/// The documented limit of staleness.
const STALENESS_MAX: Duration = Duration::from_secs(2);

/// Sends a request with exactly these headers.
fn send(node: &Node, method: &str, path: &str, headers: &str) -> Response {
    let mut connection = RawConnection::connect(&node.http_address());
    connection.send(format!("{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n"));
    connection.read(WITHIN).response()
}

fn get_unless(node: &Node, tags: &str) -> Response {
    let headers = format!("host: node\r\nif-none-match: {tags}");
    send(node, "GET", PATH, &headers)
}

#[track_caller]
fn wait_for_remaining(node: &Node, remaining: u64) -> Response {
    wait_until(WITHIN, "the node shows the stock", || {
        let response = node.get(PATH);
        if response.status == 200 && response.json()["remaining"] == remaining {
            Ok(response)
        } else {
            Err(response.to_string())
        }
    })
}

#[test]
fn availability_shows_the_state_the_stock_and_the_current_price() {
    let node = Node::start();
    let sale = node.promotion("A").quantity(2).price(900, 500);
    let sale = sale.ends_in_ms(3_600_000).create().view();
    let response = node.get(PATH);
    let expected = json!({
        "promotion_id": "A", "state": "active", "remaining": 2, "available": 2,
        "buyable": true, "reason": null, "waiting_list_open": false, "draw_at": null,
        "total_quantity": 2, "limit_per_pin": null, "stale": false,
        "price": sale["price"], "price_state": "promotion",
        "current_price_cents": 500, "currency": "CNY", "starts_at": null,
        "ends_at": sale["ends_at"], "server_time": response.header("qiang-server-time"),
    });
    assert_eq!(response.expect(200), expected);
    assert_eq!(response.header("cache-control"), Some("private, max-age=1"));
    node.grab("o-1", "alice").of("A", 2).granted();
    let shown = node.get(PATH).expect(200);
    assert_eq!(shown["state"], "sold_out");
    assert_eq!(shown["current_price_cents"], 900);
}

/// Asserts that A is active but not buyable, and that a grab gets the reason that is shown.
#[track_caller]
fn assert_refused_as_shown(node: &Node, reason: &str) -> Value {
    let shown = node.get(PATH).expect(200);
    let verdict = json!([shown["state"], shown["buyable"], shown["reason"]]);
    assert_eq!(verdict, json!(["active", false, reason]));
    node.grab("refused", "bob").of("A", 1).refused(409, reason);
    shown
}

#[test]
fn before_a_draw_nothing_is_buyable_and_the_list_is_open_until_it_is_full() {
    let node = Node::start();
    let sale = node.promotion("A").waiting_list(1).draw_in_ms(3_600_000);
    let sale = sale.create().view();
    let shown = assert_refused_as_shown(&node, "draw_pending");
    assert_eq!(shown["draw_at"], sale["draw"]["at"]);
    assert_eq!(shown["waiting_list_open"], true);
    node.grab("o-1", "alice").of("A", 1).waits();
    assert_eq!(node.get(PATH).expect(200)["waiting_list_open"], false);
}

#[test]
fn a_member_is_not_buyable_while_its_pool_is_not_on_sale() {
    let node = Node::start();
    let pool = node.promotion("pool").channels(&["web"]).create();
    let member = node.promotion("A").pools(&["pool"]).channels(&["app"]);
    let member = member.waiting_list(9).price(900, 500).create();
    assert_refused_as_shown(&node, "channel_closed");
    member.patch(&json!({"channels": ["app", "web"]})).expect(200);
    assert_eq!(node.get(PATH).expect(200)["buyable"], true);
    pool.stop().expect(200);
    assert_refused_as_shown(&node, "stopped");
    pool.call_off(false).expect(200);
    let shown = assert_refused_as_shown(&node, "ended");
    assert_eq!(shown["waiting_list_open"], false);
    assert_eq!(shown["current_price_cents"], 900);
}

#[test]
fn the_limit_per_pin_is_the_lowest_of_a_member_and_its_pools() {
    let node = Node::start();
    let limit = |units: u32| json!({"limits": {"per_pin": units}});
    let shown = || node.get(PATH).expect(200)["limit_per_pin"].clone();
    let pool = node.promotion("pool").create();
    let member = node.promotion("A").pools(&["pool"]).create();
    pool.patch(&limit(2)).expect(200);
    assert_eq!(shown(), 2);
    member.patch(&limit(3)).expect(200);
    assert_eq!(shown(), 2);
    node.grab("o-1", "bob").of("A", 3).refused(409, "pin_limit");
    member.patch(&limit(1)).expect(200);
    assert_eq!(shown(), 1);
}

#[test]
fn the_etag_changes_with_the_stock_but_not_with_the_time() {
    let node = Node::start();
    node.promotion("A").create();
    let first = node.get(PATH);
    let tag = first.header("etag").expect("a tag");
    wait_until(WITHIN, "the server time advances", || {
        let again = get_unless(&node, tag);
        assert_eq!((again.status, again.header("etag")), (304, Some(tag)));
        assert_eq!(again.header("cache-control"), first.header("cache-control"));
        let is_later = again.header("qiang-server-time") > first.header("qiang-server-time");
        is_later.then_some(()).ok_or_else(|| again.to_string())
    });
    for tags in ["*", &tag[2..], &format!("\"other\", {tag}")] {
        assert_eq!(get_unless(&node, tags).status, 304, "{tags}");
    }
    assert_eq!(get_unless(&node, "\"other\"").status, 200);
    node.grab("o-1", "alice").of("A", 1).granted();
    assert_eq!(get_unless(&node, tag).status, 200);
}

#[test]
fn errors_name_their_cause_and_only_a_404_is_cacheable() {
    let node = Node::start();
    let unknown = node.get(PATH);
    unknown.refused(404, "promotion_not_found");
    assert_eq!(unknown.header("cache-control"), Some("private, max-age=1"));
    for query in ["", "?promotion_id=", "?promotion_id=A&promotion_id=B"] {
        let response = node.get(&format!("/v1/availability{query}"));
        response.invalid_field("promotion_id");
        assert_eq!(response.header("cache-control"), Some("no-store"));
    }
    node.delete(PATH).refused(405, "method_not_allowed");
}

#[test]
fn only_the_configured_origins_are_allowed_and_they_still_need_a_token() {
    let node = Node::builder()
        .env("QIANG_HTTP__ADMIN_TOKENS", ADMIN)
        .env("QIANG_HTTP__AVAILABILITY_ORIGINS", SHOP)
        .start();
    node.with_token(ADMIN).promotion("A").create();
    let token = format!("\r\nauthorization: Bearer {ADMIN}");
    for (method, token, status) in
        [("OPTIONS", "", 204), ("GET", "", 401), ("GET", token.as_str(), 200)]
    {
        for (origin, allowed) in [(SHOP, Some(SHOP)), ("https://shop.example.org", None)] {
            let headers = format!("host: node\r\norigin: {origin}{token}");
            let response = send(&node, method, PATH, &headers);
            assert_eq!(response.status, status, "{response}");
            assert_eq!(response.header(ALLOW_ORIGIN), allowed, "{response}");
            assert_eq!(response.header("vary"), Some("origin"), "{response}");
        }
    }
    let headers = format!("host: node\r\norigin: {SHOP}");
    assert_eq!(
        send(&node, "OPTIONS", PATH, &headers).header("access-control-allow-headers"),
        Some("authorization, if-none-match")
    );
    let other = send(&node, "OPTIONS", "/v1/promotions", &headers);
    assert_eq!((other.status, other.header(ALLOW_ORIGIN)), (405, None));
}

#[test]
fn by_default_no_origin_and_no_domain_name_is_allowed() {
    let node = Node::start();
    node.promotion("A").create();
    for method in ["GET", "OPTIONS"] {
        let headers = format!("host: node\r\norigin: {SHOP}");
        assert_eq!(send(&node, method, PATH, &headers).header(ALLOW_ORIGIN), None);
        send(&node, method, PATH, "host: cdn.example").refused(403, "foreign_page");
    }
}

#[test]
fn without_tokens_public_availability_keeps_the_guards_of_other_routes() {
    let node = Node::builder()
        .env("QIANG_HTTP__AVAILABILITY_PUBLIC", "true")
        .env("QIANG_HTTP__AVAILABILITY_ORIGINS", SHOP)
        .start();
    node.promotion("A").create();
    let public = send(&node, "GET", PATH, "host: cdn.example");
    assert_eq!(public.header("cache-control"), Some("public, max-age=1, stale-if-error=300"));
    let unknown = node.get("/v1/availability?promotion_id=B");
    assert_eq!(unknown.header("cache-control"), Some("public, max-age=1"));
    send(&node, "GET", PATH, "host: a b").invalid_field("Host");
    send(&node, "GET", "/v1/promotions/A", "host: cdn.example").refused(403, "foreign_page");
    let headers = format!("host: node\r\norigin: {SHOP}\r\ncontent-length: 0");
    send(&node, "POST", "/v1/promotions/A/stop", &headers).refused(403, "foreign_page");
}

#[test]
fn every_replica_serves_the_same_etag_until_it_loses_the_leader() {
    let mut cluster = Cluster::of_four();
    cluster.node(1).promotion("A").quantity(5).create();
    let grab = cluster.node(1).grab("o-1", "alice").of("A", 1);
    grab.granted_within(WITHIN);
    let first = wait_for_remaining(cluster.node(1), 4);
    for node in cluster.running() {
        let response = wait_for_remaining(node, 4);
        assert_eq!(response.header("etag"), first.header("etag"));
        assert_eq!(response.header("qiang-leader"), None);
    }
    for id in [1, 2, 3] {
        cluster.node_mut(id).kill();
    }
    let cut_off_at = Instant::now();
    let refused = wait_until(WITHIN, "the node stops serving", || {
        let is_too_old = cut_off_at.elapsed() > STALENESS_MAX;
        let response = cluster.node(4).get(PATH);
        if response.status != 200 {
            return Ok(response);
        }
        assert!(!is_too_old, "{response}");
        Err(response.to_string())
    });
    refused.refused(503, "unavailable");
}

#[test]
fn a_restarted_replica_never_shows_the_stock_from_before_its_restart() {
    let mut cluster = Cluster::of_four();
    cluster.node(1).promotion("A").quantity(5).create();
    wait_for_remaining(cluster.node(4), 5);
    cluster.node_mut(4).kill();
    cluster.wait_for_leaders();
    let grab = cluster.node(1).grab("o-1", "alice").of("A", 1);
    grab.granted_within(WITHIN);
    cluster.node_mut(4).launch(false);
    let shown = wait_until(WITHIN, "the node serves", || match cluster.node(4).try_get(PATH) {
        Ok(response) if response.status != 503 => Ok(response.expect(200)),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(shown["remaining"], 4);
}

#[test]
fn a_node_that_waits_to_be_added_does_not_call_a_promotion_unknown() {
    let cluster = Cluster::of_one(Node::builder());
    cluster.node(1).promotion("A").create();
    let joining = cluster.start_joining(Node::builder().node_id(2, "a"));
    let response = wait_until(WITHIN, "the node responds", || {
        joining.try_get(PATH).map_err(|error| error.to_string())
    });
    response.refused(503, "unavailable");
}
