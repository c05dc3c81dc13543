//! Write access to an archive.
//!
//! Invariants:
//! - One process writes to an archive at a time.
//! - A file is written in `incomplete/`, and moved into its series when it is synced. An existing
//!   file is never replaced.
//! - After a loss, no file is added to a series, because it could follow a gap.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::catalog::{ArchiveSeries, BaseFile, SegmentFile, SeriesDir, is_absent, series_dirs};
use super::loss::{LockedFile, Loss, NewestFiles};
use crate::program::{AtomicFile, Failure};

/// The directory of unfinished files and of the lock. A copy of the archive does not need it.
const INCOMPLETE: &str = "incomplete";

/// Owner-only access, because the files contain buyers' account ids and IP addresses.
const DIR_MODE: u32 = 0o700;
const FINISHED_FILE_MODE: u32 = 0o400;

/// An archive that this process has locked.
#[derive(Debug)]
pub(super) struct ArchiveDir {
    path: PathBuf,
    /// The kernel releases the lock when the process ends, however it ends.
    _lock: File,
    /// The directory and its lock file. They show a new volume even before a file is stored.
    locked_files: [LockedFile; 2],
    newest_files: Mutex<NewestFiles>,
}

impl ArchiveDir {
    /// Like [`ArchiveDir::lock`], but creates the directory if necessary.
    pub(super) fn create_and_lock(path: &Path) -> Result<Self, Failure> {
        let incomplete = path.join(INCOMPLETE);
        create_dir(&incomplete).map_err(|error| cannot("create", &incomplete, &error))?;
        Self::lock(path)
    }

    /// Locks an existing archive, and removes any unfinished files.
    pub(super) fn lock(path: &Path) -> Result<Self, Failure> {
        let incomplete = path.join(INCOMPLETE);
        if fs::metadata(&incomplete).is_err_and(|error| is_absent(&error)) {
            return Err(Failure::Server(format!(
                "{} is missing, so nothing is archived. Mount the archive's volume, or restart the \
                 archiver to write here",
                incomplete.display()
            )));
        }

        let lock_path = incomplete.join("lock");
        let lock = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&lock_path)
            .map_err(|error| cannot("open", &lock_path, &error))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => Failure::Usage(format!(
                "another `qiang archive` is writing to {}: stop it, or use another directory",
                path.display()
            )),
            TryLockError::Error(error) => cannot("lock", &lock_path, &error),
        })?;

        let dir_metadata = fs::metadata(path).map_err(|error| cannot("read", path, &error))?;
        let lock_metadata = lock.metadata().map_err(|error| cannot("read", &lock_path, &error))?;
        let locked_files = [
            LockedFile::new(path.to_owned(), &dir_metadata),
            LockedFile::new(lock_path, &lock_metadata),
        ];

        let entries =
            fs::read_dir(&incomplete).map_err(|error| cannot("list", &incomplete, &error))?;
        for file in entries.flatten().map(|entry| entry.path()) {
            if file.extension().is_some_and(|ending| ending == "part") {
                remove(&file)?;
            }
        }
        for series in series_dirs(path)? {
            series.remove_if_empty();
        }

        Ok(ArchiveDir {
            path: path.to_owned(),
            _lock: lock,
            locked_files,
            newest_files: Mutex::default(),
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Relies on the newest files of `series` from now on.
    pub(super) fn resume(&self, series: &ArchiveSeries) {
        *self.newest_files() = NewestFiles::of(series);
    }

    pub(super) fn find_loss(&self) -> Option<Loss> {
        if let Some(loss) = self.locked_files.iter().find_map(LockedFile::find_loss) {
            return Some(loss);
        }

        // The mutex is held while the files are looked up. Otherwise a new base backup could be
        // stored meanwhile, and pruning could delete them.
        self.newest_files().find_loss()
    }

    /// Fails after a loss.
    pub(super) fn check_no_loss(&self) -> Result<(), Failure> {
        match self.find_loss() {
            Some(loss) => Err(Failure::Server(format!("cannot change the archive: {loss}"))),
            None => Ok(()),
        }
    }

    /// Creates an unfinished file.
    pub(super) fn create(&self) -> Result<AtomicFile, Failure> {
        self.check_no_loss()?;

        // Report a server error, which is retried. A usage error would stop the archiver.
        AtomicFile::create(&self.path.join(INCOMPLETE).join("file"))
            .map_err(|failure| Failure::Server(failure.to_string()))
    }

    /// Makes the unfinished `file` a base backup of `series`.
    pub(super) fn store_base(
        &self,
        series: &SeriesDir,
        file: AtomicFile,
        base: BaseFile,
    ) -> Result<(), Failure> {
        self.publish(file, &base.path)?;
        self.newest_files().on_base(series, base);
        Ok(())
    }

    pub(super) fn store_segment(&self, segment: SegmentFile, bytes: &[u8]) -> Result<(), Failure> {
        self.write(&segment.path, bytes)?;
        self.newest_files().on_segment(segment);
        Ok(())
    }

    /// Writes the finished file `target`. It may be retried after a failure.
    pub(super) fn write(&self, target: &Path, bytes: &[u8]) -> Result<(), Failure> {
        // An earlier attempt may have published the file and failed afterwards.
        if fs::read(target).is_ok_and(|content| content == bytes) {
            let dir = target.parent().expect("a file of a series has a directory");
            return File::open(dir)
                .and_then(|dir| dir.sync_all())
                .map_err(|error| cannot("write", target, &error));
        }

        let file = self.create()?;
        file.file().write_all(bytes).map_err(|error| cannot("write", target, &error))?;
        self.publish(file, target)
    }

    /// Makes `file` read-only, and durably gives it the name `target`.
    fn publish(&self, file: AtomicFile, target: &Path) -> Result<(), Failure> {
        // A volume that is mounted after this check lacks `file`, so it cannot receive `target`.
        self.check_no_loss()?;

        let dir = target.parent().expect("a file of a series has a directory");
        create_dir(dir).map_err(|error| cannot("create", dir, &error))?;

        // Errors are ignored, because a mounted object storage bucket has no file permissions.
        let _ = fs::set_permissions(file.path(), Permissions::from_mode(FINISHED_FILE_MODE));
        file.finish(target)
    }

    fn newest_files(&self) -> MutexGuard<'_, NewestFiles> {
        self.newest_files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Removes a file, unless it is already gone.
pub(super) fn remove(file: &Path) -> Result<(), Failure> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(cannot("delete", file, &error))
        }
        _ => Ok(()),
    }
}

/// Creates a directory and its parents, durably.
fn create_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }

    let parent =
        dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    create_dir(parent)?;

    DirBuilder::new().mode(DIR_MODE).recursive(true).create(dir)?;
    File::open(parent)?.sync_all()
}

fn cannot(action: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::Server(format!("cannot {action} {}: {error}", path.display()))
}
