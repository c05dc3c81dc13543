//! `qiang restore` from an archive that has followed two generations of one cluster.

use super::{Archive, WITHIN, feed_end, has_order, sell, text};
use qiang_tests::{Node, wait_until};

#[test]
fn the_series_that_has_lost_to_a_waiting_restore_is_named_and_stays_restorable() {
    let mut source = Node::start();
    source.promotion("A").quantity(10).create();
    let mut archive = Archive::of(&source, &[]);
    let too_early = archive.wait_for(&source);
    sell(&source, "real");
    archive.wait_for(&source);
    archive.kill();

    archive.restore("attempt", &["--until", &too_early]).ok();
    let mut attempt = Node::builder().data_dir(&archive.home.path().join("attempt")).prepare();
    attempt.set_flags(&["--peers", &source.peer_address()]);
    attempt.launch(false);
    wait_until(WITHIN, "the attempt has lost", || {
        let reason = attempt.try_get("/readyz").map_err(|error| error.to_string())?.text;
        reason.contains("has lost").then_some(()).ok_or(reason)
    });

    // This only reverses the verdict, so the attempt still waits.
    attempt.cli(&["raft", "take-over", "--yes"]).ok();
    archive.start(&attempt.http_address(), &[]);
    archive.wait_for(&attempt);
    let first = archive.dir().join(format!("0001-{}", text(&archive.series()[0]["history"])));
    let marker = first.join(format!("lost-to-{}", feed_end(&attempt).0));
    wait_until(WITHIN, "the archive knows the verdict", || {
        marker.exists().then_some(()).ok_or_else(|| archive.log())
    });
    archive.kill();
    attempt.kill();
    source.kill();

    archive.restore("second", &[]).fails_naming(2, &["no take-over", "choose --series 1."]);
    assert!(has_order(&archive.restored("second", &["--series", "1"]), "real"));
}

#[test]
fn a_plain_restore_skips_the_generation_that_has_lost() {
    let mut source = Node::start();
    source.promotion("A").quantity(10).create();
    let mut archive = Archive::of(&source, &[]);
    sell(&source, "real");
    archive.wait_for(&source);
    archive.kill();
    let mut mistake = archive.restored("mistake", &[]);
    sell(&mistake, "mistake");
    // The source wins only if it has accepted more changes since the two parted.
    sell(&source, "second");
    sell(&source, "third");
    archive.start(&mistake.http_address(), &[]);
    archive.wait_for(&mistake);

    mistake.kill();
    mistake.set_flags(&["--peers", &source.peer_address()]);
    mistake.launch(false);
    let marker = format!("lost-to-{}", feed_end(&source).0);
    wait_until(WITHIN, "the archive knows the verdict", || {
        let mut series = archive.dir().read_dir().expect("an archive").flatten();
        let is_marked = series.any(|series| series.path().join(&marker).exists());
        is_marked.then_some(()).ok_or_else(|| archive.log())
    });
    archive.kill();
    source.kill();
    assert_eq!(archive.restore("plain", &[]).json()["series"], 1);
    let chosen = archive.restored("chosen", &["--series", "2"]);
    assert!(has_order(&chosen, "mistake"));

    let first = archive.series()[0]["history"].clone();
    let first = format!("0001-{}", first.as_str().expect("a history id"));
    std::fs::remove_dir_all(archive.dir().join(first)).expect("deleted");
    let refused = archive.restore("without-winner", &[]);
    refused.fails_naming(2, &["has lost to another generation", "--series 2"]);
}
