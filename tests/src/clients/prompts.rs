//! Runs a command on a terminal, and confirms its questions as a slow person would.
//!
//! While a person thinks, the node closes the command's idle connections. Here a proxy closes them
//! at once, so that no test has to wait for the node's timeout.

use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::{Node, Run, TcpProxy, assert_no_panic, binary, wait_until};

/// The timeout of the next question, or of the command's end.
const STEP_WITHIN: Duration = Duration::from_mins(2);

/// A process that is killed on drop.
struct Terminal(Child);

impl Drop for Terminal {
    fn drop(&mut self) {
        // Both fail only if the process has already ended.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Node {
    /// Runs `qiang ARGUMENTS` against this node, and answers every question with "y" after closing
    /// all connections. Fails unless there is a question. `stdout` has all that the terminal
    /// showed.
    #[track_caller]
    pub fn cli_with_slow_yes(&self, arguments: &[&str]) -> Run {
        self.cli_with_yes_after(arguments, || {})
    }

    /// Like [`Self::cli_with_slow_yes`], and calls `meanwhile` while each question is open.
    #[track_caller]
    pub fn cli_with_yes_after(&self, arguments: &[&str], mut meanwhile: impl FnMut()) -> Run {
        let proxy = TcpProxy::start(self.http_address().parse().expect("an address"));
        let words = arguments.join("' '");
        let command = format!("'{}' '{words}'", binary().display());
        let screen = tempfile::NamedTempFile::new().expect("a temporary file");
        let script = Command::new("script")
            .args(["-qec", &command, "/dev/null"])
            .env("QIANG_SERVER", proxy.address().to_string())
            .env("NO_COLOR", "1")
            .stdin(Stdio::piped())
            .stdout(screen.reopen().expect("a second handle"))
            .spawn();
        let mut terminal = Terminal(script.expect("`script` starts"));
        let mut keyboard = terminal.0.stdin.take().expect("a pipe");

        let mut answers = 0;
        loop {
            let (status, shown) = wait_until(STEP_WITHIN, "the command asks or ends", || {
                let status = terminal.0.try_wait().expect("a child can be waited for");
                let bytes = std::fs::read(screen.path()).expect("a readable file");
                let shown = String::from_utf8_lossy(&bytes).into_owned();
                if status.is_some() || shown.matches("[y/N]").count() > answers {
                    Ok((status, shown))
                } else {
                    Err(shown)
                }
            });

            if let Some(status) = status {
                assert_no_panic(&command, &shown);
                assert!(answers > 0, "{command} asked nothing: {shown}");
                return Run { command, code: status.code(), stdout: shown, stderr: String::new() };
            }

            meanwhile();
            proxy.close_connections();
            keyboard.write_all(b"y\n").expect("the terminal is open");
            answers += 1;
        }
    }
}
