//! `GET /v1/changes`: the cluster's change feed. It has one event per decision, and a single cursor
//! covers all shards.
//!
//! Invariant: a client that keeps `next` and the history id gets every event exactly once, or an
//! error. A long poll never delays shutdown.

mod page;

use std::time::Duration;

use hyper::header::HeaderValue;
use qiang_api::Problem;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::request::change_types::change_types_named;
use qiang_api::request::query::{Query, parse_number};
use qiang_raft::{FeedEntry, FlowError};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

use self::page::{FeedFilter, FeedPage, FeedView};
use super::flows::{
    FLOWS_DEFAULT, FLOWS_MAX, WAIT_MS_MAX, check_history_is_named, problem_for_reader,
};
use crate::serving::{Phase, ServerContext, wait_past_phase};

/// Minimum interval between two log reads of a long poll. Without it, a request whose filter
/// matches nothing would read the log on every commit.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A request stops reading after this many bytes of log entries, even if its filter has matched
/// nothing. That is about a million events, and takes less than a second.
const SCAN_BYTES_MAX: usize = 64 << 20;

/// A parsed request.
#[derive(Debug)]
struct ChangesQuery {
    /// The cursor to read after. `None` is the end of the feed.
    after: Option<u64>,
    wait: Duration,
    history: Option<String>,
    filter: FeedFilter,
}

/// Reads changes. With `wait_ms`, waits for the first one (long polling).
pub(crate) async fn read(context: &ServerContext, query: Option<&str>) -> ApiResult {
    let query = parse_changes(query)?;
    check_history_is_named(context, query.after.unwrap_or(0), query.history.as_deref())?;

    let known = query.history.clone();
    let (history, page, end) = read_page(context, query)
        .await
        .map_err(|error| problem_for_reader(context, known.as_deref(), error))?;

    let mut reply = Reply::new(200, Media::Json, page.finish(end, &history));
    reply.history = HeaderValue::from_str(&history).ok();
    Ok(reply)
}

/// Returns the history id, the page and the end of the feed.
async fn read_page(
    context: &ServerContext,
    query: ChangesQuery,
) -> Result<(String, FeedPage, u64), FlowError> {
    let node = context.service.node();
    let history = node.history();
    if query.history.is_some_and(|known| known != history) {
        return Err(FlowError::OtherHistory { history });
    }

    let deadline = Instant::now() + query.wait;
    let mut phase = context.phase.clone();
    let after = query.after.map_or_else(|| node.feed().end(), Ok)?;
    let mut page = FeedPage::after(after, query.filter);

    loop {
        let read_at = Instant::now();
        page = fill(context, page).await?;
        if !page.is_empty() || Instant::now() >= deadline || context.service.draining() {
            break;
        }

        let more = async {
            node.feed().wait(page.next(), deadline).await;
            sleep_until(deadline.min(read_at + POLL_INTERVAL)).await;
        };
        tokio::select! {
            () = more => {}
            () = wait_past_phase(&mut phase, Phase::Serving) => break,
        }
    }

    let end = node.feed().end()?;
    // If a recovery has changed the history id meanwhile, the page may mix two histories.
    if node.history() != history {
        return Err(FlowError::Unavailable);
    }

    Ok((history, page, end))
}

/// Adds events until the page is full, or includes everything that was committed before this call.
async fn fill(context: &ServerContext, mut page: FeedPage) -> Result<FeedPage, FlowError> {
    let node = context.service.node();
    let end = node.feed().end()?;
    let mut scanned = 0;
    while page.next() < end && !page.is_full() && scanned < SCAN_BYTES_MAX {
        let chunk = match node.feed().chunk(page.next()).await {
            // Return the changes that were read so far. The next request reports the error.
            Err(_) if !page.is_empty() => break,
            chunk => chunk?,
        };

        scanned += chunk.entries.iter().map(FeedEntry::bytes).sum::<usize>();
        let add = move || page.add(&chunk).map(|()| page);
        page =
            spawn_blocking(add).await.map_err(|error| FlowError::Storage(error.to_string()))??;
    }
    Ok(page)
}

fn parse_changes(query: Option<&str>) -> Result<ChangesQuery, Problem> {
    let mut query = Query::parse_with_repeats(query, &["type"])?;
    let after = match query.take("after").as_deref() {
        None => Some(0),
        Some("now") => None,
        Some(text) => Some(parse_number("after", text, 0, u64::MAX)?),
    };
    let limit = query.take_number("limit", 1, FLOWS_MAX, FLOWS_DEFAULT)?;
    let wait_ms = query.take_number("wait_ms", 0, WAIT_MS_MAX, 0)?;

    let mut types = Vec::new();
    for names in query.take_all("type") {
        for name in names.split(',') {
            let named = change_types_named(name);
            types.extend(named.map_err(|why| Problem::invalid("type", &why))?);
        }
    }

    let view = match query.take("view").as_deref() {
        None | Some("changes") => FeedView::Changes { types },
        Some("flows") if types.is_empty() => FeedView::Flows,
        Some("flows") => return Err(Problem::invalid("type", "cannot be used with view=flows")),
        Some(text) => {
            let detail = format!("{text:?} is neither changes nor flows");
            return Err(Problem::invalid("view", &detail));
        }
    };

    let parsed = ChangesQuery {
        after,
        wait: Duration::from_millis(wait_ms),
        history: query.take("history"),
        filter: FeedFilter {
            view,
            limit: usize::try_from(limit).expect("at most 10,000"),
            promotion_id: query.take_id("promotion_id")?,
            order_id: query.take_id("order_id")?,
        },
    };

    query.finish()?;
    Ok(parsed)
}
