//! `GET /v1/flows`: the change feed of one shard, one JSON line per committed change.
//!
//! Invariant: a client that keeps its last cursor and the history id gets every flow exactly once,
//! or an error if the history has changed. A long poll never delays shutdown.

use std::time::Duration;

use hyper::header::HeaderValue;
use qiang_api::Problem;
use qiang_api::reply::cursor::Cursor;
use qiang_api::reply::flow_lines::write_flow;
use qiang_api::reply::response::{ApiResult, Media, NEXT, Reply};
use qiang_api::request::query::{Query, parse_number};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::{OrderId, PromotionId, ShardId};
use qiang_raft::{FlowError, ScanLimit, TakeOver};

use crate::service::FlowQuery;
use crate::serving::{Phase, ServerContext, wait_past_phase};

/// Maximum number of flows per response. The response is built in memory.
pub(super) const FLOWS_MAX: u64 = 10_000;

/// Default number of flows per response.
pub(super) const FLOWS_DEFAULT: u64 = 1000;

/// Maximum long-poll wait in milliseconds, chosen to stay within proxy timeouts.
pub(super) const WAIT_MS_MAX: u64 = 60_000;

/// Estimated size of one line, used for the initial buffer capacity.
const LINE_BYTES: usize = 256;

/// Reads flows. With `wait_ms`, waits for the first one (long polling).
pub(crate) async fn read(context: &ServerContext, query: Option<&str>) -> ApiResult {
    let (query, known_history, scan_limit) = parse_flows(query)?;
    let known = known_history.as_deref();
    check_history_is_named(context, query.after, known)?;

    let mut phase = context.phase.clone();
    let at_once = FlowQuery { wait: Duration::ZERO, ..query.clone() };
    let service = &context.service;
    let page = tokio::select! {
        page = service.flows(known, query, scan_limit) => page,
        () = wait_past_phase(&mut phase, Phase::Serving) => service.flows(known, at_once, scan_limit).await,
    };
    let page = page.map_err(|error| problem_for_reader(context, known, error))?;

    let mut out = Vec::with_capacity(LINE_BYTES * page.flows.len());
    for flow in &page.flows {
        write_flow(flow, &mut out);
    }

    let mut reply = Reply::new(200, Media::Ndjson, out);
    reply.history = HeaderValue::from_str(&page.history).ok();
    if let Some(cursor) = page.scanned_to {
        reply.add_header(NEXT, &Cursor(cursor).to_string());
    }
    Ok(reply)
}

/// Returns the flow query, the history id that the client expects, and whether the client accepts a
/// partial scan (`partial=true`).
fn parse_flows(query: Option<&str>) -> Result<(FlowQuery, Option<String>, ScanLimit), Problem> {
    let mut query = Query::parse(query)?;
    let promotion_id: Option<PromotionId> = query.take_id("promotion_id")?;
    let order_id: Option<OrderId> = query.take_id("order_id")?;

    let shard = match (query.take("shard"), &promotion_id) {
        (Some(text), _) => {
            let number = parse_number("shard", &text, 0, u64::from(SHARDS) - 1)?;
            ShardId(u16::try_from(number).expect("at most the number of shards"))
        }
        (None, Some(promotion_id)) => shard_of(promotion_id),
        (None, None) => {
            let detail =
                "is missing: give a shard from 0 to 15, or a promotion_id to read its shard";
            return Err(Problem::invalid("shard", detail));
        }
    };

    let after = query.take_number("after", 0, u64::MAX, 0)?;
    let limit = query.take_number("limit", 1, FLOWS_MAX, FLOWS_DEFAULT)?;
    let wait_ms = query.take_number("wait_ms", 0, WAIT_MS_MAX, 0)?;
    let history = query.take("history");
    let scan_limit =
        if query.take_flag("partial")? { ScanLimit::Stop } else { ScanLimit::Continue };
    query.finish()?;

    let query = FlowQuery {
        shard,
        after,
        limit: usize::try_from(limit).expect("at most 10,000"),
        wait: Duration::from_millis(wait_ms),
        promotion_id,
        order_id,
    };
    Ok((query, history, scan_limit))
}

/// Refuses a cursor without its history id, if it may belong to an earlier change feed. Its reader
/// would skip the changes that have got the lower cursors again.
pub(super) fn check_history_is_named(
    context: &ServerContext,
    after: u64,
    history: Option<&str>,
) -> Result<(), Problem> {
    if history.is_some() || !context.service.node().is_ambiguous(after) {
        return Ok(());
    }

    let detail = "is missing: this cluster was restored or has lost changes, so the cursor may \
        belong to an earlier change feed. Send the history id that came with the cursor. If you \
        have not stored it, read the feed again from the start";
    Err(Problem::invalid("history", detail))
}

/// Like [`problem_of`]. If this cluster was restored from the reader's history, `known`, it adds
/// how far the cluster continues that history. Until the take-over, the old cluster may still
/// return, so the reader is told to wait instead.
pub(super) fn problem_for_reader(
    context: &ServerContext,
    known: Option<&str>,
    error: FlowError,
) -> Problem {
    let (FlowError::OtherHistory { .. }, Some(known)) = (&error, known) else {
        return problem_of(error);
    };

    let node = context.service.node();
    match (node.earlier_history(known), node.take_over()) {
        (_, TakeOver::Unknown) => Problem::unavailable(),
        (None, _) => problem_of(error),
        (Some(_), TakeOver::Awaited) => problem_of(error).with_member("awaits_take_over", &true),
        (Some(earlier), TakeOver::NotAwaited) => problem_of(error)
            .with_member("shared_until", &Cursor(earlier.shared_until))
            .with_member("restored_until", &Cursor(earlier.restored_until)),
    }
}

pub(super) fn problem_of(error: FlowError) -> Problem {
    match error {
        FlowError::Forgotten { oldest } => Problem::flows_forgotten(Cursor(oldest).to_string()),
        FlowError::Unavailable => Problem::unavailable(),
        FlowError::OtherHistory { ref history } => {
            Problem::other_history(error.to_string(), history.clone())
        }
        FlowError::NodeUnreachable { .. } => Problem::unavailable_because(error.to_string()),
        FlowError::Storage(detail) => {
            tracing::error!(detail, "cannot read flows for a client");
            Problem::internal(format!("the flows cannot be read: {detail}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flows_are_requested_by_shard_or_by_promotion() {
        let (query, history, scan_limit) = parse_flows(Some("shard=3")).unwrap();
        assert_eq!((history, scan_limit), (None, ScanLimit::Continue));
        assert_eq!(
            (query.shard, query.after, query.limit, query.wait),
            (ShardId(3), 0, 1000, Duration::ZERO)
        );
        let whole = "shard=15&after=00000000000000196608&limit=10000&wait_ms=60000&promotion_id=A&order_id=o-1&history=93f7&partial=true";
        let (query, history, scan_limit) = parse_flows(Some(whole)).unwrap();
        assert_eq!(scan_limit, ScanLimit::Stop);
        assert_eq!(history.as_deref(), Some("93f7"));
        assert_eq!(
            (query.after, query.limit, query.wait),
            (3 << 16, 10_000, Duration::from_mins(1))
        );
        assert!(query.promotion_id.is_some() && query.order_id.is_some());
        let promotion = PromotionId::new("A").unwrap();
        assert_eq!(parse_flows(Some("promotion_id=A")).unwrap().0.shard, shard_of(&promotion));
    }

    #[test]
    fn invalid_parameters_are_named() {
        for (field, query) in [
            ("shard", ""),
            ("shard", "order_id=o-1"),
            ("shard", "shard=16"),
            ("shard", "shard=one"),
            ("shard", "shard=3&shard=3"),
            ("after", "shard=0&after=soon"),
            ("limit", "shard=0&limit=0"),
            ("limit", "shard=0&limit=10001"),
            ("wait_ms", "shard=0&wait_ms=-1"),
            ("wait_ms", "shard=0&wait_ms=60001"),
            ("promotion_id", "shard=0&promotion_id=a%0Ab"),
            ("order_id", "shard=0&order_id="),
            ("colour", "shard=0&colour=red"),
        ] {
            assert_eq!(parse_flows(Some(query)).unwrap_err().field(), field, "{query}");
        }
        assert!(parse_flows(None).unwrap_err().detail().contains("promotion_id"));
    }

    #[test]
    fn an_expired_cursor_gets_the_oldest_valid_one() {
        let problem = problem_of(FlowError::Forgotten { oldest: 1 << 16 });
        assert_eq!((problem.status(), problem.code()), (410, "flows_forgotten"));
        assert!(problem.detail().contains("00000000000000065536"));
    }
}
