//! Watches the archive's path: for a loss, and after a loss for an archive that can be locked.
//!
//! Invariant: nothing here waits for the file system without a timeout, because a call to a hung
//! file system may never return. Only a new call finds a volume that has replaced it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::directory::{ArchiveDir, check_mounted};
use super::loss::Loss;
use super::retry::{RETRY_AFTER, Retries};
use super::{FILE_TIMEOUT, blocking};
use crate::program::Failure;

/// How often the lock and the newest files are looked up. Together with [`FILE_TIMEOUT`] and the
/// next report, this makes `qiang check` fail within ten seconds, even if nothing is written.
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(1);

/// How often all segments are listed. A week can have 600,000 of them.
const LIST_INTERVAL: Duration = Duration::from_mins(1);

/// Each attempt to lock a hung archive leaves a blocked thread behind. So the timeout grows to this
/// fraction of the outage, which limits the threads to about 400 in a year.
const OUTAGE_PER_TIMEOUT: u32 = 30;

pub(super) async fn wait_for_loss(dir: &Arc<ArchiveDir>) -> Loss {
    let loss = tokio::select! {
        loss = look_up_periodically(dir) => loss,
        loss = list_periodically(dir) => loss,
    };
    dir.on_loss(loss)
}

async fn look_up_periodically(dir: &Arc<ArchiveDir>) -> Loss {
    loop {
        sleep(LOOK_UP_INTERVAL).await;

        match timeout(FILE_TIMEOUT, check(dir, ArchiveDir::check_newest)).await {
            Ok(Ok(())) => {}
            Ok(Err(loss)) => return loss,
            Err(_) => return Loss::Unresponsive(dir.path().to_owned()),
        }
    }
}

/// A listing may be slow, so it relies on the timeout of the concurrent look-ups.
async fn list_periodically(dir: &Arc<ArchiveDir>) -> Loss {
    loop {
        sleep(LIST_INTERVAL).await;

        if let Err(loss) = check(dir, ArchiveDir::check_segments).await {
            return loss;
        }
    }
}

async fn check(
    dir: &Arc<ArchiveDir>,
    run_check: fn(&ArchiveDir) -> Result<(), Loss>,
) -> Result<(), Loss> {
    let dir = dir.clone();
    let checked = blocking(move || Ok(run_check(&dir))).await;
    checked.map_err(|failure| Loss::Unreadable(failure.to_string()))?
}

/// Waits until the path leads to an archive that responds, and that no other archiver has locked.
pub(super) async fn wait_for_lock(path: &Path, retries: &Retries) -> ArchiveDir {
    let mut responded_at = Instant::now();
    loop {
        match timeout(lock_timeout(responded_at.elapsed()), lock(path)).await {
            Ok(Ok(dir)) => return dir,
            Ok(Err(failure)) => {
                responded_at = Instant::now();
                retries.report(&format!("{failure}; retrying"));
                sleep(RETRY_AFTER).await;
            }
            Err(_) => retries.report_unresponsive(path),
        }
    }
}

fn lock_timeout(outage: Duration) -> Duration {
    FILE_TIMEOUT.max(outage / OUTAGE_PER_TIMEOUT)
}

/// Takes two steps, so that the attempts that have timed out do not compete for the lock when a
/// hung file system recovers.
async fn lock(path: &Path) -> Result<ArchiveDir, Failure> {
    let path: Arc<Path> = path.into();
    let checked_path = path.clone();
    blocking(move || check_mounted(&checked_path)).await?;
    blocking(move || ArchiveDir::lock(&path)).await
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::path::PathBuf;

    use qiang_engine::UnixMs;
    use qiang_raft::backup::LogPosition;
    use tempfile::TempDir;

    use super::*;
    use crate::archive::catalog::{BaseFile, SegmentFile, SeriesDir};

    struct Fixture {
        home: TempDir,
        dir: Arc<ArchiveDir>,
        series: SeriesDir,
    }

    fn position(index: u64) -> LogPosition {
        LogPosition { index, config_version: 0 }
    }

    impl Fixture {
        fn new() -> Self {
            let home = tempfile::tempdir().unwrap();
            let dir = Arc::new(ArchiveDir::create_and_lock(home.path()).unwrap());
            let series = SeriesDir::new(home.path(), 1, "h");
            Fixture { home, dir, series }
        }

        fn store_base(&self, index: u64) -> PathBuf {
            let at = UnixMs(index);
            let path = self.series.base_path(position(index), at);
            let base = BaseFile { position: position(index), at, path: path.clone() };
            self.dir.store_base(&self.series, self.dir.create().unwrap(), base).unwrap();
            path
        }

        fn store_segment(&self, index: u64) -> PathBuf {
            let path = self.series.segment_path(position(index));
            let segment = SegmentFile { end: position(index), path: path.clone() };
            self.dir.store_segment(&segment, b"changes").unwrap();
            path
        }

        fn check_all(&self) -> Result<(), Loss> {
            self.dir.check_newest().and(self.dir.check_segments())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_deleted_segment_in_the_middle_is_found_after_a_minute() {
        let archive = Fixture::new();
        archive.store_base(10);
        let [_, middle, _] = [20, 30, 40].map(|index| archive.store_segment(index));
        fs::remove_file(&middle).unwrap();

        let started = Instant::now();
        assert_eq!(list_periodically(&archive.dir).await, Loss::Gone(middle));
        assert_eq!(started.elapsed().as_secs(), 60);
    }

    #[test]
    fn a_file_of_another_size_does_not_count_as_present() {
        for changed in 0..3 {
            let archive = Fixture::new();
            let files =
                [archive.store_base(10), archive.store_segment(20), archive.store_segment(30)];
            fs::remove_file(&files[changed]).unwrap();
            fs::write(&files[changed], "cut").unwrap();
            assert_eq!(archive.check_all(), Err(Loss::Resized(files[changed].clone())));
        }
    }

    #[test]
    fn a_file_is_needed_until_a_base_backup_covers_it() {
        let archive = Fixture::new();
        let first_base = archive.store_base(10);
        let [covered, partly_covered] = [20, 30].map(|index| archive.store_segment(index));
        archive.store_base(25);

        fs::remove_file(first_base).unwrap();
        fs::remove_file(covered).unwrap();
        assert_eq!(archive.check_all(), Ok(()));

        fs::remove_file(&partly_covered).unwrap();
        assert_eq!(archive.dir.check_newest(), Err(Loss::Gone(partly_covered)));
    }

    #[test]
    fn a_new_series_needs_no_file_of_the_previous_one() {
        let mut archive = Fixture::new();
        archive.store_base(10);
        archive.store_segment(20);
        let first = archive.series.path.clone();
        archive.series = SeriesDir::new(archive.home.path(), 2, "h");
        let base = archive.store_base(5);

        fs::remove_dir_all(first).unwrap();
        assert_eq!(archive.check_all(), Ok(()));

        fs::remove_file(&base).unwrap();
        assert_eq!(archive.dir.check_newest(), Err(Loss::Gone(base)));
    }

    #[test]
    fn a_file_that_cannot_be_looked_up_does_not_count_as_present() {
        let archive = Fixture::new();
        let base = archive.store_base(10);

        // A link to itself fails with ELOOP, also for root.
        fs::remove_file(&base).unwrap();
        symlink(&base, &base).unwrap();
        assert!(matches!(archive.dir.check_newest(), Err(Loss::Unreadable(_))));
    }

    #[test]
    fn an_operation_that_outlives_a_loss_changes_nothing() {
        let archive = Fixture::new();
        let base = archive.store_base(10);
        archive.dir.on_loss(Loss::Unresponsive(PathBuf::new()));

        let segment = archive.series.segment_path(position(20));
        assert!(archive.dir.write(&segment, b"changes").is_err() && !segment.exists());
        assert!(archive.dir.remove(&base).is_err() && base.exists());
    }

    #[test]
    fn a_year_long_hang_blocks_about_400_threads() {
        let mut outage = Duration::ZERO;
        let mut attempts = 0;
        while outage < Duration::from_hours(365 * 24) {
            outage += lock_timeout(outage);
            attempts += 1;
        }
        assert!((350..450).contains(&attempts), "{attempts}");
    }
}
