//! Runs five seeds, or ten in the nightly run, and checks that the same seed gives the same
//! trace.
//!
//! `SIMULATION_SEEDS` sets the number of seeds and `SIMULATION_FROM` the first one. Use `./dev
//! simulate` for longer runs.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::{DrawCounts, RunConfig, run, seeds};

const SEEDS: u64 = 10;

/// Every fifth seed has three zones.
const QUICK_SEEDS: u64 = 5;

/// These are added if the first seeds happen to have too few draws.
const EXTRA_SEEDS: u64 = 6;

fn variable(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}, not a number")),
        Err(_) => default,
    }
}

/// Runs `count` seeds on all cores, and asserts that all pass. Returns the draws of each.
fn play(from: u64, count: u64) -> Vec<DrawCounts> {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let next = AtomicU64::new(from);

    let results: Vec<Result<DrawCounts, String>> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cores)
            .map(|_| {
                scope.spawn(|| {
                    let mut results = Vec::new();
                    loop {
                        let seed = next.fetch_add(1, Ordering::Relaxed);
                        if seed >= from + count {
                            return results;
                        }
                        results.push(match run(seed, RunConfig::default()) {
                            Ok(trace) => Ok(trace.draws()),
                            Err(trace) => Err(trace.to_string()),
                        });
                    }
                })
            })
            .collect();
        threads
            .into_iter()
            .flat_map(|thread| thread.join().expect("a run does not panic"))
            .collect()
    });

    let failed: Vec<String> = results.iter().cloned().filter_map(Result::err).collect();
    assert!(failed.is_empty(), "{} of {count} seeds failed:\n{}", failed.len(), failed.join("\n"));
    results.into_iter().flatten().collect()
}

fn has_enough_draws(draws: &[DrawCounts]) -> bool {
    let with_winners: u64 = draws.iter().map(|run| run.with_winners).sum();
    let with_later_winners: u64 = draws.iter().map(|run| run.with_later_winners).sum();
    let count = draws.len() as u64;
    with_winners >= 2 * count && with_later_winners >= count
}

#[test]
fn no_schedule_of_faults_oversells_or_loses_an_acknowledged_grab() {
    let (from, count) =
        (variable("SIMULATION_FROM", 1), variable("SIMULATION_SEEDS", seeds(QUICK_SEEDS, SEEDS)));
    let mut draws = play(from, count);
    // A run that starts with the older binary may have no draw, so only many seeds are judged.
    if count < SEEDS {
        return;
    }
    if !has_enough_draws(&draws) {
        draws.extend(play(from + count, EXTRA_SEEDS));
    }
    assert!(has_enough_draws(&draws), "too few draws had winners during the faults: {draws:?}");
}

#[test]
fn a_repeated_recovery_resumes_a_survivor_that_an_interrupted_one_has_fenced() {
    play(4_000_429, 1);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let config = RunConfig { faults_last: Duration::from_secs(5), ..RunConfig::default() };
    for seed in 1..=seeds(1, 3) {
        let (Ok(first) | Err(first)) = run(seed, config);
        let (Ok(second) | Err(second)) = run(seed, config);
        assert_eq!(first.lines(), second.lines(), "seed {seed}");
        assert!(first.granted() > 0, "seed {seed} granted nothing:\n{first}");
    }
}
