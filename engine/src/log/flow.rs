//! A committed record with its position in the log, as readers of the flows get it.

use serde::{Deserialize, Serialize};

use crate::codec::SentSince;
use crate::ids::ShardId;
use crate::log::record::FlowRecord;
use crate::model::money::Posting;
use crate::protocol;

/// One committed change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flow {
    /// Its position in the shard's change feed.
    pub cursor: u64,
    pub shard: ShardId,
    /// Index of its log entry.
    pub index: u64,
    pub record: FlowRecord,
    /// The payments and refunds that this change caused.
    #[serde(with = "SentSince::<{ protocol::EXACT_MONEY }>")]
    pub posting: Option<Box<Posting>>,
}
