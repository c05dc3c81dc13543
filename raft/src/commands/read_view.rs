//! The board: every promotion's committed counters, where any thread can read them without asking
//! an actor. Shards publish to it before they answer, so it is never behind an answer, and never
//! shows what a failover could take back.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use dashmap::DashMap;
use fxhash::FxBuildHasher;
use qiang_engine::promotion::Promotion;
use qiang_engine::shard::{PublishedPromotion, ViewUpdate, Visibility};
use qiang_engine::{PromotionId, UnixMs};

/// Closed promotions that are still news: a listener that goes on at another node hears of them.
const CLOSED_LAST_MAX: usize = 1_000;

type ById = DashMap<PromotionId, Arc<PublishedPromotion>, FxBuildHasher>;
type ByClosing = BTreeMap<(UnixMs, PromotionId), Arc<PublishedPromotion>>;

/// The committed counters of all promotions of this node's shards.
#[derive(Debug, Clone, Default)]
pub struct ReadView {
    promotions: Arc<ById>,
    /// Those of them that are not closed.
    open: Arc<ById>,
    /// Those that were closed last.
    closed_last: Arc<Mutex<ByClosing>>,
}

impl ReadView {
    /// Shows what was committed.
    pub fn publish(&self, change: ViewUpdate) {
        change.publish(|shown, showing| match showing {
            Visibility::Begins => self.put(shown),
            Visibility::Ends => self.take(shown),
        });
    }

    /// Takes away what was shown: the shards begin from nothing.
    pub fn clear(&self) {
        self.promotions.clear();
        self.open.clear();
        self.closed_last().clear();
    }

    /// How many promotions there are, in any state.
    pub fn count(&self) -> usize {
        self.promotions.len()
    }

    /// How many of them are not closed.
    pub fn open_count(&self) -> usize {
        self.open.len()
    }

    /// A promotion as it was last committed.
    pub fn get(&self, promotion_id: &PromotionId) -> Option<Promotion> {
        self.with_promotion(promotion_id, PublishedPromotion::promotion)
    }

    /// Looks at a promotion as it was last committed. Nothing takes its place meanwhile.
    pub fn with_promotion<T>(
        &self,
        promotion_id: &PromotionId,
        inspect: impl FnOnce(&PublishedPromotion) -> T,
    ) -> Option<T> {
        let shown = self.promotions.get(promotion_id)?;
        Some(inspect(&shown))
    }

    /// Looks at every promotion, in no particular order.
    pub fn for_each(&self, mut inspect: impl FnMut(&Promotion)) {
        self.promotions
            .iter()
            .for_each(|shown| inspect(&shown.promotion()));
    }

    /// Looks at those that are not closed, however many others there are.
    pub fn for_each_open(&self, mut inspect: impl FnMut(&Promotion)) {
        self.open
            .iter()
            .for_each(|shown| inspect(&shown.promotion()));
    }

    /// Looks at those that were closed last, the earliest first.
    pub(crate) fn for_each_closed_last(&self, mut inspect: impl FnMut(&Promotion)) {
        let last: Vec<_> = self.closed_last().values().cloned().collect();
        for shown in last {
            inspect(&shown.promotion());
        }
    }

    fn put(&self, shown: &Arc<PublishedPromotion>) {
        let id = shown.id();
        let before = self.promotions.insert(id.clone(), shown.clone());
        let mut closed_last = self.closed_last();
        if let Some((_, at)) = before.and_then(|before| before.closed()) {
            closed_last.remove(&(at, id.clone()));
        }
        let Some((_, at)) = shown.closed() else {
            self.open.insert(id.clone(), shown.clone());
            return;
        };
        self.open.remove(id);
        closed_last.insert((at, id.clone()), shown.clone());
        if closed_last.len() > CLOSED_LAST_MAX {
            closed_last.pop_first();
        }
    }

    fn take(&self, shown: &Arc<PublishedPromotion>) {
        let taken = self
            .promotions
            .remove_if(shown.id(), |_, there| Arc::ptr_eq(there, shown));
        let Some((id, _)) = taken else { return };
        self.open.remove(&id);
        if let Some((_, at)) = shown.closed() {
            self.closed_last().remove(&(at, id));
        }
    }

    fn closed_last(&self) -> MutexGuard<'_, ByClosing> {
        self.closed_last
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
