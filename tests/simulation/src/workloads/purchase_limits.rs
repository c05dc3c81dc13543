//! A workload for purchase limits. Each buyer has its own pin and IP address, and sends one request
//! at a time for a promotion with a limit per pin or per IP. So the buyer knows what it holds,
//! except for requests with an unknown outcome.
//!
//! Invariant: the units that a buyer really holds lie between its tracked lower and upper bounds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::command::{Code, Granted};
use qiang_engine::promotion::{Limits, Terms};
use qiang_engine::{Command, PromotionId, Refusal};
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::sleep;

use crate::sim::Sim;
use crate::workloads::buyers::{confirm, keep_one, promotion_command, refund, send_grab, short};

/// The number of buyers. The first two have a promotion each. The others form pairs that compete
/// for a small stock.
pub const BUYERS: u8 = 6;
const UNCONTESTED: u8 = 2;

/// The limit per pin or IP address.
const LIMIT: u32 = 3;

/// The stock of a promotion: either ample, or small enough for buyers to compete.
const MANY: u64 = 1_000_000;
const FEW: u64 = 5;

/// The maximum pause between a buyer's requests.
const REQUEST_EVERY_MS: u64 = 250;

/// The units that a buyer holds, by order.
#[derive(Debug, Default)]
struct Holdings {
    /// Granted, and definitely not released.
    sure: BTreeMap<String, u32>,
    /// Orders with an unknown outcome. They may be held or not, and that may change at any time.
    in_doubt: BTreeMap<String, u32>,
}

impl Holdings {
    fn surely(&self) -> u32 {
        self.sure.values().sum()
    }

    fn at_most(&self) -> u32 {
        self.surely() + self.in_doubt.values().sum::<u32>()
    }

    /// Whether this response to a grab of `units` is consistent with the holdings.
    fn allows(&self, units: u32, response: &Result<Granted, Refusal>, few: bool) -> bool {
        match response {
            Ok(_) => self.surely() + units <= LIMIT,
            Err(Refusal::Rejected(rejection)) => match rejection.code {
                Code::PinLimit | Code::IpLimit => self.at_most() + units > LIMIT,
                // Limits are checked before the stock.
                Code::SoldOut { .. } => few && self.surely() + units <= LIMIT,
                _ => false,
            },
            Err(_) => true,
        }
    }
}

/// Runs one buyer until the workloads stop. Buyers alternate between a limit per pin and a limit
/// per IP.
pub async fn run(sim: Arc<Sim>, limited_buyer: u8) {
    let few = limited_buyer >= UNCONTESTED;
    let by_pin = limited_buyer.is_multiple_of(2);
    let name = format!("L{}{}", u8::from(few), u8::from(by_pin));
    let promotion = PromotionId::new(&name).expect("an id");
    while !create(&sim, &promotion, few, by_pin).await {
        if sim.is_stopping() {
            return;
        }
    }

    let mut holdings = Holdings::default();
    for number in 0.. {
        if sim.is_stopping() {
            return;
        }
        sleep(Duration::from_millis(Random.random_range(1..REQUEST_EVERY_MS))).await;

        let any = |orders: &BTreeMap<String, u32>| {
            let at = Random.random_range(0..orders.len().max(1));
            orders.keys().nth(at).cloned()
        };
        let (sure, in_doubt) = (any(&holdings.sure), any(&holdings.in_doubt));
        match (Random.random_range(0..7), sure, in_doubt) {
            (0 | 1, _, Some(order)) | (0 | 1, Some(order), None) => {
                release(&sim, &mut holdings, order).await;
            }
            (2, Some(order), _) => confirm(&sim, &order).await,
            (3, Some(order), _) => reduce(&sim, &mut holdings, order).await,
            _ => {
                let order = format!("l-{limited_buyer}-{number}");
                let units = Random.random_range(1..=2);
                sim.update_observed(&order, |observed| {
                    observed.items.push((promotion.clone(), units));
                    observed.limited_buyer = Some(limited_buyer);
                });
                grab(&sim, &mut holdings, order, units, few).await;
            }
        }
    }
}

async fn create(sim: &Arc<Sim>, promotion: &PromotionId, few: bool, by_pin: bool) -> bool {
    let limits = Limits {
        per_pin: by_pin.then_some(LIMIT),
        per_ip: (!by_pin).then_some(LIMIT),
        ..Limits::default()
    };
    let terms = Terms { limits, ..Terms::default() };
    let create = Command::CreatePromotion {
        promotion_id: promotion.clone(),
        quantity: if few { FEW } else { MANY },
        terms: Box::new(terms),
    };
    matches!(promotion_command(sim, promotion, create).await, Some(Ok(_)))
}

async fn grab(sim: &Arc<Sim>, holdings: &mut Holdings, order: String, units: u32, few: bool) {
    let response = send_grab(sim, &order).await;
    if let Some(response) = &response
        && !holdings.allows(units, response, few)
    {
        sim.trace.violate(format_args!(
            "order {order} for {units} units got {}, but the limit is {LIMIT} and the buyer holds {holdings:?}",
            short(Some(response))
        ));
    }
    match response {
        Some(Ok(_)) => holdings.sure.insert(order, units),
        Some(Err(Refusal::OutcomeUnknown)) | None => holdings.in_doubt.insert(order, units),
        Some(Err(_)) => None,
    };
}

/// Reduces an order to one unit. If the outcome is unknown, the order's quantity becomes unknown
/// too.
async fn reduce(sim: &Arc<Sim>, holdings: &mut Holdings, order: String) {
    keep_one(sim, &order).await;
    let observed = sim.observed(&order).keep_one;
    if observed.is_done() {
        holdings.sure.insert(order, 1);
    } else if observed.may_be_done()
        && let Some(units) = holdings.sure.remove(&order)
    {
        holdings.in_doubt.insert(order, units);
    }
}

/// Cancels an order, paid or not. If the outcome is unknown, the order may or may not still hold
/// its units.
async fn release(sim: &Arc<Sim>, holdings: &mut Holdings, order: String) {
    refund(sim, &order).await;
    let observed = sim.observed(&order);
    let sure = holdings.sure.remove(&order);
    let units = sure.or(holdings.in_doubt.remove(&order));
    let units = units.expect("it was held, or may be");
    if observed.refund.is_done() {
        return;
    }
    let holds = if observed.refund.may_be_done() || sure.is_none() {
        &mut holdings.in_doubt
    } else {
        &mut holdings.sure
    };
    holds.insert(order, units);
}
