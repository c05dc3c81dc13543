//! The archiver: copies the log into segments and, concurrently, takes base backups and prunes.
//!
//! Invariants:
//! - A segment is stored only if it starts exactly where the series ends.
//! - An idle mark is stored only if a node has confirmed that the leaders' logs end where the
//!   series ends. The archiver's own clock never advances it.
//! - A series' later base backups are stored only once the segments have reached their position.
//! - Nothing is pruned while the newest base backup is of a cluster that waits for its take-over.
//!   The operator may discard that cluster, and restore an earlier series again.
//!
//! An idle cluster produces no segments. Instead, the archiver writes an empty file, an *idle
//! mark*, once in ten intervals (`--interval`). Its name holds the time up to which the archive is
//! complete. So `UNTIL` in `qiang archive verify` keeps advancing, and `--until` accepts those
//! times.
//!
//! The archiver writes a mark only after a node has confirmed with the leader that the archive has
//! the whole log. While the node is cut off or the cluster has no leader, `UNTIL` does not advance.
//! To allow for clock skew, a mark's time is one second before the node's or the archiver's clock,
//! whichever is earlier. After a split brain, the marks in the loser's series are ignored.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use qiang_engine::UnixMs;
use qiang_engine::limits::CLOCK_TOLERANCE_MS;
use qiang_raft::backup::{BaseSummary, LogPosition};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::catalog::{ArchiveSeries, BaseFile, SegmentFile, SeriesDir, is_history, list_series};
use super::directory::ArchiveDir;
use super::metrics::ArchiveMetrics;
use super::prune::prune;
use super::resume::Tail;
use super::retry::{RETRY_AFTER, Retries};
use super::verdicts::record_verdicts;
use super::verify::verify_end;
use super::{FILE_TIMEOUT, blocking, now};
use crate::client::Client;
use crate::client::backup::{fetch_segment, rejected, save_backup};
use crate::program::terminal::{print_stderr, print_warning};
use crate::program::{AtomicFile, Failure};

/// The delay after a failed base backup doubles up to this, because they are expensive for a node.
const BASE_RETRY_AFTER_MAX: Duration = Duration::from_mins(1);

/// The delay after the archiver fails to read the archive or to store a series' first base backup.
const RESUME_AFTER: Duration = Duration::from_secs(10);

/// If the node's log stays behind the archive for this long, the archiver takes a base backup. A
/// backup includes everything up to the leader's commit index. If the backup is also behind the
/// archive, the cluster has lost committed entries.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// While nothing changes, the archiver writes an idle mark once in this many intervals. Marks stay
/// until they are pruned, because a copy tool fails if a file that it has listed disappears.
/// They hold no data, but a copy without them ends at the last change or base backup.
const INTERVALS_PER_IDLE_MARK: u32 = 10;

/// How often the archiver asks whether a waiting cluster has taken over.
const TAKE_OVER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Options of the archiver. `qiang archive --help` describes each.
#[derive(Debug)]
pub struct ArchiveOptions {
    pub dir: PathBuf,
    pub interval: Duration,
    pub base_interval: Duration,
    pub base_now: bool,
    pub keep: Duration,
    pub metrics: Option<SocketAddr>,
}

/// What outlasts an archiver that starts over.
pub(super) struct Context {
    pub(super) options: ArchiveOptions,
    pub(super) client: Client,
    pub(super) metrics: Arc<ArchiveMetrics>,
    pub(super) retries: Retries,
    /// The highest series number that this process has seen. A deleted series may still exist in a
    /// copy of the archive, so its number is not used again.
    last_series: AtomicU64,
}

impl Context {
    pub(super) fn new(options: ArchiveOptions, client: Client) -> Self {
        let metrics = Arc::new(ArchiveMetrics::new(options.base_interval));
        let retries = Retries::new(metrics.clone());
        Context { options, client, metrics, retries, last_series: AtomicU64::new(0) }
    }
}

/// Writes to the archive that was locked as `dir`.
pub(super) struct Archiver<'a> {
    dir: Arc<ArchiveDir>,
    options: &'a ArchiveOptions,
    client: &'a Client,
    metrics: &'a ArchiveMetrics,
    retries: &'a Retries,
    last_series: &'a AtomicU64,
    /// Requests a base backup before it is due.
    base_wanted: Notify,
}

/// A verified base backup that is not part of the archive yet.
struct NewBase {
    file: AtomicFile,
    history: String,
    summary: BaseSummary,
}

/// Why a series cannot be continued.
struct SeriesEnd(String);

impl<'a> Archiver<'a> {
    pub(super) fn new(dir: Arc<ArchiveDir>, context: &'a Context) -> Self {
        let Context { options, client, metrics, retries, last_series } = context;
        Archiver { dir, options, client, metrics, retries, last_series, base_wanted: Notify::new() }
    }

    /// Archives until a failure that a retry cannot help.
    pub(super) async fn run(self) -> Result<!, Failure> {
        loop {
            let Err(failure) = self.resume_and_archive().await;
            self.metrics.on_loss();
            self.retries.tolerate(failure, RESUME_AFTER).await?;
        }
    }

    async fn resume_and_archive(&self) -> Result<!, Failure> {
        let dir = self.dir.clone();
        let all_series =
            blocking(move || dir.clean_up().and_then(|()| list_series(dir.path()))).await?;

        if let [.., _, newest] = &all_series[..]
            && let Some(first) = newest.bases.first()
        {
            self.metrics.on_gap(first.at);
        }

        // Continue the newest series, unless it is damaged.
        if let Some(series) = all_series.into_iter().next_back() {
            let number = series.dir.number;
            self.last_series.fetch_max(number, Ordering::Relaxed);

            // A read error may be temporary. If it repeats, the file counts as damaged.
            let resumed = match self.resume(series.clone()).await {
                Err(failure @ Failure::Server(_)) => {
                    self.retries.tolerate(failure, RETRY_AFTER).await?;
                    self.resume(series).await
                }
                resumed => resumed,
            };

            match resumed {
                Ok((tail, base)) => {
                    if self.options.base_now {
                        self.base_wanted.notify_one();
                    }
                    self.extend(tail, &base).await?;
                }
                Err(Failure::Check(damage) | Failure::Server(damage)) => {
                    self.metrics.on_loss();
                    report_end(number, &SeriesEnd(damage));
                }
                Err(failure) => return Err(failure),
            }
        }

        // Whenever a series cannot be continued, start the next one.
        loop {
            let (tail, base) = self.start_series().await?;
            self.extend(tail, &base).await?;
        }
    }

    /// Verifies the files that a restore of the end of `series` reads. New segments would be
    /// useless behind a gap or a damaged file. Returns its end and its newest base backup.
    async fn resume(&self, series: ArchiveSeries) -> Result<(Tail, BaseSummary), Failure> {
        let dir = self.dir.clone();
        blocking(move || {
            let base = verify_end(&series)?;
            let tail = Tail::of(&series)?;
            dir.resume(&series)?;
            Ok((tail, base))
        })
        .await
    }

    async fn start_series(&self) -> Result<(Tail, BaseSummary), Failure> {
        let number = self.last_series.load(Ordering::Relaxed) + 1;
        let base = self.take_base().await?;
        let summary = base.summary.clone();
        let tail = Tail {
            series: SeriesDir::new(self.dir.path(), number, &base.history),
            position: summary.position,
            last_change_set: summary.last_change_set,
            complete_until: summary.header.at,
        };

        self.store_base(&tail.series, base).await?;
        self.last_series.fetch_max(number, Ordering::Relaxed);
        if number > 1 {
            self.metrics.on_gap(summary.header.at);
        }
        Ok((tail, summary))
    }

    /// Adds to a series until it cannot be continued. `base` is its newest base backup.
    async fn extend(&self, tail: Tail, base: &BaseSummary) -> Result<(), Failure> {
        let series = tail.series.clone();
        let index = tail.position.index;
        let path = series.path.display();
        print_stderr(format_args!("archiving to {path}, after log entry {index}"));

        self.metrics.on_complete_until(tail.complete_until);
        self.metrics.on_base(base.header.at);

        let (archived, position) = watch::channel(tail.position);
        let end = tokio::select! {
            end = self.copy_log(tail, &archived) => end?,
            end = self.renew_bases(&series, base, position) => end?,
        };

        report_end(series.number, &end);
        // A faulty node could end every new series at once. Start at most one series per second.
        sleep(RETRY_AFTER).await;
        Ok(())
    }

    /// Stores segments. After each, sends the archive's new end position to `archived`.
    async fn copy_log(
        &self,
        mut tail: Tail,
        archived: &watch::Sender<LogPosition>,
    ) -> Result<SeriesEnd, Failure> {
        let mut stalled_since = None;
        // A verdict, or its reversal, makes the requests fail or starts a new series.
        let mut may_have_verdict = true;
        let mark_after = self.options.interval.saturating_mul(INTERVALS_PER_IDLE_MARK);
        let mut stored_at = Instant::now();

        loop {
            if std::mem::take(&mut may_have_verdict) {
                self.note_verdicts().await;
            }

            self.metrics.on_log_index(tail.position.index);
            let started = Instant::now();
            let started_at = now();
            let fetched = fetch_segment(self.client, &tail.series.history, tail.position).await;
            let (segment, bytes) = match fetched {
                Ok(fetched) => fetched,
                // The history has changed, or retention has deleted the next entries.
                Err(Failure::Refused(reason)) => return Ok(SeriesEnd(reason)),
                Err(failure) => {
                    self.retries.tolerate(failure, RETRY_AFTER).await?;
                    may_have_verdict = true;
                    continue;
                }
            };

            let Ok(Some(last_change_set)) = segment.check_chain(0, Some(tail.last_change_set))
            else {
                return Ok(SeriesEnd(DIVERGED.to_owned()));
            };

            // Store the new changes. Without any, store an idle mark from time to time.
            let has_changes = segment.end() != tail.position;
            if has_changes {
                let end = segment.end();
                let file = SegmentFile { end, path: tail.series.segment_path(end) };
                self.store(move |dir| dir.store_segment(&file, &bytes)).await?;

                tail.position = segment.end();
                tail.last_change_set = last_change_set;
                archived.send_replace(tail.position);
                stored_at = started;
            } else if let Some(current_at) = segment.current_at
                && stored_at.elapsed() >= mark_after
            {
                let until = proven_until(current_at, started_at);
                let path = tail.series.idle_mark_path(tail.position, until);
                self.store(move |dir| dir.write(&path, &[])).await?;
                stored_at = started;
            }

            // A segment without `current_at` may not reach the end of the log. If it had changes,
            // fetch the next one at once.
            if segment.current_at.is_some() {
                stalled_since = None;
                self.note_progress(started_at);
            } else if has_changes {
                stalled_since = None;
                continue;
            } else if stalled_since.get_or_insert(started).elapsed() >= STALL_TIMEOUT {
                stalled_since = None;
                self.base_wanted.notify_one();
            }

            sleep_until(started + self.options.interval).await;
        }
    }

    /// Records that the archive has the whole log, as it was at `at`.
    fn note_progress(&self, at: UnixMs) {
        // After a loss, this archiver may run for a moment until it is cancelled.
        if self.dir.check_no_loss().is_ok() {
            self.metrics.on_caught_up(at);
            self.retries.report_recovery();
        }
    }

    /// Marks the series of the generations that have lost, as far as the responding node knows.
    async fn note_verdicts(&self) {
        // The request for the next segment reports an unreachable cluster.
        let Ok(view) = self.client.cluster(true).await else {
            return;
        };

        let dir = self.dir.clone();
        if let Err(failure) = blocking(move || record_verdicts(&dir, &view)).await {
            self.metrics.on_failure();
            print_warning(format_args!(
                "cannot record which generation has lost, so a restore may need --series: {failure}"
            ));
        }
    }

    /// Writes a file, with retries.
    async fn store(
        &self,
        write: impl Fn(&ArchiveDir) -> Result<(), Failure> + Clone + Send + 'static,
    ) -> Result<(), Failure> {
        loop {
            let dir = self.dir.clone();
            let write = write.clone();
            let mut writing = pin!(blocking(move || write(&dir)));

            // Look-ups can be served from a cache, so only a write may show that the volume hangs.
            let written = if let Ok(written) = timeout(FILE_TIMEOUT, &mut writing).await {
                written
            } else {
                self.metrics.on_failed_write();
                self.retries.report_unresponsive(self.dir.path());
                writing.await
            };

            let Err(failure) = written else {
                return Ok(());
            };
            self.metrics.on_failed_write();
            self.retries.tolerate(failure, RETRY_AFTER).await?;
        }
    }

    /// Takes a base backup whenever one is due, and prunes the archive.
    async fn renew_bases(
        &self,
        series: &SeriesDir,
        newest: &BaseSummary,
        mut archived: watch::Receiver<LogPosition>,
    ) -> Result<SeriesEnd, Failure> {
        let base_age = Duration::from_millis(now().0.saturating_sub(newest.header.at.0));
        let mut due_in = self.options.base_interval.saturating_sub(base_age);
        let mut shows_wait = newest.awaits_take_over;
        // After a failure, the delay must pass although the cluster has taken over.
        let mut has_failed = false;

        loop {
            if !shows_wait {
                self.prune().await;
            }

            // Segments do not record a take-over, so it needs a base backup.
            tokio::select! {
                _ = timeout(due_in, self.base_wanted.notified()) => {}
                () = self.wait_for_take_over(), if shows_wait && !has_failed => {}
            }

            let archived_before = *archived.borrow();
            let base = self.take_base().await?;
            let position = base.summary.position;

            if base.history != series.history {
                let reason = format!("the cluster now has the history {}", base.history);
                return Ok(SeriesEnd(reason));
            }
            if !archived_before.is_within(position) {
                return Ok(SeriesEnd(DIVERGED.to_owned()));
            }

            // Store the backup only once the segments have reached its position.
            archived
                .wait_for(|archived| position.is_within(*archived))
                .await
                .expect("the sender outlives this function");

            due_in = self.options.base_interval;
            let awaits_take_over = base.summary.awaits_take_over;
            let stored = self.store_base(series, base).await;
            has_failed = stored.is_err();
            match stored {
                Ok(()) => shows_wait = awaits_take_over,
                Err(failure) => {
                    self.retries.tolerate(failure, Duration::ZERO).await?;
                    due_in = due_in.min(BASE_RETRY_AFTER_MAX);
                }
            }
        }
    }

    async fn wait_for_take_over(&self) {
        print_stderr("the cluster has not taken over, so nothing is pruned until it has");
        loop {
            sleep(TAKE_OVER_POLL_INTERVAL).await;

            // The request for the next segment reports an unreachable cluster.
            if self.client.feed_status().await.is_ok_and(|status| !status.awaits_take_over) {
                return;
            }
        }
    }

    /// Downloads a base backup, with retries.
    async fn take_base(&self) -> Result<NewBase, Failure> {
        let mut delay = RETRY_AFTER;
        loop {
            match self.download_base().await {
                Ok(base) => return Ok(base),
                Err(failure) => self.retries.tolerate(failure, delay).await?,
            }

            delay = BASE_RETRY_AFTER_MAX.min(2 * delay);
        }
    }

    async fn download_base(&self) -> Result<NewBase, Failure> {
        let dir = self.dir.clone();
        let file = blocking(move || dir.create()).await?;
        let target = file.file().try_clone()?;
        let saved = save_backup(self.client, target, file.path(), |_, _| {}).await?;

        let server = self.client.server();
        let history = saved.history.filter(|history| is_history(history)).ok_or_else(|| {
            Failure::Server(format!("{server} is too old to be archived: upgrade it"))
        })?;

        blocking(move || {
            let summary = BaseSummary::read(file.path())
                .map_err(|error| rejected("cannot use the new base backup", &error))?;
            Ok(NewBase { file, history, summary })
        })
        .await
    }

    async fn store_base(&self, series: &SeriesDir, base: NewBase) -> Result<(), Failure> {
        let at = base.summary.header.at;
        let position = base.summary.position;
        let path = series.base_path(position, at);

        let dir = self.dir.clone();
        let series = series.clone();
        let target = BaseFile { position, at, path: path.clone() };
        blocking(move || dir.store_base(&series, base.file, target)).await?;

        self.metrics.on_base(at);
        print_stderr(format_args!("wrote the base backup {}", path.display()));
        Ok(())
    }

    async fn prune(&self) {
        let dir = self.dir.clone();
        let keep = self.options.keep;
        match blocking(move || prune(&dir, keep)).await {
            Ok(0) => {}
            Ok(files) => print_stderr(format_args!("deleted {files} files older than --keep")),
            Err(failure) => {
                self.metrics.on_failure();
                print_warning(format_args!(
                    "cannot prune the archive, so old files stay until the next base backup: {failure}"
                ));
            }
        }
    }
}

/// The time for an idle mark, given that a node was up to date at `current_at` by its own clock.
/// The leader's clock dates the next change, and the two clocks may differ from the cluster's
/// median in opposite directions. The archiver's time, `requested_at`, keeps a cluster whose clocks
/// are all ahead from leaving a mark in the future.
fn proven_until(current_at: UnixMs, requested_at: UnixMs) -> UnixMs {
    let earlier = current_at.min(requested_at);
    UnixMs(earlier.0.saturating_sub(2 * CLOCK_TOLERANCE_MS))
}

const DIVERGED: &str = "the cluster's log does not continue the archived log, so the cluster has lost committed changes";

fn report_end(number: u64, SeriesEnd(reason): &SeriesEnd) {
    print_warning(format_args!(
        "cannot continue series {number} of the archive: {reason}. A new series starts with a new \
         base backup. Points in time between the two series cannot be restored"
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_clock_that_is_ahead_does_not_advance_an_idle_mark() {
        let (right, ahead) = (UnixMs(60_000), UnixMs(3_600_000));
        let expected = UnixMs(right.0 - 2 * CLOCK_TOLERANCE_MS);
        assert_eq!(proven_until(right, ahead), expected);
        assert_eq!(proven_until(ahead, right), expected);
    }
}
