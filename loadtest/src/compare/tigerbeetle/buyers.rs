//! Builds and runs `peers/tigerbeetle/buyers.c`, which calls TigerBeetle's client library.
//!
//! Invariant: no request waits for this process. The program reports its requests afterwards, in
//! buffered lines.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::Signal;
use smallvec::SmallVec;

use crate::compare::process::{interrupted, output_of};
use crate::error::LoadTestError;

const SOURCE: &str = include_str!("../../../peers/tigerbeetle/buyers.c");

/// The program's exit code if the library does not fit the program or the server.
const WRONG_LIBRARY: i32 = 2;

/// The compiled program.
#[derive(Debug)]
pub struct Buyers {
    program: PathBuf,
    library: PathBuf,
    stop: Arc<AtomicBool>,
}

impl Buyers {
    /// Compiles the program in `directory`.
    pub fn build(
        directory: &Path,
        library: &Path,
        stop: Arc<AtomicBool>,
    ) -> Result<Self, LoadTestError> {
        let source = directory.join("buyers.c");
        let program = directory.join("buyers");
        fs::write(&source, SOURCE).map_err(|error| {
            LoadTestError::Server(format!("cannot write {}: {error}", source.display()))
        })?;

        let mut compiler = Command::new("cc");
        compiler.args(["-O2", "-pthread", "-o"]).args([&program, &source]).arg("-ldl");
        output_of(&mut compiler).map_err(|error| {
            LoadTestError::Server(format!(
                "cannot build the load for TigerBeetle, which needs a C compiler (apt-get install gcc): {error}"
            ))
        })?;

        Ok(Self { program, library: library.to_owned(), stop })
    }

    /// Runs one command to its end. Each line of its output is a word and some numbers. `on_line`
    /// gets them, and returns `None` if they are invalid.
    pub fn run(
        &self,
        arguments: &[impl AsRef<OsStr>],
        on_line: impl FnMut(&str, &[u64]) -> Option<()>,
    ) -> Result<(), LoadTestError> {
        let failed = |error: std::io::Error| {
            LoadTestError::Server(format!("cannot run {}: {error}", self.program.display()))
        };

        let log = self.program.with_extension("log");
        let mut child = Command::new(&self.program)
            .arg(&self.library)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(&log).map_err(failed)?)
            .spawn()
            .map_err(failed)?;

        let output = child.stdout.take().expect("the output is piped");
        let read_result = self.read_lines(output, on_line);
        if read_result.is_err() {
            drop(child.kill());
        }

        let status = child.wait().map_err(failed)?;
        read_result?;

        if status.success() {
            return Ok(());
        }
        Err(self.failure(status, fs::read_to_string(log).unwrap_or_default().trim()))
    }

    fn read_lines(
        &self,
        output: impl Read,
        mut on_line: impl FnMut(&str, &[u64]) -> Option<()>,
    ) -> Result<(), LoadTestError> {
        let invalid = |what: String| {
            LoadTestError::Server(format!("cannot read the results of TigerBeetle: {what}"))
        };

        let mut output = BufReader::new(output);
        let mut line = String::new();
        while !self.stop.load(Ordering::Relaxed) {
            line.clear();
            output.read_line(&mut line).map_err(|error| invalid(error.to_string()))?;

            // Only a program that has failed ends within a line, and its exit status says why.
            let Some(line) = line.strip_suffix('\n') else {
                return Ok(());
            };

            let mut words = line.split(' ');
            let word = words.next().unwrap_or_default();
            let numbers: Option<SmallVec<u64, 4>> =
                words.map(|number| number.parse().ok()).collect();
            numbers
                .and_then(|numbers| on_line(word, &numbers))
                .ok_or_else(|| invalid(format!("unexpected line {line:?}")))?;
        }
        Err(interrupted())
    }

    fn failure(&self, status: ExitStatus, message: &str) -> LoadTestError {
        // Ctrl-C reaches the program too.
        if status.signal() == Some(Signal::INT.as_raw()) {
            return interrupted();
        }
        if status.code() != Some(WRONG_LIBRARY) {
            return LoadTestError::Server(format!(
                "the load on TigerBeetle failed ({status}): {message}"
            ));
        }

        // The library's own log comes before the program's message.
        let reason = message.lines().last().unwrap_or_default();
        LoadTestError::Usage(format!(
            "cannot use {}: {reason}. Pass the libtb_client.so of the server's version with --tigerbeetle-client. Both must be of TigerBeetle 0.17",
            self.library.display()
        ))
    }
}
