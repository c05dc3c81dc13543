//! Bloom filters of known keys: the order ids of all shards, and the buyers of each promotion. A
//! buyer is known by a pin, an IP address, a network and limit keys. The shard actors insert, and
//! any thread may query. A miss proves that the key is new. A hit may be a false positive.
//!
//! A [`KeyFilter`] is a series of blocked Bloom filters, its *levels*. Each level is twice as large
//! as the one before. The filter grows by adding a level, without a rebuild. Keys are never
//! removed, and each level adds false positives. So the sequencer replaces the filters when they
//! have too many levels, or when most keys belong to purged orders.
//!
//! Invariant: a key is inserted before any reply that depends on it is sent.

use std::hash::{BuildHasher, Hasher};
use std::hint::black_box;
use std::net::Ipv6Addr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, PoisonError};

use crossbeam::sync::{ShardedLock, ShardedLockReadGuard};
use crossbeam::utils::CachePadded;
use foldhash::SharedSeed;
use foldhash::quality::SeedableRandomState;

use crate::ids::{OrderId, PromotionId, ShardIndex};
use crate::limits::SHARDS;
use crate::model::keys::KeyHash;

/// The keys that one chunk of memory holds. The first level has at least one chunk.
pub(crate) const CHUNK_KEYS: u64 = 1 << 14;

/// The words of one chunk, which take 32 KiB.
const CHUNK_WORDS: usize = CHUNK_KEYS as usize * BITS_PER_KEY / 64;

/// The maximum number of levels. Together they hold 17 billion keys. The filters are rebuilt before
/// the shards can insert that many.
const LEVELS_MAX: usize = 20;

/// The next level is allocated chunk by chunk, while the last eighth of the current level fills.
/// Otherwise the first keys of the new level would allocate all its chunks within one batch.
const ALLOCATING_SHARE: u64 = 8;

/// Bits per key. With six bits set per key, a full level has about one false positive in 250.
const BITS_PER_KEY: usize = 16;

/// A shard updates a shared filter's key count only once per this many insertions. That reduces
/// contention between threads.
const COUNT_EVERY: u64 = 32;

/// One Bloom filter, in chunks. A chunk that is not allocated has no keys. All bits of a key are in
/// one word, so a single atomic operation sets or tests them.
struct Level(Box<[OnceLock<Box<[AtomicU64]>>]>);

/// The hash of a key.
#[derive(Debug, Clone, Copy, Default)]
pub struct Key(pub(crate) u64);

/// A shared handle to the current filters.
#[derive(Debug, Clone)]
pub struct KnownKeys {
    /// The lock is sharded, so that readers do not contend for one cache line.
    filters: Arc<ShardedLock<Filters>>,
    shards: usize,
}

impl KnownKeys {
    /// Empty filters for `shards` shards. `hash_seed` must be unknown to clients.
    pub fn new(shards: usize, hash_seed: u64) -> Self {
        KnownKeys {
            filters: Arc::new(ShardedLock::new(Filters::new(0, &vec![0; shards], hash_seed))),
            shards,
        }
    }

    /// The current filters. Hold the guard only briefly, because it blocks their replacement.
    pub fn filters(&self) -> ShardedLockReadGuard<'_, Filters> {
        self.filters.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn shards(&self) -> usize {
        self.shards
    }

    /// Replaces the current filters, and returns them. The new ones must contain all orders.
    pub(crate) fn replace(&self, filters: Filters) -> Filters {
        let mut current = self.filters.write().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut current, filters)
    }
}

/// The filters of all shards.
#[derive(Debug, Clone)]
pub struct Filters {
    orders: Arc<KeyFilter>,
    /// Indexed by shard.
    buyers: Vec<Arc<KeyFilter>>,
}

impl Filters {
    /// Empty filters, sized for `orders` order ids, and for `buyers[i]` keys of buyers on shard
    /// `i`. Each first level has 50 % spare capacity.
    pub(crate) fn new(orders: usize, buyers: &[usize], hash_seed: u64) -> Self {
        let filter = |keys: usize| Arc::new(KeyFilter::new(keys + keys / 2, hash_seed));
        // One full filter causes a rebuild of all filters. So give a small shard's filter at least
        // the average size, or it would fill up early.
        let average = buyers.iter().sum::<usize>() / buyers.len().max(1);
        Filters {
            orders: filter(orders),
            buyers: buyers.iter().map(|keys| filter(average.max(*keys))).collect(),
        }
    }

    /// The filter of the order ids of all shards.
    pub fn orders(&self) -> &Arc<KeyFilter> {
        &self.orders
    }

    /// The filter of the buyers of one shard's promotions.
    pub fn buyers(&self, shard_index: ShardIndex) -> &Arc<KeyFilter> {
        &self.buyers[shard_index.index()]
    }

    /// The total number of keys, including those of purged orders.
    pub fn keys(&self) -> u64 {
        // A filter of buyers has one inserter, which counts each key at once.
        let counted = |filter: &Arc<KeyFilter>| filter.keys.load(Ordering::Relaxed);
        self.orders.len() + self.buyers.iter().map(counted).sum::<u64>()
    }

    /// The highest number of levels in any filter.
    pub fn levels(&self) -> usize {
        self.all().map(|filter| filter.newest() + 1).max().unwrap_or(1)
    }

    /// Allocates up to `chunks_max` chunks of the first levels. Returns true when it is done.
    pub(crate) fn allocate(&self, chunks_max: usize) -> bool {
        let mut missing =
            self.all().flat_map(|filter| &filter.level(0).0).filter(|chunk| chunk.get().is_none());
        for chunk in missing.by_ref().take(chunks_max) {
            chunk.get_or_init(empty_chunk);
        }
        missing.next().is_none()
    }

    fn all(&self) -> impl Iterator<Item = &Arc<KeyFilter>> {
        self.buyers.iter().chain([&self.orders])
    }
}

/// One growing Bloom filter. Any number of threads may query it.
pub struct KeyFilter {
    hasher: SeedableRandomState,
    /// The size of the first level, in chunks.
    first_chunks: u64,
    levels: Box<[OnceLock<Level>]>,
    /// The number of the level that takes new keys.
    newest: AtomicUsize,
    /// Keys inserted so far. A key counts once for each level that it was inserted into.
    keys: AtomicU64,
    /// For each shard, the keys from `insert_concurrently` that are not counted in `keys` yet.
    uncounted: [CachePadded<AtomicU64>; SHARDS as usize],
}

impl std::fmt::Debug for KeyFilter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyFilter").field("keys", &self.keys).finish_non_exhaustive()
    }
}

impl KeyFilter {
    /// An empty filter whose first level holds at least `keys` keys.
    fn new(keys: usize, hash_seed: u64) -> Self {
        KeyFilter {
            hasher: SeedableRandomState::with_seed(hash_seed, SharedSeed::global_fixed()),
            first_chunks: (keys as u64).div_ceil(CHUNK_KEYS).max(1),
            levels: (0..LEVELS_MAX).map(|_| OnceLock::new()).collect(),
            newest: AtomicUsize::new(0),
            keys: AtomicU64::new(0),
            uncounted: Default::default(),
        }
    }

    pub fn order(&self, order_id: &OrderId) -> Key {
        self.stored_order(order_id.as_bytes())
    }

    pub(crate) fn stored_order(&self, order_id: &[u8]) -> Key {
        self.key(0, [order_id])
    }

    /// The key of a pin in one promotion. Limits apply to each promotion separately, so an account
    /// with orders in other promotions is still new to this one.
    pub fn pin(&self, promotion_id: &PromotionId, pin: &[u8]) -> Key {
        self.key(1, [promotion_id.as_bytes(), pin])
    }

    /// The key of an IP address, in its stored form, in one promotion.
    pub(crate) fn ip(&self, promotion_id: &PromotionId, ip: &[u8]) -> Key {
        self.key(2, [promotion_id.as_bytes(), ip])
    }

    /// The key of an IPv6 network whose addresses share one promotion's purchase limit.
    pub(crate) fn network(&self, promotion_id: &PromotionId, network: Ipv6Addr) -> Key {
        self.key(3, [promotion_id.as_bytes(), &network.octets()])
    }

    /// The key of a limit key. Its hash already includes the promotion.
    pub(crate) fn limit_key(&self, hash: &KeyHash) -> Key {
        self.key(4, [hash])
    }

    fn key<const PARTS: usize>(&self, kind: u8, parts: [&[u8]; PARTS]) -> Key {
        let mut hasher = self.hasher.build_hasher();
        hasher.write_u8(kind);
        for part in parts {
            hasher.write(part);
        }
        Key(hasher.finish())
    }

    /// Inserts a key. Only one thread at a time may insert into this filter.
    pub fn insert(&self, key: Key) {
        let word = self.newest_word(key);
        let before = word.load(Ordering::Relaxed);
        if key.is_in(before) {
            return;
        }

        word.store(before | key.bits(), Ordering::Release);
        let keys = self.keys.load(Ordering::Relaxed) + 1;
        self.keys.store(keys, Ordering::Relaxed);
        if keys.is_multiple_of(COUNT_EVERY) {
            self.grow(keys);
        }
    }

    /// Inserts a key. Several shards may insert into this filter at the same time.
    ///
    /// The bits are set atomically. A lost update in the filter of order ids would make a known
    /// order look new, and it could be granted twice.
    pub fn insert_concurrently(&self, key: Key, inserter: ShardIndex) {
        let word = self.newest_word(key);
        if key.is_in(word.fetch_or(key.bits(), Ordering::Release)) {
            return;
        }

        let uncounted = &self.uncounted[inserter.index()];
        let keys = (uncounted.load(Ordering::Relaxed) + 1) % COUNT_EVERY;
        uncounted.store(keys, Ordering::Relaxed);
        if keys == 0 {
            self.grow(self.keys.fetch_add(COUNT_EVERY, Ordering::Relaxed) + COUNT_EVERY);
        }
    }

    fn len(&self) -> u64 {
        self.uncounted
            .iter()
            .map(|counter| &**counter)
            .chain([&self.keys])
            .map(|counter| counter.load(Ordering::Relaxed))
            .sum()
    }

    /// Prepares the next level, or switches to it, after `keys` insertions.
    fn grow(&self, keys: u64) {
        let first_keys = self.first_chunks * CHUNK_KEYS;
        let number = ((keys / first_keys + 1).ilog2() as usize).min(LEVELS_MAX - 1);
        if number > self.newest() {
            self.newest.fetch_max(number, Ordering::AcqRel);
        }

        if number + 1 < LEVELS_MAX {
            let keys_left = first_keys * ((2 << number) - 1) - keys;
            let keys_per_chunk = CHUNK_KEYS / (2 * ALLOCATING_SHARE);
            let chunk = (keys_left - 1) / keys_per_chunk;
            if chunk < self.first_chunks << (number + 1) {
                self.level(number + 1).0[chunk as usize].get_or_init(empty_chunk);
            }
        }
    }

    fn newest(&self) -> usize {
        self.newest.load(Ordering::Acquire)
    }

    fn level(&self, number: usize) -> &Level {
        self.levels[number].get_or_init(|| {
            let chunks = 0..self.first_chunks << number;
            Level(chunks.map(|_| OnceLock::new()).collect())
        })
    }

    /// The levels that may have keys.
    fn used_levels(&self) -> impl Iterator<Item = &Level> {
        self.levels[..=self.newest()].iter().filter_map(OnceLock::get)
    }

    /// The word for `key` in the newest level. An insertion does not look for its key in the older
    /// levels, because each would cost a cache miss.
    #[inline]
    fn newest_word(&self, key: Key) -> &AtomicU64 {
        let (chunk, position) = self.level(self.newest()).locate(key);
        &chunk.get_or_init(empty_chunk)[position]
    }

    /// For prefetching: the word that an insertion of `key` will read.
    pub(crate) fn word_for(&self, key: Key) -> Option<&AtomicU64> {
        self.levels[self.newest()].get()?.word(key)
    }

    /// Sets the flag of each key that [the filter may have](KeyFilter::may_have). The memory reads
    /// are independent, so the CPU can overlap their cache misses.
    pub(crate) fn may_have_each(&self, queries: &mut [(Key, bool)]) {
        for level in self.used_levels() {
            for (key, is_found) in queries.iter_mut() {
                *is_found |= level.has(*key);
            }
        }
    }

    /// Whether the key may have been inserted.
    pub fn may_have(&self, key: Key) -> bool {
        self.used_levels().any(|level| level.has(key))
    }
}

/// Allocates a chunk and writes all of it. Without `black_box`, the compiler asks the allocator for
/// zeroed pages instead. The page faults of a whole level would then delay its first few batches.
fn empty_chunk() -> Box<[AtomicU64]> {
    let zero = black_box(0);
    (0..CHUNK_WORDS).map(|_| AtomicU64::new(zero)).collect()
}

impl Level {
    /// The chunk of a key, and the position of its word in that chunk.
    fn locate(&self, key: Key) -> (&OnceLock<Box<[AtomicU64]>>, usize) {
        // The upper half of the product: a hash scaled to the number of words.
        let scaled = (u128::from(key.0) * (self.0.len() * CHUNK_WORDS) as u128) >> 64;
        let word = usize::try_from(scaled).expect("less than the number of words");
        (&self.0[word / CHUNK_WORDS], word % CHUNK_WORDS)
    }

    fn word(&self, key: Key) -> Option<&AtomicU64> {
        let (chunk, position) = self.locate(key);
        Some(&chunk.get()?[position])
    }

    fn has(&self, key: Key) -> bool {
        self.word(key).is_some_and(|word| key.is_in(word.load(Ordering::Acquire)))
    }
}

impl Key {
    /// The key's six bits in its word, chosen by the low bits of the hash. The high bits select the
    /// word.
    fn bits(self) -> u64 {
        (0..6).fold(0, |bits, number| bits | 1 << (self.0 >> (6 * number) & 63))
    }

    fn is_in(self, word: u64) -> bool {
        self.bits() & !word == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn promotion() -> PromotionId {
        PromotionId::new("A").expect("a good id")
    }

    fn order(number: u64) -> OrderId {
        OrderId::new(&format!("order-{number}")).expect("a good id")
    }

    #[test]
    fn inserted_keys_are_found_and_false_positives_are_rare() {
        let filter = KeyFilter::new(0, 3);
        // Enough keys to fill several levels.
        let keys = 5 * CHUNK_KEYS;
        for number in 0..keys {
            filter.insert(filter.order(&order(number)));
        }
        assert!((0..keys).all(|number| filter.may_have(filter.order(&order(number)))));
        let false_positives =
            (keys..3 * keys).filter(|number| filter.may_have(filter.order(&order(*number))));
        let mistaken = false_positives.count() as u64;
        assert!(mistaken * 100 < 2 * keys, "{mistaken} of {}", 2 * keys);
    }

    #[test]
    fn an_order_id_and_an_equal_pin_have_different_keys() {
        let filter = KeyFilter::new(0, 3);
        filter.insert(filter.order(&order(1)));
        assert!(!filter.may_have(filter.pin(&promotion(), b"order-1")));
    }

    #[test]
    fn no_batch_allocates_more_than_a_few_chunks() {
        let filter = KeyFilter::new(0, 3);
        let allocated = || {
            let levels = filter.levels.iter().filter_map(OnceLock::get);
            let chunks = levels.flat_map(|level| &level.0);
            chunks.filter_map(OnceLock::get).count()
        };
        for batch in 0..300_u32 {
            let before = allocated();
            for number in batch * 1_000..(batch + 1) * 1_000 {
                filter.insert(filter.ip(&promotion(), &number.to_le_bytes()));
            }
            assert!(allocated() <= before + 2, "batch {batch}");
        }
        assert_eq!((filter.newest(), allocated()), (4, 31));
    }
}
