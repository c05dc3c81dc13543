//! The checks that several rules share: there is room, and a promotion exists and is on sale.

use crate::ids::{PromotionId, UnixMs};
use crate::model::command::{Basis, Code, Rejection};
use crate::model::money::LineTotal;
use crate::model::order::Item;
use crate::model::promotion::Channel;
use crate::shard::state::numbers::PromotionNumber;
use crate::shard::state::promotions::Promotions;
use crate::shard::{DecisionContext, Shard};

pub(crate) fn reject<T>(code: Code, promotion_id: Option<&PromotionId>) -> Result<T, Rejection> {
    Err(Rejection::new(code, promotion_id.cloned()))
}

/// Rejects the request if the memory or the disks are full. Call it for requests that store more
/// data.
pub(crate) fn check_room(context: &DecisionContext) -> Result<(), Rejection> {
    if context.is_memory_full {
        reject(Code::MemoryFull, None)
    } else if context.is_disk_full {
        reject(Code::DiskFull, None)
    } else {
        Ok(())
    }
}

/// Checks that each item with a stated total costs exactly that.
#[inline]
pub(crate) fn check_totals(
    items: &[Item],
    stated: &[Option<LineTotal>],
    total_of: impl Fn(&Item) -> Option<LineTotal>,
) -> Result<(), Rejection> {
    for (item, stated) in items.iter().zip(stated).filter(|(_, stated)| stated.is_some()) {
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

/// Rejects with `ShardFull` if the shard has no capacity for another order.
pub(crate) fn check_capacity(shard: &Shard) -> Result<(), Rejection> {
    if shard.has_capacity() { Ok(()) } else { reject(Code::ShardFull, None) }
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

/// Checks the promotion's state, and then the channel. Returns the promotion's number.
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
