//! `GET /v1/changes/snapshot`: every promotion and order at one cursor of the change feed.
//!
//! Invariant: all refusals happen before the first byte. A later error aborts the response.

use qiang_api::Problem;
use qiang_api::reply::cursor::Cursor;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::reply::snapshot_lines::{
    SnapshotHeadJson, write_head, write_order, write_promotion,
};
use qiang_api::reply::streamed::stream;
use qiang_api::reply::time::Time;
use qiang_api::request::query::Query;
use qiang_raft::backup::{SalesItem, TakeError};

use crate::serving::ServerContext;

/// Streams the snapshot. The state is built in the background, like a backup, so no grab waits.
pub(crate) async fn read(context: &ServerContext, query: Option<&str>) -> ApiResult {
    let mut query = Query::parse(query)?;
    let expected = query.take("history");
    let with_orders = match query.take("orders").as_deref() {
        None | Some("true") => true,
        Some("false") => false,
        Some(text) => {
            let detail = format!("{text:?} is neither true nor false");
            return Err(Problem::invalid("orders", &detail));
        }
    };
    query.finish()?;

    let node = context.service.node();
    let backup = node.begin_backup().await.map_err(|error| match error {
        TakeError::Read { .. } => {
            tracing::error!(%error, "cannot start a snapshot of the change feed");
            Problem::internal(error.to_string())
        }
        // Another node, or a later request, may succeed.
        _ => Problem::unavailable_because(error.to_string()),
    })?;

    let history = backup.history().to_owned();
    let at = Time(node.now());
    if expected.is_some_and(|expected| expected != history) {
        let error = qiang_raft::FlowError::OtherHistory { history: history.clone() };
        return Err(Problem::other_history(error.to_string(), history));
    }

    let space = node
        .claim_space_for_sales()
        .await
        .map_err(|error| Problem::unavailable_because(error.to_string()))?;

    let body = stream(move |out| {
        let _space = space;
        backup.read_sales(with_orders, |item| match item {
            SalesItem::Head { index, promotions } => {
                let head = SnapshotHeadJson {
                    cursor: Cursor::end_of_entry(index),
                    history: history.clone(),
                    at,
                    promotions,
                };
                write_head(&head, out)
            }
            SalesItem::Promotion(view) => write_promotion(view, at.0, out),
            SalesItem::Order(order) => write_order(order, out),
        })
    });
    Ok(Reply::streamed(200, Media::Ndjson, body))
}
