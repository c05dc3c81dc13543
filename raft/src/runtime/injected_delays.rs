//! How late a simulated thread is. A real one may be descheduled between any two instructions,
//! while the others go on; a simulation's only thread lets a task go on until it waits, so what may
//! come in between is drawn here.
//!
//! Invariant: outside a simulation nobody is late.

use std::time::Duration;

use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::sim_process::{SimProcess, current};
use super::{Random, is_simulated, random_below};

/// Spells of lateness come after so many milliseconds at most, and last so
/// many at most: a fifth of the time.
const PERIOD_GAP_MS_MAX: u64 = 800;
const PERIOD_MS_MAX: u64 = 200;

/// How long the threads of a process that stood still come back one by one.
const RESUME_WINDOW: Duration = Duration::from_millis(100);

/// In a spell a thread is late once in so many times, and so late at most: long beside a commit.
const DELAY_ONE_IN: u32 = 3;
const DELAY_MAX: Duration = Duration::from_millis(60);

/// How long an actor is held up at most while its node leads without a lease: long
/// enough for the lease to come back.
const STALL_MAX: Duration = Duration::from_millis(150);

/// When one thread is late, in a simulation.
pub(super) struct ThreadDelay {
    /// When it begins to be late, and when it no longer is.
    period: (Instant, Instant),
    /// Its process, if it is known.
    process: Option<SimProcess>,
}

impl ThreadDelay {
    /// That of a thread of this task's process; `None` outside a simulation.
    pub fn new() -> Option<Self> {
        is_simulated().then(|| ThreadDelay {
            period: period_after(Instant::now()),
            process: current(),
        })
    }

    /// How late it is this time.
    pub fn draw(&mut self) -> Duration {
        let now = Instant::now();
        if self.period.1 <= now {
            self.period = period_after(now);
        }
        let resumed_at = self.process.as_ref().and_then(SimProcess::last_resumed_at);
        let comes_back = resumed_at.is_some_and(|at| now < at + RESUME_WINDOW);
        let in_period = self.period.0 <= now || comes_back;
        if in_period && Random.random_range(0..DELAY_ONE_IN) == 0 {
            random_below(DELAY_MAX)
        } else {
            Duration::ZERO
        }
    }
}

fn period_after(now: Instant) -> (Instant, Instant) {
    let begins = now + Duration::from_millis(Random.random_range(0..PERIOD_GAP_MS_MAX));
    let lasts = Duration::from_millis(Random.random_range(0..PERIOD_MS_MAX));
    (begins, begins + lasts)
}

/// When an actor's thread is held up in a simulation: in spells, between hearing the
/// log and deciding and between deciding and acting; and before deciding every other
/// time while its node leads without a lease, since a proposal may be refused then
/// while the next is decided on top of it.
pub(crate) struct InjectedDelays {
    /// Absent outside a simulation.
    delay: Option<ThreadDelay>,
    /// How long the next hold-up before deciding lasts.
    next: Duration,
}

impl InjectedDelays {
    pub fn new() -> Self {
        InjectedDelays {
            delay: ThreadDelay::new(),
            next: Duration::ZERO,
        }
    }

    /// Between two rounds: whoever is ready to speak goes first, so that what comes together is
    /// decided together. Not where a hold-up is next: that thread was quick, and has heard before
    /// anybody took what it proposed.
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

    /// Within a round, between hearing and deciding.
    pub async fn before_deciding(&mut self) {
        wait_for(std::mem::take(&mut self.next)).await;
    }

    /// Within a round, between deciding and saying what came of it.
    pub async fn before_acting(&mut self) {
        if let Some(delay) = &mut self.delay {
            wait_for(delay.draw()).await;
        }
    }
}

async fn wait_for(held_up: Duration) {
    if !held_up.is_zero() {
        sleep(held_up).await;
    }
}
