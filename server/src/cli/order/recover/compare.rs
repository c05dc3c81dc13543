//! Compares a shop's paid orders with those that qiang has for the same promotions.
//!
//! Invariant: it only reads lists of orders, so it needs neither the role `admin` nor a new node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use qiang_api::reply::order_view::{ItemJson, OrderJson};
use qiang_api::reply::paid_orders::BookingOutcome;
use qiang_consumers::client::Client;
use qiang_consumers::program::Failure;
use qiang_engine::PromotionId;
use qiang_sheets::paid_orders::{PaidLine, PaidOrder};
use serde::Serialize;

use crate::cli::order::list::{OrderQuery, fetch};

pub(super) struct Comparison<'a> {
    /// The orders that are paid in qiang, and differ from the file.
    pub(super) differences: Vec<Difference>,
    /// The file's orders that are not paid in qiang.
    pub(super) lost: Vec<&'a PaidOrder>,
}

#[derive(Debug, Serialize)]
pub(super) struct Difference {
    order_id: String,
    #[serde(flatten)]
    pub(super) finding: Finding,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "finding", rename_all = "snake_case")]
pub(super) enum Finding {
    OnlyInQiang,
    OnlyInShop,
    OtherLines,
    Refused { reason: String, promotion_id: Option<PromotionId> },
}

pub(super) async fn compare<'a>(
    orders: &'a [PaidOrder],
    client: &Client,
) -> Result<Comparison<'a>, Failure> {
    let lines = orders.iter().flat_map(|order| &order.items);
    let promotion_ids: BTreeSet<&PromotionId> = lines.map(|line| &line.promotion_id).collect();

    let mut confirmed = BTreeMap::new();
    for id in promotion_ids {
        let listed = match fetch(client, &OrderQuery::in_state(id.as_str(), "confirmed")).await {
            Err(failure) if failure.has_code("promotion_not_found") => continue,
            listed => listed?.whole()?,
        };
        confirmed.extend(listed.into_iter().map(|order| (order.order_id.to_string(), order)));
    }

    let mut differences = Vec::new();
    let mut lost = Vec::new();
    for order in orders {
        match confirmed.remove(&order.order_id) {
            None => lost.push(order),
            Some(known) if has_same_lines(order, &known) => {}
            Some(_) => differences.push(Difference::of(order, Finding::OtherLines)),
        }
    }

    let only_in_qiang = |order_id| Difference { order_id, finding: Finding::OnlyInQiang };
    differences.extend(confirmed.into_keys().map(only_in_qiang));
    Ok(Comparison { differences, lost })
}

fn has_same_lines(paid: &PaidOrder, known: &OrderJson<'_>) -> bool {
    let is_known = |line: &PaidLine| known.items.iter().any(|item| is_same_line(line, item));
    paid.items.len() == known.items.len() && paid.items.iter().all(is_known)
}

/// Whether both have the same units and the same money. A line without a price has none.
fn is_same_line(line: &PaidLine, item: &ItemJson<'_>) -> bool {
    let value = |units: u32, cents: Option<u64>| u128::from(units) * u128::from(cents.unwrap_or(0));
    let added_units: u32 = item.added.iter().map(|added| added.quantity).sum();
    let added_cents: u128 = item.added.iter().map(|it| value(it.quantity, it.price_cents)).sum();
    let cents = value(item.quantity.saturating_sub(added_units), item.price_cents) + added_cents;

    let has_same_money = match &line.total {
        Some(total) if total.total_cents > 0 => {
            cents == total.total_cents.into() && item.currency.as_deref() == Some(&total.currency)
        }
        _ => cents == 0,
    };
    line.promotion_id.as_str() == &*item.promotion_id
        && line.quantity == u64::from(item.quantity)
        && has_same_money
}

impl Difference {
    pub(super) fn of(order: &PaidOrder, finding: Finding) -> Self {
        Difference { order_id: order.order_id.clone(), finding }
    }

    /// The difference that remains after a node has responded, if any.
    pub(super) fn of_outcome(order: &PaidOrder, outcome: BookingOutcome) -> Option<Self> {
        let BookingOutcome::Refused { reason, promotion_id } = outcome else {
            return None;
        };
        if reason == BookingOutcome::OTHER_LINES {
            return Some(Self::of(order, Finding::OtherLines));
        }
        Some(Self::of(order, Finding::Refused { reason, promotion_id }))
    }

    pub(super) fn sold_out(order: &PaidOrder, promotion_id: &PromotionId) -> Self {
        let promotion_id = Some(promotion_id.clone());
        Self::of(order, Finding::Refused { reason: "sold_out".to_owned(), promotion_id })
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.order_id, self.finding)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Finding::OnlyInQiang => f.write_str("paid only in qiang"),
            Finding::OnlyInShop => f.write_str("paid only in the shop"),
            Finding::OtherLines => f.write_str("paid with other lines"),
            Finding::Refused { reason, promotion_id: None } => write!(f, "refused: {reason}"),
            Finding::Refused { reason, promotion_id: Some(id) } => {
                write!(f, "refused: {reason} ({id})")
            }
        }
    }
}
