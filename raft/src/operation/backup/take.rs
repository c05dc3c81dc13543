//! Takes a backup on a node that has every group. The shard state is computed by replaying the log
//! from the newest snapshot to the last committed entry, a few shards at a time. The sequencer is
//! not involved, and nothing pauses.
//!
//! Invariants:
//! - The backup contains everything that was committed before it was requested.
//! - A node takes at most one backup at a time.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::time::Duration;

use qiang_engine::executor::SingleThread;
use qiang_storage::{GroupId, Reserve, SnapshotReader, SpaceClaim, node_number};
use tokio::time::{Instant, sleep, timeout};

use super::format::{Cut, Header, Writer};
use super::sales::{self, SalesItem};
use super::source;
use super::source_history;
use crate::base::cluster::state::MetaState;
use crate::base::memory::CopyPermit;
use crate::base::runtime::blocking;
use crate::operation::node::Node;
use crate::replication::flows::compactor::{claim_snapshot_space, make_snapshot};
use crate::replication::group::backup_slot::BackupGuard;
use crate::replication::group::status::GroupStatus;
use crate::replication::log::group_id::{GROUPS, META_GROUP, SALES_GROUP};
use crate::replication::log::types::LogId;
use crate::replication::snapshot::{self, ShardReplay};

/// How long this node may take to catch up with the leaders' commit indexes.
const CATCH_UP_WAIT: Duration = Duration::from_secs(10);

/// How long a backup waits for a running snapshot to release its memory.
const MEMORY_WAIT: Duration = Duration::from_secs(10);

/// Poll interval while waiting to catch up.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Why a backup could not start. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum TakeError {
    #[error("a backup is already being taken from this node: wait until it has finished")]
    Busy,
    #[error("the cluster's first revision is not written yet: try again in a moment")]
    NotFounded,
    #[error(
        "this node holds no replica of {}: take the backup from a node that holds every group{}",
        .missing.join(", "), suggest_nodes(.others)
    )]
    NotHeld {
        /// The groups.
        missing: Vec<String>,
        /// Nodes that have all groups according to the desired state.
        others: Vec<u64>,
    },
    #[error("there is currently no leader with a quorum for {0}: try again")]
    NoLeader(String),
    #[error(
        "this node's replica of {0} is behind and did not catch up in time: use another node, or try again"
    )]
    Behind(String),
    #[error(
        "this node is building a snapshot and has no memory for a backup as well: use another node, or try again"
    )]
    NoMemory,
    #[error("{group}: {source}")]
    Read { group: String, source: io::Error },
}

fn suggest_nodes(others: &[u64]) -> String {
    let others: Vec<String> = others.iter().map(|id| node_number(*id).to_string()).collect();
    if others.is_empty() { String::new() } else { format!(" (node {})", others.join(" or ")) }
}

/// A group's name as it appears in an error message.
fn group_label(group: GroupId) -> String {
    if group == META_GROUP { "the meta group".to_owned() } else { "the shards".to_owned() }
}

fn unreadable(group: GroupId, source: impl Into<io::Error>) -> TakeError {
    TakeError::Read { group: group_label(group), source: source.into() }
}

/// A backup that is ready to be written. Its input files are open, and each group's cut (the last
/// entry to include) is chosen. So its content is fixed, however late it is written.
pub struct Backup {
    header: Header,
    history: String,
    shards: ShardReplay,
    meta: SnapshotReader,
    reserve: Reserve,
    _slot: BackupGuard,
    copy: CopyPermit,
}

/// A writer that fails once the backup's permit is revoked.
struct Revocable<'a, W> {
    out: W,
    copy: &'a CopyPermit,
}

impl<W: Write> Write for Revocable<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.copy.check_not_revoked()?;
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl Node {
    /// Chooses the last log entry to back up for each Raft group, and opens the backup's inputs.
    ///
    /// # Errors
    /// See [`TakeError`].
    pub async fn begin_backup(&self) -> Result<Backup, TakeError> {
        let slot = self.groups().backups.try_take().ok_or(TakeError::Busy)?;

        let until = Instant::now() + CATCH_UP_WAIT;
        while self.cluster().revision == 0 {
            if Instant::now() >= until {
                return Err(TakeError::NotFounded);
            }
            sleep(POLL_INTERVAL).await;
        }

        // Right after a forced recovery, the backup would not show that the cluster waits.
        while self.has_unrecorded_wait() {
            if Instant::now() >= until {
                return Err(TakeError::NoLeader(group_label(META_GROUP)));
            }
            sleep(POLL_INTERVAL).await;
        }

        // An archiver must not follow a generation that has lost.
        if self.groups().shards.permit.is_refused() {
            return Err(TakeError::NoLeader(group_label(SALES_GROUP)));
        }
        self.check_holds_all()?;

        let copy = timeout(MEMORY_WAIT, self.groups().shards.memory.wait_for_copy())
            .await
            .map_err(|_| TakeError::NoMemory)?;

        let history = self.history();
        let commit_indexes = self.catch_up().await?;
        let meta = self.meta_snapshot(commit_indexes[&META_GROUP]).await?;

        let groups = self.groups().clone();
        let cut = commit_indexes[&SALES_GROUP];
        let (shards, sales_cut) = blocking(move || source::open(&groups.store, cut))
            .await
            .and_then(|opened| opened)
            .map_err(|error| unreadable(SALES_GROUP, error))?;
        slot.keep_from(shards.from);

        let meta_cut = snapshot::read_meta(&meta)
            .map_err(|error| unreadable(META_GROUP, error))?
            .last_log_id
            .ok_or_else(|| unreadable(META_GROUP, io::Error::other("its snapshot is empty")))?;
        let cuts = vec![cut_of(SALES_GROUP, sales_cut), cut_of(META_GROUP, meta_cut)];

        let identity = self.store().identity();
        // If a recovery started a new history meanwhile, the cut could belong to the old history or
        // the new one.
        if identity.history() != history {
            return Err(TakeError::NoLeader(group_label(SALES_GROUP)));
        }

        Ok(Backup {
            history,
            header: Header {
                cluster_id: identity.cluster_id,
                incarnation: identity.incarnation,
                node_id: node_number(identity.node_id),
                version: self.options().version.clone(),
                at: self.now(),
                cuts,
            },
            shards,
            meta,
            reserve: self.store().reserve().clone(),
            _slot: slot,
            copy,
        })
    }

    /// Claims disk space for the temporary files of [`Backup::read_sales`]. They are at most about
    /// as large as a snapshot.
    ///
    /// # Errors
    /// If the disk has no room for a snapshot.
    pub async fn claim_space_for_sales(&self) -> io::Result<SpaceClaim> {
        let groups = self.groups().clone();
        blocking(move || claim_snapshot_space(&groups)).await?
    }

    fn has_unrecorded_wait(&self) -> bool {
        let identity = self.store().identity();
        self.groups().meta_state.borrow().lineage.predates_lost_orders(&identity)
    }

    fn check_holds_all(&self) -> Result<(), TakeError> {
        let missing: Vec<GroupId> =
            GROUPS.into_iter().filter(|group| self.groups().raft(*group).is_none()).collect();
        if missing.is_empty() {
            return Ok(());
        }

        let cluster = self.cluster();
        Err(TakeError::NotHeld {
            missing: missing.into_iter().map(group_label).collect(),
            others: cluster.voters().to_vec(),
        })
    }

    fn committed_in(&self, group: GroupId) -> Result<u64, TakeError> {
        let raft =
            self.groups().raft(group).ok_or_else(|| TakeError::Behind(group_label(group)))?;
        Ok(raft
            .with_metrics(|metrics| metrics.local_committed.map_or(0, |committed| committed.index)))
    }

    /// Fetches each group's commit index from the group's leader. Then waits until this node has
    /// committed up to those indexes.
    async fn catch_up(&self) -> Result<BTreeMap<GroupId, u64>, TakeError> {
        let until = Instant::now() + CATCH_UP_WAIT;
        let commit_indexes = self.fetch_commit_indexes(until).await?;
        for (group, commit_index) in &commit_indexes {
            while self.committed_in(*group)? < *commit_index {
                if Instant::now() >= until {
                    return Err(TakeError::Behind(group_label(*group)));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(commit_indexes)
    }

    /// Every group's commit index, as reported by its leader. A leader that accepts writes has
    /// committed an entry of its own term, so it knows all earlier commits.
    async fn fetch_commit_indexes(
        &self,
        until: Instant,
    ) -> Result<BTreeMap<GroupId, u64>, TakeError> {
        loop {
            let survey = self.status().survey().await;
            let mut commit_indexes: BTreeMap<GroupId, u64> = BTreeMap::new();
            for report in survey.into_values().filter_map(|(_, report)| report) {
                for (group, status) in by_group(&report.groups) {
                    if status.leads && status.has_quorum && status.deciding {
                        let index = commit_indexes.entry(group).or_default();
                        *index = status.committed_index.max(*index);
                    }
                }
            }

            let Some(leaderless_group) =
                GROUPS.into_iter().find(|group| !commit_indexes.contains_key(group))
            else {
                return Ok(commit_indexes);
            };
            if Instant::now() >= until {
                return Err(TakeError::NoLeader(group_label(leaderless_group)));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// A snapshot of the meta group that includes at least `index`.
    async fn meta_snapshot(&self, index: u64) -> Result<SnapshotReader, TakeError> {
        let behind = || TakeError::Behind(group_label(META_GROUP));
        let raft = self.groups().raft(META_GROUP).ok_or_else(behind)?;

        let applied =
            || raft.with_metrics(|metrics| metrics.last_applied.map_or(0, |last| last.index));
        let until = Instant::now() + CATCH_UP_WAIT;
        while applied() < index {
            if Instant::now() >= until {
                return Err(behind());
            }
            sleep(POLL_INTERVAL).await;
        }

        let bytes = self.groups().meta_state.borrow().encode().len() as u64;
        make_snapshot(self.groups(), META_GROUP, &raft, bytes)
            .await
            .map_err(|error| unreadable(META_GROUP, io::Error::other(error)))?;

        let snapshots = self.store().snapshots(META_GROUP);
        blocking(move || snapshots.newest_good())
            .await
            .map_err(|error| unreadable(META_GROUP, error))?
            .map_err(|error| unreadable(META_GROUP, io::Error::other(error)))?
            .filter(|snapshot| snapshot.index() >= index)
            .ok_or_else(|| unreadable(META_GROUP, io::Error::other("its snapshot is gone")))
    }
}

/// Picks one status per group from a node's report. All shards report the same Raft status.
fn by_group(statuses: &[GroupStatus]) -> impl Iterator<Item = (GroupId, &GroupStatus)> {
    let status = |group: GroupId| Some((group, statuses.get(usize::from(group.0))?));
    GROUPS.into_iter().filter_map(status)
}

fn cut_of(group: GroupId, log_id: LogId) -> Cut {
    Cut {
        group: group.0,
        index: log_id.index,
        term: log_id.leader_id.term,
        leader: log_id.leader_id.node_id,
    }
}

impl Backup {
    /// The id of the change feed that the backup's cut belongs to.
    pub fn history(&self) -> &str {
        &self.history
    }

    /// Passes the promotions, and optionally the orders, to `visit` instead of writing a backup.
    /// Blocks on the disk.
    ///
    /// # Errors
    /// If a log or snapshot cannot be read, a temporary file cannot be written, or `visit` fails.
    pub fn read_sales(
        mut self,
        with_orders: bool,
        mut visit: impl FnMut(SalesItem<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        sales::read(&mut self.shards, &self.reserve, with_orders, |item| {
            self.copy.check_not_revoked()?;
            visit(item)
        })
    }

    /// Writes the whole backup. Blocks on the disk and on `out`.
    ///
    /// # Errors
    /// If a log or snapshot cannot be read, or if writing to `out` fails. The partial output is not
    /// a valid backup.
    pub fn write(mut self, out: impl Write) -> io::Result<()> {
        let copy = &self.copy;
        let mut writer = Writer::begin(Revocable { out, copy }, &self.header)?;

        self.shards.save(&SingleThread, |_| Ok(&mut writer))?;
        writer.end_group()?;
        if source_history::needs_record(&self.header) {
            let mut bytes = Vec::new();
            self.meta.read_to_end(&mut bytes)?;
            let mut meta = MetaState::decode(&bytes).map_err(io::Error::other)?;
            source_history::record(&mut meta, &self.history);
            writer.write_all(&meta.encode())?;
        } else {
            io::copy(&mut self.meta, &mut writer)?;
        }
        writer.end_group()?;

        writer.finish()?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
