//! Checks a promotion's purchase limits: per order, per pin, per IP address and per key.

use std::net::IpAddr;

use super::checks::reject;
use crate::command::{Basis, CallerLimits, Code, Rejection, lower_of};
use crate::ids::{Pin, UnixMs};
use crate::keys::{OrderKey, RequestKey};
use crate::shard::Shard;
use crate::shard::state::holders::UsageKind;

/// The units that a grab or an exchange wants of one promotion, and their buyer.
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

impl Shard {
    /// Checks that no limited key is missing. Then checks the limits per order, per pin and per IP
    /// address, in that order. `keys` holds the order's hashed keys, and new ones are added to it.
    pub(crate) fn check_limits(
        &self,
        number: u32,
        purchase: &Purchase<'_>,
        keys: &mut Vec<OrderKey>,
    ) -> Result<(), Rejection> {
        let promotion = self.promotion_at(number);
        let (id, limits) = (&promotion.id, &promotion.terms.limits);
        if !limits.per_key.is_empty() {
            self.add_keys(number, purchase.keys, keys)?;
        }
        if limits
            .per_order
            .is_some_and(|limit| purchase.order_units > limit)
        {
            return reject(Code::OrderLimit, Some(id));
        }
        let (units, caller_limits) = (purchase.new_units, purchase.caller_limits);
        self.check_pin(number, units, purchase.pin, caller_limits.per_pin)?;
        if let Some(limit) = lower_of(limits.per_ip, caller_limits.per_ip)
            && u64::from(self.units_from(number, purchase.ip)) + u64::from(units) > u64::from(limit)
        {
            let entries = self.entries_from(number, purchase.ip);
            return Err(Rejection {
                basis: self.holders(number, entries, UsageKind::Ip),
                ..Rejection::new(Code::IpLimit, Some(id.clone()))
            });
        }
        Ok(())
    }

    /// Adds the hashes of the keys that a promotion limits, unless the order has them already.
    fn add_keys(
        &self,
        number: u32,
        given: &[RequestKey],
        keys: &mut Vec<OrderKey>,
    ) -> Result<(), Rejection> {
        let promotion = self.promotion_at(number);
        for limit in &promotion.terms.limits.per_key {
            if keys
                .iter()
                .any(|key| key.promotion_id == promotion.id && key.name == limit.name)
            {
                continue;
            }
            let Some(key) = given.iter().find(|key| key.name == limit.name) else {
                return Err(Rejection {
                    basis: Basis::Key(limit.name.clone()),
                    ..Rejection::new(Code::MissingKey, Some(promotion.id.clone()))
                });
            };
            keys.push(key.hashed_for(promotion));
        }
        Ok(())
    }

    /// Checks the pin's limits for new units: the promotion's and the caller's limit on units, then
    /// the limit on unpaid orders.
    pub(crate) fn check_pin(
        &self,
        number: u32,
        new_units: u32,
        pin: &Pin,
        caller_limit: Option<u32>,
    ) -> Result<(), Rejection> {
        let promotion = self.promotion_at(number);
        let (id, limits) = (&promotion.id, &promotion.terms.limits);
        let per_pin = lower_of(limits.per_pin, caller_limit);
        if per_pin.is_none() && limits.unpaid_per_pin.is_none() {
            return Ok(());
        }
        let entry = self
            .pins
            .entry(&self.hasher, &self.texts, number, pin.as_bytes());
        let (units, unpaid) = self.pins.used(entry);
        let units = u64::from(units) + u64::from(new_units);
        if per_pin.is_some_and(|limit| units > u64::from(limit)) {
            return Err(Rejection {
                basis: self.holders(number, entry, UsageKind::Pin),
                ..Rejection::new(Code::PinLimit, Some(id.clone()))
            });
        }
        if limits.unpaid_per_pin.is_some_and(|limit| unpaid >= limit) {
            return reject(Code::UnpaidLimit, Some(id));
        }
        Ok(())
    }
}
