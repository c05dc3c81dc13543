//! Runs commands and captures their exit code, stdout and stderr separately.
//!
//! Invariant: a command that hangs is killed and fails the test. It never blocks the suite. A
//! command that panics fails the test too.

use crate::{Node, assert_no_panic, binary, wait_until_by};
use serde_json::Value;
use std::fs::File;
use std::io::{Read, Seek};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The default timeout. No command takes this long on a test's data.
const COMMAND_WITHIN: Duration = Duration::from_mins(2);

/// The result of a finished command.
#[derive(Debug, Clone)]
pub struct Run {
    /// The command line, for messages.
    pub command: String,
    /// The exit code, or `None` if a signal ended the process.
    pub code: Option<i32>,
    /// The captured stdout.
    pub stdout: String,
    /// The captured stderr.
    pub stderr: String,
}

/// Runs `command` to completion and captures its output.
#[track_caller]
pub fn run(command: &mut Command) -> Run {
    run_within(command, COMMAND_WITHIN)
}

/// Whether `program` is installed and succeeds with these arguments.
pub fn succeeds(program: &str, arguments: &[&str]) -> bool {
    let output = Command::new(program).args(arguments).output();
    output.is_ok_and(|output| output.status.success())
}

/// Whether Python 3.11 or newer can create a virtual environment.
pub fn has_python_venv() -> bool {
    let check = "import sys, ensurepip; sys.exit(sys.version_info < (3, 11))";
    succeeds("python3", &["-c", check])
}

/// Like [`run`], with a custom timeout.
#[track_caller]
pub fn run_within(command: &mut Command, within: Duration) -> Run {
    let out = tempfile::tempfile().expect("a temporary file");
    let stdout = out.try_clone().expect("a second handle");
    run_to(stdout.into(), out, command, within)
}

/// Like [`run`], but stdout is a pipe whose reader has exited, as after `| head`.
#[track_caller]
pub fn run_with_closed_stdout(command: &mut Command) -> Run {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let nothing = tempfile::tempfile().expect("a temporary file");
    run_to(writer.into(), nothing, command, COMMAND_WITHIN)
}

/// Runs `command` with the given `stdout`, then reads the captured output from `out`.
#[track_caller]
fn run_to(stdout: Stdio, mut out: File, command: &mut Command, within: Duration) -> Run {
    let mut err = tempfile::tempfile().expect("a temporary file");
    let shown = format!("{command:?}");
    let mut child = command
        .stdin(Stdio::null())
        .stdout(stdout)
        .stderr(err.try_clone().expect("a second handle"))
        .spawn()
        .unwrap_or_else(|error| panic!("starting {shown}: {error}"));

    let deadline = Instant::now() + within;
    let mut status = None;
    wait_until_by(deadline + Duration::from_secs(5), "the command ends", || {
        status = child.try_wait().expect("a child can be waited for");
        if status.is_none() && Instant::now() > deadline {
            child.kill().expect("the child process can be killed");
            status = Some(child.wait().expect("a killed child ends"));
        }
        status.map(|_| ()).ok_or_else(|| shown.clone())
    });

    let code = status.and_then(|status| status.code());
    let run = Run { command: shown, code, stdout: slurp(&mut out), stderr: slurp(&mut err) };
    assert!(Instant::now() <= deadline, "did not end within {within:?}: {run}");
    assert_no_panic(&run.command, &run.stderr);
    run
}

fn slurp(file: &mut File) -> String {
    let mut bytes = Vec::new();
    file.rewind().expect("a temporary file can be rewound");
    file.read_to_end(&mut bytes).expect("a temporary file can be read");
    String::from_utf8_lossy(&bytes).into_owned()
}

impl Run {
    /// Converts the exit code to a `Result`, for retrying with `wait_until`.
    ///
    /// # Errors
    /// The command and its output, if the exit code is not 0.
    pub fn if_ok(self) -> Result<Run, String> {
        if self.code == Some(0) { Ok(self) } else { Err(self.to_string()) }
    }

    /// Asserts exit code 0 and returns stdout.
    #[track_caller]
    pub fn ok(&self) -> &str {
        self.exits(0)
    }

    /// Asserts exit code `code` and returns stdout.
    #[track_caller]
    pub fn exits(&self, code: i32) -> &str {
        assert_eq!(self.code, Some(code), "expected exit code {code}: {self}");
        &self.stdout
    }

    /// Asserts exit code `code`, and that stderr contains each of `parts`.
    #[track_caller]
    pub fn fails_naming(&self, code: i32, parts: &[&str]) {
        self.exits(code);
        for part in parts {
            assert!(self.stderr.contains(part), "stderr does not name {part:?}: {self}");
        }
    }

    /// Parses stdout as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout)
            .unwrap_or_else(|error| panic!("stdout is not JSON ({error}): {self}"))
    }
}

impl std::fmt::Display for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { command, code, stdout, stderr } = self;
        write!(f, "{command}\n  exit {code:?}\n  stdout: {stdout}\n  stderr: {stderr}")
    }
}

impl Node {
    /// Runs `qiang ARGUMENTS` against this node.
    #[track_caller]
    pub fn cli(&self, arguments: &[&str]) -> Run {
        run(&mut self.command(arguments))
    }

    /// Like [`Self::cli`], but stdout is a pipe whose reader has exited.
    #[track_caller]
    pub fn cli_with_closed_stdout(&self, arguments: &[&str]) -> Run {
        run_with_closed_stdout(&mut self.command(arguments))
    }

    /// Like [`Self::cli`], with a token in `QIANG_TOKEN`.
    #[track_caller]
    pub fn cli_with_token(&self, token: &str, arguments: &[&str]) -> Run {
        run(self.command(arguments).env("QIANG_TOKEN", token))
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.args(arguments).env("QIANG_SERVER", self.http_address()).env("NO_COLOR", "1");
        command
    }
}
