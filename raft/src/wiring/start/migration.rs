//! Moves a data directory from a protocol that this binary does not speak to its newest one.
//!
//! No log entry changes, because every binary replays the records of all earlier protocols. The
//! node only raises its directory's format, and the next meta leader commits that protocol.
//!
//! Invariants:
//! - No group runs in a protocol before [`PREVIOUS`].
//! - A node that has peers migrates only at its operator's request. Its handshakes switch every
//!   peer that supports the protocol, and exclude all others.
//! - Raising the format is atomic, and is the last step. After a crash before it, the next start
//!   repeats the other steps.

// Rejected alternatives:
// - If a node migrated unasked, a rolling upgrade would stop sales halfway, with no way back.
// - An offline command would need a pod for each volume on Kubernetes.
// - A boolean setting that is left on would also allow a later upgrade's migration.

use std::io;

use qiang_engine::UnixMs;
use qiang_engine::protocol::{GENERATIONS, PREVIOUS};
use qiang_storage::{Identity, Store};

use crate::base::cluster::state::MetaState;
use crate::base::options::{NodeOptions, StartError};
use crate::base::peer::protocol_of;
use crate::base::runtime::blocking;
use crate::operation::discovery::Founding;
use crate::operation::lineage::store_implicit_lineage;
use crate::replication::group::groups::group_error;
use crate::replication::log::group_id::GROUPS;

/// Refuses a directory that may not migrate. It runs before the store is opened for writing,
/// because that already converts the oldest formats.
pub(super) async fn check_before_opening(options: &NodeOptions) -> Result<(), StartError> {
    if Identity::read_format(&options.data_dir)? >= u64::from(PREVIOUS) {
        return Ok(());
    }

    // Opening for writing repairs a directory that cannot be read here, or reports why it cannot.
    // `migrate_protocol` then repeats the check.
    let dir = options.data_dir.clone();
    let Ok(Ok(store)) = blocking(move || Store::open_offline(&dir)).await else {
        return Ok(());
    };
    let Ok(meta) = MetaState::in_store(&store).await else {
        return Ok(());
    };

    if has_history(&store)? {
        allowed_protocol(&store, &meta, options)?;
    }
    Ok(())
}

/// Migrates the directory if it needs to. Call it after every other conversion, because those
/// recognise old data by the directory's format.
pub(super) async fn migrate_protocol(
    store: &Store,
    meta: &MetaState,
    founding: Option<&Founding>,
    options: &NodeOptions,
    now: UnixMs,
) -> Result<(), StartError> {
    let from = protocol_of(store);
    if from >= PREVIOUS {
        return Ok(());
    }

    // Any other node without history takes the protocol of the cluster that it founds or joins.
    let has_older_founder = founding.is_some_and(|founding| founding.protocol < PREVIOUS);
    if !has_history(store)? && !has_older_founder {
        return Ok(());
    }

    let to = allowed_protocol(store, meta, options)?;
    let store = store.clone();
    let meta = meta.clone();
    let migrate = move || {
        if from.max(meta.protocol) < GENERATIONS {
            store_implicit_lineage(store.dir(), &store.identity(), &meta, now)?;
        }
        store.raise_format(to.into()).map_err(io::Error::other)
    };
    blocking(migrate)
        .await
        .flatten()
        .map_err(|source| StartError::System { doing: "migrate the data directory", source })?;

    tracing::info!(from, to, "migrated the data directory; older binaries can no longer open it");
    Ok(())
}

/// Whether the directory has Raft state. The identity says so only after the groups have started.
fn has_history(store: &Store) -> Result<bool, StartError> {
    let groups = store.groups().map_err(|error| group_error("of this node", &error))?;
    // A node that joins a cluster with merged logs has those logs before it has any history.
    let has_raft_group = groups.iter().any(|group| GROUPS.contains(group));
    Ok(store.identity().has_history || has_raft_group)
}

/// The protocol to which a directory with history may migrate.
fn allowed_protocol(
    store: &Store,
    meta: &MetaState,
    options: &NodeOptions,
) -> Result<u16, StartError> {
    // The cluster has switched, and this node stopped before it applied that log entry.
    if meta.protocol >= PREVIOUS {
        return Ok(meta.protocol);
    }

    let newest = *options.protocols.end();
    let refuse = |why| StartError::NeedsMigration { dir: store.dir().to_owned(), why, newest };
    if options.may_migrate {
        Ok(newest)
    } else if !is_alone(&store.identity(), meta) {
        Err(refuse("its cluster has other nodes, which may still run"))
    } else if options.holds_upgrade {
        Err(refuse("upgrade.hold is set"))
    } else {
        Ok(newest)
    }
}

/// Whether the node is its cluster's only member. `meta` includes uncommitted entries, so it lists
/// every node whose addition this one may have acknowledged.
fn is_alone(identity: &Identity, meta: &MetaState) -> bool {
    let nodes = &meta.cluster.nodes;
    if nodes.is_empty() {
        // A node that has joined a cluster may not have received the list yet.
        return !identity.joined;
    }
    nodes.keys().all(|id| *id == identity.node_id)
}
