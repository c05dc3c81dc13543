//! A client for the server-sent events of `GET /v1/events`. Like a browser, it keeps the last event
//! id and can resume from it on any node.
//!
//! Invariant: it waits no longer than the request timeout, and a failure shows the events received
//! so far.

use crate::{Client, contract};
use serde_json::Value;
use std::io::{BufRead, BufReader, Lines};
use ureq::BodyReader;

/// An open connection to `/v1/events`.
pub struct EventStream {
    lines: Lines<BufReader<BodyReader<'static>>>,
    last_id: String,
    received: Vec<String>,
}

impl Client {
    /// Subscribes to events.
    #[track_caller]
    pub fn subscribe(&self) -> EventStream {
        self.subscribe_after("")
    }

    /// Subscribes to the events after the one with this id.
    #[track_caller]
    pub fn subscribe_after(&self, id: &str) -> EventStream {
        let address = format!("http://{}/v1/events", self.address());
        let request = self.agent.get(address).header("last-event-id", id);
        let response = request.call().expect("a response");
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        assert_eq!(response.headers()["x-accel-buffering"], "no");
        EventStream {
            lines: BufReader::new(response.into_body().into_reader()).lines(),
            last_id: id.to_owned(),
            received: Vec::new(),
        }
    }
}

impl EventStream {
    /// The id of the last event.
    pub fn last_id(&self) -> &str {
        &self.last_id
    }

    /// The next event, such as `sold_out A`, or `None` if the node closes the connection.
    #[track_caller]
    pub fn next_event(&mut self) -> Option<String> {
        let (mut event, mut promotion) = (String::new(), None);
        for line in self.lines.by_ref() {
            let line = line.unwrap_or_else(|error| panic!("{error}; so far: {:?}", self.received));
            match line.split_once(": ") {
                Some(("id", id)) => id.clone_into(&mut self.last_id),
                Some(("event", name)) => name.clone_into(&mut event),
                Some(("data", data)) => {
                    let data: Value = serde_json::from_str(data).expect("JSON");
                    contract::check_event(&data);
                    promotion = data["promotion_id"].as_str().map(str::to_owned);
                }
                // An empty line ends an event or a comment.
                _ if line.is_empty() => {
                    if let Some(promotion) = promotion.take() {
                        self.received.push(format!("{event} {promotion}"));
                        return self.received.last().cloned();
                    }
                }
                _ => assert_eq!(line, ":", "neither a field nor a comment"),
            }
        }
        None
    }

    /// Asserts that the next event is `message`.
    #[track_caller]
    pub fn expect_event(&mut self, message: &str) -> &mut Self {
        assert_eq!(self.next_event().as_deref(), Some(message), "so far: {:?}", self.received);
        self
    }
}
