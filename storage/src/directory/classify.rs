//! Determines whether a path is a data directory, and whether its creation has finished.
//!
//! Invariant: nothing here writes to the directory or needs its lock.

use std::fs;
use std::io;
use std::path::Path;

use super::founding::{FOUNDING, FOUNDING_NEXT};
use super::{IDENTITY_NEW, LOCK};
use crate::identity::{self, IDENTITY};
use crate::{Identity, OpenError};

impl Identity {
    /// Reads the identity of a data directory. Returns `None` if the directory is missing or empty,
    /// or if its creation did not finish.
    ///
    /// # Errors
    /// The path is not a data directory, or its identity cannot be read.
    pub fn read(root: &Path) -> Result<Option<Self>, OpenError> {
        match fs::metadata(root) {
            Ok(metadata) if !metadata.is_dir() => Err(not_a_directory(root)),
            Ok(_) => match classify(root)? {
                DirectoryState::Complete => {
                    identity::read(root).map(|(identity, _)| Some(identity))
                }
                _ => Ok(None),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(OpenError::from_io("inspecting", root, &error)),
        }
    }

    /// Reads the format version of a data directory that has an identity.
    ///
    /// # Errors
    /// The identity cannot be read.
    pub fn read_format(root: &Path) -> Result<u64, OpenError> {
        identity::read(root).map(|(_, format)| format)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum DirectoryState {
    Empty,
    HalfCreated,
    Complete,
}

/// Whether this entry is ignored when checking that a directory is empty. A node creates the lock
/// and founding files while it waits for its cluster. `lost+found` belongs to the file system.
pub fn holds_no_data(name: &str) -> bool {
    matches!(name, LOCK | FOUNDING | FOUNDING_NEXT | "lost+found")
}

/// Classifies a directory by its file names. An unrelated directory is refused before anything is
/// written to it.
pub(super) fn classify(root: &Path) -> Result<DirectoryState, OpenError> {
    let mut foreign_entry = None;
    let mut half_created = false;
    let entries =
        fs::read_dir(root).map_err(|error| OpenError::from_io("listing", root, &error))?;

    for entry in entries {
        let entry = entry.map_err(|error| OpenError::from_io("listing", root, &error))?;
        match entry.file_name().to_str() {
            Some(IDENTITY) => return Ok(DirectoryState::Complete),
            Some(IDENTITY_NEW) => half_created = true,
            Some(name) if holds_no_data(name) => {}
            _ => foreign_entry = Some(entry.file_name()),
        }
    }

    match foreign_entry {
        _ if half_created => Ok(DirectoryState::HalfCreated),
        None => Ok(DirectoryState::Empty),
        Some(name) => Err(OpenError::NotADataDirectory {
            dir: root.to_path_buf(),
            detail: format!("it has no {IDENTITY} but holds {}", name.display()),
        }),
    }
}

pub(super) fn not_a_directory(root: &Path) -> OpenError {
    OpenError::NotADataDirectory { dir: root.to_path_buf(), detail: "it is not a directory".into() }
}
