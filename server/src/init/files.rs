//! A set of new files below one directory.
//!
//! Invariant: only [`replace`] changes an existing file. Only the owner can read what is written.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

use qiang_programs::program::{AtomicFile, Failure};

/// Each file, by its relative path.
#[derive(Debug, Default)]
pub(super) struct NewFiles(BTreeMap<PathBuf, NewFile>);

#[derive(Debug)]
enum NewFile {
    Text(String),
    /// A symbolic link to this path.
    Link(PathBuf),
}

impl NewFile {
    fn is_at(&self, path: &Path) -> bool {
        match self {
            NewFile::Text(content) => read(path).is_ok_and(|found| found == *content),
            NewFile::Link(target) => fs::read_link(path).is_ok_and(|found| found == *target),
        }
    }
}

impl NewFiles {
    pub(super) fn add(&mut self, path: impl Into<PathBuf>, content: impl Into<String>) {
        self.0.insert(path.into(), NewFile::Text(content.into()));
    }

    pub(super) fn link(&mut self, path: impl Into<PathBuf>, target: impl Into<PathBuf>) {
        self.0.insert(path.into(), NewFile::Link(target.into()));
    }

    /// Writes the files, and returns their paths. Writes nothing if one of them exists with another
    /// content.
    pub(super) fn write(mut self, dir: &Path) -> Result<Vec<PathBuf>, Failure> {
        self.0.retain(|path, file| !file.is_at(&dir.join(path)));
        let paths: Vec<PathBuf> = self.0.keys().map(|path| dir.join(path)).collect();
        if let Some(path) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
            let path = path.display();
            return Err(Failure::Usage(format!(
                "{path} exists, so nothing was written"
            )));
        }
        for (path, file) in paths.iter().zip(self.0.values()) {
            create(path, file).map_err(|error| unwritable(path, &error))?;
        }
        Ok(paths)
    }
}

fn create(path: &Path, new: &NewFile) -> io::Result<()> {
    let folder = path.parent().expect("the path was joined to a directory");
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)?;
    let content = match new {
        NewFile::Text(content) => content,
        NewFile::Link(target) => return symlink(target, path),
    };
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(content.as_bytes())?;
    file.sync_all()
}

/// Replaces the content of a file atomically.
pub(super) fn replace(path: &Path, content: &str) -> Result<(), Failure> {
    let next = AtomicFile::create(path)?;
    let written = next.file().write_all(content.as_bytes());
    written.map_err(|error| unwritable(path, &error))?;
    next.replace(path)
}

pub(super) fn read(path: &Path) -> Result<String, Failure> {
    fs::read_to_string(path)
        .map_err(|error| Failure::Usage(format!("cannot read {}: {error}", path.display())))
}

pub(super) fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::Server(format!("cannot write {}: {error}", path.display()))
}
