//! A settle reports a payment. Its response says which of the paid units are sold.
//!
//! Invariants:
//! - The sold and the unsold lines depend only on the payment and the final order. For each paid
//!   line, the two parts add up to that line, in units and in money.
//! - The order of the fields is part of the peer protocol.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::checkout::Payment;
use super::unsold_reason::UnsoldReason;
use crate::codec::SentSince;
use crate::ids::{OrderId, PromotionId};
use crate::model::keys::RequestKey;
use crate::model::money::LineTotal;
use crate::model::order::{Item, Order, OrderState, line_of};
use crate::protocol;

/// Confirms as much of a payment as possible, and cancels the order if that is nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settle {
    pub order_id: OrderId,
    pub payment: Payment,
    /// The keys that paid, each name once.
    pub keys: Vec<RequestKey>,
}

/// The response to a settle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settlement {
    pub sold: SettledLines,
    /// What the shop must refund. A line has no units if the buyer has only paid too much.
    pub unsold: SettledLines,
    /// It is paid, or returned and not reusable.
    pub order: Order,
    /// In the order of `unsold`, and never empty. They are not stored, so a retry may lack them.
    #[serde(with = "SentSince::<{ protocol::UNSOLD_REASONS }>")]
    pub unsold_reasons: Option<UnsoldReasons>,
}

/// The reasons of unsold lines, by promotion.
pub type UnsoldReasons = Vec<(PromotionId, UnsoldReason)>;

/// A part of a paid line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettledLine {
    pub promotion_id: PromotionId,
    pub quantity: u32,
    /// Set if the paid line has a total.
    pub total: Option<LineTotal>,
}

/// Most payments have one line.
pub type SettledLines = SmallVec<SettledLine, 1>;

impl Settle {
    /// The response without its reasons, given the final order.
    pub(crate) fn settlement(&self, order: Order) -> Box<Settlement> {
        let mut sold = SettledLines::new();
        let mut unsold = SettledLines::new();
        for (item, paid) in self.payment.lines() {
            let line = |quantity, cents| SettledLine {
                promotion_id: item.promotion_id.clone(),
                quantity,
                total: paid.map(|paid| LineTotal { cents, ..paid }),
            };

            let units = match order.state {
                OrderState::Confirmed { .. } => order.quantity_of(&item.promotion_id),
                _ => 0,
            };
            let units = units.min(item.quantity);
            let cents = paid.map_or(0, |paid| sold_cents(&order, item, paid, units));
            let rest_cents = paid.map_or(0, |paid| paid.cents - cents);

            if units > 0 {
                sold.push(line(units, cents));
            }
            if units < item.quantity || rest_cents > 0 {
                unsold.push(line(item.quantity - units, rest_cents));
            }
        }

        Box::new(Settlement { sold, unsold, order, unsold_reasons: None })
    }
}

/// The value of `units` of a paid item, but at most what was paid. If the order has no price in the
/// paid currency, it is their share of the payment.
fn sold_cents(order: &Order, item: &Item, paid: LineTotal, units: u32) -> u64 {
    if units == 0 {
        return 0;
    }
    let Some(line) = line_of(&order.items, &item.promotion_id) else {
        return 0;
    };

    let (value, of_units) = match line.price {
        Some(price) if price.currency_code() == paid.currency => {
            let values = order.lots_of(line).map(|lot| {
                u128::from(lot.price.map_or(0, |price| price.cents)) * u128::from(lot.quantity)
            });
            (values.sum(), line.quantity)
        }
        _ => (u128::from(paid.cents), item.quantity),
    };
    let share = value * u128::from(units) / u128::from(of_units);
    u64::try_from(share).map_or(paid.cents, |share| share.min(paid.cents))
}
