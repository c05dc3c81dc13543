//! A small file system that a test can fill up.
//!
//! Invariant: it is unmounted on drop, even if a process still has files open on it.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

use super::disturbances::Disturbances;

/// A mounted file system.
#[derive(Debug)]
pub struct SmallDisk {
    at: TempDir,
}

impl SmallDisk {
    /// Mounts a tmpfs of `mib` MiB, or returns the reason why that is not possible.
    pub fn mount(mib: u32) -> Result<Self, String> {
        Self::mount_with(&["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"])
    }

    /// Like [`SmallDisk::mount`], but with ext4 on a loop device.
    pub fn mount_ext4(mib: u32) -> Result<Self, String> {
        // The loop device keeps the file open after it is deleted.
        let image = tempfile::NamedTempFile::new().expect("a temporary file");
        let path = image.path().to_str().expect("a UTF-8 path");
        if !crate::succeeds("mkfs.ext4", &["-qF", "-m0", "-b4096", path, &format!("{mib}m")]) {
            return Err("mkfs.ext4 is missing or has failed".to_owned());
        }
        Self::mount_with(&["-o", "loop", path])
    }

    fn mount_with(arguments: &[&str]) -> Result<Self, String> {
        if !rustix::process::getuid().is_root() {
            return Err("mounting a small file system needs root".to_owned());
        }
        let at = tempfile::tempdir().expect("a temporary directory");
        let mounted = Command::new("mount")
            .args(arguments)
            .arg(at.path())
            .output()
            .map_err(|error| format!("mount cannot be run: {error}"))?;
        if mounted.status.success() {
            Ok(Self { at })
        } else {
            Err(String::from_utf8_lossy(&mounted.stderr).into_owned())
        }
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        self.at.path()
    }

    /// Like [`SmallDisk::fill`], but also takes the space of the reserve in `data_dir`. Returns the
    /// paths of the files that hold the space.
    pub fn fill_with_reserve(&self, data_dir: &Path) -> [PathBuf; 2] {
        let filler = self.fill();
        let taken = self.path().join("former-reserve");
        std::fs::rename(data_dir.join("reserve"), &taken).expect("the node has a reserve");
        [filler, taken]
    }

    /// Fills all free space with one file and returns its path.
    pub fn fill(&self) -> PathBuf {
        Disturbances::of_this_test().on_fault();
        let path = self.path().join("filler");
        let mut file = File::create(&path).expect("a file on the small disk");
        let block = vec![7_u8; 64 * 1024];
        while file.write_all(&block).is_ok() {}
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg("-l").arg(self.path()).status();
        if !unmounted.is_ok_and(|status| status.success()) {
            eprintln!("{} could not be unmounted", self.path().display());
        }
    }
}
