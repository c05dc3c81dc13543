//! What there is to tell of promotions: of each the last change of its state, numbered in the
//! order in which they were seen.
//!
//! Invariant: whoever has heard all up to some number, and then what comes after it, knows the
//! state of every promotion that is looked at, however many changes it has missed. Of one that is
//! *past*, which is looked at no more, the last message is kept a while for those who listened
//! before.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt::Write;
use std::ops::Bound;
use std::time::{Duration, Instant};

use bytes::Bytes;
use qiang_engine::promotion::PromotionState;
use qiang_engine::{PromotionId, UnixMs};
use serde::Serialize;
use tokio::sync::watch;

use super::reply::time::Time;

/// Messages that a listener is told at once.
pub(crate) const MESSAGES_MAX: usize = 256;

/// How long the last message of a past promotion waits for listeners that are slow or away.
const CLOSED_RETENTION: Duration = Duration::from_mins(10);

/// A change of a promotion's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StateChange {
    promotion_id: PromotionId,
    event: &'static str,
    state: PromotionState,
}

/// The states that the last look found.
#[derive(Debug, Default)]
pub(crate) struct LastStates(HashMap<PromotionId, PromotionState>);

impl LastStates {
    /// Takes in the next look: what has changed, and which promotions are past. `state_of` tells
    /// what became of these.
    pub(crate) fn scan(
        &mut self,
        states: Vec<(PromotionId, PromotionState)>,
        state_of: impl Fn(&PromotionId) -> Option<PromotionState>,
    ) -> (Vec<StateChange>, Vec<PromotionId>) {
        let mut changes = Vec::new();
        let mut note = |promotion_id: &PromotionId, before, state| {
            if before != Some(state) {
                changes.push(StateChange {
                    promotion_id: promotion_id.clone(),
                    event: event(before, state),
                    state,
                });
            }
        };
        let has_started = |state: &PromotionState| *state != PromotionState::Scheduled;
        let mut before = std::mem::replace(&mut self.0, HashMap::with_capacity(states.len()));
        for (id, state) in states.into_iter().filter(|(_, state)| has_started(state)) {
            // One that was closed during the look comes twice.
            let known = before.remove(&id).or_else(|| self.0.get(&id).copied());
            note(&id, known, state);
            self.0.insert(id, state);
        }
        for (id, known) in &before {
            if let Some(state) = state_of(id).filter(has_started) {
                note(id, Some(*known), state);
            }
        }
        (changes, before.into_keys().collect())
    }
}

/// What the public contract calls it when a promotion comes into a state.
fn event(before: Option<PromotionState>, state: PromotionState) -> &'static str {
    match (before, state) {
        (Some(PromotionState::SoldOut), PromotionState::Active) => "restocked",
        (_, PromotionState::Deleted) => "ended",
        (_, state) => state.as_str(),
    }
}

/// The last message of each promotion.
#[derive(Debug)]
pub(crate) struct EventFeed {
    /// Stands in every id: numbers of another node, or from before a start, mean nothing here.
    origin: String,
    last: u64,
    numbers: HashMap<PromotionId, u64>,
    messages: BTreeMap<u64, EventMessage>,
    /// Since when promotions are past, and the numbers of their messages; the earliest first.
    closed: VecDeque<(Instant, PromotionId, u64)>,
    /// When the last look began that is all in here.
    pub(crate) scanned_at: watch::Sender<Instant>,
}

#[derive(Debug)]
struct EventMessage {
    text: String,
    is_closed: bool,
}

/// The data of a message.
#[derive(Serialize)]
struct EventData<'a> {
    promotion_id: &'a PromotionId,
    state: &'static str,
    at: Time,
}

impl EventFeed {
    /// None yet.
    pub(crate) fn new(origin: String) -> Self {
        EventFeed {
            origin,
            last: 0,
            numbers: HashMap::new(),
            messages: BTreeMap::new(),
            closed: VecDeque::new(),
            scanned_at: watch::Sender::new(Instant::now()),
        }
    }

    /// Takes in a change that was seen `at` this time.
    pub(crate) fn add(&mut self, change: &StateChange, at: UnixMs) {
        let payload = EventData {
            promotion_id: &change.promotion_id,
            state: change.state.as_str(),
            at: Time(at),
        };
        let data = serde_json::to_string(&payload).expect("all keys are texts");
        self.last += 1;
        let before = self.numbers.insert(change.promotion_id.clone(), self.last);
        if let Some(before) = before {
            self.messages.remove(&before);
        }
        let text = format!("event: {}\ndata: {data}\n\n", change.event);
        let is_closed = false;
        self.messages
            .insert(self.last, EventMessage { text, is_closed });
    }

    /// All changes of the look that `started_at` then were added, and it found these promotions past.
    pub(crate) fn end_scan(&mut self, closed: &[PromotionId], started_at: Instant) {
        for id in closed {
            if let Some(number) = self.numbers.get(id)
                && let Some(message) = self.messages.get_mut(number)
            {
                message.is_closed = true;
                self.closed.push_back((started_at, id.clone(), *number));
            }
        }
        let old = self
            .closed
            .partition_point(|(since, ..)| *since + CLOSED_RETENTION <= started_at);
        for (_, id, number) in self.closed.drain(..old) {
            // Otherwise there has been news of it since.
            if self.messages.remove(&number).is_some() {
                self.numbers.remove(&id);
            }
        }
        self.scanned_at.send_replace(started_at);
    }

    /// The number of the latest message.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// The number that an id stands for; 0, which is before everything, if it is not of here.
    pub(crate) fn number_of(&self, id: &str) -> u64 {
        let number = id.strip_prefix(&self.origin);
        let number = number.and_then(|rest| rest.strip_prefix('-')?.parse().ok());
        number.unwrap_or(0)
    }

    /// The next messages after `number`, as [server-sent
    /// events](https://html.spec.whatwg.org/multipage/server-sent-events.html), and the number of
    /// the last; `None` if there are none. Of past promotions only those after `since`.
    pub(crate) fn after(&self, number: u64, since: u64) -> Option<(Bytes, u64)> {
        let after = (Bound::Excluded(number), Bound::Unbounded);
        let (mut text, mut last) = (String::new(), None);
        let messages = self.messages.range(after);
        let messages = messages.filter(|(number, message)| !message.is_closed || **number > since);
        for (number, message) in messages.take(MESSAGES_MAX) {
            write!(text, "id: {}-{number}\n{}", self.origin, message.text)
                .expect("memory takes every text");
            last = Some(*number);
        }
        Some((text.into(), last?))
    }
}

#[cfg(test)]
#[path = "event_feed_tests.rs"]
mod tests;
