//! Turns the steps of a scenario into commands, using the model's state to select orders.

use std::collections::BTreeMap;

use qiang_engine::command::{
    CancelScope, Exchange, Grab, OrderChange, OrderFilter, OrderSearch, Payment, Replace, Settle,
    StatedTotals,
};
use qiang_engine::keys::RequestKey;
use qiang_engine::order::{GrantedItem, Item, Items, ReturnReason};
use qiang_engine::{Command, OrderId, PromotionId, UnixMs};

use super::steps::{Amendment, Cart, Pick, Step};
use crate::limits::sale;
use crate::model::Model;
use crate::scenario::{change_from_now, from_now};
use crate::support::{order_id, pin};

/// The clients of a scenario. They remember their grabs, for retries.
#[derive(Default)]
pub struct Clients {
    grabs: BTreeMap<OrderId, Grab>,
    previous: Option<OrderId>,
}

impl Clients {
    pub fn command(&mut self, step: &Step, model: &Model, now: UnixMs) -> Command {
        let command = match step {
            Step::Grab(grab) => {
                let mut grab = grab.clone();
                grab.order_id = order_id(&format!("o-{}", self.grabs.len()));
                self.grabs.insert(grab.order_id.clone(), grab.clone());
                Command::Grab(grab)
            }
            Step::Replace(pick, cart) => {
                let new = order_id(&format!("o-{}", self.grabs.len()));
                let picked = pick
                    .map(|pick| self.pick(pick, model))
                    .filter(|id| model.orders.contains_key(id));
                let grab = replace(picked.unwrap_or(new), cart, model);
                self.grabs.entry(grab.order_id.clone()).or_insert_with(|| grab.clone());
                Command::Grab(grab)
            }
            Step::Pay(pick, more, excess_cents) => {
                let order_id = self.pick(*pick, model);
                confirm(order_id.clone(), payment(&order_id, *more, *excess_cents, model))
            }
            Step::Settle(pick, more, excess_cents, keys) => {
                let order_id = self.pick(*pick, model);
                let settle = Settle {
                    payment: payment(&order_id, *more, *excess_cents, model),
                    keys: keys.clone(),
                    order_id,
                };
                // The model cannot say which of several results is right. `settle.rs` covers those.
                if model.last_confirms(&settle, now).len() > 1 {
                    confirm(settle.order_id, settle.payment)
                } else {
                    Command::Settle(settle.into())
                }
            }
            Step::Retry(pick) => {
                let order_id = self.pick(*pick, model);
                let read = read(&order_id);
                self.grabs.get(&order_id).cloned().map_or(read, Command::Grab)
            }
            Step::Confirm(pick) => Command::Confirm {
                order_id: self.pick(*pick, model),
                promotion_hint: None,
                payment: None,
            },
            Step::Cancel(pick, reason, refund) => {
                cancel(self.pick(*pick, model), *reason, *refund, model)
            }
            Step::Change(pick, change) => change_of(self.pick(*pick, model), change, model, now),
            Step::ChangeWaiting(pick, keep, to_front) => {
                waiting_change(&self.pick(*pick, model), *keep, *to_front, model)
            }
            Step::Swap(pick, units, id, keys) => {
                swap(&self.pick(*pick, model), *units, id, keys, model)
            }
            Step::Find(promotion_id, state) => Command::FindOrders(Box::new(OrderSearch {
                filter: OrderFilter {
                    promotion_id: promotion_id.clone(),
                    state: *state,
                    ..OrderFilter::default()
                },
                after: None,
                from: None,
                wanted: usize::MAX,
            })),
            Step::Erase(name) => {
                Command::ErasePin { pin: pin(name), is_resumed: false, may_complete: true }
            }
            Step::Promotion(command) => at_time(command.clone(), now),
        };
        self.previous = command.order_id().cloned().or(self.previous.take());
        with_hint(command, model)
    }

    fn pick(&self, pick: Pick, model: &Model) -> OrderId {
        let nth = |ids: Vec<OrderId>, n: usize| ids.get(n % ids.len().max(1)).cloned();
        let picked = match pick {
            Pick::Same => self.previous.clone(),
            Pick::Holding(n) => nth(model.order_ids(|order| order.state.holds_units()), n),
            Pick::Waiting(n) => nth(model.order_ids(|order| order.state.is_waiting()), n),
            Pick::Returned(n) => {
                nth(model.order_ids(|it| !it.state.live() && it.extras().checkout.is_some()), n)
            }
            Pick::Any(n) => nth(model.order_ids(|_| true), n),
        };
        picked.unwrap_or_else(|| order_id("unknown"))
    }
}

pub fn read(order_id: &OrderId) -> Command {
    Command::GetOrder { order_id: order_id.clone(), promotion_hint: None }
}

fn listed_items(order_id: &OrderId, model: &Model) -> Items {
    let item = |item: &GrantedItem| Item {
        promotion_id: item.promotion_id.clone(),
        quantity: item.quantity,
    };
    items_of(order_id, model).map(item).collect()
}

fn totals(items: &Items, excess_cents: Option<u64>, model: &Model) -> StatedTotals {
    let total = |item| {
        let mut total = model.shown_total(item)?;
        total.cents = total.cents.saturating_add(excess_cents?);
        Some(total)
    };
    items.iter().map(total).collect()
}

fn replace(order_id: OrderId, cart: &Cart, model: &Model) -> Grab {
    let (order, mut kept) = (model.orders.get(&order_id), listed_items(&order_id, model));
    let mut grab = Grab { order_id, ..cart.grab.clone() };
    if let Some(buyer) = order.and_then(|order| order.buyer.as_ref())
        && cart.is_of_owner
        && !buyer.pin.is_erased()
    {
        grab.pin = buyer.pin.clone();
    }
    kept.retain(|old| {
        cart.keeps_items && grab.items.iter().all(|new| new.promotion_id != old.promotion_id)
    });
    grab.items.extend(kept);
    let known = order
        .and_then(|order| order.extras().checkout)
        .map_or(5, |checkout| checkout.revision.get());
    let totals = totals(&grab.items, cart.excess_cents, model);
    grab.wait = false;
    grab.replace = Some(Box::new(Replace {
        revision: known.saturating_add_signed(cart.ahead).try_into().unwrap(),
        totals,
    }));
    grab
}

fn payment(order_id: &OrderId, more: i32, excess_cents: Option<u64>, model: &Model) -> Payment {
    let mut items = listed_items(order_id, model);
    if let Some(first) = items.first_mut() {
        first.quantity = first.quantity.saturating_add_signed(more);
    }
    items.retain(|item| item.quantity > 0);
    if items.is_empty() {
        items = sale::items("B", 1);
    }
    let totals = totals(&items, excess_cents, model);
    Payment { items, totals }
}

fn confirm(order_id: OrderId, payment: Payment) -> Command {
    Command::Confirm { order_id, promotion_hint: None, payment: Some(Box::new(payment)) }
}

/// With the reason `stock`, the units are missing: all of them, or those of the order's first item.
fn cancel(order_id: OrderId, reason: ReturnReason, refund: bool, model: &Model) -> Command {
    let named =
        items_of(&order_id, model).take(usize::from(order_id.as_bytes().last().unwrap() % 2));
    let missing = CancelScope::Missing(named.map(|item| item.promotion_id.clone()).collect());
    Command::Cancel {
        order_id,
        reason,
        refund,
        promotion_ids: Vec::new(),
        promotion_hint: None,
        scope: (reason == ReturnReason::Stock).then_some(missing),
    }
}

/// For a part of the orders, names the last item. A command with a hint finds its shards in another
/// way, and an exchange may have added that item in the same batch.
fn with_hint(mut command: Command, model: &Model) -> Command {
    let order = command.order_id().and_then(|id| model.orders.get(id));
    let order = order.filter(|order| order.order_id.as_bytes().last().unwrap() % 2 == 0);
    let last = order.and_then(|order| order.items.iter().rfind(|item| item.quantity > 0));
    let hint = last.map(|item| item.promotion_id.clone());
    match &mut command {
        Command::Confirm { promotion_hint, .. } | Command::Cancel { promotion_hint, .. } => {
            *promotion_hint = hint;
        }
        Command::ChangeOrder(change) => change.promotion_hint = hint,
        _ => {}
    }
    command
}

fn change_of(order_id: OrderId, change: &Amendment, model: &Model, now: UnixMs) -> Command {
    let item = |(promotion_id, quantity): (&_, &u32)| Item {
        promotion_id: Clone::clone(promotion_id),
        quantity: *quantity,
    };
    let ordered = items_of(&order_id, model);
    let kept = ordered.zip(&change.keep).filter_map(|(ordered, keep)| {
        let id = &ordered.promotion_id;
        Some((id, keep.as_ref().filter(|_| !change.take.contains_key(id))?))
    });
    let exchange =
        Exchange { take: change.take.iter().map(item).collect(), keys: change.keys.clone() };
    Command::ChangeOrder(Box::new(OrderChange {
        order_id,
        promotion_hint: None,
        items: kept.map(item).collect(),
        reason: ReturnReason::User,
        refund: change.refund,
        restock: change.restock,
        pay_by: change.pay_within_ms.map(|ms| now.plus_ms(ms)),
        pin: change.pin.map(pin),
        exchange: (!change.take.is_empty()).then_some(exchange),
        keep_price: false,
        to_front: false,
    }))
}

/// The items of an order that have units.
fn items_of<'m>(
    order_id: &OrderId,
    model: &'m Model,
) -> impl Iterator<Item = &'m GrantedItem> + use<'m> {
    let order = model.orders.get(order_id).into_iter();
    order.flat_map(|order| &order.items).filter(|item| item.quantity > 0)
}

fn waiting_change(order_id: &OrderId, keep: Option<u32>, to_front: bool, model: &Model) -> Command {
    let mut change = sale::change_of(order_id.as_str());
    if let Some((item, keep)) = items_of(order_id, model).next().zip(keep) {
        change.items = sale::items(item.promotion_id.as_str(), keep);
    }
    change.to_front = to_front;
    Command::ChangeOrder(Box::new(change))
}

fn swap(
    order_id: &OrderId,
    units: u32,
    id: &PromotionId,
    keys: &[RequestKey],
    model: &Model,
) -> Command {
    let mut change = sale::change_of(order_id.as_str());
    let had = items_of(order_id, model).find(|item| item.promotion_id == *id);
    let mut wanted = had.map_or(0, |item| item.quantity);
    if let Some(item) = items_of(order_id, model).find(|item| item.promotion_id != *id) {
        change.items = sale::items(item.promotion_id.as_str(), item.quantity.saturating_sub(units));
        // A swap of three units is uneven if the item has fewer.
        wanted += if units == 3 { 3 } else { units.min(item.quantity) };
    }
    let (take, keys) = (sale::items(id.as_str(), wanted), keys.to_vec());
    change.exchange = Some(Exchange { take, keys });
    change.keep_price = true;
    Command::ChangeOrder(Box::new(change))
}

/// Makes the times in a command absolute.
fn at_time(mut command: Command, now: UnixMs) -> Command {
    match &mut command {
        Command::CreatePromotion { terms, .. } => **terms = from_now(terms, now),
        Command::ChangePromotion { change, .. } => **change = change_from_now(change, now),
        _ => {}
    }
    command
}
