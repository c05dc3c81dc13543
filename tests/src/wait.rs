//! Polls for a condition with a timeout. Tests use this instead of sleeping.
//!
//! Invariant: on timeout, the panic names the condition and the last observed state. Time during
//! which the machine was stalled does not count towards the timeout.

use std::io::Write;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, Once, PoisonError};
use std::time::{Duration, Instant};

/// The shortest polling interval. It is short compared with the documented deadlines (one second).
const POLL: Duration = Duration::from_millis(5);

/// The longest polling interval. A poll may start a process or query every node of a cluster, so
/// frequent polls would take the CPU from the work that they wait for.
const POLL_MAX: Duration = Duration::from_millis(100);

/// The stall detector syncs a byte to disk once in this many ticks.
const SYNC_EVERY: u64 = 10;

/// A stall of this length can make a request time out, together with the work that it delays.
const LONG_STALL: Duration = Duration::from_secs(1);

/// When the last long stall ended.
static LONG_STALL_ENDED_AT: Mutex<Option<Instant>> = Mutex::new(None);

/// Polls `condition` until it returns `Ok`, for at most `within`. An `Err` describes the current
/// state for the timeout message. The polling interval grows with the time waited.
#[track_caller]
pub fn wait_until<T>(
    within: Duration,
    what: &str,
    condition: impl FnMut() -> Result<T, String>,
) -> T {
    poll(Instant::now() + within, POLL_MAX, what, condition)
}

/// Like [`wait_until`], with an absolute deadline and always the shortest polling interval. Use it
/// when the moment of a change matters.
///
/// The wait fails only if a poll that started after the deadline fails.
#[track_caller]
pub fn wait_until_by<T>(
    deadline: Instant,
    what: &str,
    condition: impl FnMut() -> Result<T, String>,
) -> T {
    poll(deadline, POLL, what, condition)
}

#[track_caller]
fn poll<T>(
    deadline: Instant,
    interval_max: Duration,
    what: &str,
    mut condition: impl FnMut() -> Result<T, String>,
) -> T {
    let started = Instant::now();
    let stall_time = total_stall_time();
    let mut polls = 0_u32;
    loop {
        let polled_at = Instant::now();
        polls += 1;
        let state = match condition() {
            Ok(value) => return value,
            Err(state) => state,
        };
        std::thread::sleep((started.elapsed() / 5).clamp(POLL, interval_max));
        let stall_time = total_stall_time().saturating_sub(stall_time);
        assert!(
            polled_at < deadline + stall_time,
            "timed out after {:?} ({polls} polls; the machine stalled for {stall_time:?}) waiting until: {what}\n  last state: {state}",
            started.elapsed()
        );
    }
}

/// The total time that the machine has been stalled since the first call. A background thread
/// measures it by timing short sleeps and occasional one-byte disk syncs.
pub fn total_stall_time() -> Duration {
    static MS: AtomicU64 = AtomicU64::new(0);
    static WATCH: Once = Once::new();

    WATCH.call_once(|| {
        std::thread::spawn(|| {
            let mut file = tempfile::tempfile().expect("a temporary file");
            for tick in 0..u64::MAX {
                let began = Instant::now();
                std::thread::sleep(POLL);
                if tick % SYNC_EVERY == 0 {
                    let written = file.write_all(b".").and_then(|()| file.sync_data());
                    written.expect("a byte on the disk");
                }

                let late = began.elapsed().saturating_sub(4 * POLL);
                let late_ms = u64::try_from(late.as_millis()).unwrap_or(0);
                MS.fetch_add(late_ms, Ordering::Relaxed);
                if late >= LONG_STALL {
                    let ended_at = LONG_STALL_ENDED_AT.lock();
                    *ended_at.unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
                }
            }
        });
    });

    Duration::from_millis(MS.load(Ordering::Relaxed))
}

/// Whether the machine has stalled for a second or more at a time after `since`.
pub(crate) fn has_stalled_since(since: Instant) -> bool {
    let ended_at = LONG_STALL_ENDED_AT.lock();
    *ended_at.unwrap_or_else(PoisonError::into_inner) > Some(since)
}

/// Whether `condition` became true within `within`. Use it in cleanup code, where a second panic
/// would hide the first.
pub fn comes_true(within: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + within;
    loop {
        let polled_at = Instant::now();
        if condition() {
            return true;
        }
        if polled_at >= deadline {
            return false;
        }
        // The polling interval.
        std::thread::sleep(POLL);
    }
}

/// Sets the flag that stops a test's scoped threads. Without it, a failed assertion would wait for
/// those threads for ever.
#[derive(Debug)]
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
