//! The thread that writes the access log.
//!
//! Invariant: a request never waits for the file. Lines that cannot be queued or written are
//! dropped, and the node's log reports their number.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, bounded};

/// The path that stands for standard output.
const STDOUT: &str = "-";

/// Maximum number of queued lines: about 16 MiB, enough for a short disk stall at peak load.
const LINES_MAX: usize = 65_536;

/// Maximum number of lines in one write.
const LINES_PER_WRITE: usize = 1024;

/// How long an idle writer waits before it checks whether to reopen the file.
const IDLE_TIMEOUT: Duration = Duration::from_millis(250);

/// Minimum time between two warnings about dropped lines.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// How long a stopping node waits for a stalled file. The node waits this long to queue the flush,
/// and this long again for the flush to complete.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

enum WriterMessage {
    /// A line without its line break.
    Line(Vec<u8>),
    /// The writer drops this sender to signal that all earlier lines are written.
    Flush(Sender<()>),
}

#[derive(Default)]
struct WriterSignals {
    must_reopen: AtomicBool,
    /// Lines dropped since the last warning.
    dropped: AtomicU64,
}

/// Queues lines for the writer thread. The thread ends when all clones are dropped.
#[derive(Clone)]
pub(super) struct AccessLogWriter {
    queue: Sender<WriterMessage>,
    signals: Arc<WriterSignals>,
}

impl AccessLogWriter {
    pub(super) fn start(path: &Path) -> io::Result<Self> {
        let file = open(path)?;
        let (queue, messages) = bounded(LINES_MAX);
        let signals = Arc::<WriterSignals>::default();

        let path = path.to_owned();
        let thread_signals = signals.clone();
        std::thread::Builder::new()
            .name("access-log".into())
            .spawn(move || run(&path, file, &messages, &thread_signals))?;
        Ok(AccessLogWriter { queue, signals })
    }

    pub(super) fn push(&self, line: Vec<u8>) {
        if self.queue.try_send(WriterMessage::Line(line)).is_err() {
            self.signals.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn reopen(&self) {
        self.signals.must_reopen.store(true, Ordering::Relaxed);
    }

    pub(super) fn flush(&self) {
        let (done, is_done) = bounded(0);
        let flush = WriterMessage::Flush(done);
        if self.queue.send_timeout(flush, FLUSH_TIMEOUT).is_ok() {
            let _ = is_done.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    if path == Path::new(STDOUT) {
        // The main thread holds the lock of `io::stdout`, so write to a copy of the descriptor.
        return Ok(io::stdout().as_fd().try_clone_to_owned()?.into());
    }

    OpenOptions::new().append(true).create(true).mode(0o640).open(path)
}

fn run(path: &Path, mut file: File, messages: &Receiver<WriterMessage>, signals: &WriterSignals) {
    let displayed_path = path.display();
    let mut text = Vec::new();
    let mut last_error = None;
    let mut warn_at = Instant::now();

    loop {
        let first = match messages.recv_timeout(IDLE_TIMEOUT) {
            Err(RecvTimeoutError::Disconnected) => return,
            first => first.ok(),
        };

        let mut lines = 0;
        let mut flushes = Vec::new();
        for message in first.into_iter().chain(messages.try_iter()).take(LINES_PER_WRITE) {
            match message {
                WriterMessage::Line(line) => {
                    text.extend_from_slice(&line);
                    text.push(b'\n');
                    lines += 1;
                }
                WriterMessage::Flush(done) => flushes.push(done),
            }
        }

        if signals.must_reopen.swap(false, Ordering::Relaxed) {
            match open(path) {
                Ok(reopened) => file = reopened,
                Err(error) => {
                    tracing::error!(%error, path = %displayed_path, "cannot reopen the access log; the previous file stays in use");
                }
            }
        }

        if let Err(error) = file.write_all(&text) {
            signals.dropped.fetch_add(lines, Ordering::Relaxed);
            last_error = Some(error.to_string());
        }
        text.clear();

        // A flush may be the last chance to warn. Its caller waits until `flushes` is dropped.
        let may_warn = Instant::now() >= warn_at || !flushes.is_empty();
        if may_warn && let dropped @ 1.. = signals.dropped.swap(0, Ordering::Relaxed) {
            let cause = last_error.take();
            let cause = cause.as_deref().unwrap_or("the file is too slow");
            tracing::warn!(dropped, cause, path = %displayed_path, "cannot write all lines of the access log; check its file, or raise log.access_sample");
            warn_at = Instant::now() + WARNING_INTERVAL;
        }
    }
}
