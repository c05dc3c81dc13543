//! A data directory holds buyers' data, so the machine's other users must not be able to read it.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use qiang_storage::FoundingFile;

use crate::common::open;

fn rights(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o7777
}

fn set_rights(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// What a start does to a directory, and what a waiting node or a restore does.
const USES: [fn(&Path); 2] =
    [|dir| drop(open(dir)), |dir| drop(FoundingFile::acquire(dir).unwrap())];

#[test]
fn a_new_directory_is_for_its_owner_alone() {
    for use_directory in USES {
        let home = tempfile::tempdir().unwrap();
        let usual = home.path().join("usual");
        fs::create_dir(&usual).unwrap();

        use_directory(&home.path().join("parent/data"));
        assert_eq!(rights(&home.path().join("parent/data")), 0o700);
        assert_eq!(rights(&home.path().join("parent")), rights(&usual));
    }
}

#[test]
fn an_empty_directory_loses_only_the_rights_of_others() {
    for use_directory in USES {
        let dir = tempfile::tempdir().unwrap();
        set_rights(dir.path(), 0o2775);
        use_directory(dir.path());
        assert_eq!(rights(dir.path()), 0o2770);
    }
}

#[test]
fn a_directory_with_data_loses_the_rights_of_others_at_the_next_start() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    set_rights(dir.path(), 0o755);
    drop(open(dir.path()));
    assert_eq!(rights(dir.path()), 0o750);
}

#[test]
fn another_users_directory_keeps_its_rights_but_hides_the_data() {
    let dir = tempfile::tempdir().unwrap();
    set_rights(dir.path(), 0o777);
    if chown(dir.path(), Some(65_534), None).is_err() {
        qiang_testkit::skip("changing the owner of a file needs root");
        return;
    }

    drop(open(dir.path()));
    assert_eq!(rights(dir.path()), 0o777);
    for name in ["db", "snapshots"] {
        assert_eq!(rights(&dir.path().join(name)) & 0o007, 0, "{name}");
    }
}
