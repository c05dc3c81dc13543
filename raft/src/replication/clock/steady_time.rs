//! Steady time, the clock for retention. It determines when this node deletes old flows, and when
//! it purges old orders as the leader.
//!
//! Invariant: steady time never runs faster than the monotonic clock. So even if the wall clock
//! jumps or is wrong for weeks, at most one day's worth of data expires per day. Steady time pauses
//! while the node is off, so a long downtime extends retention by the same amount.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use qiang_engine::UnixMs;
use tokio::time::Instant;

use crate::base::runtime::blocking;

/// The file in the data directory that stores steady time, in milliseconds of Unix time.
const FILE: &str = "steady-time";

/// How often the file is written. After a restart, the stored time may be this much out of date,
/// which is less than [`TOLERANCE`].
const SAVE_EVERY: Duration = Duration::from_mins(10);

/// Steady time is set to the wall clock whenever the two differ by at most this much. This covers
/// restarts, short suspensions and clock adjustments. It is small compared with any retention
/// period.
const TOLERANCE: Duration = Duration::from_hours(1);

/// The start of 2026, in milliseconds. No data is older, so an earlier reading means that the clock
/// is not set yet, as on machines without a hardware clock.
pub const EARLIEST: UnixMs = UnixMs(1_767_225_600_000);

/// How long the wall clock must stay behind steady time before steady time is set back to match.
/// This corrects a directory that was created while the clock was ahead. The delay is needed
/// because some machines boot with a clock that is briefly years behind.
const BEHIND_ACCEPTED_AFTER: Duration = Duration::from_hours(24);

/// Steady time. Clones share it.
#[derive(Debug, Clone)]
pub struct SteadyTime {
    began: Instant,
    /// Steady time at the instant `began`, in milliseconds.
    began_at: Arc<AtomicU64>,
}

impl SteadyTime {
    /// Steady time that continues from `now`.
    pub fn from(now: UnixMs) -> Self {
        SteadyTime { began: Instant::now(), began_at: Arc::new(AtomicU64::new(now.0)) }
    }

    /// The timestamp of something that is now `age_ms` old. `wall` is the wall clock's reading.
    pub fn before(&self, wall: UnixMs, age_ms: u64) -> UnixMs {
        UnixMs(self.now().min(wall).0.saturating_sub(age_ms))
    }

    /// How far the wall clock is ahead of steady time, in milliseconds.
    pub fn ahead_ms(&self, wall: UnixMs) -> u64 {
        wall.ms_since(self.now())
    }

    pub fn now(&self) -> UnixMs {
        let began_at = UnixMs(self.began_at.load(Ordering::Relaxed));
        began_at.plus_ms(ms(self.began.elapsed()))
    }

    fn set(&self, now: UnixMs) {
        let elapsed_ms = ms(self.began.elapsed());
        self.began_at.store(now.0.saturating_sub(elapsed_ms), Ordering::Relaxed);
    }
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Maintains steady time: compares it with the wall clock and persists it.
#[derive(Debug)]
pub struct SteadyTimeUpdater {
    time: SteadyTime,
    dir: PathBuf,
    behind_since: Option<Instant>,
    saved_at: Option<Instant>,
}

impl SteadyTimeUpdater {
    /// Continues from the steady time stored in this data directory, or from the wall clock if none
    /// is stored.
    pub fn new(dir: &Path, wall: UnixMs) -> Self {
        let stored_time = stored_steady_time(dir);
        let mut updater = SteadyTimeUpdater {
            time: SteadyTime::from(stored_time.unwrap_or(wall)),
            dir: dir.to_owned(),
            behind_since: None,
            saved_at: None,
        };
        updater.compare(wall);

        let ahead_ms = updater.time.ahead_ms(wall);
        if ahead_ms > ms(TOLERANCE) {
            tracing::warn!(
                hours = ahead_ms / ms(Duration::from_hours(1)),
                file = %dir.join(FILE).display(),
                "the clock is ahead of this node's retention clock, so flows and orders are kept that much longer; \
                 if the clock is correct, for example after a long downtime, stop the node, delete the file and start the node again"
            );
        }
        updater
    }

    /// A handle to the maintained time.
    pub fn time(&self) -> SteadyTime {
        self.time.clone()
    }

    /// Compares with the wall clock and saves when due. Call it every few seconds.
    pub async fn update(&mut self, wall: UnixMs) {
        self.compare(wall);
        if self.saved_at.is_some_and(|at| at.elapsed() < SAVE_EVERY) {
            return;
        }

        self.saved_at = Some(Instant::now());
        let dir = self.dir.clone();
        let now = self.time.now();
        let save = move || replace_file(&dir, FILE, format!("{}\n", now.0));
        if let Err(error) = blocking(save).await.flatten() {
            tracing::debug!(%error, "cannot save steady time");
        }
    }

    fn compare(&mut self, wall: UnixMs) {
        let steady_now = self.time.now();
        let is_right = wall.0.abs_diff(steady_now.0) <= ms(TOLERANCE) || steady_now < EARLIEST;
        if wall < steady_now && !is_right {
            self.behind_since.get_or_insert_with(Instant::now);
        } else {
            self.behind_since = None;
        }

        if is_right
            || self.behind_since.is_some_and(|since| since.elapsed() >= BEHIND_ACCEPTED_AFTER)
        {
            self.time.set(wall);
        }
    }
}

/// The steady time that a node last wrote to this data directory.
fn stored_steady_time(dir: &Path) -> Option<UnixMs> {
    let text = fs::read_to_string(dir.join(FILE)).ok()?;
    text.trim().parse().ok().map(UnixMs)
}

/// The latest time at which a node may have run in this data directory. It would have written the
/// file again after that. Steady time can be behind, so the file's own time counts too.
pub fn latest_run(dir: &Path, now: UnixMs) -> Option<UnixMs> {
    let stored = stored_steady_time(dir)?;
    let modified = fs::metadata(dir.join(FILE))
        .and_then(|file| file.modified())
        .ok()
        .and_then(|at| at.duration_since(UNIX_EPOCH).ok());

    let written_at = stored.max(UnixMs(modified.map_or(0, ms)));
    Some(written_at.plus_ms(ms(SAVE_EVERY)).min(now))
}

/// Replaces a small file atomically: a crash leaves either the old or the new content.
pub fn replace_file(dir: &Path, name: &str, content: impl AsRef<[u8]>) -> io::Result<()> {
    let next = dir.join(format!("{name}.next"));
    let mut file = File::create(&next)?;
    file.write_all(content.as_ref())?;
    file.sync_all()?;
    fs::rename(next, dir.join(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const DAY: u64 = 24 * HOUR;
    const BEGAN: u64 = 21_000 * DAY;

    /// Updates once an hour for `hours` hours, with a wall clock that is `ahead` by so many
    /// milliseconds. Returns how far steady time has advanced since `BEGAN`.
    async fn runs(updater: &mut SteadyTimeUpdater, hours: u64, ahead: i64) -> u64 {
        for _ in 0..hours {
            tokio::time::advance(Duration::from_hours(1)).await;
            let right = BEGAN + ms(updater.time.began.elapsed());
            updater.update(UnixMs(right.saturating_add_signed(ahead))).await;
        }
        updater.time.now().0 - BEGAN
    }

    #[test]
    fn a_node_may_have_run_until_its_next_write_was_due() {
        let dir = tempfile::tempdir().unwrap();
        let latest = |now| latest_run(dir.path(), UnixMs(now));
        assert_eq!(latest(BEGAN), None);
        replace_file(dir.path(), FILE, (BEGAN - DAY).to_string()).unwrap();
        let file = File::options().write(true).open(dir.path().join(FILE));
        let written_at = UNIX_EPOCH + Duration::from_millis(BEGAN);
        file.unwrap().set_modified(written_at).unwrap();
        assert_eq!(latest(BEGAN + 5_000), Some(UnixMs(BEGAN + 5_000)));
        assert_eq!(latest(BEGAN + DAY), Some(UnixMs(BEGAN + ms(SAVE_EVERY))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_wall_clock_that_is_ahead_never_advances_steady_time() {
        let dir = tempfile::tempdir().unwrap();
        let mut updater = SteadyTimeUpdater::new(dir.path(), UnixMs(BEGAN));
        let days = |days: u64| i64::try_from(days * DAY).unwrap();
        assert_eq!(runs(&mut updater, 24, 0).await, DAY);
        assert_eq!(runs(&mut updater, 240, days(100)).await, 11 * DAY);
        let wall = UnixMs(BEGAN + 111 * DAY);
        assert_eq!(updater.time.before(wall, DAY), UnixMs(BEGAN + 10 * DAY));
        assert_eq!(updater.time.ahead_ms(wall), 100 * DAY);
        // A restart does not make it follow the wall clock either.
        let mut updater = SteadyTimeUpdater::new(dir.path(), wall);
        assert_eq!(updater.time.now(), UnixMs(BEGAN + 11 * DAY));
        // The clock is corrected.
        updater.update(UnixMs(BEGAN + 11 * DAY + HOUR / 2)).await;
        assert_eq!(updater.time.now(), UnixMs(BEGAN + 11 * DAY + HOUR / 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_wall_clock_that_is_behind_is_accepted_only_after_a_day() {
        let dir = tempfile::tempdir().unwrap();
        let mut updater = SteadyTimeUpdater::new(dir.path(), UnixMs(BEGAN));
        let year = i64::try_from(365 * DAY).unwrap();
        assert_eq!(runs(&mut updater, 12, -year).await, DAY / 2);
        assert_eq!(updater.time.before(UnixMs(BEGAN - DAY), DAY), UnixMs(BEGAN - 2 * DAY));
        assert_eq!(runs(&mut updater, 12, 0).await, DAY);
        for _ in 0..26 {
            tokio::time::advance(Duration::from_hours(1)).await;
            updater.update(UnixMs(BEGAN - 365 * DAY)).await;
        }
        assert_eq!(updater.time.now(), UnixMs(BEGAN - 365 * DAY));
    }
    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_unset_at_the_first_start_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let mut updater = SteadyTimeUpdater::new(dir.path(), UnixMs(1_000));
        updater.update(UnixMs(3_000)).await;
        updater.update(UnixMs(BEGAN)).await;
        assert_eq!(updater.time.now(), UnixMs(BEGAN));
    }
}
