//! Joins the sub-orders of an order, and splits an order into them. No other code does either.
//!
//! | the first sub-order has | every sub-order has, for the lines on its shard |
//! |---|---|
//! | all lines, the original grant, the links to pools, all additions | prices, keys, additions |
//! | the time of payment of a refunded order | refunded amounts, missing items, unpaid holds |
//!
//! Invariant: joining the result of a split gives the same order.

use super::{
    AsGranted, CartRole, GrantedItem, GrantedItems, Order, OrderLine, OrderLines, SubOrder,
    SubOrderLink, list_of, listed_prices,
};
use crate::ids::{PromotionId, ShardIndex};
use crate::routing::shard_of;

impl SubOrder {
    /// Whether this sub-order lists the lines of the whole order.
    pub fn is_first(&self) -> bool {
        self.cart.as_deref().is_none_or(SubOrderLink::is_first)
    }

    /// The lines that this sub-order lists. Lines that belong to other shards have no price.
    pub fn lines(&self) -> OrderLines {
        let line = |(position, item): (usize, &GrantedItem)| OrderLine {
            promotion_id: item.promotion_id.clone(),
            quantity: item.quantity,
            granted_quantity: self.as_granted.as_ref().map_or(item.quantity, |granted| {
                let granted =
                    granted.items.iter().find(|granted| granted.promotion_id == item.promotion_id);
                granted.map_or(0, |granted| granted.quantity)
            }),
            remaining: item.remaining,
            price: self.prices.get(position).copied().flatten(),
        };
        list_of(self.all_items().iter().enumerate().map(line))
    }
}

impl Order {
    /// The order that consists of these sub-orders.
    pub fn join(first: SubOrder, others: impl IntoIterator<Item = SubOrder>) -> Self {
        let mut lines = first.lines();
        let mut extras = first.extras;
        let mut refund = first.refund;
        for other in others {
            for (item, price) in other.items.iter().zip(&other.prices) {
                let is_same = |line: &&mut OrderLine| line.promotion_id == item.promotion_id;
                if let Some(line) = lines.iter_mut().find(is_same) {
                    line.price = *price;
                }
            }

            if let Some(other_refund) = other.refund {
                refund.get_or_insert_default().extend(other_refund.amounts);
            }

            if let Some(other_extras) = other.extras {
                let extras = extras.get_or_insert_default();
                extras.keys.extend(other_extras.keys);
                extras.abandoned.extend(other_extras.abandoned);
                extras.missing.extend(other_extras.missing);
                extras.earlier_unpaid.extend(other_extras.earlier_unpaid);

                let position =
                    |id: &PromotionId| lines.iter().position(|line| line.promotion_id == *id);
                extras.keys.sort_by_key(|key| position(&key.promotion_id));
                extras.missing.sort_by_key(position);
                extras.earlier_unpaid.sort_by_key(|count| position(&count.promotion_id));
            }
        }

        let mut order = Order::new(first.order_id, first.state, first.granted_at, lines, extras);
        let is_former = |pin: &_| first.buyer.as_ref().is_some_and(|buyer| buyer.pin != *pin);
        order.granted_pin = first.as_granted.map(|granted| granted.pin).filter(is_former);
        order.buyer = first.buyer;
        order.pay_by = first.pay_by;
        order.refund = refund;
        order
    }

    /// Like [`Order::join`], but ignores the candidates that belong to another order. Legacy orders
    /// may share an id. The candidates may come in any order, and `first` is not among them.
    pub fn join_matching(first: SubOrder, mut candidates: Vec<SubOrder>) -> Self {
        let is_linked = |other: &SubOrder| match (&first.cart, &other.cart) {
            (Some(link), Some(other)) => link.is_same_order(other),
            (link, other) => link.is_none() && other.is_none(),
        };
        let position = |other: &SubOrder| {
            let shard = shard_of(&other.items.first()?.promotion_id);
            first.all_items().iter().position(|item| shard_of(&item.promotion_id) == shard)
        };

        candidates.retain(|other| {
            let is_same = other.order_id == first.order_id && is_linked(other);
            is_same && position(other).is_some()
        });
        candidates.sort_by_key(position);
        Order::join(first, candidates)
    }

    /// The sub-order for each shard, starting with the first. `link` is the first sub-order's
    /// current link to the others.
    pub(crate) fn split(
        &self,
        shard_of: impl Fn(&PromotionId) -> ShardIndex,
        link: Option<&SubOrderLink>,
    ) -> Vec<(ShardIndex, SubOrder)> {
        let mut shards = Vec::new();
        for shard in self.lines().iter().map(|line| shard_of(&line.promotion_id)) {
            if !shards.contains(&shard) {
                shards.push(shard);
            }
        }

        let whole = self.on_one_shard();
        if shards.len() == 1 && link.is_none() {
            return vec![(shards[0], whole)];
        }

        let sub_order = |shard: &ShardIndex| {
            let is_here = |id: &_| shard_of(id) == *shard;
            let is_first = *shard == shards[0];
            let mut sub_order = whole.clone();
            sub_order.items.retain(|item| is_here(&item.promotion_id));
            sub_order.cart = Some(Box::new(link_of(&whole, link, is_first)));

            let listed = self.lines().iter().filter(|line| is_first || is_here(&line.promotion_id));
            let prices =
                listed.map(|line| if is_here(&line.promotion_id) { line.price } else { None });
            sub_order.prices = listed_prices(prices);

            let mut extras = self.extras().clone();
            extras.keys.retain(|key| is_here(&key.promotion_id));
            extras.abandoned.retain(is_here);
            extras.missing.retain(is_here);
            extras.earlier_unpaid.retain(|count| is_here(&count.promotion_id));
            if !is_first {
                sub_order.as_granted = None;
                extras.pools.clear();
                extras.additions.retain(|added| is_here(&added.promotion_id));
            }
            sub_order.extras = extras.boxed();

            sub_order.refund = sub_order.refund.and_then(|mut refund| {
                refund.amounts.retain(|amount| is_here(&amount.promotion_id));
                if !is_first {
                    refund.confirmed_at = None;
                }
                refund.boxed()
            });
            (*shard, sub_order)
        };

        shards.iter().map(sub_order).collect()
    }

    /// Converts the order into a single sub-order, as if all its lines were on one shard.
    pub(super) fn on_one_shard(&self) -> SubOrder {
        let items_with = |units: fn(&OrderLine) -> u32| -> GrantedItems {
            let item = |line: &OrderLine| GrantedItem {
                promotion_id: line.promotion_id.clone(),
                quantity: units(line),
                remaining: line.remaining,
            };
            self.lines().iter().map(item).collect()
        };

        let items = items_with(|line| line.quantity);
        let mut granted = items_with(|line| line.granted_quantity);
        granted.retain(|item| item.quantity > 0);

        // The original grant is stored only while it differs from the current order.
        let is_changed = self.granted_pin.is_some() || granted != items;
        let as_granted = match &self.buyer {
            Some(buyer) if is_changed => Some(Box::new(AsGranted {
                pin: self.granted_pin.as_ref().unwrap_or(&buyer.pin).clone(),
                items: granted,
            })),
            _ => None,
        };

        SubOrder {
            order_id: self.order_id.clone(),
            buyer: self.buyer.clone(),
            items,
            granted_at: self.granted_at,
            pay_by: self.pay_by,
            state: self.state,
            cart: None,
            as_granted,
            prices: listed_prices(self.lines().iter().map(|line| line.price)),
            extras: self.extras.clone(),
            refund: self.refund.clone(),
        }
    }
}

/// The link of one sub-order to the others. `earlier` is the order's previous link.
fn link_of(whole: &SubOrder, earlier: Option<&SubOrderLink>, is_first: bool) -> SubOrderLink {
    let role = if is_first {
        let items = whole.items.clone();
        CartRole::First { items }
    } else {
        let first_promotion = whole.items[0].promotion_id.clone();
        CartRole::Other { first_promotion }
    };
    match earlier {
        Some(link) => link.with_role(role),
        None => SubOrderLink::new(role),
    }
}
