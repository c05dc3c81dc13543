//! The Raft instance of a group, with access to its metrics.
//!
//! Invariant: of each request that a timer repeats, at most one waits for Raft. Raft can be blocked
//! for as long as the disk hangs, and its metrics then stay as they were.

use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::ForwardReason;
use openraft::{Raft, RaftMetrics};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::base::runtime::{spawn, watch};
use crate::replication::group::state_machine::StateMachine;
use crate::replication::log::election_hold::ElectionHold;
use crate::replication::log::types::TypeConfig;

/// The Raft instance of either group.
#[derive(Clone)]
pub struct GroupRaft {
    raft: Raft<TypeConfig, StateMachine>,
    metrics: watch::Receiver<RaftMetrics<TypeConfig>>,
    pub election_hold: ElectionHold,
    shorter_log_met_at: Arc<Mutex<Option<Instant>>>,
    blanks: OneAtATime,
    campaigns: OneAtATime,
}

impl Deref for GroupRaft {
    type Target = Raft<TypeConfig, StateMachine>;

    fn deref(&self) -> &Self::Target {
        &self.raft
    }
}

impl GroupRaft {
    pub fn new(raft: Raft<TypeConfig, StateMachine>, election_hold: ElectionHold) -> Self {
        GroupRaft {
            metrics: raft.metrics(),
            raft,
            election_hold,
            shorter_log_met_at: Arc::default(),
            blanks: OneAtATime::new(),
            campaigns: OneAtATime::new(),
        }
    }

    /// Proposes a no-op entry in the background, unless the last one has no result yet.
    ///
    /// After a pause, Raft refuses entries until a quorum has renewed the lease. The entry is then
    /// proposed again at once, because a starved process may run only briefly until its next pause.
    pub fn propose_blank(&self) {
        let raft = self.raft.clone();
        let mut metrics = self.metrics.clone();
        let lease_of = |metrics: &RaftMetrics<_>| (metrics.vote, metrics.last_quorum_acked);
        self.blanks.spawn(async move {
            loop {
                let lease = lease_of(&metrics.borrow());
                let Err(error) = raft.write_blank().await else {
                    return;
                };
                tracing::debug!(%error, "cannot write a no-op entry");

                let reason = error.forward_to_leader().map(|refusal| refusal.reason);
                if reason != Some(ForwardReason::LeaseExpired) {
                    return;
                }

                if metrics.wait_until(|metrics| lease_of(metrics) != lease).await.is_err() {
                    return;
                }
            }
        });
    }

    /// Starts a pre-vote in the background, unless Raft has yet to start the last one.
    pub fn campaign(&self) {
        let raft = self.raft.clone();
        self.campaigns.spawn(async move {
            // These fail only if Raft has stopped, which its metrics report.
            let _ = raft.trigger().elect(true).await;
            // The trigger is only queued. This request returns once Raft has taken it.
            let _ = raft.is_initialized().await;
        });
    }

    /// When a candidate with a shorter log last asked for this node's pre-vote.
    pub fn shorter_log_met_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.shorter_log_met_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `inspect` with the current metrics. The call holds their lock, so keep it short.
    pub fn with_metrics<T>(&self, inspect: impl FnOnce(&RaftMetrics<TypeConfig>) -> T) -> T {
        inspect(&self.metrics.borrow())
    }

    /// The fatal error that stopped the instance, if any.
    pub fn fault(&self) -> Option<String> {
        self.with_metrics(|metrics| metrics.running_state.as_ref().err().map(ToString::to_string))
    }
}

/// Spawns a task only if the one before it has ended. Clones share that task.
#[derive(Clone)]
struct OneAtATime(Arc<Semaphore>);

impl OneAtATime {
    fn new() -> Self {
        OneAtATime(Arc::new(Semaphore::new(1)))
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Ok(permit) = self.0.clone().try_acquire_owned() {
            spawn(async move {
                task.await;
                drop(permit);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_is_dropped_while_the_one_before_it_waits() {
        let (tasks, held) = (OneAtATime::new(), Arc::new(()));
        for _ in 0..3 {
            let held = held.clone();
            tasks.spawn(async move {
                std::future::pending::<()>().await;
                drop(held);
            });
        }
        assert_eq!(Arc::strong_count(&held), 2);
    }
}
