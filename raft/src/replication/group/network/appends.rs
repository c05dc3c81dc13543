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
mod tests {
    use futures::channel::mpsc;
    use openraft::entry::RaftEntry;
    use openraft::impls::Vote;
    use openraft::impls::leader_id_adv::LeaderId;

    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::base::cluster::member::NodeInfo;
    use crate::base::peer::{Credentials, Peers, Tcp, TrafficClass};
    use crate::replication::group::network::Network;
    use crate::replication::group::vote_guard::VoteGuard;
    use crate::replication::log::election_hold::ElectionHold;
    use crate::replication::log::group_id::SALES_GROUP;
    use crate::replication::log::types::{Entry, LogId};

    /// A request with `entries` entries after index `prev`, and the commit index `commit`.
    fn request(prev: u64, entries: u64, commit: u64) -> AppendEntriesRequest<TypeConfig> {
        let id = |index| LogId::new(LeaderId { term: 1, node_id: 1 }, index);
        AppendEntriesRequest {
            vote: Vote { leader_id: LeaderId { term: 1, node_id: 1 }, committed: true },
            prev_log_id: Some(id(prev)),
            entries: (1..=entries).map(|after| Entry::new_blank(id(prev + after))).collect(),
            leader_commit: Some(id(commit)),
        }
    }

    fn committed(request: &AppendEntriesRequest<TypeConfig>) -> (usize, u64) {
        let commit = request.leader_commit.map_or(0, |commit| commit.index);
        (request.entries.len(), commit)
    }

    #[tokio::test]
    async fn a_commit_index_is_sent_with_the_entries_that_closely_follow_it() {
        let (input, requests) = mpsc::unbounded();
        let mut sent = Box::pin(coalesce_commits(requests));
        for request in [request(1, 1, 0), request(2, 0, 1), request(2, 0, 2), request(2, 2, 2)] {
            input.unbounded_send(request).expect("open");
        }
        assert_eq!(sent.next().await.as_ref().map(committed), Some((1, 0)));
        assert_eq!(sent.next().await.as_ref().map(committed), Some((2, 2)));
    }

    #[tokio::test]
    async fn a_commit_index_is_sent_alone_when_no_entries_follow() {
        let (input, requests) = mpsc::unbounded();
        let mut sent = Box::pin(coalesce_commits(requests));
        input.unbounded_send(request(2, 0, 1)).expect("open");
        assert_eq!(sent.next().await.as_ref().map(committed), Some((0, 1)));
        input.unbounded_send(request(2, 1, 2)).expect("open");
        assert_eq!(sent.next().await.as_ref().map(committed), Some((1, 2)));
        input.unbounded_send(request(3, 0, 2)).expect("open");
        drop(input);
        assert_eq!(sent.next().await.as_ref().map(committed), Some((0, 2)));
        assert!(sent.next().await.is_none());
    }

    #[tokio::test]
    async fn sending_a_commit_index_makes_an_older_read_view_outdated() {
        let group = crate::testing::shard_group();
        let credentials = Credentials::new("tested", 1, 1);
        let network = Network {
            group: SALES_GROUP,
            peers: Peers::new(credentials, Arc::new(Tcp::default())),
            sites: Some(group.sites.clone()),
            election_hold: ElectionHold::default(),
            vote_guard: VoteGuard::default(),
        };
        let follower = network.connection(2, &NodeInfo::default(), TrafficClass::Log);
        group.read_view_index.store(4, Ordering::Release);
        // The follower's change feed does not show uncommitted entries.
        drop(follower.append(TrafficClass::Log, &request(4, 1, 4)));
        assert!(group.is_read_view_current());
        drop(follower.append(TrafficClass::Log, &request(5, 0, 5)));
        assert!(!group.is_read_view_current());
    }
}
