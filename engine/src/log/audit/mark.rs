//! Audit marks: in a log entry, each mark names the token that requested a range of records.
//!
//! Invariant: every record of an audited command is covered by a mark, and exactly one of the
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
    /// The change. Only the mark on the shard of the command's first record has it.
    pub(crate) change: Option<AuditedChange>,
}
