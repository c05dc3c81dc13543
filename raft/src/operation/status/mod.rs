//! A node's status: what it reports about itself, and what it learns from the reports of others.

pub mod event_log;
pub mod readers;
pub mod redundancy;
pub mod replica_comparison;
mod report;
mod self_check;
pub mod sites;
pub mod survey;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use qiang_engine::UnixMs;
use qiang_storage::{GroupLog, node_number};

use self::readers::KnownReaders;
use self::redundancy::CertificateSource;
use self::replica_comparison::DifferingReplicas;
use self::self_check::ReloadSource;
use self::sites::Confirmation;
use crate::base::peer::Exclusion;
use crate::operation::lineage::{Lineage, LineageState, LineageStatus, Replacement};
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::group::groups::Groups;
use crate::replication::log::group_id::GROUPS;

/// Reports the status of a node.
pub struct Reporter {
    pub(crate) groups: Arc<Groups>,
    clock: AgreedTime,
    lineage: Arc<Lineage>,
    confirmation: Arc<Confirmation>,
    sales_log: GroupLog,
    /// The version of the binary.
    version: String,
    started_at: UnixMs,
    draining: AtomicBool,
    certificates: OnceLock<CertificateSource>,
    sinks: KnownReaders,
    archivers: KnownReaders,
    archives_without_base: KnownReaders,
    reloads: OnceLock<ReloadSource>,
    settings: OnceLock<BTreeMap<String, String>>,
    differing_replicas: Mutex<Option<DifferingReplicas>>,
}

impl Reporter {
    pub(crate) fn new(
        groups: Arc<Groups>,
        clock: AgreedTime,
        lineage: Arc<Lineage>,
        confirmation: Arc<Confirmation>,
        sales_log: GroupLog,
        version: String,
    ) -> Self {
        Reporter {
            started_at: clock.now(),
            groups,
            clock,
            lineage,
            confirmation,
            sales_log,
            version,
            draining: AtomicBool::new(false),
            certificates: OnceLock::new(),
            sinks: KnownReaders::default(),
            archivers: KnownReaders::default(),
            archives_without_base: KnownReaders::default(),
            reloads: OnceLock::new(),
            settings: OnceLock::new(),
            differing_replicas: Mutex::default(),
        }
    }

    /// The sinks that report to this node.
    pub fn sinks(&self) -> &KnownReaders {
        &self.sinks
    }

    /// The agreed time, or the earlier time if two equal groups of clocks disagree.
    pub(crate) fn earliest_now(&self) -> UnixMs {
        let uncertainty_ms = self.clock.uncertainty_ms();
        UnixMs(self.clock.now().0.saturating_sub(uncertainty_ms))
    }

    /// The archivers that report to this node.
    pub fn archivers(&self) -> &KnownReaders {
        &self.archivers
    }

    /// Whether the node is shutting down.
    pub fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Acquire)
    }

    pub(crate) fn set_draining(&self) {
        self.draining.store(true, Ordering::Release);
    }

    /// The number of the voter without which this node elects no leader, because only that voter is
    /// known to have some committed entries. It is set only once the wait has lasted.
    pub fn awaited_voter(&self) -> Option<u64> {
        let awaited_in = |group| self.groups.vote_guard(group).awaited_voter();
        GROUPS.into_iter().find_map(awaited_in).map(node_number)
    }

    /// This node's generation, and the others that it knows. `None` while it has none.
    pub fn generations(&self) -> Option<LineageStatus> {
        self.lineage.status()
    }

    /// Set if this node's generation replaces another, even before the node has learned its own.
    pub fn replacement(&self) -> Option<Replacement> {
        self.lineage.read(LineageState::replacement)
    }

    /// If another generation sells instead of this one: a message that names it.
    pub(crate) fn superseded(&self) -> Option<String> {
        self.generations()?.refusal(self.groups.store.dir())
    }

    /// If a peer's handshake has excluded this node: the peer's reason. When three generations
    /// meet, a recovered one can exclude this one without any verdict, and then neither sells.
    pub(crate) fn excluded(&self) -> Option<String> {
        let credentials = self.groups.peers.credentials();
        let why = credentials.fenced()?;

        let is_superseded = matches!(credentials.exclusion(), Some(Exclusion::SupersededBy(_)));
        if is_superseded && !self.lineage.read(LineageState::reversals).is_empty() {
            return Some(format!("{why}. To sell here instead, run `qiang raft take-over`"));
        }
        Some(why)
    }
}
