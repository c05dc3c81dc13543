//! The main workload. Buyers grab single orders and carts, and confirm, cancel and read their
//! orders. They retry requests that got no response, and record every response. Later responses and
//! the final state must be consistent with those records.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use qiang_api::request::sale_request::CancelOrder;
use qiang_engine::command::{Code, Grab, Granted, OrderChange};
use qiang_engine::order::{Item, Items, Order, OrderState, ReturnReason};
use qiang_engine::promotion::{Channel, PromotionView};
use qiang_engine::{Answer, Command, OrderId, Pin, PromotionId, Refusal, Rejection};
use qiang_node::service::Service;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::{sleep, timeout};

use crate::checks::sold_out::GrabResult;
use crate::environment::machine::Process;
use crate::sim::{Offer, Sim};
use crate::workloads::arrivals::burst;

/// The client timeout. It is longer than the node's request timeout.
const TIMEOUT: Duration = Duration::from_secs(6);

/// The maximum number of new orders in one batch.
const BATCH_NEW_MAX: u32 = 4;

/// The maximum number of retries of an unresolved grab while faults are injected.
const RETRIES_MAX: u32 = 3;

/// One in this many cancels is a refund, which also releases a paid order.
const REFUND_ONE_IN: u32 = 3;

/// When another workload grabs its own promotion, one in this many orders gets a second item.
const CART_ONE_IN: u32 = 3;

/// One in this many paid orders is refunded, after a delay of at most `REFUND_WITHIN_MS`.
const LATE_REFUND_ONE_IN: u32 = 3;
const REFUND_WITHIN_MS: u64 = 3_000;

/// Chooses the routing hint of a request about an order. One in this many requests has no hint.
/// Another one in this many names a random promotion of the order. The rest name the order's first
/// promotion.
const HINTS_OTHERWISE_ONE_IN: u32 = 6;

/// The maximum pause between two reads in [`watch`].
const READ_EVERY_MS: u64 = 50;

/// What clients have observed about one order.
#[derive(Debug, Clone, Default)]
pub struct ObservedOrder {
    pub items: Vec<(PromotionId, u32)>,
    /// The buyer from the `purchase_limits` workload, if any. All other orders share one pin and
    /// one IP address.
    pub limited_buyer: Option<u8>,
    /// Whether the order expires soon unless it is paid.
    pub expires: bool,
    pub granted: Option<Granted>,
    /// Whether any grab of this order had an unknown outcome.
    pub in_doubt: bool,
    pub cancel: RequestStatus,
    /// The status of the order's refunds. A refund is a cancel that also applies to a paid order.
    pub refund: RequestStatus,
    pub confirm: RequestStatus,
    /// The status of the requests that reduce the order's only item to one unit.
    pub keep_one: RequestStatus,
}

impl ObservedOrder {
    /// Whether a cancel or refund was acknowledged.
    pub fn is_cancelled(&self) -> bool {
        self.cancel.is_done() || self.refund.is_done()
    }

    /// Whether a cancel or refund took effect, or still may.
    pub fn may_be_cancelled(&self) -> bool {
        self.cancel.may_be_done() || self.refund.may_be_done()
    }

    /// Whether the order may have expired or been cancelled.
    pub fn may_be_returned(&self) -> bool {
        self.expires && !self.confirm.is_done() || self.may_be_cancelled()
    }
}

/// What is known about an operation that may have been sent several times.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestStatus {
    done: bool,
    /// Requests that are in flight or had an unknown outcome. Each may take effect at any time.
    open: u32,
}

impl RequestStatus {
    /// Whether the operation was acknowledged.
    pub fn is_done(self) -> bool {
        self.done
    }

    /// Whether the operation took effect, or still may.
    pub fn may_be_done(self) -> bool {
        self.done || self.open > 0
    }

    /// Records that a request was sent.
    pub fn begin(&mut self) {
        self.open += 1;
    }

    /// Records the response to a request. `None` means that there was none.
    pub fn end<T>(&mut self, response: Option<&Result<T, Refusal>>) {
        match response {
            Some(Ok(_)) => self.done = true,
            Some(Err(Refusal::Rejected(_) | Refusal::Unavailable | Refusal::Overloaded)) => {
                self.open -= 1;
            }
            Some(Err(Refusal::OutcomeUnknown)) | None => {}
        }
    }
}

/// The observations of all orders, by order id.
pub type Observations = BTreeMap<String, ObservedOrder>;

/// Runs one buyer until the workloads stop.
pub async fn run(sim: Arc<Sim>, number: usize) {
    let mut mine: Vec<String> = Vec::new();
    for step in 0.. {
        if sim.is_stopping() {
            return;
        }
        sleep(Duration::from_millis(Random.random_range(1..60))).await;

        let old = (!mine.is_empty()).then(|| mine[Random.random_range(0..mine.len())].clone());
        match (Random.random_range(0..10), old) {
            (0, Some(order)) => {
                if Random.random_range(0..REFUND_ONE_IN) == 0 {
                    refund(&sim, &order).await;
                } else {
                    cancel(&sim, &order).await;
                }
                read_order(&sim, &order).await;
            }
            (1, Some(order)) => {
                if sim.observed(&order).granted.is_some() {
                    confirm(&sim, &order).await;
                }
                read_order(&sim, &order).await;
            }
            (2, Some(order)) => {
                grab(&sim, &order).await;
            }
            (3, Some(order)) => read_order(&sim, &order).await,
            (4, _) => {
                let offer = Random.random_range(0..sim.offers.len());
                let name = format!("o-{number}-{step}");
                mine.extend(burst(sim.clone(), offer, name).await);
            }
            // A batch across shards, with carts and with one order that may already exist.
            (5, Some(old)) => {
                let new = 0..Random.random_range(1..=BATCH_NEW_MAX);
                let new: Vec<String> =
                    new.map(|index| format!("o-{number}-{step}-{index}")).collect();
                for order in &new {
                    sim.update_observed(order, |observed| choose_items(&sim.offers, observed));
                }

                let mut batch = new.clone();
                batch.insert(Random.random_range(0..=batch.len()), old);
                grab_all(&sim, &batch).await;
                mine.extend(new);
            }
            _ => {
                let order = format!("o-{number}-{step}");
                sim.update_observed(&order, |observed| choose_items(&sim.offers, observed));

                // Sometimes send the same grab twice concurrently.
                let twice = Random.random_range(0..5) == 0;
                let second = twice.then(|| {
                    let (sim, order) = (sim.clone(), order.clone());
                    tokio::spawn(async move {
                        sleep(Duration::from_millis(Random.random_range(0..30))).await;
                        grab(&sim, &order).await
                    })
                });
                for _ in 0..=Random.random_range(0..=RETRIES_MAX) {
                    if grab(&sim, &order).await {
                        break;
                    }
                }
                if let Some(second) = second {
                    // Propagate a panic of that task.
                    let _ = second.await.expect("a grab does not panic");
                }

                // Cancel orders whose outcome is unknown. The `sold_out` check is stricter when
                // fewer orders may hold units.
                let observed = sim.observed(&order);
                if observed.in_doubt && alone(&sim, &observed).is_some() {
                    cancel(&sim, &order).await;
                }
                mine.push(order);
            }
        }
    }
}

/// Reads recently changed orders on random nodes, without waiting for the responses, until the
/// workloads stop.
pub async fn watch(sim: Arc<Sim>) {
    while !sim.is_stopping() {
        sleep(Duration::from_millis(Random.random_range(1..READ_EVERY_MS))).await;
        let latest = sim.latest();
        if !latest.is_empty() {
            let order = latest[Random.random_range(0..latest.len())].clone();
            let sim = sim.clone();
            tokio::spawn(async move { read_order(&sim, &order).await });
        }
    }
}

fn choose_items(offers: &[Offer], observed: &mut ObservedOrder) {
    let count = if Random.random_range(0..3) == 0 { Random.random_range(2..=3) } else { 1 };
    let offers: Vec<&Offer> = offers.iter().filter(|offer| count == 1 || !offer.alone).collect();
    for _ in 0..count {
        let offer = offers[Random.random_range(0..offers.len())];
        if observed.items.iter().all(|(id, _)| *id != offer.id) {
            observed.items.push((offer.id.clone(), Random.random_range(1..=2)));
            observed.expires |= offer.expires;
        }
    }
}

/// Prepares an order for one unit of `promotion`. Some orders get an item of another promotion too,
/// in first or second position.
pub fn choose_with(sim: &Sim, order: &str, promotion: &PromotionId, expires: bool) {
    let with_another = Random.random_range(0..CART_ONE_IN) == 0;
    let another = with_another.then(|| sim.random_cart_extra(promotion));
    sim.update_observed(order, |observed| {
        observed.items.push((promotion.clone(), 1));
        observed.expires = expires;
        if let Some((another, expires)) = another.flatten() {
            let index = Random.random_range(0..=1);
            observed.items.insert(index, (another, 1));
            observed.expires |= expires;
        }
    });
}

/// Whether a cart was rejected because of a promotion other than `promotion`.
pub fn is_of_another(rejection: &Rejection, promotion: &PromotionId) -> bool {
    let of = rejection.promotion_id.as_ref();
    of.is_some_and(|of| of != promotion)
}

/// The promotion and quantity of an order, if that promotion is never part of a cart.
fn alone<'s>(sim: &'s Sim, observed: &ObservedOrder) -> Option<(&'s Offer, u64)> {
    let [(id, units)] = &observed.items[..] else {
        return None;
    };
    let mut alone = sim.offers.iter().filter(|offer| offer.alone);
    let offer = alone.find(|offer| offer.id == *id)?;
    Some((offer, u64::from(*units)))
}

/// Checks a `sold_out` rejection. The reported remaining stock must be less than the requested
/// units. All other stock must be explained by `others`, the most units that other orders can have
/// held.
fn check_refusal(sim: &Sim, order: &str, (offer, units): (&Offer, u64), code: Code, others: u64) {
    let Code::SoldOut { remaining } = code else {
        return;
    };
    if remaining >= units || offer.quantity > others + remaining {
        sim.trace.violate(format_args!(
            "order {order} for {units} units was rejected with {remaining} of {} remaining, but other orders held at most {others}",
            offer.quantity
        ));
    }
}

/// Like [`call_any_process`], for a request that is not a sale request.
pub async fn call_any_node<T, F>(sim: &Arc<Sim>, send: impl FnOnce(Service) -> F) -> Option<T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    call_any_process(sim, |process| send(process.service)).await
}

/// Sends a request to a random node. Returns `None` if no response arrives.
pub async fn call_any_process<T, F>(sim: &Arc<Sim>, send: impl FnOnce(Process) -> F) -> Option<T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    sleep(Duration::from_micros(Random.random_range(50..500))).await;
    let process = sim.any_process()?;
    let responding = process.life.spawn(send(process.clone()));
    let response = timeout(TIMEOUT, responding).await.ok()?.ok()?;
    sleep(Duration::from_micros(Random.random_range(50..500))).await;
    // A response is lost if its process dies while it is in transit.
    process.life.is_alive().then_some(response)
}

/// Sends a promotion command to a random node.
pub async fn promotion_command(
    sim: &Arc<Sim>,
    promotion: &PromotionId,
    command: Command,
) -> Option<Result<PromotionView, Refusal>> {
    if command.is_read() {
        let response = call_any_process(sim, |process| process.send(command)).await?;
        return Some(response.map(view_in));
    }
    let id = promotion.clone();
    let of_it = move |service: Service| async move { service.promotion(&id, command).await };
    let response = call_any_node(sim, of_it).await?;
    Some(response.map(|(view, _)| view))
}

/// The promotion that a read has returned.
pub fn view_in(answer: Answer) -> PromotionView {
    match answer {
        Answer::Promotion { view, .. } => *view,
        other => panic!("a read of a promotion got {other:?}"),
    }
}

/// Sends or retries a grab. Returns whether the result is definite.
pub async fn grab(sim: &Arc<Sim>, order: &str) -> bool {
    match send_grab(sim, order).await {
        Some(Ok(_) | Err(Refusal::Rejected(_))) => true,
        Some(Err(Refusal::Unavailable | Refusal::Overloaded | Refusal::OutcomeUnknown)) | None => {
            false
        }
    }
}

/// Sends a grab and returns the response, if there is one.
pub async fn send_grab(sim: &Arc<Sim>, order: &str) -> Option<Result<Granted, Refusal>> {
    let (requested, request) = begin(sim, order);
    let response = call_any_process(sim, |process| process.grab(request)).await;
    requested.end(sim, response.clone());
    response
}

/// Grabs several orders in one batch or pipeline.
pub async fn grab_all(sim: &Arc<Sim>, orders: &[String]) {
    if let [order] = orders {
        grab(sim, order).await;
        return;
    }
    let begun = orders.iter().map(|order| begin(sim, order));
    let (requested, requests): (Vec<_>, Vec<_>) = begun.unzip();
    let responses = call_any_process(sim, |process| process.grab_all(requests)).await;
    let mut responses = responses.map(Vec::into_iter);
    for requested in requested {
        let response =
            responses.as_mut().map(|responses| responses.next().expect("one for each grab"));
        requested.end(sim, response);
    }
}

/// A grab in flight.
struct PendingGrab<'o> {
    order: &'o str,
    /// What had been observed about the order before this grab.
    observed: ObservedOrder,
    /// The grab's id in the `sold_out` check, if that check applies.
    call: Option<u64>,
}

/// Records the start of a grab and builds its request.
fn begin<'o>(sim: &Sim, order: &'o str) -> (PendingGrab<'o>, Grab) {
    let observed = sim.observed(order);
    let item = |(id, quantity): &(PromotionId, u32)| Item {
        promotion_id: id.clone(),
        quantity: *quantity,
    };
    let pin = observed
        .limited_buyer
        .map_or("buyer".to_owned(), |limited_buyer| format!("patron-{limited_buyer}"));
    let ip = 9 + observed.limited_buyer.map_or(0, |limited_buyer| limited_buyer + 1);
    let request = Grab::new(
        order_id(order),
        Pin::new(&pin).expect("an id"),
        [203, 0, 113, ip].into(),
        Channel::App,
        observed.items.iter().map(item).collect::<Items>(),
    );
    let alone = alone(sim, &observed);
    let call = alone.map(|(offer, units)| sim.stock().begin(order, &offer.id, units));
    (PendingGrab { order, observed, call }, request)
}

impl PendingGrab<'_> {
    /// Records and checks the response.
    fn end(self, sim: &Sim, response: Option<Result<Granted, Refusal>>) {
        let PendingGrab { order, observed, call } = self;
        sim.trace.note(format_args!("grab {order} -> {}", short(response.as_ref())));

        let end = match response {
            Some(Err(Refusal::Rejected(_) | Refusal::Unavailable | Refusal::Overloaded)) => {
                GrabResult::Refused
            }
            Some(Ok(_) | Err(Refusal::OutcomeUnknown)) | None => GrabResult::Held,
        };
        let others = call.map(|call| sim.stock().end(call, end));
        if let (Some(alone), Some(others), Some(Err(Refusal::Rejected(rejection)))) =
            (alone(sim, &observed), others, &response)
        {
            check_refusal(sim, order, alone, rejection.code, others);
        }

        match response {
            Some(Ok(granted)) => {
                let requested: Vec<(PromotionId, u32)> = granted
                    .items
                    .iter()
                    .map(|item| (item.promotion_id.clone(), item.quantity))
                    .collect();
                if requested != observed.items {
                    sim.trace.violate(format_args!(
                        "order {order} requested {:?} but was granted {requested:?}",
                        observed.items
                    ));
                }

                let now = sim.observed(order);
                let may_be_new = sim.may_be_purged(&now);
                if !may_be_new
                    && let Some(before) = &now.granted
                    && (before.pay_by != granted.pay_by
                        || observed.granted.is_some() && !granted.replayed)
                {
                    sim.trace.violate(format_args!(
                        "order {order} was granted twice: {before:?}, then {granted:?}"
                    ));
                }
                if observed.is_cancelled() && !may_be_new {
                    sim.trace.violate(format_args!("order {order} was cancelled and then granted"));
                }

                sim.trace.count_grant();
                sim.update_observed(order, |observed| {
                    observed.granted.get_or_insert(granted);
                });
            }
            Some(Err(Refusal::Rejected(rejection))) => {
                let may_be_cancelled =
                    observed.may_be_cancelled() || sim.observed(order).may_be_cancelled();
                let may_be_returned = observed.expires || may_be_cancelled;
                if observed.granted.is_some()
                    && !sim.may_be_purged(&sim.observed(order))
                    && !(matches!(rejection.code, Code::OrderReturned) && may_be_returned)
                {
                    sim.trace.violate(format_args!(
                        "order {order} was granted, and then refused: {rejection:?}"
                    ));
                }
            }
            Some(Err(Refusal::Unavailable | Refusal::Overloaded)) => {}
            Some(Err(Refusal::OutcomeUnknown)) | None => {
                sim.update_observed(order, |observed| observed.in_doubt = true);
            }
        }
    }
}

/// Cancels an order, unless it is paid.
pub async fn cancel(sim: &Arc<Sim>, order: &str) {
    sim.update_observed(order, |observed| observed.cancel.begin());
    let response = send_cancel(sim, order, false).await;
    sim.update_observed(order, |observed| observed.cancel.end(response.as_ref()));
}

/// With equal probability: cancels the order, pays for it (and perhaps refunds it later), or does
/// nothing.
pub async fn cancel_or_pay(sim: &Arc<Sim>, order: &str) {
    match Random.random_range(0..3) {
        0 => cancel(sim, order).await,
        1 => {
            confirm(sim, order).await;
            if Random.random_range(0..LATE_REFUND_ONE_IN) == 0 {
                sleep(Duration::from_millis(Random.random_range(1..REFUND_WITHIN_MS))).await;
                refund(sim, order).await;
            }
        }
        _ => {}
    }
}

/// Cancels an order, even if it is paid.
pub async fn refund(sim: &Arc<Sim>, order: &str) {
    sim.update_observed(order, |observed| observed.refund.begin());
    let response = send_cancel(sim, order, true).await;
    sim.update_observed(order, |observed| observed.refund.end(response.as_ref()));
}

/// Reduces a single-item order to one unit, even if it is paid.
pub async fn keep_one(sim: &Arc<Sim>, order: &str) {
    sim.update_observed(order, |observed| observed.keep_one.begin());
    let observed = sim.observed(order);
    let kept = |(id, _): &(PromotionId, u32)| Item { promotion_id: id.clone(), quantity: 1 };
    let change = OrderChange {
        order_id: order_id(order),
        promotion_hint: promotion_hint(&observed),
        items: observed.items.iter().map(kept).collect(),
        reason: ReturnReason::User,
        refund: true,
        restock: true,
        pay_by: None,
        pin: None,
        exchange: None,
        keep_price: false,
        to_front: false,
    };
    let response = call_any_process(sim, |process| process.change_order(change)).await;
    let trace = &sim.trace;
    trace.note(format_args!("keep one of {order} -> {}", short(response.as_ref())));
    sim.update_observed(order, |observed| observed.keep_one.end(response.as_ref()));
}

async fn send_cancel(sim: &Arc<Sim>, order: &str, refund: bool) -> Option<Result<Order, Refusal>> {
    let observed = sim.observed(order);
    let request = CancelOrder {
        order_id: order_id(order),
        reason: ReturnReason::User,
        refund,
        promotion_ids: observed.items.iter().map(|(id, _)| id.clone()).collect(),
        promotion_id: promotion_hint(&observed),
        missing: None,
    };
    let response = call_any_process(sim, |process| process.order(request.into_command())).await;
    let what = if refund { "refund" } else { "cancel" };
    sim.trace.note(format_args!("{what} {order} -> {}", short(response.as_ref())));
    if matches!(response, Some(Ok(_))) {
        sim.stock().returned(order);
    }
    response
}

pub async fn confirm(sim: &Arc<Sim>, order: &str) {
    let observed = sim.observed(order);
    sim.update_observed(order, |observed| observed.confirm.begin());
    let confirm = Command::Confirm {
        order_id: order_id(order),
        promotion_hint: promotion_hint(&observed),
        payment: None,
    };
    let response = call_any_process(sim, |process| process.order(confirm)).await;
    sim.trace.note(format_args!("confirm {order} -> {}", short(response.as_ref())));
    sim.update_observed(order, |observed| observed.confirm.end(response.as_ref()));
}

/// Reads an order. On any node, the read must reflect everything that was acknowledged before it.
async fn read_order(sim: &Arc<Sim>, order: &str) {
    let observed = sim.observed(order);
    let promotion_hint = promotion_hint(&observed);
    let read =
        Command::GetOrder { order_id: order_id(order), promotion_hint: promotion_hint.clone() };
    let response = call_any_process(sim, |process| process.order(read)).await;
    sim.trace.note(format_args!("read {order} -> {}", short(response.as_ref())));

    let may_be_returned = observed.may_be_returned() || sim.observed(order).may_be_cancelled();
    let may_be_new = sim.may_be_purged(&sim.observed(order));
    let is_true = match &response {
        Some(Ok(seen)) => match seen.state {
            _ if may_be_new => true,
            OrderState::Tentative => observed.granted.is_none(),
            OrderState::Held => !observed.is_cancelled() && !observed.confirm.is_done(),
            OrderState::Confirmed { .. } => !observed.is_cancelled(),
            OrderState::Returned { .. } => observed.granted.is_none() || may_be_returned,
            // These buyers never ask to wait.
            OrderState::Waiting { .. } => false,
        },
        Some(Err(Refusal::Rejected(_))) => {
            let now = sim.observed(order);
            let first = now.items.first().map(|(id, _)| id);
            let mut requested = promotion_hint.iter().chain(first);
            observed.granted.is_none() || requested.any(|id| sim.may_be_purged_at(id, &now))
        }
        _ => true,
    };

    if !is_true {
        sim.trace.violate(format_args!(
            "a read of order {order} returned stale state: {response:?}; {observed:?}"
        ));
    }
}

/// A random routing hint for the order, or none.
fn promotion_hint(observed: &ObservedOrder) -> Option<PromotionId> {
    let index = match Random.random_range(0..HINTS_OTHERWISE_ONE_IN) {
        0 => return None,
        1 => Random.random_range(0..observed.items.len()),
        _ => 0,
    };
    observed.items.get(index).map(|(id, _)| id.clone())
}

pub fn order_id(order: &str) -> OrderId {
    OrderId::new(order).expect("an id")
}

/// A short description of a response, for the trace.
pub fn short<T>(response: Option<&Result<T, Refusal>>) -> String {
    match response {
        None => "no response".to_owned(),
        Some(Ok(_)) => "ok".to_owned(),
        Some(Err(Refusal::Rejected(rejection))) => format!("{:?}", rejection.code),
        Some(Err(refusal)) => format!("{refusal:?}"),
    }
}
