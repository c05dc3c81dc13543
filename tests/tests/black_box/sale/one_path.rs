//! A sale request has the same result, metrics and access log, however it arrives.

use crate::redis::serving;
use qiang_tests::{Node, RawConnection, RedisClient, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Single,
    SingleInHyper,
    Batch,
    BatchInHyper,
    Redis,
    Transaction,
}

const WAYS: [Way; 6] =
    [Way::Single, Way::SingleInHyper, Way::Batch, Way::BatchInHyper, Way::Redis, Way::Transaction];

/// The operation, the order, the units of a grab, and the expected result.
type Step = (&'static str, u32, u64, &'static str);

/// A sale of two units.
const STEPS: [Step; 11] = [
    ("grab", 1, 1, "granted"),
    ("grab", 1, 1, "replayed"),
    ("grab", 1, 2, "order_mismatch"),
    ("grab", 2, 0, "invalid_request"),
    ("grab", 2, 1, "granted"),
    ("grab", 3, 1, "sold_out"),
    ("confirm", 1, 0, "ok"),
    ("confirm", 4, 0, "order_not_found"),
    ("cancel", 1, 0, "order_confirmed"),
    ("cancel", 2, 0, "ok"),
    ("cancel", 5, 0, "order_not_found"),
];

impl Way {
    /// Each way has its own promotion and orders.
    fn id(self, number: u32) -> String {
        format!("{self:?}-{number}")
    }

    /// Sends the steps, as one list if this way has lists. Returns their results.
    fn send(self, node: &Node, redis: &str, steps: &[Step]) -> Vec<String> {
        let results = match self {
            Way::Redis | Way::Transaction => self.send_redis(redis, steps),
            _ => self.send_http(node, steps),
        };
        let label = |result: &Value| {
            let replayed = (result["replayed"] == true).then_some("replayed");
            let label = result["code"].as_str().or(replayed);
            label.or(result["outcome"].as_str()).unwrap_or("ok").into()
        };
        results.iter().map(label).collect()
    }

    fn send_http(self, node: &Node, steps: &[Step]) -> Vec<Value> {
        let post = |path: &str, body: Value| {
            let in_hyper = matches!(self, Way::SingleInHyper | Way::BatchInHyper);
            let mode = if in_hyper { "close" } else { "keep-alive" };
            let length = body.to_string().len();
            let head = format!("host: node\r\nconnection: {mode}\r\ncontent-length: {length}");
            let mut connection = RawConnection::connect(node.address());
            connection.send(format!("POST {path} HTTP/1.1\r\n{head}\r\n\r\n{body}"));
            connection.read(WITHIN).response().json()
        };
        let body = |&(operation, order, units, _): &Step| match operation {
            "grab" => node.grab(&self.id(order), "ann").of(&self.id(0), units).body(),
            "cancel" => json!({"reason": "user"}),
            _ => json!({}),
        };
        let single = |step: &Step| match step.0 {
            "grab" => post("/v1/grabs", body(step)),
            verb => post(&format!("/v1/orders/{}/{verb}", self.id(step.1)), body(step)),
        };
        let element = |step: &Step| {
            let mut fields = body(step);
            fields["order_id"] = self.id(step.1).into();
            json!({step.0: fields})
        };
        let steps = steps.iter();
        let batch = match self {
            Way::Single | Way::SingleInHyper => return steps.map(single).collect(),
            _ => post("/v1/batch", json!({"requests": steps.map(element).collect::<Value>()})),
        };
        batch["results"].as_array().expect("results").clone()
    }

    fn send_redis(self, address: &str, steps: &[Step]) -> Vec<Value> {
        let mut client = RedisClient::connect(address);
        if self == Way::Transaction {
            client.call("MULTI");
        }
        let call = |&(operation, order, units, _): &Step| {
            let (order, promotion) = (self.id(order), self.id(0));
            client.call(&match operation {
                "grab" => format!("GRAB {order} ann 203.0.113.9 app {promotion} {units}"),
                "cancel" => format!("GRAB.CANCEL {order} user"),
                _ => format!("GRAB.CONFIRM {order}"),
            })
        };
        let mut replies: Vec<String> = steps.iter().map(call).collect();
        if self == Way::Transaction {
            client.send("*1\r\n$4\r\nEXEC\r\n");
            client.expect(&format!("*{}\r\n", steps.len()));
            replies.fill_with(|| client.read());
        }
        let parse = |reply: &String| match reply.strip_prefix('-') {
            Some(error) => json!({"code": error.to_lowercase().split(' ').next()}),
            None => serde_json::from_str(reply).expect("JSON"),
        };
        replies.iter().map(parse).collect()
    }
}

/// The series of these counters that are not zero.
fn counters(node: &Node, names: &[&str]) -> BTreeMap<String, u64> {
    let page = node.get("/metrics").text;
    let samples = page.lines().filter_map(|line| line.strip_prefix("qiang_")?.split_once(' '));
    samples
        .filter(|(series, count)| names.iter().any(|it| series.starts_with(it)) && *count != "0")
        .map(|(series, count)| (series.to_owned(), count.parse().expect("a count")))
        .collect()
}

fn decisions(node: &Node) -> u64 {
    counters(node, &["shard_decisions_total"]).values().sum()
}

#[test]
fn all_six_ways_give_the_same_results_metrics_and_access_log() {
    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    let builder = Node::builder()
        .env("QIANG_LOG__ACCESS", &log.path().display().to_string())
        .env("QIANG_LOG__ACCESS_SAMPLE", "0")
        .env("QIANG_LOG__ACCESS_SLOW_MS", "60000");
    let (node, redis) = serving(builder);
    let (mut counts, mut failures) = (BTreeMap::new(), Vec::new());
    for way in WAYS {
        node.promotion(&way.id(0)).quantity(2).create();
        let expected: Vec<_> = STEPS.iter().map(|step| step.3).collect();
        assert_eq!(way.send(&node, &redis, &STEPS), expected, "{way:?}");
        for (operation, order, _, result) in STEPS {
            let (route, counter) = match operation {
                "grab" => ("grabs".into(), format!("grabs_total{{result={result:?}}}")),
                _ => (
                    format!("order_{operation}"),
                    format!("order_updates_total{{operation={operation:?},result={result:?}}}"),
                ),
            };
            let latency = format!("sale_duration_seconds_count{{operation={operation:?}}}");
            for series in [counter, latency] {
                *counts.entry(series).or_default() += 1;
            }
            match result {
                "invalid_request" => failures.push(json!([route, result, null])),
                "order_mismatch" | "order_not_found" => {
                    failures.push(json!([route, result, way.id(order)]));
                }
                _ => {}
            }
        }
        let names = ["grabs_total", "order_updates_total", "sale_duration_seconds_count"];
        assert_eq!(counters(&node, &names), counts, "{way:?}");
    }
    wait_until(WITHIN, "exactly the failures are logged", || {
        let text = std::fs::read_to_string(&log).expect("the access log");
        let lines = text.lines().flat_map(serde_json::from_str::<Value>);
        let lines = lines.filter(|line| line["method"] != "GET");
        let logged = lines.map(|line| json!([line["route"], line["code"], line["order_id"]]));
        logged.eq(failures.clone()).then_some(()).ok_or(text)
    });
}

#[test]
fn sold_out_grabs_do_not_reach_the_actors_in_any_way() {
    let (node, redis) = serving(Node::builder());
    let late: Vec<Step> = (2..10).map(|order| ("grab", order, 1, "sold_out")).collect();
    for way in WAYS {
        node.promotion(&way.id(0)).quantity(1).create();
        node.grab(&way.id(1), "bob").of(&way.id(0), 1).granted();
        // A busy machine can let the lease lapse for a moment.
        wait_until(WITHIN, "all grabs are refused early", || {
            let before = decisions(&node);
            assert_eq!(way.send(&node, &redis, &late), ["sold_out"; 8]);
            (decisions(&node) == before).then_some(()).ok_or(format!("{way:?}"))
        });
    }
}

#[test]
fn a_transaction_is_refused_early_only_as_a_whole_and_counts_each_attempt_once() {
    let ((node, redis), way) = (serving(Node::builder()), Way::Transaction);
    let promotion = node.promotion(&way.id(0)).quantity(1);
    promotion.rate(3_600_000, 6).create();
    let check = |steps: &[Step]| {
        let before = decisions(&node);
        let expected: Vec<_> = steps.iter().map(|step| step.3).collect();
        assert_eq!(way.send(&node, &redis, steps), expected);
        decisions(&node) - before
    };
    let late = |order| ("grab", order, 1, "sold_out");
    check(&[("grab", 1, 1, "granted")]);
    assert_eq!(check(&[late(2), late(3), ("grab", 1, 1, "replayed")]), 3);
    check(&[late(4), late(5)]);
    check(&[late(6), ("grab", 7, 1, "rate_limited")]);
}
