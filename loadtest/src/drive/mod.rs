//! Runs a workload on worker threads, each with its own connections.
//!
//! Invariant: the clock starts after all connections are established, so connecting is never
//! measured.

mod connection;
mod pace;
mod worker;

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Barrier, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use tokio::runtime::Builder;
use tokio::task::LocalSet;

pub use pace::Pace;

use connection::{LoadConnection, OpenTargets};
use pace::Pacer;
use worker::{LoadWorker, WorkerState};

use crate::client::{Codec, Endpoint};
use crate::error::LoadTestError;
use crate::ledger::{RunLedger, WorkerLedger};
use crate::record::{MeasuredWindow, MeasurementRecorder, Measurements, SecondStats, TimeSeries};
use crate::workload::{OrderSource, StepGenerator, Workload};

/// The interval between progress updates.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The delay between the last connection and the first request, so that every worker learns the
/// start time first.
const START_DELAY: Duration = Duration::from_millis(20);

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct LoadPlan {
    /// The workload.
    pub workload: Arc<Workload>,
    /// The targets, which all speak the same protocol. Connections are assigned round-robin.
    /// If the workload imitates the client libraries, every connection uses all targets, and the
    /// first target gets the grabs.
    pub targets: Vec<Endpoint>,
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
    pub limit: RunLimit,
    /// The response timeout. A connection that times out is closed and reopened.
    pub timeout: Duration,
    /// Set to end the run early.
    pub stop: Arc<AtomicBool>,
}

impl LoadPlan {
    /// The targets of connection number `connection`.
    fn targets_of(&self, connection: usize) -> &[Endpoint] {
        if self.workload.name.imitates_libraries() {
            &self.targets
        } else {
            std::slice::from_ref(&self.targets[connection % self.targets.len()])
        }
    }
}

/// When a run ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunLimit {
    /// After this duration, excluding the warm-up.
    Duration(Duration),
    /// After this many orders.
    Orders(u64),
}

/// The result of running a workload.
#[derive(Debug)]
pub struct DriveResult {
    /// The client's record of every order.
    pub ledger: RunLedger,
    /// The measurements of the whole run.
    pub record: Measurements,
    /// The measurements per second.
    pub seconds: TimeSeries,
    /// The length of the measured window.
    pub measured: Duration,
}

/// Receives progress updates during a run.
pub trait ProgressObserver {
    /// Called when all connections are open. No request is sent before it returns.
    fn on_connected(&mut self) {}
    /// Called with the time at which the measured window starts.
    fn on_start(&mut self, from: Instant);
    /// Called periodically with the measurements so far.
    fn on_seconds(&mut self, seconds: &TimeSeries);
    /// Called after the last response.
    fn on_end(&mut self) {}
}

/// Runs the plan. `codec` creates the codec for each connection to a target.
///
/// # Errors
/// An initial connection failed, or a runtime or timer could not be created.
pub fn drive<P: Codec + 'static>(
    plan: &LoadPlan,
    codec: &(impl Fn(&Endpoint) -> P + Sync),
    progress: &mut impl ProgressObserver,
) -> Result<DriveResult, LoadTestError> {
    let start = OnceLock::new();
    // The workers and this thread wait at the barrier twice: until all workers are connected, and
    // until the start time is set.
    let barrier = Barrier::new(plan.workers + 1);
    let (completed_seconds, seconds) = channel();

    thread::scope(|scope| {
        let mut workers = Vec::new();
        for number in 0..plan.workers {
            let setup = WorkerSetup {
                plan,
                number,
                start: &start,
                barrier: &barrier,
                completed_seconds: completed_seconds.clone(),
            };
            let handle = thread::Builder::new()
                .name(format!("load-{number}"))
                .spawn_scoped(scope, move || setup.run(codec))
                .expect("a worker thread can be spawned");
            workers.push(handle);
        }
        drop(completed_seconds);

        barrier.wait();
        progress.on_connected();
        let starts_at = Instant::now() + START_DELAY;
        start.set(starts_at).expect("it is set once");
        let from = starts_at + plan.warm_up;
        barrier.wait();
        progress.on_start(from);

        let mut series = TimeSeries::default();
        loop {
            match seconds.recv_timeout(PROGRESS_INTERVAL) {
                Ok(second) => series.add(second),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            progress.on_seconds(&series);
        }

        let mut record: Option<Measurements> = None;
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

        let last_response = record.last.unwrap_or(from) - from;
        let measured = match plan.limit {
            // The measured time is shorter than planned if the run was stopped early. It is longer
            // if scheduled requests got late responses. It includes periods without responses.
            RunLimit::Duration(duration) => duration.min(from.elapsed()).max(last_response),
            RunLimit::Orders(_) => last_response,
        };

        progress.on_end();
        Ok(DriveResult { ledger: RunLedger::new(stripes), record, seconds: series, measured })
    })
}

/// The inputs of one worker thread.
struct WorkerSetup<'a> {
    plan: &'a LoadPlan,
    number: usize,
    start: &'a OnceLock<Instant>,
    barrier: &'a Barrier,
    completed_seconds: Sender<SecondStats>,
}

impl WorkerSetup<'_> {
    fn run<P: Codec + 'static>(
        self,
        codec: &impl Fn(&Endpoint) -> P,
    ) -> Result<(WorkerLedger, Measurements), LoadTestError> {
        let runtime = Builder::new_current_thread().enable_all().build().map_err(|error| {
            LoadTestError::Server(format!("cannot create a worker's async runtime: {error}"))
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
        let starts_at = *self.start.get().expect("it is set between the barriers");
        local.block_on(&runtime, self.drive(streams, starts_at, codec))
    }

    async fn connect_all(&self) -> Result<Vec<(usize, OpenTargets)>, LoadTestError> {
        let mut streams = Vec::new();
        for number in (self.number..self.plan.connections).step_by(self.plan.workers) {
            let mut opened = Vec::new();
            for target in self.plan.targets_of(number) {
                let is_spare = !opened.is_empty() && self.plan.workload.name.uses_one_socket();
                let socket = if is_spare { None } else { Some(target.connect().await?) };
                opened.push((target.clone(), socket));
            }
            streams.push((number, opened));
        }
        Ok(streams)
    }

    async fn drive<P: Codec + 'static>(
        self,
        streams: Vec<(usize, OpenTargets)>,
        starts_at: Instant,
        codec: &impl Fn(&Endpoint) -> P,
    ) -> Result<(WorkerLedger, Measurements), LoadTestError> {
        let plan = self.plan;
        let number = self.number as u64;
        let workers = plan.workers as u64;
        let from = starts_at + plan.warm_up;
        let (until, orders) = match plan.limit {
            RunLimit::Duration(duration) => (Some(from + duration), u64::MAX),
            RunLimit::Orders(orders) => {
                let share = orders / workers + u64::from(number < orders % workers);
                (None, share)
            }
        };

        tokio::time::sleep_until(starts_at.into()).await;

        let window = MeasuredWindow { from, until, by_due: matches!(plan.pace, Pace::Open { .. }) };
        let state = WorkerState {
            orders: OrderSource::new(number, workers, orders),
            recorder: MeasurementRecorder::new(window, self.completed_seconds),
            pacer: Pacer::new(plan.pace, number, workers, starts_at, until),
            idle: VecDeque::new(),
        };
        let worker = Rc::new(LoadWorker::new(
            state,
            plan.workload.clone(),
            plan.pipeline,
            plan.timeout,
            until,
            plan.stop.clone(),
        ));

        let mut connections = Vec::new();
        for (number, opened) in streams {
            let generator = StepGenerator::new(plan.workload.clone(), number as u64);
            let connection = LoadConnection::new(worker.clone(), opened, codec, generator);
            connections.push(tokio::task::spawn_local(connection.run()));
        }

        let clock = if matches!(plan.pace, Pace::Open { .. }) {
            let worker = worker.clone();
            Some(tokio::task::spawn_local(async move { worker.run_clock().await }))
        } else {
            None
        };

        for connection in connections {
            connection.await.expect("a connection does not panic");
        }
        if let Some(clock) = clock {
            clock.abort();
            if let Ok(Err(error)) = clock.await {
                let message = format!("the request timer failed: {error}");
                return Err(LoadTestError::Server(message));
            }
        }

        let state = Rc::into_inner(worker).expect("its connections have ended").into_state();
        Ok((state.orders.into_stripe(), state.recorder.finish()))
    }
}
