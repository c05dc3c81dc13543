//! Whether this node's sequencer may decide commands. [`crate::operation::lineage`] sets the
//! permit, and the sequencer's task enforces it.
//!
//! Invariant: a permit expires unless it is renewed. So a process that was frozen does not sell
//! before it has asked whether another cluster has replaced its own.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crossbeam::atomic::AtomicCell;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// How long a generation's first change waits for the meta group to record it. It outlasts an
/// election there.
const BEGINNING_TIMEOUT: Duration = Duration::from_secs(2);

/// How often the waiting change checks for that record.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Permission {
    /// No lineage governs the group.
    #[default]
    Unlimited,
    /// Commands are decided until this instant.
    Sell {
        until: Instant,
        /// Whether the generation has recorded its first change from a client.
        has_begun: bool,
    },
    /// Commands stay queued, because the node has not asked its peers yet.
    Wait,
    /// Another cluster sells instead. Commands and reads are refused.
    Refuse,
}

/// Whether buyers are kept out, because the cluster may lack orders. The node that receives a
/// request checks this, and so does the sequencer, for commands that were already on their way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TakeOver {
    /// The generation needs none, or has had it.
    #[default]
    NotAwaited,
    /// The node has just joined, and has yet to learn its generation.
    Unknown,
    /// No order may change, except to recover it.
    Awaited,
}

#[derive(Default)]
pub struct SalesPermit {
    permission: Mutex<Permission>,
    /// A copy that the threads of the fast path can read without the lock.
    is_refused: AtomicBool,
    pub take_over: AtomicCell<TakeOver>,
    /// Notified when the generation's first change is waiting.
    pub beginning_wanted: Notify,
}

impl SalesPermit {
    /// Returns whether the change matters to a sequencer that is asleep.
    pub fn set(&self, permission: Permission) -> bool {
        let before = (self.allows_sales(), self.is_refused());
        *self.lock() = permission;
        let is_refused = permission == Permission::Refuse;
        self.is_refused.store(is_refused, Ordering::Release);
        before != (self.allows_sales(), is_refused)
    }

    pub fn allows_sales(&self) -> bool {
        match *self.lock() {
            Permission::Unlimited => true,
            Permission::Sell { until, .. } => Instant::now() < until,
            Permission::Wait | Permission::Refuse => false,
        }
    }

    pub fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Acquire)
    }

    /// Whether a change from a client may be proposed. The first change of a generation waits here
    /// until the meta group has recorded that the generation has begun. A change before the
    /// take-over begins nothing.
    pub async fn admits_change(&self) -> bool {
        let mut deadline = None;
        loop {
            let permission = *self.lock();
            match permission {
                Permission::Unlimited => return true,
                Permission::Sell { has_begun, .. } if has_begun => return true,
                Permission::Sell { .. } => {}
                Permission::Wait | Permission::Refuse => return false,
            }
            if self.take_over.load() == TakeOver::Awaited {
                return true;
            }

            let deadline = *deadline.get_or_insert_with(|| {
                self.beginning_wanted.notify_one();
                Instant::now() + BEGINNING_TIMEOUT
            });
            if Instant::now() >= deadline {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Permission> {
        self.permission.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sell(has_begun: bool) -> Permission {
        let until = Instant::now() + 2 * BEGINNING_TIMEOUT;
        Permission::Sell { until, has_begun }
    }

    #[tokio::test(start_paused = true)]
    async fn a_permit_that_is_not_renewed_expires() {
        let permit = SalesPermit::default();
        permit.set(sell(true));
        assert!(permit.allows_sales());
        tokio::time::advance(2 * BEGINNING_TIMEOUT).await;
        assert!(!permit.allows_sales() && !permit.is_refused());
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_change_is_admitted_only_once_it_is_recorded() {
        let permit = SalesPermit::default();
        permit.set(sell(false));
        let record = async {
            permit.beginning_wanted.notified().await;
            permit.set(sell(true));
        };
        assert!(tokio::join!(permit.admits_change(), record).0);
        permit.set(sell(false));
        assert!(!permit.admits_change().await);
    }
}
