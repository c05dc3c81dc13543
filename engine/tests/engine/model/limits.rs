//! The model of purchase limits. Every check sums over all orders.

use std::net::{IpAddr, Ipv6Addr};

use qiang_engine::command::{Basis, CallerLimits, Code};
use qiang_engine::erasure::ERASED_IP;
use qiang_engine::keys::RequestKey;
use qiang_engine::order::{Buyer, OrderState, ReturnReason, SubOrder};
use qiang_engine::promotion::Limits;
use qiang_engine::{OrderId, Pin, PromotionId, Rejection, UnixMs};

use super::{Model, holds_units, is_offer, refuse, waits};

/// A request for units of one promotion or pool.
pub(super) struct Demand<'a> {
    pub(super) promotion_id: &'a PromotionId,
    pub(super) order_id: &'a OrderId,
    pub(super) buyer: &'a Buyer,
    pub(super) keys: &'a [RequestKey],
    /// The units that the order would have.
    pub(super) total: u64,
    /// The units that the request adds.
    pub(super) added: u64,
    pub(super) caller_limits: CallerLimits,
}

/// The address under which the limits count `ip`.
pub(super) fn network_of(ip: IpAddr, limits: &Limits) -> IpAddr {
    match (ip, limits.ipv6_prefix) {
        (IpAddr::V6(ip), Some(prefix)) if ip != ERASED_IP => {
            Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << (128 - prefix))).into()
        }
        _ => ip,
    }
}

fn is_over(limits: [Option<u32>; 2], units: u64) -> bool {
    let mut limits = limits.into_iter().flatten();
    limits.any(|limit| units > u64::from(limit))
}

fn has_pin(order: &SubOrder, pin: &Pin) -> bool {
    order.buyer.as_ref().is_some_and(|buyer| buyer.pin == *pin)
}

fn rejection(code: Code, promotion_id: &PromotionId, basis: Basis) -> Rejection {
    Rejection { basis, ..Rejection::new(code, Some(promotion_id.clone())) }
}

/// The units that count towards a limit, and the orders that have them.
struct Usage {
    units: u64,
    holders: Vec<OrderId>,
}

impl Usage {
    fn refuse(self, code: Code, promotion_id: &PromotionId) -> Result<(), Rejection> {
        let basis = match self.units {
            0 => Basis::NoOrder,
            _ => Basis::Holders(self.holders),
        };
        Err(rejection(code, promotion_id, basis))
    }
}

impl Model {
    /// The given keys that the promotion limits. Refuses if one is missing.
    pub(super) fn limited_keys(
        &self,
        promotion_id: &PromotionId,
        keys: &[RequestKey],
    ) -> Result<Vec<RequestKey>, Rejection> {
        let limits = self.sales[promotion_id].terms.limits.per_key.iter();
        limits
            .map(|limit| {
                let key = keys.iter().find(|key| key.name == limit.name).cloned();
                let basis = Basis::Key(limit.name.clone());
                key.ok_or_else(|| rejection(Code::MissingKey, promotion_id, basis))
            })
            .collect()
    }

    pub(super) fn check_limits(&self, demand: &Demand, now: UnixMs) -> Result<(), Rejection> {
        self.limited_keys(demand.promotion_id, demand.keys)?;
        self.check_usage(demand, now)
    }

    /// Whether an order counts towards the limits of a promotion or pool.
    pub(super) fn counts(&self, order: &SubOrder, id: &PromotionId) -> bool {
        holds_units(order) || waits(order) && !self.sales[id].terms.limits.ignores_waiting
    }

    /// Checks all limits, except for those of keys that the demand lacks.
    pub(super) fn check_usage(&self, demand: &Demand, now: UnixMs) -> Result<(), Rejection> {
        let (id, buyer) = (demand.promotion_id, demand.buyer);
        let limits = &self.sales[id].terms.limits;
        if is_over([limits.per_order, None], demand.total) {
            return refuse(Code::OrderLimit, Some(id));
        }

        // What was erased counts only for its own order, with all its units.
        let units = |is_erased| {
            if is_erased { demand.total } else { demand.added }
        };
        let pin_units = units(buyer.pin.is_erased());
        self.check_pin(id, &buyer.pin, pin_units, demand.caller_limits, now)?;

        let is_near = |other: &Buyer| {
            other.ip != ERASED_IP && network_of(other.ip, limits) == network_of(buyer.ip, limits)
        };
        let of_ip = self.usage(id, now, |order| order.buyer.as_ref().is_some_and(is_near));
        let per_ip = [limits.per_ip, demand.caller_limits.per_ip];
        if is_over(per_ip, of_ip.units + units(buyer.ip == ERASED_IP)) {
            return of_ip.refuse(Code::IpLimit, id);
        }

        for limit in &limits.per_key {
            let Some(key) = demand.keys.iter().find(|key| key.name == limit.name) else {
                continue;
            };
            // An order that gets a key counts for it with all its units.
            let added =
                if self.has_key(demand.order_id, id, key) { demand.added } else { demand.total };
            self.check_key(id, key, added, now)?;
        }

        Ok(())
    }

    fn has_key(&self, order_id: &OrderId, id: &PromotionId, key: &RequestKey) -> bool {
        let notes = self.notes.get(order_id);
        notes.is_some_and(|notes| notes.keys.contains(&(id.clone(), key.clone())))
    }

    /// The limit of a promotion on a key, if it has one.
    pub(super) fn key_limit(&self, id: &PromotionId, key: &RequestKey) -> Option<u32> {
        let mut limits = self.sales[id].terms.limits.per_key.iter();
        Some(limits.find(|limit| limit.name == key.name)?.units)
    }

    /// Checks that a key may have `added` more units.
    pub(super) fn check_key(
        &self,
        id: &PromotionId,
        key: &RequestKey,
        added: u64,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let of_key = self.usage(id, now, |order| self.has_key(&order.order_id, id, key));
        if is_over([self.key_limit(id, key), None], of_key.units + added) {
            return Err(rejection(Code::KeyLimit, id, Basis::Key(key.name.clone())));
        }
        Ok(())
    }

    /// Checks that a pin may have `added` more units.
    pub(super) fn check_pin(
        &self,
        id: &PromotionId,
        pin: &Pin,
        added: u64,
        caller_limits: CallerLimits,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let limits = &self.sales[id].terms.limits;
        let of_pin = self.usage(id, now, |order| has_pin(order, pin) && !pin.is_erased());
        if is_over([limits.per_pin, caller_limits.per_pin], of_pin.units + added) {
            return of_pin.refuse(Code::PinLimit, id);
        }
        if is_over([limits.unpaid_per_pin, None], self.unpaid(id, pin) + 1) {
            return refuse(Code::UnpaidLimit, Some(id));
        }
        Ok(())
    }

    /// The usage of the live orders that satisfy `is`.
    fn usage(&self, id: &PromotionId, now: UnixMs, is: impl Fn(&SubOrder) -> bool) -> Usage {
        let (mut units, mut holders) = (0, Vec::new());
        for order in self.orders.values().filter(|order| self.counts(order, id) && is(order)) {
            let counted = self.counted(order, id, now);
            units += counted;
            holders.extend((counted > 0).then(|| order.order_id.clone()));
        }
        Usage { units, holders }
    }

    /// The units of a live order that were granted within the promotion's period, or that wait.
    fn counted(&self, order: &SubOrder, id: &PromotionId, now: UnixMs) -> u64 {
        let period_ms = self.sales[id].terms.limits.period_ms;
        let counts = |at: UnixMs| waits(order) || period_ms.is_none_or(|ms| now.0 < at.0 + ms);
        let (mut counted, mut rest) = (0, self.units_of(order, id));
        let additions = self.notes[&order.order_id].additions.iter();
        for added in additions.filter(|added| added.promotion_id == *id) {
            rest -= u64::from(added.quantity);
            counted += u64::from(counts(added.at)) * u64::from(added.quantity);
        }
        counted + u64::from(counts(order.granted_at)) * rest
    }

    /// Orders of a pin that were not paid in time, or that count as such.
    fn unpaid(&self, id: &PromotionId, pin: &Pin) -> u64 {
        let counts_cancels = self.sales[id].terms.limits.unpaid_counts_cancels;
        let is_unpaid = |order: &&SubOrder| {
            has_expired(order) && self.units_of(order, id) > 0
                || counts_cancels && self.notes[&order.order_id].abandoned.contains(id)
        };
        let orders = self
            .orders
            .values()
            .filter(|order| has_pin(order, pin) && !pin.is_erased() && !is_offer(order));
        let earlier = orders.clone().flat_map(|order| &self.notes[&order.order_id].earlier_unpaid);
        (orders.filter(is_unpaid).count() + earlier.filter(|of| *of == id).count()) as u64
    }

    /// Notes the promotions for which an order that was held until now counts as unpaid.
    pub(super) fn note_abandoned(&mut self, order: &SubOrder) {
        let OrderState::Returned { reason: ReturnReason::User | ReturnReason::Expired, .. } =
            order.state
        else {
            return;
        };
        let mut ids = self.promotions_of(order);
        ids.retain(|id| self.sales[id].terms.limits.unpaid_counts_cancels);
        let notes = self.notes.get_mut(&order.order_id).unwrap();
        notes.abandoned.extend(ids);
    }

    pub fn pin_units(&self, promotion_id: &PromotionId, pin: &Pin) -> u64 {
        self.units(promotion_id, |order| self.counts(order, promotion_id) && has_pin(order, pin))
    }

    pub fn ip_units(&self, promotion_id: &PromotionId, ip: IpAddr) -> u64 {
        self.units(promotion_id, |order| {
            self.counts(order, promotion_id)
                && order.buyer.as_ref().is_some_and(|buyer| buyer.ip == ip)
        })
    }
}

pub(super) fn has_expired(order: &SubOrder) -> bool {
    matches!(order.state, OrderState::Returned { reason, .. } if reason == ReturnReason::Expired)
}
