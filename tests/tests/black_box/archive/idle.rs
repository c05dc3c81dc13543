//! The archive of an idle cluster records up to when it is complete.

use super::{Archive, WITHIN, has_order, sell, text};
use qiang_tests::{Node, parse_rfc3339_ms, rfc3339, wait_until};
use std::fs;

/// Sells one unit, and waits until the archive covers a later time. Returns that time.
fn sell_and_idle(node: &Node, archive: &Archive) -> String {
    node.promotion("A").quantity(10).create();
    sell(node, "last");
    archive.wait_for(node);
    let later = rfc3339(1);
    wait_until(WITHIN, "the archive covers the idle time", || {
        let until = text(&archive.series()[0]["until"]);
        let covers = parse_rfc3339_ms(&until) >= parse_rfc3339_ms(&later);
        covers.then_some(()).ok_or(until)
    });
    later
}

#[test]
fn an_idle_time_is_restorable_but_not_a_time_after_the_cluster_was_lost() {
    let mut node = Node::start();
    let archive = Archive::of(&node, &[]);
    let idle = sell_and_idle(&node, &archive);
    node.kill();
    let lost = rfc3339(1);
    archive.wait_for_metric("qiang_archive_lag_seconds", |lag| lag > 2.0);
    let refused = archive.restore("lost", &["--until", &lost]);
    refused.fails_naming(2, &["ends at"]);
    let restored = archive.restored("idle", &["--until", &idle]);
    assert!(has_order(&restored, "last"));
}

#[test]
fn idle_marks_do_not_cover_for_missing_segments() {
    let node = Node::start();
    let mut archive = Archive::of(&node, &[]);
    let idle = sell_and_idle(&node, &archive);
    archive.kill();
    for segment in archive.files_ending_in("segment") {
        fs::remove_file(segment).expect("the archiver has stopped");
    }
    let until = text(&archive.series()[0]["until"]);
    assert!(parse_rfc3339_ms(&until) < parse_rfc3339_ms(&idle));
    let refused = archive.restore("new", &["--until", &idle]);
    refused.fails_naming(2, &["ends at"]);
}

#[test]
fn the_idle_marks_of_a_generation_that_has_lost_cover_nothing() {
    let node = Node::start();
    let mut archive = Archive::of(&node, &[]);
    let idle = sell_and_idle(&node, &archive);
    archive.kill();
    let mark = archive.files_ending_in("mark").pop().expect("a mark");
    let series = mark.ancestors().nth(2).expect("the folder of its series");
    fs::write(series.join("lost-to-0123456789abcdef"), "").expect("a writable folder");
    let refused = archive.restore("new", &["--until", &idle]);
    refused.fails_naming(2, &["ends at"]);
}

#[test]
fn old_idle_marks_are_pruned() {
    let node = Node::start();
    let mut archive = Archive::of(&node, &[]);
    let first = wait_until(WITHIN, "the archive has an idle mark", || {
        let mark = archive.files_ending_in("mark").pop();
        mark.ok_or_else(|| archive.log())
    });
    archive.kill();
    let flags = ["--base-interval", "100ms", "--keep", "1ms"];
    archive.start(&node.http_address(), &flags);
    archive.wait_for_bases(|_| !first.exists());
}
