//! The `simulate` binary: runs a range of seeds and prints any violated invariants.

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use qiang_simulation::{
    RunConfig, Trace, run, run_founding, run_generations, run_hanging_disk, run_health,
    run_primary, run_rolled_back_disks, run_slow_disks, run_uplink,
};

/// Runs one cluster per seed with simulated time, network, disks and clocks, and checks its
/// invariants.
#[derive(Parser)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
struct Arguments {
    /// Simulate the automatic founding of a cluster instead of a sale
    #[arg(long)]
    founding: bool,
    /// Simulate restores and recoveries, after which the old nodes return; 16 consecutive seeds
    /// cover all scenarios
    #[arg(long, conflicts_with = "founding")]
    generations: bool,
    /// Simulate the outages of a cluster with a primary data centre
    #[arg(long, conflicts_with_all = ["founding", "generations"])]
    primary: bool,
    /// Simulate a running site that loses its uplink; 12 consecutive seeds cover all cases
    #[arg(long, conflicts_with_all = ["founding", "generations", "primary"])]
    uplink: bool,
    /// Simulate sick nodes, and check the status and `raft wait`; 8 consecutive seeds cover all
    /// layouts
    #[arg(long, conflicts_with_all = ["founding", "generations", "primary", "uplink"])]
    health: bool,
    /// Simulate one disk that hangs for `--seconds`; 18 consecutive seeds cover all cases
    #[arg(long, conflicts_with_all = ["founding", "generations", "primary", "uplink", "health"])]
    hanging_disk: bool,
    /// Simulate elections on slow disks for `--seconds`; 60 consecutive seeds cover all cases
    #[arg(
        long,
        conflicts_with_all = ["founding", "generations", "primary", "uplink", "health", "hanging_disk"]
    )]
    slow_disks: bool,
    /// Simulate disks that are rolled back to snapshots for `--seconds`, and power cuts with a
    /// diverged node; 30 consecutive seeds cover all cases
    #[arg(
        long,
        conflicts_with_all = [
            "founding", "generations", "primary", "uplink", "health", "hanging_disk", "slow_disks"
        ]
    )]
    rolled_back_disks: bool,
    /// Number of seeds to run
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// First seed
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Duration of fault injection per seed, in simulated seconds
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// Number of seeds to run in parallel; 0 means one per core
    #[arg(long, default_value_t = 0)]
    threads: usize,
    /// Run each seed twice and compare the traces, to check determinism
    #[arg(long)]
    twice: bool,
    /// Start no further seed once one has failed
    #[arg(long)]
    fail_fast: bool,
    /// Print every event of every seed
    #[arg(long)]
    verbose: bool,
    /// Print the nodes' logs to stderr, filtered by RUST_LOG
    #[arg(long)]
    log: bool,
}

impl Arguments {
    /// Runs one seed of the chosen simulation.
    fn play(&self, seed: u64) -> Result<Trace, Trace> {
        let faults_last = Duration::from_secs(self.seconds);
        if self.founding {
            run_founding(seed)
        } else if self.generations {
            run_generations(seed)
        } else if self.health {
            run_health(seed)
        } else if self.hanging_disk {
            run_hanging_disk(seed, faults_last)
        } else if self.slow_disks {
            run_slow_disks(seed, faults_last)
        } else if self.rolled_back_disks {
            run_rolled_back_disks(seed, faults_last)
        } else if self.primary {
            run_primary(seed)
        } else if self.uplink {
            run_uplink(seed)
        } else {
            let config = RunConfig { faults_last, ..RunConfig::default() };
            run(seed, config)
        }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.log {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    }

    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let threads = if arguments.threads == 0 { cores } else { arguments.threads };
    let (next, failed) = (AtomicU64::new(arguments.from), AtomicBool::new(false));
    let (granted, events) = (AtomicU64::new(0), AtomicU64::new(0));
    let (seeds, draws) = (AtomicU64::new(0), AtomicU64::new(0));
    let began = Instant::now();

    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let must_stop = arguments.fail_fast && failed.load(Ordering::Relaxed);
                    if must_stop || seed >= arguments.from + arguments.seeds {
                        return;
                    }

                    let played = arguments.play(seed);
                    seeds.fetch_add(1, Ordering::Relaxed);
                    let (Ok(trace) | Err(trace)) = &played;
                    granted.fetch_add(trace.granted(), Ordering::Relaxed);
                    draws.fetch_add(trace.draws().with_winners, Ordering::Relaxed);
                    events.fetch_add(trace.events() as u64, Ordering::Relaxed);

                    if arguments.verbose {
                        println!("{}", trace.lines().join("\n"));
                    }
                    if let Err(trace) = &played {
                        failed.store(true, Ordering::Relaxed);
                        println!("{trace}");
                    }

                    if arguments.twice {
                        let (Ok(again) | Err(again)) = arguments.play(seed);
                        if again.hash() != trace.hash() {
                            failed.store(true, Ordering::Relaxed);
                            println!(
                                "seed {seed} gave two traces: {:016x} and {:016x}",
                                trace.hash(),
                                again.hash()
                            );
                        }
                    }
                }
            });
        }
    });

    let verdict = if failed.load(Ordering::Relaxed) { "FAILED" } else { "passed" };
    println!(
        "{} seeds {verdict} in {:.1} s: {} orders granted, {} draws with winners, {} events",
        seeds.load(Ordering::Relaxed),
        began.elapsed().as_secs_f64(),
        granted.load(Ordering::Relaxed),
        draws.load(Ordering::Relaxed),
        events.load(Ordering::Relaxed)
    );
    if failed.load(Ordering::Relaxed) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
