//! Reads entries and log metadata from the database.
//!
//! Invariant: an entry that is unexpectedly missing or fails its checksum is an error that names
//! the entry. A read never skips it.

use std::ops::Range;

use bytes::Bytes;
use rocksdb::ReadOptions;

use crate::database::encoding::{
    MetaKind, decode_value, gap_key, hex, log_key, meta_key, parse_index_and_marker, parse_log_key,
    parse_meta_key,
};
use crate::database::{DbCursor, KeyValueDb};
use crate::log::state::LogState;
use crate::log::tail::TailCache;
use crate::{GroupId, ReadError};

/// Why a range of entries could not be read.
pub(crate) enum RunError {
    /// This entry is not in the database. The caller decides whether that is corruption.
    Missing(u64),
    Read(ReadError),
}

/// Reads the entries in `range`, up to about `bytes_max` bytes but at least one.
pub(crate) fn read_run(
    database: &KeyValueDb,
    group: GroupId,
    range: Range<u64>,
    bytes_max: usize,
) -> Result<Vec<Bytes>, RunError> {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(log_key(group, range.end));
    // A replay must not evict the blocks that other readers use.
    options.fill_cache(false);
    let mut cursor = database.cursor(database.log(group), options);
    cursor.seek(&log_key(group, range.start));

    let mut entries = Vec::new();
    let mut bytes = 0;
    for index in range {
        let Some((key, stored)) = cursor.item() else {
            check_iterator(database, &cursor, group, index)?;
            return Err(RunError::Missing(index));
        };
        if key != log_key(group, index) {
            return Err(RunError::Missing(index));
        }

        let payload =
            decode_value(key, stored).map_err(|detail| corrupt(database, group, index, detail))?;
        bytes += payload.len();
        if !entries.is_empty() && bytes > bytes_max {
            break;
        }

        entries.push(Bytes::copy_from_slice(payload));
        cursor.next();
    }

    Ok(entries)
}

/// Reads one entry with a point lookup. This can succeed even if the next entry is damaged.
/// [`read_run`] would fail there, because its iterator reads ahead.
pub(crate) fn read_one(
    database: &KeyValueDb,
    group: GroupId,
    index: u64,
) -> Result<Bytes, ReadError> {
    let key = log_key(group, index);
    let stored = database
        .get_log(group, &key)
        .map_err(|error| corrupt(database, group, index, error.to_string()))?
        .map(Bytes::from)
        .ok_or_else(|| corrupt(database, group, index, "the entry is missing"))?;

    let payload =
        decode_value(&key, &stored).map_err(|detail| corrupt(database, group, index, detail))?;
    Ok(stored.slice_ref(payload))
}

/// The error for an entry that is damaged or missing. The database remembers the damage.
pub(crate) fn corrupt(
    database: &KeyValueDb,
    group: GroupId,
    index: u64,
    detail: impl Into<String>,
) -> ReadError {
    if let Some(rocks) = database.rocks() {
        let describe = || format!("entry {index} of group {group} is corrupt");
        rocks.corruption.get_or_init(describe);
    }

    ReadError::Corrupt {
        group,
        index,
        key: hex(&log_key(group, index)),
        file: database.path().to_path_buf(),
        detail: detail.into(),
    }
}

impl From<ReadError> for RunError {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

/// The groups that have entries, a floor or a committed index. A vote or a tombstone does not
/// count, because both remain after a group has left the node.
pub(crate) fn groups(database: &KeyValueDb) -> Result<Vec<GroupId>, ReadError> {
    let mut cursor = database.cursor(database.meta(), ReadOptions::default());
    let mut groups = Vec::new();
    cursor.seek(&0_u16.to_be_bytes());

    while let Some((group, kind)) = cursor.item().and_then(|(key, _)| parse_meta_key(key)) {
        if group.0 >= crate::GROUPS_MAX {
            break;
        }

        if [MetaKind::Vote, MetaKind::Tombstone].map(|kind| kind as u8).contains(&kind) {
            cursor.next();
        } else {
            groups.push(group);
            cursor.seek(&(group.0 + 1).to_be_bytes());
        }
    }

    cursor.status().map_err(|error| io(database, &error))?;
    Ok(groups)
}

/// Loads a group's metadata and checks it against the stored entries.
pub(crate) fn load(
    database: &KeyValueDb,
    group: GroupId,
    tail_bytes: usize,
) -> Result<LogState, ReadError> {
    let meta_value = |kind| MetaValue { database, group, kind };
    let first = meta_value(MetaKind::First).read_index()?;
    let floor = meta_value(MetaKind::Floor).read_marked()?;
    let committed = meta_value(MetaKind::Committed).read_marked()?;
    let vote = meta_value(MetaKind::Vote).read()?;
    let tombstone = meta_value(MetaKind::Tombstone).read()?;
    let gaps = read_gaps(database, group)?;

    // Entries below the first index are deleted, even if a table file still contains them.
    let last = last_entry(database, group)?.filter(|last| first.is_none_or(|first| *last >= first));
    let floor_end = floor.as_ref().map(|(floor, _)| floor + 1);
    let end = last.map(|last| last + 1).max(floor_end);
    // If the log is empty, the stored first index may be the index of the next append.
    let first = first.filter(|first| end.is_none_or(|end| *first < end));

    match (first, last) {
        (None, Some(last)) => {
            let detail = format!("it is missing, although entry {last} exists");
            return Err(meta_value(MetaKind::First).corrupt(detail));
        }
        (Some(first), None) => {
            return Err(corrupt(database, group, first, "the log's first entry is missing"));
        }
        _ => {}
    }

    if let Some((committed, _)) = &committed
        && end.is_none_or(|end| *committed >= end)
    {
        let last =
            end.map_or_else(|| "the log is empty".into(), |end| format!("the last is {}", end - 1));
        return Err(corrupt(
            database,
            group,
            *committed,
            format!("the entry was committed here but is missing: {last}"),
        ));
    }

    let tail_end = end.unwrap_or(0);
    let committed_end = committed.as_ref().map_or(0, |(committed, _)| committed + 1);
    let tail = TailCache::new(tail_end, tail_bytes);

    Ok(LogState {
        first,
        floor,
        end,
        gaps,
        vote,
        tombstone,
        committed,
        committed_end,
        durable_end: tail_end,
        epoch: 0,
        tail,
    })
}

/// The first entry in the database, including entries that retention has logically deleted.
pub(crate) fn first_entry(database: &KeyValueDb, group: GroupId) -> Result<Option<u64>, ReadError> {
    let mut cursor = database.cursor(database.log(group), ReadOptions::default());
    cursor.seek(&log_key(group, 0));

    let index = cursor.item().and_then(|(key, _)| parse_log_key(key));
    check_iterator(database, &cursor, group, 0)?;
    Ok(index.map(|(_, index)| index))
}

pub(crate) fn last_entry(database: &KeyValueDb, group: GroupId) -> Result<Option<u64>, ReadError> {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(log_key(group, 0));
    let mut cursor = database.cursor(database.log(group), options);
    cursor.seek_for_prev(&log_key(group, u64::MAX));

    let Some((key, stored)) = cursor.item() else {
        check_iterator(database, &cursor, group, 0)?;
        return Ok(None);
    };
    let Some((_, index)) = parse_log_key(key) else {
        return Err(ReadError::Io {
            file: database.path().to_path_buf(),
            detail: format!("the log holds an invalid key {}", hex(key)),
        });
    };

    decode_value(key, stored).map_err(|detail| corrupt(database, group, index, detail))?;
    Ok(Some(index))
}

pub(crate) fn read_gaps(
    database: &KeyValueDb,
    group: GroupId,
) -> Result<Vec<(u64, u64)>, ReadError> {
    let meta_value = MetaValue { database, group, kind: MetaKind::Gap };
    let prefix = meta_key(group, MetaKind::Gap);
    let mut cursor = database.cursor(database.meta(), ReadOptions::default());
    cursor.seek(&gap_key(group, 0));

    let mut gaps = Vec::new();
    while let Some((key, stored)) = cursor.item() {
        let Some(first) = key.strip_prefix(&prefix[..]) else {
            break;
        };

        let payload = decode_value(key, stored).map_err(|detail| meta_value.corrupt(detail))?;
        let (Ok(first), Ok(last)) = (first.try_into(), payload.try_into()) else {
            return Err(meta_value.corrupt("a gap has an invalid length".into()));
        };

        gaps.push((u64::from_be_bytes(first), u64::from_be_bytes(last)));
        cursor.next();
    }

    cursor.status().map_err(|error| io(database, &error))?;
    Ok(gaps)
}

/// Identifies one metadata value of a group, to read it and to name it in errors.
pub(crate) struct MetaValue<'a> {
    pub(crate) database: &'a KeyValueDb,
    pub(crate) group: GroupId,
    pub(crate) kind: MetaKind,
}

impl MetaValue<'_> {
    fn read(&self) -> Result<Option<Bytes>, ReadError> {
        let key = meta_key(self.group, self.kind);
        let stored = self.database.get_meta(&key).map_err(|error| match error.kind() {
            rocksdb::ErrorKind::Corruption => self.corrupt(error.to_string()),
            _ => io(self.database, &error),
        })?;
        let Some(stored) = stored else {
            return Ok(None);
        };

        let payload = decode_value(&key, &stored).map_err(|detail| self.corrupt(detail))?;
        Ok(Some(Bytes::copy_from_slice(payload)))
    }

    pub(crate) fn read_index(&self) -> Result<Option<u64>, ReadError> {
        let Some(payload) = self.read()? else {
            return Ok(None);
        };

        let index = payload[..].try_into().map_err(|_| {
            self.corrupt(format!("it has an invalid length of {} bytes", payload.len()))
        })?;
        Ok(Some(u64::from_be_bytes(index)))
    }

    pub(crate) fn read_marked(&self) -> Result<Option<(u64, Bytes)>, ReadError> {
        let Some(payload) = self.read()? else {
            return Ok(None);
        };

        let (index, marker) = parse_index_and_marker(&payload).ok_or_else(|| {
            self.corrupt(format!("it has an invalid length of {} bytes", payload.len()))
        })?;
        Ok(Some((index, payload.slice_ref(marker))))
    }

    fn corrupt(&self, detail: String) -> ReadError {
        ReadError::CorruptState {
            group: self.group,
            what: self.kind.name(),
            key: hex(&meta_key(self.group, self.kind)),
            file: self.database.path().to_path_buf(),
            detail,
        }
    }
}

/// Checks whether an iterator stopped because of an error instead of the end of the data.
fn check_iterator(
    database: &KeyValueDb,
    cursor: &DbCursor<'_>,
    group: GroupId,
    index: u64,
) -> Result<(), ReadError> {
    cursor.status().map_err(|error| match error.kind() {
        rocksdb::ErrorKind::Corruption => corrupt(database, group, index, error.to_string()),
        _ => io(database, &error),
    })
}

fn io(database: &KeyValueDb, error: &rocksdb::Error) -> ReadError {
    ReadError::Io { file: database.path().to_path_buf(), detail: error.to_string() }
}
