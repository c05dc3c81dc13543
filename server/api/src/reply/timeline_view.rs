//! The response of `GET /v1/timeline`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::time::Time;

#[derive(Debug, Serialize, Deserialize)]
pub struct TimelineJson {
    pub promotion_id: Option<String>,
    pub from: Option<Time>,
    pub to: Option<Time>,
    pub step_ms: u64,
    pub first_granted_at: Option<Time>,
    pub sold_out_at: Option<Time>,
    pub totals: Counts<u64>,
    pub steps: Steps,
    pub missing_nodes: Vec<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Steps {
    #[serde(flatten)]
    pub counts: Counts<Vec<u64>>,
    pub remaining: Vec<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Counts<T> {
    pub orders: T,
    pub granted: T,
    pub confirmed: T,
    pub expired: T,
    pub cancelled: T,
    pub refunded: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exchanged: Option<T>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<T>,
    pub refused: BTreeMap<String, T>,
}
