//! Tracks the progress that sinks report to a node, so that an operator can see whether a sink has
//! stalled or stopped. A sink may report to any node, so its progress is the latest among all
//! nodes.
//!
//! Invariant: the list is bounded, and only in memory.

use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use qiang_engine::UnixMs;
use tokio::time::Instant;

use super::Node;

/// The most sinks that a node tracks. Beyond that, a new sink replaces the one that has been silent
/// for longest.
const SINKS_MAX: usize = 64;

/// A sink that is silent for this long was probably removed on purpose.
const FORGET_AFTER: Duration = Duration::from_hours(24);

/// The sinks that have reported to this node, by name.
#[derive(Default)]
pub(crate) struct KnownSinks(BTreeMap<String, KnownSink>);

struct KnownSink {
    progress_at: UnixMs,
    reported_at: Instant,
}

impl KnownSinks {
    fn record(&mut self, name: String, stalled_ms: Option<u64>, now: UnixMs) {
        let known = self.0.get(&name).map(|sink| sink.progress_at);
        let reported = stalled_ms.map(|ms| UnixMs(now.0.saturating_sub(ms)));
        let sink = KnownSink {
            progress_at: known.max(reported).unwrap_or(now),
            reported_at: Instant::now(),
        };
        self.0.insert(name, sink);
        if self.0.len() > SINKS_MAX
            && let Some((oldest, _)) = self.0.iter().min_by_key(|(_, sink)| sink.reported_at)
        {
            let oldest = oldest.clone();
            self.0.remove(&oldest);
        }
    }

    /// When each sink last made progress.
    pub fn progress(&self) -> BTreeMap<String, UnixMs> {
        let sinks = self.0.iter();
        let recent = sinks.filter(|(_, sink)| sink.reported_at.elapsed() < FORGET_AFTER);
        let progress = recent.map(|(name, sink)| (name.clone(), sink.progress_at));
        progress.collect()
    }
}

impl Node {
    /// Records that a sink last made progress `stalled_ms` ago. `stalled_ms` is `None` if the sink
    /// has made no progress since it started. The previously recorded time then stays, so a sink
    /// that keeps restarting does not look healthy.
    pub fn record_sink(&self, name: String, stalled_ms: Option<u64>) {
        let now = self.now();
        self.known_sinks().record(name, stalled_ms, now);
    }

    pub(super) fn known_sinks(&self) -> MutexGuard<'_, KnownSinks> {
        let sinks = self.inner.sinks.lock();
        sinks.unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_restart_without_progress_does_not_hide_a_stall() {
        let mut sinks = KnownSinks::default();
        let mut report = |stalled_ms, now| {
            sinks.record("sql".to_owned(), stalled_ms, UnixMs(now));
            sinks.progress()["sql"].0
        };
        assert_eq!(report(None, 100), 100);
        assert_eq!(report(Some(50), 200), 150);
        assert_eq!(report(None, 300), 150);
        assert_eq!(report(Some(u64::MAX), 400), 150);
    }

    #[tokio::test(start_paused = true)]
    async fn silent_sinks_are_forgotten_and_the_list_is_bounded() {
        let mut sinks = KnownSinks::default();
        for number in (0..=SINKS_MAX).rev() {
            advance(Duration::from_secs(1)).await;
            sinks.record(number.to_string(), None, UnixMs(1));
        }
        assert_eq!(sinks.progress().len(), SINKS_MAX);
        assert!(!sinks.progress().contains_key(&SINKS_MAX.to_string()));
        advance(FORGET_AFTER).await;
        assert!(sinks.progress().is_empty());
    }
}
