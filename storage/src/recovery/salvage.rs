//! Reads the intact parts of a damaged data directory. This is the last resort when no other copy
//! exists.
//!
//! RocksDB either stops reading a write-ahead log (WAL) file at the first bad record, or drops that
//! record's whole block. So this module copies the intact batches into temporary WAL files, and
//! opens the database with those. The temporary files are deleted right afterwards. Damaged
//! metadata is treated as absent.
//!
//! Invariant: the data directory is never modified, and no data is invented. Reading a lost entry
//! returns an error if the entry was known to be committed.

use std::env;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::Path;

use crate::database::encoding::MetaKind;
use crate::database::{KeyValueDb, RocksDb};
use crate::log::reader::{self, MetaValue};
use crate::log::state::LogState;
use crate::log::tail::TailCache;
use crate::recovery::manifest_check;
use crate::recovery::temp_directory::TempDirectory;
use crate::recovery::torn_manifest::TornManifest;
use crate::recovery::wal_check::{self, BLOCK_BYTES, FIRST, FULL, HEADER_BYTES, LAST, WalRecord};
use crate::{GroupId, OpenError, Options, ReadError};

const MIDDLE: u8 = 3;

/// The damage that was detected when opening a directory.
#[derive(Debug)]
pub struct Damage {
    /// A description of the damage, including the file's name.
    pub finding: String,
    /// Whether the logs end before the last change that was synced.
    pub is_end_lost: bool,
}

/// Opens a possibly damaged database read-only, and returns the damage that a start would find.
/// `synced` is the sync watermark, if it is known.
pub(crate) fn open(
    database: &Path,
    options: &Options,
    synced: Option<u64>,
) -> Result<(RocksDb, Option<Damage>), OpenError> {
    if let Some(torn) = TornManifest::find(database, options, synced, &env::temp_dir())? {
        return Ok((torn.open_read_only(options)?, None));
    }

    let wal_check_result = wal_check::check(database, options, synced);
    let opened = if wal_check_result.is_ok() {
        RocksDb::open_damaged(database, options, None)
    } else {
        let copies = TempDirectory::create_in(&env::temp_dir())?;
        copy_intact_batches(database, copies.path())?;
        RocksDb::open_damaged(database, options, Some(copies.path()))
    };

    match opened {
        Ok(opened) => {
            let last = opened.last_change();
            let checked = wal_check_result
                .and_then(|()| manifest_check::check(database, options, &env::temp_dir()));
            let damage = checked.err().map(|error| Damage {
                finding: error.finding(),
                is_end_lost: synced.is_some_and(|synced| last < synced),
            });
            Ok((opened, damage))
        }
        // Even RocksDB's manifest is unusable.
        Err(loss @ OpenError::Corrupt { .. }) => without_database(options, &loss),
        Err(error) => Err(error),
    }
}

/// Returns an empty database as a substitute for a lost one. `loss` describes the loss.
pub(crate) fn without_database(
    options: &Options,
    loss: &OpenError,
) -> Result<(RocksDb, Option<Damage>), OpenError> {
    let temp = TempDirectory::create_in(&env::temp_dir())?;
    drop(RocksDb::open(temp.path(), options, true)?);
    let damage = Damage { finding: loss.finding(), is_end_lost: true };
    Ok((RocksDb::open_read_only(temp.path(), options)?, Some(damage)))
}

/// Copies the intact batches of a database's WAL files into `dir`.
fn copy_intact_batches(database: &Path, dir: &Path) -> Result<(), OpenError> {
    let copy = || -> io::Result<()> {
        for (path, number) in wal_check::files(database)? {
            let mut copy =
                WalWriter::to(File::create(dir.join(path.file_name().unwrap_or_default()))?);
            let mut from = BufReader::with_capacity(8 * BLOCK_BYTES, File::open(&path)?);
            copy.copy_batches_from(&mut from, number)?;

            copy.to.flush()?;

            // RocksDB skips zeros, but may refuse a file that is shorter than the original.
            let bytes = from.get_ref().metadata()?.len().max(copy.written as u64);
            copy.to.get_ref().set_len(bytes.next_multiple_of(BLOCK_BYTES as u64))?;
        }
        Ok(())
    };

    copy().map_err(|error| OpenError::from_io("copying write-ahead log files to", dir, &error))
}

/// Writes a WAL file in RocksDB's format.
struct WalWriter<W: Write> {
    to: BufWriter<W>,
    written: usize,
}

impl<W: Write> WalWriter<W> {
    fn to(to: W) -> Self {
        WalWriter { to: BufWriter::new(to), written: 0 }
    }

    /// Copies every intact batch from `from`, which is WAL file number `number`.
    fn copy_batches_from(&mut self, from: &mut impl Read, number: u64) -> io::Result<()> {
        let mut block = Vec::with_capacity(BLOCK_BYTES);
        // The first fragments of a batch that continues in the next record.
        let mut fragments = None;

        loop {
            block.clear();
            from.take(BLOCK_BYTES as u64).read_to_end(&mut block)?;
            if block.is_empty() {
                return Ok(());
            }

            let mut at = 0;
            while block.len() - at >= HEADER_BYTES && !wal_check::is_padding(&block, at) {
                let WalRecord::Valid { kind, content, length } =
                    wal_check::record(&block[at..], number)
                else {
                    // The record's length may be damaged too, so the next record could start at any
                    // byte.
                    fragments = None;
                    at += 1;
                    continue;
                };
                at += length;

                match wal_check::non_recyclable(kind) {
                    FULL => self.batch(content)?,
                    FIRST => fragments = Some(content.to_vec()),
                    MIDDLE | LAST => {
                        if let Some(fragments) = &mut fragments {
                            fragments.extend_from_slice(content);
                        }
                        if wal_check::non_recyclable(kind) == LAST
                            && let Some(batch) = fragments.take()
                        {
                            self.batch(&batch)?;
                        }
                    }
                    _ => {}
                }
            }
        }
    }

    /// Appends a batch, split into records at block boundaries.
    fn batch(&mut self, mut rest: &[u8]) -> io::Result<()> {
        let mut is_first_record = true;
        while is_first_record || !rest.is_empty() {
            let free_bytes = BLOCK_BYTES - self.written % BLOCK_BYTES;
            if free_bytes < HEADER_BYTES {
                self.put(&[0; HEADER_BYTES][..free_bytes])?;
                continue;
            }

            let (content, later) = rest.split_at(rest.len().min(free_bytes - HEADER_BYTES));
            let kind = match (is_first_record, later.is_empty()) {
                (true, true) => FULL,
                (true, false) => FIRST,
                (false, true) => LAST,
                (false, false) => MIDDLE,
            };

            self.put(&wal_check::header(kind, content))?;
            self.put(content)?;
            is_first_record = false;
            rest = later;
        }
        Ok(())
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.written += bytes.len();
        self.to.write_all(bytes)
    }
}

/// Loads a group's state from the metadata and entries that are intact.
pub(crate) fn load(database: &KeyValueDb, group: GroupId, tail_bytes: usize) -> LogState {
    let meta_value = |kind| MetaValue { database, group, kind };
    let stored_first = ignore_damage(meta_value(MetaKind::First).read_index());
    let floor = ignore_damage(meta_value(MetaKind::Floor).read_marked());
    let committed = ignore_damage(meta_value(MetaKind::Committed).read_marked());
    let last = ignore_damage(reader::last_entry(database, group));

    let ends = [
        last,
        floor.as_ref().map(|(floor, _)| *floor),
        committed.as_ref().map(|(committed, _)| *committed),
    ];
    // A committed index proves that the log reached that far.
    let end = ends.into_iter().flatten().max().map(|last| last + 1);

    let first = match stored_first {
        Some(first) => Some(first),
        None => ignore_damage(reader::first_entry(database, group)).or(end.map(|_| 0)),
    };

    let tail_end = end.unwrap_or(0);
    LogState {
        first: first.filter(|first| end.is_some_and(|end| *first < end)),
        floor,
        end,
        gaps: ignore_damage(reader::read_gaps(database, group).map(Some)).unwrap_or_default(),
        vote: None,
        tombstone: None,
        committed_end: committed.as_ref().map_or(0, |(committed, _)| committed + 1),
        committed,
        durable_end: tail_end,
        epoch: 0,
        tail: TailCache::new(tail_end, tail_bytes),
    }
}

fn ignore_damage<T>(result: Result<Option<T>, ReadError>) -> Option<T> {
    result.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read part of a group's state; salvaging continues without it");
        None
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lengths of the batches in a copy of `file`.
    fn copied(file: &[u8]) -> Vec<usize> {
        let copy_of = |file: &[u8]| {
            let mut copy = WalWriter::to(Vec::new());
            copy.copy_batches_from(&mut &*file, 7).unwrap();
            copy.to.into_inner().unwrap()
        };
        let copy = copy_of(file);
        assert_eq!(copy_of(&copy), copy, "the copy is whole");
        let mut found = Vec::new();
        let mut at = 0;
        while copy.len() - at >= HEADER_BYTES {
            let left = BLOCK_BYTES - at % BLOCK_BYTES;
            if left < HEADER_BYTES {
                at += left;
                continue;
            }
            let WalRecord::Valid { kind, content, length } =
                wal_check::record(&copy[at..at + left.min(copy.len() - at)], 7)
            else {
                panic!("no record at {at}");
            };
            if matches!(kind, FULL | FIRST) {
                found.push(0);
            }
            *found.last_mut().expect("a batch has begun") += content.len();
            at += length;
        }
        found
    }

    #[test]
    fn all_intact_batches_of_a_damaged_file_are_copied() {
        let lengths = [100, 200, 70_000, 300, 400];
        let mut file = WalWriter::to(Vec::new());
        for length in lengths {
            file.batch(&vec![9; length]).unwrap();
        }
        let file = file.to.into_inner().unwrap();
        assert_eq!(copied(&file), lengths);
        // Damage the record's checksum, length, type and content in turn.
        for at in [0, 4, 6, 50] {
            let mut damaged = file.clone();
            damaged[HEADER_BYTES + 100 + at] ^= 0x55;
            assert_eq!(copied(&damaged), [100, 70_000, 300, 400], "byte {at}");
        }
        let mut damaged = file.clone();
        damaged[BLOCK_BYTES..2 * BLOCK_BYTES].fill(0);
        assert_eq!(copied(&damaged), [100, 200, 300, 400]);
        assert_eq!(copied(&file[..file.len() - 1]), lengths[..4]);
        assert_eq!(copied(&[]), [0; 0]);
    }
}
