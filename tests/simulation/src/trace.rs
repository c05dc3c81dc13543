//! The event log of one run. Clones share it.

use std::fmt;
use std::hash::Hasher;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use fxhash::FxHasher;
use tokio::time::Instant;

/// How many of its last events a failed run prints.
const LINES_SHOWN: usize = 80;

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
    pub(crate) fn new(seed: u64, home: &Path) -> Self {
        Trace(Arc::new(Mutex::new(Inner {
            seed,
            began: Instant::now(),
            home: home.display().to_string(),
            lines: Vec::new(),
            hash: FxHasher::default(),
            violation: None,
            granted: 0,
            draws: DrawCounts::default(),
        })))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an event.
    pub(crate) fn note(&self, what: impl fmt::Display) {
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
        self.note(format_args!("VIOLATION {what}"));
        self.lock()
            .violation
            .get_or_insert_with(|| what.to_string());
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
