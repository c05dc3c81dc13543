//! A worker: one thread with its own connections, orders, schedule and measurements.
//!
//! Invariant: during a run, the stop flag is the only mutable state that workers share.

use std::cell::{RefCell, RefMut};
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::fd::OwnedFd;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::net::unix::pipe::Receiver;
use tokio::sync::Notify;

use super::pace::Pacer;
use crate::client::{OrderState, ResponseStatus};
use crate::ledger::{GrabResult, LedgerEntry, RequestResult};
use crate::record::MeasurementRecorder;
use crate::workload::{LoadStep, OrderSource, RequestKind, StepResult, Workload};

/// The minimum interval between checks for due requests. It can delay a request by at most this
/// long. Waking up for each of 100,000 requests per second would cost more than sending them.
const DUE_RESOLUTION: Duration = Duration::from_micros(50);

/// The maximum interval between checks, so that the stop flag is noticed.
const DUE_CHECK_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// The mutable state that a worker's connections share.
pub(super) struct WorkerState {
    pub(super) orders: OrderSource,
    pub(super) recorder: MeasurementRecorder,
    pub(super) pacer: Pacer,
    /// Connections that wait for a request to become due, in FIFO order.
    pub(super) idle: VecDeque<Rc<Notify>>,
}

/// The state and settings of one worker thread.
pub(super) struct LoadWorker {
    state: RefCell<WorkerState>,
    workload: Arc<Workload>,
    pipeline: usize,
    timeout: Duration,
    until: Option<Instant>,
    stop: Arc<AtomicBool>,
}

impl LoadWorker {
    pub(super) fn new(
        state: WorkerState,
        workload: Arc<Workload>,
        pipeline: usize,
        timeout: Duration,
        until: Option<Instant>,
        stop: Arc<AtomicBool>,
    ) -> Self {
        Self { state: RefCell::new(state), workload, pipeline, timeout, until, stop }
    }

    /// Borrows the shared state. The borrow must not be held across an `await`.
    pub(super) fn state(&self) -> RefMut<'_, WorkerState> {
        let mut state = self.state.borrow_mut();
        if self.stop.load(Ordering::Relaxed) {
            state.pacer.end();
        }
        state
    }

    pub(super) fn into_state(self) -> WorkerState {
        self.state.into_inner()
    }

    pub(super) fn workload(&self) -> &Workload {
        &self.workload
    }

    pub(super) fn pipeline(&self) -> usize {
        self.pipeline
    }

    /// The response timeout.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Whether the run has ended or was stopped.
    pub(super) fn is_over(&self) -> bool {
        let has_ended = self.until.is_some_and(|until| Instant::now() >= until);
        has_ended || self.stop.load(Ordering::Relaxed)
    }

    pub(super) fn on_lost(&self, broken: Option<String>) {
        self.state.borrow_mut().recorder.on_lost(broken);
    }

    /// Records the results of a request in the measurements and in the ledger.
    pub(super) fn on_responses(
        &self,
        step: &LoadStep,
        started: Instant,
        now: Option<Instant>,
        responses: &[ResponseStatus],
    ) -> StepResult {
        let mut state = self.state.borrow_mut();

        // A request without a response is still counted. It ends when its connection is lost.
        let ended = now.unwrap_or_else(Instant::now);
        let kind = match *step {
            LoadStep::Grab { order } if self.workload.is_in_opening(order) => {
                if responses[0].is_success() {
                    RequestKind::RushGrant
                } else {
                    RequestKind::RushRefusal
                }
            }
            _ => step.kind(),
        };
        state.recorder.on_responses(kind, started, ended, responses);

        let mut step_result = StepResult::Refused;
        for (index, response) in responses.iter().enumerate() {
            step_result = if response.is_success() {
                StepResult::Granted
            } else if response.is_unknown() {
                StepResult::Unknown
            } else {
                StepResult::Refused
            };
            if let Some(order) = step.order(index) {
                record_response(state.orders.stripe().entry(order), step, *response);
            }
        }
        step_result
    }

    /// Wakes idle connections when requests become due, until the run is over.
    pub(super) async fn run_clock(&self) -> io::Result<()> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK)?;
        // Read the timerfd as a pipe, because tokio's generic `AsyncFd` wrapper is unsafe to call.
        let timer_in = Receiver::from_file_unchecked(File::from(timer.try_clone()?))?;

        loop {
            let now = Instant::now();
            let next = {
                let mut state = self.state();
                for _ in 0..state.pacer.due(now) {
                    let Some(idle) = state.idle.pop_front() else {
                        break;
                    };
                    idle.notify_one();
                }
                // A due request that finds no idle connection is sent by the next one that becomes
                // free.
                state.pacer.next_after(now)
            };

            if self.is_over() {
                break;
            }

            let delay = next
                .map_or(DUE_CHECK_INTERVAL_MAX, |due| due.saturating_duration_since(now))
                .clamp(DUE_RESOLUTION, DUE_CHECK_INTERVAL_MAX);
            wait(&timer, &timer_in, delay).await?;
        }

        // Wake the remaining idle connections, so that they see that the run is over.
        for idle in self.state().idle.drain(..) {
            idle.notify_one();
        }
        Ok(())
    }
}

/// Waits with microsecond resolution. tokio's timers only have millisecond resolution.
async fn wait(timer: &OwnedFd, timer_in: &Receiver, delay: Duration) -> io::Result<()> {
    let once = Itimerspec {
        it_interval: Timespec { tv_sec: 0, tv_nsec: 0 },
        it_value: Timespec { tv_sec: 0, tv_nsec: i64::from(delay.subsec_nanos()) },
    };
    timerfd_settime(timer, TimerfdTimerFlags::empty(), &once)?;

    loop {
        timer_in.readable().await?;
        let mut expirations = [0; 8];
        match timer_in.try_read(&mut expirations) {
            Ok(_) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}

/// Records the response to a request in the order's ledger entry.
fn record_response(entry: &mut LedgerEntry, step: &LoadStep, response: ResponseStatus) {
    let result = if response.is_success() {
        RequestResult::Done
    } else if response.is_unknown() {
        RequestResult::Unknown
    } else {
        RequestResult::Refused
    };

    let denied = entry.grab() == GrabResult::Granted && response.denies_order();
    match step {
        LoadStep::Grab { .. }
        | LoadStep::Repeat { .. }
        | LoadStep::Batch { .. }
        | LoadStep::Reserve { .. } => {
            entry.on_grab(match result {
                RequestResult::Done => GrabResult::Granted,
                RequestResult::Unknown => GrabResult::Unknown,
                _ => GrabResult::Refused,
            });
        }
        LoadStep::Confirm { .. } | LoadStep::Settle { .. } => entry.on_confirm(result),
        LoadStep::Cancel { .. } => entry.on_cancel(result),
        LoadStep::ReadOrder { .. } | LoadStep::ReadPromotion { .. } => {}
    }
    if denied {
        entry.on_grab(GrabResult::Contradicted);
    }

    // Responses arrive in request order, so the entry reflects only this and earlier requests.
    let is_stale = response.state.is_some_and(|state| {
        (entry.cancel() == RequestResult::Done && state != OrderState::Returned)
            || (entry.confirm() == RequestResult::Done && state == OrderState::Held)
    });
    if is_stale {
        entry.on_stale_read();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::ResponseCode;
    use crate::workload::OrderRange;

    fn response(status: u16, code: &str) -> ResponseStatus {
        ResponseStatus::new(status, ResponseCode::of(code.as_bytes()))
    }

    #[test]
    fn responses_update_the_ledger_entry() {
        let mut entry = LedgerEntry::default();
        let grab = LoadStep::Grab { order: 0 };
        record_response(&mut entry, &grab, response(504, "outcome_unknown"));
        assert_eq!(entry.grab(), GrabResult::Unknown);
        record_response(&mut entry, &grab, response(200, "granted"));
        assert_eq!(entry.grab(), GrabResult::Granted);
        let confirm = LoadStep::Confirm { order: 0, promotion: 0 };
        record_response(&mut entry, &confirm, ResponseStatus::NONE);
        assert_eq!(
            (entry.confirm(), entry.cancel()),
            (RequestResult::Unknown, RequestResult::Unsent)
        );
    }

    #[test]
    fn a_granted_order_that_is_denied_is_a_contradiction() {
        let granted = || {
            let mut entry = LedgerEntry::default();
            entry.on_grab(GrabResult::Granted);
            entry
        };
        let repeat = LoadStep::Repeat { order: 0 };
        let read = LoadStep::ReadOrder { order: 0, promotion: 0 };
        let ends_as = |step: &LoadStep, status, code| {
            let mut entry = granted();
            record_response(&mut entry, step, response(status, code));
            entry.grab()
        };
        assert_eq!(ends_as(&repeat, 409, "sold_out"), GrabResult::Contradicted);
        assert_eq!(ends_as(&read, 404, "order_not_found"), GrabResult::Contradicted);
        assert_eq!(ends_as(&repeat, 409, "order_returned"), GrabResult::Granted);
        assert_eq!(ends_as(&repeat, 429, "overloaded"), GrabResult::Granted);
        let (order, promotion) = (0, 0);
        let orders = OrderRange { first: order, count: 1, stride: 1 };
        let settle = LoadStep::Settle { orders, retries: 0 };
        assert_eq!(ends_as(&settle, 409, "unsold"), GrabResult::Contradicted);
        let confirm = LoadStep::Confirm { order, promotion };
        assert_eq!(ends_as(&confirm, 404, "order_not_found"), GrabResult::Contradicted);
    }

    #[test]
    fn a_lookup_must_show_an_acknowledged_confirm_or_cancel() {
        let (order, promotion) = (0, 0);
        let is_stale = |acknowledge: fn(&mut LedgerEntry, RequestResult), result, state| {
            let mut entry = LedgerEntry::default();
            acknowledge(&mut entry, result);
            let read = LoadStep::ReadOrder { order, promotion };
            record_response(&mut entry, &read, ResponseStatus::of_order(state));
            entry.had_stale_read()
        };
        let (done, unknown) = (RequestResult::Done, RequestResult::Unknown);
        assert!(is_stale(LedgerEntry::on_confirm, done, OrderState::Held));
        assert!(is_stale(LedgerEntry::on_cancel, done, OrderState::Held));
        assert!(!is_stale(LedgerEntry::on_confirm, done, OrderState::Confirmed));
        assert!(!is_stale(LedgerEntry::on_cancel, done, OrderState::Returned));
        assert!(!is_stale(LedgerEntry::on_confirm, unknown, OrderState::Held));
    }
}
