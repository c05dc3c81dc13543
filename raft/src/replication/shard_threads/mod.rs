//! The threads that run a node's shard actors: a worker pool, or a seeded order in a simulation.

mod seeded_order;
#[cfg(test)]
mod tests;
mod worker_pool;

use std::io;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;

use qiang_engine::executor::Executor;

use self::seeded_order::SeededOrder;
use self::worker_pool::{BusyTimes, WorkerPool};
use crate::base::runtime::{is_simulated, random_u64};

/// How much the nice value of background threads is raised. Each then gets a tenth of the CPU time
/// of a normal thread on a busy core, so background work also finishes during a sale.
// A snapshot keeps its threads busy for many seconds, so on a small machine, requests would
// otherwise wait for a core. In return, a saturated node needs longer for a snapshot and for
// retention. Rejected alternatives:
// - At the idle priority, a busy node might never finish a snapshot.
// - Pauses between the steps of a build help as much, but also slow an idle node's snapshot.
// - At nice 19, a snapshot gets a seventh as much of a busy core. The benchmark `whole-sale` was
//   faster in only one of three rounds.
const BACKGROUND_NICENESS: i32 = 10;

/// A node's executors. They share the same worker threads.
#[derive(Debug, Clone)]
pub struct ShardThreads {
    /// Runs the actors that serve clients and follow the log.
    pub live: Arc<dyn Executor>,
    /// Runs the actors that load a snapshot or replay the log.
    pub snapshots: Arc<dyn Executor>,
    /// How long each of the `live` actors has run.
    pub busy: Arc<BusyTimes>,
}

impl ShardThreads {
    /// Starts a pool in which up to `threads` threads run actors, including the calling thread.
    pub fn start(threads: usize) -> io::Result<Self> {
        let busy = Arc::<BusyTimes>::default();
        if is_simulated() {
            let seeded = Arc::new(SeededOrder::new(random_u64()));
            return Ok(ShardThreads { live: seeded.clone(), snapshots: seeded, busy });
        }

        let pool = WorkerPool::start(threads)?;
        Ok(ShardThreads {
            live: Arc::new(pool.counting_into(busy.clone())),
            snapshots: Arc::new(pool),
            busy,
        })
    }

    /// Runs `work` with an executor of up to `threads_max` new threads, and waits for the result.
    /// These threads have a low CPU priority, so that requests do not have to wait for a core.
    pub fn at_low_priority<T: Send>(
        &self,
        threads_max: usize,
        work: impl FnOnce(Arc<dyn Executor>) -> T + Send,
    ) -> io::Result<T> {
        if is_simulated() {
            return Ok(work(self.snapshots.clone()));
        }

        let threads = self.snapshots.threads().min(threads_max);
        // A thread cannot raise its priority again, so the caller's thread is not used.
        thread::scope(|scope| {
            // `qiang-load compare` recognises a running snapshot by the name of this thread.
            let builder = thread::Builder::new().name("background".to_owned());
            let owner = builder.spawn_scoped(scope, || {
                // On Linux, this changes only this thread and the workers that it starts.
                if cfg!(target_os = "linux")
                    && let Err(error) = rustix::process::nice(BACKGROUND_NICENESS)
                {
                    tracing::debug!(%error, "cannot lower the priority of background work");
                }

                Ok(work(Arc::new(WorkerPool::start(threads)?)))
            })?;

            owner.join().unwrap_or_else(|panic| resume_unwind(panic))
        })
    }
}
