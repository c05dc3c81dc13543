//! Tracks the progress that sinks and archivers report to a node, so that an operator can see
//! whether one has stalled or stopped. Such a reader may report to any node, so its progress is the
//! latest among all nodes.
//!
//! Invariant: the list is bounded, and only in memory.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use qiang_engine::UnixMs;
use tokio::time::Instant;

/// The most readers in a list. Beyond that, a new reader replaces the one that has been silent for
/// longest.
const READERS_MAX: usize = 64;

/// A reader that is silent for this long was probably removed on purpose.
const FORGET_AFTER: Duration = Duration::from_hours(24);

/// The sinks, or the archivers, that have reported to this node, by name.
#[derive(Debug, Default)]
pub struct KnownReaders(Mutex<BTreeMap<String, KnownReader>>);

#[derive(Debug)]
struct KnownReader {
    progress_at: UnixMs,
    lag_ms: Option<u64>,
    reported_at: Instant,
}

impl KnownReaders {
    /// Records that a reader last made progress `stalled_ms` before `now`. `stalled_ms` is `None`
    /// if it has made no progress since it started. The previously recorded time then stays, so a
    /// reader that keeps restarting does not look healthy. `lag_ms` is the age of the oldest change
    /// that it has not delivered, if it has reported that. A standby has the same name and never
    /// makes progress, so such a report leaves the recorded lag as well.
    pub fn record(&self, name: String, stalled_ms: Option<u64>, lag_ms: Option<u64>, now: UnixMs) {
        let mut readers = self.lock();

        let previous = readers.get(&name);
        let previous_progress_at = previous.map(|reader| reader.progress_at);
        let lag_ms = if lag_ms.is_none() && stalled_ms.is_none() {
            previous.and_then(|reader| reader.lag_ms)
        } else {
            lag_ms
        };
        let reported_progress_at = stalled_ms.map(|ms| UnixMs(now.0.saturating_sub(ms)));

        let reader = KnownReader {
            progress_at: previous_progress_at.max(reported_progress_at).unwrap_or(now),
            lag_ms,
            reported_at: Instant::now(),
        };
        readers.insert(name, reader);

        if readers.len() > READERS_MAX
            && let Some((oldest, _)) = readers.iter().min_by_key(|(_, reader)| reader.reported_at)
        {
            let oldest = oldest.clone();
            readers.remove(&oldest);
        }
    }

    /// When each reader last made progress. `None` if there is no reader.
    pub fn progress(&self) -> Option<BTreeMap<String, UnixMs>> {
        self.by_name(|reader| Some(reader.progress_at))
    }

    /// The lag in each reader's last report. `None` if no report has one.
    pub fn lags_ms(&self) -> Option<BTreeMap<String, u64>> {
        self.by_name(|reader| reader.lag_ms)
    }

    fn by_name<T>(&self, value: fn(&KnownReader) -> Option<T>) -> Option<BTreeMap<String, T>> {
        let mut readers = self.lock();
        readers.retain(|_, reader| reader.reported_at.elapsed() < FORGET_AFTER);

        let values: BTreeMap<String, T> = readers
            .iter()
            .filter_map(|(name, reader)| Some((name.clone(), value(reader)?)))
            .collect();
        (!values.is_empty()).then_some(values)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, KnownReader>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_restart_without_progress_does_not_hide_a_stall() {
        let sinks = KnownReaders::default();
        let report = |stalled_ms, now| {
            sinks.record("sql".to_owned(), stalled_ms, None, UnixMs(now));
            sinks.progress().unwrap()["sql"].0
        };
        assert_eq!(report(None, 100), 100);
        assert_eq!(report(Some(50), 200), 150);
        assert_eq!(report(None, 300), 150);
        assert_eq!(report(Some(u64::MAX), 400), 150);
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_does_not_hide_the_lag_of_the_active_sink() {
        let sinks = KnownReaders::default();
        let report = |stalled_ms, lag_ms| {
            sinks.record("sql".to_owned(), stalled_ms, lag_ms, UnixMs(100));
            sinks.lags_ms().map(|lags| lags["sql"])
        };
        assert_eq!(report(Some(0), Some(900)), Some(900));
        assert_eq!(report(None, None), Some(900));
        // An older sink makes progress, but reports no lag.
        assert_eq!(report(Some(0), None), None);
    }

    #[tokio::test(start_paused = true)]
    async fn silent_readers_are_forgotten_and_the_list_is_bounded() {
        let sinks = KnownReaders::default();
        for number in (0..=READERS_MAX).rev() {
            advance(Duration::from_secs(1)).await;
            sinks.record(number.to_string(), None, None, UnixMs(1));
        }
        let progress = sinks.progress().unwrap();
        assert_eq!(progress.len(), READERS_MAX);
        assert!(!progress.contains_key(&READERS_MAX.to_string()));
        advance(FORGET_AFTER).await;
        assert_eq!(sinks.progress(), None);
    }
}
