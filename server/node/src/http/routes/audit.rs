//! `GET /v1/audit`: one page of the audit trail.
//!
//! Invariant: `next` is null only if no further audit record matches.

use qiang_api::Problem;
use qiang_api::reply::audit_view::AuditPage;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::request::query::Query;
use qiang_engine::audit::Direction;
use qiang_engine::codec::DecodeError;
use qiang_raft::AuditTrails;
use serde_json::value::to_raw_value;
use tokio::sync::Semaphore;
use tokio::time::timeout_at;

use crate::auth::Permission;
use crate::service::audit::{ACTIONS, AuditQuery};
use crate::serving::audit_json::entry_json;
use crate::serving::{ApiRequest, ServerContext};

/// Maximum number of audit records per page.
const LIST_MAX: u64 = 1000;

/// Default number of audit records per page.
const LIST_DEFAULT: u64 = 100;

/// A page ends after this many bytes, because it is built in memory.
const PAGE_BYTES: usize = 1 << 20;

/// One search runs at a time, so that searches cannot take the CPU from a sale.
static SEARCHES: Semaphore = Semaphore::const_new(1);

/// Lists audit records.
pub(crate) async fn list(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    let (mut query, limit) = parse(request.query)?;
    if !request.identity.may(Permission::ReadAudit) {
        request.identity.check(permission_for(&query))?;
    }

    let trails = context.service.node().audit_trails().await.ok_or_else(Problem::unavailable)?;

    // The order lookup needs a leader. Without one, skip it. The response is then marked as stale.
    if !trails.is_stale
        && let Some(order_id) = &query.order_id
    {
        query.returned = context.service.order_return(order_id).await?;
    }

    let permit = timeout_at(context.service.deadline(), SEARCHES.acquire())
        .await
        .map_err(|_| Problem::unavailable())?;
    let page = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        write_page(&trails, &query, limit).map_err(|error| error.to_string())
    });

    match page.await.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(page) => Ok(Reply::new(200, Media::Json, page)),
        Err(error) => Err(Problem::internal(format!("cannot read the audit trail: {error}"))),
    }
}

/// Some roles may read only the audit records of one order, or only the changes of one promotion.
fn permission_for(query: &AuditQuery) -> Permission {
    let is_about_terms = |action: &&str| action.starts_with("promotion.");
    let has_no_orders = !query.actions.is_empty() && query.actions.iter().all(is_about_terms);
    if query.order_id.is_some() {
        Permission::ReadOrderAudit
    } else if query.promotion_id.is_some() && has_no_orders {
        Permission::ChangePromotions
    } else {
        Permission::ReadAudit
    }
}

fn write_page(
    trails: &AuditTrails,
    query: &AuditQuery,
    limit: u64,
) -> Result<Vec<u8>, DecodeError> {
    const IN_MEMORY: &str = "writing to memory cannot fail, and all keys are strings";
    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut last = None;
    let mut next = None;

    for (count, found) in (0..).zip(query.search(trails)) {
        let (cursor, entry) = found?;
        if count == limit || bytes >= PAGE_BYTES {
            next = last;
            break;
        }

        let entry = to_raw_value(&entry_json(cursor, &entry)).expect(IN_MEMORY);
        bytes += entry.get().len();
        entries.push(entry);
        last = Some(cursor);
    }

    let page =
        AuditPage { entries, next: next.map(|next| next.to_string()), stale: trails.is_stale };
    Ok(serde_json::to_vec(&page).expect(IN_MEMORY))
}

fn parse(query: Option<&str>) -> Result<(AuditQuery, u64), Problem> {
    let mut query = Query::parse_with_repeats(query, &["action"])?;
    let cursor = |text: String| {
        let invalid = |()| Problem::invalid("after", "is not the cursor of an audit record");
        text.parse().map_err(invalid)
    };

    let direction = match query.take("order").as_deref() {
        None | Some("asc") => Direction::OldestFirst,
        Some("desc") => Direction::NewestFirst,
        Some(other) => {
            let detail = format!("{other:?} is not one of asc, desc");
            return Err(Problem::invalid("order", &detail));
        }
    };

    let by = query.take("by");
    if by.as_deref() == Some("") {
        return Err(Problem::invalid("by", "is empty: give the name of a token"));
    }

    let parsed = AuditQuery {
        promotion_id: query.take_id("promotion_id")?,
        order_id: query.take_id("order_id")?,
        returned: None,
        by,
        actions: actions_named(&query.take_all("action"))?,
        after: query.take("after").map(cursor).transpose()?,
        direction,
    };

    let limit = query.take_number("limit", 1, LIST_MAX, LIST_DEFAULT)?;
    query.finish()?;
    Ok((parsed, limit))
}

/// The actions with these names. A name without a dot selects a group: `order` selects all
/// `order.*` actions.
fn actions_named(names: &[String]) -> Result<Vec<&'static str>, Problem> {
    let mut actions = Vec::new();
    for name in names.iter().map(String::as_str) {
        let is_named = |action: &&str| *action == name || action.split('.').next() == Some(name);
        if !ACTIONS.iter().any(is_named) {
            let known = ACTIONS.join(", ");
            let detail = format!("{name:?} is not one of {known}, or the part before the dot");
            return Err(Problem::invalid("action", &detail));
        }
        actions.extend(ACTIONS.into_iter().filter(is_named));
    }
    Ok(actions)
}
