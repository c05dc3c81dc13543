//! `GET /v1/timeline`: the sale of a promotion, or of all together, over time.
//!
//! Invariant: the totals are the sums of the steps.

use std::collections::BTreeMap;

use qiang_engine::{PromotionId, UnixMs};
use serde::Serialize;

use crate::api::reply::response::{Outcome, Reply};
use crate::api::reply::time::{Time, parse_time};
use crate::api::request::query::Query;
use crate::api::{Http, Problem};
use crate::timeline::{Kind, Picture, Question};

/// Steps in one answer, at most: an hour in seconds.
const STEPS_MAX: u64 = 3600;

/// Steps in one answer unless asked otherwise: enough for a chart.
const STEPS_DEFAULT: u64 = 300;

#[derive(Serialize)]
struct TimelineShape<'a> {
    promotion_id: Option<&'a PromotionId>,
    from: Option<Time>,
    to: Option<Time>,
    step_ms: u64,
    first_granted_at: Option<Time>,
    sold_out_at: Option<Time>,
    totals: Counts<u64>,
    steps: Steps<'a>,
    missing_nodes: &'a [u64],
}

#[derive(Serialize)]
struct Steps<'a> {
    #[serde(flatten)]
    counts: Counts<Vec<u64>>,
    remaining: &'a [u64],
}

#[derive(Serialize)]
struct Counts<T> {
    orders: T,
    granted: T,
    confirmed: T,
    expired: T,
    cancelled: T,
    refunded: T,
    refused: BTreeMap<&'static str, T>,
}

impl<T> Counts<T> {
    /// What `show` makes of each row of a picture.
    fn of(picture: &Picture, show: impl Fn(&[u64]) -> T) -> Self {
        let zeros = vec![0; picture.remaining.len()];
        let row = |kind| show(picture.counts.get(&kind).unwrap_or(&zeros));
        let refused = picture.counts.keys().filter_map(|kind| match kind {
            Kind::Refused(reason) => Some((reason.as_str(), row(*kind))),
            _ => None,
        });
        Counts {
            orders: row(Kind::Orders),
            granted: row(Kind::Granted),
            confirmed: row(Kind::Confirmed),
            expired: row(Kind::Expired),
            cancelled: row(Kind::Cancelled),
            refunded: row(Kind::Refunded),
            refused: refused.collect(),
        }
    }
}

/// Reads a timeline.
pub(crate) async fn read(http: &Http, query: Option<&str>) -> Outcome {
    let question = parse_question(query)?;
    let picture = http.timeline.picture(&http.service, &question).await?;
    let length_ms = picture.step_ms * picture.remaining.len() as u64;
    let shape = TimelineShape {
        promotion_id: question.promotion_id.as_ref(),
        from: picture.from.map(Time),
        to: picture.from.map(|from| Time(from.plus_ms(length_ms))),
        step_ms: picture.step_ms,
        first_granted_at: picture.first_granted_at.map(Time),
        sold_out_at: picture.sold_out_at.map(Time),
        totals: Counts::of(&picture, |row| row.iter().sum()),
        steps: Steps {
            counts: Counts::of(&picture, <[u64]>::to_vec),
            remaining: &picture.remaining,
        },
        missing_nodes: &picture.missing_nodes,
    };
    Ok(Reply::json(200, &shape))
}

fn parse_question(query: Option<&str>) -> Result<Question, Problem> {
    let time = |name: &str, text: Option<String>| -> Result<Option<UnixMs>, Problem> {
        // The + of an offset comes as a blank where it was not escaped.
        let time = text.map(|text| parse_time(&text.replace(' ', "+")));
        time.transpose()
            .map_err(|what| Problem::invalid(name, &what))
    };
    let mut query = Query::parse(query)?;
    let question = Question {
        promotion_id: query.take_id("promotion_id")?,
        from: time("from", query.take("from"))?,
        to: time("to", query.take("to"))?,
        steps_max: query.take_number("steps", 2, STEPS_MAX, STEPS_DEFAULT)? as u32,
    };
    query.finish()?;
    if question.to.is_some() && question.to <= question.from {
        return Err(Problem::invalid("to", "must be later than from"));
    }
    Ok(question)
}
