//! Tests that a backup file round-trips, and that any damage is detected.

use qiang_engine::Replica;
use qiang_engine::executor::SingleThread;

use super::*;
use crate::base::cluster::state::MetaState;
use crate::operation::backup::{inspect, verify};
use crate::replication::log::group_id::GROUPS;

/// The distribution of shards in an old backup with one log per shard.
fn sixteen_logs() -> LogLayout {
    LogLayout::over(16).expect("a valid number of logs")
}

fn header() -> Header {
    let cut = |group: GroupId| Cut {
        group: group.0,
        index: 100 + u64::from(group.0),
        term: 3,
        leader: 2,
    };
    Header {
        cluster_id: "93f7".to_owned(),
        incarnation: 2,
        node_id: 1,
        version: "0.1.0".to_owned(),
        at: UnixMs(1_000),
        cuts: groups_of(sixteen_logs()).map(cut).collect(),
    }
}

/// A group's state: empty for the first group, more than a block for the second, and various sizes
/// for the rest.
fn state(group: u16) -> Vec<u8> {
    let length = match group {
        0 => 0,
        1 => BLOCK_BYTES + BLOCK_BYTES / 2,
        2 => BLOCK_BYTES,
        group => 100 * usize::from(group),
    };
    (0..length).map(|at| (at * 31 + usize::from(group)) as u8).collect()
}

fn whole() -> Vec<u8> {
    let mut writer = Writer::begin(Vec::new(), &header()).expect("writing to memory succeeds");
    for group in groups_of(sixteen_logs()) {
        writer.write_all(&state(group.0)).expect("writing to memory succeeds");
        writer.end_group().expect("writing to memory succeeds");
    }
    writer.finish().expect("writing to memory succeeds")
}

fn refused(bytes: &[u8]) -> BackupError {
    verify(bytes, |_, _| ()).expect_err("the damage is detected")
}

#[test]
fn a_backup_round_trips() {
    let bytes = whole();
    let mut reader = Reader::begin(&bytes[..]).expect("a backup");
    assert_eq!(*reader.header(), header());
    let mut read = 0;
    while let Some(cut) = reader.next_group().expect("an intact backup") {
        let mut found = Vec::new();
        reader.read_to_end(&mut found).expect("an intact group");
        assert!(found == state(cut.group), "group {}", cut.group);
        assert_eq!(reader.skip_group().expect("it was read"), found.len() as u64);
        read += 1;
    }
    assert_eq!(read, header().cuts.len());
}

#[test]
fn a_skipped_group_is_still_verified() {
    let bytes = whole();
    let mut sizes = Vec::new();
    let found = verify(&bytes[..], |bytes, groups| sizes.push((bytes, groups)));
    assert_eq!(found.expect("an intact backup"), header());
    let expected =
        groups_of(sixteen_logs()).map(|group| (state(group.0).len() as u64, header().cuts.len()));
    assert_eq!(sizes, expected.collect::<Vec<_>>());
}

#[test]
fn a_file_truncated_anywhere_is_reported_as_truncated() {
    let bytes = whole();
    let ends = (0..bytes.len()).step_by(1000).chain(bytes.len() - 40..bytes.len());
    for end in ends {
        let error = refused(&bytes[..end]);
        let BackupError::CutShort { bytes: told } = error else {
            panic!("cut at {end}: {error}");
        };
        assert_eq!(told, end as u64);
    }
}

#[test]
fn a_byte_changed_anywhere_is_noticed() {
    let whole = whole();
    let places =
        (0..600).chain((600..whole.len()).step_by(97)).chain(whole.len() - 60..whole.len());
    for at in places {
        for change in [0x01, 0x80, 0xff] {
            let mut bytes = whole.clone();
            bytes[at] ^= change;
            // The kind of error depends on the position, but there must always be one.
            refused(&bytes);
        }
    }
}

#[test]
fn frames_in_another_order_are_noticed() {
    let bytes = whole();
    let sized = |payload: usize| FRAME_BYTES + payload + 4;
    // The two blocks of the second group follow the end frame of the first.
    let first = bytes
        .windows(64)
        .position(|window| window == &state(1)[..64])
        .expect("the second group's first block")
        - FRAME_BYTES;
    let second = first + sized(BLOCK_BYTES);
    let after = second + sized(BLOCK_BYTES / 2);
    let swapped = [&bytes[..first], &bytes[second..after], &bytes[first..second], &bytes[after..]];
    assert!(matches!(refused(&swapped.concat()), BackupError::Damaged { .. }));
    let lost = [&bytes[..first], &bytes[second..]];
    assert!(matches!(refused(&lost.concat()), BackupError::Damaged { .. }));
}

#[test]
fn data_after_the_end_frame_is_refused() {
    let mut bytes = whole();
    bytes.push(0);
    assert!(refused(&bytes).to_string().contains("after its end"));
}

#[test]
fn another_file_and_a_newer_version_are_told_apart_from_damage() {
    assert!(matches!(refused(&[b'x'; 100]), BackupError::NotABackup));
    let mut newer = whole();
    newer[MAGIC.len()..MAGIC.len() + 4].copy_from_slice(&(VERSION + 1).to_le_bytes());
    let error = refused(&newer);
    assert!(matches!(error, BackupError::Newer { found } if found == VERSION + 1), "{error}");
}

#[test]
fn a_header_without_some_group_is_refused() {
    let mut partial = header();
    partial.cuts.remove(3);
    let writer = Writer::begin(Vec::new(), &partial).expect("writing to memory succeeds");
    let bytes = writer.finish().expect("writing to memory succeeds");
    assert!(refused(&bytes).to_string().contains("every group"));
}

#[test]
fn a_backup_with_a_newer_protocol_is_refused_for_that_reason() {
    let later = MetaState { protocol: protocol::NEWEST + 1, ..MetaState::default() };
    let mut header = header();
    header.cuts.retain(|cut| GROUPS.contains(&cut.group_id()));
    let file = tempfile::NamedTempFile::new().expect("a file");
    let mut writer = Writer::begin(file.as_file(), &header).expect("its head");
    Replica::new(16, 0).save(&mut writer, &SingleThread).expect("no sales");
    writer.end_group().expect("their end");
    writer.write_all(&later.encode()).expect("the state");
    writer.end_group().expect("its end");
    writer.finish().expect("the end");
    let error = inspect(file.path()).expect_err("its directory would be refused");
    assert!(
        matches!(error, BackupError::LaterProtocol { active } if active == later.protocol),
        "{error}"
    );
}
