//! Write access to an archive.
//!
//! Invariant: one process writes to an archive at a time. A file is written in `incomplete/`, and
//! moved into its series when it is synced. An existing file is never replaced.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use super::catalog::series_dirs;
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
}

impl ArchiveDir {
    /// Creates the directory if necessary, locks it, and removes any unfinished files.
    pub(super) fn lock(path: &Path) -> Result<Self, Failure> {
        let incomplete = path.join(INCOMPLETE);
        create_dir(&incomplete).map_err(|error| cannot("create", &incomplete, &error))?;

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

        Ok(ArchiveDir { path: path.to_owned(), _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Creates an unfinished file.
    pub(super) fn create(&self) -> Result<AtomicFile, Failure> {
        // Report a server error, which is retried. A usage error would stop the archiver.
        AtomicFile::create(&self.path.join(INCOMPLETE).join("file"))
            .map_err(|failure| Failure::Server(failure.to_string()))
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
        publish(file, target)
    }
}

/// Makes `file` read-only, and durably gives it the name `target`.
pub(super) fn publish(file: AtomicFile, target: &Path) -> Result<(), Failure> {
    let dir = target.parent().expect("a file of a series has a directory");
    create_dir(dir).map_err(|error| cannot("create", dir, &error))?;

    // Errors are ignored, because a mounted object storage bucket has no file permissions.
    let _ = fs::set_permissions(file.path(), Permissions::from_mode(FINISHED_FILE_MODE));
    file.finish(target)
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
