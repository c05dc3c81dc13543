//! The health of a node: whether it sells, whether it is ready, and whether another node may be
//! restarted. `verdict` decides all three from what `observe` collects, and `restart` combines the
//! verdicts on all nodes. `disk_probe` and `commit_watch` make the observations that take time.
//!
//! Invariant: no other module judges a node's health. The others show the verdicts.

mod commit_watch;
mod disk_probe;
mod observe;
pub mod restart;
pub mod verdict;

pub use commit_watch::run_health_monitor;
