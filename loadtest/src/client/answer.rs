//! The status and code of a response, in a compact form. A code's name is looked up only for
//! reports.

/// The codes that are counted under their own name. The search is linear, so the most frequent come
/// first.
const NAMES: [&str; 43] = [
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
    "redis_error",
    "other",
];

/// The number of known codes.
pub(crate) const CODES: usize = NAMES.len();

/// A result code of the API, stored as an index into the known codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Code(u8);

impl Code {
    /// A grab was granted.
    pub const GRANTED: Code = Code(0);
    /// Fewer units remain than were requested.
    pub const SOLD_OUT: Code = Code(1);
    /// An idempotent replay of an earlier grant.
    pub const REPLAYED: Code = Code(2);
    /// A request other than a grab succeeded.
    pub const OK: Code = Code(3);
    /// No response arrived.
    pub const NO_ANSWER: Code = Code(31);
    /// Redis only: too few replicas acknowledged the write.
    pub const NOT_REPLICATED: Code = Code(32);
    /// Redis replied with an error.
    pub const REDIS_ERROR: Code = Code(41);
    /// A code that is not in the list of known codes.
    pub const OTHER: Code = Code(42);

    /// Looks up a code by name.
    pub fn of(name: &[u8]) -> Self {
        let at = NAMES.iter().position(|known| known.as_bytes() == name);
        at.map_or(Self::OTHER, |at| Code(at as u8))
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
    pub(crate) fn all() -> impl Iterator<Item = Code> {
        (0..CODES as u8).map(Code)
    }
}

/// The result of one request, or of one grab in a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status, or its equivalent for a Redis reply.
    pub status: u16,
    /// The result code.
    pub code: Code,
}

impl Answer {
    /// The connection was lost before a response arrived.
    pub const NONE: Answer = Answer {
        status: 0,
        code: Code::NO_ANSWER,
    };

    /// Whether the request succeeded.
    pub fn is_success(self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Whether the request may or may not have taken effect: there was no response, or a 5xx status
    /// such as `outcome_unknown`. The exception is `unavailable`, which guarantees no effect.
    pub fn is_unknown(self) -> bool {
        self.status == 0 || (self.status >= 500 && self.code != Code::of(b"unavailable"))
    }

    /// Whether the response implies that the order does not exist. An order that was granted must
    /// never get such a response. Refusals for the promotion's state, channel or rate limit are not
    /// included, because the server checks those before it looks up the order.
    pub fn denies_the_order(self) -> bool {
        const DENIALS: [&str; 6] = [
            "sold_out",
            "pin_limit",
            "ip_limit",
            "order_limit",
            "order_mismatch",
            "order_not_found",
        ];
        !self.is_success() && DENIALS.contains(&self.code.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_told_by_their_names() {
        for (code, name) in [
            (Code::GRANTED, "granted"),
            (Code::SOLD_OUT, "sold_out"),
            (Code::REPLAYED, "replayed"),
            (Code::OK, "ok"),
            (Code::NO_ANSWER, "no_answer"),
            (Code::NOT_REPLICATED, "not_replicated"),
            (Code::REDIS_ERROR, "redis_error"),
            (Code::OTHER, "other"),
        ] {
            assert_eq!((code.as_str(), Code::of(name.as_bytes())), (name, code));
        }
        assert_eq!(Code::of(b"something_new"), Code::OTHER);
        assert!(Code::all().all(|code| Code::of(code.as_str().as_bytes()) == code));
    }

    #[test]
    fn what_was_refused_is_not_unknown() {
        let answer = |status, code: &str| Answer {
            status,
            code: Code::of(code.as_bytes()),
        };
        assert!(answer(504, "outcome_unknown").is_unknown());
        assert!(answer(500, "internal").is_unknown());
        assert!(Answer::NONE.is_unknown());
        assert!(!answer(503, "unavailable").is_unknown());
        assert!(!answer(409, "sold_out").is_unknown());
        assert!(answer(409, "sold_out").denies_the_order());
        assert!(!answer(409, "stopped").denies_the_order());
        assert!(!answer(429, "overloaded").denies_the_order());
    }
}
