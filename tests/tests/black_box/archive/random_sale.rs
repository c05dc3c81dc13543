//! A random sale during which the node and the archiver are killed. `TEST_SEED` repeats the
//! choices.

use super::{Archive, text};
use qiang_tests::{Node, Random, SalesState, Shop, cursor_in};
use serde_json::Value;

/// Kills of the node, the archiver or both.
const KILLS: u64 = 5;

/// Base backups are frequent, so that kills also interrupt them.
const FLAGS: [&str; 2] = ["--base-interval", "150ms"];

#[test]
fn after_random_kills_every_restored_state_equals_the_state_at_its_cursor() {
    let mut random = Random::from_environment();
    let mut node = Node::start();
    let mut shop = Shop::open(&node, &random);
    let mut archive = Archive::of(&node, &FLAGS);
    let first = archive.wait_for(&node);
    shop.start(&node, 4);
    for _ in 0..KILLS {
        shop.wait_for(20 + random.below(80));
        let (kills_node, kills_archiver) =
            *random.pick(&[(true, false), (false, true), (true, true)]);
        if kills_node {
            node.kill();
        }
        if kills_archiver {
            archive.kill();
            // Whatever the kill interrupted, the finished files are a valid archive.
            assert_eq!(archive.series().len(), 1, "{}", archive.log());
            archive.start(&node.http_address(), &FLAGS);
        }
        if kills_node {
            node.restart();
        }
    }
    shop.wait_for(20);
    shop.stop();
    archive.wait_for(&node);
    archive.kill();
    assert_eq!(archive.series().len(), 1, "{}", archive.log());

    let mut changes = node.changes("");
    changes.retain(|change| text(&change["cursor"]) > first);
    // A restore goes beyond a cursor that lies before the withdrawals of an earlier change.
    let entry = |change: &Value| cursor_in(change, "cursor") >> 16;
    let withdrawing = changes.iter().filter(|change| change["restocked"] == false);
    let withdrawing: Vec<u64> = withdrawing.map(entry).collect();
    let exact = changes.iter().filter(|change| !withdrawing.contains(&entry(change)));
    let by_cursor = *random.pick(&exact.collect::<Vec<_>>());
    let time = text(&random.pick(&changes)["at"]);
    let by_time = changes.iter().take_while(|change| text(&change["at"]) <= time);
    let by_time = cursor_in(by_time.last().expect("a change at that time"), "cursor");
    let cursor = text(&by_cursor["cursor"]);
    for (name, flags, reaches) in [
        ("cursor", &["--until", &cursor][..], cursor_in(by_cursor, "cursor")),
        ("time", &["--until", &time][..], by_time),
        ("end", &[][..], u64::MAX),
    ] {
        eprintln!("restoring {flags:?}");
        let (expected, restored) = (SalesState::at(&node, reaches), archive.restored(name, flags));
        restored.cli(&["raft", "take-over", "--yes"]).ok();
        expected.assert_is_served_by(&restored, &shop.grabs());
        expected.assert_limits_hold_in(&restored);
    }
}
