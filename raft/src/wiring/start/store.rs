//! Opens a node's store at startup, and rejects a store that the node must not use.

use std::io;

use qiang_storage::{Identity, Store, node_number};

use super::join::join;
use super::migration::check_before_opening;
use super::second_cluster::check_not_marked;
use crate::base::cluster::state::MetaState;
use crate::base::options::{Environment, NodeOptions, StartError, StartMode};
use crate::base::peer::protocol_of;
use crate::base::runtime::{blocking, random_u64};
use crate::operation::discovery::{Founding, take_founding};
use crate::replication::group::groups::group_error;
use crate::replication::legacy::{old_logs, old_prices};
use crate::replication::log::group_id::{META_GROUP, name};

/// Opens the existing store, or creates one for a new cluster or for the cluster to join.
pub(super) async fn open_store(
    options: &NodeOptions,
    environment: &Environment,
) -> Result<Store, StartError> {
    if let Some(store) = &environment.store {
        check_not_marked(store.dir())?;
        return Ok(store.clone());
    }

    let stored_identity = Identity::read(&options.data_dir)?;
    check_not_marked(&options.data_dir)?;
    if stored_identity.as_ref().is_some_and(|stored_identity| stored_identity.logs > 1) {
        let dir = options.data_dir.clone();
        blocking(move || old_logs::check(&dir))
            .await
            .map_err(|source| StartError::System { doing: "read the data directory", source })??;
    }
    if stored_identity.is_some() {
        check_before_opening(options).await?;
    }

    let identity = match (stored_identity, &options.start_mode) {
        (Some(stored_identity), _) if node_number(stored_identity.node_id) == options.node_id => {
            stored_identity
        }
        // The configured number differs from the stored one. Opening the store then fails, unless
        // the operator has configured the node's full id instead of its number.
        (Some(stored_identity), _) => Identity { node_id: options.node_id, ..stored_identity },
        (None, StartMode::Bootstrap) => {
            let cluster_id = format!("{:016x}", random_u64());
            Identity::new(cluster_id, options.node_id, 1)
        }
        (None, StartMode::Join(addresses)) => join(options, environment, addresses).await?,
        (None, StartMode::Discovered(identity)) => identity.clone(),
        (None, StartMode::Existing) => {
            return Err(StartError::NotBootstrapped { dir: options.data_dir.clone() });
        }
    };

    let dir = options.data_dir.clone();
    let storage = options.storage.clone();
    let store = blocking(move || Store::open(&dir, &identity, &storage))
        .await
        .map_err(|source| StartError::System { doing: "open the store", source })??;

    check_id(&store)?;
    Ok(store)
}

/// Rejects a joining node's empty directory if the node id is a plain number, without a random
/// part. Older versions created such ids. A voter with the same number may have lost its directory,
/// and the other nodes would mistake this empty node for that voter.
fn check_id(store: &Store) -> Result<(), StartError> {
    let identity = store.identity();
    let node_id = identity.node_id;
    if !identity.joined || identity.has_history || node_number(node_id) != node_id {
        return Ok(());
    }

    let stored_groups = store.groups().map_err(|error| group_error("of this node", &error))?;
    if stored_groups.is_empty() {
        let dir = store.dir().to_owned();
        return Err(StartError::OldAndEmpty { dir, node_id });
    }
    Ok(())
}

/// The record of how the cluster was founded, if this node was one of the first voters.
pub(super) async fn known_founding(store: &Store) -> Result<Option<Founding>, StartError> {
    let store = store.clone();
    let founding = blocking(move || take_founding(&store)).await;
    let doing = "read the data directory";
    Ok(founding.map_err(|source| StartError::System { doing, source })??)
}

/// Restores old prices. Merges the legacy logs, or prepares to backfill them from other nodes.
pub(super) async fn migrate_old_logs(store: &Store) -> Result<(), StartError> {
    let store = store.clone();
    let migrate = move || {
        old_prices::restore(&store);
        old_logs::join(&store)?;
        old_logs::expect_old_flows(&store).map_err(io::Error::other)
    };
    blocking(migrate)
        .await
        .and_then(|migrated| migrated)
        .map_err(|error| StartError::Logs(error.to_string()))
}

/// Reads the meta state from disk. Fails if the cluster's protocol requires a newer binary, or if
/// the state lists this node in another data centre.
pub(super) async fn known_state(
    store: &Store,
    options: &NodeOptions,
) -> Result<MetaState, StartError> {
    let state =
        MetaState::in_store(store).await.map_err(|error| group_error(&name(META_GROUP), &error))?;

    let active = state.protocol.max(protocol_of(store));
    let newest = *options.protocols.end();
    if active > newest {
        return Err(StartError::OlderProgram { active, newest });
    }

    let nodes = &state.cluster.nodes;
    let own_member = nodes.get(&store.identity().node_id);
    match own_member.map(|member| &member.info.dc) {
        Some(dc) if *dc != options.info.dc && nodes.len() > 1 => Err(StartError::OtherDc {
            node_id: options.node_id,
            known: dc.clone(),
            given: options.info.dc.clone(),
        }),
        _ => Ok(state),
    }
}

#[cfg(test)]
mod tests {
    use qiang_storage::new_node_id;

    use super::*;

    #[test]
    fn an_empty_joined_directory_without_a_generated_id_is_rejected() {
        let check = |node_id, joined| {
            let dir = tempfile::tempdir().expect("a directory");
            let identity = Identity { joined, ..Identity::new("tested", node_id, 1) };
            let options =
                qiang_storage::Options { wal_warm_bytes: 0, ..qiang_storage::Options::default() };
            let store = Store::open(dir.path(), &identity, &options).expect("a store");
            check_id(&store)
        };
        let refused = check(3, true).expect_err("the others may know another node 3");
        assert!(refused.to_string().contains("for node 3"), "{refused}");
        let made = new_node_id(3, 7).expect("a small number");
        assert!(check(made, true).is_ok());
        assert!(check(1, false).is_ok(), "it bootstraps its cluster");
    }
}
