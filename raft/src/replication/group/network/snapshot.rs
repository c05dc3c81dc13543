//! Sends a snapshot to a follower in chunks.
//!
//! Invariant: the sender verifies its snapshot file after a read error, and after the follower has
//! failed to install the snapshot. A damaged file is quarantined: it is renamed, so that it is not
//! used again.
//!
//! Invariant: a snapshot is not sent again while the follower is loading it, however long that
//! takes. Only the request to install it is repeated.

use std::fs::File;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{NetworkError, RPCError, StreamingError};
use openraft::raft::SnapshotResponse;
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use qiang_storage::SnapshotReader;
use tokio::time::{Instant, sleep};

use super::{BACKOFF, RaftConnection, response};
use crate::base::peer::CallError;
use crate::base::peer::rpc::MessageKind;
use crate::base::runtime::{blocking, capacity, in_background};
use crate::replication::group::messages::{SnapshotChunk, SnapshotInstall};
use crate::replication::log::types::TypeConfig;
use crate::replication::snapshot::SnapshotFile;

/// Size of a chunk in KiB. The next chunk is sent after the previous one is acknowledged.
const SNAPSHOT_CHUNK_KIB: usize = 1024;

const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of one request to install a snapshot. The installation itself may take longer.
const SNAPSHOT_INSTALL_TIMEOUT: Duration = Duration::from_mins(2);

/// How long a follower that is loading a snapshot may be unreachable before the transfer fails.
const RECONNECT_WITHIN: Duration = Duration::from_secs(30);

/// A snapshot file that is being sent. Newer snapshots may replace it meanwhile. Closing it then
/// frees its disk space, which is too slow for Raft's thread.
struct OutgoingFile(Option<File>);

impl OutgoingFile {
    fn read_chunk(&self, bytes_max: u64) -> std::io::Result<Vec<u8>> {
        let file = self.0.as_ref().expect("only `drop` takes the file");
        let mut bytes = Vec::new();
        file.take(bytes_max).read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

impl Drop for OutgoingFile {
    fn drop(&mut self) {
        let file = self.0.take();
        in_background(|| drop(file));
    }
}

impl RaftConnection {
    /// Sends a snapshot file one chunk at a time, then requests its installation.
    pub(super) async fn send_snapshot(
        &self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let path = snapshot.snapshot.path.clone();
        let to_error = |error: std::io::Error| StreamingError::from(NetworkError::new(&error));
        let (file, file_bytes) = blocking(move || SnapshotReader::open_for_sending(&path))
            .await
            .flatten()
            .map_err(to_error)?;
        let file = Arc::new(OutgoingFile(Some(file)));

        let index = snapshot.snapshot.index;
        let chunk_bytes = (capacity(SNAPSHOT_CHUNK_KIB) << 10) as u64;
        let mut offset = 0;

        loop {
            let chunk_bytes = (file_bytes - offset).min(chunk_bytes);
            let shared_file = file.clone();
            let bytes = match blocking(move || shared_file.read_chunk(chunk_bytes)).await.flatten()
            {
                Ok(bytes) => bytes,
                Err(error) => {
                    quarantine_if_damaged(snapshot.snapshot).await.map_err(to_error)?;
                    return Err(to_error(error));
                }
            };

            if bytes.is_empty() {
                break;
            }

            let length = bytes.len() as u64;
            let chunk = SnapshotChunk { index, offset, bytes: bytes.into() };
            self.request::<()>(MessageKind::SnapshotChunk, &chunk, SNAPSHOT_CHUNK_TIMEOUT)
                .await
                .map_err(streaming)?;
            offset += length;
        }

        let install = SnapshotInstall { vote, meta: snapshot.meta, index, bytes: offset };
        drop(file);
        let result = self.install(&install).await;
        if result.is_err() {
            // The cause may be a damaged file.
            quarantine_if_damaged(snapshot.snapshot).await.map_err(to_error)?;
        }
        result.map_err(streaming)
    }

    /// Requests the installation until the follower responds. A follower that no longer has the
    /// snapshot, for example after a restart, responds with an error.
    async fn install(
        &self,
        install: &SnapshotInstall,
    ) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut reached_at = Instant::now();
        loop {
            let call = self.call(self.class, MessageKind::SnapshotInstall, install);
            match call.with_timeout(SNAPSHOT_INSTALL_TIMEOUT).await {
                Err(CallError::Broken | CallError::TimedOut) => reached_at = Instant::now(),
                Err(CallError::NotSent(_)) if reached_at.elapsed() < RECONNECT_WITHIN => {}
                received => return response(received),
            }
            sleep(BACKOFF).await;
        }
    }
}

async fn quarantine_if_damaged(file: SnapshotFile) -> std::io::Result<()> {
    blocking(move || file.quarantine_if_damaged()).await?
}

fn streaming(error: RPCError<TypeConfig>) -> StreamingError<TypeConfig> {
    match error {
        RPCError::Timeout(error) => error.into(),
        RPCError::Unreachable(error) => error.into(),
        RPCError::Network(error) => error.into(),
        RPCError::RemoteError(error) => StreamingError::from(NetworkError::new(&error)),
    }
}
