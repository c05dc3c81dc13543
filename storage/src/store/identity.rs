//! Reads and updates the directory's identity and format.

use super::Store;
use crate::{Identity, IdentityError, OldLogs};

/// More than the space for a new copy of the identity file.
const IDENTITY_BYTES: u64 = 64 << 10;

impl Store {
    /// The directory's identity, as stored on disk.
    pub fn identity(&self) -> Identity {
        self.inner.core.directory.identity()
    }

    /// Durably sets the directory's incarnation, and [`Identity::history`] and
    /// [`Identity::lost_orders_in`] if they are given. The update is atomic. This blocks for a few
    /// syncs of small files.
    ///
    /// # Errors
    /// `incarnation` is below the directory's, the store was opened offline, or the file cannot be
    /// written.
    pub fn set_incarnation(
        &self,
        incarnation: u64,
        history: Option<String>,
        lost_orders_in: Option<u64>,
    ) -> Result<(), IdentityError> {
        self.check_writable()?;
        let _claim = self.reserve().claim(IDENTITY_BYTES);
        self.inner.core.directory.set_incarnation(incarnation, history, lost_orders_in)
    }

    /// Durably records that the cluster has moved on to `incarnation` without this node. Does
    /// nothing unless `incarnation` is later than the directory's own. This blocks for a few syncs
    /// of small files.
    ///
    /// # Errors
    /// The store was opened offline, or the file cannot be written.
    pub fn set_outlived_by(&self, incarnation: u64) -> Result<(), IdentityError> {
        self.check_writable()?;
        self.inner.core.directory.set_outlived_by(incarnation)
    }

    /// Durably records that all shards now share one log, and where the former logs ended. The
    /// update is atomic. This blocks for a few syncs of small files.
    ///
    /// # Errors
    /// The store was opened offline, or the file cannot be written.
    pub fn set_old_logs(&self, old_logs: OldLogs) -> Result<(), IdentityError> {
        self.check_writable()?;
        self.inner.core.directory.set_old_logs(old_logs)
    }

    /// Durably records that Raft groups have been initialized here, unless that is already
    /// recorded. This blocks for a few syncs of small files.
    ///
    /// # Errors
    /// The store was opened offline, or the file cannot be written.
    pub fn set_has_history(&self) -> Result<(), IdentityError> {
        self.check_writable()?;
        self.inner.core.directory.set_has_history()
    }

    /// The directory's format version. It is at least [`crate::FIRST_START_FORMAT`].
    pub fn format(&self) -> u64 {
        self.inner.core.directory.format()
    }

    /// Durably raises the directory's format version, so that older binaries refuse to start. Call
    /// this before writing any data in that format. Does nothing if `format` is not higher. This
    /// blocks for a few syncs of small files.
    ///
    /// # Errors
    /// The store was opened offline, or the file cannot be written.
    pub fn raise_format(&self, format: u64) -> Result<(), IdentityError> {
        self.check_writable()?;
        let _claim = self.reserve().claim(IDENTITY_BYTES);
        self.inner.core.directory.raise_format(format)
    }

    fn check_writable(&self) -> Result<(), IdentityError> {
        if self.inner.read_only {
            return Err(IdentityError::ReadOnly { dir: self.dir().to_path_buf() });
        }
        Ok(())
    }
}
