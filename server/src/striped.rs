//! Numbers that many threads add to and few read: each thread adds to a part of its own, so that no
//! two meet at one place in memory, and a reader looks at all parts.
//!
//! Invariant: what was added stays added; a reader that comes later sees it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::available_parallelism;

use crossbeam::utils::CachePadded;

/// One `T` for each thread that answers callers; they take turns at choosing theirs.
#[derive(Debug)]
pub(crate) struct Striped<T>(Box<[CachePadded<T>]>);

impl<T: Default> Default for Striped<T> {
    fn default() -> Self {
        let cores = available_parallelism().map_or(1, usize::from);
        // Two for each core serve connections, and one runs the actor.
        Striped((0..=2 * cores).map(|_| CachePadded::default()).collect())
    }
}

impl<T> Striped<T> {
    /// The part of this thread. Where there are more threads than parts, some have the same.
    pub(crate) fn local(&self) -> &T {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local! {
            static NUMBER: usize = THREADS.fetch_add(1, Ordering::Relaxed);
        }
        &self.0[NUMBER.with(|number| number % self.0.len())]
    }

    /// All parts.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|part| &**part)
    }
}
