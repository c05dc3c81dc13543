//! One connection. It sends steps and reads their responses in order.
//!
//! Invariant: every step that was sent is reported to the worker exactly once, with its response or
//! with [`ResponseStatus::NONE`] if the connection was lost. So every order has a ledger entry.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::pace::Turn;
use super::worker::Worker;
use crate::client::{Answer, Protocol};
use crate::failure::Failure;
use crate::workload::{Behaviour, Script, Step};

/// The initial size of the read buffer. It grows to fit larger responses.
const READ_BYTES: usize = 8 << 10;

/// The pause between reconnect attempts.
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);

/// How long to keep reconnecting to a target. This is longer than a node takes to restart.
const RECONNECT_WITHIN: Duration = Duration::from_mins(1);

/// The connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a buyer that disconnects without reading the response waits for it to arrive.
const MISSED_WITHIN: Duration = Duration::from_secs(1);

/// A request that awaits its response.
struct Flight {
    step: Step,
    /// The time from which its latency is measured.
    started: Instant,
    /// When it was sent.
    sent: Instant,
}

/// Why the exchange on a socket ended.
enum End {
    /// There is nothing more to send.
    Over,
    /// The workload closes the connection on purpose.
    Left,
    /// The connection failed, timed out or was closed by the server. Holds the error if a response
    /// was invalid.
    Lost(Option<String>),
}

/// One of a worker's connections.
pub(super) struct Connection<P> {
    worker: Rc<Worker>,
    target: SocketAddr,
    protocol: P,
    script: Script,
    /// Notified when a request is due in an open loop.
    wake: Rc<Notify>,
    /// Whether this connection is in the worker's queue of idle connections.
    waits: bool,
    flights: VecDeque<Flight>,
    answers: Vec<Answer>,
    out: Vec<u8>,
    /// The number of bytes of `out` that have been written.
    written: usize,
    input: Vec<u8>,
    /// The number of valid bytes in `input`.
    filled: usize,
}

/// Connects with `TCP_NODELAY`.
pub(super) async fn connect(target: SocketAddr) -> Result<TcpStream, Failure> {
    let connecting = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await;
    let connected = connecting.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let stream = connected.and_then(|stream| stream.set_nodelay(true).map(|()| stream));
    stream.map_err(|error| Failure::Connect(format!("cannot connect to {target}: {error}")))
}

impl<P: Protocol> Connection<P> {
    pub(super) fn new(worker: Rc<Worker>, target: SocketAddr, protocol: P, script: Script) -> Self {
        Self {
            worker,
            target,
            protocol,
            script,
            wake: Rc::new(Notify::new()),
            waits: false,
            flights: VecDeque::new(),
            answers: Vec::new(),
            out: Vec::new(),
            written: 0,
            input: vec![0; READ_BYTES],
            filled: 0,
        }
    }

    /// Sends requests and reads responses until the run is over. Reconnects if the connection is
    /// lost.
    pub(super) async fn run(mut self, mut stream: TcpStream) {
        loop {
            let end = self.converse(&mut stream).await;
            match end {
                End::Over => return,
                // Close with a reset. Otherwise thousands of sockets would stay in TIME_WAIT.
                End::Left => drop(stream.set_zero_linger()),
                End::Lost(broken) => self.worker.on_lost(broken),
            }
            drop(stream);
            self.give_up();
            match self.reconnect().await {
                Some(again) => stream = again,
                None => return,
            }
        }
    }

    /// Reconnects. Returns `None` if there is nothing left to send or the target stays unreachable.
    async fn reconnect(&self) -> Option<TcpStream> {
        let give_up_at = Instant::now() + RECONNECT_WITHIN;
        while Instant::now() < give_up_at {
            if self.worker.is_over() || self.script.is_done(&self.worker.desk().orders) {
                return None;
            }
            if let Ok(stream) = connect(self.target).await {
                return Some(stream);
            }
            sleep(RECONNECT_PAUSE).await;
        }
        None
    }

    async fn converse(&mut self, stream: &mut TcpStream) -> End {
        let (mut read, write) = stream.split();
        let timeout = self.worker.timeout();
        let watchdog = sleep(timeout);
        tokio::pin!(watchdog);
        loop {
            let turn = self.fill();
            if self.write(&write).is_err() {
                return End::Lost(None);
            }
            if let Some(behaviour) = self.leaves() {
                self.leave(behaviour, &mut read, &write).await;
                return End::Left;
            }
            if self.flights.is_empty() && turn == Turn::Over {
                return End::Over;
            }
            let may_start = self.waits;
            let unsent = self.written < self.out.len();
            tokio::select! {
                biased;
                got = read.read(&mut self.input[self.filled..]), if !self.flights.is_empty() => {
                    match got {
                        Ok(0) | Err(_) => return End::Lost(None),
                        Ok(bytes) => self.filled += bytes,
                    }
                    if let Err(broken) = self.read_answers() {
                        return End::Lost(Some(broken));
                    }
                }
                _ = write.writable(), if unsent => {}
                () = self.wake.notified(), if may_start => self.waits = false,
                () = watchdog.as_mut() => {
                    let oldest = self.flights.front().map(|flight| flight.sent);
                    let due = oldest.unwrap_or_else(Instant::now) + timeout;
                    if due <= Instant::now() {
                        return End::Lost(None);
                    }
                    watchdog.as_mut().reset(due.into());
                }
            }
        }
    }

    /// Encodes as many steps into the output buffer as may start now.
    fn fill(&mut self) -> Turn {
        if self.written == self.out.len() {
            self.out.clear();
            self.written = 0;
        }
        // Read the clock once, because encoding a request takes less than a microsecond.
        let now = Instant::now();
        let mut desk = self.worker.desk();
        loop {
            // Send nothing after a buyer who will disconnect, so that few other requests are lost.
            let full = self.flights.len() >= self.worker.pipeline() || self.leaves().is_some();
            if full {
                return Turn::Wait;
            }
            let started = match desk.pacer.turn(now) {
                Turn::Start(started) => started,
                Turn::Wait => {
                    if !self.waits {
                        self.waits = true;
                        desk.idle.push_back(self.wake.clone());
                    }
                    return Turn::Wait;
                }
                Turn::Over => return Turn::Over,
            };
            let Some(step) = self.script.next(&mut desk.orders) else {
                return Turn::Over;
            };
            desk.pacer.on_start();
            self.protocol.encode(&step, &mut self.out);
            self.flights.push_back(Flight {
                step,
                started,
                sent: now,
            });
        }
    }

    /// Writes until the buffer is empty or the socket would block.
    fn write(&mut self, write: &WriteHalf<'_>) -> io::Result<()> {
        while self.written < self.out.len() {
            match write.try_write(&self.out[self.written..]) {
                Ok(bytes) => self.written += bytes,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Decodes all complete responses in the input buffer.
    fn read_answers(&mut self) -> Result<(), String> {
        let now = Instant::now();
        let mut at = 0;
        while let Some(flight) = self.flights.front() {
            self.answers.clear();
            let input = &self.input[at..self.filled];
            if input.is_empty() {
                break;
            }
            let read = self.protocol.decode(&flight.step, input, &mut self.answers);
            match read {
                Ok(Some(bytes)) => at += bytes,
                Ok(None) => break,
                Err(broken) => return Err(broken.to_string()),
            }
            let flight = self.flights.pop_front().expect("it is the front");
            self.on_answers(&flight, Some(now));
        }
        if self.flights.is_empty() && at < self.filled {
            return Err("received a response without a request".to_owned());
        }
        self.input.copy_within(at..self.filled, 0);
        self.filled -= at;
        if self.filled == self.input.len() {
            self.input.resize(self.input.len() * 2, 0);
        }
        Ok(())
    }

    /// Reports a step's results to the worker and the step generator. `now` is `None` if no
    /// response arrived.
    fn on_answers(&mut self, flight: &Flight, now: Option<Instant>) {
        let ending = self
            .worker
            .on_answers(&flight.step, flight.started, now, &self.answers);
        self.script.on_end(&flight.step, ending);
    }

    /// The behaviour of the last buyer in flight, if that buyer will disconnect.
    fn leaves(&self) -> Option<Behaviour> {
        let Step::Grab { order } = self.flights.back()?.step else {
            return None;
        };
        let behaviour = self.worker.workload().behaviour(order);
        let leaves = matches!(behaviour, Behaviour::Leaves | Behaviour::MissesTheAnswer);
        leaves.then_some(behaviour)
    }

    async fn leave(&mut self, how: Behaviour, read: &mut ReadHalf<'_>, write: &WriteHalf<'_>) {
        while self.written < self.out.len() {
            let can = write.writable().await;
            if can.and_then(|()| self.write(write)).is_err() {
                return;
            }
        }
        if how == Behaviour::MissesTheAnswer {
            drop(tokio::time::timeout(MISSED_WITHIN, read.readable()).await);
        }
    }

    /// Reports all requests in flight on a lost connection as having no response.
    fn give_up(&mut self) {
        while let Some(flight) = self.flights.pop_front() {
            self.answers.clear();
            let none = std::iter::repeat_n(Answer::NONE, flight.step.answers());
            self.answers.extend(none);
            self.on_answers(&flight, None);
        }
        self.out.clear();
        self.written = 0;
        self.filled = 0;
    }
}
