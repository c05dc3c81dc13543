//! Keeps the machine's other users out of a data directory, which holds buyers' accounts and IP
//! addresses.
//!
//! Invariant: an existing directory keeps the rights of its owner and its group. An operator may
//! have granted those on purpose, for example to a monitoring agent.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;

const OWNER_RIGHTS: u32 = 0o700;
const OTHERS_RIGHTS: u32 = 0o007;

/// Creates `dir` for its owner alone, unless it exists. Missing parents get the usual rights,
/// because other directories may share them.
pub(crate) fn create(dir: &Path) -> io::Result<()> {
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent)?;
    }
    DirBuilder::new().recursive(true).mode(OWNER_RIGHTS).create(dir)
}

/// Takes all rights to `dir` from other users, if this process's user owns it. Otherwise the node
/// may itself depend on those rights.
///
/// A failure is only logged, because some file systems have no rights to change.
pub(crate) fn deny_others(dir: &Path) {
    let deny = || -> io::Result<()> {
        let metadata = fs::metadata(dir)?;
        let is_owner = metadata.uid() == rustix::process::geteuid().as_raw();
        if is_owner && metadata.mode() & OTHERS_RIGHTS != 0 {
            fs::set_permissions(dir, Permissions::from_mode(metadata.mode() & !OTHERS_RIGHTS))?;
        }
        Ok(())
    };

    if let Err(error) = deny() {
        tracing::warn!(dir = %dir.display(), %error, "cannot change the directory's rights, so other users of this machine may read buyers' data; restrict it with chmod or the mount's options");
    }
}
