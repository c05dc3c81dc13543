//! The keys that a grab with `replace` or a settle states for an existing order. If a key has
//! another value, all units that it limits move to that value. An omitted key keeps its value.
//!
//! Invariant: the keys of a paid or erased order never change.

use super::checks::known_promotion;
use super::purchase_limits::LimitRules;
use super::shard_set::ShardSet;
use crate::ids::UnixMs;
use crate::model::command::Rejection;
use crate::model::keys::{OrderKey, RequestKey};
use crate::model::order::pool::units_in;
use crate::model::order::{ERASED_IP, Item, Order};

impl ShardSet<'_> {
    /// The keys of an unpaid order that get another value. An expired order takes its units anew,
    /// so it also gets the keys that its promotions have begun to limit since its grant.
    pub(super) fn changed_keys(&self, order: &Order, stated: &[RequestKey]) -> Vec<OrderKey> {
        let mut changed = Vec::new();
        let owner = match &order.buyer {
            Some(buyer) if buyer.ip != ERASED_IP && !stated.is_empty() => buyer,
            _ => return changed,
        };

        for id in order.lines().iter().map(|line| &line.promotion_id) {
            let Some(promotion) = self.shard_of(id).promotion(id) else {
                continue;
            };

            for key in stated {
                let is_changed = match order.key(id, &key.name) {
                    Some(stored_key) => stored_key.hash != key.hash_for(promotion),
                    None => {
                        !order.state.live() && promotion.terms.limits.of_key(&key.name).is_some()
                    }
                };

                if is_changed {
                    let is_transferred = order.granted_pin.is_some();
                    changed.push(OrderKey {
                        added_by: is_transferred.then(|| Box::new(owner.pin.clone())),
                        ..key.hashed_for(promotion)
                    });
                }
            }
        }
        changed
    }

    /// Checks that each changed key may have all units of its line.
    pub(super) fn check_changed_keys(
        &self,
        changed: &[OrderKey],
        lines: &[Item],
        granted_at: UnixMs,
    ) -> Result<(), Rejection> {
        for key in changed {
            let id = &key.promotion_id;
            let shard = self.shard_of(id);
            let units = units_in(lines, id);
            if units > 0 {
                let number = known_promotion(&shard.promotions, id)?;
                LimitRules::of(shard).check_key(number, key, units, granted_at)?;
            }
        }
        Ok(())
    }

    /// The keys that a returned order keeps when it is held again: those that are still limited,
    /// and that the grab omits. A key that a former owner added is not the buyer's, and is dropped.
    pub(super) fn omitted_keys(&self, order: &Order, stated: &[RequestKey]) -> Vec<OrderKey> {
        let is_kept = |stored_key: &&OrderKey| {
            let promotion =
                self.shard_of(&stored_key.promotion_id).promotion(&stored_key.promotion_id);
            promotion
                .is_some_and(|promotion| promotion.terms.limits.of_key(&stored_key.name).is_some())
                && stored_key.added_by.is_none()
                && stated.iter().all(|key| key.name != stored_key.name)
        };
        order.extras().keys.iter().filter(is_kept).cloned().collect()
    }
}
