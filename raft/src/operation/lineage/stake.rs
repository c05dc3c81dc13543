//! What a generation has to lose, in a form that a replacement and its ancestor can compare.
//!
//! Every log counts its client changes, and a recovery or a restore continues that count. So the
//! side with the higher count has accepted more changes since the two parted. A rebuild starts at
//! 0, because SQL tables lack the count. Its ancestor then subtracts what the tables include.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::cluster::generation::Replaced;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stake {
    /// Empty unless the generation is a replacement.
    pub replaced: Replaced,
    /// The count of client changes at the end of its log.
    pub changes: u64,
    /// The counts at the log indexes from which other generations were rebuilt.
    pub changes_at: BTreeMap<u64, u64>,
}

impl Stake {
    /// The index at which a rebuild took this generation's data from the log of `history`.
    pub fn rebuilt_at(&self, history: &str) -> Option<u64> {
        let end = self.replaced.rebuilt_from.as_ref()?;
        (end.history == history).then_some(end.index)
    }

    /// Adds what another node of the same generation reports. That node may be behind.
    pub fn merge(&mut self, other: &Stake) {
        self.replaced.clone_from(&other.replaced);
        self.changes = self.changes.max(other.changes);
        for (index, changes) in &other.changes_at {
            // A node that lacks the entry reports the count of a later one.
            let known = self.changes_at.entry(*index).or_insert(*changes);
            *known = (*known).min(*changes);
        }
    }
}
