//! Parses grabs sent with `GRAB` or the published script, and writes their replies. The fast path
//! submits them.
//!
//! Invariant: a grab has the same meaning as over HTTP, and is counted once, by outcome.

use std::time::Duration;

use hyper::Method;
use qiang_engine::command::{Grab, Granted};

use super::reply::Replies;
use super::script;
use super::session::Session;
use crate::api::grabs::result_label;
use crate::api::reply::order_view::granted_body;
use crate::api::request::grab_body::{GrabFields, parse_grab_fields};
use crate::api::{Problem, Route, ServerContext};

/// The reply format of a grab.
#[derive(Debug, Clone, Copy)]
pub(crate) enum GrabReplyFormat {
    /// The same JSON as over HTTP.
    Json,
    /// The script's numeric result code.
    Number { as_text: bool },
}

/// The parsed grab or the reason why it is rejected, and the reply format.
pub(crate) type ParsedGrab = (Result<Grab, Problem>, GrabReplyFormat);

/// `GRAB order pin ip channel promotion quantity [promotion quantity …]`
pub(super) fn grab(args: &[&[u8]], session: &Session, context: &ServerContext) -> ParsedGrab {
    let (about, items) = args.split_at(5);
    let (items, rest) = items.as_chunks();
    let grab = GrabFields {
        order_id: about[1],
        pin: about[2],
        ip: about[3],
        channel: about[4],
    };
    let read = || {
        session.check(context, Route::Grabs, &Method::POST)?;
        if !rest.is_empty() {
            let what = "the last promotion has no quantity";
            return Err(Problem::invalid("items", what));
        }
        parse_grab_fields(&grab, items.iter().map(|[id, quantity]| (*id, *quantity)))
    };
    (read(), GrabReplyFormat::Json)
}

/// Parses a call of the published script.
pub(super) fn call(args: &[&[u8]], session: &Session, context: &ServerContext) -> ParsedGrab {
    let admitted = session.check(context, Route::Grabs, &Method::POST);
    let grab = admitted.and_then(|()| script::parse_grab(args));
    let as_text = script::wants_text(args);
    (grab, GrabReplyFormat::Number { as_text })
}

/// Appends the reply to a grab and counts it in the metrics.
pub(crate) fn write_grab_reply(
    context: &ServerContext,
    outcome: &Result<Granted, Problem>,
    format: GrabReplyFormat,
    took: Duration,
    out: &mut Vec<u8>,
) {
    let (status, code) = match outcome {
        Ok(granted) => (200, result_label(granted)),
        Err(problem) => (problem.status(), problem.code()),
    };
    context.metrics.on_grab(code);
    let route = Route::Grabs.name();
    context.metrics.on_request(route, status, code, took);
    Replies::append(out, |replies| match (outcome, format) {
        (Ok(granted), GrabReplyFormat::Json) => replies.bulk(&granted_body(granted)),
        (Ok(_), GrabReplyFormat::Number { as_text }) => script::write_number(1, as_text, replies),
        (Err(problem), GrabReplyFormat::Json) => replies.problem(problem),
        (Err(problem), GrabReplyFormat::Number { as_text }) => match script::result_code(problem) {
            Some(number) => script::write_number(number, as_text, replies),
            None => replies.problem(problem),
        },
    });
}
