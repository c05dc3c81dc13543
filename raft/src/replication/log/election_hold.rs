//! Gives an election the time that slow disks need.
//!
//! An election takes four syncs in a row: the candidate and then its voters store their votes, and
//! then each stores the result. Raft's election timer keeps running meanwhile, so with slow disks a
//! new election would replace each one before it ends. But a new election needs a quorum of
//! pre-votes. A node therefore neither requests nor grants one while it stores a vote, nor for
//! some time afterwards. That time follows the speed of its disk, so fast disks lose nothing. A
//! quorum of fast nodes can still replace a slow candidate.
//!
//! Invariant: only liveness depends on this module. To Raft, a hold looks like lost messages.

// Rejected alternatives:
// - A longer election timeout slows every failover, and lengthens the lease.
// - Doubling the timeout after each failed election wastes several slow elections before one has
//   enough time.
// - A longer wait of the candidate alone is not enough, because its voters time out too.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// How long another node may take to store a vote. Elections work with syncs of up to a second. A
/// vote may first wait for the sync before its own, and the third second is a margin.
pub const VOTE_STORED_WITHIN: Duration = Duration::from_secs(3);

/// A hold lasts this many times as long as storing the vote took. Until the winner's first message,
/// a slower voter may need one more sync and the winner two. The fourth is a margin.
const HOLD_FACTOR: u32 = 4;

/// The longest hold. It limits the cost of a failed election after a short pause of the disks.
const HOLD_MAX: Duration = Duration::from_secs(4);

/// Whether this node waits for the result of an election in one group. Clones share the state.
#[derive(Clone, Default)]
pub struct ElectionHold(Arc<Mutex<State>>);

#[derive(Default)]
enum State {
    #[default]
    Released,
    StoringVote,
    Until(Instant),
}

impl ElectionHold {
    /// Fails while this node must neither request nor grant a pre-vote.
    pub fn check_released(&self) -> Result<(), ElectionPending> {
        match *self.lock() {
            State::StoringVote => Err(ElectionPending),
            State::Until(end) if Instant::now() < end => Err(ElectionPending),
            State::Until(_) | State::Released => Ok(()),
        }
    }

    /// Runs `store`, which stores a vote. If the vote `is_for_leader`, the election has ended, and
    /// that leader's lease takes the place of the hold.
    pub async fn while_storing<T>(&self, is_for_leader: bool, store: impl Future<Output = T>) -> T {
        let began_at = Instant::now();
        *self.lock() = State::StoringVote;
        let result = store.await;
        let elapsed_time = began_at.elapsed();

        // After a longer wait, the disk has paused, and the election has been given up.
        *self.lock() = if is_for_leader || elapsed_time > VOTE_STORED_WITHIN {
            State::Released
        } else {
            State::Until(Instant::now() + HOLD_MAX.min(HOLD_FACTOR * elapsed_time))
        };
        result
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("this node waits for the result of an election")]
pub struct ElectionPending;

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Stores a vote in `sync_ms`, and returns for how many milliseconds the hold lasts afterwards.
    async fn held_ms(is_for_leader: bool, sync_ms: u64) -> u64 {
        let hold = ElectionHold::default();
        let store = async {
            sleep(Duration::from_millis(sync_ms)).await;
            assert!(hold.check_released().is_err(), "during the sync");
        };
        hold.while_storing(is_for_leader, store).await;
        let mut held_ms = 0;
        while hold.check_released().is_err() {
            sleep(Duration::from_millis(1)).await;
            held_ms += 1;
        }
        held_ms
    }

    #[tokio::test(start_paused = true)]
    async fn a_hold_follows_the_speed_of_the_disk_up_to_a_limit() {
        assert_eq!(held_ms(false, 2).await, 8);
        assert_eq!(held_ms(false, 500).await, 2_000);
        assert_eq!(held_ms(false, 2_000).await, 4_000);
    }

    #[tokio::test(start_paused = true)]
    async fn no_hold_follows_a_long_pause_of_the_disk() {
        assert_eq!(held_ms(false, 10_000).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hold_ends_once_the_leader_is_stored() {
        assert_eq!(held_ms(true, 500).await, 0);
    }
}
