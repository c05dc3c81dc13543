//! A set of new files below one directory.
//!
//! Invariant: only [`NewFiles::update`] changes or removes a file, and it keeps the old content.
//! Only the owner can read what is written.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use qiang_consumers::program::{AtomicFile, Failure};

use super::settings::without_expect;

/// The folder of the files that a change has replaced or removed.
pub(super) const REPLACED: &str = "replaced";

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
            return Err(Failure::Usage(format!("{path} exists, so nothing was written")));
        }

        for (path, file) in paths.iter().zip(self.0.values()) {
            create(path, file).map_err(|error| unwritable(path, &error))?;
        }
        Ok(paths)
    }

    /// Writes the files over any existing ones, and then removes the `gone` ones in their order.
    /// Returns the paths of the files that differed.
    pub(super) fn update(mut self, dir: &Path, gone: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
        self.0.retain(|path, file| !file.is_at(&dir.join(path)));

        let mut kept = NewFiles::default();
        let kept_in = replaced_now();
        for name in self.0.keys().chain(gone) {
            let path = dir.join(name);
            if path.exists() && !path.is_symlink() {
                // Settings that are taken back from here must not found a second cluster.
                kept.add(kept_in.join(name), without_expect(&read(&path)?));
            }
        }
        kept.write(dir)?;

        for (name, file) in &self.0 {
            let path = dir.join(name);
            match file {
                NewFile::Text(content) if path.exists() => replace(&path, content)?,
                _ => create(&path, file).map_err(|error| unwritable(&path, &error))?,
            }
        }

        for path in gone.iter().map(|name| dir.join(name)) {
            if path.symlink_metadata().is_ok() {
                fs::remove_file(&path).map_err(|error| unwritable(&path, &error))?;
            }
        }

        Ok(self.0.keys().map(|name| dir.join(name)).collect())
    }
}

/// A new folder for replaced files, relative to the cluster's directory.
pub(super) fn replaced_now() -> PathBuf {
    let now = Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ");
    Path::new(REPLACED).join(now.to_string())
}

fn mode_for(content: &str) -> u32 {
    if content.starts_with("#!") { 0o700 } else { 0o600 }
}

fn create(path: &Path, new: &NewFile) -> io::Result<()> {
    let folder = path.parent().expect("the path was joined to a directory");
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;

    let content = match new {
        NewFile::Text(content) => content,
        NewFile::Link(target) => return symlink(target, path),
    };

    let mut file =
        OpenOptions::new().write(true).create_new(true).mode(mode_for(content)).open(path)?;
    file.write_all(content.as_bytes())?;
    file.sync_all()
}

/// Replaces the content of a file atomically.
fn replace(path: &Path, content: &str) -> Result<(), Failure> {
    let next = AtomicFile::create(path)?;
    let mode = Permissions::from_mode(mode_for(content));
    next.file()
        .write_all(content.as_bytes())
        .and_then(|()| next.file().set_permissions(mode))
        .map_err(|error| unwritable(path, &error))?;
    next.replace(path)
}

pub(super) fn read(path: &Path) -> Result<String, Failure> {
    fs::read_to_string(path)
        .map_err(|error| Failure::Usage(format!("cannot read {}: {error}", path.display())))
}

pub(super) fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::Server(format!("cannot write {}: {error}", path.display()))
}
