//! `POST /v1/batch`: order, carts, errors, limits, admission control, counters and early refusals.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use qiang_tests::{Client, Cluster, Node, audit, id_on_another_shard, wait_until};
use serde_json::{Value, json};

/// Long enough for a busy machine.
const WITHIN: Duration = Duration::from_mins(1);

/// A grab of one unit of each promotion.
fn grab(order: &str, promotions: &[&str]) -> Value {
    let item = |id| json!({"promotion_id": id, "quantity": 1});
    let items: Vec<Value> = promotions.iter().map(item).collect();
    json!({"grab": {"order_id": order, "pin": order, "ip": "1.1.1.1", "channel": "app",
        "items": items}})
}

fn confirm(order: &str) -> Value {
    json!({"confirm": {"order_id": order}})
}

fn cancel(order: &str) -> Value {
    json!({"cancel": {"order_id": order, "reason": "user"}})
}

#[track_caller]
fn send(client: &Client, requests: &[Value]) -> Vec<Value> {
    let response = client.post("/v1/batch", &json!({"requests": requests}));
    let response = response.expect(200);
    let results = response["results"].as_array().expect("results");
    assert_eq!(results.len(), requests.len());
    results.clone()
}

/// The error code, the order state or the grab outcome of a result.
fn summary(result: &Value) -> &str {
    let mut fields = ["code", "state", "outcome"].into_iter();
    let found = fields.find_map(|field| result[field].as_str());
    found.expect("a result")
}

/// Sends the requests as one batch, and asserts the summary of each result.
#[track_caller]
fn assert_results(client: &Client, cases: &[(Value, &str)]) -> Vec<Value> {
    let (requests, expected): (Vec<Value>, Vec<&str>) = cases.iter().cloned().unzip();
    let results = send(client, &requests);
    assert_eq!(results.iter().map(summary).collect::<Vec<_>>(), expected);
    results
}

#[test]
fn requests_take_effect_in_the_order_sent() {
    let node = Node::start();
    let sale = node.promotion("A").quantity(1).create();
    let refund = json!({"cancel": {"order_id": "b", "reason": "stock", "refund": true}});
    let in_advance = json!({"cancel": {"order_id": "c", "reason": "user", "promotion_ids": ["A"]}});
    assert_results(
        &node,
        &[
            (confirm("a"), "order_not_found"),
            (grab("a", &["A"]), "granted"),
            (grab("b", &["A"]), "sold_out"),
            (cancel("a"), "returned"),
            (grab("b", &["A"]), "granted"),
            (confirm("b"), "confirmed"),
            (confirm("a"), "order_returned"),
            (cancel("b"), "order_confirmed"),
            (refund, "returned"),
            (in_advance, "returned"),
            (grab("c", &["A"]), "order_returned"),
            (grab("d", &["A"]), "granted"),
        ],
    );
    assert_eq!(sale.remaining(), 0);
    audit(&node);
}

#[test]
fn a_cart_is_confirmed_or_cancelled_on_all_its_shards() {
    let node = Node::start();
    let other = id_on_another_shard("B", &["A"]);
    let sales = ["A", &other].map(|id| node.promotion(id).quantity(2).create());
    let confirm_at = |id: &str| json!({"confirm": {"order_id": "c", "promotion_id": id}});
    assert_results(
        &node,
        &[
            (grab("a", &["A", &other]), "granted"),
            (confirm("a"), "confirmed"),
            (grab("b", &[&other, "A"]), "granted"),
            (cancel("b"), "returned"),
            (grab("c", &["A", &other]), "granted"),
            (confirm_at("nowhere"), "order_not_found"),
            (confirm_at(&other), "confirmed"),
        ],
    );
    for sale in sales {
        assert_eq!((sale.remaining(), sale.number("confirmed")), (0, 2));
    }
    audit(&node);
}

#[test]
fn each_result_is_the_response_of_the_single_route() {
    let node = Node::start();
    node.promotion("A").quantity(2).price(200, 100).create();
    send(&node, &[grab("a", &["A"]), grab("b", &["A"])]);
    let whim = json!({"cancel": {"order_id": "a", "reason": "whim"}});
    let (replay, late) = (grab("a", &["A"]), grab("c", &["A"]));
    let requests = [
        replay.clone(),
        late.clone(),
        json!({"grab": {"order_id": 5}}),
        confirm("a"),
        confirm("c"),
        cancel("a"),
        whim,
    ];
    let singles = [
        node.post("/v1/grabs", &replay["grab"]),
        node.post("/v1/grabs", &late["grab"]),
        node.post("/v1/grabs", &json!({"order_id": 5})),
        node.order("a").confirm(),
        node.order("c").confirm(),
        node.order("a").cancel("user"),
        node.order("a").cancel("whim"),
    ];
    let mut results = send(&node, &requests);
    results.extend(send(&node, &[cancel("b")]));
    let singles = singles.into_iter().chain([node.order("b").cancel("user")]);
    for (result, single) in results.iter().zip(singles) {
        let mut expected = single.json();
        expected["status"] = single.status.into();
        assert_eq!(*result, expected);
    }
}

#[test]
fn an_invalid_request_names_its_field_and_does_not_fail_the_others() {
    let node = Node::start();
    node.promotion("A").create();
    let id = json!({"order_id": "a"});
    let invalid = [
        (json!(5), None),
        (json!({}), None),
        (json!({"confirm": id, "cancel": id}), None),
        (json!({"confirm": null}), None),
        (json!({"confirm": ["a"]}), None),
        (json!({"pay": id}), Some("pay")),
        (json!({"confirm": {}}), Some("order_id")),
        (json!({"confirm": {"order_id": ""}}), Some("order_id")),
        (json!({"confirm": {"order_id": "a", "x": 1}}), Some("x")),
        (json!({"cancel": id}), Some("reason")),
    ];
    for (request, field) in invalid {
        let results = send(&node, &[grab("a", &["A"]), request, confirm("a")]);
        let summaries: Vec<&str> = results.iter().map(summary).collect();
        assert_eq!(summaries, ["granted", "invalid_request", "confirmed"]);
        assert_eq!(results[1]["field"].as_str(), field, "{}", results[1]);
    }
}

#[test]
fn a_batch_holds_8192_requests_and_one_mebibyte() {
    let node = Node::builder().patient().start();
    let sale = node.promotion("A").quantity(10_000).create();
    let ids = (0..4096).map(|number| number.to_string());
    let mut requests: Vec<Value> = ids.flat_map(|id| [grab(&id, &["A"]), confirm(&id)]).collect();
    requests.push(cancel("0"));
    node.post("/v1/batch", &json!({"requests": requests})).invalid_field("requests");
    requests.pop();
    let padded = json!({"requests": requests}).to_string() + &" ".repeat(1 << 20);
    node.post_text("/v1/batch", &padded).refused(400, "body_too_large");
    node.post("/v1/batch", &json!({})).invalid_field("requests");
    node.post("/v1/batch?x=1", &json!({"requests": requests})).invalid_field("x");
    assert_eq!(sale.number("granted"), 0);
    send(&node, &[]);
    let results = send(&node, &requests);
    assert!(results.iter().all(|result| result["status"] == 200));
    assert_eq!(sale.number("confirmed"), 4096);
}

#[test]
fn only_an_admin_sees_the_orders_of_an_ip_address() {
    let client = "client-0123456789abcdef0123456789abcdef";
    let admin = "admin-0123456789abcdef0123456789abcdef";
    let node = Node::builder()
        .named_token("shop", "checkout", client)
        .env("QIANG_HTTP__ADMIN_TOKENS", admin)
        .start();
    let (client, admin) = (node.with_token(client), node.with_token(admin));
    admin.promotion("A").per_ip(1).create();
    let cases = [
        (grab("a", &["A"]), "granted"),
        (grab("b", &["A"]), "ip_limit"),
        (confirm("a"), "confirmed"),
    ];
    assert_eq!(assert_results(&client, &cases)[1]["orders"], Value::Null);
    assert_eq!(assert_results(&admin, &cases)[1]["orders"], json!(["a"]));
}

#[test]
fn the_metrics_and_the_timeline_count_only_the_grabs() {
    let node = Node::start();
    node.promotion("A").quantity(1).create();
    assert_results(
        &node,
        &[
            (grab("a", &["A"]), "granted"),
            (confirm("a"), "confirmed"),
            (grab("b", &["A"]), "sold_out"),
            (cancel("a"), "order_confirmed"),
            (cancel("z"), "order_not_found"),
            (confirm("z"), "order_not_found"),
            (json!({"grab": {}}), "invalid_request"),
            (json!({"confirm": {}}), "invalid_request"),
        ],
    );
    let page = node.get("/metrics").text;
    let counts = page.lines().filter(|line| !line.ends_with(" 0"));
    let mut grabs: Vec<&str> =
        counts.filter_map(|line| line.strip_prefix("qiang_grabs_total{result=")).collect();
    grabs.sort_unstable();
    let expected = [r#""granted"} 1"#, r#""invalid_request"} 1"#, r#""sold_out"} 1"#];
    assert_eq!(grabs, expected);
    let requests = r#"qiang_requests_total{route="batch",status="200",code="ok"} 1"#;
    assert!(page.contains(requests), "{page}");
    wait_until(WITHIN, "the refusal is counted", || {
        let timeline = node.get("/v1/timeline").json();
        let is_counted = timeline["totals"]["refused"] == json!({"sold_out": 1});
        is_counted.then_some(()).ok_or(timeline.to_string())
    });
}

#[test]
fn admission_control_refuses_grabs_but_not_the_confirms_of_other_orders() {
    let node = Node::start();
    node.promotion("A").quantity(1_000_000).create();
    send(&node, &[grab("old", &["A"])]);
    node.cli(&["config", "set", "grab_concurrency=1"]).ok();
    let (is_done, started) = (AtomicBool::new(false), Instant::now());
    let is_running = || !is_done.load(Ordering::Relaxed) && started.elapsed() < WITHIN;
    let (id, results) = thread::scope(|scope| {
        let rival = Client::new(node.address());
        scope.spawn(move || {
            let grabs = vec![grab("rival", &["A"]); 500];
            while is_running() {
                send(&rival, &grabs);
            }
        });
        let attempt = |number: u64| {
            let id = format!("o-{number}");
            let results = send(&node, &[grab(&id, &["A"]), cancel(&id), confirm("old")]);
            (id, results)
        };
        let mut attempts = (0..u64::MAX).take_while(|_| is_running()).map(attempt);
        let refused = attempts.find(|(_, results)| results[0]["status"] != 200);
        is_done.store(true, Ordering::Relaxed);
        refused.expect("a batch is refused while the rival's is in flight")
    });
    let summaries: Vec<&str> = results.iter().map(summary).collect();
    assert_eq!(summaries, ["overloaded", "overloaded", "confirmed"]);
    node.order(&id).response().refused(404, "order_not_found");
}

/// How many commands the shard actors have decided.
fn decisions(node: &Node) -> u64 {
    let page = node.get("/metrics").text;
    let lines = page.lines();
    let lines = lines.filter(|line| line.starts_with("qiang_shard_decisions_total"));
    let count = |line: &str| line.rsplit(' ').next()?.parse::<u64>().ok();
    lines.map(|line| count(line).expect("a count")).sum()
}

/// Sends batches of confirms and sold-out grabs to `entry`, and counts the decisions of `nodes`.
fn assert_few_grabs_are_decided(entry: &Node, nodes: &[&Node]) {
    let all_decisions = || nodes.iter().copied().map(decisions).sum::<u64>();
    entry.promotion("A").quantity(1).create();
    entry.grab("winner", "ann").of("A", 1).granted();
    // The first size is served on the fast path, and the second by hyper.
    for size in [20, 400] {
        let sold_out = |at| (grab(&format!("o-{at}"), &["A"]), "sold_out");
        let mut cases: Vec<_> = (0..size).map(sold_out).collect();
        for at in [10, 0] {
            cases.insert(at, (confirm("winner"), "confirmed"));
        }
        let (requests, expected): (Vec<Value>, Vec<&str>) = cases.into_iter().unzip();
        // Without a lease, the leader refuses nothing early. A busy machine can cause that.
        wait_until(WITHIN, "at most 5 % and the confirms are decided", || {
            let before = all_decisions();
            let results = send(entry, &requests);
            if let Some(failed) = results.iter().find(|it| it["status"].as_u64() >= Some(503)) {
                entry.assert_disturbed(failed);
                return Err(failed.to_string());
            }
            assert_eq!(results.iter().map(summary).collect::<Vec<_>>(), expected);
            let decided = all_decisions() - before;
            let is_few = (2..=2 + size / 20).contains(&decided);
            is_few.then_some(()).ok_or(format!("{decided} of {size}"))
        });
    }
}

#[test]
fn few_sold_out_grabs_of_a_batch_reach_the_shard_actors() {
    let node = Node::start();
    assert_few_grabs_are_decided(&node, &[&node]);
}

#[test]
fn few_sold_out_grabs_of_a_forwarded_batch_reach_the_shard_actors() {
    // Without a lease, the leader must refuse the confirms, which write nothing. They are not
    // retried once a later grab has its result.
    let mut cluster = Cluster::of_one(Node::builder().slow_to_elect());
    cluster.add_with(Node::builder().node_id(2, "a").slow_to_elect());
    cluster.settle();
    let follower = cluster.node(3 - cluster.leader_of(0));
    assert_few_grabs_are_decided(follower, &[cluster.node(1), cluster.node(2)]);
}

#[test]
fn a_rate_limit_per_caller_counts_the_grabs_that_are_refused_early() {
    let node = Node::start();
    let rate = json!({"window_ms": 3_600_000, "attempts": 1_000_000, "per_pin": 20});
    node.promotion("A").quantity(1).with("rate", rate).create();
    node.grab("winner", "ann").of("A", 1).granted();
    let mut bots = 0..;
    wait_until(WITHIN, "at most 5 % are decided", || {
        let pin = format!("bot-{}", bots.next().expect("it is endless"));
        let case = |at| {
            let grab = node.grab(&format!("{pin}-{at}"), &pin).of("A", 1).body();
            (json!({"grab": grab}), if at < 20 { "sold_out" } else { "rate_limited" })
        };
        let before = decisions(&node);
        assert_results(&node, &(0..60).map(case).collect::<Vec<_>>());
        let decided = decisions(&node) - before;
        (decided <= 3).then_some(()).ok_or(format!("{decided} of 60"))
    });
}
