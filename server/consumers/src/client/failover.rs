//! Decides whether a failed request is sent to another node.
//!
//! Invariants:
//! - A write is sent to each node at most once.
//! - A request that is not idempotent is sent again only if the earlier attempt had no effect.
//! - If any attempt of a write may have taken effect, and no attempt succeeded, the failure reports
//!   an unknown outcome. A later refusal proves nothing, because a frozen node can still execute
//!   the first attempt when it resumes.

use qiang_api::Route;
use qiang_api::request::route::IMPORT;

use super::nodes::NodeList;
use super::transport::{ClientRequest, NodeReply};
use crate::program::Failure;

/// What a request does to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Read,
    /// A second execution changes nothing.
    IdempotentWrite,
    /// A second execution could count twice, or undo another client's change.
    OtherWrite,
}

impl RequestKind {
    /// A write that is not listed here is never sent twice.
    fn of(call: &ClientRequest<'_>) -> Self {
        if call.is_read() {
            return Self::Read;
        }

        let (path, _) = call.path.split_once('?').unwrap_or((call.path, ""));
        match (call.method.as_str(), Route::of(path)) {
            (
                "POST",
                Route::Grabs
                | Route::PaidOrders
                | Route::OrderConfirm(_)
                | Route::OrderCancel(_)
                | Route::OrderSettle(_)
                | Route::Promotions
                | Route::Promotion(IMPORT)
                | Route::PromotionCallOff(_),
            )
            | ("DELETE", Route::Promotion(_)) => Self::IdempotentWrite,
            _ => Self::OtherWrite,
        }
    }
}

/// What is known after one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AttemptOutcome {
    /// Another node would give the same response.
    Final,
    /// The request had no effect, and another node may be able to serve it.
    NotExecuted,
    /// The request may have taken effect.
    Unknown,
}

impl AttemptOutcome {
    fn of(result: &Result<NodeReply, Failure>, kind: RequestKind) -> Self {
        let reply = match result {
            Err(Failure::Connect(_)) => return Self::NotExecuted,
            Err(Failure::Server(_)) => return Self::Unknown,
            Ok(reply) if !reply.status.is_success() => reply,
            Ok(_) | Err(_) => return Self::Final,
        };

        match reply.code().as_deref() {
            // During a rolling upgrade, an older node lacks routes that the others have.
            Some("unavailable" | "snapshot_refused" | "not_found") => Self::NotExecuted,
            Some("internal") if kind == RequestKind::Read => Self::NotExecuted,
            // A gateway's error has no code, and does not reveal whether a node got the request.
            Some("outcome_unknown" | "internal") | None => Self::Unknown,
            _ => Self::Final,
        }
    }

    fn allows_retry(self, kind: RequestKind) -> bool {
        match self {
            Self::Final => false,
            Self::NotExecuted => true,
            Self::Unknown => kind != RequestKind::OtherWrite,
        }
    }
}

/// Sends `call`, to several nodes if necessary. Returns the last response, which may be an error
/// response.
pub(super) async fn send(nodes: &NodeList, call: &ClientRequest<'_>) -> Result<NodeReply, Failure> {
    let kind = RequestKind::of(call);
    let mut tried = Vec::new();
    // The first node that may have executed a write.
    let mut unknown_on = None;
    let mut node = nodes.choose(&tried).await?;

    loop {
        let result = tokio::select! {
            biased;
            result = nodes.send(node, call) => result,
            // Stop waiting for an unhealthy node only if the request can be retried. Otherwise keep
            // waiting, because the response may still come.
            failure = nodes.lost(node), if kind != RequestKind::OtherWrite => Err(failure),
        };

        let outcome = AttemptOutcome::of(&result, kind);
        if outcome == AttemptOutcome::Unknown && kind != RequestKind::Read {
            unknown_on.get_or_insert(node);
        }

        tried.push(node);
        if outcome.allows_retry(kind)
            && tried.len() < nodes.count()
            && let Ok(next) = nodes.choose(&tried).await
        {
            node = next;
            continue;
        }

        // If an attempt may have executed the write, an error must say so.
        return match (unknown_on, result) {
            (None, result) => result,
            (_, Ok(reply)) if reply.status.is_success() => Ok(reply),
            // This response already reports the unknown outcome.
            (_, Ok(reply)) if reply.code().as_deref() == Some("outcome_unknown") => Ok(reply),
            (Some(first), result) => {
                let failure = result.map_or_else(|failure| failure, |reply| reply.failure());

                let failure = if first == node {
                    failure
                } else {
                    let (first, last) = (nodes.name(first), nodes.name(node));
                    Failure::Server(format!(
                        "the outcome on {first} is unknown, and the retry on {last} failed: {failure}"
                    ))
                };
                Err(failure.maybe_applied())
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reads_and_idempotent_writes_may_be_sent_twice() {
        use RequestKind::{IdempotentWrite, OtherWrite, Read};
        for (request, kind) in [
            ("GET /v1/orders/o-1", Read),
            ("POST /v1/cluster/snapshot", Read),
            ("POST /v1/promotions/import?first_line=1&dry_run=true", Read),
            ("POST /v1/promotions/import?first_line=1", IdempotentWrite),
            ("POST /v1/grabs", IdempotentWrite),
            ("POST /v1/orders/o-1/cancel?promotion_id=A", IdempotentWrite),
            ("DELETE /v1/promotions/A", IdempotentWrite),
            ("PATCH /v1/promotions/A", OtherWrite),
            ("PATCH /v1/promotions/import", OtherWrite),
            ("PATCH /v1/orders/o-1", OtherWrite),
            ("POST /v1/promotions/A/resume", OtherWrite),
            ("PUT /v1/config", OtherWrite),
            ("POST /v1/config/rollback", OtherWrite),
            ("DELETE /v1/cluster/nodes/5", OtherWrite),
            ("POST /v1/a-later-route", OtherWrite),
        ] {
            let (method, path) = request.split_once(' ').unwrap();
            let call =
                ClientRequest { method: method.parse().unwrap(), ..ClientRequest::get(path) };
            assert_eq!(RequestKind::of(&call), kind, "{request}");
        }
    }
}
