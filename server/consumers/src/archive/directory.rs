//! Write access to an archive.
//!
//! Invariants:
//! - One process writes to an archive at a time.
//! - A file is written in `incomplete/`, and moved into its series when it is synced. An existing
//!   file is never replaced.
//! - After a loss, an `ArchiveDir` changes nothing. A new file could follow a gap, and an operation
//!   that a hung volume has delayed could reach the next volume.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::catalog::{ArchiveSeries, BaseFile, SegmentFile, SeriesDir, is_absent, series_dirs};
use super::loss::{Loss, NeededFiles, look_up};
use crate::program::{AtomicFile, Failure};

/// The directory of unfinished files and of the lock. A copy of the archive does not need it.
const INCOMPLETE: &str = "incomplete";
const LOCK: &str = "lock";

/// Owner-only access, because the files contain buyers' account ids and IP addresses.
const DIR_MODE: u32 = 0o700;
const FINISHED_FILE_MODE: u32 = 0o400;

/// An archive that this process has locked.
#[derive(Debug)]
pub(super) struct ArchiveDir {
    path: PathBuf,
    /// The kernel releases the lock when the process ends, however it ends.
    lock: File,
    /// The device and the inode of `lock`. Another volume has another lock, even if it is a copy.
    lock_id: (u64, u64),
    /// `None` until a series is resumed or started. A check works on a shared copy, so that the
    /// mutex is never held while the file system may hang.
    needed_files: Mutex<Option<Arc<NeededFiles>>>,
    loss: OnceLock<Loss>,
}

impl ArchiveDir {
    /// Like [`ArchiveDir::lock`], but creates the directory if necessary.
    pub(super) fn create_and_lock(path: &Path) -> Result<Self, Failure> {
        let incomplete = path.join(INCOMPLETE);
        create_dir(&incomplete).map_err(|error| cannot("create", &incomplete, &error))?;
        Self::lock(path)
    }

    /// Locks an existing archive.
    pub(super) fn lock(path: &Path) -> Result<Self, Failure> {
        let lock_path = path.join(INCOMPLETE).join(LOCK);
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

        let metadata = lock.metadata().map_err(|error| cannot("read", &lock_path, &error))?;
        Ok(ArchiveDir {
            path: path.to_owned(),
            lock,
            lock_id: (metadata.dev(), metadata.ino()),
            needed_files: Mutex::default(),
            loss: OnceLock::new(),
        })
    }

    /// Releases the lock after a loss, although blocked operations may still refer to `self`.
    pub(super) fn unlock(&self) -> Result<(), Failure> {
        self.lock.unlock().map_err(|error| cannot("unlock", &self.path, &error))
    }

    /// Removes unfinished files and empty series. A delayed write of an earlier archiver can then
    /// no longer add a file, so a later listing is complete.
    pub(super) fn clean_up(&self) -> Result<(), Failure> {
        let incomplete = self.path.join(INCOMPLETE);
        let entries =
            fs::read_dir(&incomplete).map_err(|error| cannot("list", &incomplete, &error))?;
        for file in entries.flatten().map(|entry| entry.path()) {
            if file.extension().is_some_and(|ending| ending == "part") {
                self.remove(&file)?;
            }
        }

        for series in series_dirs(&self.path)? {
            series.remove_if_empty();
        }
        Ok(())
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Relies on the newest base backup of `series` and on its later segments from now on. The
    /// caller has verified them.
    pub(super) fn resume(&self, series: &ArchiveSeries) -> Result<(), Loss> {
        let files = NeededFiles::of(series)?;
        *self.needed_files() = files.map(Arc::new);
        Ok(())
    }

    /// Checks that the path leads to the lock, the newest base backup and the last segment.
    pub(super) fn check_newest(&self) -> Result<(), Loss> {
        self.check_lock().map_err(|loss| self.on_loss(loss))?;
        self.check_files(NeededFiles::look_up_newest)
    }

    /// Checks that the path leads to every segment after the newest base backup.
    pub(super) fn check_segments(&self) -> Result<(), Loss> {
        self.check_files(NeededFiles::list_segments)
    }

    fn check_lock(&self) -> Result<(), Loss> {
        let found = look_up(&self.path.join(INCOMPLETE).join(LOCK))?;
        if (found.dev(), found.ino()) == self.lock_id {
            Ok(())
        } else {
            Err(Loss::Replaced(self.path.clone()))
        }
    }

    fn check_files(&self, look_for: fn(&NeededFiles) -> Result<(), Loss>) -> Result<(), Loss> {
        let files = self.needed_files().clone();

        // If a newer base backup was stored meanwhile, pruning may have deleted the missing file.
        if let Some(files) = files
            && let Err(loss) = look_for(&files)
            && self.needed_files().as_ref().is_some_and(|latest| latest.base() == files.base())
        {
            self.on_loss(loss);
        }
        self.check_no_loss()
    }

    /// Fails if a loss was found. It does not access the file system.
    pub(super) fn check_no_loss(&self) -> Result<(), Loss> {
        self.loss.get().cloned().map_or(Ok(()), Err)
    }

    /// Records a loss for good. Returns the first one that was found.
    pub(super) fn on_loss(&self, loss: Loss) -> Loss {
        self.loss.get_or_init(|| loss).clone()
    }

    /// Creates an unfinished file.
    pub(super) fn create(&self) -> Result<AtomicFile, Failure> {
        self.check_newest()?;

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
        let metadata = file.file().metadata();
        let bytes = metadata.map_err(|error| cannot("read", file.path(), &error))?.len();
        self.publish(file, &base.path)?;

        match &mut *self.needed_files() {
            Some(files) if files.series() == series => Arc::make_mut(files).on_base(base, bytes),
            files => *files = Some(Arc::new(NeededFiles::new(series.clone(), base, bytes))),
        }
        Ok(())
    }

    pub(super) fn store_segment(&self, segment: &SegmentFile, bytes: &[u8]) -> Result<(), Failure> {
        self.write(&segment.path, bytes)?;

        if let Some(files) = &mut *self.needed_files() {
            Arc::make_mut(files).on_segment(segment.end, bytes.len() as u64);
        }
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
        self.check_newest()?;

        let dir = target.parent().expect("a file of a series has a directory");
        create_dir(dir).map_err(|error| cannot("create", dir, &error))?;

        // Errors are ignored, because some file systems have no file permissions.
        let _ = fs::set_permissions(file.path(), Permissions::from_mode(FINISHED_FILE_MODE));
        file.finish(target)
    }

    /// Removes a file, unless it is already gone.
    pub(super) fn remove(&self, file: &Path) -> Result<(), Failure> {
        self.check_no_loss()?;

        match fs::remove_file(file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(cannot("delete", file, &error))
            }
            _ => Ok(()),
        }
    }

    fn needed_files(&self) -> MutexGuard<'_, Option<Arc<NeededFiles>>> {
        self.needed_files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl From<Loss> for Failure {
    fn from(loss: Loss) -> Self {
        Failure::Server(format!("cannot change the archive: {loss}"))
    }
}

/// Fails unless `path` has the directory of unfinished files. An empty mount point lacks it.
pub(super) fn check_mounted(path: &Path) -> Result<(), Failure> {
    let incomplete = path.join(INCOMPLETE);
    match fs::metadata(&incomplete) {
        Ok(_) => Ok(()),
        Err(error) if is_absent(&error) => Err(Failure::Server(format!(
            "{} is missing, so nothing is archived. Mount the archive's volume, or restart the \
             archiver to write here",
            incomplete.display()
        ))),
        Err(error) => Err(cannot("read", &incomplete, &error)),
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
