//! Data directories that a node must refuse. It exits with code 5 and a message that names the
//! file.
//!
//! Invariant: a refused start changes nothing in the directory.

use qiang_tests::{
    Cluster, Flow, FlowKind, Node, Random, Run, audit, binary, run, shard_of, skip, wait_until,
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Every file below `folder` with its contents.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a readable folder") {
            let path = entry.expect("a readable entry").path();
            if path.is_dir() {
                folders.push(path);
            } else {
                let bytes = fs::read(&path).expect("a readable file");
                found.insert(path, bytes);
            }
        }
    }
    found
}

/// Like `contents`, without the lock files and RocksDB's info log, which any open may touch.
fn data(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = contents(folder);
    all.retain(|path, _| {
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
        name.is_some_and(|name| !name.starts_with("LOG") && name != "LOCK" && name != "lock")
    });
    all
}

#[track_caller]
fn refused_naming(run: &Run, parts: &[&str]) {
    run.fails_naming(5, parts);
    assert!(run.stdout.is_empty(), "diagnostics belong on stderr: {run}");
}

fn path_str(path: &Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}

#[test]
fn reading_the_directory_of_a_running_node_names_the_commands_that_work() {
    let node = Node::start();
    for command in ["rebuild", "verify", "export"] {
        let run = node.cli(&["flows", command, "--data-dir", path_str(node.data_dir())]);
        run.fails_naming(5, &["in use", "stop its node", "`qiang flows verify`"]);
        assert!(!run.stderr.contains("its own directory"), "{run}");
    }
}

#[test]
fn a_directory_in_use_is_refused_and_its_owner_keeps_running() {
    let node = Node::start();
    node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 1).granted();
    let second = Node::builder().data_dir(node.data_dir()).prepare();
    refused_naming(&second.serve_and_fail(false), &[path_str(node.data_dir()), "in use"]);
    refused_naming(&second.serve_and_fail(true), &[path_str(node.data_dir())]);
    node.grab("o-2", "alice").of("A", 1).granted();
    audit(&node);
}

#[test]
fn a_rebuild_after_a_crash_has_the_last_acknowledged_grab_or_warns() {
    let mut cluster = Cluster::of_one(Node::builder().patient());
    cluster.add_with(Node::builder().node_id(2, "b").patient());
    cluster.settle();
    cluster.node(1).promotion("A").create();
    cluster.node(1).grab("o-1", "alice").of("A", 1).granted();
    let node = cluster.node_mut(2);
    node.kill();

    let data_dir = path_str(node.data_dir());
    let rebuilt = node.cli(&["flows", "rebuild", "--data-dir", data_dir, "-o", "json"]);
    let reported: Value = serde_json::from_str(&rebuilt.stdout).expect("JSON");
    let warns = rebuilt.stderr.contains("acknowledged changes may be missing");
    assert!(warns || reported["promotions"][0]["granted"] == 1, "{rebuilt}");
}

#[test]
fn offline_commands_refuse_a_directory_in_use() {
    let node = Node::start();
    node.promotion("A").create();
    for command in ["verify", "rebuild"] {
        let run = node.cli(&["flows", command, "--data-dir", path_str(node.data_dir())]);
        run.fails_naming(5, &[path_str(node.data_dir())]);
    }
    node.grab("o-1", "alice").of("A", 1).granted();
}

#[test]
fn a_second_bootstrap_of_the_same_data_is_refused_or_harmless() {
    let mut node = Node::start();
    node.promotion("A").quantity(5).create();
    node.grab("o-1", "alice").of("A", 1).granted();
    assert!(node.stop_gracefully().success());
    node.launch(true);
    let ended = wait_until(Duration::from_mins(1), "it serves or it refuses", || {
        if node.try_get("/readyz").is_ok_and(|response| response.status == 200) {
            return Ok(false);
        }
        let log = node.log();
        if log.to_lowercase().contains("bootstrap") && node.try_get("/livez").is_err() {
            return Ok(true);
        }
        Err(log)
    });
    if ended {
        assert_eq!(node.wait_exit().code(), Some(5), "{}", node.log());
        node.restart();
    }
    assert_eq!(node.promotion_by_id("A").remaining(), 4);
    assert_eq!(node.order("o-1").state(), "held");
}

#[test]
fn a_first_start_without_bootstrap_explains_what_to_do() {
    let node = Node::builder().prepare();
    let run = node.serve_and_fail(false);
    assert!(matches!(run.code, Some(2 | 5)), "{run}");
    assert!(run.stderr.contains("--bootstrap"), "the error does not suggest --bootstrap: {run}");
    assert!(!node.data_dir().exists() || data(node.data_dir()).is_empty(), "left something behind");
}

#[test]
fn a_directory_of_another_node_is_refused() {
    let mut node = Node::start();
    node.promotion("A").create();
    assert!(node.stop_gracefully().success());
    let before = data(node.data_dir());
    let data_dir = path_str(node.data_dir()).to_owned();
    let other = run(Command::new(binary())
        .args(["serve", "--data-dir", &data_dir, "--node-id", "2", "--dc", "a"])
        .args(["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"])
        .arg("--trust-local-processes"));
    refused_naming(&other, &[&data_dir]);
    assert_eq!(data(node.data_dir()), before);
    node.restart();
    assert_eq!(node.promotion_by_id("A").remaining(), 100);
}

#[test]
fn a_file_in_the_place_of_the_directory_is_refused() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let path = home.path().join("data");
    fs::write(&path, "not a directory").expect("a file");
    let node = Node::builder().data_dir(&path).prepare();
    refused_naming(&node.serve_and_fail(true), &[path_str(&path)]);
    assert_eq!(fs::read(&path).expect("it is still there"), b"not a directory");
}

#[test]
fn a_directory_with_something_else_in_it_is_not_taken_over() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let path = home.path().join("data");
    fs::create_dir(&path).expect("a directory");
    fs::write(path.join("thesis.txt"), "ten years of work").expect("a file");
    let node = Node::builder().data_dir(&path).prepare();
    refused_naming(&node.serve_and_fail(true), &[path_str(&path)]);
    assert_eq!(contents(&path).len(), 1);
}

#[test]
fn a_directory_that_cannot_be_written_is_refused() {
    let blocked = Path::new("/proc/qiang-data");
    if !Path::new("/proc/self").exists() {
        skip("this test needs /proc, where not even root can create a directory");
        return;
    }
    let node = Node::builder().data_dir(blocked).prepare();
    refused_naming(&node.serve_and_fail(true), &[path_str(blocked)]);
}

/// Grabs one unit of `A`, and kills the node after it has updated its sync watermark. Without that
/// update, the node could not detect the loss of this grab.
#[track_caller]
fn kill_after_grab(node: &mut Node, order: &str) {
    let file = node.data_dir().join("synced");
    let watermark = || fs::read(&file).expect("a sync watermark");
    let before = watermark();
    node.grab(order, "alice").of("A", 1).granted();
    wait_until(Duration::from_mins(1), "the watermark advances", || {
        let has_advanced = watermark() != before;
        has_advanced.then_some(()).ok_or("not yet".to_owned())
    });
    // In rare cases that update was for an earlier write. The next one follows within 50 ms.
    std::thread::sleep(Duration::from_millis(300));
    node.kill();
}

/// Kills a node that has some data, applies `damage` to its directory, and returns the node and its
/// failed restart.
#[track_caller]
fn start_after(damage: impl FnOnce(&Path)) -> (Node, Run) {
    let mut node = Node::start();
    node.promotion("A").create();
    for number in 0..49 {
        node.grab(&format!("o-{number}"), "alice").of("A", 1).granted();
    }
    kill_after_grab(&mut node, "o-49");
    damage(node.data_dir());
    let before = data(node.data_dir());
    let run = node.serve_and_fail(false);
    assert_eq!(data(node.data_dir()), before, "a refused start changed the data: {run}");
    (node, run)
}

/// Changes one field of `identity.json`, which records the directory's owner and format.
fn rewrite_identity(data_dir: &Path, field: &str, value: Value) -> PathBuf {
    let file = data_dir.join("identity.json");
    let text = fs::read_to_string(&file).expect("an identity");
    let mut identity: Value = serde_json::from_str(&text).expect("an identity is JSON");
    assert!(!identity[field].is_null(), "no {field} in {identity}");
    identity[field] = value;
    fs::write(&file, identity.to_string()).expect("written");
    file
}

#[test]
fn a_directory_of_a_newer_format_is_refused() {
    let mut file = PathBuf::new();
    let (_node, run) =
        start_after(|data_dir| file = rewrite_identity(data_dir, "format", json!(4000)));
    refused_naming(&run, &[path_str(&file), "4000"]);
}

#[test]
fn a_damaged_identity_is_refused() {
    let mut file = PathBuf::new();
    let (_node, run) = start_after(|data_dir| {
        file = data_dir.join("identity.json");
        fs::write(&file, b"\x00\xff garbage").expect("written");
    });
    refused_naming(&run, &[path_str(&file)]);
}

#[test]
fn a_damaged_record_is_named_and_never_skipped() {
    let mut file = PathBuf::new();
    let (node, run) = start_after(|data_dir| file = damage_record(data_dir, b"o-25"));
    refused_naming(&run, &[path_str(&file)]);
    let verify = node.cli(&["flows", "verify", "--data-dir", path_str(node.data_dir())]);
    verify.fails_naming(5, &[path_str(&file)]);
}

/// The ids of the granted orders in the output of `qiang flows export`.
fn granted(export: &Run) -> BTreeSet<String> {
    let flows = Flow::parse_all(&export.stdout).into_iter();
    let granted = flows.filter(|flow| flow.kind == FlowKind::Granted);
    granted.filter_map(|flow| flow.order_id().map(str::to_owned)).collect()
}

#[test]
fn salvage_exports_every_intact_flow_and_reports_the_missing_ones() {
    let (node, run) = start_after(|data_dir| drop(damage_record(data_dir, b"o-25")));
    let data_dir = path_str(node.data_dir());
    run.fails_naming(5, &["flows export --salvage"]);
    let export = node.cli(&["flows", "export", "--data-dir", data_dir]);
    export.fails_naming(5, &["flows export --salvage"]);

    let salvaged = node.cli(&["flows", "export", "--salvage", "--data-dir", data_dir]);
    let shard = shard_of("A").to_string();
    salvaged.fails_naming(5, &["1 log entries are missing", &shard]);
    let orders = (0..50).filter(|number| *number != 25);
    let orders: BTreeSet<String> = orders.map(|number| format!("o-{number}")).collect();
    assert_eq!(granted(&salvaged), orders);

    let rebuilt = node.cli(&["flows", "rebuild", "--data-dir", data_dir, "-o", "json"]);
    rebuilt.fails_naming(5, &["1 log entries are missing"]);
    let reported: Value = serde_json::from_str(&rebuilt.stdout).expect("JSON");
    assert_eq!(reported["promotions"][0]["granted"], 25, "{rebuilt}");
    assert_eq!(reported["ok"], false);
}

/// Grabs one unit of `promotion` for eight orders in one batch, and settles them in another.
fn buy_in_batches(node: &Node, promotion: &str, prefix: &str) {
    let items = json!([{"promotion_id": promotion, "quantity": 1}]);
    let grab = |order: &String| {
        json!({"grab": {
            "order_id": order, "pin": order, "ip": "203.0.113.9", "channel": "app", "items": items
        }})
    };
    let settle = |order: &String| json!({"settle": {"order_id": order, "items": items}});

    let orders: Vec<String> = (0..8).map(|number| format!("{prefix}-{number}")).collect();
    let grabs: Vec<Value> = orders.iter().map(grab).collect();
    let settles: Vec<Value> = orders.iter().map(settle).collect();
    for requests in [grabs, settles] {
        node.post("/v1/batch", &json!({"requests": requests})).expect(200);
    }
}

#[test]
fn salvage_reads_short_records_before_and_after_a_damaged_entry() {
    const PROMOTION: &str = "stored-once-per-entry";
    let mut node = Node::start();
    node.promotion("A").create();
    node.promotion(PROMOTION).price(200, 100).create();
    buy_in_batches(&node, PROMOTION, "before");
    node.grab("damaged", "bob").of(PROMOTION, 1).granted();
    buy_in_batches(&node, PROMOTION, "after");

    let mut expected = node.flows(shard_of(PROMOTION));
    expected.retain(|flow| flow.order_id().is_some_and(|order| order != "damaged"));
    let payments = expected.iter().filter(|flow| flow.kind == FlowKind::Confirmed);
    assert_eq!(payments.count(), 16);
    kill_after_grab(&mut node, "last");

    // In the long encoding, each of these flows would store the promotion's id.
    let file = damage_record(node.data_dir(), b"damaged");
    let log = fs::read(file).expect("a readable file");
    let stored_ids = log.windows(PROMOTION.len()).filter(|bytes| *bytes == PROMOTION.as_bytes());
    assert!(stored_ids.count() < expected.len(), "the records are not short");

    let data_dir = path_str(node.data_dir());
    let shard = shard_of(PROMOTION).to_string();
    let salvaged =
        node.cli(&["flows", "export", "--salvage", "--shard", &shard, "--data-dir", data_dir]);
    salvaged.fails_naming(5, &["1 log entries are missing"]);

    let mut flows = Flow::parse_all(&salvaged.stdout);
    flows.retain(|flow| flow.order_id().is_some());
    let json_of = |flows: Vec<Flow>| flows.into_iter().map(|flow| flow.json).collect::<Vec<_>>();
    assert_eq!(json_of(flows), json_of(expected));
}

#[test]
fn without_the_database_a_rebuild_uses_the_newest_snapshot() {
    let mut node = Node::builder().env("QIANG_STORAGE__SNAPSHOT_ENTRIES", "10").start();
    node.promotion("A").create();
    for number in 0..50 {
        let order = format!("o-{number}");
        node.grab(&order, "alice").of("A", 1).granted();
    }
    let snapshots = node.data_dir().join("snapshots/0");
    wait_until(Duration::from_mins(1), "there is a snapshot", || {
        let mut files = fs::read_dir(&snapshots).into_iter().flatten().flatten();
        let found = files.find(|file| file.path().extension().is_some_and(|it| it == "snapshot"));
        found.ok_or_else(|| "none yet".to_owned())
    });
    node.kill();
    fs::remove_dir_all(node.data_dir().join("db")).expect("deleted");
    let data_dir = path_str(node.data_dir());

    let refused = node.serve_and_fail(false);
    refused_naming(&refused, &["db/CURRENT is missing", "`qiang flows rebuild"]);
    assert!(!refused.stderr.contains("--salvage"), "{refused}");
    let file = node.scratch("flows.ndjson");
    let export = ["flows", "export", "--salvage", "--data-dir", data_dir];
    let export = node.cli(&[&export[..], &["--out", path_str(&file)]].concat());
    refused_naming(&export, &["no flow is left", "`qiang flows rebuild"]);
    assert!(!file.exists());

    let file = node.scratch("states.ndjson");
    let rebuild = ["flows", "rebuild", "--data-dir", data_dir, "-o", "json"];
    let rebuilt = node.cli(&[&rebuild[..], &["--out", path_str(&file)]].concat());
    rebuilt.fails_naming(5, &["all log entries from", "from the snapshot of entry"]);
    let reported: Value = serde_json::from_str(&rebuilt.stdout).expect("JSON");
    let granted = reported["promotions"][0]["granted"].as_u64().expect("a number");
    assert!((1..=50).contains(&granted), "{rebuilt}");
    let states = fs::read_to_string(&file).expect("written");
    let mut states = states.lines().map(|line| {
        let state: Value = serde_json::from_str(line).expect("JSON");
        state
    });
    let promotion = states.next().expect("a promotion");
    assert_eq!(promotion["promotion_id"], "A");
    assert_eq!(promotion["granted"], granted);
    let orders = states.map(|order| order["order_id"].as_str().map(str::to_owned));
    let wanted = (0..granted).map(|number| Some(format!("o-{number}")));
    assert_eq!(orders.collect::<BTreeSet<_>>(), wanted.collect());
}

#[test]
fn a_truncated_log_reports_the_last_cursor_and_the_missing_file() {
    let mut node = Node::start();
    node.promotion("A").create();
    node.grab("kept", "alice").of("A", 1).granted();
    let kept = node.flows(shard_of("A"));
    let last = kept.last().expect("the grab").cursor;
    // A restart opens a new write-ahead file.
    node.kill();
    node.restart();
    kill_after_grab(&mut node, "lost");
    let log = newest_log(node.data_dir());
    fs::remove_file(&log).expect("deleted");

    let missing = format!("{} is missing", log.display());
    refused_naming(&node.serve_and_fail(false), &[&missing]);
    let data_dir = path_str(node.data_dir());
    let salvaged = node.cli(&["flows", "export", "--salvage", "--data-dir", data_dir]);
    let shard = shard_of("A");
    let end = format!("shard {shard}: the last remaining flow has cursor {last}");
    salvaged.fails_naming(5, &[&missing, "all log entries from", &end]);
    assert_eq!(granted(&salvaged), BTreeSet::from(["kept".to_owned()]));
    let rebuilt = node.cli(&["flows", "rebuild", "--data-dir", data_dir, "-o", "json"]);
    rebuilt.fails_naming(5, &["all log entries from"]);
    let reported: Value = serde_json::from_str(&rebuilt.stdout).expect("JSON");
    assert_eq!(reported["promotions"][0]["granted"], 1, "{rebuilt}");
}

#[test]
fn offline_commands_run_as_root_keep_the_owner_of_the_directory() {
    const OWNER: u32 = 65_534;
    let home = tempfile::tempdir().expect("a temporary directory");
    let restored = home.path().join("restored");
    fs::create_dir(&restored).expect("a directory");
    if chown(&restored, Some(OWNER), Some(OWNER)).is_err() {
        skip("changing the owner of a file needs root");
        return;
    }
    let mut node = Node::start();
    node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 1).granted();
    let backup = home.path().join("backup");
    node.cli(&["backup", path_str(&backup)]).ok();
    assert!(node.stop_gracefully().success());
    let data_dir = node.data_dir().to_owned();
    let paths = || contents(&data_dir).into_keys().chain(folders(&data_dir));
    for path in paths() {
        chown(path, Some(OWNER), Some(OWNER)).expect("given away");
    }
    fs::remove_file(data_dir.join("lock")).expect("a lock");
    for command in ["verify", "rebuild", "export"] {
        node.cli(&["flows", command, "--data-dir", path_str(&data_dir)]).ok();
    }
    let restore = ["restore", path_str(&backup), "--copy", "--data-dir"];
    node.cli(&[&restore[..], &[path_str(&restored)]].concat()).ok();
    let made = contents(&restored).into_keys().chain(folders(&restored));
    for path in paths().chain(made) {
        let owner = fs::metadata(&path).expect("it is there").uid();
        assert_eq!(owner, OWNER, "{}", path.display());
    }
}

/// A folder and all its subfolders.
fn folders(folder: &Path) -> Vec<PathBuf> {
    let mut found = vec![folder.to_owned()];
    let mut next = 0;
    while let Some(folder) = found.get(next) {
        let entries = fs::read_dir(folder).expect("a readable folder");
        let paths = entries.map(|entry| entry.expect("a readable entry").path());
        let below: Vec<PathBuf> = paths.filter(|path| path.is_dir()).collect();
        found.extend(below);
        next += 1;
    }
    found
}

/// The newest write-ahead file.
fn newest_log(data_dir: &Path) -> PathBuf {
    let files = fs::read_dir(data_dir.join("db")).expect("a database");
    let files = files.map(|entry| entry.expect("a readable entry").path());
    let logs = files.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    logs.max().expect("a write-ahead file")
}

#[test]
fn a_newest_write_ahead_file_that_is_lost_emptied_or_cut_stops_the_node() {
    let harms: [fn(&Path); 3] = [
        |log| fs::remove_file(log).expect("deleted"),
        |log| fs::write(log, b"").expect("emptied"),
        |log| {
            let bytes = fs::read(log).expect("read");
            let mut records = bytes.windows(4);
            let last = records.rposition(|window| window == b"o-49");
            fs::write(log, &bytes[..last.expect("the last grab")]).expect("cut");
        },
    ];
    for harm in harms {
        let (node, run) = start_after(|data_dir| harm(&newest_log(data_dir)));
        let database = node.data_dir().join("db");
        refused_naming(&run, &[path_str(&database), "damaged-disk.md"]);
        refused_naming(&node.serve_and_fail(true), &[path_str(&database)]);
        let verify = node.cli(&["flows", "verify", "--data-dir", path_str(node.data_dir())]);
        verify.fails_naming(5, &[path_str(&database)]);
    }
}

#[test]
fn one_flipped_bit_in_the_last_grab_stops_the_node() {
    let mut file = PathBuf::new();
    let (_node, run) = start_after(|data_dir| file = damage_record(data_dir, b"o-49"));
    refused_naming(&run, &[path_str(&file)]);
}

#[test]
fn a_database_or_a_snapshot_of_another_cluster_is_refused_by_name() {
    let mut other = Node::builder().env("QIANG_STORAGE__SNAPSHOT_ENTRIES", "10").start();
    other.promotion("theirs").create();
    for number in 0..30 {
        let id = format!("o-{number}");
        other.grab(&id, "alice").of("theirs", 1).granted();
    }
    let group = |data_dir: &Path, group: &str| data_dir.join("snapshots").join(group);
    let snapshot = wait_until(Duration::from_mins(1), "there is a snapshot", || {
        let groups = ["0", "1"].map(|number| group(other.data_dir(), number));
        let found = groups.iter().filter_map(|group| fs::read_dir(group).ok());
        let mut found = found.flatten().flatten().map(|entry| entry.path());
        let found = found.find(|path| path.extension().is_some_and(|it| it == "snapshot"));
        found.ok_or_else(|| "none yet".to_owned())
    });
    let mut put = PathBuf::new();
    let (_node, run) = start_after(|data_dir| {
        let number = snapshot.parent().and_then(Path::file_name);
        let number = number.expect("a group's folder").to_string_lossy();
        let folder = group(data_dir, &number);
        fs::create_dir_all(&folder).expect("a folder");
        put = folder.join(snapshot.file_name().expect("a name"));
        fs::copy(&snapshot, &put).expect("copied");
    });
    refused_naming(&run, &[path_str(&put), "belongs to node 1 of cluster"]);

    other.kill();
    let (node, run) = start_after(|data_dir| {
        let database = data_dir.join("db");
        fs::remove_dir_all(&database).expect("deleted");
        fs::create_dir(&database).expect("a folder");
        for (path, bytes) in contents(&other.data_dir().join("db")) {
            fs::write(database.join(path.file_name().expect("a name")), bytes).expect("copied");
        }
    });
    let database = node.data_dir().join("db");
    refused_naming(&run, &[path_str(&database), "belongs to node 1 of cluster"]);
}

#[test]
fn a_node_killed_at_any_point_of_its_first_start_works_after_a_restart() {
    let random = Random::from_environment();
    let mut moments = random.fork(0);
    for _ in 0..12 {
        let mut node = Node::builder().prepare();
        node.launch(true);
        std::thread::sleep(Duration::from_millis(moments.below(400)));
        node.kill();
        // `--bootstrap` is needed again only if the first start wrote no identity.
        let has_begun = node.data_dir().join("identity.json").exists();
        node.launch(!has_begun);
        node.wait_ready();
        for id in ["A", "B", "C", "D", "E"] {
            node.promotion(id).create();
            node.grab(&format!("o-{id}"), "alice").of(id, 1).granted();
        }
    }
}

/// Corrupts the first occurrence of `needle` in the database files, and returns that file.
#[track_caller]
pub fn damage_record(data_dir: &Path, needle: &[u8]) -> PathBuf {
    for (path, mut bytes) in data(&data_dir.join("db")) {
        let found = bytes.windows(needle.len()).position(|window| window == needle);
        if let Some(at) = found {
            bytes[at] ^= 0x55;
            fs::write(&path, bytes).expect("written");
            return path;
        }
    }
    panic!("no file of the database holds {needle:?}");
}
