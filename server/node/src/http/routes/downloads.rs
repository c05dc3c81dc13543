//! `GET /v1/promotions.csv` and `GET /v1/orders.csv`: complete lists for spreadsheets.
//!
//! Invariant: a list is fetched page by page while the client reads it. If a page fails, the
//! response is aborted, so a partial list is never mistaken for a complete one.

use std::collections::BTreeSet;
use std::io::{self, Write};

use jiff::tz::TimeZone;
use qiang_api::Problem;
use qiang_api::reply::order_view::OrderJson;
use qiang_api::reply::promotion_view::PromotionJson;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::reply::streamed::stream;
use qiang_api::request::query::Query;
use qiang_engine::PromotionId;
use qiang_engine::command::PromotionSearch;
use qiang_engine::promotion::{PromotionState, PromotionView};
use qiang_sheets::write::{CsvTable, Language};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::promotions::sheets::take_zone;
use super::{orders, promotions};
use crate::service::order_list::{Listing, OrderCursor, OrderPage};
use crate::service::{PromotionFilter, Service};
use crate::serving::ServerContext;

/// Number of promotions or orders fetched at a time.
const PAGE_SIZE: usize = 256;

/// Limits concurrent downloads, because each needs a thread.
static DOWNLOAD_PERMITS: Semaphore = Semaphore::const_new(4);

/// A list's filter and pagination cursor.
enum DownloadPosition {
    Promotions { filter: Box<PromotionFilter>, omits_deleted: bool, after: Option<PromotionId> },
    Orders(Box<Listing>, Option<OrderCursor>),
}

/// Downloads all promotions that match a filter.
pub(crate) async fn promotions(context: &ServerContext, query: Option<&str>) -> ApiResult {
    let mut query = Query::parse(query)?;
    let text = query.take("search").filter(|text| !text.is_empty());
    let filter = Box::new(PromotionFilter {
        state: promotions::take_state(&mut query)?,
        search: text.map(|text| PromotionSearch {
            text: text.to_lowercase(),
            from: None,
            to: None,
        }),
        ..PromotionFilter::default()
    });
    let omits_deleted = query.take_flag("omit_deleted")?;

    let position = DownloadPosition::Promotions { filter, omits_deleted, after: None };
    download(context, query, CsvTable::Promotions, position).await
}

/// Downloads all orders that match a filter.
pub(crate) async fn orders(context: &ServerContext, query: Option<&str>) -> ApiResult {
    let mut query = Query::parse(query)?;
    let filter = orders::take_filter(&mut query)?;
    let only = match &filter.promotion_id {
        Some(id) => Some(with_members(&context.service, id).await?),
        None => None,
    };

    let position = DownloadPosition::Orders(Box::new(Listing::new(filter)), None);
    download(context, query, CsvTable::Orders(only), position).await
}

/// The id of a promotion, and those of its members if it is a pool.
async fn with_members(service: &Service, id: &PromotionId) -> Result<BTreeSet<String>, Problem> {
    let pools = BTreeSet::from([id.clone()]);
    let filter = PromotionFilter { pools, ..PromotionFilter::default() };

    let mut ids = BTreeSet::from([id.to_string()]);
    let mut after = None;
    loop {
        let found = service.find_promotions(&filter, after, usize::MAX).await?;
        ids.extend(found.views.iter().map(|view| view.promotion.id.to_string()));

        after = found.resume_after;
        if after.is_none() {
            return Ok(ids);
        }
    }
}

async fn download(
    context: &ServerContext,
    mut query: Query<'_>,
    table: CsvTable,
    position: DownloadPosition,
) -> ApiResult {
    let zone = take_zone(&mut query)?.unwrap_or(TimeZone::UTC);
    let language = match query.take("language").as_deref() {
        None | Some("en") => Language::English,
        Some("zh") => Language::Chinese,
        Some(_) => return Err(Problem::invalid("language", "is neither en nor zh")),
    };
    query.finish()?;

    let overloaded = |_| Problem::overloaded("too many downloads are in progress; try again");
    let permit = DOWNLOAD_PERMITS.try_acquire().map_err(overloaded)?;

    let service = context.service.clone();
    // Fetch the first page before the response starts, while an error status can still be sent.
    let (mut page, mut rest) = position.next_page(&service).await?;

    let body = stream(move |out| {
        let _permit = permit;
        out.write_all(&table.head(language))?;
        loop {
            out.write_all(&table.rows(&page, &zone))?;
            let Some(more) = rest else { return Ok(()) };

            let service = service.clone();
            let next = out.wait_for(async move { more.next_page(&service).await })?;
            (page, rest) = next.map_err(|problem| io::Error::other(problem.detail()))?;
        }
    });
    Ok(Reply::streamed(200, Media::Csv, body))
}

impl DownloadPosition {
    async fn next_page(
        self,
        service: &Service,
    ) -> Result<(Vec<Value>, Option<DownloadPosition>), Problem> {
        match self {
            DownloadPosition::Promotions { filter, omits_deleted, after } => {
                let found = service.find_promotions(&filter, after, PAGE_SIZE).await?;
                let is_full = found.views.len() >= PAGE_SIZE;
                let after = if is_full {
                    found.views.last().map(|view| view.promotion.id.clone())
                } else {
                    found.resume_after
                };

                let now = service.now();
                let is_listed = |view: &&PromotionView| {
                    !omits_deleted || view.promotion.state(now) != PromotionState::Deleted
                };
                let listed = found.views.iter().filter(is_listed);
                let page = listed.map(|view| json!(PromotionJson::new(view, now))).collect();

                let has_more = after.is_some();
                let rest = DownloadPosition::Promotions { filter, omits_deleted, after };
                Ok((page, has_more.then_some(rest)))
            }

            DownloadPosition::Orders(mut listing, after) => {
                let OrderPage { orders, next, .. } =
                    listing.page(service, after, PAGE_SIZE).await?;
                let page = orders.iter().map(|order| json!(OrderJson::from(order)));
                Ok((page.collect(), next.map(|next| DownloadPosition::Orders(listing, Some(next)))))
            }
        }
    }
}
