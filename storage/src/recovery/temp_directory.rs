//! A temporary directory, in which recovery prepares the files that it gives to RocksDB.
//!
//! Invariant: only this user can read it, because the files may contain buyers' data.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::OpenError;

/// A directory that is deleted with its content when dropped.
pub(crate) struct TempDirectory {
    dir: PathBuf,
}

impl TempDirectory {
    pub(crate) fn create_in(parent: &Path) -> Result<Self, OpenError> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let name = format!("qiang-{}-{:x}", std::process::id(), now.unwrap_or_default().as_nanos());
        let dir = parent.join(name);

        DirBuilder::new()
            .mode(0o700)
            .create(&dir)
            .map_err(|error| OpenError::from_io("creating", &dir, &error))?;
        Ok(TempDirectory { dir })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.dir
    }
}

impl Drop for TempDirectory {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            let dir = self.dir.display();
            tracing::warn!(%dir, %error, "cannot delete a temporary directory; delete it manually, because it may contain buyers' data");
        }
    }
}
