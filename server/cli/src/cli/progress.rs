//! Shows the progress of a long command on stderr: a bar on a terminal, otherwise one line per
//! step.

use std::io::IsTerminal;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use qiang_consumers::program::terminal::print_stderr;

const BAR_TEMPLATE: &str = "{prefix} [{bar:30}] {pos}/{len} {msg}, {elapsed}";

/// The progress of a change at one point in time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stage {
    pub(super) done: usize,
    pub(super) total: usize,
    /// A counter that changes while a step makes progress. Distinguishes a slow step from a stalled
    /// one.
    pub(super) moved: u64,
    /// Why the change is blocked, if known.
    pub(super) blocked_by: Option<String>,
}

impl Stage {
    /// A stage with `done` of `total` steps and no finer progress.
    pub(super) fn of(done: usize, total: usize) -> Self {
        Stage { done, total, moved: 0, blocked_by: None }
    }

    pub(super) fn is_over(&self) -> bool {
        self.done >= self.total
    }

    /// Why the change is blocked, as the end of a line.
    fn reason(&self) -> String {
        self.blocked_by.as_ref().map_or_else(String::new, |why| format!(" ({why})"))
    }
}

/// Displays the stages of one change.
pub(super) struct Progress {
    /// Describes the change, such as `node 5 joins`.
    title: String,
    /// The unit of the steps, such as `groups`.
    steps: &'static str,
    bar: Option<ProgressBar>,
    shown: Option<String>,
}

impl Progress {
    pub(super) fn new(title: String, steps: &'static str) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| bar(&title, steps));
        Progress { title, steps, bar, shown: None }
    }

    pub(super) fn show(&mut self, stage: &Stage) {
        match &self.bar {
            Some(bar) if stage.total == 1 => {
                bar.set_style(style("{msg}, {elapsed}"));
                bar.set_message(self.text(stage));
            }
            Some(bar) => {
                bar.set_style(style(BAR_TEMPLATE));
                bar.set_length(stage.total as u64);
                bar.set_position(stage.done as u64);
                bar.set_message(format!("{}{}", self.steps, stage.reason()));
            }
            None => {
                if let Some(line) = self.line(stage) {
                    print_stderr(line);
                }
            }
        }
    }

    /// Like [`Self::show`], for steps that are too many to print a line for each.
    pub(super) fn show_on_terminal(&self, done: usize, total: usize) {
        if let Some(bar) = &self.bar {
            bar.set_length(total as u64);
            bar.set_position(done as u64);
        }
    }

    /// Prints a message without disturbing the progress bar.
    pub(super) fn warn(&self, message: &str) {
        match &self.bar {
            Some(bar) => bar.suspend(|| print_stderr(message)),
            None => print_stderr(message),
        }
    }

    /// The line for a stage, or `None` if it equals the previous line.
    fn line(&mut self, stage: &Stage) -> Option<String> {
        let text = self.text(stage);
        let before = self.shown.replace(text.clone());
        (before != self.shown).then_some(text)
    }

    /// Formats the stage as text. A single step is not counted.
    pub(super) fn text(&self, stage: &Stage) -> String {
        let title = &self.title;
        let steps = self.steps;
        let reason = stage.reason();
        match (stage.done, stage.total) {
            (0, 1) => format!("{title}{reason}"),
            (_, 1) => format!("{title}: done"),
            (done, total) => format!("{title}: {done} of {total} {steps}{reason}"),
        }
    }

    /// Clears the progress bar.
    pub(super) fn end(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

fn style(template: &'static str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the templates are well formed")
}

fn bar(title: &str, steps: &'static str) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr());
    bar.set_style(style(BAR_TEMPLATE));
    bar.set_prefix(title.to_owned());
    bar.set_message(steps);
    bar
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_printed_once() {
        let mut progress =
            Progress { title: "node 5 joins".to_owned(), steps: "groups", bar: None, shown: None };
        let line_at = |progress: &mut Progress, done| progress.line(&Stage::of(done, 17));
        assert_eq!(line_at(&mut progress, 0).as_deref(), Some("node 5 joins: 0 of 17 groups"));
        assert_eq!(line_at(&mut progress, 0), None);
        assert_eq!(line_at(&mut progress, 3).as_deref(), Some("node 5 joins: 3 of 17 groups"));
    }

    #[test]
    fn a_single_step_is_not_counted_on_a_terminal() {
        let mut progress = Progress::new("moving leadership".to_owned(), "steps");
        let bar = progress.bar.insert(bar(&progress.title, "steps")).clone();
        progress.show(&Stage::of(0, 1));
        let text = qiang_testkit::render(&bar);
        assert!(text.starts_with("moving leadership, "), "{text}");
    }

    #[test]
    fn bar_shows_title_and_finished_steps() {
        let bar = bar("node 5 joins", "groups");
        bar.set_length(10);
        bar.set_position(3);
        let text = qiang_testkit::render(&bar);
        let drawn = "█".repeat(9) + &"░".repeat(21);
        let expected = format!("node 5 joins [{drawn}] 3/10 groups, ");
        assert!(text.starts_with(&expected), "{text}");
    }
}
