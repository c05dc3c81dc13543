//! The entry point of the `qiang-load` binary. All logic is in the library.

use std::process::ExitCode;

fn main() -> ExitCode {
    qiang_load::cli::run(std::env::args_os())
}
