//! Sends commands to another node once, and waits for their results. The router decides about
//! retries.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use qiang_engine::{Command, codec, protocol};
use tokio::time::{Instant, timeout_at};

use crate::base::peer::rpc::{self, MessageKind};
use crate::base::peer::{Call, CallError, TrafficClass};
use crate::replication::commands::messages::{ForwardResponse, Forwarded, ListKind, RELAY_FLAG};
use crate::replication::commands::retry::AttemptResult;
use crate::replication::commands::router::{Router, Target};

/// The maximum number of commands in one forwarded request. All their results must fit in one
/// frame, and one rejection may include an order of about 15 KB. A longer list is forwarded in
/// pieces, and other commands can be decided between them.
pub const CONTIGUOUS_COMMANDS_MAX: usize = 1024;

/// How often a node that waits for a forwarded command checks whether the leader has changed. It is
/// longer than a round trip between data centres.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl Router {
    /// Sends commands to another node, in their order.
    pub(super) async fn forward(
        &self,
        target: Target,
        kind: ListKind,
        commands: &[Command],
        deadline: Instant,
    ) -> AttemptResult {
        if commands.len() <= CONTIGUOUS_COMMANDS_MAX {
            self.forward_chunk(target, kind, commands, deadline).await
        } else {
            self.forward_chunks(target, kind, commands, deadline).await
        }
    }

    async fn forward_chunks(
        &self,
        target: Target,
        kind: ListKind,
        commands: &[Command],
        deadline: Instant,
    ) -> AttemptResult {
        let chunks = commands.chunks(CONTIGUOUS_COMMANDS_MAX).map(|chunk| async move {
            let result = self.forward_chunk(target, kind, chunk, deadline).await;
            (chunk.len(), result)
        });
        AttemptResult::merge(join_all(chunks).await)
    }

    async fn forward_chunk(
        &self,
        target: Target,
        kind: ListKind,
        commands: &[Command],
        deadline: Instant,
    ) -> AttemptResult {
        let (node, flag) = match target {
            Target::Leader(leader) => (leader, 0),
            Target::Relay(node) => (node, RELAY_FLAG),
        };

        // Never send a command that an older leader cannot decode. Normally the server has already
        // refused it.
        let active_protocol = self.groups.peers.credentials().active_protocol();
        let is_too_new = |command: &Command| command.min_protocol_version() > active_protocol;
        if active_protocol < protocol::NEWEST && commands.iter().any(is_too_new) {
            return AttemptResult::NotLeader { leader: None };
        }

        let payload = codec::encode_message(&Forwarded { shard: kind.encode() | flag, commands });
        let call = self.groups.peers.call(
            node,
            TrafficClass::Forward,
            MessageKind::Forward as u8,
            &payload,
        );
        let response = self.await_response(call, target, commands, deadline).await;

        match rpc::decode_response::<ForwardResponse>(response) {
            Ok(ForwardResponse::Decided(outcomes)) if outcomes.len() == commands.len() => {
                AttemptResult::Completed(outcomes)
            }
            Ok(ForwardResponse::Decided(_)) => AttemptResult::Unknown,
            Ok(ForwardResponse::NotLeader { leader }) => AttemptResult::NotLeader { leader },
            Err(rpc::RpcError::Call(CallError::NotSent(_))) => AttemptResult::NotSent,
            Err(error) => {
                tracing::debug!(node, ?kind, %error, "the outcome of forwarded commands is unknown");
                AttemptResult::Unknown
            }
        }
    }

    /// Waits for the response until the deadline, or until another node has replaced the leader.
    ///
    /// A frozen leader keeps its connections open for seconds, while the new leader is already
    /// selling. So the wait ends early when the leader changes. But an old leader that is still
    /// running responds as soon as it is replaced, and a response is better than an unknown
    /// outcome. To allow time for that response, the new leader must be seen in two consecutive
    /// checks.
    async fn await_response(
        &self,
        mut call: Call,
        target: Target,
        commands: &[Command],
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let (Target::Leader(node) | Target::Relay(node)) = target;
        // The target may be a newer leader than the one that this node's replica knows.
        let leader_before = self.groups.shards.leader();
        let mut was_replaced = false;

        loop {
            let check_at = deadline.min(Instant::now() + LEADER_CHECK_INTERVAL);
            if let Ok(response) = timeout_at(check_at, &mut call).await {
                return response;
            }

            let leader = self.groups.shards.leader();
            let is_replaced = leader != leader_before && leader.is_some_and(|new| new != node);
            // Giving up early helps only if the commands can be retried.
            let should_retry =
                was_replaced && is_replaced && commands.iter().all(Command::is_idempotent);
            if should_retry || check_at == deadline {
                return Err(CallError::TimedOut);
            }
            was_replaced = is_replaced;
        }
    }
}
