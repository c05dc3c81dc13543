//! Searches for orders, one step per command. Grabs wait while a step runs, so each step scans a
//! limited number of positions. It returns the position at which the next step continues.
//!
//! Held orders are found through the deadline buckets, earliest first, and are unsorted within a
//! bucket. Closed and waiting orders are found by scanning the slots, or only those of the filter's
//! promotion. The orders of one waiting list are found in list order. `newest_orders` has the
//! search by the time of the grant.

use crate::ids::{OrderId, Pin, PromotionId, ShardIndex, UnixMs};
use crate::limits::{ORDERS_FOUND_MAX, SEARCH_SCAN_BUDGET};
use crate::model::command::{Answer, OrderFilter, OrderSearch, OrderStage, Position};
use crate::model::order::{OrderState, SubOrderLink};
use crate::shard::rules::shard_set::ShardSet;
use crate::shard::rules::sub_orders::SubOrderRef;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::state::orders::bucket_number;
use crate::shard::state::rank_tree::RankTree;
use crate::shard::{DecisionContext, Shard};

impl ShardSet<'_> {
    /// Runs one step of a search. Returns the matching orders and the position of the next step.
    pub(crate) fn find_orders(&self, search: &OrderSearch, context: &DecisionContext) -> Answer {
        let (found, next) = match search.from {
            Some(Position::Newest(from)) => {
                let (found, next) = self.find_newest(search, from, context.now);
                (found, next.map(Position::Newest))
            }
            _ => self.scan(search),
        };

        let response = |found| self.order_response(self.first_sub_order(found).unwrap_or(found));
        let state = self.shard(ShardIndex(0)).orders.hasher().hash(b"state");
        Answer::FoundOrders {
            orders: found.into_iter().map(response).collect(),
            next,
            state: u16::try_from(state >> 48).expect("16 bits"),
        }
    }

    fn scan(&self, search: &OrderSearch) -> (Vec<SubOrderRef>, Option<Position>) {
        let mut orders = Vec::new();
        let shard_index = self.first_shard_index(&search.filter);

        let start = || match search.filter.state {
            _ if self.is_one_list(&search.filter) => Position::Waiting { rank: [0; 2] },
            Some(OrderStage::Confirmed | OrderStage::Returned | OrderStage::Waiting)
                if search.filter.pay_before.is_none() =>
            {
                Position::Slot { shard_index, slot: 0 }
            }
            _ => Position::Due {
                bucket: search.after.as_ref().map_or(0, |(time, _)| bucket_number(*time)),
                shard_index,
                slot: None,
            },
        };

        let can_continue = |position: &Position| self.can_continue(*position, &search.filter);
        let from = search.from.unwrap_or_else(start);
        let mut next = can_continue(&from).then_some(from);

        for _ in 0..SEARCH_SCAN_BUDGET {
            let Some(position) = next else { break };
            let found_max = match position {
                Position::Due { .. } => ORDERS_FOUND_MAX,
                _ => ORDERS_FOUND_MAX.min(search.wanted),
            };
            if orders.len() >= found_max {
                break;
            }

            let (sub_order, following) = self.visit(position, &search.filter);
            next = following.filter(can_continue);

            let is_match = |sub_order: &SubOrderRef| self.is_match(*sub_order, search, position);
            orders.extend(sub_order.filter(is_match));
        }

        (orders, next)
    }

    /// Whether a matching order can exist at or after a position. The position comes from a
    /// client's cursor, so its shard may not exist.
    fn can_continue(&self, position: Position, filter: &OrderFilter) -> bool {
        let exists = |shard_index| self.shard_indexes().any(|index| index == shard_index);
        match position {
            Position::Due { shard_index, .. } => {
                let begins = position.held_are_found_before();
                exists(shard_index) && filter.pay_before.is_none_or(|time| begins < time)
            }
            // The deadline buckets have already yielded all held orders.
            Position::Slot { shard_index, .. } => exists(shard_index) && !filter.is_held_only(),
            Position::Waiting { .. } => self.list_of(filter).is_some(),
            Position::Newest(_) => false,
        }
    }

    /// The waiting list that a filter selects. `None` while a draw is pending, because the ranking
    /// is secret until the draw.
    fn list_of(&self, filter: &OrderFilter) -> Option<&RankTree> {
        let id = filter.promotion_id.as_ref()?;
        let shard = self.shard_of(id);
        let number = shard.promotions.number_of(id)?;
        let is_public = shard.promotions[number].terms.pending_draw().is_none();
        let is_wanted = filter.state == Some(OrderStage::Waiting) && !filter.is_held_only();
        (is_public && is_wanted).then_some(&shard.waiting.get(number)?.tree)
    }

    /// Whether all matching orders are on one waiting list. That may be false for a pool, because a
    /// filter by pool also matches the orders on the lists of the pool's members.
    fn is_one_list(&self, filter: &OrderFilter) -> bool {
        let has_members = |id| {
            let shard = self.shard_of(id);
            let number = shard.promotions.number_of(id);
            number.is_some_and(|number| shard.waiting.members_of(number).next().is_some())
        };
        self.list_of(filter).is_some() && !filter.promotion_id.as_ref().is_some_and(has_members)
    }

    /// Returns the sub-order at a position, if there is one, and the next position.
    fn visit(
        &self,
        position: Position,
        filter: &OrderFilter,
    ) -> (Option<SubOrderRef>, Option<Position>) {
        match position {
            Position::Due { bucket, shard_index, slot } => {
                let shard = self.shard(shard_index);
                let Some((slot, next)) = shard.orders.in_bucket(bucket, slot.map(OrderSlot)) else {
                    return (None, Some(self.next_bucket_position(bucket, shard_index, filter)));
                };

                let next = match next {
                    Some(next) => Some(Position::Due { bucket, shard_index, slot: Some(next.0) }),
                    None => Some(self.next_bucket_position(bucket, shard_index, filter)),
                };
                (Some(SubOrderRef { shard_index, slot }), next)
            }

            Position::Slot { shard_index, slot } => {
                let shard = self.shard(shard_index);
                let found = slot_to_scan(shard, slot, filter);
                let next = if let Some(slot) = found {
                    let slot = slot.0 + 1;
                    Some(Position::Slot { shard_index, slot })
                } else {
                    self.next_shard_index(shard_index, filter)
                        .map(|shard_index| Position::Slot { shard_index, slot: 0 })
                };

                let taken = found.filter(|slot| shard.orders.get(*slot).taken());
                (taken.map(|slot| SubOrderRef { shard_index, slot }), next)
            }

            Position::Waiting { rank } => {
                let list = self.list_of(filter);
                let shard_index = self.first_shard_index(filter);
                let found = list.and_then(|list| list.find(|key| key.rank >= rank));
                let next = found.and_then(|found| list?.find(|key| key.rank > found.rank));
                (
                    found.map(|key| SubOrderRef { shard_index, slot: key.slot }),
                    next.map(|key| Position::Waiting { rank: key.rank }),
                )
            }

            Position::Newest(_) => (None, None),
        }
    }

    /// The position at which to continue after one shard's deadline bucket. Normally that is the
    /// same bucket on the next shard. After the last shard, it is the next bucket. After the last
    /// bucket, it is the start of the slot scan.
    fn next_bucket_position(
        &self,
        bucket: u64,
        shard_index: ShardIndex,
        filter: &OrderFilter,
    ) -> Position {
        if let Some(shard_index) = self.next_shard_index(shard_index, filter) {
            return Position::Due { bucket, shard_index, slot: None };
        }

        let shard_index = self.first_shard_index(filter);
        let next_bucket =
            std::iter::successors(Some(shard_index), |index| self.next_shard_index(*index, filter))
                .filter_map(|index| self.shard(index).orders.next_bucket(bucket))
                .min();
        match next_bucket {
            Some(bucket) => Position::Due { bucket, shard_index, slot: None },
            None => Position::Slot { shard_index, slot: 0 },
        }
    }

    /// The first shard to scan. Every order of a promotion has a sub-order on that promotion's
    /// shard.
    fn first_shard_index(&self, filter: &OrderFilter) -> ShardIndex {
        filter.promotion_id.as_ref().map_or(ShardIndex(0), |id| self.shard_index_of(id))
    }

    fn next_shard_index(
        &self,
        shard_index: ShardIndex,
        filter: &OrderFilter,
    ) -> Option<ShardIndex> {
        if filter.promotion_id.is_some() {
            return None;
        }
        self.shard_indexes().nth(shard_index.index() + 1)
    }

    /// Whether the scan reports a sub-order at this position.
    fn is_match(&self, sub_order: SubOrderRef, search: &OrderSearch, position: Position) -> bool {
        let orders = &self.shard(sub_order.shard_index).orders;
        let order = orders.get(sub_order.slot);
        let is_held = order.state().has_deadline();
        let is_later = |(pay_by, order_id): &(UnixMs, Option<OrderId>)| {
            let found = (order.pay_by(), Some(orders.id_bytes(sub_order.slot)));
            found > (*pay_by, order_id.as_ref().map(OrderId::as_bytes))
        };

        // Held orders are found in the buckets, and all others in the slots.
        (search.filter.state.is_some() || is_held == matches!(position, Position::Due { .. }))
            && (!is_held || search.after.as_ref().is_none_or(is_later))
            && self.is_selected(sub_order, &search.filter)
    }

    /// Whether a sub-order matches the filter. At most one sub-order of each order matches, so no
    /// order is found twice.
    pub(super) fn is_selected(&self, sub_order: SubOrderRef, filter: &OrderFilter) -> bool {
        let shard = self.shard(sub_order.shard_index);
        let order = shard.orders.get(sub_order.slot);
        let is_in = |stage: OrderStage| order.state().as_str() == stage.as_str();
        let is_due_before = |time| order.state().has_deadline() && order.pay_by() < time;
        let has_pin = |pin: &Pin| shard.buyers.pin_of(&order.line) == pin.as_bytes();

        filter.state.is_none_or(is_in)
            && !order.tombstone()
            && order.state() != OrderState::Tentative
            && filter.pay_before.is_none_or(is_due_before)
            && filter.pin.as_ref().is_none_or(has_pin)
            && match &filter.promotion_id {
                Some(id) => self.has_units_or_refund(sub_order, id),
                None => shard.orders.cart(sub_order.slot).is_none_or(SubOrderLink::is_first),
            }
    }

    /// Whether a sub-order has a promotion's line, and its order has units of it or a refund.
    fn has_units_or_refund(&self, sub_order: SubOrderRef, id: &PromotionId) -> bool {
        let shard = self.shard(sub_order.shard_index);
        let number = shard.promotions.number_of(id);
        let mut lines = shard.orders.lines(sub_order.slot);
        let Some(line) = lines.find(|line| Some(line.promotion) == number) else {
            return false;
        };
        if line.quantity > 0 {
            return true;
        }

        // A refunded line is never dropped. The refund of a pool's member may be on another shard.
        let first = self.first_sub_order(sub_order).unwrap_or(sub_order);
        !self.order_at(first).state().has_deadline() && self.whole_order(first).has_refund_for(id)
    }
}

/// The first slot at or after `from` that may have a matching order.
fn slot_to_scan(shard: &Shard, from: u32, filter: &OrderFilter) -> Option<OrderSlot> {
    if from == 0
        && let Some(pin) = &filter.pin
        && !shard.buyers.has_pin(pin)
    {
        return None;
    }

    match &filter.promotion_id {
        Some(id) => {
            let number = shard.promotions.number_of(id)?;
            shard.promotions.orders_from(number, OrderSlot(from)).next()
        }
        None => (from < shard.orders.end()).then_some(OrderSlot(from)),
    }
}
