//! Limits the rate of the log lines about one subject, such as one peer.
//!
//! Invariant: the newest line is never dropped. So the last line about a subject describes its
//! state, at most one interval late, and says how many lines were left out before it.

use std::fmt::Write;
use std::time::Duration;

use tokio::time::Instant;

/// This many lines are written at once. An incident that does not repeat needs fewer.
pub(super) const BURST: u32 = 10;

/// After a burst, one line is written in each interval.
pub(super) const INTERVAL: Duration = Duration::from_mins(1);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Line {
    /// A stable name, by which a log collector can select the line.
    pub event: &'static str,
    pub is_warning: bool,
    pub text: String,
}

impl Line {
    pub fn info(event: &'static str, text: String) -> Self {
        Line { event, is_warning: false, text }
    }

    pub fn warning(event: &'static str, text: String) -> Self {
        Line { is_warning: true, ..Line::info(event, text) }
    }
}

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// When a whole burst is allowed again. Each written line adds one interval.
    rested_at: Option<Instant>,
    /// The newest line that is not written yet, and the time of its change.
    held: Option<(Line, Instant)>,
    left_out: u64,
    is_urgent: bool,
}

impl Throttle {
    /// Queues a line in place of the one that is held back.
    pub fn push(&mut self, line: Line, now: Instant) {
        self.left_out += u64::from(self.held.replace((line, now)).is_some());
    }

    /// Exempts the queued line from the limit.
    pub fn expedite(&mut self) {
        self.is_urgent = self.held.is_some();
    }

    /// The queued line, if it may be written now.
    pub fn pop(&mut self, now: Instant) -> Option<Line> {
        let rested_at = self.rested_at.map_or(now, |at| at.max(now));
        let is_allowed = rested_at - now <= (BURST - 1) * INTERVAL;
        if !is_allowed && !self.is_urgent {
            return None;
        }
        let (mut line, at) = self.held.take()?;

        self.is_urgent = false;
        if is_allowed {
            self.rested_at = Some(rested_at + INTERVAL);
        }

        if now > at {
            let _ = write!(line.text, "; that was {} ago", spell(now - at));
        }
        let left_out = std::mem::take(&mut self.left_out);
        if left_out > 0 {
            line.is_warning = true;
            let _ = write!(line.text, "; flapping, earlier changes not logged: {left_out}");
        }
        Some(line)
    }
}

/// Formats a duration for a person, such as `2.3 s`, `4 min 10 s` or `3 h 5 min`.
pub(super) fn spell(duration: Duration) -> String {
    match duration.as_secs() {
        0..60 => format!("{:.1} s", duration.as_secs_f64()),
        seconds @ 60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        seconds => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
    }
}
