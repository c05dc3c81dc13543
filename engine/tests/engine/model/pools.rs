//! The model of pools. Pools are fixed once a member has an order, so the units that an order takes
//! from them follow from the present terms.

use std::collections::BTreeMap;

use qiang_engine::command::Code;
use qiang_engine::order::SubOrder;
use qiang_engine::{PromotionId, Rejection};

use super::{Model, refuse};

/// Units by promotion. No entry is 0.
pub type Units = BTreeMap<PromotionId, u64>;

/// The units that the buyer asked for.
pub fn requested(order: &SubOrder) -> Units {
    let items = order.items.iter().filter(|item| item.quantity > 0);
    items.map(|item| (item.promotion_id.clone(), item.quantity.into())).collect()
}

/// `after` minus `before`, without the entries that are 0.
pub(super) fn difference(before: &Units, after: &Units) -> BTreeMap<PromotionId, i64> {
    let units = |of: &Units, id| of.get(id).copied().unwrap_or_default().cast_signed();
    let ids = before.keys().chain(after.keys());
    ids.map(|id| (id.clone(), units(after, id) - units(before, id)))
        .filter(|(_, units)| *units != 0)
        .collect()
}

impl Model {
    pub fn pools_of(&self, promotion_id: &PromotionId) -> &[PromotionId] {
        let sale = self.sales.get(promotion_id);
        sale.map_or(&[], |sale| &sale.terms.pools)
    }

    /// These units, plus those that they take from pools.
    pub(super) fn with_pools(&self, requested: &Units) -> Units {
        let mut all = requested.clone();
        for (id, units) in requested {
            for pool in self.pools_of(id) {
                *all.entry(pool.clone()).or_default() += units;
            }
        }
        all
    }

    /// An order's units of a promotion, whether requested or taken through its members.
    pub(super) fn units_of(&self, order: &SubOrder, promotion_id: &PromotionId) -> u64 {
        let counts =
            |id: &PromotionId| id == promotion_id || self.pools_of(id).contains(promotion_id);
        let items = order.items.iter().filter(|item| counts(&item.promotion_id));
        items.map(|item| u64::from(item.quantity)).sum()
    }

    /// These promotions and then their pools, each once.
    pub(super) fn then_pools(&self, requested: &[PromotionId]) -> Vec<PromotionId> {
        let mut all = requested.to_vec();
        for pool in requested.iter().flat_map(|id| self.pools_of(id)) {
            if !all.contains(pool) {
                all.push(pool.clone());
            }
        }
        all
    }

    /// The promotions and pools of which an order has, or has had, units.
    pub(super) fn promotions_of(&self, order: &SubOrder) -> Vec<PromotionId> {
        let items = order.items.iter().map(|item| item.promotion_id.clone());
        let items: Vec<PromotionId> = items.collect();
        match order.buyer {
            Some(_) => self.then_pools(&items),
            None => items,
        }
    }

    /// Whether one of the order's items has this pool.
    pub(super) fn is_linked(&self, order: &SubOrder, pool: &PromotionId) -> bool {
        let mut items = order.items.iter();
        items.any(|item| self.pools_of(&item.promotion_id).contains(pool))
    }

    pub(super) fn has_had_an_order(&self, promotion_id: &PromotionId) -> bool {
        let mut orders = self.orders.values();
        self.sales[promotion_id].granted > 0
            || orders.any(|order| self.promotions_of(order).contains(promotion_id))
    }

    pub(super) fn pool_remaining(&self, promotion_id: &PromotionId) -> Option<u64> {
        let remaining = |id| self.sales.get(id).map_or(0, |_| self.remaining(id));
        self.pools_of(promotion_id).iter().map(remaining).min()
    }

    /// The smallest remainder of a promotion and its pools.
    pub(super) fn available(&self, promotion_id: &PromotionId) -> u64 {
        let pools = self.pool_remaining(promotion_id).unwrap_or(u64::MAX);
        self.remaining(promotion_id).min(pools)
    }

    /// Checks that `member` may have these pools.
    pub(super) fn check_pools(
        &self,
        member: &PromotionId,
        pools: &[PromotionId],
    ) -> Result<(), Rejection> {
        for pool in pools {
            if pool == member || !self.pools_of(pool).is_empty() {
                return refuse(Code::NestedPool, Some(pool));
            }
            if !self.sales.contains_key(pool) {
                return refuse(Code::PromotionNotFound, Some(pool));
            }
        }
        let mut sales = self.sales.values();
        if !pools.is_empty() && sales.any(|sale| sale.terms.pools.contains(member)) {
            return refuse(Code::NestedPool, Some(member));
        }
        Ok(())
    }
}
