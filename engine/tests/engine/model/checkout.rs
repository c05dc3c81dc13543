//! The model of a grab with `replace`, and of a confirm with items. Each tries its change on the
//! model itself, and is undone if a later check fails.

use qiang_engine::command::{
    Basis, CallerLimits, Code, CurrentOrder, Exchange, Grab, Granted, Payment, Replace,
};
use qiang_engine::erasure::ERASED_IP;
use qiang_engine::keys::RequestKey;
use qiang_engine::money::LineTotal;
use qiang_engine::order::{
    AsGranted, Checkout, GrantedItem, Item, OrderState, Prices, ReturnReason, Reuse, SubOrder,
};
use qiang_engine::promotion::CloseReason;
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Answer, OrderId, PromotionId, Rejection, UnixMs};

use super::limits::{Demand, has_expired};
use super::pools::{Units, difference};
use super::{Model, Outcome, first_pin, live, open, refuse, requested};
use crate::limits::sale::change_of;

type Checked = Result<(), Rejection>;

fn units(items: &[Item]) -> Units {
    items.iter().map(|item| (item.promotion_id.clone(), item.quantity.into())).collect()
}

fn held(order: &SubOrder) -> Units {
    if live(order) { requested(order) } else { Units::new() }
}

fn reuse(order: &SubOrder) -> Reuse {
    order.extras().checkout.map_or(Reuse::Never, |checkout| checkout.reuse)
}

fn is_reusable(order: &SubOrder) -> bool {
    let Some(buyer) = &order.buyer else {
        return false;
    };
    buyer.ip != ERASED_IP
        && order.as_granted.as_ref().is_none_or(|granted| granted.pin == buyer.pin)
        && (reuse(order) == Reuse::Emptied
            || reuse(order) == Reuse::AfterExpiry && has_expired(order))
}

/// Makes the order's present units its original grant.
fn reset_grant(order: &mut SubOrder) {
    let (pin, mut items) = (order.buyer.as_ref().unwrap().pin.clone(), order.items.clone());
    items.retain(|item| item.quantity > 0);
    order.as_granted = (items != order.items).then(|| Box::new(AsGranted { pin, items }));
}

impl Model {
    /// Runs a command that states the items of an order. A refusal changes only the attempts, and
    /// shows the order.
    pub(super) fn state_items(
        &mut self,
        id: &OrderId,
        run: impl FnOnce(&mut Self) -> Outcome,
    ) -> Outcome {
        let before = self.clone();
        run(self).map_err(|mut refused| {
            let mut others = std::mem::take(&mut self.other_refusals);
            self.revert_to(before);
            if let Some(order) = self.orders.get(id) {
                for one in others.iter_mut().chain([&mut refused]) {
                    one.basis =
                        Basis::WithOrder(one.basis.clone().into(), self.shown(order).into());
                }
            }
            self.other_refusals = others;
            refused
        })
    }

    pub(super) fn replace(
        &mut self,
        grab: &Grab,
        replace: &Replace,
        context: &DecisionContext,
    ) -> Outcome {
        let (id, revision, at) = (&grab.order_id, replace.revision, context.now);
        let mut granted = Granted {
            order_id: id.clone(),
            replayed: false,
            pay_by: at,
            items: Vec::new().into(),
            prices: Prices::new(),
            current: None,
        };

        let Some(order) = self.orders.get(id).cloned() else {
            if grab.items.is_empty() {
                return Ok(Answer::Granted(granted));
            }
            let answer = self.new_grab(grab, context)?;
            self.set_checkout(id, Checkout::granted(revision));
            self.check_skus(grab)?;
            return self.check_totals(id, &grab.items, &replace.totals).map(|()| answer);
        };

        let known = order.extras().checkout.map(|checkout| checkout.revision);
        let repeats_emptying = grab.items.is_empty() && known == Some(revision);
        match order.state {
            _ if order.buyer.as_ref().is_some_and(|buyer| buyer.pin != grab.pin) => {
                refuse(Code::OrderMismatch, None)
            }
            OrderState::Confirmed { .. } => refuse(Code::OrderConfirmed, None),
            OrderState::Waiting { .. } => refuse(Code::OrderWaiting, None),
            _ if open(&order) || is_reusable(&order) || repeats_emptying => Ok(()),
            _ => refuse(Code::OrderReturned, None),
        }?;

        granted.replayed = Some(revision) <= known;
        if !granted.replayed {
            let reason = ReturnReason::User;
            match (open(&order), grab.items.is_empty()) {
                (true, true) => self.set(id, OrderState::Returned { at, reason }),
                (true, false) => self.change_cart(&order, grab, context)?,
                (false, true) => {}
                (false, false) => self.hold_again(&order, grab, context)?,
            }
            let reuse = match (reuse(&order), grab.items.is_empty()) {
                (Reuse::Never, _) => Reuse::Never,
                (_, true) => Reuse::Emptied,
                (_, false) => Reuse::AfterExpiry,
            };
            self.set_checkout(id, Checkout { revision, reuse });
        } else if held(&order) != units(&grab.items) {
            return refuse(Code::StaleRevision, None);
        }

        self.check_skus(grab)?;
        self.check_totals(id, &grab.items, &replace.totals)?;

        let order = &self.orders[id];
        let items = order.items.iter().filter(|item| live(order) && item.quantity > 0);
        (granted.pay_by, granted.items) = (order.pay_by, items.cloned().collect());
        for item in &mut granted.items {
            item.remaining = self.remaining(&item.promotion_id);
        }
        granted.current =
            Some(Box::new(CurrentOrder { order: self.shown(order), is_changed: false }));
        Ok(Answer::Granted(granted))
    }

    fn change_cart(&mut self, order: &SubOrder, grab: &Grab, context: &DecisionContext) -> Checked {
        let (sales, growth) = (self.sales.clone(), difference(&held(order), &units(&grab.items)));
        let mut ids = grab
            .items
            .iter()
            .map(|item| &item.promotion_id)
            .filter(|id| growth.get(*id) > Some(&0));

        let mut exchange = || {
            ids.try_for_each(|id| {
                self.check_open(id, grab.channel, context.now)?;
                self.attempt(id, grab, context)
            })?;
            let stored = self.orders.get_mut(&order.order_id).unwrap();
            stored.buyer.as_mut().unwrap().channel = grab.channel;
            let (take, keys) = (grab.items.clone(), grab.keys.clone());
            self.exchange_all(order, Exchange { take, keys }, &grab.keys, context.now)
        };
        let exchanged = exchange();

        if let Err(Rejection { code, .. }) = exchanged
            && !matches!(
                code,
                Code::SoldOut { .. }
                    | Code::OrderLimit
                    | Code::PinLimit
                    | Code::UnpaidLimit
                    | Code::IpLimit
                    | Code::KeyLimit
                    | Code::MissingKey
            )
        {
            // It was no attempt.
            self.sales = sales;
        }

        self.orders.get_mut(&order.order_id).unwrap().buyer.clone_from(&order.buyer);
        exchanged
    }

    /// An exchange that also releases every item that it does not take, and sets the stated keys.
    fn exchange_all(
        &mut self,
        order: &SubOrder,
        exchange: Exchange,
        stated: &[RequestKey],
        now: UnixMs,
    ) -> Checked {
        let (mut change, taken) = (change_of(order.order_id.as_str()), units(&exchange.take));
        let (changed, all) = (self.changed_keys(order, stated), self.with_pools(&taken));
        let granted_at = order.granted_at.min(now);
        let refusals = (changed.iter())
            .filter_map(|(id, key)| self.check_key(id, key, *all.get(id)?, granted_at).err());
        self.other_refusals = refusals.collect();
        self.other_refusals.pop().map_or(Ok(()), Err)?;
        self.set_keys(order, &changed);
        let updates = self.updates.len();
        let dropped = held(order).into_keys().filter(|id| !taken.contains_key(id));
        change.items = dropped.map(|promotion_id| Item { promotion_id, quantity: 0 }).collect();
        change.exchange = Some(exchange);
        self.change_order(&change, now)?;
        if !changed.is_empty() && self.updates.len() == updates {
            self.store(self.orders[&order.order_id].clone());
        }
        Ok(())
    }

    /// For each promotion, the stated keys that the order has with another value. An expired order
    /// also gets the limited keys that it lacks.
    fn changed_keys(
        &self,
        order: &SubOrder,
        stated: &[RequestKey],
    ) -> Vec<(PromotionId, RequestKey)> {
        let ids = self.promotions_of(order).into_iter();
        let keys = ids.flat_map(|id| stated.iter().map(move |key| (id.clone(), key.clone())));
        let is_changed = |(id, key): &(PromotionId, RequestKey)| {
            let mut known = self.notes[&order.order_id].keys.iter();
            match known.find(|(of, known)| of == id && known.name == key.name) {
                _ if order.buyer.as_ref().unwrap().ip == ERASED_IP => false,
                Some((_, known)) => known != key,
                None => !live(order) && self.key_limit(id, key).is_some(),
            }
        };
        keys.filter(is_changed).collect()
    }

    fn set_keys(&mut self, order: &SubOrder, changed: &[(PromotionId, RequestKey)]) {
        let notes = self.notes.get_mut(&order.order_id).unwrap();
        let owner = &order.buyer.as_ref().unwrap().pin;
        for (id, key) in changed {
            (notes.keys).retain(|(of, known)| of != id || known.name != key.name);
            notes.keys.push((id.clone(), key.clone()));
            notes.key_owners.remove(&(id.clone(), key.name.clone()));
            if owner != first_pin(order) {
                (notes.key_owners).insert((id.clone(), key.name.clone()), owner.clone());
            }
        }
    }

    /// The keys of a grab for one promotion. An order that is held again has some already.
    pub(super) fn keys_for(&self, grab: &Grab, id: &PromotionId) -> Vec<RequestKey> {
        let known = self.notes.get(&grab.order_id).into_iter();
        let known = known.flat_map(|notes| &notes.keys).filter(|(of, _)| of == id);
        let keys = grab.keys.iter().chain(known.map(|(_, key)| key));
        keys.cloned().collect()
    }

    fn hold_again(&mut self, old: &SubOrder, grab: &Grab, context: &DecisionContext) -> Checked {
        let id = &old.order_id;
        let (notes, all) = (&self.notes[id], self.with_pools(&units(&grab.items)));
        let mut kept = notes.keys.clone();
        kept.retain(|(of, key)| {
            all.contains_key(of)
                && self.key_limit(of, key).is_some()
                && grab.keys.iter().all(|stated| stated.name != key.name)
                && !(notes.key_owners).contains_key(&(of.clone(), key.name.clone()))
        });
        let notes = self.notes.get_mut(id).unwrap();
        (notes.key_owners, notes.additions) = Default::default();
        notes.keys = kept;

        self.new_grab(grab, context)?;

        let expired = self.with_pools(&requested(old)).into_keys().filter(|_| has_expired(old));
        let notes = self.notes.get_mut(id).unwrap();
        notes.abandoned.extend(expired);
        notes.earlier_unpaid.extend(std::mem::take(&mut notes.abandoned));

        let mut order = self.orders[id].clone();
        let dropped =
            old.items.iter().filter(|item| !units(&grab.items).contains_key(&item.promotion_id));
        order.items.extend(dropped.map(|item| GrantedItem { quantity: 0, ..item.clone() }));
        reset_grant(&mut order);
        self.set_prices(&mut order, std::iter::empty());
        self.orders.insert(id.clone(), order);
        Ok(())
    }

    pub(super) fn pay(
        &mut self,
        id: &OrderId,
        payment: &Payment,
        stated: &[RequestKey],
        now: UnixMs,
    ) -> Outcome {
        let (order, Payment { items, totals }) = (self.known(id)?.clone(), payment);

        match order.state {
            OrderState::Confirmed { .. }
                if held(&order) == units(items) && self.check_totals(id, items, totals).is_ok() =>
            {
                return Ok(self.order_answer(id));
            }
            OrderState::Confirmed { .. } => return refuse(Code::OrderConfirmed, None),
            OrderState::Waiting { .. } => return refuse(Code::OrderWaiting, None),
            // No scenario lasts for a day.
            _ if open(&order) || is_reusable(&order) && reuse(&order) == Reuse::AfterExpiry => {}
            _ => return refuse(Code::OrderReturned, None),
        }

        let growth = difference(&requested(&order), &units(items));
        if let Some(item) = items.iter().find(|item| growth.get(&item.promotion_id) > Some(&0)) {
            return refuse(Code::NotHeld, Some(&item.promotion_id));
        }

        if open(&order) {
            let (take, keys) = (items.clone(), Vec::new());
            self.exchange_all(&order, Exchange { take, keys }, stated, now)?;
        } else {
            self.set_keys(&order, &self.changed_keys(&order, stated));
            self.take_back(order, &units(items), now)?;
        }

        self.check_totals(id, items, totals)?;
        self.set(id, OrderState::Confirmed { at: now });
        Ok(self.order_answer(id))
    }

    /// The first step of a late payment.
    fn take_back(&mut self, mut order: SubOrder, paid: &Units, now: UnixMs) -> Checked {
        let (all, last) = (self.with_pools(paid), requested(&order));
        let refusals =
            all.iter().filter_map(|(id, units)| self.check_late(&order, id, *units, now).err());
        self.other_refusals = refusals.collect();
        self.other_refusals.pop().map_or(Ok(()), Err)?;

        for item in &mut order.items {
            item.quantity =
                paid.get(&item.promotion_id).map_or(0, |units| (*units).try_into().unwrap());
        }

        let moves = difference(&self.with_pools(&last), &all);
        self.note_additions(&order, &moves, &difference(&last, paid), &[], now);
        let notes = self.notes.get_mut(&order.order_id).unwrap();
        notes.abandoned.clear();
        notes.additions.iter_mut().for_each(|added| added.at = now);

        (order.state, order.granted_at, order.pay_by) = (OrderState::Held, now, now);
        reset_grant(&mut order);
        self.store(order);
        Ok(())
    }

    fn check_late(&self, order: &SubOrder, id: &PromotionId, units: u64, now: UnixMs) -> Checked {
        let sale = &self.sales[id];
        match sale.closed {
            Some((CloseReason::Deleted, _)) => refuse(Code::Deleted, Some(id)),
            Some((_, at)) if sale.terms.ends_at.is_none_or(|end| at < end) => {
                refuse(Code::Ended, Some(id))
            }
            Some((_, at)) if sale.called_off_at >= Some(at) => refuse(Code::Ended, Some(id)),
            _ if sale.called_off_at >= Some(order.granted_at) => refuse(Code::Ended, Some(id)),
            _ if sale.stopped => refuse(Code::Stopped, Some(id)),
            _ => Ok(()),
        }?;

        let keys = self.notes[&order.order_id].keys.iter().filter(|(of, _)| of == id);
        let demand = Demand {
            promotion_id: id,
            order_id: &order.order_id,
            buyer: order.buyer.as_ref().unwrap(),
            keys: &keys.map(|(_, key)| key.clone()).collect::<Vec<_>>(),
            total: units,
            added: units,
            caller_limits: CallerLimits::default(),
        };

        let mut lenient = self.clone();
        lenient.sale(id)?.terms.limits.unpaid_per_pin = None;
        lenient.check_usage(&demand, now)?;
        self.check_stock(id, units, now)
    }

    fn check_totals(&self, id: &OrderId, items: &[Item], totals: &[Option<LineTotal>]) -> Checked {
        for (Item { promotion_id, .. }, stated) in items.iter().zip(totals) {
            let prices = self.prices_of(&self.orders[id], promotion_id).into_iter();
            let total = prices.collect::<Option<Vec<_>>>().and_then(|prices| {
                let cents = prices.iter().map(|price| price.cents).sum();
                let currency = prices[0].currency_code();
                let is_uniform = prices.iter().all(|price| price.currency_code() == currency);
                is_uniform.then_some(LineTotal { cents, currency })
            });
            if stated.is_some() && *stated != total {
                return Err(Rejection {
                    basis: total.map_or(Basis::NoOrder, Basis::Total),
                    ..Rejection::new(Code::PriceChanged, Some(promotion_id.clone()))
                });
            }
        }
        Ok(())
    }

    /// What a product page shows for an item.
    pub fn shown_total(&self, item: &Item) -> Option<LineTotal> {
        self.sales.get(&item.promotion_id)?;
        let price = self.price(&item.promotion_id)?;
        Some(LineTotal {
            cents: price.cents * u64::from(item.quantity),
            currency: price.currency_code(),
        })
    }

    pub(super) fn make_final(&mut self, id: &OrderId) {
        let (order, reuse) = (&self.orders[id], Reuse::Never);
        if let Some(checkout) = order.extras().checkout.filter(|_| is_reusable(order)) {
            self.set_checkout(id, Checkout { reuse, ..checkout });
        }
    }

    fn set_checkout(&mut self, id: &OrderId, checkout: Checkout) {
        self.orders.get_mut(id).unwrap().extras.get_or_insert_default().checkout = Some(checkout);
        self.revisions += 1;
    }
}
