//! Runs openraft's storage test suite against the log store and the sales state machine.
//!
//! The suite applies entries that it never appends, with gaps between them. But snapshots are built
//! by replaying the log. So these tests write every applied entry to a second log, fill the gaps
//! with no-op entries, and let the state machine replay that log.

use std::io;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{OptionalSend, StorageError};
use qiang_engine::executor::SingleThread;
use qiang_storage::{GroupId, GroupLog};
use tempfile::TempDir;

use crate::replication::group::groups::AliveGuard;
use crate::replication::group::site_gate::SiteGate;
use crate::replication::group::state_machine::{Machine, StateMachine, ToSequencer};
use crate::replication::log::log_store::LogStore;
use crate::replication::log::types::{Entry, LogId, StoredMembership, TypeConfig, encode_entry};
use crate::replication::mailbox::Mailbox;
use crate::replication::snapshot::{SnapshotBuilder, SnapshotFile};
use crate::testing::empty_store;

/// A sales state machine that also appends every applied entry to its log.
struct Logged {
    machine: StateMachine,
    log: GroupLog,
}

impl RaftStateMachine<TypeConfig> for Logged {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        self.machine.applied_state().await
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut applied = Vec::new();
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let next = self.log.last_index().map_or(0, |last| last + 1);
            let blank = |index| Entry::new_blank(LogId { index, ..entry.log_id() });
            let gap = (next..entry.index()).map(|index| encode_entry(&blank(index)));
            let values: Vec<Bytes> = gap.chain([encode_entry(&entry)]).collect();
            self.log.append(
                next,
                values,
                Box::new(|written| written.expect("the log takes what follows")),
            );
            applied.push(Ok((entry, responder)));
        }
        self.machine.apply(stream::iter(applied)).await
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.machine.get_snapshot_builder().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        file: SnapshotFile,
    ) -> Result<(), io::Error> {
        self.machine.install_snapshot(meta, file).await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>, io::Error> {
        self.machine.get_current_snapshot().await
    }
}

/// Builds an empty store in a directory of its own.
struct Builder;

impl StoreBuilder<TypeConfig, LogStore, Logged, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, Logged), StorageError<TypeConfig>> {
        let (dir, store) = empty_store();
        let (under_test, replayed) = (GroupId(0), GroupId(1));
        let log = store.log(replayed).expect("a new group's log");
        let mailbox = Mailbox::new();
        let sites = SiteGate::new(mailbox.clone(), std::sync::Arc::default());
        let to_sequencer = ToSequencer {
            node_id: 1,
            mailbox,
            inherited_term: 0,
            growth: std::sync::Arc::default(),
            sites: sites.into(),
            memory: std::sync::Arc::default(),
        };
        let machine = StateMachine {
            executor: std::sync::Arc::new(SingleThread),
            state: Machine::Sales(to_sequencer),
            log: log.clone(),
            snapshots: store.snapshots(replayed),
            applied: None,
            membership: StoredMembership::default(),
            alive_guard: AliveGuard::new().0,
        };
        let under_test = LogStore::new(store.log(under_test).expect("a new group's log"));
        Ok((dir, under_test, Logged { machine, log }))
    }
}

#[test]
fn the_log_store_and_the_state_machine_pass_openrafts_storage_suite() {
    tokio::runtime::Runtime::new()
        .expect("a runtime")
        .block_on(Suite::test_all(Builder))
        .expect("openraft's storage suite passes");
}
