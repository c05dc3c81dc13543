//! The data directory: its identity, its lock and its layout.
//!
//! ```text
//! lock                locked (flock) while a process uses the directory
//! identity.json       format version, cluster, node and incarnation; marks the directory complete
//! identity.json.new   the identity during creation; nothing has been acknowledged yet
//! identity.json.next  an updated identity, until it is renamed over the old one
//! founding            the votes on founding a cluster; it may exist before the identity
//! synced              the sync watermark: the last change known to be durable
//! reserve             disk space for the time when the disk is full; it holds no data
//! db/                 RocksDB, and the file OWNER, which names the node
//! incoming/           snapshots that are being received; a start deletes them
//! snapshots/<group>/<index>.snapshot
//! ```
//! Invariants:
//! - The lock is taken before reading anything that another process could be writing.
//! - A directory that is refused is left unchanged.
//! - The incarnation and the format version never decrease.

pub(crate) mod chown;
pub(crate) mod classify;
pub(crate) mod founding;
mod identity_updates;
mod lock;
pub(crate) mod owner;
mod private;
pub(crate) mod watermark;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, PoisonError};

use crate::directory::chown::chown_to_directory_owner;
use crate::directory::classify::{DirectoryState, classify, not_a_directory};
use crate::directory::lock::lock;
use crate::directory::owner::Owner;
use crate::directory::watermark::SyncWatermark;
use crate::identity::{self, FIRST_START_FORMAT, IDENTITY, INTEGRITY_MARKS_FORMAT};
use crate::{Identity, OpenError, legacy};

const LOCK: &str = "lock";
const IDENTITY_NEW: &str = "identity.json.new";
/// The temporary file for an updated identity. Its name must differ from `IDENTITY_NEW`. Otherwise,
/// if `identity.json` were lost, a leftover file would look like an unfinished creation. The next
/// start would then create the directory again and delete the database.
pub(crate) const IDENTITY_NEXT: &str = "identity.json.next";
const DATABASE: &str = "db";
/// A file that every RocksDB database has.
pub(crate) const DATABASE_CURRENT: &str = "CURRENT";
const SNAPSHOTS: &str = "snapshots";
/// The subdirectory for snapshots that are being received. Opening the store deletes it.
pub const INCOMING: &str = "incoming";

/// A data directory that this process keeps locked until the value is dropped.
pub(crate) struct DataDirectory {
    root: PathBuf,
    /// The identity on disk. The mutex is held during an update, so that concurrent updates cannot
    /// overwrite each other.
    identity: Mutex<Identity>,
    /// A copy of the identity for readers, which must not block on a stalled disk.
    published: Mutex<Identity>,
    /// The format version found when opening. `None` while the directory is being created.
    format: Option<u64>,
    /// The new format version, if it was durably raised since opening. Otherwise 0. It changes only
    /// under the `identity` mutex.
    raised_to: AtomicU64,
    #[cfg_attr(
        not(feature = "simulation"),
        expect(dead_code, reason = "only held to keep the directory locked")
    )]
    lock: File,
}

impl DataDirectory {
    /// Locks the directory for `identity`, and starts creating it if it does not exist. A new
    /// directory becomes permanent only with [`DataDirectory::finish_creation`].
    ///
    /// `has_database` checks whether a complete directory still has its database.
    pub(crate) fn acquire(
        root: &Path,
        identity: &Identity,
        has_database: impl FnOnce(&Path) -> io::Result<bool>,
    ) -> Result<Self, OpenError> {
        let io = |action, path: &Path, error: &io::Error| OpenError::from_io(action, path, error);
        match fs::metadata(root) {
            Ok(metadata) if !metadata.is_dir() => return Err(not_a_directory(root)),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                private::create(root).map_err(|error| io("creating", root, &error))?;
            }
            Err(error) => return Err(io("inspecting", root, &error)),
        }

        let state = classify(root)?;
        let lock = lock(root, state == DirectoryState::Empty)?;

        // Another process may have created the directory between the first check and the lock.
        let state = classify(root)?;
        let (directory_identity, format) = if state == DirectoryState::Complete {
            let (directory_identity, format) = identity::read(root)?;
            identity::check(root, &directory_identity, identity)?;
            (directory_identity, Some(format))
        } else {
            (identity.clone(), None)
        };

        let directory = Self {
            root: root.to_path_buf(),
            published: Mutex::new(directory_identity.clone()),
            identity: Mutex::new(directory_identity),
            format,
            raised_to: AtomicU64::new(0),
            lock,
        };

        if directory.is_new() {
            directory.begin_creation(identity)?;
        } else {
            directory.check_database(has_database)?;
        }

        let snapshots = directory.snapshots();
        fs::create_dir_all(&snapshots).map_err(|error| io("creating", &snapshots, &error))?;
        Ok(directory)
    }

    /// Locks an existing directory. It may belong to any node, and its database may be missing.
    pub(crate) fn acquire_existing(root: &Path) -> Result<Self, OpenError> {
        match fs::metadata(root) {
            Ok(metadata) if !metadata.is_dir() => return Err(not_a_directory(root)),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(OpenError::Missing { dir: root.to_path_buf() });
            }
            Err(error) => return Err(OpenError::from_io("inspecting", root, &error)),
        }

        if classify(root)? != DirectoryState::Complete {
            return Err(OpenError::Missing { dir: root.to_path_buf() });
        }

        let lock = lock(root, false)?;
        if let Err(error) = chown_to_directory_owner(root) {
            tracing::warn!(dir = %root.display(), %error, "cannot change the owner of root's files; the directory's owner may be unable to access them");
        }

        let (identity, format) = identity::read(root)?;
        Ok(Self {
            root: root.to_path_buf(),
            published: Mutex::new(identity.clone()),
            identity: Mutex::new(identity),
            format: Some(format),
            raised_to: AtomicU64::new(0),
            lock,
        })
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn identity(&self) -> Identity {
        self.published.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether the directory is being created by this open.
    pub(crate) fn is_new(&self) -> bool {
        self.format.is_none()
    }

    /// Whether the directory has owner tags and a sync watermark. A directory in an older format
    /// gets them when it is first opened for writing.
    pub(crate) fn has_integrity_marks(&self) -> bool {
        self.format.is_some_and(|format| format >= INTEGRITY_MARKS_FORMAT)
    }

    /// The owner that the database and the snapshots must name.
    pub(crate) fn owner(&self) -> Owner {
        Owner::of(&self.identity())
    }

    /// The sync watermark: the last change that the database must contain. `None` if the format has
    /// no watermark.
    pub(crate) fn synced(&self) -> Result<Option<u64>, OpenError> {
        if !self.has_integrity_marks() {
            return Ok(None);
        }
        watermark::read(&self.root, &self.identity()).map(Some)
    }

    pub(crate) fn database(&self) -> PathBuf {
        self.root.join(DATABASE)
    }

    pub(crate) fn snapshots(&self) -> PathBuf {
        self.root.join(SNAPSHOTS)
    }

    /// Takes the rights of other users from the directory. If the node does not own it, as with a
    /// container's volume, the subdirectories still hide the log and the snapshots.
    pub(crate) fn deny_others(&self) {
        for dir in [&self.root, &self.database(), &self.snapshots()] {
            private::deny_others(dir);
        }
    }

    /// Prepares the directory for writing. The database must be durable up to `change`. Writes the
    /// sync watermark first. Then finishes creating a new directory, or upgrades an older one.
    pub(crate) fn complete(&self, change: u64) -> Result<SyncWatermark, OpenError> {
        let identity = self.identity();
        let watermark = SyncWatermark::begin(&self.root, &identity, change)?;
        if self.format >= Some(FIRST_START_FORMAT) {
            return Ok(watermark);
        }

        let path = self.root.join(IDENTITY);
        let fail = |error: io::Error| OpenError::from_io("writing", &path, &error);
        if self.is_new() {
            self.finish_creation(&path).map_err(fail)?;
        } else {
            legacy::upgrade(self).map_err(fail)?;
        }

        Ok(watermark)
    }

    fn finish_creation(&self, identity: &Path) -> io::Result<()> {
        sync_parent(&self.root)?;
        sync_directory(&self.root)?;
        fs::rename(self.root.join(IDENTITY_NEW), identity)?;
        sync_directory(&self.root)
    }

    fn begin_creation(&self, identity: &Identity) -> Result<(), OpenError> {
        let path = self.root.join(IDENTITY_NEW);
        let begin = || -> io::Result<()> {
            identity::write(&path, identity, FIRST_START_FORMAT)?;
            sync_directory(&self.root)?;

            // Delete the database of an interrupted creation. It was never used.
            match fs::remove_dir_all(self.database()) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(()),
            }
        };

        begin().map_err(|error| OpenError::from_io("writing", &path, &error))
    }

    /// Checks that the database exists. If a complete directory has none, the node has lost its
    /// Raft votes. Starting with an empty database could then violate Raft's safety guarantees.
    pub(crate) fn check_database(
        &self,
        has_database: impl FnOnce(&Path) -> io::Result<bool>,
    ) -> Result<(), OpenError> {
        let current = self.database().join(DATABASE_CURRENT);
        match has_database(&current) {
            Ok(true) => Ok(()),
            Ok(false) => Err(OpenError::NoDatabase { file: current }),
            Err(error) => Err(OpenError::from_io("inspecting", &current, &error)),
        }
    }

    /// Unlocks the directory before this value is dropped.
    #[cfg(feature = "simulation")]
    pub(crate) fn release(&self) -> io::Result<()> {
        use rustix::fs::{FlockOperation, flock};

        Ok(flock(&self.lock, FlockOperation::Unlock)?)
    }
}

pub(crate) fn has_database(current: &Path) -> io::Result<bool> {
    fs::exists(current)
}

/// Syncs a directory, so that renames and new files in it survive a power failure.
pub(crate) fn sync_directory(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Syncs the parent of `dir`, so that `dir` survives a power failure. Does nothing if this user may
/// not read the parent.
fn sync_parent(dir: &Path) -> io::Result<()> {
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    match parent.map_or(Ok(()), sync_directory) {
        Err(error) if error.kind() != io::ErrorKind::PermissionDenied => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::{GroupId, Options, Store};

    #[test]
    fn an_interrupted_upgrade_locks_out_older_binaries_and_is_repeated() {
        let (dir, identity) = (tempfile::tempdir().unwrap(), Identity::new("sale", 7, 4));
        let options = Options { wal_warm_bytes: 0, ..Options::default() };
        let open = || Store::open(dir.path(), &identity, &options).unwrap();
        let mut snapshot = open().snapshots(GroupId(1)).create(5, b"").unwrap();
        snapshot.write_all(b"content").unwrap();
        snapshot.finish().unwrap();
        let older = r#"{"format": 5, "cluster_id": "sale", "node_id": 7, "logs": 4}"#;
        fs::write(dir.path().join(IDENTITY), older).unwrap();

        let take = || DataDirectory::acquire(dir.path(), &identity, has_database).unwrap();
        let directory = take();
        let (snapshots, away) = (directory.snapshots(), dir.path().join("away"));
        fs::rename(&snapshots, &away).unwrap();
        fs::write(&snapshots, "not a folder").unwrap();
        assert!(directory.complete(0).is_err(), "snapshots cannot be named");
        fs::remove_file(&snapshots).unwrap();
        let text = fs::read_to_string(dir.path().join(IDENTITY)).unwrap();
        let found: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(found["format"], FIRST_START_FORMAT);
        drop(directory);

        let directory = take();
        assert!(!directory.has_integrity_marks());
        fs::remove_dir(&snapshots).unwrap();
        fs::rename(&away, &snapshots).unwrap();
        directory.complete(0).unwrap();
        drop(directory);
        assert!(take().has_integrity_marks());
        let newest = open().snapshots(GroupId(1)).newest_good().unwrap();
        assert_eq!(newest.unwrap().index(), 5);
    }
}
