//! `qiang backup` and `qiang raft snapshot`: back up the cluster to one file, and verify that file.
//!
//! Invariant: a backup gets its final name only after it is fully verified and synced to disk. A
//! failure before that leaves no file behind. Another cluster's backup is never overwritten.

use std::fs::{self, File};
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use qiang_api::reply::time::Time;
use qiang_consumers::client::Client;
use qiang_consumers::client::backup::{SavedBackup, save_backup};
use qiang_consumers::program::terminal::{print_stderr, printable};
use qiang_consumers::program::{AtomicFile, Failure, means_stdout};
use qiang_engine::routing::SHARDS;
use qiang_raft::backup::{BackupError, Contents, GroupContents, Header, Reader, inspect};
use serde_json::{Value, json};

use crate::cli::Session;
use crate::cli::cells::local_time;
use crate::cli::output::Output;
use crate::cli::progress::{Progress, Stage};

#[derive(Debug, Subcommand)]
#[command(
    after_help = "Example:\n  qiang backup backup.qiang\n  qiang raft snapshot status backup.qiang"
)]
pub(crate) enum SnapshotCommand {
    /// Verify a backup file and show its contents; exit code 6 if it is damaged or truncated
    #[command(after_help = "Example:\n  qiang raft snapshot status backup.qiang\n\n\
        Offline: no node is contacted. BYTES is the size of a group's state; the file also has a header and checksums.\n\
        An order with items on several shards counts on each.")]
    Status(SnapshotStatusArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SaveArgs {
    /// The backup file to write, or `-` for stdout
    file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct SnapshotStatusArgs {
    /// The backup file
    pub(super) file: PathBuf,
}

pub(crate) async fn backup(args: &SaveArgs, session: &mut Session) -> Result<(), Failure> {
    if means_stdout(&args.file) {
        save_to_stdout(&session.client).await
    } else {
        save(&args.file, session).await
    }
}

async fn save(file: &Path, session: &mut Session) -> Result<(), Failure> {
    let Session { client, prompt, out } = session;

    let shown = file.display();
    if file.is_dir() || file.file_name().is_none() {
        return Err(Failure::Usage(format!("{shown} is not the name of a file")));
    }
    if file.exists() {
        prompt.confirm(&format!("{shown} exists. Replace it?"))?;
    }

    let atomic_file = AtomicFile::create(file)?;
    let target = atomic_file.file().try_clone()?;
    let SavedBackup { header, bytes, .. } = receive(target, atomic_file.path(), client).await?;
    keep_other_cluster(file, &header)?;
    atomic_file.replace(file)?;

    if out.is_json() {
        let mut summary = header_json(&header);
        summary["file"] = json!(file.to_string_lossy());
        summary["bytes"] = json!(bytes);
        return out.json(&summary.to_string());
    }
    out.text(&format!("{}: {bytes} bytes in {shown}", describe_backup(&header)))
}

/// Renames `file` if it is a backup of a different cluster than `new`. After all disks are lost, a
/// new, empty cluster may start. Its scheduled backup must not replace the only copy of the orders.
fn keep_other_cluster(file: &Path, new: &Header) -> Result<(), Failure> {
    if !file.is_file() {
        return Ok(());
    }
    let Ok(old) = File::open(file).map_err(BackupError::from).and_then(Reader::begin) else {
        return Ok(());
    };
    let id = &old.header().cluster_id;
    if *id == new.cluster_id {
        return Ok(());
    }

    let mut kept = file.as_os_str().to_owned();
    kept.push(".");
    kept.push(id.replace(|c: char| !c.is_ascii_alphanumeric(), "_"));

    let shown = file.display();
    let kept_as = kept.display();
    fs::rename(file, &kept)
        .map_err(|error| Failure::Server(format!("cannot rename {shown} to {kept_as}: {error}")))?;
    print_stderr(format_args!("{shown} was a backup of another cluster, and is kept as {kept_as}"));
    Ok(())
}

/// Streams a backup to stdout. Only the exit code shows whether it is complete.
async fn save_to_stdout(client: &Client) -> Result<(), Failure> {
    let stdout = io::stdout();
    if stdout.is_terminal() {
        let message = "a backup is binary data: redirect stdout, or name a file";
        return Err(Failure::Usage(message.to_owned()));
    }

    let target = File::from(stdout.as_fd().try_clone_to_owned()?);
    let SavedBackup { header, bytes, .. } = receive(target, Path::new("stdout"), client).await?;
    let backup = describe_backup(&header);
    print_stderr(format_args!("{backup}: {bytes} bytes written to stdout"));
    Ok(())
}

/// Downloads a backup into `file`, and shows the progress.
async fn receive(file: File, name: &Path, client: &Client) -> Result<SavedBackup, Failure> {
    let mut progress = Progress::new("saving the cluster".to_owned(), "groups");
    let on_progress = move |done, groups| {
        progress.show(&Stage::of(done, groups));
        if done == groups {
            progress.end();
        }
    };
    save_backup(client, file, name, on_progress).await
}

pub(super) fn status(file: &Path, out: &mut Output) -> Result<(), Failure> {
    let contents = inspect(file).map_err(|error| unusable(file, &error))?;
    if out.is_json() {
        return out.json(&contents_json(&contents).to_string());
    }

    out.text(&describe_backup(&contents.header))?;

    let logs = logs(&contents).map(|(name, log)| {
        let numbers = [log.cut.index, log.cut.term, log.log_bytes].map(|number| number.to_string());
        [name].into_iter().chain(numbers).collect()
    });
    let columns = ["GROUP", ">INDEX", ">TERM", ">BYTES"];
    out.table(&columns, &logs.collect::<Vec<_>>())?;
    out.text("")?;

    let shards = contents.groups.iter().take(SHARDS.into()).map(|shard| {
        let numbers = [shard.orders, shard.promotions].map(|number| number.to_string());
        [shard.group.clone()].into_iter().chain(numbers).collect()
    });
    let columns = [">SHARD", ">ORDERS", ">PROMOTIONS"];
    out.table(&columns, &shards.collect::<Vec<_>>())
}

/// Lists each log in the backup once, with its name and the first group that uses it. That group
/// records the log's position and size. An old backup may have several shard logs, which are named
/// by number.
fn logs(contents: &Contents) -> impl Iterator<Item = (String, &GroupContents)> {
    let cuts = &contents.header.cuts;
    cuts.iter().filter_map(|cut| {
        let first = contents.groups.iter().find(|group| group.cut == *cut)?;
        let name = match cut.group {
            SHARDS => "meta".to_owned(),
            _ if cuts.len() == 2 => "sales".to_owned(),
            log => log.to_string(),
        };
        Some((name, first))
    })
}

/// An invalid backup is a failed check (exit code 6); an I/O error is a local failure (exit code
/// 5).
pub(crate) fn unusable(file: &Path, error: &BackupError) -> Failure {
    let summary = format!("{}: {error}", file.display());
    match error {
        BackupError::Io(_) => Failure::Server(summary),
        _ => Failure::Check(summary),
    }
}

pub(crate) fn describe_backup(header: &Header) -> String {
    if header.cluster_id.is_empty() {
        return format!("backup that was rebuilt {} from SQL tables", local_time(Time(header.at)));
    }
    format!(
        "backup of cluster {}, incarnation {}, taken {} from node {}",
        printable(&header.cluster_id),
        header.incarnation,
        local_time(Time(header.at)),
        header.node_id
    )
}

pub(crate) fn header_json(header: &Header) -> Value {
    json!({
        "cluster_id": header.cluster_id,
        "incarnation": header.incarnation,
        "node_id": header.node_id,
        "version": header.version,
        "at": Time(header.at),
    })
}

fn contents_json(contents: &Contents) -> Value {
    let group = |group: &GroupContents| {
        json!({
            "group": group.group,
            "index": group.cut.index,
            "term": group.cut.term,
            "orders": group.orders,
            "promotions": group.promotions,
            "bytes": group.bytes,
        })
    };

    let mut summary = header_json(&contents.header);
    summary["revision"] = json!(contents.meta.cluster.revision);
    summary["groups"] = contents.groups.iter().map(group).collect();
    let log = |(name, log): (String, &GroupContents)| json!({"group": name, "index": log.cut.index, "term": log.cut.term, "bytes": log.log_bytes});
    summary["logs"] = logs(contents).map(log).collect();
    summary
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_is_a_failed_check_and_an_absent_one_an_error() {
        let file = Path::new("backup.qiang");
        let cut = unusable(file, &BackupError::CutShort { bytes: 7 });
        assert_eq!(cut.exit_code(), 6);
        assert_eq!(cut.to_string(), "backup.qiang: it is truncated after 7 bytes");
        let absent = BackupError::Io(io::Error::from(io::ErrorKind::NotFound));
        assert_eq!(unusable(file, &absent).exit_code(), 5);
    }
}
