//! Reads the sales of all SKUs page by page, for the local views of the client libraries.
//!
//! Pages follow the order of the promotion ids, and come only from this node's replica.
//!
//! Invariants:
//! - A sale that is listed throughout a walk over the pages is on exactly one of them, whichever
//!   nodes serve them and whatever happens to other sales.
//! - The work for one page is bounded, however many promotions there are.

use std::time::Duration;

use qiang_api::reply::availability_view::{AvailabilityView, Disclosure};
use qiang_api::request::availability_query::{AvailabilityQuery, PAGE_PROMOTIONS_MAX};
use qiang_engine::{PromotionId, Refusal, UnixMs};
use qiang_raft::{LeaderContact, ReadView, SkuSelection};
use tokio::time::{Instant, sleep};

use super::Service;
use super::storefront::{PROMOTIONS_PER_SKU_MAX, Storefront};

/// A page ends early once it has examined this many promotions and SKUs together, listed or not.
const PAGE_WORK_MAX: usize = 10_000;

/// How long a page waits for the replica to become recent. It covers several round trips to a
/// distant leader.
const RECENT_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a waiting page checks the replica.
const RECENT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A sale on a page.
#[derive(Debug)]
pub(crate) struct ListedSale {
    pub(crate) view: AvailabilityView,
    /// The SKUs that have an earlier coming sale, by their ascending positions in the terms.
    skipped: Vec<usize>,
}

impl ListedSale {
    /// The SKUs under which the sale is listed.
    pub(crate) fn sku_ids(&self) -> impl Iterator<Item = &str> {
        self.view
            .terms()
            .sku_ids
            .iter()
            .enumerate()
            .filter(|(position, _)| self.skipped.binary_search(position).is_err())
            .map(|(_, sku_id)| sku_id.as_str())
    }
}

/// One page of the list with `all=true`.
#[derive(Debug)]
pub(crate) struct SalesPage {
    pub(crate) sales: Vec<ListedSale>,
    /// The `after` of the next page. `None` on the last one.
    pub(crate) next: Option<PromotionId>,
    pub(crate) is_stale: bool,
    pub(crate) now: UnixMs,
}

impl SalesPage {
    fn into_stale(mut self) -> Self {
        self.is_stale = true;
        for sale in &mut self.sales {
            sale.view.mark_stale();
        }
        self
    }
}

impl Service {
    /// Reads a page. It is stale if the replica does not become recent soon.
    pub(crate) async fn sales_page(
        &self,
        query: &AvailabilityQuery<'_>,
    ) -> Result<SalesPage, Refusal> {
        let read = |replica: &ReadView| {
            let storefront = self.storefront(Disclosure::FULL).on_channel(query.channel);
            read_page(storefront, replica, query)
        };

        let recent = self.recent_reads();
        let started_at = Instant::now();
        loop {
            // The first check avoids building a page that would be thrown away.
            if let Some(page) = recent.read(|_| ()).and_then(|()| recent.read(read)) {
                return Ok(page);
            }

            let is_lost = recent.leader_contact() == LeaderContact::Lost;
            if is_lost || started_at.elapsed() >= RECENT_TIMEOUT {
                let page = self.node().replica().read_complete(read);
                return page.map(SalesPage::into_stale).ok_or(Refusal::Unavailable);
            }
            sleep(RECENT_POLL_INTERVAL).await;
        }
    }
}

fn read_page(
    storefront: Storefront<'_>,
    replica: &ReadView,
    query: &AvailabilityQuery<'_>,
) -> SalesPage {
    let mut sales = Vec::new();
    let mut work = 0;
    let mut ids = replica.open_ids_after(query.after.clone());
    let mut last = None;
    for id in ids.by_ref() {
        work += 1;
        if let Some(view) = storefront.one_in(replica, &id) {
            work += view.terms().sku_ids.len();
            sales.extend(list_sale(storefront, replica, view, query.is_current));
        }

        if sales.len() == PAGE_PROMOTIONS_MAX || work >= PAGE_WORK_MAX {
            last = Some(id);
            break;
        }
    }

    let next = if ids.next().is_some() { last } else { None };
    SalesPage { sales, next, is_stale: false, now: storefront.now() }
}

/// `None` if no SKU lists the promotion.
fn list_sale(
    storefront: Storefront<'_>,
    replica: &ReadView,
    view: AvailabilityView,
    is_current: bool,
) -> Option<ListedSale> {
    let terms = view.terms();
    let now = storefront.now();
    // The record that closes a promotion is written shortly after its end time.
    if !view.is_on_channel() || terms.ends_at.is_some_and(|end| end <= now) {
        return None;
    }

    let mut skipped = Vec::new();
    if let Some(starts_at) = terms.starts_at.filter(|start| is_current && *start > now) {
        for (position, sku_id) in terms.sku_ids.iter().enumerate() {
            if has_sale_before(storefront, replica, sku_id, starts_at) {
                skipped.push(position);
            }
        }
    }
    (skipped.len() < terms.sku_ids.len()).then_some(ListedSale { view, skipped })
}

/// Whether a coming sale of the SKU starts on the reader's channel before `starts_at`.
fn has_sale_before(
    storefront: Storefront<'_>,
    replica: &ReadView,
    sku_id: &str,
    starts_at: UnixMs,
) -> bool {
    let selection = SkuSelection::Current {
        now: storefront.now(),
        starts_by: UnixMs(starts_at.0 - 1),
        limit: PROMOTIONS_PER_SKU_MAX,
    };

    let mut ids = Vec::new();
    replica.find_by_sku(sku_id, &selection, |id| ids.push(id.clone()));
    // The index returns the running sales first.
    ids.iter()
        .rev()
        .filter_map(|id| storefront.one_in(replica, id))
        .take_while(|view| view.terms().starts_at > Some(storefront.now()))
        .any(|view| view.is_on_channel())
}
