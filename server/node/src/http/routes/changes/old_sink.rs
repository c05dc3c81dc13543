//! Stops a SQL sink of 0.3.0 or earlier at the first order with `replace`. That sink would omit the
//! order's revision, and a cluster that is rebuilt from its tables would refuse a late payment.
//!
//! Those sinks do not send their version, so the exact form of their request identifies them.

use hyper::HeaderMap;
use hyper::header::USER_AGENT;
use qiang_api::Problem;
use qiang_engine::FlowRecord;

/// Whether an old SQL sink sent this request. Newer sinks send `view` first.
pub(super) fn is_sender(query: Option<&str>, headers: &HeaderMap) -> bool {
    let parameters: Vec<_> = query
        .unwrap_or_default()
        .split('&')
        .filter(|parameter| !parameter.starts_with("promotion_id="))
        .collect();
    !headers.contains_key(USER_AGENT)
        && matches!(
            parameters[..],
            [after, history, "limit=4000", "wait_ms=0" | "wait_ms=20000", "view=flows"]
                if after.starts_with("after=") && history.starts_with("history=")
        )
}

/// Whether the record stores an order with a revision. A call-off does not count: shops without
/// such orders make them too, and `called_off_at` matters only to such orders.
pub(super) fn cannot_copy(record: &FlowRecord) -> bool {
    match record {
        FlowRecord::Granted(grant) | FlowRecord::GrantedTogether(grant) => grant.revision.is_some(),
        FlowRecord::Placed(placed) => placed.grant.revision.is_some(),
        FlowRecord::OrderReplaced(replaced) => replaced.after.extras().checkout.is_some(),
        _ => false,
    }
}

/// The sink prints this error and exits. It would retry a 5xx status forever.
pub(super) fn refusal() -> Problem {
    Problem::invalid(
        "",
        "upgrade this sink: a SQL sink of 0.3.0 or earlier cannot copy orders with `replace`. \
         Run the same command with the nodes' version of qiang, which continues from here",
    )
}
