//! The checks that several rules share: there is room, and a promotion exists and is on sale.

use crate::command::{Basis, Code, Grab, Rejection};
use crate::ids::{PromotionId, UnixMs};
use crate::money::LineTotal;
use crate::order::{Item, Items, SubOrderLink};
use crate::promotion::Channel;
use crate::protocol;
use crate::record::{self};
use crate::shard::state::numbers::PromotionNumber;
use crate::shard::state::promotions::Promotions;
use crate::shard::{DecisionContext, Shard};

pub(crate) fn reject<T>(code: Code, promotion_id: Option<&PromotionId>) -> Result<T, Rejection> {
    Err(Rejection::new(code, promotion_id.cloned()))
}

/// Rejects the request if the memory or the disks are full. Call it for requests that store more
/// data.
pub(crate) fn check_room(context: &DecisionContext) -> Result<(), Rejection> {
    let (code, since) = if context.is_memory_full {
        (Code::MemoryFull, protocol::MEMORY_FULL)
    } else if context.is_disk_full {
        (Code::DiskFull, protocol::DISK_FULL)
    } else {
        return Ok(());
    };
    // The rejection may be forwarded to an older node, which cannot decode a newer code.
    let is_known = context.protocol_version >= since;
    reject(if is_known { code } else { Code::ShardFull }, None)
}

/// How many items of a grab count as attempts. An item counts if it passed the rate limit check,
/// even if a later check failed. `granted` is `Ok(true)` for a new grant and `Ok(false)` for a
/// replay.
pub(crate) fn attempts_of(grab: &Grab, granted: Result<bool, &Rejection>) -> usize {
    let rejection = match granted {
        Ok(true) => return grab.items.len(),
        Ok(false) => return 0,
        Err(rejection) => rejection,
    };
    let mut items = grab.items.iter();
    let failing =
        items.position(|item| Some(&item.promotion_id) == rejection.promotion_id.as_ref());
    // The rejection names a pool. Pools are checked after all items, so every item counts.
    if failing.is_none() && rejection.promotion_id.is_some() {
        return grab.items.len();
    }
    let failing = failing.unwrap_or(0);
    match rejection.code {
        code if precedes_attempt(code) => failing,
        // All items had passed all checks.
        Code::ShardFull
        | Code::MemoryFull
        | Code::DiskFull
        | Code::TooManyItems
        | Code::PriceChanged => grab.items.len(),
        _ => failing + 1,
    }
}

/// Whether a grab gets this code before it has passed the rate limit check.
pub(crate) fn precedes_attempt(code: Code) -> bool {
    matches!(
        code,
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
            | Code::RateLimited { .. }
    )
}

/// Checks that each item with a stated total costs exactly that.
#[inline]
pub(crate) fn check_totals(
    items: &[Item],
    stated: &[Option<LineTotal>],
    total_of: impl Fn(&Item) -> Option<LineTotal>,
) -> Result<(), Rejection> {
    for (item, stated) in items
        .iter()
        .zip(stated)
        .filter(|(_, stated)| stated.is_some())
    {
        let total = total_of(item);
        if total != *stated {
            return Err(Rejection {
                code: Code::PriceChanged,
                promotion_id: Some(item.promotion_id.clone()),
                basis: total.map_or(Basis::NoOrder, Basis::Total),
            });
        }
    }
    Ok(())
}

/// The record that grants these items of `grab`. All checks must have passed.
#[expect(
    clippy::inline_always,
    reason = "the calls cost a plain grab 2 % of its instructions"
)]
#[inline(always)]
pub(crate) fn grant_record(
    grab: &Grab,
    items: Items,
    cart: Option<Box<SubOrderLink>>,
    pay_within_ms: u64,
    context: &DecisionContext,
) -> record::GrantRecord {
    record::GrantRecord {
        order_id: grab.order_id.clone(),
        pin: grab.pin.clone(),
        ip: grab.ip,
        channel: grab.channel,
        items,
        at: context.now,
        pay_within_ms: u32::try_from(pay_within_ms).expect("the longest timeout fits 32 bits"),
        cart,
        revision: grab.replace().map(|replace| replace.revision),
    }
}

/// Rejects with `ShardFull` if the shard has no capacity for another order.
pub(crate) fn check_capacity(shard: &Shard) -> Result<(), Rejection> {
    if shard.has_capacity() {
        Ok(())
    } else {
        reject(Code::ShardFull, None)
    }
}

pub(crate) fn known_promotion(
    promotions: &Promotions,
    promotion_id: &PromotionId,
) -> Result<PromotionNumber, Rejection> {
    match promotions.number_of(promotion_id) {
        Some(number) => Ok(number),
        None => reject(Code::PromotionNotFound, Some(promotion_id)),
    }
}

/// Checks that the promotion exists and is on sale on this channel. Returns its number.
#[inline]
pub(crate) fn check_on_sale(
    promotions: &Promotions,
    promotion_id: &PromotionId,
    channel: &Channel,
    waits: bool,
    now: UnixMs,
) -> Result<PromotionNumber, Rejection> {
    let number = known_promotion(promotions, promotion_id)?;
    if let Err(code) = promotions[number].check_on_sale(channel, waits, now) {
        return reject(code, Some(promotion_id));
    }
    Ok(number)
}

/// Checks that the promotion exists, is on sale on the grab's channel and is within its rate
/// limits. Returns its number.
pub(crate) fn check_open(
    promotions: &Promotions,
    item: &Item,
    grab: &Grab,
    context: &DecisionContext,
) -> Result<PromotionNumber, Rejection> {
    let number = check_on_sale(
        promotions,
        &item.promotion_id,
        &grab.channel,
        grab.waits(),
        context.now,
    )?;
    let terms = &promotions[number].terms;
    let attempts = promotions.attempts(number);
    let used_up = (promotions.callers(number, terms, grab))
        .and_then(|callers| callers.allowance(context.now)?.wait_ms())
        .or_else(|| attempts.used_up(terms, grab.caller_limits.attempts, context));
    if let Some(retry_after_ms) = used_up {
        return reject(
            Code::RateLimited { retry_after_ms },
            Some(&item.promotion_id),
        );
    }
    Ok(number)
}
