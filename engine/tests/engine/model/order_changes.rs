//! The model of changing an order: other quantities, a new deadline or a new owner.

use std::collections::BTreeMap;

use qiang_engine::command::{CallerLimits, Code, Exchange, OrderChange};
use qiang_engine::keys::RequestKey;
use qiang_engine::order::{
    Addition, AsGranted, GrantedItem, Item, OrderState, SubOrder, UnitPrice,
};
use qiang_engine::{PromotionId, Rejection, UnixMs};

use super::limits::Demand;
use super::pools::difference;
use super::{Model, Outcome, first_pin, live, open, refuse, requested, waits};

/// How long after its grant an order may be due at the latest.
const PAY_WITHIN_MS_MAX: u64 = 30 * 24 * 3_600_000;

impl Model {
    pub(super) fn change_order(&mut self, change: &OrderChange, now: UnixMs) -> Outcome {
        let order = self.known(&change.order_id)?.clone();
        if waits(&order) {
            return self.change_waiting(order, change, now);
        }
        if !change.keep_price {
            return self.change_units(order, change, now);
        }
        let (before, prices) = (self.clone(), self.unit_prices(&order));
        let outcome = self.change_units(order, change, now);
        if outcome.is_ok() && self.unit_prices(&self.orders[&change.order_id]) != prices {
            *self = before;
            return refuse(Code::UnevenSwap, None);
        }
        outcome
    }

    /// The price of each unit of an item, newest first.
    pub(super) fn prices_of(&self, order: &SubOrder, id: &PromotionId) -> Vec<Option<UnitPrice>> {
        let shown = self.shown(order);
        let item = shown.items.iter().find(|item| item.promotion_id == *id).unwrap();
        let added = shown.additions_to(item);
        let mut prices: Vec<_> =
            added.flat_map(|added| (0..added.quantity).map(|_| added.price)).collect();
        prices.reverse();
        prices.resize(item.quantity as usize, item.price);
        prices
    }

    /// The prices of all units, sorted.
    fn unit_prices(&self, order: &SubOrder) -> Vec<Option<UnitPrice>> {
        let items = requested(order).into_keys();
        let mut prices: Vec<_> = items.flat_map(|id| self.prices_of(order, &id)).collect();
        prices.sort();
        prices
    }

    fn change_waiting(&mut self, waiting: SubOrder, change: &OrderChange, now: UnixMs) -> Outcome {
        let to_front = change.to_front;
        if change.items.is_empty() && !to_front
            || change.exchange.is_some()
            || change.pay_by.is_some()
            || change.pin.is_some()
        {
            return refuse(Code::OrderWaiting, None);
        }
        let mut changed = with_quantities(&waiting, change, &Exchange::default())?;
        if requested(&changed).is_empty() {
            let reason = change.reason;
            self.set(&change.order_id, OrderState::Returned { at: now, reason });
        } else if to_front && self.move_to_front(&waiting)? || changed != waiting {
            keep_first_grant(&mut changed, waiting);
            self.store(changed);
        }
        Ok(self.order_answer(&change.order_id))
    }

    /// The prices that a swap passes on, in the order in which it releases their units.
    fn swapped_prices(
        &self,
        order: &SubOrder,
        by_item: &BTreeMap<PromotionId, i64>,
    ) -> Result<Vec<Option<UnitPrice>>, Rejection> {
        let released = by_item.iter().filter(|(_, units)| **units < 0);
        let prices = released.flat_map(|(id, units)| {
            self.prices_of(order, id).into_iter().take(usize::try_from(-units).unwrap())
        });
        let prices: Vec<_> = prices.collect();
        let grows = by_item.values().any(|units| *units > 0);
        if grows == prices.is_empty() || grows && open(order) {
            return refuse(Code::UnevenSwap, None);
        }
        Ok(prices)
    }

    /// Like a grab's check of a promotion's state, except that a swap ignores the end time.
    fn check_may_take(
        &self,
        order: &SubOrder,
        change: &OrderChange,
        id: &PromotionId,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let channel = order.buyer.as_ref().unwrap().channel;
        match self.check_open(id, channel, now) {
            Err(refused) if refused.code == Code::Ended && change.keep_price => {
                let sale = &self.sales[id];
                let ended_at = sale.closed.map_or(now, |(_, at)| at);
                if sale.terms.ends_at.is_none_or(|end| end > ended_at) {
                    Err(refused)
                } else if sale.terms.channels.contains(channel) {
                    Ok(())
                } else {
                    refuse(Code::ChannelClosed, Some(id))
                }
            }
            checked => checked,
        }
    }

    fn change_units(&mut self, order: SubOrder, change: &OrderChange, now: UnixMs) -> Outcome {
        let exchange = change.exchange.clone().unwrap_or_default();
        if !live(&order) {
            if !self.is_retry(&order, change, &exchange) {
                return refuse(Code::OrderReturned, None);
            }
            return Ok(self.order_answer(&change.order_id));
        }

        let mut changed = with_quantities(&order, change, &exchange)?;
        let by_item = difference(&requested(&order), &requested(&changed));

        // Collect every refusal that applies.
        let mut refusals = Vec::new();
        if !open(&order) && by_item.values().any(|units| *units < 0) && !change.refund {
            refusals.push(Rejection::new(Code::OrderConfirmed, None));
        }
        let swapped = (change.keep_price).then(|| self.swapped_prices(&order, &by_item));
        let swapped = swapped.transpose().map_err(|refused| refusals.push(refused));
        let swapped = swapped.unwrap_or_default().unwrap_or_default();

        let [before, after] = [&order, &changed].map(|order| self.with_pools(&requested(order)));
        let moves = difference(&before, &after);
        let withdrawn = by_item.iter().filter(|(_, units)| !change.restock && **units < 0);
        let withdrawn = withdrawn.map(|(id, units)| (id.clone(), units.unsigned_abs()));
        let withdrawn = self.with_pools(&withdrawn.collect());

        let mut keys = Vec::new();
        if after.is_empty() {
            let reason = change.reason;
            changed.state = OrderState::Returned { at: now, reason };
            if change.restock {
                changed.items.clone_from(&order.items);
            }
        } else {
            refusals.extend(self.change_deadline_and_owner(&mut changed, change, now));

            for (id, _) in by_item.iter().filter(|(_, units)| **units > 0) {
                let Some(sale) = self.sales.get(id) else {
                    continue;
                };
                let pools = sale.terms.pools.iter().chain([id]);
                let closed = pools.map(|pool| self.check_may_take(&order, change, pool, now));
                refusals.extend(closed.filter_map(Result::err));

                let timeout_ms = sale.terms.payment_timeout_ms;
                let is_longer = |id| self.held_timeout_ms(&order, id) > timeout_ms;
                let held = requested(&order);
                if open(&order) && change.pay_by.is_none() && held.keys().all(is_longer) {
                    let latest = now.max(order.granted_at).plus_ms(timeout_ms);
                    changed.pay_by = changed.pay_by.min(latest);
                }
            }

            for id in self.promotions_of(&changed) {
                let added = moves.get(&id).copied().unwrap_or_default();
                if added > 0 {
                    match self.check_growth(&changed, &id, added, change, now) {
                        Ok(used) => keys.extend(used.into_iter().map(|key| (id.clone(), key))),
                        Err(refused) => refusals.push(refused),
                    }
                }
                // Withdrawn units of a pool cannot go to another member.
                let needed = added + withdrawn.get(&id).map_or(0, |units| units.cast_signed());
                if needed > 0 && self.sales.contains_key(&id) {
                    refusals.extend(self.check_stock(&id, needed.unsigned_abs(), now).err());
                }
            }
        }

        if !refusals.is_empty() {
            self.other_refusals = refusals.split_off(1);
            return Err(refusals.remove(0));
        }

        let notes = self.notes.get_mut(&order.order_id).unwrap();
        let owner = changed.buyer.as_ref().unwrap();
        keys.retain(|_| !owner.pin.is_erased());
        for (id, key) in &keys {
            if owner.pin != *first_pin(&order) && !notes.keys.contains(&(id.clone(), key.clone())) {
                (notes.key_owners).insert((id.clone(), key.name.clone()), owner.pin.clone());
            }
        }
        notes.keys.extend(keys);

        if changed != order {
            if live(&changed) || !change.restock {
                self.note_additions(&changed, &moves, &by_item, &swapped, now);
            }

            let [own_before, own_after] = [&order, &changed].map(requested);
            let new_lines = after.keys().filter(|id| !before.contains_key(*id));
            let new_items = own_after.keys().filter(|id| !own_before.contains_key(*id));
            self.set_prices(&mut changed, new_lines.chain(new_items));
            if let Some(price @ Some(_)) = swapped.first() {
                let prices = &mut self.notes.get_mut(&order.order_id).unwrap().prices;
                let new_items = own_after.keys().filter(|id| !own_before.contains_key(*id));
                prices.extend(new_items.map(|id| (id.clone(), *price)));
                self.set_prices(&mut changed, std::iter::empty());
            }

            if let Some(listing) = changed.extras.as_mut().and_then(|it| it.listing.as_mut()) {
                listing.is_offer &= by_item.values().all(|units| *units < 0);
            }
            keep_first_grant(&mut changed, order);
            self.store(changed);
        }

        for (id, units) in withdrawn {
            let sale = self.sales.get_mut(&id).unwrap();
            sale.added -= units.cast_signed();
            sale.version += 1;
        }
        Ok(self.order_answer(&change.order_id))
    }

    /// An item that a list has served has the list's timeout. That of an offer is unlimited once
    /// the list no longer has one.
    fn held_timeout_ms(&self, order: &SubOrder, id: &PromotionId) -> u64 {
        let terms = &self.sales[id].terms;
        let first_items = order.as_granted.as_ref().map_or(&order.items, |first| &first.items);
        let listing = order.extras.as_ref().and_then(|extras| extras.listing);
        let list_ms = terms.waiting_list.and_then(|list| list.payment_timeout_ms);

        match listing.filter(|listing| listing.served && first_items[0].promotion_id == *id) {
            Some(listing) if listing.is_offer => list_ms.unwrap_or(u64::MAX),
            Some(_) => list_ms.unwrap_or(terms.payment_timeout_ms),
            None => terms.payment_timeout_ms,
        }
    }

    /// Returns the reasons against the new deadline and the new owner.
    fn change_deadline_and_owner(
        &self,
        order: &mut SubOrder,
        change: &OrderChange,
        now: UnixMs,
    ) -> Vec<Rejection> {
        let mut refusals = Vec::new();
        if let Some(pay_by) = change.pay_by.filter(|at| open(order) && *at != order.pay_by) {
            if pay_by <= now || pay_by.0 > order.granted_at.0 + PAY_WITHIN_MS_MAX {
                refusals.push(Rejection::new(Code::PayByOutOfBounds, None));
            }
            order.pay_by = pay_by;
        }

        let owner = &order.buyer.as_ref().unwrap().pin;
        if let Some(pin) = change.pin.as_ref().filter(|pin| *pin != owner) {
            for id in self.promotions_of(order) {
                let units = self.units_of(order, &id);
                if units > 0 && self.sales.contains_key(&id) {
                    let checked = self.check_pin(&id, pin, units, CallerLimits::default(), now);
                    refusals.extend(checked.err());
                }
            }
            order.buyer.as_mut().unwrap().pin = pin.clone();
        }

        refusals
    }

    /// Checks a promotion or pool of which the order gets more units, as for a grab. Returns the
    /// keys under which these units count. A key that the order has already stays in use.
    fn check_growth(
        &self,
        changed: &SubOrder,
        id: &PromotionId,
        added: i64,
        change: &OrderChange,
        now: UnixMs,
    ) -> Result<Vec<RequestKey>, Rejection> {
        let buyer = changed.buyer.as_ref().unwrap();
        self.check_may_take(changed, change, id, now)?;
        let given = change.exchange.iter().flat_map(|exchange| &exchange.keys);
        let known = self.notes[&changed.order_id].keys.iter();
        let known = known.filter(|(of, _)| of == id).map(|(_, key)| key);
        let keys = self.limited_keys(id, &known.chain(given).cloned().collect::<Vec<_>>())?;
        let demand = Demand {
            promotion_id: id,
            order_id: &changed.order_id,
            buyer,
            keys: &keys,
            total: self.units_of(changed, id),
            added: added.unsigned_abs(),
            caller_limits: CallerLimits::default(),
        };
        self.check_limits(&demand, now)?;
        Ok(keys)
    }

    /// Notes the added units with the `swapped` prices, or else today's. The newest units are
    /// released first. What members take from a pool has no price.
    /// `by_item` is the change of the buyer's own units.
    pub(super) fn note_additions(
        &mut self,
        order: &SubOrder,
        moves: &BTreeMap<PromotionId, i64>,
        by_item: &BTreeMap<PromotionId, i64>,
        swapped: &[Option<UnitPrice>],
        at: UnixMs,
    ) {
        for id in self.promotions_of(order) {
            let [all, own] = [moves, by_item].map(|of| of.get(&id).copied().unwrap_or_default());
            let (price, is_pool) = (self.price(&id), self.is_linked(order, &id));
            let additions = &mut self.notes.get_mut(&order.order_id).unwrap().additions;

            // One element for each unit, with the number of its addition.
            let mut units: Vec<(usize, Option<UnitPrice>, UnixMs)> = Vec::new();
            for (number, added) in
                additions.extract_if(.., |added| added.promotion_id == id).enumerate()
            {
                units.extend((0..added.quantity).map(|_| (number, added.price, added.at)));
            }

            for _ in (own..0).filter(|_| is_pool) {
                if let Some(unit) = units.iter_mut().rfind(|unit| unit.1.is_some()) {
                    unit.1 = None;
                }
            }
            for _ in all..0 {
                if let Some(newest) = units.iter().rposition(|unit| !is_pool || unit.1.is_none()) {
                    units.remove(newest);
                }
            }

            let prices = swapped.iter().copied().chain(std::iter::repeat(price));
            let added = (0..all).zip(prices.clone());
            units.extend(added.map(|(unit, price)| (usize::MAX, price.filter(|_| unit < own), at)));

            // The buyer's other new units were those of a member. They keep their time.
            let reassigned = (0..own).zip(prices).filter(|(unit, _)| *unit >= all);
            for price in reassigned.filter_map(|(_, price)| price) {
                let (number, _, at) = match units.iter().rposition(|unit| unit.1.is_none()) {
                    Some(newest) => units.remove(newest),
                    None => (usize::MAX - 1, None, order.granted_at),
                };
                units.push((number, Some(price), at));
            }

            additions.extend(units.chunk_by(|a, b| a == b).map(|same| Addition {
                promotion_id: id.clone(),
                quantity: u32::try_from(same.len()).unwrap(),
                price: same[0].1,
                at: same[0].2,
            }));
        }
    }

    /// Whether a returned order already is as the change wants it.
    fn is_retry(&self, order: &SubOrder, change: &OrderChange, exchange: &Exchange) -> bool {
        let named: Vec<&Item> = change.items.iter().chain(&exchange.take).collect();
        let is_named = |id: &PromotionId| named.iter().any(|item| item.promotion_id == *id);
        let has_none = |id: &PromotionId| match &order.buyer {
            None => change.restock,
            Some(_) if change.restock => self.promotions_of(order).contains(id),
            Some(_) => self.promotions_of(order).contains(id) && !requested(order).contains_key(id),
        };
        let names_all = !named.is_empty() && requested(order).keys().all(is_named);
        named.iter().all(|item| item.quantity == 0 && has_none(&item.promotion_id))
            && (names_all || change.pay_by.is_none() && change.pin.is_none() && !change.to_front)
    }
}

/// The order with the quantities that the change asks for.
fn with_quantities(
    order: &SubOrder,
    change: &OrderChange,
    exchange: &Exchange,
) -> Result<SubOrder, Rejection> {
    let mut changed = order.clone();
    let kept = change.items.iter().map(|item| (item, false));
    for (item, may_grow) in kept.chain(exchange.take.iter().map(|item| (item, true))) {
        let id = &item.promotion_id;
        let mut lines = changed.items.iter_mut();
        let line = lines.find(|line| line.promotion_id == *id);
        let ordered = line.as_ref().map_or(0, |line| line.quantity);

        match line {
            Some(line) if may_grow || item.quantity <= ordered => line.quantity = item.quantity,
            None if may_grow && item.quantity == 0 => {}
            None if may_grow => changed.items.push(GrantedItem {
                promotion_id: id.clone(),
                quantity: item.quantity,
                remaining: 0,
            }),
            _ => return refuse(Code::MoreThanOrdered { ordered }, Some(id)),
        }
    }
    Ok(changed)
}

/// Keeps the original pin and items as long as the order differs from them.
fn keep_first_grant(changed: &mut SubOrder, before: SubOrder) {
    let first = AsGranted { pin: before.buyer.unwrap().pin, items: before.items };
    let first = before.as_granted.unwrap_or_else(|| Box::new(first));
    let differs = first.pin != changed.buyer.as_ref().unwrap().pin || first.items != changed.items;
    changed.as_granted = differs.then_some(first);
}
