//! `qiang promo list`: all promotions or one day's, as a table, JSON or CSV.
//!
//! Invariant: `--limit` applies after filtering and sorting.

use clap::{Args, ValueEnum};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use qiang_api::reply::promotion_view::{PromotionJson, PromotionsPage};
use qiang_api::reply::time::Time;
use qiang_consumers::client::url::with_query;
use qiang_consumers::client::{Client, Received};
use qiang_consumers::program::Failure;
use qiang_engine::PromotionId;
use qiang_sheets::write::CsvTable;
use serde_json::json;

use super::shown::{net, revenue, when};
use crate::cli::Session;
use crate::cli::cells::{money_cell, shown};

const PAGE_MAX: usize = 1000;

#[derive(Debug, Default, Args)]
pub(crate) struct ListArgs {
    /// Only promotions in this state
    #[arg(long, value_parser = ["scheduled", "active", "sold_out", "stopped", "ended", "deleted"])]
    state: Option<String>,
    /// Only promotions that run on this local day, sorted by start: today, tomorrow or 2027-11-11
    #[arg(long, value_parser = parse_day)]
    day: Option<Date>,
    /// Sort order; by id by default
    #[arg(long, value_enum, value_name = "BY")]
    sort: Option<Sort>,
    /// Only promotions whose id sorts after this id
    #[arg(long, value_name = "PROMOTION_ID")]
    after: Option<PromotionId>,
    /// List at most this many promotions; all by default
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Sort {
    Id,
    Start,
}

fn parse_day(text: &str) -> Result<Date, &'static str> {
    let day = match text {
        "today" => Ok(ZonedDateTime::now().date()),
        "tomorrow" => ZonedDateTime::now().date().tomorrow(),
        _ => text.parse(),
    };
    day.map_err(|_| "write today, tomorrow, or a day such as 2027-11-11")
}

pub(super) async fn run(args: &ListArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let zone = TimeZone::system();
    let limit = args.limit.map_or(usize::MAX, |limit| limit as usize);

    let by_start = args.sort.map_or(args.day.is_some(), |sort| sort == Sort::Start);
    let needs_all = by_start || args.day.is_some();
    let (mut promotions, next) =
        fetch(args, if needs_all { usize::MAX } else { limit }, client).await?;

    if let Some(day) = args.day {
        promotions.retain(|promotion| runs_on(&promotion.view, day, &zone));
    }
    if by_start {
        promotions.sort_by_key(|promotion| start_of(&promotion.view));
    }

    let (views, promotions): (Vec<_>, Vec<_>) = promotions
        .into_iter()
        .take(limit)
        .map(|promotion| (promotion.view, promotion.json))
        .unzip();
    if out.is_json() {
        return out.json(&json!({"promotions": promotions, "next": next}).to_string());
    }
    if out.is_csv() {
        return out.csv(&CsvTable::Promotions, &promotions);
    }

    let columns = [
        "PROMOTION",
        "STATE",
        ">ORIGINAL",
        ">REMAINING",
        ">GRANTED",
        ">CONFIRMED",
        ">RETURNED",
        ">ADDED",
        ">SALE PRICE",
        ">SHARD",
        ">REVENUE",
        "STARTS",
        "TITLE",
    ];
    let rows: Vec<_> = views.iter().map(row).collect();
    out.table(&columns, &rows)
}

/// All promotions, in any state.
pub(in crate::cli) async fn all_promotions(
    client: &Client,
) -> Result<Vec<PromotionJson<'static>>, Failure> {
    let (promotions, _) = fetch(&ListArgs::default(), usize::MAX, client).await?;
    Ok(promotions.into_iter().map(|promotion| promotion.view).collect())
}

/// Fetches pages up to `limit`. Returns the promotions and the cursor of the next page.
async fn fetch(
    args: &ListArgs,
    limit: usize,
    client: &Client,
) -> Result<(Vec<Received<PromotionJson<'static>>>, Option<String>), Failure> {
    let mut promotions = Vec::new();
    let mut next = args.after.as_ref().map(ToString::to_string);
    loop {
        let page_size = PAGE_MAX.min(limit - promotions.len());
        let parameters = [
            ("state", args.state.clone()),
            ("after", next),
            ("limit", Some(page_size.to_string())),
        ];

        let path = with_query("/v1/promotions", &parameters);
        let mut page: PromotionsPage<_> = client.get(&path).await?.read()?;
        promotions.append(&mut page.promotions);
        next = page.next;

        if next.is_none() || promotions.len() >= limit {
            return Ok((promotions, next));
        }
    }
}

/// The start time, or the creation time if the promotion has no `starts_at`.
fn start_of(promotion: &PromotionJson<'_>) -> Timestamp {
    promotion.terms.starts_at.unwrap_or(promotion.created_at).timestamp()
}

fn runs_on(promotion: &PromotionJson<'_>, day: Date, zone: &TimeZone) -> bool {
    let first_day = zone.to_datetime(start_of(promotion)).date();
    let ends = [promotion.terms.ends_at, promotion.called_off_at];
    let end = ends.into_iter().flatten().map(Time::timestamp).min();
    let goes_on =
        first_day == day || end.is_none_or(|end| zone.to_datetime(end) > day.at(0, 0, 0, 0));
    promotion.state != "deleted" && first_day <= day && goes_on
}

fn row(promotion: &PromotionJson<'_>) -> Vec<String> {
    let terms = &promotion.terms;
    let price = terms.price.as_ref();
    vec![
        shown(&promotion.promotion_id),
        shown(&promotion.state),
        shown(promotion.original),
        shown(promotion.remaining),
        shown(promotion.granted),
        shown(promotion.confirmed),
        shown(promotion.returned),
        shown(promotion.added),
        shown(price.map(|price| money_cell(price.promotion_cents, &price.currency))),
        shown(promotion.shard),
        revenue(&promotion.revenue, net),
        when(terms.starts_at.map(Time::timestamp)),
        shown(&terms.title),
    ]
}
