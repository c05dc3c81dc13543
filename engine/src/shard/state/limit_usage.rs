//! Usage that only some promotions need: the time of each grant (for `period_ms`), the units per
//! key, and the abandoned orders per pin.
//!
//! Invariant: this usage is derived from the shard's orders and the promotions' limits. An order is
//! subtracted from the usage before the order changes, and added again afterwards.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::networks::network_of;
use super::orders::Line;
use super::timed_usage::{TimedUnits, TimedUsage};
use crate::ids::UnixMs;
use crate::keys::KeyHash;
use crate::order::OrderState;
use crate::promotion::Limits;
use crate::shard::Shard;

/// The grant time used for a waiting order, so that the order counts in every period.
const WHILE_WAITING: UnixMs = UnixMs(u64::MAX);

/// A shard's usage for three kinds of limit: per period, per key, and on abandoned orders.
#[derive(Debug, Clone, Default)]
pub(crate) struct LimitUsage {
    /// By promotion number, for the promotions that have a period. See also `removed_limits`.
    pub(crate) periods: BTreeMap<u32, PeriodUsage>,
    periods_bytes: usize,
    /// The usage per key, for all promotions. Each promotion salts its key hashes differently.
    pub(crate) keys: TimedUsage<KeyHash>,
    /// The number of abandoned orders, by the slot of a pin's usage. See `abandoned`.
    pub(crate) abandoned: BTreeMap<u32, u32>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct PeriodUsage {
    /// The prefix by which `ips` groups the addresses.
    ipv6_prefix: Option<u8>,
    /// By the slot of a pin's usage.
    pub(crate) pins: TimedUsage<u32>,
    /// By address, or by network if `ipv6_prefix` is set.
    pub(crate) ips: TimedUsage<IpAddr>,
}

impl LimitUsage {
    /// The approximate memory of the periods and the keys.
    pub(crate) fn bytes(&self) -> usize {
        self.periods_bytes + self.keys.bytes()
    }

    /// Replaces or removes the grants of a promotion. Returns the previous ones.
    pub(crate) fn set_period(
        &mut self,
        number: u32,
        period: Option<PeriodUsage>,
    ) -> Option<PeriodUsage> {
        let old = self.periods.remove(&number);
        self.periods_bytes -= old.as_ref().map_or(0, PeriodUsage::bytes);
        if let Some(period) = period {
            self.periods_bytes += period.bytes();
            self.periods.insert(number, period);
        }
        old
    }
}

impl PeriodUsage {
    fn bytes(&self) -> usize {
        self.pins.bytes() + self.ips.bytes()
    }
}

impl Limits {
    /// The start of the limit period that ends at `now`. Earlier grants no longer count.
    pub(crate) fn period_start(&self, now: UnixMs) -> UnixMs {
        let period_ms = self.period_ms.unwrap_or(u64::MAX);
        UnixMs(now.0.saturating_add(1).saturating_sub(period_ms))
    }

    /// Whether changing the limits from `before` to `self` requires rebuilding the period index.
    pub(crate) fn reindexes_period(&self, before: &Limits) -> bool {
        self.period_ms.is_some()
            && (before.period_ms.is_none() || before.ipv6_prefix != self.ipv6_prefix)
    }
}

impl Shard {
    /// Whether a line of an order in this state counts towards its promotion's limits.
    #[inline]
    pub(crate) fn counts(&self, line: Line, state: OrderState) -> bool {
        let limits = || &self.promotion_at(line.promotion).terms.limits;
        state.holds_units() || state.is_waiting() && !limits().ignores_waiting
    }

    /// If the line counts towards limits, adds or subtracts its units for its pin and IP address.
    #[inline]
    pub(crate) fn count_line(&mut self, line: Line, state: OrderState, add: bool) {
        if self.counts(line, state) {
            self.count_units(line, line.quantity, add);
        }
    }

    /// Whether switching to `limits` changes how the promotion's waiting orders are counted.
    pub(crate) fn recounts_entries(&self, number: u32, limits: &Limits) -> bool {
        limits.ignores_waiting != self.promotion_at(number).terms.limits.ignores_waiting
            && self.waiting.depends_on(number)
    }

    /// Recounts a promotion's waiting orders for `limits`, which are about to take effect.
    pub(crate) fn recount_entries(&mut self, number: u32, limits: &Limits) {
        if !self.recounts_entries(number, limits) {
            return;
        }
        let entries: Vec<u32> = self.waiting.slots_with(number).collect();
        let count = |shard: &mut Self, add| {
            for &slot in &entries {
                shard.count_usage(slot, shard.orders.get(slot).state(), add);
                shard.count_for_limits(slot, add);
            }
        };
        count(self, false);
        let terms = Arc::make_mut(&mut self.promotions[number as usize].terms);
        terms.limits.ignores_waiting = limits.ignores_waiting;
        count(self, true);
    }

    /// Adds an order to the usage per period, per key and of abandoned orders, or subtracts it.
    #[inline]
    pub(crate) fn count_for_limits(&mut self, slot: u32, add: bool) {
        if self.orders.get(slot).has_extras() || !self.limit_usage.periods.is_empty() {
            self.count_lines_for_limits(slot, add);
        }
    }

    #[inline(never)]
    fn count_lines_for_limits(&mut self, slot: u32, add: bool) {
        let state = self.orders.get(slot).state();
        if !state.live() {
            self.count_abandoned(slot, add);
            return;
        }
        let keys = self.extras_at(slot).map_or(&[][..], |extras| &extras.keys);
        let has_period = |line: Line| self.limit_usage.periods.contains_key(&line.promotion);
        if keys.is_empty() && !self.lines(slot).any(has_period) {
            return;
        }
        let mut usage = std::mem::take(&mut self.limit_usage);
        let keys = self.extras_at(slot).map_or(&[][..], |extras| &extras.keys);
        for line in self.lines(slot).filter(|line| self.counts(*line, state)) {
            if let Some(period) = usage.periods.get_mut(&line.promotion) {
                usage.periods_bytes -= period.bytes();
                self.count_in_period(period, slot, line, add);
                usage.periods_bytes += period.bytes();
            }
            let id = &self.promotion_at(line.promotion).id;
            for key in keys.iter().filter(|key| key.promotion_id == *id) {
                if add {
                    self.register_limit_key(&key.hash);
                }
                for grant in self.grants_of(slot, line) {
                    usage.keys.count(key.hash, grant, add);
                }
            }
        }
        self.limit_usage = usage;
    }

    fn count_in_period(&self, period: &mut PeriodUsage, slot: u32, line: Line, add: bool) {
        let ip = self.ip_of(slot);
        let ip = network_of(ip, period.ipv6_prefix).map_or(ip, IpAddr::V6);
        for grant in self.grants_of(slot, line) {
            period.pins.count(line.pin, grant, add);
            period.ips.count(ip, grant, add);
        }
    }

    /// Splits a live order line's units by when they were granted. Later additions come first,
    /// newest first. Any remaining units belong to the original grant.
    fn grants_of(&self, slot: u32, line: Line) -> impl Iterator<Item = TimedUnits> {
        let order = self.orders.get(slot);
        let granted_at = match order.state() {
            OrderState::Waiting { .. } => WHILE_WAITING,
            _ => order.granted_at(),
        };
        let id = &self.promotion_at(line.promotion).id;
        let additions = self.extras_at(slot).into_iter();
        let additions = additions.flat_map(|extras| extras.additions.iter().rev());
        let additions = additions.filter(move |added| added.promotion_id == *id);
        let parts = additions.map(|added| (added.at, added.quantity));
        let mut left = line.quantity;
        let parts = parts.chain([(granted_at, u32::MAX)]);
        parts.filter_map(move |(at, units)| {
            let units = units.min(left);
            left -= units;
            (units > 0).then_some(TimedUnits { at, slot, units })
        })
    }

    /// Builds the period index that a promotion's limits need, unless it exists already.
    pub(crate) fn index_period(&mut self, number: u32) {
        let ipv6_prefix = self.promotion_at(number).terms.limits.ipv6_prefix;
        let existing = self.limit_usage.periods.get(&number);
        if existing.is_some_and(|period| period.ipv6_prefix == ipv6_prefix) {
            return;
        }
        let mut period = PeriodUsage {
            ipv6_prefix,
            ..PeriodUsage::default()
        };
        for slot in self.promotions.orders(number) {
            let line = self.line_of(slot, number);
            if self.counts(line, self.orders.get(slot).state()) {
                self.count_in_period(&mut period, slot, line, true);
            }
        }
        let old = self.limit_usage.set_period(number, Some(period));
        self.discard(old);
    }
}
