//! The record of a new history (change feed id). A cluster starts a new history when it detects
//! that it has lost committed entries. The cursors of the lost entries now refer to other flows.
//! A restore starts one too, and records how far it continues the earlier ones.

use serde::{Deserialize, Serialize};

use crate::base::cluster::desired_state::ClusterRefusal;

/// How many earlier ids are kept, for nodes that were down during several changes.
const REPLACED_MAX: usize = 16;

/// A history id, and the nodes to which it applies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryChange {
    /// The new id.
    pub(crate) id: String,
    /// The ids that it replaces, oldest first.
    pub(crate) replaces: Vec<String>,
    /// The term, leader and index of an entry that exists only in the log that the cluster has
    /// continued with. A node adopts the new id only after it has committed this entry. So a node
    /// that still has the other log, with the lost entries, never adopts the id.
    pub(crate) entry: (u64, u64, u64),
}

/// A history that a restored cluster continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierHistory {
    pub id: String,
    /// Up to this cursor, which ends a log entry, both histories have the same changes.
    pub shared_until: u64,
    /// The cursor at which the restored changes end. It is after `shared_until` only if the restore
    /// has kept a part of the next log entry. The changes of that part have new cursors.
    pub restored_until: u64,
}

impl EarlierHistory {
    /// The list of a restored cluster. `inherited` is that of its source, whose history this is.
    pub(crate) fn after(self, inherited: &[Self]) -> Vec<Self> {
        let kept = &inherited[inherited.len().saturating_sub(REPLACED_MAX - 1)..];
        kept.iter().cloned().chain([self]).collect()
    }
}

impl HistoryChange {
    /// The record that follows `current` when this change is made.
    pub(super) fn after(&self, current: Option<&Self>) -> Result<Self, ClusterRefusal> {
        let mut replaces = current.map_or_else(Vec::new, |change| change.replaces.clone());
        if self.replaces.iter().any(|id| replaces.contains(id)) {
            let why = "the history has been replaced already";
            return Err(ClusterRefusal::Nothing(why.to_owned()));
        }

        replaces.extend_from_slice(&self.replaces);
        replaces.drain(..replaces.len().saturating_sub(REPLACED_MAX));
        Ok(HistoryChange { replaces, ..self.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(old: &str, new: &str) -> HistoryChange {
        HistoryChange { id: new.to_owned(), replaces: vec![old.to_owned()], entry: (3, 1, 70) }
    }

    #[test]
    fn a_history_is_replaced_once_and_later_changes_still_replace_it() {
        let first = change("a", "b").after(None).unwrap();
        assert!(change("a", "c").after(Some(&first)).is_err());
        let second = change("b", "c").after(Some(&first)).unwrap();
        assert_eq!(second.id, "c");
        assert_eq!(second.replaces, ["a", "b"]);
    }
}
