//! Finds the shards that a command requires, before it is decided.
//!
//! A command requires the shards of the promotions that it names, the shards that are connected to
//! those promotions through pools, and the shards that hold its order.
//!
//! Invariant: deciding a command over its required shards gives the same result as deciding it over
//! all shards. A rule that reads any other shard panics. The lookups of an order id and of a
//! pool's lists are exceptions: they silently skip the other shards. `required_shards.rs` and
//! `fair_sales` in `tests/engine` test those lookups instead.

use super::shard_set::ShardSet;
use super::stock::pools::{PoolRules, new_pools};
use super::stock::view::ShardStock;
use crate::ids::{OrderId, PromotionId, ShardIndex};
use crate::model::command::{CancelScope, Command, Payment, Recover};
use crate::model::order::CartRole;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::{Prefetcher, ShardMask};

impl<'a> ShardSet<'a> {
    /// Returns the shard that a command was sent to, and the shards required for the promotions
    /// that it names. If a grab was not sent to a specific shard, the shard of its first item is
    /// used.
    pub(crate) fn named_shards(
        &self,
        sent_to: Option<ShardIndex>,
        command: &Command,
    ) -> (ShardIndex, ShardMask) {
        let all = || self.shard_indexes().collect();
        let named = match command {
            Command::Grab(grab) => {
                let mut named = sent_to.map_or(ShardMask::NONE, ShardMask::of);
                let mut first_shard = sent_to;
                for item in &grab.items {
                    let shard = self.shard_index_of(&item.promotion_id);
                    first_shard.get_or_insert(shard);
                    named |= ShardMask::of(shard);
                    if ShardStock::of(self.shard(shard)).has_pool_relations() {
                        named |= PoolRules::of(self).related_shards(shard, &item.promotion_id);
                    }
                }
                return (first_shard.unwrap_or_default(), named);
            }

            // Exchanges and moves to the front of a list require all shards. They are rare, and the
            // shards that they read depend on the order's lines.
            Command::ChangeOrder(change) if change.exchange.is_some() => all(),
            Command::ChangeOrder(change) if change.to_front => all(),

            // It may add an empty line to the order, with the pools of that line.
            Command::Cancel { promotion_ids, scope: Some(CancelScope::CartItem), .. } => {
                let pools = |id| PoolRules::of(self).shards_of_pools(self.shard_index_of(id), id);
                promotion_ids
                    .iter()
                    .map(pools)
                    .fold(self.shards_of(promotion_ids), |all, pools| all | pools)
            }

            Command::Cancel { promotion_ids, promotion_hint, .. } => {
                self.shards_of(promotion_ids.iter().chain(promotion_hint))
            }
            Command::Confirm { payment: Some(payment), .. } => {
                self.shards_to_pay(payment) | self.shards_of(command.promotion_hint())
            }
            Command::Settle(settle) => self.shards_to_pay(&settle.payment),
            Command::Recover(recover) => match &**recover {
                Recover::Check(paid) | Recover::Book(paid) => self.shards_to_pay(&paid.payment),
                Recover::Expire(_) => ShardMask::NONE,
            },
            Command::Confirm { .. } | Command::GetOrder { .. } | Command::ChangeOrder(_) => {
                self.shards_of(command.promotion_hint())
            }

            Command::FindOrders(_)
            | Command::ErasePin { .. }
            | Command::DiscardPromotion { .. } => all(),
            Command::Plan(plan) => match plan.command() {
                Some(command) => return self.named_shards(sent_to, command),
                None => ShardMask::of(sent_to.unwrap_or_default()),
            },
            _ if new_pools(command).is_some() => all(),

            Command::ListPromotions { .. } => {
                let shard = sent_to.unwrap_or_default();
                let has_pools = self.shard(shard).promotions.has_members();
                if has_pools { all() } else { ShardMask::of(shard) }
            }

            Command::GetPromotion { promotion_id } if sent_to.is_none() => {
                return self.named_shards(Some(self.shard_index_of(promotion_id)), command);
            }

            Command::CreatePromotion { promotion_id, .. } => {
                let shard = sent_to.unwrap_or_default();
                let pools = PoolRules::of(self);
                ShardMask::of(shard)
                    | pools.shards_of_pools(shard, promotion_id)
                    | pools.shards_of_members(promotion_id)
            }

            Command::ChangePromotion { promotion_id, .. }
            | Command::StopPromotion { promotion_id, .. }
            | Command::DeletePromotion { promotion_id }
            | Command::EndPromotion { promotion_id }
            | Command::CallOff { promotion_id, .. }
            | Command::GetPromotion { promotion_id } => {
                let shard = sent_to.unwrap_or_default();
                ShardMask::of(shard) | PoolRules::of(self).shards_of_pools(shard, promotion_id)
            }

            _ => ShardMask::of(sent_to.unwrap_or_default()),
        };

        (sent_to.unwrap_or_default(), named)
    }

    /// The shards of the paid items. A late payment takes units like a grab, so it also requires
    /// the shards that pools tie to them.
    fn shards_to_pay(&self, payment: &Payment) -> ShardMask {
        let mut named = ShardMask::NONE;
        for item in &payment.items {
            let shard = self.shard_index_of(&item.promotion_id);
            named |= ShardMask::of(shard);
            if ShardStock::of(self.shard(shard)).has_pool_relations() {
                named |= PoolRules::of(self).related_shards(shard, &item.promotion_id);
            }
        }
        named
    }

    /// Whether a command may create a dependency between its shards, so that later commands need
    /// all of them. Setting a promotion's pools does that, and so does joining the waiting list of
    /// a pool's member.
    pub(crate) fn may_tie_shards(command: &Command) -> bool {
        match command {
            Command::Grab(grab) => grab.waits(),
            _ => new_pools(command).is_some(),
        }
    }

    /// The shards that hold a command's order, and the shards that the order's sub-orders refer to.
    /// `promotion_hint` comes from the command, and should name one of the order's promotions.
    pub(crate) fn shards_of_order(
        &self,
        order_id: &OrderId,
        promotion_hint: Option<&PromotionId>,
    ) -> ShardMask {
        // Once the hint has identified the order, no rule searches the other shards for its id.
        if let Some(order) =
            promotion_hint.and_then(|promotion_hint| self.order_with(order_id, promotion_hint))
        {
            return self.shards_of_sub_order(order.shard_index, order.slot);
        }

        let sub_orders = self.shard_indexes().filter_map(|shard| {
            let slot = self.shard(shard).orders.slot_of(order_id)?;
            Some(self.shards_of_sub_order(shard, slot))
        });
        sub_orders.fold(ShardMask::NONE, |all, shards| all | shards)
    }

    /// Adds the memory that [`ShardSet::shards_of_order`] will read to the prefetch list.
    pub(crate) fn prefetch_order(
        &self,
        order_id: &OrderId,
        promotion_hint: Option<&PromotionId>,
        prefetcher: &mut Prefetcher<'a>,
    ) {
        let shards = promotion_hint.map_or_else(
            || self.shard_indexes().collect(),
            |promotion_hint| self.shards_of([promotion_hint]),
        );
        for shard in shards.iter() {
            prefetcher.order(self.shard(shard), order_id);
        }
    }

    /// The shard of one sub-order, and the shards that this sub-order refers to.
    fn shards_of_sub_order(&self, shard: ShardIndex, slot: OrderSlot) -> ShardMask {
        let others = match self.shard(shard).orders.cart(slot).map(|cart| &cart.role) {
            Some(CartRole::First { items }) => {
                self.shards_of(items.iter().map(|item| &item.promotion_id))
            }
            Some(CartRole::Other { first_promotion }) => self.shards_of([first_promotion]),
            None => ShardMask::NONE,
        };
        ShardMask::of(shard) | others
    }

    pub(crate) fn shards_of<'p>(
        &self,
        ids: impl IntoIterator<Item = &'p PromotionId>,
    ) -> ShardMask {
        ids.into_iter().map(|id| self.shard_index_of(id)).collect()
    }
}
