//! The interface between the engine and the threads that run its actors.
//!
//! The engine starts no thread. It hands a [`Job`] to the caller's [`Executor`], which calls
//! [`Job::step`] until the job is done. A node runs the steps on a worker pool. A simulation runs
//! them in a seeded random order.
//!
//! Invariant: the result of a job does not depend on how many threads work on it, or in which
//! order.

use std::fmt::Debug;
use std::sync::Arc;

use crate::ids::ShardIndex;

/// Runs jobs on the caller's threads.
pub trait Executor: Debug + Send + Sync {
    /// How many threads can work on a job at once, including the calling thread.
    fn threads(&self) -> usize;

    /// Calls [`Job::step`] until `job` is done. `extra_threads` says how many threads besides the
    /// calling thread are worth waking. It is 0 for a job that is small or mostly on one shard.
    fn run(&self, job: Arc<dyn Job>, extra_threads: usize);
}

/// Work that is divided into pieces. Any number of threads can run pieces at the same time.
pub trait Job: Send + Sync {
    /// Does one piece of the work. The search for a ready actor starts at `preferred`, so that a
    /// thread tends to stay on the shards that are already in its CPU cache.
    ///
    /// A piece can make other actors ready. So a thread that gets [`Step::Ran`] must call this
    /// method again.
    fn step(&self, preferred: ShardIndex) -> Step;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A piece was done. If an actor ran, this is its shard.
    Ran(Option<ShardIndex>),
    /// Nothing is ready, because other threads are working on the rest.
    Idle,
    Done,
}

/// Runs every job on the calling thread.
#[derive(Debug, Clone, Copy)]
pub struct SingleThread;

impl Executor for SingleThread {
    fn threads(&self) -> usize {
        1
    }

    fn run(&self, job: Arc<dyn Job>, _extra_threads: usize) {
        while job.step(ShardIndex(0)) != Step::Done {}
    }
}

/// How many extra threads are worth waking. `loads` has each shard's load, and `per_thread` is the
/// load that justifies one thread. The busiest shard is left out: it needs one thread anyway.
pub(crate) fn extra_threads_for(loads: impl Iterator<Item = usize>, per_thread: usize) -> usize {
    let (total, largest) =
        loads.fold((0, 0), |(total, largest), load| (total + load, load.max(largest)));
    (total - largest) / per_thread
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_or_lopsided_work_wakes_no_thread() {
        assert_eq!(extra_threads_for([4; 16].into_iter(), 100), 0);
        assert_eq!(extra_threads_for([9_000, 30, 30].into_iter(), 100), 0);
        assert_eq!(extra_threads_for([40; 16].into_iter(), 100), 6);
    }
}
