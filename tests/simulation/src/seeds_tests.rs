//! Runs 40 seeds, and checks that the same seed gives the same trace.
//!
//! `SIMULATION_SEEDS` sets the number of seeds and `SIMULATION_FROM` the first one. Use `./dev
//! simulate` for longer runs.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::{RunConfig, run};

fn variable(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|_| panic!("{name} is {text:?}, not a number")),
        Err(_) => default,
    }
}

#[test]
fn no_schedule_of_faults_oversells_or_loses_an_acknowledged_grab() {
    let (from, count) = (
        variable("SIMULATION_FROM", 1),
        variable("SIMULATION_SEEDS", 24),
    );
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let next = AtomicU64::new(from);
    let failed: Vec<String> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cores)
            .map(|_| {
                scope.spawn(|| {
                    let mut failed = Vec::new();
                    loop {
                        let seed = next.fetch_add(1, Ordering::Relaxed);
                        if seed >= from + count {
                            return failed;
                        }
                        if let Err(trace) = run(seed, RunConfig::default()) {
                            failed.push(trace.to_string());
                        }
                    }
                })
            })
            .collect();
        threads
            .into_iter()
            .flat_map(|thread| thread.join().expect("a run does not panic"))
            .collect()
    });
    assert!(
        failed.is_empty(),
        "{} of {count} seeds failed:\n{}",
        failed.len(),
        failed.join("\n")
    );
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let config = RunConfig {
        faults_last: Duration::from_secs(5),
        ..RunConfig::default()
    };
    for seed in 1..=3 {
        let (Ok(first) | Err(first)) = run(seed, config);
        let (Ok(second) | Err(second)) = run(seed, config);
        assert_eq!(first.lines(), second.lines(), "seed {seed}");
        assert!(first.granted() > 0, "seed {seed} granted nothing:\n{first}");
    }
}
