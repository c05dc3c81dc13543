//! The archiver's Prometheus metrics.
//!
//! Invariant: the lag is computed at scrape time. So it keeps growing while the archiver is
//! stalled, whether the cause is the cluster, the network or the disk.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use qiang_engine::UnixMs;

use super::now;

/// Times are in milliseconds since the Unix epoch, and 0 if unknown.
#[derive(Debug)]
pub(super) struct ArchiveMetrics {
    started_at: UnixMs,
    complete_until: AtomicU64,
    log_index: AtomicU64,
    base_at: AtomicU64,
    is_failing: AtomicBool,
    gap_at: AtomicU64,
    failures: AtomicU64,
    base_interval: Duration,
}

impl ArchiveMetrics {
    pub(super) fn new(base_interval: Duration) -> Self {
        ArchiveMetrics {
            started_at: now(),
            complete_until: AtomicU64::new(0),
            log_index: AtomicU64::new(0),
            base_at: AtomicU64::new(0),
            is_failing: AtomicBool::new(false),
            gap_at: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            base_interval,
        }
    }

    /// The archive has everything that was committed up to `at`.
    pub(super) fn on_complete_until(&self, at: UnixMs) {
        self.complete_until.store(at.0, Ordering::Relaxed);
    }

    /// The time since the archive last held everything that was committed. `None` if it has no base
    /// backup yet.
    pub(super) fn lag_ms(&self) -> Option<u64> {
        let until = self.complete_until.load(Ordering::Relaxed);
        (until > 0).then(|| now().0.saturating_sub(until))
    }

    pub(super) fn on_log_index(&self, index: u64) {
        self.log_index.store(index, Ordering::Relaxed);
    }

    pub(super) fn on_base(&self, at: UnixMs) {
        self.base_at.store(at.0, Ordering::Relaxed);
    }

    /// The archive may have lost files, so its newest base backup is unknown for now.
    pub(super) fn on_loss(&self) {
        self.base_at.store(0, Ordering::Relaxed);
        self.is_failing.store(true, Ordering::Relaxed);
    }

    pub(super) fn on_failed_write(&self) {
        self.is_failing.store(true, Ordering::Relaxed);
    }

    /// The archive has the cluster's whole log, as it was at `at`.
    pub(super) fn on_caught_up(&self, at: UnixMs) {
        self.on_complete_until(at);
        self.is_failing.store(false, Ordering::Relaxed);
    }

    /// Whether the archive has had a loss, or a write that failed or stalled, and has not caught
    /// up since.
    pub(super) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// Records that a new series started at `at`, so the archive has a gap before that time.
    pub(super) fn on_gap(&self, at: UnixMs) {
        self.gap_at.store(at.0, Ordering::Relaxed);
    }

    pub(super) fn on_failure(&self) {
        self.failures.fetch_add(1, Ordering::Relaxed);
    }

    /// The page in the `OpenMetrics` text format.
    pub(super) fn page(&self) -> String {
        let read = |value: &AtomicU64| value.load(Ordering::Relaxed);
        let seconds = |ms: u64| format!("{}.{:03}", ms / 1000, ms % 1000);
        let running_ms = now().0.saturating_sub(self.started_at.0);

        let gauges = [
            (
                "lag_seconds",
                "Time since the archive last held everything that was committed.",
                seconds(self.lag_ms().unwrap_or(running_ms)),
            ),
            (
                "log_index",
                "Index of the last archived log entry.",
                read(&self.log_index).to_string(),
            ),
            (
                "base_timestamp_seconds",
                "Time of the newest base backup; 0 if there is none, or after a loss of files.",
                seconds(read(&self.base_at)),
            ),
            (
                "base_interval_seconds",
                "Configured time between base backups.",
                self.base_interval.as_secs_f64().to_string(),
            ),
            (
                "gap_timestamp_seconds",
                "Time at which the archive last had to start a new series; 0 if none is known.",
                seconds(read(&self.gap_at)),
            ),
        ];

        let mut page = String::new();
        for (name, help, value) in gauges {
            let name = format!("qiang_archive_{name}");
            let _ = writeln!(page, "# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}");
        }

        let failures = read(&self.failures);
        let _ = writeln!(
            page,
            "# HELP qiang_archive_failures Failed requests and file operations, which are retried.\n\
             # TYPE qiang_archive_failures counter\n\
             qiang_archive_failures_total {failures}\n\
             # EOF"
        );
        page
    }
}
