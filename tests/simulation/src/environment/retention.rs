//! The retention settings of a run. Half of the runs keep everything. The others purge closed
//! orders and delete flows so soon that clients are still requesting them.

use qiang_api::cluster_config::ClusterConfig;
use qiang_engine::UnixMs;
use qiang_engine::order::{OrderState, SubOrder};
use qiang_engine::record::FlowRecord;
use qiang_engine::routing::shard_of;
use qiang_engine::shard::Shard;
use qiang_raft::runtime::Random;
use rand::RngExt;

/// The range of short retention periods for closed orders.
const ORDERS_MS: (u64, u64) = (500, 4_000);

/// The range of short retention periods for flows. If the nodes' clocks differ by forty seconds,
/// flows can be deleted before their period ends. With smaller clock differences, that is rare.
const FLOWS_MS: (u64, u64) = (4_000, 45_000);

/// The retention periods of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    orders_ms: u64,
    flows_ms: u64,
}

impl Retention {
    /// The product's defaults.
    pub fn long() -> Self {
        let usual = ClusterConfig::default();
        Retention { orders_ms: usual.order_retention_ms, flows_ms: usual.flow_retention_ms }
    }

    /// Random settings for one run.
    pub fn any() -> Self {
        if Random.random_range(0..2) == 0 {
            return Self::long();
        }
        Retention {
            orders_ms: Random.random_range(ORDERS_MS.0..ORDERS_MS.1),
            flows_ms: Random.random_range(FLOWS_MS.0..FLOWS_MS.1),
        }
    }

    /// Whether anything may be purged before the run ends.
    pub fn is_short(self) -> bool {
        self != Self::long()
    }

    /// The cluster configuration with these settings.
    pub fn config(self) -> ClusterConfig {
        ClusterConfig {
            order_retention_ms: self.orders_ms,
            flow_retention_ms: self.flows_ms,
            ..ClusterConfig::default()
        }
    }

    /// Checks that a log record purges nothing too early:
    /// - A returned order must have been returned for at least one retention period.
    /// - A promotion must have been closed for that long.
    /// - Any other order needs all its promotions to have been closed for that long.
    ///
    /// `shards` is the state just before the record. If a shard's state is unknown, its check
    /// passes.
    pub fn allows(self, record: &FlowRecord, shards: &[Option<Shard>]) -> bool {
        if let FlowRecord::PromotionForgotten { promotion, at } = record {
            let closed = promotion.closed;
            return closed.is_some_and(|(_, closed)| at.ms_since(closed) >= self.orders_ms);
        }
        let FlowRecord::Forgotten { orders, at, .. } = record else {
            return true;
        };
        let is_over = |closed: UnixMs| at.ms_since(closed) >= self.orders_ms;
        let is_returned = |order: &&SubOrder| match order.state {
            OrderState::Returned { at, .. } => is_over(at),
            _ => false,
        };
        let mut items = orders
            .iter()
            .filter(|order| !is_returned(order))
            .flat_map(|order| order.items.iter().chain(order.all_items()));
        items.all(|item| {
            let id = &item.promotion_id;
            let Some(shard) = &shards[usize::from(shard_of(id).0)] else {
                return true;
            };
            let closed = shard.promotion(id).and_then(|promotion| promotion.closed);
            closed.is_some_and(|(_, closed)| is_over(closed))
        })
    }
}
