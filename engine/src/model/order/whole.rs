//! A whole order. Responses, lists, exports and rebuilds all use this form.
//!
//! Invariant: `items` has only what the buyer asked for, and is never empty. The units that those
//! items take from pools are stored separately, so no reader can count a unit twice.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::encoding::OrderResponse;
use super::extras::NO_EXTRAS;
use super::pool::{PoolLink, units_from};
use super::{Addition, Buyer, Item, OrderExtras, OrderState, UnitPrice};
use crate::ids::{OrderId, Pin, PromotionId, UnixMs};
use crate::model::money::{Cents, Refund, RefundedAmount};

/// An order with the items of all its shards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "OrderResponse", into = "OrderResponse")]
pub struct Order {
    pub order_id: OrderId,
    /// The buyer. `None` for a *tombstone*: an order that was cancelled before its grab arrived.
    pub buyer: Option<Buyer>,
    /// The original buyer, if the order has been transferred to another account.
    pub granted_pin: Option<Pin>,
    /// The buyer's items, in the order of the request. The quantity is 0 if all units of the item
    /// were released. A tombstone has one item, with quantity 0.
    pub items: OrderLines,
    /// When it was granted. For a tombstone, when it was cancelled. For an unserved order of a
    /// waiting list, when it joined.
    pub granted_at: UnixMs,
    /// The payment deadline. It equals `granted_at` if the order was never granted.
    pub pay_by: UnixMs,
    pub state: OrderState,
    pub extras: Option<Box<OrderExtras>>,
    /// What was refunded, if anything was.
    pub refund: Option<Box<Refund>>,
    /// See [`Order::lines`]. Empty if the lines equal `items`.
    lines_with_pools: Vec<OrderLine>,
}

/// An order's units of one promotion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderLine {
    pub promotion_id: PromotionId,
    /// The current quantity. A returned order keeps the quantity from before its return.
    pub quantity: u32,
    /// The units of the grab. It is 0 if an exchange added the line.
    pub granted_quantity: u32,
    /// The promotion's stock right after the line was added.
    pub remaining: u64,
    /// The unit price at that time. Units that were added later have prices of their own.
    pub price: Option<UnitPrice>,
}

/// The lines of an order; most have one.
pub type OrderLines = SmallVec<OrderLine, 1>;

impl OrderLine {
    pub fn to_item(&self) -> Item {
        Item { promotion_id: self.promotion_id.clone(), quantity: self.quantity }
    }
}

impl Order {
    /// Creates an order with these [lines](Order::lines), without a buyer or a grant.
    pub fn new(
        order_id: OrderId,
        state: OrderState,
        at: UnixMs,
        lines: OrderLines,
        extras: Option<Box<OrderExtras>>,
    ) -> Self {
        let mut order = Order {
            order_id,
            buyer: None,
            granted_pin: None,
            items: OrderLines::new(),
            granted_at: at,
            pay_by: at,
            state,
            extras,
            refund: None,
            lines_with_pools: Vec::new(),
        };
        order.set_lines(lines);
        order
    }

    /// The units that the order takes from each promotion's stock. The line of a pool includes the
    /// units of its members. An order in a response has no pool lines, so its lines equal its
    /// items.
    pub fn lines(&self) -> &[OrderLine] {
        if self.lines_with_pools.is_empty() { &self.items } else { &self.lines_with_pools }
    }

    /// Replaces the lines, and derives the items from them. Set `extras.pools` first.
    pub(crate) fn set_lines(&mut self, lines: OrderLines) {
        let links = &self.extras().pools;
        (self.items, self.lines_with_pools) = if links.is_empty() {
            (lines, Vec::new())
        } else {
            let items = lines.iter().filter_map(|line| item_of(line, &lines, links));
            (items.collect(), lines.into_vec())
        };
    }

    /// The optional parts, which are empty if the order has none.
    pub fn extras(&self) -> &OrderExtras {
        self.extras.as_deref().unwrap_or(&NO_EXTRAS)
    }

    /// The first promotion of the grab. It stays the same when the order changes. Together with the
    /// id, it identifies a legacy order whose id is not unique.
    pub fn first_promotion(&self) -> &PromotionId {
        &self.items[0].promotion_id
    }

    /// Whether the order was ever granted units. False for a tombstone or an unserved order.
    pub fn was_granted(&self) -> bool {
        self.buyer.is_some() && self.extras().listing.is_none_or(|listing| listing.served)
    }

    /// The time of payment. It stays after a refund.
    pub fn confirmed_at(&self) -> Option<UnixMs> {
        match self.state {
            OrderState::Confirmed { at } => Some(at),
            _ => self.refund.as_ref()?.confirmed_at,
        }
    }

    /// The sum of all refunds for each promotion and currency.
    pub fn refunded(&self) -> &[RefundedAmount] {
        self.refund.as_ref().map_or(&[], |refund| &refund.amounts)
    }

    /// What was refunded for an item, in the currency of its price. `None` if it has no price.
    pub fn refunded_for(&self, item: &OrderLine) -> Option<Cents> {
        let key = (&item.promotion_id, item.price?.currency_code());
        let found = self.refunded().iter().find(|amount| amount.key() == key);
        Some(found.map_or(Cents(0), |amount| amount.cents))
    }

    /// The pools that an item takes its units from.
    pub fn pools_of<'a>(&'a self, item: &'a OrderLine) -> impl Iterator<Item = &'a PromotionId> {
        self.extras()
            .pools
            .iter()
            .filter(|link| link.member == item.promotion_id)
            .map(|link| &link.pool)
    }

    /// Each pool of the order, with the units that the items take from that pool.
    pub fn pool_units(&self) -> Vec<(&PromotionId, u32)> {
        let links = &self.extras().pools;
        let mut pools: Vec<(&PromotionId, u32)> = Vec::new();
        for PoolLink { pool, .. } in links {
            if pools.iter().all(|(known, _)| *known != pool) {
                let units_of = |id: &_| line_of(&self.items, id).map_or(0, |item| item.quantity);
                pools.push((pool, units_from(links, pool, units_of)));
            }
        }
        pools
    }

    /// The units of an item. A returned order has those that it last held.
    pub(crate) fn quantity_of(&self, id: &PromotionId) -> u32 {
        line_of(&self.items, id).map_or(0, |item| item.quantity)
    }

    /// The items of which the order holds units.
    pub(crate) fn held_items(&self) -> impl Iterator<Item = &OrderLine> {
        self.items.iter().filter(|item| item.quantity > 0 && self.state.holds_units())
    }

    /// Whether the order holds these units and no others. `items` names each promotion once.
    pub(crate) fn holds_exactly(&self, items: &[Item]) -> bool {
        let has = |item: &Item| self.quantity_of(&item.promotion_id) == item.quantity;
        self.held_items().count() == items.len() && items.iter().all(has)
    }

    /// Whether the order has units of a promotion, as an item or as the pool of an item.
    pub fn has_units_of(&self, id: &PromotionId) -> bool {
        self.items
            .iter()
            .filter(|item| item.quantity > 0)
            .any(|item| item.promotion_id == *id || self.pools_of(item).any(|pool| pool == id))
    }

    /// Whether the order was refunded for a promotion, or for a member of that pool.
    pub fn has_refund_for(&self, id: &PromotionId) -> bool {
        let is_member = |member: &PromotionId| {
            self.extras().pools.iter().any(|link| link.member == *member && link.pool == *id)
        };
        let mut refunded = self.refunded().iter().map(|amount| &amount.promotion_id);
        refunded.any(|refunded| refunded == id || is_member(refunded))
    }

    /// The units that exchanges added to an item, oldest first.
    #[inline]
    pub fn additions_to<'a>(&'a self, item: &'a OrderLine) -> impl Iterator<Item = &'a Addition> {
        let extras = self.extras();
        let id = &item.promotion_id;
        let own_additions = extras
            .additions
            .iter()
            .filter(move |added| added.promotion_id == *id && extras.is_own(added));
        // Earlier versions mixed the buyer's own units of a pool with the members' units. The sum
        // can then exceed the item's quantity. In that case, report no additions.
        let units: u64 = own_additions.clone().map(|added| u64::from(added.quantity)).sum();
        own_additions.filter(move |_| units <= u64::from(item.quantity))
    }

    /// Prepares the order for a response. Adds its position on a waiting list, and removes its keys
    /// and the lines of its pools.
    #[must_use]
    pub(crate) fn into_response(mut self, position: impl FnOnce() -> Option<u32>) -> Self {
        self.prepare_response(position);
        self
    }

    /// Like [`Order::into_response`], in place.
    pub(crate) fn prepare_response(&mut self, position: impl FnOnce() -> Option<u32>) {
        let Some(mut extras) = self.extras.take() else {
            return;
        };

        let mut additions = std::mem::take(&mut extras.additions);
        additions.retain(|added| extras.is_own(added));
        extras.position = position();
        extras.additions = additions;
        extras.keys.clear();
        extras.abandoned.clear();
        extras.earlier_unpaid.clear();

        self.extras = (!extras.is_empty()).then_some(extras);
        self.lines_with_pools = Vec::new();
    }
}

pub(crate) fn line_of<'a>(lines: &'a [OrderLine], id: &PromotionId) -> Option<&'a OrderLine> {
    lines.iter().find(|line| line.promotion_id == *id)
}

/// The part of a line that the buyer requested directly. `None` if the line only serves as a pool.
/// The order's first line is never `None`, because it identifies the order.
fn item_of(line: &OrderLine, all: &[OrderLine], links: &[PoolLink]) -> Option<OrderLine> {
    let id = &line.promotion_id;
    let requested = |units: fn(&OrderLine) -> u32| {
        let pooled = units_from(links, id, |member| line_of(all, member).map_or(0, units));
        units(line).saturating_sub(pooled)
    };
    let item = OrderLine {
        quantity: requested(|line| line.quantity),
        granted_quantity: requested(|line| line.granted_quantity),
        ..line.clone()
    };

    let is_pool = links.iter().any(|link| link.pool == *id);
    (!is_pool || item.quantity > 0 || all[0].promotion_id == *id).then_some(item)
}
