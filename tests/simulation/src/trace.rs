//! The event log of one run. Clones share it.

use std::cell::RefCell;
use std::fmt;
use std::hash::Hasher;
use std::path::Path;
use std::sync::{Arc, Mutex, Once, PoisonError};

use fxhash::FxHasher;
use tokio::time::Instant;

/// How many of its last events a failed run prints.
const LINES_SHOWN: usize = 80;

thread_local! {
    /// The trace of the latest run on this thread.
    static CURRENT: RefCell<Option<Trace>> = const { RefCell::new(None) };
}

/// Makes every panic a violation of its run. tokio catches the panic of a task, so otherwise a
/// failed assertion in a node would go unnoticed if that node soon crashes or is not needed.
fn report_panics() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            print(panic);
            if let Some(trace) = CURRENT.take() {
                trace.violate(panic.to_string().replace('\n', " "));
            }
        }));
    });
}

/// The events of one run, and its first violation.
#[derive(Clone)]
pub struct Trace(Arc<Mutex<Inner>>);

struct Inner {
    seed: u64,
    began: Instant,
    /// The run's temporary directory. Its name is random, so it is masked in error messages.
    home: String,
    lines: Vec<String>,
    hash: FxHasher,
    violation: Option<String>,
    granted: u64,
    draws: DrawCounts,
}

/// The draws that were read from the change feed before the faults ended.
#[derive(Debug, Clone, Copy, Default)]
pub struct DrawCounts {
    /// The draws that served at least one of their entries.
    pub with_winners: u64,
    /// The draws that served further entries in later log entries.
    pub with_later_winners: u64,
}

impl Trace {
    /// Starts the trace of the run on this thread.
    pub(crate) fn new(seed: u64, home: &Path) -> Self {
        let trace = Trace(Arc::new(Mutex::new(Inner {
            seed,
            began: Instant::now(),
            home: home.display().to_string(),
            lines: Vec::new(),
            hash: FxHasher::default(),
            violation: None,
            granted: 0,
            draws: DrawCounts::default(),
        })));
        CURRENT.set(Some(trace.clone()));
        report_panics();
        trace
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an event.
    pub(crate) fn note(&self, what: impl fmt::Display) {
        // Formatting may panic, and the report of a panic needs the lock.
        let what = what.to_string();
        let mut inner = self.lock();
        let line = format!("{:>9.3} {what}", inner.began.elapsed().as_secs_f64());
        let line = line.replace(&inner.home, "~");
        inner.hash.write(line.as_bytes());
        inner.lines.push(line);
    }

    /// Counts a granted order.
    pub(crate) fn count_grant(&self) {
        self.lock().granted += 1;
    }

    /// Records the draws so far.
    pub(crate) fn set_draws(&self, draws: DrawCounts) {
        self.lock().draws = draws;
    }

    /// Records a violation. Only the first is reported, because later ones may be its consequences.
    pub(crate) fn violate(&self, what: impl fmt::Display) {
        let what = what.to_string();
        self.note(format_args!("VIOLATION {what}"));
        self.lock().violation.get_or_insert(what);
    }

    /// The first violation, if any.
    pub fn violation(&self) -> Option<String> {
        self.lock().violation.clone()
    }

    /// A hash over all events and their times.
    pub fn hash(&self) -> u64 {
        self.lock().hash.finish()
    }

    /// The number of granted orders.
    pub fn granted(&self) -> u64 {
        self.lock().granted
    }

    /// The draws that took place during the faults.
    pub fn draws(&self) -> DrawCounts {
        self.lock().draws
    }

    /// The number of events.
    pub fn events(&self) -> usize {
        self.lock().lines.len()
    }

    /// All events, one per line.
    pub fn lines(&self) -> Vec<String> {
        self.lock().lines.clone()
    }
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inner = self.lock();
        writeln!(
            f,
            "seed {}: {} events, hash {:016x}",
            inner.seed,
            inner.lines.len(),
            inner.hash.finish()
        )?;
        if inner.violation.is_some() {
            let from = inner.lines.len().saturating_sub(LINES_SHOWN);
            for line in &inner.lines[from..] {
                writeln!(f, "{line}")?;
            }
        }
        if let Some(violation) = &inner.violation {
            writeln!(f, "violated: {violation}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_in_a_task_that_nobody_awaits_fails_the_run() {
        let trace = crate::simulated(1, async {
            let trace = Trace::new(1, Path::new("/home"));
            tokio::spawn(async { panic!("invalid state") });
            tokio::task::yield_now().await;
            trace
        });
        assert!(trace.violation().unwrap().ends_with("invalid state"));
    }
}
