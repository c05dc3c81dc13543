//! Older clusters had several logs. After they are merged, `identity.json` records where each one
//! ended.

use serde::{Deserialize, Serialize};

use crate::{GroupId, GroupLog};

/// The former logs of a cluster whose shards now share one log.
///
/// Their entries stay in place until retention deletes them. Group 0's log continues as the log of
/// all shards. It resumes after the highest index of any former log, so indexes keep increasing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OldLogs {
    /// The end of each log, indexed by log number.
    pub logs: Vec<OldLog>,
    /// Whether the merge is complete, so that group 0 can continue.
    pub is_joined: bool,
}

/// The end of one former log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OldLog {
    /// The index of its last entry.
    pub last_index: u64,
    /// The indexes of its skipped entries, in ascending order.
    pub skipped_entries: Vec<u64>,
}

impl OldLogs {
    /// The highest index in any of the former logs.
    pub fn last_index(&self) -> u64 {
        self.logs.iter().map(|log| log.last_index).max().unwrap_or(0)
    }
}

impl GroupLog {
    /// The index of the merge, if this log was merged from several former logs. The entries up to
    /// that index cover only some shards, so only a snapshot has the complete state.
    pub fn joined_up_to(&self) -> Option<u64> {
        let old_logs = self.inner.core.directory.identity().old_logs?;
        (self.group.id == GroupId(0) && old_logs.is_joined).then(|| old_logs.last_index())
    }
}
