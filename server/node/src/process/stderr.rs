//! Standard error of a node. A pipe, a socket or a terminal blocks when its reader stalls, so a
//! thread of its own writes to those.
//!
//! Invariant: no other thread waits for that reader for longer than [`flush`] does. Lines that do
//! not fit into the queue are dropped and counted.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, Sender, bounded};
use qiang_api::journal::Priority;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// The most queued lines: about a megabyte.
const LINES_MAX: usize = 4_096;

/// How long an exit waits for a stalled reader.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static QUEUE: OnceLock<Sender<Message>> = OnceLock::new();
static DROPPED_LINES: AtomicU64 = AtomicU64::new(0);

enum Message {
    Line(Vec<u8>),
    /// The thread drops this sender when all earlier lines are written.
    Flush(Sender<()>),
}

/// The destination of log messages.
#[derive(Debug)]
pub struct LogWriter;

impl MakeWriter<'_> for LogWriter {
    type Writer = LineWriter;

    fn make_writer(&self) -> LineWriter {
        LineWriter(Priority::Info)
    }

    fn make_writer_for(&self, metadata: &Metadata<'_>) -> LineWriter {
        LineWriter(match *metadata.level() {
            Level::ERROR => Priority::Error,
            Level::WARN => Priority::Warning,
            Level::INFO => Priority::Info,
            _ => Priority::Debug,
        })
    }
}

/// Takes one whole line in each write. Without the thread, it writes directly.
#[derive(Debug)]
pub struct LineWriter(Priority);

impl Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let bytes = self.0.apply(line);
        let is_taken = match QUEUE.get() {
            Some(queue) => queue.try_send(Message::Line(bytes.into_owned())).is_ok(),
            None => io::stderr().write_all(&bytes).is_ok(),
        };
        DROPPED_LINES.fetch_add(u64::from(!is_taken), Ordering::Relaxed);

        // A panic may end in an abort.
        if thread::panicking() {
            flush();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the thread, unless standard error is a regular file, which has no reader to wait for.
///
/// # Errors
/// The process is out of threads or file descriptors.
pub fn start() -> io::Result<()> {
    let file = File::from(io::stderr().as_fd().try_clone_to_owned()?);
    if file.metadata()?.is_file() {
        return Ok(());
    }

    let (queue, messages) = bounded(LINES_MAX);
    thread::Builder::new().name("stderr".into()).spawn(move || write_lines(file, &messages))?;
    QUEUE.get_or_init(|| queue);

    std::panic::set_hook(Box::new(|panic| {
        let thread = thread::current();
        let trace = Backtrace::capture();
        let name = thread.name().unwrap_or("<unnamed>");
        match trace.status() {
            BacktraceStatus::Captured => {
                print_error(format_args!("thread '{name}' {panic}\n{trace}"));
            }
            _ => print_error(format_args!("thread '{name}' {panic}")),
        }
    }));
    Ok(())
}

/// Writes an error message after the lines that are queued.
pub fn print_error(line: impl Display) {
    let _ = LineWriter(Priority::Error).write_all(format!("{line}\n").as_bytes());
}

/// Waits until the queued lines are written, but for at most a second.
pub fn flush() {
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    let (done, is_done) = bounded(0);
    if let Some(queue) = QUEUE.get()
        && queue.send_deadline(Message::Flush(done), deadline).is_ok()
    {
        let _ = is_done.recv_deadline(deadline);
    }
}

pub(crate) fn dropped_lines() -> u64 {
    DROPPED_LINES.load(Ordering::Relaxed)
}

fn write_lines(mut file: File, messages: &Receiver<Message>) {
    let mut reported = 0;
    for message in messages {
        match message {
            Message::Flush(done) => drop(done),
            Message::Line(line) if file.write_all(&line).is_err() => {
                DROPPED_LINES.fetch_add(1, Ordering::Relaxed);
            }
            Message::Line(_) => {
                let dropped = dropped_lines() - reported;
                if dropped > 0 && messages.is_empty() {
                    reported += dropped;
                    tracing::warn!(
                        dropped,
                        "log lines were dropped, because standard error was not read in time"
                    );
                }
            }
        }
    }
}
