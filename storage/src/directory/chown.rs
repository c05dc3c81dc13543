//! Gives files that root created in a data directory to the directory's owner. Otherwise the owner
//! could no longer use the directory.
//!
//! Invariant: no file outside the directory changes its owner, even if the directory is modified
//! concurrently. Symbolic links are not followed, and files with several hard links are skipped.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Gid, Mode, OFlags, Uid, chownat, openat, statat};

/// Recursively changes root-owned files in a directory to the directory's owner. Does nothing
/// unless the process runs as root.
///
/// # Errors
/// A `chown` failed, or `root` cannot be read.
pub fn chown_to_directory_owner(root: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }

    let dir = File::open(root)?;
    let metadata = dir.metadata()?;
    let user = Uid::from_raw(metadata.uid());
    let group = Gid::from_raw(metadata.gid());
    if user.is_root() {
        return Ok(());
    }

    chown_tree(&dir.into(), user, group)
}

fn chown_tree(dir: &OwnedFd, user: Uid, group: Gid) -> io::Result<()> {
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }

        let stat = statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let is_dir = FileType::from_raw_mode(stat.st_mode).is_dir();
        if Uid::from_raw(stat.st_uid).is_root() && (is_dir || stat.st_nlink == 1) {
            let flags = AtFlags::SYMLINK_NOFOLLOW;
            chownat(dir, name, Some(user), Some(group), flags)?;
        }

        if is_dir {
            let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            chown_tree(&openat(dir, name, flags, Mode::empty())?, user, group)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    #[test]
    fn ownership_changes_only_inside_the_directory() {
        const OWNER: u32 = 65_534;
        let home = tempfile::tempdir().unwrap();
        let at = |name: &str| home.path().join(name);
        fs::create_dir_all(at("data/db")).unwrap();
        if chown(at("data"), Some(OWNER), Some(OWNER)).is_err() {
            qiang_testkit::skip("changing the owner of a file needs root");
            return;
        }
        fs::create_dir(at("elsewhere")).unwrap();
        for file in ["data/db/log", "elsewhere/linked", "elsewhere/second"] {
            fs::write(at(file), b"").unwrap();
        }
        symlink(at("elsewhere"), at("data/link")).unwrap();
        fs::hard_link(at("elsewhere/second"), at("data/second")).unwrap();
        chown_to_directory_owner(&at("data")).unwrap();
        let owner = |name: &str| fs::metadata(at(name)).unwrap().uid();
        for (name, expected) in [
            ("data/db", OWNER),
            ("data/db/log", OWNER),
            ("elsewhere", 0),
            ("elsewhere/linked", 0),
            ("elsewhere/second", 0),
        ] {
            assert_eq!(owner(name), expected, "{name}");
        }
    }
}
