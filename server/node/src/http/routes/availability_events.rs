//! The `availability` events of `GET /v1/events`. Each subscriber's task regularly compares the
//! availabilities in the replica with those that it has sent. So the events report exactly what
//! `/v1/availability` shows, whatever has caused a change, and add no work to grabs.
//!
//! Invariant: a slow subscriber may miss intermediate changes, but gets the latest availability of
//! each promotion. Nothing is sent while the replica is behind.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Bound;
use std::time::{Duration, Instant};

use qiang_api::reply::availability_view::{AvailabilityJson, AvailabilityView, Disclosure};
use qiang_api::reply::streamed::{Block, send_text};
use qiang_api::reply::time::Time;
use qiang_engine::{PromotionId, UnixMs};
use qiang_raft::ReadView;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::service::Service;

/// The shortest pause between two scans. A promotion causes at most four events per second.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// The pause after a scan, as a multiple of the time that it has worked. With very many promotions,
/// this limits a subscriber to 5% of a core.
const PAUSE_FACTOR: u32 = 19;

/// The most open promotions that a scan compares before other tasks may run.
const PAGE_PROMOTIONS: usize = 256;

/// The data of an event.
#[derive(Serialize)]
struct EventData<'a> {
    #[serde(flatten)]
    availability: AvailabilityJson<'a>,
    sku_ids: &'a [String],
    server_time: Time,
}

/// What one subscriber follows, and what it has received.
struct Subscription<'a> {
    service: &'a Service,
    /// If empty, the subscriber follows all open promotions.
    ids: &'a BTreeSet<PromotionId>,
    /// The hash of the last event of each promotion that is followed, and its latest view.
    sent: BTreeMap<PromotionId, (u64, AvailabilityView)>,
}

impl Subscription<'_> {
    /// Adds the events of the next promotions after `after` to `text`. Returns the id after which
    /// the scan continues, or `None` at its end.
    fn scan_page(
        &mut self,
        replica: &ReadView,
        after: Option<PromotionId>,
        text: &mut String,
    ) -> Option<PromotionId> {
        let followed: Vec<PromotionId> = if self.ids.is_empty() {
            let open = replica.open_ids_after(after.clone());
            open.take(PAGE_PROMOTIONS).collect()
        } else {
            self.ids.iter().cloned().collect()
        };
        let last = followed.get(PAGE_PROMOTIONS - 1).cloned();
        // A promotion that has closed since the last scan gets one more event.
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let end = last.clone().map_or(Bound::Unbounded, Bound::Included);
        let known = self.sent.range((start, end)).map(|(id, _)| id);
        let closed = known.filter(|id| followed.binary_search(id).is_err());
        let closed: Vec<PromotionId> = closed.cloned().collect();
        let storefront = self.service.storefront(Disclosure::FULL);
        for id in followed.iter().chain(&closed) {
            if let Some(view) = storefront.one_in(replica, id) {
                self.add_if_changed(view, storefront.now, text);
            } else if let Some((_, mut view)) = self.sent.get(id).cloned() {
                // A discard deletes and purges at once, so no scan sees the deleted promotion.
                view.mark_deleted();
                self.add_if_changed(view, storefront.now, text);
                self.sent.remove(id);
            }
        }
        for id in &closed {
            self.sent.remove(id);
        }
        last
    }

    fn add_if_changed(&mut self, view: AvailabilityView, now: UnixMs, text: &mut String) {
        let data = EventData {
            availability: view.json(),
            sku_ids: &view.terms().sku_ids,
            server_time: Time(now),
        };
        let mut hasher = DefaultHasher::new();
        (&data.availability, data.sku_ids).hash(&mut hasher);
        let hash = hasher.finish();
        let id = view.promotion_id();
        if self.sent.get(id).is_none_or(|(sent, _)| *sent != hash) {
            text.push_str("event: availability\ndata: ");
            text.push_str(&serde_json::to_string(&data).expect("all keys are strings"));
            text.push_str("\n\n");
        }
        self.sent.insert(id.clone(), (hash, view));
    }
}

/// Sends the availability of each promotion in `ids`, or of every open promotion if `ids` is empty:
/// at first, and whenever it changes. Stops when the subscriber disconnects or stalls.
pub(super) async fn send_availability(
    service: &Service,
    ids: &BTreeSet<PromotionId>,
    to: &mpsc::Sender<Block>,
) {
    let sent = BTreeMap::new();
    let mut subscription = Subscription { service, ids, sent };
    let mut after = None;
    let mut worked = Duration::ZERO;
    loop {
        let started_at = Instant::now();
        let mut text = String::new();
        if service.recent_reads().read(|_| ()).is_some() {
            after = subscription.scan_page(service.read_view(), after, &mut text);
        } else {
            sleep(PAUSE_MIN).await;
            continue;
        }
        worked += started_at.elapsed();
        if !send_text(to, text).await {
            return;
        }
        if after.is_some() {
            yield_now().await;
        } else {
            sleep(PAUSE_MIN.max(PAUSE_FACTOR * std::mem::take(&mut worked))).await;
        }
    }
}
