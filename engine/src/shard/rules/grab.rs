//! Decides a grab, over all shards that its items are on.
//!
//! The order id is checked first. A retry of a granted grab gets the original response, even if the
//! promotions have changed since. The other checks run item by item, in the documented order: the
//! promotion's state, the channel, the rate limit, the purchase limits, then the stock.

use super::checks::{attempts_of, grant_record, reject};
use super::parts::OrderPart;
use super::shard_set::{Decision, Records, ShardSet};
use crate::command::{Code, Grab, Rejection};
use crate::ids::ShardIndex;
use crate::limits::PAYMENT_TIMEOUT_MS_MAX;
use crate::order::{
    ATOMIC_TRY, CartPart, CartRole, GrantedItem, GrantedItems, Item, Items, Told, copy_of,
};
use crate::record::Record;
use crate::shard::DecisionContext;

impl ShardSet<'_> {
    /// Counts the attempts of a grab that was decided.
    pub fn count_attempts(
        &self,
        primary: ShardIndex,
        grab: &Grab,
        decided: &Result<Decision, Rejection>,
        context: &DecisionContext,
    ) {
        let granted = decided.as_ref();
        let granted = granted.map(|decided| matches!(decided, Decision::Records(_)));
        for (shard_index, item) in self
            .items_with_shards(primary, grab)
            .take(attempts_of(grab, granted))
        {
            let shard = self.shard(shard_index);
            shard.count_attempt(&item.promotion_id, context);
        }
    }

    /// The items of a grab, each with its shard. The first item is on the primary shard.
    pub(crate) fn items_with_shards<'g>(
        &self,
        primary: ShardIndex,
        grab: &'g Grab,
    ) -> impl Iterator<Item = (ShardIndex, &'g Item)> {
        grab.items.iter().enumerate().map(move |(position, item)| {
            let shard_index = match position {
                0 => primary,
                _ => self.shard_index_of(&item.promotion_id),
            };
            (shard_index, item)
        })
    }

    /// Runs all checks of a grab in their fixed order, item by item in the order given.
    pub(crate) fn decide_grab(
        &self,
        primary: ShardIndex,
        grab: &Grab,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        if let Some(OrderPart { shard_index, slot }) = self.check_order_id(grab)? {
            let answer = self.shard(shard_index).granted_answer(slot, true);
            return Ok(Decision::Answer(self.with_prices(answer)));
        }
        let mut pay_within_ms = PAYMENT_TIMEOUT_MS_MAX;
        let mut is_on_one_shard = true;
        let mut has_capacity = true;
        for (shard_index, item) in self.items_with_shards(primary, grab) {
            let shard = self.shard(shard_index);
            let number = shard.check_open(item, grab, context)?;
            pay_within_ms = pay_within_ms.min(shard.check_units(number, item, grab)?);
            is_on_one_shard &= shard_index == primary;
            has_capacity &= shard.has_capacity();
        }
        if !has_capacity {
            return reject(Code::ShardFull, None);
        }
        if !is_on_one_shard {
            let records = self.grant(primary, grab, pay_within_ms, context);
            return Ok(Decision::Records(records));
        }
        let granted = grant_record(grab, copy_of(&grab.items), None, pay_within_ms, context);
        let record = (primary, Record::Granted(granted));
        Ok(Decision::Records(Records::from_buf([record])))
    }

    /// The records that grant an order over several shards, in the order of their first items.
    fn grant(
        &self,
        primary: ShardIndex,
        grab: &Grab,
        pay_within_ms: u64,
        context: &DecisionContext,
    ) -> Records {
        let mut whole = GrantedItems::with_capacity(grab.items.len());
        let mut parts: Vec<(ShardIndex, Items)> = Vec::with_capacity(grab.items.len());
        for (shard_index, item) in self.items_with_shards(primary, grab) {
            let promotion = self.shard(shard_index).promotion(&item.promotion_id);
            let remaining = promotion.map_or(0, |promotion| promotion.counters.remaining);
            whole.push(GrantedItem {
                promotion_id: item.promotion_id.clone(),
                quantity: item.quantity,
                remaining: remaining.saturating_sub(u64::from(item.quantity)),
            });
            match parts.iter_mut().find(|(known, _)| *known == shard_index) {
                Some((_, items)) => items.push(item.clone()),
                None => parts.push((shard_index, Items::from_buf([item.clone()]))),
            }
        }
        let mut whole = Some(whole);
        let part = |(shard_index, items): (ShardIndex, Items)| {
            // The first part is the primary.
            let role = match whole.take() {
                Some(items) => CartRole::Primary {
                    items,
                    told: Told::Nothing,
                },
                None => CartRole::Secondary {
                    primary: grab.items[0].promotion_id.clone(),
                },
            };
            let cart = Box::new(CartPart {
                try_id: ATOMIC_TRY,
                tentative_until: context.now,
                role,
            });
            let granted = grant_record(grab, items, Some(cart), pay_within_ms, context);
            (shard_index, Record::GrantedTogether(granted))
        };
        Records::from_vec(parts.into_iter().map(part).collect())
    }

    /// Returns `None` for a new order id, and the existing order for a retry. Otherwise rejects the
    /// grab.
    fn check_order_id(&self, grab: &Grab) -> Result<Option<OrderPart>, Rejection> {
        let mut refused = Ok(None);
        for part in self.orders(&grab.order_id) {
            let shard = self.shard(part.shard_index);
            let order = shard.orders.get(part.slot);
            if order.tombstone() {
                refused = refused.and(reject(Code::OrderReturned, None));
            } else if !shard.is_same_grab(part.slot, grab) {
                refused = Err(self.mismatch(part));
            } else if order.state().live() {
                return Ok(Some(part));
            } else {
                return reject(Code::OrderReturned, None);
            }
        }
        refused
    }
}
