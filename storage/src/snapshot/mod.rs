//! The snapshot files of one group.
//!
//! Invariant: a file with its final name was completely written and synced. Its checksums detect
//! later corruption.

mod file;
pub(crate) mod owner_tag;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};

pub use file::{SnapshotReader, SnapshotWriter};

use crate::directory::owner::Owner;
use crate::directory::sync_directory;
use crate::{GroupId, OpenError, Reserve, SnapshotError, TemporarySpace};

const EXTENSION: &str = "snapshot";
/// The extension of a file that is still being written.
const UNFINISHED: &str = "part";

/// The snapshots of one group, each named by the last index it contains.
#[derive(Debug, Clone)]
pub struct SnapshotDir {
    dir: PathBuf,
    group: GroupId,
    last_verified: Arc<LastVerified>,
    bytes_read: Arc<AtomicU64>,
    owner: Arc<Owner>,
    /// Whether every file must have an owner tag. Directories in older formats have none.
    requires_owner_tag: bool,
    reserve: Reserve,
}

/// The index of the snapshot that this process last wrote or verified for a group.
#[derive(Debug, Default)]
pub(crate) struct LastVerified(Mutex<Option<u64>>);

impl LastVerified {
    fn note(&self, index: u64) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(index);
    }

    fn has(&self, index: u64) -> bool {
        let verified_index = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *verified_index == Some(index)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The last index it contains.
    pub index: u64,
    pub path: PathBuf,
    /// The file's size, including the framing.
    pub bytes: u64,
}

impl SnapshotDir {
    pub(crate) fn new(
        snapshots: &Path,
        group: GroupId,
        last_verified: Arc<LastVerified>,
        bytes_read: Arc<AtomicU64>,
        owner: Arc<Owner>,
        requires_owner_tag: bool,
        reserve: Reserve,
    ) -> Self {
        Self {
            dir: snapshots.join(group.to_string()),
            group,
            last_verified,
            bytes_read,
            owner,
            requires_owner_tag,
            reserve,
        }
    }

    /// Lists the finished snapshots, oldest first, without verifying them.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn list(&self) -> Result<Vec<SnapshotInfo>, SnapshotError> {
        let fail = |error| SnapshotError::from_io("listing", &self.dir, error);
        let entries = match fs::read_dir(&self.dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(fail(error)),
        };

        let mut snapshots = Vec::new();
        for entry in entries {
            let entry = entry.map_err(fail)?;
            let path = entry.path();
            if let Some(index) = index_of(&path) {
                match entry.metadata() {
                    Ok(metadata) => {
                        let bytes = metadata.len();
                        snapshots.push(SnapshotInfo { index, path, bytes });
                    }
                    // The file was deleted after the listing, as happens when a new snapshot
                    // replaces the oldest.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(SnapshotError::from_io("inspecting", &path, error)),
                }
            }
        }

        snapshots.sort_by_key(|snapshot| snapshot.index);
        Ok(snapshots)
    }

    /// Starts a snapshot of the state up to `index`. The opaque `meta` is stored in the header. The
    /// snapshot exists once [`SnapshotWriter::finish`] returns, and then replaces any snapshot with
    /// the same index.
    ///
    /// # Errors
    /// The file cannot be created.
    pub fn create(&self, index: u64, meta: &[u8]) -> Result<SnapshotWriter, SnapshotError> {
        let path = self.path(index);
        fs::create_dir_all(&self.dir)
            .map_err(|error| SnapshotError::from_io("creating", &path, error))?;
        let last_verified = self.last_verified.clone();
        let owner = self.owner.clone();
        let space = self.reserve.count_temporary_file();
        SnapshotWriter::create(&path, self.group, index, meta, last_verified, owner, space)
    }

    /// Opens the snapshot at `index`. Each block and the trailer are verified as they are read.
    ///
    /// # Errors
    /// The file is missing, or its header is damaged.
    pub fn open(&self, index: u64) -> Result<SnapshotReader, SnapshotError> {
        let reader = SnapshotReader::open_counting(&self.path(index), self.bytes_read.clone())?;
        self.check_group(&reader)?;
        self.check_owner(&reader)?;

        if reader.index() == index {
            Ok(reader)
        } else {
            let detail =
                format!("its file name has index {index}, but its header has {}", reader.index());
            Err(SnapshotError::Corrupt { path: self.path(index), detail })
        }
    }

    /// The newest valid snapshot. Raft requests it repeatedly while another node is down. So if
    /// this process has already verified the file, only the header is read.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn newest(&self) -> Result<Option<SnapshotReader>, SnapshotError> {
        let newest = self.list()?.pop();
        if let Some(newest) = newest
            && self.last_verified.has(newest.index)
            && let Ok(reader) = self.open(newest.index)
        {
            return Ok(Some(reader));
        }

        self.newest_good()
    }

    /// The newest snapshot that passes a full verification. Damaged snapshots are skipped with a
    /// warning.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn newest_good(&self) -> Result<Option<SnapshotReader>, SnapshotError> {
        for snapshot in self.list()?.into_iter().rev() {
            let verified =
                self.open(snapshot.index).and_then(|reader| reader.verify().map(|()| reader));
            match verified {
                Ok(reader) => {
                    self.last_verified.note(snapshot.index);
                    return Ok(Some(reader));
                }
                Err(error) => {
                    tracing::warn!(group = self.group.0, %error, "skipping an unusable snapshot");
                }
            }
        }
        Ok(None)
    }

    /// Finishes a snapshot, and deletes all but the newest `count`. Until the old files are gone,
    /// they count as temporary. Otherwise the disk would look too full for that moment.
    ///
    /// # Errors
    /// See [`SnapshotWriter::finish`] and [`Self::keep_newest`].
    pub fn finish_and_keep_newest(
        &self,
        writer: SnapshotWriter,
        count: usize,
    ) -> Result<SnapshotInfo, SnapshotError> {
        // The new snapshot will be one of those that are kept.
        let mut replaced: TemporarySpace = self.reserve.count_temporary_file();
        for snapshot in self.list()?.iter().rev().skip(count.saturating_sub(1)) {
            replaced.on_written(snapshot.bytes);
        }

        let info = writer.finish()?;
        self.keep_newest(count)?;
        Ok(info)
    }

    /// Deletes all but the newest `count` snapshots, oldest first.
    ///
    /// # Errors
    /// A file cannot be deleted. The older ones are already gone then.
    pub fn keep_newest(&self, count: usize) -> Result<(), SnapshotError> {
        let snapshots = self.list()?;
        let surplus = snapshots.len().saturating_sub(count);

        for snapshot in &snapshots[..surplus] {
            match fs::remove_file(&snapshot.path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(SnapshotError::from_io("deleting", &snapshot.path, error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Durably removes all of the group's snapshot files, including damaged and unfinished ones. A
    /// concurrent snapshot write fails. A crash during the call may leave some files.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub fn clear(&self) -> Result<(), SnapshotError> {
        let clear = || -> io::Result<()> {
            match fs::remove_dir_all(&self.dir) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            self.dir.parent().map_or(Ok(()), sync_directory)
        };

        clear().map_err(|error| SnapshotError::from_io("removing", &self.dir, error))
    }

    /// Fully verifies a snapshot file from another node.
    ///
    /// # Errors
    /// The file is damaged or belongs to another group.
    pub fn verify(&self, path: &Path) -> Result<SnapshotReader, SnapshotError> {
        let reader = SnapshotReader::open_counting(path, self.bytes_read.clone())?;
        self.check_group(&reader)?;
        reader.verify()?;
        Ok(reader)
    }

    /// Imports a snapshot file from another replica. The file is verified, moved into this
    /// directory, and given this node's owner tag. If `path` is on another file system, it is
    /// copied instead and stays in place.
    ///
    /// # Errors
    /// The file is damaged or belongs to another group. Nothing is imported then.
    pub fn import(&self, path: &Path) -> Result<SnapshotInfo, SnapshotError> {
        let reader = self.verify(path)?;
        let target = self.path(reader.index());

        let move_into_place = || -> io::Result<u64> {
            fs::create_dir_all(&self.dir)?;
            let unfinished = file::unfinished_path(&target);
            match fs::rename(path, &unfinished) {
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                    fs::copy(path, &unfinished)?;
                }
                moved => moved?,
            }

            let (_, snapshot_bytes) = owner_tag::read(&File::open(&unfinished)?)?;
            owner_tag::put(&unfinished, snapshot_bytes, &self.owner)?;

            fs::rename(&unfinished, &target)?;
            sync_directory(&self.dir)?;
            Ok(fs::metadata(&target)?.len())
        };

        let bytes = move_into_place()
            .map_err(|error| SnapshotError::from_io("importing", &target, error))?;
        self.last_verified.note(reader.index());
        Ok(SnapshotInfo { index: reader.index(), path: target, bytes })
    }

    fn path(&self, index: u64) -> PathBuf {
        self.dir.join(format!("{index:020}.{EXTENSION}"))
    }

    fn check_owner(&self, reader: &SnapshotReader) -> Result<(), SnapshotError> {
        let path = reader.path();
        let owner =
            reader.owner().map_err(|error| SnapshotError::from_io("reading", path, error))?;

        match owner {
            Some(owner) if owner == *self.owner => Ok(()),
            None if !self.requires_owner_tag => Ok(()),
            None => Err(SnapshotError::Corrupt {
                path: path.to_path_buf(),
                detail: "its owner tag is missing or damaged".to_owned(),
            }),
            Some(owner) => Err(SnapshotError::Foreign {
                path: path.to_path_buf(),
                found: owner.to_string(),
                expected: self.owner.to_string(),
            }),
        }
    }

    fn check_group(&self, reader: &SnapshotReader) -> Result<(), SnapshotError> {
        if reader.group() == self.group {
            return Ok(());
        }
        Err(SnapshotError::Other {
            path: reader.path().to_path_buf(),
            group: self.group,
            found_group: reader.group(),
            found_index: reader.index(),
        })
    }
}

/// Deletes the unfinished files that killed processes left in any group's snapshot directory.
pub(crate) fn remove_unfinished(snapshots: &Path) -> io::Result<()> {
    files(snapshots)?
        .into_iter()
        .filter(|path| path.extension().is_some_and(|extension| extension == UNFINISHED))
        .try_for_each(fs::remove_file)
}

/// Checks that the snapshots of all groups belong to `owner`. Damaged snapshots are skipped, as
/// they are everywhere else.
pub(crate) fn check_owner(snapshots: &Path, owner: &Owner) -> Result<(), OpenError> {
    let files =
        files(snapshots).map_err(|error| OpenError::from_io("listing", snapshots, &error))?;

    for path in files.iter().filter(|path| index_of(path).is_some()) {
        match File::open(path).and_then(|file| owner_tag::read(&file)) {
            Ok((Some(found), _)) => owner.check(path, &found)?,
            // A file that ends right after an intact snapshot has no tag, and comes from an older
            // version. Any other file without a valid tag is damaged.
            Ok((None, length)) if SnapshotReader::verified_len(path).ok() == Some(length) => {
                return Err(OpenError::Foreign {
                    file: path.clone(),
                    found: "an unknown node (it has no owner tag)".to_owned(),
                    expected: owner.to_string(),
                });
            }
            _ => {}
        }
    }

    Ok(())
}

/// The snapshot files of all groups, including unfinished ones.
pub(crate) fn files(snapshots: &Path) -> io::Result<Vec<PathBuf>> {
    // A copy of the data directory may lack the folder, and only opening it for writing creates it.
    if !fs::exists(snapshots)? {
        return Ok(Vec::new());
    }

    let mut paths = Vec::new();
    for group in fs::read_dir(snapshots)? {
        let group = group?.path();
        if group.is_dir() {
            for file in fs::read_dir(&group)? {
                paths.push(file?.path());
            }
        }
    }
    Ok(paths)
}

pub(crate) fn index_of(path: &Path) -> Option<u64> {
    let is_snapshot = path.extension().is_some_and(|extension| extension == EXTENSION);
    if !is_snapshot {
        return None;
    }
    path.file_stem()?.to_str()?.parse().ok()
}
