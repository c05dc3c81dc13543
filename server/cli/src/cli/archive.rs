//! `qiang archive` and `qiang archive verify`: their arguments and their output.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use qiang_api::reply::time::Time;
use qiang_api::units;
use qiang_consumers::archive::{self, ArchiveOptions, SeriesReport, cursor_text, time_text};
use qiang_consumers::client::Client;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use serde_json::{Value, json};

use super::cells::time_cell;
use super::output::Output;
use super::progress::Progress;

/// The longest duration that a flag accepts: ten years.
const DURATION_MAX: Duration = Duration::from_hours(10 * 365 * 24);

#[derive(Debug, Args)]
#[command(
    subcommand_negates_reqs = true,
    after_help = "Example:\n  qiang archive /var/lib/qiang-archive --server 10.0.0.1:7400,10.1.0.1:7400\n  \
    qiang archive /mnt/archive --keep 30d --metrics 127.0.0.1:7420\n\n\
    Runs until SIGTERM or Ctrl-C, and continues where it stopped, also after a crash. Finished files never change.\n\
    `qiang restore` builds a node from them."
)]
pub(crate) struct ArchiveArgs {
    #[command(subcommand)]
    command: Option<ArchiveCommand>,
    /// The archive's directory; it is created if necessary
    #[arg(value_name = "DIRECTORY", required = true)]
    dir: Option<PathBuf>,
    /// Time between log segments while there are changes
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration)]
    interval: Duration,
    /// Time between base backups
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = duration)]
    base_interval: Duration,
    /// Take a base backup at the start, even if none is due
    #[arg(long)]
    base_now: bool,
    /// Keep every point of this period restorable, and delete older files
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = duration)]
    keep: Duration,
    /// Serve Prometheus metrics at this address
    #[arg(long, value_name = "ADDRESS")]
    metrics: Option<SocketAddr>,
}

impl ArchiveArgs {
    pub(crate) fn runs_archiver(&self) -> bool {
        self.command.is_none()
    }
}

#[derive(Debug, Subcommand)]
enum ArchiveCommand {
    /// Check every file of an archive, and show what can be restored; exit code 6 for a gap or
    /// damage
    #[command(after_help = "Example:\n  qiang archive verify /var/lib/qiang-archive\n\n\
        Offline: no node is contacted, and nothing is changed. The archiver may keep running.")]
    Verify {
        /// The archive's directory
        #[arg(value_name = "DIRECTORY")]
        dir: PathBuf,
    },
}

/// Parses a positive duration such as `500ms`, `12h` or `7d`.
fn duration(text: &str) -> Result<Duration, String> {
    units::duration(text)
        .ok()
        .filter(|duration| !duration.is_zero() && *duration <= DURATION_MAX)
        .ok_or_else(|| {
            "write a duration above 0 and up to 3650d, such as 30s, 12h or 7d".to_owned()
        })
}

/// Runs the command. `verify` is offline, so the client is created only when it is needed.
pub(crate) async fn run(
    args: ArchiveArgs,
    client: impl FnOnce() -> Result<Client, Failure>,
    out: &mut Output,
) -> Result<(), Failure> {
    if let Some(ArchiveCommand::Verify { dir }) = &args.command {
        return verify(dir, out);
    }

    let options = ArchiveOptions {
        dir: args.dir.expect("clap requires it without a subcommand"),
        interval: args.interval,
        base_interval: args.base_interval,
        base_now: args.base_now,
        keep: args.keep,
        metrics: args.metrics,
    };
    Box::pin(archive::run(options, &client()?)).await
}

fn verify(dir: &Path, out: &mut Output) -> Result<(), Failure> {
    let progress = Progress::new("verifying the archive".to_owned(), "files");
    let reports = archive::verify(dir, |done, total| progress.show_on_terminal(done, total));
    progress.end();
    let reports = reports?;

    out.outlive_reader();
    if out.is_json() {
        let series: Vec<Value> = reports.iter().map(series_json).collect();
        out.json(&json!({ "series": series }).to_string())?;
    } else {
        let columns = [">SERIES", "HISTORY", "FROM", "UNTIL", ">BASES", ">SEGMENTS", ">BYTES"];
        out.table(&columns, &reports.iter().map(row).collect::<Vec<_>>())?;
    }

    for (earlier, later) in reports.iter().zip(reports.iter().skip(1)) {
        let cause = if earlier.history == later.history {
            "the log could not be continued"
        } else {
            "the cluster's history changed"
        };
        let (earlier, later) = (earlier.number, later.number);
        print_stderr(format_args!(
            "points in time between series {earlier} and {later} cannot be restored, because {cause}"
        ));
    }

    let problems: Vec<&String> = reports.iter().flat_map(|series| &series.problems).collect();
    for problem in &problems {
        print_stderr(problem);
    }

    match problems.len() {
        0 => Ok(()),
        1 => Err(Failure::Check("the archive has 1 problem".to_owned())),
        count => Err(Failure::Check(format!("the archive has {count} problems"))),
    }
}

fn row(series: &SeriesReport) -> Vec<String> {
    let (from, until) = series.times.unzip();
    let [from, until] = [from, until].map(|at| time_cell(at.map(Time)));
    vec![
        series.number.to_string(),
        series.history.clone(),
        from,
        until,
        series.bases.to_string(),
        series.segments.to_string(),
        series.bytes.to_string(),
    ]
}

fn series_json(series: &SeriesReport) -> Value {
    let (from, until) = series.times.unzip();
    let (first, last) = series.cursors.unzip();
    json!({
        "number": series.number,
        "history": series.history,
        "from": from.map(time_text),
        "until": until.map(time_text),
        "first_cursor": first.map(cursor_text),
        "last_cursor": last.map(cursor_text),
        "bases": series.bases,
        "segments": series.segments,
        "bytes": series.bytes,
        "problems": series.problems,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_a_unit_and_is_positive() {
        assert_eq!(duration("50ms"), Ok(Duration::from_millis(50)));
        assert_eq!(duration("1h30m"), Ok(Duration::from_mins(90)));
        assert_eq!(duration("7d"), Ok(Duration::from_hours(7 * 24)));
        for wrong in ["", "7", "0s", "-1h", "1mo", "3651d", "soon"] {
            assert!(duration(wrong).is_err(), "{wrong:?} was accepted");
        }
    }
}
