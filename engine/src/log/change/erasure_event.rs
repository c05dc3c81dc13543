//! Describes one step of an erasure, from its records on all shards.
//!
//! Invariant: the event contains nothing about the erased account.

use super::decisions::StoredRecord;
use crate::ids::{PromotionId, UnixMs};
use crate::log::erasure::{ErasedOrderIds, OrdersErased};
use crate::log::record::FlowRecord;

/// An account was removed from some orders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErasureEvent {
    pub ids: ErasedOrderIds,
    pub promotion_ids: Vec<PromotionId>,
    pub at: UnixMs,
}

impl ErasureEvent {
    pub(super) fn of(decision: &[&StoredRecord], at: UnixMs) -> Self {
        let records = || decision.iter().filter_map(|stored| step_of(&stored.record));
        let promotion_ids = records().flat_map(OrdersErased::promotion_ids);
        ErasureEvent {
            ids: ErasedOrderIds::of(records()),
            promotion_ids: promotion_ids.cloned().collect(),
            at,
        }
    }
}

/// The content of an `OrdersErased` record, or `None` for any other record.
pub(super) fn step_of(record: &FlowRecord) -> Option<&OrdersErased> {
    match record {
        FlowRecord::OrdersErased(erased) => Some(erased),
        _ => None,
    }
}
