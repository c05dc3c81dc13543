//! An order on which the shop and qiang differ, as the command reports it.

use std::fmt;

use qiang_api::reply::paid_orders::BookingOutcome;
use qiang_engine::PromotionId;
use qiang_engine::money::{Mismatch, PaidUnits};
use qiang_sheets::paid_orders::PaidOrder;
use serde::Serialize;

use crate::cli::cells::money_cell;

const WHOLE_CART: &str =
    "none of its lines is booked. If this one cannot be sold, remove it and book again";

#[derive(Debug, Serialize)]
pub(super) struct Difference {
    order_id: String,
    #[serde(flatten)]
    pub(super) finding: Finding,
    /// What differs.
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
    /// Whether it shows that the export is wrong, so that its other orders may be wrong too.
    #[serde(rename = "contradiction", skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_contradiction: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "finding", rename_all = "snake_case")]
pub(super) enum Finding {
    OnlyInQiang,
    OnlyInShop,
    OtherLines,
    Refused { reason: String, promotion_id: Option<PromotionId> },
}

impl Difference {
    pub(super) fn of(order_id: &str, finding: Finding) -> Self {
        Difference { order_id: order_id.to_owned(), finding, detail: None, is_contradiction: false }
    }

    /// Adds why an order that qiang lacks as paid may be wrong.
    pub(super) fn with_contradiction(self, detail: Option<String>) -> Self {
        Difference { is_contradiction: detail.is_some(), detail: detail.or(self.detail), ..self }
    }

    pub(super) fn other_lines(order: &PaidOrder, mismatch: &Mismatch) -> Self {
        let Mismatch { stated, known } = mismatch;
        let detail = format!(
            "{} has {} in the file, and {} in qiang",
            stated.promotion_id,
            units_text(stated),
            units_text(known)
        );
        Difference {
            detail: Some(detail),
            is_contradiction: mismatch.is_contradiction(),
            ..Self::of(&order.order_id, Finding::OtherLines)
        }
    }

    /// The difference that remains after a node has responded, if any.
    pub(super) fn of_outcome(order: &PaidOrder, outcome: BookingOutcome) -> Option<Self> {
        let BookingOutcome::Refused { reason, promotion_id } = outcome else {
            return None;
        };
        if reason == BookingOutcome::OTHER_LINES {
            return Some(Self::of(&order.order_id, Finding::OtherLines));
        }
        Some(Self::refused(order, &reason, promotion_id.as_ref()))
    }

    /// An order that cannot be booked. `promotion_id` is the sale or pool that refuses it, if any.
    pub(super) fn refused(
        order: &PaidOrder,
        reason: &str,
        promotion_id: Option<&PromotionId>,
    ) -> Self {
        let has_other_lines = promotion_id.is_some() && order.items.len() > 1;
        let finding =
            Finding::Refused { reason: reason.to_owned(), promotion_id: promotion_id.cloned() };
        Difference {
            detail: has_other_lines.then(|| WHOLE_CART.to_owned()),
            ..Self::of(&order.order_id, finding)
        }
    }
}

/// For example, `2 units for 9.90 EUR`.
fn units_text(line: &PaidUnits) -> String {
    let totals: Vec<String> =
        line.totals.iter().map(|total| money_cell(total.cents, total.currency.as_str())).collect();
    let money = if totals.is_empty() { "nothing".to_owned() } else { totals.join(" plus ") };
    match line.units {
        0 => "no units".to_owned(),
        1 => format!("1 unit for {money}"),
        units => format!("{units} units for {money}"),
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.order_id, self.finding)?;
        if let Some(detail) = &self.detail {
            write!(f, ": {detail}")?;
        }
        if self.is_contradiction {
            f.write_str(" (contradiction)")?;
        }
        Ok(())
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
