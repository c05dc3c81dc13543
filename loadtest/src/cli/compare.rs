//! `qiang-load compare`. Performance goals are printed beside the results and never affect the exit
//! code.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use super::run::runtime;
use super::{OutputFormat, print};
use crate::compare::{
    BenchEnv, CompareObserver, ComparisonPlan, ComparisonRow, Effort, TigerBeetleSetup, compare,
    rows, tables,
};
use crate::drive::RunLimit;
use crate::error::LoadTestError;

/// The values of `--only` that select all rows with this prefix.
const ROW_GROUPS: [&str; 4] = ["cluster", "sql", "instructions", "tigerbeetle"];

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  qiang-load compare                       all rows: an hour or more
  qiang-load compare --quick               fewer and shorter rounds
  qiang-load compare --only cluster        the rows with four nodes
  qiang-load compare --only whole-sale     3 million purchases, and a restart after them
  qiang-load compare --only headline --rounds 3 --duration-s 60
  qiang-load compare --only cluster-64 --skip Redis
  qiang-load compare --only opening --preload 2000000
  qiang-load compare --only tigerbeetle --tigerbeetle ./tigerbeetle --tigerbeetle-client ./libtb_client.so
  qiang-load compare --qiang new/qiang --baseline old/qiang --qiang-only
  qiang-load compare --qiang new/qiang --baseline old/qiang --only instructions --rounds 1
  qiang-load compare --qiang target/release/qiang --data-dir /mnt/disk -o json

The command starts and stops the servers itself, one contender at a time, on free ports and in a subdirectory of
--data-dir. Redis, Valkey, PostgreSQL and the instruction counts, which need Valgrind, are skipped if not installed.
The rows with TigerBeetle are skipped unless you name its two files.")]
pub(super) struct CompareArgs {
    /// Path of the qiang binary. Default: $QIANG_BINARY, then target/release/qiang, then the
    /// directory of qiang-load, then PATH
    #[arg(long, value_name = "PATH")]
    qiang: Option<PathBuf>,
    /// Path of a second qiang binary. Every case of qiang is measured with both, and their ratio is
    /// reported
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,
    /// Path of TigerBeetle's binary, version 0.17
    #[arg(long, value_name = "PATH", requires = "tigerbeetle_client")]
    tigerbeetle: Option<PathBuf>,
    /// Path of TigerBeetle's C client library, libtb_client.so, of the same version
    #[arg(long, value_name = "PATH", requires = "tigerbeetle")]
    tigerbeetle_client: Option<PathBuf>,
    /// Skip Redis, Valkey, PostgreSQL and TigerBeetle
    #[arg(long)]
    qiang_only: bool,
    /// Measure only this row; may be repeated. `cluster`, `sql`, `instructions` and `tigerbeetle`
    /// select all rows whose names start with them
    #[arg(long, value_name = "ROW", value_parser = row_names())]
    only: Vec<String>,
    /// Skip the systems whose label in the results contains this text; may be repeated
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    skip: Vec<String>,
    /// Take fewer and shorter measurements
    #[arg(long)]
    quick: bool,
    /// Start each measurement at once, without waiting for a calm disk
    #[arg(long)]
    no_wait: bool,
    /// Measurements per contender. Default: 5, or 2 with --quick
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: Option<u32>,
    /// Duration of each measurement after its warm-up, in seconds. Default: 10, or 2 with --quick
    #[arg(long, value_name = "SECONDS", conflicts_with = "count", value_parser = clap::value_parser!(u64).range(1..=3_600))]
    duration_s: Option<u64>,
    /// End each measurement after this many orders, without a warm-up
    #[arg(long, value_name = "ORDERS", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    count: Option<u64>,
    /// Fill each server with this many orders before it is measured
    #[arg(long, value_name = "ORDERS", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    preload: Option<u64>,
    /// Keep the last callgrind profile of each `instructions` case in this directory
    #[arg(long, value_name = "DIRECTORY")]
    profile_dir: Option<PathBuf>,
    /// Directory for the servers' data, on the disk to be measured. Default: the temporary
    /// directory, or /var/tmp if that is a tmpfs
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// Output format
    #[arg(short = 'o', long, value_enum, value_name = "FORMAT", default_value_t = OutputFormat::Table)]
    output: OutputFormat,
}

fn row_names() -> clap::builder::PossibleValuesParser {
    let names = rows().into_iter().map(|row| row.name);
    ROW_GROUPS.into_iter().chain(names).collect::<Vec<_>>().into()
}

pub(super) fn run(args: &CompareArgs) -> Result<(), LoadTestError> {
    if let Some(baseline) = args.baseline.as_ref().filter(|path| !path.is_file()) {
        let baseline = baseline.display();
        return Err(LoadTestError::Usage(format!(
            "{baseline} is not a file: pass the path of a qiang binary with --baseline"
        )));
    }
    if let Some(directory) = args.profile_dir.as_ref().filter(|path| !path.is_dir()) {
        let directory = directory.display();
        return Err(LoadTestError::Usage(format!(
            "{directory} is not a directory: create it, or pass another with --profile-dir"
        )));
    }

    let tigerbeetle = match (&args.tigerbeetle, &args.tigerbeetle_client) {
        (Some(binary), Some(library)) => Some(TigerBeetleSetup::new(binary, library)?),
        _ => None,
    };
    let plan = ComparisonPlan {
        rows: chosen(args),
        effort: effort(args),
        baseline: args.baseline.clone(),
        is_qiang_only: args.qiang_only,
        skipped: args.skip.clone(),
        preload: args.preload,
        profile_dir: args.profile_dir.clone(),
        waits_for_calm_disk: !args.no_wait,
    };

    let env = BenchEnv {
        qiang: find_qiang(args.qiang.as_ref())?,
        directory: args.data_dir.clone().unwrap_or_else(default_directory),
        runtime: runtime()?,
        stop: Arc::default(),
        tigerbeetle,
    };
    stop_on_signals(&env.runtime, &env.stop)?;

    let mut progress = CompareProgress::new(plan.effort.rounds);
    let compared = compare(&env, plan, &mut progress);
    progress.end();
    let compared = compared?;

    match args.output {
        OutputFormat::Table => print(&tables(&compared))?,
        OutputFormat::Json => {
            let json =
                serde_json::to_string(&compared).expect("all keys of a comparison are strings");
            print(&json)?;
        }
    }

    let cases = compared.iter().flat_map(|row| &row.cases);
    let mut samples = cases.flat_map(|case| &case.samples);
    if samples.any(|figures| figures.whole_sale.is_some() && figures.restart.is_none()) {
        let reason = "a restart after a sale failed; the other figures are complete";
        return Err(LoadTestError::Server(reason.to_owned()));
    }
    Ok(())
}

/// The temporary directory, or `/var/tmp` if that is a tmpfs, where fsync would cost nothing.
pub(super) fn default_directory() -> PathBuf {
    const TMPFS: i128 = 0x0102_1994;
    let directory = std::env::temp_dir();
    let is_memory =
        rustix::fs::statfs(&directory).is_ok_and(|stats| i128::from(stats.f_type) == TMPFS);
    if is_memory { PathBuf::from("/var/tmp") } else { directory }
}

fn effort(args: &CompareArgs) -> Effort {
    let effort = if args.quick { Effort::QUICK } else { Effort::FULL };
    let rounds = args.rounds.map_or(effort.rounds, |rounds| rounds as usize);
    if let Some(orders) = args.count {
        return Effort {
            rounds,
            warm_up: Duration::ZERO,
            limit: RunLimit::Orders(orders),
            orders,
            sale_orders: orders,
        };
    }

    let duration = args.duration_s.map(Duration::from_secs);
    Effort { rounds, limit: duration.map_or(effort.limit, RunLimit::Duration), ..effort }
}

fn chosen(args: &CompareArgs) -> Vec<ComparisonRow> {
    let is_chosen = |row: &ComparisonRow| {
        let selects = |name: &String| {
            name == row.name || (ROW_GROUPS.contains(&name.as_str()) && row.name.starts_with(name))
        };
        args.only.is_empty() || args.only.iter().any(selects)
    };
    rows().into_iter().filter(is_chosen).collect()
}

/// Returns the qiang binary that the user specified, or searches the default locations.
pub(super) fn find_qiang(named: Option<&PathBuf>) -> Result<PathBuf, LoadTestError> {
    let named = named.cloned().or_else(|| std::env::var_os("QIANG_BINARY").map(PathBuf::from));
    if let Some(named) = named {
        return if named.is_file() {
            Ok(named)
        } else {
            let named = named.display();
            Err(LoadTestError::Usage(format!(
                "{named} is not a file: pass the path of the qiang binary with --qiang"
            )))
        };
    }

    let sibling =
        std::env::current_exe().ok().and_then(|program| Some(program.parent()?.join("qiang")));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let in_path = std::env::split_paths(&path).map(|folder| folder.join("qiang"));

    let binary = std::iter::once(PathBuf::from("target/release/qiang"))
        .chain(sibling)
        .chain(in_path)
        .find(|candidate| candidate.is_file());
    binary.ok_or_else(|| {
        LoadTestError::Usage(
            "cannot find the qiang binary: run ./dev optimize, then pass --qiang target/optimized/qiang"
                .to_owned(),
        )
    })
}

/// Makes Ctrl-C, SIGTERM and SIGHUP stop the load. The servers stop when their handles are dropped.
pub(super) fn stop_on_signals(
    runtime: &Runtime,
    stop: &Arc<AtomicBool>,
) -> Result<(), LoadTestError> {
    let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate()];
    // Under `nohup`, the measurement must outlive its terminal.
    if !is_hang_up_ignored() {
        kinds.push(SignalKind::hangup());
    }

    let _entered = runtime.enter();
    for kind in kinds {
        let mut handler = signal(kind).map_err(|error| {
            LoadTestError::Server(format!("cannot install the signal handlers: {error}"))
        })?;

        let stop = Arc::clone(stop);
        runtime.spawn(async move {
            handler.recv().await;
            stop.store(true, Ordering::Relaxed);
            // After SIGHUP, the terminal may be gone.
            let _ = writeln!(std::io::stderr(), "stopping the servers");
        });
    }
    Ok(())
}

/// Whether this process was started with SIGHUP ignored. SIGHUP is the lowest bit of the `SigIgn`
/// mask in `proc_pid_status(5)`.
fn is_hang_up_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 != 0)
}

/// Shows the current measurement on stderr.
struct CompareProgress {
    bar: Option<ProgressBar>,
    rounds: usize,
}

impl CompareProgress {
    fn new(rounds: usize) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| bar(0));
        Self { bar, rounds }
    }

    fn end(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

impl CompareObserver for CompareProgress {
    fn on_plan(&mut self, measurements: usize) {
        if let Some(bar) = &self.bar {
            bar.set_length(measurements as u64);
        }
    }

    fn on_case(&mut self, row: &str, case: &str, round: usize) {
        let text = format!("{row}: {case}, round {round} of {}", self.rounds);
        match &self.bar {
            Some(bar) => {
                // Advance the bar for the previous measurement, if there was one.
                if !bar.message().is_empty() {
                    bar.inc(1);
                }
                bar.set_message(text);
            }
            None => eprintln!("{text}"),
        }
    }

    fn on_note(&mut self, note: &str) {
        match &self.bar {
            Some(bar) => bar.println(note),
            None => eprintln!("{note}"),
        }
    }
}

fn bar(measurements: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("[{bar:30}] {pos}/{len} {msg}, {elapsed}")
        .expect("the template is valid");
    let bar = ProgressBar::with_draw_target(Some(measurements), ProgressDrawTarget::stderr());
    bar.set_style(style);
    bar
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bar_shows_finished_measurements_and_message() {
        let bar = bar(12).with_position(6).with_message("spread");
        let text = qiang_testkit::render(&bar);
        let expected = format!("[{}{}] 6/12 spread, ", "█".repeat(15), "░".repeat(15));
        assert!(text.starts_with(&expected), "{text}");
    }

    #[test]
    fn the_error_names_a_missing_binary() {
        let named = PathBuf::from("/nowhere/qiang");
        let error = find_qiang(Some(&named)).unwrap_err();
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains("/nowhere/qiang"));
    }
}
