//! Whose data a directory holds: the file `identity.json`. Invariant: a file of a newer format is
//! told from a damaged one, because only its version is read before that is known to be ours.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::{OpenError, node_number};

/// The newest version of a data directory that this program reads. Behind [`FIRST_START_FORMAT`] a
/// version has the number of the peer protocol whose records and fields the directory may hold, and
/// is given by [`crate::Store::raise_format`] alone.
pub const FORMAT_VERSION: u64 = 13;

/// The version of a new directory, and of an older one after its first start: opening raises none
/// beyond it, so that the program before this one can go on. Version 2 added the incarnation to the
/// identity, version 3 the number of logs, version 4 by which incarnation it is outlived, version 5
/// whether the node joined, version 6 whether it has a history, the file `synced`, and the owner's
/// name in the database and each snapshot, version 7 how the logs ended that were joined to one,
/// orders over several shards that are one decision, and the history that cursors belong to,
/// version 8 ids of any text, orders that were changed and what they cost.
pub const FIRST_START_FORMAT: u64 = 8;

/// From this version on every part of the directory says whose it is, and how far the log had come.
pub(crate) const CHECKED_FORMAT: u64 = 6;

/// The incarnation of a new cluster, and of one whose directories were made before there were any.
pub const FIRST_INCARNATION: u64 = 1;

/// The logs that shards had before they could share one: one each.
const LOGS_WITHOUT_SHARING: u16 = 16;

/// The file under the data directory.
pub(crate) const IDENTITY: &str = "identity.json";

/// Whose data a directory holds. Written when the directory is created; cluster and node are
/// checked at every open, and the directory's incarnation wins over the one given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster_id: String,
    /// The id of the node, which no other data directory of the cluster has.
    pub node_id: u64,
    /// Which life of the cluster this is, 1 for a new one: `recover` after the loss of a data
    /// centre begins the next one; nodes of different incarnations refuse each other.
    pub incarnation: u64,
    /// What names the cluster's flows: places in the log name the same ones for as long as it
    /// stays. Absent where a recovery never gave up any: then it is the cluster's id.
    pub history: Option<String>,
    /// A later life of the cluster that this node has heard of and has no part in: it is not
    /// to be recovered, but by force.
    pub outlived_by: Option<u64>,
    /// How many logs the cluster's shards share.
    pub logs: u16,
    /// How the logs ended that the shards shared before they shared one.
    pub old_logs: Option<OldLogs>,
    /// Whether the cluster was there before the node: it never begins it anew.
    pub joined: bool,
    /// Whether groups were ever begun here for good: a directory that has none then has lost them.
    pub has_history: bool,
}

/// Logs that were joined to one. Their entries stay where they are until retention deletes them.
/// The log of group 0 goes on as that of all shards, behind the last index of any, so that indexes
/// grow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OldLogs {
    /// How each ended, by their numbers.
    pub logs: Vec<OldLog>,
    /// Whether group 0 is ready to go on.
    pub is_joined: bool,
}

/// How one of them ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OldLog {
    /// The index of its last entry.
    pub last_index: u64,
    /// Indexes of entries up to there that are void, ascending.
    pub voids: Vec<u64>,
}

impl OldLogs {
    /// The last index of any of them.
    pub fn last_index(&self) -> u64 {
        let last = self.logs.iter().map(|log| log.last_index);
        last.max().unwrap_or(0)
    }
}

impl Identity {
    /// A node of a new cluster whose shards share so many logs.
    pub fn new(cluster_id: impl Into<String>, node_id: u64, logs: u16) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            node_id,
            incarnation: FIRST_INCARNATION,
            history: None,
            outlived_by: None,
            logs,
            old_logs: None,
            joined: false,
            has_history: false,
        }
    }

    /// The history that the flows here belong to.
    pub fn history(&self) -> &str {
        self.history.as_deref().unwrap_or(&self.cluster_id)
    }
}

/// `identity.json`. Only `format` is read before the version is known to be ours.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityFile {
    format: u64,
    cluster_id: String,
    node_id: u64,
    /// Absent in version 1.
    #[serde(default = "first_incarnation")]
    incarnation: u64,
    /// Absent before version 7, and where it is the cluster's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    history: Option<String>,
    /// Absent before version 4.
    #[serde(default)]
    outlived_by: Option<u64>,
    /// Absent before version 3.
    #[serde(default = "logs_without_sharing")]
    logs: u16,
    /// Absent before version 5.
    #[serde(default)]
    joined: bool,
    /// Absent before version 6: who did not join had founded the cluster.
    has_history: Option<bool>,
    /// Whether the first start of this version has still to see to the other parts. They are read
    /// as an older version's, but no older program takes them for its own any more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_becoming: bool,
    /// Absent before version 7, and where no logs were joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    old_logs: Option<OldLogs>,
}

fn logs_without_sharing() -> u16 {
    LOGS_WITHOUT_SHARING
}

fn first_incarnation() -> u64 {
    FIRST_INCARNATION
}

/// Writes `identity` to `path` and syncs the file; its name is not synced.
pub(crate) fn write(path: &Path, identity: &Identity, format: u64) -> io::Result<()> {
    write_file(path, identity, format, false)
}

/// The same for a directory whose other parts are still of an older version.
pub(crate) fn write_becoming(path: &Path, identity: &Identity, format: u64) -> io::Result<()> {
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

/// Whose data a directory holds, and in which format all of it is.
pub(crate) fn read(root: &Path) -> Result<(Identity, u64), OpenError> {
    #[derive(Deserialize)]
    struct Versioned {
        format: u64,
    }
    let path = root.join(IDENTITY);
    let text = fs::read_to_string(&path).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => OpenError::Corrupt {
            file: path.clone(),
            detail: error.to_string(),
        },
        _ => OpenError::from_io("reading", &path, &error),
    })?;
    let corrupt = |error: serde_json::Error| OpenError::Corrupt {
        file: path.clone(),
        detail: error.to_string(),
    };
    let Versioned { format } = serde_json::from_str(&text).map_err(corrupt)?;
    if format > FORMAT_VERSION {
        return Err(OpenError::NewerFormat {
            dir: root.to_path_buf(),
            found: format,
            supported: FORMAT_VERSION,
        });
    }
    let file: IdentityFile = serde_json::from_str(&text).map_err(corrupt)?;
    let format = if file.is_becoming {
        CHECKED_FORMAT - 1
    } else {
        format
    };
    let identity = Identity {
        cluster_id: file.cluster_id,
        node_id: file.node_id,
        incarnation: file.incarnation,
        history: file.history,
        outlived_by: file.outlived_by,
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
