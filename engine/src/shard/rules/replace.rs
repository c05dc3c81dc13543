//! Decides a grab with `replace`, which states all items of its order. For a held order, it is an
//! exchange. For a new, expired or emptied order, it has the checks of an ordinary grab.
//!
//! Invariants:
//! - A revision changes an order only if it is higher than every revision that was granted.
//! - Stated totals are checked last, so an early refusal has the same code as for a plain grab.

use super::cart_items::check_size;
use super::checks::{check_room, check_totals, reject};
use super::exchange::TargetLines;
use super::rate_limit::check_open;
use super::shard_set::{Decision, Records, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::ids::{OrderId, PromotionId, ShardIndex, UnixMs};
use crate::model::command::{
    Answer, Basis, Code, Exchange, Grab, Granted, OrderChange, Rejection, Replace,
};
use crate::model::keys::{OrderKey, RequestKey};
use crate::model::order::pool::{units_in, with_pools};
use crate::model::order::{
    Buyer, Checkout, GrantedItems, Item, Items, Order, OrderExtras, OrderLine, OrderLines,
    OrderState, Prices, ReturnReason, Reuse, line_of,
};
use crate::shard::DecisionContext;

impl ShardSet<'_> {
    pub(super) fn decide_replace(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        replace: &Replace,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        if self.orders(&grab.order_id).next().is_some() {
            let first = self.find(&grab.order_id, None)?;
            let decided = self.replace_order(first, grab, replace, context);
            return decided.map_err(|rejection| self.showing_order(rejection, first));
        }

        if grab.items.is_empty() {
            return Ok(grant_of_nothing(grab, context.now));
        }

        let decided = self.decide_new_order(first_shard, grab, Vec::new(), context);
        if decided.is_ok() {
            check_totals(&grab.items, &replace.totals, |item| {
                let id = &item.promotion_id;
                Some(self.shard_of(id).promotions.price_now(id)?.times(item.quantity))
            })?;
        }
        decided
    }

    /// The response to a granted `replace` of an existing order. It shows the current stock,
    /// because a line stores only the stock after its first grant.
    pub(crate) fn answer_to_replace(&self, order: Order, replayed: bool) -> Answer {
        let mut granted = Granted::of_replaced(order, replayed);
        for item in &mut granted.items {
            let id = &item.promotion_id;
            if let Some(promotion) = self.shard_of(id).promotion(id) {
                item.remaining = promotion.counters.remaining;
            }
        }
        Answer::Granted(granted)
    }

    /// Adds the order as it is now to the rejection of a command that states its items.
    pub(super) fn showing_order(&self, rejection: Rejection, first: SubOrderRef) -> Rejection {
        let order = Box::new(self.order_response(first));
        Rejection { basis: Basis::WithOrder(Box::new(rejection.basis), order), ..rejection }
    }

    #[inline(never)]
    fn replace_order(
        &self,
        first: SubOrderRef,
        grab: &Grab,
        replace: &Replace,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let before = self.whole_order(first);
        check_replaceable(&before, grab, replace)?;

        // A revision that is not newer changes nothing. It succeeds as a retry if it states the
        // order's current items.
        let revision = replace.revision;
        if let Some(checkout) = before.extras().checkout
            && revision <= checkout.revision
        {
            if !before.holds_exactly(&grab.items) {
                return reject(Code::StaleRevision, None);
            }

            // SKUs are not stored, so a retry looks like another checkout with the same revision
            // and items, but other SKUs. Both must be checked.
            self.check_skus(grab)?;
            check_totals(&grab.items, &replace.totals, |item| before.total_of(&item.promotion_id))?;
            let answer = self.answer_to_replace(self.order_response(first), true);
            return Ok(Decision::Answer(answer));
        }

        let reuse = match before.reuse() {
            Reuse::Never => Reuse::Never,
            _ if grab.items.is_empty() => Reuse::Emptied,
            _ => Reuse::AfterExpiry,
        };
        let mut order = if grab.items.is_empty() {
            self.emptied(before, context.now)
        } else if before.state.live() {
            self.with_cart(first, before, grab, context)?
        } else {
            self.held_again(&before, grab, context)?
        };

        check_totals(&grab.items, &replace.totals, |item| order.total_of(&item.promotion_id))?;
        order.extras.get_or_insert_default().checkout = Some(Checkout { revision, reuse });

        let records = self.replacement_records(first, &order, context.now)?;
        check_size(&records, &order)?;
        Ok(Decision::Records(records))
    }

    /// The order without units. For the limits, a held order is cancelled by its buyer.
    fn emptied(&self, mut order: Order, at: UnixMs) -> Order {
        if order.state.live() {
            let reason = ReturnReason::User;
            let is_abandoned = |line: &&OrderLine| {
                let promotion = self.shard_of(&line.promotion_id).promotion(&line.promotion_id);
                !order.extras().is_offer()
                    && promotion
                        .is_some_and(|promotion| promotion.is_abandoned_by(reason, line.quantity))
            };

            let abandoned = order
                .lines()
                .iter()
                .filter(is_abandoned)
                .map(|line| line.promotion_id.clone())
                .collect();

            order.extras.get_or_insert_default().abandoned = abandoned;
            order.state = OrderState::Returned { at, reason };
        }
        order
    }

    /// A held order with the grab's items and keys. Unlike in a plain exchange, new units must pass
    /// the rate limits, and must be on sale on the grab's channel.
    fn with_cart(
        &self,
        first: SubOrderRef,
        mut before: Order,
        grab: &Grab,
        context: &DecisionContext,
    ) -> Result<Order, Rejection> {
        for item in &grab.items {
            let id = &item.promotion_id;
            if item.quantity > before.quantity_of(id) {
                grab.check_channel()?;
                check_open(&self.shard_of(id).promotions, item, grab, context)
                    .map_err(|rejection| self.noting_sell_out(rejection, grab))?;
            }
        }

        let buyer = before.buyer.clone();
        if let Some(buyer) = &mut before.buyer {
            buyer.channel = grab.channel;
        }

        let changed_keys = self.changed_keys(&before, &grab.keys);
        let items = &grab.items;
        let keys = &grab.keys;
        let mut order = self.with_items(first, &before, items, keys, &changed_keys, context)?;
        self.check_skus(grab)?;

        order.buyer = buyer;
        Ok(order)
    }

    /// The order after an exchange that leaves it exactly these items. New units may need `keys`.
    /// The units that it holds move to the [changed keys](Self::changed_keys).
    pub(super) fn with_items(
        &self,
        first: SubOrderRef,
        before: &Order,
        items: &Items,
        keys: &[RequestKey],
        changed_keys: &[OrderKey],
        context: &DecisionContext,
    ) -> Result<Order, Rejection> {
        let change = OrderChange {
            exchange: Some(Exchange { take: items.clone(), keys: keys.to_vec() }),
            ..OrderChange::of(&before.order_id)
        };

        let mut kept = self.order_at(first).requested_items();
        for item in &mut kept {
            item.quantity = item.quantity.min(units_in(items, &item.promotion_id));
        }

        let mut pools = before.extras().pools.clone();
        let grown = self.take_items(&change, &mut kept, &mut Items::new(), &mut pools)?;
        if !grown.is_empty() {
            check_room(context)?;
        }

        let target =
            TargetLines { lines: &with_pools(&kept, &pools), pools, withdrawn: &[], grown: &grown };
        if changed_keys.is_empty() {
            return self.exchanged_order(first, before, &change, &target, context);
        }

        // A late payment checks all its limits afterwards.
        if before.state.live() {
            // The units keep the time of their grant, so a limit's period is counted back from it.
            let granted_at = before.granted_at.min(context.now);
            self.check_changed_keys(changed_keys, target.lines, granted_at)?;
        }

        let before = before.with_keys(changed_keys);
        self.exchanged_order(first, &before, &change, &target, context)
    }

    /// A returned order after a new grab.
    fn held_again(
        &self,
        before: &Order,
        grab: &Grab,
        context: &DecisionContext,
    ) -> Result<Order, Rejection> {
        let first_shard = self.shard_index_of(&grab.items[0].promotion_id);
        let keys = self.omitted_keys(before, &grab.keys);
        let decided = self.decide_new_order(first_shard, grab, keys, context)?;
        let Decision::Records(records) = decided else {
            unreachable!("a new order always has records")
        };

        let mut extras = OrderExtras {
            pools: before.extras().pools.clone(),
            earlier_unpaid: before.unpaid_holds(),
            ..OrderExtras::default()
        };
        let mut pay_by = context.now;
        for grant in records.iter().filter_map(|(_, record)| record.grant()) {
            let new_links = grant.pools.iter().filter(|link| !before.extras().pools.contains(link));
            extras.pools.extend(new_links.cloned());
            extras.keys.extend_from_slice(grant.keys);
            pay_by = grant.pay_by();
        }

        let mut order =
            self.held_anew(&before.order_id, before.lines(), &grab.items, extras, context.now)?;
        order.buyer = Some(Buyer { pin: grab.pin.clone(), ip: grab.ip, channel: grab.channel });
        order.pay_by = pay_by;
        Ok(order)
    }

    /// An order that is granted `items` now, whose stock must have been checked. Its `earlier`
    /// lines stay, without units. The caller sets the buyer and the deadline.
    pub(super) fn held_anew(
        &self,
        order_id: &OrderId,
        earlier: &[OrderLine],
        items: &[Item],
        extras: OrderExtras,
        now: UnixMs,
    ) -> Result<Order, Rejection> {
        // Empty the earlier lines, and then set those of the new grant.
        let mut lines = OrderLines::from(earlier);
        for line in &mut lines {
            line.quantity = 0;
            line.granted_quantity = 0;
        }
        for item in with_pools(items, &extras.pools).iter().filter(|item| item.quantity > 0) {
            match lines.iter_mut().find(|line| line.promotion_id == item.promotion_id) {
                Some(line) => *line = self.granted_line(item),
                None => lines.push(self.granted_line(item)),
            }
        }
        let mut order = Order::new(order_id.clone(), OrderState::Held, now, lines, extras.boxed());

        // Readers must have seen a line empty before it is dropped.
        let was_empty = |id: &PromotionId| {
            line_of(earlier, id)
                .is_some_and(|line| (line.quantity, line.granted_quantity) == (0, 0))
        };
        if !order.trim_history(|id| self.shard_index_of(id), was_empty) {
            return reject(Code::TooManyItems, None);
        }

        Ok(order)
    }

    pub(super) fn granted_line(&self, item: &Item) -> OrderLine {
        let id = &item.promotion_id;
        let shard = self.shard_of(id);
        let promotion = shard.promotion(id).expect("the grab has checked it");
        OrderLine {
            promotion_id: id.clone(),
            quantity: item.quantity,
            granted_quantity: item.quantity,
            remaining: promotion.counters.remaining - u64::from(item.quantity),
            price: shard.promotions.price_now(id),
        }
    }

    /// The records that make a returned order final. `None` if it is final already.
    pub(super) fn finalizing_records(
        &self,
        first: SubOrderRef,
        now: UnixMs,
    ) -> Option<Result<Records, Rejection>> {
        let checkout = self.shard(first.shard_index).orders.checkout(first.slot)?;
        let mut order = self.whole_order(first);
        if !order.is_reusable() {
            return None;
        }

        let reuse = Reuse::Never;
        order.extras.get_or_insert_default().checkout = Some(Checkout { reuse, ..checkout });
        Some(self.replacement_records(first, &order, now))
    }

    /// If a grab replaces the items of a held order, the items that the order has before.
    #[inline]
    pub(super) fn replaced_items(&self, grab: &Grab) -> Option<Items> {
        grab.replace.as_deref()?;
        let order = self.order_at(self.orders(&grab.order_id).next()?);
        (order.state() == OrderState::Held).then(|| order.requested_items())
    }
}

fn check_replaceable(order: &Order, grab: &Grab, replace: &Replace) -> Result<(), Rejection> {
    // Emptying makes the order of a plain grab final, but a retry must still succeed.
    let is_emptying_retry = grab.items.is_empty()
        && order.extras().checkout.is_some_and(|checkout| checkout.revision == replace.revision);

    let code = match order.state {
        _ if order.buyer.as_ref().is_some_and(|buyer| buyer.pin != grab.pin) => Code::OrderMismatch,
        OrderState::Held => return Ok(()),
        OrderState::Returned { .. } if order.is_reusable() || is_emptying_retry => return Ok(()),
        OrderState::Returned { .. } => Code::OrderReturned,
        OrderState::Confirmed { .. } => Code::OrderConfirmed,
        OrderState::Waiting { .. } => Code::OrderWaiting,
        OrderState::Tentative => Code::OrderMismatch,
    };
    reject(code, None)
}

/// The response to an empty cart of an unknown order. Nothing is stored, because an order lives on
/// the shards of its promotions.
fn grant_of_nothing(grab: &Grab, now: UnixMs) -> Decision {
    Decision::Answer(Answer::Granted(Granted {
        order_id: grab.order_id.clone(),
        replayed: false,
        pay_by: now,
        items: GrantedItems::new(),
        prices: Prices::new(),
        current: None,
    }))
}
