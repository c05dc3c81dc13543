//! A scripted workload in which one buyer after another buys a cart, pays, and is erased.
//!
//! Invariant: the pin and the IP address follow from the order id. So the checks that compare and
//! replay flows can [restore](restore_buyer) what a node has redacted.

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::command::{Code, Grab, sum_items};
use qiang_engine::erasure::ERASED_IP;
use qiang_engine::promotion::{Channel, Terms};
use qiang_engine::routing::shard_of;
use qiang_engine::{Command, FlowRecord, OrderId, Pin, PromotionId, Refusal};
use qiang_raft::runtime::Random;
use qiang_raft::{Flow, FlowQuery, ScanLimit};
use rand::RngExt;
use tokio::time::sleep;

use crate::environment::machine::Process;
use crate::sim::Sim;
use crate::workloads::buyers::{call_any_process, order_id, short};

/// The prefix of this workload's order ids.
const ORDER_PREFIX: &str = "to erase ";

const IP: [u8; 4] = [192, 0, 2, 1];

/// Longer than any run, even with clock jumps.
const PAYMENT_TIMEOUT_MS: u64 = 24 * 3_600_000;

/// The maximum pause before a request.
const REQUEST_EVERY_MS: u64 = 400;

fn promotions() -> [PromotionId; 2] {
    ["erasure 1", "erasure 2"].map(|name| PromotionId::new(name).expect("an id"))
}

fn pin_of(order: &OrderId) -> Pin {
    Pin::new(&format!("buyer {order}")).expect("an id")
}

/// Puts the buyer back into a redacted flow of this workload. Any other redaction stays, and fails
/// the checks.
pub fn restore_buyer(mut flow: Flow) -> Flow {
    if let FlowRecord::Granted(granted) = &mut flow.record
        && granted.pin.is_erased()
        && granted.order_id.as_str().starts_with(ORDER_PREFIX)
    {
        (granted.pin, granted.ip) = (pin_of(&granted.order_id), IP.into());
    }
    flow
}

/// Erases buyers until the workloads stop.
pub async fn run(sim: Arc<Sim>) {
    let _ = play(sim).await;
}

async fn play(sim: Arc<Sim>) -> Option<()> {
    for id in promotions() {
        let create = Command::CreatePromotion {
            promotion_id: id.clone(),
            quantity: 1_000_000,
            terms: Box::new(Terms { payment_timeout_ms: PAYMENT_TIMEOUT_MS, ..Terms::default() }),
        };
        let create = |process: Process| {
            let (id, create) = (id.clone(), create.clone());
            async move { process.service.promotion(&id, create).await.map(drop) }
        };
        expect(&sim, "the creation", retry(&sim, create).await?, Ok(()))?;
    }
    for number in 0.. {
        buy_and_erase(&sim, &order_id(&format!("{ORDER_PREFIX}{number}"))).await?;
    }
    None
}

/// Returns `None` once the workloads stop or a check has failed.
async fn buy_and_erase(sim: &Arc<Sim>, order: &OrderId) -> Option<()> {
    let grab = Grab::new(
        order.clone(),
        pin_of(order),
        IP.into(),
        Channel::App,
        sum_items(promotions().map(|id| (id, 1))).expect("few units"),
    );

    let grab = |process: Process| {
        let grab = grab.clone();
        async move { process.grab(grab).await.map(drop) }
    };
    let confirm = |process: Process| {
        let confirm =
            Command::Confirm { order_id: order.clone(), promotion_hint: None, payment: None };
        async move { process.order(confirm).await.map(drop) }
    };
    let erase = |process| erase_and_read(process, order.clone());

    expect(sim, "the grab", retry(sim, grab).await?, Ok(()))?;
    let refused = retry(sim, erase).await?;
    expect(sim, "an early erasure", refused, Err(Code::OpenOrders))?;
    expect(sim, "the confirm", retry(sim, confirm).await?, Ok(()))?;
    expect(sim, "is erased", retry(sim, erase).await?, Ok(true))
}

/// Erases the order's buyer. Returns whether the same node then shows the buyer nowhere.
async fn erase_and_read(process: Process, order: OrderId) -> Result<bool, Refusal> {
    let service = process.service.clone();
    if !service.erase_pin(&pin_of(&order), Some("support")).await?.is_done {
        return Err(Refusal::OutcomeUnknown);
    }
    let read = Command::GetOrder { order_id: order.clone(), promotion_hint: None };
    let buyer = process.order(read).await?.buyer;
    let mut is_erased = buyer.is_some_and(|buyer| buyer.pin.is_erased() && buyer.ip == ERASED_IP);
    for promotion in promotions() {
        let query = FlowQuery {
            shard: shard_of(&promotion),
            after: 0,
            limit: usize::MAX,
            wait: Duration::ZERO,
            promotion_id: None,
            order_id: Some(order.clone()),
        };
        let page = service.flows(None, query, ScanLimit::Continue).await;
        for flow in page.map_err(|_| Refusal::Unavailable)?.flows {
            if let FlowRecord::Granted(granted) = flow.record {
                is_erased &= granted.pin.is_erased() && granted.ip == ERASED_IP;
            }
        }
    }
    Ok(is_erased)
}

/// Retries on random nodes until the result is definite.
async fn retry<T, F>(sim: &Arc<Sim>, send: impl Fn(Process) -> F) -> Option<Result<T, Code>>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Refusal>> + Send + 'static,
{
    while !sim.is_stopping() {
        let pause_ms = Random.random_range(1..REQUEST_EVERY_MS);
        sleep(Duration::from_millis(pause_ms)).await;
        let response = call_any_process(sim, &send).await;
        let summary = short(response.as_ref());
        sim.trace.note(format_args!("erasure workload -> {summary}"));
        match response {
            Some(Ok(response)) => return Some(Ok(response)),
            Some(Err(Refusal::Rejected(rejection))) => return Some(Err(rejection.code)),
            Some(Err(_)) | None => {}
        }
    }
    None
}

fn expect<T: PartialEq + std::fmt::Debug + Copy>(
    sim: &Sim,
    what: &str,
    is: T,
    expected: T,
) -> Option<()> {
    if is != expected {
        let trace = &sim.trace;
        trace.violate(format_args!("erasure workload: {what}: {is:?}, expected {expected:?}"));
    }
    (is == expected).then_some(())
}
