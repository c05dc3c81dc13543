//! The checkout of the background buyers, as `docs/guides/checkout.md` describes it: a reserve
//! holds the cart, and a settle reports the payment.
//!
//! Invariant: the right result of a settle follows from the acknowledged reserve alone. No order of
//! these buyers expires during a test, and nobody else changes it.

use crate::{Random, Response};
use serde_json::{Value, json};
use std::time::Instant;

/// The fields of an order that never change after its settle.
const FINAL_FIELDS: [&str; 5] = ["state", "items", "confirmed_at", "closed_at", "reason"];

/// Turns two of three grabs into reserves, some of them for several units of their first item.
pub(super) fn maybe_reserve(grab: &mut Value, random: &mut Random) {
    if random.below(3) > 0 {
        grab["replace"] = true.into();
        grab["revision"] = 1.into();
        grab["items"][0]["quantity"] = (1 + random.below(2)).into();
    }
}

/// A payment that a shop must settle, with the right result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Payment {
    /// The order's id.
    pub order_id: String,
    /// The promotion of each reserved line, and the units of it that the settle must sell.
    pub sold_units: Vec<(String, u64)>,
    paid: Vec<Value>,
    sold: Vec<Value>,
    unsold: Vec<Value>,
}

/// How the payment for a cart's first line differs from what was reserved.
#[derive(Debug, Clone, Copy)]
pub enum Deviation {
    /// It matches.
    None,
    /// The settle releases a unit, which may be the whole line.
    OneUnitLess,
    /// One unit is unsold.
    OneUnitMore,
    /// The line is unsold. If it is the only one, the settle cancels the order.
    OneCentShort,
}

impl Payment {
    /// The payment that follows the response `grant` to the request `grab`. A plain grab has none,
    /// and some buyers abandon their carts.
    pub(super) fn after(grab: &Value, grant: &Value, random: &mut Random) -> Option<Self> {
        grab.get("replace")?;
        let deviation = match random.below(8) {
            0 => return None,
            1 => Deviation::OneUnitLess,
            2 => Deviation::OneUnitMore,
            3 => Deviation::OneCentShort,
            _ => Deviation::None,
        };
        Some(Self::of(grant, deviation)).filter(|payment| !payment.paid.is_empty())
    }

    /// The payment for the items of a grant, with totals if they have prices.
    pub fn of(grant: &Value, first_line: Deviation) -> Self {
        let text = |value: &Value| value.as_str().expect("an id").to_owned();
        let (mut paid, mut sold, mut unsold) = (Vec::new(), Vec::new(), Vec::new());
        let mut sold_units = Vec::new();
        let deviations = std::iter::once(first_line).chain(std::iter::repeat(Deviation::None));
        let items = grant["items"].as_array().expect("items");

        for (item, deviation) in items.iter().zip(deviations) {
            let held = item["quantity"].as_u64().expect("a quantity");
            let price = item["price_cents"].as_u64();
            let (paid_units, units, cents_short) = match deviation {
                Deviation::OneUnitLess => (held - 1, held - 1, 0),
                Deviation::OneUnitMore => (held + 1, held, 0),
                Deviation::OneCentShort if price.is_some() => (held, 0, 1),
                Deviation::OneCentShort | Deviation::None => (held, held, 0),
            };

            let line = |units: u64, cents_short: u64| {
                (units > 0).then(|| {
                    let mut line = json!({"promotion_id": item["promotion_id"], "quantity": units});
                    if let Some(price) = price {
                        line["total_cents"] = (units * price - cents_short).into();
                        line["currency"] = item["currency"].clone();
                    }
                    line
                })
            };

            paid.extend(line(paid_units, cents_short));
            sold.extend(line(units, 0));
            unsold.extend(line(paid_units - units, cents_short));
            sold_units.push((text(&item["promotion_id"]), units));
        }

        Self { order_id: text(&grant["order_id"]), sold_units, paid, sold, unsold }
    }

    /// The path of the settle.
    pub fn path(&self) -> String {
        format!("/v1/orders/{}/settle", self.order_id)
    }

    /// The body of the settle.
    pub fn body(&self) -> Value {
        json!({"items": self.paid})
    }

    /// The settle as an element of a batch.
    pub(crate) fn in_batch(&self) -> Value {
        json!({"settle": {"order_id": self.order_id, "items": self.paid}})
    }

    /// The state of the order after the settle.
    pub(crate) fn final_state(&self) -> &'static str {
        if self.sold.is_empty() { "returned" } else { "confirmed" }
    }

    /// Accepts the definite response to the settle, if it is the right one.
    pub fn settled_by(&self, response: &Response) -> Result<Settlement, String> {
        let mut result = response.json();
        self.check_result(&result)?;
        Ok(Settlement { payment: self.clone(), order: result["order"].take(), at: Instant::now() })
    }

    fn check_result(&self, result: &Value) -> Result<(), String> {
        let is_right = result["sold"] == json!(self.sold)
            && result["unsold"] == json!(self.unsold)
            && result["order"]["state"] == self.final_state();
        let error = || format!("a settle has the wrong result: {result} for {self:?}");
        is_right.then_some(()).ok_or_else(error)
    }
}

/// A settle that was acknowledged with the right result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settlement {
    /// What was paid and sold.
    pub payment: Payment,
    /// When the response was read.
    pub at: Instant,
    order: Value,
}

impl Settlement {
    /// Checks that the order is still as the settle left it.
    pub fn check_order(&self, order: &Value) -> Result<(), String> {
        let is_same = FINAL_FIELDS.iter().all(|at| order[at] == self.order[at]);
        let error = || format!("a settled order has changed from {} to {order}", self.order);
        is_same.then_some(()).ok_or_else(error)
    }

    /// Checks the result of repeating the settle. If the first one was lost, the repeat sells the
    /// same lines, and only the order's times differ.
    pub fn check_repeat(&self, result: &Value) -> Result<(), String> {
        self.payment.check_result(result)?;
        self.check_order(&result["order"])
    }
}
