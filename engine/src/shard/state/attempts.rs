//! The attempts of each promotion's present rate window: soft state of the node that decides. It is
//! not replicated, not in snapshots and not in the digest; a new leader starts a fresh window.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::ids::{ShardIndex, UnixMs};
use crate::promotion::{Rate, Terms};
use crate::protocol;
use crate::record::Record;

/// What holds at the moment of a decision besides the shard's own state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DecisionContext {
    /// The time, read once for a whole turn.
    pub now: UnixMs,
    /// Rate of promotions that set none, from the cluster's configuration.
    pub default_rate: Option<Rate>,
    /// Percent of every rate that is let through; below 100 while degraded.
    pub rate_percent: u32,
    /// The protocol that the cluster speaks: records of a later one are held back.
    pub protocol: u16,
}

impl DecisionContext {
    /// This time, with no default rate, undegraded, and in the newest protocol.
    pub fn at(now: UnixMs) -> Self {
        DecisionContext {
            now,
            default_rate: None,
            rate_percent: 100,
            protocol: protocol::NEWEST,
        }
    }

    /// Whether every node of the cluster can read these records.
    pub(crate) fn allows(&self, records: &[(ShardIndex, Record)]) -> bool {
        records
            .iter()
            .all(|(_, record)| record.protocol() <= self.protocol)
    }
}

/// The attempts of one promotion in its present window. The shard's owner counts them and begins
/// windows; who refuses grabs early counts, too.
#[derive(Debug, Default)]
pub struct Attempts {
    /// In milliseconds of Unix time.
    window_started_at: AtomicU64,
    count: AtomicU64,
}

impl Attempts {
    /// The attempts that count at this moment.
    pub fn at(&self, terms: &Terms, context: &DecisionContext) -> u64 {
        if self.has_passed(terms, context) {
            0
        } else {
            self.count.load(Ordering::Acquire)
        }
    }

    /// Whether the window is over at this moment: the next attempt that the
    /// shard's owner counts begins another.
    pub fn has_passed(&self, terms: &Terms, context: &DecisionContext) -> bool {
        let window_ms = terms.window_ms(context.default_rate);
        let started_at = self.started_at();
        context.now < started_at || context.now.ms_since(started_at) >= window_ms
    }

    /// Milliseconds until the next window if this one is used up, be it
    /// for a caller that allows only so many attempts itself.
    pub fn used_up(
        &self,
        terms: &Terms,
        callers: Option<u32>,
        context: &DecisionContext,
    ) -> Option<u64> {
        let rate = terms.rate.or(context.default_rate);
        // However few are left of one, it is not none.
        let allowed = |rate: Rate| {
            let allowed = u128::from(rate.attempts) * u128::from(context.rate_percent);
            allowed.div_ceil(100)
        };
        let allowed = rate.map(allowed).into_iter();
        let allowed = allowed.chain(callers.map(u128::from)).min()?;
        let used = self.at(terms, context);
        (u128::from(used) >= allowed).then(|| {
            let elapsed_ms = if self.has_passed(terms, context) {
                0
            } else {
                context.now.ms_since(self.started_at())
            };
            let window_ms = terms.window_ms(context.default_rate);
            window_ms.saturating_sub(elapsed_ms).max(1)
        })
    }

    /// Counts one attempt, for the shard's owner.
    pub(crate) fn count(&self, terms: &Terms, context: &DecisionContext) {
        if self.has_passed(terms, context) {
            self.count.store(0, Ordering::Release);
            self.window_started_at
                .store(context.now.0, Ordering::Release);
        }
        self.count.fetch_add(1, Ordering::AcqRel);
    }

    /// Begins from nothing, for another promotion.
    pub(crate) fn reset(&self) {
        self.count.store(0, Ordering::Release);
        self.window_started_at.store(0, Ordering::Release);
    }

    /// Counts one attempt that was refused early, in a window that has not passed.
    pub fn count_early(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
    }

    /// A word of them, for the memory alone.
    pub(crate) fn look(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    fn started_at(&self) -> UnixMs {
        UnixMs(self.window_started_at.load(Ordering::Acquire))
    }
}
