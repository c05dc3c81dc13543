//! The buyers. Each buys from one promotion until that refuses it, and then from the next.
//!
//! Invariant: a request is retried with the same order id until it has a definite response.

use std::time::{Duration, Instant};

use crate::history::{Action, Call, Order, Outcome};
use crate::interrupt;
use crate::plan::{PACE, Sale};
use crate::systems::Client;

/// The pause before a retry.
pub const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The run fails if a request has no definite response for this long. Sentinel alone may wait for
/// 30 s after the machine has stalled.
pub const PATIENCE: Duration = Duration::from_mins(2);

/// A client that retries and records its requests.
pub struct Buyer {
    pub client: Box<dyn Client>,
    pub sale_started: Instant,
}

impl Buyer {
    /// Makes the purchases of buyer `number`. Returns each call with the index of its promotion.
    pub fn shop(
        &mut self,
        number: usize,
        sale: &Sale,
        promotions: &[String],
    ) -> Vec<(usize, Call)> {
        let mut calls = Vec::new();
        let mut current = 0;
        for (visit, purchase) in sale.purchases(number).into_iter().enumerate() {
            // Purchases that fall due while the buyer waits for a response do not take place.
            if self.sale_started.elapsed() > purchase.due + PACE {
                continue;
            }
            interrupt::sleep_until(self.sale_started + purchase.due);
            while let Some(promotion) = promotions.get(current) {
                let order = Order {
                    id: format!("{promotion}-b{number}-{visit}"),
                    quantity: purchase.quantity,
                };
                let reserve = self.call(promotion, &order, Action::Reserve);
                let is_held = reserve.outcome == Outcome::Held;
                calls.push((current, reserve));
                if is_held {
                    let action =
                        if purchase.is_cancelled { Action::Cancel } else { Action::Settle };
                    calls.push((current, self.call(promotion, &order, action)));
                    break;
                }
                current += 1;
            }
        }
        calls
    }

    pub fn call(&mut self, promotion: &str, order: &Order, action: Action) -> Call {
        let sent_us = self.now_us();
        let mut attempts = 0;
        let response = retry(|| {
            attempts += 1;
            self.client.send(promotion, order, action)
        });
        Call {
            order: order.clone(),
            action,
            sent_us,
            answered_us: self.now_us(),
            attempts,
            outcome: response.outcome,
            remaining: response.remaining,
        }
    }

    fn now_us(&self) -> u64 {
        self.sale_started.elapsed().as_micros() as u64
    }
}

/// Repeats `attempt` until it succeeds.
#[track_caller]
pub fn retry<T>(mut attempt: impl FnMut() -> std::io::Result<T>) -> T {
    let started = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(
                started.elapsed() < PATIENCE,
                "the system has not recovered within {PATIENCE:?}: {error}"
            ),
        }
        interrupt::sleep_until(Instant::now() + RETRY_AFTER);
    }
}
