//! The read view: the committed state of every promotion. Any thread can read it without going
//! through the sequencer. The view is updated before replies are sent, so it is never older than a
//! reply. It never shows a state that a failover could undo.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::ops::{Bound, Deref};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use dashmap::DashMap;
use fxhash::FxBuildHasher;
use qiang_engine::promotion::{Promotion, PromotionView};
use qiang_engine::shard::{PublishedPromotion, ViewUpdate, Visibility};
use qiang_engine::{PromotionId, UnixMs};

use super::pool_index::PoolIndex;
use super::sku_index::{Indexed, SkuIndex, SkuSelection};

/// How many recently closed promotions are remembered. An event subscriber that reconnects to
/// another node can then still learn that they have closed.
const CLOSED_LAST_MAX: usize = 1_000;

/// Promotions are hashed into this many buckets, and each bucket is a tree. So the hash table stops
/// growing early, and the sequencer never waits for a large rehash.
const BUCKETS: u64 = 4_096;

/// The number of locks for the buckets.
const STRIPES: usize = 256;

/// The most promotions that a scan copies at once, while it holds a lock that the sequencer needs.
const PAGE_PROMOTIONS: usize = 256;

type ById = BTreeMap<PromotionId, Arc<PublishedPromotion>>;
type ByClosing = BTreeMap<(UnixMs, PromotionId), Arc<PublishedPromotion>>;

/// The committed counters of all promotions of this node's shards.
#[derive(Debug, Clone)]
pub struct ReadView {
    buckets: Arc<DashMap<u64, ById, FxBuildHasher>>,
    /// The number of promotions in all buckets.
    count: Arc<AtomicUsize>,
    /// The promotions that are not closed.
    open: Arc<Mutex<ById>>,
    /// The most recently closed promotions.
    closed_last: Arc<Mutex<ByClosing>>,
    /// The promotions that keep units for waiting entries. A snapshot may leave outdated ids.
    keeping: Arc<Mutex<BTreeSet<PromotionId>>>,
    by_sku: Arc<SkuIndex>,
    by_pool: Arc<PoolIndex>,
    changes: Arc<Changes>,
}

/// The promotions that have changed since [`ReadView::take_changed`] was last called.
#[derive(Debug, Default)]
struct Changes {
    is_tracked: AtomicBool,
    ids: Mutex<BTreeSet<PromotionId>>,
}

fn indexed(published: &PublishedPromotion) -> Indexed<'_> {
    Indexed { terms: published.terms(), is_closed: published.closed().is_some() }
}

fn bucket_of(promotion_id: &PromotionId) -> u64 {
    FxBuildHasher.hash_one(promotion_id) % BUCKETS
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Iterates over the promotions after an id, in the order of their ids. `lock_tree` is called for
/// each page, so no lock is held while the caller works.
fn scan<Guard: Deref<Target = ById>>(
    after: Option<PromotionId>,
    lock_tree: impl Fn() -> Option<Guard>,
) -> impl Iterator<Item = Arc<PublishedPromotion>> {
    let mut start = Some(after.map_or(Bound::Unbounded, Bound::Excluded));
    let next_page = move || {
        let range = (start.take()?, Bound::Unbounded);
        let tree = lock_tree()?;
        let page: Vec<_> = tree
            .range(range)
            .take(PAGE_PROMOTIONS)
            .map(|(_, published)| published.clone())
            .collect();

        start = page.get(PAGE_PROMOTIONS - 1).map(|last| Bound::Excluded(last.id().clone()));
        Some(page)
    };
    std::iter::from_fn(next_page).flatten()
}

impl Default for ReadView {
    fn default() -> Self {
        let buckets = DashMap::with_hasher_and_shard_amount(FxBuildHasher, STRIPES);
        ReadView {
            buckets: Arc::new(buckets),
            count: Arc::default(),
            open: Arc::default(),
            closed_last: Arc::default(),
            keeping: Arc::default(),
            by_sku: Arc::default(),
            by_pool: Arc::default(),
            changes: Arc::default(),
        }
    }
}

impl ReadView {
    /// Publishes a committed change.
    pub fn publish(&self, change: ViewUpdate) {
        match change.kept_change() {
            Some((id, true)) => drop(lock(&self.keeping).insert(id.clone())),
            Some((id, false)) => drop(lock(&self.keeping).remove(id)),
            None => {}
        }

        let id = change.promotion().0.id().clone();
        change.publish(|published, visibility| match visibility {
            Visibility::Begins => self.put(published),
            Visibility::Ends => self.take(published),
        });

        if self.changes.is_tracked.load(Ordering::SeqCst) {
            lock(&self.changes.ids).insert(id);
        }
    }

    /// The promotions that have changed since the last call. There must be only one caller. `None`
    /// if any may have changed: at the first call, and after the shards were reset.
    pub fn take_changed(&self) -> Option<BTreeSet<PromotionId>> {
        let was_tracked = self.changes.is_tracked.swap(true, Ordering::SeqCst);
        let ids = std::mem::take(&mut *lock(&self.changes.ids));
        was_tracked.then_some(ids)
    }

    /// Stops noting changes until the next call of [`ReadView::take_changed`].
    pub fn stop_tracking(&self) {
        self.changes.is_tracked.store(false, Ordering::SeqCst);
    }

    /// Removes all promotions, when the shards are reset. Large trees are freed without a lock.
    pub fn clear(&self) {
        for number in self.bucket_numbers() {
            self.buckets.remove(&number);
        }

        self.count.store(0, Ordering::Relaxed);
        self.by_sku.clear();
        self.by_pool.clear();
        lock(&self.closed_last).clear();
        lock(&self.keeping).clear();

        let open = std::mem::take(&mut *lock(&self.open));
        drop(open);
        self.stop_tracking();
    }

    /// How many promotions there are, in any state.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// How many promotions are not closed.
    pub fn open_count(&self) -> usize {
        lock(&self.open).len()
    }

    /// The promotions that keep units for waiting entries, with those units, in the order of their
    /// ids.
    pub fn kept_units(&self) -> impl Iterator<Item = (PromotionId, u64)> {
        let ids = lock(&self.keeping).clone().into_iter();
        ids.filter_map(|id| {
            let units = self.with_promotion(&id, PublishedPromotion::kept_units)?;
            (units > 0).then_some((id, units))
        })
    }

    /// A promotion as it was last committed.
    pub fn get(&self, promotion_id: &PromotionId) -> Option<Promotion> {
        self.with_promotion(promotion_id, PublishedPromotion::promotion)
    }

    /// A promotion with its waiting entries and its pools, but without its attempts. The
    /// parts are read one after another, so they may stem from different log entries.
    pub fn view(&self, promotion_id: &PromotionId) -> Option<PromotionView> {
        Some(self.with_pools(self.view_without_pools(promotion_id)?))
    }

    /// Like [`ReadView::view`], for a caller that reads the pools itself.
    pub fn view_without_pools(&self, promotion_id: &PromotionId) -> Option<PromotionView> {
        self.with_promotion(promotion_id, |published| published.view(0))
    }

    /// Calls `visit` for each selected promotion of a SKU. It must not use the read view, because a
    /// lock is held.
    #[inline]
    pub fn find_by_sku(
        &self,
        sku_id: &str,
        selection: &SkuSelection,
        visit: impl FnMut(&PromotionId),
    ) {
        self.by_sku.find(sku_id, selection, visit);
    }

    /// The first `limit` members of any of these pools whose ids follow `after`, sorted by id.
    pub fn members_of(
        &self,
        pools: &BTreeSet<PromotionId>,
        after: Option<&PromotionId>,
        limit: usize,
    ) -> Vec<PromotionId> {
        self.by_pool.find(pools, after, limit)
    }

    /// Adds the pools to a view. It must not be called inside [`ReadView::with_promotion`],
    /// which holds a lock.
    pub(crate) fn with_pools(&self, mut view: PromotionView) -> PromotionView {
        view.set_pools(&self.pools_of(&view.promotion));
        view
    }

    /// A promotion's pools in order. A purged pool is `None`.
    pub fn pools_of(&self, promotion: &Promotion) -> Vec<Option<PromotionView>> {
        promotion.terms.pools.iter().map(|pool| self.view_without_pools(pool)).collect()
    }

    /// The lowest remaining stock among a promotion's pools. `None` if it has no pools.
    pub(crate) fn pool_remaining(&self, promotion: &Promotion) -> Option<u64> {
        let remaining = |pool| self.with_promotion(pool, |pool| pool.counters().remaining);
        promotion.terms.pools.iter().map(|pool| remaining(pool).unwrap_or(0)).min()
    }

    /// Calls `inspect` with a promotion's committed state. The promotion cannot be replaced during
    /// the call.
    pub fn with_promotion<T>(
        &self,
        promotion_id: &PromotionId,
        inspect: impl FnOnce(&PublishedPromotion) -> T,
    ) -> Option<T> {
        let bucket = self.buckets.get(&bucket_of(promotion_id))?;
        Some(inspect(bucket.get(promotion_id)?))
    }

    /// Visits every promotion, in no particular order.
    pub fn for_each(&self, mut inspect: impl FnMut(&Promotion)) {
        for number in self.bucket_numbers() {
            for published in scan(None, || self.buckets.get(&number)) {
                inspect(&published.promotion());
            }
        }
    }

    /// The promotions that are not closed and follow `after`, in the order of their ids. The cost
    /// does not depend on the closed ones.
    pub(crate) fn open_after(&self, after: Option<PromotionId>) -> impl Iterator<Item = Promotion> {
        scan(after, || Some(lock(&self.open))).map(|published| published.promotion())
    }

    /// The ids of the promotions that are not closed and follow `after`, in order.
    pub fn open_ids_after(&self, after: Option<PromotionId>) -> impl Iterator<Item = PromotionId> {
        scan(after, || Some(lock(&self.open))).map(|published| published.id().clone())
    }

    /// The most recently closed promotions, oldest first.
    pub(crate) fn closed_last(&self) -> impl Iterator<Item = Promotion> {
        let last: Vec<_> = lock(&self.closed_last).values().cloned().collect();
        last.into_iter().map(|published| published.promotion())
    }

    /// The ids of the most recently closed promotions.
    pub fn closed_last_ids(&self) -> Vec<PromotionId> {
        let last = lock(&self.closed_last);
        last.keys().map(|(_, id)| id.clone()).collect()
    }

    fn bucket_numbers(&self) -> Vec<u64> {
        self.buckets.iter().map(|bucket| *bucket.key()).collect()
    }

    fn put(&self, published: &Arc<PublishedPromotion>) {
        let id = published.id();
        let mut bucket = self.buckets.entry(bucket_of(id)).or_default();
        let before = bucket.insert(id.clone(), published.clone());
        drop(bucket);

        let old = before.as_deref().map(indexed);
        self.by_sku.replace(id, old, Some(indexed(published)));
        let old_pools = old.map_or(&[][..], |old| &old.terms.pools);
        self.by_pool.replace(id, old_pools, &published.terms().pools);

        let added = usize::from(before.is_none());
        self.count.fetch_add(added, Ordering::Relaxed);

        let mut closed_last = lock(&self.closed_last);
        if let Some((_, at)) = before.and_then(|before| before.closed()) {
            closed_last.remove(&(at, id.clone()));
        }

        let Some((_, at)) = published.closed() else {
            lock(&self.open).insert(id.clone(), published.clone());
            return;
        };

        lock(&self.open).remove(id);
        closed_last.insert((at, id.clone()), published.clone());
        if closed_last.len() > CLOSED_LAST_MAX {
            closed_last.pop_first();
        }
    }

    fn take(&self, published: &Arc<PublishedPromotion>) {
        let id = published.id();
        let is_current = |stored: &_| Arc::ptr_eq(stored, published);
        let bucket = self.buckets.get_mut(&bucket_of(id));
        let Some(mut bucket) = bucket.filter(|bucket| bucket.get(id).is_some_and(is_current))
        else {
            return;
        };

        bucket.remove(id);
        drop(bucket);

        self.by_sku.replace(id, Some(indexed(published)), None);
        self.by_pool.replace(id, &published.terms().pools, &[]);
        self.count.fetch_sub(1, Ordering::Relaxed);
        lock(&self.open).remove(id);
        if let Some((_, at)) = published.closed() {
            lock(&self.closed_last).remove(&(at, id.clone()));
        }
    }
}
