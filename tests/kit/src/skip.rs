//! Marks a test as skipped when this machine cannot run it.
//!
//! Rust's test runner cannot skip a test at run time: a test that returns early counts as passed.
//! So the test appends its name and a reason to the file that `TEST_SKIP_LOG` names, and
//! `report.sh` corrects the runner's output from that file. `./dev test` connects the two.

use std::fs::OpenOptions;
use std::io::Write;

/// Records that the current test is skipped. The caller must then return.
///
/// Call it on the test's own thread, because the thread's name identifies the test.
pub fn skip(reason: &str) {
    let thread = std::thread::current();
    let test = thread.name().expect("skip is called on the test's thread");
    let reason: Vec<&str> = reason.split_whitespace().collect();
    let line = format!("{test}: {}\n", reason.join(" "));
    // Each branch writes once, so that the lines of parallel tests do not mix.
    let written = match std::env::var_os("TEST_SKIP_LOG") {
        Some(path) => {
            let log = OpenOptions::new().create(true).append(true).open(path);
            log.and_then(|mut log| log.write_all(line.as_bytes()))
        }
        // Plain `cargo test` would hide the output of `eprintln!`.
        None => std::io::stderr().write_all(format!("\nskipped: {line}").as_bytes()),
    };
    written.expect("the skipped test is recorded");
}

/// Like [`skip`], for a test whose external program is not installed.
///
/// Fails the test instead if `TEST_REQUIRED_PROGRAMS`, a list separated by spaces, contains
/// `program`. `.ci/run` lists there every program that it installs.
#[track_caller]
pub fn skip_missing(program: &str) {
    let required = std::env::var("TEST_REQUIRED_PROGRAMS").unwrap_or_default();
    assert!(
        !required.split_whitespace().any(|name| name == program),
        "{program} is not installed, but TEST_REQUIRED_PROGRAMS requires it"
    );
    skip(&format!("{program} is not installed"));
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    const TEST: &str = "skip::tests::missing_program_is_reported_as_skipped_unless_it_is_required";

    /// Runs `TEST` in a child process, as `./dev test` would. Returns whether the run succeeded,
    /// and the report.
    fn report(required: &str) -> (bool, String) {
        let log = tempfile::NamedTempFile::new().unwrap();
        let pipeline = r#""$0" --exact "$1" | "$2" "$TEST_SKIP_LOG""#;
        let output = Command::new("bash")
            .args(["-o", "pipefail", "-c", pipeline])
            .arg(std::env::current_exe().unwrap())
            .args([TEST, concat!(env!("CARGO_MANIFEST_DIR"), "/report.sh")])
            .env("TEST_SKIP_LOG", log.path())
            .env("TEST_REQUIRED_PROGRAMS", required)
            .env("TEST_IS_CHILD", "1")
            .output()
            .unwrap();
        let report = String::from_utf8(output.stdout).unwrap();
        (output.status.success(), report)
    }

    #[test]
    fn missing_program_is_reported_as_skipped_unless_it_is_required() {
        if std::env::var_os("TEST_IS_CHILD").is_some() {
            // A test counts once, however many programs it lacks.
            skip_missing("absent");
            return skip_missing("also-absent");
        }

        let (succeeded, text) = report("absent-too other");
        assert!(succeeded, "{text:?}");
        for expected in [
            format!("test {TEST} ... skipped, absent is not installed\n"),
            "test result: ok. 0 passed; 0 failed; 1 ignored;".to_owned(),
            format!("\nskipped: {TEST}: absent is not installed\n"),
            "\n0 passed, 0 failed, 1 skipped\n".to_owned(),
        ] {
            assert!(text.contains(&expected), "no {expected:?} in {text:?}");
        }

        for required in ["other absent", "also-absent"] {
            let (succeeded, text) = report(required);
            assert!(!succeeded, "{text:?}");
            assert!(text.ends_with("\n0 passed, 1 failed, 0 skipped\n"), "{text:?}");
        }
    }
}
