//! `qiang timeline`: a sale's totals and time series, in the local time zone.

use clap::Args;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use qiang_api::reply::timeline_view::TimelineJson;
use qiang_consumers::client::Received;
use qiang_consumers::client::url::with_query;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{cell, print_stderr};
use qiang_engine::PromotionId;
use serde_json::{Value, json};

use super::Session;
use super::cells::shown;
use super::output::Output;
use super::values::TimeArg;

/// The counters other than refusals, in display order.
const COUNTS: [&str; 6] = ["orders", "granted", "confirmed", "expired", "cancelled", "refunded"];

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  qiang timeline phone\n  \
    qiang timeline --from 2026-11-11T00:00:00+08:00 --to 2026-11-11T00:01:00+08:00 --steps 60\n\n\
    Orders and refusals count grabs; all other columns count units. Expired units were never paid.")]
pub(crate) struct TimelineArgs {
    /// The promotion; by default, the sum of all promotions
    #[arg(value_name = "PROMOTION_ID")]
    promotion: Option<PromotionId>,
    /// Start time, RFC 3339; defaults to the first grab
    #[arg(long, value_name = "TIME")]
    from: Option<TimeArg>,
    /// End time; defaults to the last event
    #[arg(long, value_name = "TIME")]
    to: Option<TimeArg>,
    /// The maximum number of time steps (rows)
    #[arg(long, value_name = "COUNT", default_value_t = 30, value_parser = clap::value_parser!(u32).range(2..=3600))]
    steps: u32,
}

pub(crate) async fn run(args: TimelineArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let parameters = [
        ("promotion_id", args.promotion.map(|id| id.to_string())),
        ("from", args.from.map(|time| cell(&time.to_json()))),
        ("to", args.to.map(|time| cell(&time.to_json()))),
        ("steps", Some(args.steps.to_string())),
    ];

    let response = client.get(&with_query("/v1/timeline", &parameters)).await?;
    let Received::<TimelineJson> { view: timeline, json } = response.read()?;

    for node in &timeline.missing_nodes {
        print_stderr(format_args!("node {node} did not respond: its refusals are not counted"));
    }
    if timeline.from.is_none() {
        print_stderr("no activity is recorded. A backup does not restore earlier activity");
    }

    if out.is_json() {
        return out.json(response.text()?);
    }
    print_totals(&timeline, &json["totals"], out)?;
    print_steps(&timeline, out)
}

fn print_totals(timeline: &TimelineJson, totals: &Value, out: &mut Output) -> Result<(), Failure> {
    let mut totals = totals.as_object().cloned().unwrap_or_default();
    totals.retain(|_, total| *total != json!({}));
    let times = ["first_granted_at", "sold_out_at"];
    for (name, at) in times.into_iter().zip([timeline.first_granted_at, timeline.sold_out_at]) {
        totals.extend(at.map(|at| (name.to_owned(), local(at.timestamp(), "%FT%T%.3f%:z").into())));
    }
    out.members(&totals.into(), &[&times[..], &COUNTS].concat())
}

fn print_steps(timeline: &TimelineJson, out: &mut Output) -> Result<(), Failure> {
    let Some(from) = timeline.from else {
        return Ok(());
    };

    let step = SignedDuration::from_millis(timeline.step_ms.cast_signed());
    let times = std::iter::successors(Some(from.timestamp()), |at| at.checked_add(step).ok());

    let remaining = &timeline.steps.remaining;
    let counts = &timeline.steps.counts;
    let mut columns = vec![("remaining", remaining)];
    columns.extend(COUNTS.into_iter().zip([
        &counts.orders,
        &counts.granted,
        &counts.confirmed,
        &counts.expired,
        &counts.cancelled,
        &counts.refunded,
    ]));
    columns.extend(counts.exchanged.iter().map(|counts| ("exchanged", counts)));
    columns.extend(counts.waiting.iter().map(|counts| ("waiting", counts)));
    columns.extend(counts.refused.iter().map(|(reason, counts)| (reason.as_str(), counts)));

    let row = |(position, at): (usize, Timestamp)| {
        let mut row = vec![local(at, "%FT%T%:z")];
        row.extend(columns.iter().map(|(_, counts)| shown(counts.get(position))));
        row
    };
    let rows: Vec<_> = times.take(remaining.len()).enumerate().map(row).collect();

    let mut heads = vec!["FROM".to_owned()];
    heads.extend(columns.iter().map(|(name, _)| format!(">{}", name.to_uppercase())));
    out.text("")?;
    out.table(&heads.iter().map(String::as_str).collect::<Vec<_>>(), &rows)
}

fn local(at: Timestamp, format: &str) -> String {
    at.to_zoned_datetime(TimeZone::system()).strftime(format).to_string()
}
