//! Why a record cannot be applied.

use crate::ids::{OrderId, PromotionId, ShardIndex};

/// A record that cannot follow the state it meets: the log or the state is damaged, or there is a
/// bug. The shard must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// There is no such shard.
    #[error("no shard has the place {} in this log", .0.0)]
    NoShard(ShardIndex),
    /// The promotion is not there.
    #[error("promotion {0} is not there")]
    NoPromotion(PromotionId),
    /// The promotion is there already.
    #[error("promotion {0} is there already")]
    PromotionThere(PromotionId),
    /// The promotion cannot go.
    #[error("promotion {0} still has orders")]
    HasOrders(PromotionId),
    /// The order is not there.
    #[error("order {0} is not there")]
    NoOrder(OrderId),
    /// The order is there already.
    #[error("order {0} is there already")]
    OrderThere(OrderId),
    /// The order is in another state.
    #[error("order {0} is not in the state that the record names")]
    WrongState(OrderId),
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
        /// The leader's digest at the same place in the log.
        recorded: u64,
    },
}
