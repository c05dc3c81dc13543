//! A gap or a damaged file is named by `verify` and by `restore`, and is never skipped.

use super::{Archive, has_order, name_of, sell, text};
use qiang_tests::Node;
use std::fs;
use std::path::{Path, PathBuf};

/// Replaces a finished file, which is read-only. Returns its previous content.
fn replace(file: &Path, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let before = fs::read(file).expect("a file of the archive");
    let mut bytes = before.clone();
    change(&mut bytes);
    fs::remove_file(file).expect("a file of the archive");
    fs::write(file, bytes).expect("a new file");
    before
}

fn flip(bytes: &mut [u8]) {
    bytes[bytes.len() / 2] ^= 1;
}

/// A stopped archiver whose last three segments hold the orders `o-1`, `o-2` and `o-3`. Also
/// returns the cursor after `o-1`.
fn three_orders(node: &Node) -> (Archive, String) {
    node.promotion("A").quantity(10).create();
    let mut archive = Archive::of(node, &[]);
    let [after_first, ..] = ["o-1", "o-2", "o-3"].map(|order| {
        sell(node, order);
        archive.wait_for(node)
    });
    archive.kill();
    (archive, after_first)
}

/// The first segment that contains `order`.
fn segment_of(archive: &Archive, order: &str) -> PathBuf {
    let has_order = |file: &PathBuf| {
        let bytes = fs::read(file).expect("a segment");
        let mut windows = bytes.windows(order.len());
        windows.any(|window| window == order.as_bytes())
    };
    let found = archive.files_ending_in("segment").into_iter().find(has_order);
    found.expect("the order is archived")
}

#[track_caller]
fn assert_refused(archive: &Archive, parts: &[&str]) {
    archive.verify().fails_naming(6, parts);
    archive.restore("refused", &[]).fails_naming(6, parts);
    assert!(!archive.home.path().join("refused").exists());
}

#[test]
fn damaged_and_missing_files_are_named_and_earlier_points_stay_restorable() {
    let node = Node::start();
    let (archive, after_first) = three_orders(&node);
    let (second, third) = (segment_of(&archive, "o-2"), segment_of(&archive, "o-3"));
    let base = archive.files_ending_in("backup").remove(0);
    let other = fs::read(&third).expect("a segment");
    for file in [&base, &second] {
        let intact = replace(file, |bytes| flip(bytes));
        assert_refused(&archive, &[name_of(file), "checksum"]);
        replace(file, |bytes| *bytes = intact[..intact.len() - 9].to_vec());
        assert_refused(&archive, &[name_of(file), "truncated"]);
        replace(file, |bytes| bytes.clone_from(&other));
        assert_refused(&archive, &[name_of(file)]);
        replace(file, |bytes| *bytes = intact);
        assert_eq!(archive.series().len(), 1);
    }

    fs::remove_file(&second).expect("a segment");
    assert_refused(&archive, &["gap: log entries", "are missing"]);
    let restored = archive.restored("before", &["--until", &after_first]);
    assert!(has_order(&restored, "o-1") && !has_order(&restored, "o-2"));
    fs::remove_file(&base).expect("a base backup");
    assert_refused(&archive, &["the base backup is missing"]);
}

#[test]
fn a_time_target_does_not_skip_the_damaged_segment_that_follows_it() {
    let node = Node::start();
    let (archive, after_first) = three_orders(&node);
    let granted = node.changes("");
    let first = granted.iter().find(|change| change["order_id"] == "o-1");
    let time = text(&first.expect("the first grant")["at"]);
    let second = segment_of(&archive, "o-2");
    replace(&second, |bytes| flip(bytes));
    let refused = archive.restore("refused", &["--until", &time]);
    refused.fails_naming(6, &[name_of(&second), "--until"]);
    let restored = archive.restored("before", &["--until", &after_first]);
    assert!(has_order(&restored, "o-1") && !has_order(&restored, "o-2"));
}

#[test]
fn a_damaged_last_segment_is_kept_and_a_new_series_starts() {
    let node = Node::start();
    let (mut archive, _) = three_orders(&node);
    let last = archive.files_ending_in("segment").pop().expect("a segment");
    replace(&last, |bytes| flip(bytes));
    archive.start(&node.http_address(), &[]);
    archive.wait_for_metric("qiang_archive_gap_timestamp_seconds", |at| at > 0.0);
    assert!(archive.log().contains(name_of(&last)), "{}", archive.log());
    archive.verify().fails_naming(6, &[name_of(&last)]);
    assert!(has_order(&archive.restored("new", &[]), "o-3"));
}

#[test]
fn nothing_is_pruned_in_favour_of_a_damaged_base_backup() {
    let node = Node::start();
    let (mut archive, _) = three_orders(&node);
    for count in [2, 3] {
        archive.start(&node.http_address(), &["--base-now"]);
        archive.wait_for_bases(|bases| bases.len() == count);
        archive.kill();
    }
    let (files, bases) = (archive.files(), archive.files_ending_in("backup"));
    replace(&bases[1], |bytes| flip(bytes));
    archive.start(&node.http_address(), &["--keep", "1ms"]);
    archive.wait_for_metric("qiang_archive_failures_total", |count| count > 0.0);
    assert!(files.iter().all(|file| file.exists()), "{}", archive.log());
    archive.verify().fails_naming(6, &[name_of(&bases[1])]);
}
