//! Carts that arrive as one grab for each item, all with the same order id. Callers of the Redis
//! scripts send them, because Redis keeps the orders of each promotion apart.
//!
//! The first item creates the order. Each further item is added like an exchange, and a rollback
//! releases only its own item.
//!
//! Invariant: an item that was rolled back keeps an empty line, so it is never granted again.

use smallvec::SmallVec;

use super::checks::reject;
use super::exchange::TargetLines;
use super::grab::purchase_of;
use super::purchase_limits::LimitRules;
use super::rate_limit::check_open;
use super::rollback::Cancel;
use super::shard_set::{Decision, Records, ShardSet};
use super::stock::pools::links_of;
use super::sub_orders::SubOrderRef;
use crate::ids::{OrderId, PromotionId};
use crate::limits::CART_ITEM_ITEMS_MAX;
use crate::model::command::{Answer, Code, Exchange, Grab, Granted, OrderChange, Rejection};
use crate::model::order::pool::with_pools;
use crate::model::order::{GrantedItem, Item, Order, OrderLine, OrderState, Prices, line_of};
use crate::shard::DecisionContext;

impl ShardSet<'_> {
    /// The order with this id, if it is the only one and its grab was granted at once.
    pub(super) fn granted_order(&self, order_id: &OrderId) -> Option<SubOrderRef> {
        let mut orders = self.orders(order_id);
        let (Some(first), None) = (orders.next(), orders.next()) else {
            return None;
        };
        let order = self.order_at(first).stored();
        (!order.tombstone() && order.listing().is_none()).then_some(first)
    }

    /// Decides a cart item whose order exists and was granted.
    #[cold]
    pub(super) fn decide_cart_item(
        &self,
        first: SubOrderRef,
        grab: &Grab,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let order = self.whole_order(first);
        let item = &grab.items[0];
        let owner = order.buyer.as_ref().map(|buyer| &buyer.pin);

        match (line_of(&order.items, &item.promotion_id), order.state) {
            (Some(line), _) if is_retry(&order, line, grab) => self.replay(&order, line),
            (None, OrderState::Held) if owner == Some(&grab.pin) => {
                self.add_item(first, grab, context)
            }
            (None, OrderState::Returned { .. }) if owner == Some(&grab.pin) => {
                reject(Code::OrderReturned, None)
            }
            _ => Err(self.mismatch(first)),
        }
    }

    fn replay(&self, order: &Order, line: &OrderLine) -> Result<Decision, Rejection> {
        if !order.state.live() || line.quantity == 0 {
            return reject(Code::OrderReturned, None);
        }

        let granted = Granted {
            order_id: order.order_id.clone(),
            replayed: true,
            pay_by: order.pay_by,
            items: SmallVec::from([GrantedItem {
                promotion_id: line.promotion_id.clone(),
                quantity: line.quantity,
                remaining: line.remaining,
            }]),
            prices: Prices::new(),
            current: None,
        };
        Ok(Decision::Answer(self.complete(Answer::Granted(granted))))
    }

    /// Checks the item like a grab, with the caller's limits, and adds it to the order.
    fn add_item(
        &self,
        first: SubOrderRef,
        grab: &Grab,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        grab.check_channel()?;
        let item = &grab.items[0];
        let shard = self.shard_of(&item.promotion_id);
        let number = check_open(&shard.promotions, item, grab, context)?;

        let mut purchase = purchase_of(grab, item, context.now);
        // All items of an order count towards the address of its first grab.
        purchase.ip = self.order_at(first).ip();
        LimitRules::of(shard).check_limits(number, &purchase, &mut Vec::new())?;

        let exchange = Exchange { take: grab.items.clone(), keys: Vec::new() };
        let change = OrderChange { exchange: Some(exchange), ..OrderChange::of(&grab.order_id) };
        let decision = self.decide_change_of(first, &change, context)?;

        if let Decision::Records(records) = &decision {
            check_size(records, &self.whole_order(first))?;
        }
        Ok(decision)
    }

    /// Releases the item that a cancel names. The order's other items stay.
    pub(super) fn decide_cart_rollback(
        &self,
        first: SubOrderRef,
        cancel: Cancel<'_>,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let order = self.whole_order(first);
        let [id] = cancel.promotion_ids else {
            return Err(self.mismatch(first));
        };

        let is_other = |item: &OrderLine| item.promotion_id != *id && item.quantity > 0;
        if !order.items.iter().any(is_other) || order.state.is_waiting() {
            return self.decide_cancel(first, cancel, context);
        }

        let change = OrderChange {
            items: SmallVec::from([empty_item(id)]),
            reason: cancel.reason,
            refund: cancel.refund,
            ..OrderChange::of(&order.order_id)
        };
        match (line_of(order.lines(), id), order.state) {
            (Some(_), state) if state.live() => self.decide_change_of(first, &change, context),
            (None, OrderState::Held) => self.spend_item(first, id, &change, context),
            _ => Ok(self.answer(first)),
        }
    }

    /// Adds an empty line for an item whose rollback arrived before its grab.
    fn spend_item(
        &self,
        first: SubOrderRef,
        id: &PromotionId,
        change: &OrderChange,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let Some(promotion) = self.shard_of(id).promotion(id) else {
            return Ok(self.answer(first));
        };

        let view = self.order_at(first);
        let mut items = view.requested_items();
        items.push(empty_item(id));
        let mut pools = view.pool_links().to_vec();
        pools.extend(links_of(promotion));

        let target =
            TargetLines { lines: &with_pools(&items, &pools), pools, withdrawn: &[], grown: &[] };
        let records = self.exchange_records(first, change, &target, context)?;
        Ok(Decision::Records(records))
    }
}

/// Checks that a grab's `records`, which rewrite `order`, fit into the room that it has reserved.
pub(super) fn check_size(records: &Records, order: &Order) -> Result<(), Rejection> {
    let items = records.iter().map(|(_, record)| record.item_count());
    // The details of the log entry repeat the order's optional parts.
    if items.sum::<usize>() + order.extras().item_count() > CART_ITEM_ITEMS_MAX {
        return reject(Code::TooManyItems, None);
    }
    Ok(())
}

/// Whether a grab repeats the one that created this line. An added item that was rolled back no
/// longer shows its quantity, so any quantity matches it.
fn is_retry(order: &Order, line: &OrderLine, grab: &Grab) -> bool {
    let owner = order.buyer.as_ref().map(|buyer| &buyer.pin);
    let units = [line.granted_quantity, line.quantity].into_iter().find(|units| *units > 0);
    order.granted_pin.as_ref().or(owner) == Some(&grab.pin)
        && units.is_none_or(|units| units == grab.items[0].quantity)
}

fn empty_item(id: &PromotionId) -> Item {
    Item { promotion_id: id.clone(), quantity: 0 }
}
