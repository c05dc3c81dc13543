//! A listing: the state of one paginated order list, and the code that assembles its pages.
//!
//! The engine groups held orders into buckets by payment deadline, and does not sort within a
//! bucket. The listing scans the buckets and puts the orders into a sorted queue. Once a bucket is
//! fully scanned, its orders are served from the queue, so later pages need not scan it again.
//!
//! A deadline can change during the scan and move an order into a bucket that was already scanned.
//! A second pass finds such orders.
//!
//! Closed and waiting orders come last, in the order in which the leader stores them. An order is
//! skipped there if the listing already found it while it was held. A query for a single waiting
//! list returns the entries in the order of that list.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};

use qiang_engine::command::{OrderFilter, OrderSearch, OrderStage, Position};
use qiang_engine::order::Order;
use qiang_engine::{OrderId, PromotionId, UnixMs};
use qiang_raft::runtime::in_background;
use tokio::time::Instant;

use super::leader_reads::{Found, find_orders, read_orders};
use super::{ListPosition, ListRefusal, OrderCursor, OrderPage};
use crate::service::Service;

/// A listing with more orders than this is freed on the blocking pool. Freeing a smaller one takes
/// only microseconds.
const INLINE_DROP_ORDERS_MAX: usize = 1024;

/// The sort key of a held order: its deadline and its id. Without an id, a key sorts before all
/// orders of that deadline.
type DeadlineKey = (UnixMs, Option<OrderId>);

/// The progress of the scan of the held orders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pass {
    First,
    Second,
    Done,
}

/// One list of orders, from its first page to its last.
#[derive(Debug)]
pub(crate) struct Listing {
    pub(super) id: u64,
    pub(super) filter: OrderFilter,
    /// Keyed hashes of the held orders found so far. Among a million orders, a collision has a
    /// probability of 3 in 100 million. A hash table would block the thread whenever it doubled.
    found: BTreeSet<u64>,
    hasher: RandomState,
    /// The held orders that were found and come after the client's latest cursor. The value is the
    /// order's first promotion.
    queue: BTreeMap<DeadlineKey, PromotionId>,
    /// The queue has all held orders whose deadline is before this time.
    complete_before: UnixMs,
    /// Held orders up to this key are skipped. The client already got them from another listing,
    /// such as one on another node.
    skip_until: Option<DeadlineKey>,
    pass: Pass,
    /// Where the current pass continues. `None` at the start of a pass.
    scan: Option<Position>,
    /// Identifies how the leader has arranged its orders in memory. `scan` is valid only while this
    /// stays the same.
    layout: Option<u16>,
    /// Where the closed orders start. `None` if the filter excludes them.
    closed_from: Option<Position>,
    /// The start and end positions of the latest page. A retry requests the start position again.
    latest_page: [Option<ListPosition>; 2],
    may_repeat: bool,
}

impl Drop for Listing {
    fn drop(&mut self) {
        if self.found.len() > INLINE_DROP_ORDERS_MAX {
            let tables = (std::mem::take(&mut self.found), std::mem::take(&mut self.queue));
            in_background(|| drop(tables));
        }
    }
}

/// The time limits of one page.
#[derive(Clone, Copy)]
struct ListingBudget {
    /// When to stop searching and return a short page.
    until: Instant,
    deadline: Instant,
}

impl Listing {
    /// A listing for a caller that reads all pages itself.
    pub(crate) fn new(filter: OrderFilter) -> Self {
        Self::with_id(0, filter)
    }

    pub(super) fn with_id(id: u64, filter: OrderFilter) -> Self {
        Listing {
            id,
            filter,
            found: BTreeSet::new(),
            hasher: RandomState::new(),
            queue: BTreeMap::new(),
            complete_before: UnixMs(0),
            skip_until: None,
            pass: Pass::First,
            scan: None,
            layout: None,
            closed_from: None,
            latest_page: [None, None],
            may_repeat: false,
        }
    }

    /// Whether the listing must be cached, which is the case if it can contain held orders. Closed
    /// orders never move, so a cursor is enough for them.
    pub(super) fn has_state(&self) -> bool {
        matches!(self.filter.state, None | Some(OrderStage::Held))
    }

    /// An estimate of the memory used. B-tree nodes may be half empty.
    pub(super) fn bytes(&self) -> usize {
        let queued = 2 * size_of::<(DeadlineKey, PromotionId)>();
        self.found.len() * 2 * size_of::<u64>() + self.queue.len() * queued
    }

    /// Returns up to `limit` orders after the cursor.
    pub(crate) async fn page(
        &mut self,
        service: &Service,
        after: Option<OrderCursor>,
        limit: usize,
    ) -> Result<OrderPage, ListRefusal> {
        let now = Instant::now();
        let deadline = service.deadline();
        let until = now + deadline.saturating_duration_since(now) / 2;
        let budget = ListingBudget { until, deadline };

        let after = after.map(|cursor| cursor.position);
        if let Some(after) = &after {
            self.advance_to(after);
        }

        let mut orders = Vec::new();
        let next = match after {
            Some(ListPosition::Closed { layout, shard, slot }) => {
                let from = Position::Slot { shard_index: shard, slot };
                let (closed, next) =
                    self.closed_orders(service, from, Some(layout), limit, budget).await?;
                orders = closed;
                next
            }
            Some(ListPosition::Entry(rank)) => {
                let from = Position::Waiting { rank };
                let (entries, next) =
                    self.closed_orders(service, from, None, limit, budget).await?;
                orders = entries;
                next
            }
            Some(ListPosition::Held(time, order_id)) => {
                let after = Some((time, order_id));
                self.fill(service, after, &mut orders, limit, budget).await?
            }
            None => self.fill(service, None, &mut orders, limit, budget).await?,
        };

        self.latest_page[1].clone_from(&next);
        Ok(OrderPage {
            orders,
            next: next.map(|position| OrderCursor { listing_id: self.id, position }),
            may_repeat: self.may_repeat,
        })
    }

    /// Drops the queued orders that the client has paged past.
    fn advance_to(&mut self, position: &ListPosition) {
        let key = match position {
            ListPosition::Held(time, order_id) => (*time, order_id.clone()),
            ListPosition::Closed { .. } | ListPosition::Entry(_) => (UnixMs(u64::MAX), None),
        };

        // The queue has dropped the orders of earlier pages, so going back needs a new scan.
        let went_back = match &self.latest_page[0] {
            Some(ListPosition::Held(time, order_id)) => key < (*time, order_id.clone()),
            Some(_) => matches!(position, ListPosition::Held(..)),
            None => false,
        };
        if went_back {
            *self = Self::with_id(self.id, self.filter.clone());
        }

        let is_on_latest_page = self.latest_page.iter().flatten().any(|known| known == position);
        while let Some(entry) = self.queue.first_entry()
            && *entry.key() <= key
        {
            let ((_, order_id), promotion_id) = entry.remove_entry();
            // If another node served the previous page, it may have left this order out because the
            // order had closed. Forget the order, so that it can be listed among the closed orders.
            if !is_on_latest_page && let Some(order_id) = order_id {
                self.found.remove(&self.hash(&order_id, &promotion_id));
            }
        }

        if !is_on_latest_page {
            self.may_repeat = self.has_state();
            self.skip_until = Some(key);
        }

        let page_end = if is_on_latest_page { self.latest_page[1].take() } else { None };
        self.latest_page = [Some(position.clone()), page_end];
    }

    /// Fills a page that starts among the held orders. Returns where the next page starts.
    async fn fill(
        &mut self,
        service: &Service,
        after: Option<DeadlineKey>,
        orders: &mut Vec<Order>,
        limit: usize,
        budget: ListingBudget,
    ) -> Result<Option<ListPosition>, ListRefusal> {
        // Scan until `limit + 1` orders are ready. The extra order shows that there is a next page.
        while self.pass != Pass::Done && self.ready().nth(limit).is_none() {
            self.scan_held(service, budget).await?;
            if Instant::now() >= budget.until && self.may_end_page(after.as_ref()) {
                break;
            }
        }

        let page: Vec<_> = self.ready().take(limit).collect();
        let queued = page
            .iter()
            .filter_map(|((_, order_id), promotion_id)| {
                Some((order_id.clone()?, (*promotion_id).clone()))
            })
            .collect();
        *orders = read_orders(service, &self.filter, queued, budget.deadline).await?;

        let is_full = page.len() == limit;
        let is_last = self.pass == Pass::Done && self.queue.len() == page.len();
        let (time, order_id) = match (page.last(), self.closed_from) {
            (_, None) if is_last => return Ok(None),
            (Some((last, _)), _) if is_full => (*last).clone(),
            (_, Some(from)) if is_last => {
                let wanted = limit - orders.len();
                let (closed, next) =
                    self.closed_orders(service, from, None, wanted, budget).await?;
                orders.extend(closed);
                return Ok(next);
            }
            _ => (self.complete_before, None).max(after.unwrap_or((UnixMs(0), None))),
        };
        Ok(Some(ListPosition::Held(time, order_id)))
    }

    /// The queued orders that can be served, because the scan can find no more orders before them.
    fn ready(&self) -> impl Iterator<Item = (&DeadlineKey, &PromotionId)> {
        self.queue.range(..(self.complete_before, None))
    }

    /// Whether the page may end before it is full. If each page is served by a different node, the
    /// cursor is the only record of progress. A short page must then move the cursor past the
    /// current bucket. Otherwise each node would scan the same bucket, and the list would never
    /// advance.
    fn may_end_page(&self, after: Option<&DeadlineKey>) -> bool {
        !self.may_repeat || after.is_none_or(|(time, _)| *time < self.complete_before)
    }

    /// Scans the next held orders into the queue.
    async fn scan_held(
        &mut self,
        service: &Service,
        budget: ListingBudget,
    ) -> Result<(), ListRefusal> {
        let found = self.search(service, self.scan, 0, budget).await?;
        let is_new_leader = self.layout.replace(found.layout) != Some(found.layout);
        // A scan position is valid only in its layout, so a new leader restarts the pass.
        if is_new_leader && self.scan.take().is_some() {
            return Ok(());
        }

        for order in found.orders {
            if self.found.insert(self.hash_of(&order)) {
                // If the order's deadline moved into a bucket that was already scanned, queue the
                // order right after the scanned buckets.
                let time = order.pay_by.max(self.complete_before);
                let promotion_id = order.first_promotion().clone();
                self.queue.insert((time, Some(order.order_id)), promotion_id);
            }
        }

        let was_one_step = self.scan.is_none();
        self.scan = found.next.filter(|next| matches!(next, Position::Due { .. }));
        match (self.pass, self.scan.map(Position::held_are_found_before)) {
            (Pass::First, Some(before)) => self.complete_before = self.complete_before.max(before),
            (Pass::First, None) => {
                self.closed_from = found.next;
                if let Some(((last, _), _)) = self.queue.last_key_value() {
                    self.complete_before = self.complete_before.max(last.plus_ms(1));
                }
                self.pass = Pass::Second;
                // One search command covered all held orders, so none can have moved during the
                // scan. Skip the second pass.
                if was_one_step {
                    self.finish_scan();
                }
            }
            (_, Some(before)) if before <= self.complete_before => {}
            _ => self.finish_scan(),
        }
        Ok(())
    }

    fn finish_scan(&mut self) {
        self.pass = Pass::Done;
        self.complete_before = UnixMs(u64::MAX);
    }

    /// Returns up to `limit` closed orders, and where the next page starts. `cursor_layout` is the
    /// layout that `start` belongs to, or `None` if `start` is valid in any layout.
    async fn closed_orders(
        &self,
        service: &Service,
        start: Position,
        cursor_layout: Option<u16>,
        limit: usize,
        budget: ListingBudget,
    ) -> Result<(Vec<Order>, Option<ListPosition>), ListRefusal> {
        let mut orders = Vec::new();
        let mut from = start;
        let mut layout = cursor_layout;
        loop {
            let wanted = limit - orders.len();
            let found = self.search(service, Some(from), wanted, budget).await?;

            // A new leader arranges its orders differently. Start again, unless the client's cursor
            // belongs to the old layout.
            if *layout.get_or_insert(found.layout) != found.layout {
                if cursor_layout.is_some() {
                    return Err(ListRefusal::Moved);
                }
                orders = Vec::new();
                from = start;
                layout = None;
                continue;
            }

            let is_new = |order: &Order| !self.found.contains(&self.hash_of(order));
            orders.extend(found.orders.into_iter().filter(is_new));

            let (next, position) = match found.next {
                Some(next @ Position::Slot { shard_index: shard, slot }) => {
                    let layout = found.layout;
                    (next, ListPosition::Closed { layout, shard, slot })
                }
                Some(next @ Position::Waiting { rank }) => (next, ListPosition::Entry(rank)),
                Some(Position::Due { .. } | Position::Newest(_)) | None => {
                    return Ok((orders, None));
                }
            };

            if orders.len() >= limit || Instant::now() >= budget.until {
                return Ok((orders, Some(position)));
            }
            from = next;
        }
    }

    /// Runs one step of the search, which finds at most `closed_max` closed orders.
    async fn search(
        &self,
        service: &Service,
        from: Option<Position>,
        closed_max: usize,
        budget: ListingBudget,
    ) -> Result<Found, ListRefusal> {
        let search = OrderSearch {
            filter: self.filter.clone(),
            after: self.skip_until.clone(),
            from,
            wanted: closed_max,
        };
        find_orders(service, search, budget.deadline).await
    }

    fn hash_of(&self, order: &Order) -> u64 {
        self.hash(&order.order_id, order.first_promotion())
    }

    /// Hashes an order's identity. It includes the promotion, because data from older versions may
    /// have two orders with the same id.
    fn hash(&self, order_id: &OrderId, promotion_id: &PromotionId) -> u64 {
        self.hasher.hash_one((order_id, promotion_id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_that_continues_another_nodes_list_does_not_end_in_the_bucket_where_it_started() {
        let may_end = |after: u64, complete_before: u64| {
            let order_id = Some(OrderId::new("o").unwrap());
            let mut listing = Listing::new(OrderFilter::default());
            listing.advance_to(&ListPosition::Held(UnixMs(after), order_id.clone()));
            listing.complete_before = UnixMs(complete_before);
            listing.may_end_page(Some(&(UnixMs(after), order_id)))
        };
        assert!(!may_end(70, 64));
        assert!(!may_end(64, 64));
        assert!(may_end(70, 128));
    }
}
