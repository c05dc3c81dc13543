//! The fuzz target `backup`: backups, log segments and the change sets in them. The input gets
//! correct checksums and totals, so that its content is decoded.

use std::io::Write;

use qiang_engine::change::attributed_events_in;
use qiang_engine::change_set_scan::{ScannedRecord, scan_change_set};
use qiang_engine::order::{Item, OrderState};
use qiang_engine::{ChangeSet, FlowRecord};

use super::{Segment, inspect, verify};

/// The magic bytes and the version, with which both kinds of file start.
const HEAD_BYTES: usize = 12;

/// Returns whether `input` is a valid backup, log segment or change set.
pub fn check_backup(input: &[u8]) -> bool {
    match input.split_at_checked(HEAD_BYTES) {
        Some((head, frames)) if head.starts_with(b"QIANGBAK") => {
            let _ = verify(input, |_, _| ());
            let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
            let written = file.write_all(&repaired_backup(head, frames));
            written.expect("the disk has room");
            inspect(file.path()).is_ok()
        }
        Some((head, rest)) if head.starts_with(b"QIANGLOG") => {
            let _ = Segment::decode(input);
            Segment::decode(&repaired_segment(head, rest)).is_ok_and(|it| check_segment(&it))
        }
        _ => check_change_set(input),
    }
}

fn check_segment(segment: &Segment) -> bool {
    let _ = (segment.end(), segment.complete_until());
    let mut change_sets = segment.change_sets_after(0);
    change_sets.all(|(_, bytes)| check_change_set(bytes)) && segment.check_chain(0, None).is_ok()
}

/// Reads a change set as a replica, the change feed and the timeline do.
fn check_change_set(bytes: &[u8]) -> bool {
    let (events, decoded) = (attributed_events_in(bytes), ChangeSet::decode(bytes));
    let records = decoded.iter().flat_map(ChangeSet::records);
    let mut records = records.filter(|(_, record)| !matches!(record, FlowRecord::Posted(_)));
    let scan = scan_change_set(bytes, |scanned, times| {
        for _ in (0..times).filter(|_| decoded.is_ok()) {
            let (_, record) = records.next().expect("the decoder has this record");
            assert!(is_scan_of(scanned, record), "{scanned:?}, {record:?}");
        }
    });
    // The scan may fail on order details, which the decoder does not read.
    assert!(scan.is_err() || records.next().is_none());
    decoded.is_ok() && events.is_ok() && scan.is_ok()
}

fn is_scan_of(scanned: ScannedRecord<'_>, record: &FlowRecord) -> bool {
    let is_only = |items: &[Item], promotion_id: &str, quantity| matches!(items, [it] if it.promotion_id.as_str() == promotion_id && it.quantity == quantity);
    match (scanned, record) {
        (ScannedRecord::Grant { promotion_id, quantity, at }, FlowRecord::Granted(grant)) => {
            is_only(&grant.items, promotion_id, quantity) && at == record.at()
        }
        (
            ScannedRecord::Payment { promotion_id, quantity, at },
            FlowRecord::Confirmed { lines, from: OrderState::Held, .. },
        ) => is_only(lines, promotion_id, quantity) && at == record.at(),
        (scanned, _) => scanned == ScannedRecord::Record(record),
    }
}

/// Gives each frame its checksum, and the end frames their totals. See `format` for the layout.
fn repaired_backup(head: &[u8], mut frames: &[u8]) -> Vec<u8> {
    let (mut file, mut checksum) = (head.to_vec(), crc32c::crc32c(head));
    let (mut group_bytes, mut all_bytes) = (0_u64, 0_u64);
    while let Some((&[kind, a, b, c, d], rest)) = frames.split_first_chunk() {
        let length = rest.len().min(u32::from_le_bytes([a, b, c, d]) as usize);
        let payload = match kind {
            2 => {
                group_bytes += length as u64;
                all_bytes += length as u64;
                rest[..length].to_vec()
            }
            3 => std::mem::take(&mut group_bytes).to_le_bytes().to_vec(),
            4 => all_bytes.to_le_bytes().to_vec(),
            _ => rest[..length].to_vec(),
        };
        let frame = [&[kind], &(payload.len() as u32).to_le_bytes()[..], &payload].concat();
        checksum = crc32c::crc32c_append(checksum, &frame);
        file.extend(frame);
        file.extend(checksum.to_le_bytes());
        frames = rest.get(length + size_of::<u32>()..).unwrap_or_default();
    }
    file
}

/// Gives a segment its length and its checksum.
fn repaired_segment(head: &[u8], rest: &[u8]) -> Vec<u8> {
    let payload = size_of::<u64>()..rest.len().saturating_sub(size_of::<u32>());
    let payload = rest.get(payload).unwrap_or_default();
    let mut file = [head, &(payload.len() as u64).to_le_bytes(), payload].concat();
    file.extend(crc32c::crc32c(&file).to_le_bytes());
    file
}

#[test]
fn the_files_of_every_release_are_valid() {
    use qiang_testkit::{golden_files, keep_for_fuzzer};

    let backups = golden_files("tests/data", |name| name.ends_with("backup"));
    let segments = golden_files("tests/data", |name| name.ends_with("segment"));
    let change_sets = golden_files("engine/tests/golden", |it| it.starts_with("change_set_"));
    for files in [backups, segments, change_sets] {
        assert!(!files.is_empty());
        for file in files {
            keep_for_fuzzer("backup", &file);
            assert!(check_backup(&file));
        }
    }
}
