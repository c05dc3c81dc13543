//! Reads whole orders from their sub-orders.

use crate::model::order::{Order, SubOrderLink};
use crate::shard::rules::shard_set::ShardSet;
use crate::shard::rules::sub_orders::SubOrderRef;
use crate::shard::state::numbers::OrderSlot;

impl ShardSet<'_> {
    /// Every order once, in no particular order. It needs all shards.
    pub fn all_orders(&self) -> impl Iterator<Item = Order> {
        self.shard_indexes().flat_map(move |shard_index| {
            let shard = self.shard(shard_index);
            let is_first =
                |slot: &OrderSlot| shard.orders.cart(*slot).is_none_or(SubOrderLink::is_first);
            shard
                .orders
                .slots()
                .filter(is_first)
                .map(move |slot| self.whole_order(SubOrderRef { shard_index, slot }))
        })
    }

    /// The order with this first sub-order.
    pub(crate) fn whole_order(&self, first: SubOrderRef) -> Order {
        let stored = |sub_order: SubOrderRef| self.order_at(sub_order).to_sub_order();
        if self.order_at(first).cart().is_none() {
            return Order::join(stored(first), []);
        }

        let others = self.sub_orders_of(first).into_iter().skip(1);
        Order::join(stored(first), others.map(stored))
    }

    /// The current state of an order from an earlier response.
    pub(crate) fn current_order(&self, earlier: &Order) -> Option<Order> {
        let first = self.order_with(&earlier.order_id, earlier.first_promotion())?;
        Some(self.order_response(first))
    }

    /// The order with this first sub-order, prepared for a response.
    pub(crate) fn order_response(&self, first: SubOrderRef) -> Order {
        let position = || self.order_at(first).position();
        self.whole_order(first).into_response(position)
    }
}
