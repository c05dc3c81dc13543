//! Tests of the Kafka sink against librdkafka's in-process mock brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use qiang_tests::{Load, Node, Random, binary, id_on_shard, run, wait_until};
use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;

const TOPIC: &str = "flows";

/// The time allowed for all flows to arrive, on a loaded machine.
const WITHIN: Duration = Duration::from_secs(90);

/// Fewer partitions than shards.
const PARTITIONS: i32 = 6;

fn brokers() -> MockCluster<'static, DefaultProducerContext> {
    let brokers = MockCluster::new(3).expect("brokers");
    brokers.create_topic(TOPIC, PARTITIONS, 3).expect("a topic");
    brokers
}

fn sink(node: &Node, feed: &str, brokers: &str, state: &Path) -> Command {
    let program = Path::new(env!("CARGO_BIN_EXE_qiang-sink-kafka"));
    let folder = program.parent().expect("a program is in a folder");
    let mut command = Command::new(binary());
    command.args(["sink", "kafka", TOPIC, "--feed", feed, "--brokers", brokers]);
    command.arg("--state").arg(state);
    command.env("QIANG_SERVER", node.http_address());
    command.env("PATH", folder).stdin(Stdio::null());
    command
}

/// A sink process that is killed on drop.
struct Sink(Child);

impl Drop for Sink {
    fn drop(&mut self) {
        self.0.kill().expect("a process of ours");
        self.0.wait().expect("a killed process ends");
    }
}

/// A flow's shard and cursor.
type FlowPosition = (u64, u64);

/// The topic's messages as (partition, flow) pairs, in order within each partition.
struct Topic {
    consumer: BaseConsumer,
    messages: Vec<(i32, FlowPosition)>,
}

impl Topic {
    fn of(brokers: &str) -> Self {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", brokers);
        config.set("group.id", "a test").set("auto.offset.reset", "earliest");
        let consumer: BaseConsumer = config.create().expect("a consumer");
        consumer.subscribe(&[TOPIC]).expect("a subscription");
        Topic { consumer, messages: Vec::new() }
    }

    /// Reads until the topic has all of the node's flows. Returns their number.
    fn read_all_of(&mut self, node: &Node) -> usize {
        let (began, all) = (Instant::now(), positions(node));
        let mut missing = all.clone();
        for (_, position) in &self.messages {
            missing.remove(position);
        }
        while !missing.is_empty() {
            assert!(began.elapsed() < WITHIN, "these are missing: {missing:?}");
            if let Some(Ok(message)) = self.consumer.poll(Duration::from_millis(100)) {
                let flow = message.payload().expect("a flow");
                let flow: serde_json::Value = serde_json::from_slice(flow).expect("JSON");
                let cursor = flow["cursor"].as_str().and_then(|text| text.parse().ok());
                let shard = flow["shard"].as_u64().expect("a shard");
                let position = (shard, cursor.expect("a cursor"));
                missing.remove(&position);
                self.messages.push((message.partition(), position));
            }
        }
        all.len()
    }
}

/// All flows that the node has.
fn positions(node: &Node) -> BTreeSet<FlowPosition> {
    let shards = (0..).zip(node.all_flows());
    let positions =
        shards.flat_map(|(shard, flows)| flows.into_iter().map(move |flow| (shard, flow.cursor)));
    positions.collect()
}

#[test]
fn every_flow_arrives_in_order_despite_crashes() {
    let brokers = brokers();
    let addresses = brokers.bootstrap_servers();
    let mut node = Node::start();
    let promotions: Vec<String> = [1, 6, 7, 11].map(|shard| id_on_shard("P", shard)).into();
    for id in &promotions {
        node.promotion(id).quantity(1_000_000).create();
    }
    let state = node.scratch("kafka.json");
    let random = Random::from_environment();
    let start =
        |node: &Node| Sink(sink(node, "flows", &addresses, &state).spawn().expect("a sink"));
    let mut running = start(&node);
    for round in 0..4 {
        let load = Load::start(&node, &format!("r{round}"), &promotions, 4, &random);
        wait_until(WITHIN, "orders come", || {
            let count = load.acknowledged();
            (count > 300).then_some(()).ok_or(count.to_string())
        });
        if round == 2 {
            node.kill();
            node.restart();
        } else {
            drop(running);
            running = start(&node);
        }
        load.stop();
    }
    let mut topic = Topic::of(&addresses);
    topic.read_all_of(&node);

    // Each shard's flows are in one partition, in order. A flow that was in flight when the sink
    // was killed may be duplicated.
    let mut last: BTreeMap<u64, (i32, u64)> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for (partition, (shard, cursor)) in &topic.messages {
        if seen.insert((shard, cursor)) {
            let before = last.insert(*shard, (*partition, *cursor));
            let (in_partition, before) = before.unwrap_or((*partition, 0));
            assert_eq!(in_partition, *partition, "shard {shard}");
            assert!(before < *cursor, "shard {shard}: {before} before {cursor}");
        }
    }
}

#[test]
fn flows_delivered_after_the_checkpoint_are_found_in_the_topic() {
    assert_resumes_from_an_old_checkpoint("none");
}

#[test]
fn the_sink_resumes_on_a_topic_with_each_codec() {
    for codec in ["zstd", "gzip", "snappy", "lz4"] {
        assert_resumes_from_an_old_checkpoint(codec);
    }
}

/// The mock brokers store batches as they arrive, so the sink itself compresses them with `codec`.
fn assert_resumes_from_an_old_checkpoint(codec: &str) {
    let brokers = brokers();
    let addresses = brokers.bootstrap_servers();
    let node = Node::start();
    let promotion = id_on_shard("P", 3);
    node.promotion(&promotion).quantity(10).create();
    let (state, settings) = (node.scratch("kafka.json"), node.scratch("kafka.conf"));
    std::fs::write(&settings, format!("compression.codec={codec}")).expect("a scratch file");
    let start = || {
        let mut command = sink(&node, "flows", &addresses, &state);
        command.arg("--settings").arg(&settings);
        Sink(command.spawn().expect("a sink"))
    };
    // librdkafka sends a batch uncompressed unless it shrinks, so repeat a long text in each flow.
    let pin = "alice".repeat(25);
    let mut topic = Topic::of(&addresses);
    let running = start();
    topic.read_all_of(&node);
    drop(running);
    let older = std::fs::read(&state).expect("a state");
    for order in ["a", "b", "c"] {
        node.grab(order, &pin).of(&promotion, 1).granted();
        let _running = start();
        topic.read_all_of(&node);
    }
    std::fs::write(&state, older).expect("the file is ours");
    node.grab("d", &pin).of(&promotion, 1).granted();
    let _running = start();
    let flows = topic.read_all_of(&node);
    assert_eq!(topic.messages.len(), flows, "each flow once with {codec}");
}

#[test]
fn each_change_arrives_once_under_its_order_id_despite_an_old_checkpoint() {
    let brokers = brokers();
    let addresses = brokers.bootstrap_servers();
    let node = Node::start();
    let promotions = [1, 6].map(|shard| id_on_shard("P", shard));
    for id in &promotions {
        node.promotion(id).quantity(100).create();
    }
    let state = node.scratch("kafka.json");
    let consumer = Topic::of(&addresses).consumer;
    let mut received: Vec<serde_json::Value> = Vec::new();
    let mut partitions: BTreeMap<String, i32> = BTreeMap::new();
    let mut older = None;
    for round in 0..3 {
        for number in 0..8 {
            let order = format!("o-{round}-{number}");
            let cart = node.grab(&order, "alice").of(&promotions[0], 1);
            cart.of(&promotions[1], 1).granted();
            node.order(&order).confirm().expect(200);
        }
        let mut command = sink(&node, "changes", &addresses, &state);
        let running = Sink(command.spawn().expect("a sink"));
        let (began, all) = (Instant::now(), node.changes(""));
        while !all.iter().all(|change| received.contains(change)) {
            assert!(began.elapsed() < WITHIN, "only these arrived: {received:?}");
            if let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) {
                let change = serde_json::from_slice(message.payload().expect("a change"));
                let change: serde_json::Value = change.expect("JSON");
                let key = change.get("order_id").or(change.get("promotion_id"));
                let key = key.and_then(|key| key.as_str()).expect("an id");
                assert_eq!(message.key(), Some(key.as_bytes()));
                let first = partitions.insert(key.to_owned(), message.partition());
                assert!(first.is_none_or(|first| first == message.partition()));
                assert_eq!(first.is_some(), change["type"] == "order.confirmed");
                received.push(change);
            }
        }
        assert_eq!(received.len(), all.len(), "each change once");
        drop(running);
        let older = older.get_or_insert_with(|| std::fs::read(&state).expect("a state"));
        std::fs::write(&state, older).expect("the file is ours");
    }
    let used: BTreeSet<&i32> = partitions.values().collect();
    assert!(used.len() > 1, "{partitions:?}");
}

#[test]
fn a_missing_topic_is_named_in_the_error() {
    let brokers = MockCluster::<DefaultProducerContext>::new(1).expect("brokers");
    let node = Node::start();
    let state = node.scratch("kafka.json");
    let mut sink = sink(&node, "flows", &brokers.bootstrap_servers(), &state);
    run(&mut sink).fails_naming(5, &[TOPIC]);
}

/// Runs a sink until the topic has granted `last`. Returns the orders of the grants that arrived.
fn grants_until(last: &str, consumer: &BaseConsumer, mut sink: Command) -> Vec<String> {
    let _running = Sink(sink.spawn().expect("a sink"));
    let began = Instant::now();

    let mut orders = Vec::new();
    while !orders.iter().any(|order| order == last) {
        assert!(began.elapsed() < WITHIN, "only these arrived: {orders:?}");
        if let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) {
            let change = serde_json::from_slice(message.payload().expect("a change"));
            let change: serde_json::Value = change.expect("JSON");
            orders.extend(change["order_id"].as_str().map(str::to_owned));
        }
    }
    orders
}

/// The topic has lost changes with higher cursors than the new ones, which must not hide those.
#[test]
fn after_a_restore_each_new_change_arrives_once_despite_an_old_checkpoint() {
    // With one partition, the last grant arrives last.
    let brokers = MockCluster::new(1).expect("a broker");
    brokers.create_topic(TOPIC, 1, 1).expect("a topic");
    let addresses = brokers.bootstrap_servers();
    let consumer = Topic::of(&addresses).consumer;

    let mut old = Node::start();
    let (state, backup) = (old.scratch("kafka.json"), old.scratch("backup"));
    let sell_and_deliver = |node: &Node, order: &str| {
        node.grab(order, order).of("A", 1).granted();
        grants_until(order, &consumer, sink(node, "changes", &addresses, &state))
    };

    old.promotion("A").quantity(100).create();
    assert_eq!(sell_and_deliver(&old, "kept"), ["kept"]);
    let checkpoint = std::fs::read(&state).expect("a state");
    old.cli(&["backup", backup.to_str().expect("a UTF-8 path")]).ok();

    for number in 0..30 {
        old.grab(&format!("lost-{number}"), "alice").of("A", 1).granted();
    }
    assert_eq!(sell_and_deliver(&old, "lost").len(), 31);
    old.kill();

    let mut new = Node::builder().prepare();
    let mut restore = Command::new(binary());
    restore.args(["restore", "--replace"]).arg(&backup).arg("--data-dir").arg(new.data_dir());
    run(&mut restore).ok();
    new.restart_and_take_over();

    // An order that is placed again has the lane of its lost change.
    for order in ["lost-29", "lost"] {
        std::fs::write(&state, &checkpoint).expect("the file is ours");
        assert_eq!(sell_and_deliver(&new, order), [order]);
    }
}
