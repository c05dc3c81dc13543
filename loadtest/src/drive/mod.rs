//! Runs a workload on worker threads, each with its own connections.
//!
//! Invariant: the clock starts after all connections are established, so connecting is never
//! measured.

mod connection;
mod pace;
mod worker;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Barrier, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use hyper::header::HeaderValue;
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::task::LocalSet;

pub use pace::Pace;

use connection::{Connection, connect};
use pace::Pacer;
use worker::{Desk, Worker};

use crate::client::Protocol;
use crate::failure::Failure;
use crate::ledger::{Ledger, Stripe};
use crate::record::{Record, Recorder, Second, Seconds, Window};
use crate::workload::{Orders, Script, Workload};

/// The interval between progress updates.
const TOLD_EVERY: Duration = Duration::from_millis(100);

/// The delay between the last connection and the first request, so that every worker learns the
/// start time first.
const LEAD: Duration = Duration::from_millis(20);

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The workload.
    pub workload: Arc<Workload>,
    /// The target addresses. Connections are assigned to them round-robin.
    pub targets: Vec<SocketAddr>,
    /// The value of the `Authorization` header, if the targets require a token.
    pub authorization: Option<HeaderValue>,
    /// The total number of connections over all targets and workers.
    pub connections: usize,
    /// The maximum number of requests in flight on one connection.
    pub pipeline: usize,
    /// Closed or open loop.
    pub pace: Pace,
    /// The number of worker threads.
    pub workers: usize,
    /// The warm-up before the measurement.
    pub warm_up: Duration,
    /// When the run ends.
    pub limit: Limit,
    /// The response timeout. A connection that times out is closed and reopened.
    pub timeout: Duration,
    /// Set to end the run early.
    pub stop: Arc<AtomicBool>,
}

/// When a run ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// After this duration, excluding the warm-up.
    Duration(Duration),
    /// After this many orders.
    Orders(u64),
}

/// The result of running a workload.
#[derive(Debug)]
pub struct Driven {
    /// The client's record of every order.
    pub ledger: Ledger,
    /// The measurements of the whole run.
    pub record: Record,
    /// The measurements per second.
    pub seconds: Seconds,
    /// The length of the measured window.
    pub measured: Duration,
}

/// Receives progress updates during a run.
pub trait Watch {
    /// Called with the time at which the measured window starts.
    fn on_start(&mut self, from: Instant);
    /// Called periodically with the measurements so far.
    fn on_seconds(&mut self, seconds: &Seconds);
}

/// Runs the plan. `protocol` creates the codec for each connection to a target.
///
/// # Errors
/// An initial connection failed, or a runtime or timer could not be created.
pub fn drive<P: Protocol + 'static>(
    plan: &Plan,
    protocol: &(impl Fn(SocketAddr) -> P + Sync),
    watch: &mut impl Watch,
) -> Result<Driven, Failure> {
    let start = OnceLock::new();
    // The workers and this thread meet twice: when all are connected, and when the start time is
    // set.
    let barrier = Barrier::new(plan.workers + 1);
    let (past, seconds) = channel();
    thread::scope(|scope| {
        let mut workers = Vec::new();
        for number in 0..plan.workers {
            let share = Share {
                plan,
                number,
                start: &start,
                barrier: &barrier,
                past: past.clone(),
            };
            let run = move || share.run(protocol);
            let named = thread::Builder::new().name(format!("load-{number}"));
            let handle = named.spawn_scoped(scope, run);
            workers.push(handle.expect("a worker thread can be spawned"));
        }
        drop(past);
        barrier.wait();
        let begins = Instant::now() + LEAD;
        start.set(begins).expect("it is set once");
        let from = begins + plan.warm_up;
        barrier.wait();
        watch.on_start(from);
        let mut all = Seconds::default();
        loop {
            match seconds.recv_timeout(TOLD_EVERY) {
                Ok(second) => all.add(second),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            watch.on_seconds(&all);
        }
        let mut record: Option<Record> = None;
        let mut stripes = Vec::new();
        for worker in workers {
            let (stripe, figures) = worker.join().expect("a worker does not panic")?;
            stripes.push(stripe);
            match &mut record {
                Some(record) => record.merge(figures),
                None => record = Some(figures),
            }
        }
        let record = record.expect("there is a worker");
        let answered = record.last.unwrap_or(from) - from;
        let measured = match plan.limit {
            // The window is shorter if the run was stopped early, and longer if scheduled requests
            // got late responses. Time without responses counts too.
            Limit::Duration(duration) => duration.min(from.elapsed()).max(answered),
            Limit::Orders(_) => answered,
        };
        Ok(Driven {
            ledger: Ledger::new(stripes),
            record,
            seconds: all,
            measured,
        })
    })
}

/// The inputs of one worker thread.
struct Share<'a> {
    plan: &'a Plan,
    number: usize,
    start: &'a OnceLock<Instant>,
    barrier: &'a Barrier,
    past: Sender<Second>,
}

impl Share<'_> {
    fn run<P: Protocol + 'static>(
        self,
        protocol: &impl Fn(SocketAddr) -> P,
    ) -> Result<(Stripe, Record), Failure> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| {
            Failure::Server(format!(
                "cannot create a worker's async runtime: {error}"
            ))
        });
        let local = LocalSet::new();
        let streams = runtime.and_then(|runtime| {
            let streams = local.block_on(&runtime, self.connect_all())?;
            Ok((runtime, streams))
        });
        // A worker that failed to connect must still pass the barriers, or the others would block
        // for ever.
        self.barrier.wait();
        self.barrier.wait();
        let (runtime, streams) = streams?;
        let begins = *self.start.get().expect("it is set between the barriers");
        local.block_on(&runtime, self.drive(streams, begins, protocol))
    }

    async fn connect_all(&self) -> Result<Vec<(usize, SocketAddr, TcpStream)>, Failure> {
        let mut streams = Vec::new();
        for number in (self.number..self.plan.connections).step_by(self.plan.workers) {
            let target = self.plan.targets[number % self.plan.targets.len()];
            streams.push((number, target, connect(target).await?));
        }
        Ok(streams)
    }

    async fn drive<P: Protocol + 'static>(
        self,
        streams: Vec<(usize, SocketAddr, TcpStream)>,
        begins: Instant,
        protocol: &impl Fn(SocketAddr) -> P,
    ) -> Result<(Stripe, Record), Failure> {
        let plan = self.plan;
        let (number, workers) = (self.number as u64, plan.workers as u64);
        let from = begins + plan.warm_up;
        let (until, orders) = match plan.limit {
            Limit::Duration(duration) => (Some(from + duration), u64::MAX),
            Limit::Orders(orders) => {
                let mine = orders / workers + u64::from(number < orders % workers);
                (None, mine)
            }
        };
        tokio::time::sleep_until(begins.into()).await;
        let window = Window {
            from,
            until,
            by_due: matches!(plan.pace, Pace::Open { .. }),
        };
        let desk = Desk {
            orders: Orders::new(number, workers, orders),
            recorder: Recorder::new(window, self.past),
            pacer: Pacer::new(plan.pace, number, workers, begins, until),
            idle: VecDeque::new(),
        };
        let worker = Rc::new(Worker::new(
            desk,
            plan.workload.clone(),
            plan.pipeline,
            plan.timeout,
            until,
            plan.stop.clone(),
        ));
        let mut connections = Vec::new();
        for (number, target, stream) in streams {
            let script = Script::new(plan.workload.clone(), number as u64);
            let connection = Connection::new(worker.clone(), target, protocol(target), script);
            connections.push(tokio::task::spawn_local(connection.run(stream)));
        }
        let clock = matches!(plan.pace, Pace::Open { .. }).then(|| {
            let worker = worker.clone();
            tokio::task::spawn_local(async move { worker.run_clock().await })
        });
        for connection in connections {
            connection.await.expect("a connection does not panic");
        }
        if let Some(clock) = clock {
            clock.abort();
            if let Ok(Err(error)) = clock.await {
                let message = format!("the request timer failed: {error}");
                return Err(Failure::Server(message));
            }
        }
        let worker = Rc::into_inner(worker).expect("its connections have ended");
        let desk = worker.into_desk();
        Ok((desk.orders.into_stripe(), desk.recorder.finish()))
    }
}
