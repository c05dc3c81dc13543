//! Decides an exchange. An exchange is an order change that adds units, or that releases units
//! added by an earlier exchange. Each sub-order is replaced, and the order may gain new shards.
//!
//! Invariant: an order never loses a sub-order. A line with no units left is kept, so that a retry
//! of the change is recognised. Such a line is dropped only if the order has too many lines. A swap
//! with `keep_price` does not change the order's number of units at each price.

use super::checks::{check_capacity, check_on_sale, known_promotion, reject};
use super::purchase_limits::{LimitRules, Purchase};
use super::shard_set::{Records, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::ids::{PromotionId, ShardIndex, UnixMs};
use crate::log::record::{FlowRecord, OrderReplaced};
use crate::model::command::{CallerLimits, Code, OrderChange, Rejection};
use crate::model::keys::OrderKey;
use crate::model::order::pool::{PoolLink, units_from, units_in};
use crate::model::order::{
    Item, LineUnits, Order, OrderExtras, OrderLine, OrderLines, OrderState, PricedUnits, SubOrder,
    line_of,
};
use crate::model::promotion::Promotion;
use crate::shard::DecisionContext;
use crate::shard::state::numbers::PromotionNumber;

/// The lines that an order will have, including those of pools.
pub(crate) struct TargetLines<'a> {
    /// The order's existing lines, in the same sequence, followed by the new lines.
    pub(crate) lines: &'a [Item],
    pub(crate) pools: Vec<PoolLink>,
    /// The released units that will not be sold again.
    pub(crate) withdrawn: &'a [Item],
    /// The requested items that get more units.
    pub(crate) grown: &'a [Item],
}

impl TargetLines<'_> {
    /// The units of a line that the buyer requests directly, without those that members take.
    fn requested_units(&self, id: &PromotionId) -> u32 {
        let pooled = units_from(&self.pools, id, |member| units_in(self.lines, member));
        units_in(self.lines, id).saturating_sub(pooled)
    }
}

/// An order while its lines are exchanged. It gets `lines` and `extras` after the last line.
struct Draft {
    order: Order,
    lines: OrderLines,
    extras: OrderExtras,
    /// In a swap, the prices of the released units. The new units take them over.
    released_prices: PricedUnits,
}

impl ShardSet<'_> {
    /// Checks the added units, and returns the records that replace the order. The set must contain
    /// the shards of all lines, and those that pools tie to a line that gains units.
    pub(crate) fn exchange_records(
        &self,
        first: SubOrderRef,
        change: &OrderChange,
        target: &TargetLines<'_>,
        context: &DecisionContext,
    ) -> Result<Records, Rejection> {
        let order =
            self.exchanged_order(first, &self.whole_order(first), change, target, context)?;
        self.replacement_records(first, &order, context.now)
    }

    /// Checks the added units, and returns `original` as the exchange leaves it.
    pub(super) fn exchanged_order(
        &self,
        first: SubOrderRef,
        original: &Order,
        change: &OrderChange,
        target: &TargetLines<'_>,
        context: &DecisionContext,
    ) -> Result<Order, Rejection> {
        let before = self.stored_sub_orders(first);

        // After a forced recovery of legacy data, a sub-order may be missing or in another state.
        let state = before[0].1.state.as_str();
        let in_same_state = before.iter().filter(|(_, order)| order.state.as_str() == state);
        let stored_items: usize = in_same_state.map(|(_, order)| order.items.len()).sum();
        if stored_items != before[0].1.all_items().len() {
            return Err(self.mismatch(first));
        }

        let order = self.exchange(original, change, target, context)?;

        for line in order.lines() {
            if line_of(original.lines(), &line.promotion_id).is_none() {
                check_capacity(self.shard_of(&line.promotion_id))?;
            }
        }
        Ok(order)
    }

    fn stored_sub_orders(&self, first: SubOrderRef) -> Vec<(ShardIndex, SubOrder)> {
        let stored = |sub_order: &SubOrderRef| {
            let order = self.order_at(*sub_order).to_sub_order();
            (sub_order.shard_index, order)
        };
        self.sub_orders_of(first).iter().map(stored).collect()
    }

    /// The records that replace a stored order with `order`, one for each sub-order.
    pub(super) fn replacement_records(
        &self,
        first: SubOrderRef,
        order: &Order,
        now: UnixMs,
    ) -> Result<Records, Rejection> {
        self.records_replacing(Some(first), order, now)
    }

    /// Like [`Self::replacement_records`]. Without a stored order, the records create `order`.
    pub(super) fn records_replacing(
        &self,
        first: Option<SubOrderRef>,
        order: &Order,
        now: UnixMs,
    ) -> Result<Records, Rejection> {
        let before = first.map_or_default(|first| self.stored_sub_orders(first));
        let link = before.first().and_then(|(_, order)| order.cart.as_deref());
        let after = order.split(|id| self.shard_index_of(id), link);
        let sub_orders = after.len() as u8;

        let record = |(shard_index, after): (ShardIndex, SubOrder)| {
            let before = before.iter().find(|(index, _)| *index == shard_index);
            // Only legacy orders can share an id.
            if before.is_none() && self.shard(shard_index).orders.slot_of(&after.order_id).is_some()
            {
                return reject(Code::AmbiguousOrder, None);
            }

            let replaced = OrderReplaced {
                before: before.map(|(_, order)| order.clone()),
                after,
                sub_orders,
                at: now,
            };
            Ok((shard_index, FlowRecord::OrderReplaced(Box::new(replaced))))
        };
        after.into_iter().map(record).collect()
    }

    /// Changes the whole order line by line, and checks each line that grows.
    fn exchange(
        &self,
        original: &Order,
        change: &OrderChange,
        target: &TargetLines<'_>,
        context: &DecisionContext,
    ) -> Result<Order, Rejection> {
        let now = context.now;
        let order = with_new_terms(original, change, target.lines, now);
        let lines = OrderLines::from(original.lines());
        let mut extras = original.extras().clone();
        extras.pools.clone_from(&target.pools);
        if let Some(listing) = &mut extras.listing {
            listing.is_offer &= target.grown.is_empty();
        }

        let is_swap = change.keep_price;
        let released_prices = if is_swap {
            original.released_prices(|id| target.requested_units(id))
        } else {
            PricedUnits::default()
        };

        let mut draft = Draft { order, lines, extras, released_prices };
        for item in target.grown {
            self.check_pools_on_sale(&draft.order, change, &item.promotion_id, now)?;
        }
        if change.pay_by.is_none() && draft.order.state.has_deadline() {
            draft.order.pay_by = self.deadline_with(original, target.grown, now);
        }
        for position in 0..target.lines.len() {
            self.exchange_line(&mut draft, position, original, change, target, now)?;
        }

        let Draft { mut order, lines, mut extras, .. } = draft;
        let known_keys = original.extras().keys.len();
        note_key_owner(&order, &mut extras.keys, known_keys);
        order.extras = extras.boxed();
        order.set_lines(lines);

        if is_swap && order.units_by_price() != original.units_by_price() {
            return reject(Code::UnevenSwap, None);
        }

        let may_drop = |id: &PromotionId| self.may_drop_line(original, id);
        if order.trim_history(|id| self.shard_index_of(id), may_drop) {
            Ok(order)
        } else {
            let taken = target.grown.first().map(|item| &item.promotion_id);
            reject(Code::TooManyItems, taken)
        }
    }

    /// Gives the line at `position` its target quantity, and checks the units that it gains.
    fn exchange_line(
        &self,
        draft: &mut Draft,
        position: usize,
        original: &Order,
        change: &OrderChange,
        target: &TargetLines<'_>,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let Draft { order, lines, extras, released_prices } = draft;
        let wanted = &target.lines[position];
        let id = &wanted.promotion_id;
        let shard = self.shard_of(id);
        let number = known_promotion(&shard.promotions, id)?;

        let old_quantity = lines.get(position).map_or(0, |line| line.quantity);
        let added = wanted.quantity.saturating_sub(old_quantity);
        if added > 0 {
            self.check_growth(order, change, wanted, added, &mut extras.keys, now)?;
        }

        // Units that are withdrawn from sale cannot be reused for another member of the pool.
        let needed = wanted.quantity.saturating_add(units_in(target.withdrawn, id));
        if needed > old_quantity {
            self.check_stock(shard, number, needed - old_quantity, now)?;
        }

        let before = LineUnits {
            all: old_quantity,
            own: line_of(&original.items, id).map_or(0, |item| item.quantity),
        };
        let after = LineUnits { all: wanted.quantity, own: target.requested_units(id) };
        let prices = released_prices
            .take(after.own.saturating_sub(before.own), shard.promotions.price_now(id));
        let price = prices.first_price().or(shard.promotions.price_now(id));
        extras.note_exchange(id, (before, after), prices, (original.granted_at, now));

        let promotion = &shard.promotions[number];
        if position == lines.len() {
            lines.push(OrderLine {
                promotion_id: id.clone(),
                quantity: 0,
                granted_quantity: 0,
                remaining: promotion.counters.remaining - u64::from(added),
                price,
            });
        }

        lines[position].quantity = wanted.quantity;
        if before.all == 0 && after.all > 0 || before.own == 0 && after.own > 0 {
            lines[position].price = price;
        }

        if let (OrderState::Held, OrderState::Returned { reason, .. }) =
            (original.state, order.state)
            && promotion.is_abandoned_by(reason, 0)
        {
            extras.abandoned.push(id.clone());
        }

        Ok(())
    }

    /// Whether an order may drop a promotion's line that has no units left. The line must stay if
    /// this change releases its units, if a limit may still count it as unpaid, or if it has a
    /// refund.
    pub(super) fn may_drop_line(&self, before: &Order, id: &PromotionId) -> bool {
        let may_count = |promotion: &Promotion| {
            before.state.has_deadline() && promotion.terms.limits.unpaid_counts_cancels
        };
        line_of(before.lines(), id).is_some_and(|line| line.quantity == 0)
            && before.refunded().iter().all(|amount| amount.promotion_id != *id)
            && !self.shard_of(id).promotion(id).is_none_or(may_count)
    }

    /// Checks that an exchange may take units of a promotion, and returns the promotion's number. A
    /// swap with `keep_price` may take units even after the promotion's end time.
    fn check_may_take(
        &self,
        order: &Order,
        change: &OrderChange,
        id: &PromotionId,
        now: UnixMs,
    ) -> Result<PromotionNumber, Rejection> {
        let buyer = order.buyer.as_ref().expect("a live order has a buyer");
        let shard = self.shard_of(id);
        let number = known_promotion(&shard.promotions, id)?;
        let promotion = &shard.promotions[number];

        if !(change.keep_price && promotion.has_run_out(now)) {
            check_on_sale(&shard.promotions, id, &buyer.channel, false, now)
        } else if promotion.terms.channels.contains(buyer.channel) {
            Ok(number)
        } else {
            reject(Code::ChannelClosed, Some(id))
        }
    }

    /// Checks the pools of a promotion that gains units, and the promotion if it is a pool itself.
    /// They must be on sale, even if a swap does not change the units taken from a pool.
    fn check_pools_on_sale(
        &self,
        order: &Order,
        change: &OrderChange,
        promotion_id: &PromotionId,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let shard = self.shard_of(promotion_id);
        let terms = &shard.promotions[known_promotion(&shard.promotions, promotion_id)?].terms;

        for pool in &terms.pools {
            self.check_may_take(order, change, pool, now)?;
        }
        if order.extras().is_pool(promotion_id) {
            self.check_may_take(order, change, promotion_id, now)?;
        }
        Ok(())
    }

    /// The deadline of an unpaid order whose items in `grown` gain units. Staff may have moved it,
    /// so it changes only for a payment timeout that is shorter than all those of the order's
    /// items. Otherwise a buyer could hold such a sale's units for as long as another sale allows.
    fn deadline_with(&self, order: &Order, grown: &[Item], now: UnixMs) -> UnixMs {
        let timeout_of =
            |id: &PromotionId| Some(self.shard_of(id).promotion(id)?.terms.payment_timeout_ms);
        let held = order.items.iter().filter(|item| item.quantity > 0);
        let held_ms = held.filter_map(|item| self.held_timeout_ms(order, &item.promotion_id)).min();
        let gained_ms = grown.iter().filter_map(|item| timeout_of(&item.promotion_id)).min();

        match gained_ms {
            Some(gained_ms) if held_ms.is_none_or(|held_ms| gained_ms < held_ms) => {
                order.pay_by.min(now.max(order.granted_at).plus_ms(gained_ms))
            }
            _ => order.pay_by,
        }
    }

    /// The payment timeout with which an order got one of its items, if that is known. A waiting
    /// list serves only an order's first line, and may have a timeout of its own.
    fn held_timeout_ms(&self, order: &Order, id: &PromotionId) -> Option<u64> {
        let terms = &self.shard_of(id).promotion(id)?.terms;
        let is_served = order.extras().listing.is_some_and(|listing| listing.served);
        if !is_served || *id != order.lines()[0].promotion_id {
            return Some(terms.payment_timeout_ms);
        }

        match terms.waiting_list.and_then(|list| list.payment_timeout_ms) {
            // The list, or its timeout, has been removed since the offer.
            None if order.extras().is_offer() => None,
            list_ms => Some(list_ms.unwrap_or(terms.payment_timeout_ms)),
        }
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
        let number = self.check_may_take(order, change, &line.promotion_id, now)?;

        let exchange = change.exchange.as_ref();
        let purchase = Purchase {
            pin: &buyer.pin,
            ip: buyer.ip,
            keys: exchange.map_or(&[], |exchange| &exchange.keys),
            caller_limits: CallerLimits::default(),
            order_units: line.quantity,
            new_units: added,
            now,
        };
        LimitRules::of(shard).check_limits(number, &purchase, keys)
    }
}

/// Makes sure that an erasure of the order's owner will find the keys after `known_keys`. If that
/// owner was erased already, no erasure could, so they are not stored.
fn note_key_owner(order: &Order, keys: &mut Vec<OrderKey>, known_keys: usize) {
    let owner = &order.buyer.as_ref().expect("a live order has a buyer").pin;
    if owner.is_erased() {
        keys.truncate(known_keys);
    } else if order.granted_pin.is_some() {
        for key in &mut keys[known_keys..] {
            key.added_by = Some(Box::new(owner.clone()));
        }
    }
}

/// A copy of the order with the change's buyer and deadline. If `lines` has no units, the copy is
/// marked as `Returned` instead.
fn with_new_terms(order: &Order, change: &OrderChange, lines: &[Item], now: UnixMs) -> Order {
    let mut order = order.clone();
    if lines.iter().all(|line| line.quantity == 0) {
        let reason = change.reason;
        order.state = OrderState::Returned { at: now, reason };
        return order;
    }

    if let Some((buyer, pin)) = order.buyer.as_mut().zip(change.pin.as_ref()) {
        let former = std::mem::replace(&mut buyer.pin, pin.clone());
        let granted_pin = order.granted_pin.take().unwrap_or(former);
        order.granted_pin = (granted_pin != *pin).then_some(granted_pin);
    }

    if order.state.has_deadline()
        && let Some(pay_by) = change.pay_by
    {
        order.pay_by = pay_by;
    }
    order
}
