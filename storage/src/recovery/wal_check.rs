//! Distinguishes a lost or damaged write-ahead log (WAL) file from one that a crash truncated.
//!
//! RocksDB's point-in-time recovery keeps everything before the first bad record and silently drops
//! the rest. After a crash that is correct, because the rest was never synced. But if a file is
//! lost or damaged, recovery drops acknowledged writes. Either of two findings proves such a loss:
//! - The [sync watermark](crate::directory::watermark) is later than the recoverable data. It lags
//!   by at most 50 ms after a process crash, and by half a minute after a power failure.
//! - Two intact batches follow the bad record. The writer never leaves two batches in a row
//!   unsynced, so a crash can leave at most one there.
//!
//! Invariant: if recovery would lose data, the directory is refused before RocksDB modifies it.
//!
//! This module parses RocksDB's WAL format (`db/log_format.h`):
//! - A file consists of 32 KiB blocks. The end of a block is zero-padded if no header fits.
//! - A record header has a checksum u32 (masked CRC-32C), a length u16 and a type u8. In recyclable
//!   files, it also has the file number u32.
//! - A batch starts in a record of type "full" or "first", with its sequence number u64 and its
//!   count u32.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use crate::database::RocksDb;
use crate::{OpenError, Options};

pub(crate) const BLOCK_BYTES: usize = 32 << 10;
pub(crate) const HEADER_BYTES: usize = 7;
const RECYCLABLE_HEADER_BYTES: usize = HEADER_BYTES + 4;
/// The size of a batch header: sequence number and count.
const BATCH_HEADER_BYTES: usize = 12;
pub(crate) const FULL: u8 = 1;
pub(crate) const FIRST: u8 = 2;
pub(crate) const LAST: u8 = 4;
const RECYCLABLE_FULL: u8 = 5;
const RECYCLABLE_FIRST: u8 = 6;
const RECYCLABLE_LAST: u8 = 8;
/// The maximum number of intact batches that a crash can leave after a bad record.
const UNSYNCED_BATCHES_MAX: usize = 1;

#[derive(Debug, Default)]
struct WalScan {
    path: PathBuf,
    number: u64,
    /// The first batch's sequence number.
    first: Option<u64>,
    /// The end of the readable part: the next sequence number at the first bad record.
    end: u64,
    /// The offset of the first bad record.
    cut_at: Option<u64>,
    /// The number of intact batches, including those after the bad record.
    batches: usize,
    /// The number of intact batches after the bad record.
    batches_after_cut: usize,
}

/// Refuses a database whose recovery would lose acknowledged writes. That is the case if a WAL file
/// is provably damaged, or if the data ends before the watermark `synced`.
pub(crate) fn check(
    database: &Path,
    options: &Options,
    synced: Option<u64>,
) -> Result<(), OpenError> {
    let scans = scan_all(database)?;
    let Some(newest) = scans.last() else {
        // RocksDB always leaves at least the file that it was writing.
        let detail = "it has no write-ahead log file".to_owned();
        return Err(OpenError::Corrupt { file: database.to_path_buf(), detail });
    };

    let reaches_watermark = synced.is_none_or(|synced| readable_end(&scans) > synced);
    if first_damage(&scans).is_none() && reaches_watermark {
        return Ok(());
    }

    // The scan can raise false alarms. Files kept for recycling look interrupted but are obsolete,
    // and flushed changes are no longer in any WAL file. So ask RocksDB what it recovers.
    let recovered = RocksDb::open_read_only(database, options)?;
    let first_live = recovered.first_live_wal()?;
    let live_start = scans.partition_point(|scan| scan.number < first_live);

    if let Some(damaged) = first_damage(&scans[live_start..]) {
        let detail = match damaged.cut_at {
            Some(offset) => format!(
                "the record at byte {offset} does not match its checksum, although intact records follow it"
            ),
            None => "records are missing between it and the next write-ahead log file".to_owned(),
        };
        return Err(OpenError::Corrupt { file: damaged.path.clone(), detail });
    }

    let Some(synced) = synced else {
        return Ok(());
    };

    // A missing file cannot always be named, because RocksDB does not record every new WAL file.
    let lost = if newest.number < first_live {
        let missing = database.join(format!("{first_live:06}.log"));
        format!("{} is missing", missing.display())
    } else {
        let newest = newest.path.display();
        format!("the end of {newest} is lost, or a newer write-ahead log file is missing")
    };
    check_end(database, recovered.last_change(), synced, &lost)
}

/// Refuses a database whose last change `found` is before the watermark `synced`. `lost` describes
/// what is missing.
pub(crate) fn check_end(
    database: &Path,
    found: u64,
    synced: u64,
    lost: &str,
) -> Result<(), OpenError> {
    if found >= synced {
        return Ok(());
    }
    Err(OpenError::Corrupt {
        file: database.to_path_buf(),
        detail: format!(
            "the log can be read up to change {found}, but had been synced up to {synced}: {lost}"
        ),
    })
}

/// The first change in the WAL files with the number `first_live` or a higher one.
pub(crate) fn first_change(database: &Path, first_live: u64) -> Result<Option<u64>, OpenError> {
    let scans = scan_all(database)?;
    Ok(scans.iter().filter(|scan| scan.number >= first_live).find_map(|scan| scan.first))
}

/// Scans all WAL files, ordered by number.
fn scan_all(database: &Path) -> Result<Vec<WalScan>, OpenError> {
    let wal_files =
        files(database).map_err(|error| OpenError::from_io("listing", database, &error))?;

    let mut scans = Vec::new();
    for (path, number) in wal_files {
        let file_scan =
            scan(&path, number).map_err(|error| OpenError::from_io("reading", &path, &error))?;
        scans.push(file_scan);
    }

    scans.sort_by_key(|scan| scan.number);
    Ok(scans)
}

/// These files can be recovered at least up to the returned sequence number, which is exclusive.
fn readable_end(scans: &[WalScan]) -> u64 {
    let mut end = 0;
    for scan in scans {
        if let Some(first) = scan.first {
            if end != 0 && first > end {
                break;
            }
            end = scan.end;
        }

        if scan.batches_after_cut > 0 {
            break;
        }
    }
    end
}

/// The WAL files of a database, with their numbers.
pub(crate) fn files(database: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let mut wal_files = Vec::new();
    for entry in std::fs::read_dir(database)? {
        let path = entry?.path();
        let is_wal = path.extension().is_some_and(|extension| extension == "log");
        if is_wal
            && let Some(number) = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok())
        {
            wal_files.push((path, number));
        }
    }
    Ok(wal_files)
}

/// Finds the first damaged file. A file is damaged if more than `UNSYNCED_BATCHES_MAX` intact
/// batches follow its readable part. Batches in later files count too.
fn first_damage(scans: &[WalScan]) -> Option<&WalScan> {
    let mut previous_scan: Option<&WalScan> = None;
    let mut damaged = None;
    let mut lost_batches = 0;
    for scan in scans {
        let scan_before_hole = previous_scan
            .filter(|previous_scan| scan.first.is_some_and(|first| first > previous_scan.end));
        if damaged.is_some() {
            lost_batches += scan.batches;
        } else if scan_before_hole.is_some() {
            damaged = scan_before_hole;
            lost_batches = scan.batches;
        } else if scan.batches_after_cut > 0 {
            damaged = Some(scan);
            lost_batches = scan.batches_after_cut;
        }

        if scan.first.is_some() {
            previous_scan = Some(scan);
        }
    }

    if lost_batches > UNSYNCED_BATCHES_MAX { damaged } else { None }
}

fn scan(path: &Path, number: u64) -> io::Result<WalScan> {
    let mut scan = WalScan { path: path.to_path_buf(), number, ..WalScan::default() };
    let mut file = BufReader::with_capacity(8 * BLOCK_BYTES, File::open(path)?);
    let mut block = Vec::with_capacity(BLOCK_BYTES);
    let mut block_at = 0;
    // A batch counts only once its last record has been read.
    let mut head = None;

    loop {
        block.clear();
        file.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block)?;
        if block.is_empty() {
            return Ok(scan);
        }

        scan_block(&mut scan, &block, block_at, &mut head);
        block_at += block.len() as u64;
    }
}

/// A batch's sequence number and count.
type BatchHeader = (u64, u64);

/// Scans one block. `head` collects the header of the current batch, which may span several
/// records.
fn scan_block(scan: &mut WalScan, block: &[u8], block_at: u64, head: &mut Option<Vec<u8>>) {
    let mut at = 0;
    while block.len() - at >= HEADER_BYTES {
        if is_padding(block, at) {
            return;
        }

        match record(&block[at..], scan.number) {
            WalRecord::Valid { kind, content, length } => {
                at += length;

                if matches!(kind, FULL | FIRST | RECYCLABLE_FULL | RECYCLABLE_FIRST) {
                    *head = Some(Vec::new());
                }
                if let Some(head) = head.as_mut() {
                    let missing_bytes = BATCH_HEADER_BYTES - head.len();
                    head.extend_from_slice(&content[..missing_bytes.min(content.len())]);
                }

                if matches!(kind, FULL | LAST | RECYCLABLE_FULL | RECYCLABLE_LAST) {
                    scan.on_batch(head.take().and_then(|head| batch_header(&head)));
                }
            }
            WalRecord::Damaged { length } => {
                *head = None;
                let cut_at = *scan.cut_at.get_or_insert(block_at + at as u64);
                // In the first damaged block, the record's length may be wrong too, so advance by
                // one byte. Later blocks start at a record boundary, so skip whole records there.
                // Those records are usually left over from the file's previous use.
                let step = if cut_at < block_at { length } else { 1 };
                at = block.len().min(at + step);
            }
        }
    }
}

impl WalScan {
    fn on_batch(&mut self, batch: Option<BatchHeader>) {
        let Some((sequence, count)) = batch else {
            return;
        };
        if count == 0 {
            return;
        }

        self.batches += 1;
        if self.cut_at.is_none() {
            self.first.get_or_insert(sequence);
            self.end = sequence + count;
        } else {
            self.batches_after_cut += 1;
        }
    }
}

/// Whether the rest of the block is padding, because no record header fits.
pub(crate) fn is_padding(block: &[u8], at: usize) -> bool {
    let rest = &block[at..];
    let no_head_fits = block.len() == BLOCK_BYTES && rest.len() < RECYCLABLE_HEADER_BYTES;
    no_head_fits && rest.iter().all(|byte| *byte == 0)
}

/// Maps a recyclable record type to its non-recyclable equivalent.
pub(crate) fn non_recyclable(kind: u8) -> u8 {
    match kind {
        RECYCLABLE_FULL..=RECYCLABLE_LAST => kind - RECYCLABLE_FULL + FULL,
        kind => kind,
    }
}

/// Builds the header of a non-recyclable record.
pub(crate) fn header(kind: u8, content: &[u8]) -> [u8; HEADER_BYTES] {
    let checksum = mask(crc32c::crc32c_append(crc32c::crc32c(&[kind]), content));
    let length = u16::try_from(content.len()).expect("a record fits a block");

    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&checksum.to_le_bytes());
    header[4..6].copy_from_slice(&length.to_le_bytes());
    header[6] = kind;
    header
}

pub(crate) enum WalRecord<'a> {
    Valid {
        kind: u8,
        content: &'a [u8],
        length: usize,
    },
    /// Not a valid record of this file. Skip `length` bytes.
    Damaged {
        length: usize,
    },
}

/// Parses the record at the start of `bytes`, in WAL file number `file_number`.
pub(crate) fn record(bytes: &[u8], file_number: u64) -> WalRecord<'_> {
    let header = &bytes[..HEADER_BYTES];
    let expected = u32::from_le_bytes(header[..4].try_into().expect("four bytes"));
    let content_bytes =
        usize::from(u16::from_le_bytes(header[4..6].try_into().expect("two bytes")));
    let kind = header[6];

    let recyclable =
        (RECYCLABLE_FULL..=RECYCLABLE_LAST).contains(&kind) || (kind > 9 && kind & 1 == 1);
    let header_bytes = if recyclable { RECYCLABLE_HEADER_BYTES } else { HEADER_BYTES };
    let length = header_bytes + content_bytes;
    if kind == 0 || length > bytes.len() {
        return WalRecord::Damaged { length: bytes.len() };
    }

    let belongs_to_file =
        !recyclable || bytes[HEADER_BYTES..header_bytes] == file_number.to_le_bytes()[..4];
    if !belongs_to_file {
        return WalRecord::Damaged { length };
    }

    let content = &bytes[header_bytes..length];
    let found =
        crc32c::crc32c_append(crc32c::crc32c(&bytes[HEADER_BYTES - 1..header_bytes]), content);
    if mask(found) == expected {
        WalRecord::Valid { kind, content, length }
    } else {
        WalRecord::Damaged { length }
    }
}

/// Masks a checksum as RocksDB does. RocksDB needs the mask because it also computes checksums over
/// data that contains checksums.
fn mask(checksum: u32) -> u32 {
    checksum.rotate_right(15).wrapping_add(0xa282_ead8)
}

fn batch_header(content: &[u8]) -> Option<BatchHeader> {
    let header = content.get(..BATCH_HEADER_BYTES)?;
    let sequence = u64::from_le_bytes(header[..8].try_into().expect("eight bytes"));
    let count = u32::from_le_bytes(header[8..].try_into().expect("four bytes"));
    Some((sequence, u64::from(count)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a WAL file in RocksDB's format. Each batch has one change, and is given as its
    /// sequence number and length.
    fn written(number: u64, batches: &[(u64, usize)]) -> Vec<u8> {
        let mut file = Vec::new();
        for (sequence, length) in batches {
            let mut rest = vec![7; *length];
            rest[..8].copy_from_slice(&sequence.to_le_bytes());
            rest[8..12].copy_from_slice(&1_u32.to_le_bytes());
            let mut begins = true;
            while begins || !rest.is_empty() {
                let left = BLOCK_BYTES - file.len() % BLOCK_BYTES;
                if left < RECYCLABLE_HEADER_BYTES {
                    file.extend(vec![0; left]);
                    continue;
                }
                let taken = rest.len().min(left - RECYCLABLE_HEADER_BYTES);
                let content: Vec<u8> = rest.drain(..taken).collect();
                let kind = match (begins, rest.is_empty()) {
                    (true, true) => RECYCLABLE_FULL,
                    (true, false) => RECYCLABLE_FIRST,
                    (false, true) => RECYCLABLE_LAST,
                    (false, false) => RECYCLABLE_FIRST + 1,
                };
                let head = [&[kind], &number.to_le_bytes()[..4]].concat();
                let checksum = crc32c::crc32c_append(crc32c::crc32c(&head), &content);
                file.extend(mask(checksum).to_le_bytes());
                file.extend(u16::try_from(taken).unwrap().to_le_bytes());
                file.extend([head, content].concat());
                begins = false;
            }
        }
        file
    }

    #[test]
    fn a_batch_is_found_wherever_in_a_block_it_begins() {
        let dir = tempfile::tempdir().unwrap();
        for left in 0..40 {
            // The first file's last batch starts `left` bytes before the end of a block.
            let first = BLOCK_BYTES - RECYCLABLE_HEADER_BYTES - left;
            let files =
                [written(1, &[(1, first), (2, 100)]), written(2, &[(3, 50), (4, 50), (5, 50)])];
            let scans: Vec<WalScan> = (1..)
                .zip(files)
                .map(|(number, file)| {
                    let path = dir.path().join(format!("{number}.log"));
                    std::fs::write(&path, file).unwrap();
                    scan(&path, number).unwrap()
                })
                .collect();
            let found: Vec<usize> = scans.iter().map(|scan| scan.batches).collect();
            assert_eq!(found, [2, 3], "{left} bytes before the end");
            assert!(first_damage(&scans).is_none(), "{left} bytes before the end");
        }
    }
}
