//! The file `lock`, which lets only one process at a time use a data directory.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};

use super::LOCK;
use crate::OpenError;

/// How long to retry the lock. A killed node, or a child process that it had just forked, may hold
/// the lock until it has exited.
const LOCK_TIMEOUT: Duration = Duration::from_millis(300);
const LOCK_RETRY: Duration = Duration::from_millis(5);

/// Locks the directory until the returned file is closed.
pub(super) fn lock(root: &Path, create: bool) -> Result<File, OpenError> {
    let path = root.join(LOCK);
    let opened = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
    let file = match opened {
        Ok(file) => file,
        // Offline tools may read a read-only copy. `flock` does not need write access.
        Err(error) if !create && error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
            File::open(&path).map_err(|_| OpenError::from_io("locking", &path, &error))?
        }
        Err(error) => return Err(OpenError::from_io("locking", &path, &error)),
    };

    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(file),
            Err(rustix::io::Errno::WOULDBLOCK) if Instant::now() < deadline => {
                thread::sleep(LOCK_RETRY);
            }
            Err(rustix::io::Errno::WOULDBLOCK) => {
                return Err(OpenError::InUse { dir: root.to_path_buf() });
            }
            Err(error) => return Err(OpenError::from_io("locking", &path, &error.into())),
        }
    }
}
