//! A file until it is whole: it has its name only once every byte of it is on the disk.
//!
//! Invariant: no command touches what another is writing, though both are to have the same name.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::Failure;

/// What is written has accounts and addresses of buyers in it.
const FILE_MODE: u32 = 0o600;

/// Under a name of its own, and removed if it never gets the other.
pub(crate) struct AtomicFile {
    path: PathBuf,
    file: File,
}

impl AtomicFile {
    /// Begins a file that is to be `target`, which must not exist yet.
    pub(crate) fn begin(target: &Path) -> Result<Self, Failure> {
        if target.exists() {
            let shown = target.display();
            return Err(Failure::Usage(format!("{shown} exists already")));
        }
        Self::create(target)
    }

    /// Begins a file that is to be `target`.
    pub(crate) fn create(target: &Path) -> Result<Self, Failure> {
        let mut name = target.as_os_str().to_owned();
        name.push(format!(".{:08x}.part", rand::random::<u32>()));
        let path = PathBuf::from(name);
        let opened = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(FILE_MODE)
            .open(&path);
        let file = opened.map_err(|error| {
            Failure::Usage(format!("cannot create {}: {error}", path.display()))
        })?;
        Ok(AtomicFile { path, file })
    }

    /// Where it is written to.
    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// Its name until then.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Gives the file its name, for good; whatever had it is gone.
    pub(crate) fn replace(self, target: &Path) -> Result<(), Failure> {
        self.publish(target, || fs::rename(&self.path, target))
    }

    /// Gives the file its name, for good, unless anything has it.
    pub(crate) fn finish(self, target: &Path) -> Result<(), Failure> {
        self.publish(target, || match fs::hard_link(&self.path, target) {
            // Not every file system has links.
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
            let parent = target
                .parent()
                .filter(|parent| !parent.as_os_str().is_empty());
            File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
        };
        publish()
            .map_err(|error| Failure::Server(format!("cannot write {}: {error}", target.display())))
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        // It is gone already if it was renamed; otherwise there is
        // nothing better to do than to try.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn two_that_are_to_have_one_name_keep_out_of_each_others_way() {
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
