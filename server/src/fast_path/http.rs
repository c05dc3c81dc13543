//! HTTP on the front: `POST /v1/grabs` in its usual form, and its answers.
//!
//! Invariant: whoever is served here cannot tell it from hyper's path, but by the time it takes.

use std::time::Duration;

use hyper::Method;
use hyper::header::HeaderValue;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use qiang_engine::command::Granted;

use super::http_request;
use super::protocol::{Found, Shape};
use crate::api::grabs::reply_to_grab;
use crate::api::request::grab_body::parse_grab;
use crate::api::{Http, Problem, Route};

/// What the answers of one round say whatever they answer: the time, and who leads.
#[derive(Debug, Default)]
pub(super) struct Present {
    /// The value of `Date`.
    date: String,
    second: i64,
    /// Who leads, where it is another node.
    leader: Option<HeaderValue>,
    /// Where a body is written until its length is known.
    body: Vec<u8>,
}

impl Present {
    pub(super) fn renew(&mut self, http: &Http) {
        self.leader = http.leader_elsewhere();
        let now = Timestamp::now();
        if now.as_second() != self.second {
            self.second = now.as_second();
            let date = DateTimePrinter::new().timestamp_to_rfc9110_string(&now);
            self.date = date.expect("a clock's year has four digits");
        }
    }
}

/// Looks at `input`, which is not empty.
pub(super) fn find(http: &Http, input: &[u8]) -> Found {
    // Whoever is to go elsewhere is told so by hyper's path.
    if http.service.draining() {
        return Found::Other;
    }
    let request = match http_request::find(input) {
        http_request::Found::Grab(request) => request,
        http_request::Found::Part => return Found::Part,
        http_request::Found::Other => return Found::Other,
    };
    let caller = &request.caller;
    let admitted = http.authorize(Route::Grabs, &Method::POST, caller);
    let to_admin = http.door.is_admin(caller);
    Found::Grab {
        length: request.length,
        grab: admitted.and_then(|()| parse_grab(request.body)),
        shape: Shape::Http { to_admin },
    }
}

/// The answer to a grab.
pub(super) struct Answer {
    pub(super) outcome: Result<Granted, Problem>,
    pub(super) to_admin: bool,
    /// It tells the client to go elsewhere.
    pub(super) closes: bool,
    pub(super) took: Duration,
}

impl Answer {
    /// Appends it, and counts it.
    pub(super) fn write(self, http: &Http, present: &mut Present, out: &mut Vec<u8>) {
        present.body.clear();
        let mut reply = reply_to_grab(http, self.outcome, || self.to_admin, &mut present.body);
        reply.leader.clone_from(&present.leader);
        reply.close |= self.closes;
        let route = Route::Grabs.name();
        http.metrics
            .on_request(route, reply.status, reply.code, self.took);
        reply.write(&present.date, &present.body, out);
    }
}
