//! The link between the sub-orders of a *cart*: an order that spans several shards. Each of those
//! shards stores a sub-order with its own items.

use super::GrantedItems;
use super::legacy::TwoPhaseCommit;
use crate::ids::PromotionId;

/// Links a sub-order to the rest of its order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubOrderLink {
    /// Whether this is the shard of the order's first item.
    pub role: CartRole,
    /// `None`, except in [legacy](super::legacy) orders and in flows.
    pub legacy: Option<Box<TwoPhaseCommit>>,
}

/// The role of a shard in a multi-shard order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CartRole {
    /// The shard of the order's first item.
    First {
        /// The items of all shards, in request order, with their current quantities.
        items: GrantedItems,
    },
    Other {
        /// The order's first promotion, which identifies the first shard.
        first_promotion: PromotionId,
    },
}

impl SubOrderLink {
    pub fn new(role: CartRole) -> Self {
        SubOrderLink { role, legacy: None }
    }

    pub fn is_first(&self) -> bool {
        matches!(self.role, CartRole::First { .. })
    }
}
