//! Finds an order by its id, and its sub-orders on other shards.
//!
//! Invariant: the sub-orders of two orders with the same id are never mixed up.

use smallvec::SmallVec;

use super::checks::reject;
use super::shard_set::ShardSet;
use crate::ids::{OrderId, PromotionId, ShardIndex};
use crate::model::command::{Code, Rejection};
use crate::model::order::CartRole;
use crate::shard::state::numbers::OrderSlot;

/// The location of a sub-order: the items of an order that one shard stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SubOrderRef {
    pub(crate) shard_index: ShardIndex,
    pub(crate) slot: OrderSlot,
}

/// The sub-orders of one order; most have one.
type SubOrders = SmallVec<SubOrderRef, 1>;

impl ShardSet<'_> {
    /// Finds the order that has this id and includes the promotion `promotion_hint`. Without a
    /// hint, the id must match only one order.
    pub(crate) fn find(
        &self,
        order_id: &OrderId,
        promotion_hint: Option<&PromotionId>,
    ) -> Result<SubOrderRef, Rejection> {
        if let Some(promotion_hint) = promotion_hint {
            return self
                .find_with(order_id, promotion_hint)
                .map_or_else(|| reject(Code::OrderNotFound, None), Ok);
        }

        let mut found: Option<SubOrderRef> = None;
        for sub_order in self.orders(order_id) {
            // Prefer a real order to a tombstone.
            match found {
                Some(earlier)
                    if !self.order_at(earlier).stored().tombstone()
                        && !self.order_at(sub_order).stored().tombstone() =>
                {
                    return reject(Code::AmbiguousOrder, None);
                }
                Some(_) if self.order_at(sub_order).stored().tombstone() => {}
                _ => found = Some(sub_order),
            }
        }

        match found {
            Some(sub_order) => Ok(sub_order),
            None => reject(Code::OrderNotFound, None),
        }
    }

    /// Finds the order that has this id and includes the given promotion. If there is none, finds a
    /// tombstone with this id, for any promotion. A cancel that arrives before its grab leaves such
    /// a tombstone.
    fn find_with(&self, order_id: &OrderId, promotion_hint: &PromotionId) -> Option<SubOrderRef> {
        let cancelled = || {
            self.orders(order_id).find(|sub_order| self.order_at(*sub_order).stored().tombstone())
        };
        self.order_with(order_id, promotion_hint).or_else(cancelled)
    }

    /// The order with this id, if it has the given promotion.
    pub(crate) fn order_with(
        &self,
        order_id: &OrderId,
        promotion_hint: &PromotionId,
    ) -> Option<SubOrderRef> {
        let shard_index = self.shard_index_of(promotion_hint);
        let slot = self.shard(shard_index).orders.slot_of(order_id)?;
        let sub_order = SubOrderRef { shard_index, slot };
        let order = self.first_sub_order(sub_order).unwrap_or(sub_order);
        self.order_at(order).has_item(promotion_hint).then_some(order)
    }

    /// The first sub-order of each order with this id.
    pub(crate) fn orders(&self, order_id: &OrderId) -> impl Iterator<Item = SubOrderRef> {
        let sub_order = move |shard_index: ShardIndex| {
            let slot = self.shard(shard_index).orders.slot_of(order_id)?;
            Some(SubOrderRef { shard_index, slot })
        };
        self.order_shards
            .iter()
            .filter_map(sub_order)
            .filter(move |sub_order| self.first_sub_order(*sub_order).is_none())
    }

    /// The first sub-order of the order that `sub_order` belongs to. `None` if `sub_order` is
    /// itself the first, or if the first no longer exists.
    pub(crate) fn first_sub_order(&self, sub_order: SubOrderRef) -> Option<SubOrderRef> {
        let view = self.order_at(sub_order);
        let link = view.cart()?;
        let CartRole::Other { first_promotion } = &link.role else {
            return None;
        };

        let shard_index = self.shard_index_of(first_promotion);
        let order_id = view.id();
        let slot = self.shard(shard_index).orders.linked_slot(&order_id, link)?;
        Some(SubOrderRef { shard_index, slot })
    }

    /// All sub-orders of an order, starting with the given first one.
    pub(crate) fn sub_orders_of(&self, first: SubOrderRef) -> SubOrders {
        let mut sub_orders: SubOrders = SmallVec::from([first]);
        let view = self.order_at(first);
        let Some(link) = view.cart() else {
            return sub_orders;
        };

        if let CartRole::First { items } = &link.role {
            let order_id = view.id();
            for shard_index in items.iter().map(|item| self.shard_index_of(&item.promotion_id)) {
                if sub_orders.iter().all(|sub_order| sub_order.shard_index != shard_index)
                    && let Some(slot) = self.shard(shard_index).orders.linked_slot(&order_id, link)
                {
                    sub_orders.push(SubOrderRef { shard_index, slot });
                }
            }
        }
        sub_orders
    }
}
