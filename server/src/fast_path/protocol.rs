//! What a connection is told of its bytes, whichever protocol they are in.

use qiang_engine::command::Grab;

use crate::api::Problem;
use crate::redis;

/// What the bytes of a connection begin with.
pub(super) enum Parsed {
    /// A whole grab.
    Grab {
        /// Its bytes.
        length: usize,
        /// What it asks for, or why it may not.
        grab: Result<Grab, Problem>,
        format: ReplyFormat,
    },
    /// The beginning of something.
    Incomplete,
    /// Something else.
    Other,
}

/// How a grab is answered.
#[derive(Debug, Clone, Copy)]
pub(super) enum ReplyFormat {
    Http { to_admin: bool },
    Redis(redis::GrabReplyFormat),
}
