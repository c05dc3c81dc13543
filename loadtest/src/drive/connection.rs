//! One connection of the plan. It sends requests and reads their responses in order.
//!
//! It normally has one target. If the workload imitates the client libraries, it has a socket to
//! every target. Promotion reads then rotate over the sockets, and the first socket gets the grabs.
//! `purchase` has no reads, so it has a socket only to the first reachable target.
//!
//! Invariant: every request that was sent is reported to the worker exactly once, with its response
//! or with [`ResponseStatus::NONE`] if the connection was lost. So every order has a ledger entry.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::time::sleep;

use super::pace::PaceDecision;
use super::worker::LoadWorker;
use crate::client::{Codec, Endpoint, ResponseStatus, Transport};
use crate::workload::{Behaviour, LoadStep, StepGenerator};

/// The pause between reconnect attempts.
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);

/// How long to keep reconnecting to a target. This is longer than a node takes to restart.
const RECONNECT_TIMEOUT: Duration = Duration::from_mins(1);

/// Some simulated buyers wait for their response and then disconnect without reading it. This is
/// the longest that they wait.
const DROPPED_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The targets of one connection, with their open sockets.
pub(super) type OpenTargets = Vec<(Endpoint, Option<Transport>)>;

/// A request that awaits its response.
struct InFlightRequest {
    step: LoadStep,
    /// The index of the socket that it was sent on.
    socket: usize,
    /// The time from which its latency is measured.
    started: Instant,
    /// When it was sent.
    sent: Instant,
}

/// An open socket and its buffers.
struct Socket {
    /// The index of its target.
    target: usize,
    transport: Transport,
    /// Encoded requests that have not been passed to the transport yet.
    out: Vec<u8>,
    /// Received bytes.
    input: Vec<u8>,
    /// The length of the start of `input` that has been decoded.
    decoded: usize,
}

impl Socket {
    fn new(target: usize, transport: Transport) -> Self {
        Self { target, transport, out: Vec::new(), input: Vec::new(), decoded: 0 }
    }
}

/// Why the exchange on the sockets ended.
enum ConnectionEnd {
    /// There is nothing more to send.
    Finished,
    /// The workload closes the connection on purpose.
    Dropped,
    /// The connection failed, timed out or was closed by the server. Holds the error if a response
    /// was invalid.
    Lost(Option<String>),
}

/// One of a worker's connections.
pub(super) struct LoadConnection<P> {
    worker: Rc<LoadWorker>,
    targets: Vec<(Endpoint, P)>,
    /// The sockets to the reachable targets, in the order of `targets`.
    sockets: Vec<Socket>,
    /// The number of promotion reads sent so far.
    reads: usize,
    generator: StepGenerator,
    /// Notified when a request is due in an open loop.
    wake: Rc<Notify>,
    /// Whether this connection is in the worker's queue of idle connections.
    is_idle: bool,
    in_flight: VecDeque<InFlightRequest>,
    responses: Vec<ResponseStatus>,
}

impl<P: Codec> LoadConnection<P> {
    /// Takes over the open sockets to the connection's targets.
    pub(super) fn new(
        worker: Rc<LoadWorker>,
        opened: OpenTargets,
        codec: impl Fn(&Endpoint) -> P,
        generator: StepGenerator,
    ) -> Self {
        let mut targets = Vec::new();
        let mut sockets = Vec::new();
        for (target, transport) in opened {
            sockets.extend(transport.map(|open| Socket::new(targets.len(), open)));
            let codec = codec(&target);
            targets.push((target, codec));
        }

        Self {
            worker,
            targets,
            sockets,
            reads: 0,
            generator,
            wake: Rc::new(Notify::new()),
            is_idle: false,
            in_flight: VecDeque::new(),
            responses: Vec::new(),
        }
    }

    /// Sends requests and reads responses until the run is over. If a socket is lost, all are
    /// opened again.
    pub(super) async fn run(mut self) {
        while !self.sockets.is_empty() {
            match self.exchange().await {
                ConnectionEnd::Finished => return,
                // Close with a reset. Otherwise thousands of sockets would stay in TIME_WAIT.
                ConnectionEnd::Dropped => {
                    drop(self.sockets[0].transport.socket().set_zero_linger());
                }
                ConnectionEnd::Lost(broken) => self.worker.on_lost(broken),
            }

            self.sockets.clear();
            self.fail_in_flight();
            self.reconnect().await;
        }
    }

    /// Opens a socket to each reachable target. It opens none if there is nothing left to send, or
    /// if all targets stay unreachable.
    async fn reconnect(&mut self) {
        let deadline = Instant::now() + RECONNECT_TIMEOUT;
        while Instant::now() < deadline {
            if self.worker.is_over() || self.generator.is_done(&self.worker.state().orders) {
                return;
            }

            for (index, (target, codec)) in self.targets.iter_mut().enumerate() {
                if let Ok(transport) = target.connect().await {
                    codec.on_reconnect();
                    self.sockets.push(Socket::new(index, transport));
                    if self.worker.workload().name.uses_one_socket() {
                        break;
                    }
                }
            }

            if !self.sockets.is_empty() {
                return;
            }
            sleep(RECONNECT_PAUSE).await;
        }
    }

    async fn exchange(&mut self) -> ConnectionEnd {
        let timeout = self.worker.timeout();
        let watchdog = sleep(timeout);
        tokio::pin!(watchdog);
        loop {
            let decision = self.fill();
            for socket in &mut self.sockets {
                if socket.transport.send(&mut socket.out).is_err() {
                    return ConnectionEnd::Lost(None);
                }
            }

            if let Some(behaviour) = self.disconnects() {
                disconnect(behaviour, &mut self.sockets[0].transport).await;
                return ConnectionEnd::Dropped;
            }
            if self.in_flight.is_empty() && decision == PaceDecision::Finished {
                return ConnectionEnd::Finished;
            }

            let may_start = self.is_idle;
            let awaited = self.in_flight.front().map(|request| request.socket);
            let socket = &mut self.sockets[awaited.unwrap_or(0)];
            tokio::select! {
                biased;
                received = socket.transport.receive(&mut socket.input), if awaited.is_some() => {
                    if received.is_err() {
                        return ConnectionEnd::Lost(None);
                    }
                    if let Err(broken) = self.read_responses() {
                        return ConnectionEnd::Lost(Some(broken));
                    }
                }
                () = self.wake.notified(), if may_start => self.is_idle = false,
                () = watchdog.as_mut() => {
                    let oldest = self.in_flight.front().map(|request| request.sent);
                    let due = oldest.unwrap_or_else(Instant::now) + timeout;
                    if due <= Instant::now() {
                        return ConnectionEnd::Lost(None);
                    }
                    watchdog.as_mut().reset(due.into());
                }
            }
        }
    }

    /// Encodes requests into the output buffers, until the pipeline is full or no further request
    /// is due.
    fn fill(&mut self) -> PaceDecision {
        // Read the clock once, because encoding a request takes less than a microsecond.
        let now = Instant::now();
        let mut state = self.worker.state();

        loop {
            // If the last request's buyer will disconnect, send nothing more for now. This limits
            // how many other requests the disconnect loses.
            let is_full =
                self.in_flight.len() >= self.worker.pipeline() || self.disconnects().is_some();
            if is_full {
                return PaceDecision::Wait;
            }

            let started = match state.pacer.decide(now) {
                PaceDecision::Start(started) => started,
                PaceDecision::Wait => {
                    if !self.is_idle {
                        self.is_idle = true;
                        state.idle.push_back(self.wake.clone());
                    }
                    return PaceDecision::Wait;
                }
                PaceDecision::Finished => return PaceDecision::Finished,
            };

            let Some(step) = self.generator.next(&mut state.orders) else {
                return PaceDecision::Finished;
            };
            state.pacer.on_start();

            let socket = if matches!(step, LoadStep::ReadPromotion { .. }) {
                self.reads += 1;
                self.reads % self.sockets.len()
            } else {
                0
            };
            let Socket { target, out, .. } = &mut self.sockets[socket];
            self.targets[*target].1.encode(&step, out);
            self.in_flight.push_back(InFlightRequest { step, socket, started, sent: now });
        }
    }

    /// Decodes responses in the order of their requests, until one is incomplete.
    fn read_responses(&mut self) -> Result<(), String> {
        let now = Instant::now();
        while let Some(request) = self.in_flight.front() {
            self.responses.clear();
            let socket = &mut self.sockets[request.socket];
            let input = &socket.input[socket.decoded..];
            if input.is_empty() {
                break;
            }

            let codec = &mut self.targets[socket.target].1;
            match codec.decode(&request.step, input, &mut self.responses) {
                Ok(Some(bytes)) => socket.decoded += bytes,
                Ok(None) => break,
                Err(broken) => return Err(broken.to_string()),
            }

            let request = self.in_flight.pop_front().expect("it is the front");
            self.on_responses(&request, Some(now));
        }

        for socket in &mut self.sockets {
            socket.input.drain(..std::mem::take(&mut socket.decoded));
            if self.in_flight.is_empty() && !socket.input.is_empty() {
                return Err("received a response without a request".to_owned());
            }
        }
        Ok(())
    }

    /// Reports a request's results to the worker and the request generator. `now` is `None` if no
    /// response arrived.
    fn on_responses(&mut self, request: &InFlightRequest, now: Option<Instant>) {
        let step_result =
            self.worker.on_responses(&request.step, request.started, now, &self.responses);
        self.generator.on_end(&request.step, step_result);
        self.generator.queue_settles(&request.step, &self.responses);
    }

    /// How the buyer of the last request sent will disconnect, or `None` if that buyer stays
    /// connected.
    fn disconnects(&self) -> Option<Behaviour> {
        let LoadStep::Grab { order } = self.in_flight.back()?.step else {
            return None;
        };
        let behaviour = self.worker.workload().behaviour(order);
        let disconnects = matches!(behaviour, Behaviour::Disconnects | Behaviour::DropsResponse);
        disconnects.then_some(behaviour)
    }

    /// Reports all requests in flight on a lost connection as having no response.
    fn fail_in_flight(&mut self) {
        while let Some(request) = self.in_flight.pop_front() {
            self.responses.clear();
            self.responses
                .extend(std::iter::repeat_n(ResponseStatus::NONE, request.step.responses()));
            self.on_responses(&request, None);
        }
    }
}

/// Sends the queued requests and waits as long as a buyer with this behaviour does.
async fn disconnect(behaviour: Behaviour, stream: &mut Transport) {
    if stream.flush().await.is_ok() && behaviour == Behaviour::DropsResponse {
        let arrival = stream.socket().readable();
        drop(tokio::time::timeout(DROPPED_RESPONSE_TIMEOUT, arrival).await);
    }
}
