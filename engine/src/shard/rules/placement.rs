//! Collects what the checks of a grab find, and builds the records of the new order from that.
//!
//! Invariant: an order has one record on each of its shards, and that of its first shard is first.

use super::checks::{check_room, reject};
use super::shard_set::{Records, ShardSet};
use super::stock::pools::links_of;
use crate::ids::{ShardIndex, UnixMs};
use crate::limits::PAYMENT_TIMEOUT_MS_MAX;
use crate::log::record::{FlowRecord, GrantRecord, PlacedOrder};
use crate::model::command::{Code, Grab, Rejection};
use crate::model::keys::OrderKey;
use crate::model::order::pool::{PoolLink, units_in};
use crate::model::order::{
    CartRole, GrantedItem, GrantedItems, Item, Items, SubOrderLink, copy_of,
};
use crate::model::waiting_list::Ticket;
use crate::shard::state::numbers::PromotionNumber;
use crate::shard::state::promotions::Promotions;
use crate::shard::{DecisionContext, Shard, ShardMask};

/// What the checks of a grab have found so far.
pub(super) struct Placement {
    /// The shards of its lines.
    shards: ShardMask,
    lacks_capacity: bool,
    /// The shortest payment timeout of its items.
    pub(super) pay_within_ms: u64,
    /// The number of the promotion whose waiting list the grab may join.
    list: Option<PromotionNumber>,
    /// Whether the grab cannot be granted now, and so must join the waiting list.
    must_wait: bool,
    pub(super) pools: Vec<PoolLink>,
    /// The items and then their pools, if there are any pools.
    pub(super) lines_with_pools: Option<Items>,
    pub(super) keys: Vec<OrderKey>,
}

impl Placement {
    #[inline]
    pub(super) fn with_keys(keys: Vec<OrderKey>) -> Self {
        Placement {
            shards: ShardMask::NONE,
            lacks_capacity: false,
            pay_within_ms: PAYMENT_TIMEOUT_MS_MAX,
            list: None,
            must_wait: false,
            pools: Vec::new(),
            lines_with_pools: None,
            keys,
        }
    }

    /// Lets a grab with `wait` join the promotion's waiting list. Before a draw, it must join.
    #[inline]
    pub(super) fn allow_waiting(
        &mut self,
        grab: &Grab,
        promotions: &Promotions,
        number: PromotionNumber,
    ) {
        if grab.waits() && promotions[number].terms.waiting_list.is_some() {
            self.list = Some(number);
            self.must_wait = promotions[number].terms.pending_draw().is_some();
        }
    }

    /// Makes the grab join its waiting list. If it may not wait, it is rejected as `sold_out`.
    #[inline]
    pub(super) fn wait_instead(&mut self, sold_out: Rejection) -> Result<(), Rejection> {
        if self.list.is_none() {
            return Err(sold_out);
        }
        self.must_wait = true;
        Ok(())
    }

    /// Adds an item that has passed its checks.
    #[inline]
    pub(super) fn add_item(&mut self, index: ShardIndex, shard: &Shard, number: PromotionNumber) {
        self.add_shard(index, shard);
        let promotion = &shard.promotions[number];
        if !promotion.terms.pools.is_empty() {
            self.pools.extend(links_of(promotion));
        }
        self.pay_within_ms = self.pay_within_ms.min(promotion.terms.payment_timeout_ms);
    }

    #[inline]
    pub(super) fn add_shard(&mut self, index: ShardIndex, shard: &Shard) {
        self.shards |= ShardMask::of(index);
        self.lacks_capacity |= !shard.has_capacity();
    }

    #[inline]
    pub(super) fn has_pools(&self) -> bool {
        !self.pools.is_empty()
    }

    /// Whether the order is on one shard, and has no pools and no keys.
    #[inline]
    pub(super) fn is_plain(&self) -> bool {
        self.shards.is_single() && !self.has_pools() && self.keys.is_empty()
    }

    /// Checks that the shards, the memory and the disks have room for another order.
    #[inline]
    pub(super) fn check_capacity(&self, context: &DecisionContext) -> Result<(), Rejection> {
        if self.lacks_capacity {
            return reject(Code::ShardFull, None);
        }
        check_room(context)
    }
}

impl ShardSet<'_> {
    /// The items of a grab, each with its shard. The first item is on `first_shard`.
    pub(crate) fn items_with_shards<'g>(
        &self,
        first_shard: ShardIndex,
        grab: &'g Grab,
    ) -> impl Iterator<Item = (ShardIndex, &'g Item)> {
        self.lines_with_shards(first_shard, &grab.items)
    }

    fn lines_with_shards<'g>(
        &self,
        first_shard: ShardIndex,
        lines: &'g [Item],
    ) -> impl Iterator<Item = (ShardIndex, &'g Item)> {
        lines.iter().enumerate().map(move |(position, item)| {
            let shard_index = match position {
                0 => first_shard,
                _ => self.shard_index_of(&item.promotion_id),
            };
            (shard_index, item)
        })
    }

    /// The grab's ticket for its waiting list, if it must wait. It is rejected if it cannot join.
    #[inline]
    pub(super) fn ticket_if_waiting(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        placement: &Placement,
        now: UnixMs,
    ) -> Result<Option<Ticket>, Rejection> {
        match placement.list {
            Some(list) if placement.must_wait => {
                let ticket = self.ticket_for(self.shard(first_shard), list, grab, now)?;
                Ok(Some(ticket))
            }
            _ => Ok(None),
        }
    }

    /// The records of an order that has several shards, pools or keys, or that joins a waiting
    /// list.
    #[inline(never)]
    pub(super) fn other_records(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        placement: &mut Placement,
        ticket: Option<Ticket>,
        context: &DecisionContext,
    ) -> Records {
        if ticket.is_none() && !placement.has_pools() && placement.keys.is_empty() {
            let pay_within_ms = placement.pay_within_ms;
            let grants = self.divide(first_shard, grab, &grab.items, pay_within_ms, context);
            let record = |(index, granted)| (index, FlowRecord::GrantedTogether(granted));
            return grants.map(record).collect();
        }

        let lines = placement.lines_with_pools.take().unwrap_or_else(|| copy_of(&grab.items));
        let pay_within_ms = match ticket {
            Some(_) => 0,
            None => placement.pay_within_ms,
        };

        let mut record = |(shard_index, mut grant): (ShardIndex, GrantRecord)| {
            // A waiting order takes no units, so it records no remaining stock.
            if ticket.is_some()
                && let Some(CartRole::First { items }) =
                    grant.cart.as_mut().map(|cart| &mut cart.role)
            {
                items.iter_mut().for_each(|item| item.remaining = 0);
            }

            let is_here = |key: &mut OrderKey| units_in(&grant.items, &key.promotion_id) > 0;
            let placed = PlacedOrder {
                keys: placement.keys.extract_if(.., is_here).collect(),
                // The first sub-order keeps the pools.
                pools: std::mem::take(&mut placement.pools),
                grant,
                ticket,
            };
            (shard_index, FlowRecord::Placed(Box::new(placed)))
        };

        if placement.shards.is_single() {
            let grant = grant_record(grab, lines, None, pay_within_ms, context);
            return Records::inline([record((first_shard, grant))]);
        }
        self.divide(first_shard, grab, &lines, pay_within_ms, context).map(record).collect()
    }

    /// Groups the lines of an order by shard. The shards are listed in order of first appearance.
    fn divide(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        lines: &[Item],
        pay_within_ms: u64,
        context: &DecisionContext,
    ) -> impl Iterator<Item = (ShardIndex, GrantRecord)> {
        let mut all_items = GrantedItems::with_capacity(lines.len());
        let mut sub_orders: Vec<(ShardIndex, Items)> = Vec::with_capacity(lines.len());
        for (shard_index, item) in self.lines_with_shards(first_shard, lines) {
            let promotion = self.shard(shard_index).promotion(&item.promotion_id);
            let remaining = promotion.map_or(0, |promotion| promotion.counters.remaining);
            all_items.push(GrantedItem {
                promotion_id: item.promotion_id.clone(),
                quantity: item.quantity,
                remaining: remaining.saturating_sub(u64::from(item.quantity)),
            });

            match sub_orders.iter_mut().find(|(index, _)| *index == shard_index) {
                Some((_, items)) => items.push(item.clone()),
                None => sub_orders.push((shard_index, Items::inline([item.clone()]))),
            }
        }

        let mut all_items = Some(all_items);
        sub_orders.into_iter().map(move |(shard_index, items)| {
            // The first sub-order keeps the list of all items.
            let role = match all_items.take() {
                Some(items) => CartRole::First { items },
                None => CartRole::Other { first_promotion: grab.items[0].promotion_id.clone() },
            };
            let cart = Box::new(SubOrderLink::new(role));
            let granted = grant_record(grab, items, Some(cart), pay_within_ms, context);
            (shard_index, granted)
        })
    }
}

/// The record that grants these items of `grab`. All checks must have passed.
#[expect(clippy::inline_always, reason = "the calls cost a plain grab 2 % of its instructions")]
#[inline(always)]
pub(super) fn grant_record(
    grab: &Grab,
    items: Items,
    cart: Option<Box<SubOrderLink>>,
    pay_within_ms: u64,
    context: &DecisionContext,
) -> GrantRecord {
    GrantRecord {
        order_id: grab.order_id.clone(),
        pin: grab.pin.clone(),
        ip: grab.ip,
        channel: grab.channel,
        items,
        at: context.now,
        pay_within_ms: u32::try_from(pay_within_ms).expect("the longest timeout fits 32 bits"),
        cart,
        revision: grab.replace.as_deref().map(|replace| replace.revision),
    }
}
