//! Audit marks: in a log entry, each mark names the token that requested a range of records.
//!
//! Invariant: every record of an audited command is covered by a mark, and at most one of the
//! command's marks describes the change.

use serde::{Deserialize, Serialize};

use super::AuditedChange;
use crate::ids::UnixMs;

/// The records that one audited command wrote on one shard.
///
/// The order of the fields is the stored format (see [`crate::codec`]).
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AuditMark {
    /// The positions of the records in the shard's section.
    pub(crate) records: std::ops::Range<usize>,
    pub(crate) at: UnixMs,
    pub(crate) by: Option<String>,
    pub(crate) content: MarkContent,
}

/// Only the mark on the shard of the command's first record has the change. The first two variants
/// are encoded like an `Option`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum MarkContent {
    Nothing,
    Change(AuditedChange),
    /// The records repeat a lost change.
    Recovered(Option<AuditedChange>),
}

impl MarkContent {
    pub(crate) fn new(change: Option<AuditedChange>, is_recovered: bool) -> Self {
        if is_recovered {
            MarkContent::Recovered(change)
        } else {
            change.map_or(MarkContent::Nothing, MarkContent::Change)
        }
    }

    pub(super) fn into_change(self) -> Option<AuditedChange> {
        match self {
            MarkContent::Nothing => None,
            MarkContent::Change(change) => Some(change),
            MarkContent::Recovered(change) => change,
        }
    }
}
