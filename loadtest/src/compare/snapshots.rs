//! Extends a measurement in which a snapshot has begun, until every server has written one. For
//! Valkey, that is a rewrite of its append-only file.
//!
//! Invariant: the servers decide when to write one. Only files that appear after the warm-up and
//! during the load count.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::drive::{LoadPlan, ProgressObserver, RunLimit};
use crate::record::TimeSeries;

/// A measurement ends with an unfinished snapshot after this many times its duration.
const EXTENSION_MAX: u32 = 2;

/// The extensions of the complete snapshots of qiang and of Valkey.
const COMPLETE: [&str; 2] = ["snapshot", "rdb"];

/// The files in the servers' snapshot directories. A directory may not exist yet.
pub fn files_in(directories: &[PathBuf]) -> Vec<PathBuf> {
    directories
        .iter()
        .flat_map(std::fs::read_dir)
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect()
}

/// Whether a file is a complete snapshot.
pub fn is_complete(file: &Path) -> bool {
    COMPLETE.iter().any(|extension| file.extension() == Some(extension.as_ref()))
}

/// When the first snapshots were written, in seconds since the warm-up.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct SnapshotTimes {
    /// When the first file of a snapshot appeared. qiang replays some shards before that.
    pub began_s: Option<f64>,
    /// When all servers had completed one.
    pub completed_s: Option<f64>,
}

/// Watches the servers' snapshot directories, and ends the load.
pub struct SnapshotWatch {
    directories: Vec<PathBuf>,
    /// The files that existed at the end of the warm-up.
    old_files: Option<Vec<PathBuf>>,
    from: Instant,
    duration_min: Duration,
    interrupt: Arc<AtomicBool>,
    stop: Arc<AtomicBool>,
    pub times: SnapshotTimes,
}

impl SnapshotWatch {
    /// Makes the duration of `plan` a minimum. The watch must observe that plan's load.
    pub fn extend(plan: &mut LoadPlan, directories: Vec<PathBuf>) -> Self {
        let mut duration_min = Duration::MAX;
        if let RunLimit::Duration(duration) = &mut plan.limit {
            duration_min = *duration;
            *duration *= EXTENSION_MAX;
        }

        Self {
            directories,
            old_files: None,
            from: Instant::now(),
            duration_min,
            interrupt: std::mem::take(&mut plan.stop),
            stop: Arc::clone(&plan.stop),
            times: SnapshotTimes::default(),
        }
    }

    /// Looks for new files. Returns whether the load may end.
    fn poll(&mut self, elapsed: Duration) -> bool {
        let mut files = files_in(&self.directories);
        let old_files = self.old_files.get_or_insert_with(|| files.clone());
        files.retain(|file| !old_files.contains(file));

        if !files.is_empty() {
            self.times.began_s.get_or_insert(elapsed.as_secs_f64());
        }

        files.retain(|file| is_complete(file));
        let has_one = |directory| files.iter().any(|file| file.starts_with(directory));
        if self.directories.iter().all(has_one) {
            self.times.completed_s.get_or_insert(elapsed.as_secs_f64());
        }

        let is_unfinished = self.times.began_s.is_some() && self.times.completed_s.is_none();
        !is_unfinished && elapsed >= self.duration_min
    }
}

impl ProgressObserver for SnapshotWatch {
    fn on_start(&mut self, from: Instant) {
        self.from = from;
    }

    fn on_seconds(&mut self, _: &TimeSeries) {
        let elapsed = Instant::now().checked_duration_since(self.from);
        if elapsed.is_some_and(|elapsed| self.poll(elapsed))
            || self.interrupt.load(Ordering::Relaxed)
        {
            self.stop.store(true, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_waits_for_no_snapshot_that_has_not_begun() {
        let server = tempfile::tempdir().unwrap();
        let mut watch = SnapshotWatch {
            directories: vec![server.path().to_owned()],
            old_files: None,
            from: Instant::now(),
            duration_min: Duration::from_secs(2),
            interrupt: Arc::default(),
            stop: Arc::default(),
            times: SnapshotTimes::default(),
        };
        assert_eq!([1, 2].map(|second| watch.poll(Duration::from_secs(second))), [false, true]);
    }

    #[test]
    fn a_load_ends_after_its_duration_and_a_new_snapshot_on_every_server() {
        let servers = [(); 2].map(|()| tempfile::tempdir().unwrap());
        for (minimum_s, expected_end_s) in [(1, 3), (4, 4)] {
            let mut watch = SnapshotWatch {
                directories: servers.iter().map(|dir| dir.path().to_owned()).collect(),
                old_files: None,
                from: Instant::now(),
                duration_min: Duration::from_secs(minimum_s),
                interrupt: Arc::default(),
                stop: Arc::default(),
                times: SnapshotTimes::default(),
            };
            let files = [
                (0, "old.snapshot"),
                (0, "snapshot.tmp"),
                (1, "base.rdb"),
                (0, "snapshot"),
                (0, "later.snapshot"),
            ];
            for (second, (server, name)) in (0..).zip(files) {
                let file = servers[server].path().join(format!("{minimum_s}.{name}"));
                std::fs::write(file, "").unwrap();
                assert_eq!(watch.poll(Duration::from_secs(second)), second >= expected_end_s);
            }
            assert_eq!((watch.times.began_s, watch.times.completed_s), (Some(1.0), Some(3.0)));
        }
    }
}
