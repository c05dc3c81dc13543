//! The orders of a shard. Each has a slot of fixed size, and side tables hold what only some have.
//!
//! Invariants:
//! - An order's flags say which side tables have a row for it.
//! - The indexes by id, by deadline, by grant time and by closing time follow every change of an
//!   order.

mod closing_times;
mod deadlines;
mod extras;
mod grant_times;
mod keys;
mod original_grants;
mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::index::{INDEX_BYTES_PER_ENTRY, Index, KeyHasher, Search, Vacancy};
use super::known_keys::TableFilters;
use super::numbers::{OrderSlot, PromotionNumber};
use super::prices::PriceNumber;
use super::size::map_bytes;
use super::slab::Slab;
use super::slot_map::SlotMap;
use super::texts::Texts;
use crate::ids::{OrderId, Pin, PromotionId, ShardIndex, UnixMs, are_equal};
use crate::limits::ORDERS_MAX;
use crate::model::money::Refund;
use crate::model::order::legacy::Told;
use crate::model::order::pool::PoolLink;
use crate::model::order::{
    AsGranted, CartRole, Checkout, GrantedItem, GrantedItems, OrderExtras, OrderState, SubOrderLink,
};
use crate::model::promotion::Channel;
use crate::shard::key_filter::KeyFilter;
use closing_times::ClosingTimes;
use deadlines::Deadlines;
use extras::{Marks, StoredExtras};
use grant_times::{GRANT_TIMES_BYTES, GrantTimes};
use keys::StoredKeys;
use original_grants::OriginalGrants;

pub(crate) use deadlines::bucket_number;
pub(crate) use grant_times::{Run, end_of_span};
pub(crate) use stored::{Line, Link, StoredOrder, stored_remaining};

/// The typical bytes of an order in the bitmap of its promotion.
const BITMAP_BYTES: usize = 3;

/// The filters of all shards' order ids, each with the index under which this shard inserts.
type IdFilters = TableFilters<(ShardIndex, Arc<KeyFilter>)>;

#[derive(Debug, Clone)]
pub(crate) struct Orders {
    slots: Slab<OrderSlot, StoredOrder>,
    ids: Texts,
    hasher: KeyHasher,
    by_id: Index,
    filters: IdFilters,
    /// The second and later lines of each order that has several.
    more_lines: SlotMap<OrderSlot, Box<[Line]>>,
    /// The sub-order links of multi-shard orders.
    carts: SlotMap<OrderSlot, SubOrderLink>,
    /// How many of the `carts` have their first sub-order on another shard.
    later_cart_count: usize,
    original_grants: OriginalGrants,
    extras: StoredExtras,
    refunds: SlotMap<OrderSlot, Refund>,
    /// Not in `extras`, because a shop that uses `replace` has one for every order.
    checkouts: SlotMap<OrderSlot, Checkout>,
    /// The channels that are not built in.
    declared_channels: BTreeMap<OrderSlot, Channel>,
    deadlines: Deadlines,
    grant_times: GrantTimes,
    closing_times: ClosingTimes,
    /// Orders that the former two-phase commit left in doubt. See `legacy`.
    two_phase_in_doubt: BTreeSet<OrderSlot>,
}

pub(crate) struct NewOrder<'a> {
    pub(crate) order_id: &'a OrderId,
    /// The position in the order index at which the id will be inserted. See [`Orders::find`].
    pub(crate) vacancy: Vacancy,
    /// Absent for a tombstone.
    pub(crate) buyer: Option<(&'a Pin, IpAddr, &'a Channel)>,
    pub(crate) granted_at: UnixMs,
    pub(crate) pay_within_ms: u32,
    pub(crate) state: OrderState,
    pub(crate) cart: Option<&'a SubOrderLink>,
    pub(crate) extras: Option<&'a OrderExtras>,
    pub(crate) checkout: Option<Checkout>,
}

/// Finding orders.
impl Orders {
    pub(crate) fn new(hasher: KeyHasher) -> Self {
        Orders {
            slots: Slab::new(),
            ids: Texts::new(),
            hasher,
            by_id: Index::new(),
            filters: TableFilters::NONE,
            more_lines: SlotMap::new(),
            carts: SlotMap::new(),
            later_cart_count: 0,
            original_grants: OriginalGrants::new(),
            extras: StoredExtras::new(),
            refunds: SlotMap::new(),
            checkouts: SlotMap::new(),
            declared_channels: BTreeMap::new(),
            deadlines: Deadlines::new(),
            grant_times: GrantTimes::new(),
            closing_times: ClosingTimes::default(),
            two_phase_in_doubt: BTreeSet::new(),
        }
    }

    pub(crate) fn slot_of(&self, order_id: &OrderId) -> Option<OrderSlot> {
        self.find(order_id).ok()
    }

    /// The slot of an order, or else the position at which to insert its id.
    pub(crate) fn find(&self, order_id: &OrderId) -> Result<OrderSlot, Vacancy> {
        let hash = self.hasher.hash(order_id.as_bytes());
        let has_id = |slot| are_equal(self.id_bytes(OrderSlot(slot)), order_id.as_bytes());
        self.by_id.find_or_vacancy(hash, has_id).map(OrderSlot)
    }

    /// Prepares the lookup of an id, for prefetching.
    pub(crate) fn search(&self, order_id: &OrderId) -> Search<'_> {
        self.by_id.search(self.hasher.hash(order_id.as_bytes()))
    }

    /// The slot of a sub-order, if it belongs to the same order as the one with `link`.
    pub(crate) fn linked_slot(&self, order_id: &OrderId, link: &SubOrderLink) -> Option<OrderSlot> {
        self.slot_of(order_id)
            .filter(|slot| self.cart(*slot).is_some_and(|cart| cart.is_same_order(link)))
    }

    /// The slots of all orders, in ascending order.
    pub(crate) fn slots(&self) -> impl Iterator<Item = OrderSlot> {
        self.slots_in(0..self.end())
    }

    /// The slots that hold an order, among the positions of a scan.
    pub(crate) fn slots_in(
        &self,
        positions: impl Iterator<Item = u32>,
    ) -> impl Iterator<Item = OrderSlot> {
        positions.map(OrderSlot).filter(|slot| self.get(*slot).taken())
    }

    pub(crate) fn grant_times(&self) -> &GrantTimes {
        &self.grant_times
    }

    /// Where a scan ends: one past the highest slot that an order has ever had.
    pub(crate) fn end(&self) -> u32 {
        self.slots.end()
    }

    /// The changed orders that were granted to this account, and those to which it added a key.
    pub(crate) fn with_traces_of(&self, pin: &Pin) -> impl Iterator<Item = OrderSlot> {
        self.original_grants.slots_of(pin).chain(self.keys().slots_of(pin))
    }

    /// An order whose deadline has passed, if there is one.
    pub(crate) fn first_due(&self, now: UnixMs) -> Option<OrderSlot> {
        self.deadlines.first_due(now)
    }

    /// The next deadline bucket that has orders. See [`bucket_number`].
    pub(crate) fn next_bucket(&self, after: u64) -> Option<u64> {
        self.deadlines.next_bucket(after)
    }

    /// The order at which the scan of a deadline bucket continues, and its successor. If `at` has
    /// left the bucket, its successor is unknown. The scan then starts again.
    pub(crate) fn in_bucket(
        &self,
        bucket: u64,
        at: Option<OrderSlot>,
    ) -> Option<(OrderSlot, Option<OrderSlot>)> {
        let at = at.filter(|slot| Deadlines::has(&self.slots, bucket, *slot));
        let slot = at.or_else(|| self.deadlines.first_of(bucket))?;
        Some((slot, Deadlines::after(&self.slots, slot)))
    }

    /// The first order in doubt at or after `from`.
    pub(crate) fn next_two_phase_in_doubt(&self, from: OrderSlot) -> Option<OrderSlot> {
        self.two_phase_in_doubt.range(from..).next().copied()
    }
}

/// Reading one order.
impl Orders {
    pub(crate) fn get(&self, slot: OrderSlot) -> &StoredOrder {
        self.slots.get(slot)
    }

    pub(crate) fn id(&self, slot: OrderSlot) -> OrderId {
        OrderId::from_stored(self.id_bytes(slot))
    }

    pub(crate) fn id_bytes(&self, slot: OrderSlot) -> &[u8] {
        self.ids.get(self.get(slot).id)
    }

    /// The lines of an order, which are its items on this shard. A tombstone (an order that was
    /// cancelled before its grab arrived) has one line with no units.
    #[inline]
    pub(crate) fn lines(&self, slot: OrderSlot) -> impl Iterator<Item = Line> + use<'_> {
        let order = self.get(slot);
        let more = if order.has_more_lines() { &*self.more_lines[slot] } else { &[] };
        std::iter::once(order.line).chain(more.iter().copied())
    }

    pub(crate) fn line(&self, slot: OrderSlot, promotion: PromotionNumber) -> Line {
        self.lines(slot)
            .find(|line| line.promotion == promotion)
            .expect("the order has an item of the promotion")
    }

    /// Whether any line of a sub-order has a price.
    pub(crate) fn has_price(&self, slot: OrderSlot) -> bool {
        self.lines(slot).any(|line| line.price != PriceNumber::NONE)
    }

    /// The sub-order link of an order, if it spans several shards.
    #[inline]
    pub(crate) fn cart(&self, slot: OrderSlot) -> Option<&SubOrderLink> {
        if self.get(slot).has_cart() { self.carts.get(slot) } else { None }
    }

    /// A copy of all optional parts of an order, if it has any.
    pub(crate) fn extras(&self, slot: OrderSlot) -> Option<Box<OrderExtras>> {
        let order = self.get(slot);
        let checkout = self.checkout(slot);
        let mut extras = if order.has_extras() {
            Box::new(self.extras.get(slot))
        } else if checkout.is_some() || order.listing().is_some() {
            Box::default()
        } else {
            return None;
        };

        extras.listing = extras.listing.or(order.listing());
        extras.checkout = checkout;
        Some(extras)
    }

    /// The additions, marks and served units of an order, if it has any.
    pub(crate) fn rare_extras(&self, slot: OrderSlot) -> Option<&OrderExtras> {
        if self.get(slot).has_extras() { self.extras.rare(slot) } else { None }
    }

    /// The pools of the order whose first sub-order is at `slot`.
    pub(crate) fn pool_links(&self, slot: OrderSlot) -> &[PoolLink] {
        self.extras.pools(slot)
    }

    /// The hashed keys that count towards limits.
    pub(crate) fn keys(&self) -> &StoredKeys {
        self.extras.keys()
    }

    pub(crate) fn channel(&self, slot: OrderSlot) -> Channel {
        self.get(slot).built_in_channel().unwrap_or_else(|| self.declared_channels[&slot])
    }

    /// The pin and the items of the grant, if they have changed since.
    pub(crate) fn original_grant(&self, slot: OrderSlot) -> Option<&AsGranted> {
        self.original_grants.get(slot)
    }

    pub(crate) fn checkout(&self, slot: OrderSlot) -> Option<Checkout> {
        self.checkouts.get(slot).copied()
    }

    pub(crate) fn refund(&self, slot: OrderSlot) -> Option<&Refund> {
        self.refunds.get(slot)
    }
}

/// Changing orders.
impl Orders {
    /// The slot that the next inserted order gets.
    pub(crate) fn next_slot(&self) -> OrderSlot {
        self.slots.next_slot()
    }

    #[inline]
    pub(crate) fn insert(&mut self, new: NewOrder<'_>, lines: &[Line]) {
        for (shard, filter) in self.filters.iter() {
            filter.insert_concurrently(filter.order(new.order_id), *shard);
        }

        let id = self.ids.insert(new.order_id.as_bytes());
        let (first, more) = lines.split_first().expect("an order has an item");

        let channel = new.buyer.map_or(&Channel::App, |(_, _, channel)| channel);
        let built_in = channel.built_in_index();
        let mut order = StoredOrder::new(id, new.granted_at, new.pay_within_ms, built_in, *first);
        order.mark(new.cart.is_some(), !more.is_empty());
        if let Some(extras) = new.extras {
            order.mark_extras(extras.item_count() > 0, extras.listing);
        }
        let slot = self.slots.insert(order);

        // Fill the side tables for the parts that this order has.
        if built_in.is_none() {
            self.declared_channels.insert(slot, *channel);
        }
        if order.has_extras()
            && let Some(extras) = new.extras
        {
            self.extras.insert(slot, extras);
        }
        if !more.is_empty() {
            self.more_lines.insert(slot, more.into());
        }
        if let Some(cart) = new.cart {
            self.carts.insert(slot, cart.clone());
            self.later_cart_count += usize::from(!cart.is_first());
        }
        if let Some(checkout) = new.checkout {
            self.checkouts.insert(slot, checkout);
        }

        self.by_id.fill(new.vacancy, slot.0);
        self.grant_times.add(slot, order.granted_at());
        self.enter_state(slot, new.state);
    }

    pub(crate) fn remove(&mut self, slot: OrderSlot) {
        self.leave_state(slot);
        let order = self.slots.remove(slot);

        self.by_id.remove(self.hasher.hash(self.ids.get(order.id)), slot.0);
        self.ids.remove(order.id);
        self.grant_times.remove(slot, order.granted_at());

        self.more_lines.remove(slot);
        if let Some(cart) = self.carts.remove(slot) {
            self.later_cart_count -= usize::from(!cart.is_first());
        }
        self.checkouts.remove(slot);
        self.original_grants.remove(slot);
        self.refunds.remove(slot);
        if order.has_extras() {
            self.extras.remove(slot);
        }
        if order.built_in_channel().is_none() {
            self.declared_channels.remove(&slot);
        }

        self.two_phase_in_doubt.remove(&slot);
    }

    pub(crate) fn set_state(&mut self, slot: OrderSlot, state: OrderState) {
        self.leave_state(slot);
        self.enter_state(slot, state);
    }

    pub(crate) fn set_pay_by(&mut self, slot: OrderSlot, pay_by: UnixMs) {
        let order = self.slots.get_mut(slot);
        order.pay_within_ms =
            u32::try_from(pay_by.ms_since(order.granted_at())).unwrap_or(u32::MAX);
        // This moves the order to the list of its new deadline.
        self.set_state(slot, self.get(slot).state());
    }

    fn leave_state(&mut self, slot: OrderSlot) {
        if self.get(slot).state().has_deadline() {
            self.deadlines.unlink(&mut self.slots, slot);
        }
    }

    fn enter_state(&mut self, slot: OrderSlot, state: OrderState) {
        let order = self.slots.get_mut(slot);
        order.set_state(state);
        let has_cart = order.has_cart();

        if state.has_deadline() {
            let due = order.pay_by();
            self.deadlines.link(&mut self.slots, slot, due);
        } else if let Some(closed_at) = state.closed_at() {
            self.closing_times.note(slot, closed_at);
        }

        if has_cart {
            self.index_two_phase_doubt(slot);
        }
    }

    pub(crate) fn line_mut(
        &mut self,
        slot: OrderSlot,
        promotion: PromotionNumber,
    ) -> Option<&mut Line> {
        let first = &mut self.slots.get_mut(slot).line;
        if first.promotion == promotion {
            return Some(first);
        }
        let more = self.more_lines.get_mut(slot)?;
        more.iter_mut().find(|line| line.promotion == promotion)
    }

    /// The items on all shards, if this is the first of several sub-orders.
    pub(crate) fn cart_items_mut(&mut self, slot: OrderSlot) -> Option<&mut GrantedItems> {
        match &mut self.carts.get_mut(slot)?.role {
            CartRole::First { items } => Some(items),
            CartRole::Other { .. } => None,
        }
    }

    /// Stores the original grant of an order that has none stored.
    pub(crate) fn keep_original_grant(&mut self, slot: OrderSlot, granted: AsGranted) {
        self.original_grants.insert(slot, granted);
    }

    pub(crate) fn take_original_grant(&mut self, slot: OrderSlot) -> Option<AsGranted> {
        self.original_grants.remove(slot)
    }

    /// Replaces the refund of an order. An empty refund is not stored.
    pub(crate) fn set_refund(&mut self, slot: OrderSlot, refund: Refund) {
        if refund.is_empty() {
            self.refunds.remove(slot);
        } else {
            self.refunds.insert(slot, refund);
        }
    }

    /// Marks these promotions of an order that is about to be returned.
    pub(crate) fn mark(&mut self, slot: OrderSlot, marks: Marks, promotions: &[PromotionId]) {
        if !promotions.is_empty() {
            self.extras.mark(slot, marks, promotions);
            self.slots.get_mut(slot).set_has_extras(true);
        }
    }

    /// Removes the marks of an order whose return is reverted.
    pub(crate) fn unmark(&mut self, slot: OrderSlot, marks: Marks) {
        self.extras.unmark(slot, marks);
        let has_extras = self.extras.get(slot).item_count() > 0;
        self.slots.get_mut(slot).set_has_extras(has_extras);
    }

    /// Sets what the other shards of a legacy order have acknowledged, if that is `from` so far.
    pub(crate) fn set_two_phase_ack(
        &mut self,
        slot: OrderSlot,
        from: Told,
        to: Told,
    ) -> Option<()> {
        let first = self.carts.get_mut(slot).filter(|cart| cart.is_first())?;
        let commit = first.legacy.as_deref_mut().filter(|commit| commit.told == from)?;
        commit.told = to;
        self.index_two_phase_doubt(slot);
        Some(())
    }

    /// Adds the order to `two_phase_in_doubt` or removes it, according to its state.
    fn index_two_phase_doubt(&mut self, slot: OrderSlot) {
        let Some(cart) = self.cart(slot) else { return };
        let Some(commit) = cart.two_phase_commit() else {
            return;
        };

        let state = self.get(slot).state();
        let is_told = !cart.is_first() || commit.told == Told::expected_in(state);
        let is_resolved = state != OrderState::Tentative && is_told;
        if is_resolved {
            self.two_phase_in_doubt.remove(&slot);
        } else {
            self.two_phase_in_doubt.insert(slot);
        }
    }
}

/// The table as a whole.
impl Orders {
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The orders whose first or only sub-order is here.
    pub(crate) fn first_count(&self) -> usize {
        self.len() - self.later_cart_count
    }

    /// Whether one more order fits.
    pub(crate) fn has_capacity(&self) -> bool {
        self.len() < ORDERS_MAX && self.ids.has_capacity()
    }

    /// The approximate memory. The lists of lines and items are assumed to be short.
    pub(crate) fn bytes(&self) -> usize {
        self.len() * (size_of::<StoredOrder>() + INDEX_BYTES_PER_ENTRY + BITMAP_BYTES)
            + self.len() * GRANT_TIMES_BYTES
            + self.ids.bytes()
            + self.more_lines.bytes()
            + self.more_lines.len() * size_of::<Line>()
            + self.carts.bytes()
            + self.carts.len() * size_of::<GrantedItem>()
            + self.original_grants.bytes()
            + map_bytes::<Refund>(self.refunds.len())
            + self.checkouts.bytes()
            + self.extras.bytes()
    }

    pub(crate) fn hasher(&self) -> &KeyHasher {
        &self.hasher
    }

    pub(crate) fn filters(&self) -> &IdFilters {
        &self.filters
    }

    pub(crate) fn filters_mut(&mut self) -> &mut IdFilters {
        &mut self.filters
    }

    #[cfg(test)]
    pub(crate) fn assert_empty(&self) {
        assert_eq!((self.len(), self.ids.len(), self.bytes()), (0, 0, 0));
        assert!(self.two_phase_in_doubt.is_empty() && self.declared_channels.is_empty());
        assert!(self.deadlines.is_empty(), "deadlines");
        assert!(self.grant_times.is_empty(), "grant times");
    }
}
