//! Finds the relevant JSON fields of a response without parsing all of it.
//!
//! A field name cannot match inside a string, because quotes in strings are escaped.

use memchr::memmem::Finder;

use super::{OrderState, ResponseCode, ResponseStatus};

/// Searchers for the field names. They are built once, because building costs more than a search.
#[derive(Debug)]
pub(super) struct FieldFinder {
    code: Finder<'static>,
    replayed: Finder<'static>,
    state: Finder<'static>,
    order: Finder<'static>,
    nothing_unsold: Finder<'static>,
    pub(super) status: Finder<'static>,
}

impl Default for FieldFinder {
    fn default() -> Self {
        Self {
            code: Finder::new(b"\"code\":\""),
            replayed: Finder::new(b"\"replayed\":true"),
            state: Finder::new(b"\"state\":\""),
            order: Finder::new(b"\"order_id\":\""),
            nothing_unsold: Finder::new(b"\"unsold\":[]"),
            status: Finder::new(b"\"status\":"),
        }
    }
}

impl FieldFinder {
    /// The `code` field of an error response.
    pub(super) fn code(&self, problem: &[u8]) -> ResponseCode {
        let Some(at) = self.code.find(problem) else {
            return ResponseCode::OTHER;
        };
        let rest = &problem[at + self.code.needle().len()..];
        let end = memchr::memchr(b'"', rest).unwrap_or(rest.len());
        ResponseCode::of(&rest[..end])
    }

    /// Returns whether a successful response is a new grant or an idempotent replay, as a code.
    pub(super) fn grant(&self, granted: &[u8]) -> ResponseCode {
        if self.replayed.find(granted).is_some() {
            ResponseCode::REPLAYED
        } else {
            ResponseCode::GRANTED
        }
    }

    /// The result of a settle with status 200, or `None` if it does not show the order `id`. Unsold
    /// units count as a refusal, because the load pays only for units that it holds.
    pub(super) fn settlement(&self, body: &[u8], id: &[u8]) -> Option<ResponseStatus> {
        let order = &body[self.order.find(body)?..];
        let state = self.state(order)?;

        let is_sold = state == OrderState::Confirmed && self.nothing_unsold.find(body).is_some();
        let response = if is_sold {
            ResponseStatus::of_order(state)
        } else {
            ResponseStatus::new(409, ResponseCode::UNSOLD)
        };
        starts_with_id(order, self.order.needle(), id).then_some(response)
    }

    /// The `state` field of an order.
    pub(super) fn state(&self, order: &[u8]) -> Option<OrderState> {
        let at = self.state.find(order)? + self.state.needle().len();
        OrderState::of_initial(*order.get(at)?)
    }
}

/// Whether `text` starts with `before`, followed by the id and a quote.
pub(super) fn starts_with_id(text: &[u8], before: &[u8], id: &[u8]) -> bool {
    text.strip_prefix(before)
        .and_then(|rest| rest.strip_prefix(id))
        .is_some_and(|rest| rest.first() == Some(&b'"'))
}
