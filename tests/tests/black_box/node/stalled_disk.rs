//! A real node notices by itself that its disk hangs. The simulation covers clusters.

use std::fs;
use std::time::Duration;

use qiang_tests::{Node, skip_missing, succeeds, wait_until};

/// A library that makes syncs wait for as long as the file `$HANGS_WHILE` exists.
const HANGING_DISK: &str = r#"
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static void hang(void) { while (access(getenv("HANGS_WHILE"), F_OK) == 0) usleep(20000); }
int fsync(int file) { hang(); return syscall(SYS_fsync, file); }
int fdatasync(int file) { hang(); return syscall(SYS_fdatasync, file); }
"#;

const NOTICED_WITHIN: Duration = Duration::from_secs(30);

#[test]
fn an_idle_node_reports_its_stalled_disk_everywhere_and_stays_ready_as_the_last_one() {
    if !succeeds("cc", &["--version"]) {
        return skip_missing("gcc");
    }
    let home = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| home.path().join(name).display().to_string();
    let [source, library, hangs] = ["disk.c", "disk.so", "hangs"].map(path);
    fs::write(&source, HANGING_DISK).expect("a file");
    assert!(succeeds(
        "cc",
        &["-shared", "-fPIC", &source, "-o", &library]
    ));
    let builder = Node::builder().env("LD_PRELOAD", &library);
    let node = builder.env("HANGS_WHILE", &hangs).start();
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
    let status = node.cli(&["raft", "status"]);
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
