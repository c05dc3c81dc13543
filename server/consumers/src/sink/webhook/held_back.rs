//! The changes that have failed, each with the later changes of its order or promotion.
//!
//! A failed change blocks its sender if the receiver is down, or if the sink keeps the order of the
//! feed. Once the change is [overdue](super::schedule), the sender continues. Only a later change
//! can show whether the receiver works.
//!
//! Invariant: a change stays here until it is delivered or given up, and no checkpoint passes it.

use std::collections::VecDeque;
use std::fmt;
use std::time::{Duration, Instant};

use qiang_api::reply::change_json::FeedLineJson;

use super::retry::{FailedAttempt, FailureKind};
use super::schedule::{Schedule, Verdict};
use crate::sink::change_source::Cursors;
use crate::sink::flow::SinkFlow;
use crate::sink::progress::SinkProgress;

/// A sender waits after it has held back a change beyond this number. It bounds the retries that a
/// receiver causes by rejecting everything. The queues of overdue changes do not count.
const CHANGES_MAX: usize = 256;

/// The same limit for all queues. It bounds the memory.
const CHANGES_WITH_OVERDUE_MAX: usize = 16_384;

/// What a change is about. A sender keeps the changes with one subject in sequence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Subject {
    Order(String),
    Promotion(String),
    Other,
}

impl Subject {
    pub(super) fn of(change: &SinkFlow) -> Self {
        let head = serde_json::from_str::<FeedLineJson>(&change.line);
        match head.map(|head| (head.order_id, head.promotion_id)) {
            Ok((Some(order_id), _)) => Subject::Order(order_id),
            Ok((None, Some(promotion_id))) => Subject::Promotion(promotion_id),
            _ => Subject::Other,
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Order(id) => write!(f, "order {id}"),
            Subject::Promotion(id) => write!(f, "promotion {id}"),
            Subject::Other => f.write_str("no order or promotion"),
        }
    }
}

/// The changes of one sender and subject. It is never empty.
struct Queue {
    sender: u16,
    subject: Subject,
    changes: VecDeque<SinkFlow>,
    /// The retries of the first change.
    schedule: Schedule,
    /// Whether the receiver has been down at every attempt of the change that began the queue.
    is_in_outage: bool,
}

impl Queue {
    /// Whether an accepted change, of `subject`, shows that the receiver works for this queue's
    /// first change. A receiver whose handling of payments is down may still accept the types that
    /// it ignores, so an order's change needs one of its own type.
    fn has_evidence_in(&self, accepted: &SinkFlow, subject: &Subject) -> bool {
        let failed = &self.changes[0];
        let is_comparable = match self.subject {
            Subject::Order(_) => accepted.type_name == failed.type_name,
            Subject::Promotion(_) | Subject::Other => true,
        };
        is_comparable && failed.cursor < accepted.cursor && *subject != self.subject
    }
}

pub(super) struct HeldBack {
    queues: Vec<Queue>,
    give_up_after: Duration,
    /// Whether a rejected change blocks its sender too.
    keeps_order: bool,
    /// The end of the `Retry-After` of a rate limit, which applies to all senders.
    paused_until: Option<Instant>,
}

impl HeldBack {
    pub(super) fn new(give_up_after: Duration, keeps_order: bool) -> Self {
        HeldBack { queues: Vec::new(), give_up_after, keeps_order, paused_until: None }
    }

    fn position(&self, sender: u16, change: &SinkFlow) -> Option<usize> {
        if self.queues.is_empty() {
            return None;
        }

        let subject = Subject::of(change);
        self.queues.iter().position(|queue| queue.sender == sender && queue.subject == subject)
    }

    fn queues_of(&mut self, sender: u16) -> impl Iterator<Item = &mut Queue> {
        self.queues.iter_mut().filter(move |queue| queue.sender == sender)
    }

    /// Whether an earlier change of this one's subject is held back.
    pub(super) fn has_earlier(&self, sender: u16, change: &SinkFlow) -> bool {
        self.position(sender, change).is_some()
    }

    /// Holds back a change if an earlier one of its subject is held back. Returns whether it did.
    pub(super) fn append(&mut self, sender: u16, change: &SinkFlow) -> bool {
        let Some(position) = self.position(sender, change) else {
            return false;
        };
        self.queues[position].changes.push_back(change.clone());
        true
    }

    /// Records a failed attempt. A new change is held back.
    pub(super) fn on_failed(
        &mut self,
        sender: u16,
        change: &SinkFlow,
        failed: &FailedAttempt,
        now: Instant,
    ) -> Verdict {
        let is_outage = failed.kind != FailureKind::Rejection;
        let position = self.position(sender, change).unwrap_or_else(|| {
            self.queues.push(Queue {
                sender,
                subject: Subject::of(change),
                changes: VecDeque::from([change.clone()]),
                schedule: Schedule::new(self.give_up_after, now),
                is_in_outage: true,
            });
            self.queues.len() - 1
        });

        if is_outage && self.queues[position].schedule.failing_since.is_none() {
            for queue in &mut self.queues {
                queue.schedule.on_outage();
            }
        }

        let failing = self.queues.len();
        let queue = &mut self.queues[position];
        queue.is_in_outage &= is_outage;
        let verdict = queue.schedule.on_failed(failed, failing, now);
        if failed.kind == FailureKind::RateLimit {
            self.paused_until = self.paused_until.max(Some(queue.schedule.not_before));
        }

        if self.keeps_order && verdict != Verdict::GiveUp {
            self.align_retries(sender, now);
        }
        verdict
    }

    /// Makes a sender's next retries due together, so that they are sent in the order of the feed.
    fn align_retries(&mut self, sender: u16, now: Instant) {
        let latest =
            self.queues_of(sender).map(|queue| queue.schedule.due_at).fold(now, Instant::max);
        for queue in self.queues_of(sender).filter(|queue| queue.schedule.due_at > now) {
            queue.schedule.due_at = latest;
        }
    }

    /// Records that a sender has new changes to send. To keep the order, the older ones go first.
    pub(super) fn on_new_changes(&mut self, sender: u16) {
        if self.keeps_order && !self.blocks(sender) {
            for queue in self.queues_of(sender) {
                queue.schedule.skip_backoff();
            }
        }
    }

    /// Records that the receiver has accepted a change.
    pub(super) fn on_accepted(&mut self, change: &SinkFlow) {
        if !self.queues.iter().any(|queue| queue.schedule.is_overdue) {
            return;
        }

        // An overdue change that is accepted shows that the receiver was down. It says nothing
        // against the other overdue changes.
        let subject = Subject::of(change);
        if self.queues.iter().any(|queue| queue.schedule.is_overdue && queue.subject == subject) {
            return;
        }

        for queue in &mut self.queues {
            if queue.has_evidence_in(change, &subject) {
                queue.schedule.on_other_accepted();
            }
        }
    }

    /// Removes a change that was delivered or given up. The next one of its subject is due at once.
    pub(super) fn remove(&mut self, sender: u16, change: &SinkFlow, now: Instant) {
        let Some(position) = self.position(sender, change) else {
            return;
        };

        let queue = &mut self.queues[position];
        queue.changes.pop_front();
        queue.schedule = Schedule::new(self.give_up_after, now);
        queue.is_in_outage = false;
        if queue.changes.is_empty() {
            self.queues.swap_remove(position);
        }
    }

    /// The sender's oldest change that is due.
    pub(super) fn next_due(&self, sender: u16, now: Instant) -> Option<SinkFlow> {
        if self.is_paused(now) {
            return None;
        }

        self.queues
            .iter()
            .filter(|queue| queue.sender == sender && queue.schedule.due_at <= now)
            .map(|queue| &queue.changes[0])
            .min_by_key(|change| change.cursor)
            .cloned()
    }

    /// Whether the receiver has asked all senders to wait.
    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now < until)
    }

    /// Whether the sender must send no new change.
    pub(super) fn blocks(&self, sender: u16) -> bool {
        self.queues.iter().any(|queue| queue.sender == sender && self.is_blocking(queue))
    }

    fn is_blocking(&self, queue: &Queue) -> bool {
        !queue.schedule.is_overdue && (self.keeps_order || queue.is_in_outage)
    }

    pub(super) fn is_full(&self) -> bool {
        let changes = |queue: &Queue| queue.changes.len();
        let recent = self.queues.iter().filter(|queue| !queue.schedule.is_overdue);
        recent.map(changes).sum::<usize>() > CHANGES_MAX
            || self.queues.iter().map(changes).sum::<usize>() > CHANGES_WITH_OVERDUE_MAX
    }

    /// Moves each lane's cursor back to before its oldest change that is held back.
    pub(super) fn rewind(&self, cursors: &mut Cursors) {
        for change in self.queues.iter().flat_map(|queue| &queue.changes) {
            if let Some(cursor) = cursors.get_mut(&change.shard) {
                *cursor = (change.cursor - 1).min(*cursor);
            }
        }
    }

    /// Reports these changes as lag. One that blocks its sender or is overdue counts as a stall.
    pub(super) fn report(&self, progress: &SinkProgress) {
        let changes = || self.queues.iter().flat_map(|queue| &queue.changes);
        let since = changes().filter_map(|change| change.due_since).min();
        progress.on_backlog(changes().count() as u64, since);

        let stalled =
            self.queues.iter().filter(|queue| queue.schedule.is_overdue || self.is_blocking(queue));
        progress.on_backlog_stalled(stalled.filter_map(|queue| queue.schedule.failing_since).min());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_hours(24);

    fn change(cursor: u64, field: &str, id: &str) -> SinkFlow {
        let line = format!(
            r#"{{"cursor":"{cursor}","type":"any","at":"2026-06-18T00:00:00.000Z","{field}":"{id}"}}"#
        );
        let type_name = if field == "order_id" { "order.confirmed" } else { "promotion.changed" };
        SinkFlow { cursor, line, type_name: type_name.to_owned(), ..SinkFlow::default() }
    }

    fn of_order(cursor: u64) -> SinkFlow {
        change(cursor, "order_id", &cursor.to_string())
    }

    fn fail(held_back: &mut HeldBack, change: &SinkFlow, status: u16, at: Instant) -> Verdict {
        held_back.on_failed(0, change, &FailedAttempt::with_status(status), at)
    }

    #[test]
    fn the_limit_applies_until_a_change_is_delivered_or_overdue() {
        let start = Instant::now();
        let mut held_back = HeldBack::new(DAY, false);
        for cursor in 1..=257 {
            assert!(!held_back.is_full());
            fail(&mut held_back, &of_order(cursor), 500, start);
        }
        assert!(held_back.is_full());

        held_back.remove(0, &of_order(1), start);
        assert!(!held_back.is_full());
        assert!(held_back.append(0, &change(300, "order_id", "2")));
        assert!(held_back.is_full());

        fail(&mut held_back, &of_order(2), 500, start + DAY);
        assert!(!held_back.is_full());
    }

    #[test]
    fn an_outage_blocks_the_sender_and_counts_as_a_stall() {
        let start = Instant::now();
        for (status, is_outage) in [(408, true), (520, true), (530, true), (500, false)] {
            let mut held_back = HeldBack::new(DAY, false);
            fail(&mut held_back, &of_order(1), status, start);
            assert_eq!(held_back.blocks(0), is_outage, "{status}");

            let progress = SinkProgress::new();
            held_back.report(&progress);
            assert_eq!(progress.stalled_since() == start, is_outage, "{status}");

            fail(&mut held_back, &of_order(1), status, start + DAY);
            assert!(!held_back.blocks(0));
            held_back.report(&progress);
            assert_eq!(progress.stalled_since(), start);
        }
    }

    #[test]
    fn only_a_later_change_of_the_same_type_and_another_order_leads_to_a_dead_letter() {
        for (accepted, is_given_up) in [
            (of_order(4), false),
            (change(6, "order_id", "5"), false),
            (change(6, "promotion_id", "A"), false),
            (SinkFlow { type_name: "order.granted".to_owned(), ..of_order(6) }, false),
            (of_order(6), true),
        ] {
            let start = Instant::now();
            let mut held_back = HeldBack::new(DAY, false);
            fail(&mut held_back, &of_order(5), 500, start);
            fail(&mut held_back, &of_order(5), 500, start + DAY);
            held_back.on_accepted(&accepted);

            let verdicts = [(); 3].map(|()| fail(&mut held_back, &of_order(5), 500, start + DAY));
            assert_eq!(verdicts[2] == Verdict::GiveUp, is_given_up, "{}", accepted.line);
        }
    }

    #[test]
    fn the_delay_of_a_rate_limit_applies_to_all_senders() {
        for (status, pauses_all) in [(429, true), (503, false)] {
            let start = Instant::now();
            let after = |seconds| start + Duration::from_secs(seconds);
            let mut held_back = HeldBack::new(DAY, false);
            held_back.on_failed(1, &of_order(1), &FailedAttempt::with_status(500), start);

            let retry_after = Duration::from_secs(30);
            let failed = FailedAttempt { retry_after, ..FailedAttempt::with_status(status) };
            held_back.on_failed(0, &of_order(2), &failed, start);

            assert_eq!(held_back.is_paused(after(29)), pauses_all);
            assert_eq!(held_back.next_due(1, after(29)).is_none(), pauses_all);
            assert!(!held_back.is_paused(after(30)) && held_back.next_due(1, after(30)).is_some());
        }
    }

    /// Fails the changes of these orders three times. Returns how many were given up.
    fn given_up(held_back: &mut HeldBack, cursors: &[u64], status: u16, at: Instant) -> usize {
        let mut count = 0;
        for change in cursors.repeat(3).into_iter().map(of_order) {
            if fail(held_back, &change, status, at) == Verdict::GiveUp {
                held_back.remove(0, &change, at);
                count += 1;
            }
        }
        count
    }

    #[test]
    fn a_backlog_is_given_up_only_after_as_many_acceptances() {
        for (status, keeps_order) in [(500, false), (503, false), (404, true), (503, true)] {
            let start = Instant::now();
            let mut held_back = HeldBack::new(DAY, keeps_order);
            for at in [start, start + DAY] {
                assert_eq!(given_up(&mut held_back, &[1, 2, 3], status, at), 0);
            }

            for (accepted, expected) in [(4, 0), (5, 0), (6, 3)] {
                held_back.on_accepted(&of_order(accepted));
                assert_eq!(given_up(&mut held_back, &[1, 2, 3], status, start + DAY), expected);
            }
        }
    }

    #[test]
    fn a_short_recovery_gives_up_no_change() {
        let start = Instant::now();
        let mut held_back = HeldBack::new(DAY, false);
        for at in [start, start + DAY] {
            assert_eq!(given_up(&mut held_back, &[1, 2], 500, at), 0);
        }

        held_back.on_accepted(&of_order(2));
        held_back.remove(0, &of_order(2), start + DAY);
        assert_eq!(given_up(&mut held_back, &[1], 500, start + DAY), 0);

        held_back.on_accepted(&of_order(3));
        assert_eq!(given_up(&mut held_back, &[4, 1], 500, start + DAY), 0);
    }
}
