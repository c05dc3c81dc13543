//! `qiang raft snapshot save`, `status` and `restore`: backs up the cluster to one file, and
//! creates a new cluster from that file.
//!
//! Invariant: a backup gets its final name only after it is fully verified and synced to disk. A
//! failure before that leaves no file behind. Another cluster's backup is never overwritten.

use std::fs::{self, File};
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use qiang_api::reply::time::Time;
use qiang_engine::routing::SHARDS;
use qiang_programs::client::Client;
use qiang_programs::client::backup::{SavedBackup, save_backup};
use qiang_programs::program::terminal::{print_stderr, printable};
use qiang_programs::program::{AtomicFile, Failure, means_stdout};
use qiang_raft::NodeInfo;
use qiang_raft::backup::{
    BackupError, Contents, GroupContents, Header, Reader, RestoreError, RestoreOptions,
    RestorePurpose, Restored, inspect, restore,
};
use qiang_server::settings::node_config::NodeConfig;
use serde_json::{Value, json};

use crate::cli::Session;
use crate::cli::cells::local_time;
use crate::cli::machine;
use crate::cli::output::Output;
use crate::cli::progress::{Progress, Stage};

#[derive(Debug, Subcommand)]
#[command(
    after_help = "Example:\n  qiang raft snapshot save backup.qiang\n  qiang raft snapshot status backup.qiang\n  \
    qiang raft snapshot restore backup.qiang --data-dir /var/lib/qiang-new --replace"
)]
pub(crate) enum SnapshotCommand {
    /// Save the state of the whole cluster to a file
    #[command(
        after_help = "Example:\n  qiang raft snapshot save backup.qiang\n  qiang raft snapshot save backup.qiang --yes --server 127.0.0.1:7402\n\n\
        The cluster keeps serving. The backup contains every change that was acknowledged before it started. It holds\n\
        the state, not the flows. An existing file is replaced only after confirmation or with --yes. If it is a backup of\n\
        another cluster, it is kept as FILE.CLUSTER_ID."
    )]
    Save(SaveArgs),
    /// Verify a backup file and show its contents; exit code 6 if it is damaged or truncated
    #[command(after_help = "Example:\n  qiang raft snapshot status backup.qiang\n\n\
        Offline: no node is contacted. BYTES is the size of a group's state; the file also has a header and checksums.\n\
        An order with items on several shards counts on each.")]
    Status(SnapshotStatusArgs),
    /// Create the data directory of a new one-node cluster from a backup file
    #[command(
        after_help = "Example:\n  qiang raft snapshot restore backup.qiang --data-dir /var/lib/qiang-new --replace\n  \
        qiang serve --config /etc/qiang/node.toml --data-dir /var/lib/qiang-new\n\n\
        Offline. The new cluster has its own id. Stop the old cluster first: until the two reach each other, both can\n\
        sell the same units. Start the new node without --bootstrap, and add nodes with add-node. Orders and\n\
        counters are as they were when the file was saved; GET /v1/flows begins after it. Orders whose payment time has\n\
        passed meanwhile expire after a hold, of two minutes by default."
    )]
    Restore(RestoreArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SaveArgs {
    /// The backup file to write, or `-` for stdout
    file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct SnapshotStatusArgs {
    /// The backup file
    file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The backup file
    file: PathBuf,
    #[command(flatten)]
    node: NewNodeArgs,
}

/// The arguments that describe a restored node.
#[derive(Debug, Args)]
pub(crate) struct NewNodeArgs {
    /// The new node's data directory, absent or empty
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: PathBuf,
    /// The new node's id; defaults to that in /etc/qiang/node.toml, or else to 1
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    node_id: Option<u64>,
    /// The new node's data centre; defaults to that in /etc/qiang/node.toml, or else to a
    #[arg(long, value_name = "NAME")]
    dc: Option<String>,
    /// The new node's peer address; defaults to that in /etc/qiang/node.toml, or else to
    /// 127.0.0.1:7500
    #[arg(long, value_name = "ADDRESS")]
    peer: Option<String>,
    #[command(flatten)]
    pub(crate) purpose: PurposeArgs,
}

/// The flags that say how a restored cluster relates to the original.
#[derive(Debug, Clone, Copy, Args)]
#[group(id = "purpose", multiple = false)]
pub(crate) struct PurposeArgs {
    /// Take the original's place after a disaster. If the original was only cut off, the side that
    /// has accepted more changes keeps selling
    #[arg(long)]
    replace: bool,
    /// Create an independent copy, for staging or a drill, which may sell beside the original
    #[arg(long)]
    copy: bool,
}

impl PurposeArgs {
    fn get(self) -> RestorePurpose {
        match (self.replace, self.copy) {
            (true, _) => RestorePurpose::Replacement,
            (_, true) => RestorePurpose::Copy,
            _ => RestorePurpose::Unstated,
        }
    }

    /// After a restore with neither flag: prints what that risks.
    pub(crate) fn warn_if_unstated(self) {
        if self.get() == RestorePurpose::Unstated {
            print_stderr(format_args!(
                "warning: neither --replace nor --copy was given. If the original cluster is only cut off, it \
                 wins when it returns, and the orders of this one are lost. If it is down when this one first \
                 sells, this one stops it. Before you start the node, restore again into an empty directory: \
                 with --replace after a disaster, or with --copy for staging or a drill"
            ));
        }
    }
}

pub(super) async fn run(command: SnapshotCommand, session: &mut Session) -> Result<(), Failure> {
    match command {
        SnapshotCommand::Save(args) if means_stdout(&args.file) => {
            save_to_stdout(&session.client).await
        }
        SnapshotCommand::Save(args) => save(&args.file, session).await,
        SnapshotCommand::Status(args) => status(&args.file, &mut session.out),
        SnapshotCommand::Restore(args) => make(&args, &mut session.out),
    }
}

/// Restores into the data directory of this machine's node.
pub(crate) fn restore_default(
    file: &Path,
    data_dir: &Path,
    purpose: PurposeArgs,
    out: &mut Output,
) -> Result<(), Failure> {
    let node = NewNodeArgs {
        data_dir: data_dir.to_owned(),
        peer: None,
        node_id: None,
        dc: None,
        purpose,
    };
    make(
        &RestoreArgs {
            file: file.to_owned(),
            node,
        },
        out,
    )
}

async fn save(file: &Path, session: &mut Session) -> Result<(), Failure> {
    let Session {
        client,
        prompt,
        out,
    } = session;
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
    out.text(&format!(
        "{}: {bytes} bytes in {shown}",
        describe_backup(&header)
    ))
}

/// Renames `file` if it is a backup of a different cluster than `new`. After all disks are lost, a
/// new, empty cluster may start. Its scheduled backup must not replace the only copy of the orders.
fn keep_other_cluster(file: &Path, new: &Header) -> Result<(), Failure> {
    let old = file.is_file().then(|| Reader::begin(File::open(file)?));
    let Some(Ok(old)) = old else {
        return Ok(());
    };
    let id = &old.header().cluster_id;
    if *id == new.cluster_id {
        return Ok(());
    }
    let mut kept = file.as_os_str().to_owned();
    kept.push(".");
    kept.push(id.replace(|c: char| !c.is_ascii_alphanumeric(), "_"));
    let (shown, kept_as) = (file.display(), kept.display());
    fs::rename(file, &kept)
        .map_err(|error| Failure::Server(format!("cannot rename {shown} to {kept_as}: {error}")))?;
    print_stderr(format_args!(
        "{shown} was a backup of another cluster, and is kept as {kept_as}"
    ));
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

fn status(file: &Path, out: &mut Output) -> Result<(), Failure> {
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
fn unusable(file: &Path, error: &BackupError) -> Failure {
    let summary = format!("{}: {error}", file.display());
    match error {
        BackupError::Io(_) => Failure::Server(summary),
        _ => Failure::Check(summary),
    }
}

impl NewNodeArgs {
    pub(crate) fn is_copy(&self) -> bool {
        self.purpose.copy
    }

    pub(crate) fn options(&self) -> Result<RestoreOptions, Failure> {
        let names_port = |peer: &str| {
            let port = peer.rsplit_once(':').filter(|(host, _)| !host.is_empty());
            port.is_some_and(|(_, port)| port.parse::<u16>().is_ok())
        };
        // A copy must not take the place of this machine's node.
        let mut own = if self.is_copy() {
            NodeConfig::default()
        } else {
            machine::identity()
        };
        own.node.id = self.node_id.unwrap_or(own.node.id);
        let peer = self.peer.clone().unwrap_or_else(|| own.peer_address());
        if !names_port(&peer) {
            return Err(Failure::Usage(format!(
                "--peer {peer:?} is not an address: give host:port"
            )));
        }
        let defaults = NodeConfig::default();
        Ok(RestoreOptions {
            data_dir: self.data_dir.clone(),
            node_id: own.node.id,
            info: NodeInfo {
                peer_address: peer,
                http_address: own.http_address(),
                name: own.node_name(),
                dc: self.dc.clone().unwrap_or(own.node.dc),
            },
            storage: qiang_storage::Options {
                wal_warm_bytes: 0,
                ..defaults.storage_options()
            },
            purpose: self.purpose.get(),
        })
    }

    /// The command that starts the restored node. Without its settings file, the node would have no
    /// tokens, and no peers at which to look for the old cluster. Flags override that file, so the
    /// command has none for the addresses and the data centre.
    ///
    /// A copy must not have production's addresses, peers and tokens, so it gets no settings file.
    pub(crate) fn serve_command(&self, node_id: u64) -> String {
        let own = format!("--data-dir {} --node-id {node_id}", self.data_dir.display());
        if !self.is_copy() {
            return format!("qiang serve --config /etc/qiang/node.toml {own}");
        }
        let mut words = vec!["qiang serve", own.as_str()];
        for (flag, value) in [("--dc", &self.dc), ("--peer-listen", &self.peer)] {
            if let Some(value) = value {
                words.extend([flag, value.as_str()]);
            }
        }
        words.join(" ")
    }
}

fn make(args: &RestoreArgs, out: &mut Output) -> Result<(), Failure> {
    let options = args.node.options()?;
    let restored = restore(&args.file, &options).map_err(|error| match &error {
        RestoreError::Backup(error) => unusable(&args.file, error),
        _ if error.is_usage_error() => Failure::Usage(error.to_string()),
        _ => Failure::Server(error.to_string()),
    })?;
    args.node.purpose.warn_if_unstated();
    if out.is_json() {
        return out.json(&restored_json(&restored, &options).to_string());
    }
    out.text(&format!(
        "{} is node {} of the new cluster {}, as it was in the {}\nStart it: {}",
        options.data_dir.display(),
        options.node_id,
        restored.cluster_id,
        describe_backup(restored.header()),
        args.node.serve_command(options.node_id),
    ))
}

fn describe_backup(header: &Header) -> String {
    if header.cluster_id.is_empty() {
        return format!(
            "backup that was rebuilt from SQL tables, dated {}",
            local_time(Time(header.at))
        );
    }
    format!(
        "backup of cluster {}, incarnation {}, taken {} from node {}",
        printable(&header.cluster_id),
        header.incarnation,
        local_time(Time(header.at)),
        header.node_id
    )
}

fn header_json(header: &Header) -> Value {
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

fn restored_json(restored: &Restored, options: &RestoreOptions) -> Value {
    json!({
        "cluster_id": restored.cluster_id,
        "node_id": options.node_id,
        "data_dir": options.data_dir.to_string_lossy(),
        "revision": restored.contents.meta.cluster.revision + 1,
        "backup": header_json(restored.header()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_is_a_failed_check_and_an_absent_one_an_error() {
        let file = Path::new("backup.qiang");
        let cut = unusable(file, &BackupError::CutShort { bytes: 7 });
        assert_eq!(cut.exit_code(), 6);
        assert_eq!(
            cut.to_string(),
            "backup.qiang: it is truncated after 7 bytes"
        );
        let absent = BackupError::Io(io::Error::from(io::ErrorKind::NotFound));
        assert_eq!(unusable(file, &absent).exit_code(), 5);
    }
}
