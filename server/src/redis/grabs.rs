//! Grabs, by `GRAB` and by the published script: what they mean, and how they are answered. The
//! front asks for them.
//!
//! Invariant: a grab means what it means over HTTP, and is counted once by its outcome.

use std::time::Duration;

use hyper::Method;
use qiang_engine::command::{Grab, Granted};

use super::reply::Replies;
use super::script;
use super::session::Session;
use crate::api::grabs::word;
use crate::api::reply::order_view::granted_body;
use crate::api::request::grab_body::{Words as GrabWords, parse_words};
use crate::api::{Http, Problem, Route};

/// How a grab is answered.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Shape {
    /// With what HTTP answers.
    Json,
    /// With the script's number.
    Number { as_text: bool },
}

/// What a grab asks for, or why it may not, and how it is answered.
pub(crate) type Asked = (Result<Grab, Problem>, Shape);

/// `GRAB order pin ip channel promotion quantity [promotion quantity …]`
pub(super) fn grab(words: &[&[u8]], session: &Session, http: &Http) -> Asked {
    let (about, items) = words.split_at(5);
    let (items, rest) = items.as_chunks();
    let grab = GrabWords {
        order_id: about[1],
        pin: about[2],
        ip: about[3],
        channel: about[4],
    };
    let read = || {
        session.check(http, Route::Grabs, &Method::POST)?;
        if !rest.is_empty() {
            let what = "the last promotion has no quantity";
            return Err(Problem::invalid("items", what));
        }
        parse_words(&grab, items.iter().map(|[id, quantity]| (*id, *quantity)))
    };
    (read(), Shape::Json)
}

/// A call of the published script.
pub(super) fn call(words: &[&[u8]], session: &Session, http: &Http) -> Asked {
    let admitted = session.check(http, Route::Grabs, &Method::POST);
    let grab = admitted.and_then(|()| script::parse_grab(words));
    let as_text = script::wants_text(words);
    (grab, Shape::Number { as_text })
}

/// Appends the answer to a grab, and counts it.
pub(crate) fn answer_grab(
    http: &Http,
    outcome: &Result<Granted, Problem>,
    shape: Shape,
    took: Duration,
    out: &mut Vec<u8>,
) {
    let (status, code) = match outcome {
        Ok(granted) => (200, word(granted)),
        Err(problem) => (problem.status(), problem.code()),
    };
    http.metrics.on_grab(code);
    let route = Route::Grabs.name();
    http.metrics.on_request(route, status, code, took);
    Replies::append(out, |replies| match (outcome, shape) {
        (Ok(granted), Shape::Json) => replies.bulk(&granted_body(granted)),
        (Ok(_), Shape::Number { as_text }) => script::answer(1, as_text, replies),
        (Err(problem), Shape::Json) => replies.problem(problem),
        (Err(problem), Shape::Number { as_text }) => match script::number_of(problem) {
            Some(number) => script::answer(number, as_text, replies),
            None => replies.problem(problem),
        },
    });
}
