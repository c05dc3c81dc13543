//! Aligns the timers of periodic tasks to one tick per process. So an idle node wakes once per
//! tick, rather than once for every task.
//!
//! Invariant: a timer fires less than one tick late and never early.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;

const TICK: Duration = Duration::from_millis(25);

/// Extends `wait` so that it ends on a tick.
pub fn align_to_tick(wait: Duration) -> Duration {
    static BEGAN: OnceLock<Instant> = OnceLock::new();
    let elapsed = BEGAN.get_or_init(Instant::now).elapsed();
    until_tick(elapsed, wait)
}

/// Like [`align_to_tick`]. `elapsed` is the time since the first tick.
fn until_tick(elapsed: Duration, wait: Duration) -> Duration {
    if wait < TICK / 2 {
        return wait;
    }

    let ticks = (elapsed + wait).as_micros().div_ceil(TICK.as_micros());
    let micros = u64::try_from(ticks * TICK.as_micros()).unwrap_or(u64::MAX);
    Duration::from_micros(micros).saturating_sub(elapsed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn timers_of_all_tasks_go_off_together_and_never_early() {
        for (wait_ms, waits_ms) in [(15, 22), (22, 22), (23, 47), (70, 72)] {
            assert_eq!(until_tick(ms(1_003), ms(wait_ms)), ms(waits_ms), "{wait_ms}");
        }
    }

    #[test]
    fn short_waits_are_left_as_they_are() {
        assert_eq!(until_tick(ms(1_003), ms(5)), ms(5));
    }
}
