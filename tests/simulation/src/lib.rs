//! Deterministic simulation of a whole cluster in one thread. Time, network, disks and clocks are
//! simulated, and one seed determines everything.
//!
//! The product's real code runs: the engine, the Raft groups, the peer protocol, the storage logic,
//! and the service behind the HTTP interface, with its pipelines and batches.
//!
//! | module | contents |
//! |---|---|
//! | `scenario` | the steps of one random run; start reading here |
//! | `sim` | the state that all tasks of a run share |
//! | `environment` | machines, disks, clocks, network, fast path, binary versions and retention |
//! | `faults` | crashes, pauses, partitions, disk faults, clock jumps, upgrades, admin operations |
//! | `workloads` | clients that use the cluster and check each response |
//! | `checks` | invariants, checked after every fault and at the end |
//! | `schedule` | scripted scenarios that random faults would rarely produce |
//! | `disks` | three separate runs: one disk hangs, disks are slow, or disks are rolled back |
//! | `founding` | a separate random run, in which empty nodes found a cluster by themselves |
//! | `founding::generations` | another, in which old nodes return after a restore or a recovery |
//! | `health` | a separate random run, in which sick nodes must not be called healthy |
//! | `primary` | a separate random run, in which a cluster with a primary data centre loses sites |
//! | `uplink` | a separate random run, in which a running site is cut off, in every layout |
//!
//! Invariant: the same seed gives the same trace.

mod checks;
mod disks;
mod environment;
mod faults;
mod founding;
mod health;
mod primary;
mod scenario;
mod schedule;
#[cfg(test)]
mod seeds_tests;
mod sim;
mod trace;
mod uplink;
mod workloads;

use std::time::Duration;

pub use trace::{DrawCounts, Trace};

/// The same allocator as in the product.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The parameters of a run.
#[derive(Debug, Clone, Copy)]
pub struct RunConfig {
    /// How long faults are injected, in simulated time.
    pub faults_last: Duration,
    /// The number of concurrent buyers.
    pub buyers: usize,
}

impl Default for RunConfig {
    fn default() -> Self {
        RunConfig { faults_last: Duration::from_secs(20), buyers: 5 }
    }
}

/// Runs one seed.
///
/// # Errors
/// The trace of a run that violated an invariant.
pub fn run(seed: u64, config: RunConfig) -> Result<Trace, Trace> {
    verdict(simulated(seed, scenario::play(seed, config)))
}

/// Runs one seed of automatic founding.
///
/// # Errors
/// The trace of a run that violated an invariant.
pub fn run_founding(seed: u64) -> Result<Trace, Trace> {
    verdict(simulated(seed, founding::play(seed)))
}

/// Runs one seed of restores, rebuilds and recoveries, after which the old nodes return.
///
/// # Errors
/// The trace of a run that violated an invariant.
pub fn run_generations(seed: u64) -> Result<Trace, Trace> {
    verdict(simulated(seed, founding::generations::play(seed)))
}

/// Runs one seed in which the status must tell the truth about sick nodes.
///
/// # Errors
/// The trace of a run that violated an invariant.
pub fn run_health(seed: u64) -> Result<Trace, Trace> {
    verdict(simulated(seed, health::play(seed)))
}

/// Runs one seed in which the disk of one node hangs for `lasts`.
///
/// # Errors
/// The trace of a run that violated an invariant.
pub fn run_hanging_disk(seed: u64, lasts: Duration) -> Result<Trace, Trace> {
    verdict(simulated(seed, disks::hanging::play(seed, lasts)))
}

/// Runs one seed in which slow disks must elect leaders for `lasts`.
///
/// # Errors
/// The trace of a run that violated an invariant.
pub fn run_slow_disks(seed: u64, lasts: Duration) -> Result<Trace, Trace> {
    verdict(simulated(seed, disks::slow::play(seed, lasts)))
}

/// Runs one seed in which disks are rolled back to snapshots for `lasts`.
///
/// # Errors
/// The trace of a run that violated an invariant.
pub fn run_rolled_back_disks(seed: u64, lasts: Duration) -> Result<Trace, Trace> {
    verdict(simulated(seed, disks::rolled_back::play(seed, lasts)))
}

/// Runs one seed of a cluster with a primary data centre.
///
/// # Errors
/// The trace of a run that violated an invariant.
pub fn run_primary(seed: u64) -> Result<Trace, Trace> {
    verdict(simulated(seed, primary::play(seed)))
}

/// Runs one seed in which a running site loses its uplink.
///
/// # Errors
/// The trace of a run that violated an invariant.
pub fn run_uplink(seed: u64) -> Result<Trace, Trace> {
    verdict(simulated(seed, uplink::play(seed)))
}

fn verdict(trace: Trace) -> Result<Trace, Trace> {
    if trace.violation().is_some() { Err(trace) } else { Ok(trace) }
}

/// Runs the scripted scenario `delayed_acks`. Returns whether the run reached the state in which a
/// stale read could happen. If it did not, the run proves nothing.
///
/// # Errors
/// The violated invariant.
pub fn run_delayed_acks(seed: u64) -> Result<bool, String> {
    simulated(seed, schedule::delayed_acks::play(seed))
}

/// Runs the scripted scenario `slow_clock`. Returns whether the run reached the state in which a
/// stale read could happen.
///
/// # Errors
/// The violated invariant.
pub fn run_slow_clock(seed: u64) -> Result<bool, String> {
    simulated(seed, schedule::slow_clock::play(seed))
}

/// Runs the scripted scenario `leader_transfer`. Returns whether the run reached the state in which
/// a stale read could happen.
///
/// # Errors
/// The violated invariant.
pub fn run_leader_transfer(seed: u64) -> Result<bool, String> {
    simulated(seed, schedule::leader_transfer::play(seed))
}

/// Runs the `distant_centres` schedule.
///
/// # Errors
/// The number of elections and of failed readiness probes.
pub fn run_distant_centres(seed: u64) -> Result<(), String> {
    simulated(seed, schedule::distant_centres::play(seed))
}

/// Crashes the leader in the network of `distant_centres`. Returns whether the failover took less
/// than a second.
///
/// # Errors
/// The violated invariant.
pub fn run_distant_failover(seed: u64) -> Result<bool, String> {
    simulated(seed, schedule::distant_centres::play_failover(seed))
}

/// Sells steadily across distant data centres. Returns the most log entries that were in flight.
///
/// # Errors
/// The violated invariant.
pub fn run_distant_load(seed: u64) -> Result<usize, String> {
    simulated(seed, schedule::distant_centres::play_steady_load(seed))
}

/// Runs the `frozen_leader` schedule.
///
/// # Errors
/// The violated invariant.
pub fn run_frozen_leader(seed: u64) -> Result<(), String> {
    simulated(seed, schedule::frozen_leader::play(seed))
}

/// Runs the `full_disk` schedule. Returns whether the disk filled up during a sale.
///
/// # Errors
/// The violated invariant.
pub fn run_full_disk(seed: u64) -> Result<bool, String> {
    simulated(seed, schedule::full_disk::play(seed))
}

/// Runs the `removed_leader` schedule. Returns whether the old leader still considered itself the
/// leader when it resumed.
///
/// # Errors
/// The violated invariant.
pub fn run_removed_leader(seed: u64) -> Result<bool, String> {
    simulated(seed, schedule::removed_leader::play(seed))
}

/// Runs the `large_draw` schedule. Returns whether the leader changed while winners were served.
///
/// # Errors
/// The violated invariant.
pub fn run_large_draw(seed: u64) -> Result<bool, String> {
    simulated(seed, schedule::large_draw::play(seed))
}

/// Runs the `lost_voter` schedule.
///
/// # Errors
/// The violated invariant.
pub fn run_lost_voter(seed: u64) -> Result<(), String> {
    simulated(seed, schedule::lost_voter::play(seed))
}

/// Runs the `outage` schedule.
///
/// # Errors
/// The violated invariant.
pub fn run_outage(seed: u64) -> Result<(), String> {
    simulated(seed, schedule::outage::play(seed))
}

/// Runs the `wrong_clock` schedule.
///
/// # Errors
/// The violated invariant.
pub fn run_wrong_clock(seed: u64) -> Result<(), String> {
    simulated(seed, schedule::wrong_clock::play(seed))
}

/// How many seeds a slow test runs: `quick`, or `thorough` if `SIMULATION_THOROUGH` is set, as in
/// `./dev nightly`.
#[cfg(test)]
fn seeds<T>(quick: T, thorough: T) -> T {
    match std::env::var_os("SIMULATION_THOROUGH") {
        Some(_) => thorough,
        None => quick,
    }
}

/// Runs a future on this thread with simulated time and seeded randomness.
fn simulated<T>(seed: u64, scenario: impl Future<Output = T>) -> T {
    validit::enable();
    qiang_raft::runtime::seed_this_thread(Some(seed));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime of one thread");
    let outcome = runtime.block_on(scenario);
    // Drop the remaining tasks while the thread's randomness is still seeded.
    drop(runtime);
    qiang_raft::runtime::seed_this_thread(None);
    outcome
}
