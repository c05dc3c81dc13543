//! Restores a backup file. SQL tables are first written to such a file.

use std::path::{Path, PathBuf};

use qiang_consumers::archive::cursor_text;
use qiang_consumers::program::Failure;
use qiang_consumers::sink::{self, DatabaseLogin, DatabaseUrl};
use qiang_raft::backup::{RestoreError, RestoreOptions, Restored, restore};
use serde_json::{Value, json};

use super::NewNodeArgs;
use crate::cli::output::Output;
use crate::cli::raft::{describe_backup, header_json, unusable};

pub(super) fn from_file(file: &Path, node: &NewNodeArgs, out: &mut Output) -> Result<(), Failure> {
    let options = node.options()?;
    let restored = restore(file, &options).map_err(|error| match &error {
        RestoreError::Backup(error) => unusable(file, error),
        _ => failure_of(&error),
    })?;

    node.create_token_of_copy()?;
    node.announce_take_over();
    if out.is_json() {
        return out.json(&restored_json(&restored, &options).to_string());
    }
    out.text(&format!(
        "{} is node {} of the new cluster {}, as it was in the {} (cursor {})\nStart it{}",
        options.data_dir.display(),
        options.node_id,
        restored.cluster_id,
        describe_backup(restored.header()),
        cursor_text(restored.cursor()),
        node.how_to_start(options.node_id),
    ))
}

pub(super) fn from_tables(
    database: DatabaseUrl,
    (password_file, timeout_s): (Option<&PathBuf>, u32),
    node: &NewNodeArgs,
    out: &mut Output,
) -> Result<(), Failure> {
    // Reading the tables may take minutes, so a wrong directory is reported first.
    node.options()?.check().map_err(|error| failure_of(&error))?;

    let login = DatabaseLogin::new(password_file, timeout_s)?;
    // The database drivers start their own runtimes, so they need a separate thread.
    let file = std::thread::spawn(move || sink::backup_of(&database, &login))
        .join()
        .map_err(|_| Failure::Server("reading the tables was aborted".to_owned()))??;
    from_file(file.path(), node, out)
}

fn failure_of(error: &RestoreError) -> Failure {
    if error.is_usage_error() {
        Failure::Usage(error.to_string())
    } else {
        Failure::Server(error.to_string())
    }
}

fn restored_json(restored: &Restored, options: &RestoreOptions) -> Value {
    json!({
        "cluster_id": restored.cluster_id,
        "node_id": options.node_id,
        "data_dir": options.data_dir.to_string_lossy(),
        "revision": restored.contents.meta.cluster.revision + 1,
        "cursor": cursor_text(restored.cursor()),
        "backup": header_json(restored.header()),
    })
}
