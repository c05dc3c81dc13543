//! Publishes promotions to readers on other threads, each as it was last committed.
//!
//! After a change set is decided, each actor describes the changed promotions as [`ViewUpdate`]s
//! ([`Shard::take_dirty`]). The node publishes the updates once the change set is committed. Nearly
//! every update changes only counters, which are overwritten in place. Any other change replaces
//! the whole [`PublishedPromotion`].
//!
//! Another node may show a committed change set before this node has published its updates. So a
//! grab is never refused early while its promotion has an *uncommitted change*. That is a change to
//! the promotion's version or remaining units that is decided but not yet published on this node.
//!
//! Invariants:
//! - Updates are published in the order in which they were created, or withdrawn newest first.
//! - Only a promotion's counters, revenue and `called_off_at` can change without a new version.
//! - If a promotion has no uncommitted change, its published version and remaining quantity are at
//!   least as new as those that any client has seen.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use crossbeam::atomic::AtomicCell;

use crate::ids::{PromotionId, UnixMs};
use crate::model::command::{Code, Grab};
use crate::model::keys::{KeyHash, RequestKey};
use crate::model::promotion::{CloseReason, Counters, Promotion, PromotionView, Terms};
use crate::model::waiting_list::Kept;
use crate::shard::state::attempts::Attempts;
use crate::shard::state::caller_rate::{CallerAttempts, Callers};
use crate::shard::state::caller_windows::Allowance;
use crate::shard::state::numbers::PromotionNumber;
use crate::shard::state::promotions::Promotions;
use crate::shard::{DecisionContext, Shard};

/// A promotion that any thread may read: its last committed state, and its live attempt counters.
#[derive(Debug)]
pub struct PublishedPromotion {
    /// The promotion. Its counters are stale, so use `counters` instead.
    promotion: Promotion,
    counters: AtomicCell<Counters>,
    /// The number of orders on its waiting list.
    waiting: AtomicU32,
    /// Its number on the shard.
    number: PromotionNumber,
    /// Distinguishes promotions that reused the same number on the shard.
    generation: u32,
    shared: Arc<SharedCounters>,
    caller_attempts: CallerAttempts,
}

/// The atomic counters that a shard shares with readers. All published versions of a promotion use
/// the same counters.
#[derive(Debug, Default)]
pub(crate) struct SharedCounters {
    pub(crate) attempts: Attempts,
    /// The number of unpublished change sets that change the promotion's version or remaining
    /// units. Any thread may read it. Only one thread at a time writes it: the actor during a job,
    /// or the sequencer's thread between jobs.
    uncommitted_changes: AtomicU32,
    /// The committed units that are kept for waiting orders.
    kept: RwLock<Option<Arc<Kept>>>,
    /// The units in `kept`. Nearly all readers find 0 here, and so take no lock.
    kept_units: AtomicU64,
}

impl SharedCounters {
    fn set_kept(&self, kept: Option<Arc<Kept>>) {
        let units = kept.as_ref().map_or(0, |kept| kept.units);
        *self.kept.write().unwrap_or_else(PoisonError::into_inner) = kept;
        self.kept_units.store(units, Ordering::Release);
    }

    fn begin_change(&self) {
        let uncommitted_changes = self.uncommitted_changes.load(Ordering::Relaxed);
        self.uncommitted_changes.store(uncommitted_changes + 1, Ordering::Release);
    }

    fn end_change(&self) {
        let uncommitted_changes = self.uncommitted_changes.load(Ordering::Relaxed);
        self.uncommitted_changes.store(uncommitted_changes - 1, Ordering::Release);
    }
}

/// The state that an early refusal depends on: the promotion's version and remaining units.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RefusalBasis {
    generation: u32,
    version: u64,
    remaining: u64,
}

impl RefusalBasis {
    /// `None` if no promotion has this number.
    fn of(promotions: &Promotions, number: PromotionNumber) -> Option<Self> {
        promotions.get(number).map(|promotion| RefusalBasis {
            generation: promotions.generation(number),
            version: promotion.version,
            remaining: promotion.counters.remaining,
        })
    }
}

/// A promotion that has changed, with facts about its state before the first change.
#[derive(Debug, Clone)]
pub(crate) struct Dirty {
    pub(crate) number: PromotionNumber,
    before: Option<RefusalBasis>,
    /// The most free units that its strict list can have kept for the first order.
    pub(crate) kept_max: u64,
}

impl Dirty {
    /// The remaining units before the change. `None` if the promotion also has a new version.
    pub(crate) fn remaining_before(&self, promotions: &Promotions) -> Option<u64> {
        let (old, new) = self.before.zip(RefusalBasis::of(promotions, self.number))?;
        ((old.generation, old.version) == (new.generation, new.version)).then_some(old.remaining)
    }
}

/// A change of what readers see of one promotion.
#[derive(Debug)]
pub struct ViewUpdate {
    /// The promotion's number on its shard.
    number: PromotionNumber,
    published: Arc<PublishedPromotion>,
    kind: UpdateKind,
    /// Whether this update counts as an uncommitted change until it is published or withdrawn.
    ends_change: bool,
}

#[derive(Debug)]
enum UpdateKind {
    /// Only the counters and the number of waiting orders have changed.
    Counters(Counters, u32),
    /// A new promotion, or one in which more than the counters changed. The field holds the
    /// previously published promotion, if any.
    Put(Option<Arc<PublishedPromotion>>),
    Remove,
    /// The kept units have changed.
    Kept {
        before: Option<Arc<Kept>>,
        after: Option<Arc<Kept>>,
    },
}

/// How the caller must change its read view for a promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    /// Insert it, replacing any promotion with the same id.
    Begins,
    /// Remove it, unless another promotion with the same id has already replaced it.
    Ends,
}

impl ViewUpdate {
    /// The promotion, and the counters that it will have.
    pub fn promotion(&self) -> (&Arc<PublishedPromotion>, Counters) {
        match self.kind {
            UpdateKind::Counters(counters, _) => (&self.published, counters),
            _ => (&self.published, self.published.counters()),
        }
    }

    /// If the update changes the kept units: their promotion, and whether it keeps any afterwards.
    pub fn kept_change(&self) -> Option<(&PromotionId, bool)> {
        match &self.kind {
            UpdateKind::Kept { after, .. } => Some((self.published.id(), after.is_some())),
            _ => None,
        }
    }

    /// Publishes the update. `change_view` inserts a promotion into the read view or removes it.
    pub fn publish(self, change_view: impl FnOnce(&Arc<PublishedPromotion>, Visibility)) {
        match self.kind {
            UpdateKind::Counters(counters, waiting) => {
                self.published.counters.store(counters);
                self.published.waiting.store(waiting, Ordering::Release);
            }
            UpdateKind::Put(_) => change_view(&self.published, Visibility::Begins),
            UpdateKind::Remove => change_view(&self.published, Visibility::Ends),
            UpdateKind::Kept { after, .. } => self.published.shared.set_kept(after),
        }

        // Readers must see the new values before the count of uncommitted changes drops.
        if self.ends_change {
            self.published.shared.end_change();
        }
    }

    fn remove(
        number: PromotionNumber,
        published: Arc<PublishedPromotion>,
        ends_change: bool,
    ) -> Self {
        ViewUpdate { number, published, kind: UpdateKind::Remove, ends_change }
    }
}

impl PublishedPromotion {
    /// The hash under which this promotion counts a limit key.
    pub(crate) fn hash_of(&self, key: &RequestKey) -> KeyHash {
        key.hash_for(&self.promotion)
    }

    /// Why and when it was closed, if it was.
    pub fn closed(&self) -> Option<(CloseReason, UnixMs)> {
        self.promotion.closed
    }

    pub fn id(&self) -> &PromotionId {
        &self.promotion.id
    }

    /// The promotion as it was last committed.
    pub fn promotion(&self) -> Promotion {
        Promotion { counters: self.counters(), ..self.promotion.clone() }
    }

    /// The committed counters.
    pub fn counters(&self) -> Counters {
        self.counters.load()
    }

    /// The committed number of waiting orders, if the promotion has a waiting list.
    pub fn waiting(&self) -> Option<u32> {
        self.promotion.terms.waiting_list.map(|_| self.waiting.load(Ordering::Acquire))
    }

    /// The committed number of units that are kept for waiting orders.
    pub fn kept_units(&self) -> u64 {
        self.shared.kept_units.load(Ordering::Acquire)
    }

    /// The committed units that are kept for waiting orders, if any are.
    pub fn kept(&self) -> Option<Kept> {
        if self.kept_units() == 0 {
            return None;
        }
        self.shared.kept.read().unwrap_or_else(PoisonError::into_inner).as_deref().cloned()
    }

    /// The view of the promotion, without its pools' stock.
    pub fn view(&self, attempts: u64) -> PromotionView {
        PromotionView {
            promotion: self.promotion(),
            attempts,
            waiting: self.waiting(),
            pool_remaining: None,
            kept: self.kept(),
            pools: None,
        }
    }

    /// Whether an unpublished change set changes the promotion's version or remaining units. Call
    /// this before reading the promotion. If it returns false, the values read afterwards are at
    /// least as new as any that a client has seen.
    pub fn has_uncommitted_change(&self) -> bool {
        self.shared.uncommitted_changes.load(Ordering::Acquire) != 0
    }

    pub fn terms(&self) -> &Terms {
        &self.promotion.terms
    }

    /// Checks that the promotion is on sale to this grab at `now`.
    pub(crate) fn check_on_sale(&self, grab: &Grab, now: UnixMs) -> Result<(), Code> {
        self.promotion.check_on_sale(&grab.channel, grab.waits(), now)
    }

    /// The attempts in the current rate window.
    pub fn attempts(&self) -> &Attempts {
        &self.shared.attempts
    }

    /// What the rate limit per caller still allows the grab's pin and IP address. `None` if they
    /// have no limit.
    pub(crate) fn caller_allowance(&self, grab: &Grab, now: UnixMs) -> Option<Allowance> {
        self.callers(grab)?.allowance(now)
    }

    /// Counts the attempt of a grab that was refused early.
    pub fn count_early_attempt(&self, grab: &Grab, now: UnixMs) {
        self.attempts().count_early();
        if let Some(callers) = self.callers(grab) {
            callers.count(now);
        }
    }

    fn callers(&self, grab: &Grab) -> Option<Callers<'_>> {
        self.caller_attempts.callers(self.number, self.generation, self.terms(), grab)
    }
}

impl Shard {
    /// Notes that a promotion is about to be changed, or was just created.
    pub(crate) fn mark_dirty(&mut self, number: PromotionNumber) {
        if !std::mem::replace(&mut self.promotions.derived_mut(number).is_dirty, true) {
            self.unhash_promotion(number);

            let kept_max = self.waiting.get(number).and_then(|orders| {
                let strict =
                    self.promotions.get(number).filter(|promotion| promotion.has_strict_list())?;
                Some(orders.units.min(strict.counters.remaining))
            });

            self.dirty.push(Dirty {
                number,
                before: RefusalBasis::of(&self.promotions, number),
                kept_max: kept_max.unwrap_or(0),
            });
        }
    }

    /// Call this for each promotion that leaves `dirty`.
    fn mark_clean(&mut self, number: PromotionNumber) {
        self.promotions.derived_mut(number).is_dirty = false;
        self.hash_promotion(number);
    }

    /// Adds an update for each promotion that has changed since the last call. Each must later be
    /// published or [withdrawn](Shard::withdraw).
    pub(crate) fn take_dirty(&mut self, updates: &mut Vec<ViewUpdate>) {
        let mut dirty = std::mem::take(&mut self.dirty);
        updates.reserve(dirty.len());
        for Dirty { number, before, .. } in dirty.drain(..) {
            self.mark_clean(number);
            let affects_refusals = RefusalBasis::of(&self.promotions, number) != before;
            self.update_view(number, affects_refusals, updates);
        }
        self.dirty = dirty;
    }

    /// How many promotions have changed since the last `take_dirty`.
    pub(crate) fn dirty_count(&self) -> usize {
        self.dirty.len()
    }

    /// Drops the newest update, because its change set was reverted. Readers never see it.
    pub(crate) fn withdraw(&mut self, update: ViewUpdate) {
        if update.ends_change {
            update.published.shared.end_change();
        }

        let newest = self.promotions.derived_mut(update.number);
        match update.kind {
            UpdateKind::Counters(..) => {}
            UpdateKind::Put(replaced) => newest.published = replaced,
            UpdateKind::Remove => newest.published = Some(update.published),
            UpdateKind::Kept { before, .. } => newest.kept = before,
        }
    }

    /// The view that a read returns.
    pub(crate) fn view_with_kept(
        &self,
        number: PromotionNumber,
        context: &DecisionContext,
    ) -> PromotionView {
        let kept = self.promotions.newest_kept(number).cloned();
        PromotionView { kept, ..self.view_at(number, context) }
    }

    /// The update that publishes new kept units. `None` if the promotion is not published.
    pub(crate) fn kept_update(
        &mut self,
        number: PromotionNumber,
        kept: Option<Kept>,
    ) -> Option<ViewUpdate> {
        let newest = self.promotions.derived_mut(number);
        let published = newest.published.clone()?;

        let after = kept.map(Arc::new);
        let before = std::mem::replace(&mut newest.kept, after.clone());
        Some(ViewUpdate {
            number,
            published,
            kind: UpdateKind::Kept { before, after },
            ends_change: false,
        })
    }

    /// Clears the list of changed promotions.
    pub fn clear_dirty(&mut self) {
        while let Some(Dirty { number, .. }) = self.dirty.pop() {
            self.mark_clean(number);
        }
    }

    /// The updates that publish all promotions. The whole state must be committed.
    pub fn publish_all(&mut self) -> Vec<ViewUpdate> {
        self.clear_dirty();

        let mut updates = Vec::with_capacity(self.promotions.len());
        for number in self.promotions.numbers() {
            let newest = self.promotions.derived_mut(number);
            newest.published = None;
            newest.kept = None;
            newest.shared.set_kept(None);
            self.update_view(number, false, &mut updates);
        }

        updates
    }

    /// The updates that remove this shard's promotions from the read view.
    pub(crate) fn unpublish_all(&self) -> Vec<ViewUpdate> {
        let removal = |number| {
            let published = self.promotions.derived(number).published.clone()?;
            Some(ViewUpdate::remove(number, published, false))
        };
        self.promotions.numbers().filter_map(removal).collect()
    }

    /// Adds the updates that bring the read view up to date for the promotion with this number.
    fn update_view(
        &mut self,
        number: PromotionNumber,
        affects_refusals: bool,
        updates: &mut Vec<ViewUpdate>,
    ) {
        let mut newest = self.promotions.derived_mut(number).published.take();
        let shared = &self.promotions.derived(number).shared;
        let generation = self.promotions.generation(number);
        let waiting = self.waiting.len_of(number);

        let (published, kind) = match (self.promotions.get(number), &newest) {
            (Some(promotion), Some(old))
                if old.generation == generation
                    && old.promotion.version == promotion.version
                    && old.promotion.revenue == promotion.revenue
                    && old.promotion.called_off_at == promotion.called_off_at =>
            {
                (old.clone(), UpdateKind::Counters(promotion.counters, waiting))
            }

            (Some(promotion), _) => {
                // The number may have belonged to another promotion, which was purged.
                let other = newest.take_if(|old| *old.id() != promotion.id);
                updates.extend(other.map(|other| ViewUpdate::remove(number, other, false)));

                let new = Arc::new(PublishedPromotion {
                    counters: AtomicCell::new(promotion.counters),
                    waiting: AtomicU32::new(waiting),
                    promotion: promotion.clone(),
                    number,
                    generation,
                    shared: shared.clone(),
                    caller_attempts: self.promotions.caller_attempts().clone(),
                });
                (new.clone(), UpdateKind::Put(newest.replace(new)))
            }

            (None, _) => match newest.take() {
                Some(old) => (old, UpdateKind::Remove),
                // It was created and purged within one change set.
                None => return,
            },
        };

        if affects_refusals {
            shared.begin_change();
        }
        self.promotions.derived_mut(number).published = newest;
        updates.push(ViewUpdate { number, published, kind, ends_change: affects_refusals });
    }
}
