//! Runs a test in a process of its own, if the other tests of its binary would disturb it.

use std::process::Command;
use std::{env, thread};

/// This variable is set in the process that runs the test alone.
const ALONE: &str = "TEST_RUNS_ALONE";

/// Runs the current test again in a new process, with these environment variables. The caller must
/// return if this returns true. In the new process, it returns false.
///
/// Call it on the test's own thread, because the thread's name identifies the test.
#[must_use]
#[track_caller]
pub fn has_run_in_own_process(variables: &[(&str, &str)]) -> bool {
    if env::var_os(ALONE).is_some() {
        return false;
    }

    let thread = thread::current();
    let test = thread.name().expect("it is called on the test's thread");
    let output = Command::new(env::current_exe().expect("a test knows its executable"))
        .args(["--exact", "--show-output", test])
        .env(ALONE, "1")
        .envs(variables.iter().copied())
        .output()
        .expect("the test starts again");

    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains(" 1 passed;"), "{text}");

    // The runner's own lines would count as a second test in the report.
    let printed = text.split_once(" stdout ----\n").and_then(|(_, rest)| rest.split_once("\n\n"));
    println!("{}", printed.unwrap_or_default().0);
    true
}
