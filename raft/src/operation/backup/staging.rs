//! The staging directory of a restore.
//!
//! The data is built in a subdirectory of the target directory. When the data is complete, its
//! files are moved up into the target, with the identity file last. Until then, no node accepts the
//! target as a data directory. So `qiang serve` rejects the remains of a killed restore.
//!
//! Invariants:
//! - A target directory that is not empty is left unchanged.
//! - The target's lock is held throughout, so no node runs on it meanwhile.
//! - A failed restore removes everything that it created.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use qiang_storage::{FoundingFile, OpenError, chown_to_directory_owner, holds_no_data};

use super::restore::RestoreError;

/// The subdirectory in which the data is built.
pub(super) const UNFINISHED: &str = "restoring";

/// The file that is moved last. A node accepts a directory only if this file is in it.
const IDENTITY: &str = "identity.json";

/// The lock file of a data directory. It is not moved up from the subdirectory, because replacing
/// the target's lock file would release the lock.
const LOCK: &str = "lock";

/// A data directory under construction. Dropping it unfinished removes everything that it created.
pub(super) struct StagingDir {
    dir: PathBuf,
    /// Directories that did not exist before, the innermost first.
    made: Vec<PathBuf>,
    /// The paths that this restore has created in `dir`, in order.
    created: Vec<PathBuf>,
    /// Holds the lock of `dir`.
    lock: Option<FoundingFile>,
    finished: bool,
}

impl StagingDir {
    /// Starts building the directory `dir`, which must be absent or empty.
    pub(super) fn make(dir: &Path) -> Result<Self, RestoreError> {
        check_empty(dir)?;

        let absent = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
        let mut staging = StagingDir {
            dir: dir.to_owned(),
            made: dir.ancestors().take_while(absent).map(Path::to_owned).collect(),
            created: Vec::new(),
            lock: None,
            finished: false,
        };

        let new_lock = Some(dir.join(LOCK)).filter(|lock| !lock.exists());
        staging.lock = Some(FoundingFile::acquire(dir).map_err(|error| match error {
            OpenError::InUse { dir } => RestoreError::InUse { dir },
            error => error.into(),
        })?);
        staging.created.extend(new_lock);

        let unfinished = staging.unfinished();
        fs::create_dir(&unfinished).map_err(system("create", &unfinished))?;
        staging.created.push(unfinished);
        Ok(staging)
    }

    /// The subdirectory in which to build the data.
    pub(super) fn unfinished(&self) -> PathBuf {
        self.dir.join(UNFINISHED)
    }

    /// Moves all files up, the identity file last.
    pub(super) fn finish(mut self) -> Result<(), RestoreError> {
        let dir = self.dir.clone();
        chown_to_directory_owner(&dir)
            .map_err(system("set the owner of all files to that of", &dir))?;
        self.move_up().map_err(system("finish", &dir))?;
        self.finished = true;
        Ok(())
    }

    fn move_up(&mut self) -> io::Result<()> {
        let unfinished = self.unfinished();
        let mut names = Vec::new();
        for entry in fs::read_dir(&unfinished)? {
            names.push(entry?.file_name());
        }
        names.retain(|name| name != IDENTITY && name != LOCK);

        for name in names {
            let target = self.dir.join(&name);
            fs::rename(unfinished.join(&name), &target)?;
            self.created.push(target);
        }

        // Everything else must be durable before the identity file makes this a data directory.
        for made in &self.made {
            match made.parent() {
                Some(parent) if !parent.as_os_str().is_empty() => sync(parent)?,
                _ => {}
            }
        }
        sync(&self.dir)?;

        fs::rename(unfinished.join(IDENTITY), self.dir.join(IDENTITY))?;
        self.created.push(self.dir.join(IDENTITY));
        fs::remove_dir_all(&unfinished)?;
        sync(&self.dir)
    }

    fn remove(&self) -> io::Result<()> {
        // Remove the identity file first: without it no node accepts the rest.
        for path in self.created.iter().rev() {
            let removed =
                if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };

            match removed {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }

        remove_empty(&self.made);
        Ok(())
    }
}

/// Removes the directories in order, and stops at the first one that is not empty.
fn remove_empty(dirs: &[PathBuf]) {
    for dir in dirs {
        if fs::remove_dir(dir).is_err() {
            return;
        }
    }
}

impl Drop for StagingDir {
    fn drop(&mut self) {
        if self.finished {
            return;
        }
        if let Err(error) = self.remove() {
            tracing::warn!(dir = %self.dir.display(), %error, "cannot remove the files of a failed restore");
        }
    }
}

/// Fails if the directory is not empty.
pub(super) fn check_empty(dir: &Path) -> Result<(), RestoreError> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(system("list", dir)(error)),
    };

    for entry in entries {
        let found = entry.map_err(system("list", dir))?.file_name();
        if !found.to_str().is_some_and(holds_no_data) {
            return Err(RestoreError::NotEmpty {
                dir: dir.to_owned(),
                found: found.to_string_lossy().into_owned(),
            });
        }
    }
    Ok(())
}

fn system(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> RestoreError {
    let path = path.to_owned();
    move |source| RestoreError::System { doing, path, source }
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_of_a_waiting_node_is_accepted_once_the_node_has_stopped() {
        let dir = tempfile::tempdir().unwrap();
        let node = FoundingFile::acquire(dir.path()).unwrap();
        node.write(b"a promise").unwrap();
        let refused = StagingDir::make(dir.path());
        assert!(matches!(refused, Err(RestoreError::InUse { .. })));
        drop(node);

        let staging = StagingDir::make(dir.path()).unwrap();
        for name in [IDENTITY, LOCK] {
            fs::write(staging.unfinished().join(name), "staged").unwrap();
        }
        staging.finish().unwrap();
        assert_eq!(fs::read(dir.path().join(IDENTITY)).unwrap(), b"staged");
        assert_eq!(fs::read(dir.path().join(LOCK)).unwrap(), b"");
        assert!(!dir.path().join(UNFINISHED).exists());
    }
}
