//! Usage that only some promotions need: the time of each grant (for `period_ms`), the units per
//! key, and the abandoned orders per pin.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::networks::network_of;
use super::timed_usage::{TimedUnits, TimedUsage};
use super::{Buyers, stored_ip};
use crate::ids::UnixMs;
use crate::model::keys::KeyHash;
use crate::model::order::OrderState;
use crate::model::promotion::Limits;
use crate::shard::state::discarded::Discards;
use crate::shard::state::numbers::{OrderSlot, PromotionNumber, UsageSlot};
use crate::shard::state::orders::{Line, Orders};
use crate::shard::state::promotions::Promotions;

/// The grant time used for a waiting order, so that the order counts in every period.
const WHILE_WAITING: UnixMs = UnixMs(u64::MAX);

/// A shard's usage for three kinds of limit: per period, per key, and on abandoned orders.
#[derive(Debug, Clone, Default)]
pub(crate) struct LimitUsage {
    /// By promotion number, for the promotions that have a period. See also `removed_limits`.
    periods: BTreeMap<PromotionNumber, PeriodUsage>,
    periods_bytes: usize,
    /// The usage per key, for all promotions. Each promotion salts its key hashes differently.
    pub(super) keys: TimedUsage<KeyHash>,
    /// The number of abandoned orders, by the slot of a pin's usage. See `abandoned`.
    pub(super) abandoned: BTreeMap<UsageSlot, u32>,
    /// The same for the unpaid earlier holds of orders that were held again.
    pub(super) earlier_unpaid: BTreeMap<UsageSlot, u64>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct PeriodUsage {
    /// The prefix by which `ips` groups the addresses.
    ipv6_prefix: Option<u8>,
    /// By the slot of a pin's usage.
    pub(crate) pins: TimedUsage<UsageSlot>,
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
        number: PromotionNumber,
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
    fn count(
        &mut self,
        pin: UsageSlot,
        ip: IpAddr,
        grants: impl Iterator<Item = TimedUnits>,
        add: bool,
    ) {
        let ip = network_of(ip, self.ipv6_prefix).map_or(ip, IpAddr::V6);
        for grant in grants {
            self.pins.count(pin, grant, add);
            self.ips.count(ip, grant, add);
        }
    }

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

impl Buyers {
    /// A promotion's usage by time. Read it only while the promotion has `period_ms`.
    pub(crate) fn period(&self, number: PromotionNumber) -> Option<&PeriodUsage> {
        self.limit_usage.periods.get(&number)
    }

    /// The units that were granted with a key at `start` or later.
    pub(crate) fn key_units_since(&self, key: KeyHash, start: UnixMs) -> u64 {
        self.limit_usage.keys.units_since(key, start)
    }

    /// Adds an order to the usage per period, per key and of abandoned orders, or subtracts it.
    #[inline]
    pub(crate) fn count_for_limits(
        &mut self,
        slot: OrderSlot,
        add: bool,
        orders: &Orders,
        promotions: &Promotions,
    ) {
        if orders.get(slot).has_extras() || !self.limit_usage.periods.is_empty() {
            self.count_lines_for_limits(slot, add, orders, promotions);
        }
    }

    #[inline(never)]
    fn count_lines_for_limits(
        &mut self,
        slot: OrderSlot,
        add: bool,
        orders: &Orders,
        promotions: &Promotions,
    ) {
        self.count_earlier_unpaid(slot, add, orders, promotions);

        let state = orders.get(slot).state();
        if !state.live() {
            self.count_abandoned(slot, add, orders, promotions);
            return;
        }

        let usage = &mut self.limit_usage;
        for line in orders.lines(slot).filter(|line| line.counts(state, promotions)) {
            if let Some(period) = usage.periods.get_mut(&line.promotion) {
                usage.periods_bytes -= period.bytes();
                let ip = stored_ip(self.ips.key(line.ip));
                period.count(line.pin, ip, grants_of(slot, line, orders, promotions), add);
                usage.periods_bytes += period.bytes();
            }

            let promotion_id = &promotions[line.promotion].id;
            for (_, hash) in orders.keys().hashes(slot).filter(|(id, _)| *id == promotion_id) {
                if add {
                    for filter in self.filters.iter() {
                        filter.insert(filter.limit_key(hash));
                    }
                }
                for grant in grants_of(slot, line, orders, promotions) {
                    usage.keys.count(*hash, grant, add);
                }
            }
        }
    }

    /// Builds the period index that a promotion's limits need, unless it exists already.
    pub(super) fn index_period(
        &mut self,
        number: PromotionNumber,
        orders: &Orders,
        promotions: &Promotions,
        discards: &mut Discards,
    ) {
        let ipv6_prefix = promotions[number].terms.limits.ipv6_prefix;
        let existing = self.limit_usage.periods.get(&number);
        if existing.is_some_and(|period| period.ipv6_prefix == ipv6_prefix) {
            return;
        }

        let mut period = PeriodUsage { ipv6_prefix, ..PeriodUsage::default() };
        for slot in promotions.orders_from(number, OrderSlot::MIN) {
            let line = orders.line(slot, number);
            if line.counts(orders.get(slot).state(), promotions) {
                let grants = grants_of(slot, line, orders, promotions);
                period.count(line.pin, self.ip_of(&line), grants, true);
            }
        }

        let old = self.limit_usage.set_period(number, Some(period));
        discards.push(old);
    }
}

/// Splits a live order line's units by when they were granted. Later additions come first,
/// newest first. Any remaining units belong to the original grant.
fn grants_of(
    slot: OrderSlot,
    line: Line,
    orders: &Orders,
    promotions: &Promotions,
) -> impl Iterator<Item = TimedUnits> {
    let order = orders.get(slot);
    let granted_at = match order.state() {
        OrderState::Waiting { .. } => WHILE_WAITING,
        _ => order.granted_at(),
    };

    let id = &promotions[line.promotion].id;
    let parts = orders
        .rare_extras(slot)
        .into_iter()
        .flat_map(|extras| extras.additions.iter().rev())
        .filter(move |added| added.promotion_id == *id)
        .map(|added| (added.at, added.quantity));

    let mut left = line.quantity;
    parts.chain([(granted_at, u32::MAX)]).filter_map(move |(at, units)| {
        let units = units.min(left);
        left -= units;
        (units > 0).then_some(TimedUnits { at, slot, units })
    })
}
