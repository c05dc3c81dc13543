//! The flows that consumers see for a stored record.
//!
//! Invariant: every grant appears as a `granted` flow, however it was stored.

use smallvec::{SmallVec, smallvec};

use super::{FlowRecord, GrantRecord, OrderReplaced};
use crate::ids::TryId;
use crate::order::{CartRole, GrantedItems, items_of};
use crate::routing::murmur_hash_64a;

impl FlowRecord {
    /// The flows that consumers see for this record. In most cases that is the record itself.
    pub fn into_flows(self) -> SmallVec<[FlowRecord; 1]> {
        match self {
            FlowRecord::GrantedTogether(granted) => granted.into_flows(),
            FlowRecord::Placed(placed) if placed.ticket.is_none() => placed.grant.into_flows(),
            FlowRecord::OrderReplaced(replaced) => match replaced.grant() {
                Some(granted) => granted.into_flows(),
                None => smallvec![FlowRecord::OrderReplaced(replaced)],
            },
            record => smallvec![record],
        }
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
    /// The flows of a grant that is not tentative.
    fn into_flows(self) -> SmallVec<[FlowRecord; 1]> {
        match self.cart {
            None => smallvec![FlowRecord::Granted(self)],
            Some(_) => self.granted_and_sealed().into_iter().collect(),
        }
    }

    /// The two flows that represent a multi-shard grant: `granted`, then `sealed`. Consumers may
    /// group the sub-orders of an order by attempt id. So all sub-orders get the same id, and other
    /// orders get different ids.
    fn granted_and_sealed(mut self) -> [FlowRecord; 2] {
        if let Some(cart) = &mut self.cart {
            cart.try_id = TryId(murmur_hash_64a(self.order_id.as_bytes(), self.at.0));
        }
        let pay_by = self.at.plus_ms(u64::from(self.pay_within_ms));
        let items = match self.cart.as_deref().map(|cart| &cart.role) {
            Some(CartRole::First { items, .. }) => items.clone(),
            _ => GrantedItems::new(),
        };
        let sealed = FlowRecord::Sealed {
            order_id: self.order_id.clone(),
            lines: self.items.clone(),
            pay_by,
            pay_by_before: pay_by,
            items,
            at: self.at,
        };
        [FlowRecord::Granted(self), sealed]
    }
}
