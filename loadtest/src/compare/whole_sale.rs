//! Measures a whole sale: a fixed number of purchases, and the snapshots that they cause. For
//! Valkey, a snapshot is a rewrite of its append-only file.
//!
//! A server can postpone a snapshot until the load has ended, and qiang's run at a low priority. So
//! the rate ends with the last response, but CPU time counts until no snapshot is running or due.
//!
//! Invariant: the servers decide when a snapshot is due, and this module copies neither's rule. It
//! waits until all servers have had time to begin one, and none has.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::contender::BenchEnv;
use super::figures::Figures;
use super::quiet::{QuietWait, WaitResult};
use super::running::RunningContender;
use super::snapshots;
use crate::client::ResponseCode;
use crate::drive::{LoadPlan, ProgressObserver};
use crate::error::LoadTestError;
use crate::record::TimeSeries;
use crate::usage::{MachineTicks, ProcessUsage, field, thread_cpu_seconds, thread_names};

/// qiang checks every 2 s whether a snapshot is due, and Valkey every 0.1 s. The quiet period
/// covers two of the slower checks. The timeout is only for a server that is stuck.
pub(super) const SNAPSHOT_WAIT: QuietWait = QuietWait {
    quiet_period: Duration::from_secs(5),
    timeout: Duration::from_mins(10),
    poll_interval: Duration::from_millis(100),
};

/// A qiang node has a thread with this name exactly while it builds a snapshot. The snapshot's file
/// would show too little, because the node replays its log before it creates the file.
const SNAPSHOT_THREAD: &str = "background";

/// The figures that only a whole sale has. CPU times are in microseconds per purchase.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct WholeSaleFigures {
    /// The size of the sale, which `--quick` and `--count` change.
    pub purchases: u64,
    /// The wait from the last response until the last snapshot was complete.
    pub snapshot_wait: WaitResult,
    /// The snapshots that all servers together completed.
    pub snapshots: usize,
    /// The CPU time of all servers.
    pub servers_cpu_us: f64,
    /// The CPU time of the leader, with its snapshots. NaN if qiang's leader has changed.
    pub leader_cpu_us: f64,
    /// The CPU time of the leader's busiest thread. The threads and child processes of snapshots
    /// have ended by then, so they are not candidates.
    pub busiest_thread_cpu_us: f64,
}

/// Sends the purchases of `plan`, which must have no warm-up, and waits for their snapshots.
pub fn measure(
    env: &BenchEnv,
    running: &RunningContender,
    plan: &LoadPlan,
) -> Result<Figures, LoadTestError> {
    let mut watch = SaleWatch::new(env, running);
    let sample = running.observed_sample(env, plan, &mut watch)?;
    let end = watch.end.expect("the load has ended")?;

    let purchases = sample.load.record.responses().of(ResponseCode::OK);
    let per_purchase_us =
        |seconds: Option<f64>| seconds.map_or(f64::NAN, |seconds| seconds * 1e6 / purchases as f64);
    let leader = watch.leader_at_start.as_ref().zip(end.leader.as_ref());

    let mut figures = Figures::of(&sample);
    figures.steal_percent = end.steal_percent.unwrap_or(f64::NAN);
    figures.whole_sale = Some(WholeSaleFigures {
        purchases,
        snapshot_wait: end.snapshot_wait,
        snapshots: watch.files.len() - watch.old_file_count,
        servers_cpu_us: per_purchase_us(sample.server.map(|usage| usage.cpu_seconds)),
        leader_cpu_us: per_purchase_us(leader.map(|(start, end)| end.process - start.process)),
        busiest_thread_cpu_us: per_purchase_us(
            leader.and_then(|(start, end)| end.busiest_thread_since(start)),
        ),
    });
    Ok(figures)
}

/// Whether a node of qiang is building a snapshot.
pub(super) fn is_building_snapshot(pid: u32) -> bool {
    thread_names(pid).any(|name| name == SNAPSHOT_THREAD)
}

/// Whether Valkey's reply to `INFO persistence` shows a snapshot that is running or must be
/// retried. A replica that has fallen too far behind also causes one, and then loads it.
fn valkey_is_busy(info: &str) -> bool {
    const FLAGS: [&str; 4] = [
        "aof_rewrite_in_progress:",
        "aof_rewrite_scheduled:",
        "rdb_bgsave_in_progress:",
        "loading:",
    ];
    FLAGS.iter().any(|flag| field(info, flag) == Some(1))
        || info.contains("aof_last_bgrewrite_status:err")
}

/// The CPU time of a process so far, in seconds.
struct CpuSeconds {
    /// The total, which includes the threads and children that have ended.
    process: f64,
    /// The threads that exist now, by their id.
    threads: BTreeMap<u32, f64>,
}

impl CpuSeconds {
    fn of(pid: u32) -> Option<Self> {
        Some(Self { process: ProcessUsage::of(pid)?.cpu_seconds, threads: thread_cpu_seconds(pid) })
    }

    /// The most CPU time that one thread has used since `start`.
    fn busiest_thread_since(&self, start: &Self) -> Option<f64> {
        self.threads
            .iter()
            .map(|(id, seconds)| seconds - start.threads.get(id).unwrap_or(&0.0))
            .reduce(f64::max)
    }
}

/// What is read after the last response.
struct SaleEnd {
    steal_percent: Option<f64>,
    snapshot_wait: WaitResult,
    leader: Option<CpuSeconds>,
}

/// Observes the load, and delays its end until no snapshot is running or due.
struct SaleWatch<'a> {
    env: &'a BenchEnv,
    running: &'a RunningContender,
    /// Every complete snapshot that was seen. The servers delete their older ones.
    files: BTreeSet<PathBuf>,
    /// How many of those existed before the load.
    old_file_count: usize,
    machine_at_start: Option<MachineTicks>,
    leader_at_start: Option<CpuSeconds>,
    end: Option<Result<SaleEnd, LoadTestError>>,
}

impl<'a> SaleWatch<'a> {
    fn new(env: &'a BenchEnv, running: &'a RunningContender) -> Self {
        Self {
            env,
            running,
            files: BTreeSet::new(),
            old_file_count: 0,
            machine_at_start: None,
            leader_at_start: None,
            end: None,
        }
    }

    /// Remembers the complete snapshots. Returns whether there was a new one.
    fn find_new_files(&mut self) -> bool {
        let known_count = self.files.len();
        let files = snapshots::files_in(&self.running.snapshot_directories());
        self.files.extend(files.into_iter().filter(|file| snapshots::is_complete(file)));
        self.files.len() > known_count
    }

    /// Whether any server is working on a snapshot.
    fn is_snapshot_running(&self) -> Result<bool, LoadTestError> {
        if !self.running.contender.is_qiang() {
            return Ok(self.running.persistence_infos()?.iter().any(|info| valkey_is_busy(info)));
        }

        Ok(self.running.pids.iter().copied().any(is_building_snapshot))
    }

    fn finish(&mut self) -> Result<SaleEnd, LoadTestError> {
        // The host takes nothing from an idle core, so the wait would dilute its share.
        let steal_percent = self.machine_at_start.and_then(MachineTicks::steal_percent_since);

        // A small snapshot can begin and end between two polls. Its file then shows it.
        let env = self.env;
        let snapshot_wait = SNAPSHOT_WAIT.run(&env.stop, || {
            let is_running = self.is_snapshot_running()?;
            let has_new_file = self.find_new_files();
            Ok(is_running || has_new_file)
        })?;

        let leader = self.running.leader_pid(env).and_then(CpuSeconds::of);
        Ok(SaleEnd { steal_percent, snapshot_wait, leader })
    }
}

impl ProgressObserver for SaleWatch<'_> {
    fn on_connected(&mut self) {
        self.find_new_files();
        self.old_file_count = self.files.len();

        self.leader_at_start = self.running.leader_pid(self.env).and_then(CpuSeconds::of);
        self.machine_at_start = MachineTicks::now();
    }

    fn on_start(&mut self, _: Instant) {}

    fn on_seconds(&mut self, _: &TimeSeries) {
        self.find_new_files();
    }

    fn on_end(&mut self) {
        self.end = Some(self.finish());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valkey_is_busy_while_a_rewrite_runs_is_scheduled_or_has_failed() {
        let idle = "# Persistence\r\nloading:0\r\nasync_loading:0\r\nrdb_bgsave_in_progress:0\r\n\
                    aof_enabled:1\r\naof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0\r\n\
                    aof_last_bgrewrite_status:ok\r\naof_rewrites:1\r\n";
        assert!(!valkey_is_busy(idle));

        for (from, to) in [
            ("rewrite_in_progress:0", "rewrite_in_progress:1"),
            ("scheduled:0", "scheduled:1"),
            ("bgsave_in_progress:0", "bgsave_in_progress:1"),
            ("\nloading:0", "\nloading:1"),
            ("status:ok", "status:err"),
        ] {
            assert!(valkey_is_busy(&idle.replace(from, to)), "{to}");
        }
    }

    #[test]
    fn the_busiest_thread_is_the_one_that_used_most_during_the_sale() {
        let reading = |threads: &[(u32, f64)]| CpuSeconds {
            process: 0.0,
            threads: threads.iter().copied().collect(),
        };
        let start = reading(&[(1, 50.0), (2, 1.0), (3, 9.0)]);

        let end = reading(&[(1, 52.0), (2, 8.0), (4, 3.0)]);
        assert_eq!(end.busiest_thread_since(&start), Some(7.0));

        let with_new_thread = reading(&[(1, 52.0), (4, 3.0)]);
        assert_eq!(with_new_thread.busiest_thread_since(&start), Some(3.0));
    }
}
