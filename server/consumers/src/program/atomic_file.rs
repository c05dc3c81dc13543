//! An output file that gets its final name only after it is complete and synced to disk.
//!
//! Invariant: two commands with the same target never write to the same temporary file.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::Failure;

/// Owner-only access, because the files contain buyers' account ids and IP addresses.
const FILE_MODE: u32 = 0o600;

/// A file under a unique temporary name. It is removed on drop unless it was published.
pub struct AtomicFile {
    path: PathBuf,
    file: File,
}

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

        let mut name = target.as_os_str().to_owned();
        name.push(format!(".{:08x}.part", rand::random::<u32>()));
        let path = PathBuf::from(name);

        let file =
            OpenOptions::new().write(true).create_new(true).mode(FILE_MODE).open(&path).map_err(
                |error| Failure::Usage(format!("cannot create {}: {error}", path.display())),
            )?;
        Ok(AtomicFile { path, file })
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Publishes the file durably as `target`, replacing any existing file.
    pub fn replace(self, target: &Path) -> Result<(), Failure> {
        self.publish(target, || fs::rename(&self.path, target))
    }

    /// Publishes the file durably as `target`. Fails if `target` exists.
    pub fn finish(self, target: &Path) -> Result<(), Failure> {
        self.publish(target, || match fs::hard_link(&self.path, target) {
            // Fall back to a rename on file systems without hard links.
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists && !target.exists() => {
                fs::rename(&self.path, target)
            }
            linked => linked,
        })
    }

    fn publish(
        &self,
        target: &Path,
        give_name: impl FnOnce() -> io::Result<()>,
    ) -> Result<(), Failure> {
        let publish = || {
            self.file.sync_all()?;
            give_name()?;
            let parent = target.parent().filter(|parent| !parent.as_os_str().is_empty());
            File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
        };
        publish()
            .map_err(|error| Failure::Server(format!("cannot write {}: {error}", target.display())))
    }
}

/// Whether a file argument is `-`, which by convention is not the name of a file.
pub fn means_stdout(target: &Path) -> bool {
    target.as_os_str() == "-"
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        // Best effort. The temporary name no longer exists if the file was renamed.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn writers_with_the_same_target_do_not_interfere() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("backup");
        let [mut first, mut second, third] = [(); 3].map(|()| AtomicFile::create(&target).unwrap());
        first.file.write_all(b"first").unwrap();
        second.file.write_all(b"second").unwrap();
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
}
