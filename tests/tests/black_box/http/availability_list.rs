//! `GET /v1/availability/list`: what it finds, what it hides from the public, and which node
//! answers.

use super::proxies::send;
use qiang_tests::{Client, Cluster, Node, Random, RawConnection, Response, rfc3339, wait_until};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const ADMIN: &str = "admin-0123456789abcdef0123456789abcdef";
const HOUR_MS: i64 = 3_600_000;

/// Long enough for a busy machine.
const WITHIN: Duration = Duration::from_secs(30);

fn list(client: &Client, query: &str) -> Response {
    client.get(&format!("/v1/availability/list?{query}"))
}

/// The given fields of each entry.
#[track_caller]
fn shown(response: &Response, fields: &[&str]) -> Value {
    let list = response.expect(200);
    let entries = list["promotions"].as_array().expect("promotions").iter();
    let select =
        |entry: &Value| -> Value { fields.iter().map(|field| entry[*field].clone()).collect() };
    entries.map(select).collect()
}

#[track_caller]
fn ids(client: &Client, query: &str) -> Vec<String> {
    ids_in(&list(client, query).expect(200))
}

fn ids_in(list: &Value) -> Vec<String> {
    let entries = list["promotions"].as_array().expect("promotions").iter();
    let id = |entry: &Value| entry["promotion_id"].as_str().expect("an id").to_owned();
    entries.map(id).collect()
}

/// Creates a sale of tea that runs, one that starts in an hour, and one that starts in a day.
fn sell_tea(client: &Client) {
    for (id, hours) in [("tomorrow", 24), ("now", -1), ("soon", 1)] {
        let sale = client.promotion(id).with("sku_ids", json!(["tea", id]));
        let sale = sale.quantity(4321).per_pin(2).price(900, 500);
        sale.starts_in_ms(hours * HOUR_MS).create();
    }
}

fn public_node(settings: &[(&str, &str)]) -> Node {
    let mut builder = Node::builder()
        .env("QIANG_HTTP__ADMIN_TOKENS", ADMIN)
        .env("QIANG_HTTP__AVAILABILITY_PUBLIC", "true");
    for (name, value) in settings {
        builder = builder.env(&format!("QIANG_HTTP__AVAILABILITY_{name}"), value);
    }
    let node = builder.start();
    sell_tea(&node.with_token(ADMIN));
    node
}

#[test]
fn a_list_has_each_promotion_once_by_start_time_with_the_skus_that_found_it() {
    let node = Node::start();
    sell_tea(&node);
    let over = node.promotion("over").with("sku_ids", json!(["tea"]));
    over.create().call_off(false).expect(200);
    let query = "sku_id=soon&sku_id=tea&sku_id=salt&sku_id=tea&promotion_id=now&promotion_id=none";
    assert_eq!(
        shown(&list(&node, query), &["promotion_id", "sku_ids"]),
        json!([["now", ["tea"]], ["soon", ["soon", "tea"]], ["tomorrow", ["tea"]]])
    );
    assert!(ids(&node, "sku_id=salt").is_empty());

    let mut entry = list(&node, "promotion_id=over").expect(200)["promotions"][0].take();
    let mut single = node.get("/v1/availability?promotion_id=over").expect(200);
    single["sku_ids"] = json!([]);
    entry["server_time"] = single["server_time"].clone();
    assert_eq!(entry, single);
    list(&node, &"sku_id=a&".repeat(101)).invalid_field("sku_id");
}

#[test]
fn a_page_can_ask_for_its_channel_and_for_only_the_running_and_next_sales() {
    let node = Node::start();
    sell_tea(&node);
    let tea = |id: &str| node.promotion(id).with("sku_ids", json!(["tea"]));
    tea("app").channels(&["app"]).price(900, 100).create();
    tea("pooled").pools(&["app"]).starts_in_ms(HOUR_MS / 2).create();
    let found = |query: &str| ids(&node, &format!("sku_id=tea&{query}"));
    assert_eq!(found("channel=web"), ["now", "soon", "tomorrow"]);
    assert_eq!(found("channel=web&current=true"), ["now", "soon"]);
    assert_eq!(found("channel=app&current=true"), ["app", "now", "pooled"]);
    let two_skus = list(&node, "sku_id=tea&sku_id=tomorrow&channel=web&current=true");
    assert_eq!(shown(&two_skus, &["sku_ids"]), json!([[["tea"]], [["tea"]], [["tomorrow"]]]));
    for (channel, expected) in
        [("web", json!([["channel_closed", 900]])), ("app", json!([[null, 100]]))]
    {
        let query = format!("promotion_id=app&channel={channel}");
        assert_eq!(shown(&list(&node, &query), &["reason", "current_price_cents"]), expected);
        let one = node.get(&format!("/v1/availability?{query}")).expect(200);
        assert_eq!(json!([[one["reason"], one["current_price_cents"]]]), expected);
    }
}

#[test]
fn a_sku_gives_its_ten_latest_running_and_its_ten_next_promotions() {
    let node = Node::start();
    for hours in (-11..=11).rev().filter(|hours| *hours != 0) {
        let sale = node.promotion(&format!("in{hours}"));
        let sale = sale.with("sku_ids", json!(["tea"]));
        sale.starts_in_ms(hours * HOUR_MS).create();
    }
    let hours = (-10..=10).filter(|hours| *hours != 0);
    let expected: Vec<String> = hours.map(|hours| format!("in{hours}")).collect();
    assert_eq!(ids(&node, "sku_id=tea"), expected);
}

#[test]
fn the_list_of_all_sales_equals_the_list_that_names_every_sku() {
    let node = Node::start();
    sell_tea(&node);
    let tea = |id: &str| node.promotion(id).with("sku_ids", json!(["tea"]));
    tea("app").channels(&["app"]).create();
    let pooled = tea("pooled").pools(&["app"]);
    pooled.starts_in_ms(HOUR_MS / 2).create();
    tea("over").create().call_off(false).expect(200);
    node.promotion("without-skus").create();
    let entries = |query: &str| {
        let mut entries = list(&node, query).expect(200)["promotions"].take();
        let entries = entries.as_array_mut().expect("promotions");
        entries.sort_by_key(|entry| entry["promotion_id"].to_string());
        for entry in &mut *entries {
            entry["server_time"].take();
        }
        entries.clone()
    };
    let every_sku = "sku_id=tea&sku_id=now&sku_id=soon&sku_id=tomorrow";
    for channel in ["", "&channel=web", "&channel=app"] {
        for current in [false, true] {
            let options = format!("{channel}&current={current}");
            let named = entries(&format!("{every_sku}{options}"));
            assert_eq!(entries(&format!("all=true{options}")), named, "{options}");
        }
    }
    let current = list(&node, "all=true&channel=web&current=true");
    assert_eq!(
        shown(&current, &["promotion_id", "sku_ids"]),
        json!([["now", ["tea", "now"]], ["soon", ["tea", "soon"]], ["tomorrow", ["tomorrow"]]])
    );
    assert_eq!(current.json().get("next"), Some(&Value::Null));
}

#[test]
fn a_page_of_all_sales_is_bounded_and_continues_after_a_sale_that_has_ended() {
    let node = Node::start();
    for number in 10..22 {
        let skus: Vec<_> = (0..1_000).map(|sku| format!("{number}-{sku}")).collect();
        let sale = node.promotion(&format!("p{number}"));
        sale.with("sku_ids", json!(skus)).create();
    }
    let first = list(&node, "all=true").expect(200);
    assert_eq!((ids_in(&first).len(), &first["next"]), (10, &json!("p19")));
    for id in ["p10", "p19"] {
        node.promotion_by_id(id).call_off(false).expect(200);
    }
    let second = list(&node, "all=true&after=p19").expect(200);
    assert_eq!(ids_in(&second), ["p20", "p21"]);
    assert_eq!(second["next"], Value::Null);
    // A full last page has no successor.
    assert_eq!(list(&node, "all=true").expect(200)["next"], Value::Null);
}

#[test]
fn a_page_of_all_sales_is_not_sent_again_until_it_changes() {
    let node = Node::start();
    sell_tea(&node);
    let path = "/v1/availability/list?all=true";
    for change in [json!({"add_quantity": 1}), json!({"sku_ids": ["cup"]})] {
        let page = node.get(path);
        let tag = page.header("etag").expect("a tag");
        let header = format!("if-none-match: {tag}");
        let again = || send(&node, &format!("GET {path}"), &header, "");
        assert_eq!(again().status, 304);
        assert!(again().header("qiang-server-time").is_some());
        node.promotion_by_id("now").patch(&change).expect(200);
        assert_eq!(ids_in(&again().expect(200)).len(), 3);
    }
}

#[test]
fn the_public_cannot_list_all_sales() {
    let node = public_node(&[("PREVIEW_MS", "0")]);
    list(&node, "all=true").refused(401, "unauthorised");
    assert_eq!(ids(&node.with_token(ADMIN), "all=true").len(), 3);
}

#[test]
fn the_etag_of_a_list_changes_with_its_entries_and_their_skus() {
    let node = Node::start();
    let query = "sku_id=a&sku_id=b";
    let tag = || list(&node, query).header("etag").expect("a tag").to_owned();
    let mut tags = vec![tag()];
    let sale = node.promotion("A").with("sku_ids", json!(["a"])).create();
    tags.push(tag());
    sale.patch(&json!({"sku_ids": ["b"]})).expect(200);
    tags.push(tag());
    node.grab("o-1", "alice").of("A", 1).granted();
    tags.push(tag());
    sale.patch(&json!({"title": "not shown"})).expect(200);
    let request = format!("GET /v1/availability/list?{query}");
    let status = |tag: &String| send(&node, &request, &format!("if-none-match: {tag}"), "").status;
    assert_eq!(tags.iter().map(status).collect::<Vec<_>>(), [200, 200, 200, 304]);
}

#[test]
fn the_fast_path_and_hyper_give_the_same_responses() {
    let node = public_node(&[("PREVIEW_MS", "0"), ("ORIGINS", "https://shop.example")]);
    for target in ["?promotion_id=now", "/list?sku_id=tea"] {
        let request = format!("GET /v1/availability{target}");
        let [fast, hyper] = ["keep-alive", "close"].map(|connection| {
            let headers = format!("origin: https://shop.example\r\nconnection: {connection}");
            let response = send(&node, &request, &headers, "");
            let time = response.header("qiang-server-time").expect("a time");
            let names = ["etag", "cache-control", "vary", "access-control-allow-origin"];
            let headers = names.map(|name| response.header(name).expect(name).to_owned());
            (headers, response.text.replace(time, ""))
        });
        assert_eq!(fast, hyper);
    }
}

#[test]
fn a_pipelined_read_follows_the_earlier_grabs_of_its_connection() {
    let node = Node::start();
    node.promotion("A").quantity(9).create();
    let mut requests = String::new();
    for number in 0..3 {
        let grab = node.grab(&format!("o-{number}"), "alice").of("A", 1);
        let body = grab.body().to_string();
        let head = format!("HTTP/1.1\r\nhost: node\r\ncontent-length: {}", body.len());
        requests.extend(["POST /v1/grabs ", &head, "\r\n\r\n", &body]);
        requests += "GET /v1/availability?promotion_id=A HTTP/1.1\r\nhost: node\r\n\r\n";
    }
    let mut connection = RawConnection::connect(&node.http_address());
    connection.send(requests);
    for remaining in [8, 7, 6] {
        let mut next = || connection.read(WITHIN).response().expect(200);
        assert_eq!(next()["outcome"], "granted");
        assert_eq!(next()["remaining"], remaining);
    }
}

#[test]
fn by_default_the_public_finds_nothing_by_sku_and_sees_no_coming_price() {
    let node = public_node(&[]);
    let query = "sku_id=tea&promotion_id=now&promotion_id=soon";
    let price = json!({"original_cents": 900, "promotion_cents": 500, "currency": "CNY"});
    let response = list(&node, query);
    assert_eq!(
        shown(&response, &["promotion_id", "sku_ids", "price"]),
        json!([["now", [], price], ["soon", [], null]])
    );
    let cache_control = response.header("cache-control");
    assert_eq!(cache_control, Some("public, max-age=1, stale-if-error=300"));
    assert_eq!(response.header("vary"), Some("authorization"));
    list(&node.with_token("unknown"), query).refused(401, "unauthorised");
    let response = list(&node.with_token(ADMIN), query);
    assert_eq!(shown(&response, &["price"]), json!([[price], [price], [price]]));
    assert_eq!(response.header("cache-control"), Some("private, max-age=1"));
}

#[test]
fn the_current_price_does_not_reveal_a_coming_sale_without_an_original_price() {
    let node = public_node(&[]);
    let admin = node.with_token(ADMIN);
    let price = json!({"promotion_cents": 11, "currency": "CNY"});
    let sale = admin.promotion("plain").with("price", price);
    sale.starts_in_ms(25 * HOUR_MS).create();
    let query = "promotion_id=soon&promotion_id=plain";
    let prices = |client: &Client| shown(&list(client, query), &["current_price_cents"]);
    assert_eq!(prices(&node), json!([[900], [null]]));
    assert_eq!(prices(&admin), json!([[900], [11]]));
}

#[test]
fn a_preview_reveals_only_the_sales_that_start_within_it() {
    let node = public_node(&[("PREVIEW_MS", "7200000")]);
    let response = list(&node, "sku_id=tea&sku_id=tomorrow&promotion_id=tomorrow");
    let price = json!({"original_cents": 900, "promotion_cents": 500, "currency": "CNY"});
    assert_eq!(
        shown(&response, &["promotion_id", "sku_ids", "price"]),
        json!([["now", ["tea"], price], ["soon", ["tea"], price], ["tomorrow", [], null]])
    );
}

#[test]
fn a_sale_stays_secret_until_its_pool_starts_and_if_it_was_stopped_before_it_sold() {
    let node = public_node(&[("PREVIEW_MS", "0")]);
    let admin = node.with_token(ADMIN);
    let member = admin.promotion("member").pools(&["tomorrow"]);
    member.with("sku_ids", json!(["tea"])).price(900, 500).create();
    admin.promotion_by_id("now").stop().expect(200);
    assert!(ids(&node, "sku_id=tea").is_empty());
    let by_id = list(&node, "sku_id=tea&promotion_id=member&promotion_id=now");
    assert_eq!(shown(&by_id, &["sku_ids", "price"]), json!([[[], null], [[], null]]));
    assert_eq!(ids(&admin, "sku_id=tea"), ["member", "now", "soon", "tomorrow"]);
}

#[test]
fn the_public_sees_capped_counts_and_an_etag_that_hides_sales_above_the_cap() {
    let node = public_node(&[("COUNT_MAX", "10")]);
    let admin = node.with_token(ADMIN);
    let counts = ["remaining", "available", "total_quantity", "limit_per_pin"];
    let tags = || {
        let paths = ["/v1/availability", "/v1/availability/list"];
        let responses = paths.map(|path| node.get(&format!("{path}?promotion_id=now")));
        responses.map(|response| response.header("etag").expect("a tag").to_owned())
    };
    let before = tags();
    admin.grab("o-1", "alice").of("now", 1).granted();
    let seen_by = |client: &Client| shown(&list(client, "promotion_id=now"), &counts);
    assert_eq!(seen_by(&admin), json!([[4320, 4320, 4321, 2]]));
    assert_eq!(seen_by(&node), json!([[10, 10, 10, 2]]));
    assert_eq!(tags(), before);
}

fn leader_reads(node: &Node) -> u64 {
    let page = node.get("/metrics").text;
    let mut lines = page.lines();
    let count = lines.find_map(|line| line.strip_prefix("qiang_availability_leader_reads_total "));
    count.expect("the metric").parse().expect("a number")
}

#[track_caller]
fn wait_for_list(node: &Node, query: &str, is_stale: bool, expected: &[&str]) -> Response {
    wait_until(WITHIN, "the node shows the list", || {
        let response = list(node, query);
        let is_expected = response.status == 200
            && response.json()["stale"] == is_stale
            && ids_in(&response.json()) == expected;
        let text = response.to_string();
        is_expected.then_some(response).ok_or(text)
    })
}

/// Counts the reads from the leader that lists with unknown SKUs and ids cause on a recent replica.
/// The node must have served no list yet.
///
/// A replica counts as recent for 2 s after it has fetched the commit index, and only reads start a
/// fetch. So a count is valid if it ends within 2 s of the first read after a pause of that length.
fn leader_reads_for_misses(node: &Node) -> u64 {
    const MISSES: usize = 200;
    const RECENT_FOR: Duration = Duration::from_secs(2);
    let request = |number| {
        let query = format!("sku_id=now&sku_id=none-{number}&promotion_id=none-{number}");
        format!("GET /v1/availability/list?{query} HTTP/1.1\r\nhost: node\r\n\r\n")
    };
    let requests: String = (0..MISSES).map(request).collect();
    let mut last_read_at: Option<Instant> = None;
    wait_until(2 * WITHIN, "no stall interrupts the count", || {
        if last_read_at.is_some_and(|at| at.elapsed() <= RECENT_FOR) {
            return Err("the last count took too long".to_owned());
        }
        let mut connection = RawConnection::connect(&node.http_address());
        let first_read_at = Instant::now();
        let before = wait_until(WITHIN, "the replica is recent", || {
            let before = leader_reads(node);
            wait_for_list(node, "sku_id=now", false, &["now"]);
            let is_recent = leader_reads(node) == before;
            let state = "the node has asked the leader".to_owned();
            is_recent.then_some(before).ok_or(state)
        });
        connection.send(&requests);
        for _ in 0..MISSES {
            let response = connection.read(WITHIN).response();
            assert_eq!(ids_in(&response.expect(200)), ["now"]);
        }
        let count = leader_reads(node) - before;
        last_read_at = Some(Instant::now());
        let took = first_read_at.elapsed();
        // A stall cannot lower the count.
        let is_valid = count == 0 || took < RECENT_FOR;
        is_valid.then_some(count).ok_or(format!("it took {took:?}"))
    })
}

#[test]
fn a_learner_answers_by_itself_asks_the_leader_while_it_lags_and_is_stale_without_one() {
    const VOTER_LOST_AFTER: Duration = Duration::from_secs(2);
    let mut cluster = Cluster::of_one(Node::builder());
    sell_tea(cluster.node(1));
    let learner = Node::builder().node_id(2, "a").behind_proxy();
    let mut learner = cluster.start_joining(learner);
    let before_joining = wait_until(WITHIN, "the node responds", || {
        let response = learner.try_get("/v1/availability/list?sku_id=tea");
        response.map_err(|error| error.to_string())
    });
    before_joining.refused(503, "unavailable");
    list(&learner, "all=true").refused(503, "unavailable");
    let body = json!({"node_id": 2, "address": learner.peer_address(), "dc": "a", "learner": true});
    cluster.node(1).post("/v1/cluster/nodes", &body).expect(200);
    learner.wait_ready();

    assert_eq!(leader_reads_for_misses(&learner), 0);
    wait_for_list(&learner, "all=true", false, &["now", "soon", "tomorrow"]);
    let before = leader_reads(&learner);

    // The learner receives no more entries or heartbeats, but still reaches the leader.
    learner.proxy().cut();
    let late = cluster.node(1).promotion("late");
    late.with("sku_ids", json!(["now"])).create();
    wait_for_list(&learner, "sku_id=now", false, &["late", "now"]);
    assert!(leader_reads(&learner) > before);
    // That stays so when the learner counts the silent voter as lost.
    let cut_off_at = Instant::now();
    wait_until(WITHIN, "the leader is asked long after the cut", || {
        let is_late = cut_off_at.elapsed() > VOTER_LOST_AFTER;
        let response = list(&learner, "sku_id=now");
        let is_fresh = ids_in(&response.expect(200)) == ["late", "now"];
        (is_late && is_fresh).then_some(()).ok_or(response.to_string())
    });

    cluster.node_mut(1).kill();
    let stale = wait_for_list(&learner, "sku_id=now", true, &["now"]);
    assert_eq!(
        shown(&stale, &["stale", "buyable", "reason", "current_price_cents"]),
        json!([[true, false, "unavailable", 500]])
    );
    wait_for_list(&learner, "sku_id=none", true, &[]);
    let page = wait_for_list(&learner, "all=true", true, &["now", "soon", "tomorrow"]);
    assert_eq!(
        shown(&page, &["buyable", "reason", "current_price_cents"])[0],
        json!([false, "unavailable", 500])
    );
}

/// Creates, edits, ends or deletes a random promotion. Refusals are part of the test.
fn edit_at_random(node: &Node, random: &mut Random) {
    let id = format!("P{}", random.below(12));
    let sku_ids = (0..4).filter(|_| random.below(2) == 0);
    let sku_ids: Value = sku_ids.map(|sku| format!("sku-{sku}")).collect();
    let promotion = node.promotion_by_id(&id);
    let starts_at = rfc3339(HOUR_MS * *random.pick(&[1, 2, 3]));
    match random.below(12) {
        0 => promotion.delete(),
        1 => promotion.call_off(false),
        2 | 3 => promotion.patch(&json!({"starts_at": starts_at})),
        4..=7 => promotion.patch(&json!({"sku_ids": sku_ids})),
        _ => {
            let new = node.promotion(&id).with("sku_ids", sku_ids);
            new.with("starts_at", starts_at).response()
        }
    };
}

#[test]
fn after_edits_restarts_and_failovers_the_index_of_every_node_equals_a_full_scan() {
    let mut random = Random::from_environment();
    let mut cluster = Cluster::of_four();
    for _ in 0..2 {
        let leader = cluster.leader_of(0);
        (0..20).for_each(|_| edit_at_random(cluster.any(), &mut random));
        cluster.node_mut(leader).kill();
        cluster.wait_for_leaders();
        (0..20).for_each(|_| edit_at_random(cluster.any(), &mut random));
        cluster.node_mut(leader).restart();
    }
    let all = cluster.any().get("/v1/promotions").expect(200);
    for sku_id in (0..4).map(|sku| format!("sku-{sku}")) {
        let has_sku =
            |it: &&Value| it["sku_ids"].as_array().expect("SKUs").contains(&json!(sku_id));
        let promotions = all["promotions"].as_array().expect("promotions");
        let mut scan: Vec<&Value> = promotions.iter().filter(has_sku).collect();
        let in_any_state = ids_in(&json!({"promotions": scan}));
        scan.retain(|it| it["state"] == "scheduled");
        scan.sort_by_key(|it| it["starts_at"].as_str());
        let coming = ids_in(&json!({"promotions": scan}));
        let coming: Vec<&str> = coming.iter().take(10).map(String::as_str).collect();
        for node in cluster.running() {
            wait_for_list(node, &format!("sku_id={sku_id}"), false, &coming);
            let found = node.get(&format!("/v1/promotions?sku_id={sku_id}"));
            assert_eq!(ids_in(&found.expect(200)), in_any_state);
        }
    }
}
