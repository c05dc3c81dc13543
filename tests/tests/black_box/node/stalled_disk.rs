//! A real node waits for its syncs, and notices by itself that its disk hangs. The simulation
//! covers clusters.

use std::fs;
use std::path::Path;
use std::time::Duration;

use qiang_tests::{Node, skip_missing, succeeds, wait_until};

/// A library that makes syncs wait for as long as the file `$HANGS_WHILE` exists, and for at
/// most `$HANGS_MS`.
const HANGING_DISK: &str = r#"
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static void hang(void) {
    int ms = atoi(getenv("HANGS_MS"));
    for (; ms > 0 && access(getenv("HANGS_WHILE"), F_OK) == 0; ms -= 100) usleep(100000);
}
int fsync(int file) { hang(); return syscall(SYS_fsync, file); }
int fdatasync(int file) { hang(); return syscall(SYS_fdatasync, file); }
"#;

const NOTICED_WITHIN: Duration = Duration::from_secs(30);

/// Returns a node, and the file that makes each of its syncs wait for up to `hangs_ms`.
fn start_node(home: &Path, hangs_ms: &str) -> (Node, String) {
    let path = |name: &str| home.join(name).display().to_string();
    let [source, library, hangs] = ["disk.c", "disk.so", "hangs"].map(path);
    fs::write(&source, HANGING_DISK).expect("a file");
    assert!(succeeds("cc", &["-shared", "-fPIC", &source, "-o", &library]));
    let builder = Node::builder().env("LD_PRELOAD", &library);
    let builder = builder.env("HANGS_WHILE", &hangs).env("HANGS_MS", hangs_ms);
    (builder.start(), hangs)
}

/// A killed process loses no unsynced write, so the tests that kill nodes would pass without syncs.
#[test]
fn a_grab_is_not_acknowledged_before_its_sync_has_returned() {
    if !succeeds("cc", &["--version"]) {
        return skip_missing("gcc");
    }
    let home = tempfile::tempdir().expect("a temporary directory");
    let (node, hangs) = start_node(home.path(), "1000000");
    node.promotion("A").create();
    let grab = node.grab("o-1", "alice").of("A", 1);

    fs::write(&hangs, "").expect("a file");
    let response = grab.response();
    assert!(matches!(response.status, 503 | 504), "{response}");
    fs::remove_file(&hangs).expect("a file");
    grab.granted_within(NOTICED_WITHIN);
}

#[test]
fn a_node_whose_syncs_take_seconds_keeps_selling_and_expiring_orders() {
    if !succeeds("cc", &["--version"]) {
        return skip_missing("gcc");
    }
    let home = tempfile::tempdir().expect("a temporary directory");
    let (node, hangs) = start_node(home.path(), "2100");
    node.promotion("A").quantity(1).payment_timeout_ms(5_000).create();
    node.grab("unpaid", "alice").of("A", 1).granted();

    fs::write(&hangs, "").expect("a file");
    wait_until(NOTICED_WITHIN, "the disk counts as slow", || {
        let cluster = node.get("/v1/cluster").expect(200);
        let is_selling = cluster["not_selling"].is_null();
        let is_slow = cluster["nodes"][0]["disk_slow"] == true;
        (is_slow && is_selling).then_some(()).ok_or(cluster.to_string())
    });
    wait_until(NOTICED_WITHIN, "the order expires", || {
        let state = node.order("unpaid").state();
        (state == "returned").then_some(()).ok_or(state)
    });
    wait_until(NOTICED_WITHIN, "a warning", || {
        let log = node.log();
        log.contains("disk are slow").then_some(()).ok_or(log)
    });
    fs::remove_file(&hangs).expect("a file");
}

#[test]
fn an_idle_node_reports_its_stalled_disk_everywhere_and_stays_ready_as_the_last_one() {
    if !succeeds("cc", &["--version"]) {
        return skip_missing("gcc");
    }
    let home = tempfile::tempdir().expect("a temporary directory");
    let (node, hangs) = start_node(home.path(), "1000000");
    node.cli(&["raft", "wait"]).ok();
    let wait_for = |metric: &str, value: u8| {
        wait_until(NOTICED_WITHIN, metric, || {
            let (page, line) = (node.get("/metrics").text, format!("\n{metric} {value}\n"));
            page.contains(&line).then_some(()).ok_or(page)
        });
    };
    let not_selling = r#"qiang_not_selling{cause="disk_stalled"}"#;

    fs::write(&hangs, "").expect("a file");
    wait_for("qiang_storage_stalled", 1);
    wait_for(not_selling, 1);
    assert_eq!(node.get("/readyz").status, 200);
    let cluster = node.get("/v1/cluster").expect(200);
    assert_eq!(cluster["not_selling"]["cause"], "disk_stalled");
    assert_eq!(cluster["nodes"][0]["state"], "degraded");
    let status = node.cli(&["status"]);
    status.exits(6);
    for part in ["node 1: its disk is stalled", "syncs hang on node 1"] {
        assert!(status.stderr.contains(part), "{}", status.stderr);
    }
    let checks = node.get("/v1/cluster/checks").expect(200);
    assert_eq!(checks["checks"][0]["status"], "failed");
    wait_until(NOTICED_WITHIN, "the log has the stall", || {
        let log = node.log();
        log.contains("the disk is stalled").then_some(()).ok_or(log)
    });

    fs::remove_file(&hangs).expect("a file");
    wait_for(not_selling, 0);
    let wait = node.cli(&["raft", "wait", "--timeout", "3"]);
    wait.fails_naming(6, &["the disk of node 1", "is stalled"]);
}
