//! Builds and frees the tables that `period_ms` and `ipv6_prefix` need.
//!
//! A limit can be removed from a promotion of any size, and the leader may have to revert that
//! change. Building the table again would read all the promotion's orders. So the table of a
//! removed limit is kept up to date until the removal is committed.
//!
//! Invariant: decisions read a table only while the terms have its limit. So no response depends
//! on when a table is freed.

use crate::promotion::Limits;
use crate::shard::Shard;

/// A limit that was removed from the promotion with this number.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RemovedLimit {
    Period(u32),
    Ipv6Prefix(u32),
}

impl Shard {
    /// Updates a promotion's tables after the promotion was inserted or its limits changed.
    /// `before` holds the previous limits.
    pub(crate) fn index_limits(&mut self, number: u32, before: &Limits) {
        let limits = &self.promotion_at(number).terms.limits;
        let (period_ms, prefix) = (limits.period_ms, limits.ipv6_prefix);
        if prefix.is_some() {
            self.recount_networks(number, prefix);
        } else if before.ipv6_prefix.is_some() {
            self.note_removed(RemovedLimit::Ipv6Prefix(number));
        }
        if period_ms.is_some() {
            self.index_period(number);
        } else if before.period_ms.is_some() {
            self.note_removed(RemovedLimit::Period(number));
        }
    }

    fn note_removed(&mut self, limit: RemovedLimit) {
        if self.has_sequencer() {
            self.removed_limits.push(limit);
        } else {
            self.free_table_of(limit);
        }
    }

    /// The limits that were removed since the last call. Pass each to [`Shard::free_table_of`] once
    /// its removal can no longer be reverted.
    pub(crate) fn take_removed_limits(&mut self) -> Vec<RemovedLimit> {
        std::mem::take(&mut self.removed_limits)
    }

    /// Frees the table of a removed limit, unless the promotion has that limit again.
    pub(crate) fn free_table_of(&mut self, limit: RemovedLimit) {
        let (RemovedLimit::Period(number) | RemovedLimit::Ipv6Prefix(number)) = limit;
        let limits = self.promotions.get(number).map(|it| &it.terms.limits);
        match limit {
            RemovedLimit::Period(_) if limits.is_none_or(|it| it.period_ms.is_none()) => {
                let old = self.limit_usage.set_period(number, None);
                self.discard(old);
            }
            RemovedLimit::Ipv6Prefix(_) if limits.is_none_or(|it| it.ipv6_prefix.is_none()) => {
                self.recount_networks(number, None);
            }
            _ => {}
        }
    }
}
