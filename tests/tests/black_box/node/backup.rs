//! Backup and restore. Every order granted before a backup is restored, and never partially. A
//! damaged file is rejected, and no existing data is overwritten.

use qiang_tests::{
    Client, Cluster, Flow, Node, NodeBuilder, Run, StopOnDrop, binary, id_on_shard, run, wait_until,
};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

/// Long enough for an interrupted cart to be undone or to expire.
const SETTLES_WITHIN: Duration = Duration::from_mins(1);

/// Carts to grant before the first backup, so that it is taken under load.
const CARTS_BEFORE: u64 = 60;

/// Backups that are taken while carts are granted.
const SAVES: usize = 3;

/// The check stops after this many of a buyer's carts are absent. A cart on other shards may be in
/// the backup although an earlier one is not.
const ABSENT_CARTS_MAX: usize = 20;

fn path_str(path: &Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}

fn offline(arguments: &[&str]) -> Run {
    // No server listens here. Offline commands must not contact one.
    run(Command::new(binary())
        .args(arguments)
        .env("QIANG_SERVER", "127.0.0.1:1")
        .env("NO_COLOR", "1"))
}

#[track_caller]
fn save(node: &Node, file: &Path) -> Value {
    let saved = node.cli(&["backup", path_str(file), "-o", "json"]);
    saved.ok();
    saved.json()
}

fn restore(file: &Path, data_dir: &Path) -> Run {
    let arguments = ["restore", path_str(file), "--replace", "--data-dir"];
    offline(&[&arguments[..], &[path_str(data_dir), "-o", "json"]].concat())
}

/// Restores `file` into `data_dir` and starts a node on it.
#[track_caller]
pub fn restored(file: &Path, data_dir: &Path) -> Node {
    restored_as(Node::builder(), file, data_dir)
}

/// Like [`restored`], with custom settings.
#[track_caller]
pub fn restored_as(node: NodeBuilder, file: &Path, data_dir: &Path) -> Node {
    restore(file, data_dir).ok();
    let mut node = node.data_dir(data_dir).prepare();
    node.restart_and_take_over();
    node
}

/// A node with one promotion and some orders, and a backup of it.
#[track_caller]
fn saved() -> (Node, PathBuf) {
    let node = Node::start();
    node.promotion("A").quantity(100).create();
    for number in 0..40 {
        node.grab(&format!("o-{number}"), "alice").of("A", 1).granted();
    }
    let file = node.scratch("backup.qiang");
    save(&node, &file);
    (node, file)
}

/// Asserts that `flows verify` has succeeded, and has named `promotion` as not compared.
#[track_caller]
fn assert_not_compared(verify: &Run, promotion: &str) {
    assert!(verify.ok().contains("0 promotions"), "{}", verify.ok());
    let note = &verify.stderr;
    assert!(note.contains("not compared") && note.contains(promotion), "{note}");
}

#[test]
fn counters_are_rebuilt_from_a_snapshot_once_the_first_flows_are_gone() {
    let (source, file) = saved();
    let dir = source.scratch("restored");
    let mut node = restored(&file, &dir);
    node.grab("later", "bob").of("A", 2).granted();
    node.kill();
    let rebuild = ["flows", "rebuild", "--data-dir", path_str(&dir), "-o", "json"];
    let rebuilt = offline(&rebuild);
    rebuilt.ok();
    assert!(rebuilt.stderr.contains("from the snapshot"), "{rebuilt}");
    let report = rebuilt.json();
    assert_eq!(report["promotions"][0]["remaining"], 58, "{report}");
    assert_eq!(report["shards"][0]["from_snapshot"], true, "{report}");
    let flows_alone = offline(&[&rebuild[..], &["--ignore-snapshots"]].concat());
    flows_alone.fails_naming(5, &["have been deleted", "--ignore-snapshots"]);
    let verify = offline(&["flows", "verify", "--data-dir", path_str(&dir)]);
    assert_not_compared(&verify, "A");
}

#[test]
fn a_restore_refuses_the_flags_of_another_source() {
    let (source, file) = saved();
    let (file, dir) = (path_str(&file), source.scratch("restored"));
    for (arguments, named) in [
        (&[file, "--series", "1"][..], "--series needs an archive"),
        (&["mysql://db/qiang", "--series", "1"], "needs an archive"),
        (&[file, "--database-timeout", "5"], "need a database URL"),
        (&["mysql://me:secret@db/qiang"], "--password-file"),
        (&["no-such-backup"], "does not exist"),
    ] {
        let refused =
            offline(&[&["restore", "--copy", "--data-dir", path_str(&dir)], arguments].concat());
        refused.fails_naming(2, &[named]);
        assert!(!refused.stderr.contains("secret") && !dir.exists());
    }
}

#[test]
fn orders_granted_before_a_backup_exist_after_a_restore() {
    let mut node = Node::start();
    let (first, second) = (id_on_shard("P", 3), id_on_shard("Q", 11));
    node.promotion(&first).quantity(100).per_pin(2).create();
    node.promotion(&second).quantity(50).create();
    node.grab("held", "alice").of(&first, 2).granted();
    node.grab("cart", "bob").of(&first, 1).of(&second, 3).granted();
    node.grab("paid", "carol").of(&second, 1).granted();
    assert_eq!(node.order("paid").confirm().status, 200);
    node.grab("returned", "dave").of(&second, 1).granted();
    assert_eq!(node.order("returned").cancel("user").status, 200);
    node.cli(&["config", "set", "grab_concurrency=777"]).ok();
    let cluster = node.get("/v1/cluster").json();

    let flows = node.flow_response(3, None, "");
    let history = flows.header("qiang-history").expect("a history");
    let known = format!("&history={history}");

    let file = node.scratch("backup.qiang");
    let reported = save(&node, &file);
    assert_eq!(reported["cluster_id"], cluster["cluster_id"]);
    node.grab("later", "erin").of(&first, 1).granted();
    node.kill();

    let status = offline(&["raft", "snapshot", "status", path_str(&file), "-o", "json"]);
    status.ok();
    let status = status.json();
    assert_eq!(status["cluster_id"], cluster["cluster_id"]);
    assert_eq!(status["incarnation"], 1);
    let groups = status["groups"].as_array().expect("groups");
    assert_eq!(groups.len(), 17);
    assert_eq!((&groups[3]["orders"], &groups[3]["promotions"]), (&2.into(), &1.into()));
    assert_eq!((&groups[11]["orders"], &groups[11]["promotions"]), (&3.into(), &1.into()));
    // Each log is listed once, so the sizes add up to the file's size minus its header and
    // checksums.
    let table = offline(&["raft", "snapshot", "status", path_str(&file)]);
    let rows = table.ok().lines().skip(2).take_while(|row| !row.is_empty());
    let rows: Vec<Vec<&str>> = rows.map(|row| row.split_whitespace().collect()).collect();
    let names: Vec<&str> = rows.iter().map(|row| row[0]).collect();
    assert_eq!(names, ["sales", "meta"], "{table}");
    let bytes = [0, 1].map(|log| rows[log][3].parse::<u64>().expect("bytes"));
    let framing = reported["bytes"].as_u64().expect("bytes") - bytes.iter().sum::<u64>();
    assert!(framing < 300, "{table}");
    assert_eq!(status["logs"][0]["bytes"], bytes[0]);
    // Each shard reports only its own bytes.
    let size = |group: &serde_json::Value| group["bytes"].as_u64().expect("bytes");
    assert!(size(&groups[11]) > size(&groups[0]), "{status}");
    assert!(groups[..16].iter().map(size).sum::<u64>() < bytes[0]);

    let home = tempfile::tempdir().expect("a temporary directory");
    let data_dir = home.path().join("deep/new");
    let mut again = restored(&file, &data_dir);
    for _ in 0..2 {
        assert_eq!(again.promotion_by_id(&first).remaining(), 97);
        assert_eq!(again.promotion_by_id(&second).remaining(), 46);
        again.grab("held", "alice").of(&first, 2).replayed();
        again.grab("cart", "bob").of(&first, 1).of(&second, 3).replayed();
        assert_eq!(again.order("paid").state(), "confirmed");
        assert_eq!(again.order("returned").state(), "returned");
        // Limits include the orders from before the backup.
        again.grab("more", "alice").of(&first, 1).refused(409, "pin_limit");
        assert_eq!(again.get("/v1/config").json()["grab_concurrency"], 777);
        // The restored state survives a restart.
        assert!(again.stop_gracefully().success());
        again.restart();
    }
    // The restored cluster reuses cursor values, so it must reject the old history id.
    let refused = again.flow_response(3, None, &known).json();
    assert_eq!(refused["code"], "other_history");
    assert_eq!(again.order("later").response().status, 404);
    again.grab("later", "erin").of(&first, 1).granted();
    assert_eq!(again.promotion_by_id(&first).remaining(), 96);

    let shown_now = again.get("/v1/cluster").json();
    assert_ne!(shown_now["cluster_id"], cluster["cluster_id"]);
    assert!(shown_now["revision"].as_u64() > cluster["revision"].as_u64());
    assert_eq!(shown_now["nodes"].as_array().map(Vec::len), Some(1));
    // A backup contains no flows, so the state from before it cannot be verified.
    assert_not_compared(&again.cli(&["flows", "verify"]), &first);
    assert!(again.stop_gracefully().success());
    let verify = ["flows", "verify", "--data-dir", path_str(&data_dir)];
    assert_not_compared(&offline(&verify), &first);
    let export = ["flows", "export", "--shard", "3", "--data-dir", path_str(&data_dir)];
    let export = offline(&export);
    let begins_at = Flow::parse_all(export.ok()).remove(0).json["at"].clone();
    let whole_from = format!("complete from {} on", begins_at.as_str().expect("a time"));
    export.fails_naming(0, &[&whole_from]);
}

#[test]
fn verifying_a_restored_directory_reports_that_nothing_was_compared() {
    let (_node, file) = saved();
    let home = tempfile::tempdir().expect("a temporary directory");
    let data_dir = home.path().join("new");
    restore(&file, &data_dir).ok();
    let verify = offline(&["flows", "verify", "--data-dir", path_str(&data_dir)]);
    assert!(verify.ok().contains("nothing to compare"), "{}", verify.ok());
}

#[test]
fn carts_granted_during_a_backup_are_restored_atomically() {
    let node = Node::start();
    let shards = cart_promotions(&node);
    let clients = [(); 4].map(|()| node.deref().clone());
    let files = save_under_load(&clients, &shards, &node);
    check_restored_carts(&files, &shards);
}

#[test]
fn a_follower_takes_a_consistent_backup_of_the_cluster() {
    let cluster = Cluster::of_four();
    let shards = cart_promotions(cluster.node(1));
    let clients = [1, 2, 3, 4].map(|id| cluster.node(id).deref().clone());
    // Node 3 is in the data centre that leads nothing.
    let files = save_under_load(&clients, &shards, cluster.node(3));
    check_restored_carts(&files, &shards);
}

/// Creates promotions on three shards.
fn cart_promotions(client: &Client) -> [String; 3] {
    let shards = [1, 6, 12].map(|shard| id_on_shard("C", shard));
    for id in &shards {
        client.promotion(id).quantity(1_000_000).create();
    }
    shards
}

/// Takes several backups from `node` while four buyers grab carts that span two shards.
#[track_caller]
fn save_under_load(clients: &[Client; 4], shards: &[String; 3], node: &Node) -> Vec<PathBuf> {
    let (stop, granted) = (AtomicBool::new(false), AtomicU64::new(0));
    thread::scope(|scope| {
        for (buyer, client) in clients.iter().enumerate() {
            let (stop, granted) = (&stop, &granted);
            scope.spawn(move || {
                for number in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let order = format!("{buyer}-{number}");
                    // Every shard is the primary of some carts and the secondary of others.
                    let at = (buyer + number) % 3;
                    let (home, secondary) = (&shards[at], &shards[(at + 1) % 3]);
                    let cart = client.grab(&order, "p").of(home, 1).of(secondary, 1);
                    cart.granted_within(SETTLES_WITHIN);
                    match number % 3 {
                        0 => drop(client.order(&order).at(home).confirm()),
                        1 => drop(client.order(&order).at(home).cancel("user")),
                        _ => {}
                    }
                    granted.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let ended = StopOnDrop(&stop);
        wait_until(SETTLES_WITHIN, "carts are granted", || {
            let granted = granted.load(Ordering::Relaxed);
            (granted >= CARTS_BEFORE).then_some(()).ok_or_else(|| granted.to_string())
        });
        // Keep only backups during which a cart was granted. A quick backup may miss that by
        // chance, but one that blocked carts always would.
        let mut files = Vec::new();
        wait_until(SETTLES_WITHIN, "carts are granted during saves", || {
            let file = node.scratch(&format!("{}.qiang", files.len()));
            let before = granted.load(Ordering::Relaxed);
            save(node, &file);
            if granted.load(Ordering::Relaxed) > before {
                files.push(file);
            } else {
                fs::remove_file(file).expect("a backup");
            }
            (files.len() == SAVES)
                .then_some(())
                .ok_or_else(|| format!("{} of {SAVES}", files.len()))
        });
        drop(ended);
        files
    })
}

#[track_caller]
fn check_restored_carts(files: &[PathBuf], shards: &[String; 3]) {
    let home = tempfile::tempdir().expect("a temporary directory");
    for (number, file) in files.iter().enumerate() {
        let again = restored(file, &home.path().join(number.to_string()));
        check_carts(&again, shards);
    }
}

/// Asserts that every cart reaches the same state on both of its shards.
#[track_caller]
fn check_carts(node: &Node, shards: &[String; 3]) {
    let mut carts = 0;
    for buyer in 0..4 {
        let mut absent = 0;
        for number in 0.. {
            if absent == ABSENT_CARTS_MAX {
                break;
            }
            let order = format!("{buyer}-{number}");
            let at = (buyer + number) % 3;
            let state = |shard: &String| {
                let response = node.order(&order).at(shard).response();
                match response.status {
                    404 => "not there".to_owned(),
                    _ => response.json()["state"].as_str().unwrap_or("?").to_owned(),
                }
            };
            let states =
                wait_until(SETTLES_WITHIN, "the cart has the same state on both shards", || {
                    let states = [state(&shards[at]), state(&shards[(at + 1) % 3])];
                    (states[0] == states[1])
                        .then(|| states[0].clone())
                        .ok_or_else(|| format!("{order}: {states:?}"))
                });
            if states == "not there" {
                absent += 1;
            } else {
                carts += 1;
            }
        }
    }
    assert!(carts >= CARTS_BEFORE, "{carts} carts were restored");
    let held: BTreeSet<i64> = shards
        .iter()
        .map(|id| {
            node.promotion_by_id(id).number("original") - node.promotion_by_id(id).remaining()
        })
        .collect();
    assert!(held.iter().all(|units| *units > 0), "{held:?}");
}

#[test]
fn a_truncated_or_damaged_backup_is_refused_and_creates_nothing() {
    let (node, file) = saved();
    let whole = fs::read(&file).expect("a backup");
    let home = tempfile::tempdir().expect("a temporary directory");
    let data_dir = home.path().join("new");
    let refused = |what: &str, bytes: &[u8], reported: &str| {
        let path = node.scratch(what);
        fs::write(&path, bytes).expect("written");
        let status = offline(&["raft", "snapshot", "status", path_str(&path)]);
        status.fails_naming(6, &[path_str(&path), reported]);
        assert!(status.stdout.is_empty(), "{status}");
        restore(&path, &data_dir).fails_naming(6, &[path_str(&path), reported]);
        assert!(!data_dir.exists(), "{what} left something behind");
    };
    for end in [0, 5, 11, 200, whole.len() / 2, whole.len() - 1] {
        refused("cut.qiang", &whole[..end], "truncated");
    }
    for at in [20, 300, whole.len() / 2, whole.len() - 30, whole.len() - 1] {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x10;
        refused("damaged.qiang", &damaged, path_str(&node.scratch("damaged.qiang")));
    }
    let mut newer = whole.clone();
    newer[8] = 9;
    refused("newer.qiang", &newer, "version 9");
    refused("thesis.txt", b"ten years of work, and no backup", "not a backup");
    let absent = node.scratch("absent.qiang");
    offline(&["raft", "snapshot", "status", path_str(&absent)])
        .fails_naming(5, &[path_str(&absent)]);
    restore(&absent, &data_dir).fails_naming(2, &[path_str(&absent)]);
    assert!(!data_dir.exists());
}

#[test]
fn backup_and_restore_overwrite_no_existing_data() {
    let (node, file) = saved();
    let before = fs::read(&file).expect("a backup");
    let save_again = ["backup", path_str(&file)];
    node.cli(&save_again).fails_naming(2, &[path_str(&file), "--yes"]);
    assert_eq!(fs::read(&file).expect("a backup"), before);
    node.cli(&[&save_again[..], &["--yes"]].concat()).ok();

    restore(&file, node.data_dir()).fails_naming(2, &[path_str(node.data_dir())]);
    let home = tempfile::tempdir().expect("a temporary directory");
    fs::write(home.path().join("thesis.txt"), "ten years of work").expect("a file");
    restore(&file, home.path()).fails_naming(2, &["thesis.txt"]);
    assert_eq!(fs::read_dir(home.path()).expect("a folder").count(), 1);
    node.grab("after", "alice").of("A", 1).granted();
}

#[test]
fn a_cursor_from_before_the_oldest_retained_change_is_refused() {
    let (node, file) = saved();
    let old = node.changes("")[0]["cursor"].clone();
    let home = tempfile::tempdir().expect("a temporary directory");
    // A restored node has none of the log entries from before its backup.
    let again = restored(&file, home.path());
    again.grab("after", "alice").of("A", 1).granted();
    let history = again.get("/v1/changes?after=now").expect(200)["history"].clone();
    let after = |cursor: &Value| {
        let [cursor, history] = [cursor, &history].map(|text| text.as_str().expect("a string"));
        again.get(&format!("/v1/changes?after={cursor}&history={history}"))
    };

    let problem = after(&old).refused(410, "flows_forgotten");
    let page = after(&problem["oldest"]).expect(200);
    let retained = page["changes"].as_array().expect("changes").clone();
    assert_eq!(retained.len(), 1);
    assert_eq!(retained[0]["order_id"], "after");
    assert_eq!(again.changes(""), retained);
}

#[test]
fn a_restore_accepts_an_existing_empty_directory() {
    let (_node, file) = saved();
    let home = tempfile::tempdir().expect("a temporary directory");
    let again = restored(&file, home.path());
    assert_eq!(again.promotion_by_id("A").remaining(), 60);
}

#[test]
fn a_save_that_fails_leaves_no_file() {
    let (mut node, _) = saved();
    node.kill();
    let file = node.scratch("never.qiang");
    let save = ["backup", path_str(&file)];
    node.cli(&save).fails_naming(3, &[&node.http_address()]);
    let folder = file.parent().expect("a folder");
    let left = fs::read_dir(folder).expect("a folder").filter_map(|entry| {
        let name = entry.expect("an entry").file_name();
        name.to_string_lossy().starts_with("never").then_some(name)
    });
    assert_eq!(left.count(), 0);
    let nowhere = node.scratch("no-such-folder").join("backup.qiang");
    node.cli(&["backup", path_str(&nowhere)]).fails_naming(2, &[path_str(&nowhere)]);
}

#[test]
fn a_restore_with_invalid_node_settings_is_refused() {
    let (_node, file) = saved();
    let home = tempfile::tempdir().expect("a temporary directory");
    let data_dir = home.path().join("new");
    for (flag, value) in
        [("--dc", "witness"), ("--dc", "not a name"), ("--peer", "nowhere"), ("--node-id", "0")]
    {
        let arguments = ["restore", path_str(&file), "--copy", "--data-dir", path_str(&data_dir)];
        offline(&[&arguments[..], &[flag, value]].concat()).exits(2);
        assert!(!data_dir.exists(), "{flag} {value}");
    }
}

#[test]
fn a_backup_of_an_empty_new_cluster_does_not_replace_the_last_one_of_the_old() {
    let (_node, file) = saved();
    let status = offline(&["raft", "snapshot", "status", path_str(&file), "-o", "json"]).json();
    let before = fs::read(&file).expect("a backup");
    let save = ["backup", path_str(&file), "--yes"];
    Node::start().cli(&save).ok();
    let id = status["cluster_id"].as_str().expect("an id");
    let kept = fs::read(format!("{}.{id}", file.display()));
    assert_eq!(kept.expect("the old backup"), before);
    assert_ne!(fs::read(&file).expect("the new backup"), before);
}
