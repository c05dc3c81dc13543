//! Decides a grab, over all shards that its items are on.
//!
//! The order id is checked first. A retry of a granted grab gets the original response, even if the
//! promotions have changed since. The other checks run item by item, in the documented order: the
//! promotion's state, the channel, the rate limit, the purchase limits, then the stock.

use super::checks::{attempts_of, grant_record, reject};
use super::parts::Part;
use super::shard_set::{Decision, Records, ShardSet};
use crate::command::{Code, Grab, Rejection};
use crate::ids::ShardIndex;
use crate::limits::PAYMENT_TIMEOUT_MS_MAX;
use crate::order::{
    CartPart, CartRole, DECIDED_WHOLE, GrantedItem, GrantedItems, Item, Items, Told, copy_of,
};
use crate::record::Record;
use crate::shard::DecisionContext;

impl ShardSet<'_> {
    /// Counts the attempts of a grab that was decided.
    pub fn count_attempts(
        &self,
        home: ShardIndex,
        grab: &Grab,
        decided: &Result<Decision, Rejection>,
        context: &DecisionContext,
    ) {
        let granted = decided.as_ref();
        let granted = granted.map(|decided| matches!(decided, Decision::Records(_)));
        for (place, item) in self.placed(home, grab).take(attempts_of(grab, granted)) {
            let shard = self.shard(place);
            shard.count_attempt(&item.promotion_id, context);
        }
    }

    /// The items of a grab, each with its shard. The first item is on the primary shard.
    pub(crate) fn placed<'g>(
        &self,
        home: ShardIndex,
        grab: &'g Grab,
    ) -> impl Iterator<Item = (ShardIndex, &'g Item)> {
        grab.items.iter().enumerate().map(move |(position, item)| {
            let place = match position {
                0 => home,
                _ => self.place_of(&item.promotion_id),
            };
            (place, item)
        })
    }

    /// Runs all checks of a grab in their fixed order, item by item in the order given.
    pub(crate) fn decide_grab(
        &self,
        home: ShardIndex,
        grab: &Grab,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        if let Some(Part { place, slot }) = self.check_order_id(grab)? {
            let answer = self.shard(place).granted_answer(slot, true);
            return Ok(Decision::Answer(self.with_prices(answer)));
        }
        let mut pay_within_ms = PAYMENT_TIMEOUT_MS_MAX;
        let mut is_on_one_shard = true;
        let mut has_room = true;
        for (place, item) in self.placed(home, grab) {
            let shard = self.shard(place);
            let number = shard.check_open(item, grab, context)?;
            pay_within_ms = pay_within_ms.min(shard.check_units(number, item, grab)?);
            is_on_one_shard &= place == home;
            has_room &= shard.has_room();
        }
        if !has_room {
            return reject(Code::ShardFull, None);
        }
        if !is_on_one_shard {
            let records = self.grant(home, grab, pay_within_ms, context);
            return Ok(Decision::Records(records));
        }
        let granted = grant_record(grab, copy_of(&grab.items), None, pay_within_ms, context);
        let record = (home, Record::Granted(granted));
        Ok(Decision::Records(Records::from_buf([record])))
    }

    /// The records that grant an order over several shards, in the order of their first items.
    fn grant(
        &self,
        home: ShardIndex,
        grab: &Grab,
        pay_within_ms: u64,
        context: &DecisionContext,
    ) -> Records {
        let mut whole = GrantedItems::with_capacity(grab.items.len());
        let mut parts: Vec<(ShardIndex, Items)> = Vec::with_capacity(grab.items.len());
        for (place, item) in self.placed(home, grab) {
            let promotion = self.shard(place).promotion(&item.promotion_id);
            let remaining = promotion.map_or(0, |promotion| promotion.counters.remaining);
            whole.push(GrantedItem {
                promotion_id: item.promotion_id.clone(),
                quantity: item.quantity,
                remaining: remaining.saturating_sub(u64::from(item.quantity)),
            });
            match parts.iter_mut().find(|(known, _)| *known == place) {
                Some((_, items)) => items.push(item.clone()),
                None => parts.push((place, Items::from_buf([item.clone()]))),
            }
        }
        let mut whole = Some(whole);
        let part = |(place, items): (ShardIndex, Items)| {
            // The first part is the primary.
            let role = match whole.take() {
                Some(items) => CartRole::Home {
                    items,
                    told: Told::Nothing,
                },
                None => CartRole::Guest {
                    home: grab.items[0].promotion_id.clone(),
                },
            };
            let cart = Box::new(CartPart {
                try_id: DECIDED_WHOLE,
                tentative_until: context.now,
                role,
            });
            let granted = grant_record(grab, items, Some(cart), pay_within_ms, context);
            (place, Record::GrantedTogether(granted))
        };
        Records::from_vec(parts.into_iter().map(part).collect())
    }

    /// Returns `None` for a new order id, and the existing order for a retry. Otherwise rejects the
    /// grab.
    fn check_order_id(&self, grab: &Grab) -> Result<Option<Part>, Rejection> {
        let mut refused = Ok(None);
        for part in self.orders(&grab.order_id) {
            let shard = self.shard(part.place);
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
