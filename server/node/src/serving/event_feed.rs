//! The event feed. It keeps one message per promotion, which describes the promotion's latest state
//! change. A periodic scan detects the changes, and messages are numbered in the order of
//! detection.
//!
//! Closed promotions are not scanned. The last message of a closed promotion is kept for a while,
//! for existing subscribers.
//!
//! Invariant: a subscriber that resumes after its last message receives the current state of every
//! scanned promotion. It may miss intermediate changes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Write;
use std::ops::Bound;
use std::time::{Duration, Instant};

use bytes::Bytes;
use qiang_api::reply::time::Time;
use qiang_engine::promotion::{PromotionState, PromotionView};
use qiang_engine::{PromotionId, UnixMs};
use serde::Serialize;
use tokio::sync::watch;

/// Maximum number of messages that are read or changed while the feed is locked.
pub(crate) const MESSAGES_MAX: usize = 256;

/// How long the last message of a closed promotion is kept for slow or disconnected subscribers.
const CLOSED_RETENTION: Duration = Duration::from_mins(10);

/// A change of a promotion's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StateChange {
    promotion_id: PromotionId,
    event: &'static str,
    state: PromotionState,
}

/// The state changes since the last scan, and the promotions that have closed.
pub(crate) type ScanResult = (Vec<StateChange>, Vec<PromotionId>);

/// The promotion states found by the last scan.
#[derive(Debug, Default)]
pub(crate) struct LastStates(HashMap<PromotionId, PromotionState>);

impl LastStates {
    /// Like [`Self::scan`], for a scan that has covered only the promotions `ids`.
    pub(crate) fn scan_among(
        &mut self,
        ids: &BTreeSet<PromotionId>,
        states: Vec<(PromotionId, PromotionState)>,
        state_of: impl Fn(&PromotionId) -> Option<PromotionState>,
    ) -> ScanResult {
        let mut part = LastStates(ids.iter().filter_map(|id| self.0.remove_entry(id)).collect());
        let result = part.scan(states, state_of);
        self.0.extend(part.0);
        result
    }

    /// Compares a new scan with the last one. `state_of` looks up the final state of a closed
    /// promotion.
    pub(crate) fn scan(
        &mut self,
        states: Vec<(PromotionId, PromotionState)>,
        state_of: impl Fn(&PromotionId) -> Option<PromotionState>,
    ) -> ScanResult {
        let mut changes = Vec::new();
        let mut record_change = |promotion_id: &PromotionId, before, state| {
            if before != Some(state) {
                changes.push(StateChange {
                    promotion_id: promotion_id.clone(),
                    event: event(before, state),
                    state,
                });
            }
        };

        let mut before = std::mem::replace(&mut self.0, HashMap::with_capacity(states.len()));
        let mut postponed = Vec::new();
        for (id, state) in states {
            if state == PromotionState::Scheduled {
                if let Some(known) = before.remove(&id) {
                    record_change(&id, Some(known), state);
                    postponed.push(id);
                }
                continue;
            }

            // A promotion that closed during the scan is listed twice in `states`.
            let known = before.remove(&id).or_else(|| self.0.get(&id).copied());
            record_change(&id, known, state);
            self.0.insert(id, state);
        }

        for (id, known) in &before {
            // An open promotion that is gone was discarded.
            let is_open = !matches!(known, PromotionState::Ended | PromotionState::Deleted);
            if let Some(state) = state_of(id).or(is_open.then_some(PromotionState::Deleted)) {
                record_change(id, Some(*known), state);
            }
        }

        (changes, before.into_keys().chain(postponed).collect())
    }
}

/// The public event name for a state transition.
fn event(before: Option<PromotionState>, state: PromotionState) -> &'static str {
    match (before, state) {
        (Some(PromotionState::SoldOut), PromotionState::Active) => "restocked",
        (_, PromotionState::Deleted) => "ended",
        // Its start was moved into the future.
        (_, PromotionState::Scheduled) => "stopped",
        (_, state) => state.as_str(),
    }
}

/// The last message of each promotion.
#[derive(Debug)]
pub(crate) struct EventFeed {
    /// The prefix of every event id. It identifies this process, so that an id from another node or
    /// from before a restart is recognized as invalid.
    origin: String,
    last: u64,
    numbers: BTreeMap<PromotionId, u64>,
    messages: BTreeMap<u64, String>,
    /// The numbers of the messages whose promotions are not closed.
    open: BTreeSet<u64>,
    /// The closed promotions, by closing time and message number.
    closed: BTreeMap<(Instant, u64), PromotionId>,
    /// The start time of the last completed scan.
    pub(crate) scanned_at: watch::Sender<Instant>,
}

/// The data of a message.
#[derive(Serialize)]
struct EventData<'a> {
    promotion_id: &'a PromotionId,
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    remaining: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    available: Option<u64>,
    at: Time,
}

impl EventData<'_> {
    /// Formats a server-sent event without an id.
    fn to_message(&self, event: &str) -> String {
        let data = serde_json::to_string(self).expect("all keys are strings");
        format!("event: {event}\ndata: {data}\n\n")
    }
}

/// A `remaining` event. It has no id, so it does not move the subscriber's position in the feed.
pub(crate) fn remaining_message(view: &PromotionView, now: UnixMs) -> String {
    let promotion = &view.promotion;
    let payload = EventData {
        promotion_id: &promotion.id,
        state: view.state(now).as_str(),
        remaining: Some(promotion.counters.remaining),
        available: Some(view.available()),
        at: Time(now),
    };
    payload.to_message("remaining")
}

impl EventFeed {
    /// Creates an empty feed.
    pub(crate) fn new(origin: String) -> Self {
        EventFeed {
            origin,
            last: 0,
            numbers: BTreeMap::new(),
            messages: BTreeMap::new(),
            open: BTreeSet::new(),
            closed: BTreeMap::new(),
            scanned_at: watch::Sender::new(Instant::now()),
        }
    }

    /// Adds a change that was detected at time `at`.
    pub(crate) fn add(&mut self, change: &StateChange, at: UnixMs) {
        let payload = EventData {
            promotion_id: &change.promotion_id,
            state: change.state.as_str(),
            remaining: None,
            available: None,
            at: Time(at),
        };
        self.put(change.promotion_id.clone(), payload.to_message(change.event));
    }

    /// Replaces the message of a promotion.
    pub(crate) fn put(&mut self, id: PromotionId, text: String) {
        self.last += 1;
        let before = self.numbers.insert(id, self.last);
        if let Some(before) = before {
            self.messages.remove(&before);
            self.open.remove(&before);
        }

        self.messages.insert(self.last, text);
        self.open.insert(self.last);
    }

    /// Marks promotions as closed. Their last changes must have been added.
    pub(crate) fn close(&mut self, ids: &[PromotionId], now: Instant) {
        for id in ids {
            if let Some(number) = self.numbers.get(id) {
                self.open.remove(number);
                self.closed.insert((now, *number), id.clone());
            }
        }
    }

    /// Removes up to [`MESSAGES_MAX`] messages whose retention has ended. Returns whether there may
    /// be more.
    pub(crate) fn expire(&mut self, now: Instant) -> bool {
        for _ in 0..MESSAGES_MAX {
            let Some(expired) =
                self.closed.first_entry().filter(|entry| entry.key().0 + CLOSED_RETENTION <= now)
            else {
                return false;
            };

            let ((_, number), id) = expired.remove_entry();
            // If a newer message has replaced this one, the promotion's entry in `numbers` refers
            // to the newer message and must stay.
            if self.messages.remove(&number).is_some() {
                self.numbers.remove(&id);
            }
        }
        true
    }

    /// Removes all messages. Their numbers are not used again.
    pub(crate) fn clear(&mut self) {
        self.numbers.clear();
        self.messages.clear();
        self.open.clear();
        self.closed.clear();
    }

    /// The number of the latest message.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Extracts the message number from an event id. An id from another process gives 0, which
    /// precedes all messages.
    pub(crate) fn number_of(&self, id: &str) -> u64 {
        id.strip_prefix(&self.origin)
            .and_then(|rest| rest.strip_prefix('-')?.parse().ok())
            .unwrap_or(0)
    }

    /// Formats the next messages after `number` as [server-sent
    /// events](https://html.spec.whatwg.org/multipage/server-sent-events.html). Returns the text
    /// and the number of its last message, or `None` if there are no such messages.
    ///
    /// `since` is the number at which the subscription started. Messages of closed promotions are
    /// skipped unless their number is above it.
    pub(crate) fn after(&self, number: u64, since: u64) -> Option<(Bytes, u64)> {
        self.render(self.numbers_after(number, since))
    }

    /// The messages that [`Self::after`] would format, with their numbers.
    pub(crate) fn messages_after(
        &self,
        number: u64,
        since: u64,
    ) -> impl Iterator<Item = (u64, &str)> {
        self.numbers_after(number, since)
            .take(MESSAGES_MAX)
            .map(|number| (*number, self.messages[number].as_str()))
    }

    fn numbers_after(&self, number: u64, since: u64) -> impl Iterator<Item = &u64> {
        let after = |number: u64| (Bound::Excluded(number), Bound::Unbounded);
        let older = self
            .open
            .range(after(number))
            .take_while(move |message_number| **message_number <= since);
        let newer = self.messages.range(after(number.max(since)));
        older.chain(newer.map(|(message_number, _)| message_number))
    }

    /// Like [`Self::after`], but only for the promotions `ids`. The cost does not depend on the
    /// number of other promotions.
    pub(crate) fn after_among(
        &self,
        ids: &BTreeSet<PromotionId>,
        number: u64,
        since: u64,
    ) -> Option<(Bytes, u64)> {
        let shown = ids
            .iter()
            .filter_map(|id| self.numbers.get(id))
            .filter(|message_number| **message_number > number)
            .filter(|message_number| {
                **message_number > since || self.open.contains(*message_number)
            });
        self.render(shown.collect::<BTreeSet<_>>().into_iter())
    }

    fn render<'a>(&self, numbers: impl Iterator<Item = &'a u64>) -> Option<(Bytes, u64)> {
        let mut text = String::new();
        let mut last = None;
        for number in numbers.take(MESSAGES_MAX) {
            let message = &self.messages[number];
            write!(text, "id: {}-{number}\n{message}", self.origin)
                .expect("writing to a string cannot fail");
            last = Some(*number);
        }
        Some((text.into(), last?))
    }
}

#[cfg(test)]
mod tests;
