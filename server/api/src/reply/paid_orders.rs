//! The response of `POST /v1/paid-orders`.

use qiang_engine::command::{Code, StockChange};
use qiang_engine::{Answer, OrderId, PromotionId, Rejection};
use serde::{Deserialize, Serialize};

use crate::Problem;

#[derive(Debug, Serialize, Deserialize)]
pub struct BookingsJson {
    /// One for each order of the request, in its order.
    pub results: Vec<BookingJson>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct BookingJson {
    pub order_id: OrderId,
    #[serde(flatten)]
    pub outcome: BookingOutcome,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "lowercase")]
pub enum BookingOutcome {
    /// qiang has the order as paid, with these lines.
    Paid,
    /// Only in a dry run. The order can be booked, if the stock allows.
    Bookable {
        known: bool,
        stock: Vec<StockChange>,
    },
    Refused {
        reason: String,
        promotion_id: Option<PromotionId>,
    },
}

impl BookingOutcome {
    /// The reason for an order that is paid already, with other lines.
    pub const OTHER_LINES: &str = "other_lines";

    /// The outcome of a booking's last step.
    pub fn of(result: Result<Answer, Rejection>) -> Self {
        match result {
            Ok(Answer::Bookable(bookable)) => {
                BookingOutcome::Bookable { known: bookable.is_known, stock: bookable.stock }
            }
            Ok(_) => BookingOutcome::Paid,
            Err(rejection) => BookingOutcome::Refused {
                promotion_id: rejection.promotion_id.clone(),
                reason: reason_of(rejection),
            },
        }
    }
}

/// Four codes have a narrower meaning in a booking than in a sale.
fn reason_of(rejection: Rejection) -> String {
    match rejection.code {
        Code::OrderConfirmed => BookingOutcome::OTHER_LINES.to_owned(),
        Code::OrderReturned => "refunded".to_owned(),
        Code::PriceChanged => "no_total".to_owned(),
        Code::Ended => "may_be_purged".to_owned(),
        _ => Problem::from(rejection).code().to_owned(),
    }
}
