//! Discards a promotion that was created by mistake. A discard is a delete and a purge in one log
//! entry, so readers see only records that they know.
//!
//! Invariant: no order and no other promotion refers to a discarded promotion.

// A discard is a separate command because a delete must keep blocking the id: a late retry of a
// create would otherwise revive the sale. A restore to a cursor keeps both records or neither.

use smallvec::SmallVec;

use super::checks::{known_promotion, reject};
use super::shard_set::{Decision, ShardSet};
use super::stock::pools::PoolRules;
use crate::ids::{PromotionId, ShardIndex, UnixMs};
use crate::log::record::FlowRecord;
use crate::model::command::{Answer, Code, Rejection};
use crate::model::promotion::{CloseReason, Promotion, PromotionView};

/// Decides a discard. It needs all shards, because any of them may hold a member of the promotion.
pub(super) fn decide(
    shards: &ShardSet<'_>,
    shard_index: ShardIndex,
    promotion_id: &PromotionId,
    now: UnixMs,
) -> Result<Decision, Rejection> {
    let shard = shards.shard(shard_index);
    let number = known_promotion(&shard.promotions, promotion_id)?;
    if shard.promotions.has_had_order(number) || PoolRules::of(shards).is_pool(promotion_id) {
        return reject(Code::PromotionInUse, Some(promotion_id));
    }

    let promotion = &shard.promotions[number];
    let delete = FlowRecord::PromotionClosed {
        promotion_id: promotion_id.clone(),
        reason: CloseReason::Deleted,
        before: promotion.closed,
        at: now,
    };
    let purge = FlowRecord::PromotionForgotten {
        promotion: Box::new(Promotion {
            closed: Some((CloseReason::Deleted, now)),
            version: promotion.version + 1,
            ..promotion.clone()
        }),
        at: now,
    };

    let records = SmallVec::from([(shard_index, delete), (shard_index, purge)]);
    Ok(Decision::Records(records))
}

/// The response to a discard: the promotion as it was purged.
pub(super) fn answer(purged: &Promotion) -> Answer {
    let view = PromotionView {
        promotion: purged.clone(),
        attempts: 0,
        waiting: purged.terms.waiting_list.map(|_| 0),
        pool_remaining: None,
        kept: None,
        pools: None,
    };
    Answer::Promotion { view: Box::new(view), created: false }
}
