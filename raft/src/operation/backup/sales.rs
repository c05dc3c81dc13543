//! Reads all promotions and whole orders at a backup's cut, with only a few shards in memory.
//!
//! A promotion's pools and an order's sub-orders may be on any shards, so the shards are replayed
//! twice. The first replay puts the promotions, and all sub-orders but the first of each order,
//! into a temporary file. The second replay joins each first sub-order with its others.
//!
//! Invariant: the result equals that of reading a replica of all shards, also in its order.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io;

use qiang_engine::executor::SingleThread;
use qiang_engine::order::{Order, SubOrder};
use qiang_engine::promotion::PromotionView;
use qiang_engine::shard::DecisionContext;
use qiang_engine::{PromotionId, Shard, UnixMs};
use qiang_storage::Reserve;

use super::spill::Spill;
use crate::replication::snapshot::ShardReplay;

/// A part of the sales at one log index. The head comes first, then the promotions, then the
/// orders.
#[derive(Debug, Clone, Copy)]
pub enum SalesItem<'a> {
    Head {
        /// The index of the last log entry that is included.
        index: u64,
        /// The number of promotions that follow.
        promotions: usize,
    },
    /// A promotion, with the stock of its pools and without its attempts.
    Promotion(&'a PromotionView),
    Order(&'a Order),
}

/// Passes the sales to `visit`. The temporary files are created in the directory of `reserve`.
pub(super) fn read(
    shards: &mut ShardReplay,
    reserve: &Reserve,
    with_orders: bool,
    mut visit: impl FnMut(SalesItem<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut promotions = Promotions::new(reserve);
    let mut others = OtherSubOrders::new(reserve);
    for state in shards.passes(&SingleThread)? {
        for shard in state?.replica.shards() {
            promotions.collect(shard)?;
            if with_orders {
                others.collect(shard)?;
            }
        }
    }

    visit(SalesItem::Head { index: shards.to.unwrap_or(0), promotions: promotions.offsets.len() })?;
    promotions.for_each(|view| visit(SalesItem::Promotion(view)))?;
    if !with_orders {
        return Ok(());
    }

    // The second pass joins each first sub-order with the others, which the first pass collected.
    others.by_hash.sort_unstable();
    for state in shards.passes(&SingleThread)? {
        let replica = state?.replica;
        let sub_orders = replica.shards().flat_map(Shard::orders);
        for first in sub_orders.filter(SubOrder::is_first) {
            visit(SalesItem::Order(&others.join(first)?))?;
        }
    }
    Ok(())
}

/// The promotions of the shards that were replayed so far.
struct Promotions<'a> {
    views: Spill<'a>,
    offsets: Vec<u64>,
    /// Every promotion that is another's pool, and its remaining stock. A purged pool has 0.
    pools: BTreeMap<PromotionId, u64>,
}

impl<'a> Promotions<'a> {
    fn new(reserve: &'a Reserve) -> Self {
        Promotions { views: Spill::new(reserve), offsets: Vec::new(), pools: BTreeMap::new() }
    }

    fn collect(&mut self, shard: &Shard) -> io::Result<()> {
        let context = DecisionContext::at(UnixMs(0));
        let ids = shard.promotions().map(|promotion| &promotion.id);
        for view in ids.filter_map(|id| shard.view(id, &context)) {
            self.pools.extend(view.promotion.terms.pools.iter().map(|pool| (pool.clone(), 0)));
            self.offsets.push(self.views.push(&view)?);
        }
        Ok(())
    }

    fn for_each(
        mut self,
        mut visit: impl FnMut(&PromotionView) -> io::Result<()>,
    ) -> io::Result<()> {
        for offset in &self.offsets {
            let PromotionView { promotion, .. } = self.views.get(*offset)?;
            if let Some(remaining) = self.pools.get_mut(&promotion.id) {
                *remaining = promotion.counters.remaining;
            }
        }

        // The remaining stock of every pool is known now.
        for offset in &self.offsets {
            let mut view: PromotionView = self.views.get(*offset)?;
            let pool_remaining =
                view.promotion.terms.pools.iter().map(|pool| self.pools[pool]).min();
            view.pool_remaining = pool_remaining;
            view.attempts = 0;
            visit(&view)?;
        }
        Ok(())
    }
}

/// The sub-orders that are not the first of their order. Each takes 16 bytes of memory, which is
/// less than a tenth of what it takes in its shard.
struct OtherSubOrders<'a> {
    sub_orders: Spill<'a>,
    /// The hash of each one's order id, and its offset. It must be sorted before the first join.
    by_hash: Vec<(u64, u64)>,
    hasher: RandomState,
}

impl<'a> OtherSubOrders<'a> {
    fn new(reserve: &'a Reserve) -> Self {
        OtherSubOrders {
            sub_orders: Spill::new(reserve),
            by_hash: Vec::new(),
            hasher: RandomState::new(),
        }
    }

    fn collect(&mut self, shard: &Shard) -> io::Result<()> {
        for other in shard.orders().filter(|sub_order| !sub_order.is_first()) {
            let hash = self.hasher.hash_one(&other.order_id);
            self.by_hash.push((hash, self.sub_orders.push(&other)?));
        }
        Ok(())
    }

    /// The order with this first sub-order.
    fn join(&self, first: SubOrder) -> io::Result<Order> {
        if first.cart.is_none() {
            return Ok(Order::join(first, []));
        }

        let order_hash = self.hasher.hash_one(&first.order_id);
        let start = self.by_hash.partition_point(|(hash, _)| *hash < order_hash);
        let candidates = self.by_hash[start..]
            .iter()
            .take_while(|(hash, _)| *hash == order_hash)
            .map(|(_, offset)| self.sub_orders.get(*offset))
            .collect::<io::Result<_>>()?;
        Ok(Order::join_matching(first, candidates))
    }
}
