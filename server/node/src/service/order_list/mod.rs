//! Paginated lists of orders: first the held (unpaid) orders by payment deadline, then the closed
//! (paid or returned) ones.
//!
//! An order changes its place in the list when it is paid, is returned or gets a new deadline. A
//! cursor position alone therefore cannot show whether the client has already received the order.
//! So the node remembers which orders each list has found (`listing`), and caches that state
//! between requests (`cache`). Without that state, any node can still continue from the position in
//! the `cursor`. `newest` has the default list, by the time of the grant, which needs no such
//! state.
//!
//! Invariant: an order that matches the filter from the first page to the last appears exactly
//! once, unless a page reports `may_repeat`.

mod cache;
mod cursor;
mod leader_reads;
mod listing;
mod newest;

use std::sync::Arc;

use qiang_engine::Refusal;
use qiang_engine::command::OrderFilter;
use qiang_engine::order::Order;
use tokio::sync::Mutex;

pub(super) use self::cache::ListingCache;
use self::cursor::ListPosition;
pub use self::cursor::OrderCursor;
pub(crate) use self::listing::Listing;
pub(crate) use self::newest::NewestCursor;
use super::Service;

/// One page of a list.
#[derive(Debug)]
pub struct OrderPage {
    /// The orders, in list order.
    pub orders: Vec<Order>,
    /// Where the next page starts. `None` on the last page.
    pub next: Option<OrderCursor>,
    /// True if this node has no record of some earlier pages, for example because another node
    /// served them. An order that changed since the first page may then appear twice. An order
    /// whose deadline changed may also be missing.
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
        let known = after.as_ref().and_then(|cursor| listings.get(&filter, cursor));
        // Do not cache the listing under a cursor that this node did not issue. Several clients may
        // hold that cursor, and they must not share a listing.
        let retry = if known.is_some() { after.clone() } else { None };
        let shared =
            known.unwrap_or_else(|| Arc::new(Mutex::new(Listing::with_id(rand::random(), filter))));

        let mut listing = shared.lock().await;
        let page = listing.page(self, after, limit).await;

        // The listing is kept after its last page and after an error, because the client may retry.
        let next = page.as_ref().ok().and_then(|page| page.next.clone());
        if listing.has_state() && (next.is_some() || retry.is_some()) {
            listings.keep(&shared, &listing, retry, next);
        }
        page
    }
}
