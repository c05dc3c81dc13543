//! Rate-limits the log lines about rejected handshakes. A rejected peer retries about once a second
//! on each traffic class. This happens, for example, when a node has lost its data and its former
//! peers keep calling it.
//!
//! Invariant: the first occurrence of a message is always logged, and the memory is bounded.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The same message is logged at most once in this time.
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);

/// The most messages that are remembered: a few for each node of the largest cluster. Further
/// messages are logged every time.
const MESSAGES_MAX: usize = 256;

/// When each recent message was last logged.
#[derive(Default)]
pub(super) struct RejectionLog(Mutex<BTreeMap<String, Instant>>);

impl RejectionLog {
    /// Whether `message` should be logged now. If so, it counts as logged.
    pub(super) fn should_log(&self, message: String) -> bool {
        let mut recent_messages = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        recent_messages.retain(|_, at| at.elapsed() < REPEAT_INTERVAL);
        if recent_messages.contains_key(&message) {
            return false;
        }

        if recent_messages.len() < MESSAGES_MAX {
            recent_messages.insert(message, Instant::now());
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_message_is_logged_once_per_interval() {
        let log = RejectionLog::default();
        let should_log = |message: &str| log.should_log(message.to_owned());
        assert_eq!(["a", "b", "a"].map(should_log), [true, true, false]);
        tokio::time::advance(REPEAT_INTERVAL / 2).await;
        assert_eq!(["a", "c"].map(should_log), [false, true]);
        tokio::time::advance(REPEAT_INTERVAL / 2).await;
        assert_eq!(["a", "a", "c"].map(should_log), [true, false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn many_different_messages_hide_no_new_one_and_are_not_all_stored() {
        let log = RejectionLog::default();
        assert!((0..2 * MESSAGES_MAX).all(|number| log.should_log(number.to_string())));
        assert_eq!(log.0.lock().unwrap().len(), MESSAGES_MAX);
    }
}
