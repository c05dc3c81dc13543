//! Places for whole clusters. Tests run side by side, since most of them wait; a cluster under load
//! keeps processors busy, and beside many of them no node keeps its promises about time.
//!
//! Invariant: a test takes one place at most, so that none waits for another's for ever.

use std::sync::{Condvar, Mutex, PoisonError};

/// Clusters that run at the same time: one more than there are cores.
fn places() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from) + 1
}

static TAKEN: Mutex<usize> = Mutex::new(0);
static LEFT: Condvar = Condvar::new();

/// A place, until it is dropped.
#[derive(Debug)]
pub struct Place(());

impl Place {
    /// Waits until there is one.
    pub fn take() -> Self {
        let taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        let is_full = |taken: &mut usize| *taken >= places();
        let waited = LEFT.wait_while(taken, is_full);
        *waited.unwrap_or_else(PoisonError::into_inner) += 1;
        Self(())
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        *TAKEN.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        LEFT.notify_one();
    }
}
