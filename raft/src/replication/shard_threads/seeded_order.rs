//! The executor of a simulation: one thread runs the actors in an order drawn from a seed.
//!
//! It shuffles the actors for every job, even for a single command. So the simulation covers the
//! interleavings that a worker pool can produce, and can repeat each of them.

use std::sync::{Arc, Mutex, PoisonError};

use qiang_engine::ShardIndex;
use qiang_engine::executor::{Executor, Job, Step};
use qiang_engine::routing::SHARDS;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

#[derive(Debug)]
pub struct SeededOrder {
    random: Mutex<SmallRng>,
    /// The value of `Executor::threads`. It determines how many shards of a snapshot are processed
    /// at a time.
    threads: usize,
}

impl SeededOrder {
    pub fn new(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        SeededOrder {
            threads: random.random_range(1..=usize::from(SHARDS)),
            random: Mutex::new(random),
        }
    }
}

impl Executor for SeededOrder {
    fn threads(&self) -> usize {
        self.threads
    }

    fn run(&self, job: Arc<dyn Job>, _extra_threads: usize) {
        let mut random = self.random.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let preferred = ShardIndex::from_index(random.random_range(0..usize::from(SHARDS)));
            match job.step(preferred) {
                Step::Ran(_) => {}
                Step::Idle => {
                    panic!("the actors are deadlocked: none is ready, and none is running")
                }
                Step::Done => return,
            }
        }
    }
}
