//! The reference model: the simplest executable form of the specification. It keeps maps of whole
//! orders, and recomputes the totals of a pin, IP address or promotion for every command.
//!
//! It shares only the command and response types with the engine. It has no shards, and its orders
//! list only the requested items: the units of a pool follow from the terms of its members.

mod checkout;
mod erasure;
mod grabs;
mod limits;
mod money;
mod order_changes;
mod pools;
mod promotions;
mod rates;
mod settle;
mod time;
mod waiting_lists;

use std::collections::{BTreeMap, BTreeSet};

use qiang_engine::command::{Basis, CancelScope, Code, OrderFilter};
use qiang_engine::keys::RequestKey;
use qiang_engine::money::Total;
use qiang_engine::order::{
    Addition, GrantedItem, Order, OrderExtras, OrderState, Prices, ReturnReason, SubOrder,
    UnitPrice,
};
use qiang_engine::promotion::{CloseReason, Terms};
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Answer, Command, OrderId, PromotionId, Rejection, UnixMs};

use self::money::PaidUnit;
use self::pools::{Units, requested};
use self::rates::Windows;

/// A promotion, with the few values that cannot be derived from its orders.
#[derive(Debug, Clone)]
struct Sale {
    terms: Terms,
    created: Terms,
    original: u64,
    added: i64,
    stopped: bool,
    closed: Option<(CloseReason, UnixMs)>,
    called_off_at: Option<UnixMs>,
    version: u64,
    created_at: UnixMs,
    granted: u64,
    returned: u64,
    /// Units of paid orders that were purged.
    purged: u64,
    /// Each payment and each refund of one unit.
    payments: Vec<Total>,
    windows: Windows,
}

/// What the model knows about an order, besides the [`SubOrder`].
#[derive(Debug, Clone, Default)]
struct Notes {
    /// Numbers the orders by arrival.
    arrival: usize,
    /// Numbers the moves of waiting orders to the front, from 1.
    moved: usize,
    /// The keys under which the order counts, for each promotion.
    keys: Vec<(PromotionId, RequestKey)>,
    /// By promotion and name, the keys that were set while the order was transferred, with its
    /// owner at that time.
    key_owners: BTreeMap<(PromotionId, String), qiang_engine::Pin>,
    /// The items that a cancel took off sale.
    missing: Vec<PromotionId>,
    /// The unit prices of its items and pools, from when it got their first units.
    prices: BTreeMap<PromotionId, Option<UnitPrice>>,
    /// The units that exchanges added to its items and pools, oldest first.
    additions: Vec<Addition>,
    /// The promotions for which the order counts as unpaid under `unpaid_counts_cancels`.
    abandoned: BTreeSet<PromotionId>,
    /// A promotion for each earlier hold that counts as unpaid for it.
    earlier_unpaid: Vec<PromotionId>,
    paid: Vec<PaidUnit>,
}

/// A change of an order, as the change feed must report it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderUpdate {
    pub order_id: OrderId,
    pub type_name: &'static str,
    /// The requested units.
    pub items: Units,
    /// The units taken from each promotion and pool. Released units are negative.
    pub taken: BTreeMap<PromotionId, i64>,
}

#[derive(Debug, Clone, Default)]
pub struct Model {
    sales: BTreeMap<PromotionId, Sale>,
    pub orders: BTreeMap<OrderId, SubOrder>,
    notes: BTreeMap<OrderId, Notes>,
    arrivals: usize,
    /// The promotion of every discard so far.
    discards: Vec<PromotionId>,
    /// The changes of orders since the caller last cleared this list.
    pub updates: Vec<OrderUpdate>,
    /// How often an order got a revision or became final. That need not be among the updates.
    pub revisions: usize,
    /// Further reasons for refusing the last command, if it changed an order. The specification
    /// does not say which of them an exchange reports.
    pub other_refusals: Vec<Rejection>,
    /// Further responses to the last command, if it was a settle whose lines had several causes.
    pub other_answers: Vec<Answer>,
}

pub type Outcome = Result<Answer, Rejection>;

fn refuse<T>(code: Code, promotion_id: Option<&PromotionId>) -> Result<T, Rejection> {
    Err(Rejection::new(code, promotion_id.cloned()))
}

fn open(order: &SubOrder) -> bool {
    matches!(order.state, OrderState::Tentative | OrderState::Held)
}

fn waits(order: &SubOrder) -> bool {
    matches!(order.state, OrderState::Waiting { .. })
}

fn holds_units(order: &SubOrder) -> bool {
    open(order) || matches!(order.state, OrderState::Confirmed { .. })
}

fn is_offer(order: &SubOrder) -> bool {
    let listing = order.extras().listing;
    listing.is_some_and(|listing| listing.is_offer)
}

/// The account that the order was granted to.
fn first_pin(order: &SubOrder) -> &qiang_engine::Pin {
    let granted = order.as_granted.as_ref().map(|granted| &granted.pin);
    granted.unwrap_or(&order.buyer.as_ref().unwrap().pin)
}

fn live(order: &SubOrder) -> bool {
    holds_units(order) || waits(order)
}

impl Model {
    pub fn execute(&mut self, command: &Command, context: &DecisionContext) -> Outcome {
        let now = context.now;
        self.other_refusals.clear();
        self.other_answers.clear();

        match command {
            Command::Grab(grab) => self.grab(grab, context),
            Command::Confirm { order_id, payment: Some(payment), .. } => {
                self.state_items(order_id, |model| model.pay(order_id, payment, &[], now))
            }
            Command::Settle(settle) => self.settle(settle, now),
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
                scope: Some(CancelScope::Missing(missing)),
                ..
            } => self.cancel_missing(order_id, *reason, *refund, missing, now),
            Command::Cancel { order_id, reason, refund, promotion_ids, .. } => {
                self.cancel(order_id, *reason, *refund, promotion_ids, now)
            }
            Command::ChangeOrder(change) => self.change_order(change, now),
            Command::Audited(_) => unreachable!("no scenario audits its commands"),
            Command::FindOrders(search) => Ok(self.find_orders(&search.filter)),
            Command::ErasePin { pin, .. } => self.erase(pin, context),
            Command::GetOrder { order_id, .. } => {
                self.known(order_id)?;
                Ok(self.order_answer(order_id))
            }
            Command::CreatePromotion { promotion_id, quantity, terms } => {
                self.create(promotion_id, *quantity, terms, context)
            }
            Command::ChangePromotion { promotion_id, change } => {
                self.change(promotion_id, change, context)
            }
            Command::StopPromotion { promotion_id, stopped } => {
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
            Command::DiscardPromotion { promotion_id } => self.discard(promotion_id, context),
            Command::EndPromotion { promotion_id } | Command::CallOff { promotion_id, .. } => {
                let sale = self.sale(promotion_id)?;
                let is_first_call_off = match sale.closed {
                    _ if matches!(command, Command::EndPromotion { .. }) => false,
                    None => true,
                    Some((CloseReason::Ended, at)) => {
                        sale.granted > 0 && sale.called_off_at < Some(at)
                    }
                    Some((CloseReason::Deleted, _)) => false,
                };
                if is_first_call_off {
                    sale.called_off_at = Some(now);
                }
                if sale.closed.is_none() {
                    sale.closed = Some((CloseReason::Ended, now));
                    sale.version += 1;
                }
                Ok(self.view_answer(promotion_id, false, context))
            }
            Command::FindHolders { promotion_id, paid, .. } => {
                let is_over = self.sale(promotion_id)?.closed.is_some();
                let holds = |order: &&SubOrder| {
                    is_over
                        && self.units_of(order, promotion_id) > 0
                        && (open(order) || *paid && holds_units(order))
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
            Command::Recover(_) => unreachable!("bookings have a property test of their own"),
            Command::Plan(_) => unreachable!("plans have a model of their own"),
            Command::ListPromotions { state, after, limit, .. } => {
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

    fn find_orders(&self, filter: &OrderFilter) -> Answer {
        let fits = |order: &&SubOrder| {
            let is_held = order.state == OrderState::Held;
            let buyer = order.buyer.as_ref();
            let refunds = order.refund.iter().flat_map(|refund| &refund.amounts);
            let refunded: Vec<_> = refunds.map(|amount| amount.promotion_id.clone()).collect();
            let has_promotion =
                |id| self.units_of(order, id) > 0 || self.then_pools(&refunded).contains(id);

            buyer.is_some_and(|buyer| filter.pin.as_ref().is_none_or(|pin| buyer.pin == *pin))
                && filter.state.is_none_or(|state| order.state.as_str() == state.as_str())
                && filter.pay_before.is_none_or(|time| is_held && order.pay_by < time)
                && filter.promotion_id.as_ref().is_none_or(has_promotion)
        };
        let found = self.orders.values().filter(fits);
        Answer::FoundOrders {
            orders: found.map(|order| self.shown(order)).collect(),
            next: None,
            state: 0,
        }
    }

    fn order_answer(&self, order_id: &OrderId) -> Answer {
        Answer::Order(Box::new(self.shown(&self.orders[order_id])))
    }

    /// The order as responses show it.
    fn shown(&self, order: &SubOrder) -> Order {
        let additions = self.notes[&order.order_id].additions.iter();
        let is_requested = |added: &&Addition| {
            added.price.is_some() || !self.is_linked(order, &added.promotion_id)
        };
        let extras = OrderExtras {
            position: self.position(order),
            additions: additions.filter(is_requested).cloned().collect(),
            missing: self.notes[&order.order_id].missing.clone(),
            ..order.extras().clone()
        };
        let shown = SubOrder { extras: extras.boxed(), ..order.clone() };
        Order::join(shown, [])
    }

    /// The rejection of a command that does not match the existing order.
    fn mismatch(&self, order: &SubOrder) -> Rejection {
        Rejection {
            basis: Basis::Order(Box::new(self.shown(order))),
            ..Rejection::new(Code::OrderMismatch, None)
        }
    }

    /// The ids of all orders that satisfy `is`, by arrival.
    pub fn order_ids(&self, is: impl Fn(&SubOrder) -> bool) -> Vec<OrderId> {
        let orders = self.orders.values().filter(|order| is(order));
        let mut ids: Vec<OrderId> = orders.map(|order| order.order_id.clone()).collect();
        ids.sort_by_key(|id| self.notes[id].arrival);
        ids
    }

    fn known(&self, order_id: &OrderId) -> Result<&SubOrder, Rejection> {
        match self.orders.get(order_id) {
            Some(order) => Ok(order),
            None => refuse(Code::OrderNotFound, None),
        }
    }

    fn set(&mut self, order_id: &OrderId, state: OrderState) {
        if matches!(state, OrderState::Confirmed { .. }) {
            self.notes.get_mut(order_id).unwrap().earlier_unpaid.clear();
        }
        self.store(SubOrder { state, ..self.orders[order_id].clone() });
    }

    /// Adds or replaces an order, and counts the units that this takes and releases.
    fn store(&mut self, mut order: SubOrder) {
        let before = self.orders.remove(&order.order_id);
        if let Some(before) = &before {
            self.post(&mut order, before.state);
        }

        let held = |order: Option<&SubOrder>| match order {
            Some(order) if holds_units(order) => self.with_pools(&requested(order)),
            _ => Units::new(),
        };
        let taken = pools::difference(&held(before.as_ref()), &held(Some(&order)));
        for (id, units) in &taken {
            let sale = self.sales.get_mut(id).unwrap();
            match units {
                1.. => sale.granted += units.unsigned_abs(),
                _ => sale.returned += units.unsigned_abs(),
            }
        }

        let type_name = match (before.as_ref().map(|before| before.state), order.state) {
            (None, OrderState::Waiting { .. }) => "order.waiting",
            (_, OrderState::Waiting { .. }) => "order.changed",
            (_, OrderState::Returned { .. }) => "order.returned",
            (None | Some(OrderState::Waiting { .. } | OrderState::Returned { .. }), _) => {
                "order.granted"
            }
            (Some(OrderState::Held), OrderState::Confirmed { .. }) => "order.confirmed",
            _ => "order.changed",
        };
        let last = before.as_ref().filter(|_| !live(&order));
        self.updates.push(OrderUpdate {
            order_id: order.order_id.clone(),
            type_name,
            items: requested(last.unwrap_or(&order)),
            taken,
        });

        match before {
            Some(before) if open(&before) => self.note_abandoned(&order),
            Some(_) => {}
            None => {
                self.arrivals += 1;
                self.notes.entry(order.order_id.clone()).or_default().arrival = self.arrivals;
            }
        }
        self.orders.insert(order.order_id.clone(), order);
    }

    /// Cancels an order, and takes the units of the `missing` items off sale.
    fn cancel_missing(
        &mut self,
        order_id: &OrderId,
        reason: ReturnReason,
        refund: bool,
        missing: &[PromotionId],
        now: UnixMs,
    ) -> Outcome {
        let order = self.known(order_id)?.clone();
        let mut items = requested(&order);
        items.retain(|id, _| missing.is_empty() || missing.contains(id));

        let is_on_sale = |id| !self.notes[order_id].missing.contains(id);
        if let OrderState::Returned { reason: first, .. } = order.state
            && if order.was_granted() { items.keys().any(is_on_sale) } else { first != reason }
        {
            return refuse(Code::OrderReturned, None);
        }

        self.cancel(order_id, reason, refund, &[], now)?;

        items.retain(|_, _| holds_units(&order));
        let notes = self.notes.get_mut(order_id).unwrap();
        notes.missing.extend(items.keys().cloned());
        for (id, units) in self.with_pools(&items) {
            let sale = self.sales.get_mut(&id).unwrap();
            sale.added -= units.cast_signed();
            sale.version += 1;
        }

        Ok(self.order_answer(order_id))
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

            let nothing =
                GrantedItem { promotion_id: promotion_id.clone(), quantity: 0, remaining: 0 };
            let tombstone = SubOrder {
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
                refund: None,
            };
            self.store(tombstone);
            return Ok(self.order_answer(order_id));
        };

        let is_named = |item: &GrantedItem| promotion_ids.contains(&item.promotion_id);
        if order.buyer.is_some()
            && !promotion_ids.is_empty()
            && !order.items.iter().filter(|item| item.quantity > 0).all(is_named)
        {
            return Err(self.mismatch(order));
        }

        match order.state {
            OrderState::Returned { .. } => self.make_final(order_id),
            OrderState::Confirmed { .. } if !refund => return refuse(Code::OrderConfirmed, None),
            _ => self.set(order_id, returned),
        }
        Ok(self.order_answer(order_id))
    }
}
