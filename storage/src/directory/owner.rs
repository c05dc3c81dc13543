//! Owner tags, which detect files that were copied from another node's data directory. The
//! database's tag is the file `db/OWNER`. A snapshot's tag is at the end of its file.
//!
//! Invariant: a database or snapshot that names another cluster or node is refused.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::{Identity, OpenError, node_number};

/// The tag's file name in the database directory. RocksDB ignores unknown files.
const DATABASE_OWNER: &str = "OWNER";

/// The cluster and node that own a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) cluster_id: String,
    pub(crate) node_id: u64,
}

impl Owner {
    pub(crate) fn of(identity: &Identity) -> Self {
        Self { cluster_id: identity.cluster_id.clone(), node_id: identity.node_id }
    }

    /// Refuses `file` unless its owner `found` is this node.
    pub(crate) fn check(&self, file: &Path, found: &Self) -> Result<(), OpenError> {
        if found == self {
            return Ok(());
        }
        Err(OpenError::Foreign {
            file: file.to_path_buf(),
            found: found.to_string(),
            expected: self.to_string(),
        })
    }

    /// Durably writes the owner tag into a database directory.
    pub(crate) fn tag_database(&self, database: &Path) -> Result<(), OpenError> {
        let path = database.join(DATABASE_OWNER);
        let text = serde_json::to_string_pretty(self).expect("plain fields have a JSON form");

        let write = || -> io::Result<()> {
            let mut file = File::create(&path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            crate::directory::sync_directory(database)
        };
        write().map_err(|error| OpenError::from_io("writing", &path, &error))
    }

    /// Refuses a database whose owner tag is missing or names another node.
    pub(crate) fn check_database(&self, database: &Path) -> Result<(), OpenError> {
        let path = database.join(DATABASE_OWNER);
        let damaged = |detail: String| OpenError::Corrupt { file: path.clone(), detail };

        let text = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let detail = "the file that names the database's owner is missing";
                return Err(damaged(detail.to_owned()));
            }
            read => read.map_err(|error| OpenError::from_io("reading", &path, &error))?,
        };

        let found = serde_json::from_slice(&text).map_err(|error| damaged(error.to_string()))?;
        self.check(database, &found)
    }
}

impl std::fmt::Display for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let number = node_number(self.node_id);
        write!(f, "node {number} of cluster {:?}", self.cluster_id)
    }
}
