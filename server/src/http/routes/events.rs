//! `GET /v1/events`: changes of promotions' states, as server-sent events.
//!
//! While anybody listens, a thread looks at the states that replicas show, several times a
//! second. Grabs have no part in it.
//!
//! Invariant: a listener is never waited for. One that is slow, or was away, hears the
//! last change of each promotion.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use crate::api::connection::probes::Probes;
use crate::api::event_feed::{EventFeed, LastStates, MESSAGES_MAX};
use crate::api::reply::response::{ApiResult, Media, Reply};
use crate::api::reply::streamed::{Block, STALL_TIMEOUT};
use crate::api::request::ApiRequest;
use crate::api::request::query::Query;
use crate::api::{Phase, ServerContext, wait_past_phase};

/// How often states are looked at, which is how late a message may be.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// How many times as long as a look took there is none: with very many promotions looks are rarer,
/// and cost a twentieth of a core.
const SCAN_PAUSE_FACTOR: u32 = 19;

/// The longest pause: a look takes long also where another node is slow to answer.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// How often a listener gets a comment where there is nothing to tell: proxies
/// close what is silent for a minute.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// What says nothing to a listener.
const HEARTBEAT: Bytes = Bytes::from_static(b":\n\n");

/// The header in which a listener that comes back says what it has heard.
const LAST_EVENT_ID: &str = "last-event-id";

/// Begins to tell a listener what it has not heard yet.
pub(crate) fn listen(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    Query::parse(request.query)?.finish()?;
    let feed = context.event_feed.subscribe();
    let id = request.headers.get(LAST_EVENT_ID);
    let id = id.and_then(|id| id.to_str().ok());
    let last_sent = id.map_or(0, |id| feed.borrow().number_of(id));
    let (to, body) = mpsc::channel(1);
    let mut phase = context.phase.clone();
    let end = to.clone();
    let probes = request.tracker.probes();
    tokio::spawn(async move {
        tokio::select! {
            () = send_events(feed, last_sent, to) => {}
            () = probe(probes, &end) => {}
            () = wait_past_phase(&mut phase, Phase::Serving) => {
                let _ = end.send_timeout(Ok(Bytes::new()), STALL_TIMEOUT).await;
            }
        }
    });
    Ok(Reply::streamed(200, Media::EventStream, body))
}

/// Has the connection of a listener fail that has left.
async fn probe(mut probes: Probes, to: &mpsc::Sender<Block>) {
    loop {
        probes.next().await;
        if to.send(Ok(HEARTBEAT)).await.is_err() {
            return;
        }
    }
}

/// Tells a listener what comes after number `last_sent`, until it leaves or reads nothing any more.
async fn send_events(
    mut feed: watch::Receiver<EventFeed>,
    mut last_sent: u64,
    to: mpsc::Sender<Block>,
) {
    // Nothing is looked at while nobody listens, so the news may be of long ago.
    let (came, mut scanned_at) = (Instant::now(), feed.borrow().scanned_at.subscribe());
    if scanned_at.wait_for(|at| *at >= came).await.is_err() {
        return;
    }
    let since = if last_sent == 0 {
        feed.borrow().last()
    } else {
        last_sent
    };
    loop {
        let next = feed.borrow_and_update().after(last_sent, since);
        let block = if let Some((block, last)) = next {
            last_sent = last;
            block
        } else {
            tokio::select! {
                Ok(()) = feed.changed() => continue,
                () = sleep(HEARTBEAT_INTERVAL) => HEARTBEAT,
                () = to.closed() => return,
            }
        };
        if to.send_timeout(Ok(block), STALL_TIMEOUT).await.is_err() {
            return;
        }
    }
}

/// Looks at promotions for whoever listens, until the node stops.
pub(crate) async fn run_scanner(context: Arc<ServerContext>) {
    let mut phase = context.phase.clone();
    tokio::select! {
        () = scan_loop(&context) => {}
        () = wait_past_phase(&mut phase, Phase::Serving) => {}
    }
}

async fn scan_loop(context: &ServerContext) {
    let mut known = LastStates::default();
    loop {
        let started_at = Instant::now();
        if context.event_feed.receiver_count() > 0
            && let Some(states) = context.service.node().promotion_states().await
        {
            let now = context.service.now();
            let state_of = |id: &_| Some(context.service.read_view().get(id)?.state(now));
            let (changes, closed) = known.scan(states, state_of);
            // Part by part, for whoever reads waits meanwhile.
            for part in changes.chunks(MESSAGES_MAX) {
                let add =
                    |feed: &mut EventFeed| part.iter().for_each(|change| feed.add(change, now));
                context.event_feed.send_modify(add);
            }
            context.event_feed.send_if_modified(|feed| {
                feed.end_scan(&closed, started_at);
                false
            });
        }
        let pause = PAUSE_MAX.min(SCAN_PAUSE_FACTOR * started_at.elapsed());
        sleep(SCAN_INTERVAL.max(pause)).await;
    }
}
