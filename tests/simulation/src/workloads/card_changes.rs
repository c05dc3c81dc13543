//! A shop whose buyers change their cards in mid-checkout, while the price changes too. Two
//! promotions share a pool, which limits the units per card. One of them sells through its waiting
//! list. The shop reports each payment with a settle.
//!
//! Invariants:
//! - No card pays for more units than its limit.
//! - The sold and unsold lines add up to the payment, and a repeated settle has the same result.
//! - The pool has exactly the sold units, and the promotions have exactly their money.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::command::{
    Code, Grab, Payment, PromotionChange, Replace, Settle, SettledLine, Settlement, StatedTotals,
};
use qiang_engine::keys::RequestKey;
use qiang_engine::money::{Currency, LineTotal};
use qiang_engine::order::{Item, Items, ReturnReason};
use qiang_engine::promotion::{Channel, KeyLimit, Limits, Price, PromotionView, Terms};
use qiang_engine::waiting_list::WaitingList;
use qiang_engine::{Answer, Command, OrderId, Pin, PromotionId, Refusal};
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::sleep;

use crate::sim::Sim;
use crate::workloads::buyers::{call_any_process, order_id, promotion_command, short};

const POOL: &str = "cards/pool";
const PLENTIFUL: &str = "cards/plentiful";
/// It gets one unit at a time, after a buyer has joined its list.
const SCARCE: &str = "cards/scarce";

const UNITS_PER_CARD: u32 = 2;
const PRICES_CENTS: [u64; 2] = [100, 150];

/// A checkout has several pauses, so many payments are late.
const PAYMENT_TIMEOUT_MS: u64 = 500;
const PAUSE_MS_MAX: u64 = 250;

/// Serves one buyer after another until the workloads stop.
pub async fn run(sim: Arc<Sim>) {
    let _ = Shop { sim }.play().await;
}

/// Its methods return `None` once the workloads stop.
struct Shop {
    sim: Arc<Sim>,
}

impl Shop {
    async fn play(&self) -> Option<()> {
        self.create_promotions().await?;
        let (mut by_card, mut cents) = (BTreeMap::<usize, u32>::new(), 0);
        for number in 0_usize.. {
            // Neighbouring buyers share their cards.
            let any_card = || number / 3 + Random.random_range(0..2);
            let (order, card) = (order_id(&format!("cards-{number}")), any_card());
            let item = self.check_out(&order, [any_card(), any_card()]).await?;
            let used = by_card.entry(card).or_default();
            for sold in self.settle(&order, item, card).await? {
                *used += sold.quantity;
                cents += sold.total.map_or(0, |total| total.cents);
            }
            if *used > UNITS_PER_CARD {
                let trace = &self.sim.trace;
                trace.violate(format_args!("card {card} has paid for {used} units"));
            }
            self.check_books(by_card.values().sum(), cents).await?;
        }
        Some(())
    }

    async fn create_promotions(&self) -> Option<()> {
        let per_key = vec![KeyLimit { name: "card".to_owned(), units: UNITS_PER_CARD }];
        let pool = Terms { limits: Limits { per_key, ..Limits::default() }, ..Terms::default() };
        let member = |waiting_list| Terms {
            price: Some(any_price()),
            payment_timeout_ms: PAYMENT_TIMEOUT_MS,
            pools: vec![promotion_id(POOL)],
            waiting_list,
            ..Terms::default()
        };
        for (id, quantity, terms) in [
            (POOL, 1_000_000, pool),
            (PLENTIFUL, 1_000_000, member(None)),
            (SCARCE, 0, member(Some(WaitingList::of(100)))),
        ] {
            let create = Command::CreatePromotion {
                promotion_id: promotion_id(id),
                quantity,
                terms: Box::new(terms),
            };
            self.promotion(id, create).await?;
        }
        Some(())
    }

    /// Reserves with one card, changes the price, and reserves with the other card. Any of these
    /// may be refused. Returns the last cart.
    async fn check_out(&self, order: &OrderId, cards: [usize; 2]) -> Option<Item> {
        let waits = Random.random_bool(0.4);
        let id = if waits { SCARCE } else { PLENTIFUL };
        let any_item = || Item {
            promotion_id: promotion_id(id),
            quantity: if waits { 1 } else { Random.random_range(1..=2) },
        };
        let first = grab(order, any_item(), cards[0], (!waits).then_some(1));
        let _ = self.decide(first).await?;
        let change = PromotionChange {
            price: Some(Some(any_price())),
            add_quantity: waits.then_some(1),
            ..PromotionChange::default()
        };
        let change =
            Command::ChangePromotion { promotion_id: promotion_id(id), change: Box::new(change) };
        // It is not idempotent, and the checks hold whether or not it takes effect.
        promotion_command(&self.sim, &promotion_id(id), change).await;
        let item = any_item();
        let _ = self.decide(grab(order, item.clone(), cards[1], Some(2))).await?;
        Some(item)
    }

    /// Reports a payment at one of the prices, twice. Returns the sold lines.
    async fn settle(&self, order: &OrderId, item: Item, card: usize) -> Option<Vec<SettledLine>> {
        let total = LineTotal {
            cents: u64::from(item.quantity) * any_price().promotion_cents,
            currency: Currency::new("CNY").expect("a currency"),
        };
        let paid = (item.quantity, total.cents);

        let cancel = Command::Cancel {
            order_id: order.clone(),
            reason: ReturnReason::Downstream,
            refund: false,
            promotion_ids: vec![item.promotion_id.clone()],
            promotion_hint: None,
            scope: None,
        };
        let settle = Command::Settle(Arc::new(Settle {
            order_id: order.clone(),
            payment: Payment {
                items: Items::inline([item]),
                totals: StatedTotals::inline([Some(total)]),
            },
            keys: keys(card),
        }));

        let mut results = Vec::new();
        while results.len() < 2 {
            results.push(match self.decide(settle.clone()).await? {
                Ok(Answer::Settled(settled)) if sum_of(&settled) == paid => settled.sold.into_vec(),
                // Its grabs were refused, or it was purged. A delayed grab must not create it now.
                Err(Code::OrderNotFound) => {
                    let _ = self.decide(cancel.clone()).await?;
                    continue;
                }
                other => {
                    let trace = &self.sim.trace;
                    trace.violate(format_args!("{settle:?} got {other:?}"));
                    return None;
                }
            });
        }

        if results[0] != results[1] {
            let trace = &self.sim.trace;
            trace.violate(format_args!("{settle:?} has sold {results:?}"));
        }
        results.pop()
    }

    async fn check_books(&self, units: u32, cents: u64) -> Option<()> {
        let (mut confirmed, mut paid) = (0, 0);
        for id in [PLENTIFUL, SCARCE, POOL] {
            let promotion_id = promotion_id(id);
            let read = Command::GetPromotion { promotion_id };
            let promotion = self.promotion(id, read).await?.promotion;
            let totals = promotion.revenue.totals().iter();
            paid += totals.map(|total| total.paid.shown()).sum::<u64>();
            confirmed = promotion.counters.confirmed;
        }
        if (confirmed, paid) != (u64::from(units), cents) {
            self.sim.trace.violate(format_args!(
                "the shop sold {units} units for {cents}, but the pool has {confirmed} for {paid}"
            ));
        }
        Some(())
    }

    /// Repeats a command until it is accepted or rejected.
    async fn decide(&self, command: Command) -> Option<Result<Answer, Code>> {
        let order = command.order_id().expect("it concerns an order");
        loop {
            self.pause().await?;
            let sent = command.clone();
            let result = call_any_process(&self.sim, |process| process.send(sent)).await;
            let trace = &self.sim.trace;
            trace.note(format_args!("{order} -> {}", short(result.as_ref())));
            match result {
                Some(Ok(answer)) => return Some(Ok(answer)),
                Some(Err(Refusal::Rejected(rejection))) => return Some(Err(rejection.code)),
                _ => {}
            }
        }
    }

    async fn promotion(&self, id: &str, command: Command) -> Option<PromotionView> {
        loop {
            let response = promotion_command(&self.sim, &promotion_id(id), command.clone()).await;
            if let Some(Ok(view)) = response {
                return Some(view);
            }
            self.pause().await?;
        }
    }

    async fn pause(&self) -> Option<()> {
        sleep(Duration::from_millis(Random.random_range(1..PAUSE_MS_MAX))).await;
        (!self.sim.is_stopping()).then_some(())
    }
}

fn promotion_id(id: &str) -> PromotionId {
    PromotionId::new(id).expect("an id")
}

fn any_price() -> Price {
    Price {
        original_cents: 200,
        promotion_cents: PRICES_CENTS[Random.random_range(0..PRICES_CENTS.len())],
        currency: "CNY".to_owned(),
    }
}

fn keys(card: usize) -> Vec<RequestKey> {
    let (name, value) = ("card".to_owned(), card.to_string());
    vec![RequestKey { name, value }]
}

/// A grab with `replace`, or without a revision one that may wait.
fn grab(order: &OrderId, item: Item, card: usize, revision: Option<u64>) -> Command {
    let replace = revision
        .and_then(NonZeroU64::new)
        .map(|revision| Replace { revision, totals: StatedTotals::new() });
    Command::Grab(Grab {
        wait: replace.is_none(),
        keys: keys(card),
        replace: replace.map(Box::new),
        ..Grab::new(
            order.clone(),
            Pin::new(order.as_str()).expect("an id"),
            [192, 0, 2, 18].into(),
            Channel::Web,
            Items::inline([item]),
        )
    })
}

/// The units and the cents of all lines.
fn sum_of(settled: &Settlement) -> (u32, u64) {
    let lines = settled.sold.iter().chain(&settled.unsold);
    lines.fold((0, 0), |(units, cents), line| {
        let total = line.total.map_or(0, |total| total.cents);
        (units + line.quantity, cents + total)
    })
}
