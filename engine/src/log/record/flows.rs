//! The flows that consumers see for a stored record.
//!
//! Invariant: every grant appears as a flow of the type `granted`, however it was stored. If the
//! order spans several shards, a `sealed` flow follows.

use smallvec::{SmallVec, smallvec};

use super::{FlowRecord, GrantRecord, OrderReplaced};
use crate::ids::TryId;
use crate::money::Booking;
use crate::order::legacy::TwoPhaseCommit;
use crate::order::{CartRole, GrantedItems, items_of};
use crate::routing::murmur_hash_64a;

/// Pairs each of a shard's records with the booking that follows it. A booking is not a separate
/// flow or event.
pub fn with_bookings(
    records: Vec<FlowRecord>,
) -> impl Iterator<Item = (FlowRecord, Option<Box<Booking>>)> {
    let mut records = records.into_iter().peekable();
    std::iter::from_fn(move || {
        let record = records.next()?;
        match records.next_if(|next| matches!(next, FlowRecord::Booked(_))) {
            Some(FlowRecord::Booked(booking)) => Some((record, Some(booking))),
            _ => Some((record, None)),
        }
    })
}

impl FlowRecord {
    /// The flows that consumers see for this record. In most cases that is the record itself.
    pub fn into_flows(mut self) -> SmallVec<[FlowRecord; 1]> {
        let sealed = match &mut self {
            FlowRecord::GrantedTogether(granted) => granted.seal(),
            FlowRecord::Placed(placed) if placed.ticket.is_none() => placed.grant.seal(),
            FlowRecord::OrderReplaced(replaced) => replaced.grant().and_then(|mut granted| {
                let sealed = granted.seal();
                replaced.after.cart = granted.cart;
                sealed
            }),
            _ => return smallvec![self],
        };
        let first = match self {
            FlowRecord::GrantedTogether(granted) => FlowRecord::Granted(granted),
            record => record,
        };
        std::iter::once(first).chain(sealed).collect()
    }
}

impl OrderReplaced {
    /// The grant, if a waiting order was served.
    pub fn grant(&self) -> Option<GrantRecord> {
        let order = &self.after;
        let buyer = order.buyer.as_ref().filter(|_| self.is_grant())?;
        Some(GrantRecord {
            order_id: order.order_id.clone(),
            pin: buyer.pin.clone(),
            ip: buyer.ip,
            channel: buyer.channel,
            items: items_of(&order.items),
            at: self.at,
            pay_within_ms: u32::try_from(order.pay_by.ms_since(self.at)).unwrap_or(u32::MAX),
            cart: order.cart.clone(),
        })
    }
}

impl GrantRecord {
    /// For a multi-shard order, sets the attempt id and returns the `sealed` flow. Consumers may
    /// group sub-orders by attempt id. So the id must be unique to the order, and equal on all its
    /// shards.
    fn seal(&mut self) -> Option<FlowRecord> {
        let cart = self.cart.as_mut()?;
        cart.legacy = Some(Box::new(TwoPhaseCommit {
            try_id: TryId(murmur_hash_64a(self.order_id.as_bytes(), self.at.0)),
            ..cart.legacy_fields(self.at)
        }));
        let pay_by = self.at.plus_ms(u64::from(self.pay_within_ms));
        let items = match &cart.role {
            CartRole::First { items } => items.clone(),
            CartRole::Other { .. } => GrantedItems::new(),
        };
        Some(FlowRecord::Sealed {
            order_id: self.order_id.clone(),
            lines: self.items.clone(),
            pay_by,
            pay_by_before: pay_by,
            items,
            at: self.at,
        })
    }
}
