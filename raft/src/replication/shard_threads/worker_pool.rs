//! The threads that run the shard actors.
//!
//! The thread that starts a job (its owner) always works on it too. The owner invites workers
//! through a channel. Each worker runs steps of the job until no actor is ready.
//!
//! Invariant: a job never waits for an invited worker to arrive. If the workers are busy with
//! another job, this job only runs more slowly.
//!
//! The engine's `threads` benchmark includes this file, so it must not import from this crate.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use crossbeam::channel::{self, Receiver, Sender};
use crossbeam::utils::{Backoff, CachePadded};
use qiang_engine::ShardIndex;
use qiang_engine::executor::{Executor, Job, Step};
use qiang_engine::routing::SHARDS;

/// How long a thread polls a job for a ready actor before it leaves the job. Waking a sleeping
/// thread would take about as long.
const POLL_FOR: Duration = Duration::from_micros(100);

/// For each shard, how long threads have been running its actor.
#[derive(Debug, Default)]
pub struct BusyTimes([CachePadded<AtomicU64>; SHARDS as usize]);

impl BusyTimes {
    /// The total for one shard.
    pub fn of(&self, shard: ShardIndex) -> Duration {
        Duration::from_nanos(self.0[shard.index()].load(Ordering::Relaxed))
    }

    fn add(&self, shard: ShardIndex, busy: Duration) {
        let busy_ns = u64::try_from(busy.as_nanos()).unwrap_or(u64::MAX);
        self.0[shard.index()].fetch_add(busy_ns, Ordering::Relaxed);
    }
}

/// A handle to the worker threads. They exit when the last handle is dropped.
#[derive(Debug)]
pub struct WorkerPool {
    invitations: Sender<Invitation>,
    threads: usize,
    busy: Arc<BusyTimes>,
}

/// Asks one worker to help with a job.
struct Invitation {
    job: Arc<dyn Job>,
    busy: Arc<BusyTimes>,
    /// The thread that started the job and waits for its end.
    owner: Thread,
}

impl WorkerPool {
    /// Starts a pool in which `threads` threads can run a job: its owner and `threads - 1` workers.
    pub fn start(threads: usize) -> io::Result<Self> {
        let threads = threads.clamp(1, usize::from(SHARDS));
        let (invitations, receiver) = channel::bounded(threads);

        for number in 1..threads {
            // Each thread starts its search for a ready actor at a different shard. The starting
            // shards are evenly spaced, and the owner starts at shard 0.
            let preferred = ShardIndex::from_index(number * usize::from(SHARDS) / threads);
            let receiver = receiver.clone();
            thread::Builder::new()
                .name(format!("qiang-shards-{number}"))
                .spawn(move || run_worker(&receiver, preferred))?;
        }

        Ok(WorkerPool { invitations, threads, busy: Arc::default() })
    }

    /// Another handle to the same workers. The time of its jobs is added to `busy`.
    pub fn counting_into(&self, busy: Arc<BusyTimes>) -> Self {
        WorkerPool { invitations: self.invitations.clone(), threads: self.threads, busy }
    }
}

impl Executor for WorkerPool {
    fn threads(&self) -> usize {
        self.threads
    }

    fn run(&self, job: Arc<dyn Job>, extra_threads: usize) {
        for _ in 0..extra_threads.min(self.threads - 1) {
            let invitation =
                Invitation { job: job.clone(), busy: self.busy.clone(), owner: thread::current() };
            // A full channel means that the workers are busy with another job.
            if self.invitations.try_send(invitation).is_err() {
                break;
            }
        }

        // Each worker unparks the owner when it leaves the job, so the last worker ends this wait.
        while step_until_idle(&*job, ShardIndex(0), &self.busy) != Step::Done {
            thread::park();
        }
    }
}

fn run_worker(invitations: &Receiver<Invitation>, preferred: ShardIndex) {
    for Invitation { job, busy, owner } in invitations {
        if catch_unwind(AssertUnwindSafe(|| step_until_idle(&*job, preferred, &busy))).is_err() {
            // The panic has lost an actor and its shard, so the job can never finish. A restart
            // recovers the shards from the log.
            std::process::abort();
        }
        owner.unpark();
    }
}

/// Runs steps of a job until the job is done, or until no actor has been ready for [`POLL_FOR`].
/// With many carts, actors often wait for each other briefly. The thread polls through such waits,
/// because a worker that leaves a job does not come back.
fn step_until_idle(job: &dyn Job, preferred: ShardIndex, busy: &BusyTimes) -> Step {
    let backoff = Backoff::new();
    let mut now = Instant::now();
    let mut last_worked_at = now;

    loop {
        let started_at = now;
        let step = job.step(preferred);
        if step == Step::Done || step == Step::Idle && now - last_worked_at > POLL_FOR {
            return step;
        }

        if step == Step::Idle {
            backoff.snooze();
        }

        now = Instant::now();
        if let Step::Ran(shard) = step {
            backoff.reset();
            last_worked_at = now;
            if let Some(shard) = shard {
                busy.add(shard, now - started_at);
            }
        }
    }
}
