//! The settings of a store. Every queue and buffer in this crate is bounded, either here or by a
//! constant next to its use.

/// RocksDB stops all writes when this many memtables are full and wait for a flush. Two would not
/// be enough: during a paced flush, RocksDB closes the next memtable when it is only half full.
pub(crate) const MEMTABLES_MAX: u8 = 4;

/// The settings of a [`crate::Store`]. The defaults suit a node with sixteen shards.
#[derive(Debug, Clone)]
pub struct Options {
    /// The bytes that all groups together buffer in memtables before a flush. This is also roughly
    /// the size of one write-ahead log (WAL) file. A larger value gives fewer, larger table files.
    /// Memory use can reach four times this value while flushes lag.
    pub memtable_bytes: usize,
    /// The number of WAL files kept for recycling. Syncing a file that is overwritten in place
    /// changes no file system metadata, and is two to ten times cheaper than syncing a growing
    /// file. Four files cover all memtables that may be waiting for a flush.
    pub recycled_wals: usize,
    /// The bytes preallocated in each of the first two WAL files when the store opens. Even the
    /// first grabs then overwrite a file instead of growing it. Ideally equal to `memtable_bytes`.
    /// Tests and tools use 0, which disables preallocation.
    pub wal_warm_bytes: usize,
    /// The cache size for each group's newest entries, in bytes. Replicating and applying these
    /// entries needs no disk reads. Entries that are not yet durable are always kept, even beyond
    /// this limit.
    pub tail_bytes_per_group: usize,
    /// The capacity of the writer's queue, in operations. A full queue blocks the caller, which
    /// provides backpressure.
    pub queue_operations_max: usize,
    /// The size at which a batch is closed and synced, so that one large batch cannot delay all
    /// acknowledgements for long.
    pub batch_bytes_max: usize,
    /// The size of RocksDB's block cache, in bytes. It serves replays and lagging readers. The hot
    /// path reads from the tail cache.
    pub block_cache_bytes: usize,
    /// Whether writes are synced. If not, a power failure loses acknowledged entries, so disable it
    /// only in benchmarks.
    pub sync: bool,
}

impl Options {
    /// How much the store's memory may grow in a short time. A snapshot fills the block cache, and
    /// further memtables exist besides the active one while flushes lag.
    pub fn memory_growth_bytes_max(&self) -> u64 {
        let waiting_bytes =
            (self.memtable_bytes as u64).saturating_mul(u64::from(MEMTABLES_MAX - 1));
        waiting_bytes.saturating_add(self.block_cache_bytes as u64)
    }
}

impl Default for Options {
    fn default() -> Self {
        const MIB: usize = 1 << 20;
        Self {
            memtable_bytes: 32 * MIB,
            recycled_wals: 4,
            wal_warm_bytes: 32 * MIB,
            tail_bytes_per_group: 2 * MIB,
            queue_operations_max: 4096,
            batch_bytes_max: 4 * MIB,
            block_cache_bytes: 32 * MIB,
            sync: true,
        }
    }
}
