//! The model of a grab: the order id, each requested item, and then each pool.

use qiang_engine::command::{Basis, CallerLimits, Code, CurrentOrder, Grab, Granted, Waiting};
use qiang_engine::order::{Buyer, GrantedItem, Item, OrderState, Prices, SubOrder, UnitPrice};
use qiang_engine::promotion::{Channel, PromotionState};
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Answer, PromotionId, Rejection, UnixMs};

use super::limits::Demand;
use super::{Model, Outcome, refuse, requested, waits};

impl Model {
    pub(super) fn grab(&mut self, grab: &Grab, context: &DecisionContext) -> Outcome {
        match (grab.replace.as_deref(), self.orders.get(&grab.order_id)) {
            (Some(replace), _) => {
                self.state_items(&grab.order_id, |model| model.replace(grab, replace, context))
            }
            (None, Some(order)) => self.retry(order, grab),
            (None, None) if !grab.skus.is_empty() => self.state_items(&grab.order_id, |model| {
                let answer = model.new_grab(grab, context)?;
                model.check_skus(grab).map(|()| answer)
            }),
            (None, None) => self.new_grab(grab, context),
        }
    }

    pub(super) fn new_grab(&mut self, grab: &Grab, context: &DecisionContext) -> Outcome {
        let windows = |item: &Item| Some(self.sales.get(&item.promotion_id)?.windows.clone());
        let windows: Vec<_> = grab.items.iter().map(windows).collect();
        let outcome = self.place(grab, context);
        // The items after the one that a refusal names are no attempts, even if it names a pool.
        let named = outcome.as_ref().err().and_then(|refused| refused.promotion_id.as_ref());
        let items = grab.items.iter().map(|item| &item.promotion_id).zip(windows);
        for (id, windows) in items.skip_while(|(id, _)| Some(*id) != named).skip(1) {
            if let Some(windows) = windows {
                self.sale(id)?.windows = windows;
            }
        }
        outcome
    }

    fn place(&mut self, grab: &Grab, context: &DecisionContext) -> Outcome {
        let now = context.now;
        let order = new_order(grab, now);
        let buyer = order.buyer.as_ref().unwrap();
        let first = &grab.items[0].promotion_id;
        let has_list = self.sale(first)?.terms.waiting_list.is_some();
        let may_wait = grab.wait && grab.items.len() == 1 && has_list;
        let mut must_wait = false;

        let (items, all) = (requested(&order), self.with_pools(&requested(&order)));
        let requested_ids = grab.items.iter().map(|item| (item.promotion_id.clone(), true));
        let mut pools = self.promotions_of(&order);
        pools.retain(|id| all.get(id) != items.get(id));

        for (id, is_item) in requested_ids.chain(pools.into_iter().map(|id| (id, false))) {
            match self.check_open(&id, buyer.channel, now) {
                Err(refused) if refused.code == Code::DrawPending && may_wait && is_item => {
                    must_wait = true;
                }
                checked => checked?,
            }

            let (units, caller_limits) = if is_item {
                self.attempt(&id, grab, context)?;
                (items[&id], grab.caller_limits)
            } else {
                (all[&id], CallerLimits::default())
            };

            let demand = Demand {
                promotion_id: &id,
                order_id: &grab.order_id,
                buyer,
                keys: &self.keys_for(grab, &id),
                total: units,
                added: units,
                caller_limits,
            };
            self.check_limits(&demand, now)?;

            match self.check_stock(&id, units, now) {
                Err(_) if may_wait => must_wait = true,
                checked => checked?,
            }
        }

        if must_wait {
            self.join(order, now)?;
        } else {
            self.grant(order, now);
        }

        for id in all.keys() {
            let keys = self.limited_keys(id, &self.keys_for(grab, id))?.into_iter();
            let notes = self.notes.get_mut(&grab.order_id).unwrap();
            notes.keys.extend(keys.map(|key| (id.clone(), key)));
        }
        Ok(self.grab_answer(&self.orders[&grab.order_id], false))
    }

    pub(super) fn check_skus(&self, grab: &Grab) -> Result<(), Rejection> {
        for Item { promotion_id: id, .. } in &grab.items {
            let offered = &self.sales[id].terms.sku_ids;
            let mut stated = grab.skus.iter().filter(|it| it.promotion_id == *id);
            if let Some(missing) = stated.find(|it| !offered.contains(&it.sku_id.to_string())) {
                let basis = Basis::Sku(missing.sku_id.clone());
                return Err(Rejection {
                    basis,
                    ..Rejection::new(Code::SkuMismatch, Some(id.clone()))
                });
            }
        }
        Ok(())
    }

    /// Checks the promotion's state, the channel and the draw.
    pub(super) fn check_open(
        &self,
        id: &PromotionId,
        channel: Channel,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let Some(sale) = self.sales.get(id) else {
            return refuse(Code::PromotionNotFound, Some(id));
        };
        let code = match self.state(id, now) {
            PromotionState::Scheduled => Code::NotStarted,
            PromotionState::Ended => Code::Ended,
            PromotionState::Stopped => Code::Stopped,
            PromotionState::Deleted => Code::Deleted,
            _ if !sale.terms.channels.contains(channel) => Code::ChannelClosed,
            _ if sale.terms.draw.is_some_and(|draw| !draw.drawn) => Code::DrawPending,
            PromotionState::Active | PromotionState::SoldOut => return Ok(()),
        };
        refuse(code, Some(id))
    }

    /// Gives a new or waiting order its units, at today's prices.
    pub(super) fn grant(&mut self, mut order: SubOrder, now: UnixMs) {
        let all = self.with_pools(&requested(&order));
        let mut timeout_ms = u64::MAX;
        for item in &mut order.items {
            let id = &item.promotion_id;
            item.remaining = self.remaining(id) - all[id];
            timeout_ms = timeout_ms.min(self.sales[id].terms.payment_timeout_ms);
        }

        let list = self.sales[&order.items[0].promotion_id].terms.waiting_list;
        if let Some(listing) = order.extras.as_mut().and_then(|extras| extras.listing.as_mut()) {
            let offer_ms = list.unwrap().payment_timeout_ms;
            (listing.served, listing.is_offer) = (true, offer_ms.is_some());
            listing.is_shrunk = order.as_granted.is_some();
            listing.served_units = listing.is_shrunk.then_some(order.items[0].quantity);
            timeout_ms = offer_ms.unwrap_or(timeout_ms);
        }
        if let Some(requested) = &mut order.as_granted {
            requested.items[0].remaining = order.items[0].remaining;
        }

        self.set_prices(&mut order, all.keys());
        self.store(SubOrder {
            granted_at: now,
            pay_by: UnixMs(now.0 + timeout_ms),
            state: OrderState::Held,
            ..order
        });
    }

    /// Gives the order today's prices for these promotions and pools, of which it had no units.
    pub(super) fn set_prices<'a>(
        &mut self,
        order: &mut SubOrder,
        new: impl Iterator<Item = &'a PromotionId>,
    ) {
        let new: Vec<_> = new.map(|id| (id.clone(), self.price(id))).collect();
        let prices = &mut self.notes.entry(order.order_id.clone()).or_default().prices;
        prices.extend(new);
        let price = |item: &GrantedItem| prices.get(&item.promotion_id).copied().flatten();
        order.prices = order.items.iter().map(price).collect();
        if order.prices.iter().all(Option::is_none) {
            order.prices.clear();
        }
    }

    pub(super) fn price(&self, id: &PromotionId) -> Option<UnitPrice> {
        self.sales[id].terms.price.as_ref().and_then(UnitPrice::of)
    }

    /// The outcome of a grab with a known order id.
    fn retry(&self, order: &SubOrder, grab: &Grab) -> Outcome {
        let Some(buyer) = &order.buyer else {
            return refuse(Code::OrderReturned, None);
        };

        let mut first = order.clone();
        let mut pin = &buyer.pin;
        if let Some(granted) = &order.as_granted {
            (first.items, pin) = (granted.items.clone(), &granted.pin);
        }
        if *pin != grab.pin || requested(&first) != requested(&new_order(grab, order.granted_at)) {
            return Err(self.mismatch(order));
        }

        // A waiting order that shrank is reported with the units that it was served.
        if let Some(units) = order.extras().served_units() {
            first.items[0].quantity = units;
        }
        if !order.state.live() {
            return refuse(Code::OrderReturned, None);
        }

        let mut answer = self.grab_answer(&first, true);
        let is_changed = *pin != buyer.pin || requested(&first) != requested(order);
        if let Answer::Granted(granted) = &mut answer
            && is_changed
        {
            let order = self.shown(order);
            granted.current = Some(Box::new(CurrentOrder { order, is_changed }));
        }
        Ok(answer)
    }

    fn grab_answer(&self, order: &SubOrder, replayed: bool) -> Answer {
        let order_id = order.order_id.clone();
        if waits(order) {
            return Answer::Waiting(Waiting { order_id, replayed, position: self.position(order) });
        }

        // Exchanges add their items at the end.
        let mut prices = order.prices.clone();
        prices.truncate(order.items.len());
        if prices.iter().all(Option::is_none) {
            prices.clear();
        }

        Answer::Granted(Granted {
            order_id,
            replayed,
            pay_by: order.pay_by,
            items: order.items.clone(),
            prices,
            current: None,
        })
    }
}

/// The order of a grab, before it is granted or joins a waiting list.
fn new_order(grab: &Grab, now: UnixMs) -> SubOrder {
    let items = grab.items.iter().map(|item| GrantedItem {
        promotion_id: item.promotion_id.clone(),
        quantity: item.quantity,
        remaining: 0,
    });
    SubOrder {
        order_id: grab.order_id.clone(),
        buyer: Some(Buyer { pin: grab.pin.clone(), ip: grab.ip, channel: grab.channel }),
        items: items.collect(),
        granted_at: now,
        pay_by: now,
        state: OrderState::Held,
        cart: None,
        as_granted: None,
        prices: Prices::new(),
        refund: None,
        extras: None,
    }
}
