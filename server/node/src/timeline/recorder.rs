//! The thread that maintains a node's timeline store. Twice a second it collects the refusals and
//! reads new log entries. It saves the store periodically.
//!
//! Invariant: only this thread modifies the store, and a failure here never stops sales.

use std::io;
use std::sync::PoisonError;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use qiang_engine::PromotionId;
use qiang_engine::promotion::CloseReason;
use qiang_raft::{LogChunk, Node};

use super::Timeline;
use super::file::{StoreFile, block};
use super::series::second_of;

/// The pause between the recorder's iterations. An iteration also reads the log for at most this
/// long. So a recorder that is catching up uses half a core.
const TICK_INTERVAL: Duration = Duration::from_millis(500);

/// The store's size limit, in 16-byte buckets: 64 MiB.
const WEIGHT_MAX: usize = 1 << 22;

/// The minimum interval between saves.
const SAVE_EVERY: Duration = Duration::from_mins(1);

/// A large store is saved less often, to stay within this average disk bandwidth.
const SAVE_BYTES_PER_SECOND: u64 = 128 << 10;

/// How long to wait for missing entries that other nodes may still supply.
const GAP_TIMEOUT: Duration = Duration::from_mins(1);

/// After ranking the busiest promotions, the recorder waits this many times as long as the ranking
/// took, up to `RANK_PAUSE_MAX`.
const RANK_PAUSE_FACTOR: u32 = 200;
const RANK_PAUSE_MAX: Duration = Duration::from_secs(10);

/// A handle to the running recorder.
pub(crate) struct RecorderHandle {
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl RecorderHandle {
    /// Stops the recorder after a final save.
    pub(crate) async fn end(self) {
        drop(self.stop);
        let _ = tokio::task::spawn_blocking(|| self.thread.join()).await;
    }
}

pub(super) struct Recorder {
    timeline: &'static Timeline,
    node: Node,
    file: StoreFile,
    is_saved: bool,
    save_at: Instant,
    is_ranked: bool,
    rank_at: Instant,
    /// The time when the next entry was first found to be unavailable.
    stuck_since: Option<Instant>,
}

impl Recorder {
    pub(super) fn start(timeline: &'static Timeline, node: Node) -> io::Result<RecorderHandle> {
        let file = StoreFile::in_dir(node.store().dir());
        match file.load() {
            Ok(store) => *timeline.store_mut() = store,
            Err(error) => tracing::warn!(
                file = %file.path.display(), %error,
                "cannot read the timeline file; rebuilding it from the flows, without this node's earlier refusals"
            ),
        }

        let recorder = Recorder {
            timeline,
            node,
            file,
            is_saved: false,
            save_at: Instant::now(),
            is_ranked: false,
            rank_at: Instant::now(),
            stuck_since: None,
        };

        let (stop, stopped) = mpsc::channel();
        let thread = thread::Builder::new()
            .name("timeline".to_owned())
            .spawn(move || recorder.run(&stopped))?;
        Ok(RecorderHandle { stop, thread })
    }

    fn run(mut self, stopped: &Receiver<()>) {
        loop {
            let until = Instant::now() + TICK_INTERVAL;
            while self.read_log() && Instant::now() < until {}

            if self.save_at <= Instant::now() {
                self.save();
            }

            self.take_refusals();
            self.rank();

            if stopped.recv_timeout(TICK_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                self.take_refusals();
                return self.save();
            }
        }
    }

    fn take_refusals(&mut self) {
        for tally in self.timeline.refusals.take() {
            self.file.append(&tally);
            self.timeline.store_mut().add_refusals(&tally);
            self.on_change();
        }
    }

    /// Reads a chunk of log entries. Returns whether there may be more.
    fn read_log(&mut self) -> bool {
        let history = self.node.history();
        if self.timeline.store().history != history {
            self.timeline.store_mut().begin_history(history);
        }

        let index = self.timeline.store().read_index + 1;
        let chunk = self.node.timelines().read_log(index);
        if matches!(chunk, Err(_) | Ok(LogChunk::Gap { may_fill: true, .. }))
            && self.stuck_since.get_or_insert_with(Instant::now).elapsed() < GAP_TIMEOUT
        {
            return false;
        }

        let skip_to = |error: &dyn std::error::Error, next| {
            tracing::warn!(index, %error, "cannot read some flows; the timeline skips them");
            self.timeline.store_mut().skip_to(next);
        };

        match chunk {
            Ok(LogChunk::End) => return false,
            Ok(LogChunk::Gap { next, .. }) => self.timeline.store_mut().skip_to(next),
            Ok(LogChunk::Entries { change_sets, next }) => {
                self.stuck_since = None;
                let mut store = self.timeline.store_mut();
                store.read_index = next - 1;
                let applied = change_sets.iter().try_for_each(|change_set| store.read(change_set));
                drop(store);
                applied.unwrap_or_else(|error| skip_to(&error, next));
            }
            Err(error) => {
                skip_to(&error, index + 1);
                return false;
            }
        }

        self.on_change();
        true
    }

    fn on_change(&mut self) {
        self.is_saved = false;
        self.is_ranked = false;
        if self.timeline.store().weight > WEIGHT_MAX {
            self.compact();
        }
    }

    fn compact(&self) {
        let now = second_of(self.node.now());
        self.timeline.store_mut().compact(WEIGHT_MAX, now);
    }

    fn rank(&mut self) {
        let started_at = Instant::now();
        if self.is_ranked || started_at < self.rank_at {
            return;
        }

        // Skip deleted promotions. Otherwise the promotions of a finished load test could push the
        // real sale out of the ranking.
        let exists = |id: &PromotionId| {
            self.timeline.read_view.get(id).is_some_and(|promotion| {
                !matches!(promotion.closed, Some((CloseReason::Deleted, _)))
            })
        };
        let now = second_of(self.node.now());
        let busiest = self.timeline.store().busiest(now, exists);
        *self.timeline.busiest.lock().unwrap_or_else(PoisonError::into_inner) = busiest;

        self.is_ranked = true;
        self.rank_at = started_at + RANK_PAUSE_MAX.min(started_at.elapsed() * RANK_PAUSE_FACTOR);
    }

    fn save(&mut self) {
        if self.is_saved {
            return;
        }

        self.compact();
        let store = block(&*self.timeline.store());
        let bytes = store.len() as u64;
        let pause = SAVE_EVERY.max(Duration::from_secs(bytes / SAVE_BYTES_PER_SECOND));
        self.save_at = Instant::now() + pause;

        let saved = self.node.store().disk_free_bytes().and_then(|free| {
            if free < bytes + self.node.disk_needed_bytes() {
                return Err(io::Error::other(
                    "the remaining disk space is reserved for the log and its snapshots",
                ));
            }
            let _claim = self.node.store().reserve().claim(bytes);
            self.file.replace(&store)
        });

        self.is_saved = saved.is_ok();
        if let Err(error) = saved {
            let file = self.file.path.display();
            tracing::warn!(%file, %error, "cannot save the timeline; will retry");
        }
    }
}
