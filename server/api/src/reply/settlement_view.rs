//! The JSON view of a settle's response.

use qiang_engine::PromotionId;
use qiang_engine::command::{SettledLine, Settlement, UnsoldReason};
use serde::{Serialize, Serializer};

use super::order_view::OrderJson;

/// Which of the paid units are sold.
#[derive(Debug, Serialize)]
pub struct SettlementJson<'a> {
    #[serde(serialize_with = "lines")]
    sold: &'a [SettledLine],
    #[serde(serialize_with = "lines")]
    unsold: &'a [SettledLine],
    #[serde(serialize_with = "reasons", skip_serializing_if = "<[_]>::is_empty")]
    unsold_reasons: &'a [(PromotionId, UnsoldReason)],
    order: OrderJson<'a>,
}

#[derive(Serialize)]
struct LineJson<'a> {
    promotion_id: &'a PromotionId,
    quantity: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    total_cents: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    currency: Option<&'a str>,
}

impl<'a> From<&'a Settlement> for SettlementJson<'a> {
    fn from(settlement: &'a Settlement) -> Self {
        SettlementJson {
            sold: &settlement.sold,
            unsold: &settlement.unsold,
            unsold_reasons: settlement.unsold_reasons.as_deref().unwrap_or_default(),
            order: OrderJson::from(&settlement.order),
        }
    }
}

fn reasons<S: Serializer>(
    reasons: &[(PromotionId, UnsoldReason)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_map(reasons.iter().map(|(id, reason)| (id, reason.as_str())))
}

fn lines<S: Serializer>(lines: &[SettledLine], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(lines.iter().map(|line| LineJson {
        promotion_id: &line.promotion_id,
        quantity: line.quantity,
        total_cents: line.total.map(|total| total.cents),
        currency: line.total.as_ref().map(|total| total.currency.as_str()),
    }))
}
