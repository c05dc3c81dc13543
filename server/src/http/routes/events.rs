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
use crate::api::news::{LastStates, MESSAGES_MAX, News};
use crate::api::reply::response::{Media, Outcome, Reply};
use crate::api::reply::streamed::{Block, STALLED_AFTER};
use crate::api::request::Asked;
use crate::api::request::query::Query;
use crate::api::{Http, Phase, past};

/// How often states are looked at, which is how late a message may be.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// How many times as long as a look took there is none: with very many promotions looks are rarer,
/// and cost a twentieth of a core.
const PAUSE_TO_LOOK: u32 = 19;

/// The longest pause: a look takes long also where another node is slow to answer.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// How often a listener gets a comment where there is nothing to tell: proxies
/// close what is silent for a minute.
const BEAT_EVERY: Duration = Duration::from_secs(15);

/// What says nothing to a listener.
const COMMENT: Bytes = Bytes::from_static(b":\n\n");

/// The header in which a listener that comes back says what it has heard.
const LAST_EVENT_ID: &str = "last-event-id";

/// Begins to tell a listener what it has not heard yet.
pub(crate) fn listen(http: &Http, asked: Asked<'_>) -> Outcome {
    Query::parse(asked.query)?.finish()?;
    let news = http.news.subscribe();
    let id = asked.headers.get(LAST_EVENT_ID);
    let id = id.and_then(|id| id.to_str().ok());
    let heard = id.map_or(0, |id| news.borrow().number_of(id));
    let (to, body) = mpsc::channel(1);
    let mut phase = http.phase.clone();
    let end = to.clone();
    let probes = asked.line.probes();
    tokio::spawn(async move {
        tokio::select! {
            () = tell(news, heard, to) => {}
            () = probe(probes, &end) => {}
            () = past(&mut phase, Phase::Serving) => {
                let _ = end.send_timeout(Ok(Bytes::new()), STALLED_AFTER).await;
            }
        }
    });
    Ok(Reply::streamed(200, Media::EventStream, body))
}

/// Has the connection of a listener fail that has left.
async fn probe(mut probes: Probes, to: &mpsc::Sender<Block>) {
    loop {
        probes.next().await;
        if to.send(Ok(COMMENT)).await.is_err() {
            return;
        }
    }
}

/// Tells a listener what comes after number `heard`, until it leaves or reads nothing any more.
async fn tell(mut news: watch::Receiver<News>, mut heard: u64, to: mpsc::Sender<Block>) {
    // Nothing is looked at while nobody listens, so the news may be of long ago.
    let (came, mut looked_at) = (Instant::now(), news.borrow().looked_at.subscribe());
    if looked_at.wait_for(|at| *at >= came).await.is_err() {
        return;
    }
    let since = if heard == 0 {
        news.borrow().last()
    } else {
        heard
    };
    loop {
        let next = news.borrow_and_update().after(heard, since);
        let block = if let Some((block, last)) = next {
            heard = last;
            block
        } else {
            tokio::select! {
                Ok(()) = news.changed() => continue,
                () = sleep(BEAT_EVERY) => COMMENT,
                () = to.closed() => return,
            }
        };
        if to.send_timeout(Ok(block), STALLED_AFTER).await.is_err() {
            return;
        }
    }
}

/// Looks at promotions for whoever listens, until the node stops.
pub(crate) async fn run_looks(http: Arc<Http>) {
    let mut phase = http.phase.clone();
    tokio::select! {
        () = look_on(&http) => {}
        () = past(&mut phase, Phase::Serving) => {}
    }
}

async fn look_on(http: &Http) {
    let mut known = LastStates::default();
    loop {
        let began = Instant::now();
        if http.news.receiver_count() > 0
            && let Some(states) = http.service.node().promotion_states().await
        {
            let now = http.service.now();
            let state_of = |id: &_| Some(http.service.read_view().get(id)?.state(now));
            let (changes, past) = known.look(states, state_of);
            // Part by part, for whoever reads waits meanwhile.
            for part in changes.chunks(MESSAGES_MAX) {
                let add = |news: &mut News| part.iter().for_each(|change| news.add(change, now));
                http.news.send_modify(add);
            }
            http.news.send_if_modified(|news| {
                news.end_look(&past, began);
                false
            });
        }
        let pause = PAUSE_MAX.min(PAUSE_TO_LOOK * began.elapsed());
        sleep(LOOK_EVERY.max(pause)).await;
    }
}
