//! Rate limiting: counts the attempts in each promotion's current window. The counts exist only in
//! the leader's memory. They are not replicated and not part of snapshots or the digest, so a new
//! leader starts a new window.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::ids::{ShardIndex, UnixMs};
use crate::log::record::FlowRecord;
use crate::model::command::Command;
use crate::model::promotion::{Rate, Terms};
use crate::protocol;

/// The inputs of a decision other than the command and the shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DecisionContext {
    /// The time, read once for a whole batch.
    pub now: UnixMs,
    /// The rate limit from the cluster configuration. It applies to promotions that set none.
    pub default_rate: Option<Rate>,
    /// The percentage of each rate limit that applies. It is below 100 in degraded mode.
    pub rate_percent: u32,
    /// The protocol version that all nodes support. Records of a later version are not written.
    pub protocol_version: u16,
    /// The log index of the last entry decided before this batch. This value may be too low if Raft
    /// has added its own entries in the meantime. It is always below the index of this batch's
    /// entry.
    pub log_index: u64,
    /// Whether some node has no memory for more orders.
    pub is_memory_full: bool,
    /// Whether too few nodes have disk space for more orders.
    pub is_disk_full: bool,
    /// Whether the cluster may lack orders, and waits for its take-over. Then only a recovery or a
    /// call-off changes orders, and no change counts as a client change.
    ///
    /// Waiting orders get no units, and no draw is performed. A promotion whose time has run out is
    /// not closed either, so it keeps its list. Closed lists are still emptied.
    pub awaits_take_over: bool,
}

impl DecisionContext {
    /// A context for this time, with no default rate, no degradation and the newest protocol.
    pub fn at(now: UnixMs) -> Self {
        DecisionContext {
            now,
            default_rate: None,
            rate_percent: 100,
            protocol_version: protocol::NEWEST,
            log_index: 0,
            is_memory_full: false,
            is_disk_full: false,
            awaits_take_over: false,
        }
    }

    /// Whether `command`, as it was submitted, must wait for the take-over. Older protocols do not
    /// mark the commands of a recovery, so there only the receiving node keeps buyers out.
    #[inline]
    pub(crate) fn keeps_out(&self, command: &Command) -> bool {
        self.awaits_take_over
            && self.protocol_version >= protocol::RECOVERY_WAITS
            && command.needs_take_over()
    }

    /// Whether every node of the cluster can read these records.
    pub(crate) fn allows(&self, records: &[(ShardIndex, FlowRecord)]) -> bool {
        records.iter().all(|(_, record)| record.min_protocol_version() <= self.protocol_version)
    }
}

/// The attempts on one promotion in its current window. The shard actor counts attempts and starts
/// windows. Threads that refuse grabs early also count attempts.
#[derive(Debug, Default)]
pub struct Attempts {
    /// The start of the window, in milliseconds of Unix time.
    window_started_at: AtomicU64,
    count: AtomicU64,
}

impl Attempts {
    /// The number of attempts in the current window.
    pub fn at(&self, terms: &Terms, context: &DecisionContext) -> u64 {
        if self.has_passed(terms, context) { 0 } else { self.count.load(Ordering::Acquire) }
    }

    /// Whether the window is over. If so, the next attempt that the shard actor counts starts a new
    /// one.
    pub fn has_passed(&self, terms: &Terms, context: &DecisionContext) -> bool {
        let window_ms = terms.window_ms(context.default_rate);
        let started_at = self.started_at();
        context.now < started_at || context.now.ms_since(started_at) >= window_ms
    }

    /// If the promotion's or the caller's rate limit is reached, returns the milliseconds until the
    /// next window.
    pub fn used_up(
        &self,
        terms: &Terms,
        caller_limit: Option<u32>,
        context: &DecisionContext,
    ) -> Option<u64> {
        if self.left(terms, caller_limit, context)? > 0 {
            return None;
        }

        let elapsed_ms = if self.has_passed(terms, context) {
            0
        } else {
            context.now.ms_since(self.started_at())
        };
        let window_ms = terms.window_ms(context.default_rate);
        Some(window_ms.saturating_sub(elapsed_ms).max(1))
    }

    /// How many more attempts the window allows. `None` if there is no rate limit.
    pub(crate) fn left(
        &self,
        terms: &Terms,
        caller_limit: Option<u32>,
        context: &DecisionContext,
    ) -> Option<u64> {
        let rate = terms.rate.or(context.default_rate);
        // Round up, so that degradation never reduces a limit to zero.
        let allowed = |rate: Rate| {
            let allowed = u128::from(rate.attempts) * u128::from(context.rate_percent);
            u64::try_from(allowed.div_ceil(100)).unwrap_or(u64::MAX)
        };

        let allowed = rate.map(allowed).into_iter().chain(caller_limit.map(u64::from)).min()?;
        Some(allowed.saturating_sub(self.at(terms, context)))
    }

    /// Counts one attempt and starts a new window if needed. Only the shard actor calls this.
    pub(crate) fn count(&self, terms: &Terms, context: &DecisionContext) {
        if self.has_passed(terms, context) {
            self.count.store(0, Ordering::Release);
            self.window_started_at.store(context.now.0, Ordering::Release);
        }
        self.count.fetch_add(1, Ordering::AcqRel);
    }

    /// Resets the window, so that another promotion can use it.
    pub(crate) fn reset(&self) {
        self.count.store(0, Ordering::Release);
        self.window_started_at.store(0, Ordering::Release);
    }

    /// Counts the attempt of a grab that was refused early. The window must still be open.
    pub(crate) fn count_early(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
    }

    /// Loads one word, only to bring this value into the CPU cache.
    pub(crate) fn prefetch(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    fn started_at(&self) -> UnixMs {
        UnixMs(self.window_started_at.load(Ordering::Acquire))
    }
}
