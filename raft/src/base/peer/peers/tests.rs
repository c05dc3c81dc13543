//! Tests of requests: responses out of order, unsent requests, broken connections, and overload.

use std::sync::atomic::{AtomicBool, Ordering};

use qiang_engine::protocol;
use qiang_storage::{FIRST_START_FORMAT, FORMAT_VERSION};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, duplex, split};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{Instant, advance, sleep};

use super::*;
use crate::base::peer::dialler::BACKOFF_MIN;
use crate::base::peer::frame::{FRAME_BYTES_MAX, FrameWriter};
use crate::base::peer::handshake::receive_handshake;
use crate::base::peer::link::{QUEUE_MAX, SILENCE_MAX, transfer_time};
use crate::base::peer::{BoxFuture, Handler, Incoming, Responder, serve};
use crate::testing::empty_store;

const SOON: Duration = Duration::from_secs(5);

/// A handler that holds every request until the test takes it.
#[derive(Default)]
struct HoldingHandler {
    kept: Mutex<Vec<(Bytes, Responder)>>,
    came: Notify,
}

impl Handler for HoldingHandler {
    fn handle(&self, _: Incoming, _: u8, payload: Bytes, to: Responder) {
        self.kept.lock().expect("not poisoned").push((payload, to));
        self.came.notify_one();
    }
}

impl HoldingHandler {
    fn count(&self) -> usize {
        self.kept.lock().expect("not poisoned").len()
    }

    /// Waits for `count` requests and takes them.
    async fn take(&self, count: usize) -> Vec<(Bytes, Responder)> {
        while self.count() < count {
            self.came.notified().await;
        }
        self.kept.lock().expect("not poisoned").drain(..count).collect()
    }
}

/// Connects to a fake node 2.
struct Dialer {
    node: Arc<HoldingHandler>,
    credentials: Credentials,
    is_away: AtomicBool,
    /// The node completes the handshake, and then neither reads nor writes.
    is_frozen: AtomicBool,
    serving: Mutex<Vec<AbortHandle>>,
}

impl Dialer {
    /// Closes every connection.
    fn close(&self) {
        let serving = std::mem::take(&mut *self.serving.lock().expect("not poisoned"));
        serving.iter().for_each(AbortHandle::abort);
    }
}

impl Dial for Dialer {
    fn dial(&self, _: &str, _: TrafficClass) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        if self.is_away.load(Ordering::Relaxed) {
            return Box::pin(async { Err(io::Error::other("nobody is there")) });
        }
        let (here, mut there) = duplex(1 << 20);
        if self.is_frozen.load(Ordering::Relaxed) {
            let credentials = self.credentials.clone();
            tokio::spawn(async move {
                let request = receive_handshake(&mut there, &credentials).await;
                request.expect("a handshake");
                std::future::pending::<()>().await;
            });
            return Box::pin(async { Ok(Box::new(here) as Box<dyn Stream>) });
        }
        let served = serve(Box::new(there), self.credentials.clone(), self.node.clone());
        let serving = tokio::spawn(served).abort_handle();
        self.serving.lock().expect("not poisoned").push(serving);
        Box::pin(async { Ok(Box::new(here) as Box<dyn Stream>) })
    }
}

/// The links of node 1, and the dialer that leads to node 2.
fn links() -> (Peers, Arc<Dialer>) {
    links_of(Credentials::new("c", 1, 1), Credentials::new("c", 1, 2))
}

fn links_of(own: Credentials, other: Credentials) -> (Peers, Arc<Dialer>) {
    let dialer = Arc::new(Dialer {
        node: Arc::default(),
        credentials: other,
        is_away: AtomicBool::new(false),
        is_frozen: AtomicBool::new(false),
        serving: Mutex::default(),
    });
    let peers = Peers::new(own, dialer.clone());
    peers.set_address(2, "node-2:7500");
    (peers, dialer)
}

fn ask(peers: &Peers, payload: &[u8]) -> Call {
    peers.call(2, TrafficClass::Forward, 7, payload)
}

fn answer_all(requests: Vec<(Bytes, Responder)>, answer: &[u8]) {
    for (_, to) in requests {
        to.respond(answer);
    }
}

fn is_not_sent(answer: &Result<Bytes, CallError>) -> bool {
    matches!(answer, Err(CallError::NotSent(_)))
}

#[tokio::test]
async fn requests_arrive_in_order_and_responses_as_they_are_ready() {
    let (peers, dialer) = links();
    let calls: Vec<Call> = (0..100u8).map(|n| ask(&peers, &[n])).collect();
    let mut kept = dialer.node.take(100).await;
    assert!(kept.iter().map(|(payload, _)| payload[0]).eq(0..100));
    kept.reverse();
    for (payload, to) in kept {
        to.respond(&[payload[0], payload[0]]);
    }
    for (n, call) in (0..).zip(calls) {
        assert_eq!(call.with_timeout(SOON).await, Ok(Bytes::copy_from_slice(&[n, n])));
    }
}

#[tokio::test]
async fn a_deferred_response_is_delivered() {
    let (peers, dialer) = links();
    let call = ask(&peers, b"now or later");
    let (_, to) = dialer.node.take(1).await.pop().expect("one");
    let (tell, told) = oneshot::channel::<Bytes>();
    to.respond_with(async { told.await.expect("it is told") });
    tell.send(Bytes::from_static(b"later")).expect("it listens");
    assert_eq!(call.with_timeout(SOON).await, Ok(Bytes::from_static(b"later")));
}

#[tokio::test(start_paused = true)]
async fn a_request_to_an_unreachable_node_fails_at_once_as_not_sent() {
    let (peers, dialer) = links();
    dialer.is_away.store(true, Ordering::Relaxed);
    let calls = [ask(&peers, b"a"), ask(&peers, b"b")];
    for call in calls {
        assert!(is_not_sent(&call.await));
    }
    // During the backoff, requests fail without waiting.
    let now = Instant::now();
    assert!(is_not_sent(&ask(&peers, b"c").await));
    assert_eq!(Instant::now(), now);
    dialer.is_away.store(false, Ordering::Relaxed);
    advance(2 * BACKOFF_MIN).await;
    sleep(Duration::from_millis(1)).await;
    let call = ask(&peers, b"d");
    dialer.node.take(1).await.pop().expect("one").1.respond(b"e");
    assert_eq!(call.await, Ok(Bytes::from_static(b"e")));
}

#[tokio::test]
async fn sent_requests_fail_with_their_connection_and_the_link_reconnects() {
    let (peers, dialer) = links();
    let sent = ask(&peers, b"sent");
    let kept = dialer.node.take(1).await;
    dialer.close();
    assert_eq!(sent.await, Err(CallError::Broken));
    let call = ask(&peers, b"anew");
    // A response on a closed connection is discarded.
    answer_all(kept, b"late");
    dialer.node.take(1).await.pop().expect("one").1.respond(b"yes");
    assert_eq!(call.with_timeout(SOON).await, Ok(Bytes::from_static(b"yes")));
}

#[tokio::test]
async fn queued_requests_are_not_sent_in_the_next_incarnation() {
    let (peers, dialer) = links();
    let [past, recovery] =
        [TrafficClass::Control, TrafficClass::Recovery].map(|class| peers.call(2, class, 7, b"q"));
    dialer.credentials.set_incarnation(2);
    peers.begin_incarnation(2);
    answer_all(dialer.node.take(1).await, b"yes");
    assert!(is_not_sent(&past.with_timeout(SOON).await));
    assert_eq!(recovery.with_timeout(SOON).await, Ok(Bytes::from_static(b"yes")));
}

#[tokio::test]
async fn a_peer_accepted_just_before_the_next_incarnation_is_not_served() {
    let (node, credentials) = (Arc::new(HoldingHandler::default()), Credentials::new("c", 1, 2));
    let ((mut here, near), (far, there)) = (duplex(1 << 20), duplex(1));
    let serving = tokio::spawn(serve(Box::new(there), credentials.clone(), node.clone()));
    let ((mut requests, mut back), (mut responses, mut on)) = (split(near), split(far));
    tokio::spawn(async move { copy(&mut requests, &mut on).await });
    tokio::spawn(async move {
        // The handshake is accepted, and its response is partly sent.
        let first = responses.read_u8().await?;
        credentials.set_incarnation(2);
        back.write_u8(first).await?;
        copy(&mut responses, &mut back).await
    });
    let past = Credentials::new("c", 1, 1);
    let introduced = send_handshake(&mut here, &past, Some(2), TrafficClass::Control).await;
    introduced.expect("the handshake is accepted");
    let mut frame = FrameWriter::default();
    frame.push(1, 7, b"q");
    here.write_all(&frame.finish()).await.expect("it is sent");
    let ended = timeout(SOON, serving).await;
    assert_eq!(node.count(), 0, "a request of the old incarnation was handled");
    assert!(ended.is_ok(), "the connection stayed open");
}

#[tokio::test]
async fn a_connection_ends_with_its_incarnation_unless_it_serves_recovery() {
    let (peers, dialer) = links();
    let ask = |class| peers.call(2, class, 7, b"q");
    for class in [TrafficClass::Forward, TrafficClass::Recovery] {
        let call = ask(class);
        answer_all(dialer.node.take(1).await, b"yes");
        assert_eq!(call.with_timeout(SOON).await, Ok(Bytes::from_static(b"yes")));
    }
    dialer.credentials.set_incarnation(2);
    assert_eq!(ask(TrafficClass::Forward).with_timeout(SOON).await, Err(CallError::Broken));
    assert!(is_not_sent(&ask(TrafficClass::Forward).await));
    assert_eq!(dialer.node.count(), 0, "a request of the old incarnation was handled");
    let call = ask(TrafficClass::Recovery);
    answer_all(dialer.node.take(1).await, b"yes");
    assert_eq!(call.with_timeout(SOON).await, Ok(Bytes::from_static(b"yes")));
}

#[tokio::test]
async fn a_handler_can_close_the_connection_instead_of_responding() {
    let (peers, dialer) = links();
    let call = ask(&peers, b"what nobody may ask");
    dialer.node.take(1).await.pop().expect("one").1.close();
    assert_eq!(call.await, Err(CallError::Broken));
}

#[tokio::test(start_paused = true)]
async fn a_frozen_peer_times_out_even_while_requests_keep_coming() {
    for bytes in [10, 4 << 20] {
        let (peers, dialer) = links();
        dialer.is_frozen.store(true, Ordering::Relaxed);
        let (since, payload) = (Instant::now(), vec![7; bytes]);
        let first = ask(&peers, &payload);
        let talking = tokio::spawn(async move {
            loop {
                sleep(Duration::from_millis(100)).await;
                drop(ask(&peers, &payload));
            }
        });
        assert_eq!(first.await, Err(CallError::Broken), "{bytes} bytes");
        let waited = since.elapsed();
        assert!(waited < 2 * SILENCE_MAX, "{bytes} bytes: {waited:?}");
        talking.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_request_gets_extra_time_for_a_slow_link() {
    let (peers, dialer) = links();
    let payload = vec![7; 512 << 10];
    let large = ask(&peers, &payload);
    let asked = dialer.node.take(1).await;
    sleep(SILENCE_MAX + transfer_time(payload.len()) / 2).await;
    answer_all(asked, b"here");
    assert_eq!(large.await, Ok(Bytes::from_static(b"here")));
    // Afterwards the normal timeout applies again.
    let since = Instant::now();
    let small = ask(&peers, b"hello?");
    let _kept = dialer.node.take(1).await;
    assert_eq!(small.await, Err(CallError::Broken));
    assert!(since.elapsed() < 2 * SILENCE_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_is_silent_with_outstanding_requests_is_closed() {
    let (peers, dialer) = links();
    let since = Instant::now();
    let call = ask(&peers, b"hello?");
    let _kept = dialer.node.take(1).await;
    assert_eq!(call.await, Err(CallError::Broken));
    let waited = since.elapsed();
    assert!((SILENCE_MAX..2 * SILENCE_MAX).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn reading_pauses_at_the_in_flight_limit_and_resumes_later() {
    /// Enough for the in-flight limit, one more frame, and some that must wait.
    const CROWD: usize = 15_000;
    let (peers, dialer) = links();
    let payload = [0; 100];
    let calls: Vec<Call> = (0..CROWD).map(|_| ask(&peers, &payload)).collect();
    let mut kept = dialer.node.take(8_192).await;
    sleep(Duration::from_millis(50)).await;
    let more = dialer.node.count();
    assert!(more < 4_000, "{more} further requests are in flight");
    kept.extend(dialer.node.take(more).await);
    answer_all(kept, b"yes");
    let rest = dialer.node.take(CROWD - 8_192 - more).await;
    answer_all(rest, b"yes");
    for call in calls {
        assert_eq!(call.with_timeout(SOON).await, Ok(Bytes::from_static(b"yes")));
    }
}

#[tokio::test]
async fn a_request_that_exceeds_the_queue_or_the_frame_size_is_not_sent() {
    let (peers, _dialer) = links();
    // Nothing is sent during this loop, because the runtime has one thread.
    let calls: Vec<Call> = (0..=QUEUE_MAX).map(|_| ask(&peers, b"q")).collect();
    let last = calls.into_iter().next_back().expect("many");
    assert!(is_not_sent(&last.await));
    let long = vec![0; FRAME_BYTES_MAX];
    assert!(is_not_sent(&ask(&peers, &long).await));
}

#[tokio::test]
async fn closing_the_links_fails_all_requests() {
    let (peers, dialer) = links();
    let sent = ask(&peers, b"sent");
    let _kept = dialer.node.take(1).await;
    let waiting = ask(&peers, b"waiting");
    peers.close();
    assert_eq!(sent.await, Err(CallError::Broken));
    assert!(is_not_sent(&waiting.await));
}

#[tokio::test(start_paused = true)]
async fn keepalives_keep_a_slow_request_from_timing_out() {
    let (peers, dialer) = links();
    let call = peers.call(2, TrafficClass::Bulk, 7, b"take in a snapshot");
    let (_, to) = dialer.node.take(1).await.pop().expect("one");
    sleep(10 * SILENCE_MAX).await;
    to.respond(b"done");
    assert_eq!(call.with_timeout(SOON).await, Ok(Bytes::from_static(b"done")));
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_is_closed() {
    let (here, there) = duplex(1 << 20);
    let credentials = Credentials::new("c", 1, 2);
    let served =
        tokio::spawn(serve(Box::new(there), credentials, Arc::new(HoldingHandler::default())));
    let mut stream: Box<dyn Stream> = Box::new(here);
    let own = Credentials::new("c", 1, 1);
    let response = send_handshake(stream.as_mut(), &own, Some(2), TrafficClass::Log).await;
    response.expect("the handshake is accepted");
    sleep(Duration::from_mins(30)).await;
    assert!(served.is_finished(), "the idle connection is still open");
}

#[tokio::test]
async fn both_sides_persist_a_newer_protocol_before_any_message_passes() {
    for first in 0..2 {
        let stores = [empty_store(), empty_store()];
        let [own, other] = stores.each_ref().map(|(_, store)| Credentials::of(store));
        let (peers, dialer) = links_of(own.clone(), other.clone());
        // Both stores belong to a node with id 1.
        peers.set_address(1, "node-1:7500");
        let formats = || stores.each_ref().map(|(_, store)| store.format());
        let ahead = peers.with_newest_protocol();
        let asked = ahead.call_address("node-1:7500", 10, b"", SOON);
        let answered = async { answer_all(dialer.node.take(1).await, b"") };
        tokio::join!(asked, answered).0.expect("it knows the newest");
        assert_eq!(formats(), [FIRST_START_FORMAT; 2], "a probe upgrades nothing");

        let active = [&own, &other][first].upgrade_protocol(protocol::NEWEST).await;
        active.expect("it is persisted");
        let _call = peers.call(1, TrafficClass::Log, 1, b"newer");
        dialer.node.take(1).await;
        assert_eq!(formats(), [FORMAT_VERSION; 2]);
        for (_, store) in &stores {
            assert_eq!(Credentials::of(store).active_protocol(), protocol::NEWEST);
        }
    }
}

/// This happens if a node is rolled back just after it reported support for the newer protocol.
#[tokio::test(start_paused = true)]
async fn no_newer_message_is_exchanged_with_an_older_binary_in_either_direction() {
    for older in 0..2 {
        let sides = [1, 2].map(|node| Credentials::new("c", 1, node));
        sides[older].set_protocols(protocol::OLDEST..=protocol::PREVIOUS);
        let (peers, dialer) = links_of(sides[0].clone(), sides[1].clone());
        let in_flight = ask(&peers, b"older");
        let kept = dialer.node.take(1).await;
        let active = sides[1 - older].upgrade_protocol(protocol::NEWEST).await;
        active.expect("nothing is to be written");
        if older == 0 {
            answer_all(kept, b"newer");
            assert_eq!(in_flight.with_timeout(SOON).await, Err(CallError::Broken));
        }
        let refused = ask(&peers, b"newer").with_timeout(SOON).await;
        assert!(is_not_sent(&refused), "{refused:?}");
        assert!(format!("{refused:?}").contains("speaks protocol"), "{refused:?}");
        assert_eq!(dialer.node.count(), 0);
    }
}
