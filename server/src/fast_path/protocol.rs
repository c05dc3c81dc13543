//! The parse result that both protocols return to a connection.

use qiang_engine::command::Grab;

use crate::api::Problem;
use crate::redis;

/// What the start of a connection's input contains.
pub(super) enum Parsed {
    /// A complete grab.
    Grab {
        /// The length of the request in bytes.
        length: usize,
        /// The parsed grab, or the reason why it is rejected.
        grab: Result<Grab, Problem>,
        format: ReplyFormat,
    },
    /// An incomplete request.
    Incomplete,
    /// A request that is not a grab.
    Other,
}

/// The response format of a grab.
#[derive(Debug, Clone, Copy)]
pub(super) enum ReplyFormat {
    Http { to_admin: bool },
    Redis(redis::GrabReplyFormat),
}
