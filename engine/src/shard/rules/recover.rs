//! Decides the booking of an order that the shop has sold, but whose payment the cluster has lost.
//!
//! The sale has happened, so a promotion's state, price, limits and waiting list do not apply. A
//! booking has two steps, which write the records of a late payment. The first gives the order
//! units, unless it is held. The second sets its lines and prices, and pays it.
//!
//! Invariants: a booking takes only units that remain, also in pools. It never changes a promotion
//! or a paid order, and never revives a refunded order.

use std::net::Ipv4Addr;
use std::num::NonZeroU64;

use super::checks::{check_capacity, check_room, known_promotion, reject};
use super::close_order::Closing;
use super::shard_set::{Decision, ShardSet};
use super::stock::pools::links_of;
use super::sub_orders::SubOrderRef;
use crate::ids::{OrderId, PromotionId, UnixMs};
use crate::limits::ITEMS_MAX;
use crate::model::command::{
    Answer, Bookable, Code, OrderChange, PaidOrder, Recover, Rejection, StockChange,
};
use crate::model::money::{LineTotal, PaidLines};
use crate::model::order::pool::{PoolLink, units_in, with_pools};
use crate::model::order::{
    Addition, Buyer, Checkout, ERASED_IP, Item, Items, Order, OrderExtras, OrderLine, OrderLines,
    OrderState, ReturnReason, UnitPrice, line_of,
};
use crate::model::promotion::Promotion;
use crate::shard::DecisionContext;

/// A paid order, and what qiang has of it.
struct Target<'a> {
    paid: &'a PaidOrder,
    stored: Option<(SubOrderRef, Order)>,
    /// The pools of the stored and of the paid items.
    pools: Vec<PoolLink>,
    /// The paid items, and their pools.
    lines: Items,
}

impl ShardSet<'_> {
    pub(super) fn decide_recover(
        &self,
        recover: &Recover,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let paid = match recover {
            Recover::Check(paid) | Recover::Book(paid) => paid,
            Recover::Expire(order_id) => return self.decide_early_expiry(order_id, context),
        };

        let stored = self.stored_order(paid)?;
        if let Some((first, order)) = &stored
            && order.confirmed_at().is_some()
        {
            check_same_payment(order, paid)?;
            return Ok(self.answer(*first));
        }

        let target = self.target(paid, stored, context.now)?;
        let stock = self.stock_changes(&target)?;
        if let Recover::Check(_) = recover {
            let is_known = target.stored.is_some();
            return Ok(Decision::Answer(Answer::Bookable(Bookable { is_known, stock })));
        }

        self.check_changes_fit(&stock)?;
        match &target.stored {
            Some((first, order)) if order.state.holds_units() => {
                self.pay_as_stated(*first, order, &target, context)
            }
            Some((first, order)) if order.state.is_waiting() => {
                self.serve_paid(*first, order, paid, context)
            }
            _ => self.hold_paid(&target, context),
        }
    }

    /// Once buyers are back, a hold may belong to a buyer who is paying right now.
    fn decide_early_expiry(
        &self,
        order_id: &OrderId,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let first = self.find(order_id, None)?;
        if !context.awaits_take_over || self.order_at(first).state() != OrderState::Held {
            return Ok(self.answer(first));
        }

        let expired = Closing::Returned(ReturnReason::Expired);
        let records = self.close_sub_orders(&self.sub_orders_of(first), expired, context.now);
        Ok(Decision::Records(records))
    }

    fn stored_order(&self, paid: &PaidOrder) -> Result<Option<(SubOrderRef, Order)>, Rejection> {
        if self.orders(&paid.order_id).next().is_none() {
            return Ok(None);
        }

        // Legacy orders may share an id, and are told apart by a promotion.
        let mut ids = paid.payment.items.iter().map(|item| &item.promotion_id);
        let found = ids.find_map(|id| self.order_with(&paid.order_id, id));
        let first = found.map_or_else(|| self.find(&paid.order_id, None), Ok)?;
        Ok(Some((first, self.whole_order(first))))
    }

    /// Checks each paid line against its promotion.
    fn target<'p>(
        &self,
        paid: &'p PaidOrder,
        stored: Option<(SubOrderRef, Order)>,
        now: UnixMs,
    ) -> Result<Target<'p>, Rejection> {
        let order = stored.as_ref().map(|(_, order)| order);
        let mut pools = order.map_or_default(|order| order.extras().pools.clone());
        let mut size = paid.payment.items.len();

        for (item, total) in paid.payment.lines() {
            let id = &item.promotion_id;
            let promotion = self.known(id)?;

            // Without a total, the order would get a price that its buyer may not have paid.
            let stored_price = order.and_then(|order| line_of(&order.items, id)?.price);
            if total.is_none() && (promotion.terms.price.is_some() || stored_price.is_some()) {
                return reject(Code::PriceChanged, Some(id));
            }

            // The order may have been purged, and would then take its units a second time.
            let is_old = |(_, closed_at): (_, UnixMs)| now >= closed_at.plus_ms(paid.retention_ms);
            if order.is_none() && promotion.closed.is_some_and(is_old) {
                return reject(Code::Ended, Some(id));
            }

            size += promotion.terms.pools.len();
            for link in links_of(promotion) {
                if !pools.contains(&link) {
                    pools.push(link);
                }
            }
        }
        if size > ITEMS_MAX {
            return reject(Code::TooManyItems, None);
        }

        let mut lines = with_pools(&paid.payment.items, &pools);
        lines.retain(|line| line.quantity > 0);
        Ok(Target { paid, stored, pools, lines })
    }

    /// The difference between the paid lines and the units that the order holds.
    fn stock_changes(&self, target: &Target<'_>) -> Result<Vec<StockChange>, Rejection> {
        let held: Items = match &target.stored {
            Some((_, order)) if order.state.holds_units() => {
                order.lines().iter().map(OrderLine::to_item).collect()
            }
            _ => Items::new(),
        };
        let released = held.iter().filter(|line| units_in(&target.lines, &line.promotion_id) == 0);

        let mut changes = Vec::new();
        for id in target.lines.iter().chain(released).map(|line| &line.promotion_id) {
            let taken = i64::from(units_in(&target.lines, id)) - i64::from(units_in(&held, id));
            if taken != 0 {
                let remaining = self.known(id)?.counters.remaining;
                changes.push(StockChange { promotion_id: id.clone(), taken, remaining });
            }
        }
        Ok(changes)
    }

    fn check_changes_fit(&self, changes: &[StockChange]) -> Result<(), Rejection> {
        for change in changes.iter().filter(|change| change.taken > 0) {
            self.check_remaining(&change.promotion_id, change.taken.unsigned_abs())?;
            check_capacity(self.shard_of(&change.promotion_id))?;
        }
        Ok(())
    }

    /// Unlike a grab, a paid order may take the units that waiting orders claim.
    fn check_remaining(&self, id: &PromotionId, units: u64) -> Result<(), Rejection> {
        let remaining = self.known(id)?.counters.remaining;
        if remaining < units {
            return reject(Code::SoldOut { remaining }, Some(id));
        }
        Ok(())
    }

    fn known(&self, id: &PromotionId) -> Result<&Promotion, Rejection> {
        let promotions = &self.shard_of(id).promotions;
        Ok(&promotions[known_promotion(promotions, id)?])
    }

    /// The first step for an unknown or returned order: it holds the paid lines.
    fn hold_paid(
        &self,
        target: &Target<'_>,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let paid = target.paid;
        let before = target.stored.as_ref().map(|(_, order)| order);
        if before.is_none() {
            check_room(context)?;
        }

        let extras = OrderExtras {
            pools: target.pools.clone(),
            keys: before.map_or_default(|order| self.omitted_keys(order, &paid.keys)),
            earlier_unpaid: before.map_or_default(Order::unpaid_holds),
            checkout: Some(Checkout::granted(revision_of(before))),
            ..OrderExtras::default()
        };
        let earlier = before.map_or(&[][..], Order::lines);
        let items = &paid.payment.items;
        let mut order = self.held_anew(&paid.order_id, earlier, items, extras, context.now)?;

        order.buyer = Some(buyer_of(before, &paid.buyer));
        let mut timeout_ms = u64::MAX;
        let mut lines = OrderLines::from(order.lines());
        for (item, total) in paid.payment.lines() {
            timeout_ms = timeout_ms.min(self.known(&item.promotion_id)?.terms.payment_timeout_ms);
            for line in lines.iter_mut().filter(|line| line.promotion_id == item.promotion_id) {
                line.price = unit_price(item, total);
            }
        }
        order.pay_by = context.now.plus_ms(timeout_ms);
        order.set_lines(lines);

        let order = self.with_paid_keys(&order, paid);
        let first = target.stored.as_ref().map(|(first, _)| *first);
        self.records_replacing(first, &order, context.now).map(Decision::Records)
    }

    /// The first step for a waiting order: it is served, after it has shrunk to the paid units. If
    /// only other items were paid, it leaves its list, and the next step holds those items.
    fn serve_paid(
        &self,
        first: SubOrderRef,
        order: &Order,
        paid: &PaidOrder,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let wanted = &order.items[0];
        let id = &wanted.promotion_id;
        let units = units_in(&paid.payment.items, id).min(wanted.quantity);
        if units == 0 {
            let left = Closing::Returned(ReturnReason::User);
            let records = self.close_sub_orders(&self.sub_orders_of(first), left, context.now);
            return Ok(Decision::Records(records));
        }

        for line in order.lines() {
            self.check_remaining(&line.promotion_id, units.into())?;
        }

        if units < wanted.quantity {
            let items = Items::inline([Item { promotion_id: id.clone(), quantity: units }]);
            let change = OrderChange { items, ..OrderChange::of(&order.order_id) };
            return self.decide_change_waiting(first, &change, context);
        }

        let paid_line = paid.payment.lines().find(|(item, _)| item.promotion_id == *id);
        let price = paid_line.and_then(|(item, total)| unit_price(item, total));
        Ok(Decision::Records(self.grant_of_waiting(first, units, price, context.now)))
    }

    /// The second step: a held order gets exactly the paid lines, and is paid.
    fn pay_as_stated(
        &self,
        first: SubOrderRef,
        before: &Order,
        target: &Target<'_>,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let now = context.now;
        let mut lines = OrderLines::from(before.lines());
        for item in &target.lines {
            if line_of(&lines, &item.promotion_id).is_none() {
                lines.push(OrderLine {
                    quantity: 0,
                    granted_quantity: 0,
                    ..self.granted_line(item)
                });
            }
        }

        let mut extras = before.extras().clone();
        extras.pools.clone_from(&target.pools);
        // Readers get no event if only the prices of an order with a revision change.
        extras.checkout.get_or_insert(Checkout::granted(NonZeroU64::MIN));
        for line in &mut lines {
            restate_line(line, &mut extras.additions, before, target, now);
        }

        let mut order = before.clone();
        order.extras = extras.boxed();
        order.set_lines(lines);
        let mut order = self.with_paid_keys(&order, target.paid);
        if !order.trim_history(|id| self.shard_index_of(id), |id| self.may_drop_line(before, id)) {
            return reject(Code::TooManyItems, None);
        }

        let paid_at = target.paid.paid_at.map_or(now, |paid_at| paid_at.min(now));
        self.replace_and_pay(first, order, paid_at, context)
    }

    /// The order with those of the paid keys that its promotions limit. An erased order gets none,
    /// and neither does one of another owner: an erasure of the payer would not find the keys.
    fn with_paid_keys(&self, order: &Order, paid: &PaidOrder) -> Order {
        let mut keys = Vec::new();
        let is_payer = |buyer: &&Buyer| buyer.ip != ERASED_IP && buyer.pin == paid.buyer.pin;
        let owner = order.buyer.as_ref().filter(is_payer);
        let lines = order.lines().iter().filter(|line| line.quantity > 0);
        let promotions = lines
            .filter_map(|line| self.shard_of(&line.promotion_id).promotion(&line.promotion_id));

        for (owner, promotion) in promotions.filter_map(|promotion| Some((owner?, promotion))) {
            let limits = &promotion.terms.limits;
            for stated in paid.keys.iter().filter(|key| limits.of_key(&key.name).is_some()) {
                let mut key = stated.hashed_for(promotion);
                if order.key(&promotion.id, &key.name).is_none_or(|stored| stored.hash != key.hash)
                {
                    key.added_by = order.granted_pin.is_some().then(|| Box::new(owner.pin.clone()));
                    keys.push(key);
                }
            }
        }
        order.with_keys(&keys)
    }
}

/// Checks that an order that was paid is not refunded, and has exactly the paid lines.
fn check_same_payment(order: &Order, paid: &PaidOrder) -> Result<(), Rejection> {
    if !order.state.live() {
        return reject(Code::OrderReturned, None);
    }

    let mut stated = PaidLines::default();
    for (item, total) in paid.payment.lines() {
        stated.add(&item.promotion_id, item.quantity.into(), total);
    }

    let mut known = PaidLines::default();
    for lot in order.lots() {
        let total = lot.price.map(|price| price.times(lot.quantity));
        known.add(lot.promotion_id, lot.quantity.into(), total);
    }

    if stated.mismatch(&known).is_some() {
        return reject(Code::OrderConfirmed, None);
    }
    Ok(())
}

/// Gives a line its paid units and their total. A line that has both keeps its prices.
fn restate_line(
    line: &mut OrderLine,
    additions: &mut Vec<Addition>,
    before: &Order,
    target: &Target<'_>,
    now: UnixMs,
) {
    let id = line.promotion_id.clone();
    let paid = target.paid.payment.lines().find(|(item, _)| item.promotion_id == id);
    let own_units = paid.map_or(0, |(item, _)| item.quantity);
    let total = paid.and_then(|(_, total)| total);
    let all_units = units_in(&target.lines, &id);
    if (line.quantity, before.quantity_of(&id), before.total_of(&id))
        == (all_units, own_units, total)
    {
        return;
    }

    line.quantity = all_units;
    if let Some((item, total)) = paid {
        line.price = unit_price(item, total);
    }

    // Units beyond those of the grant are additions. Prices are per unit, so the units that take
    // the remainder of an uneven total are additions too, and cost a cent more.
    let granted_own = line_of(&before.items, &id).map_or(0, |item| item.granted_quantity);
    let granted_pooled = line.granted_quantity - granted_own;
    let dearer_units = total.map_or(0, |total| (total.cents % u64::from(own_units)) as u32);
    let dearer_price =
        line.price.map(|price| UnitPrice::new(price.cents + 1, price.currency_code()));
    let added = [
        (own_units.saturating_sub(granted_own).saturating_sub(dearer_units), line.price),
        (dearer_units, dearer_price),
        ((all_units - own_units).saturating_sub(granted_pooled), None),
    ];

    additions.retain(|added| added.promotion_id != id);
    for (quantity, price) in added.into_iter().filter(|(quantity, _)| *quantity > 0) {
        additions.push(Addition { promotion_id: id.clone(), quantity, price, at: now });
    }
}

/// The price of one paid unit, rounded down.
fn unit_price(item: &Item, total: Option<LineTotal>) -> Option<UnitPrice> {
    total.map(|total| UnitPrice::new(total.cents / u64::from(item.quantity), total.currency))
}

fn revision_of(order: Option<&Order>) -> NonZeroU64 {
    let checkout = order.and_then(|order| order.extras().checkout);
    checkout.map_or(NonZeroU64::MIN, |checkout| checkout.revision)
}

/// The buyer of an order that is held anew. The new grant forgets a former owner, so a transferred
/// order must not keep that owner's address: an erasure would no longer find it.
fn buyer_of(before: Option<&Order>, stated: &Buyer) -> Buyer {
    match before.and_then(|order| Some((order.buyer.as_ref()?, order.granted_pin.is_some()))) {
        Some((owner, true)) if owner.ip != ERASED_IP => {
            let ip = if stated.pin == owner.pin { stated.ip } else { Ipv4Addr::UNSPECIFIED.into() };
            Buyer { ip, ..owner.clone() }
        }
        Some((owner, _)) => owner.clone(),
        None => stated.clone(),
    }
}
