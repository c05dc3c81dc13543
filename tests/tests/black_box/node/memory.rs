//! A node reaches its memory budget.
//!
//! Invariant: new grabs are refused on every path, everything else continues, and the node stays
//! within its budget.

use std::fs;
use std::time::Duration;

use qiang_tests::{Cluster, Node, RedisClient, free_port, millis_since_epoch, wait_until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(20);

/// A budget that an empty node nearly needs.
const BUDGET_BYTES: u64 = 80 << 20;

const BATCH_GRABS: usize = 500;

/// Far more batches than fit into the budget.
const BATCHES_MAX: usize = 2_000;

/// A field of the process's status in `/proc`, in bytes.
fn status_bytes(node: &Node, name: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", node.pid())).expect("Linux");
    let value = status.lines().find_map(|line| line.strip_prefix(name));
    let kib = value.expect(name).trim().trim_end_matches(" kB");
    kib.parse::<u64>().expect("a number") << 10
}

/// Waits until the node reports these values of `memory_full` for all nodes. Returns the warnings
/// of `qiang status`.
#[track_caller]
fn wait_for_status(node: &Node, expected: &[bool]) -> String {
    wait_until(WITHIN, "the status shows the full nodes", || {
        let shown = node.get("/v1/cluster").expect(200);
        let nodes = shown["nodes"].as_array().expect("nodes").iter();
        let found: Value = nodes.map(|node| node["memory_full"].clone()).collect();
        (found == json!(expected)).then_some(()).ok_or(found.to_string())
    });
    node.cli(&["status"]).stderr
}

/// Restarts a node with this budget.
fn restart_with_budget(node: &mut Node, bytes: u64) {
    let file = node.scratch("node.toml");
    fs::write(&file, format!("[memory]\nbudget_bytes = {bytes}\n")).expect("a scratch file");
    node.kill();
    node.set_flags(&["--config", file.to_str().expect("UTF-8")]);
    node.restart();
}

/// Grabs from these promotions in turn, with the longest ids, until the memory is full.
fn fill(node: &Node, promotions: &[&str]) {
    let is_refused = |batch: usize| {
        let grab = |number: usize| {
            let id = format!("{:0128}", batch * BATCH_GRABS + number);
            let promotion = promotions[number % promotions.len()];
            node.grab(&id, &id).of(promotion, 1).body()
        };
        let grabs: Vec<Value> = (0..BATCH_GRABS).map(grab).collect();
        let response = node.grab_batch(&grabs);
        response.expect(200)["results"][BATCH_GRABS - 1]["code"] == "memory_full"
    };
    assert!((0..BATCHES_MAX).any(is_refused), "{}", node.log());
}

/// Takes a backup. Returns the most memory that the node has used so far, without mapped files.
#[track_caller]
fn peak_after_a_backup(node: &Node) -> u64 {
    let backup = node.scratch("backup");
    let save = ["backup", backup.to_str().expect("UTF-8")];
    node.cli(&save).ok();
    status_bytes(node, "VmHWM:") - status_bytes(node, "RssFile:")
}

#[test]
fn a_full_node_refuses_new_grabs_and_serves_everything_else() {
    let redis = format!("127.0.0.1:{}", free_port());
    let node = Node::builder()
        .env("QIANG_MEMORY__BUDGET_BYTES", &BUDGET_BYTES.to_string())
        .env("QIANG_REDIS__LISTEN", &redis)
        .env("QIANG_RUNTIME__THREADS", "2")
        .start();
    node.promotion("A").quantity(1_000_000).create();
    node.promotion("B").quantity(1).create();
    node.grab("paid", "alice").of("A", 1).granted();
    node.grab("returned", "bob").of("B", 1).granted();
    assert!(node.metric("qiang_memory_full") < 0.5);
    fill(&node, &["A"]);

    let new = node.grab("new", "carol").of("A", 1);
    new.refused(429, "memory_full");
    assert_eq!(new.response().header("retry-after"), Some("10"));
    let reply = RedisClient::connect(&redis).call("GRAB new carol 203.0.113.9 app A 1");
    assert!(reply.contains("MEMORY_FULL"), "{reply}");
    let requests = json!([{"grab": new.body()}, {"confirm": {"order_id": "new"}},
        {"confirm": {"order_id": "paid"}}]);
    let batch = node.post("/v1/batch", &json!({"requests": requests}));
    let results = &batch.expect(200)["results"];
    let statuses = [0, 1, 2].map(|position| &results[position]["status"]);
    assert_eq!(statuses, [429, 429, 200], "{results}");

    node.grab("paid", "alice").of("A", 1).replayed();
    let late = node.grab("late", "dave").of("B", 1);
    late.refused(409, "sold_out");
    node.order("returned").cancel("user").expect(200);
    assert_eq!(node.promotion_by_id("B").remaining(), 1);
    assert_eq!(node.get("/readyz").status, 200);
    assert!(node.metric("qiang_memory_full") > 0.5);
    assert!(node.log().contains("memory is full"), "{}", node.log());

    let peak = peak_after_a_backup(&node);
    assert!(peak < BUDGET_BYTES, "{peak} bytes");
}

/// The caches are small, so that the room reserved for them cannot hide a copy of all shards.
#[test]
fn a_full_node_with_many_promotions_copies_its_shards_within_its_needed_memory() {
    let budget_bytes: u64 = 256 << 20;
    let node = Node::builder()
        .env("QIANG_MEMORY__BUDGET_BYTES", &budget_bytes.to_string())
        .env("QIANG_STORAGE__BLOCK_CACHE_BYTES", "1048576")
        .env("QIANG_STORAGE__MEMTABLE_BYTES", "4194304")
        .env("QIANG_STORAGE__WAL_WARM_BYTES", "0")
        .env("QIANG_RUNTIME__THREADS", "2")
        .start();
    let ids: Vec<String> = (0..100).map(|number| format!("P{number}")).collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    for id in &ids {
        node.promotion(id).quantity(1_000_000).create();
    }
    fill(&node, &ids);
    assert_eq!(node.get("/v1/changes/snapshot?orders=false").status, 200);
    let peak = peak_after_a_backup(&node);
    // A node is full when it needs 90 % of its budget.
    assert!(peak < budget_bytes / 100 * 90, "{peak} bytes");
}

#[test]
fn a_full_follower_stops_the_sale_until_it_has_more_memory() {
    let mut cluster = Cluster::of_one(Node::builder());
    let small = Node::builder().node_id(2, "b");
    cluster.add_with(small.env("QIANG_RUNTIME__THREADS", "2"));
    cluster.settle();
    restart_with_budget(cluster.node_mut(2), BUDGET_BYTES);
    cluster.settle();
    assert_eq!(cluster.leader_of(0), 1);
    cluster.any().promotion("A").quantity(1_000_000).create();
    fill(cluster.node(1), &["A"]);
    assert!(cluster.node(1).metric("qiang_memory_full") < 0.5);
    let forwarded = cluster.node(2).grab("new", "alice").of("A", 1);
    forwarded.refused(429, "memory_full");
    for node in cluster.running() {
        let warnings = wait_for_status(node, &[false, true]);
        assert!(warnings.contains("node 2: its memory is full"), "{warnings}");
        assert!(!warnings.contains("node 1: its memory"), "{warnings}");
    }

    restart_with_budget(cluster.node_mut(2), 0);
    wait_until(WITHIN, "the sale resumes", || {
        let response = cluster.node(2).grab("new", "alice").of("A", 1).response();
        let is_granted = response.status == 200;
        is_granted.then_some(()).ok_or_else(|| response.to_string())
    });
    let warnings = wait_for_status(cluster.node(1), &[false, false]);
    assert!(!warnings.contains("memory"), "{warnings}");
}

#[test]
fn the_process_metrics_agree_with_the_system() {
    let node = Node::start();
    let ratio = |name, field| node.metric(name) / status_bytes(&node, field) as f64;
    let resident = ratio("process_resident_memory_bytes", "VmRSS:");
    assert!((0.5..2.0).contains(&resident), "{resident}");
    let size = ratio("process_virtual_memory_bytes", "VmSize:");
    assert!((0.5..2.0).contains(&size), "{size}");
    assert!(node.metric("process_cpu_seconds_total") > 0.0);
    // Both times come from the kernel, whose clock libfaketime does not shift.
    let created = fs::metadata(node.data_dir()).and_then(|folder| folder.modified());
    let created_ms = millis_since_epoch(created.expect("the data directory"));
    let age = created_ms as f64 / 1e3 - node.metric("process_start_time_seconds");
    assert!(age.abs() < 3_600.0, "started {age} s ago");
    let open = node.metric("process_open_fds");
    assert!((3.0..node.metric("process_max_fds")).contains(&open));
    let needed = node.metric("qiang_memory_needed_bytes");
    assert!((1.0..node.metric("qiang_memory_budget_bytes")).contains(&needed));
}

#[test]
fn a_node_has_a_thread_that_returns_free_memory() {
    let node = Node::start();
    let threads = fs::read_dir(format!("/proc/{}/task", node.pid())).expect("the threads");
    let name = |thread: fs::DirEntry| fs::read_to_string(thread.path().join("comm")).ok();
    let names: Vec<String> = threads.flatten().filter_map(name).collect();
    assert!(names.contains(&"free-memory\n".to_owned()), "{names:?}");
}
