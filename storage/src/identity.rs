//! The file `identity.json`, which names the cluster and node that own a data directory.
//!
//! The format version is parsed before the other fields, so that a file in a newer format is not
//! mistaken for a damaged one.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::{OldLogs, OpenError, node_number};

/// The newest data directory format that this binary reads.
///
/// A version above [`FIRST_START_FORMAT`] is also a peer protocol number. The directory may then
/// contain the records and fields of that protocol. Only [`crate::Store::raise_format`] sets it.
pub const FORMAT_VERSION: u64 = 21;

/// The format of a new directory, and of an older directory after its first start. Opening never
/// raises the format further, so a rollback to the previous binary stays possible.
///
/// Each version added the following:
/// - 2: the incarnation.
/// - 3: the number of logs.
/// - 4: `outlived_by`.
/// - 5: `joined`.
/// - 6: `has_history`, the file `synced`, and owner tags in the database and in each snapshot.
/// - 7: `old_logs`, multi-shard orders as a single decision, and the `history` id of cursors.
/// - 8: arbitrary strings as ids, order changes, and prices.
pub const FIRST_START_FORMAT: u64 = 8;

/// The first format with owner tags and a sync watermark.
pub(crate) const INTEGRITY_MARKS_FORMAT: u64 = 6;

/// The incarnation of a new cluster, and of directories that predate incarnations.
pub const FIRST_INCARNATION: u64 = 1;

/// The number of logs before format 3: one per shard.
const LOGS_BEFORE_FORMAT_3: u16 = 16;

/// The file's name in the data directory.
pub const IDENTITY: &str = "identity.json";

/// The owner of a data directory, written when the directory is created. Every open checks the
/// cluster and the node. The stored incarnation overrides the one that the caller passes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub cluster_id: String,
    /// The node's id, which is unique among the cluster's data directories.
    pub node_id: u64,
    /// The cluster epoch, starting at 1. Running `recover` after the loss of a data centre
    /// increments it. Nodes of different incarnations reject each other.
    pub incarnation: u64,
    /// The id of the change feed. Under one id, a log position always refers to the same flow. It
    /// is `None` until the cluster first loses flows. Until then, the cluster id is used.
    pub history: Option<String>,
    /// Set if the node has learned that the cluster continued without it, in this later
    /// incarnation. Running `recover` on this node must then be forced.
    pub outlived_by: Option<u64>,
    /// The latest incarnation whose recovery may have lost orders, if this node knows of one.
    pub lost_orders_in: Option<u64>,
    /// The number of logs that the cluster's shards share.
    pub logs: u16,
    /// Where the former logs ended, if they were merged into one.
    pub old_logs: Option<OldLogs>,
    /// Whether the node joined an existing cluster. Such a node never bootstraps one.
    pub joined: bool,
    /// Whether Raft groups were ever initialized here. If so, a directory without groups has lost
    /// data.
    pub has_history: bool,
}

impl Identity {
    /// The identity of a node in a new cluster with `logs` logs.
    pub fn new(cluster_id: impl Into<String>, node_id: u64, logs: u16) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            node_id,
            incarnation: FIRST_INCARNATION,
            history: None,
            outlived_by: None,
            lost_orders_in: None,
            logs,
            old_logs: None,
            joined: false,
            has_history: false,
        }
    }

    /// The id of the change feed that this node's flows belong to.
    pub fn history(&self) -> &str {
        self.history.as_deref().unwrap_or(&self.cluster_id)
    }
}

/// The JSON form of `identity.json`. The field names are stored on disk.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityFile {
    format: u64,
    cluster_id: String,
    node_id: u64,
    /// Absent in version 1.
    #[serde(default = "first_incarnation")]
    incarnation: u64,
    /// Absent before version 7, and when it equals the cluster id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    history: Option<String>,
    /// Absent before version 4.
    #[serde(default)]
    outlived_by: Option<u64>,
    /// Absent before version 21, and until a forced recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lost_orders_in: Option<u64>,
    /// Absent before version 3.
    #[serde(default = "logs_without_sharing")]
    logs: u16,
    /// Absent before version 5.
    #[serde(default)]
    joined: bool,
    /// Absent before version 6. It then defaults to true for a node that founded its cluster.
    has_history: Option<bool>,
    /// Set while an upgrade from an older format is in progress. This binary still reads the
    /// directory in the older format. Older binaries already refuse the directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_becoming: bool,
    /// Absent before version 7, and when no logs were merged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    old_logs: Option<OldLogs>,
}

fn logs_without_sharing() -> u16 {
    LOGS_BEFORE_FORMAT_3
}

fn first_incarnation() -> u64 {
    FIRST_INCARNATION
}

/// Writes `identity` to `path` and syncs the file. The caller must sync the directory.
pub(crate) fn write(path: &Path, identity: &Identity, format: u64) -> io::Result<()> {
    write_file(path, identity, format, false)
}

/// Like [`write()`], but marks the directory as being upgraded from an older format.
pub(crate) fn write_upgrading(path: &Path, identity: &Identity, format: u64) -> io::Result<()> {
    write_file(path, identity, format, true)
}

fn write_file(path: &Path, identity: &Identity, format: u64, is_becoming: bool) -> io::Result<()> {
    let file = IdentityFile {
        format,
        cluster_id: identity.cluster_id.clone(),
        node_id: identity.node_id,
        incarnation: identity.incarnation,
        history: identity.history.clone(),
        outlived_by: identity.outlived_by,
        lost_orders_in: identity.lost_orders_in,
        logs: identity.logs,
        joined: identity.joined,
        has_history: Some(identity.has_history),
        is_becoming,
        old_logs: identity.old_logs.clone(),
    };

    let text = serde_json::to_string_pretty(&file).expect("plain fields always have a JSON form");
    let mut file = File::create(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Reads the identity, and the format version of the directory's content.
pub(crate) fn read(root: &Path) -> Result<(Identity, u64), OpenError> {
    #[derive(Deserialize)]
    struct FormatField {
        format: u64,
    }

    let path = root.join(IDENTITY);
    let text = fs::read_to_string(&path).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => {
            OpenError::Corrupt { file: path.clone(), detail: error.to_string() }
        }
        _ => OpenError::from_io("reading", &path, &error),
    })?;

    let corrupt = |error: serde_json::Error| OpenError::Corrupt {
        file: path.clone(),
        detail: error.to_string(),
    };

    // Read only the version first, so that a newer format is not reported as corrupt.
    let FormatField { format } = serde_json::from_str(&text).map_err(corrupt)?;
    if format > FORMAT_VERSION {
        return Err(OpenError::NewerFormat {
            dir: root.to_path_buf(),
            found: format,
            supported: FORMAT_VERSION,
        });
    }

    let file: IdentityFile = serde_json::from_str(&text).map_err(corrupt)?;

    // During an unfinished upgrade, the content still has the older format.
    let format = if file.is_becoming { INTEGRITY_MARKS_FORMAT - 1 } else { format };
    let identity = Identity {
        cluster_id: file.cluster_id,
        node_id: file.node_id,
        incarnation: file.incarnation,
        history: file.history,
        outlived_by: file.outlived_by,
        lost_orders_in: file.lost_orders_in,
        logs: file.logs,
        old_logs: file.old_logs,
        joined: file.joined,
        has_history: file.has_history.unwrap_or(!file.joined),
    };
    Ok((identity, format))
}

pub(crate) fn check(root: &Path, found: &Identity, expected: &Identity) -> Result<(), OpenError> {
    let dir = root.to_path_buf();
    if found.cluster_id != expected.cluster_id {
        return Err(OpenError::OtherCluster {
            dir,
            found: found.cluster_id.clone(),
            expected: expected.cluster_id.clone(),
        });
    }

    if found.node_id != expected.node_id {
        return Err(OpenError::OtherNode {
            dir,
            found: node_number(found.node_id),
            expected: node_number(expected.node_id),
        });
    }

    Ok(())
}
