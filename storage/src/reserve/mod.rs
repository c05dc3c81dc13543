//! The disk reserve: a file that holds no data, but keeps space from other programs on the volume.
//!
//! A writer that is about to need space *claims* it. The reserve then shrinks by as much as the
//! disk lacks. It never shrinks in advance, because the program that fills the disk would take that
//! space too.
//!
//! Invariant: the reserve does not grow into space that is claimed. The file may be deleted at any
//! time, so its size is always read from the disk.

// A reserve of fixed size would be too small for a large shop's snapshots, or too large for a small
// disk.

pub(crate) mod flush;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::fs::{FallocateFlags, fallocate};

const FILE: &str = "reserve";

/// The reserve grows by at least this much, so that it is resized only now and then.
const GROWTH_BYTES_MIN: u64 = 1 << 20;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// The reserve of a data directory. Clones share it. All its methods block on the disk.
#[derive(Debug, Clone)]
pub struct Reserve(Arc<ReserveState>);

#[derive(Debug)]
struct ReserveState {
    dir: PathBuf,
    /// The total of all claims. The lock is held while the file is resized.
    claimed_bytes: Mutex<u64>,
    /// The total of all [`TemporarySpace`]s.
    temporary_bytes: AtomicU64,
}

/// Keeps the reserve from taking back the claimed space, until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct SpaceClaim {
    reserve: Reserve,
    bytes: u64,
    /// Whether the reserve had to shrink for this claim.
    pub(crate) used_reserve: bool,
}

/// Counts one temporary file towards [`Reserve::temporary_bytes`], until it is dropped.
#[derive(Debug)]
pub struct TemporarySpace {
    reserve: Reserve,
    bytes: u64,
}

impl Reserve {
    /// A handle with its own account of claims. For a claim that lasts longer than one small write,
    /// use [`crate::Store::reserve`].
    pub fn new(dir: &Path) -> Self {
        Reserve(Arc::new(ReserveState {
            dir: dir.to_owned(),
            claimed_bytes: Mutex::new(0),
            temporary_bytes: AtomicU64::new(0),
        }))
    }

    /// The space that the reserve holds. A sparse copy of the file holds none.
    pub fn bytes(&self) -> u64 {
        fs::metadata(self.path()).map_or(0, |file| file.len().min(file.blocks() * BLOCK_BYTES))
    }

    /// The data directory.
    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    /// What unfinished snapshots and other temporary files have written so far. Unlike a claim,
    /// none of it is still free.
    pub fn temporary_bytes(&self) -> u64 {
        self.0.temporary_bytes.load(Ordering::Relaxed)
    }

    /// Starts to count a new temporary file.
    pub fn count_temporary_file(&self) -> TemporarySpace {
        TemporarySpace { reserve: self.clone(), bytes: 0 }
    }

    /// Makes `bytes` free for the caller, as far as the reserve allows. If that is not enough, the
    /// caller's write fails as on any full disk.
    pub fn claim(&self, bytes: u64) -> SpaceClaim {
        let mut claimed_bytes = self.lock();
        *claimed_bytes += bytes;
        let used_reserve = self.release_for(*claimed_bytes).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot shrink the disk reserve, so the next write may fail");
            false
        });
        SpaceClaim { reserve: self.clone(), bytes, used_reserve }
    }

    /// Resizes the reserve to about `wanted_bytes`. It grows only as far as `kept_free_bytes` and
    /// the claimed space stay free.
    ///
    /// # Errors
    /// The file cannot be written, or the file system cannot allocate space in advance.
    pub fn resize(&self, wanted_bytes: u64, kept_free_bytes: u64) -> io::Result<()> {
        let claimed_bytes = self.lock();
        let held_bytes = self.bytes();

        // The need changes all the time, so leave a margin in both directions.
        let with_margin = wanted_bytes + wanted_bytes / 8;
        if held_bytes > 2 * with_margin {
            return self.open()?.set_len(with_margin);
        }
        if held_bytes >= wanted_bytes {
            return Ok(());
        }

        let spare_bytes = self.free_bytes()?.saturating_sub(kept_free_bytes + *claimed_bytes);
        if spare_bytes < GROWTH_BYTES_MIN {
            return Ok(());
        }

        let file = self.open()?;
        let allocation =
            fallocate(&file, FallocateFlags::empty(), 0, with_margin.min(held_bytes + spare_bytes));
        // A failed call may have taken all the free space.
        allocation.or_else(|error| file.set_len(held_bytes).and(Err(error.into())))
    }

    /// The bytes available to this user on the file system, without the reserve.
    pub(crate) fn free_bytes(&self) -> io::Result<u64> {
        let file_system = rustix::fs::statvfs(&self.0.dir)?;
        Ok(file_system.f_bavail.saturating_mul(file_system.f_frsize))
    }

    /// Shrinks the reserve until `bytes` are free. Returns whether it has shrunk.
    fn release_for(&self, bytes: u64) -> io::Result<bool> {
        let held_bytes = self.bytes();
        if held_bytes == 0 {
            return Ok(false);
        }

        let missing_bytes = bytes.saturating_sub(self.free_bytes()?);
        if missing_bytes > 0 {
            self.open()?.set_len(held_bytes.saturating_sub(missing_bytes))?;
        }
        Ok(missing_bytes > 0)
    }

    fn open(&self) -> io::Result<File> {
        File::options().write(true).create(true).truncate(false).open(self.path())
    }

    fn path(&self) -> PathBuf {
        self.0.dir.join(FILE)
    }

    fn lock(&self) -> MutexGuard<'_, u64> {
        self.0.claimed_bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for SpaceClaim {
    fn drop(&mut self) {
        *self.reserve.lock() -= self.bytes;
    }
}

impl TemporarySpace {
    /// Call after the file has grown by `bytes`.
    pub fn on_written(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.reserve.0.temporary_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Drop for TemporarySpace {
    fn drop(&mut self) {
        self.reserve.0.temporary_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
