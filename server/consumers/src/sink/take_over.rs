//! Holds a sink back while its cluster waits for `qiang raft take-over`.
//!
//! Invariant: until its take-over, a cluster may be discarded or lose to the old one. So no sink
//! moves to its history before then.

use std::time::Duration;

use tokio::time::sleep;

use crate::client::{Client, until_responds};
use crate::program::Failure;
use crate::program::terminal::print_warning;

/// How often the sink asks whether the cluster has taken over.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// One wait for a take-over. It is logged once.
#[derive(Default)]
pub(super) struct TakeOverWait {
    is_logged: bool,
}

impl TakeOverWait {
    /// Sleeps until the sink should ask again.
    pub(super) async fn pause(&mut self) {
        if !self.is_logged {
            print_warning(
                "the cluster was restored or recovered, so the sink waits for \
                 `qiang raft take-over`",
            );
            self.is_logged = true;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the cluster's history id, once the cluster does not wait for a take-over.
pub(super) async fn history_after_take_over(client: &Client) -> Result<String, Failure> {
    let mut wait = TakeOverWait::default();
    loop {
        let status = until_responds(|| client.feed_status()).await?;
        if !status.awaits_take_over {
            return Ok(status.history);
        }
        wait.pause().await;
    }
}
