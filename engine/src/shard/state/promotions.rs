//! The promotions of a shard, by number. Open and closed promotions are indexed separately, so that
//! many promotions of one kind do not slow down work on the other.
//!
//! Invariants:
//! - The most recently freed number is reused first. So reverting a removal gives the promotion its
//!   old number again.
//! - A promotion is in the lists of its stage, and in no others.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{self, Bound};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use roaring::RoaringBitmap;

use super::attempts::Attempts;
use super::caller_rate::{CallerAttempts, Callers};
use super::chunk::ChunkedVec;
use super::index::{Index, KeyHasher};
use super::numbers::{OrderSlot, PromotionNumber, RowNumber};
use super::prices::{PriceNumber, PriceTable};
use crate::ids::{PromotionId, UnixMs};
use crate::model::command::Grab;
use crate::model::order::UnitPrice;
use crate::model::promotion::{CloseReason, Promotion, PromotionState, Terms};
use crate::model::waiting_list::Kept;
use crate::shard::DecisionContext;
use crate::shard::read::published::{PublishedPromotion, SharedCounters};

#[cfg(test)]
thread_local! {
    /// Counts reads of promotions. Tests use it to check how work grows with their number.
    pub(crate) static PROMOTION_READS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// The lifecycle stage of a promotion according to its records, regardless of the clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PromotionStage {
    Open,
    Ended,
    Deleted,
}

impl PromotionStage {
    /// The stages that a promotion in this state can have. `None` means any state.
    pub(crate) fn of_state(state: Option<PromotionState>) -> &'static [PromotionStage] {
        match state {
            None => &[PromotionStage::Open, PromotionStage::Ended, PromotionStage::Deleted],
            // The record that closes a promotion is written shortly after its end time has passed.
            Some(PromotionState::Ended) => &[PromotionStage::Open, PromotionStage::Ended],
            Some(PromotionState::Deleted) => &[PromotionStage::Deleted],
            Some(_) => &[PromotionStage::Open],
        }
    }
}

/// All promotions of a shard. Some changes affect the indexes: changing a promotion's terms,
/// closing or reopening it, and counting its revenue. Call [`Promotions::unlist`] before such a
/// change and [`Promotions::list`] after it.
#[derive(Debug, Clone)]
pub(crate) struct Promotions {
    hasher: KeyHasher,
    by_id: Index,
    /// Caches the last lookup by id. A grab looks up its promotion four times.
    latest: CachedNumber,
    slots: ChunkedVec<Slot>,
    free: ChunkedVec<PromotionNumber>,
    /// Indexed by [`PromotionStage`].
    lists: [Lists; 3],
    /// Promotions that were closed because they reached their end time, sorted by end time.
    timed_out: BTreeSet<(UnixMs, PromotionNumber)>,
    /// Open promotions with a pending draw, sorted by its time.
    draws: BTreeSet<(UnixMs, PromotionNumber)>,
    /// The pools that this shard's promotions use, each with its number of members on this shard.
    pools: BTreeMap<PromotionId, u32>,
    /// Promotions whose revenue is not counted yet.
    uncounted: BTreeSet<PromotionNumber>,
    /// Current and past unit prices.
    prices: PriceTable,
    caller_attempts: CallerAttempts,
}

/// The promotion number that the last lookup found. It is atomic only so that several threads can
/// read a shard.
#[derive(Debug, Default)]
struct CachedNumber(AtomicU32);

impl Clone for CachedNumber {
    fn clone(&self) -> Self {
        Self::default()
    }
}

#[derive(Debug, Clone, Default)]
struct Slot {
    promotion: Option<Promotion>,
    /// The slots of the orders, in any state, that have a line of this promotion.
    orders: RoaringBitmap,
    /// Distinguishes promotions that reused this number.
    generation: u32,
    derived: Derived,
}

/// What the shard keeps for each promotion number. It remains after the promotion is purged.
#[derive(Debug, Clone, Default)]
pub(crate) struct Derived {
    /// What the promotion has added to `Shard::digest`. It is 0 while the promotion is dirty.
    pub(crate) digest: u64,
    /// The number of its current price. See `prices`.
    pub(crate) price: PriceNumber,
    /// Whether the promotion is in `Shard::dirty`.
    pub(crate) is_dirty: bool,
    /// State shared with readers. A clone of the shard also shares it.
    pub(crate) shared: Arc<SharedCounters>,
    /// What readers will see once all updates from `take_dirty` are published.
    pub(crate) published: Option<Arc<PublishedPromotion>>,
    /// The kept units that readers will see then.
    pub(crate) kept: Option<Arc<Kept>>,
}

/// The promotions of one stage.
#[derive(Debug, Clone, Default)]
struct Lists {
    by_id: BTreeMap<PromotionId, PromotionNumber>,
    /// In the open stage: the promotions that have an end time, sorted by that time. In a closed
    /// stage: the promotions that have no orders, sorted by closing time.
    by_time: BTreeSet<(UnixMs, PromotionNumber)>,
}

impl Promotions {
    pub(crate) fn new(hasher: KeyHasher) -> Self {
        Promotions {
            prices: PriceTable::default(),
            caller_attempts: CallerAttempts::new(hasher.clone()),
            hasher,
            by_id: Index::new(),
            latest: CachedNumber::default(),
            slots: ChunkedVec::default(),
            free: ChunkedVec::default(),
            lists: Default::default(),
            timed_out: BTreeSet::new(),
            draws: BTreeSet::new(),
            pools: BTreeMap::new(),
            uncounted: BTreeSet::new(),
        }
    }

    #[inline]
    pub(crate) fn number_of(&self, id: &PromotionId) -> Option<PromotionNumber> {
        let latest = PromotionNumber(self.latest.0.load(Ordering::Relaxed));
        if self.has_at(latest, id) {
            return Some(latest);
        }
        self.find(id)
    }

    #[inline]
    fn has_at(&self, number: PromotionNumber, id: &PromotionId) -> bool {
        self.get(number).is_some_and(|promotion| promotion.id == *id)
    }

    /// Searches the index. Only the first lookup of a grab gets here, so this is kept out of line.
    #[inline(never)]
    fn find(&self, id: &PromotionId) -> Option<PromotionNumber> {
        let hash = self.hasher.hash(id.as_bytes());
        let number = self.by_id.find(hash, |number| self.has_at(PromotionNumber(number), id))?;
        self.latest.0.store(number, Ordering::Relaxed);
        Some(PromotionNumber(number))
    }

    /// Like [`Promotions::number_of`], but reads no promotion. It rarely returns a wrong one.
    #[inline]
    pub(crate) fn likely_number_of(&self, id: &PromotionId) -> Option<PromotionNumber> {
        self.by_id.find(self.hasher.hash(id.as_bytes()), |_| true).map(PromotionNumber)
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// The approximate memory. A promotion is stored here, in the read view and in several lists.
    pub(crate) fn bytes(&self) -> usize {
        self.len() * 3 * size_of::<Promotion>()
    }

    /// Every number that a promotion has ever had.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = PromotionNumber> + use<> {
        (0..).map(PromotionNumber).take(self.slots.len())
    }

    pub(crate) fn with_id(&self, id: &PromotionId) -> Option<&Promotion> {
        self.number_of(id).map(|number| &self[number])
    }

    /// The promotion with this number, if there is one.
    pub(crate) fn get(&self, number: PromotionNumber) -> Option<&Promotion> {
        self.slots.get(number.index())?.promotion.as_ref()
    }

    /// Changes whenever another promotion gets this number.
    pub(crate) fn generation(&self, number: PromotionNumber) -> u32 {
        self.slots[number.index()].generation
    }

    pub(crate) fn derived(&self, number: PromotionNumber) -> &Derived {
        &self.slots[number.index()].derived
    }

    pub(crate) fn derived_mut(&mut self, number: PromotionNumber) -> &mut Derived {
        &mut self.slots[number.index()].derived
    }

    pub(crate) fn price(&self, price: PriceNumber) -> Option<UnitPrice> {
        self.prices.get(price)
    }

    /// The number of a price, for an order line.
    pub(crate) fn intern_price(&mut self, price: Option<UnitPrice>) -> PriceNumber {
        self.prices.number_of(price)
    }

    /// Sets a promotion's current price from its terms.
    pub(crate) fn update_price(&mut self, number: PromotionNumber) {
        let price = self[number].terms.price.as_ref().and_then(UnitPrice::of);
        self.derived_mut(number).price = self.prices.number_of(price);
    }

    /// The current unit price of a promotion, if it is on this shard and has a price.
    pub(crate) fn price_now(&self, promotion_id: &PromotionId) -> Option<UnitPrice> {
        let number = self.number_of(promotion_id)?;
        self.price(self.derived(number).price)
    }

    /// The callers of a grab, if the promotion with this number and these terms has a rate limit
    /// per caller.
    #[inline]
    pub(crate) fn callers(
        &self,
        number: PromotionNumber,
        terms: &Terms,
        grab: &Grab,
    ) -> Option<Callers<'_>> {
        terms.caller_rate.as_ref()?;
        let generation = self.generation(number);
        self.caller_attempts.callers(number, generation, terms, grab)
    }

    /// Counts an attempt on a promotion, if the promotion exists.
    pub(crate) fn count_attempt(
        &self,
        promotion_id: &PromotionId,
        grab: &Grab,
        context: &DecisionContext,
    ) {
        if let Some(number) = self.number_of(promotion_id) {
            let terms = &self[number].terms;
            self.attempts(number).count(terms, context);
            if let Some(callers) = self.callers(number, terms, grab) {
                callers.count(context.now);
            }
        }
    }

    pub(crate) fn attempts(&self, number: PromotionNumber) -> &Attempts {
        &self.derived(number).shared.attempts
    }

    pub(crate) fn caller_attempts(&self) -> &CallerAttempts {
        &self.caller_attempts
    }

    /// The kept units of a promotion as of the last change set, even if that is not committed.
    pub(crate) fn newest_kept(&self, number: PromotionNumber) -> Option<&Kept> {
        self.derived(number).kept.as_deref()
    }

    /// All of them, by number.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (PromotionNumber, &Promotion)> {
        (0..)
            .map(PromotionNumber)
            .zip(self.slots.iter())
            .filter_map(|(number, slot)| Some((number, slot.promotion.as_ref()?)))
    }

    /// The promotion numbers of a stage, sorted by id, starting after `id`.
    pub(crate) fn after(
        &self,
        stage: PromotionStage,
        id: Option<&PromotionId>,
    ) -> impl Iterator<Item = PromotionNumber> {
        let from = id.map_or(Bound::Unbounded, Bound::Excluded);
        let by_id = &self.lists[stage as usize].by_id;
        by_id.range::<PromotionId, _>((from, Bound::Unbounded)).map(|(_, number)| *number)
    }

    /// The open promotions that end at or before `time`.
    pub(crate) fn ending_by(&self, time: UnixMs) -> impl Iterator<Item = &Promotion> {
        self.lists[PromotionStage::Open as usize]
            .by_time
            .range(..=(time, PromotionNumber::MAX))
            .map(|(_, number)| &self[*number])
    }

    /// The closing time and the number of the next closed promotion that has no orders.
    pub(crate) fn next_closed_without_orders(
        &self,
        after: Option<(UnixMs, PromotionNumber)>,
    ) -> Option<(UnixMs, PromotionNumber)> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        [PromotionStage::Ended, PromotionStage::Deleted]
            .into_iter()
            .filter_map(|stage| self.lists[stage as usize].by_time.range(range).next().copied())
            .min()
    }

    /// The promotions whose end time is after `time`, but that were already closed for reaching it.
    pub(crate) fn timed_out_after(&self, time: UnixMs) -> impl Iterator<Item = &Promotion> {
        self.timed_out
            .range((time.plus_ms(1), PromotionNumber::MIN)..)
            .map(|(_, number)| &self[*number])
    }

    /// An open promotion whose draw is due.
    pub(crate) fn due_draw(&self, now: UnixMs) -> Option<&Promotion> {
        let (_, number) = self.draws.first().filter(|(at, _)| *at <= now)?;
        Some(&self[*number])
    }

    /// Whether a promotion of this shard has this pool.
    pub(crate) fn has_member_of(&self, pool: &PromotionId) -> bool {
        self.pools.contains_key(pool)
    }

    /// The numbers of the promotions whose revenue is not counted yet.
    pub(crate) fn uncounted(&self) -> impl Iterator<Item = PromotionNumber> {
        self.uncounted.iter().copied()
    }

    pub(crate) fn has_members(&self) -> bool {
        !self.pools.is_empty()
    }

    /// Inserts a promotion and returns its number.
    pub(crate) fn insert(&mut self, promotion: Promotion) -> PromotionNumber {
        let number = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            let number = u32::try_from(self.slots.len() - 1);
            PromotionNumber(number.expect("a shard has fewer than 2^32 promotions"))
        });

        let hash = self.hasher.hash(promotion.id.as_bytes());
        self.by_id.insert(hash, number.0);

        let slot = &mut self.slots[number.index()];
        slot.promotion = Some(promotion);
        slot.generation = slot.generation.wrapping_add(1);
        self.list(number);
        number
    }

    /// Removes a promotion that has no orders.
    pub(crate) fn remove(&mut self, number: PromotionNumber) {
        self.unlist(number);
        let hash = self.hasher.hash(self[number].id.as_bytes());
        self.by_id.remove(hash, number.0);
        self.slots[number.index()].promotion = None;
        self.free.push(number);
    }

    pub(crate) fn has_orders(&self, number: PromotionNumber) -> bool {
        !self.orders(number).is_empty()
    }

    /// Whether the promotion has an order in any state, or has granted one that was purged since.
    pub(crate) fn has_had_order(&self, number: PromotionNumber) -> bool {
        self.has_orders(number) || self[number].counters.granted > 0
    }

    /// The slots of the orders, in any state, that have a line of this promotion.
    pub(crate) fn orders_from(
        &self,
        number: PromotionNumber,
        from: OrderSlot,
    ) -> impl Iterator<Item = OrderSlot> {
        self.orders(number).range(from.0..).map(OrderSlot)
    }

    pub(crate) fn has_order(&self, number: PromotionNumber, slot: OrderSlot) -> bool {
        self.orders(number).contains(slot.0)
    }

    fn orders(&self, number: PromotionNumber) -> &RoaringBitmap {
        &self.slots[number.index()].orders
    }

    pub(crate) fn order_count(&self, number: PromotionNumber) -> usize {
        self.orders(number).len() as usize
    }

    /// Adds the slot of an order to a promotion, or removes it.
    pub(crate) fn index_order(&mut self, number: PromotionNumber, slot: OrderSlot, add: bool) {
        let orders = &mut self.slots[number.index()].orders;
        let was_empty = orders.is_empty();
        if add {
            orders.insert(slot.0);
        } else {
            orders.remove(slot.0);
        }

        if was_empty != orders.is_empty()
            && let Some((_, closed_at)) = self[number].closed
        {
            let without_orders = &mut self.listing(number).0.by_time;
            if add {
                without_orders.remove(&(closed_at, number));
            } else {
                without_orders.insert((closed_at, number));
            }
        }
    }

    /// Adds a promotion to the lists for its current state.
    pub(crate) fn list(&mut self, number: PromotionNumber) {
        let (lists, id, time) = self.listing(number);
        lists.by_id.insert(id, number);
        lists.by_time.extend(time.map(|time| (time, number)));

        self.timed_out.extend(self.timed_out_key(number));
        self.draws.extend(self.draw_key(number));
        self.count_member(number, true);
        if !self[number].revenue.is_counted() {
            self.uncounted.insert(number);
        }
    }

    /// Removes a promotion from its lists.
    pub(crate) fn unlist(&mut self, number: PromotionNumber) {
        let (lists, id, time) = self.listing(number);
        lists.by_id.remove(&id);
        if let Some(time) = time {
            lists.by_time.remove(&(time, number));
        }

        if let Some(timed_out_key) = self.timed_out_key(number) {
            self.timed_out.remove(&timed_out_key);
        }
        if let Some(draw_key) = self.draw_key(number) {
            self.draws.remove(&draw_key);
        }
        self.count_member(number, false);
        self.uncounted.remove(&number);
    }

    fn count_member(&mut self, number: PromotionNumber, add: bool) {
        for pool in self[number].terms.pools.clone() {
            let members = self.pools.entry(pool.clone()).or_default();
            *members = if add { *members + 1 } else { *members - 1 };
            if *members == 0 {
                self.pools.remove(&pool);
            }
        }
    }

    fn draw_key(&self, number: PromotionNumber) -> Option<(UnixMs, PromotionNumber)> {
        let promotion = &self[number];
        let draw = promotion.terms.pending_draw()?;
        promotion.closed.is_none().then_some((draw.at, number))
    }

    /// The promotion's key in `timed_out`. `None` unless it was closed at or after its end time.
    fn timed_out_key(&self, number: PromotionNumber) -> Option<(UnixMs, PromotionNumber)> {
        let promotion = &self[number];
        let (ends_at, (reason, at)) = promotion.terms.ends_at.zip(promotion.closed)?;
        (reason == CloseReason::Ended && at >= ends_at).then_some((ends_at, number))
    }

    /// The lists that a promotion belongs in, and its keys in them: its id and its time.
    fn listing(&mut self, number: PromotionNumber) -> (&mut Lists, PromotionId, Option<UnixMs>) {
        let promotion = &self[number];
        let is_empty = !self.has_orders(number);
        let (stage, time) = match promotion.closed {
            None => (PromotionStage::Open, promotion.terms.ends_at),
            Some((CloseReason::Ended, at)) => (PromotionStage::Ended, is_empty.then_some(at)),
            Some((CloseReason::Deleted, at)) => (PromotionStage::Deleted, is_empty.then_some(at)),
        };
        let id = promotion.id.clone();
        (&mut self.lists[stage as usize], id, time)
    }
}

impl ops::Index<PromotionNumber> for Promotions {
    type Output = Promotion;

    #[inline]
    fn index(&self, number: PromotionNumber) -> &Promotion {
        #[cfg(test)]
        PROMOTION_READS.set(PROMOTION_READS.get() + 1);
        self.slots[number.index()]
            .promotion
            .as_ref()
            .expect("nothing refers to a promotion that was purged")
    }
}

impl ops::IndexMut<PromotionNumber> for Promotions {
    #[inline]
    fn index_mut(&mut self, number: PromotionNumber) -> &mut Promotion {
        self.slots[number.index()]
            .promotion
            .as_mut()
            .expect("nothing refers to a promotion that was purged")
    }
}
