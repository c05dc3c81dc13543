//! Caches listings between page requests. A listing is this node's state for one paginated order
//! list.
//!
//! Invariant: the cache is limited in entries, bytes and idle time. Evicting a listing causes no
//! error. The only effect is that the client's next page has `may_repeat` set.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use qiang_engine::command::OrderFilter;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

use super::{Listing, OrderCursor};

/// How long a listing is kept after a page. A person in the console may pause between pages.
const IDLE_MAX: Duration = Duration::from_mins(10);

/// The maximum number of cached listings. A listing is added whenever a list needs more than one
/// page.
const LISTINGS_MAX: usize = 4_096;

/// The memory limit for all listings together. It is enough for a list of ten million held orders.
const BYTES_MAX: usize = 256 << 20;

/// A listing behind a lock, so that a request and its retry cannot use it at the same time.
type SharedListing = Arc<tokio::sync::Mutex<Listing>>;

/// The listings of this node, by id.
#[derive(Default)]
pub(in crate::service) struct ListingCache(Arc<Mutex<BTreeMap<u64, CachedListing>>>);

struct CachedListing {
    listing: SharedListing,
    filter: OrderFilter,
    /// The two cursors that continue this listing. The first requests the latest page again (a
    /// retry). The second requests the next page.
    cursors: [Option<OrderCursor>; 2],
    bytes: usize,
    used_at: Instant,
    /// The task that removes this entry after [`IDLE_MAX`].
    expiry: AbortHandle,
}

impl Drop for CachedListing {
    fn drop(&mut self) {
        self.expiry.abort();
    }
}

impl ListingCache {
    /// The listing that issued this cursor for this filter.
    pub(super) fn get(&self, filter: &OrderFilter, cursor: &OrderCursor) -> Option<SharedListing> {
        let entries = lock(&self.0);
        let entry = entries.get(&cursor.listing_id)?;
        let is_issuer = entry.filter == *filter
            && entry.cursors.iter().flatten().any(|issued| issued == cursor);
        is_issuer.then(|| entry.listing.clone())
    }

    /// Caches a listing for the cursors `retry` and `next`. If the cache exceeds a limit, evicts
    /// the least recently used listings.
    pub(super) fn keep(
        &self,
        shared: &SharedListing,
        listing: &Listing,
        retry: Option<OrderCursor>,
        next: Option<OrderCursor>,
    ) {
        let id = listing.id;
        let cache = Arc::downgrade(&self.0);
        let expiry = tokio::spawn(async move {
            sleep(IDLE_MAX).await;
            if let Some(cache) = cache.upgrade() {
                lock(&cache).remove(&id);
            }
        });

        let mut entries = lock(&self.0);
        let entry = CachedListing {
            listing: shared.clone(),
            filter: listing.filter.clone(),
            cursors: [retry, next],
            bytes: listing.bytes(),
            used_at: Instant::now(),
            expiry: expiry.abort_handle(),
        };
        entries.insert(id, entry);

        let mut bytes: usize = entries.values().map(|entry| entry.bytes).sum();
        // Never evict the current listing, even if it exceeds the limit by itself. Its client could
        // otherwise make no progress.
        while entries.len() > LISTINGS_MAX || bytes > BYTES_MAX {
            let others = entries.iter().filter(|(other, _)| **other != id);
            let Some((&oldest, entry)) = others.min_by_key(|(_, entry)| entry.used_at) else {
                break;
            };
            bytes -= entry.bytes;
            entries.remove(&oldest);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn keep(cache: &ListingCache, id: u64, next: Option<OrderCursor>) {
        let listing = Listing::with_id(id, OrderFilter::default());
        let shared = Arc::new(tokio::sync::Mutex::new(listing));
        cache.keep(&shared, &*shared.lock().await, None, next);
    }

    #[tokio::test]
    async fn a_cursor_finds_its_own_listing_among_several_at_its_position() {
        let (cache, filter) = (ListingCache::default(), OrderFilter::default());
        let cursor = |id: u64| format!("{id}-~1.2.3").parse::<OrderCursor>().unwrap();
        for id in [1, 2] {
            keep(&cache, id, Some(cursor(id))).await;
        }
        for id in [1, 2] {
            let listing = cache.get(&filter, &cursor(id)).unwrap();
            assert_eq!(listing.lock().await.id, id);
        }
        assert!(cache.get(&filter, &cursor(3)).is_none());
    }

    #[tokio::test]
    async fn the_least_recently_used_listing_is_dropped_first() {
        let cache = ListingCache::default();
        for id in (0..LISTINGS_MAX as u64).chain([0, u64::MAX]) {
            keep(&cache, id, None).await;
        }
        let entries = lock(&cache.0);
        assert_eq!(entries.len(), LISTINGS_MAX);
        assert_eq!([0, 1].map(|id| entries.contains_key(&id)), [true, false]);
    }
}
