//! The command line. Results go to stdout, and progress and errors go to stderr.
//!
//! Invariant: the exit code depends only on the variant of [`LoadTestError`].

mod compare;
mod run;
mod soak;

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::{Parser, Subcommand, ValueEnum};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::error::{self, LoadTestError};

/// The top-level arguments.
#[derive(Debug, Parser)]
#[command(
    name = "qiang-load",
    version,
    about = "Load generator and benchmarks for qiang, with an audit of every order",
    after_help = "Example:\n  qiang demo &\n  qiang-load run spread --target 127.0.0.1:7400 --duration-s 10 --html report.html",
    arg_required_else_help = true
)]
struct LoadCli {
    #[command(subcommand)]
    command: LoadCommand,
}

#[derive(Debug, Subcommand)]
enum LoadCommand {
    /// Run a workload against running nodes, then audit every order
    Run(run::RunArgs),
    /// Benchmark qiang against Redis, Valkey, PostgreSQL and TigerBeetle on this machine
    Compare(compare::CompareArgs),
    /// Run four nodes under mixed load, and fail if their resource usage keeps growing
    Soak(soak::SoakArgs),
}

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    Table,
    Json,
}

/// Runs the command line and returns the exit code. `arguments` starts with the program name.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let cli = match LoadCli::try_parse_from(arguments) {
        Ok(cli) => cli,
        Err(mut error) => {
            hide_password(&mut error);

            // clap prints help and version to stdout (code 0), and usage errors to stderr (code 2).
            let code = u8::try_from(error.exit_code()).unwrap_or(error::USAGE);
            return match error.print() {
                Ok(()) => ExitCode::from(code),
                Err(_) => ExitCode::from(error::SERVER),
            };
        }
    };

    raise_open_file_limit();
    let result = match cli.command {
        LoadCommand::Run(args) => run::run(&args),
        LoadCommand::Compare(args) => compare::run(&args),
        LoadCommand::Soak(args) => soak::run(&args),
    };

    match result {
        Ok(()) | Err(LoadTestError::StdoutClosed) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(error.exit_code())
        }
    }
}

/// Hides the password of a URL that `error` quotes: everything after its first colon.
fn hide_password(error: &mut clap::Error) {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand]
    {
        if let Some(ContextValue::String(text)) = error.get(kind)
            && let Some((start, rest)) = text.split_once(':')
            && rest.contains('@')
        {
            error.insert(kind, ContextValue::String(format!("{start}:***")));
        }
    }
}

/// Raises the open-file limit of this process and its children to the hard limit, because each
/// connection needs a file descriptor.
fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, ..limit };
    // Ignore a failure: a connection that later exceeds the limit reports its own error.
    let _ = setrlimit(Resource::Nofile, raised);
}

/// Prints a result to stdout.
fn print(text: &str) -> Result<(), LoadTestError> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{text}")?;
    Ok(out.flush()?)
}
