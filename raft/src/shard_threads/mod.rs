//! The threads that run a node's shard actors: a worker pool, or a seeded order in a simulation.

mod seeded_order;
#[cfg(test)]
mod tests;
mod worker_pool;

use std::io;
use std::sync::Arc;

use qiang_engine::executor::Executor;

use self::seeded_order::SeededOrder;
use self::worker_pool::{BusyTimes, WorkerPool};
use crate::runtime::{is_simulated, random_u64};

/// A node's executors. They share the same worker threads.
#[derive(Debug, Clone)]
pub struct ShardThreads {
    /// Runs the actors that serve clients and follow the log.
    pub live: Arc<dyn Executor>,
    /// Runs the actors that load or build a snapshot.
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
            return Ok(ShardThreads {
                live: seeded.clone(),
                snapshots: seeded,
                busy,
            });
        }
        let pool = WorkerPool::start(threads)?;
        Ok(ShardThreads {
            live: Arc::new(pool.counting_into(busy.clone())),
            snapshots: Arc::new(pool),
            busy,
        })
    }
}
