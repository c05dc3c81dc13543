//! `GET /v1/timeline`: sales over time, for one promotion or for all.
//!
//! Invariant: the totals are the sums of the steps.

use qiang_api::Problem;
use qiang_api::reply::response::{ApiResult, Reply};
use qiang_api::reply::time::Time;
use qiang_api::reply::timeline_view::{Counts, Steps, TimelineJson};
use qiang_api::request::query::Query;

use crate::serving::ServerContext;
use crate::timeline::{CountKind, MergedTimeline, TimelineQuery};

/// Maximum number of steps per response: one hour at one-second resolution.
const STEPS_MAX: u64 = 3600;

/// Default number of steps, enough for a chart.
const STEPS_DEFAULT: u64 = 300;

/// Applies `show` to each row of a merged timeline.
fn counts<T>(merged: &MergedTimeline, show: impl Fn(&[u64]) -> T) -> Counts<T> {
    let zeros = vec![0; merged.remaining.len()];
    let row = |kind| show(merged.counts.get(&kind).unwrap_or(&zeros));
    let refused = merged.counts.keys().filter_map(|kind| match kind {
        CountKind::Refused(reason) => Some((reason.as_str().to_owned(), row(*kind))),
        _ => None,
    });

    Counts {
        orders: row(CountKind::Orders),
        granted: row(CountKind::Granted),
        confirmed: row(CountKind::Confirmed),
        expired: row(CountKind::Expired),
        cancelled: row(CountKind::Cancelled),
        refunded: row(CountKind::Refunded),
        exchanged: merged.counts.get(&CountKind::Exchanged).map(|row| show(row)),
        waiting: merged.counts.get(&CountKind::Waiting).map(|row| show(row)),
        refused: refused.collect(),
    }
}

pub(crate) async fn read(context: &ServerContext, query: Option<&str>) -> ApiResult {
    let timeline_query = parse_query(query)?;
    let merged = context.timeline.query(&context.service, &timeline_query).await?;

    let length_ms = merged.step_ms * merged.remaining.len() as u64;
    let shape = TimelineJson {
        promotion_id: timeline_query.promotion_id.map(|id| id.to_string()),
        from: merged.from.map(Time),
        to: merged.from.map(|from| Time(from.plus_ms(length_ms))),
        step_ms: merged.step_ms,
        first_granted_at: merged.first_granted_at.map(Time),
        sold_out_at: merged.sold_out_at.map(Time),
        totals: counts(&merged, |row| row.iter().sum()),
        steps: Steps { counts: counts(&merged, <[u64]>::to_vec), remaining: merged.remaining },
        missing_nodes: merged.missing_nodes,
    };
    Ok(Reply::json(200, &shape))
}

fn parse_query(query: Option<&str>) -> Result<TimelineQuery, Problem> {
    let mut query = Query::parse(query)?;
    let (from, to) = query.take_period()?;
    let timeline_query = TimelineQuery {
        promotion_id: query.take_id("promotion_id")?,
        from,
        to,
        steps_max: query.take_number("steps", 2, STEPS_MAX, STEPS_DEFAULT)? as u32,
    };
    query.finish()?;
    Ok(timeline_query)
}
