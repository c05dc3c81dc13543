//! The changes that wait because the receiver has rejected one of their order or promotion.
//!
//! Invariant: a change stays here until it is delivered or given up, and no checkpoint passes it.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use qiang_api::reply::change_json::FeedLineJson;
use tokio::sync::{Semaphore, mpsc};

use crate::sink::change_source::Cursors;
use crate::sink::flow::SinkFlow;
use crate::sink::progress::SinkProgress;

/// The most changes that are held back. It bounds the memory, and the retries and dead letters that
/// a receiver causes by rejecting everything.
const CHANGES_MAX: usize = 256;

/// One queue for each subject. No queue is empty.
type Queues = HashMap<String, VecDeque<SinkFlow>>;

pub(super) struct HeldBack {
    queues: Mutex<Queues>,
    capacity: Semaphore,
    /// Gets the subject of each new queue, which needs a task that delivers it.
    new_subjects: mpsc::UnboundedSender<String>,
}

/// What a change is about, in the words of the log. Changes with one subject stay in sequence.
pub(super) fn subject_of(change: &SinkFlow) -> String {
    let head = serde_json::from_str::<FeedLineJson>(&change.line);
    match head.map(|head| (head.order_id, head.promotion_id)) {
        Ok((Some(order_id), _)) => format!("order {order_id}"),
        Ok((None, Some(promotion_id))) => format!("promotion {promotion_id}"),
        _ => "no order or promotion".to_owned(),
    }
}

impl HeldBack {
    pub(super) fn new(new_subjects: mpsc::UnboundedSender<String>) -> Self {
        HeldBack { queues: Mutex::default(), capacity: Semaphore::new(CHANGES_MAX), new_subjects }
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an earlier change with the same subject is held back.
    pub(super) fn blocks(&self, change: &SinkFlow) -> bool {
        let queues = self.queues();
        !queues.is_empty() && queues.contains_key(&subject_of(change))
    }

    /// Appends a change to its subject's queue. Waits while too many changes are held back.
    pub(super) async fn push(&self, change: SinkFlow) {
        self.capacity.acquire().await.expect("the semaphore is never closed").forget();

        let subject = subject_of(&change);
        let mut queues = self.queues();
        let queue = queues.entry(subject.clone()).or_default();
        queue.push_back(change);

        if queue.len() == 1 {
            // The receiver is gone only when the sink stops.
            let _ = self.new_subjects.send(subject);
        }
    }

    pub(super) fn first(&self, subject: &str) -> Option<SinkFlow> {
        self.queues().get(subject)?.front().cloned()
    }

    /// Removes a subject's first change, and returns the next one.
    pub(super) fn advance(&self, subject: &str) -> Option<SinkFlow> {
        let mut queues = self.queues();
        let queue = queues.get_mut(subject)?;
        queue.pop_front();
        self.capacity.add_permits(1);

        let next = queue.front().cloned();
        if next.is_none() {
            queues.remove(subject);
        }
        next
    }

    /// Moves each lane's cursor back to before its oldest change that is held back.
    pub(super) fn rewind(&self, cursors: &mut Cursors) {
        for change in self.queues().values().flatten() {
            if let Some(cursor) = cursors.get_mut(&change.shard) {
                *cursor = (change.cursor - 1).min(*cursor);
            }
        }
    }

    /// Reports these changes as lag.
    pub(super) fn report(&self, progress: &SinkProgress) {
        let queues = self.queues();
        let changes = || queues.values().flatten();
        let oldest = changes().min_by_key(|change| change.cursor);
        progress.on_backlog(changes().count() as u64, oldest.map(|change| change.at.as_str()));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_change_beyond_the_limit_waits_until_another_is_delivered() {
        let held_back = HeldBack::new(mpsc::unbounded_channel().0);
        let is_taken = || held_back.push(SinkFlow::default()).now_or_never().is_some();
        assert!((0..CHANGES_MAX).all(|_| is_taken()));
        assert!(!is_taken());
        held_back.advance(&subject_of(&SinkFlow::default()));
        assert!(is_taken());
    }
}
