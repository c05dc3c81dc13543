//! The key-value database: RocksDB, or a simulated disk in memory. The rest of the crate uses both
//! through the same interface.
//!
//! Invariant: after a crash, the database holds a prefix of the written batches, across all column
//! families.

pub(crate) mod encoding;
#[cfg(feature = "simulation")]
mod memory;
mod rocks;

use std::path::Path;

use rocksdb::{ColumnFamily, DBRawIterator, ReadOptions, WriteBatch};

#[cfg(feature = "simulation")]
pub use memory::{DiskImage, SimulatedDisk};
#[cfg(feature = "simulation")]
pub(crate) use memory::{DiskUser, MemoryDb};
pub(crate) use rocks::RocksDb;

use crate::GroupId;

/// A new batch's room for keys, metadata and small entries, in bytes.
const BATCH_SPARE_BYTES: usize = 16 << 10;

/// An open database. It has one column family for each group's entries, and one for metadata.
pub(crate) enum KeyValueDb {
    Rocks(RocksDb),
    #[cfg(feature = "simulation")]
    Memory(MemoryDb),
}

/// A handle of a column family. It is looked up once and used for many keys.
#[derive(Clone, Copy)]
pub(crate) enum Family<'a> {
    Rocks(&'a ColumnFamily),
    #[cfg(feature = "simulation")]
    Memory(memory::FamilyNumber),
}

/// Changes that are written atomically.
pub(crate) enum DbBatch {
    Rocks(WriteBatch),
    #[cfg(feature = "simulation")]
    Memory(memory::MemoryBatch),
}

/// An iterator over a column family, in key order.
pub(crate) enum DbCursor<'a> {
    Rocks(DBRawIterator<'a>),
    #[cfg(feature = "simulation")]
    Memory(memory::MemoryCursor<'a>),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum BatchError {
    #[error(transparent)]
    Rocks(#[from] rocksdb::Error),
    #[cfg(feature = "simulation")]
    #[error(transparent)]
    Memory(#[from] memory::DiskFull),
}

impl KeyValueDb {
    /// The database, unless it is simulated.
    #[cfg_attr(
        not(feature = "simulation"),
        expect(clippy::unnecessary_wraps, reason = "a simulation has another kind")
    )]
    pub(crate) fn rocks(&self) -> Option<&RocksDb> {
        match self {
            Self::Rocks(rocks) => Some(rocks),
            #[cfg(feature = "simulation")]
            Self::Memory(_) => None,
        }
    }

    /// The database's path, for error messages.
    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Rocks(rocks) => rocks.path(),
            #[cfg(feature = "simulation")]
            Self::Memory(memory) => memory.path(),
        }
    }

    /// The column family of `group`'s entries. `group` must be below [`crate::GROUPS_MAX`].
    pub(crate) fn log(&self, group: GroupId) -> Family<'_> {
        match self {
            Self::Rocks(rocks) => Family::Rocks(rocks.log(group)),
            #[cfg(feature = "simulation")]
            Self::Memory(_) => Family::Memory(memory::log(group)),
        }
    }

    pub(crate) fn meta(&self) -> Family<'_> {
        match self {
            Self::Rocks(rocks) => Family::Rocks(rocks.meta()),
            #[cfg(feature = "simulation")]
            Self::Memory(_) => Family::Memory(memory::META),
        }
    }

    /// Creates an empty batch for this database, with room for `entry_bytes` of entries.
    pub(crate) fn batch(&self, entry_bytes: usize) -> DbBatch {
        match self {
            Self::Rocks(_) => {
                DbBatch::Rocks(WriteBatch::with_capacity_bytes(entry_bytes + BATCH_SPARE_BYTES))
            }
            #[cfg(feature = "simulation")]
            Self::Memory(_) => DbBatch::Memory(memory::MemoryBatch::default()),
        }
    }

    /// Writes `batch`, and syncs it if `sync` is set. On a simulated disk, the sync is a separate
    /// step that the simulation performs.
    pub(crate) fn write(&self, batch: DbBatch, sync: bool) -> Result<(), BatchError> {
        match (self, batch) {
            (Self::Rocks(rocks), DbBatch::Rocks(batch)) => Ok(rocks.write(batch, sync)?),
            #[cfg(feature = "simulation")]
            (Self::Memory(memory), DbBatch::Memory(batch)) => Ok(memory.write(batch)?),
            #[cfg(feature = "simulation")]
            _ => unreachable!("a batch is written to the database that began it"),
        }
    }

    /// The sequence number of the last change written. It increases for the lifetime of the
    /// database.
    pub(crate) fn last_change(&self) -> u64 {
        match self {
            Self::Rocks(rocks) => rocks.last_change(),
            #[cfg(feature = "simulation")]
            Self::Memory(memory) => memory.last_change(),
        }
    }

    pub(crate) fn get_meta(&self, key: &[u8]) -> Result<Option<Vec<u8>>, rocksdb::Error> {
        match self {
            Self::Rocks(rocks) => rocks.get_meta(key),
            #[cfg(feature = "simulation")]
            Self::Memory(memory) => Ok(memory.get(memory::META, key)),
        }
    }

    /// Reads a value from `group`'s entries.
    pub(crate) fn get_log(
        &self,
        group: GroupId,
        key: &[u8],
    ) -> Result<Option<Vec<u8>>, rocksdb::Error> {
        match self {
            Self::Rocks(rocks) => rocks.get_log(group, key),
            #[cfg(feature = "simulation")]
            Self::Memory(memory) => Ok(memory.get(memory::log(group), key)),
        }
    }

    /// Creates an unpositioned cursor. Bounds in `options` are only an optimization for RocksDB.
    /// The simulated disk ignores them, so the caller must check the keys.
    pub(crate) fn cursor(&self, family: Family<'_>, options: ReadOptions) -> DbCursor<'_> {
        match (self, family) {
            (Self::Rocks(rocks), Family::Rocks(family)) => {
                DbCursor::Rocks(rocks.cursor(family, options))
            }
            #[cfg(feature = "simulation")]
            (Self::Memory(memory), Family::Memory(family)) => {
                DbCursor::Memory(memory.cursor(family))
            }
            #[cfg(feature = "simulation")]
            _ => unreachable!("a family is one of this database"),
        }
    }

    /// Deletes `group`'s table files that contain only entries below `index`. Retention must
    /// already have removed these entries from the log.
    pub(crate) fn drop_files_below(
        &self,
        group: GroupId,
        index: u64,
    ) -> Result<(), rocksdb::Error> {
        match self {
            Self::Rocks(rocks) => rocks.drop_files_below(group, index),
            #[cfg(feature = "simulation")]
            Self::Memory(memory) => {
                memory.drop_files_below(group, index);
                Ok(())
            }
        }
    }
}

impl DbBatch {
    pub(crate) fn put(&mut self, family: Family<'_>, key: &[u8], value: &[u8]) {
        match (self, family) {
            (Self::Rocks(batch), Family::Rocks(family)) => batch.put_cf(family, key, value),
            #[cfg(feature = "simulation")]
            (Self::Memory(batch), Family::Memory(family)) => batch.put(family, key, value),
            #[cfg(feature = "simulation")]
            _ => unreachable!("batch and family are of one database"),
        }
    }

    pub(crate) fn delete(&mut self, family: Family<'_>, key: &[u8]) {
        match (self, family) {
            (Self::Rocks(batch), Family::Rocks(family)) => batch.delete_cf(family, key),
            #[cfg(feature = "simulation")]
            (Self::Memory(batch), Family::Memory(family)) => batch.delete(family, key),
            #[cfg(feature = "simulation")]
            _ => unreachable!("batch and family are of one database"),
        }
    }

    /// Deletes the keys in `from..to`.
    pub(crate) fn delete_range(&mut self, family: Family<'_>, from: &[u8], to: &[u8]) {
        match (self, family) {
            (Self::Rocks(batch), Family::Rocks(family)) => batch.delete_range_cf(family, from, to),
            #[cfg(feature = "simulation")]
            (Self::Memory(batch), Family::Memory(family)) => batch.delete_range(family, from, to),
            #[cfg(feature = "simulation")]
            _ => unreachable!("batch and family are of one database"),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Rocks(batch) => batch.is_empty(),
            #[cfg(feature = "simulation")]
            Self::Memory(batch) => batch.is_empty(),
        }
    }
}

impl DbCursor<'_> {
    /// Moves to the first key at or after `key`.
    pub(crate) fn seek(&mut self, key: &[u8]) {
        match self {
            Self::Rocks(cursor) => cursor.seek(key),
            #[cfg(feature = "simulation")]
            Self::Memory(cursor) => cursor.seek(key),
        }
    }

    /// Moves to the last key at or before `key`.
    pub(crate) fn seek_for_prev(&mut self, key: &[u8]) {
        match self {
            Self::Rocks(cursor) => cursor.seek_for_prev(key),
            #[cfg(feature = "simulation")]
            Self::Memory(cursor) => cursor.seek_for_prev(key),
        }
    }

    pub(crate) fn next(&mut self) {
        match self {
            Self::Rocks(cursor) => cursor.next(),
            #[cfg(feature = "simulation")]
            Self::Memory(cursor) => cursor.next(),
        }
    }

    /// The current key and value. `None` past the end and after an error.
    pub(crate) fn item(&self) -> Option<(&[u8], &[u8])> {
        match self {
            Self::Rocks(cursor) => cursor.item(),
            #[cfg(feature = "simulation")]
            Self::Memory(cursor) => cursor.item(),
        }
    }

    /// The error that stopped the cursor, if any.
    pub(crate) fn status(&self) -> Result<(), rocksdb::Error> {
        match self {
            Self::Rocks(cursor) => cursor.status(),
            #[cfg(feature = "simulation")]
            Self::Memory(_) => Ok(()),
        }
    }
}
