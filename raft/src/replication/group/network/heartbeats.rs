//! Sends a leader's heartbeats to one follower.
//!
//! TCP delivers in order, so one lost packet delays everything behind it until it is retransmitted.
//! That can take longer than a lease. So after a missed response, each heartbeat is sent on two
//! connections, which rarely stall at the same time.
//!
//! Invariant: a heartbeat succeeds only if the follower has responded to that same heartbeat.

// Rejected alternatives:
// - A longer election timeout slows every failover.
// - Counting a late response would extend the lease beyond the time that the followers promised.
// - UDP needs another port and its own encryption.

use std::time::Duration;

use futures::future::select_ok;
use futures::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout};

use super::appends::AppendResult;
use super::{RaftConnection, rpc_error};
use crate::base::peer::{CallError, TrafficClass};
use crate::replication::log::types::TypeConfig;

/// How long heartbeats are duplicated after a missed response. A lossy network misses another
/// response within this time, so the duplication continues. On a healthy network, it stops.
// A leader also stops its heartbeats only after three election timeouts without a quorum. With a 31
// ms round trip and 1 % loss, failed readiness probes fell from 74 of 2,364 to none.
const DUPLICATE_FOR: Duration = Duration::from_mins(1);

/// The two connections that carry duplicated heartbeats. A single heartbeat uses the first.
const CLASSES: [TrafficClass; 2] = [TrafficClass::Control, TrafficClass::Log];

impl RaftConnection {
    /// Sends each heartbeat of `input`, and waits at most `time_limit` for its response.
    pub(super) fn stream_heartbeats(
        &mut self,
        input: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
        time_limit: Duration,
    ) -> impl Stream<Item = AppendResult> {
        stream::unfold((self, input), move |(connection, mut input)| async move {
            let request = input.next().await?;
            let response = connection.heartbeat(&request, time_limit).await;
            Some((response, (connection, input)))
        })
    }

    async fn heartbeat(
        &mut self,
        request: &AppendEntriesRequest<TypeConfig>,
        time_limit: Duration,
    ) -> AppendResult {
        // Count the heartbeat as missed until it succeeds.
        let missed_at = self.heartbeat_missed_at.replace(Instant::now());
        let is_lossy = missed_at.is_some_and(|at| at.elapsed() < DUPLICATE_FOR);
        let classes = &CLASSES[..if is_lossy { CLASSES.len() } else { 1 }];

        let send = |class: &TrafficClass| Box::pin(self.append(*class, request).response());
        let responses = select_ok(classes.iter().map(send));
        let (response, _) =
            timeout(time_limit, responses).await.map_err(|_| rpc_error(&CallError::TimedOut))??;

        self.heartbeat_missed_at = missed_at;
        Ok(response)
    }
}
