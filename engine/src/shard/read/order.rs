//! Reads one sub-order across the tables: its slot in `Orders`, its pin and address in `Buyers`,
//! and the ids and prices of its items in `Promotions`.

use std::net::IpAddr;

use crate::ids::{OrderId, Pin, PromotionId};
use crate::model::order::pool::{PoolLink, units_from, units_in, without_pools};
use crate::model::order::{
    AsGranted, Buyer, CartRole, GrantedItem, GrantedItems, Item, Items, OrderExtras, OrderState,
    Prices, SubOrder, SubOrderLink, UnitPrice, items_of, list_of, listed_prices,
};
use crate::shard::Shard;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::state::orders::{Line, StoredOrder};
use crate::shard::state::waiting_lists::WaitingOrder;

/// A stored sub-order. Only the first sub-order of an order knows the *whole order*, and its
/// position on a waiting list.
#[derive(Clone, Copy)]
pub(crate) struct OrderView<'a> {
    shard: &'a Shard,
    slot: OrderSlot,
}

impl Shard {
    pub(crate) fn order_at(&self, slot: OrderSlot) -> OrderView<'_> {
        OrderView { shard: self, slot }
    }
}

impl<'a> OrderView<'a> {
    pub(crate) fn stored(self) -> &'a StoredOrder {
        self.shard.orders.get(self.slot)
    }

    pub(crate) fn id(self) -> OrderId {
        self.shard.orders.id(self.slot)
    }

    pub(crate) fn lines(self) -> impl Iterator<Item = Line> {
        self.shard.orders.lines(self.slot)
    }

    pub(crate) fn cart(self) -> Option<&'a SubOrderLink> {
        self.shard.orders.cart(self.slot)
    }

    pub(crate) fn rare_extras(self) -> Option<&'a OrderExtras> {
        self.shard.orders.rare_extras(self.slot)
    }

    pub(crate) fn pool_links(self) -> &'a [PoolLink] {
        self.shard.orders.pool_links(self.slot)
    }

    pub(crate) fn original_grant(self) -> Option<&'a AsGranted> {
        self.shard.orders.original_grant(self.slot)
    }

    pub(crate) fn state(self) -> OrderState {
        self.stored().state()
    }

    pub(crate) fn pin_bytes(self) -> &'a [u8] {
        self.shard.buyers.pin_of(&self.stored().line)
    }

    /// The pin of an order. The order must not be a tombstone.
    pub(crate) fn pin(self) -> Pin {
        Pin::from_stored(self.pin_bytes())
    }

    /// The IP address of an order. The order must not be a tombstone.
    pub(crate) fn ip(self) -> IpAddr {
        self.shard.buyers.ip_of(&self.stored().line)
    }

    /// The original buyer of the whole order.
    pub(crate) fn granted_pin(self) -> Pin {
        self.original_grant().map_or_else(|| self.pin(), |granted| granted.pin.clone())
    }

    /// The items of an order on this shard.
    pub(crate) fn local_items(self) -> Items {
        let item = |line: Line| Item {
            promotion_id: self.shard.promotions[line.promotion].id.clone(),
            quantity: line.quantity,
        };
        list_of(self.lines().map(item))
    }

    /// All items of the whole order.
    pub(crate) fn items(self) -> Items {
        match self.cart().map(|cart| &cart.role) {
            Some(CartRole::First { items }) => items_of(items),
            _ => self.local_items(),
        }
    }

    /// The whole order's lines, with the quantities that the buyer requested.
    /// A line that only serves as a pool has quantity 0.
    pub(crate) fn requested_items(self) -> Items {
        let lines = self.items();
        let links = self.pool_links();
        if links.is_empty() {
            return lines;
        }

        let requested = |line: &Item| {
            let pooled = units_from(links, &line.promotion_id, |id| units_in(&lines, id));
            Item {
                promotion_id: line.promotion_id.clone(),
                quantity: line.quantity.saturating_sub(pooled),
            }
        };
        lines.iter().map(requested).collect()
    }

    /// All items of the whole order, with their remaining stock.
    pub(crate) fn granted_items(self) -> GrantedItems {
        match self.cart().map(|cart| &cart.role) {
            Some(CartRole::First { items }) => items.clone(),
            _ => self.lines().map(|line| self.item_of(line)).collect(),
        }
    }

    /// The items originally requested for the whole order, ignoring later changes.
    pub(crate) fn items_as_granted(self) -> GrantedItems {
        let lines = self
            .original_grant()
            .map_or_else(|| self.granted_items(), |granted| granted.items.clone());
        match self.pool_links() {
            [] => lines,
            links => without_pools(&lines, links),
        }
    }

    /// The order's current pin and items, for comparison with its original grant.
    pub(crate) fn current_grant(self) -> AsGranted {
        AsGranted { pin: self.pin(), items: self.granted_items() }
    }

    /// Whether the whole order has an item of this promotion.
    pub(crate) fn has_item(self, id: &PromotionId) -> bool {
        match self.cart().map(|cart| &cart.role) {
            Some(CartRole::First { items }) => items.iter().any(|item| item.promotion_id == *id),
            _ => self.lines().any(|line| self.shard.promotions[line.promotion].id == *id),
        }
    }

    /// The unit price of an order's item, if the item is on this shard and has a price.
    pub(crate) fn price_of(self, item: &GrantedItem) -> Option<UnitPrice> {
        let is_of_item = |line: &Line| {
            let promotion = &self.shard.promotions[line.promotion];
            promotion.id == item.promotion_id
        };
        let line = self.lines().find(is_of_item)?;
        self.shard.promotions.price(line.price)
    }

    /// The position of an order on its waiting list. `None` if the order is not waiting, or if
    /// the draw is pending.
    pub(crate) fn position(self) -> Option<u32> {
        let order = self.stored();
        let OrderState::Waiting { ticket } = order.state() else {
            return None;
        };
        self.shard.waiting.position(&WaitingOrder {
            slot: self.slot,
            order_id: self.shard.orders.id_bytes(self.slot),
            ticket,
            item: order.line,
            promotion: &self.shard.promotions[order.line.promotion],
        })
    }

    pub(crate) fn to_sub_order(self) -> SubOrder {
        let order = self.stored();
        let buyer = (!order.tombstone()).then(|| Buyer {
            pin: self.pin(),
            ip: self.ip(),
            channel: self.shard.orders.channel(self.slot),
        });

        let mut order = SubOrder {
            order_id: self.id(),
            buyer,
            items: list_of(self.lines().map(|line| self.item_of(line))),
            granted_at: order.granted_at(),
            pay_by: order.pay_by(),
            state: order.state(),
            cart: self.cart().cloned().map(Box::new),
            as_granted: self.original_grant().cloned().map(Box::new),
            prices: Prices::new(),
            extras: self.shard.orders.extras(self.slot),
            refund: self.shard.orders.refund(self.slot).cloned().map(Box::new),
        };

        order.prices = if order.cart.is_none() {
            listed_prices(self.lines().map(|line| self.shard.promotions.price(line.price)))
        } else {
            listed_prices(order.all_items().iter().map(|item| self.price_of(item)))
        };
        order
    }

    fn item_of(self, line: Line) -> GrantedItem {
        GrantedItem {
            promotion_id: self.shard.promotions[line.promotion].id.clone(),
            quantity: line.quantity,
            remaining: u64::from(line.remaining),
        }
    }
}
