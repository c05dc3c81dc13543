//! Pipelined appends to one follower: the in-flight limits, the timeouts, and the interpretation of
//! responses.
//!
//! Invariant: responses are returned in the order in which the appends were sent.

use std::collections::VecDeque;
use std::time::Duration;

use futures::stream::FuturesOrdered;
use futures::{Stream, StreamExt, stream};
use openraft::base::BoxFuture;
use openraft::error::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendError};
use tokio::time::{Instant, timeout_at};

use super::{RaftConnection, response, rpc_error, unreachable};
use crate::base::peer::rpc::MessageKind;
use crate::base::peer::{Call, CallError, TrafficClass, transfer_time};
use crate::replication::group::messages::{Append, AppendResponse};
use crate::replication::log::types::{LogId, TypeConfig};

/// Maximum appends in flight to one follower of one group. openraft's receiver buffers this many.
const APPENDS_IN_FLIGHT_MAX: usize = 64;

/// The approximate maximum number of bytes in flight. After a failure, a retransmission has to wait
/// behind all these bytes.
const APPEND_BYTES_IN_FLIGHT_MAX: usize = 1 << 20;

/// How long the leader delays a new commit index, so that it can be sent together with new entries.
/// Under load this halves the number of messages. The delay adds to each follower's lag, which
/// affects only stale reads.
const COMMIT_WAIT: Duration = Duration::from_millis(5);

impl RaftConnection {
    pub(super) fn append(
        &self,
        class: TrafficClass,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> SentAppend {
        let leader_commit = match &self.sites {
            Some(sites) => sites.reveal(request.leader_commit),
            None => request.leader_commit,
        };
        let payload = Append::encode(self.group.0, request, leader_commit);
        let kind = MessageKind::Append as u8;
        SentAppend {
            to: self.target,
            prev: request.prev_log_id,
            last: request.last_log_id(),
            bytes: payload.len(),
            call: self.peers.call(self.target, class, kind, &payload),
        }
    }
}

/// An append in flight, with the log ids that openraft needs in its result.
pub(super) struct SentAppend {
    to: u64,
    prev: Option<LogId>,
    last: Option<LogId>,
    pub(super) bytes: usize,
    call: Call,
}

impl SentAppend {
    /// Waits for the response, and converts it to openraft's result.
    pub(super) async fn response(self) -> AppendResult {
        let invalid = |why: &str| Err(unreachable(&std::io::Error::other(why)));
        match response(self.call.await)? {
            AppendResponse::Success => Ok(Ok(self.last)),
            AppendResponse::PartialSuccess(last) => Ok(Ok(last)),
            AppendResponse::Conflict => match self.prev {
                Some(log_id) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
                None => invalid("a follower reported a conflict for entries without a predecessor"),
            },
            // Ignore a follower that claims to be the leader itself. It may have lost its log and
            // elected itself, and then it must not depose this node. A real new leader still
            // deposes this node, through its own appends or through the other followers' responses.
            AppendResponse::HigherVote(vote)
                if vote.committed && vote.leader_id.node_id == self.to =>
            {
                invalid("the follower claims to be the leader")
            }
            AppendResponse::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote))),
        }
    }
}

pub(super) type AppendResult =
    Result<openraft::raft::AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// The appends in flight, in order.
pub(super) struct InFlight<'a> {
    responses: FuturesOrdered<BoxFuture<'a, AppendResult>>,
    /// The size of each append.
    bytes: VecDeque<usize>,
    response_timeout: Duration,
    /// The deadline of the next response.
    until: Instant,
}

impl InFlight<'_> {
    pub(super) fn new(response_timeout: Duration) -> Self {
        InFlight {
            responses: FuturesOrdered::new(),
            bytes: VecDeque::new(),
            response_timeout,
            until: Instant::now(),
        }
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.responses.len() < APPENDS_IN_FLIGHT_MAX
            && self.bytes.iter().sum::<usize>() < APPEND_BYTES_IN_FLIGHT_MAX
    }

    /// Starts the timeout of the next response.
    fn begin_waiting(&mut self) {
        let bytes = self.bytes.front().copied().unwrap_or(0);
        self.until = Instant::now() + self.response_timeout + transfer_time(bytes);
    }

    pub(super) fn add(&mut self, append: SentAppend) {
        self.bytes.push_back(append.bytes);
        if self.responses.is_empty() {
            self.begin_waiting();
        }
        self.responses.push_back(Box::pin(append.response()));
    }

    /// The next response. `None` if no append is in flight.
    pub(super) async fn next(&mut self) -> Option<AppendResult> {
        let Ok(response) = timeout_at(self.until, self.responses.next()).await else {
            return Some(Err(rpc_error(&CallError::TimedOut)));
        };
        let response = response?;
        self.bytes.pop_front();
        self.begin_waiting();
        Some(response)
    }
}

/// Drops an append request without entries if another request follows within [`COMMIT_WAIT`]. This
/// is safe because the later request carries the same or a higher commit index. openraft does not
/// miss a response either: it counts the later request's response for the dropped ones too.
pub(super) fn coalesce_commits(
    input: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> {
    stream::unfold(input.fuse(), |mut input| async move {
        let mut request = input.next().await?;
        let until = Instant::now() + COMMIT_WAIT;
        while request.entries.is_empty() {
            match timeout_at(until, input.next()).await {
                Ok(Some(next)) => request = next,
                Ok(None) | Err(_) => break,
            }
        }
        Some((request, input))
    })
}

#[cfg(test)]
#[path = "appends_tests.rs"]
mod tests;
