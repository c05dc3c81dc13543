//! An output file that gets its final name only after it is complete and synced to disk.
//!
//! Invariant: two commands with the same target never write to the same temporary file.

use std::fs::File;
use std::io;
use std::path::Path;

use tempfile::{NamedTempFile, PersistError};

use super::Failure;

/// A file under a unique temporary name. It is removed on drop unless it was published.
///
/// `tempfile` gives only the owner access, which protects buyers' account ids and IP addresses.
pub struct AtomicFile(NamedTempFile);

impl AtomicFile {
    /// Creates the temporary file for `target`. Fails if `target` already exists.
    pub fn begin(target: &Path) -> Result<Self, Failure> {
        if target.exists() {
            return Err(Failure::Usage(format!("{} exists already", target.display())));
        }
        Self::create(target)
    }

    /// Creates the temporary file for `target`.
    pub fn create(target: &Path) -> Result<Self, Failure> {
        if means_stdout(target) {
            let message = "this file cannot go to stdout; for a file named -, write ./-";
            return Err(Failure::Usage(message.to_owned()));
        }

        let mut prefix = target.file_name().unwrap_or_default().to_owned();
        prefix.push(".");
        tempfile::Builder::new()
            .prefix(&prefix)
            .suffix(".part")
            .tempfile_in(directory_of(target))
            .map(AtomicFile)
            .map_err(|error| Failure::Usage(format!("cannot create {}: {error}", target.display())))
    }

    pub fn file(&self) -> &File {
        self.0.as_file()
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Publishes the file durably as `target`, replacing any existing file.
    pub fn replace(self, target: &Path) -> Result<(), Failure> {
        self.publish(target, |file| file.persist(target))
    }

    /// Publishes the file durably as `target`. Fails if `target` exists.
    pub fn finish(self, target: &Path) -> Result<(), Failure> {
        self.publish(target, |file| match file.persist_noclobber(target) {
            // Some file systems have neither hard links nor a rename that refuses to replace.
            Err(PersistError { error, file })
                if error.kind() != io::ErrorKind::AlreadyExists && !target.exists() =>
            {
                file.persist(target)
            }
            persisted => persisted,
        })
    }

    fn publish(
        self,
        target: &Path,
        give_name: impl FnOnce(NamedTempFile) -> Result<File, PersistError>,
    ) -> Result<(), Failure> {
        let publish = || {
            self.file().sync_all()?;
            give_name(self.0)?;
            File::open(directory_of(target))?.sync_all()
        };
        publish()
            .map_err(|error| Failure::Server(format!("cannot write {}: {error}", target.display())))
    }
}

fn directory_of(target: &Path) -> &Path {
    target.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Whether a file argument is `-`, which by convention is not the name of a file.
pub fn means_stdout(target: &Path) -> bool {
    target.as_os_str() == "-"
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn writers_with_the_same_target_do_not_interfere() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("backup");
        let [first, second, third] = [(); 3].map(|()| AtomicFile::create(&target).unwrap());
        first.file().write_all(b"first").unwrap();
        second.file().write_all(b"second").unwrap();
        drop(third);
        first.finish(&target).unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"first");
        let late = AtomicFile::create(&target).unwrap().finish(&target);
        assert!(late.is_err(), "the name is taken");
        second.replace(&target).unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"second");
        let left = fs::read_dir(dir.path()).unwrap().count();
        assert_eq!(left, 1, "and nothing is left beside it");
    }

    #[test]
    fn only_the_owner_can_read_a_published_file() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("backup");
        AtomicFile::begin(&target).unwrap().finish(&target).unwrap();
        assert_eq!(fs::metadata(&target).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
