//! Paginated lists of orders: first the held orders by payment deadline, then the closed ones.
//!
//! An order moves within that sequence when it is paid, returned or given another deadline, so a
//! position alone cannot tell whether the client already has it. The node therefore remembers the
//! orders that each list has found (`listing`), and keeps that state between requests (`cache`).
//! The state is never required: any node can continue from the position in the `cursor`.
//!
//! Invariant: an order that matches the filter throughout appears exactly once, unless a page
//! reports `may_repeat`.

mod cache;
mod cursor;
mod listing;

use std::sync::Arc;

use qiang_engine::Refusal;
use qiang_engine::command::OrderFilter;
use qiang_engine::order::Order;
use tokio::sync::Mutex;

pub(super) use self::cache::ListingCache;
use self::cursor::ListPosition;
pub use self::cursor::OrderCursor;
pub(crate) use self::listing::Listing;
use super::Service;

/// One page of a list.
#[derive(Debug)]
pub struct OrderPage {
    /// The orders, in list order.
    pub orders: Vec<Order>,
    /// Where the next page starts. `None` on the last page.
    pub next: Option<OrderCursor>,
    /// Whether this node does not know all earlier pages. An order that changed since the first
    /// page may then appear twice, or be missing if its deadline was changed.
    pub may_repeat: bool,
}

/// Why a list cannot continue.
#[derive(Debug)]
pub enum ListRefusal {
    /// The shards did not respond.
    Refused(Refusal),
    /// The leader has changed, and the new one stores closed orders in a different sequence.
    Moved,
}

impl Service {
    /// Returns up to `limit` orders after the cursor. After half of the request timeout, the page
    /// is returned with the orders found so far.
    pub async fn list_orders(
        &self,
        filter: OrderFilter,
        after: Option<OrderCursor>,
        limit: usize,
    ) -> Result<OrderPage, ListRefusal> {
        let listings = &self.shared.listings;
        let known = after
            .as_ref()
            .and_then(|cursor| listings.get(&filter, cursor));
        // Several clients may hold a cursor that this node did not issue, so it finds no listing.
        let retry = after.clone().filter(|_| known.is_some());
        let shared =
            known.unwrap_or_else(|| Arc::new(Mutex::new(Listing::with_id(rand::random(), filter))));
        let mut listing = shared.lock().await;
        let mut page = listing.page(self, after, limit).await;
        // The listing is kept after its last page and after an error, because the client may retry.
        let next = page.as_mut().ok().and_then(|page| page.next.as_mut());
        if listing.has_state() && (next.is_some() || retry.is_some()) {
            listings.keep(&shared, &listing, retry, next);
        }
        page
    }
}
