//! Searches the audit trail. The sales group and the meta group each have a trail of their own. The
//! two trails are merged by time, and a cursor holds a position in each trail.
//!
//! Invariant: a reader that follows the cursors gets every audit record once, on any node.

use std::fmt;
use std::str::FromStr;

use qiang_engine::audit::{
    AuditEntry, AuditedChange, AuditedOrder, Direction, EntryResult, PromotionAction, merge,
};
use qiang_engine::codec::DecodeError;
use qiang_engine::order::{OrderState, ReturnReason};
use qiang_engine::{Answer, Command, OrderId, PromotionId, Refusal, UnixMs};
use qiang_raft::{AuditTrails, ClusterChange, MetaChange};

use super::Service;

/// The names of all actions.
pub(crate) const ACTIONS: [&str; 28] = [
    "promotion.created",
    "promotion.changed",
    "promotion.stopped",
    "promotion.resumed",
    "promotion.reopened",
    "promotion.called_off",
    "promotion.deleted",
    "order.refunded",
    "order.handed_over",
    "order.cancelled",
    "order.exchanged",
    "order.changed",
    "order.recovered",
    "buyer.erased",
    "config.changed",
    "cluster.node_added",
    "cluster.node_removed",
    "cluster.node_drained",
    "cluster.node_undrained",
    "cluster.dc_preferred",
    "cluster.leader_moved",
    "cluster.rebalanced",
    "cluster.recovered",
    "cluster.primary_changed",
    "cluster.continued_alone",
    "cluster.rejoined",
    "cluster.taken_over",
    "cluster.upgrade_finalized",
];

/// A change in either trail.
#[derive(Debug)]
pub(crate) enum TrailChange {
    Sales(AuditedChange),
    Meta(MetaChange),
}

impl TrailChange {
    /// The action's name in the API.
    pub(crate) fn action(&self) -> &'static str {
        match self {
            Self::Sales(AuditedChange::Promotion(promotion)) => promotion_action(promotion.action),
            Self::Sales(AuditedChange::CallOff(_)) => "promotion.called_off",
            Self::Sales(AuditedChange::Order(order)) => order_action(order, order.is_refund()),
            Self::Sales(AuditedChange::Exchange { order, is_refund }) => {
                order_action(order, *is_refund)
            }
            Self::Sales(AuditedChange::Booking(_)) => "order.recovered",
            Self::Sales(AuditedChange::Waiting(_)) => "order.changed",
            Self::Sales(AuditedChange::Erasure { .. }) => "buyer.erased",
            Self::Sales(AuditedChange::Sites { is_alone: true, .. }) => "cluster.continued_alone",
            Self::Sales(AuditedChange::Sites { .. }) => "cluster.rejoined",
            Self::Meta(MetaChange::Config { .. }) => "config.changed",
            Self::Meta(MetaChange::Cluster { request, .. }) => cluster_action(request),
            Self::Meta(MetaChange::TakeOver { .. }) => "cluster.taken_over",
            Self::Meta(MetaChange::Upgrade { .. }) => "cluster.upgrade_finalized",
        }
    }
}

fn promotion_action(action: PromotionAction) -> &'static str {
    match action {
        PromotionAction::Created => "promotion.created",
        PromotionAction::Changed => "promotion.changed",
        PromotionAction::Stopped => "promotion.stopped",
        PromotionAction::Resumed => "promotion.resumed",
        PromotionAction::Reopened => "promotion.reopened",
        PromotionAction::CalledOff => "promotion.called_off",
        PromotionAction::Deleted => "promotion.deleted",
    }
}

fn order_action(order: &AuditedOrder, is_refund: bool) -> &'static str {
    if is_refund {
        "order.refunded"
    } else if order.is_handed_over {
        "order.handed_over"
    } else if order.returned.is_some() {
        "order.cancelled"
    } else if order.has_taken() {
        "order.exchanged"
    } else {
        "order.changed"
    }
}

fn cluster_action(request: &ClusterChange) -> &'static str {
    match request {
        ClusterChange::Found { .. } | ClusterChange::Add { .. } => "cluster.node_added",
        ClusterChange::Remove { .. } | ClusterChange::Retire { .. } => "cluster.node_removed",
        ClusterChange::Drain { drain: true, .. } => "cluster.node_drained",
        ClusterChange::Drain { drain: false, .. } => "cluster.node_undrained",
        ClusterChange::PreferDc { .. } => "cluster.dc_preferred",
        ClusterChange::Lead { .. } => "cluster.leader_moved",
        ClusterChange::Recovered { .. } => "cluster.recovered",
        ClusterChange::SetPrimary { .. } | ClusterChange::ClearPrimary => "cluster.primary_changed",
        // A rebalance, or a change that only the nodes themselves request.
        _ => "cluster.rebalanced",
    }
}

/// A position between two audit records: the number of records before it in each trail.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct AuditCursor {
    sales: u64,
    meta: u64,
}

impl fmt::Display for AuditCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.sales, self.meta)
    }
}

impl FromStr for AuditCursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        // As in the change feed, 0 is the start.
        if text == "0" {
            return Ok(AuditCursor::default());
        }

        let (sales, meta) = text.split_once('-').ok_or(())?;
        Ok(AuditCursor { sales: sales.parse().map_err(drop)?, meta: meta.parse().map_err(drop)? })
    }
}

/// Which audit records to read, and in which order.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AuditQuery {
    pub(crate) promotion_id: Option<PromotionId>,
    pub(crate) order_id: Option<OrderId>,
    /// Set if the order `order_id` was cancelled. It is used to find the call-off, if any, that
    /// cancelled the order.
    pub(crate) returned: Option<OrderReturn>,
    pub(crate) by: Option<String>,
    /// The actions to match. An empty list matches all actions.
    pub(crate) actions: Vec<&'static str>,
    pub(crate) after: Option<AuditCursor>,
    pub(crate) direction: Direction,
}

/// When an order was returned, and the promotions whose units it released.
///
/// The audit record of a call-off lists no orders. So it is matched by time: a call-off that
/// returned an order has the same timestamp as that return.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct OrderReturn {
    at: UnixMs,
    promotion_ids: Vec<PromotionId>,
}

impl Service {
    /// Looks up when an order was cancelled. Returns `None` if the order is unknown, has not been
    /// returned, or has expired.
    pub(crate) async fn order_return(&self, id: &OrderId) -> Result<Option<OrderReturn>, Refusal> {
        let get = Command::GetOrder { order_id: id.clone(), promotion_hint: None };
        let order = match self.execute_one(get).await {
            Ok(Answer::Order(order)) => order,
            Ok(_) | Err(Refusal::Rejected(_)) => return Ok(None),
            Err(refusal) => return Err(refusal),
        };

        let OrderState::Returned { at, reason } = order.state else {
            return Ok(None);
        };

        let promotion_ids = order
            .items
            .iter()
            .filter(|item| item.quantity > 0)
            .flat_map(|item| order.pools_of(item).chain([&item.promotion_id]))
            .cloned()
            .collect();
        Ok((reason != ReturnReason::Expired).then_some(OrderReturn { at, promotion_ids }))
    }
}

impl OrderReturn {
    fn is_done_by(&self, change: &AuditedChange, at: UnixMs) -> bool {
        let AuditedChange::CallOff(progress) = change else {
            return false;
        };
        at == self.at && self.promotion_ids.contains(&progress.promotion_id)
    }
}

/// A matching audit record, and the cursor that continues the same query after this record.
pub(crate) type FoundEntry = (AuditCursor, AuditEntry<TrailChange>);

impl AuditQuery {
    /// The matching audit records. Decoding a full trail takes a while, so run it on a blocking
    /// thread.
    pub(crate) fn search<'a>(
        &'a self,
        trails: &'a AuditTrails,
    ) -> impl Iterator<Item = Result<FoundEntry, DecodeError>> + 'a {
        let is_forward = self.direction == Direction::OldestFirst;
        let end = AuditCursor { sales: trails.sales.last_seq(), meta: trails.meta.last_seq() };
        let start = self.after.or((!is_forward).then_some(end));
        let mut cursor = start.unwrap_or_default();

        let sales = trails.sales.entries(cursor.sales, self.direction);
        let meta = trails.meta.entries(cursor.meta, self.direction);
        let merged = merge(
            sales.map(|entry| widen(entry, TrailChange::Sales)),
            meta.map(|entry| widen(entry, TrailChange::Meta)),
            move |sales: &AuditEntry<_>, meta: &AuditEntry<_>| (sales.at <= meta.at) == is_forward,
        );

        let mut advance = move |entry: AuditEntry<TrailChange>| {
            let position = match entry.change {
                TrailChange::Sales(_) => &mut cursor.sales,
                TrailChange::Meta(_) => &mut cursor.meta,
            };

            // A cursor lies between two entries. Going backward, it is just before this one.
            *position = entry.seq - u64::from(!is_forward);
            (cursor, entry)
        };

        merged.map(move |entry| entry.map(&mut advance)).filter(move |found| match found {
            Ok((_, entry)) => self.matches(entry),
            Err(_) => true,
        })
    }

    fn matches(&self, entry: &AuditEntry<TrailChange>) -> bool {
        let promotion = self.promotion_id.as_ref();
        let order = self.order_id.as_ref();
        let is_about = match &entry.change {
            TrailChange::Sales(change) => {
                let returned = self.returned.as_ref();
                let returns_order =
                    returned.is_some_and(|order_return| order_return.is_done_by(change, entry.at));
                promotion.is_none_or(|id| change.concerns_promotion(id))
                    && order.is_none_or(|id| returns_order || change.concerns_order(id))
            }
            TrailChange::Meta(_) => promotion.is_none() && order.is_none(),
        };

        is_about
            && (self.by.is_none() || self.by == entry.by)
            && (self.actions.is_empty() || self.actions.contains(&entry.change.action()))
    }
}

fn widen<C>(entry: EntryResult<C>, wrap: fn(C) -> TrailChange) -> EntryResult<TrailChange> {
    entry.map(|entry| AuditEntry {
        seq: entry.seq,
        at: entry.at,
        by: entry.by,
        change: wrap(entry.change),
    })
}
