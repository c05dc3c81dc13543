//! The rate limit windows of individual callers (pins and IP addresses), in a table of bounded
//! size. Like the windows of promotions, they exist only in the leader's memory.
//!
//! A caller's hash selects a bucket of a few windows. If the bucket is full, a new caller evicts
//! the caller with the fewest attempts. So a flood of new callers mostly evicts other new callers.
//!
//! Invariants:
//! - A caller that has reached its limit is kept until its window ends.
//! - A caller is refused only because of its own attempts. If its bucket has no space, those
//!   attempts are not counted.

// An attacker can invent any number of callers. A count-min sketch would then lock out honest
// buyers, and an LRU cache would forget the attackers' counts.

use crate::ids::UnixMs;
use crate::limits::CLOCK_PAUSE_MS_MAX;

/// The buckets of one table. With full buckets, a table takes 3 MiB for 131,072 callers.
const BUCKETS: usize = 1 << 14;

/// The windows in one bucket. They are searched one by one.
const BUCKET_WINDOWS: usize = 8;

/// A caller of one promotion, and its limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LimitedCaller {
    /// A seeded hash of the promotion, the window's length and the pin or address.
    pub(crate) hash: u64,
    pub(crate) window_ms: u64,
    pub(crate) attempts_max: u32,
}

/// What a caller's window still allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Allowance {
    /// This many more attempts, and at least one.
    Attempts(u64),
    /// No attempt for this many milliseconds.
    WaitMs(u64),
}

impl Allowance {
    /// The allowance of a grab that needs both.
    pub(crate) fn stricter(self, other: Self) -> Self {
        match (self, other) {
            (Self::Attempts(a), Self::Attempts(b)) => Self::Attempts(a.min(b)),
            (Self::WaitMs(a), Self::WaitMs(b)) => Self::WaitMs(a.max(b)),
            (Self::WaitMs(ms), _) | (_, Self::WaitMs(ms)) => Self::WaitMs(ms),
        }
    }

    /// If the limit is reached, the milliseconds until the window ends.
    pub(crate) fn wait_ms(self) -> Option<u64> {
        match self {
            Self::Attempts(_) => None,
            Self::WaitMs(ms) => Some(ms),
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Window {
    caller: u64,
    started_at: UnixMs,
    length_ms: u32,
    /// The attempts so far, and the flag `USED_UP`.
    attempts: u32,
}

/// A flag: at its last attempt, the caller reached the limit that was in effect then.
const USED_UP: u32 = 1 << 31;

impl Window {
    /// The time until the window ends. `None` if it has ended, or the clock was set back a lot.
    ///
    /// `now` may be slightly before the start, because another thread may have read the clock later
    /// and started the window earlier. That must not reset the caller's attempts.
    fn left_ms(&self, now: UnixMs) -> Option<u64> {
        if now.plus_ms(CLOCK_PAUSE_MS_MAX) < self.started_at {
            return None;
        }
        let elapsed_ms = now.0.saturating_sub(self.started_at.0);
        let left_ms = u64::from(self.length_ms).checked_sub(elapsed_ms)?;
        (left_ms > 0).then_some(left_ms)
    }
}

/// The windows of all pins, or of all IP addresses, of a shard. Buckets are allocated on first use.
#[derive(Debug, Default)]
pub(crate) struct CallerWindows(Vec<Option<Box<[Window; BUCKET_WINDOWS]>>>);

impl CallerWindows {
    pub(crate) fn allowance(&self, caller: LimitedCaller, now: UnixMs) -> Allowance {
        let bucket = self.0.get(bucket_of(caller)).and_then(Option::as_deref);
        let window = bucket.into_iter().flatten().find(|window| window.caller == caller.hash);
        let open = window.and_then(|window| Some((window.attempts, window.left_ms(now)?)));
        let (attempts, left_ms) = open.unwrap_or((0, caller.window_ms));

        match caller.attempts_max.saturating_sub(attempts & !USED_UP) {
            0 => Allowance::WaitMs(left_ms),
            left => Allowance::Attempts(left.into()),
        }
    }

    /// Counts one attempt, and starts a window if the caller has none.
    pub(crate) fn count(&mut self, caller: LimitedCaller, now: UnixMs) {
        self.0.resize_with(BUCKETS, || None);
        let bucket = self.0[bucket_of(caller)].get_or_insert_default();
        let existing = bucket.iter().position(|window| window.caller == caller.hash);
        let Some(at) = existing.or_else(|| replaceable(bucket, now)) else {
            return;
        };

        let window = &mut bucket[at];
        if existing.is_none() || window.left_ms(now).is_none() {
            *window = Window {
                caller: caller.hash,
                started_at: now,
                length_ms: u32::try_from(caller.window_ms).unwrap_or(u32::MAX),
                attempts: 0,
            };
        }

        let attempts = ((window.attempts & !USED_UP) + 1).min(!USED_UP);
        let is_used_up = attempts >= caller.attempts_max;
        window.attempts = attempts | if is_used_up { USED_UP } else { 0 };
    }
}

fn bucket_of(caller: LimitedCaller) -> usize {
    usize::try_from(caller.hash % BUCKETS as u64).expect("there are few buckets")
}

/// The window that a new caller may replace. An ended window is preferred, and then the one with
/// the fewest attempts. Ties go to the oldest. `None` if every caller has reached its limit.
fn replaceable(bucket: &[Window; BUCKET_WINDOWS], now: UnixMs) -> Option<usize> {
    let worth = |window: &Window| {
        let is_open = window.left_ms(now).is_some();
        (if is_open { window.attempts } else { 0 }, window.started_at)
    };
    let (at, window) = bucket.iter().enumerate().min_by_key(|(_, window)| worth(window))?;
    (worth(window).0 & USED_UP == 0).then_some(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMs = UnixMs(1_000_000);

    /// All these callers share one bucket.
    fn caller(number: u64, attempts_max: u32) -> LimitedCaller {
        LimitedCaller { hash: number * BUCKETS as u64 + 1, window_ms: 100, attempts_max }
    }

    #[test]
    fn a_flood_of_new_callers_does_not_reset_a_caller_with_more_attempts() {
        let mut windows = CallerWindows::default();
        let known = caller(0, 3);
        windows.count(known, NOW);
        windows.count(known, NOW);
        (1..1_000).for_each(|number| windows.count(caller(number, 3), NOW));
        assert_eq!(windows.allowance(known, NOW).wait_ms(), None);
        windows.count(known, NOW);
        assert_eq!(windows.allowance(known, NOW).wait_ms(), Some(100));
    }

    #[test]
    fn no_flood_frees_a_caller_at_its_limit_or_refuses_a_new_one() {
        let mut windows = CallerWindows::default();
        let known = caller(0, 1);
        windows.count(known, NOW);
        for flooder in (1..100).map(|number| caller(number, 5)) {
            assert_eq!(windows.allowance(flooder, NOW).wait_ms(), None);
            (0..5).for_each(|_| windows.count(flooder, NOW));
        }
        assert_eq!(windows.allowance(known, NOW.plus_ms(99)).wait_ms(), Some(1));
        assert_eq!(windows.0.iter().flatten().count(), 1);
        // The windows of the flood end, and their space is used again.
        let (later, newcomer) = (NOW.plus_ms(100), caller(100, 1));
        assert_eq!(windows.allowance(known, later).wait_ms(), None);
        windows.count(newcomer, later);
        assert_eq!(windows.allowance(newcomer, later).wait_ms(), Some(100));
    }

    #[test]
    fn a_window_ends_only_when_the_clock_goes_back_a_lot() {
        let mut windows = CallerWindows::default();
        let before = |ms| UnixMs(NOW.0 - ms);
        windows.count(caller(0, 2), NOW);
        windows.count(caller(0, 2), before(1));
        let allowance = |now| windows.allowance(caller(0, 2), now);
        assert_eq!(allowance(before(1)), Allowance::WaitMs(100));
        assert_eq!(allowance(before(CLOCK_PAUSE_MS_MAX + 1)), Allowance::Attempts(2));
    }
}
