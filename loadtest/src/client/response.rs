//! The status and code of a response, in a compact form. A code's name is looked up only for
//! reports.

/// The codes that are counted under their own name. The search is linear, so the most frequent come
/// first.
const NAMES: [&str; 46] = [
    "granted",
    "sold_out",
    "replayed",
    "ok",
    "overloaded",
    "rate_limited",
    "pin_limit",
    "ip_limit",
    "order_limit",
    "order_returned",
    "order_confirmed",
    "order_not_found",
    "order_mismatch",
    "outcome_unknown",
    "unavailable",
    "promotion_not_found",
    "not_started",
    "ended",
    "stopped",
    "deleted",
    "channel_closed",
    "ambiguous_order",
    "invalid_request",
    "body_too_large",
    "not_found",
    "method_not_allowed",
    "request_timeout",
    "internal",
    "not_ready",
    "unauthorised",
    "forbidden",
    "no_answer",
    "not_replicated",
    "flows_forgotten",
    "shard_not_found",
    "promotion_exists",
    "insufficient_remaining",
    "version_conflict",
    "cluster_refused",
    "recovery_refused",
    "unpaid_limit",
    "memory_full",
    "disk_full",
    "redis_error",
    "other",
    "unsold",
];

/// The number of known codes.
pub(crate) const CODES: usize = NAMES.len();

/// A result code of the API, stored as an index into the known codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResponseCode(u8);

impl ResponseCode {
    /// A grab was granted.
    pub const GRANTED: ResponseCode = ResponseCode(0);
    /// Fewer units remain than were requested.
    pub const SOLD_OUT: ResponseCode = ResponseCode(1);
    /// An idempotent replay of an earlier grant.
    pub const REPLAYED: ResponseCode = ResponseCode(2);
    /// A request other than a grab succeeded.
    pub const OK: ResponseCode = ResponseCode(3);
    /// No response arrived.
    pub const NO_ANSWER: ResponseCode = ResponseCode(31);
    /// Redis only: too few replicas acknowledged the write.
    pub const NOT_REPLICATED: ResponseCode = ResponseCode(32);
    /// Redis replied with an error.
    pub const REDIS_ERROR: ResponseCode = ResponseCode(43);
    /// A code that is not in the list of known codes.
    pub const OTHER: ResponseCode = ResponseCode(44);
    /// A settle did not sell all paid units.
    pub const UNSOLD: ResponseCode = ResponseCode(45);

    /// Looks up a code by name.
    pub fn of(name: &[u8]) -> Self {
        NAMES
            .iter()
            .position(|known| known.as_bytes() == name)
            .map_or(Self::OTHER, |index| ResponseCode(index as u8))
    }

    /// The code's name.
    pub fn as_str(self) -> &'static str {
        NAMES[self.index()]
    }

    /// The code's index in a table of all codes.
    pub(crate) fn index(self) -> usize {
        usize::from(self.0)
    }

    /// All codes.
    pub(crate) fn all() -> impl Iterator<Item = ResponseCode> {
        (0..CODES as u8).map(ResponseCode)
    }
}

/// The state of an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrderState {
    /// Reserved and unpaid.
    Held,
    /// Paid.
    Confirmed,
    /// Released.
    Returned,
}

impl OrderState {
    /// The state whose name starts with `letter`. `q3.lua` stores only this letter.
    pub fn of_initial(letter: u8) -> Option<Self> {
        match letter {
            b'h' => Some(OrderState::Held),
            b'c' => Some(OrderState::Confirmed),
            b'r' => Some(OrderState::Returned),
            _ => None,
        }
    }
}

/// The result of one request, or of one grab in a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResponseStatus {
    /// The HTTP status, or its equivalent for a Redis reply.
    pub status: u16,
    /// The result code.
    pub code: ResponseCode,
    /// The order's state, if the response shows it.
    pub state: Option<OrderState>,
}

impl ResponseStatus {
    /// The connection was lost before a response arrived.
    pub const NONE: ResponseStatus = ResponseStatus::new(0, ResponseCode::NO_ANSWER);

    /// A result that shows no order.
    pub const fn new(status: u16, code: ResponseCode) -> Self {
        Self { status, code, state: None }
    }

    /// A success that shows an order in `state`.
    pub fn of_order(state: OrderState) -> Self {
        Self { state: Some(state), ..Self::new(200, ResponseCode::OK) }
    }

    /// The result for a Redis error. qiang starts its errors with their code in capitals. Any other
    /// error leaves the outcome unknown.
    pub(super) fn of_redis_error(message: &[u8]) -> Self {
        let word = &message[..memchr::memchr(b' ', message).unwrap_or(message.len())];
        let is_named = |code: &ResponseCode| code.as_str().as_bytes().eq_ignore_ascii_case(word);
        let code = ResponseCode::all().find(is_named).unwrap_or(ResponseCode::REDIS_ERROR);

        let status = match code.as_str() {
            "internal" | "redis_error" => 500,
            "unavailable" | "not_ready" => 503,
            "outcome_unknown" => 504,
            _ => 409,
        };
        Self::new(status, code)
    }

    /// Whether the request succeeded.
    pub fn is_success(self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Whether the request may or may not have taken effect: there was no response, or a 5xx status
    /// such as `outcome_unknown`. The exception is `unavailable`, which guarantees no effect.
    pub fn is_unknown(self) -> bool {
        self.status == 0 || (self.status >= 500 && self.code != ResponseCode::of(b"unavailable"))
    }

    /// Whether a retry may get a result.
    pub fn is_temporary(self) -> bool {
        matches!(self.status, 0 | 429 | 500..)
    }

    /// Whether the response implies that the order does not exist. An order that was granted must
    /// never get such a response. Refusals for the promotion's state, channel or rate limit are not
    /// included, because the server checks those before it looks up the order.
    pub fn denies_order(self) -> bool {
        const DENIALS: [&str; 7] = [
            "sold_out",
            "pin_limit",
            "ip_limit",
            "order_limit",
            "order_mismatch",
            "order_not_found",
            "unsold",
        ];
        !self.is_success() && DENIALS.contains(&self.code.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_round_trip_through_their_names() {
        for (code, name) in [
            (ResponseCode::GRANTED, "granted"),
            (ResponseCode::SOLD_OUT, "sold_out"),
            (ResponseCode::REPLAYED, "replayed"),
            (ResponseCode::OK, "ok"),
            (ResponseCode::NO_ANSWER, "no_answer"),
            (ResponseCode::NOT_REPLICATED, "not_replicated"),
            (ResponseCode::REDIS_ERROR, "redis_error"),
            (ResponseCode::OTHER, "other"),
            (ResponseCode::UNSOLD, "unsold"),
        ] {
            assert_eq!((code.as_str(), ResponseCode::of(name.as_bytes())), (name, code));
        }
        assert_eq!(ResponseCode::of(b"something_new"), ResponseCode::OTHER);
        assert!(ResponseCode::all().all(|code| ResponseCode::of(code.as_str().as_bytes()) == code));
    }

    #[test]
    fn a_refusal_is_not_an_unknown_outcome() {
        let response =
            |status, code: &str| ResponseStatus::new(status, ResponseCode::of(code.as_bytes()));
        assert!(response(504, "outcome_unknown").is_unknown());
        assert!(response(500, "internal").is_unknown());
        assert!(ResponseStatus::NONE.is_unknown());
        assert!(!response(503, "unavailable").is_unknown());
        assert!(!response(409, "sold_out").is_unknown());
        assert!(response(409, "sold_out").denies_order());
        assert!(!response(409, "stopped").denies_order());
        assert!(!response(429, "overloaded").denies_order());
    }
}
