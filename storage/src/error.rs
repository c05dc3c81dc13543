//! The errors of this crate. Each message names the operation, the file or key, the problem, and
//! what to do next.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::GroupId;

/// Why a data directory could not be opened. The directory is unchanged in every case.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process holds the directory's lock.
    #[error("data directory {} is in use by another process: stop that process, or give this node its own directory", dir.display())]
    InUse { dir: PathBuf },
    /// The directory belongs to another cluster.
    #[error(
        "data directory {} belongs to cluster {found:?}, not to {expected:?}: check the data directory setting",
        dir.display()
    )]
    OtherCluster {
        dir: PathBuf,
        /// The cluster id in the directory.
        found: String,
        /// The cluster id that the caller expected.
        expected: String,
    },
    /// The directory belongs to another node of the same cluster.
    #[error(
        "data directory {} belongs to node {found}, not to node {expected}: check the data directory and the node id in the settings",
        dir.display()
    )]
    OtherNode {
        dir: PathBuf,
        /// The node number in the directory.
        found: u64,
        /// The node number that the caller expected.
        expected: u64,
    },
    /// A snapshot or the database was copied from another node's directory.
    #[error(
        "{} belongs to {found}, not to {expected}: nothing was changed. Remove it from this directory, and restore this node's original if it was replaced",
        file.display()
    )]
    Foreign {
        /// The snapshot file, or the database's directory.
        file: PathBuf,
        /// The node that owns the file.
        found: String,
        /// The node that owns the data directory.
        expected: String,
    },
    /// The directory was written by a newer version of qiang.
    #[error(
        "{}: the data directory has format version {found}, but this binary reads only versions up to {supported}: run the newer binary that wrote it",
        dir.join(crate::identity::IDENTITY).display()
    )]
    NewerFormat {
        dir: PathBuf,
        /// The directory's format version.
        found: u64,
        /// The newest format version that this binary reads.
        supported: u64,
    },
    /// The directory or a file in it is not writable.
    #[error("{} cannot be written ({cause}): give this user write permission, or mount the file system read-write", path.display())]
    NotWritable {
        /// The path that could not be written.
        path: PathBuf,
        cause: String,
    },
    #[error("no space left for {} ({cause}): free some space and restart the node; no acknowledged data is lost", path.display())]
    NoSpace {
        /// The path that could not be written.
        path: PathBuf,
        cause: String,
    },
    /// A file is damaged or missing.
    #[error(
        "{} is damaged: {detail}; nothing was changed. If the cluster has other nodes, replace this node. Otherwise restore a backup. If there is no backup, `qiang flows export --salvage` and `qiang flows rebuild` recover the intact data. See \"A damaged disk\" in docs/operations/damaged-disk.md",
        file.display()
    )]
    Corrupt {
        /// The damaged file, or the directory in which a file is missing.
        file: PathBuf,
        detail: String,
    },
    /// The database is missing, and with it the node's whole log.
    #[error(
        "{} is missing: the node's database is gone, and with it all flows; nothing was changed. If the cluster has other nodes, replace this node. Otherwise restore a backup. If there is no backup, `qiang flows rebuild --data-dir` shows the state in the newest snapshot. See \"A damaged disk\" in docs/operations/damaged-disk.md",
        file.display()
    )]
    NoDatabase {
        /// The path of RocksDB's missing `CURRENT` file.
        file: PathBuf,
    },
    /// The path is not a data directory.
    #[error("{} is not a data directory: {detail}; use an empty or new directory, or one that qiang created", dir.display())]
    NotADataDirectory {
        /// The path given.
        dir: PathBuf,
        /// Why it is not a data directory.
        detail: String,
    },
    /// An offline open found no data directory.
    #[error("there is no data directory at {}: check the path", dir.display())]
    Missing {
        /// The path given.
        dir: PathBuf,
    },
    #[error("{action} {} failed: {cause}; check the disk and the file system, then restart the node", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        path: PathBuf,
        cause: String,
    },
}

impl OpenError {
    /// Describes the problem without the repair advice, for the salvage tool's report.
    pub(crate) fn finding(&self) -> String {
        match self {
            Self::Corrupt { file, detail } => format!("{} is damaged: {detail}", file.display()),
            Self::NoDatabase { file } => format!(
                "{} is missing: the node's database is gone, and with it all flows",
                file.display()
            ),
            other => other.to_string(),
        }
    }

    /// Classifies a failed system call on `path`.
    pub(crate) fn from_io(action: &'static str, path: &Path, error: &io::Error) -> Self {
        let path = path.to_path_buf();
        let cause = error.to_string();
        match error.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                Self::NotWritable { path, cause }
            }
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Self::NoSpace { path, cause }
            }
            io::ErrorKind::NotADirectory => Self::NotADataDirectory { dir: path, detail: cause },
            _ => Self::Io { action, path, cause },
        }
    }

    /// Classifies a RocksDB error. RocksDB reports system errors only as text.
    pub(crate) fn from_rocksdb(action: &'static str, path: &Path, error: &rocksdb::Error) -> Self {
        let cause = error.to_string();
        let path = path.to_path_buf();
        if cause.contains("No space left on device") || cause.contains("Disk quota exceeded") {
            Self::NoSpace { path, cause }
        } else if cause.contains("Permission denied") || cause.contains("Read-only file system") {
            Self::NotWritable { path, cause }
        } else if matches!(error.kind(), rocksdb::ErrorKind::Corruption)
            || cause.contains("No such file or directory")
        {
            Self::Corrupt { file: path, detail: cause }
        } else {
            Self::Io { action, path, cause }
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The directory already has a later incarnation. The directory's data may be invalid in an
    /// earlier one.
    #[error(
        "data directory {} has incarnation {found} and cannot go back to {given}: nothing was changed; check which nodes belong to the current cluster",
        dir.display()
    )]
    Backwards {
        dir: PathBuf,
        /// The directory's incarnation.
        found: u64,
        /// The requested incarnation.
        given: u64,
    },
    /// The store was opened offline, read-only.
    #[error("data directory {} was opened offline and is read-only: nothing was changed", dir.display())]
    ReadOnly { dir: PathBuf },
    /// The file could not be replaced.
    #[error("writing {} failed: {source}; the file has either its old or its new content: check the disk and retry", path.display())]
    Io { path: PathBuf, source: io::Error },
}

#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// An entry fails its checksum or cannot be read. The group must stop, because skipping the
    /// entry would lose a flow.
    #[error(
        "group {group} entry {index} (key {key}) in {} is corrupt: {detail}; the entry cannot be skipped: replace this node, or restore a backup",
        file.display()
    )]
    Corrupt {
        group: GroupId,
        index: u64,
        /// The entry's key in hex, as RocksDB's tools accept it.
        key: String,
        /// The database's directory. `detail` names the exact file if RocksDB reports it.
        file: PathBuf,
        detail: String,
    },
    /// A metadata value, such as the floor or the vote, fails its checksum or contradicts the log.
    #[error("the {what} of group {group} (key {key}) in {} is corrupt: {detail}; replace this node, or restore a backup", file.display())]
    CorruptState {
        group: GroupId,
        /// The name of the metadata value.
        what: &'static str,
        /// Its key, in hex.
        key: String,
        /// The database's directory.
        file: PathBuf,
        detail: String,
    },
    /// The group number is out of range.
    #[error("group {group} does not exist: groups are numbered from 0 to {max}")]
    NoSuchGroup {
        /// The requested group.
        group: GroupId,
        /// The highest valid group number.
        max: u16,
    },
    /// The database could not be read at all.
    #[error("reading {} failed: {detail}; check the disk and restart the node", file.display())]
    Io {
        /// The database's directory.
        file: PathBuf,
        /// RocksDB's error.
        detail: String,
    },
}

/// The advice after a fault, if the store would not open again.
pub(crate) const KEEP_RUNNING: &str = "its write-ahead log files (*.log) were deleted, so only this process still has its newest writes: keep it running, and see \"Deleted log files\" in docs/operations/damaged-disk.md";

/// What an operator should do about a fault.
fn fault_advice(must_keep_running: bool) -> &'static str {
    if must_keep_running { KEEP_RUNNING } else { "check the disk and restart this node" }
}

/// Why a write failed. Every operation in a failed batch receives a clone.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum WriteError {
    /// This write or an earlier one failed. The store rejects all writes until it is reopened.
    #[error("the store no longer accepts writes: {reason}; {}", fault_advice(*.must_keep_running))]
    Faulted {
        /// The first failure.
        reason: Arc<str>,
        /// Whether a restart would lose writes, because a live write-ahead log file is gone.
        must_keep_running: bool,
    },
    #[error("the store is closed: nothing was written")]
    Closed,
    /// The store was opened offline, read-only.
    #[error("the data directory was opened offline and is read-only: nothing was written")]
    ReadOnly,
    /// An append would leave a hole or overwrite entries.
    #[error(
        "group {group}: append starts at index {given}, but the log's next index is {expected}: nothing was written"
    )]
    NotConsecutive {
        group: GroupId,
        /// The next index of the log.
        expected: u64,
        /// The first index of the append.
        given: u64,
    },
    /// The operation would cross the floor (the last purged index). A truncation must stay above
    /// the floor, and a deletion by retention must stay at or below it.
    #[error("group {group}: {action} {index} crosses the floor {floor}: nothing was changed")]
    AcrossFloor {
        group: GroupId,
        /// The requested operation.
        action: &'static str,
        /// The requested index.
        index: u64,
        /// The floor: the last purged index, or "none".
        floor: String,
    },
}

/// Why a snapshot file could not be written or was rejected.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file is damaged or truncated, or is not a snapshot. Only the caller knows whether other
    /// files have its data, so the message gives no advice.
    #[error("snapshot {} is not usable: {detail}", path.display())]
    Corrupt { path: PathBuf, detail: String },
    /// The file belongs to another group.
    #[error("snapshot {} belongs to group {found_group} (index {found_index}), not to group {group}: it was rejected", path.display())]
    Other {
        path: PathBuf,
        /// The expected group.
        group: GroupId,
        /// The group in the file's header.
        found_group: GroupId,
        /// The index in the file's header.
        found_index: u64,
    },
    /// The file belongs to another node.
    #[error("snapshot {} belongs to {found}, not to {expected}: it was rejected", path.display())]
    Foreign {
        path: PathBuf,
        /// The node that owns the file.
        found: String,
        /// The node that owns the data directory.
        expected: String,
    },
    #[error("{action} snapshot {} failed: {source}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

impl SnapshotError {
    /// Adds the path to an I/O error, and classifies invalid or truncated data as corruption.
    pub(crate) fn from_io(action: &'static str, path: &Path, source: io::Error) -> Self {
        let path = path.to_path_buf();
        match source.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                Self::Corrupt { path, detail: source.to_string() }
            }
            _ => Self::Io { action, path, source },
        }
    }
}
