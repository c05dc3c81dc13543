//! The part of the shards that the rules for pools and waiting lists may read.

use crate::ids::{OrderId, PromotionId, ShardIndex};
use crate::model::promotion::Promotion;
use crate::shard::read::published::Dirty;
use crate::shard::rules::shard_set::ShardSet;
use crate::shard::state::numbers::{OrderSlot, PromotionNumber};
use crate::shard::state::promotions::Promotions;
use crate::shard::state::waiting_lists::WaitingLists;
use crate::shard::{Shard, ShardMask};

/// Identifies a promotion and its waiting list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListRef {
    pub(crate) shard_index: ShardIndex,
    pub(crate) number: PromotionNumber,
}

/// The promotions and the waiting lists of one shard.
#[derive(Clone, Copy)]
pub(crate) struct ShardStock<'a> {
    pub(super) promotions: &'a Promotions,
    pub(super) waiting: &'a WaitingLists,
}

impl<'a> ShardStock<'a> {
    #[inline]
    pub(crate) fn of(shard: &'a Shard) -> Self {
        ShardStock { promotions: &shard.promotions, waiting: &shard.waiting }
    }

    #[inline]
    pub(super) fn promotion_at(self, number: PromotionNumber) -> &'a Promotion {
        &self.promotions[number]
    }

    pub(super) fn promotion(self, id: &PromotionId) -> Option<&'a Promotion> {
        self.promotions.with_id(id)
    }
}

/// The promotions and the waiting lists of a set of shards.
#[derive(Clone, Copy)]
pub(super) struct Stock<'a>(&'a ShardSet<'a>);

impl<'a> Stock<'a> {
    #[inline]
    pub(super) fn of(shards: &'a ShardSet<'a>) -> Self {
        Stock(shards)
    }

    #[inline]
    pub(super) fn shard(self, index: ShardIndex) -> ShardStock<'a> {
        ShardStock::of(self.0.shard(index))
    }

    pub(super) fn shard_of(self, id: &PromotionId) -> ShardStock<'a> {
        self.shard(self.shard_index_of(id))
    }

    pub(super) fn promotion(self, id: &PromotionId) -> Option<&'a Promotion> {
        self.shard_of(id).promotion(id)
    }

    /// The shards that are in the set.
    pub(super) fn included_shards(self) -> impl Iterator<Item = (ShardIndex, ShardStock<'a>)> {
        self.0.included_shards().map(|(index, shard)| (index, ShardStock::of(shard)))
    }

    /// All shards, including those that are not in the set.
    pub(super) fn shard_indexes(self) -> impl Iterator<Item = ShardIndex> {
        self.0.shard_indexes()
    }

    pub(super) fn shard_index_of(self, id: &PromotionId) -> ShardIndex {
        self.0.shard_index_of(id)
    }

    pub(super) fn shards_of(self, ids: &[PromotionId]) -> ShardMask {
        self.0.shards_of(ids)
    }

    /// The promotions that have changed since the last change set.
    pub(super) fn changed(self) -> impl Iterator<Item = (ListRef, &'a Dirty)> {
        self.0.included_shards().flat_map(|(shard_index, shard)| {
            shard.dirty.iter().map(move |dirty| {
                let number = dirty.number;
                (ListRef { shard_index, number }, dirty)
            })
        })
    }

    /// The list of the order at `slot`.
    pub(super) fn list_of_order(self, shard_index: ShardIndex, slot: OrderSlot) -> ListRef {
        let number = self.0.shard(shard_index).orders.get(slot).line.promotion;
        ListRef { shard_index, number }
    }

    /// The order id of the waiting order at `slot`.
    pub(super) fn order_id_at(self, shard_index: ShardIndex, slot: OrderSlot) -> OrderId {
        self.0.shard(shard_index).orders.id(slot)
    }
}
