//! Limits how many clusters run at once. Many tests run in parallel because most of them only wait.
//! But a cluster under load uses much CPU, and too many of them would make nodes miss their
//! deadlines.
//!
//! Invariant: a test holds at most one permit, so tests cannot deadlock.

use std::sync::{Condvar, Mutex, PoisonError};

/// The maximum number of concurrent clusters: the number of cores plus one.
fn permits_max() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from) + 1
}

static TAKEN: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

/// A permit to run one cluster. It is released on drop.
#[derive(Debug)]
pub struct ClusterPermit(());

impl ClusterPermit {
    /// Waits for a free permit.
    pub fn acquire() -> Self {
        let taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        let is_full = |taken: &mut usize| *taken >= permits_max();
        let waited = RELEASED.wait_while(taken, is_full);
        *waited.unwrap_or_else(PoisonError::into_inner) += 1;
        Self(())
    }
}

impl Drop for ClusterPermit {
    fn drop(&mut self) {
        *TAKEN.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        RELEASED.notify_one();
    }
}
