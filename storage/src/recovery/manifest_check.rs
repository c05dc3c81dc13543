//! Distinguishes a manifest that has lost its end from one that a crash left unfinished.
//!
//! The manifest is RocksDB's log of which files belong to the database. RocksDB accepts a shortened
//! one, and deletes the table files that it does not list. After a crash that is correct, because
//! those files hold only copies. But if the lost records had been synced, the files hold the only
//! copy of their changes.
//!
//! Invariant: RocksDB may delete a table file only if the database is complete without it.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::database::{KeyValueDb, RocksDb};
use crate::directory::DATABASE_CURRENT;
use crate::log::reader;
use crate::recovery::temp_directory::TempDirectory;
use crate::recovery::wal_check;
use crate::{GROUPS_MAX, GroupId, OpenError, Options};

/// Refuses a database that needs table files which its manifest omits. It modifies no file of the
/// database, and may create some in `temp_dir`.
pub(crate) fn check(database: &Path, options: &Options, temp_dir: &Path) -> Result<(), OpenError> {
    let recovered = RocksDb::open_read_only(database, options)?;
    let on_disk =
        tables(database).map_err(|error| OpenError::from_io("listing", database, &error))?;
    let omitted = on_disk.difference(&recovered.listed_tables()?).count();
    if omitted == 0 {
        return Ok(());
    }

    let loss = find_loss(&recovered, options, temp_dir)?.or_else(|| broken_log(recovered));
    let Some(loss) = loss else {
        return Ok(());
    };

    Err(OpenError::Corrupt {
        file: current_manifest(database).unwrap_or_else(|_| database.to_owned()),
        detail: format!("it omits {omitted} of {} table files, and {loss}", on_disk.len()),
    })
}

/// Looks for a file that is gone because a lost record had made it obsolete. Later writes would
/// hide that gap from the sync watermark.
pub(crate) fn find_loss(
    recovered: &RocksDb,
    options: &Options,
    temp_dir: &Path,
) -> Result<Option<String>, OpenError> {
    let database = recovered.path();
    let listed = recovered.listed_tables()?;
    if let Some(table) = listed.iter().find(|table| !database.join(table).exists()) {
        return Ok(Some(format!("the table file {} is missing", table.display())));
    }

    let flushed = last_flushed_change(database, options, temp_dir)?;
    let first_in_wal = wal_check::first_change(database, recovered.first_live_wal()?)?;
    Ok(first_in_wal
        .filter(|first| *first > flushed + 1)
        .map(|first| format!("the changes between {flushed} and {first} are missing")))
}

/// Looks for a log that contradicts its metadata. A manifest begins by listing the tables of one
/// column family after the other, so a short one may have only some families.
fn broken_log(recovered: RocksDb) -> Option<String> {
    let database = KeyValueDb::Rocks(recovered);
    let is_broken = |group: &GroupId| reader::load(&database, *group, 0).is_err();
    let group = (0..GROUPS_MAX).map(GroupId).find(is_broken)?;
    Some(format!("the log of group {group} cannot be read"))
}

/// The path of the manifest that is in use.
pub(crate) fn current_manifest(database: &Path) -> io::Result<PathBuf> {
    let name = fs::read_to_string(database.join(DATABASE_CURRENT))?;
    Ok(database.join(name.trim_end()))
}

/// The names of the table files in the database's directory.
fn tables(database: &Path) -> io::Result<BTreeSet<OsString>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(database)? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "sst") {
            names.insert(entry.file_name());
        }
    }
    Ok(names)
}

/// The last change in the table files. RocksDB reports it if the WAL files hold only zeros.
fn last_flushed_change(
    database: &Path,
    options: &Options,
    temp_dir: &Path,
) -> Result<u64, OpenError> {
    let blanks = TempDirectory::create_in(temp_dir)?;
    let create_blanks = || -> io::Result<()> {
        for (wal, _) in wal_check::files(database)? {
            let blank = File::create(blanks.path().join(wal.file_name().unwrap_or_default()))?;
            blank.set_len(fs::metadata(&wal)?.len())?;
        }
        Ok(())
    };
    create_blanks().map_err(|error| OpenError::from_io("writing", blanks.path(), &error))?;

    Ok(RocksDb::open_damaged(database, options, Some(blanks.path()))?.last_change())
}
