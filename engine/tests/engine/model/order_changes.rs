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
use super::{Model, Outcome, live, open, refuse, requested, waits};

/// How long after its grant an order may be due at the latest.
const PAY_WITHIN_MS_MAX: u64 = 30 * 24 * 3_600_000;

impl Model {
    pub(super) fn change_order(&mut self, change: &OrderChange, now: UnixMs) -> Outcome {
        let order = self.known(&change.order_id)?.clone();
        let exchange = change.exchange.0.clone().unwrap_or_default();
        if waits(&order) {
            return refuse(Code::OrderWaiting, None);
        }
        if !live(&order) {
            if !self.is_retry(&order, change, &exchange) {
                return refuse(Code::OrderReturned, None);
            }
            return Ok(self.order_answer(&change.order_id));
        }
        let mut changed = with_quantities(&order, change, &exchange)?;
        let by_item = difference(&requested(&order), &requested(&changed));
        let mut refusals = Vec::new();
        if !open(&order) && by_item.values().any(|units| *units < 0) && !change.refund {
            refusals.push(Rejection::new(Code::OrderConfirmed, None));
        }
        let [before, after] = [&order, &changed].map(|order| self.with_pools(&requested(order)));
        let moves = difference(&before, &after);
        let withdrawn = by_item
            .iter()
            .filter(|(_, units)| !change.restock && **units < 0);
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
                let channel = order.buyer.as_ref().unwrap().channel;
                let closed = sale
                    .terms
                    .pools
                    .iter()
                    .map(|pool| self.check_open(pool, channel, now));
                refusals.extend(closed.filter_map(Result::err));
                if open(&order) && change.pay_by.is_none() {
                    let latest = now
                        .max(order.granted_at)
                        .plus_ms(sale.terms.payment_timeout_ms);
                    changed.pay_by = changed.pay_by.min(latest);
                }
            }
            for id in self.promotions_of(&changed) {
                let added = moves.get(&id).copied().unwrap_or_default();
                if added > 0 {
                    match self.check_growth(&changed, &id, added, &exchange.keys, now) {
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
        notes.keys.extend(keys);
        if changed != order {
            if live(&changed) || !change.restock {
                self.note_additions(&changed, &moves, &by_item, now);
            }
            let [own_before, own_after] = [&order, &changed].map(requested);
            let new_lines = after.keys().filter(|id| !before.contains_key(id));
            let new_items = own_after.keys().filter(|id| !own_before.contains_key(id));
            self.set_prices(&mut changed, new_lines.chain(new_items));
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

    /// Returns the reasons against the new deadline and the new owner.
    fn change_deadline_and_owner(
        &self,
        order: &mut SubOrder,
        change: &OrderChange,
        now: UnixMs,
    ) -> Vec<Rejection> {
        let mut refusals = Vec::new();
        if let Some(pay_by) = change
            .pay_by
            .filter(|at| open(order) && *at != order.pay_by)
        {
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
        given: &[RequestKey],
        now: UnixMs,
    ) -> Result<Vec<RequestKey>, Rejection> {
        let buyer = changed.buyer.as_ref().unwrap();
        self.check_open(id, buyer.channel, now)?;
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

    /// Notes the added units with today's price. The newest units are released first. What members
    /// take from a pool has no price. `by_item` is the change of the buyer's own units.
    fn note_additions(
        &mut self,
        order: &SubOrder,
        moves: &BTreeMap<PromotionId, i64>,
        by_item: &BTreeMap<PromotionId, i64>,
        at: UnixMs,
    ) {
        for id in self.promotions_of(order) {
            let [all, own] = [moves, by_item].map(|of| of.get(&id).copied().unwrap_or_default());
            let (price, is_pool) = (self.price(&id), self.is_linked(order, &id));
            let additions = &mut self.notes.get_mut(&order.order_id).unwrap().additions;
            // One element for each unit, with the number of its addition.
            let mut units: Vec<(usize, Option<UnitPrice>, UnixMs)> = Vec::new();
            for (number, added) in additions
                .extract_if(.., |added| added.promotion_id == id)
                .enumerate()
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
            units.extend((0..all).map(|unit| (usize::MAX, price.filter(|_| unit < own), at)));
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
        named
            .iter()
            .all(|item| item.quantity == 0 && has_none(&item.promotion_id))
            && (names_all || change.pay_by.is_none() && change.pin.is_none())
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
    let first = AsGranted {
        pin: before.buyer.unwrap().pin,
        items: before.items,
    };
    let first = before.as_granted.unwrap_or_else(|| Box::new(first));
    let differs = first.pin != changed.buyer.as_ref().unwrap().pin || first.items != changed.items;
    changed.as_granted = differs.then_some(first);
}
