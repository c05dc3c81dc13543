//! Tests of online verification against a mock node, whose counters can be wrong, ahead or behind.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use qiang_api::reply::cluster_view::{ClusterView, GroupView};
use serde_json::{Value, json};

use super::*;

/// The shard of promotion `A`.
fn shard() -> u16 {
    shard_of(&PromotionId::new("A").unwrap()).0
}

fn view(granted: u64) -> Value {
    json!(PromotionJson {
        promotion_id: "A".into(),
        original: 10,
        remaining: 10 - granted,
        granted,
        ..PromotionJson::default()
    })
}

fn flow(cursor: u64, body: &Value) -> String {
    let mut flow = body.clone();
    flow["cursor"] = json!(format!("{cursor:020}"));
    flow["at"] = json!("2026-06-18T00:00:00.000Z");
    flow.to_string()
}

fn created() -> Value {
    json!({"type": "promotion_created", "promotion_id": "A", "quantity": 10})
}

fn granted(order: &str) -> Value {
    json!({"type": "granted", "order_id": order, "items": [{"promotion_id": "A", "quantity": 1}]})
}

fn problem(status: u16, code: &str) -> (u16, String) {
    let body = json!({"type": format!("urn:problem-type:qiang:{code}"), "code": code});
    (status, body.to_string())
}

/// Serialises flows with the cursors 100, 200, and so on.
fn flows(bodies: &[Value]) -> Vec<String> {
    (1..).zip(bodies).map(|(cursor, body)| flow(cursor * 100, body)).collect()
}

/// Maps a request's path and query to the mock's status and body.
type Responses = dyn Fn(&str) -> (u16, String) + Send + Sync;

/// Starts a mock node that uses one connection per request and reports no committed index.
fn node(responses: Arc<Responses>) -> Client {
    node_committed_to(None, responses)
}

/// Starts a mock node whose shards report `index` as committed.
fn node_committed_to(index: Option<u64>, responses: Arc<Responses>) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut lines = BufReader::new(stream.try_clone().unwrap()).lines();
            let first = lines.next().unwrap().unwrap();
            while lines.next().unwrap().unwrap() != "" {}
            let path = first.split(' ').nth(1).unwrap();
            let (status, body) = match path {
                "/v1/cluster" => {
                    let shard = GroupView {
                        deciding: index.is_some(),
                        committed_index: index.unwrap_or_default(),
                        ..GroupView::default()
                    };
                    let cluster = ClusterView { shards: vec![shard; 16], ..ClusterView::default() };
                    (200, json!(cluster).to_string())
                }
                // A reader sends this request only for the history id.
                "/v1/flows?shard=0&limit=1" => (200, String::new()),
                path => responses(path),
            };
            let length = body.len();
            write!(
                stream,
                "HTTP/1.1 {status} x\r\nqiang-history: h\r\ncontent-length: {length}\r\n\
                 connection: close\r\n\r\n{body}"
            )
            .unwrap();
        }
    });
    Client::to(address)
}

/// The value of a parameter of a path's query.
fn parameter<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    let (_, query) = path.split_once('?')?;
    query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// The page of flows that `path` requests.
fn page(path: &str, flows: &[String]) -> String {
    let after: u64 = parameter(path, "after").map_or(0, |after| after.parse().unwrap());
    let cursor = |line: &String| {
        let flow: Value = serde_json::from_str(line).unwrap();
        flow["cursor"].as_str().unwrap().parse::<u64>().unwrap()
    };
    let left = flows.iter().filter(|line| cursor(line) > after);
    left.flat_map(|line| [line, "\n"]).collect()
}

fn list(promotions: &[Value]) -> String {
    json!({"promotions": promotions}).to_string()
}

fn verify(client: &Client, settle_within: Duration) -> Result<ShardReport, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(verify_shard(client, shard(), settle_within))
}

const SETTLED: Duration = Duration::from_secs(20);

#[test]
fn counters_that_equal_their_flows_are_no_drift() {
    let lines = flows(&[created(), granted("o-1")]);
    let client = node(Arc::new(move |path: &str| match path {
        flows if flows.starts_with("/v1/flows") => (200, page(flows, &lines)),
        _ => (200, list(&[view(1)])),
    }));
    let report = verify(&client, SETTLED).unwrap();
    assert_eq!((report.flows, report.compared, report.drift), (2, 1, Vec::new()));
}

#[test]
fn the_check_starts_again_if_retention_deletes_flows_meanwhile() {
    let lines = flows(&[created(), granted("o-1"), granted("o-2")]);
    let reads = AtomicUsize::new(0);
    let client = node(Arc::new(move |path: &str| match path {
        // Only the first request finds the first two flows.
        flows if flows.starts_with("/v1/flows") => {
            let after = parameter(flows, "after").map_or(0, |after| after.parse().unwrap());
            match (reads.fetch_add(1, Ordering::Relaxed), after) {
                (0, _) => (200, page(flows, &lines)),
                (_, 1..200_u64) => problem(410, "flows_forgotten"),
                _ => (200, page(flows, &lines[2..])),
            }
        }
        _ => (200, list(&[view(2)])),
    }));
    let report = verify(&client, SETTLED).unwrap();
    assert_eq!((report.drift, report.too_old), (vec![], vec!["A".into()]));
}

#[test]
fn the_promotion_list_is_read_until_there_is_no_next_page() {
    let lines = flows(&[created(), granted("o-1")]);
    let client = node(Arc::new(move |path: &str| match path {
        flows if flows.starts_with("/v1/flows") => (200, page(flows, &lines)),
        one if one.starts_with("/v1/promotions/A") => problem(404, "promotion_not_found"),
        first if parameter(first, "after").is_none() => {
            (200, json!({"promotions": [], "next": "0"}).to_string())
        }
        _ => (200, list(&[view(1)])),
    }));
    let report = verify(&client, SETTLED).unwrap();
    assert_eq!((report.compared, report.drift), (1, Vec::new()));
}

#[test]
fn a_counter_that_no_flow_explains_is_drift() {
    let lines = flows(&[created(), granted("o-1")]);
    let client = node(Arc::new(move |path: &str| match path {
        flows if flows.starts_with("/v1/flows") => (200, page(flows, &lines)),
        one if one.starts_with("/v1/promotions/A") => (200, view(2).to_string()),
        _ => (200, list(&[view(2)])),
    }));
    let report = verify(&client, Duration::from_millis(300)).unwrap();
    let found: Vec<_> = report
        .drift
        .iter()
        .map(|drift| (drift.counter.as_str(), drift.counted, drift.flows))
        .collect();
    assert_eq!(found, [("remaining", Some(8), Some(9)), ("granted", Some(2), Some(1))]);
}

#[test]
fn a_promotion_that_is_only_in_the_flows_is_drift() {
    let lines = flows(&[created()]);
    let client = node(Arc::new(move |path: &str| match path {
        flows if flows.starts_with("/v1/flows") => (200, page(flows, &lines)),
        one if one.starts_with("/v1/promotions/A") => problem(404, "promotion_not_found"),
        _ => (200, list(&[])),
    }));
    let report = verify(&client, Duration::from_millis(300)).unwrap();
    assert!(
        report.drift.iter().any(|drift| drift.counted.is_none() && drift.flows == Some(10)),
        "{report:?}"
    );
}

#[test]
fn verification_ends_during_a_running_sale() {
    let next = |path: &str| {
        let after: u64 = parameter(path, "after").map_or(0, |after| after.parse().unwrap());
        let index = after / 100 + 1;
        let mut body = match index {
            1 => created(),
            _ => granted(&format!("o-{index}")),
        };
        body["index"] = json!(index);
        (200, flow(index * 100, &body))
    };
    let client = node_committed_to(
        Some(4),
        Arc::new(move |path: &str| match path {
            flows if flows.starts_with("/v1/flows") => next(flows),
            _ => (200, list(&[view(8)])),
        }),
    );
    let report = verify(&client, SETTLED).unwrap();
    assert_eq!(
        (report.flows, report.compared, report.drift),
        (9, 1, Vec::new()),
        "as far as the counters go"
    );
}

#[test]
fn counters_ahead_of_the_flows_match_later_flows() {
    let lines = flows(&[created(), granted("o-1"), granted("o-2"), granted("o-3")]);
    let listed = AtomicUsize::new(0);
    let client = node(Arc::new(move |path: &str| match path {
        flows if flows.starts_with("/v1/flows") => {
            // The mock returns two flows until the counters have been read, and all four
            // afterwards. The counters include only the first three.
            let known = if listed.load(Ordering::SeqCst) == 0 { 2 } else { 4 };
            (200, page(flows, &lines[..known]))
        }
        _ => {
            listed.fetch_add(1, Ordering::SeqCst);
            (200, list(&[view(2)]))
        }
    }));
    let report = verify(&client, SETTLED).unwrap();
    assert_eq!((report.flows, report.drift), (4, Vec::new()));
}

#[test]
fn counters_behind_the_flows_are_fetched_again() {
    let lines = flows(&[created(), granted("o-1"), granted("o-2")]);
    let client = node(Arc::new(move |path: &str| match path {
        flows if flows.starts_with("/v1/flows") => (200, page(flows, &lines)),
        one if one.starts_with("/v1/promotions/A") => (200, view(2).to_string()),
        _ => (200, list(&[view(1)])),
    }));
    assert_eq!(verify(&client, SETTLED).unwrap().drift, []);
}

#[test]
fn promotions_with_purged_flows_are_reported_and_skipped() {
    let lines = flows(&[granted("o-0")]);
    let client = node(Arc::new(move |path: &str| match path {
        flows if flows.starts_with("/v1/flows") && parameter(flows, "after") == Some("1") => {
            problem(410, "flows_forgotten")
        }
        flows if flows.starts_with("/v1/flows") => (200, page(flows, &lines)),
        _ => (200, list(&[view(7)])),
    }));
    let report = verify(&client, SETTLED).unwrap();
    assert_eq!(
        (report.compared, report.drift, report.too_old),
        (0, Vec::new(), vec!["A".to_owned()])
    );
}

#[test]
fn flows_that_contradict_themselves_are_a_failed_check() {
    let lines = flows(&[granted("o-1"), created()]);
    let client = node(Arc::new(move |path: &str| match path {
        flows if flows.starts_with("/v1/flows") => (200, page(flows, &lines)),
        _ => (200, list(&[])),
    }));
    let failure = verify(&client, SETTLED).unwrap_err();
    assert_eq!(failure.exit_code(), 6, "{failure}");
    assert!(failure.to_string().contains("promotion A appears before its creation"), "{failure}");
}
