//! Writes the first log entries on a founder, which is one of a new cluster's first voters. The
//! entries hold the membership that the founders have chosen.
//!
//! Invariant: all founders write the same first entry, with the same log id. So any majority of
//! them can elect a leader, and no node is ever the only voter of a larger cluster.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use openraft::impls::leader_id_adv::LeaderId;
use openraft::{EntryPayload, Membership};
use qiang_storage::Store;

use crate::operation::discovery::Founding;
use crate::replication::log::group_id::GROUPS;
use crate::replication::log::log_store::LogStore;
use crate::replication::log::types::{Entry, LogId, encode_entry};

/// Writes the first entry of each group that has no state yet.
pub(super) async fn write_first_entries(store: &Store, founding: &Founding) -> io::Result<()> {
    let voters = founding.voters.keys().copied().collect();
    let nodes: BTreeMap<_, _> =
        founding.voters.iter().map(|(id, info)| (*id, Arc::new(info.clone()))).collect();
    let membership = Membership::new(vec![voters], nodes);
    let leader_id = LeaderId { term: 0, node_id: 0 };
    let entry = Entry {
        log_id: LogId { leader_id, index: 0 },
        payload: EntryPayload::Membership(membership.map_err(io::Error::other)?),
    };

    for group in GROUPS {
        let log = store.log(group).map_err(io::Error::other)?;
        let log_store = LogStore::new(log.clone());
        if !log_store.has_any_state() {
            let append = |done| log.append(0, vec![encode_entry(&entry)], done);
            log_store.write_durably(append).await?;
        }
    }
    Ok(())
}
