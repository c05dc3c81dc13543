//! The incarnation (cluster epoch) and the other identity fields. They survive reopening, and the
//! incarnation never decreases.

use std::fs;
use std::path::Path;

use qiang_storage::{
    FIRST_START_FORMAT, FORMAT_VERSION, Identity, IdentityError, OpenError, Store,
};

use crate::common::{append, check, content, identity, log, open, small};

/// The parsed `identity.json`.
fn on_disk(dir: &Path) -> serde_json::Value {
    serde_json::from_str(&fs::read_to_string(dir.join("identity.json")).unwrap()).unwrap()
}

fn of_incarnation(incarnation: u64) -> Identity {
    Identity { incarnation, ..identity() }
}

#[test]
fn an_incarnation_survives_reopening_and_wins_over_the_one_given() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    assert_eq!(store.identity().incarnation, 1, "a new cluster");
    append(&log(&store, 1), 0..5).unwrap();
    store.set_incarnation(3, None, None).unwrap();
    assert_eq!(store.identity(), of_incarnation(3));
    store.close();
    assert_eq!(Identity::read(dir.path()).unwrap(), Some(of_incarnation(3)));

    for given in [1, 3, 9] {
        let store = Store::open(dir.path(), &of_incarnation(given), &small()).unwrap();
        assert_eq!(store.identity(), of_incarnation(3), "opened as {given}");
        check(&log(&store, 1), 0..5, 1000);
    }
    let offline = Store::open_offline(dir.path()).unwrap();
    assert_eq!(offline.identity(), of_incarnation(3));
}

#[test]
fn an_incarnation_never_goes_down() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.set_incarnation(4, None, None).unwrap();
    let before = on_disk(dir.path());
    for lower in [0, 1, 3] {
        let error = store.set_incarnation(lower, None, None).unwrap_err();
        assert!(
            matches!(&error, IdentityError::Backwards { found: 4, given, .. } if *given == lower),
            "{error}"
        );
    }
    assert_eq!(store.identity().incarnation, 4);
    assert_eq!(on_disk(dir.path()), before);
    store.set_incarnation(4, None, None).unwrap();
    store.set_incarnation(5, None, None).unwrap();
    assert_eq!(on_disk(dir.path())["incarnation"], 5);
}

#[test]
fn outlived_by_is_kept_until_the_node_reaches_that_incarnation() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.set_incarnation(2, None, None).unwrap();
    for not_later in [0, 1, 2] {
        store.set_outlived_by(not_later).unwrap();
        assert_eq!(store.identity(), of_incarnation(2), "{not_later}");
    }
    store.set_outlived_by(5).unwrap();
    store.set_outlived_by(4).unwrap();
    let outlived = Identity { outlived_by: Some(5), ..of_incarnation(2) };
    assert_eq!(store.identity(), outlived);
    store.close();
    let store = open(dir.path());
    assert_eq!(store.identity(), outlived);
    store.set_incarnation(4, None, None).unwrap();
    assert_eq!(store.identity().outlived_by, Some(5), "4 is not yet 5");
    store.set_incarnation(5, None, None).unwrap();
    assert_eq!(store.identity(), of_incarnation(5));
}

#[test]
fn a_directory_may_begin_in_a_later_incarnation() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), &of_incarnation(6), &small()).unwrap();
    assert_eq!(store.identity(), of_incarnation(6));
    assert_eq!(on_disk(dir.path())["incarnation"], 6);
}

#[test]
fn a_directory_of_the_first_format_opens_in_the_first_incarnation() {
    let dir = tempfile::tempdir().unwrap();
    append(&log(&open(dir.path()), 1), 0..5).unwrap();
    let text = r#"{"format": 1, "cluster_id": "sale-2026", "node_id": 7}"#;
    fs::write(dir.path().join("identity.json"), text).unwrap();
    let store = open(dir.path());
    // In format 1, each shard had its own log and no node had joined.
    let first = Identity { logs: 16, has_history: true, ..identity() };
    assert_eq!(store.identity(), first);
    check(&log(&store, 1), 0..5, 1000);
    assert_eq!(on_disk(dir.path())["format"], FIRST_START_FORMAT);
    store.set_incarnation(2, None, None).unwrap();
    assert_eq!(on_disk(dir.path())["incarnation"], 2);
    assert_eq!(on_disk(dir.path())["format"], FIRST_START_FORMAT);
}

#[test]
fn a_format_is_raised_only_when_asked_and_stays_whatever_else_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let format = || on_disk(dir.path())["format"].clone();
    open(dir.path()).set_has_history().unwrap();
    let store = open(dir.path());
    assert_eq!(format(), FIRST_START_FORMAT);
    store.raise_format(FORMAT_VERSION).unwrap();
    assert_eq!(format(), FORMAT_VERSION);
    store.raise_format(FIRST_START_FORMAT).unwrap();
    store.set_incarnation(2, None, None).unwrap();
    assert_eq!(format(), FORMAT_VERSION);
    drop(store);
    let store = open(dir.path());
    store.set_outlived_by(3).unwrap();
    assert_eq!(store.format(), FORMAT_VERSION);
    assert_eq!(format(), FORMAT_VERSION);
}

#[test]
fn a_leftover_of_an_interrupted_update_is_not_used_as_the_identity() {
    let dir = tempfile::tempdir().unwrap();
    append(&log(&open(dir.path()), 1), 0..5).unwrap();
    // Simulate a crash before the rename, with a partly written file.
    for cut in [0, 20, 60] {
        let whole = fs::read(dir.path().join("identity.json")).unwrap();
        fs::write(dir.path().join("identity.json.next"), &whole[..cut]).unwrap();
        let store = open(dir.path());
        assert_eq!(store.identity(), of_incarnation(1));
        check(&log(&store, 1), 0..5, 1000);
    }
    open(dir.path()).set_incarnation(2, None, None).unwrap();
    assert_eq!(open(dir.path()).identity(), of_incarnation(2));

    // If `identity.json` is lost, the leftover file must not look like an unfinished creation.
    // Restarting the creation would delete the log.
    fs::rename(dir.path().join("identity.json"), dir.path().join("identity.json.next")).unwrap();
    let before = content(dir.path());
    let refused = Store::open(dir.path(), &identity(), &small()).err();
    assert!(matches!(refused, Some(OpenError::NotADataDirectory { .. })));
    assert_eq!(content(dir.path()), before);
}

#[test]
fn an_incarnation_that_cannot_be_written_is_an_error_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    // A directory at this path makes writing the new identity fail.
    fs::create_dir(dir.path().join("identity.json.next")).unwrap();
    let error = store.set_incarnation(2, None, None).unwrap_err();
    assert!(matches!(error, IdentityError::Io { .. }), "{error}");
    assert_eq!(store.identity().incarnation, 1);
    fs::remove_dir(dir.path().join("identity.json.next")).unwrap();
    drop(store);
    let offline = Store::open_offline(dir.path()).unwrap();
    assert!(matches!(offline.set_incarnation(2, None, None), Err(IdentityError::ReadOnly { .. })));
    assert_eq!(on_disk(dir.path())["incarnation"], 1);
}

#[test]
fn the_history_defaults_to_the_cluster_id_and_persists_once_set() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let cluster = identity().cluster_id;
    assert_eq!(store.identity().history(), cluster);
    store.set_incarnation(2, None, None).unwrap();
    assert_eq!(store.identity().history(), cluster);
    store.set_incarnation(3, Some("another".to_owned()), None).unwrap();
    store.set_incarnation(4, None, None).unwrap();
    store.close();
    assert_eq!(open(dir.path()).identity().history(), "another");
}

#[test]
fn a_loss_of_orders_outlasts_a_restart_and_later_incarnations() {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).set_incarnation(2, None, Some(2)).unwrap();
    open(dir.path()).set_incarnation(3, None, None).unwrap();
    assert_eq!(open(dir.path()).identity().lost_orders_in, Some(2));
}
