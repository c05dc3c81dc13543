//! What the order requests of all protocols share: cancel reasons and the JSON response.

use qiang_engine::command::{Code, Rejection};
use qiang_engine::order::{Order, OrderState, ReturnReason};
use serde::de::{Deserialize, Deserializer, Error, Unexpected};

use super::reply::order_view::OrderJson;
use super::reply::response::{ApiResult, Reply};

/// A cancel reason that clients may give. Only the engine sets `expired`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CancelReason(pub(crate) ReturnReason);

impl CancelReason {
    /// Looks up a reason by name.
    pub(crate) fn of(name: &str) -> Option<Self> {
        const KNOWN: [ReturnReason; 3] = [
            ReturnReason::User,
            ReturnReason::Stock,
            ReturnReason::Downstream,
        ];
        let known = KNOWN.into_iter().find(|known| known.as_str() == name);
        known.map(CancelReason)
    }
}

impl<'de> Deserialize<'de> for CancelReason {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        CancelReason::of(&text).ok_or_else(|| {
            let expected = "one of \"user\", \"stock\", \"downstream\"";
            D::Error::invalid_value(Unexpected::Str(&text), &expected)
        })
    }
}

/// Builds the JSON response for an order.
///
/// # Errors
/// 404 for an order that an old log left in the tentative state.
pub(crate) fn order_reply(order: &Order) -> ApiResult {
    if order.state == OrderState::Tentative {
        return Err(Rejection::new(Code::OrderNotFound, None).into());
    }
    Ok(Reply::json(200, &OrderJson::from(order)))
}
