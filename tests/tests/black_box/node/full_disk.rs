//! The disk fills up while the node serves.
//!
//! Invariant: while the reserve lasts, only new grabs are refused. While writes fail, nothing is
//! granted. After space is freed and the node is restarted, no acknowledged order is missing.

use qiang_tests::{FakeClock, Node, SmallDisk, audit, skip, wait_until};
use serde_json::Value;
use std::fs;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(30);

const MIB: u64 = 1 << 20;

/// Sends a batch of grabs with long ids, which fill the disk sooner. Returns the grabs and their
/// results.
fn grab_many(node: &Node, round: usize) -> (Vec<Value>, Vec<Value>) {
    const BATCH_SIZE: usize = 2000;
    let grabs: Vec<Value> = (0..BATCH_SIZE)
        .map(|number| {
            node.grab(&format!("o-{round}-{number:0100}"), &format!("{number:0100}"))
                .of("A", 1)
                .body()
        })
        .collect();
    let response = node.grab_batch(&grabs).expect(200);
    let results = response["results"].as_array().expect("results").clone();
    (grabs, results)
}

/// A node with small files, so that the preallocated space runs out in seconds instead of minutes.
fn start_on(disk: &SmallDisk) -> Node {
    let node = Node::builder()
        .patient()
        .data_dir(&disk.path().join("data"))
        .env("QIANG_STORAGE__MEMTABLE_BYTES", "4194304")
        .env("QIANG_STORAGE__WAL_WARM_BYTES", "4194304")
        .start();
    wait_until(WITHIN, "the node has a reserve", || {
        let bytes = node.metric("qiang_storage_reserve_bytes");
        (bytes > 0.0).then_some(()).ok_or(bytes.to_string())
    });
    node
}

/// Sends batches of grabs until one is refused with `disk_full`. Returns the granted orders.
fn sell_until_full(node: &Node) -> Vec<String> {
    let mut granted = Vec::new();
    let mut round = 0;
    wait_until(Duration::from_mins(2), "grabs are refused", || {
        round += 1;
        let (grabs, results) = grab_many(node, round);
        for (grab, result) in grabs.iter().zip(&results) {
            if result["status"] == 200 {
                granted.push(grab["order_id"].as_str().expect("an id").to_owned());
            } else {
                assert_eq!(result["code"], "disk_full", "{result}");
            }
        }
        let is_full = results.iter().any(|result| result["status"] != 200);
        is_full.then_some(()).ok_or(format!("round {round}"))
    });
    granted
}

#[test]
fn a_sale_stops_while_a_lower_retention_can_still_free_the_disk() {
    let (Some(clock), Ok(disk)) = (FakeClock::ahead(-600), SmallDisk::mount(64)) else {
        return skip("this needs libfaketime and a small file system");
    };
    let builder = clock.apply_to(Node::builder().patient());
    let mut node = builder
        .data_dir(&disk.path().join("data"))
        .env("QIANG_STORAGE__MEMTABLE_BYTES", "1048576")
        .start();
    node.promotion("A").quantity(100_000_000).create();
    let granted = sell_until_full(&node);
    assert!(granted.len() > 20_000, "only {} fit", granted.len());
    node.order(&granted[0]).confirm().expect(200);

    clock.restart_ahead(&mut node, 0);
    node.cli(&["config", "set", "flow_retention_ms=60000", "--yes"]).ok();
    wait_until(Duration::from_mins(2), "the old flows are deleted", || {
        let response = node.get("/v1/changes?view=flows&after=1");
        (response.status == 410).then_some(()).ok_or(response.status.to_string())
    });
    assert_eq!(node.order(&granted[0]).state(), "confirmed");
    assert_eq!(node.get("/readyz").status, 200);
}

/// Sells until the log has a little more than the 256 MiB at which a snapshot can be due. Every
/// grab must be granted.
fn sell_for_long(node: &Node) {
    // An expiry of all orders would double the log.
    node.promotion("A").quantity(100_000_000).with("payment_timeout_ms", 86_400_000).create();
    node.grab("paid", "alice").of("A", 1).granted();

    let mut round = 0;
    while bytes_in(node, "qiang_storage_bytes_total") < 270 * MIB {
        round += 1;
        for result in grab_many(node, round).1 {
            assert_eq!(result["status"], 200, "{result}");
        }
    }
}

/// Whether the node has begun or finished a snapshot of its sales.
fn has_snapshot(node: &Node) -> bool {
    fs::read_dir(node.data_dir().join("snapshots/0")).is_ok_and(|mut files| files.next().is_some())
}

/// The size of the sales snapshot that the node is writing, or 0.
fn unfinished_snapshot_bytes(node: &Node) -> u64 {
    let Ok(files) = fs::read_dir(node.data_dir().join("snapshots/0")) else {
        return 0;
    };
    files
        .flatten()
        .filter(|file| file.path().extension().is_some_and(|extension| extension == "part"))
        .filter_map(|file| file.metadata().ok())
        .map(|file| file.len())
        .sum()
}

/// Sells until the reserve has just grown. A node whose disk then fills has room for more orders.
fn sell_until_the_reserve_has_a_margin(node: &Node) {
    const MARGIN_BYTES: u64 = 30 * MIB;

    // Earlier rounds have used the lower numbers.
    let mut round = 500_000;
    wait_until(Duration::from_mins(5), "the reserve has a margin", || {
        let needed_bytes = bytes_in(node, "qiang_storage_needed_bytes");
        let reserve_bytes = bytes_in(node, "qiang_storage_reserve_bytes");
        if reserve_bytes >= needed_bytes + MARGIN_BYTES {
            return Ok(());
        }

        round += 1;
        grab_many(node, round);
        Err(format!("it has {reserve_bytes} bytes, and the node needs {needed_bytes}"))
    });
}

/// Waits for a snapshot to begin, and sells until a grab is refused. Until then, the node must have
/// the space that it needs.
fn sell_until_the_need_is_reached(node: &Node) {
    /// For the grabs between two readings of the disk, and for the flushes in progress.
    const TOLERANCE_BYTES: u64 = 32 * MIB;

    wait_until(Duration::from_mins(2), "a snapshot has begun", || {
        has_snapshot(node).then_some(()).ok_or_else(|| node.log())
    });

    // Earlier rounds have used the lower numbers.
    let mut has_sold_during_snapshot = false;
    for round in 1_000_000.. {
        let (_, results) = grab_many(node, round);
        if let Some(refusal) = results.iter().find(|result| result["status"] != 200) {
            assert_eq!(refusal["code"], "disk_full", "{refusal}");
            assert!(has_sold_during_snapshot, "no round was granted during the snapshot");
            return;
        }

        // The snapshot may grow or finish between these readings.
        let written_before = unfinished_snapshot_bytes(node);
        has_sold_during_snapshot |= written_before > 0;
        let needed_bytes = bytes_in(node, "qiang_storage_needed_bytes");
        let free_bytes = bytes_in(node, "qiang_storage_free_bytes");
        let written_bytes = written_before.max(unfinished_snapshot_bytes(node));
        assert!(
            free_bytes + written_bytes + TOLERANCE_BYTES >= needed_bytes,
            "the node sells with {free_bytes} bytes free and {written_bytes} in a snapshot, \
             although it needs {needed_bytes}"
        );
    }
}

#[test]
#[ignore = "stores a million orders; run ./dev nightly features"]
fn a_long_sale_builds_no_snapshot_and_retention_still_frees_a_disk_that_fills_at_once() {
    let (Some(clock), Ok(disk)) = (FakeClock::ahead(-3_600), SmallDisk::mount_ext4(2_800)) else {
        return skip("this needs libfaketime and a small file system");
    };
    let node = clock.apply_to(Node::builder().patient());
    let mut node = node
        .data_dir(&disk.path().join("data"))
        .env("QIANG_STORAGE__MEMTABLE_BYTES", "4194304")
        .start();
    sell_for_long(&node);

    // The restart also shows that the replayed orders make no snapshot due.
    clock.restart_ahead(&mut node, 0);
    wait_until(WITHIN, "the reserve is complete", || {
        let bytes = node.metric("qiang_storage_reserve_bytes");
        let is_complete = bytes >= node.metric("qiang_storage_needed_bytes");
        is_complete.then_some(()).ok_or(bytes.to_string())
    });
    sell_until_the_reserve_has_a_margin(&node);
    assert!(!has_snapshot(&node));

    // For the node, the disk fills at once. That starts a snapshot, and buyers keep coming.
    node.pause();
    disk.fill();
    node.resume();
    sell_until_the_need_is_reached(&node);
    node.cli(&["config", "set", "flow_retention_ms=60000", "--yes"]).ok();

    wait_until(Duration::from_mins(10), "the old flows are deleted", || {
        let response = node.get("/v1/changes?view=flows&after=1");
        (response.status == 410).then_some(()).ok_or(response.status.to_string())
    });
    node.grab("late", "bob").of("A", 1).granted_within(Duration::from_mins(5));
    node.grab("paid", "alice").of("A", 1).replayed();
}

#[test]
#[ignore = "stores a million orders; run ./dev nightly features"]
fn a_long_sale_on_a_tight_disk_builds_its_snapshot_and_refuses_no_grab() {
    let disk = match SmallDisk::mount_ext4(1_600) {
        Ok(disk) => disk,
        Err(why) => return skip(&why),
    };
    let node = start_on(&disk);
    sell_for_long(&node);

    wait_until(Duration::from_mins(10), "the snapshot is written", || {
        let log = node.log();
        log.contains("snapshot written").then_some(()).ok_or(log)
    });
    assert!(has_snapshot(&node));
    node.grab("late", "bob").of("A", 1).granted();
}

#[test]
fn when_another_program_fills_the_disk_only_new_grabs_stop_until_there_is_room() {
    let disk = match SmallDisk::mount(160) {
        Ok(disk) => disk,
        Err(why) => return skip(&why),
    };
    let mut node = start_on(&disk);
    node.promotion("A").quantity(100_000_000).create();
    for order in ["paid", "cancelled"] {
        node.grab(order, "alice").of("A", 1).granted();
    }
    let filler = disk.fill();
    sell_until_full(&node);

    let refused = node.grab("late", "bob").of("A", 1).response();
    assert_eq!(refused.header("retry-after"), Some("10"), "{refused}");
    refused.refused(429, "disk_full");
    node.grab("paid", "alice").of("A", 1).replayed();
    node.order("cancelled").cancel("user").expect(200);
    assert_eq!(node.get("/readyz").status, 200);
    assert!(node.metric("qiang_disk_full") > 0.5);
    let warning = "node 1: its disk is full, and new grabs are refused";
    node.cli(&["status"]).fails_naming(6, &[warning]);
    let backup = node.scratch("backup");
    let backup = backup.to_str().expect("a UTF-8 path");
    node.cli(&["backup", backup]).ok();
    node.kill();
    node.restart();
    node.order("paid").confirm().expect(200);

    fs::remove_file(filler).expect("space is made");
    node.grab("late", "bob").of("A", 1).granted_within(WITHIN);
    audit(&node);
}

#[test]
fn a_disk_without_a_reserve_refuses_all_writes_with_a_reason_and_loses_nothing() {
    let disk = match SmallDisk::mount(256) {
        Ok(disk) => disk,
        Err(why) => return skip(&why),
    };
    let mut node = start_on(&disk);
    node.promotion("A").quantity(100_000_000).create();
    node.grab("first", "alice").of("A", 1).granted();
    let mut granted = vec!["first".to_owned()];
    let (grabs, results) = grab_many(&node, 0);
    for (grab, result) in std::iter::zip(&grabs, &results) {
        assert_eq!(result["status"], 200, "{result}");
        granted.push(grab["order_id"].as_str().expect("an id").to_owned());
    }
    let fillers = disk.fill_with_reserve(node.data_dir());

    // New promotions are not refused, and use up the storage's preallocated space.
    let skus: Vec<String> = (0..100).map(|number| format!("{number:060}")).collect();
    let mut created = Vec::new();
    let refusal = (0..100_000).find_map(|number| {
        let id = format!("P{number}");
        let response = node.promotion(&id).with("sku_ids", skus.clone()).response();
        created.extend((response.status == 201).then_some(id));
        (response.status != 201).then_some(response)
    });
    let refusal = refusal.expect("the disk is full for the node too");
    // A write that was in flight when the disk filled up has an unknown outcome.
    assert!(matches!(refusal.status, 503 | 504), "{refusal}");
    node.grab("late", "alice").of("A", 1).refused(503, "unavailable");
    let ready = node.get("/readyz");
    assert_eq!(ready.status, 503, "{ready}");
    let mentions_full_disk = |text: &str| {
        let text = text.to_lowercase();
        text.contains("no space") || text.contains("disk")
    };
    assert!(mentions_full_disk(&ready.text), "readyz does not mention the full disk: {ready}");
    assert!(mentions_full_disk(&node.log()), "the log does not mention the full disk");
    assert_eq!(node.get("/livez").status, 200, "alive, but not ready");

    node.stop_gracefully();
    for filler in fillers {
        fs::remove_file(filler).expect("space is made");
    }
    node.restart();
    for id in &created {
        node.promotion_by_id(id).view();
    }
    let audited = audit(&node);
    for order in &granted {
        assert!(audited.order("A", order).is_some(), "{order} was acknowledged and is gone");
    }
    node.grab("late", "alice").of("A", 1).granted();
    node.grab("first", "alice").of("A", 1).replayed();
    eprintln!("{} acknowledged grabs survived the full disk", granted.len());
}

#[expect(clippy::cast_sign_loss, reason = "a size is not negative")]
fn bytes_in(node: &Node, metric: &str) -> u64 {
    node.metric(metric) as u64
}

/// A node whose log needs 28 MiB, of which one flush needs 16. Also returns the bytes of that log.
fn start_with_long_log(disk: &SmallDisk) -> (Node, u64) {
    let node = start_on(disk);
    node.promotion("A").quantity(100_000_000).create();

    let mut round = 0;
    let log_bytes = wait_until(Duration::from_mins(2), "the log is long", || {
        round += 1;
        grab_many(&node, round);
        let bytes = bytes_in(&node, "qiang_storage_bytes_total");
        if bytes > 4 * MIB { Ok(bytes) } else { Err(bytes.to_string()) }
    });
    (node, log_bytes)
}

/// Takes the reserve and all free space, except for `bytes`.
fn leave_free(disk: &SmallDisk, node: &Node, bytes: u64) {
    let [filler, _] = disk.fill_with_reserve(node.data_dir());
    let filler = fs::File::options().write(true).open(filler).expect("the filler");
    let filled_bytes = filler.metadata().expect("its size").len();
    filler.set_len(filled_bytes - bytes).expect("space is made");
}

#[test]
fn a_used_up_reserve_refills_with_the_space_that_one_flush_leaves() {
    let disk = match SmallDisk::mount(160) {
        Ok(disk) => disk,
        Err(why) => return skip(&why),
    };
    let (node, _) = start_with_long_log(&disk);

    leave_free(&disk, &node, 24 * MIB);

    wait_until(WITHIN, "the reserve is refilled", || {
        let bytes = bytes_in(&node, "qiang_storage_reserve_bytes");
        (bytes > 6 * MIB).then_some(()).ok_or(bytes.to_string())
    });
}

#[test]
fn a_snapshot_needs_room_only_for_itself_and_one_table_file() {
    let disk = match SmallDisk::mount(160) {
        Ok(disk) => disk,
        Err(why) => return skip(&why),
    };
    let (node, log_bytes) = start_with_long_log(&disk);

    leave_free(&disk, &node, log_bytes * 3 / 2 + 10 * MIB);

    // The change feed's snapshot has the same check as those of retention, and needs no old flows.
    let response = node.get("/v1/changes/snapshot");
    assert_eq!(response.status, 200, "{response}");
}

#[test]
fn a_start_on_a_full_disk_is_refused_with_the_reason() {
    let disk = match SmallDisk::mount(2) {
        Ok(disk) => disk,
        Err(why) => {
            skip(&why);
            return;
        }
    };
    disk.fill();
    let data = disk.path().join("data");
    let node = Node::builder().data_dir(&data).prepare();
    let run = node.serve_and_fail(true);
    run.fails_naming(5, &[data.to_str().expect("a UTF-8 path")]);
    assert!(run.stderr.to_lowercase().contains("space"), "the error does not mention space: {run}");
}

#[test]
fn a_snapshot_that_runs_out_of_space_fails_without_stopping_the_node() {
    let disk = match SmallDisk::mount(160) {
        Ok(disk) => disk,
        Err(why) => return skip(&why),
    };
    let node = start_on(&disk);
    node.promotion("A").quantity(10).create();
    let [filler, _] = disk.fill_with_reserve(node.data_dir());
    let backup = node.scratch("backup");
    let backup = backup.to_str().expect("a UTF-8 path");
    let saved = node.cli(&["backup", backup]);
    saved.fails_naming(5, &["no space"]);
    fs::remove_file(filler).expect("space is made");
    node.cli(&["config", "set", "degraded=true"]).ok();
    node.grab("o-1", "alice").of("A", 1).granted_within(WITHIN);
    node.cli(&["backup", backup]).ok();
}

#[test]
fn the_reserve_of_a_small_node_covers_a_restart_after_a_crash_on_ext4() {
    let disk = match SmallDisk::mount_ext4(256) {
        Ok(disk) => disk,
        Err(why) => return skip(&why),
    };
    let data_dir = disk.path().join("data");
    let mut node = Node::builder().patient().data_dir(&data_dir).start();
    node.promotion("A").quantity(10).create();
    node.grab("paid", "alice").of("A", 1).granted();
    wait_until(WITHIN, "the reserve is complete", || {
        let bytes = node.metric("qiang_storage_reserve_bytes");
        let is_complete = bytes >= node.metric("qiang_storage_needed_bytes");
        is_complete.then_some(()).ok_or(bytes.to_string())
    });
    disk.fill();
    node.kill();
    node.restart();
    node.order("paid").confirm().expect(200);
}
