//! The archiver starts over when its files are deleted, or when its volume is replaced or hangs.

use super::{Archive, WITHIN, feed_end, has_order, name_of, sell, text};
use qiang_tests::{Node, SmallDisk, binary, free_port, run, skip, succeeds, wait_until};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const STARTS_OVER: &str = "The archiver starts over";
const CHECK_FAILS: &str = "has lost files, or cannot be written";
const GAP_METRIC: &str = "qiang_archive_gap_timestamp_seconds";

fn node_with_sale() -> Node {
    let node = Node::start();
    node.promotion("A").quantity(100).create();
    node
}

/// Sells each order into a segment of its own.
fn archive_orders(archive: &Archive, node: &Node, orders: &[&str]) {
    for order in orders {
        sell(node, order);
        archive.wait_for(node);
    }
}

/// Stops the archiver, gives its only series this number, and takes the directory away.
fn unmount(archive: &mut Archive, number: u32) -> PathBuf {
    archive.kill();
    let base = archive.files_ending_in("backup").remove(0);
    let series = base.ancestors().nth(2).expect("the series");
    let name = format!("{number:04}{}", &name_of(series)[4..]);
    fs::rename(series, archive.dir().join(name)).expect("the series");

    let volume = archive.home.path().join("volume");
    fs::rename(archive.dir(), &volume).expect("the archive");
    volume
}

/// Imitates a mount, which hides the directory's files.
fn mount(archive: &Archive, volume: &Path) {
    fs::rename(archive.dir(), archive.home.path().join("hidden")).expect("the mount point");
    fs::rename(volume, archive.dir()).expect("the volume");
}

/// A command that runs in the archiver's mount namespace.
fn beside_archiver(archive: &Archive, words: &[&str]) -> Command {
    let pid = archive.process.as_ref().expect("the archiver runs").id();
    let mut command = Command::new("nsenter");
    command.args(["--mount", "--target", &pid.to_string()]).args(words).arg(archive.dir());
    command
}

#[track_caller]
fn wait_for_log(archive: &Archive, part: &str) {
    wait_until(WITHIN, part, || {
        let log = archive.log();
        log.contains(part).then_some(()).ok_or(log)
    });
}

#[track_caller]
fn wait_for_check(node: &Node, part: &str) {
    wait_until(WITHIN, part, || {
        let lines = node.cli(&["check"]).stdout;
        lines.contains(part).then_some(()).ok_or(lines)
    });
}

#[track_caller]
fn assert_restores(archive: &Archive, orders: &[&str]) {
    let restored = archive.restored("new", &["--copy"]);
    for order in orders {
        assert!(has_order(&restored, order), "{order} is missing\n{}", archive.log());
    }
}

#[test]
fn a_volume_that_is_mounted_late_gets_every_order_and_the_lock() {
    for number in [1, 3] {
        let node = node_with_sale();
        let mut archive = Archive::of(&node, &[]);
        archive_orders(&archive, &node, &["on-volume"]);
        let volume = unmount(&mut archive, number);
        archive.start(&node.http_address(), &[]);
        archive_orders(&archive, &node, &["hidden-1", "hidden-2"]);

        mount(&archive, &volume);
        archive_orders(&archive, &node, &["after"]);

        let series = archive.series();
        assert_eq!((series.len(), &series[0]["number"]), (1, &number.into()), "{series:?}");
        assert_restores(&archive, &["on-volume", "hidden-1", "hidden-2", "after"]);
        assert!(archive.log().contains(STARTS_OVER), "{}", archive.log());
        let mut second = archive.command(&["archive"]);
        run(second.args(["--server", &node.http_address()])).fails_naming(2, &["another"]);
    }
}

#[test]
fn a_relative_path_does_not_hide_a_volume_that_is_mounted_late() {
    let node = node_with_sale();
    let mut archive = Archive::of(&node, &[]);
    let volume = unmount(&mut archive, 1);
    fs::create_dir(archive.dir()).expect("the mount point");
    let mut relative = Command::new(binary());
    relative.args(["archive", "."]).current_dir(archive.dir());
    archive.start_command(relative, &node.http_address(), &[]);
    archive_orders(&archive, &node, &["hidden"]);

    mount(&archive, &volume);
    archive_orders(&archive, &node, &["after"]);

    assert_restores(&archive, &["hidden", "after"]);
}

#[test]
fn a_hung_file_system_fails_the_check_until_a_good_one_replaces_it() {
    let device = fs::File::options().read(true).write(true).open("/dev/fuse");
    let (Ok(device), true) = (device, succeeds("unshare", &["--mount", "true"])) else {
        return skip("a hung file system needs /dev/fuse and a mount namespace");
    };

    let node = node_with_sale();
    let mut archive = Archive::of(&node, &[]);
    archive.kill();
    let mut isolated = Command::new("unshare");
    isolated.arg("--mount").arg(binary()).arg("archive").arg(archive.dir());
    archive.start_command(isolated, &node.http_address(), &[]);
    archive_orders(&archive, &node, &["before"]);

    // Nobody serves this FUSE device, so every call blocks for as long as the device is open.
    let options = "fd=0,rootmode=40000,user_id=0,group_id=0";
    let mounted = beside_archiver(&archive, &["mount", "-i", "-t", "fuse", "-o", options, "hung"])
        .stdin(device.try_clone().expect("a file descriptor"))
        .status();
    if !mounted.is_ok_and(|status| status.success()) {
        return skip("a FUSE file system cannot be mounted");
    }

    sell(&node, "meanwhile");
    wait_for_log(&archive, &format!("does not respond. {STARTS_OVER}"));
    wait_for_check(&node, CHECK_FAILS);

    // The calls that are blocked stay blocked.
    run(&mut beside_archiver(&archive, &["umount", "-i", "--lazy", "--no-canonicalize"])).ok();
    wait_for_check(&node, "ok       backup");
    assert_eq!(archive.series().len(), 1);
    assert_restores(&archive, &["before", "meanwhile"]);
}

#[test]
fn a_volume_that_is_mounted_before_the_first_base_backup_is_resumed() {
    let mut node = node_with_sale();
    let mut archive = Archive::of(&node, &[]);
    let volume = unmount(&mut archive, 3);
    node.kill();
    archive.start(&node.http_address(), &[]);
    archive.wait_for_metric("qiang_archive_failures_total", |count| count > 0.0);

    mount(&archive, &volume);
    node.restart();
    archive_orders(&archive, &node, &["after"]);

    assert_eq!(archive.series().len(), 1);
    assert_restores(&archive, &["after"]);
}

#[test]
fn an_empty_mount_point_stays_empty_and_fails_the_check_until_the_volume_returns() {
    let node = node_with_sale();
    let archive = Archive::of(&node, &[]);
    wait_for_check(&node, "ok       backup");
    let volume = archive.home.path().join("volume");
    fs::rename(archive.dir(), &volume).expect("the archive");
    fs::create_dir(archive.dir()).expect("the mount point");

    sell(&node, "meanwhile");
    wait_for_log(&archive, "is missing, so nothing is archived");
    wait_for_check(&node, CHECK_FAILS);
    assert_eq!(fs::read_dir(archive.dir()).expect("the mount point").count(), 0);

    mount(&archive, &volume);
    wait_for_check(&node, "ok       backup");
    assert_eq!(archive.series().len(), 1);
    assert_restores(&archive, &["meanwhile"]);
}

#[test]
fn a_volume_that_another_archiver_has_locked_fails_the_check() {
    let node = node_with_sale();
    let archive = Archive::of(&node, &[]);
    wait_for_check(&node, "ok       backup");
    let volume = archive.home.path().join("volume");
    fs::create_dir_all(volume.join("incomplete")).expect("the volume");
    let lock = fs::File::create(volume.join("incomplete/lock")).expect("the lock");
    lock.lock().expect("the lock is free");

    mount(&archive, &volume);

    wait_for_log(&archive, "another `qiang archive` is writing");
    wait_for_check(&node, CHECK_FAILS);
    assert_eq!(archive.all_files(), Vec::<PathBuf>::new());
}

#[test]
fn a_deleted_newest_segment_is_fetched_again() {
    let node = node_with_sale();
    let archive = Archive::of(&node, &[]);
    archive_orders(&archive, &node, &["o-1", "o-2"]);
    let newest = archive.files_ending_in("segment").pop().expect("a segment");

    fs::remove_file(&newest).expect("a segment");
    wait_for_log(&archive, &format!("{} is gone. {STARTS_OVER}", name_of(&newest)));
    archive.wait_for(&node);

    assert_eq!(archive.series().len(), 1);
    assert_restores(&archive, &["o-1", "o-2"]);
}

#[test]
fn a_series_with_a_gap_is_not_resumed_after_a_loss() {
    let node = node_with_sale();
    let archive = Archive::of(&node, &[]);
    let orders = ["o-1", "o-2", "o-3", "o-4"];
    archive_orders(&archive, &node, &orders);
    let segments = archive.files_ending_in("segment");

    fs::remove_file(&segments[1]).expect("a segment");
    fs::remove_file(&segments[segments.len() - 1]).expect("a segment");
    archive.wait_for_bases(|bases| bases.len() == 2);

    assert_restores(&archive, &orders);
}

#[test]
fn a_restart_does_not_resume_behind_a_gap() {
    let node = node_with_sale();
    let mut archive = Archive::of(&node, &[]);
    archive_orders(&archive, &node, &["o-1", "o-2", "o-3"]);
    archive.kill();
    fs::remove_file(&archive.files_ending_in("segment")[1]).expect("a segment");
    let kept = archive.files();

    archive.start(&node.http_address(), &[]);
    archive_orders(&archive, &node, &["after"]);

    assert_restores(&archive, &["o-1", "o-2", "o-3", "after"]);
    assert!(kept.iter().all(|file| file.exists()));
    archive.wait_for_metric(GAP_METRIC, |at| at > 0.0);
}

#[test]
fn an_unreadable_segment_starts_a_new_series() {
    let node = node_with_sale();
    let mut archive = Archive::of(&node, &[]);
    archive_orders(&archive, &node, &["o-1", "o-2"]);
    archive.kill();

    // Reading a directory fails, also for root.
    let segment = &archive.files_ending_in("segment")[0];
    fs::remove_file(segment).expect("a segment");
    fs::create_dir(segment).expect("a directory");

    archive.start(&node.http_address(), &[]);
    archive_orders(&archive, &node, &["after"]);
    assert_restores(&archive, &["o-1", "o-2", "after"]);
}

#[test]
fn a_segment_that_is_cut_off_starts_a_new_series() {
    let node = node_with_sale();
    let archive = Archive::of(&node, &[]);
    archive_orders(&archive, &node, &["before"]);

    let copy = archive.home.path().join("cut");
    fs::write(&copy, "").expect("a file");
    let last = archive.files_ending_in("segment").pop().expect("a segment");
    fs::rename(copy, last).expect("the segment is replaced");

    archive.wait_for_metric(GAP_METRIC, |at| at > 0.0);
    assert_restores(&archive, &["before"]);
}

#[test]
fn deleted_series_are_reported_as_a_gap_and_keep_their_numbers() {
    let node = node_with_sale();
    let archive = Archive::of(&node, &[]);
    archive_orders(&archive, &node, &["before"]);

    let first = archive.dir().join(format!("0001-{}", feed_end(&node).0));
    fs::rename(first, archive.home.path().join("deleted")).expect("the series");
    archive_orders(&archive, &node, &["after"]);

    let series = archive.series();
    assert_eq!((series.len(), &series[0]["number"]), (1, &2.into()), "{series:?}");
    archive.wait_for_metric(GAP_METRIC, |at| at > 0.0);
    assert_restores(&archive, &["before", "after"]);
}

#[test]
fn a_restore_asks_for_a_series_if_a_lower_number_ends_later() {
    let node = node_with_sale();
    let mut archive = Archive::of(&node, &[]);
    archive_orders(&archive, &node, &["early"]);
    let copy = unmount(&mut archive, 2);

    // The archiver counts from 1 again, and a copy receives the series of both archives.
    archive.start(&node.http_address(), &[]);
    archive.wait_for(&node);
    archive_orders(&archive, &node, &["late"]);
    archive.kill();
    let old = format!("0002-{}", feed_end(&node).0);
    fs::rename(copy.join(&old), archive.dir().join(&old)).expect("the old series");

    let refused = archive.restore("refused", &["--copy"]);
    refused.fails_naming(2, &["--series 1 for the latest orders", "--series 2"]);
    assert!(has_order(&archive.restored("chosen", &["--copy", "--series", "1"]), "late"));

    let last_change = node.changes("").pop().expect("the last grant");
    let by_time = archive.restore("by-time", &["--copy", "--until", &text(&last_change["at"])]);
    assert_eq!(by_time.json()["series"], 1);
}

#[test]
fn a_series_that_ends_in_the_future_is_not_preferred_and_not_pruned() {
    let node = node_with_sale();
    let mut archive = Archive::of(&node, &[]);
    archive_orders(&archive, &node, &["o-1", "o-2"]);
    archive.kill();

    // An idle mark dates the end of series 1, and a damaged segment starts series 2.
    let idle = archive.dir().join(format!("0001-{}/idle", feed_end(&node).0));
    fs::create_dir_all(&idle).expect("a directory");
    fs::write(idle.join("000000000000-000000-21000101T000000.000Z.mark"), "").expect("a mark");
    fs::remove_file(&archive.files_ending_in("segment")[0]).expect("a segment");
    let first_series = archive.files();

    // Pruning deletes the first base backups of series 2.
    archive.start(&node.http_address(), &["--base-interval", "50ms", "--keep", "1ms"]);
    wait_for_log(&archive, "older than --keep");
    archive.kill();
    assert!(first_series.iter().all(|file| file.exists()));

    let by_time = archive.restore("by-time", &["--copy", "--until", "2099-01-01T00:00:00Z"]);
    by_time.fails_naming(2, &["series 2 of the archive ends at"]);
    archive.restore("end", &["--copy"]).fails_naming(2, &["a clock was wrong"]);
}

#[test]
fn pruning_the_newest_segment_is_no_loss() {
    let node = node_with_sale();
    let archive = Archive::of(&node, &["--base-interval", "50ms", "--keep", "1ms"]);

    for order in ["o-1", "o-2"] {
        archive_orders(&archive, &node, &[order]);
        archive.wait_for_bases(|_| archive.files_ending_in("segment").is_empty());
    }

    archive.wait_for_metric("qiang_archive_failures_total", |count| count < 1.0);
    assert!(!archive.log().contains(STARTS_OVER), "{}", archive.log());
}

#[test]
fn a_deleted_base_backup_fails_the_check_until_the_archiver_has_replaced_it() {
    let node = node_with_sale();
    let archive = Archive::of(&node, &[]);
    archive_orders(&archive, &node, &["before"]);
    wait_for_check(&node, "ok       backup");
    let bases = archive.files_ending_in("backup");

    // Without this folder, the archiver cannot write a new base backup.
    let (incomplete, away) = (archive.dir().join("incomplete"), node.scratch("away"));
    fs::rename(&incomplete, &away).expect("the folder");
    fs::remove_file(&bases[0]).expect("the base backup");
    wait_for_check(&node, CHECK_FAILS);
    archive.wait_for_metric("qiang_archive_base_timestamp_seconds", |at| at < 1.0);

    fs::rename(&away, &incomplete).expect("the folder");
    wait_for_check(&node, "ok       backup");
    assert_restores(&archive, &["before"]);
}

#[test]
fn a_full_volume_fails_the_check_until_the_archive_has_caught_up() {
    let disk = match SmallDisk::mount(16) {
        Ok(disk) => disk,
        Err(why) => return skip(&format!("a full archive volume: {why}")),
    };
    let node = node_with_sale();
    let mut archive = Archive {
        home: tempfile::tempdir().expect("a temporary directory"),
        process: None,
        metrics_address: format!("127.0.0.1:{}", free_port()),
    };
    let volume = disk.path().join("archive");
    fs::create_dir(&volume).expect("a directory");
    std::os::unix::fs::symlink(volume, archive.dir()).expect("a link");
    archive.start(&node.http_address(), &[]);
    archive_orders(&archive, &node, &["before"]);
    wait_for_check(&node, "ok       backup");

    let filler = disk.fill();
    sell(&node, "during");
    wait_for_check(&node, CHECK_FAILS);

    fs::remove_file(filler).expect("the test's own file");
    wait_for_check(&node, "ok       backup");
}
