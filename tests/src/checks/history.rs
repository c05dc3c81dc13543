//! Records each client call with its timing and result, as input for the linearizability checker,
//! [`crate::check`].
//!
//! Invariant: a call's start and end times enclose everything that the product did for it. If the
//! client cannot know the outcome, the call is recorded as unknown, never as failed.

use std::fmt;
use std::io::ErrorKind;
use std::sync::Mutex;
use std::time::Instant;

use serde_json::{Value, json};

use crate::{Client, Response};

/// One call by one client, on one promotion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The client's number. Each client makes one call at a time.
    pub client: u64,
    /// The promotion.
    pub promotion: String,
    /// When it was sent, in nanoseconds on the recorder's monotonic clock.
    pub invoked_ns: u64,
    /// When the response was read or the client timed out, on the same clock.
    pub completed_ns: u64,
    /// The operation and its result.
    pub event: Event,
}

/// An operation on a promotion, and its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A grab or a reserve. All grabs of one order are the same request.
    Grab {
        /// The order's id.
        order: String,
        /// The requested units.
        quantity: u64,
        /// The result.
        outcome: GrabOutcome,
    },
    /// A cancel, which releases the order's units.
    Return {
        /// The order's id.
        order: String,
        /// The result.
        outcome: ReturnOutcome,
    },
    /// A settle that pays for all units of a reserved order.
    Settle {
        /// The order's id.
        order: String,
        /// The result.
        outcome: SettleOutcome,
    },
    /// A read of the promotion.
    Read {
        /// The remaining units in the response, or `None` if there was no response.
        remaining: Option<u64>,
    },
}

impl Event {
    /// The order id, unless this is a read.
    pub fn order(&self) -> Option<&str> {
        match self {
            Self::Grab { order, .. } | Self::Return { order, .. } | Self::Settle { order, .. } => {
                Some(order)
            }
            Self::Read { .. } => None,
        }
    }
}

/// The result of a grab.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrabOutcome {
    /// The grab was granted.
    Granted {
        /// The remaining units right after the grant.
        remaining: u64,
    },
    /// The order had already been granted, and the original response was replayed.
    Replayed {
        /// The remaining units right after the original grant.
        remaining: u64,
    },
    /// A reserve was replayed: the order is held and unpaid, by this call or an earlier one. The
    /// response has the stock of now, so it says nothing about the grant.
    Held,
    /// A reserve was refused, because the order is paid.
    OrderPaid,
    /// Fewer units remained than were requested.
    SoldOut {
        /// Units that remained.
        remaining: u64,
    },
    /// The order had already been released, so it can never be granted again.
    OrderReturned,
    /// The grab may take effect at any time after it was sent, or never.
    Unknown,
    /// The grab definitely had no effect.
    NotDone,
}

impl GrabOutcome {
    /// Whether the order was granted, or may still be.
    fn may_be_granted(self) -> bool {
        match self {
            Self::Granted { .. }
            | Self::Replayed { .. }
            | Self::Held
            | Self::OrderPaid
            | Self::Unknown => true,
            Self::SoldOut { .. } | Self::OrderReturned | Self::NotDone => false,
        }
    }
}

/// The result of a cancel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReturnOutcome {
    /// The order was released by this call or an earlier one.
    Returned,
    /// The order was never granted.
    NotHeld,
    /// The order is paid, so the cancel was refused.
    OrderPaid,
    /// The cancel may take effect at any time after it was sent, or never.
    Unknown,
    /// The cancel definitely had no effect.
    NotDone,
}

/// The result of a settle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SettleOutcome {
    /// All units are sold, by this call or an earlier one.
    Sold,
    /// The order had been released, so nothing is sold.
    Unsold,
    /// The order was never granted.
    NotHeld,
    /// The settle may take effect at any time after it was sent, or never.
    Unknown,
    /// The settle definitely had no effect.
    NotDone,
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (client, event) = (self.client, &self.event);
        let (from, to) = (ms(self.invoked_ns), ms(self.completed_ns));
        write!(f, "client {client}, {from:.3} to {to:.3} ms: {event}")
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Grab { order, quantity, outcome } => {
                write!(f, "grab {order} of {quantity} -> {outcome:?}")
            }
            Self::Return { order, outcome } => write!(f, "return {order} -> {outcome:?}"),
            Self::Settle { order, outcome } => write!(f, "settle {order} -> {outcome:?}"),
            Self::Read { remaining: Some(remaining) } => write!(f, "read -> {remaining}"),
            Self::Read { remaining: None } => f.write_str("read -> no response"),
        }
    }
}

fn ms(ns: u64) -> f64 {
    ns as f64 / 1e6
}

/// Records the calls of concurrent clients on one monotonic clock.
#[derive(Debug)]
pub struct Recorder {
    started: Instant,
    calls: Mutex<Vec<Call>>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self::new()
    }
}

impl Recorder {
    /// Creates an empty recorder whose clock starts now.
    pub fn new() -> Self {
        Self { started: Instant::now(), calls: Mutex::new(Vec::new()) }
    }

    /// Makes a call and records it, with the times just before and after.
    ///
    /// If `call` panics, it is not recorded although it may have had an effect. The test has
    /// already failed in that case.
    pub fn record(&self, client: u64, promotion: &str, call: impl FnOnce() -> Event) -> Event {
        let invoked_ns = self.now_ns();
        let event = call();
        let completed_ns = self.now_ns();
        let call = Call {
            client,
            promotion: promotion.to_owned(),
            invoked_ns,
            completed_ns,
            event: event.clone(),
        };
        self.calls.lock().expect("the lock is not poisoned").push(call);
        event
    }

    /// Sends a single-item grab to `node` and records it.
    ///
    /// If the leader dies before it responds, the forwarding node retries the grab itself and may
    /// get a replay. So a replay is recorded as the grant if no earlier call can have granted the
    /// order.
    pub fn grab(
        &self,
        client: u64,
        node: &Client,
        (promotion, order, quantity): (&str, &str, u64),
    ) -> GrabOutcome {
        let mut seen = GrabOutcome::Unknown;
        self.record(client, promotion, || {
            let body = grab_body(promotion, order, quantity);
            seen = match grab_outcome(node.try_post("/v1/grabs", &body)) {
                GrabOutcome::Replayed { remaining } if !self.may_be_granted(order) => {
                    GrabOutcome::Granted { remaining }
                }
                seen => seen,
            };
            Event::Grab { order: order.to_owned(), quantity, outcome: seen }
        });
        seen
    }

    /// Sends a single-item reserve to `node` and records it.
    pub fn reserve(
        &self,
        client: u64,
        node: &Client,
        (promotion, order, quantity): (&str, &str, u64),
    ) {
        self.record(client, promotion, || {
            let mut body = grab_body(promotion, order, quantity);
            (body["replace"], body["revision"]) = (true.into(), 1.into());
            let outcome = match grab_outcome(node.try_post("/v1/grabs", &body)) {
                GrabOutcome::Replayed { .. } => GrabOutcome::Held,
                outcome => outcome,
            };
            Event::Grab { order: order.to_owned(), quantity, outcome }
        });
    }

    /// Sends a settle of all units of a reserved order to `node` and records it.
    pub fn settle(
        &self,
        client: u64,
        node: &Client,
        (promotion, order, quantity): (&str, &str, u64),
    ) -> SettleOutcome {
        let mut seen = SettleOutcome::Unknown;
        self.record(client, promotion, || {
            let paid = json!([{"promotion_id": promotion, "quantity": quantity}]);
            let path = format!("/v1/orders/{order}/settle");
            seen = settle_outcome(node.try_post(&path, &json!({"items": paid})), &paid);
            Event::Settle { order: order.to_owned(), outcome: seen }
        });
        seen
    }

    /// Whether an earlier recorded grab of this order may have been granted.
    fn may_be_granted(&self, order: &str) -> bool {
        let calls = self.calls.lock();
        let calls = calls.expect("the lock is not poisoned");
        let grabs_it = |call: &Call| match &call.event {
            Event::Grab { order: known, outcome, .. } => known == order && outcome.may_be_granted(),
            _ => false,
        };
        calls.iter().any(grabs_it)
    }

    /// Sends a cancel to `node` and records it.
    pub fn cancel(
        &self,
        client: u64,
        node: &Client,
        (promotion, order): (&str, &str),
    ) -> ReturnOutcome {
        let mut seen = ReturnOutcome::Unknown;
        self.record(client, promotion, || {
            let path = format!("/v1/orders/{order}/cancel?promotion_id={promotion}");
            seen = return_outcome(node.try_post(&path, &json!({"reason": "user"})));
            Event::Return { order: order.to_owned(), outcome: seen }
        });
        seen
    }

    /// Reads a promotion from `node` and records it.
    pub fn read(&self, client: u64, node: &Client, promotion: &str) -> Option<u64> {
        let mut remaining = None;
        self.record(client, promotion, || {
            let response = node.try_get(&format!("/v1/promotions/{promotion}"));
            remaining = response
                .ok()
                .filter(|response| response.status == 200)
                .map(|response| units(&response.json()["remaining"], &response));
            Event::Read { remaining }
        });
        remaining
    }

    /// All calls recorded so far, in order of completion.
    pub fn calls(&self) -> Vec<Call> {
        let calls = self.calls.lock();
        calls.expect("the lock is not poisoned").clone()
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).expect("no test runs for centuries")
    }
}

fn grab_body(promotion: &str, order: &str, quantity: u64) -> Value {
    json!({
        "order_id": order, "pin": format!("pin-of-{order}"), "ip": "203.0.113.9", "channel": "app",
        "items": [{"promotion_id": promotion, "quantity": quantity}]
    })
}

/// Classifies the response to a single-item grab.
fn grab_outcome(response: Result<Response, ureq::Error>) -> GrabOutcome {
    let response = match response {
        Ok(response) => response,
        Err(error) if never_sent(&error) => return GrabOutcome::NotDone,
        Err(_) => return GrabOutcome::Unknown,
    };
    match response.status {
        429 | 503 => return GrabOutcome::NotDone,
        500.. => return GrabOutcome::Unknown,
        _ => {}
    }

    let body = response.json();
    match (response.status, body["code"].as_str()) {
        (200, _) => {
            let remaining = units(&body["items"][0]["remaining"], &response);
            match body["replayed"].as_bool() {
                Some(false) => GrabOutcome::Granted { remaining },
                Some(true) => GrabOutcome::Replayed { remaining },
                None => panic!("a grant lacks `replayed`: {response}"),
            }
        }
        (409, Some("sold_out")) => {
            GrabOutcome::SoldOut { remaining: units(&body["remaining"], &response) }
        }
        (409, Some("order_returned")) => GrabOutcome::OrderReturned,
        (409, Some("order_confirmed")) => GrabOutcome::OrderPaid,
        _ => panic!("unexpected response: {response}"),
    }
}

/// Classifies the response to a cancel.
fn return_outcome(response: Result<Response, ureq::Error>) -> ReturnOutcome {
    let response = match response {
        Ok(response) => response,
        Err(error) if never_sent(&error) => return ReturnOutcome::NotDone,
        Err(_) => return ReturnOutcome::Unknown,
    };
    match response.status {
        200 => ReturnOutcome::Returned,
        404 => ReturnOutcome::NotHeld,
        409 if response.json()["code"] == "order_confirmed" => ReturnOutcome::OrderPaid,
        429 | 503 => ReturnOutcome::NotDone,
        500.. => ReturnOutcome::Unknown,
        _ => panic!("unexpected response: {response}"),
    }
}

/// Classifies the response to a settle, which must sell all of the `paid` lines or none.
fn settle_outcome(response: Result<Response, ureq::Error>, paid: &Value) -> SettleOutcome {
    let response = match response {
        Ok(response) => response,
        Err(error) if never_sent(&error) => return SettleOutcome::NotDone,
        Err(_) => return SettleOutcome::Unknown,
    };
    let has_only = |all: &str, none: &str| {
        let body = response.json();
        body[all] == *paid && body[none] == json!([])
    };
    match response.status {
        200 if has_only("sold", "unsold") => SettleOutcome::Sold,
        200 if has_only("unsold", "sold") => SettleOutcome::Unsold,
        404 => SettleOutcome::NotHeld,
        429 | 503 => SettleOutcome::NotDone,
        500.. => SettleOutcome::Unknown,
        _ => panic!("unexpected response: {response}"),
    }
}

/// Whether the connection was refused, so that the request was never sent.
fn never_sent(error: &ureq::Error) -> bool {
    matches!(error, ureq::Error::Io(error) if error.kind() == ErrorKind::ConnectionRefused)
}

#[track_caller]
fn units(value: &Value, response: &Response) -> u64 {
    value.as_u64().unwrap_or_else(|| panic!("no number of units: {response}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, text: &str) -> Response {
        Response {
            status,
            headers: Vec::new(),
            text: text.to_owned(),
            request: "POST".to_owned(),
            resend: None,
        }
    }

    #[test]
    fn grab_responses_map_to_outcomes() {
        let granted = |replayed| {
            format!(
                r#"{{"outcome":"granted","replayed":{replayed},"items":[{{"promotion_id":"A","quantity":1,"remaining":7}}]}}"#
            )
        };
        for (status, text, outcome) in [
            (200, granted(false), GrabOutcome::Granted { remaining: 7 }),
            (200, granted(true), GrabOutcome::Replayed { remaining: 7 }),
            (
                409,
                r#"{"code":"sold_out","remaining":2}"#.to_owned(),
                GrabOutcome::SoldOut { remaining: 2 },
            ),
            (409, r#"{"code":"order_returned"}"#.to_owned(), GrabOutcome::OrderReturned),
            (429, String::new(), GrabOutcome::NotDone),
            (503, String::new(), GrabOutcome::NotDone),
            (504, String::new(), GrabOutcome::Unknown),
            (500, String::new(), GrabOutcome::Unknown),
        ] {
            assert_eq!(grab_outcome(Ok(response(status, &text))), outcome, "{status} {text}");
        }
    }

    #[test]
    fn cancel_responses_map_to_outcomes() {
        for (status, outcome) in [
            (200, ReturnOutcome::Returned),
            (404, ReturnOutcome::NotHeld),
            (429, ReturnOutcome::NotDone),
            (503, ReturnOutcome::NotDone),
            (504, ReturnOutcome::Unknown),
        ] {
            assert_eq!(return_outcome(Ok(response(status, "{}"))), outcome, "{status}");
        }
    }

    #[test]
    fn a_refused_connection_is_not_done_and_a_dropped_one_is_unknown() {
        let recorder = Recorder::new();
        let nobody = Client::new(&format!("127.0.0.1:{}", crate::free_port()));
        let outcome = recorder.grab(1, &nobody, ("A", "o-1", 1));
        assert_eq!(outcome, GrabOutcome::NotDone);
        assert!(!recorder.may_be_granted("o-1"));

        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let hangs_up = std::thread::spawn(move || drop(listener.accept().unwrap()));
        let outcome = recorder.grab(2, &Client::new(&address), ("A", "o-2", 1));
        assert_eq!(outcome, GrabOutcome::Unknown);
        assert!(recorder.may_be_granted("o-2"));
        hangs_up.join().unwrap();
        assert_eq!(recorder.calls().len(), 2);
    }
}
