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
pub struct Listener {
    lines: Lines<BufReader<BodyReader<'static>>>,
    last_id: String,
    heard: Vec<String>,
}

impl Client {
    /// Subscribes to events.
    #[track_caller]
    pub fn listen(&self) -> Listener {
        self.listen_after("")
    }

    /// Subscribes to the events after the one with this id.
    #[track_caller]
    pub fn listen_after(&self, id: &str) -> Listener {
        let address = format!("http://{}/v1/events", self.address());
        let request = self.agent.get(address).header("last-event-id", id);
        let answer = request.call().expect("an answer");
        assert_eq!(answer.status(), 200);
        assert_eq!(answer.headers()["content-type"], "text/event-stream");
        Listener {
            lines: BufReader::new(answer.into_body().into_reader()).lines(),
            last_id: id.to_owned(),
            heard: Vec::new(),
        }
    }
}

impl Listener {
    /// The id of the last event.
    pub fn last_id(&self) -> &str {
        &self.last_id
    }

    /// The next event, such as `sold_out A`, or `None` if the node closes the connection.
    #[track_caller]
    pub fn hear(&mut self) -> Option<String> {
        let (mut event, mut promotion) = (String::new(), None);
        for line in self.lines.by_ref() {
            let line = line.unwrap_or_else(|error| panic!("{error}; so far: {:?}", self.heard));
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
                        self.heard.push(format!("{event} {promotion}"));
                        return self.heard.last().cloned();
                    }
                }
                _ => assert_eq!(line, ":", "neither a field nor a comment"),
            }
        }
        None
    }

    /// Asserts that the next event is `message`.
    #[track_caller]
    pub fn hears(&mut self, message: &str) -> &mut Self {
        assert_eq!(
            self.hear().as_deref(),
            Some(message),
            "so far: {:?}",
            self.heard
        );
        self
    }
}
