//! A fake terminal, so that a test can assert what a progress bar shows.

use std::io::Result;
use std::sync::{Arc, Mutex};

use indicatif::{ProgressBar, ProgressDrawTarget, TermLike};

/// Draws `bar` once in its current state and returns the text. The bar is hidden afterwards.
pub fn render(bar: &ProgressBar) -> String {
    let terminal = FakeTerminal::default();
    bar.set_draw_target(ProgressDrawTarget::term_like(Box::new(terminal.clone())));
    bar.force_draw();
    bar.set_draw_target(ProgressDrawTarget::hidden());
    let text = terminal.0.lock().expect("the lock is not poisoned");
    text.trim().to_owned()
}

/// Collects all text and ignores cursor movements.
#[derive(Debug, Clone, Default)]
struct FakeTerminal(Arc<Mutex<String>>);

impl TermLike for FakeTerminal {
    fn width(&self) -> u16 {
        200
    }

    fn write_str(&self, text: &str) -> Result<()> {
        *self.0.lock().expect("the lock is not poisoned") += text;
        Ok(())
    }

    fn write_line(&self, line: &str) -> Result<()> {
        self.write_str(&format!("{line}\n"))
    }

    fn move_cursor_up(&self, _: usize) -> Result<()> {
        Ok(())
    }

    fn move_cursor_down(&self, _: usize) -> Result<()> {
        Ok(())
    }

    fn move_cursor_right(&self, _: usize) -> Result<()> {
        Ok(())
    }

    fn move_cursor_left(&self, _: usize) -> Result<()> {
        Ok(())
    }

    fn clear_line(&self) -> Result<()> {
        Ok(())
    }

    fn flush(&self) -> Result<()> {
        Ok(())
    }
}
