//! Describes an audited change of an order. Like a response, the description lists only the
//! requested items. It omits the units taken from pools.
//!
//! The order of the fields is the stored format (see [`crate::codec`]).
//!
//! Invariant: a description holds no pin, IP address or key.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{OrderId, PromotionId, UnixMs};
use crate::log::record::{FlowRecord, OrderReplaced, ReturnedFrom};
use crate::model::command::{Command, OrderStage};
use crate::model::order::{Item, Order, OrderLine, OrderState, ReturnReason, UnitPrice};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditedOrder {
    pub order_id: OrderId,
    /// Its state before the change.
    pub stage: OrderStage,
    /// All its items.
    pub items: Vec<AuditedItem>,
    /// The pools of its items.
    pub pools: Vec<PromotionId>,
    /// The return reason, if the change left the order without units.
    pub returned: Option<ReturnReason>,
    /// Whether the released units are on sale again.
    pub restocked: bool,
    /// The old and the new payment deadline, if it changed.
    pub pay_by: Option<(UnixMs, UnixMs)>,
    /// Whether it has another buyer now.
    pub is_handed_over: bool,
}

/// One item of an [`AuditedOrder`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditedItem {
    pub promotion_id: PromotionId,
    /// The units that the order held before the change.
    pub before: u32,
    /// The units that it holds now.
    pub after: u32,
    /// The unit price at the time of the grant.
    pub price: Option<UnitPrice>,
}

/// A change of an order that is on a waiting list, and stays there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditedWaitingOrder {
    pub order_id: OrderId,
    /// The promotion that the order waits for, followed by that promotion's pools.
    pub promotion_ids: Vec<PromotionId>,
    /// The requested quantity before and after the change.
    pub quantity: (u32, u32),
    /// Whether it was moved to the front.
    pub is_moved: bool,
}

impl AuditedWaitingOrder {
    /// Describes a change of a waiting order. `record` must come from the order's first shard.
    pub(super) fn of(record: &FlowRecord) -> Option<Self> {
        let FlowRecord::OrderReplaced(replaced) = record else {
            return None;
        };
        let (before, after) = (replaced.before.as_ref()?, &replaced.after);
        replaced.changes_waiting_order().then(|| AuditedWaitingOrder {
            order_id: after.order_id.clone(),
            promotion_ids: after.all_items().iter().map(|line| line.promotion_id.clone()).collect(),
            quantity: (before.items[0].quantity, after.items[0].quantity),
            is_moved: replaced.moves_to_front(),
        })
    }
}

/// What the records of one decision did to an order.
pub(super) struct OrderEffect<'a> {
    /// The order's state before.
    pub(super) stage: OrderStage,
    /// The released units of each line, including pool lines. Negative if the order gained units.
    lines: Vec<(&'a PromotionId, i64)>,
    pay_by: Option<(UnixMs, UnixMs)>,
    is_handed_over: bool,
}

impl<'a> OrderEffect<'a> {
    pub(super) fn of(records: impl Iterator<Item = &'a FlowRecord>, order_id: &OrderId) -> Self {
        let mut effect = OrderEffect {
            stage: OrderStage::Held,
            lines: Vec::new(),
            pay_by: None,
            is_handed_over: false,
        };

        for record in records.filter(|record| record.concerns_order(order_id)) {
            match record {
                FlowRecord::Returned { lines, from, .. } => {
                    match from {
                        ReturnedFrom::Confirmed { .. } => effect.stage = OrderStage::Confirmed,
                        ReturnedFrom::Waiting { .. } => effect.stage = OrderStage::Waiting,
                        _ => {}
                    }
                    effect.add_released(lines);
                }

                FlowRecord::OrderChanged(changed) => {
                    effect.add_state(changed.state);
                    effect.pay_by = effect.pay_by.or(changed.pay_by);
                    effect.is_handed_over |= changed.pin.is_some();
                    effect.add_released(&changed.lines);
                }

                FlowRecord::OrderReplaced(replaced) => effect.add_exchange(replaced),
                _ => {}
            }
        }

        effect
    }

    /// The net number of units of a promotion that the order released.
    pub(super) fn released(&self, promotion_id: &PromotionId) -> i64 {
        self.lines.iter().filter(|(id, _)| *id == promotion_id).map(|(_, units)| units).sum()
    }

    fn add_state(&mut self, state: OrderState) {
        match state {
            OrderState::Confirmed { .. } => self.stage = OrderStage::Confirmed,
            OrderState::Returned { .. } => self.stage = OrderStage::Returned,
            _ => {}
        }
    }

    fn add_released(&mut self, lines: &'a [Item]) {
        for line in lines {
            self.lines.push((&line.promotion_id, line.quantity.into()));
        }
    }

    fn add_exchange(&mut self, replaced: &'a OrderReplaced) {
        for (id, before, after) in replaced.units() {
            self.lines.push((id, i64::from(before) - i64::from(after)));
        }

        let (Some(before), after) = (&replaced.before, &replaced.after) else {
            return;
        };
        self.add_state(before.state);
        if before.pay_by != after.pay_by {
            self.pay_by.get_or_insert((before.pay_by, after.pay_by));
        }
        if let (Some(old), Some(new)) = (&before.buyer, &after.buyer) {
            self.is_handed_over |= old.pin != new.pin;
        }
    }
}

impl AuditedOrder {
    /// The change that `command` made. `order` is the result, as the response shows it.
    pub(super) fn of(command: &Command, effect: &OrderEffect<'_>, order: &Order) -> Self {
        let returned = match order.state {
            OrderState::Returned { reason, .. } => Some(reason),
            _ => None,
        };

        // Work out an item's earlier quantity. The units that a pool released for its members were
        // not the buyer's own, so they do not count.
        let links = &order.extras().pools;
        let item = |promotion_id: &PromotionId, after: u32, price| {
            let pooled: i64 = links
                .iter()
                .filter(|link| link.pool == *promotion_id)
                .map(|link| effect.released(&link.member))
                .sum();
            let before = i64::from(after) + effect.released(promotion_id) - pooled;
            AuditedItem {
                promotion_id: promotion_id.clone(),
                before: u32::try_from(before).unwrap_or_default(),
                after,
                price,
            }
        };

        let listed = |line: &OrderLine| {
            // A returned order lists the quantities that it last had.
            let after = if returned.is_some() { 0 } else { line.quantity };
            item(&line.promotion_id, after, line.price)
        };
        let mut items: Vec<_> = order.items.iter().map(listed).collect();

        let mut pools: Vec<PromotionId> = links.iter().map(|link| link.pool.clone()).collect();
        pools.sort_unstable();
        pools.dedup();
        // A buyer can also request a pool as an item. Once all its units are released, the order no
        // longer lists that item, so add it here.
        for emptied in pools.iter().map(|pool| item(pool, 0, None)) {
            let is_same = |item: &AuditedItem| item.promotion_id == emptied.promotion_id;
            if emptied.before > 0 && !items.iter().any(is_same) {
                items.push(emptied);
            }
        }

        AuditedOrder {
            order_id: order.order_id.clone(),
            stage: effect.stage,
            items,
            pools,
            returned,
            restocked: command.restocks(),
            pay_by: effect.pay_by,
            is_handed_over: effect.is_handed_over,
        }
    }

    pub fn has_released(&self) -> bool {
        self.items.iter().any(|item| item.after < item.before)
    }

    pub fn has_taken(&self) -> bool {
        self.items.iter().any(|item| item.after > item.before)
    }

    pub(super) fn releases_paid_units(&self) -> bool {
        self.stage == OrderStage::Confirmed && self.has_released()
    }

    /// Whether the buyer gets money back: in some currency, the released units are worth more than
    /// the new ones. Among items without a price, the units are compared instead.
    pub fn is_refund(&self) -> bool {
        let mut released = BTreeMap::<_, i128>::new();
        for item in &self.items {
            let units = i128::from(item.before) - i128::from(item.after);
            let value = item.price.map_or(1, |price| price.cents);
            let currency = item.price.map(UnitPrice::currency_code);
            *released.entry(currency).or_default() += units * i128::from(value);
        }

        let is_covered = self.has_taken() && released.values().all(|value| *value <= 0);
        self.releases_paid_units() && !is_covered
    }
}
