//! Upgrades a data directory from an older format to [`FIRST_START_FORMAT`] on its first start.
//!
//! Invariant: an interrupted upgrade is repeated at the next start, and older binaries refuse the
//! directory from the first step on.

use std::path::Path;
use std::{fs, io};

use crate::directory::owner::Owner;
use crate::directory::{DataDirectory, IDENTITY_NEXT, sync_directory};
use crate::identity::{self, FIRST_START_FORMAT, IDENTITY};
use crate::snapshot::{self, owner_tag};
use crate::{Identity, SnapshotReader};

/// Adds owner tags to the snapshots and raises the format in the identity file.
pub(crate) fn upgrade(directory: &DataDirectory) -> io::Result<()> {
    let root = directory.root();
    let identity = directory.identity();
    let replace = |write: fn(&Path, &Identity, u64) -> io::Result<()>| -> io::Result<()> {
        let unfinished = root.join(IDENTITY_NEXT);
        write(&unfinished, &identity, FIRST_START_FORMAT)?;
        sync_directory(root)?;
        fs::rename(&unfinished, root.join(IDENTITY))?;
        sync_directory(root)
    };

    // Lock out older binaries first, because they would treat tagged snapshots as damaged.
    replace(identity::write_upgrading)?;
    tag_snapshots(&directory.snapshots(), &directory.owner())?;
    replace(identity::write)
}

/// Adds the owner tag to every intact snapshot. Snapshots from older versions have none.
fn tag_snapshots(snapshots: &Path, owner: &Owner) -> io::Result<()> {
    for path in snapshot::files(snapshots)? {
        if snapshot::index_of(&path).is_some()
            && let Ok(snapshot_bytes) = SnapshotReader::verified_len(&path)
        {
            owner_tag::put(&path, snapshot_bytes, owner)?;
        }
    }
    Ok(())
}
