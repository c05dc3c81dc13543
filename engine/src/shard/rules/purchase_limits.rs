//! Checks a promotion's purchase limits: per order, per pin, per IP address and per key.

use std::net::IpAddr;

use super::checks::reject;
use crate::ids::{Pin, PromotionId, UnixMs};
use crate::log::erasure::ERASED_IP;
use crate::model::command::{Basis, CallerLimits, Code, Rejection, lower_of};
use crate::model::keys::{OrderKey, RequestKey};
use crate::model::promotion::Limits;
use crate::shard::Shard;
use crate::shard::state::buyers::{Buyers, CHAIN_SCAN_MAX, PeriodUsage, network_of};
use crate::shard::state::numbers::{OrderSlot, PromotionNumber, UsageSlot};
use crate::shard::state::orders::Orders;
use crate::shard::state::promotions::Promotions;

/// The most orders that a rejection lists.
pub(crate) const LISTED_MAX: usize = 10;

/// A request for units of one promotion, from a grab or an exchange. It also identifies the buyer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Purchase<'a> {
    pub(crate) pin: &'a Pin,
    pub(crate) ip: IpAddr,
    pub(crate) keys: &'a [RequestKey],
    pub(crate) caller_limits: CallerLimits,
    /// The units that the order will have.
    pub(crate) order_units: u32,
    /// How many of them are new.
    pub(crate) new_units: u32,
    pub(crate) now: UnixMs,
}

/// The purchase limits of one shard's promotions. A rejection lists the orders that used a limit.
pub(crate) struct LimitRules<'a> {
    promotions: &'a Promotions,
    buyers: &'a Buyers,
    orders: &'a Orders,
}

impl<'a> LimitRules<'a> {
    #[inline]
    pub(crate) fn of(shard: &'a Shard) -> Self {
        LimitRules { promotions: &shard.promotions, buyers: &shard.buyers, orders: &shard.orders }
    }

    /// Checks that the purchase has every key that the promotion limits. Then checks the limits per
    /// order, pin, IP address and key, in that sequence. `keys` holds the order's hashed keys. This
    /// function appends any new keys.
    #[expect(clippy::inline_always, reason = "the calls cost a plain grab 2 % of its instructions")]
    #[inline(always)]
    pub(crate) fn check_limits(
        &self,
        number: PromotionNumber,
        purchase: &Purchase<'_>,
        keys: &mut Vec<OrderKey>,
    ) -> Result<(), Rejection> {
        let known_keys = keys.len();
        if !self.promotions[number].terms.limits.per_key.is_empty() {
            self.add_keys(number, purchase.keys, keys)?;
        }
        self.check_usage::<true>(number, purchase, keys, known_keys)
    }

    /// Checks the limits for units that are paid at once, so unpaid orders do not matter. `keys`
    /// are the keys that the order has.
    pub(crate) fn check_paid(
        &self,
        number: PromotionNumber,
        purchase: &Purchase<'_>,
        keys: &[OrderKey],
    ) -> Result<(), Rejection> {
        self.check_usage::<false>(number, purchase, keys, 0)
    }

    /// Whether serving a waiting sub-order would exceed a limit. Only limits that ignore waiting
    /// orders are checked, because the other limits already count this order.
    pub(crate) fn is_waiting_over_limit(&self, slot: OrderSlot, now: UnixMs) -> bool {
        let state = self.orders.get(slot).state();
        let keys = self.orders.keys().get(slot);

        self.orders.lines(slot).filter(|line| !line.counts(state, self.promotions)).any(|line| {
            let purchase = Purchase {
                pin: &Pin::from_stored(self.buyers.pin_of(&line)),
                ip: self.buyers.ip_of(&line),
                keys: &[],
                caller_limits: CallerLimits::default(),
                order_units: line.quantity,
                new_units: line.quantity,
                now,
            };
            self.check_usage::<true>(line.promotion, &purchase, &keys, keys.len()).is_err()
        })
    }

    /// Checks the limits per order, pin, IP address and key.
    #[expect(clippy::inline_always, reason = "the calls cost a plain grab 2 % of its instructions")]
    #[inline(always)]
    fn check_usage<const LIMITS_UNPAID: bool>(
        &self,
        number: PromotionNumber,
        purchase: &Purchase<'_>,
        keys: &[OrderKey],
        known_keys: usize,
    ) -> Result<(), Rejection> {
        let promotion = &self.promotions[number];
        let id = &promotion.id;
        let limits = &promotion.terms.limits;
        if limits.per_order.is_some_and(|limit| purchase.order_units > limit) {
            return reject(Code::OrderLimit, Some(id));
        }

        // An erased order has no usage, so it is checked alone, with all its units.
        let units =
            if purchase.pin.is_erased() { purchase.order_units } else { purchase.new_units };
        let caller_limits = purchase.caller_limits;
        if let Err(rejection) =
            self.check_pin(number, units, purchase.pin, caller_limits.per_pin, purchase.now)
            && (LIMITS_UNPAID || rejection.code != Code::UnpaidLimit)
        {
            return Err(rejection);
        }

        if let Some(limit) = lower_of(limits.per_ip, caller_limits.per_ip)
            && let Some(basis) = self.ip_over_limit(number, limits, purchase, limit)
        {
            return reject_with(Code::IpLimit, id, basis);
        }

        if limits.per_key.is_empty() {
            return Ok(());
        }
        self.check_keys(number, purchase, keys, known_keys)
    }

    /// If the purchase would exceed the IP address's `limit`, returns the orders that count towards
    /// that limit.
    #[inline]
    fn ip_over_limit(
        &self,
        number: PromotionNumber,
        limits: &Limits,
        purchase: &Purchase<'_>,
        limit: u32,
    ) -> Option<Basis> {
        let ip = purchase.ip;
        let new_units = purchase.new_units;
        if ip == ERASED_IP {
            return (purchase.order_units > limit).then_some(Basis::NoOrder);
        }

        let prefix = limits.ipv6_prefix;
        if let Some((period, start)) = self.period_of(number, limits, purchase.now) {
            let ip = network_of(ip, prefix).map_or(ip, IpAddr::V6);
            return is_over(period.ips.units_since(ip, start), new_units, limit)
                .then(|| holders_at(self.orders, period.ips.slots_since(ip, start)));
        }

        let used = self.buyers.units_from(number, ip, prefix);
        is_over(used.into(), new_units, limit)
            .then(|| self.holders(number, self.buyers.orders_from(number, ip, prefix, self.orders)))
    }

    /// If adding `new_units` would exceed the pin's `limit`, returns the orders that count towards
    /// that limit. `pin` is the slot of the pin's usage.
    #[inline]
    fn pin_over_limit(
        &self,
        number: PromotionNumber,
        pin: Option<UsageSlot>,
        new_units: u32,
        limit: u32,
        now: UnixMs,
    ) -> Option<Basis> {
        let Some(pin) = pin else {
            return (new_units > limit).then_some(Basis::NoOrder);
        };
        if !is_over(self.buyers.units_of(pin).into(), new_units, limit) {
            return None;
        }

        let limits = &self.promotions[number].terms.limits;
        let Some((period, start)) = self.period_of(number, limits, now) else {
            return Some(self.holders(number, self.buyers.orders_of(pin, self.orders)));
        };
        is_over(period.pins.units_since(pin, start), new_units, limit)
            .then(|| holders_at(self.orders, period.pins.slots_since(pin, start)))
    }

    /// Those of a buyer's newest orders that hold units of a promotion.
    fn holders(&self, number: PromotionNumber, newest: impl Iterator<Item = OrderSlot>) -> Basis {
        let holds_units = |slot: &OrderSlot| {
            let line = self.orders.line(*slot, number);
            line.quantity > 0 && line.counts(self.orders.get(*slot).state(), self.promotions)
        };
        holders_at(self.orders, newest.take(CHAIN_SCAN_MAX).filter(holds_units))
    }

    /// A promotion's usage by time, and the start of its current limit period. `None` unless the
    /// promotion has `period_ms`.
    #[inline]
    fn period_of(
        &self,
        number: PromotionNumber,
        limits: &Limits,
        now: UnixMs,
    ) -> Option<(&PeriodUsage, UnixMs)> {
        let period = limits.period_ms.and_then(|_| self.buyers.period(number))?;
        Some((period, limits.period_start(now)))
    }

    /// Checks the limits per key. The order already had `keys[..known_keys]`, so only the added
    /// units count for those keys. For a new key, all of the line's units count.
    #[inline(never)]
    fn check_keys(
        &self,
        number: PromotionNumber,
        purchase: &Purchase<'_>,
        keys: &[OrderKey],
        known_keys: usize,
    ) -> Result<(), Rejection> {
        let promotion = &self.promotions[number];
        for limit in &promotion.terms.limits.per_key {
            let is_limited = |key: &OrderKey| key.is_of(&promotion.id, &limit.name);
            // A waiting order lacks the key if the limit was added after the order joined.
            let Some(position) = keys.iter().position(is_limited) else {
                continue;
            };
            let new_units =
                if position < known_keys { purchase.new_units } else { purchase.order_units };
            self.check_key(number, &keys[position], new_units, purchase.now)?;
        }
        Ok(())
    }

    /// Checks whether a key may take `new_units`.
    pub(crate) fn check_key(
        &self,
        number: PromotionNumber,
        key: &OrderKey,
        new_units: u32,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let limits = &self.promotions[number].terms.limits;
        let Some(limit) = limits.of_key(&key.name) else {
            return Ok(());
        };

        let used = self.buyers.key_units_since(key.hash, limits.period_start(now));
        if is_over(used, new_units, limit) {
            return reject_with(Code::KeyLimit, &key.promotion_id, Basis::Key(key.name.clone()));
        }
        Ok(())
    }

    /// Appends the hash of each key that the promotion limits, unless `keys` already has that key.
    fn add_keys(
        &self,
        number: PromotionNumber,
        request_keys: &[RequestKey],
        keys: &mut Vec<OrderKey>,
    ) -> Result<(), Rejection> {
        let promotion = &self.promotions[number];
        for limit in &promotion.terms.limits.per_key {
            if keys.iter().any(|key| key.is_of(&promotion.id, &limit.name)) {
                continue;
            }
            let Some(key) = request_keys.iter().find(|key| key.name == limit.name) else {
                let basis = Basis::Key(limit.name.clone());
                return reject_with(Code::MissingKey, &promotion.id, basis);
            };
            keys.push(key.hashed_for(promotion));
        }
        Ok(())
    }

    /// Checks whether a pin may take `new_units`. First checks the lower of the promotion's and the
    /// caller's unit limit. Then checks the limit on unpaid orders.
    pub(crate) fn check_pin(
        &self,
        number: PromotionNumber,
        new_units: u32,
        pin: &Pin,
        caller_limit: Option<u32>,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let promotion = &self.promotions[number];
        let id = &promotion.id;
        let limits = &promotion.terms.limits;
        let per_pin = lower_of(limits.per_pin, caller_limit);
        if per_pin.is_none() && limits.unpaid_per_pin.is_none() {
            return Ok(());
        }

        // All erased orders share one placeholder, but they count towards no limit.
        let usage = if pin.is_erased() { None } else { self.buyers.of_pin(number, pin) };

        if let Some(limit) = per_pin
            && let Some(basis) = self.pin_over_limit(number, usage, new_units, limit, now)
        {
            return reject_with(Code::PinLimit, id, basis);
        }

        if let Some(limit) = limits.unpaid_per_pin {
            let expired = usage.map_or(0, |usage| self.buyers.expired_orders(usage));
            let abandoned = match usage {
                Some(usage) if limits.unpaid_counts_cancels => self.buyers.abandoned_orders(usage),
                _ => 0,
            };
            let earlier = usage.map_or(0, |usage| self.buyers.earlier_unpaid(usage));
            if u64::from(expired + abandoned) + earlier >= u64::from(limit) {
                return reject(Code::UnpaidLimit, Some(id));
            }
        }
        Ok(())
    }
}

fn is_over(used: u64, new_units: u32, limit: u32) -> bool {
    used + u64::from(new_units) > u64::from(limit)
}

fn reject_with(code: Code, promotion_id: &PromotionId, basis: Basis) -> Result<(), Rejection> {
    Err(Rejection { code, promotion_id: Some(promotion_id.clone()), basis })
}

/// The first few distinct orders at these slots.
pub(crate) fn holders_at(orders: &Orders, slots: impl Iterator<Item = OrderSlot>) -> Basis {
    let mut distinct = Vec::new();
    for slot in slots {
        if distinct.len() == LISTED_MAX {
            break;
        }
        if !distinct.contains(&slot) {
            distinct.push(slot);
        }
    }

    if distinct.is_empty() {
        return Basis::NoOrder;
    }
    Basis::Holders(distinct.iter().map(|slot| orders.id(*slot)).collect())
}
