//! The read view: the committed state of every promotion. Any thread can read it without going
//! through the sequencer. The view is updated before replies are sent, so it is never older than a
//! reply. It never shows a state that a failover could undo.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use dashmap::DashMap;
use fxhash::FxBuildHasher;
use qiang_engine::codec::Since;
use qiang_engine::promotion::{Promotion, PromotionView};
use qiang_engine::shard::{PublishedPromotion, ViewUpdate, Visibility};
use qiang_engine::{PromotionId, UnixMs};

/// How many recently closed promotions are remembered. An event subscriber that reconnects to
/// another node can then still learn that they have closed.
const CLOSED_LAST_MAX: usize = 1_000;

/// The number of lock stripes in a map. An insertion may have to rehash its stripe, or wait for a
/// reader to copy the stripe's pointers. Both block the sequencer, so each stripe must be small.
const STRIPES: usize = 256;

type ById = DashMap<PromotionId, Arc<PublishedPromotion>, FxBuildHasher>;
type ByClosing = BTreeMap<(UnixMs, PromotionId), Arc<PublishedPromotion>>;

/// The committed counters of all promotions of this node's shards.
#[derive(Debug, Clone)]
pub struct ReadView {
    promotions: Arc<ById>,
    /// The promotions that are not closed.
    open: Arc<ById>,
    /// The most recently closed promotions.
    closed_last: Arc<Mutex<ByClosing>>,
}

/// The view of a promotion, without its pools' stock.
pub(crate) fn own_view(published: &PublishedPromotion, attempts: u64) -> PromotionView {
    PromotionView {
        promotion: published.promotion(),
        attempts,
        waiting: Since(published.waiting()),
        pool_remaining: Since(None),
    }
}

/// Copies the pointers first, so that `inspect` runs without a lock that the sequencer needs.
fn visit(promotions: &ById, mut inspect: impl FnMut(&Promotion)) {
    let mut all = Vec::with_capacity(promotions.len());
    all.extend(promotions.iter().map(|entry| entry.value().clone()));
    for published in all {
        inspect(&published.promotion());
    }
}

impl Default for ReadView {
    fn default() -> Self {
        let by_id = || ById::with_hasher_and_shard_amount(FxBuildHasher, STRIPES);
        ReadView {
            promotions: Arc::new(by_id()),
            open: Arc::new(by_id()),
            closed_last: Arc::default(),
        }
    }
}

impl ReadView {
    /// Publishes a committed change.
    pub fn publish(&self, change: ViewUpdate) {
        change.publish(|published, visibility| match visibility {
            Visibility::Begins => self.put(published),
            Visibility::Ends => self.take(published),
        });
    }

    /// Removes all promotions, when the shards are reset.
    pub fn clear(&self) {
        self.promotions.clear();
        self.open.clear();
        self.closed_last().clear();
    }

    /// How many promotions there are, in any state.
    pub fn count(&self) -> usize {
        self.promotions.len()
    }

    /// How many promotions are not closed.
    pub fn open_count(&self) -> usize {
        self.open.len()
    }

    /// A promotion as it was last committed.
    pub fn get(&self, promotion_id: &PromotionId) -> Option<Promotion> {
        self.with_promotion(promotion_id, PublishedPromotion::promotion)
    }

    /// A promotion with its waiting entries and its pools' stock, but without its attempts. The
    /// parts are read one after another, so they may stem from different log entries.
    pub fn view(&self, promotion_id: &PromotionId) -> Option<PromotionView> {
        let view = self.with_promotion(promotion_id, |published| own_view(published, 0))?;
        Some(self.with_pools(view))
    }

    /// Adds the pools' stock to a view. It must not be called inside [`ReadView::with_promotion`],
    /// which holds a lock.
    pub(crate) fn with_pools(&self, mut view: PromotionView) -> PromotionView {
        view.pool_remaining = Since(self.pool_remaining(&view.promotion));
        view
    }

    /// The lowest remaining stock among a promotion's pools. `None` if it has no pools.
    pub(crate) fn pool_remaining(&self, promotion: &Promotion) -> Option<u64> {
        let remaining = |pool| self.with_promotion(pool, |pool| pool.counters().remaining);
        let pools = promotion.terms.pools.iter();
        pools.map(|pool| remaining(pool).unwrap_or(0)).min()
    }

    /// Calls `inspect` with a promotion's committed state. The promotion cannot be replaced during
    /// the call.
    pub fn with_promotion<T>(
        &self,
        promotion_id: &PromotionId,
        inspect: impl FnOnce(&PublishedPromotion) -> T,
    ) -> Option<T> {
        let published = self.promotions.get(promotion_id)?;
        Some(inspect(&published))
    }

    /// Visits every promotion, in no particular order.
    pub fn for_each(&self, inspect: impl FnMut(&Promotion)) {
        visit(&self.promotions, inspect);
    }

    /// Visits the promotions that are not closed. The cost does not depend on the closed ones.
    pub fn for_each_open(&self, inspect: impl FnMut(&Promotion)) {
        visit(&self.open, inspect);
    }

    /// Visits the most recently closed promotions, oldest first.
    pub(crate) fn for_each_closed_last(&self, mut inspect: impl FnMut(&Promotion)) {
        let last: Vec<_> = self.closed_last().values().cloned().collect();
        for published in last {
            inspect(&published.promotion());
        }
    }

    fn put(&self, published: &Arc<PublishedPromotion>) {
        let id = published.id();
        let before = self.promotions.insert(id.clone(), published.clone());
        let mut closed_last = self.closed_last();
        if let Some((_, at)) = before.and_then(|before| before.closed()) {
            closed_last.remove(&(at, id.clone()));
        }
        let Some((_, at)) = published.closed() else {
            self.open.insert(id.clone(), published.clone());
            return;
        };
        self.open.remove(id);
        closed_last.insert((at, id.clone()), published.clone());
        if closed_last.len() > CLOSED_LAST_MAX {
            closed_last.pop_first();
        }
    }

    fn take(&self, published: &Arc<PublishedPromotion>) {
        let taken = self
            .promotions
            .remove_if(published.id(), |_, there| Arc::ptr_eq(there, published));
        let Some((id, _)) = taken else { return };
        self.open.remove(&id);
        if let Some((_, at)) = published.closed() {
            self.closed_last().remove(&(at, id));
        }
    }

    fn closed_last(&self) -> MutexGuard<'_, ByClosing> {
        self.closed_last
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
