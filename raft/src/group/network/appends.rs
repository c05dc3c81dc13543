//! Appends on their way to one follower: how many may be, how long their answers may take, and
//! what an answer says.
//!
//! Invariant: answers are given in the order in which the appends were sent.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesOrdered;
use futures::{Stream, StreamExt, stream};
use openraft::base::BoxFuture;
use openraft::error::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult};
use qiang_engine::codec;
use tokio::time::{Instant, timeout_at};

use super::{Connection, response, rpc_error, unreachable};
use crate::group::messages::Append;
use crate::lease::follower_acks::FollowerAcks;
use crate::log::types::TypeConfig;
use crate::peer::rpc::{GroupMessage, MessageKind};
use crate::peer::{Call, CallError, transfer_time};

/// Appends on their way to one follower of one group. openraft's receiving side holds as many.
const APPENDS_IN_FLIGHT_MAX: usize = 64;

/// Bytes of them, about: what is on its way has to arrive before what is sent anew after a failure.
const APPEND_BYTES_IN_FLIGHT_MAX: usize = 1 << 20;

/// How long word of a commit waits for entries that it can go with: where entries follow one
/// another closely they take half the messages by that. What a follower shows, which is only what
/// may be stale, is older by so much at most.
const COMMIT_WAIT: Duration = Duration::from_millis(5);

impl Connection {
    pub(super) fn append(&self, request: &AppendEntriesRequest<TypeConfig>) -> SentAppend {
        let payload = codec::encode(&GroupMessage {
            group: self.group.0,
            what: &Append::of(request),
        });
        let kind = MessageKind::Append as u8;
        SentAppend {
            at: Instant::now(),
            to: self.target,
            follower_acks: self.follower_acks.clone(),
            bytes: payload.len(),
            call: self.peers.call(self.target, self.lane, kind, &payload),
        }
    }
}

/// An append on its way.
pub(super) struct SentAppend {
    at: Instant,
    to: u64,
    follower_acks: Arc<FollowerAcks>,
    pub(super) bytes: usize,
    call: Call,
}

impl SentAppend {
    /// Its answer. Whoever gives one that names no higher vote took this node for the
    /// leader when the append had come.
    pub(super) async fn response(
        self,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let response: AppendEntriesResponse<TypeConfig> = response(self.call.await)?;
        // Whoever leads with a quorum behind it says so itself, and so do its followers. Alone, it
        // may be a node that has lost its log, and must not depose the one that is followed.
        if let AppendEntriesResponse::HigherVote(vote) = &response
            && vote.committed
            && vote.leader_id.node_id == self.to
        {
            return Err(unreachable(&std::io::Error::other(
                "the follower claims to be the leader",
            )));
        }
        if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
            self.follower_acks.record(self.to, self.at);
        }
        Ok(response)
    }
}

/// One of a stream of appends, and the answer openraft wants for it.
pub(super) struct StreamedAppend {
    pub(super) prev: Option<crate::log::types::LogId>,
    pub(super) last: Option<crate::log::types::LogId>,
    pub(super) sent: SentAppend,
}

impl StreamedAppend {
    async fn end(self) -> Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let response = self.sent.response().await?;
        Ok(match response {
            // What is in conflict with nothing before it says only that nothing matched.
            AppendEntriesResponse::Conflict if self.prev.is_none() => {
                return Err(unreachable(&std::io::Error::other(
                    "a follower reported a conflict for entries without a predecessor",
                )));
            }
            response => response.into_stream_result(self.prev, self.last),
        })
    }
}

type AppendResult = Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Appends on their way, in their order.
pub(super) struct InFlight<'a> {
    responses: FuturesOrdered<BoxFuture<'a, AppendResult>>,
    /// The bytes of each.
    bytes: VecDeque<usize>,
    response_timeout: Duration,
    /// By when the next answer is due.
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

    /// The next answer is awaited from now on.
    fn begin_waiting(&mut self) {
        let bytes = self.bytes.front().copied().unwrap_or(0);
        self.until = Instant::now() + self.response_timeout + transfer_time(bytes);
    }

    pub(super) fn add(&mut self, append: StreamedAppend) {
        self.bytes.push_back(append.sent.bytes);
        if self.responses.is_empty() {
            self.begin_waiting();
        }
        self.responses.push_back(Box::pin(append.end()));
    }

    /// The next answer; `None` if none is awaited.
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

/// The requests of `input`, but one without entries only if none follows it within
/// [`COMMIT_WAIT`]: the next one tells of the same commits or of more, and openraft takes an
/// answer for what came before as well.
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
