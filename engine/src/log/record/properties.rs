//! The properties that every record has: its protocol version, time, size and type name, and the
//! promotions and orders that it concerns.

use super::{FlowRecord, GrantRecord};
use crate::ids::{OrderId, PromotionId, UnixMs};
use crate::model::command::ChangeSetSize;
use crate::model::order::SubOrder;
use crate::model::promotion::Terms;
use crate::protocol;

impl FlowRecord {
    /// The protocol version that a cluster must use before this record may be written.
    pub fn min_protocol_version(&self) -> u16 {
        match self {
            FlowRecord::PromotionCreated { promotion } => promotion.terms.min_protocol_version(),
            FlowRecord::PromotionChanged(changed)
            | FlowRecord::PromotionReopened { changed, .. } => {
                changed.terms_after.as_deref().map_or(protocol::OLDEST, Terms::min_protocol_version)
            }
            FlowRecord::PromotionClosed { .. }
            | FlowRecord::PromotionCalledOff(_)
            | FlowRecord::PromotionPlanned(_)
            | FlowRecord::PromotionForgotten { .. }
            | FlowRecord::Granted(_)
            | FlowRecord::GrantedTogether(_)
            | FlowRecord::Placed(_)
            | FlowRecord::Sealed { .. }
            | FlowRecord::Confirmed { .. }
            | FlowRecord::Returned { .. }
            | FlowRecord::Undone { .. }
            | FlowRecord::Told { .. }
            | FlowRecord::Forgotten { .. }
            | FlowRecord::Checkpoint { .. }
            | FlowRecord::OrderChanged(_)
            | FlowRecord::OrderReplaced(_)
            | FlowRecord::OrdersErased(_)
            | FlowRecord::PinErased(_)
            | FlowRecord::Posted(_)
            | FlowRecord::RevenueCounted(_) => protocol::OLDEST,
        }
    }

    /// When it was decided.
    pub fn at(&self) -> UnixMs {
        match self {
            FlowRecord::PromotionCreated { promotion } => promotion.created_at,
            FlowRecord::PromotionChanged(changed)
            | FlowRecord::PromotionReopened { changed, .. } => changed.at,
            FlowRecord::Granted(granted) | FlowRecord::GrantedTogether(granted) => granted.at,
            FlowRecord::OrderChanged(changed) => changed.at,
            FlowRecord::Placed(placed) => placed.grant.at,
            FlowRecord::OrderReplaced(replaced) => replaced.at,
            FlowRecord::PromotionCalledOff(call_off) => call_off.at,
            FlowRecord::OrdersErased(erased) => erased.at,
            FlowRecord::PinErased(erased) => erased.at,
            FlowRecord::Posted(posting) => posting.at,
            FlowRecord::RevenueCounted(counted) => counted.at,
            FlowRecord::PromotionPlanned(changed) => changed.at,
            FlowRecord::PromotionClosed { at, .. }
            | FlowRecord::Sealed { at, .. }
            | FlowRecord::Confirmed { at, .. }
            | FlowRecord::Returned { at, .. }
            | FlowRecord::Undone { at, .. }
            | FlowRecord::Told { at, .. }
            | FlowRecord::Forgotten { at, .. }
            | FlowRecord::PromotionForgotten { at, .. }
            | FlowRecord::Checkpoint { at, .. } => *at,
        }
    }

    /// What the record adds to the size of a change set.
    #[inline]
    pub(crate) fn size(&self) -> ChangeSetSize {
        ChangeSetSize { records: 1, items: self.item_count(), terms_bytes: self.terms_bytes() }
    }

    /// The number of order items in the record. It is used to estimate the record's size, so a
    /// record without items counts as 1.
    pub(crate) fn item_count(&self) -> usize {
        let items = match self {
            FlowRecord::Granted(granted) | FlowRecord::GrantedTogether(granted) => {
                granted.items.len()
            }
            FlowRecord::Sealed { lines, .. } | FlowRecord::Confirmed { lines, .. } => lines.len(),
            FlowRecord::Returned { lines, missing, .. } => lines.len() + missing.len(),
            FlowRecord::OrderChanged(changed) => changed.lines.len() + changed.order_lines.len(),
            FlowRecord::OrdersErased(erased) => erased.item_count(),
            FlowRecord::Posted(posting) => posting.item_count(),
            FlowRecord::Undone { order: Some(order), .. } => order.items.len(),
            FlowRecord::Placed(placed) => {
                placed.grant.items.len() + placed.pools.len() + placed.keys.len().div_ceil(2)
            }
            FlowRecord::OrderReplaced(replaced) => {
                replaced.before.iter().chain([&replaced.after]).map(SubOrder::item_count).sum()
            }
            _ => 1,
        };
        items.max(1)
    }

    /// An upper bound on the bytes of promotion terms in the record. Terms can make a record a
    /// thousand times larger than others.
    pub fn terms_bytes(&self) -> usize {
        match self {
            FlowRecord::PromotionCreated { promotion }
            | FlowRecord::PromotionForgotten { promotion, .. } => {
                promotion.terms.bytes()
                    + promotion.created_terms.bytes()
                    + promotion.revenue.bytes()
            }
            FlowRecord::RevenueCounted(counted) => counted.before.bytes() + counted.after.bytes(),
            FlowRecord::PromotionPlanned(changed) => changed
                .before
                .iter()
                .chain(&changed.after)
                .map(|statement| statement.terms.bytes())
                .sum(),
            FlowRecord::PromotionChanged(changed)
            | FlowRecord::PromotionReopened { changed, .. } => {
                let terms = [&changed.terms_before, &changed.terms_after];
                terms.into_iter().flatten().map(|terms| terms.bytes()).sum()
            }
            _ => 0,
        }
    }

    /// The record's type in [flows](FlowRecord::into_flows).
    pub fn type_name(&self) -> &'static str {
        match self {
            FlowRecord::PromotionCreated { .. } => "promotion_created",
            FlowRecord::PromotionChanged(_) => "promotion_changed",
            FlowRecord::PromotionCalledOff(call_off) if !call_off.ends => "promotion_called_off",
            FlowRecord::PromotionClosed { .. } | FlowRecord::PromotionCalledOff(_) => {
                "promotion_closed"
            }
            FlowRecord::Sealed { .. } => "sealed",
            FlowRecord::Confirmed { .. } => "confirmed",
            FlowRecord::Returned { .. } => "returned",
            FlowRecord::Undone { .. } => "undone",
            FlowRecord::Told { .. } => "told",
            FlowRecord::Forgotten { .. } => "forgotten",
            FlowRecord::Checkpoint { .. } => "checkpoint",
            FlowRecord::GrantedTogether(_) => "granted_together",
            FlowRecord::OrderChanged(_) => "order_changed",
            FlowRecord::PromotionReopened { .. } => "promotion_reopened",
            FlowRecord::PromotionForgotten { .. } => "promotion_forgotten",
            FlowRecord::Placed(placed) if placed.ticket.is_some() => "waiting",
            FlowRecord::OrderReplaced(replaced) if !replaced.is_grant() => "order_exchanged",
            FlowRecord::Granted(_) | FlowRecord::Placed(_) | FlowRecord::OrderReplaced(_) => {
                "granted"
            }
            FlowRecord::OrdersErased(_) => "orders_erased",
            FlowRecord::PinErased(_) => "pin_erased",
            FlowRecord::Posted(_) => "booked",
            FlowRecord::RevenueCounted(_) => "revenue_counted",
            FlowRecord::PromotionPlanned(_) => "promotion_planned",
        }
    }

    /// Whether the record pays, returns or changes a sub-order. Only then may a posting follow it.
    pub(crate) fn may_have_posting(&self) -> bool {
        matches!(
            self,
            FlowRecord::Confirmed { .. }
                | FlowRecord::Returned { .. }
                | FlowRecord::OrderChanged(_)
                | FlowRecord::OrderReplaced(_)
        )
    }

    pub fn concerns_promotion(&self, id: &PromotionId) -> bool {
        let in_order = |order: &SubOrder| order.items.iter().any(|item| item.promotion_id == *id);
        match self {
            FlowRecord::PromotionCreated { promotion }
            | FlowRecord::PromotionForgotten { promotion, .. } => promotion.id == *id,
            FlowRecord::PromotionChanged(changed)
            | FlowRecord::PromotionReopened { changed, .. } => changed.promotion_id == *id,
            FlowRecord::PromotionClosed { promotion_id, .. } => promotion_id == id,
            FlowRecord::PromotionCalledOff(call_off) => call_off.promotion_id == *id,
            FlowRecord::RevenueCounted(counted) => counted.promotion_id == *id,
            FlowRecord::PromotionPlanned(changed) => changed.promotion_id == *id,
            FlowRecord::Posted(posting) => {
                posting.amounts.iter().any(|amount| amount.promotion_id == *id)
            }
            FlowRecord::Granted(GrantRecord { items: lines, .. })
            | FlowRecord::GrantedTogether(GrantRecord { items: lines, .. })
            | FlowRecord::Sealed { lines, .. }
            | FlowRecord::Confirmed { lines, .. }
            | FlowRecord::Returned { lines, .. } => {
                lines.iter().any(|line| line.promotion_id == *id)
            }
            FlowRecord::OrderChanged(changed) => {
                changed.lines.iter().any(|line| line.promotion_id == *id)
            }
            FlowRecord::Placed(placed) => {
                placed.grant.items.iter().any(|line| line.promotion_id == *id)
            }
            FlowRecord::OrderReplaced(replaced) => in_order(&replaced.after),
            FlowRecord::OrdersErased(erased) => {
                erased.promotion_ids().any(|erased_id| erased_id == id)
            }
            FlowRecord::Undone { order, .. } => order.as_deref().is_some_and(in_order),
            FlowRecord::Forgotten { orders, .. } => orders.iter().any(in_order),
            FlowRecord::Told { .. } | FlowRecord::PinErased(_) | FlowRecord::Checkpoint { .. } => {
                false
            }
        }
    }

    pub fn concerns_order(&self, id: &OrderId) -> bool {
        match self {
            FlowRecord::Granted(granted) | FlowRecord::GrantedTogether(granted) => {
                granted.order_id == *id
            }
            FlowRecord::OrderChanged(changed) => changed.order_id == *id,
            FlowRecord::Placed(placed) => placed.grant.order_id == *id,
            FlowRecord::OrderReplaced(replaced) => replaced.after.order_id == *id,
            FlowRecord::Sealed { order_id, .. }
            | FlowRecord::Confirmed { order_id, .. }
            | FlowRecord::Returned { order_id, .. }
            | FlowRecord::Told { order_id, .. } => order_id == id,
            FlowRecord::Undone { order, .. } => {
                order.as_ref().is_some_and(|order| order.order_id == *id)
            }
            FlowRecord::Forgotten { orders, .. } => {
                orders.iter().any(|order| order.order_id == *id)
            }
            FlowRecord::OrdersErased(erased) => erased.has_order(id),
            FlowRecord::Posted(posting) => posting.order_id == *id,
            FlowRecord::PinErased(_)
            | FlowRecord::PromotionCalledOff(_)
            | FlowRecord::PromotionPlanned(_)
            | FlowRecord::RevenueCounted(_)
            | FlowRecord::PromotionCreated { .. }
            | FlowRecord::PromotionChanged(_)
            | FlowRecord::PromotionReopened { .. }
            | FlowRecord::PromotionClosed { .. }
            | FlowRecord::PromotionForgotten { .. }
            | FlowRecord::Checkpoint { .. } => false,
        }
    }
}
