//! Pools: promotions whose stock and limits are shared by other promotions, their *members*.
//!
//! An order gets an extra line for each pool of its items, as if the buyer had ordered the pool
//! too. So any return also releases the pools' units. Responses and events hide these lines.
//!
//! Invariant: the quantity on a pool's line is the sum of the directly requested units and the
//! units of all linked members.

use serde::{Deserialize, Serialize};

use super::{GrantedItem, GrantedItems, Item, Items};
use crate::ids::PromotionId;

/// One of an order's items takes units from this pool.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PoolLink {
    /// The promotion of the item.
    pub member: PromotionId,
    pub pool: PromotionId,
}

/// The units that the members take from `pool`. `units_of` returns the units of a member.
pub(crate) fn units_from(
    links: &[PoolLink],
    pool: &PromotionId,
    units_of: impl Fn(&PromotionId) -> u32,
) -> u32 {
    links
        .iter()
        .filter(|link| link.pool == *pool)
        .fold(0, |sum, link| sum.saturating_add(units_of(&link.member)))
}

/// The units of a promotion in a list of items.
pub(crate) fn units_in(items: &[Item], promotion_id: &PromotionId) -> u32 {
    items.iter().find(|item| item.promotion_id == *promotion_id).map_or(0, |item| item.quantity)
}

/// The lines of an order with these requested items: the items, then their pools.
pub fn with_pools(requested: &[Item], links: &[PoolLink]) -> Items {
    let mut lines: Items = requested.into();
    for PoolLink { member, pool } in links {
        let quantity = units_in(requested, member);
        match lines.iter_mut().find(|line| line.promotion_id == *pool) {
            Some(line) => line.quantity = line.quantity.saturating_add(quantity),
            None => lines.push(Item { promotion_id: pool.clone(), quantity }),
        }
    }
    lines
}

/// The lines of a grant, without the units that its items take from pools.
pub(crate) fn without_pools(lines: &[GrantedItem], links: &[PoolLink]) -> GrantedItems {
    let units_of = |member: &PromotionId| {
        lines.iter().find(|item| item.promotion_id == *member).map_or(0, |item| item.quantity)
    };

    let requested = |line: &GrantedItem| {
        let pooled = units_from(links, &line.promotion_id, units_of);
        let quantity = line.quantity.saturating_sub(pooled);
        (quantity > 0).then(|| GrantedItem { quantity, ..line.clone() })
    };
    lines.iter().filter_map(requested).collect()
}
