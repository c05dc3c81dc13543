//! The rate limit of a grab: checks it, and counts the attempts.
//!
//! Invariant: an item counts as an attempt if it passed this check, even if a later one failed.

use super::checks::{check_on_sale, reject};
use super::shard_set::{Decision, ShardSet};
use super::stock::pools::PoolRules;
use crate::ids::ShardIndex;
use crate::model::command::{Code, Grab, Rejection};
use crate::model::order::Item;
use crate::model::order::pool::units_in;
use crate::shard::DecisionContext;
use crate::shard::state::numbers::PromotionNumber;
use crate::shard::state::promotions::Promotions;

/// Checks the attempts of the grab's callers, and then those of the promotion.
#[inline]
pub(super) fn check_rate_limit(
    promotions: &Promotions,
    number: PromotionNumber,
    grab: &Grab,
    context: &DecisionContext,
) -> Result<(), Rejection> {
    let promotion = &promotions[number];
    let terms = &promotion.terms;
    let attempts = promotions.attempts(number);
    let wait_ms = promotions
        .callers(number, terms, grab)
        .and_then(|callers| callers.allowance(context.now)?.wait_ms())
        .or_else(|| attempts.used_up(terms, grab.caller_limits.attempts, context));

    if let Some(retry_after_ms) = wait_ms {
        return reject(Code::RateLimited { retry_after_ms }, Some(&promotion.id));
    }
    Ok(())
}

/// The checks of an item up to the rate limit. Returns the number of its promotion.
pub(super) fn check_open(
    promotions: &Promotions,
    item: &Item,
    grab: &Grab,
    context: &DecisionContext,
) -> Result<PromotionNumber, Rejection> {
    let id = &item.promotion_id;
    let number = check_on_sale(promotions, id, &grab.channel, grab.waits(), context.now)?;
    check_rate_limit(promotions, number, grab, context)?;
    Ok(number)
}

impl ShardSet<'_> {
    /// If the rejection is for a rate limit, adds whether the promotion is also sold out.
    pub(super) fn noting_sell_out(&self, mut rejection: Rejection, grab: &Grab) -> Rejection {
        if let (Code::RateLimited { .. }, Some(id)) = (rejection.code, &rejection.promotion_id)
            && let Some(promotion) = self.shard_of(id).promotion(id)
        {
            let pools = PoolRules::of(self).pool_remaining(promotion).unwrap_or(u64::MAX);
            let available = promotion.counters.remaining.min(pools);
            rejection.note_sell_out(grab, &promotion.terms, available);
        }
        rejection
    }

    /// Counts the attempts of a grab that was decided.
    pub fn count_attempts(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        decided: &Result<Decision, Rejection>,
        context: &DecisionContext,
    ) {
        let granted = decided.as_ref().map(|decided| matches!(decided, Decision::Records(_)));

        if let Some(held) = self.replaced_items(grab) {
            // Only the items that would grow are attempts.
            let counts = granted
                .unwrap_or_else(|rejection| Stage::of(rejection.code) != Stage::BeforeAttempt);
            for Item { promotion_id: id, quantity } in &grab.items {
                if counts && *quantity > units_in(&held, id) {
                    self.shard_of(id).promotions.count_attempt(id, grab, context);
                }
            }
            return;
        }

        for (shard_index, item) in
            self.items_with_shards(first_shard, grab).take(attempts_of(grab, granted))
        {
            let shard = self.shard(shard_index);
            shard.promotions.count_attempt(&item.promotion_id, grab, context);
        }
    }
}

/// How many items of a grab count as attempts. `granted` is `Ok(true)` for a new grant and
/// `Ok(false)` for a replay.
pub(crate) fn attempts_of(grab: &Grab, granted: Result<bool, &Rejection>) -> usize {
    let rejection = match granted {
        Ok(true) => return grab.items.len(),
        Ok(false) => return 0,
        Err(rejection) => rejection,
    };

    let failing = grab
        .items
        .iter()
        .position(|item| Some(&item.promotion_id) == rejection.promotion_id.as_ref());
    // The rejection names a pool. Pools are checked after all items, so every item counts.
    if failing.is_none() && rejection.promotion_id.is_some() {
        return grab.items.len();
    }

    let failing = failing.unwrap_or(0);
    match Stage::of(rejection.code) {
        Stage::BeforeAttempt => failing,
        Stage::AfterAttempt => failing + 1,
        Stage::AfterAllItems => grab.items.len(),
    }
}

/// How far a grab has come when it is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The refused item has not passed the rate limit check.
    BeforeAttempt,
    /// The refused item has passed it.
    AfterAttempt,
    /// All items have passed it.
    AfterAllItems,
}

impl Stage {
    #[expect(clippy::match_same_arms, reason = "the last arm lists the codes of other commands")]
    fn of(code: Code) -> Self {
        match code {
            Code::OrderConfirmed
            | Code::OrderWaiting
            | Code::AmbiguousOrder
            | Code::StaleRevision
            | Code::OrderMismatch
            | Code::OrderReturned
            | Code::PromotionNotFound
            | Code::NotStarted
            | Code::Ended
            | Code::Stopped
            | Code::Deleted
            | Code::ChannelClosed
            | Code::DrawPending
            | Code::RateLimited { .. } => Stage::BeforeAttempt,

            Code::MissingKey
            | Code::OrderLimit
            | Code::PinLimit
            | Code::UnpaidLimit
            | Code::IpLimit
            | Code::KeyLimit
            | Code::SoldOut { .. }
            | Code::WaitingListFull => Stage::AfterAttempt,

            Code::ShardFull
            | Code::MemoryFull
            | Code::DiskFull
            | Code::TooManyItems
            | Code::SkuMismatch
            | Code::PriceChanged => Stage::AfterAllItems,

            // No grab gets these.
            Code::OrderNotFound
            | Code::PromotionExists
            | Code::InsufficientRemaining { .. }
            | Code::QuantityTooLarge
            | Code::EndBeforeStart
            | Code::AlreadyStarted
            | Code::VersionConflict { .. }
            | Code::MoreThanOrdered { .. }
            | Code::PayByOutOfBounds
            | Code::PoolsFixed
            | Code::NestedPool
            | Code::InvalidDraw
            | Code::OpenOrders
            | Code::UnevenSwap
            | Code::PromotionInUse
            | Code::NotHeld => Stage::AfterAttempt,
        }
    }
}
