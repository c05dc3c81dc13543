//! Builds and frees the tables that `period_ms` and `ipv6_prefix` need.
//!
//! A limit can be removed from a promotion of any size, and the leader may have to revert that
//! change. Building the table again would read all the promotion's orders. So the table of a
//! removed limit is kept up to date until the removal is committed.
//!
//! Invariant: decisions read a table only while the terms have its limit. So no response depends
//! on when a table is freed.

use super::Buyers;
use crate::model::promotion::Limits;
use crate::shard::state::discarded::Discards;
use crate::shard::state::numbers::PromotionNumber;
use crate::shard::state::orders::Orders;
use crate::shard::state::promotions::Promotions;

/// A limit that was removed from the promotion with this number.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RemovedLimit {
    Period(PromotionNumber),
    Ipv6Prefix(PromotionNumber),
}

impl Buyers {
    /// Updates a promotion's tables after the promotion was inserted or its limits changed.
    /// `before` holds the previous limits.
    pub(crate) fn index_limits(
        &mut self,
        number: PromotionNumber,
        before: &Limits,
        orders: &Orders,
        promotions: &Promotions,
        discards: &mut Discards,
    ) {
        let limits = &promotions[number].terms.limits;
        let period_ms = limits.period_ms;
        let prefix = limits.ipv6_prefix;
        if let Some(prefix) = prefix {
            self.index_networks(number, prefix, orders, promotions, discards);
        } else if before.ipv6_prefix.is_some() {
            self.note_removed(RemovedLimit::Ipv6Prefix(number), promotions, discards);
        }

        if period_ms.is_some() {
            self.index_period(number, orders, promotions, discards);
        } else if before.period_ms.is_some() {
            self.note_removed(RemovedLimit::Period(number), promotions, discards);
        }
    }

    /// Frees the tables of a promotion that has no orders left.
    pub(crate) fn remove_promotion(&mut self, number: PromotionNumber, discards: &mut Discards) {
        self.limit_usage.set_period(number, None);
        self.free_networks(number, discards);
    }

    fn note_removed(
        &mut self,
        limit: RemovedLimit,
        promotions: &Promotions,
        discards: &mut Discards,
    ) {
        if discards.has_sequencer() {
            self.removed_limits.push(limit);
        } else {
            self.free_table_of(limit, promotions, discards);
        }
    }

    /// The limits that were removed since the last call. Pass each to [`Buyers::free_table_of`]
    /// once its removal can no longer be reverted.
    pub(crate) fn take_removed_limits(&mut self) -> Vec<RemovedLimit> {
        std::mem::take(&mut self.removed_limits)
    }

    /// Frees the table of a removed limit, unless the promotion has that limit again.
    pub(crate) fn free_table_of(
        &mut self,
        limit: RemovedLimit,
        promotions: &Promotions,
        discards: &mut Discards,
    ) {
        let (RemovedLimit::Period(number) | RemovedLimit::Ipv6Prefix(number)) = limit;
        let limits = promotions.get(number).map(|promotion| &promotion.terms.limits);

        match limit {
            RemovedLimit::Period(_) if limits.is_none_or(|limits| limits.period_ms.is_none()) => {
                let old = self.limit_usage.set_period(number, None);
                discards.push(old);
            }
            RemovedLimit::Ipv6Prefix(_)
                if limits.is_none_or(|limits| limits.ipv6_prefix.is_none()) =>
            {
                self.free_networks(number, discards);
            }
            _ => {}
        }
    }
}
