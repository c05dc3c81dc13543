//! Receives a snapshot in chunks, and installs it.
//!
//! Invariant: Raft gets only a snapshot file that is complete and verified. A repeated request to
//! install a snapshot waits for the first one, and gets its response.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use openraft::Snapshot;
use openraft::raft::SnapshotResponse;
use openraft::type_config::alias::VoteOf;
use qiang_storage::{GroupId, INCOMING};

use super::{decode, error_text};
use crate::base::peer::rpc::GroupMessage;
use crate::base::runtime::{blocking, in_background, random_u64};
use crate::operation::control::log_comparison::check_snapshot_sender;
use crate::operation::node::Node;
use crate::replication::flows::compactor::disk_need;
use crate::replication::group::messages::{SnapshotChunk, SnapshotInstall};
use crate::replication::log::group_id::SALES_GROUP;
use crate::replication::log::types::{LogId, TypeConfig};
use crate::replication::snapshot::SnapshotFile;

/// Snapshots that are being received, by sender and group.
pub(super) type Transfers = Arc<Mutex<BTreeMap<(u64, u16), Arc<IncomingSnapshot>>>>;

/// The last successful installation of each group. The lock is held during an installation.
#[derive(Default)]
pub(super) struct Installations {
    sales: tokio::sync::Mutex<Option<Installation>>,
    meta: tokio::sync::Mutex<Option<Installation>>,
}

struct Installation {
    /// The leader's vote and the snapshot's last entry.
    request: (VoteOf<TypeConfig>, Option<LogId>),
    /// The vote in the response.
    response: VoteOf<TypeConfig>,
}

/// A snapshot file that is being received. Each transfer has a unique file name, so a restarted
/// transfer cannot overwrite a file that is being installed.
pub(super) struct IncomingSnapshot {
    path: PathBuf,
    index: u64,
    /// The number of bytes received so far.
    written: Mutex<u64>,
}

impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        // Deleting a large file is slow. An installed snapshot was moved away, so ignore errors.
        let path = std::mem::take(&mut self.path);
        in_background(|| drop(std::fs::remove_file(path)));
    }
}

pub(super) async fn receive_chunk(
    node: &Node,
    transfers: Transfers,
    from: u64,
    payload: &[u8],
) -> Result<(), String> {
    let GroupMessage { group, what } = decode::<GroupMessage<SnapshotChunk>>(payload)?;
    if what.offset == 0 {
        check_snapshot_sender(node.groups(), GroupId(group), from).await?;
    }

    let groups = node.groups().clone();
    let store_chunk = move || {
        let store = &groups.store;
        // A snapshot must not use the disk space that is reserved for the log.
        let chunk_bytes = what.bytes.len() as u64;
        let need = disk_need(&groups);
        if store.disk_free_bytes()? < chunk_bytes + need.log_bytes {
            let mut transfers = transfers.lock().unwrap_or_else(PoisonError::into_inner);
            transfers.remove(&(from, group));
            return Err(io::Error::other("no space for a snapshot"));
        }

        let _claim = store.reserve().claim(chunk_bytes + need.flush_bytes);
        let dir = store.dir().join(INCOMING);
        write_chunk(&dir, &transfers, (from, group), &what)?;

        if GroupId(group) == SALES_GROUP {
            let bytes = what.offset + what.bytes.len() as u64;
            groups.snapshot_progress.on_received(bytes, store);
        }
        Ok(())
    };

    blocking(store_chunk).await.and_then(|stored| stored).map_err(error_text)
}

fn write_chunk(
    dir: &Path,
    transfers: &Transfers,
    key: (u64, u16),
    chunk: &SnapshotChunk,
) -> io::Result<()> {
    let lock = || transfers.lock().unwrap_or_else(PoisonError::into_inner);

    // The first chunk starts a new transfer. It replaces the sender's earlier one for this group.
    if chunk.offset == 0 {
        std::fs::create_dir_all(dir)?;
        let path = dir.join(format!("{}-{}-{:x}.part", key.0, key.1, random_u64()));
        File::create(&path)?;
        lock().insert(
            key,
            Arc::new(IncomingSnapshot { path, index: chunk.index, written: Mutex::new(0) }),
        );
    }

    let transfer = lock().get(&key).cloned();
    let transfer = transfer
        .filter(|transfer| transfer.index == chunk.index)
        .ok_or_else(|| io::Error::other("no such snapshot is being received"))?;

    let mut written = transfer.written.lock().unwrap_or_else(PoisonError::into_inner);
    if *written != chunk.offset {
        return Err(io::Error::other(format!(
            "byte {} was expected, not {}",
            *written, chunk.offset
        )));
    }

    // Sync each chunk. One large sync at the end would stall the log's syncs on the same disk.
    // Close the file again, because the last close of a deleted file does the work of deleting it.
    let appended = File::options().append(true).open(&transfer.path).and_then(|mut file| {
        file.write_all(&chunk.bytes)?;
        file.sync_data()
    });
    if let Err(error) = appended {
        // The disk may be full. Delete the partial file to free its space.
        lock().remove(&key);
        return Err(error);
    }

    *written += chunk.bytes.len() as u64;
    Ok(())
}

pub(super) async fn install(
    node: &Node,
    transfers: &Transfers,
    installations: &Installations,
    from: u64,
    payload: &[u8],
) -> Result<SnapshotResponse<TypeConfig>, String> {
    let GroupMessage { group, what } = decode::<GroupMessage<SnapshotInstall>>(payload)?;

    let received = {
        let mut transfers = transfers.lock().unwrap_or_else(PoisonError::into_inner);
        transfers.remove(&(from, group))
    };
    let is_complete = |transfer: &Arc<IncomingSnapshot>| {
        let written = transfer.written.lock().unwrap_or_else(PoisonError::into_inner);
        transfer.index == what.index && *written == what.bytes
    };
    let received = received.filter(is_complete);

    let is_sales = GroupId(group) == SALES_GROUP;
    let mut latest =
        if is_sales { installations.sales.lock().await } else { installations.meta.lock().await };
    let request = (what.vote, what.meta.last_log_id);

    // Without a complete file, only a repeat of the last successful request succeeds.
    let Some(received) = received else {
        let earlier = latest.as_ref().filter(|installation| installation.request == request);
        let earlier = earlier.ok_or("the snapshot was not received completely")?;
        return Ok(SnapshotResponse::new(earlier.response));
    };

    let installed = load(node, transfers, group, what, &received).await;
    if is_sales {
        node.groups().snapshot_progress.on_end();
    }

    let response = installed.as_ref().ok().map(|response| response.vote);
    *latest = response.map(|response| Installation { request, response });
    installed
}

/// Verifies a complete file, and passes it to Raft.
async fn load(
    node: &Node,
    transfers: &Transfers,
    group: u16,
    request: SnapshotInstall,
    received: &IncomingSnapshot,
) -> Result<SnapshotResponse<TypeConfig>, String> {
    let last = request.meta.last_log_id;
    let raft = node.groups().get_or_start(GroupId(group)).await.map_err(error_text)?;
    node.groups().check_snapshot(GroupId(group), &request.vote, last)?;

    // Verify the file first, because Raft would stop the group on a damaged snapshot.
    let snapshots = node.store().snapshots(GroupId(group));
    let path = received.path.clone();
    let verified = blocking(move || snapshots.verify(&path).map(drop)).await;
    verified.map_err(error_text)?.map_err(error_text)?;

    let snapshot = SnapshotFile { index: request.index, path: received.path.clone() };
    let snapshot = Snapshot { meta: request.meta, snapshot };
    let leader = request.vote;
    let installed = raft.install_full_snapshot(request.vote, snapshot).await.map_err(error_text)?;

    if installed.vote == leader {
        node.groups().record_leader_contact(GroupId(group));
        // Unfinished transfers from earlier leaders will never complete.
        let mut transfers = transfers.lock().unwrap_or_else(PoisonError::into_inner);
        transfers.retain(|(_, other), _| *other != group);
    }

    Ok(installed)
}
