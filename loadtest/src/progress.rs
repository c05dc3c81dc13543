//! Shows the progress of a run on stderr. A terminal gets a bar with live throughput and p99.
//! Otherwise a line is printed every few seconds.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::drive::{ProgressObserver, RunLimit};
use crate::record::{SecondSummary, TimeSeries};

/// The interval between progress lines when stderr is not a terminal.
const LINE_EVERY_SECONDS: usize = 10;

/// The progress display of one run.
#[derive(Debug)]
pub struct RunProgress {
    limit: RunLimit,
    from: Option<Instant>,
    bar: Option<ProgressBar>,
    /// The second after which the next line is due.
    line_after: usize,
}

impl RunProgress {
    /// Creates the display for a run called `title`.
    pub fn new(title: &str, limit: RunLimit) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| bar(title, length(limit)));
        Self { limit, from: None, bar, line_after: LINE_EVERY_SECONDS }
    }

    /// Creates a display that prints nothing.
    pub fn hidden(limit: RunLimit) -> Self {
        Self { limit, from: None, bar: None, line_after: usize::MAX }
    }

    /// Removes the progress bar.
    pub fn end(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

impl ProgressObserver for RunProgress {
    fn on_start(&mut self, from: Instant) {
        self.from = Some(from);
    }

    fn on_seconds(&mut self, seconds: &TimeSeries) {
        let last = seconds.last();
        if let Some(bar) = &self.bar {
            let passed = self.from.map_or(Duration::ZERO, |from| from.elapsed());
            bar.set_position(match self.limit {
                RunLimit::Duration(_) => passed.as_millis() as u64,
                RunLimit::Orders(_) => seconds.responses(),
            });
            bar.set_message(last.map_or_else(|| "warming up".to_owned(), |point| text(&point)));
            return;
        }

        if let Some(point) = last.filter(|point| point.second >= self.line_after) {
            self.line_after = point.second + LINE_EVERY_SECONDS;
            eprintln!("second {}: {}", point.second, text(&point));
        }
    }
}

fn length(limit: RunLimit) -> u64 {
    match limit {
        RunLimit::Duration(duration) => duration.as_millis() as u64,
        RunLimit::Orders(orders) => orders,
    }
}

fn text(point: &SecondSummary) -> String {
    let p99_ms = point.p99_us as f64 / 1000.0;
    format!("{} answers/s, p99 {p99_ms:.2} ms", point.answers)
}

fn bar(title: &str, length: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{prefix} [{bar:30}] {percent:>3} % {msg}, {elapsed}")
        .expect("the template is valid");
    let bar = ProgressBar::with_draw_target(Some(length), ProgressDrawTarget::stderr());
    bar.set_style(style);
    bar.set_prefix(title.to_owned());
    bar
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bar_shows_title_percentage_and_message() {
        let bar = bar("spread", 10).with_position(3).with_message("warming up");
        let text = qiang_testkit::render(&bar);
        let expected = format!("spread [{}{}]  30 % warming up, ", "█".repeat(9), "░".repeat(21));
        assert!(text.starts_with(&expected), "{text}");
    }

    #[test]
    fn the_live_figures_are_the_rate_and_p99() {
        let point = SecondSummary {
            second: 3,
            requests: 10,
            answers: 70_000,
            granted: 0,
            p50_us: 0,
            p99_us: 1_234,
            max_us: 0,
        };
        assert_eq!(text(&point), "70000 answers/s, p99 1.23 ms");
    }
}
