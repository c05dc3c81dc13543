//! Creates a new one-node cluster from a backup. In the new data directory every group starts from
//! its state in the backup, with the new node as its only member.
//!
//! Invariant: nothing is created until the whole backup has been verified and decoded. See
//! `staging` for how the directory is put in place.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc;

use openraft::impls::Vote;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::{EntryPayload, Membership};
use qiang_engine::executor::SingleThread;
use qiang_engine::{Replica, codec, protocol};
use qiang_storage::{Identity, OpenError, Options, SnapshotWriter, Store};
use rand::RngExt;

use super::format::{BackupError, Cut, Header, Reader};
use super::segment::Segment;
use super::source_history::history_of;
use super::staging::{StagingDir, UNFINISHED, check_empty};
use super::{Contents, READ_BYTES, archived_log, inspect};
use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::generation::{LineageRecord, Replaced, TablesEnd, id_in_lineage};
use crate::base::cluster::history::{EarlierHistory, HistoryChange};
use crate::base::cluster::member::{DcError, Duty, Member, NodeInfo, WITNESS_DC, check_dc};
use crate::base::cluster::placement::{Placement, plan};
use crate::base::cluster::state::MetaState;
use crate::base::runtime::{Random, random_u64};
use crate::replication::flows::cursor::cursors_of;
use crate::replication::legacy::old_logs::joined;
use crate::replication::log::group_id::{META_GROUP, SALES_GROUP, name};
use crate::replication::log::log_store::encode_log_id;
use crate::replication::log::types::{Entry, LogId, StoredMembership, encode_entry};

/// Settings of the restored cluster's only node.
#[derive(Debug, Clone)]
pub struct RestoreOptions {
    /// Its data directory: absent or empty.
    pub data_dir: PathBuf,
    /// Its number.
    pub node_id: u64,
    /// Its addresses, data centre and name, until it is started with different ones.
    pub info: NodeInfo,
    /// How its store is opened.
    pub storage: Options,
    pub purpose: RestorePurpose,
}

/// How a restored cluster relates to its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestorePurpose {
    /// It takes the source's place, even if the source still runs without buyers. It lacks the
    /// newest orders, so it sells nothing until an operator has taken over.
    Replacement,
    /// It starts a lineage of its own, and so may sell beside its source. Its pending draws get
    /// new seeds, because holding one would otherwise publish the source's seed.
    Copy,
}

/// The result of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The new cluster's id.
    pub cluster_id: String,
    /// The contents of the backup.
    pub contents: Contents,
}

/// Why a restore failed. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The file cannot be used.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The data centre is invalid.
    #[error(transparent)]
    Dc(#[from] DcError),
    #[error(
        "cannot restore into data centre {WITNESS_DC:?}, whose nodes only vote: restore into another data centre, and add witnesses afterwards"
    )]
    Witness,
    #[error(
        "{} is not empty, it contains {found}: restore into an absent or empty directory{}",
        .dir.display(),
        if .found == UNFINISHED { ", or delete that subdirectory, which a killed restore has left" } else { "" }
    )]
    NotEmpty {
        dir: PathBuf,
        /// One of its entries.
        found: String,
    },
    #[error(
        "{} is in use by a node that waits for its cluster, or by another restore: stop that process, then run the restore again", .dir.display()
    )]
    InUse { dir: PathBuf },
    #[error(
        "no space left for {}: nothing was restored. Free some space or choose a data directory on another disk, then run the restore again", .dir.display()
    )]
    NoSpace { dir: PathBuf },
    /// The store could not be created.
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("writing group {group}: {source}")]
    Write { group: String, source: io::Error },
    #[error("cannot {doing} {}: {source}", .path.display())]
    System {
        doing: &'static str,
        /// The path that it was applied to.
        path: PathBuf,
        source: io::Error,
    },
}

impl RestoreError {
    /// Whether the options are at fault, rather than the backup or the machine.
    pub fn is_usage_error(&self) -> bool {
        matches!(self, Self::Dc(_) | Self::Witness | Self::NotEmpty { .. } | Self::InUse { .. })
    }

    /// Converts a full-disk error to `NoSpace`. The store's own message advises restarting the
    /// node, but after a failed restore there is no node to restart.
    fn or_no_space(self, dir: &Path) -> Self {
        // RocksDB reports system errors only as text.
        let message = self.to_string();
        if message.contains("No space left on device") || message.contains("Disk quota exceeded") {
            let dir = dir.to_path_buf();
            return RestoreError::NoSpace { dir };
        }
        self
    }
}

/// Creates the data directory of a new one-node cluster from the backup at `path`.
///
/// # Errors
/// See [`RestoreError`].
pub fn restore(path: &Path, options: &RestoreOptions) -> Result<Restored, RestoreError> {
    options.check()?;
    let contents = inspect(path)?;
    let cluster_id = new_cluster_id(&contents.header.cluster_id, &contents.meta, options);
    create(&cluster_id, options, |store| fill_store(store, path, &contents, options))?;
    Ok(Restored { cluster_id, contents })
}

/// The cluster that a restored state comes from.
pub(super) struct Source<'a> {
    pub(super) cluster_id: &'a str,
    pub(super) meta: &'a MetaState,
    /// Its history, if that is known.
    pub(super) history: Option<EarlierHistory>,
}

/// The result of [`restore_state`].
pub(super) struct NewCluster {
    pub(super) cluster_id: String,
    /// The cursor of the newest log entry for which the disk had no room, if there is one.
    pub(super) no_room_until: Option<u64>,
}

/// Like [`restore`], but from state in memory instead of a file. The new log gets the entries of
/// `segments`, which are sorted newest first, as far as the disk has room for them.
pub(super) fn restore_state(
    source: &Source<'_>,
    replica: &mut Replica,
    [sales_cut, meta_cut]: [Cut; 2],
    segments: impl Iterator<Item = Segment>,
    options: &RestoreOptions,
) -> Result<NewCluster, RestoreError> {
    options.check()?;
    let cluster_id = new_cluster_id(source.cluster_id, source.meta, options);

    let mut omitted_index = None;
    create(&cluster_id, options, |store| {
        raise_format(store)?;
        write_shards(store, replica, &sales_cut, options)?;
        write_meta(store, source, &meta_cut, options)?;

        // The old changes come last, because they get only the space that is left.
        let has_room = |bytes| archived_log::has_room(store, bytes);
        omitted_index = store
            .log(SALES_GROUP)
            .map_err(io::Error::other)
            .and_then(|log| {
                let last_change_set = replica.last_change_set;
                archived_log::copy(&log, sales_cut.index, last_change_set, segments, has_room)
            })
            .map_err(|error| write_error(&sales_cut, error))?;
        Ok(())
    })?;

    let no_room_until = omitted_index.map(|index| *cursors_of(index).end());
    Ok(NewCluster { cluster_id, no_room_until })
}

/// A new id for a cluster that is restored from the cluster `source_id`, whose state is `meta`.
pub fn new_cluster_id(source_id: &str, meta: &MetaState, options: &RestoreOptions) -> String {
    // If an older binary has restored the source, the source's own id does not name the lineage.
    let ancestor = meta.cluster.restored_from.0.as_deref();
    let mut relatives = ancestor.into_iter().chain([source_id]);
    match relatives.find(|id| !id.is_empty() && !options.is_copy()) {
        Some(relative) => id_in_lineage(relative, random_u64()),
        None => format!("{:016x}", random_u64()),
    }
}

impl RestoreOptions {
    pub(super) fn is_copy(&self) -> bool {
        self.purpose == RestorePurpose::Copy
    }

    /// Checks the data centre, and that the data directory is absent or empty.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub fn check(&self) -> Result<(), RestoreError> {
        check_dc(std::iter::empty(), &self.info.dc)?;
        if self.info.dc == WITNESS_DC {
            return Err(RestoreError::Witness);
        }
        check_empty(&self.data_dir)
    }
}

/// Like [`restore`], but loads the backup at `path` into an existing, empty store. Blocks until the
/// writes are synced. In a simulation, another thread must therefore run the store's writes.
///
/// # Errors
/// See [`RestoreError`].
pub fn fill(
    store: &Store,
    path: &Path,
    options: &RestoreOptions,
) -> Result<Contents, RestoreError> {
    let contents = inspect(path)?;
    fill_store(store, path, &contents, options)?;
    Ok(contents)
}

/// Creates the data directory of a new cluster, and calls `fill` to write its store.
fn create(
    cluster_id: &str,
    options: &RestoreOptions,
    fill: impl FnOnce(&Store) -> Result<(), RestoreError>,
) -> Result<(), RestoreError> {
    create_staged(cluster_id, options, fill).map_err(|error| error.or_no_space(&options.data_dir))
}

fn create_staged(
    cluster_id: &str,
    options: &RestoreOptions,
    fill: impl FnOnce(&Store) -> Result<(), RestoreError>,
) -> Result<(), RestoreError> {
    let staging = StagingDir::make(&options.data_dir)?;
    let dir = staging.unfinished();
    let identity = Identity::new(cluster_id, options.node_id, 1);
    let store = Store::open(&dir, &identity, &options.storage)?;

    let finished = fill(&store).and_then(|()| {
        store.set_has_history().map_err(|error| RestoreError::System {
            doing: "finish",
            path: dir,
            source: io::Error::other(error),
        })
    });

    store.close();
    finished?;
    staging.finish()?;
    Ok(())
}

fn fill_store(
    store: &Store,
    backup: &Path,
    contents: &Contents,
    options: &RestoreOptions,
) -> Result<(), RestoreError> {
    let file = File::open(backup).map_err(BackupError::Io)?;
    let mut reader = Reader::begin(BufReader::with_capacity(READ_BYTES, file))?;
    if *reader.header() != contents.header {
        return Err(changed().into());
    }

    raise_format(store)?;

    let source = source_of(contents);
    let mut legacy_replicas = Vec::new();

    while let Some(cut) = reader.next_group()? {
        let group = cut.group_id();
        let to_error = |error| write_error(&cut, error);
        if group == META_GROUP {
            write_meta(store, &source, &cut, options)?;
        } else if contents.logs() == 1 && options.is_copy() {
            let mut replica = load(&mut reader).map_err(to_error)?;
            write_shards(store, &mut replica, &cut, options)?;
        } else if contents.logs() == 1 {
            let copy = |out: &mut SnapshotWriter| io::copy(&mut reader, out).map(drop);
            GroupStart::new(&cut, options).write(store, copy).map_err(to_error)?;
        } else {
            legacy_replicas.push(load(&mut reader).map_err(to_error)?);
            if legacy_replicas.len() == usize::from(contents.logs()) {
                // The shards now share one log, which continues after all legacy logs.
                let mut joined = joined(std::mem::take(&mut legacy_replicas)).map_err(to_error)?;
                write_shards(store, &mut joined, &contents.last_cut(cut), options)?;
            }
        }
    }
    Ok(())
}

fn load(shards: &mut impl Read) -> io::Result<Replica> {
    Replica::load(shards, random_u64(), &SingleThread).map_err(io::Error::other)
}

fn source_of(contents: &Contents) -> Source<'_> {
    let Contents { header, meta, .. } = contents;
    let end = *cursors_of(header.cuts[0].index).end();
    let earlier = |id| EarlierHistory { id, shared_until: end, restored_until: end };

    // The cursors of several logs name nothing in the merged one.
    let history = if contents.logs() == 1 { history_of(header, meta).map(earlier) } else { None };
    Source { cluster_id: &header.cluster_id, meta, history }
}

/// Sets the store's format to the newest protocol.
fn raise_format(store: &Store) -> Result<(), RestoreError> {
    store.raise_format(protocol::NEWEST.into()).map_err(|error| RestoreError::System {
        doing: "set the format of",
        path: store.dir().to_path_buf(),
        source: io::Error::other(error),
    })?;
    Ok(())
}

fn write_shards(
    store: &Store,
    replica: &mut Replica,
    cut: &Cut,
    options: &RestoreOptions,
) -> Result<(), RestoreError> {
    if options.is_copy() {
        replica
            .reseed_pending_draws(|| Random.random())
            .map_err(|error| write_error(cut, io::Error::other(error)))?;
    }

    GroupStart::new(cut, options)
        .write(store, |out| replica.save(out, &SingleThread))
        .map_err(|source| write_error(cut, source))
}

fn write_meta(
    store: &Store,
    source: &Source<'_>,
    cut: &Cut,
    options: &RestoreOptions,
) -> Result<(), RestoreError> {
    let state = single_node_state(source, store.identity().history(), cut, options).encode();
    GroupStart::new(cut, options)
        .write(store, |out| out.write_all(&state))
        .map_err(|error| write_error(cut, error))
}

fn write_error(cut: &Cut, source: io::Error) -> RestoreError {
    let group = name(cut.group_id());
    RestoreError::Write { group, source }
}

/// The error for a file that was modified after its verification.
fn changed() -> BackupError {
    BackupError::Damaged { detail: "it has changed since it was verified".to_owned() }
}

/// The meta state of the restored cluster, which has one node.
fn single_node_state(
    source: &Source<'_>,
    history: &str,
    cut: &Cut,
    options: &RestoreOptions,
) -> MetaState {
    let state = source.meta;
    let source_id = source.cluster_id;
    let source_cluster = &state.cluster;
    let node_id = options.node_id;
    let info = &options.info;

    let mut removed: BTreeSet<u64> = source_cluster.removed.clone();
    removed.extend(source_cluster.nodes.keys());
    removed.remove(&node_id);

    // Even a copy gives the source's later cursors to other changes.
    let history = HistoryChange {
        id: history.to_owned(),
        replaces: vec![source_id.to_owned()],
        entry: (0, 0, 0),
    };

    // The sinks of the source must not deliver what a copy sells.
    let inherited = source_cluster.earlier_histories.0.as_deref().unwrap_or_default();
    let earlier_histories = match options.purpose {
        RestorePurpose::Replacement => source.history.clone().map(|last| last.after(inherited)),
        RestorePurpose::Copy => None,
    };

    let member = Member { info: info.clone(), duty: Duty::Serves };
    let mut cluster = Cluster {
        revision: source_cluster.revision + 1,
        history: codec::Since(Some(history)),
        restored_from: codec::Since((!options.is_copy()).then(|| source_id.to_owned())),
        primary: codec::Since(None),
        earlier_histories: codec::Since(earlier_histories),
        nodes: BTreeMap::from([(node_id, member)]),
        removed,
        preferred_dc: info.dc.clone(),
        placement: Placement::default(),
    };
    cluster.placement = plan(&cluster.nodes, &cluster.placement, &cluster.preferred_dc, None);

    MetaState {
        versions: state.versions.clone(),
        cluster: Arc::new(cluster),
        // Use the newest protocol at once, because the new cluster has no older node. Otherwise its
        // first records would lack some fields. For example, an order that expires right after the
        // restore would be recorded without its buyer.
        protocol: protocol::NEWEST,
        audit: state.audit.clone(),
        lineage: match options.purpose {
            RestorePurpose::Replacement => {
                state.lineage.restored(replaced(state, source_id, cut).unwrap_or_default())
            }
            RestorePurpose::Copy => LineageRecord::default(),
        },
    }
}

/// The generations that a restore of `state` replaces.
fn replaced(state: &MetaState, source_id: &str, cut: &Cut) -> Option<Replaced> {
    if !source_id.is_empty() {
        return state.lineage.replaced_by_child();
    }

    // The file was written from SQL tables, by `write_state`.
    let end = TablesEnd { history: state.cluster.restored_from.0.clone()?, index: cut.index };
    Some(Replaced { nonces: Vec::new(), rebuilt_from: Some(end) })
}

/// The initial Raft state of a restored group.
struct GroupStart<'a> {
    cut: &'a Cut,
    last: LogId,
    /// The new node, in a term above all earlier terms.
    leader: LeaderId<u64, u64>,
    options: &'a RestoreOptions,
}

impl<'a> GroupStart<'a> {
    fn new(cut: &'a Cut, options: &'a RestoreOptions) -> Self {
        let leader = |term, node_id| LeaderId { term, node_id };
        GroupStart {
            cut,
            last: LogId { leader_id: leader(cut.term, cut.leader), index: cut.index },
            leader: leader(cut.term + 1, options.node_id),
            options,
        }
    }

    /// Writes the snapshot, one membership entry after it, and the matching vote. The membership
    /// contains only the new node.
    fn write(
        &self,
        store: &Store,
        write_state: impl FnOnce(&mut SnapshotWriter) -> io::Result<()>,
    ) -> io::Result<()> {
        let group = self.cut.group_id();
        let node_id = self.options.node_id;
        let nodes = BTreeMap::from([(node_id, self.options.info.clone().into())]);
        let membership =
            Membership::new(vec![BTreeSet::from([node_id])], nodes).map_err(io::Error::other)?;
        let stored = StoredMembership::new(Some(self.last), membership.clone());
        let meta = codec::encode(&(Some(self.last), &stored));

        let snapshots = store.snapshots(group);
        let mut writer = snapshots.create(self.cut.index, &meta).map_err(io::Error::other)?;
        write_state(&mut writer)?;
        writer.flush()?;
        writer.finish().map_err(io::Error::other)?;

        let log = store.log(group).map_err(io::Error::other)?;
        log.purge(self.cut.index, encode_log_id(&self.last)).map_err(io::Error::other)?;

        let index = self.cut.index + 1;
        let entry = Entry {
            log_id: LogId { leader_id: self.leader, index },
            payload: EntryPayload::Membership(membership),
        };
        let vote: Vote<LeaderId<u64, u64>> = Vote { leader_id: self.leader, committed: false };

        let (done, written) = mpsc::channel();
        let appended = done.clone();
        log.save_vote(codec::encode(&vote).into(), Box::new(move |result| drop(done.send(result))));
        log.append(
            index,
            vec![encode_entry(&entry)],
            Box::new(move |result| drop(appended.send(result))),
        );

        for result in [written.recv(), written.recv()] {
            result.map_err(io::Error::other)?.map_err(io::Error::other)?;
        }
        Ok(())
    }
}

impl Restored {
    /// The header of the restored backup.
    pub fn header(&self) -> &Header {
        &self.contents.header
    }

    /// The position of the restored state, as a cursor of the old cluster's change feed.
    pub fn cursor(&self) -> u64 {
        let header = self.header();
        *cursors_of(self.contents.last_cut(header.cuts[0]).index).end()
    }
}

#[cfg(test)]
mod tests {
    use qiang_storage::WriteError;

    use super::*;

    #[test]
    fn a_restore_onto_a_full_disk_advises_to_run_it_again() {
        let parent = tempfile::tempdir().unwrap();
        let options = RestoreOptions {
            data_dir: parent.path().join("new"),
            node_id: 1,
            info: NodeInfo::default(),
            storage: Options { wal_warm_bytes: 0, ..Options::default() },
            purpose: RestorePurpose::Copy,
        };
        let reason = "IO error: No space left on device".into();
        let full = RestoreError::Write {
            group: "sales".to_owned(),
            source: io::Error::other(WriteError::Faulted { reason, must_keep_running: false }),
        };
        let message = create("93f7", &options, |_| Err(full)).unwrap_err().to_string();
        assert!(message.ends_with("run the restore again"), "{message}");
        assert!(!message.contains("restart") && !options.data_dir.exists());
    }
}
