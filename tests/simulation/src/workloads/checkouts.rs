//! A shop whose buyers edit their carts, let them expire and pay late. It never retries a cart, so
//! a delayed one may arrive after a later cart, or after the payment.
//!
//! Invariants:
//! - An order never goes back to an earlier revision, and holds the cart of its revision.
//! - Once the shop has made each order final, the promotions have exactly its units and its money.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::command::{Basis, Code, CommandResult, Grab, Payment, Replace, StatedTotals};
use qiang_engine::order::{Item, Items, Order, OrderLine, ReturnReason};
use qiang_engine::promotion::{Channel, Price, PromotionView, Terms};
use qiang_engine::{Answer, Command, OrderId, Pin, PromotionId, Refusal};
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::sleep;

use crate::sim::Sim;
use crate::workloads::buyers::{call_any_process, order_id, promotion_command, short};

const PROMOTIONS: [&str; 3] = ["checkout/hat", "checkout/scarf", "checkout/socks"];
const PRICE_CENTS: u64 = 199;

/// About a third of the pauses are longer than the payment timeout.
const PAYMENT_TIMEOUT_MS: u64 = 400;
const PAUSE_MS_MAX: u64 = 700;

/// Serves one buyer after another until the workloads stop.
pub async fn run(sim: Arc<Sim>) {
    let ids = PROMOTIONS.map(|id| PromotionId::new(id).expect("an id"));
    let _ = Shop { sim, ids }.play().await;
}

/// Its methods return `None` once the workloads stop.
struct Shop {
    sim: Arc<Sim>,
    ids: [PromotionId; 3],
}

impl Shop {
    async fn play(&self) -> Option<()> {
        for id in &self.ids {
            let price = Price {
                original_cents: 2 * PRICE_CENTS,
                promotion_cents: PRICE_CENTS,
                currency: "CNY".to_owned(),
            };
            let terms = Terms {
                price: Some(price),
                payment_timeout_ms: PAYMENT_TIMEOUT_MS,
                ..Terms::default()
            };
            let create = Command::CreatePromotion {
                promotion_id: id.clone(),
                quantity: 1_000_000,
                terms: Box::new(terms),
            };
            self.promotion(id, create).await?;
        }

        let mut sold: Vec<Item> = Vec::new();
        for number in 0_usize.. {
            let order = order_id(&format!("checkout-{number}"));
            let cart = self.edit_cart(&order).await?;
            sold.extend(self.settle(&order, cart).await?);
            self.check_books(&self.ids[number % self.ids.len()], &sold).await?;
        }
        Some(())
    }

    /// Sends a few revisions, and returns the last cart.
    async fn edit_cart(&self, order_id: &OrderId) -> Option<Items> {
        let (mut carts, mut highest) = (Vec::new(), 0);
        for _ in 0..Random.random_range(1..6) {
            let item = |id: &PromotionId| Item {
                promotion_id: id.clone(),
                quantity: Random.random_range(1..=2),
            };
            let chosen = self.ids.iter().filter(|_| Random.random_bool(0.45));
            carts.push(chosen.map(item).collect::<Items>());

            // Sometimes an earlier cart arrives instead.
            let revision = Random.random_range(1..=3 * carts.len()).min(carts.len());
            let result = self.send(replace(order_id, revision, &carts[revision - 1])).await?;

            if let Some(order) = order_in(&result) {
                let checkout = order.extras().checkout.expect("it was created with a revision");
                let known = usize::try_from(checkout.revision.get()).expect("a small number");
                let is_right = if order.state.live() {
                    held(order) == carts[known - 1]
                } else {
                    order.is_reusable()
                };
                let is_granted_wrongly = result.is_ok() && held(order) != carts[revision - 1];
                let is_older = known < highest && !self.sim.retention.is_short();
                if !is_right || is_granted_wrongly || is_older {
                    self.sim
                        .trace
                        .violate(format_args!("after revision {highest} of {carts:?}: {result:?}"));
                }
            }

            if result.is_ok() && !carts[revision - 1].is_empty() {
                highest = highest.max(revision);
            }
        }
        carts.pop()
    }

    /// Reports the payment of `items`, or else cancels the order. Returns what was sold.
    async fn settle(&self, order_id: &OrderId, mut items: Items) -> Option<Items> {
        items.truncate(Random.random_range(0..6));
        if !items.is_empty() {
            let payment = Payment { items: items.clone(), totals: StatedTotals::new() };
            let confirm = Command::Confirm {
                order_id: order_id.clone(),
                promotion_hint: None,
                payment: Some(Box::new(payment)),
            };
            if self.decide(confirm).await?.is_ok() {
                return Some(items);
            }
        }
        let cancel = Command::Cancel {
            order_id: order_id.clone(),
            reason: ReturnReason::Downstream,
            refund: false,
            promotion_ids: self.ids.to_vec(),
            promotion_hint: None,
            scope: None,
        };
        // A delayed copy of the confirm may have succeeded meanwhile.
        let is_paid = self.decide(cancel).await? == Err(Code::OrderConfirmed);
        Some(if is_paid { items } else { Items::new() })
    }

    async fn check_books(&self, id: &PromotionId, sold: &[Item]) -> Option<()> {
        let read = Command::GetPromotion { promotion_id: id.clone() };
        let promotion = self.promotion(id, read).await?.promotion;
        let sold = sold.iter().filter(|item| item.promotion_id == *id);
        let units: u64 = sold.map(|item| u64::from(item.quantity)).sum();
        let cents = promotion.revenue.totals().iter().map(|total| total.paid.shown()).sum();
        if (promotion.counters.confirmed, cents) != (units, units * PRICE_CENTS) {
            self.sim.trace.violate(format_args!("the shop sold {units} units of {promotion:?}"));
        }
        Some(())
    }

    /// Repeats a command until it is accepted or rejected.
    async fn decide(&self, command: Command) -> Option<Result<(), Code>> {
        loop {
            match self.send(command.clone()).await? {
                Ok(_) => return Some(Ok(())),
                Err(Refusal::Rejected(rejection)) => return Some(Err(rejection.code)),
                Err(_) => {}
            }
        }
    }

    async fn send(&self, command: Command) -> Option<CommandResult> {
        self.pause().await?;
        let order_id = command.order_id().expect("it concerns an order").clone();
        let result = call_any_process(&self.sim, |process| process.send(command)).await;
        self.sim.trace.note(format_args!("{order_id} -> {}", short(result.as_ref())));
        Some(result.unwrap_or(Err(Refusal::OutcomeUnknown)))
    }

    async fn promotion(&self, id: &PromotionId, command: Command) -> Option<PromotionView> {
        loop {
            if let Some(Ok(view)) = promotion_command(&self.sim, id, command.clone()).await {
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

fn replace(order_id: &OrderId, revision: usize, items: &Items) -> Command {
    let replace = Replace {
        revision: NonZeroU64::new(revision as u64).expect("revisions start at 1"),
        totals: StatedTotals::new(),
    };
    Command::Grab(Grab {
        replace: Some(Box::new(replace)),
        ..Grab::new(
            order_id.clone(),
            Pin::new(order_id.as_str()).expect("an id"),
            [192, 0, 2, 17].into(),
            Channel::Web,
            items.clone(),
        )
    })
}

fn order_in(result: &CommandResult) -> Option<&Order> {
    match result {
        Ok(Answer::Granted(granted)) => Some(&granted.current.as_ref()?.order),
        Err(Refusal::Rejected(rejection)) => match &rejection.basis {
            Basis::WithOrder(_, order) => Some(order),
            _ => None,
        },
        _ => None,
    }
}

/// The units that an order holds, sorted like a cart.
fn held(order: &Order) -> Items {
    let items = order.items.iter().filter(|item| order.state.live() && item.quantity > 0);
    let mut items: Items = items.map(OrderLine::to_item).collect();
    items.sort();
    items
}
