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
pub(crate) struct Part {
    pub(crate) place: ShardIndex,
    pub(crate) slot: u32,
}

/// The parts of one order; most have one.
type Parts = SmallVec<[Part; 1]>;

impl Shard {
    /// The slot of an order, if it belongs to this attempt.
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
        lead: Option<&PromotionId>,
    ) -> Result<Part, Rejection> {
        if let Some(lead) = lead {
            let found = self.find_with(order_id, lead);
            return found.map_or_else(|| reject(Code::OrderNotFound, None), Ok);
        }
        let mut found: Option<Part> = None;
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

    /// The order with this id that has the given promotion, or else a tombstone with this id. A
    /// tombstone applies to the id regardless of promotions. An order of other promotions never
    /// matches.
    fn find_with(&self, order_id: &OrderId, lead: &PromotionId) -> Option<Part> {
        let cancelled = || self.orders(order_id).find(|part| self.is_tombstone(*part));
        self.order_with(order_id, lead).or_else(cancelled)
    }

    /// The order with this id, if it has the given promotion.
    pub(crate) fn order_with(&self, order_id: &OrderId, lead: &PromotionId) -> Option<Part> {
        let place = self.place_of(lead);
        let slot = self.shard(place).order_slot(order_id)?;
        let part = Part { place, slot };
        let order = self.home_of(part).unwrap_or(part);
        let items = self.shard(order.place).whole_order(order.slot);
        items
            .iter()
            .any(|item| item.promotion_id == *lead)
            .then_some(order)
    }

    fn is_tombstone(&self, part: Part) -> bool {
        self.shard(part.place).orders.get(part.slot).tombstone()
    }

    /// The primary part of each order with this id.
    pub(crate) fn orders(&self, order_id: &OrderId) -> impl Iterator<Item = Part> {
        let part = move |place: ShardIndex| {
            let slot = self.shard(place).order_slot(order_id)?;
            Some(Part { place, slot })
        };
        let parts = self.order_shards.iter().filter_map(part);
        parts.filter(move |part| self.home_of(*part).is_none())
    }

    /// The primary part that belongs to a secondary part, if it exists.
    pub(crate) fn home_of(&self, part: Part) -> Option<Part> {
        let shard = self.shard(part.place);
        let CartPart { try_id, role, .. } = shard.cart(part.slot)?;
        let CartRole::Guest { home } = role else {
            return None;
        };
        let place = self.place_of(home);
        let order_id = shard.order_id_at(part.slot);
        let slot = self.shard(place).slot_of_try(&order_id, *try_id)?;
        Some(Part { place, slot })
    }

    /// All parts of an order, given its primary part, which comes first.
    pub(crate) fn parts_of(&self, home: Part) -> Parts {
        let mut parts: Parts = smallvec![home];
        let shard = self.shard(home.place);
        let Some(CartPart { try_id, role, .. }) = shard.cart(home.slot) else {
            return parts;
        };
        if let CartRole::Home { items, .. } = role {
            let order_id = shard.order_id_at(home.slot);
            for place in items.iter().map(|item| self.place_of(&item.promotion_id)) {
                if parts.iter().all(|part| part.place != place)
                    && let Some(slot) = self.shard(place).slot_of_try(&order_id, *try_id)
                {
                    parts.push(Part { place, slot });
                }
            }
        }
        parts
    }
}
