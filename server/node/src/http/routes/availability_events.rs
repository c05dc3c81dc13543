//! The `availability` events of `GET /v1/events`. They report exactly what `/v1/availability`
//! shows, whatever has caused a change.
//!
//! One task produces the events of all open promotions, for all subscribers. It looks at a
//! promotion only when the promotion or one of its pools has changed, started or ended, or
//! when the node's conditions have changed. A subscriber that names a few promotions looks at those
//! itself, because they may be closed.
//!
//! Invariant: a slow subscriber may miss intermediate changes, but gets the latest availability of
//! each promotion. Nothing is sent while the replica is behind.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use qiang_api::reply::availability_view::{AvailabilityJson, AvailabilityView, Disclosure};
use qiang_api::reply::streamed::{Block, send_text};
use qiang_api::reply::time::Time;
use qiang_engine::availability::Conditions;
use qiang_engine::{PromotionId, UnixMs};
use serde::Serialize;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::change_tracker::{ChangeTracker, Reader};
use super::events::{CHUNK_PAUSE, modify_silently};
use crate::service::Service;
use crate::serving::event_feed::{EventFeed, MESSAGES_MAX};

/// How often changes are collected. A promotion causes at most four events per second.
const INTERVAL: Duration = Duration::from_millis(250);

/// The data of an event, without the time at which it is sent.
#[derive(Hash, Serialize)]
struct EventData<'a> {
    #[serde(flatten)]
    availability: AvailabilityJson<'a>,
    sku_ids: &'a [String],
}

/// Appends the event for the JSON object `data`.
fn write_event(data: &str, now: UnixMs, text: &mut String) {
    let fields = data.trim_suffix('}');
    let now = Time(now);
    write!(text, "event: availability\ndata: {fields},\"server_time\":\"{now}\"}}\n\n")
        .expect("writing to a string cannot fail");
}

fn is_recent(service: &Service) -> bool {
    service.recent_reads().read(|_| ()).is_some()
}

/// The latest view of each promotion that is followed, and the hash of its last event.
#[derive(Default)]
struct LastViews(HashMap<PromotionId, (u64, AvailabilityView)>);

impl LastViews {
    /// Reads a promotion again. Returns the data of its event, if it needs one.
    fn refresh(&mut self, service: &Service, id: &PromotionId) -> Option<String> {
        let (last_hash, last) = self.0.remove(id).unzip();
        let storefront = service.storefront(Disclosure::FULL);
        let view = storefront.one_in(service.read_view(), id).or_else(|| {
            // A discard deletes and purges at once, so nobody sees the deleted promotion.
            let mut view = last?;
            view.mark_deleted();
            Some(view)
        })?;

        let data = EventData { availability: view.json(), sku_ids: &view.terms().sku_ids };
        let mut hasher = DefaultHasher::new();
        data.hash(&mut hasher);
        let hash = hasher.finish();

        let event = if last_hash == Some(hash) {
            None
        } else {
            Some(serde_json::to_string(&data).expect("all keys are strings"))
        };
        self.0.insert(id.clone(), (hash, view));
        event
    }
}

/// The state of the task that follows all open promotions.
#[derive(Default)]
struct Producer {
    views: LastViews,
    /// The promotions without a first event. They wait for the changes of the others, so that a
    /// large import does not delay a sell-out.
    unreported: BTreeSet<PromotionId>,
    /// Those of the last round, without their time.
    conditions: Conditions,
}

impl Producer {
    /// Reports the changes since the last round, and then new promotions until the round is over.
    async fn round(
        &mut self,
        service: &Service,
        tracker: &ChangeTracker,
        feed: &watch::Sender<EventFeed>,
    ) {
        let started_at = Instant::now();
        let replica = service.read_view();
        let mut changed = tracker.take(service, Reader::Availability);
        let conditions = Conditions { now: UnixMs(0), ..service.conditions() };
        if std::mem::replace(&mut self.conditions, conditions) != conditions {
            changed = None;
        }

        let ids = changed.unwrap_or_else(|| {
            self.views.0.keys().cloned().chain(replica.open_ids_after(None)).collect()
        });

        // A promotion that changes again while it waits is probably on sale.
        let is_urgent = |id: &_| self.views.0.contains_key(id) || self.unreported.contains(id);
        let (urgent, new): (Vec<_>, Vec<_>) = ids.into_iter().partition(is_urgent);
        self.unreported.extend(new);

        for chunk in urgent.chunks(MESSAGES_MAX) {
            self.report(chunk, service, feed).await;
        }
        feed.borrow().scanned_at.send_replace(started_at);

        while !self.unreported.is_empty() {
            let chunk: Vec<_> =
                std::iter::from_fn(|| self.unreported.pop_first()).take(MESSAGES_MAX).collect();
            self.report(&chunk, service, feed).await;
            if started_at.elapsed() >= INTERVAL {
                break;
            }
        }

        while modify_silently(feed, |feed| feed.expire(started_at)) {
            sleep(CHUNK_PAUSE).await;
        }
    }

    async fn report(
        &mut self,
        ids: &[PromotionId],
        service: &Service,
        feed: &watch::Sender<EventFeed>,
    ) {
        // A replica that is being reset lacks promotions that still exist.
        if !is_recent(service) {
            self.unreported.extend(ids.iter().cloned());
            return sleep(INTERVAL).await;
        }

        let mut events = Vec::new();
        let mut closed = Vec::new();
        for id in ids {
            let is_open =
                service.read_view().with_promotion(id, |promotion| promotion.closed().is_none())
                    == Some(true);
            if !is_open && !self.views.0.contains_key(id) {
                continue;
            }

            events.extend(self.views.refresh(service, id).map(|data| (id, data)));
            if !is_open {
                self.views.0.remove(id);
                closed.push(id.clone());
            }
        }

        feed.send_modify(|feed| {
            for (id, data) in events {
                feed.put(id.clone(), data);
            }
            feed.close(&closed, Instant::now());
        });
        sleep(CHUNK_PAUSE).await;
    }
}

/// Fills `feed` while it has subscribers.
pub(super) async fn produce(
    service: &Service,
    tracker: &ChangeTracker,
    feed: &watch::Sender<EventFeed>,
) {
    let mut producer: Option<Producer> = None;
    loop {
        let started_at = Instant::now();
        if feed.receiver_count() == 0 {
            if producer.take().is_some() {
                tracker.leave(service, Reader::Availability);
                feed.send_modify(EventFeed::clear);
            }
        } else if is_recent(service) {
            producer.get_or_insert_default().round(service, tracker, feed).await;
        }
        sleep(INTERVAL.saturating_sub(started_at.elapsed())).await;
    }
}

/// Sends the availability of each promotion in `ids`, or of every open promotion if `ids` is empty:
/// at first, and whenever it changes. Stops when the subscriber disconnects or stalls.
pub(super) async fn send(
    service: &Service,
    feed: &watch::Sender<EventFeed>,
    ids: &BTreeSet<PromotionId>,
    to: &mpsc::Sender<Block>,
) {
    if ids.is_empty() {
        return send_all(service, feed.subscribe(), to).await;
    }

    let mut views = LastViews::default();
    loop {
        let mut text = String::new();
        if is_recent(service) {
            for data in ids.iter().filter_map(|id| views.refresh(service, id)) {
                write_event(&data, service.now(), &mut text);
            }
        }

        if !send_text(to, text).await {
            return;
        }
        sleep(INTERVAL).await;
    }
}

async fn send_all(
    service: &Service,
    mut feed: watch::Receiver<EventFeed>,
    to: &mpsc::Sender<Block>,
) {
    let subscribed_at = Instant::now();
    let mut scanned_at = feed.borrow().scanned_at.subscribe();
    if scanned_at.wait_for(|at| *at >= subscribed_at).await.is_err() {
        return;
    }

    // New events do not wait for those that the feed already had.
    let since = feed.borrow().last();
    let mut unsent = [since..u64::MAX, 0..since];
    loop {
        while !is_recent(service) {
            sleep(INTERVAL).await;
        }

        let mut text = String::new();
        let now = service.now();
        feed.mark_unchanged();
        for range in &mut unsent {
            for (number, data) in feed.borrow().messages_after(range.start, since) {
                if number > range.end {
                    break;
                }
                write_event(data, now, &mut text);
                range.start = number;
            }
        }

        if text.is_empty() && feed.changed().await.is_err() {
            return;
        }
        if !send_text(to, text).await {
            return;
        }
    }
}
