//! Why a record cannot be applied.

use crate::ids::{OrderId, PromotionId, ShardIndex};

/// A record does not match the state that it is applied to. The log or the state is corrupt, or
/// there is a bug. The replica must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    #[error("this log has no shard with index {}", .0.0)]
    NoShard(ShardIndex),
    #[error("promotion {0} does not exist")]
    NoPromotion(PromotionId),
    #[error("promotion {0} already exists")]
    PromotionThere(PromotionId),
    /// The promotion cannot be removed, because it has orders.
    #[error("promotion {0} still has orders")]
    HasOrders(PromotionId),
    #[error("order {0} does not exist")]
    NoOrder(OrderId),
    #[error("order {0} already exists")]
    OrderThere(OrderId),
    #[error("order {0} has no items")]
    NoItems(OrderId),
    /// The order is in another state.
    #[error("order {0} is not in the state that the record expects")]
    WrongState(OrderId),
    /// The list of erased accounts is not what the record expects.
    #[error("an erased account is not in the state that the record expects")]
    WrongErasure,
    #[error("the plan of promotion {0} is not in the state that the record expects")]
    WrongStatement(PromotionId),
    /// A counter of the promotion would fall below zero or stop balancing.
    #[error("the counters of promotion {0} would not balance")]
    Unbalanced(PromotionId),
    /// The digests differ: this replica has diverged.
    #[error(
        "the digest is {here:016x} here but {recorded:016x} in the log: this replica has diverged"
    )]
    Diverged {
        /// This replica's digest.
        here: u64,
        /// The leader's digest at the same log position.
        recorded: u64,
    },
}
