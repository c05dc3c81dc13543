//! Maps a promotion to its shard. The shard is the MurmurHash64A of the id, modulo the number of
//! shards. The hash uses Jedis' seed. Also maps shards to logs in legacy data. Stored data depends
//! on both mappings, so they never change.

use crate::ids::{PromotionId, ShardId, ShardIndex};
pub use crate::limits::SHARDS;

/// The seed of Jedis' `MurmurHash`.
const SEED: u64 = 0x1234_ABCD;

pub fn shard_of(promotion_id: &PromotionId) -> ShardId {
    let shard = murmur_hash_64a(promotion_id.as_bytes(), SEED) % u64::from(SHARDS);
    ShardId(u16::try_from(shard).expect("a remainder of 16 fits 16 bits"))
}

/// Maps shards to logs in legacy data, where a cluster could have several logs. A shard's log is
/// its number modulo the number of logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLayout {
    logs: u16,
}

impl LogLayout {
    /// The assignment for `logs` logs. `None` if the shards cannot be divided evenly.
    pub const fn over(logs: u16) -> Option<Self> {
        if logs > 0 && SHARDS.is_multiple_of(logs) { Some(LogLayout { logs }) } else { None }
    }

    pub fn logs(self) -> u16 {
        self.logs
    }

    /// How many shards share each log.
    pub fn shards_per_log(self) -> usize {
        usize::from(SHARDS / self.logs)
    }

    pub fn log_of(self, shard: ShardId) -> u16 {
        shard.0 % self.logs
    }

    /// A shard's index in its log.
    pub fn shard_index_of(self, shard: ShardId) -> ShardIndex {
        ShardIndex(u8::try_from(shard.0 / self.logs).expect("there are few shards"))
    }

    /// The shard with this index in `log`.
    pub fn shard_at(self, log: u16, shard_index: ShardIndex) -> ShardId {
        ShardId(log + self.logs * u16::from(shard_index.0))
    }

    /// The shards of `log`, in index order.
    pub fn shards_of(self, log: u16) -> impl Iterator<Item = ShardId> + use<> {
        (log..SHARDS).step_by(usize::from(self.logs)).map(ShardId)
    }
}

/// MurmurHash64A by Austin Appleby (`MurmurHash2.cpp`, public domain), for little-endian input.
pub fn murmur_hash_64a(bytes: &[u8], seed: u64) -> u64 {
    const M: u64 = 0xc6a4_a793_5bd1_e995;
    const R: u32 = 47;

    let mut hash = seed ^ (bytes.len() as u64).wrapping_mul(M);
    let (chunks, rest) = bytes.as_chunks::<8>();
    for chunk in chunks {
        let mut word = u64::from_le_bytes(*chunk);
        word = word.wrapping_mul(M);
        word ^= word >> R;
        word = word.wrapping_mul(M);
        hash = (hash ^ word).wrapping_mul(M);
    }

    if !rest.is_empty() {
        let tail = match bytes.last_chunk() {
            Some(last) => u64::from_le_bytes(*last) >> (64 - 8 * rest.len()),
            None => rest.iter().rfold(0, |tail, byte| tail << 8 | u64::from(*byte)),
        };
        hash = (hash ^ tail).wrapping_mul(M);
    }

    hash ^= hash >> R;
    hash = hash.wrapping_mul(M);
    hash ^ (hash >> R)
}
