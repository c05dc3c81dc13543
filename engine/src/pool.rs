//! Pools: promotions whose stock and limits are shared by other promotions, their *members*.
//!
//! An order has a line for each pool of its items, like a cart that includes the pool. So every
//! way of returning units also returns those of the pools. Responses and events hide these lines.
//!
//! Invariant: an order's units of a pool are those requested directly, plus the units of each
//! member that is linked to the pool.

use serde::{Deserialize, Serialize};

use crate::ids::PromotionId;
use crate::order::{GrantedItem, GrantedItems, Item, Items, Prices};

/// One of an order's items takes units from this pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolLink {
    /// The promotion of the item.
    pub member: PromotionId,
    /// The pool.
    pub pool: PromotionId,
}

/// The units that the members take from `pool`. `units_of` returns the units of a member.
pub(crate) fn units_from(
    links: &[PoolLink],
    pool: &PromotionId,
    units_of: impl Fn(&PromotionId) -> u32,
) -> u32 {
    let links = links.iter().filter(|link| link.pool == *pool);
    links.fold(0, |sum, link| sum.saturating_add(units_of(&link.member)))
}

/// The units of a promotion in a list of items.
pub(crate) fn units_in(items: &[Item], promotion_id: &PromotionId) -> u32 {
    let item = items.iter().find(|item| item.promotion_id == *promotion_id);
    item.map_or(0, |item| item.quantity)
}

/// The lines of an order with these requested items: the items, then their pools.
pub fn with_pools(requested: &[Item], links: &[PoolLink]) -> Items {
    let mut lines: Items = requested.into();
    for PoolLink { member, pool } in links {
        let quantity = units_in(requested, member);
        match lines.iter_mut().find(|line| line.promotion_id == *pool) {
            Some(line) => line.quantity = line.quantity.saturating_add(quantity),
            None => lines.push(Item {
                promotion_id: pool.clone(),
                quantity,
            }),
        }
    }
    lines
}

/// The units of a line that the buyer requested. `None` for a line that only serves as a pool.
/// `all` is the lines of the whole order.
fn requested_units(line: &GrantedItem, all: &[GrantedItem], links: &[PoolLink]) -> Option<u32> {
    let units_of = |member: &PromotionId| {
        let item = all.iter().find(|item| item.promotion_id == *member);
        item.map_or(0, |item| item.quantity)
    };
    let is_pool = links.iter().any(|link| link.pool == line.promotion_id);
    let pooled = units_from(links, &line.promotion_id, units_of);
    let requested = line.quantity.saturating_sub(pooled);
    (!is_pool || requested > 0).then_some(requested)
}

/// Some lines of an order, without the units that members take from pools. `all` is the lines of
/// the whole order.
pub(crate) fn without_pools(
    lines: &[GrantedItem],
    all: &[GrantedItem],
    links: &[PoolLink],
) -> GrantedItems {
    let requested = |line: &GrantedItem| {
        let quantity = requested_units(line, all, links)?;
        Some(GrantedItem {
            quantity,
            ..line.clone()
        })
    };
    lines.iter().filter_map(requested).collect()
}

/// The prices of the lines that [`without_pools`] keeps of a whole order.
pub(crate) fn prices_without_pools(
    prices: &Prices,
    all: &[GrantedItem],
    links: &[PoolLink],
) -> Prices {
    let priced = all.iter().zip(prices);
    let kept = priced.filter(|(line, _)| requested_units(line, all, links).is_some());
    crate::order::listed_prices(kept.map(|(_, price)| *price))
}
