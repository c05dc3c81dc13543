//! Tells `qiang config check` whether a start would refuse the format of the data directory.
//!
//! Invariant: it reads only the directory's identity, and takes no lock, so its node may be
//! running.

use qiang_engine::protocol::{NEWEST, PREVIOUS};
use qiang_raft::StartError;
use qiang_storage::{Identity, OpenError};

use crate::settings::node_config::NodeConfig;

/// Returns a warning if the identity does not show what a start would do.
pub(super) fn check(config: &NodeConfig) -> Result<Option<String>, StartError> {
    let dir = &config.node.data_dir;
    let identity = match Identity::read(dir) {
        Ok(Some(identity)) => identity,
        Ok(None) => return Ok(None),
        Err(newer @ OpenError::NewerFormat { .. }) => return Err(newer.into()),
        Err(error) => return Ok(Some(format!("cannot check the format of the data: {error}"))),
    };

    let is_too_old = identity.has_history && Identity::read_format(dir)? < u64::from(PREVIOUS);
    if !is_too_old || config.upgrade.migrate_to == NEWEST {
        return Ok(None);
    }

    // The list of members is in the database, which a running node has locked.
    let refusal = |why| StartError::NeedsMigration { dir: dir.clone(), why, newest: NEWEST };
    if identity.joined || config.discovery.peers.0.len() > 1 {
        return Err(refusal("its cluster has other nodes, which may still run"));
    }
    if config.upgrade.hold {
        return Err(refusal("upgrade.hold is set"));
    }

    Ok(Some(format!(
        "{} needs a migration, which rules out a rollback. A single node migrates at its next start. A node whose cluster has other nodes refuses to start without upgrade.migrate_to = {NEWEST}",
        dir.display()
    )))
}
