//! The types of flow. The node writes them, and the programs read them.
//!
//! Invariant: no `match` on a record or a kind has a wildcard. So a new type of flow compiles only
//! once every reader handles it.

use qiang_engine::FlowRecord;
use qiang_engine::record::GrantKind;
use serde::de::IntoDeserializer;
use serde::de::value::{Error, StrDeserializer};
use serde::{Deserialize, Serialize};

/// The field `type` of a flow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FlowKind {
    PromotionCreated,
    PromotionChanged,
    PromotionClosed,
    PromotionCalledOff,
    PromotionForgotten,
    RevenueCounted,
    PromotionPlanned,
    Granted,
    Waiting,
    Sealed,
    Confirmed,
    Returned,
    OrderChanged,
    OrderExchanged,
    #[serde(rename = "booked")]
    Posted,
    Undone,
    Told,
    Forgotten,
    OrdersErased,
    PinErased,
    Checkpoint,
    /// A type that only a newer node writes.
    #[default]
    #[serde(other)]
    Unknown,
}

impl FlowKind {
    /// The type of the flow that shows this record.
    pub fn of(record: &FlowRecord) -> Self {
        match record {
            FlowRecord::PromotionCreated { .. } => Self::PromotionCreated,
            // A reopening is shown as a change that lists all terms.
            FlowRecord::PromotionChanged(_) | FlowRecord::PromotionReopened { .. } => {
                Self::PromotionChanged
            }
            FlowRecord::PromotionCalledOff(call_off) if !call_off.ends => Self::PromotionCalledOff,
            FlowRecord::PromotionClosed { .. } | FlowRecord::PromotionCalledOff(_) => {
                Self::PromotionClosed
            }
            FlowRecord::PromotionForgotten { .. } => Self::PromotionForgotten,
            FlowRecord::RevenueCounted(_) => Self::RevenueCounted,
            FlowRecord::PromotionPlanned(_) => Self::PromotionPlanned,
            FlowRecord::Granted(_)
            | FlowRecord::GrantedTogether(_)
            | FlowRecord::Placed(_)
            | FlowRecord::OrderReplaced(_) => match record.grant().map(|grant| grant.kind) {
                Some(
                    GrantKind::Immediate
                    | GrantKind::Tentative
                    | GrantKind::Again
                    | GrantKind::Served(_),
                ) => Self::Granted,
                Some(GrantKind::Waiting(_)) => Self::Waiting,
                None => Self::OrderExchanged,
            },
            FlowRecord::Sealed { .. } => Self::Sealed,
            FlowRecord::Confirmed { .. } => Self::Confirmed,
            FlowRecord::Returned { .. } => Self::Returned,
            FlowRecord::OrderChanged(_) => Self::OrderChanged,
            FlowRecord::Posted(_) => Self::Posted,
            FlowRecord::Undone { .. } => Self::Undone,
            FlowRecord::Told { .. } => Self::Told,
            FlowRecord::Forgotten { .. } => Self::Forgotten,
            FlowRecord::OrdersErased(_) => Self::OrdersErased,
            FlowRecord::PinErased(_) => Self::PinErased,
            FlowRecord::Checkpoint { .. } => Self::Checkpoint,
        }
    }

    /// The kind with this name in the API.
    pub fn named(name: &str) -> Self {
        let name: StrDeserializer<'_, Error> = name.into_deserializer();
        Self::deserialize(name).unwrap_or_default()
    }
}
