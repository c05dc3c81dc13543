//! `GET /v1/events`: promotion state changes as server-sent events.
//!
//! While there are subscribers, a thread scans the changed promotions several times a second. It
//! scans all of them only at first, or if the node has no replica.
//!
//! Invariant: the server never waits for a subscriber. A slow or reconnecting subscriber gets the
//! latest change of each promotion.

// Scanning adds no work to a grab. Recording each event would, and so would deriving events from
// the flows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use qiang_api::Problem;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::reply::streamed::{Block, STALL_TIMEOUT, send_text};
use qiang_api::request::query::Query;
use qiang_engine::PromotionId;
use qiang_engine::promotion::PromotionState;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, sleep_until};

use super::availability_events;
use super::change_tracker::{ChangeTracker, Reader};
use crate::service::Service;
use crate::serving::connection::probes::Probes;
use crate::serving::event_feed::{
    EventFeed, LastStates, MESSAGES_MAX, ScanResult, remaining_message,
};
use crate::serving::{ApiRequest, Phase, ServerContext, wait_past_phase};

/// The minimum pause between scans. An event is usually delayed by at most this long.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// The pause after a scan of another node's replica, as a multiple of the scan's duration. With
/// very many promotions, this limits scanning to 5% of a core.
const SCAN_PAUSE_FACTOR: u32 = 19;

/// The maximum pause. Without it, a scan that had to wait for another node would cause a very long
/// pause.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The pause between two chunks of an update. An update blocks the feed's readers, and without a
/// pause, the scanner would take the lock again before they wake up.
pub(super) const CHUNK_PAUSE: Duration = Duration::from_millis(1);

/// How often an idle subscriber gets a heartbeat. Proxies close connections that are silent for a
/// minute.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// The pause between two stock reads for a subscriber. Each promotion therefore causes at most four
/// `remaining` events per second.
const REMAINING_INTERVAL: Duration = Duration::from_millis(250);

/// An empty comment, which subscribers ignore.
const HEARTBEAT: Bytes = Bytes::from_static(b":\n\n");

/// The header in which a reconnecting subscriber sends the id of its last event.
const LAST_EVENT_ID: &str = "last-event-id";

/// Starts streaming the events that a subscriber has not received yet.
pub(crate) fn listen(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    let mut query = Query::parse_with_repeats(request.query, &["promotion_id"])?;
    let ids: BTreeSet<PromotionId> = query.take_ids("promotion_id")?;
    let with_remaining = query.take_flag("remaining")?;
    let with_availability = query.take_flag("availability")?;
    query.finish()?;

    if with_remaining && ids.is_empty() {
        let detail = "needs at least one promotion_id";
        return Err(Problem::invalid("remaining", detail));
    }

    let service = context.service.clone();
    let feed = context.event_feed.subscribe();
    let availability = context.availability_feed.clone();

    let id = request.headers.get(LAST_EVENT_ID).and_then(|id| id.to_str().ok());
    let last_sent = id.map_or(0, |id| feed.borrow().number_of(id));

    let (to, body) = mpsc::channel(1);
    let mut phase = context.phase.clone();
    let end = to.clone();
    let probes = request.tracker.probes();

    tokio::spawn(async move {
        tokio::select! {
            () = send_events(feed, &ids, last_sent, to) => {}
            () = send_remaining(&service, &ids, &end), if with_remaining => {}
            () = availability_events::send(&service, &availability, &ids, &end),
                if with_availability => {}
            () = probe(probes, &end) => {}
            () = wait_past_phase(&mut phase, Phase::Serving) => {
                let _ = end.send_timeout(Ok(Bytes::new()), STALL_TIMEOUT).await;
            }
        }
    });
    Ok(Reply {
        // Without this header, nginx holds events back until its buffer is full.
        headers: &[("x-accel-buffering", "no")],
        ..Reply::streamed(200, Media::EventStream, body)
    })
}

/// Sends heartbeats as probes. If the subscriber has disconnected, a write fails and ends the
/// connection.
async fn probe(mut probes: Probes, to: &mpsc::Sender<Block>) {
    loop {
        probes.next().await;
        if to.send(Ok(HEARTBEAT)).await.is_err() {
            return;
        }
    }
}

/// Sends each promotion's remaining stock, at first and whenever it changes. Stops when the
/// subscriber disconnects or stalls. Nothing is sent while the replica is behind.
async fn send_remaining(service: &Service, ids: &BTreeSet<PromotionId>, to: &mpsc::Sender<Block>) {
    let mut last_sent = vec![None; ids.len()];
    loop {
        let mut text = String::new();
        for (id, last_sent) in ids.iter().zip(&mut last_sent) {
            if let Some(view) = service.recent_reads().read(|replica| replica.view(id)).flatten() {
                let stock = (view.promotion.counters.remaining, view.available());
                if last_sent.replace(stock) != Some(stock) {
                    text += &remaining_message(&view, service.now());
                }
            }
        }

        if !send_text(to, text).await {
            return;
        }
        sleep(REMAINING_INTERVAL).await;
    }
}

/// Sends the events after number `last_sent`, until the subscriber disconnects or stalls. If `ids`
/// is not empty, only the events of these promotions are sent.
async fn send_events(
    mut feed: watch::Receiver<EventFeed>,
    ids: &BTreeSet<PromotionId>,
    mut last_sent: u64,
    to: mpsc::Sender<Block>,
) {
    // No scans run without subscribers, so the feed may be stale. Wait for a fresh scan.
    let subscribed_at = Instant::now();
    let mut scanned_at = feed.borrow().scanned_at.subscribe();
    if scanned_at.wait_for(|at| *at >= subscribed_at).await.is_err() {
        return;
    }

    let since = if last_sent == 0 { feed.borrow().last() } else { last_sent };
    // Changes of other promotions wake this task too, and must not postpone the heartbeat.
    let mut heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;

    loop {
        let next = if ids.is_empty() {
            feed.borrow_and_update().after(last_sent, since)
        } else {
            feed.borrow_and_update().after_among(ids, last_sent, since)
        };

        let block = if let Some((block, last)) = next {
            last_sent = last;
            block
        } else {
            tokio::select! {
                Ok(()) = feed.changed() => continue,
                () = sleep_until(heartbeat_at.into()) => HEARTBEAT,
                () = to.closed() => return,
            }
        };

        if to.send_timeout(Ok(block), STALL_TIMEOUT).await.is_err() {
            return;
        }
        heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
    }
}

/// Scans promotions while there are subscribers, until the node stops.
pub(crate) async fn run_scanner(context: Arc<ServerContext>) {
    let mut phase = context.phase.clone();
    let service = &context.service;
    let tracker = &ChangeTracker::default();
    tokio::select! {
        () = scan_loop(&context, tracker) => {}
        () = availability_events::produce(service, tracker, &context.availability_feed) => {}
        () = wait_past_phase(&mut phase, Phase::Serving) => {}
    }
}

async fn scan_loop(context: &ServerContext, tracker: &ChangeTracker) {
    let service = &context.service;
    let mut scanner = Scanner::default();
    loop {
        let started_at = Instant::now();
        let has_replica = service.node().replica().read(|_| ()).is_some();

        let found = if context.event_feed.receiver_count() == 0 {
            None
        } else if has_replica && let Some(ids) = tracker.take(service, Reader::States) {
            Some(scanner.scan_changed(service, ids))
        } else {
            scanner.scan_all(service).await
        };

        let mut pause = Duration::ZERO;
        if found.is_none() || !has_replica {
            tracker.leave(service, Reader::States);
            pause = PAUSE_MAX.min(SCAN_PAUSE_FACTOR * started_at.elapsed());
        }

        if let Some((changes, closed)) = found {
            let feed = &context.event_feed;
            let now = service.now();
            for part in changes.chunks(MESSAGES_MAX) {
                feed.send_modify(|feed| part.iter().for_each(|change| feed.add(change, now)));
                pause_if_full(part).await;
            }
            for part in closed.chunks(MESSAGES_MAX) {
                modify_silently(feed, |feed| feed.close(part, started_at));
                pause_if_full(part).await;
            }

            while modify_silently(feed, |feed| feed.expire(started_at)) {
                sleep(CHUNK_PAUSE).await;
            }
            feed.borrow().scanned_at.send_replace(started_at);
        }

        sleep(SCAN_INTERVAL.max(pause)).await;
    }
}

/// Follows the states of the open promotions, and of the most recently closed ones.
#[derive(Default)]
struct Scanner {
    known: LastStates,
    closed_last: BTreeSet<PromotionId>,
}

impl Scanner {
    /// `None` if the states are not available.
    async fn scan_all(&mut self, service: &Service) -> Option<ScanResult> {
        self.closed_last = BTreeSet::from_iter(service.read_view().closed_last_ids());
        let states = service.node().replica().promotion_states().await?;
        Some(self.known.scan(states, |id| state_of(service, id)))
    }

    fn scan_changed(&mut self, service: &Service, mut ids: BTreeSet<PromotionId>) -> ScanResult {
        let replica = service.read_view();
        let now = service.now();
        let mut views: Vec<_> = ids.iter().filter_map(|id| replica.view(id)).collect();

        // Each promotion that closes may displace an older one.
        if views.iter().any(|view| view.promotion.closed.is_some()) {
            let latest = BTreeSet::from_iter(replica.closed_last_ids());
            ids.extend(self.closed_last.difference(&latest).cloned());
            views.retain(|view| {
                view.promotion.closed.is_none() || latest.contains(&view.promotion.id)
            });
            self.closed_last = latest;
        }

        let states = views.iter().map(|view| (view.promotion.id.clone(), view.state(now)));
        self.known.scan_among(&ids, states.collect(), |id| state_of(service, id))
    }
}

fn state_of(service: &Service, id: &PromotionId) -> Option<PromotionState> {
    Some(service.read_view().view(id)?.state(service.now()))
}

/// Pauses after a full chunk, because more may follow.
async fn pause_if_full<T>(chunk: &[T]) {
    if chunk.len() == MESSAGES_MAX {
        sleep(CHUNK_PAUSE).await;
    }
}

/// Changes the feed without waking the subscribers.
pub(super) fn modify_silently<T: Default>(
    feed: &watch::Sender<EventFeed>,
    modify: impl FnOnce(&mut EventFeed) -> T,
) -> T {
    let mut result = T::default();
    feed.send_if_modified(|feed| {
        result = modify(feed);
        false
    });
    result
}
