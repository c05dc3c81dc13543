//! Finds an order by its id, and its parts on other shards.
//!
//! Invariant: the parts of two orders with the same id are never mixed up.

use smallvec::{SmallVec, smallvec};

use super::checks::reject;
use super::shard_set::ShardSet;
use crate::command::{Code, Rejection};
use crate::ids::{OrderId, PromotionId, ShardIndex, TryId};
use crate::order::{CartPart, CartRole};
use crate::shard::Shard;

/// The location of an order's part on one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OrderPart {
    pub(crate) shard_index: ShardIndex,
    pub(crate) slot: u32,
}

/// The parts of one order; most have one.
type OrderParts = SmallVec<[OrderPart; 1]>;

impl Shard {
    /// The slot of an order, if the order was granted under this attempt id.
    fn slot_of_try(&self, order_id: &OrderId, try_id: TryId) -> Option<u32> {
        let slot = self.order_slot(order_id);
        slot.filter(|slot| self.cart(*slot).is_some_and(|cart| cart.try_id == try_id))
    }
}

impl ShardSet<'_> {
    /// Finds the order with this id that has the given promotion. If no promotion is given, the id
    /// must be unambiguous.
    pub(crate) fn find(
        &self,
        order_id: &OrderId,
        promotion_hint: Option<&PromotionId>,
    ) -> Result<OrderPart, Rejection> {
        if let Some(promotion_hint) = promotion_hint {
            let found = self.find_with(order_id, promotion_hint);
            return found.map_or_else(|| reject(Code::OrderNotFound, None), Ok);
        }
        let mut found: Option<OrderPart> = None;
        for part in self.orders(order_id) {
            // Prefer a real order to a tombstone.
            match found {
                Some(known) if !self.is_tombstone(known) && !self.is_tombstone(part) => {
                    return reject(Code::AmbiguousOrder, None);
                }
                Some(_) if self.is_tombstone(part) => {}
                _ => found = Some(part),
            }
        }
        match found {
            Some(part) => Ok(part),
            None => reject(Code::OrderNotFound, None),
        }
    }

    /// Finds the order with this id that includes the given promotion. If there is none, finds a
    /// tombstone with this id (left by a cancel that arrived before its grab), whichever promotion
    /// it names.
    fn find_with(&self, order_id: &OrderId, promotion_hint: &PromotionId) -> Option<OrderPart> {
        let cancelled = || self.orders(order_id).find(|part| self.is_tombstone(*part));
        self.order_with(order_id, promotion_hint).or_else(cancelled)
    }

    /// The order with this id, if it has the given promotion.
    pub(crate) fn order_with(
        &self,
        order_id: &OrderId,
        promotion_hint: &PromotionId,
    ) -> Option<OrderPart> {
        let shard_index = self.shard_index_of(promotion_hint);
        let slot = self.shard(shard_index).order_slot(order_id)?;
        let part = OrderPart { shard_index, slot };
        let order = self.primary_of(part).unwrap_or(part);
        let items = self.shard(order.shard_index).order_items(order.slot);
        items
            .iter()
            .any(|item| item.promotion_id == *promotion_hint)
            .then_some(order)
    }

    fn is_tombstone(&self, part: OrderPart) -> bool {
        self.shard(part.shard_index)
            .orders
            .get(part.slot)
            .tombstone()
    }

    /// The primary part of each order with this id.
    pub(crate) fn orders(&self, order_id: &OrderId) -> impl Iterator<Item = OrderPart> {
        let part = move |shard_index: ShardIndex| {
            let slot = self.shard(shard_index).order_slot(order_id)?;
            Some(OrderPart { shard_index, slot })
        };
        let parts = self.order_shards.iter().filter_map(part);
        parts.filter(move |part| self.primary_of(*part).is_none())
    }

    /// The primary part that belongs to a secondary part, if it exists.
    pub(crate) fn primary_of(&self, part: OrderPart) -> Option<OrderPart> {
        let shard = self.shard(part.shard_index);
        let CartPart { try_id, role, .. } = shard.cart(part.slot)?;
        let CartRole::Secondary { primary } = role else {
            return None;
        };
        let shard_index = self.shard_index_of(primary);
        let order_id = shard.order_id_at(part.slot);
        let slot = self.shard(shard_index).slot_of_try(&order_id, *try_id)?;
        Some(OrderPart { shard_index, slot })
    }

    /// All parts of an order, given its primary part, which comes first.
    pub(crate) fn parts_of(&self, primary: OrderPart) -> OrderParts {
        let mut parts: OrderParts = smallvec![primary];
        let shard = self.shard(primary.shard_index);
        let Some(CartPart { try_id, role, .. }) = shard.cart(primary.slot) else {
            return parts;
        };
        if let CartRole::Primary { items, .. } = role {
            let order_id = shard.order_id_at(primary.slot);
            for shard_index in items
                .iter()
                .map(|item| self.shard_index_of(&item.promotion_id))
            {
                if parts.iter().all(|part| part.shard_index != shard_index)
                    && let Some(slot) = self.shard(shard_index).slot_of_try(&order_id, *try_id)
                {
                    parts.push(OrderPart { shard_index, slot });
                }
            }
        }
        parts
    }
}
