//! Injects scheduling delays into a simulation. A real thread can be descheduled between any two
//! instructions while other threads continue. A simulation runs on one thread and never preempts a
//! task, so random delays produce those interleavings.
//!
//! Invariant: no delay is injected outside a simulation.

use std::time::Duration;

use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::sim_process::{SimProcess, current};
use super::{Random, is_simulated, random_below};

/// The longest gap between slow periods, in milliseconds. Delays occur only in slow periods, which
/// cover a fifth of the time.
const PERIOD_GAP_MS_MAX: u64 = 800;
/// The longest slow period, in milliseconds.
const PERIOD_MS_MAX: u64 = 200;

/// For this long after a paused process resumes, its threads are in a slow period.
const RESUME_WINDOW: Duration = Duration::from_millis(100);

/// In a slow period, a thread is delayed with a probability of one in this number.
const DELAY_ONE_IN: u32 = 3;
/// The longest delay. It is much longer than a commit takes.
const DELAY_MAX: Duration = Duration::from_millis(60);

/// The longest stall of the sequencer while its node leads without a lease. The lease can be
/// renewed within this time.
const STALL_MAX: Duration = Duration::from_millis(150);

/// The delay schedule of one simulated thread.
pub(super) struct ThreadDelay {
    /// The start and the end of the current or next slow period.
    period: (Instant, Instant),
    /// Its process, if it is known.
    process: Option<SimProcess>,
}

impl ThreadDelay {
    /// A schedule for a thread of the current process. `None` outside a simulation.
    pub fn new() -> Option<Self> {
        is_simulated()
            .then(|| ThreadDelay { period: period_after(Instant::now()), process: current() })
    }

    /// Draws the next delay, which is often zero.
    pub fn draw(&mut self) -> Duration {
        let now = Instant::now();
        if self.period.1 <= now {
            self.period = period_after(now);
        }

        let resumed_at = self.process.as_ref().and_then(SimProcess::last_resumed_at);
        let has_just_resumed = resumed_at.is_some_and(|at| now < at + RESUME_WINDOW);
        let in_period = self.period.0 <= now || has_just_resumed;
        if in_period && Random.random_range(0..DELAY_ONE_IN) == 0 {
            random_below(DELAY_MAX)
        } else {
            Duration::ZERO
        }
    }
}

fn period_after(now: Instant) -> (Instant, Instant) {
    let start = now + Duration::from_millis(Random.random_range(0..PERIOD_GAP_MS_MAX));
    let duration = Duration::from_millis(Random.random_range(0..PERIOD_MS_MAX));
    (start, start + duration)
}

/// The delays of the sequencer's thread in a simulation.
///
/// In slow periods, the thread is delayed at two points: before it decides a batch, and before it
/// performs the resulting actions. While the node leads without a lease, the thread also stalls
/// before half of its batches. This provokes a race: Raft refuses one proposal while the sequencer
/// decides the next one, which depends on the first.
pub(crate) struct InjectedDelays {
    /// Absent outside a simulation.
    delay: Option<ThreadDelay>,
    /// The next delay before deciding.
    next: Duration,
}

impl InjectedDelays {
    pub fn new() -> Self {
        InjectedDelays { delay: ThreadDelay::new(), next: Duration::ZERO }
    }

    /// Ends a loop iteration by yielding to other tasks, so that commands that arrive together
    /// share a batch. It does not yield if a delay is due before the next decision. This simulates
    /// a fast thread that reads the log again before Raft has received its last proposal.
    pub async fn end_round(&mut self, in_doubt: impl FnOnce() -> bool) {
        if let Some(delay) = &mut self.delay {
            self.next = if in_doubt() && Random.random_range(0..2) == 0 {
                random_below(STALL_MAX)
            } else {
                delay.draw()
            };
        }

        if self.next.is_zero() {
            tokio::task::yield_now().await;
        }
    }

    /// The delay between reading the log and deciding.
    pub async fn before_deciding(&mut self) {
        wait_for(std::mem::take(&mut self.next)).await;
    }

    /// The delay between deciding and performing the actions.
    pub async fn before_acting(&mut self) {
        if let Some(delay) = &mut self.delay {
            wait_for(delay.draw()).await;
        }
    }
}

async fn wait_for(delay: Duration) {
    if !delay.is_zero() {
        sleep(delay).await;
    }
}
