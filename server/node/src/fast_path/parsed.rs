//! The parse result that both protocols return to a connection.

use qiang_api::Problem;
use qiang_engine::Command;

use super::http::HttpFormat;
use super::http_request::HttpRequest;
use crate::redis::RedisFormat;

/// What the start of a connection's input contains.
pub(super) enum Parsed<'a> {
    /// A complete sale request.
    Sale {
        /// The length of the request in bytes.
        length: usize,
        /// The engine's command, or the reason why the request is rejected.
        command: Result<Command, Problem>,
        format: ResponseFormat,
    },
    /// A complete request for availability. It needs no command.
    Availability(HttpRequest<'a>),
    /// A complete `POST /v1/batch`. Its handler sends its commands.
    Batch(HttpRequest<'a>),
    /// An incomplete request.
    Incomplete,
    /// Any other request.
    Other,
}

/// How the result of a sale request is written.
#[derive(Debug)]
pub(super) enum ResponseFormat {
    Http(HttpFormat),
    Redis(RedisFormat),
}
