//! Decides an exchange: a change of an order that adds units, or releases units that an earlier
//! exchange added. Each sub-order is replaced, and the order may spread to further shards.
//!
//! Invariant: an order never loses a line or a sub-order. A line without units stays, so that a
//! retry of the change is recognised.

use super::checks::reject;
use super::purchase_limits::Purchase;
use super::shard_set::{Records, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::command::{CallerLimits, Code, OrderChange, Rejection};
use crate::ids::{PromotionId, ShardIndex, UnixMs};
use crate::keys::OrderKey;
use crate::limits::ITEMS_MAX;
use crate::order::{
    ATOMIC_TRY, Addition, AsGranted, CartRole, GrantedItem, GrantedItems, Item, Order, OrderExtras,
    OrderState, SubOrderLink, Told, UnitPrice, listed_prices,
};
use crate::pool::{PoolLink, units_in};
use crate::record::{FlowRecord, OrderReplaced};

/// The lines that an order will have, including those of pools.
pub(crate) struct TargetLines<'a> {
    /// The order's lines in their present order, then the new ones.
    pub(crate) lines: &'a [Item],
    pub(crate) pools: Vec<PoolLink>,
    /// The released units that will not be sold again.
    pub(crate) withdrawn: &'a [Item],
    /// The requested items that get more units.
    pub(crate) grown: &'a [Item],
}

/// The whole order after the exchange, before it is divided into sub-orders.
struct ExchangedOrder {
    /// The first sub-order, with the new buyer and deadline. Its items are not updated.
    first: Order,
    lines: GrantedItems,
    /// The prices of the lines that had no units.
    new_prices: Vec<(PromotionId, Option<UnitPrice>)>,
    extras: OrderExtras,
}

impl ShardSet<'_> {
    /// Checks the new units, and returns the records that replace the order. It needs the shards of
    /// all lines, and all shards if a line grows.
    pub(crate) fn exchange_records(
        &self,
        first: SubOrderRef,
        change: &OrderChange,
        target: TargetLines<'_>,
        now: UnixMs,
    ) -> Result<Records, Rejection> {
        let stored = |sub_order: &SubOrderRef| {
            let order = self.shard(sub_order.shard_index).order_at(sub_order.slot);
            (sub_order.shard_index, order)
        };
        let before: Vec<_> = self.sub_orders_of(first).iter().map(stored).collect();
        // After a forced recovery of legacy data, a sub-order may be missing or in another state.
        let state = before[0].1.state.as_str();
        let holding = before
            .iter()
            .filter(|(_, order)| order.state.as_str() == state);
        if holding.map(|(_, order)| order.items.len()).sum::<usize>()
            != before[0].1.all_items().len()
        {
            return Err(self.mismatch(first));
        }
        let exchanged = self.exchange(&before, change, target, now)?;
        let mut shards: Vec<ShardIndex> = before.iter().map(|(shard, _)| *shard).collect();
        for line in &exchanged.lines[before[0].1.all_items().len()..] {
            let shard_index = self.shard_index_of(&line.promotion_id);
            let shard = self.shard(shard_index);
            shard.check_capacity()?;
            if !shards.contains(&shard_index) {
                // Only legacy orders can share an id.
                if shard.order_slot(&change.order_id).is_some() {
                    return reject(Code::AmbiguousOrder, None);
                }
                shards.push(shard_index);
            }
        }
        let record = |(position, shard_index): (usize, &ShardIndex)| {
            let before = before.get(position).map(|(_, order)| order.clone());
            let replaced = OrderReplaced {
                after: self.sub_order_after(&exchanged, &shards, position, before.as_ref()),
                before,
                sub_orders: shards.len() as u8,
                at: now,
            };
            (*shard_index, FlowRecord::OrderReplaced(Box::new(replaced)))
        };
        Ok(shards.iter().enumerate().map(record).collect())
    }

    /// Changes the whole order line by line, and checks each line that grows.
    fn exchange(
        &self,
        before: &[(ShardIndex, Order)],
        change: &OrderChange,
        target: TargetLines<'_>,
        now: UnixMs,
    ) -> Result<ExchangedOrder, Rejection> {
        let (_, original) = &before[0];
        let keys = before.iter().flat_map(|(_, order)| &order.extras().keys);
        let mut order = ExchangedOrder {
            first: with_new_terms(original, change, target.lines, now),
            lines: original.all_items().clone(),
            new_prices: Vec::new(),
            extras: OrderExtras {
                pools: target.pools,
                keys: keys.cloned().collect(),
                ..original.extras().clone()
            },
        };
        for item in target.grown {
            self.apply_terms(&mut order.first, change, &item.promotion_id, now)?;
        }
        for (position, line) in target.lines.iter().enumerate() {
            let id = &line.promotion_id;
            let shard = self.shard_of(id);
            let number = shard.known_promotion(id)?;
            let had = order.lines.get(position).map_or(0, |line| line.quantity);
            let added = line.quantity.saturating_sub(had);
            if added > 0 {
                self.check_growth(
                    &order.first,
                    change,
                    line,
                    added,
                    &mut order.extras.keys,
                    now,
                )?;
                let price = shard.price_now(id);
                order
                    .new_prices
                    .extend((had == 0).then(|| (id.clone(), price)));
                order.extras.additions.push(Addition {
                    promotion_id: id.clone(),
                    quantity: added,
                    price,
                    at: now,
                });
            }
            // A pool's withdrawn units cannot be reused for another member.
            let needed = line.quantity.saturating_add(units_in(target.withdrawn, id));
            if needed > had {
                self.check_stock(shard, number, needed - had, now)?;
            }
            release_additions(
                &mut order.extras.additions,
                id,
                had.saturating_sub(line.quantity),
            );
            match order.lines.get_mut(position) {
                Some(known) => known.quantity = line.quantity,
                None => order.lines.push(GrantedItem {
                    promotion_id: id.clone(),
                    quantity: line.quantity,
                    remaining: shard.promotion_at(number).counters.remaining - u64::from(added),
                }),
            }
        }
        if order.extras.additions.len() > ITEMS_MAX {
            return reject(Code::TooManyItems, None);
        }
        let as_granted = |order: &Order, items: &GrantedItems| {
            let (pin, items) = (order.buyer.as_ref()?.pin.clone(), items.clone());
            Some(Box::new(AsGranted { pin, items }))
        };
        let granted = original.as_granted.clone();
        let granted = granted.or_else(|| as_granted(original, original.all_items()));
        let current = as_granted(&order.first, &order.lines);
        order.first.as_granted = granted.filter(|granted| Some(granted) != current.as_ref());
        Ok(order)
    }

    /// Applies the terms of an item that grows. Its pools must be on sale, even if a swap leaves
    /// their units unchanged. Its units may stay unpaid no longer than those of a grab.
    fn apply_terms(
        &self,
        order: &mut Order,
        change: &OrderChange,
        promotion_id: &PromotionId,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let buyer = order.buyer.as_ref().expect("a live order has a buyer");
        let shard = self.shard_of(promotion_id);
        let terms = &shard
            .promotion_at(shard.known_promotion(promotion_id)?)
            .terms;
        for pool in &terms.pools {
            self.shard_of(pool)
                .check_on_sale(pool, &buyer.channel, false, now)?;
        }
        if change.pay_by.is_none() && order.state.has_deadline() {
            let latest = now.max(order.granted_at).plus_ms(terms.payment_timeout_ms);
            order.pay_by = order.pay_by.min(latest);
        }
        Ok(())
    }

    /// Checks that a line's promotion is on sale, and that its limits allow the added units.
    fn check_growth(
        &self,
        order: &Order,
        change: &OrderChange,
        line: &Item,
        added: u32,
        keys: &mut Vec<OrderKey>,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let buyer = order.buyer.as_ref().expect("a live order has a buyer");
        let shard = self.shard_of(&line.promotion_id);
        let number = shard.check_on_sale(&line.promotion_id, &buyer.channel, false, now)?;
        let exchange = change.exchange.0.as_ref();
        let purchase = Purchase {
            pin: &buyer.pin,
            ip: buyer.ip,
            keys: exchange.map_or(&[], |exchange| &exchange.keys),
            caller_limits: CallerLimits::default(),
            order_units: line.quantity,
            new_units: added,
            now,
        };
        shard.check_limits(number, &purchase, keys)
    }

    /// The part of the order on `shards[position]`. The first shard comes first.
    fn sub_order_after(
        &self,
        order: &ExchangedOrder,
        shards: &[ShardIndex],
        position: usize,
        before: Option<&Order>,
    ) -> Order {
        let (first, is_first) = (&order.first, position == 0);
        let is_here =
            |id: &PromotionId| shards.len() == 1 || self.shard_index_of(id) == shards[position];
        let mut after = first.clone();
        let lines = order
            .lines
            .iter()
            .filter(|line| is_here(&line.promotion_id));
        after.items = lines.cloned().collect();
        after.cart =
            (shards.len() > 1 || first.cart.is_some()).then(|| Box::new(link(order, is_first)));
        let mut extras = order.extras.clone();
        extras.keys.retain(|key| is_here(&key.promotion_id));
        if !is_first {
            after.as_granted = None;
            extras.pools.clear();
            extras
                .additions
                .retain(|added| is_here(&added.promotion_id));
        }
        if let (Some(OrderState::Held), OrderState::Returned { reason, .. }) =
            (before.map(|before| before.state), after.state)
        {
            let ids = after.items.iter().map(|line| &line.promotion_id);
            let promotions = ids.filter_map(|id| self.shard_of(id).promotion(id));
            let abandoned = promotions.filter(|promotion| promotion.is_abandoned_by(reason, 0));
            extras.abandoned = abandoned.map(|promotion| promotion.id.clone()).collect();
        }
        after.extras = extras.boxed();
        let price = |line: &GrantedItem| {
            let id = &line.promotion_id;
            if let Some((_, price)) = order.new_prices.iter().find(|(of, _)| of == id) {
                return price.filter(|_| is_here(id));
            }
            let mut prices = before?.all_items().iter().zip(&before?.prices);
            *prices.find(|(line, _)| line.promotion_id == *id)?.1
        };
        after.prices = listed_prices(after.all_items().iter().map(price));
        after
    }
}

/// The order with the change's buyer and deadline. It is returned if it keeps no units.
fn with_new_terms(order: &Order, change: &OrderChange, lines: &[Item], now: UnixMs) -> Order {
    let mut order = order.clone();
    if lines.iter().all(|line| line.quantity == 0) {
        let reason = change.reason;
        order.state = OrderState::Returned { at: now, reason };
        return order;
    }
    if let Some((buyer, pin)) = order.buyer.as_mut().zip(change.pin.as_ref()) {
        buyer.pin = pin.clone();
    }
    if let Some(pay_by) = change.pay_by.filter(|_| order.state.has_deadline()) {
        order.pay_by = pay_by;
    }
    order
}

/// The link of one sub-order to the others.
fn link(order: &ExchangedOrder, is_first: bool) -> SubOrderLink {
    let cart = order.first.cart.as_deref();
    let told = match cart.map(|cart| &cart.role) {
        Some(CartRole::First { told, .. }) => *told,
        _ => Told::Nothing,
    };
    let role = if is_first {
        let items = order.lines.clone();
        CartRole::First { items, told }
    } else {
        let first_promotion = order.lines[0].promotion_id.clone();
        CartRole::Other { first_promotion }
    };
    SubOrderLink {
        try_id: cart.map_or(ATOMIC_TRY, |cart| cart.try_id),
        tentative_until: cart.map_or(order.first.granted_at, |cart| cart.tentative_until),
        role,
    }
}

/// Takes released units of a promotion from its additions, newest first.
fn release_additions(additions: &mut Vec<Addition>, id: &PromotionId, mut units: u32) {
    for added in additions
        .iter_mut()
        .rev()
        .filter(|added| added.promotion_id == *id)
    {
        let released = added.quantity.min(units);
        added.quantity -= released;
        units -= released;
    }
    additions.retain(|added| added.quantity > 0);
}
