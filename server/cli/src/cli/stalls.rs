//! The retry limit of the commands that repeat a request until the work is complete.

use std::time::Duration;

use tokio::time::sleep;

/// How many consecutive requests may fail or make no progress. With a [`RETRY_PAUSE`] after each,
/// the retries last longer than a leader election.
const STALLS_MAX: u32 = 10;

/// The pause after a request that failed or made no progress.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Counts the consecutive requests that failed or made no progress.
#[derive(Debug, Default)]
pub(super) struct Stalls(u32);

impl Stalls {
    /// Records a request that made progress.
    pub(super) fn reset(&mut self) {
        self.0 = 0;
    }

    /// Records a stall and pauses. Returns `false` at once if the retries are used up.
    pub(super) async fn wait_for_retry(&mut self) -> bool {
        self.0 += 1;
        if self.0 == STALLS_MAX {
            return false;
        }
        sleep(RETRY_PAUSE).await;
        true
    }
}
