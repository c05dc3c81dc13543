//! Which history (change feed id) a backup belongs to.
//!
//! A backup's header has only the cluster id and the incarnation. Its meta state records each new
//! history, except that of a forced recovery. So a cluster that was ever recovered adds its history
//! to the meta state of its backups, as a record that replaces no id.
//!
//! Invariant: a history is never guessed, because a sink of another one would skip changes.

use std::sync::Arc;

use qiang_engine::codec::Since;
use qiang_storage::FIRST_INCARNATION;

use super::format::Header;
use crate::base::cluster::history::HistoryChange;
use crate::base::cluster::state::MetaState;

/// Whether [`history_of`] needs [`record`] for a backup with this header.
pub(super) fn needs_record(header: &Header) -> bool {
    header.incarnation > FIRST_INCARNATION
}

pub(super) fn record(meta: &mut MetaState, history: &str) {
    let record = HistoryChange { id: history.to_owned(), replaces: Vec::new(), entry: (0, 0, 0) };
    Arc::make_mut(&mut meta.cluster).history = Since(Some(record));
}

/// `None` for the backup of a recovered cluster whose release did not record the history.
pub(super) fn history_of(header: &Header, meta: &MetaState) -> Option<String> {
    // The file was written from SQL tables, by `write_state`.
    if header.cluster_id.is_empty() {
        return meta.cluster.restored_from.0.clone();
    }

    match &meta.cluster.history.0 {
        Some(change) if change.replaces.is_empty() || !needs_record(header) => {
            Some(change.id.clone())
        }
        _ if needs_record(header) => None,
        _ => Some(header.cluster_id.clone()),
    }
}

#[cfg(test)]
mod tests {
    use qiang_engine::UnixMs;

    use super::*;

    #[test]
    fn a_recovered_cluster_has_only_the_history_that_its_backup_records() {
        let header = |incarnation| Header {
            cluster_id: "cluster".to_owned(),
            incarnation,
            node_id: 1,
            version: String::new(),
            at: UnixMs(0),
            cuts: Vec::new(),
        };
        let histories = |meta: &MetaState| [1, 2].map(|number| history_of(&header(number), meta));

        let mut meta = MetaState::default();
        assert_eq!(histories(&meta), [Some("cluster".to_owned()), None]);

        let replaces = vec!["cluster".to_owned()];
        let change = HistoryChange { id: "diverged".to_owned(), replaces, entry: (3, 1, 70) };
        Arc::make_mut(&mut meta.cluster).history = Since(Some(change));
        assert_eq!(histories(&meta), [Some("diverged".to_owned()), None]);

        record(&mut meta, "forced");
        assert_eq!(history_of(&header(2), &meta).as_deref(), Some("forced"));
    }
}
