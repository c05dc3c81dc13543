//! openraft's log storage on top of `qiang_storage`. It keeps no copy of the log's state.
//!
//! Invariant: nothing here blocks the thread, because the node's other tasks run on it too. If the
//! disk hangs, the writer's queue fills up and only Raft waits.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::alias::VoteOf;
use openraft::{LogState, OptionalSend, RaftLogReader};
use qiang_engine::codec;
use qiang_storage::{GroupLog, WriteError};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::replication::log::election_hold::ElectionHold;
use crate::replication::log::types::{
    Entry, LogId, TypeConfig, decode_entry, decode_log_id, encode_entry,
};

/// Bytes of entries handed to replication or apply at once.
const READ_BYTES_MAX: usize = 1 << 20;

/// Poll interval while the writer's queue is full.
const CAPACITY_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The log of one group as openraft sees it.
#[derive(Clone)]
pub struct LogStore {
    log: GroupLog,
    /// Set in the store that Raft writes to.
    election_hold: Option<ElectionHold>,
}

impl LogStore {
    pub fn new(log: GroupLog) -> Self {
        LogStore { log, election_hold: None }
    }

    /// Makes each vote that Raft stores start or end this hold.
    pub fn with_election_hold(self, hold: ElectionHold) -> Self {
        LogStore { election_hold: Some(hold), ..self }
    }

    /// The last entry that Raft has purged.
    pub fn floor(&self) -> io::Result<Option<LogId>> {
        self.log.floor().map(|(_, marker)| decode("the purge marker", &marker)).transpose()
    }

    /// The id of the last entry, or of the last purged entry if the log is empty.
    pub fn last(&self) -> io::Result<Option<LogId>> {
        let Some(index) = self.log.last_index() else {
            return self.floor();
        };

        let last = self.id_at(index)?;
        let missing = || io::Error::other(format!("log entry {index} is missing"));
        last.ok_or_else(missing).map(Some)
    }

    /// The id of the entry at `index`, if the log has it.
    pub fn id_at(&self, index: u64) -> io::Result<Option<LogId>> {
        let values = self.log.read(index, index + 1, 1).map_err(io::Error::other)?;
        values.first().map(|value| decode_log_id(index, value)).transpose()
    }

    /// The entry at `index`, if the log has it.
    pub fn entry_at(&self, index: u64) -> io::Result<Option<Entry>> {
        Ok(self.read(index, index + 1, 1)?.pop())
    }

    /// The index of the last stored entry.
    pub fn last_index(&self) -> Option<u64> {
        self.log.last_index()
    }

    /// The index at which the legacy logs were merged into this one, if they were. Up to there, the
    /// same index named a different entry in each log.
    pub fn merged_at(&self) -> Option<u64> {
        self.log.joined_up_to()
    }

    /// The last log id that this node had when it left the group.
    pub fn tombstone(&self) -> io::Result<Option<LogId>> {
        self.log.tombstone().map(|marker| decode("the tombstone", &marker)).transpose()
    }

    /// The last entry that this node knows to be committed.
    pub fn committed(&self) -> io::Result<Option<LogId>> {
        self.log.committed().map(|(_, marker)| decode("the committed marker", &marker)).transpose()
    }

    /// Whether this node has ever stored anything for the group.
    pub fn has_any_state(&self) -> bool {
        let log = &self.log;
        !log.is_empty() || log.vote().is_some() || log.tombstone().is_some()
    }

    /// The vote as last saved.
    pub fn vote(&self) -> io::Result<Option<VoteOf<TypeConfig>>> {
        self.log.vote().map(|vote| decode("the stored vote", &vote)).transpose()
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let values = self.log.read(from, to, bytes_max).map_err(io::Error::other)?;
        values.iter().zip(from..).map(|(value, index)| decode_entry(index, value)).collect()
    }

    /// Waits until all earlier writes to the store, of any group, are durable.
    pub async fn wait_until_durable(&self) -> io::Result<()> {
        self.write_durably(|done| self.log.append(0, Vec::new(), done)).await
    }

    /// Waits until the store can accept a write without blocking.
    async fn wait_for_capacity(&self) {
        while !self.log.has_queue_capacity() {
            sleep(CAPACITY_POLL_INTERVAL).await;
        }
    }

    /// Submits a write and waits until it is durable.
    pub async fn write_durably(
        &self,
        write: impl FnOnce(qiang_storage::WriteCallback),
    ) -> io::Result<()> {
        self.wait_for_capacity().await;

        let (sender, receiver) = oneshot::channel();
        write(Box::new(move |result: Result<(), WriteError>| {
            // The receiver is gone only if the group is being shut down.
            let _ = sender.send(result);
        }));

        let closed = |_| io::Error::other("the store was closed before the write was durable");
        receiver.await.map_err(closed)?.map_err(io::Error::other)
    }
}

/// Encodes a log id for storage as the last purged entry or the last committed entry.
pub fn encode_log_id(log_id: &LogId) -> Bytes {
    Bytes::from(codec::encode(log_id))
}

fn decode<T: serde::de::DeserializeOwned>(what: &str, bytes: &[u8]) -> io::Result<T> {
    codec::decode(bytes)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("{what}: {error}")))
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(to) => *to,
            Bound::Unbounded => u64::MAX,
        };

        // Entries that Raft has purged stay on disk for readers of the change feed. Raft must not
        // see them.
        let above_floor = self.log.floor().map_or(0, |(floor, _)| floor + 1);
        let mut next = from.max(above_floor).max(self.log.first_index().unwrap_or(0));

        let mut entries = Vec::new();
        while next < to {
            let read = self.read(next, to, READ_BYTES_MAX)?;
            if read.is_empty() {
                // Fail if the store has a fault. Raft may read entries to apply them before it
                // learns that the store refused to append them. It would then mistake a partial
                // list for the complete one.
                self.log.check_fault().map_err(io::Error::other)?;
                break;
            }

            next += read.len() as u64;
            entries.extend(read);
        }

        Ok(entries)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end, READ_BYTES_MAX)
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<TypeConfig>>, io::Error> {
        self.vote()
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    /// Raft calls this at startup, and then assumes that the whole log is durable. The previous
    /// Raft instance may have left unsynced writes, so this method waits until they are durable.
    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        self.wait_until_durable().await?;
        Ok(LogState { last_purged_log_id: self.floor()?, last_log_id: self.last()? })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<TypeConfig>) -> Result<(), io::Error> {
        let encoded = Bytes::from(codec::encode(vote));
        let store = self.write_durably(|done| self.log.save_vote(encoded, done));
        match &self.election_hold {
            Some(hold) => hold.while_storing(vote.committed, store).await,
            None => store.await,
        }
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some(committed) = committed {
            self.log.save_committed(committed.index, encode_log_id(&committed));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        self.committed()
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut first = None;
        let encode = |entry: Entry| {
            first.get_or_insert(entry.index());
            encode_entry(&entry)
        };
        let values: Vec<Bytes> = entries.into_iter().map(encode).collect();
        let first = first.unwrap_or_default();

        self.wait_for_capacity().await;
        self.log.append(
            first,
            values,
            Box::new(|result| callback.io_completed(result.map_err(io::Error::other))),
        );
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.wait_for_capacity().await;
        self.log.truncate_after(last.map(|last| last.index)).map_err(io::Error::other)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.wait_for_capacity().await;
        self.log.purge(log_id.index, encode_log_id(&log_id)).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::thread;

    use openraft::type_config::TypeConfigExt;
    use qiang_storage::{GroupId, Identity, Options, SimulatedDisk, Store};
    use tokio::task::yield_now;

    use super::*;
    use crate::testing::log_id;

    fn store_on_a_full_disk() -> (tempfile::TempDir, Store) {
        let dir = tempfile::tempdir().expect("a directory");
        let (disk, identity) = (SimulatedDisk::new(), Identity::new("tested", 1, 16));
        let store = Store::open_simulated(dir.path(), &disk, &identity, &Options::default());
        let store = store.expect("a new store");
        store.log(GroupId(0)).expect("a log");
        disk.set_full(true);
        (dir, store)
    }

    #[tokio::test]
    async fn an_append_that_a_full_disk_refused_is_not_acknowledged() {
        let (_dir, store) = store_on_a_full_disk();
        let mut log = LogStore::new(store.log(GroupId(0)).expect("a log"));
        let (sender, outcome) = TypeConfig::oneshot();
        let queued = log.append([Entry::new_blank(log_id(0))], IOFlushed::signal(sender));
        queued.await.expect("the append is queued");
        store.simulated_sync(&store.simulated_write().expect("a batch"));

        let outcome = outcome.await.expect("the callback has run");
        let error = outcome.expect_err("nothing was stored").to_string();
        assert!(error.contains("No space left on device"), "{error}");
    }

    #[tokio::test]
    async fn entries_that_a_full_disk_refused_are_an_error_and_not_an_empty_result() {
        let (_dir, store) = store_on_a_full_disk();
        let log = store.log(GroupId(0)).expect("a log");
        let append = |index| log.append(index, vec![Bytes::from_static(b"x")], Box::new(drop));
        append(0);
        store.simulated_sync(&store.simulated_write().expect("a batch"));
        append(1);

        let read = LogStore::new(log.clone()).try_get_log_entries(1..2).await;
        let error = read.expect_err("entry 1 was never stored").to_string();
        assert!(error.contains("No space left on device"), "{error}");
    }

    #[test]
    fn a_hanging_disk_blocks_only_raft() {
        let dir = tempfile::tempdir().expect("a directory");
        let options = Options { queue_operations_max: 2, wal_warm_bytes: 0, ..Options::default() };
        let identity = Identity::new("tested", 1, 16);
        let store = Store::open(dir.path(), &identity, &options).expect("a new store");
        let log = store.log(GroupId(0)).expect("a log");
        // Block the writer until the test releases it.
        let (let_go, hangs) = channel::<()>();
        let hang = move |_| {
            // The channel closes when the writer is released.
            let _ = hangs.recv();
        };
        log.append(0, Vec::new(), Box::new(hang));
        let (told, is_told) = channel();
        let node = thread::spawn(move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_time().build().expect("a runtime");
            runtime.block_on(async {
                let log = LogStore::new(log);
                let writes = (0..8).map(|_| {
                    let log = log.clone();
                    tokio::spawn(async move { log.wait_until_durable().await })
                });
                let writes: Vec<_> = writes.collect();
                yield_now().await;
                told.send("other tasks still run").expect("the test is receiving");
                for write in writes {
                    write.await.expect("no panic").expect("it is durable");
                }
            });
        });
        let received = is_told.recv_timeout(Duration::from_secs(10));
        drop(let_go);
        node.join().expect("no panic");
        assert_eq!(received, Ok("other tasks still run"));
    }
}
