//! Decides a grab, over all shards that its items are on.
//!
//! The order id is checked first. A retry of a granted grab gets the original response, even if the
//! promotions have changed since. The other checks run item by item, in the documented order: the
//! promotion's state, the channel, the rate limit, the purchase limits, then the stock.

use super::checks::{attempts_of, grant_record, reject};
use super::shard_set::{Decision, Records, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::command::{Code, Grab, Rejection};
use crate::ids::ShardIndex;
use crate::limits::PAYMENT_TIMEOUT_MS_MAX;
use crate::order::{
    ATOMIC_TRY, CartRole, GrantedItem, GrantedItems, Item, Items, SubOrderLink, Told, copy_of,
};
use crate::record::FlowRecord;
use crate::shard::DecisionContext;

impl ShardSet<'_> {
    /// Counts the attempts of a grab that was decided.
    pub fn count_attempts(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        decided: &Result<Decision, Rejection>,
        context: &DecisionContext,
    ) {
        let granted = decided.as_ref();
        let granted = granted.map(|decided| matches!(decided, Decision::Records(_)));
        for (shard_index, item) in self
            .items_with_shards(first_shard, grab)
            .take(attempts_of(grab, granted))
        {
            let shard = self.shard(shard_index);
            shard.count_attempt(&item.promotion_id, context);
        }
    }

    /// The items of a grab, each with its shard. The first item is on `first_shard`.
    pub(crate) fn items_with_shards<'g>(
        &self,
        first_shard: ShardIndex,
        grab: &'g Grab,
    ) -> impl Iterator<Item = (ShardIndex, &'g Item)> {
        grab.items.iter().enumerate().map(move |(position, item)| {
            let shard_index = match position {
                0 => first_shard,
                _ => self.shard_index_of(&item.promotion_id),
            };
            (shard_index, item)
        })
    }

    /// Runs all checks of a grab in their fixed order, item by item in the order given.
    pub(crate) fn decide_grab(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        if let Some(SubOrderRef { shard_index, slot }) = self.check_order_id(grab)? {
            let answer = self.shard(shard_index).granted_answer(slot, true);
            return Ok(Decision::Answer(self.with_prices(answer)));
        }
        let mut pay_within_ms = PAYMENT_TIMEOUT_MS_MAX;
        let mut is_on_one_shard = true;
        let mut has_capacity = true;
        for (shard_index, item) in self.items_with_shards(first_shard, grab) {
            let shard = self.shard(shard_index);
            let number = shard.check_open(item, grab, context)?;
            pay_within_ms = pay_within_ms.min(shard.check_units(number, item, grab)?);
            is_on_one_shard &= shard_index == first_shard;
            has_capacity &= shard.has_capacity();
        }
        if !has_capacity {
            return reject(Code::ShardFull, None);
        }
        if !is_on_one_shard {
            let records = self.grant(first_shard, grab, pay_within_ms, context);
            return Ok(Decision::Records(records));
        }
        let granted = grant_record(grab, copy_of(&grab.items), None, pay_within_ms, context);
        let record = (first_shard, FlowRecord::Granted(granted));
        Ok(Decision::Records(Records::from_buf([record])))
    }

    /// The records that grant an order over several shards, in the order of their first items.
    fn grant(
        &self,
        first_shard: ShardIndex,
        grab: &Grab,
        pay_within_ms: u64,
        context: &DecisionContext,
    ) -> Records {
        let mut whole = GrantedItems::with_capacity(grab.items.len());
        let mut sub_orders: Vec<(ShardIndex, Items)> = Vec::with_capacity(grab.items.len());
        for (shard_index, item) in self.items_with_shards(first_shard, grab) {
            let promotion = self.shard(shard_index).promotion(&item.promotion_id);
            let remaining = promotion.map_or(0, |promotion| promotion.counters.remaining);
            whole.push(GrantedItem {
                promotion_id: item.promotion_id.clone(),
                quantity: item.quantity,
                remaining: remaining.saturating_sub(u64::from(item.quantity)),
            });
            match sub_orders
                .iter_mut()
                .find(|(known, _)| *known == shard_index)
            {
                Some((_, items)) => items.push(item.clone()),
                None => sub_orders.push((shard_index, Items::from_buf([item.clone()]))),
            }
        }
        let mut whole = Some(whole);
        let sub_order = |(shard_index, items): (ShardIndex, Items)| {
            // The first sub-order keeps the list of all items.
            let role = match whole.take() {
                Some(items) => CartRole::First {
                    items,
                    told: Told::Nothing,
                },
                None => CartRole::Other {
                    first_promotion: grab.items[0].promotion_id.clone(),
                },
            };
            let cart = Box::new(SubOrderLink {
                try_id: ATOMIC_TRY,
                tentative_until: context.now,
                role,
            });
            let granted = grant_record(grab, items, Some(cart), pay_within_ms, context);
            (shard_index, FlowRecord::GrantedTogether(granted))
        };
        Records::from_vec(sub_orders.into_iter().map(sub_order).collect())
    }

    /// Returns `None` for a new order id, and the existing order for a retry. Otherwise rejects the
    /// grab.
    fn check_order_id(&self, grab: &Grab) -> Result<Option<SubOrderRef>, Rejection> {
        let mut refused = Ok(None);
        for sub_order in self.orders(&grab.order_id) {
            let shard = self.shard(sub_order.shard_index);
            let order = shard.orders.get(sub_order.slot);
            if order.tombstone() {
                refused = refused.and(reject(Code::OrderReturned, None));
            } else if !shard.is_same_grab(sub_order.slot, grab) {
                refused = Err(self.mismatch(sub_order));
            } else if order.state().live() {
                return Ok(Some(sub_order));
            } else {
                return reject(Code::OrderReturned, None);
            }
        }
        refused
    }
}
