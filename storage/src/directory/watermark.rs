//! The sync watermark: the file `synced`, which holds the sequence number of the last synced
//! change.
//!
//! A write-ahead log (WAL) file can be lost, emptied, truncated or damaged at its end. To RocksDB
//! this looks like a crash, so it recovers without an error. To detect that loss, the writer
//! updates the watermark several times per second.
//!
//! An update is not synced. It always survives a process crash. It survives a power failure once
//! the kernel has written the page, which takes up to about half a minute. An outdated watermark is
//! safe, but detects fewer losses. An idle node syncs this file to test its disk.
//!
//! Updates alternate between two slots, so a torn write leaves the previous value intact. Each slot
//! holds a checksum u32 (CRC-32C of the owner and the number) and the number u64, in little-endian.
//!
//! Invariant: a number is recorded only after everything up to it is durable. A database that ends
//! before the watermark has therefore lost data.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::{Identity, OpenError};

/// The file's name in the data directory.
pub(crate) const SYNCED: &str = "synced";

/// The distance between the slots: one sector, which a disk writes atomically.
const SLOT_BYTES: usize = 512;
const SLOTS: usize = 2;
const CHECKSUM_BYTES: usize = 4;
const VALUE_BYTES: usize = CHECKSUM_BYTES + 8;

/// The watermark file, opened for writing.
pub(crate) struct SyncWatermark {
    file: File,
    path: PathBuf,
    /// The checksum of the owner, which seeds each slot's checksum.
    owner: u32,
    updates: AtomicU64,
    /// The number that was written last.
    change: AtomicU64,
    failed: AtomicBool,
}

impl SyncWatermark {
    /// Creates or resets the file in the data directory `root`, and syncs it. The caller must sync
    /// the directory.
    pub(crate) fn begin(root: &Path, identity: &Identity, change: u64) -> Result<Self, OpenError> {
        let path = root.join(SYNCED);
        let begin = || -> io::Result<Self> {
            let file = OpenOptions::new().write(true).create(true).truncate(false).open(&path)?;
            let watermark = Self {
                file,
                path: path.clone(),
                owner: owner(identity),
                updates: AtomicU64::new(0),
                change: AtomicU64::new(change),
                failed: AtomicBool::new(false),
            };

            for _ in 0..SLOTS {
                watermark.write(change)?;
            }
            watermark.file.set_len((SLOTS * SLOT_BYTES) as u64)?;
            watermark.file.sync_all()?;

            Ok(watermark)
        };

        begin().map_err(|error| OpenError::from_io("writing", &path, &error))
    }

    /// Records that everything up to `change` is durable. This does not wait for the disk.
    pub(crate) fn advance(&self, change: u64) {
        self.change.store(change, Ordering::Relaxed);
        self.warn_once(&self.write(change));
    }

    /// Writes the last number again, and waits for the disk. Returns whether that worked.
    pub(crate) fn sync(&self) -> bool {
        let change = self.change.load(Ordering::Relaxed);
        let result = self.write(change).and_then(|()| self.file.sync_data());
        self.warn_once(&result);
        result.is_ok()
    }

    fn warn_once(&self, result: &io::Result<()>) {
        if let Err(error) = result
            && !self.failed.swap(true, Ordering::Relaxed)
        {
            let path = self.path.display();
            tracing::warn!(%path, %error, "cannot update the sync watermark; a loss of the newest log entries may go undetected");
        }
    }

    fn write(&self, change: u64) -> io::Result<()> {
        let slot = self.updates.fetch_add(1, Ordering::Relaxed) as usize % SLOTS;
        let number = change.to_le_bytes();
        let checksum = crc32c::crc32c_append(self.owner, &number).to_le_bytes();

        let mut value = [0; VALUE_BYTES];
        value[..CHECKSUM_BYTES].copy_from_slice(&checksum);
        value[CHECKSUM_BYTES..].copy_from_slice(&number);

        self.file.write_all_at(&value, (slot * SLOT_BYTES) as u64)
    }
}

/// Reads the watermark of the directory `root`, which belongs to `identity`.
pub(crate) fn read(root: &Path, identity: &Identity) -> Result<u64, OpenError> {
    let path = root.join(SYNCED);
    let damaged =
        |detail: &str| OpenError::Corrupt { file: path.clone(), detail: detail.to_owned() };

    let content = match std::fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(damaged("the file is missing"));
        }
        read => read.map_err(|error| OpenError::from_io("reading", &path, &error))?,
    };

    let owner = owner(identity);
    let updates = content.chunks(SLOT_BYTES).filter_map(|slot| {
        let (checksum, rest) = slot.split_first_chunk::<CHECKSUM_BYTES>()?;
        let number = rest.first_chunk::<8>()?;
        let found = crc32c::crc32c_append(owner, number);
        (found == u32::from_le_bytes(*checksum)).then(|| u64::from_le_bytes(*number))
    });

    let detail =
        "none of its values matches its checksum, so it is corrupt or belongs to another node";
    updates.max().ok_or_else(|| damaged(detail))
}

fn owner(identity: &Identity) -> u32 {
    let cluster = crc32c::crc32c(identity.cluster_id.as_bytes());
    crc32c::crc32c_append(cluster, &identity.node_id.to_le_bytes())
}
