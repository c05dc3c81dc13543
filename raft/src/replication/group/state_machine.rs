//! openraft's state machine for both Raft groups. It handles committed entries and snapshots.
//!
//! Entries of the sales group are passed to the sequencer in order, through the site gate. So for
//! that group, "applied" only means delivered to that gate. Entries of the meta group (cluster
//! settings and membership) are applied directly.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{PayloadOf, SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, OptionalSend};
use qiang_engine::ChangeSet;
use qiang_engine::executor::Executor;
use qiang_engine::sites::SiteSwitch;
use qiang_storage::{GroupLog, SnapshotDir};

use crate::base::cluster::state::{EntryOutcome, MetaState};
use crate::base::memory::MemoryBudget;
use crate::base::runtime::blocking;
use crate::replication::group::groups::AliveGuard;
use crate::replication::group::meta_machine::MetaMachine;
use crate::replication::group::site_gate::SiteGate;
use crate::replication::log::types::{LogId, Payload, StoredMembership, TypeConfig};
use crate::replication::mailbox::{LogEvent, Mailbox};
use crate::replication::snapshot::{self, SnapshotBuilder, SnapshotFile, SnapshotGrowth};

/// The state machine of a group as openraft sees it.
pub struct StateMachine {
    pub state: Machine,
    pub log: GroupLog,
    pub snapshots: SnapshotDir,
    /// Runs the actors that load or build a snapshot.
    pub executor: Arc<dyn Executor>,
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
    #[expect(dead_code, reason = "it is there to be dropped")]
    pub alive_guard: AliveGuard,
}

/// The owner of the state that a group's entries change.
pub enum Machine {
    /// The sequencer owns the state of all shards.
    Sales(ToSequencer),
    /// The state machine owns the meta state itself.
    Meta(Box<MetaMachine>),
}

/// Delivers committed entries to the sequencer.
pub struct ToSequencer {
    pub node_id: u64,
    pub mailbox: Mailbox,
    /// The term of the stored vote when this Raft instance started. Entries up to that term were
    /// not proposed by this instance, even if they carry this node's id.
    pub inherited_term: u64,
    pub growth: Arc<SnapshotGrowth>,
    pub sites: Arc<SiteGate>,
    pub(crate) memory: Arc<MemoryBudget>,
}

impl ToSequencer {
    async fn deliver(&self, log_id: LogId, payload: PayloadOf<TypeConfig>) -> io::Result<()> {
        self.mailbox.wait_for_log_capacity().await;

        let LogId { leader_id, index } = log_id;
        let is_own = leader_id.node_id == self.node_id && leader_id.term > self.inherited_term;
        let event = match payload {
            EntryPayload::Normal(Payload(bytes)) => self.normal_event(index, bytes)?,
            EntryPayload::Blank => LogEvent::Blank { index, leader: is_own.then_some(log_id) },
            EntryPayload::Membership(_) => LogEvent::Other { index },
        };

        self.sites.deliver(log_id, event, is_own);
        Ok(())
    }

    fn normal_event(&self, index: u64, bytes: Bytes) -> io::Result<LogEvent> {
        self.growth.on_applied(ChangeSet::long_bytes(&bytes));

        let to_error = |error| io::Error::other(format!("sales log entry {index}: {error}"));
        let switch = SiteSwitch::decode(&bytes).map_err(to_error)?;
        Ok(match switch.map(Box::new) {
            Some(switch) => LogEvent::Switch { index, switch },
            None => LogEvent::ChangeSet { index, bytes },
        })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let log_id = entry.log_id();
            if let EntryPayload::Membership(membership) = &entry.payload {
                self.membership = StoredMembership::new(Some(log_id), membership.clone());
            }

            let outcome = match &mut self.state {
                Machine::Sales(sequencer) => {
                    sequencer.deliver(log_id, entry.payload).await?;
                    EntryOutcome::Done(log_id.index)
                }
                Machine::Meta(meta) => meta.apply(log_id.index, entry.payload)?,
            };

            self.applied = Some(log_id);
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }

        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let builder = self.get_snapshot_builder().await;
        Some(if force { builder } else { builder.already_written() })
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            log: self.log.clone(),
            snapshots: self.snapshots.clone(),
            executor: self.executor.clone(),
            last_log_id: self.applied,
            is_written: false,
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        file: SnapshotFile,
    ) -> Result<(), io::Error> {
        let log = self.log.clone();
        let snapshots = self.snapshots.clone();
        let index = file.index;

        match &mut self.state {
            Machine::Sales(sequencer) => {
                // The memory budget has room for the load's buffers, but not for all shards twice.
                let _copy = sequencer.memory.wait_for_raft_copy().await;
                if self.applied.is_some() {
                    sequencer.sites.unload().await;
                }

                let executor = self.executor.clone();
                let load = move |mut reader| {
                    let mut replica = snapshot::load(&mut reader, &*executor)?;
                    replica.build_filters(&*executor);
                    Ok(replica)
                };
                let import = move || snapshot::import(&log, &snapshots, &file, load);
                let replica = Box::new(blocking(import).await??);

                let shards_bytes = replica.shards().map(|shard| shard.heap_bytes() as u64).sum();
                sequencer.growth.on_loaded(index, shards_bytes);
                sequencer.sites.deliver_snapshot(meta.last_log_id, index, replica);
            }

            Machine::Meta(meta) => {
                let import = move || snapshot::import(&log, &snapshots, &file, MetaState::read);
                meta.replace(blocking(import).await??);
            }
        }

        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>, io::Error> {
        let snapshots = self.snapshots.clone();
        if let Some(intact) = blocking(move || snapshot::current(&snapshots)).await?? {
            return Ok(Some(intact));
        }

        // The snapshot may have to be rebuilt, which copies the shards.
        let _copy = match &self.state {
            Machine::Sales(sequencer) => Some(sequencer.memory.wait_for_raft_copy().await),
            Machine::Meta(_) => None,
        };
        let builder = self.get_snapshot_builder().await;
        blocking(move || builder.current()).await?
    }
}
