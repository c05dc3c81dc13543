//! The reference model: the simplest executable form of the specification. It keeps maps of whole
//! orders, and recomputes the totals of a pin, IP address or promotion for every command.
//!
//! It shares only the command and response types with the engine.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use qiang_engine::codec::Since;
use qiang_engine::command::{
    Basis, Code, Grab, Granted, OrderChange, OrderFilter, PromotionChange,
};
use qiang_engine::erasure::{ERASED_IP, ErasureStep};
use qiang_engine::order::{
    AsGranted, Buyer, GrantedItem, Order, OrderState, Prices, ReturnReason, UnitPrice,
};
use qiang_engine::promotion::{
    CloseReason, Counters, Promotion, PromotionState, PromotionView, Terms,
};
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Answer, Command, OrderId, Pin, PromotionId, Rejection, UnixMs};

/// A promotion, with the few values that cannot be derived from its orders.
#[derive(Debug)]
struct Sale {
    terms: Terms,
    created: Terms,
    original: u64,
    added: i64,
    stopped: bool,
    closed: Option<(CloseReason, UnixMs)>,
    version: u64,
    created_at: UnixMs,
    granted: u64,
    returned: u64,
    /// Units of paid orders that were purged.
    purged: u64,
    window: Option<(UnixMs, u64)>,
}

#[derive(Debug, Default)]
pub struct Model {
    sales: BTreeMap<PromotionId, Sale>,
    pub orders: BTreeMap<OrderId, Order>,
}

type Outcome = Result<Answer, Rejection>;

fn refuse<T>(code: Code, promotion_id: Option<&PromotionId>) -> Result<T, Rejection> {
    Err(Rejection::new(code, promotion_id.cloned()))
}

fn open(order: &Order) -> bool {
    matches!(order.state, OrderState::Tentative | OrderState::Held)
}

fn live(order: &Order) -> bool {
    open(order) || matches!(order.state, OrderState::Confirmed { .. })
}

fn units_of(order: &Order, promotion_id: &PromotionId) -> u64 {
    let items = order.items.iter();
    items
        .filter(|item| item.promotion_id == *promotion_id)
        .map(|item| u64::from(item.quantity))
        .sum()
}

fn granted(order: &Order, replayed: bool) -> Answer {
    Answer::Granted(Granted {
        order_id: order.order_id.clone(),
        replayed,
        pay_by: order.pay_by,
        items: match &order.as_granted {
            Some(granted) => granted.items.clone(),
            None => order.items.clone(),
        },
        prices: order.prices.clone(),
    })
}

/// Items as a sorted list, to compare without regard to their order.
fn wanted<'a>(items: impl Iterator<Item = (&'a PromotionId, u32)>) -> Vec<(&'a PromotionId, u32)> {
    let mut items: Vec<_> = items.collect();
    items.sort();
    items
}

impl Model {
    pub fn execute(&mut self, command: &Command, context: &DecisionContext) -> Outcome {
        let now = context.now;
        match command {
            Command::Grab(grab) => self.grab(grab, context),
            Command::Confirm { order_id, .. } => {
                let order = self.known(order_id)?;
                match order.state {
                    OrderState::Returned { .. } => return refuse(Code::OrderReturned, None),
                    OrderState::Waiting { .. } => return refuse(Code::OrderWaiting, None),
                    OrderState::Confirmed { .. } => {}
                    OrderState::Held | OrderState::Tentative => {
                        self.set(order_id, OrderState::Confirmed { at: now });
                    }
                }
                Ok(self.order_answer(order_id))
            }
            Command::Cancel {
                order_id,
                reason,
                refund,
                promotion_ids,
                ..
            } => self.cancel(order_id, *reason, *refund, promotion_ids, now),
            Command::ChangeOrder(change) => self.change_order(change, now),
            Command::FindOrders(search) => Ok(self.find_orders(&search.filter)),
            Command::ErasePin { pin, .. } => self.erase(pin, context),
            Command::GetOrder { order_id, .. } => {
                self.known(order_id)?;
                Ok(self.order_answer(order_id))
            }
            Command::CreatePromotion {
                promotion_id,
                quantity,
                terms,
            } => self.create(promotion_id, *quantity, terms, context),
            Command::ChangePromotion {
                promotion_id,
                change,
            } => self.change(promotion_id, change, context),
            Command::StopPromotion {
                promotion_id,
                stopped,
            } => {
                let sale = self.changeable(promotion_id, now)?;
                if sale.stopped != *stopped {
                    sale.stopped = *stopped;
                    sale.version += 1;
                }
                Ok(self.view_answer(promotion_id, false, context))
            }
            Command::DeletePromotion { promotion_id } => {
                let sale = self.sale(promotion_id)?;
                if !matches!(sale.closed, Some((CloseReason::Deleted, _))) {
                    sale.closed = Some((CloseReason::Deleted, now));
                    sale.version += 1;
                }
                Ok(self.view_answer(promotion_id, false, context))
            }
            Command::EndPromotion { promotion_id } => {
                let sale = self.sale(promotion_id)?;
                if sale.closed.is_none() {
                    sale.closed = Some((CloseReason::Ended, now));
                    sale.version += 1;
                }
                Ok(self.view_answer(promotion_id, false, context))
            }
            Command::FindHolders {
                promotion_id, paid, ..
            } => {
                let is_over = self.sale(promotion_id)?.closed.is_some();
                let holds = |order: &&Order| {
                    is_over
                        && units_of(order, promotion_id) > 0
                        && (open(order) || *paid && live(order))
                };
                let holders = self.orders.values().filter(holds);
                Ok(Answer::Holders {
                    order_ids: holders.map(|order| order.order_id.clone()).collect(),
                    next: None,
                })
            }
            Command::GetPromotion { promotion_id } => {
                self.sale(promotion_id)?;
                Ok(self.view_answer(promotion_id, false, context))
            }
            Command::ListPromotions {
                state,
                after,
                limit,
            } => {
                let mut views = Vec::new();
                for promotion_id in self.sales.keys() {
                    let wanted = state.is_none_or(|state| state == self.state(promotion_id, now));
                    let behind = after.as_ref().is_none_or(|after| promotion_id > after);
                    if wanted && behind && views.len() < *limit {
                        views.push(self.view(promotion_id, context));
                    }
                }
                Ok(Answer::Promotions(views))
            }
        }
    }

    // Promotions.

    fn sale(&mut self, promotion_id: &PromotionId) -> Result<&mut Sale, Rejection> {
        match self.sales.get_mut(promotion_id) {
            Some(sale) => Ok(sale),
            None => refuse(Code::PromotionNotFound, Some(promotion_id)),
        }
    }

    fn changeable(
        &mut self,
        promotion_id: &PromotionId,
        now: UnixMs,
    ) -> Result<&mut Sale, Rejection> {
        self.sale(promotion_id)?;
        match self.state(promotion_id, now) {
            PromotionState::Ended => refuse(Code::Ended, Some(promotion_id)),
            PromotionState::Deleted => refuse(Code::Deleted, Some(promotion_id)),
            _ => self.sale(promotion_id),
        }
    }

    fn create(
        &mut self,
        promotion_id: &PromotionId,
        quantity: u64,
        terms: &Terms,
        context: &DecisionContext,
    ) -> Outcome {
        if let Some(sale) = self.sales.get(promotion_id) {
            if matches!(sale.closed, Some((CloseReason::Deleted, _))) {
                return refuse(Code::Deleted, Some(promotion_id));
            }
            if sale.original != quantity || sale.created != *terms {
                return refuse(Code::PromotionExists, Some(promotion_id));
            }
            return Ok(self.view_answer(promotion_id, false, context));
        }
        let sale = Sale {
            terms: terms.clone(),
            created: terms.clone(),
            original: quantity,
            added: 0,
            stopped: false,
            closed: None,
            version: 1,
            created_at: context.now,
            granted: 0,
            returned: 0,
            purged: 0,
            window: None,
        };
        self.sales.insert(promotion_id.clone(), sale);
        Ok(self.view_answer(promotion_id, true, context))
    }

    fn change(
        &mut self,
        promotion_id: &PromotionId,
        change: &PromotionChange,
        context: &DecisionContext,
    ) -> Outcome {
        let state = match self.sale(promotion_id) {
            Ok(_) => self.state(promotion_id, context.now),
            Err(refused) => return Err(refused),
        };
        if state == PromotionState::Deleted {
            return refuse(Code::Deleted, Some(promotion_id));
        }
        let remaining = self.remaining(promotion_id);
        let sale = self.sale(promotion_id)?;
        let mut terms = sale.terms.clone();
        let PromotionChange {
            expected_version,
            add_quantity,
            title,
            starts_at,
            ends_at,
            limits,
            rate,
            payment_timeout_ms,
            channels,
            price,
            extras: _,
        } = change.clone();
        let version = sale.version;
        if expected_version.is_some_and(|expected| expected != version) {
            return refuse(Code::VersionConflict { version }, Some(promotion_id));
        }
        let goes_on = match ends_at {
            Some(end) => end.is_none_or(|end| end > context.now),
            None => false,
        };
        if state == PromotionState::Ended && !goes_on {
            return refuse(Code::Ended, Some(promotion_id));
        }
        if let Some(starts_at) = starts_at {
            let is_to_come = terms.starts_at.is_some_and(|start| start > context.now);
            if !is_to_come && starts_at != terms.starts_at {
                return refuse(Code::AlreadyStarted, Some(promotion_id));
            }
            terms.starts_at = starts_at;
        }
        terms.title = title.unwrap_or(terms.title);
        terms.ends_at = ends_at.unwrap_or(terms.ends_at);
        terms.limits = limits.unwrap_or(terms.limits);
        terms.rate = rate.unwrap_or(terms.rate);
        terms.payment_timeout_ms = payment_timeout_ms.unwrap_or(terms.payment_timeout_ms);
        terms.channels = channels.unwrap_or(terms.channels);
        terms.price = price.unwrap_or(terms.price);
        if let (Some(start), Some(end)) = (terms.starts_at, terms.ends_at)
            && end <= start
        {
            return refuse(Code::EndBeforeStart, Some(promotion_id));
        }
        let add = add_quantity.unwrap_or(0);
        if i128::from(remaining) + i128::from(add) < 0 {
            return refuse(
                Code::InsufficientRemaining { remaining },
                Some(promotion_id),
            );
        }
        if i128::from(sale.original) + i128::from(sale.added) + i128::from(add) > 1 << 31 {
            return refuse(Code::QuantityTooLarge, Some(promotion_id));
        }
        if add != 0 || terms != sale.terms || sale.closed.take().is_some() {
            sale.closed = None;
            sale.added += add;
            sale.terms = terms;
            sale.version += 1;
        }
        Ok(self.view_answer(promotion_id, false, context))
    }

    /// Records that the promotion has ended.
    pub fn end(&mut self, promotion_id: &PromotionId, now: UnixMs) {
        let sale = self.sales.get_mut(promotion_id).unwrap();
        assert!(sale.closed.is_none(), "{promotion_id} was closed before");
        assert!(sale.terms.ends_at.is_some_and(|end| end <= now));
        sale.closed = Some((CloseReason::Ended, now));
        sale.version += 1;
    }

    /// The number of promotions that are past their end time but not closed yet.
    pub fn overdue(&self, now: UnixMs) -> usize {
        let open = self.sales.values().filter(|sale| sale.closed.is_none());
        open.filter(|sale| sale.terms.ends_at.is_some_and(|end| end <= now))
            .count()
    }

    fn units(&self, promotion_id: &PromotionId, counts: impl Fn(&Order) -> bool) -> u64 {
        let orders = self.orders.values().filter(|order| counts(order));
        orders.map(|order| units_of(order, promotion_id)).sum()
    }

    /// The offered units minus the reserved and paid ones. Panics on overselling.
    fn remaining(&self, promotion_id: &PromotionId) -> u64 {
        let sale = &self.sales[promotion_id];
        let offered = i128::from(sale.original) + i128::from(sale.added);
        let out = self.units(promotion_id, live) + sale.purged;
        u64::try_from(offered - i128::from(out)).expect("more was granted than was offered")
    }

    fn state(&self, promotion_id: &PromotionId, now: UnixMs) -> PromotionState {
        let sale = &self.sales[promotion_id];
        if matches!(sale.closed, Some((CloseReason::Deleted, _))) {
            PromotionState::Deleted
        } else if sale.closed.is_some() || sale.terms.ends_at.is_some_and(|end| end <= now) {
            PromotionState::Ended
        } else if sale.stopped {
            PromotionState::Stopped
        } else if sale.terms.starts_at.is_some_and(|start| start > now) {
            PromotionState::Scheduled
        } else if self.remaining(promotion_id) == 0 {
            PromotionState::SoldOut
        } else {
            PromotionState::Active
        }
    }

    pub fn view(&self, promotion_id: &PromotionId, context: &DecisionContext) -> PromotionView {
        let sale = &self.sales[promotion_id];
        let paid = |order: &Order| matches!(order.state, OrderState::Confirmed { .. });
        PromotionView {
            promotion: Promotion {
                id: promotion_id.clone(),
                terms: Arc::new(sale.terms.clone()),
                created_terms: Arc::new(sale.created.clone()),
                counters: Counters {
                    original: sale.original,
                    added: sale.added,
                    remaining: self.remaining(promotion_id),
                    held: self.units(promotion_id, open),
                    confirmed: self.units(promotion_id, paid) + sale.purged,
                    granted: sale.granted,
                    returned: sale.returned,
                },
                stopped: sale.stopped,
                closed: sale.closed,
                version: sale.version,
                created_at: sale.created_at,
            },
            attempts: self.attempts(promotion_id, context),
            waiting: Since::default(),
            pool_remaining: Since::default(),
        }
    }

    fn view_answer(
        &self,
        promotion_id: &PromotionId,
        created: bool,
        context: &DecisionContext,
    ) -> Answer {
        let view = Box::new(self.view(promotion_id, context));
        Answer::Promotion { view, created }
    }

    pub fn promotion_ids(&self) -> impl Iterator<Item = &PromotionId> {
        self.sales.keys()
    }

    // The rate window: it opens with the first attempt after the one before has passed.

    fn window(
        &self,
        promotion_id: &PromotionId,
        context: &DecisionContext,
    ) -> Option<(UnixMs, u64)> {
        let sale = &self.sales[promotion_id];
        let length = sale
            .terms
            .rate
            .or(context.default_rate)
            .map_or(60_000, |rate| rate.window_ms);
        sale.window
            .filter(|(start, _)| *start <= context.now && context.now.0 < start.0 + length)
    }

    fn attempts(&self, promotion_id: &PromotionId, context: &DecisionContext) -> u64 {
        self.window(promotion_id, context)
            .map_or(0, |(_, attempts)| attempts)
    }

    /// Refuses when the window is used up, otherwise counts this attempt.
    fn attempt(
        &mut self,
        promotion_id: &PromotionId,
        caller_limit: Option<u32>,
        context: &DecisionContext,
    ) -> Result<(), Rejection> {
        let window = self.window(promotion_id, context);
        let (start, attempts) = window.unwrap_or((context.now, 0));
        let sale = self.sales.get_mut(promotion_id).unwrap();
        let rate = sale.terms.rate.or(context.default_rate);
        let is_used_up = rate.is_some_and(|rate| {
            attempts >= (rate.attempts * u64::from(context.rate_percent)).div_ceil(100)
        });
        if is_used_up
            || caller_limit.is_some_and(|caller_limit| attempts >= u64::from(caller_limit))
        {
            let window_ms = rate.map_or(60_000, |rate| rate.window_ms);
            let retry_after_ms = start.0 + window_ms - context.now.0;
            return refuse(Code::RateLimited { retry_after_ms }, Some(promotion_id));
        }
        sale.window = Some((start, attempts + 1));
        Ok(())
    }

    // Grabs.

    fn grab(&mut self, grab: &Grab, context: &DecisionContext) -> Outcome {
        if let Some(order) = self.orders.get(&grab.order_id) {
            return known(order, grab);
        }
        for item in &grab.items {
            let promotion_id = &item.promotion_id;
            self.sale(promotion_id)?;
            let closed = match self.state(promotion_id, context.now) {
                PromotionState::Scheduled => Some(Code::NotStarted),
                PromotionState::Ended => Some(Code::Ended),
                PromotionState::Stopped => Some(Code::Stopped),
                PromotionState::Deleted => Some(Code::Deleted),
                PromotionState::Active | PromotionState::SoldOut => None,
            };
            if let Some(code) = closed {
                return refuse(code, Some(promotion_id));
            }
            if !self
                .sale(promotion_id)?
                .terms
                .channels
                .contains(grab.channel)
            {
                return refuse(Code::ChannelClosed, Some(promotion_id));
            }
            self.attempt(promotion_id, grab.caller_limits.attempts, context)?;
            let limits = self.sales[promotion_id].terms.limits.clone();
            let quantity = u64::from(item.quantity);
            let over = |limit: Option<u32>, used: u64| {
                limit.is_some_and(|limit| used + quantity > u64::from(limit))
            };
            if over(limits.per_order, 0) {
                return refuse(Code::OrderLimit, Some(promotion_id));
            }
            let of_pin = self.pin_units(promotion_id, &grab.pin);
            if over(limits.per_pin, of_pin) || over(grab.caller_limits.per_pin, of_pin) {
                let holders = self.holders(promotion_id, |buyer| buyer.pin == grab.pin);
                return Err(refused_for(holders, Code::PinLimit, promotion_id));
            }
            if let Some(limit) = limits.unpaid_per_pin
                && self.unpaid(promotion_id, &grab.pin) >= u64::from(limit)
            {
                return refuse(Code::UnpaidLimit, Some(promotion_id));
            }
            let from_ip = self.units_from(promotion_id, grab.ip);
            if over(limits.per_ip, from_ip) || over(grab.caller_limits.per_ip, from_ip) {
                let prefix = limits.ipv6_prefix;
                let is_one = |buyer: &Buyer| counts_as_one(buyer.ip, grab.ip, prefix);
                let holders = self.holders(promotion_id, is_one);
                return Err(refused_for(holders, Code::IpLimit, promotion_id));
            }
            let remaining = self.remaining(promotion_id);
            if remaining < quantity {
                return refuse(Code::SoldOut { remaining }, Some(promotion_id));
            }
        }
        Ok(self.grant(grab, context.now))
    }

    fn grant(&mut self, grab: &Grab, now: UnixMs) -> Answer {
        let mut items = Vec::new();
        let mut prices = Prices::new();
        let mut timeout = u64::MAX;
        for item in &grab.items {
            let remaining = self.remaining(&item.promotion_id) - u64::from(item.quantity);
            let sale = self.sales.get_mut(&item.promotion_id).unwrap();
            sale.granted += u64::from(item.quantity);
            timeout = timeout.min(sale.terms.payment_timeout_ms);
            prices.push(sale.terms.price.as_ref().and_then(UnitPrice::of));
            items.push(GrantedItem {
                promotion_id: item.promotion_id.clone(),
                quantity: item.quantity,
                remaining,
            });
        }
        let order = Order {
            order_id: grab.order_id.clone(),
            buyer: Some(Buyer {
                pin: grab.pin.clone(),
                ip: grab.ip,
                channel: grab.channel,
            }),
            items: items.into(),
            granted_at: now,
            pay_by: UnixMs(now.0 + timeout),
            state: OrderState::Held,
            cart: None,
            as_granted: None,
            prices: if prices.iter().any(Option::is_some) {
                prices
            } else {
                Prices::new()
            },
            extras: None,
        };
        let answer = granted(&order, false);
        self.orders.insert(grab.order_id.clone(), order);
        answer
    }

    pub fn pin_units(&self, promotion_id: &PromotionId, pin: &Pin) -> u64 {
        self.units(promotion_id, |order| {
            live(order) && order.buyer.as_ref().is_some_and(|buyer| buyer.pin == *pin)
        })
    }

    /// The live orders of a promotion whose buyer satisfies `is`.
    fn holders(&self, promotion_id: &PromotionId, is: impl Fn(&Buyer) -> bool) -> Vec<OrderId> {
        let holds = |order: &&Order| {
            live(order)
                && units_of(order, promotion_id) > 0
                && order.buyer.as_ref().is_some_and(&is)
        };
        let orders = self.orders.values().filter(holds);
        orders.map(|order| order.order_id.clone()).collect()
    }

    /// Orders of a pin that were not paid in time.
    fn unpaid(&self, promotion_id: &PromotionId, pin: &Pin) -> u64 {
        let timed_out_key = |order: &&Order| {
            let reason = ReturnReason::Expired;
            matches!(order.state, OrderState::Returned { reason: why, .. } if why == reason)
                && order.buyer.as_ref().is_some_and(|buyer| buyer.pin == *pin)
                && units_of(order, promotion_id) > 0
        };
        self.orders.values().filter(timed_out_key).count() as u64
    }

    pub fn ip_units(&self, promotion_id: &PromotionId, ip: IpAddr) -> u64 {
        self.units(promotion_id, |order| {
            live(order) && order.buyer.as_ref().is_some_and(|buyer| buyer.ip == ip)
        })
    }

    /// The units of an IP address, or of its network if addresses are grouped.
    fn units_from(&self, promotion_id: &PromotionId, ip: IpAddr) -> u64 {
        let prefix = self.sales[promotion_id].terms.limits.ipv6_prefix;
        self.units(promotion_id, |order| {
            let is_one = |buyer: &Buyer| counts_as_one(buyer.ip, ip, prefix);
            live(order) && order.buyer.as_ref().is_some_and(is_one)
        })
    }

    // Orders.

    fn find_orders(&self, filter: &OrderFilter) -> Answer {
        let fits = |order: &&Order| {
            let is_held = order.state == OrderState::Held;
            let buyer = order.buyer.as_ref();
            buyer.is_some_and(|buyer| filter.pin.as_ref().is_none_or(|pin| buyer.pin == *pin))
                && filter
                    .state
                    .is_none_or(|state| order.state.as_str() == state.as_str())
                && filter
                    .pay_before
                    .is_none_or(|time| is_held && order.pay_by < time)
                && filter
                    .promotion_id
                    .as_ref()
                    .is_none_or(|id| units_of(order, id) > 0)
        };
        Answer::FoundOrders {
            orders: self.orders.values().filter(fits).cloned().collect(),
            next: None,
            state: 0,
        }
    }

    fn order_answer(&self, order_id: &OrderId) -> Answer {
        Answer::Order(Box::new(self.orders[order_id].clone()))
    }

    fn known(&self, order_id: &OrderId) -> Result<&Order, Rejection> {
        match self.orders.get(order_id) {
            Some(order) => Ok(order),
            None => refuse(Code::OrderNotFound, None),
        }
    }

    fn set(&mut self, order_id: &OrderId, state: OrderState) {
        let order = self.orders.get_mut(order_id).unwrap();
        let was_live = live(order);
        order.state = state;
        if was_live && !live(order) {
            for item in &order.items {
                let sale = self.sales.get_mut(&item.promotion_id).unwrap();
                sale.returned += u64::from(item.quantity);
            }
        }
    }

    fn cancel(
        &mut self,
        order_id: &OrderId,
        reason: ReturnReason,
        refund: bool,
        promotion_ids: &[PromotionId],
        now: UnixMs,
    ) -> Outcome {
        let returned = OrderState::Returned { at: now, reason };
        let Some(order) = self.orders.get(order_id) else {
            let Some(promotion_id) = promotion_ids.first() else {
                return refuse(Code::OrderNotFound, None);
            };
            self.sale(promotion_id)?;
            let nothing = GrantedItem {
                promotion_id: promotion_id.clone(),
                quantity: 0,
                remaining: 0,
            };
            let tombstone = Order {
                order_id: order_id.clone(),
                buyer: None,
                items: vec![nothing].into(),
                granted_at: now,
                pay_by: now,
                state: returned,
                cart: None,
                as_granted: None,
                prices: Prices::new(),
                extras: None,
            };
            self.orders.insert(order_id.clone(), tombstone);
            return Ok(self.order_answer(order_id));
        };
        let is_named = |item: &GrantedItem| promotion_ids.contains(&item.promotion_id);
        if order.buyer.is_some()
            && !promotion_ids.is_empty()
            && !order
                .items
                .iter()
                .filter(|item| item.quantity > 0)
                .all(is_named)
        {
            return Err(mismatch(order));
        }
        match order.state {
            OrderState::Returned { .. } => {}
            OrderState::Confirmed { .. } if !refund => return refuse(Code::OrderConfirmed, None),
            _ => self.set(order_id, returned),
        }
        Ok(self.order_answer(order_id))
    }

    fn change_order(&mut self, change: &OrderChange, now: UnixMs) -> Outcome {
        let order = self.known(&change.order_id)?.clone();
        if !live(&order) {
            let of_order = |id: &PromotionId| change.items.iter().any(|of| of.promotion_id == *id);
            let mut had = order.items.iter().filter(|item| item.quantity > 0);
            let has_none = |id: &PromotionId| {
                let mut items = order.items.iter().filter(|item| item.promotion_id == *id);
                match &order.buyer {
                    None => change.restock,
                    Some(_) => items.any(|item| change.restock || item.quantity == 0),
                }
            };
            let names_all =
                !change.items.is_empty() && had.all(|item| of_order(&item.promotion_id));
            if change.items.iter().any(|item| item.quantity > 0)
                || !change.items.iter().all(|item| has_none(&item.promotion_id))
                || (change.pay_by.is_some() || change.pin.is_some()) && !names_all
            {
                return refuse(Code::OrderReturned, None);
            }
            return Ok(self.order_answer(&change.order_id));
        }
        let is_paid = matches!(order.state, OrderState::Confirmed { .. });
        let mut changed = order.clone();
        let mut back: Vec<(&PromotionId, u32)> = Vec::new();
        for item in &change.items {
            let id = &item.promotion_id;
            let mut items = changed.items.iter_mut();
            let line = items.find(|line| line.promotion_id == *id);
            let ordered = line.as_ref().map_or(0, |line| line.quantity);
            match line {
                Some(line) if line.quantity >= item.quantity => line.quantity = item.quantity,
                _ => return refuse(Code::MoreThanOrdered { ordered }, Some(id)),
            }
            back.push((id, ordered - item.quantity));
        }
        back.retain(|(_, units)| *units > 0);
        if is_paid && !back.is_empty() && !change.refund {
            return refuse(Code::OrderConfirmed, None);
        }
        let keeps_nothing = !back.is_empty() && changed.items.iter().all(|item| item.quantity == 0);
        let reason = ReturnReason::User;
        let returned = OrderState::Returned { at: now, reason };
        if keeps_nothing && change.restock {
            self.set(&change.order_id, returned);
        } else {
            let (new_pay_by, new_pin) = if keeps_nothing {
                changed.state = returned;
                (None, None)
            } else {
                (change.pay_by, change.pin.as_ref())
            };
            if let Some(pay_by) = new_pay_by.filter(|at| !is_paid && *at != order.pay_by) {
                if pay_by <= now || pay_by.0 > order.granted_at.0 + 30 * 24 * 3_600_000 {
                    return refuse(Code::PayByOutOfBounds, None);
                }
                changed.pay_by = pay_by;
            }
            let buyer = changed.buyer.as_mut().unwrap();
            if let Some(pin) = new_pin.filter(|pin| **pin != buyer.pin) {
                buyer.pin = pin.clone();
                for item in changed.items.iter().filter(|item| item.quantity > 0) {
                    let id = &item.promotion_id;
                    let units = self.pin_units(id, pin) + u64::from(item.quantity);
                    let limits = self.sales[id].terms.limits.clone();
                    if limits.per_pin.is_some_and(|limit| units > u64::from(limit)) {
                        let holders = self.holders(id, |buyer| buyer.pin == *pin);
                        return Err(refused_for(holders, Code::PinLimit, id));
                    }
                    let unpaid = self.unpaid(id, pin);
                    if limits
                        .unpaid_per_pin
                        .is_some_and(|limit| unpaid >= u64::from(limit))
                    {
                        return refuse(Code::UnpaidLimit, Some(id));
                    }
                }
            }
            for (id, units) in &back {
                self.sales.get_mut(*id).unwrap().returned += u64::from(*units);
            }
            let first = AsGranted {
                pin: order.buyer.unwrap().pin,
                items: order.items,
            };
            let first = order.as_granted.unwrap_or_else(|| Box::new(first));
            let is_as_granted =
                first.pin == changed.buyer.as_ref().unwrap().pin && first.items == changed.items;
            changed.as_granted = (!is_as_granted).then_some(first);
            self.orders.insert(change.order_id.clone(), changed);
        }
        if !change.restock {
            for (id, units) in &back {
                let sale = self.sales.get_mut(*id).unwrap();
                sale.added -= i64::from(*units);
                sale.version += 1;
            }
        }
        Ok(self.order_answer(&change.order_id))
    }

    fn erase(&mut self, pin: &Pin, context: &DecisionContext) -> Outcome {
        let owns = |order: &Order| order.buyer.as_ref().is_some_and(|buyer| buyer.pin == *pin);
        let unpaid = self.orders.values();
        let unpaid = unpaid.filter(|order| owns(order) && order.state.closed_at().is_none());
        let unpaid: Vec<OrderId> = unpaid.map(|order| order.order_id.clone()).collect();
        if !unpaid.is_empty() {
            return Err(Rejection {
                basis: Basis::Holders(unpaid),
                ..Rejection::new(Code::OpenOrders, None)
            });
        }
        let mut count = 0;
        for order in self.orders.values_mut() {
            let granted = order.as_granted.as_mut();
            let grabbed = granted.filter(|granted| granted.pin == *pin);
            let was_granted = grabbed.map(|granted| granted.pin = Pin::erased()).is_some();
            if !was_granted && !owns(order) {
                continue;
            }
            count += 1;
            let buyer = order.buyer.as_mut().unwrap();
            buyer.ip = ERASED_IP;
            if buyer.pin == *pin {
                buyer.pin = Pin::erased();
            }
            order
                .as_granted
                .take_if(|granted| granted.pin == buyer.pin && granted.items == order.items);
        }
        Ok(Answer::Erased(match count {
            0 => ErasureStep::Complete {
                through: context.log_index,
            },
            count => ErasureStep::Orders(count),
        }))
    }

    // Time.

    /// An order expires.
    pub fn expire(&mut self, order_id: &OrderId, now: UnixMs) {
        let order = &self.orders[order_id];
        assert!(open(order) && now >= order.pay_by, "too early: {order:?}");
        let reason = ReturnReason::Expired;
        self.set(order_id, OrderState::Returned { at: now, reason });
    }

    /// Open orders that are more than `slack_ms` past their deadline.
    pub fn late(&self, now: UnixMs, slack_ms: u64) -> Vec<&Order> {
        let late = |order: &&Order| open(order) && order.pay_by.0 + slack_ms <= now.0;
        self.orders.values().filter(late).collect()
    }

    /// Purges the orders past their retention, and returns them sorted.
    pub fn purge(&mut self, now: UnixMs, retention_ms: u64) -> Vec<Order> {
        let closed = |promotion_id: &PromotionId| {
            let closed = self.sales[promotion_id].closed;
            closed.is_some_and(|(_, at)| now.0 >= at.0 + retention_ms)
        };
        let over = |order: &&Order| {
            let closed_at = order.state.closed_at();
            closed_at.is_some_and(|at| now.0 >= at.0 + retention_ms)
                && (!live(order) || order.items.iter().all(|item| closed(&item.promotion_id)))
        };
        let orders: Vec<Order> = self.orders.values().filter(over).cloned().collect();
        for order in &orders {
            self.orders.remove(&order.order_id);
            if live(order) {
                for item in &order.items {
                    let sale = self.sales.get_mut(&item.promotion_id).unwrap();
                    sale.purged += u64::from(item.quantity);
                }
            }
        }
        orders
    }

    /// Purges the promotions that are past their retention and have no orders.
    pub fn purge_promotions(&mut self, now: UnixMs, retention_ms: u64) -> Vec<PromotionId> {
        let mut purged = Vec::new();
        self.sales.retain(|id, sale| {
            let mut items = self.orders.values().flat_map(|order| &order.items);
            let stays = sale
                .closed
                .is_none_or(|(_, at)| now.0 < at.0 + retention_ms)
                || items.any(|item| item.promotion_id == *id);
            if !stays {
                purged.push(id.clone());
            }
            stays
        });
        purged
    }
}

/// A limit rejection that lists these orders.
fn refused_for(holders: Vec<OrderId>, code: Code, promotion_id: &PromotionId) -> Rejection {
    let mut rejection = Rejection::new(code, Some(promotion_id.clone()));
    if !holders.is_empty() {
        rejection.basis = Basis::Holders(holders);
    }
    rejection
}

/// The rejection of a command that does not match the existing order.
fn mismatch(order: &Order) -> Rejection {
    Rejection {
        basis: Basis::Order(Box::new(order.clone())),
        ..Rejection::new(Code::OrderMismatch, None)
    }
}

/// The outcome of a grab with a known order id.
fn known(order: &Order, grab: &Grab) -> Outcome {
    let Some(buyer) = &order.buyer else {
        return refuse(Code::OrderReturned, None);
    };
    let (pin, items) = match &order.as_granted {
        Some(granted) => (&granted.pin, &granted.items),
        None => (&buyer.pin, &order.items),
    };
    let of_grab = grab.items.iter();
    let of_grab = wanted(of_grab.map(|item| (&item.promotion_id, item.quantity)));
    let of_order = wanted(items.iter().map(|item| (&item.promotion_id, item.quantity)));
    if *pin != grab.pin || of_grab != of_order {
        return Err(mismatch(order));
    }
    match order.state {
        OrderState::Returned { .. } => refuse(Code::OrderReturned, None),
        _ => Ok(granted(order, true)),
    }
}

/// Whether two addresses share the prefix, and so count as one.
fn counts_as_one(one: IpAddr, other: IpAddr, prefix: Option<u8>) -> bool {
    match (one, other, prefix) {
        (ERASED_IP, _, _) | (_, ERASED_IP, _) => one == other,
        (IpAddr::V6(one), IpAddr::V6(other), Some(prefix)) => {
            (one.to_bits() ^ other.to_bits()).leading_zeros() >= u32::from(prefix)
        }
        _ => one == other,
    }
}
