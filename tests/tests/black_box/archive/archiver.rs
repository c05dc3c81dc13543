//! `qiang archive`: the lock, pruning, metrics, failover, and logs that cannot be continued.

use super::{Archive, WITHIN, feed_end, has_order, number, sell, text};
use qiang_tests::{Cluster, Node, binary, run, wait_until};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

#[test]
fn a_second_archiver_on_the_same_directory_is_refused() {
    let node = Node::start();
    let archive = Archive::of(&node, &[]);
    let mut second = archive.command(&["archive"]);
    run(second.args(["--server", &node.http_address()])).fails_naming(2, &["another"]);
    assert_eq!(archive.series().len(), 1);
}

#[test]
fn old_files_are_pruned_and_the_rest_restores_everything() {
    let node = Node::start();
    node.promotion("A").quantity(10).create();
    let mut archive = Archive::of(&node, &[]);
    sell(&node, "o-1");
    archive.wait_for(&node);
    archive.kill();
    let old = archive.files();
    let is_read_only = |file: &Path| fs::metadata(file).expect("a file").permissions().readonly();
    assert!(old.iter().all(|file| is_read_only(file)));

    let flags = ["--base-interval", "100ms", "--keep", "1ms"];
    archive.start(&node.http_address(), &flags);
    archive.wait_for_bases(|_| old.iter().all(|file| !file.exists()));
    sell(&node, "o-2");
    archive.wait_for(&node);
    archive.kill();
    assert_eq!(archive.series().len(), 1);
    let restored = archive.restored("new", &[]);
    assert!(has_order(&restored, "o-1") && has_order(&restored, "o-2"));
}

#[test]
fn the_lag_grows_while_the_node_is_down_and_the_alerts_use_real_metrics() {
    let mut node = Node::start();
    let archive = Archive::of(&node, &[]);
    node.kill();
    archive.wait_for_metric("qiang_archive_lag_seconds", |lag| lag > 1.0);
    node.restart();
    archive.wait_for_metric("qiang_archive_lag_seconds", |lag| lag < 1.0);

    let rules = include_str!("../../../../deploy/prometheus/alerts.yml");
    let words = rules.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let used: Vec<&str> = words
        .filter(|word| word.starts_with("qiang_archive_"))
        // The nodes export this one, and the test of the archiver's reports checks it.
        .filter(|word| *word != "qiang_archive_reported_timestamp_seconds")
        .collect();
    assert!(used.contains(&"qiang_archive_lag_seconds"));
    for metric in used {
        archive.wait_for_metric(metric, f64::is_finite);
    }
}

#[test]
fn a_new_history_starts_a_new_series_and_both_stay_restorable() {
    let mut node = Node::start();
    node.promotion("A").quantity(100).create();
    let mut archive = Archive::of(&node, &[]);
    let start = archive.wait_for(&node);
    for number in 0..20 {
        sell(&node, &format!("old-{number}"));
    }
    node.promotion("B").create().call_off(true).expect(200);
    archive.wait_for(&node);
    node.kill();
    archive.kill();

    let successor = archive.restored("successor", &["--until", &start]);
    successor.cli(&["raft", "take-over", "--yes"]).ok();
    archive.start(&successor.http_address(), &[]);
    archive.wait_for(&successor);
    sell(&successor, "new");
    let cursor = archive.wait_for(&successor);
    assert!(archive.log().contains("other_history"), "{}", archive.log());
    archive.wait_for_metric("qiang_archive_gap_timestamp_seconds", |at| at > 0.0);
    let series = archive.series();
    assert_eq!(series.len(), 2);
    let history = feed_end(&successor).0;
    assert_eq!(text(&series[1]["history"]), history);

    // Both clusters have used this cursor.
    let ambiguous = archive.restore("ambiguous", &["--until", &cursor]);
    ambiguous.fails_naming(2, &["--series", &history]);
    let latest = archive.restored("latest", &[]);
    assert!(has_order(&latest, "new") && !has_order(&latest, "old-0"));
    let old = archive.restored("old", &["--series", "1"]);
    assert!(has_order(&old, "old-19") && !has_order(&old, "new"));

    let undo = archive.restore("undone", &["--before-call-off", "B"]);
    undo.fails_naming(2, &["series 2 of the archive has no", "--series 1: "]);

    // The successor never had the entries before its restore.
    let deleted = format!("/v1/cluster/log?history={history}&after_index=0");
    successor.get(&deleted).refused(410, "flows_forgotten");
}

#[test]
fn the_series_before_an_empty_cluster_is_neither_skipped_nor_pruned() {
    let node = Node::start();
    node.promotion("A").quantity(100).create();
    let mut archive = Archive::of(&node, &[]);
    sell(&node, "old");
    archive.wait_for(&node);
    archive.kill();
    drop(node);

    // The shop's tools may create the promotions again before the archiver connects.
    let empty = Node::start();
    empty.promotion("A").quantity(100).create();
    archive.start(&empty.http_address(), &["--base-interval", "50ms", "--keep", "1ms"]);
    wait_until(WITHIN, "the archive is pruned", || {
        let log = archive.log();
        log.contains("deleted").then_some(()).ok_or(log)
    });
    archive.kill();
    assert!(archive.log().contains("is kept beyond --keep"));
    let refused = archive.restore("new", &[]);
    refused.fails_naming(2, &["--series 1", "series 1 (history", "series 2 (history"]);
    assert!(has_order(&archive.restored("new", &["--series", "1"]), "old"));
    archive.restore("empty", &["--series", "2"]).ok();
}

#[test]
fn a_node_that_returns_with_an_older_copy_of_its_data_starts_a_new_series() {
    let mut node = Node::start();
    node.promotion("A").quantity(100).create();
    node.stop_gracefully();
    let copy = node.scratch("copy");
    run(Command::new("cp").arg("-a").arg(node.data_dir()).arg(&copy)).ok();
    node.restart();
    let mut archive = Archive::of(&node, &[]);
    sell(&node, "lost");
    archive.wait_for(&node);
    archive.kill();
    node.kill();

    let mut older = Node::builder().data_dir(&copy).prepare();
    older.restart();
    for number in 0..20 {
        sell(&older, &format!("o-{number}"));
    }
    archive.start(&older.http_address(), &[]);
    archive.wait_for(&older);
    assert_eq!(archive.series().len(), 2, "{}", archive.log());
    let latest = archive.restored("latest", &[]);
    assert!(has_order(&latest, "o-19") && !has_order(&latest, "lost"));
}

#[test]
fn a_follower_without_its_leader_reports_neither_a_complete_log_nor_deleted_entries() {
    // A restored cluster lacks the entries before its restore.
    let mut original = Node::start();
    original.promotion("A").quantity(10).create();
    let mut archive = Archive::of(&original, &[]);
    archive.kill();
    original.kill();
    let mut cluster = Cluster::from_node(archive.restored("restored", &[]));
    cluster.add(2, "a");
    cluster.settle();
    let leader = cluster.leader_of(0);
    let follower = cluster.detach(if leader == 1 { 2 } else { 1 });
    let (history, cursor) = feed_end(&follower);
    let log_after = |index: u64| {
        let position = format!("after_index={index}&after_config_version={}", u64::MAX);
        follower.get(&format!("/v1/cluster/log?history={history}&{position}"))
    };
    wait_until(WITHIN, "both nodes report the entry as deleted", || {
        let response = log_after(0);
        let is_deleted = response.status == 410;
        is_deleted.then_some(()).ok_or_else(|| response.to_string())
    });

    // The follower's election timeout has not passed yet, so it still names this leader.
    cluster.node_mut(leader).kill();
    let beyond_the_end = (number(&cursor) >> 16) + 1000;
    assert_eq!(log_after(beyond_the_end).status, 503);
    assert_eq!(log_after(0).status, 503);
}

#[test]
fn the_archive_continues_on_another_node_when_its_node_freezes() {
    let cluster = Cluster::of_four();
    let leader = cluster.node(cluster.leader_of(0));
    leader.promotion("A").quantity(10).create();
    let follower = cluster.running().find(|node| node.id() != leader.id());
    let follower = follower.expect("four nodes");
    let mut archive = Archive::of(follower, &[]);
    archive.kill();
    let servers = [follower, leader].map(Node::http_address).join(",");
    archive.start(&servers, &[]);
    sell(leader, "o-1");
    archive.wait_for(leader);

    follower.pause();
    let grab = leader.grab("o-2", "bob").of("A", 1);
    grab.granted_within(Duration::from_secs(30));
    archive.wait_for(leader);
    follower.resume();
    assert_eq!(archive.series().len(), 1);
    let restored = archive.restored("new", &[]);
    assert!(has_order(&restored, "o-1") && has_order(&restored, "o-2"));
}

#[test]
fn an_archiver_that_is_too_old_for_its_cluster_exits() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let server = listener.local_addr().expect("an address").to_string();
    // The server sends the start of a backup in a future format.
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.expect("a connection");
            let head = BufReader::new(&stream).lines().map_while(Result::ok);
            head.take_while(|line| !line.is_empty()).for_each(drop);
            let response = b"HTTP/1.1 200 OK\r\ncontent-length: 12\r\n\r\nQIANGBAK\xff\0\0\0";
            stream.write_all(response).expect("the client reads");
        }
    });
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut archiver = Command::new(binary());
    archiver.arg("archive").arg(home.path()).args(["--server", &server]);
    run(&mut archiver).fails_naming(5, &["too old for the cluster"]);
}

#[test]
fn the_cluster_knows_its_archiver_and_warns_of_one_that_has_stalled() {
    let node = Node::start();
    let archive = Archive::of(&node, &[]);
    let name = archive.dir().display().to_string();
    wait_until(WITHIN, "the archiver has reported", || {
        let archivers = node.get("/v1/cluster").expect(200)["archivers"].take();
        let is_listed = archivers[0]["name"] == name.as_str();
        is_listed.then_some(()).ok_or(archivers.to_string())
    });
    let metric = format!("qiang_archive_reported_timestamp_seconds{{archive={name:?}}} ");
    assert!(node.get("/metrics").text.contains(&metric));
    let report = serde_json::json!({"name": "/stuck", "stalled_ms": 600_000});
    assert_eq!(node.post("/v1/cluster/archivers", &report).status, 204);
    let warnings = node.cli(&["status"]).stderr;
    assert_eq!(warnings.matches("has stalled").count(), 1, "{warnings}");
    assert!(warnings.contains("the archiver of /stuck has stalled"));
}
