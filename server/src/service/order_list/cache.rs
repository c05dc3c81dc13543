//! Keeps listings in memory between the requests for their pages.
//!
//! Invariant: the cache is bounded in entries, bytes and idle time. Dropping a listing never fails
//! a list: its next page reports `may_repeat`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use qiang_engine::command::OrderFilter;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

use super::Listing;

/// How long a listing is kept after a page. A person in the console may pause between pages.
const IDLE_MAX: Duration = Duration::from_mins(10);

/// The maximum number of listings. Every first page that has a next page starts one.
const LISTINGS_MAX: usize = 4_096;

/// The memory of all listings together. It is enough for a list of ten million held orders.
const BYTES_MAX: usize = 256 << 20;

/// A listing. The lock serialises a request and its retry.
type SharedListing = Arc<tokio::sync::Mutex<Listing>>;

/// The listings of this node, by id.
#[derive(Default)]
pub(in crate::service) struct ListingCache(Arc<Mutex<BTreeMap<u64, CachedListing>>>);

struct CachedListing {
    listing: SharedListing,
    filter: OrderFilter,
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
    /// The listing with this id and filter, or else a new one. A listing that another node started
    /// keeps its id, so that this node finds its own copy if it serves a later page too.
    pub(super) fn get_or_new(&self, id: Option<u64>, filter: OrderFilter) -> SharedListing {
        let entries = lock(&self.0);
        let id = match id.and_then(|id| entries.get(&id)) {
            Some(entry) if entry.filter == filter => return entry.listing.clone(),
            Some(_) => None,
            None => id,
        };
        let listing = Listing::with_id(id.unwrap_or_else(rand::random), filter);
        Arc::new(tokio::sync::Mutex::new(listing))
    }

    /// Keeps a listing, and drops the least recently used ones if the cache is over a bound.
    pub(super) fn keep(&self, shared: &SharedListing, listing: &Listing) {
        let (id, cache) = (listing.id, Arc::downgrade(&self.0));
        let expiry = tokio::spawn(async move {
            sleep(IDLE_MAX).await;
            if let Some(cache) = cache.upgrade() {
                lock(&cache).remove(&id);
            }
        });
        let entry = CachedListing {
            listing: shared.clone(),
            filter: listing.filter.clone(),
            bytes: listing.bytes(),
            used_at: Instant::now(),
            expiry: expiry.abort_handle(),
        };
        let mut entries = lock(&self.0);
        entries.insert(id, entry);
        let mut bytes: usize = entries.values().map(|entry| entry.bytes).sum();
        // A single listing may exceed the bound: without it, its list could not make progress.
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

    async fn keep(cache: &ListingCache, id: u64) {
        let shared = cache.get_or_new(Some(id), OrderFilter::default());
        cache.keep(&shared, &*shared.lock().await);
    }

    #[tokio::test]
    async fn the_least_recently_used_listing_is_dropped_first() {
        let cache = ListingCache::default();
        for id in (0..LISTINGS_MAX as u64).chain([0, u64::MAX]) {
            keep(&cache, id).await;
        }
        let entries = lock(&cache.0);
        assert_eq!(entries.len(), LISTINGS_MAX);
        assert_eq!([0, 1].map(|id| entries.contains_key(&id)), [true, false]);
    }
}
