//! The file `founding`, in which a node without data records its part in founding a cluster. It
//! holds a little-endian CRC-32C, followed by bytes that are opaque to this crate.
//!
//! Invariant: a write replaces the file atomically, and is durable when it returns.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::lock::lock;
use super::{private, sync_directory, sync_parent};
use crate::{Identity, OpenError, Store};

pub(super) const FOUNDING: &str = "founding";
pub(super) const FOUNDING_NEXT: &str = "founding.next";

/// Access to the file `founding` of a locked data directory.
#[derive(Debug)]
pub struct FoundingFile {
    root: PathBuf,
    /// The directory's lock, unless a store holds it.
    _lock: Option<File>,
}

impl FoundingFile {
    /// Creates and locks a directory that holds no node yet. Drop the value before opening a store
    /// there.
    ///
    /// # Errors
    /// The directory is in use, holds a node or unrelated files, or cannot be created.
    pub fn acquire(root: &Path) -> Result<Self, OpenError> {
        Identity::read(root)?;

        private::create(root)
            .and_then(|()| sync_parent(root))
            .map_err(|error| OpenError::from_io("creating", root, &error))?;

        let lock = lock(root, true)?;
        if Identity::read(root)?.is_some() {
            let dir = root.to_owned();
            return Err(OpenError::InUse { dir });
        }

        private::deny_others(root);
        Ok(FoundingFile { root: root.to_owned(), _lock: Some(lock) })
    }

    /// The file in the directory of an open store.
    pub fn of(store: &Store) -> Self {
        FoundingFile { root: store.dir().to_owned(), _lock: None }
    }

    pub fn path(&self) -> PathBuf {
        self.root.join(FOUNDING)
    }

    /// The file's content, or `None` if it was never written.
    ///
    /// # Errors
    /// The file is unreadable or damaged.
    pub fn read(&self) -> Result<Option<Vec<u8>>, OpenError> {
        let file = self.path();
        let bytes = match fs::read(&file) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(OpenError::from_io("reading", &file, &error)),
        };

        match bytes.split_first_chunk() {
            Some((crc, content)) if u32::from_le_bytes(*crc) == crc32c::crc32c(content) => {
                Ok(Some(content.to_vec()))
            }
            _ => Err(OpenError::Corrupt { file, detail: "it fails its checksum".to_owned() }),
        }
    }

    /// Replaces the file's content.
    ///
    /// # Errors
    /// The file cannot be written. It then has either the old or the new content.
    pub fn write(&self, content: &[u8]) -> Result<(), OpenError> {
        let next_path = self.root.join(FOUNDING_NEXT);
        let path = self.path();

        let replace = || {
            let mut file = File::create(&next_path)?;
            file.write_all(&crc32c::crc32c(content).to_le_bytes())?;
            file.write_all(content)?;
            file.sync_all()?;

            fs::rename(&next_path, &path)?;
            sync_directory(&self.root)
        };

        replace().map_err(|error| OpenError::from_io("writing", &path, &error))
    }
}
