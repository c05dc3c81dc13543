//! The RocksDB wrapper and its configuration.
//!
//! Invariant: wherever a crash truncates the write-ahead log (WAL), recovery keeps a prefix of the
//! written batches, across all column families.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, DBCompactionStyle,
    DBCompressionType, DBRawIterator, DBRecoveryMode, ErrorKind, FlushOptions, InfoLogger,
    LogLevel, ReadOptions, WaitForCompactOptions, WriteBatch, WriteOptions,
};

use crate::database::encoding::log_key;
use crate::options::MEMTABLES_MAX;
use crate::recovery::temp_directory::TempDirectory;
use crate::recovery::wal_check;
use crate::{GROUPS_MAX, GroupId, OpenError, Options};

const META: &str = "meta";

/// The uncompressed block size. It is large because the log is read sequentially.
const LOG_BLOCK_BYTES: usize = 32 << 10;
/// A table file is synced incrementally after this many bytes. One large sync at the end of a flush
/// would delay WAL syncs.
const BACKGROUND_SYNC_BYTES: u64 = 1 << 20;
/// The lowest pace of a flush, in bytes per second.
// All nodes store the same entries, so they flush their memtables at the same moment, and no quorum
// can hide that. At full speed, a flush delays the log's syncs by up to 0.2 s. So RocksDB's rate
// limiter spreads it over about half a second.
//
// This has two costs. A log that grows faster than this pace, as in a catch-up, waits until RocksDB
// has raised the pace. And another program has more time to fill the disk during a flush, which
// stops the node. It must take about 40 MiB from a flush that uses the reserve.
//
// Rejected alternatives:
// - Flushing at a different time on each node helped half as much, on a shared disk.
// - Waiting for the disk after each megabyte (`strict_bytes_per_sync`) did not help, because the
//   disk stayed saturated.
// - Direct IO would make snapshots and lagging followers read the recent log from the disk.
const PACE_BYTES_MIN: i64 = 64 << 20;
/// RocksDB's rate limiter is given its highest rate, which is this many times its lowest.
const PACE_RANGE: i64 = 20;
/// A paced flush writes a little at this interval, in microseconds.
const PACE_INTERVAL_US: i64 = 10_000;
/// RocksDB's default: once in this many times, a compaction may write before a flush.
const PACE_FAIRNESS: i32 = 10;
/// The largest write to a file. A buffer of this size stays in the CPU's cache.
const FILE_BUFFER_BYTES: u64 = 128 << 10;
/// The total memtable budget divided by this is the size of an arena block. Blocks must be small,
/// because every group's memtable allocates at least one.
const ARENA_BLOCK_DIVISOR: usize = 512;
/// The longest wait for flushes in progress, in microseconds. Each takes about half a second. The
/// limit is for compactions, which RocksDB waits for too.
const FLUSH_WAIT_US_MAX: u64 = 5_000_000;

/// An open RocksDB. It has one column family for each group's entries, and one for metadata.
pub(crate) struct RocksDb {
    db: DB,
    path: PathBuf,
    /// The names of the log column families, indexed by group.
    logs: Vec<String>,
    /// The number of the WAL file that opening has created. 0 in a read-only database.
    opened_wal: u64,
    /// The first damage that a read has found.
    pub(crate) corruption: OnceLock<String>,
    /// The directory that `db` reads instead of `path`. It must be dropped after `db`.
    _preview: Option<TempDirectory>,
}

impl RocksDb {
    /// Opens the database for reading and writing.
    pub(crate) fn open(path: &Path, options: &Options, create: bool) -> Result<Self, OpenError> {
        let mut general = general_options(options);
        general.create_if_missing(create);
        general.create_missing_column_families(create);

        let db = DB::open_cf_descriptors(&general, path, families(options))
            .map_err(|error| OpenError::from_rocksdb("opening", path, &error))?;
        let wals =
            wal_check::files(path).map_err(|error| OpenError::from_io("listing", path, &error))?;

        Ok(Self {
            db,
            path: path.to_path_buf(),
            logs: log_names().collect(),
            opened_wal: wals.iter().map(|(_, number)| *number).max().unwrap_or(0),
            corruption: OnceLock::new(),
            _preview: None,
        })
    }

    /// Opens the database without modifying any file. The WAL is replayed into memory.
    pub(crate) fn open_read_only(path: &Path, options: &Options) -> Result<Self, OpenError> {
        Self::read_only(path, options, &general_options(options))
    }

    /// Like [`Self::open_read_only`], but reads the files in `preview`, which stand for those of
    /// the database at `path`.
    pub(crate) fn open_preview(
        path: &Path,
        preview: TempDirectory,
        options: &Options,
    ) -> Result<Self, OpenError> {
        let opened = Self::open_read_only(preview.path(), options)?;
        Ok(Self { path: path.to_path_buf(), _preview: Some(preview), ..opened })
    }

    /// Opens the database read-only without integrity checks, so that corruption is reported only
    /// when it is read. `wal_dir` overrides the directory of the WAL files.
    ///
    /// A WAL file whose flush has not finished must still exist, and must not have shrunk. With
    /// that check turned off, RocksDB crashes while it opens such a database read-only.
    pub(crate) fn open_damaged(
        path: &Path,
        options: &Options,
        wal_dir: Option<&Path>,
    ) -> Result<Self, OpenError> {
        let mut general = general_options(options);
        general.set_paranoid_checks(false);
        if let Some(wal_dir) = wal_dir {
            general.set_wal_dir(wal_dir);
        }

        Self::read_only(path, options, &general)
    }

    fn read_only(
        path: &Path,
        options: &Options,
        general: &rocksdb::Options,
    ) -> Result<Self, OpenError> {
        let db = DB::open_cf_descriptors_read_only(general, path, families(options), false)
            .map_err(|error| OpenError::from_rocksdb("reading", path, &error))?;
        Ok(Self {
            db,
            path: path.to_path_buf(),
            logs: log_names().collect(),
            opened_wal: 0,
            corruption: OnceLock::new(),
            _preview: None,
        })
    }

    /// Whether RocksDB refuses the manifest of the database at `path`. This modifies no file.
    pub(crate) fn has_corrupt_manifest(path: &Path) -> bool {
        DB::list_cf(&rocksdb::Options::default(), path)
            .is_err_and(|error| error.kind() == ErrorKind::Corruption)
    }

    /// The names of the table files that the manifest lists.
    pub(crate) fn listed_tables(&self) -> Result<BTreeSet<OsString>, OpenError> {
        let tables = self
            .db
            .live_files()
            .map_err(|error| OpenError::from_rocksdb("reading", &self.path, &error))?;

        Ok(tables.iter().map(|table| table.name.trim_start_matches('/').into()).collect())
    }

    /// The number of the first WAL file that recovery reads. Older files are only kept for
    /// recycling.
    pub(crate) fn first_live_wal(&self) -> Result<u64, OpenError> {
        let number = self
            .db
            .property_int_value(rocksdb::properties::MIN_LOG_NUMBER_TO_KEEP)
            .map_err(|error| OpenError::from_rocksdb("reading", &self.path, &error))?;
        Ok(number.unwrap_or(0))
    }

    /// The number of the oldest WAL file that a writable database needs for a restart. Until the
    /// first flush, [`Self::first_live_wal`] is only a lower bound.
    pub(crate) fn oldest_live_wal(&self) -> u64 {
        self.first_live_wal().unwrap_or(0).max(self.opened_wal)
    }

    pub(crate) fn wal_path(&self, number: u64) -> PathBuf {
        self.path.join(format!("{number:06}.log"))
    }

    /// RocksDB's latest sequence number. After a restart it continues from the last recovered
    /// change.
    pub(crate) fn last_change(&self) -> u64 {
        self.db.latest_sequence_number()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The column family of `group`'s entries. `group` must be below [`GROUPS_MAX`].
    pub(crate) fn log(&self, group: GroupId) -> &ColumnFamily {
        let name = &self.logs[usize::from(group.0)];
        self.db.cf_handle(name).expect("opened with this family")
    }

    pub(crate) fn meta(&self) -> &ColumnFamily {
        self.db.cf_handle(META).expect("opened with this family")
    }

    /// Writes `batch`, and syncs it if `sync` is set.
    pub(crate) fn write(&self, batch: WriteBatch, sync: bool) -> Result<(), rocksdb::Error> {
        self.db.write_opt(batch, &write_options(sync))
    }

    /// The size of the memtables that accept writes, and of those that wait for a flush.
    pub(crate) fn unflushed_bytes(&self) -> u64 {
        let size = |family| {
            let property = rocksdb::properties::CUR_SIZE_ALL_MEM_TABLES;
            self.db.property_int_value_cf(family, property).ok()?
        };
        self.families().filter_map(size).sum()
    }

    /// Flushes all memtables, and waits until that is done. Call [`Self::allocate_wal`] afterwards.
    pub(crate) fn flush(&self) -> Result<(), rocksdb::Error> {
        let families: Vec<_> = self.families().collect();
        self.db.flush_cfs_opt(&families, &FlushOptions::default())
    }

    /// Gives a new WAL file its space. Call this while that space is still claimed. RocksDB
    /// allocates the file only at its first write, and the disk may be full by then.
    ///
    /// The write is one byte of padding, so it changes no data and takes no sequence number. It is
    /// synced, because recovery expects no two unsynced writes in a row.
    pub(crate) fn allocate_wal(&self) -> Result<(), rocksdb::Error> {
        let mut batch = WriteBatch::default();
        batch.put_log_data([0]);
        self.write(batch, true)
    }

    /// Like [`Self::flush`], but always starts a new WAL file.
    pub(crate) fn flush_to_new_wal(&self) -> Result<(), rocksdb::Error> {
        let mut batch = WriteBatch::default();
        batch.put_cf(self.meta(), SWITCH_KEY, b"");
        self.write(batch, true)?;
        self.flush()
    }

    /// Waits for the flushes in progress, without starting one.
    pub(crate) fn wait_for_flushes(&self) {
        let mut wait = WaitForCompactOptions::default();
        wait.set_timeout(FLUSH_WAIT_US_MAX);
        if let Err(error) = self.db.wait_for_compact(&wait) {
            tracing::debug!(%error, "the flushes in progress have not finished");
        }
    }

    /// Makes RocksDB create new WAL files instead of recycling old ones, and delete no file.
    pub(crate) fn pause_recycling(&self) -> Result<(), rocksdb::Error> {
        self.db.disable_file_deletions()
    }

    /// Ends [`Self::pause_recycling`]. Before it returns, RocksDB deletes every WAL file that is
    /// neither live nor kept for recycling.
    pub(crate) fn resume_recycling(&self) -> Result<(), rocksdb::Error> {
        self.db.enable_file_deletions()
    }

    fn families(&self) -> impl Iterator<Item = &ColumnFamily> {
        (0..GROUPS_MAX).map(|group| self.log(GroupId(group))).chain([self.meta()])
    }

    pub(crate) fn get_meta(&self, key: &[u8]) -> Result<Option<Vec<u8>>, rocksdb::Error> {
        self.db.get_cf(self.meta(), key)
    }

    /// Reads a value from a group's entries.
    pub(crate) fn get_log(
        &self,
        group: GroupId,
        key: &[u8],
    ) -> Result<Option<Vec<u8>>, rocksdb::Error> {
        self.db.get_cf(self.log(group), key)
    }

    /// Creates an unpositioned cursor.
    pub(crate) fn cursor(&self, family: &ColumnFamily, options: ReadOptions) -> DBRawIterator<'_> {
        self.db.raw_iterator_cf_opt(family, options)
    }

    /// Deletes `group`'s table files that contain only entries below `index`. Retention must
    /// already have removed these entries from the log.
    pub(crate) fn drop_files_below(
        &self,
        group: GroupId,
        index: u64,
    ) -> Result<(), rocksdb::Error> {
        // The end is inclusive.
        let (from, to) = (log_key(group, 0), log_key(group, index - 1));
        self.db.delete_file_in_range_cf(self.log(group), from, to)
    }

    /// Fills two WAL files with `bytes` of padding each, and makes them obsolete by a flush.
    /// RocksDB then recycles these files, so later writes overwrite a file instead of growing it.
    /// The padding never reaches a memtable or a table file.
    ///
    /// This runs at every open, because RocksDB does not recycle the files of an earlier process.
    pub(crate) fn warm(&self, bytes: usize) -> Result<(), OpenError> {
        const PIECE: usize = 1 << 20;
        if bytes == 0 {
            return Ok(());
        }

        let fail = |error: &rocksdb::Error| OpenError::from_rocksdb("preparing", &self.path, error);
        let padding = vec![0; PIECE];
        let mut flush = FlushOptions::default();
        flush.set_wait(true);

        for _ in 0..2 {
            for piece in 0..bytes.div_ceil(PIECE) {
                let mut batch = WriteBatch::default();
                batch.put_log_data(&padding);

                let last = piece + 1 == bytes.div_ceil(PIECE);
                if last {
                    batch.put_cf(self.meta(), SWITCH_KEY, b"");
                }

                self.db.write_opt(batch, &write_options(last)).map_err(|error| fail(&error))?;
            }

            self.db.flush_cf_opt(self.meta(), &flush).map_err(|error| fail(&error))?;
        }

        Ok(())
    }
}

/// A key to write before a flush, because flushing empty memtables would not switch the WAL file.
/// It is shorter than any group's key, so it cannot collide.
const SWITCH_KEY: &[u8] = b"w";

/// The options for a synced or unsynced write.
fn write_options(sync: bool) -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(sync);
    options
}

fn general_options(options: &Options) -> rocksdb::Options {
    let mut general = rocksdb::Options::default();
    // A crash may truncate the newest WAL file anywhere. This mode recovers a prefix without holes.
    general.set_wal_recovery_mode(DBRecoveryMode::PointInTime);

    // Detect a missing or truncated WAL file when opening.
    general.set_track_and_verify_wals_in_manifest(true);
    general.set_recycle_log_file_num(options.recycled_wals);

    // Flush all column families together, so that one flush frees a WAL file for recycling.
    general.set_atomic_flush(true);
    general.set_db_write_buffer_size(options.memtable_bytes);

    general.set_paranoid_checks(true);

    general.set_max_background_jobs(2);
    general.set_bytes_per_sync(BACKGROUND_SYNC_BYTES);
    pace_flushes(&mut general, options.memtable_bytes);
    general.set_writable_file_max_buffer_size(FILE_BUFFER_BYTES);

    general.set_max_open_files(512);

    general.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Warn, on_message));
    general.set_stats_dump_period_sec(0);

    general
}

/// Spreads a flush over about half a second. All nodes flush at the same log entry, so no quorum
/// could hide a burst that delays the WAL's syncs.
///
/// RocksDB starts ten times as fast, and drops to this pace after a few seconds without a flush.
/// While flushes cannot keep up, it raises the pace by 5 % a second.
fn pace_flushes(general: &mut rocksdb::Options, memtable_bytes: usize) {
    let memtable_bytes = u32::try_from(memtable_bytes).unwrap_or(u32::MAX);
    let pace = PACE_BYTES_MIN.max(2 * i64::from(memtable_bytes));
    general.set_auto_tuned_ratelimiter(PACE_RANGE * pace, PACE_INTERVAL_US, PACE_FAIRNESS);
}

/// Forwards RocksDB's messages to the node's log, instead of a `LOG` file in the data directory.
/// Warnings are logged as info, because they often only report a WAL file that a crash truncated.
fn on_message(level: LogLevel, message: &str) {
    match level {
        LogLevel::Error | LogLevel::Fatal => tracing::error!(message, "RocksDB"),
        LogLevel::Warn => tracing::info!(message, "RocksDB"),
        _ => tracing::debug!(message, "RocksDB"),
    }
}

fn log_names() -> impl Iterator<Item = String> {
    (0..GROUPS_MAX).map(|group| format!("log-{group:02}"))
}

fn families(options: &Options) -> Vec<ColumnFamilyDescriptor> {
    let cache = Cache::new_lru_cache(options.block_cache_bytes);
    let logs = log_names().zip(0..).map(|(name, group)| {
        let mut log = log_options(options, &cache);
        // The meta group's log is small, and is never deleted. The default would keep one tiny file
        // for each flush, and this style merges them.
        if group == GROUPS_MAX - 1 {
            log.set_compaction_style(DBCompactionStyle::Universal);
        }
        ColumnFamilyDescriptor::new(name, log)
    });

    let meta = ColumnFamilyDescriptor::new(META, meta_options(options, &cache));
    logs.chain([meta]).collect()
}

/// The options that all column families share. They are flushed together, so RocksDB would stop all
/// writes at the lowest limit on memtables that any of them has.
fn family_options(options: &Options) -> rocksdb::Options {
    let mut family = rocksdb::Options::default();
    // A single family may use the whole shared memtable budget.
    family.set_write_buffer_size(options.memtable_bytes);
    family.set_arena_block_size(options.memtable_bytes / ARENA_BLOCK_DIVISOR);
    family.set_max_write_buffer_number(MEMTABLES_MAX.into());
    // LZ4 shrank entries by 60 %, but added a sixth to the sequencer's work.
    family.set_compression_type(DBCompressionType::None);
    family
}

/// The options of a log column family.
///
/// Each group's log is appended at the end and deleted from the start. With one column family per
/// group, its table files never overlap. RocksDB therefore moves them between levels without
/// rewriting them, and retention deletes whole files. Each entry is written twice in total: to the
/// WAL and to a table file.
///
/// With one column family for all groups, every flushed file would overlap every other, and
/// compaction would rewrite each entry two to three more times.
fn log_options(options: &Options, cache: &Cache) -> rocksdb::Options {
    let mut log = family_options(options);

    let mut table = BlockBasedOptions::default();
    table.set_block_size(LOG_BLOCK_BYTES);
    table.set_block_cache(cache);
    table.set_format_version(6);
    log.set_block_based_table_factory(&table);

    log
}

fn meta_options(options: &Options, cache: &Cache) -> rocksdb::Options {
    let mut meta = family_options(options);

    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    meta.set_block_based_table_factory(&table);

    meta
}

#[cfg(test)]
mod tests {
    use rocksdb::properties;

    use super::*;

    #[test]
    fn writes_continue_while_two_memtables_wait_for_their_flush() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { memtable_bytes: 1 << 20, ..Options::default() };
        let mut general = general_options(&options);
        general.create_if_missing(true);
        general.create_missing_column_families(true);
        // At this rate, the first flush takes two seconds, and the writes take milliseconds.
        general.set_ratelimiter(448 << 10, PACE_INTERVAL_US, PACE_FAIRNESS);
        let db = DB::open_cf_descriptors(&general, dir.path(), families(&options)).unwrap();
        let log = db.cf_handle("log-00").unwrap();
        let meta = db.cf_handle(META).unwrap();

        // With this option, a write fails instead of waiting.
        let mut write = WriteOptions::default();
        write.set_no_slowdown(true);
        let waiting = || db.property_int_value_cf(meta, properties::NUM_IMMUTABLE_MEM_TABLE);
        let mut writes_while_two_wait = 0;
        for index in 0_u32..1000 {
            let mut batch = WriteBatch::default();
            batch.put_cf(log, index.to_be_bytes(), [7; 16 << 10]);
            batch.put_cf(meta, SWITCH_KEY, b"");
            db.write_opt(batch, &write).unwrap();

            writes_while_two_wait += u32::from(waiting().unwrap() == Some(2));
            if writes_while_two_wait == 5 {
                return;
            }
        }
        panic!("two memtables never waited");
    }
}
