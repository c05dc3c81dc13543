//! The `qiang` binary. It passes its arguments to the command line, and returns the exit code.

use std::process::ExitCode;

/// `git archive` replaces this placeholder with the commit (see .gitattributes).
const ARCHIVE_COMMIT: &str = "$Format:%H$";

fn main() -> ExitCode {
    // `./dev` sets the variable. Only this file reads it, so a new commit relinks the binary but
    // does not recompile the command line.
    let commit = option_env!("BUILD_COMMIT")
        .filter(|commit| !commit.is_empty())
        .or((!ARCHIVE_COMMIT.starts_with('$')).then_some(ARCHIVE_COMMIT));
    qiang_cli::cli::run(std::env::args_os(), commit)
}
