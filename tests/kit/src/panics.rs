//! Fails a test if a process that it started has panicked. A node survives most panics, so the
//! test's own assertions may not notice one.

use std::fs;
use std::path::Path;

/// What Rust's panic hook prints.
const PANIC: &str = "panicked at";

/// The location, the message and the start of a backtrace.
const LINES_SHOWN: usize = 12;

/// Panics if the output of a process reports a panic. It does nothing in a test that is already
/// failing, so a destructor may call it.
#[track_caller]
pub fn assert_no_panic(source: &str, output: &str) {
    let from_panic = output.lines().skip_while(|line| !line.contains(PANIC));
    let report: Vec<&str> = from_panic.take(LINES_SHOWN).collect();
    assert!(
        report.is_empty() || std::thread::panicking(),
        "{source} reports a panic:\n{}",
        report.join("\n")
    );
}

/// Like [`assert_no_panic`], for the `*.log` files in a folder, if the folder exists.
#[track_caller]
pub fn assert_no_panic_in_logs(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            let log = fs::read(&path).unwrap_or_default();
            assert_no_panic(&path.to_string_lossy(), &String::from_utf8_lossy(&log));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "node 1 reports a panic")]
    fn the_panic_of_a_real_process_fails_the_test() {
        let mut test = std::process::Command::new(std::env::current_exe().unwrap());
        // This test starts itself, and then only panics.
        assert!(std::env::var_os("ONLY_PANIC").is_none());
        test.args(["the_panic_of_a_real_process", "--nocapture"]);
        let output = test.env("ONLY_PANIC", "1").output().unwrap();
        assert_no_panic("node 1", &String::from_utf8_lossy(&output.stderr));
    }
}
