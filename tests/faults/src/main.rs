//! `./dev faults` runs the same sales on real processes of qiang and of Valkey, under the same
//! faults, and counts what each system oversold and lost.
//!
//! | module | contents |
//! |---|---|
//! | `plan` | the faults and the purchases that a seed gives |
//! | `machines` | hosts in zones, and their processes |
//! | `systems` | the set-up and the client of each system |
//! | `buyers` | the buyers, who reserve, settle and cancel |
//! | `run` | one sale under one fault, and the last read of its orders |
//! | `history` | what the clients saw |
//! | `judge` | counts oversold units and lost orders in a history |
//! | `report` | the table of results |
//!
//! `porcupine/` is a separate program, which checks qiang's histories for linearizability.
//!
//! Invariant: only `systems` differs between the systems.

mod buyers;
mod history;
mod interrupt;
mod judge;
mod machines;
mod plan;
mod report;
mod run;
mod systems;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use clap::Parser;
use qiang_tests::Random;

use history::History;
use plan::{Fault, Sale};
use report::Report;
use run::Contender;
use systems::{Kind, SetUp, Valkey};

/// Runs the same sales on qiang and on Valkey, under the same faults. Without options, it takes
/// about six minutes. It fails if qiang oversells or loses anything.
#[derive(Debug, Parser)]
#[command(override_usage = "./dev faults [OPTIONS]")]
struct Options {
    /// The systems, separated by commas. They take turns, so that only one sells at a time
    #[arg(long, value_delimiter = ',', default_value = "qiang,valkey,valkey-hardened")]
    systems: Vec<Kind>,
    /// Only these faults, separated by commas. They keep the lengths that they have in a full run
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// The number of rounds. Each round has every kind of fault, and several pauses and starvations
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
    /// Start new rounds for this many minutes, instead of --rounds
    #[arg(long, conflicts_with = "rounds", value_parser = clap::value_parser!(u64).range(1..10_000))]
    minutes: Option<u64>,
    /// Determines the faults and the purchases
    #[arg(long, env = "TEST_SEED", default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    set_up: SetUp,
    /// Each system's settings, data, logs and histories replace its subfolder here
    #[arg(long, env = "FAULTS_FOLDER", hide = true)]
    folder: PathBuf,
    /// The program in `porcupine/`
    #[arg(long, env = "FAULTS_CHECKER", hide = true)]
    checker: PathBuf,
}

impl Options {
    fn folder_of(&self, kind: Kind) -> PathBuf {
        self.folder.join(kind.name())
    }

    fn histories_of(&self, kind: Kind) -> PathBuf {
        self.folder_of(kind).join("histories.jsonl")
    }
}

fn main() -> ExitCode {
    let mut options = Options::parse();
    options.systems.sort();
    options.systems.dedup();
    interrupt::watch();
    match compare(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::FAILURE
        }
    }
}

fn compare(options: &Options) -> Result<(), String> {
    // A missing program must not cost the results of the last run.
    if !options.systems.iter().all(|kind| kind.is_qiang()) {
        Valkey::version()?;
    }
    let mut contenders = Vec::new();
    for kind in &options.systems {
        let contender = Contender::start(*kind, &options.set_up, &options.folder_of(*kind))?;
        println!("## {}\n\n{}\n", kind.name(), contender.settings());
        contenders.push(contender);
    }
    println!("## All systems\n\n{}\n\n## Faults\n", report::method());

    let mut random = Random::from_seed(options.seed);
    let started = Instant::now();
    let mut report = Report::default();
    for round in 1.. {
        let mut sales = Sale::round(round, &mut random);
        sales.retain(|sale| options.faults.is_empty() || options.faults.contains(&sale.fault));
        run_round(&sales, &mut contenders, &mut report, options)?;
        let is_over = match options.minutes {
            Some(minutes) => started.elapsed() >= Duration::from_mins(minutes),
            None => round == options.rounds,
        };
        if is_over {
            break;
        }
    }
    drop(contenders);

    let (seed, seconds) = (options.seed, started.elapsed().as_secs());
    println!("\n## Results\n\n{report}");
    println!("Seed {seed}, {seconds} s, {}.", machine_load());
    println!("Logs and histories: {}", options.folder.display());
    let second_opinion = ask_outside_checker(options);
    println!("\n## What this run does not show\n\n{}", report::LIMITS);
    if report.has_qiang_failed() {
        return Err("qiang has broken a guarantee; see the list of faults above".to_owned());
    }
    second_opinion
}

/// The systems take turns, so each recovers from its fault while another one sells.
fn run_round(
    sales: &[Sale],
    contenders: &mut [Contender],
    report: &mut Report,
    options: &Options,
) -> Result<(), String> {
    let mut records = Vec::new();
    for sale in sales {
        for (number, contender) in contenders.iter_mut().enumerate() {
            eprintln!("{}: {}", contender.kind.name(), sale.fault.name());
            records.push((number, sale, contender.sell(sale)));
        }
    }
    records.sort_by_key(|(number, ..)| *number);
    for (number, sale, mut record) in records {
        let contender = &mut contenders[number];
        contender.read_back(&mut record);
        let path = options.histories_of(contender.kind);
        store(&record.histories, &path)
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        println!("{}", report.add(contender.kind, sale, &record));
    }
    Ok(())
}

/// Appends one line of JSON for each history.
fn store(histories: &[History], path: &Path) -> std::io::Result<()> {
    let mut file = BufWriter::new(File::options().create(true).append(true).open(path)?);
    for history in histories {
        serde_json::to_writer(&mut file, history)?;
        writeln!(file)?;
    }
    file.flush()
}

fn ask_outside_checker(options: &Options) -> Result<(), String> {
    let kinds = options.systems.iter().filter(|kind| kind.is_qiang());
    let files: Vec<PathBuf> = kinds.map(|kind| options.histories_of(*kind)).collect();
    if files.is_empty() {
        return Ok(());
    }
    println!("\n## Linearizability of qiang, according to porcupine-rs\n");
    match Command::new(&options.checker).args(files).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(_) => Err("the check for linearizability has failed; see above".to_owned()),
        Err(error) => Err(format!("cannot run {}: {error}", options.checker.display())),
    }
}

/// A busy machine lengthens the pauses, so the report says how busy it was.
fn machine_load() -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let averages = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let average = averages.split(' ').nth(1).unwrap_or("unknown");
    format!("{cores} cores, load average {average} over the last five minutes")
}
