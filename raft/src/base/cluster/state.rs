//! The state of the meta group: the cluster's desired state and its configuration, with the
//! commands that change them.
//!
//! A command takes effect only when a node applies its log entry, so this state is never ahead of
//! the log. The configuration is a text document that this crate does not interpret. Earlier
//! versions are kept.

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use qiang_engine::UnixMs;
use qiang_engine::audit::EntryList;
use qiang_engine::codec::{self, DECODED_BYTES_MAX, DecodeError};
use serde::{Deserialize, Serialize};

use crate::base::cluster::audit::{AuditedMetaCommand, MetaChange};
use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::generation::{GenerationId, LineageRecord};

/// Versions of the configuration that are kept for `history` and `rollback`.
const HISTORY_MAX: usize = 100;

/// One version of the configuration document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigVersion {
    /// Incremented by every change. Version 0 is the default configuration.
    pub version: u64,
    /// When this version was written.
    pub at: UnixMs,
    /// The document. Empty for version 0.
    pub document: String,
}

/// Why a configuration update failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigRefusal {
    /// The current version is not the one that the caller expected.
    Conflict {
        /// The current version.
        current: u64,
    },
    /// There is currently no leader or quorum. Nothing was changed.
    Unavailable,
    /// The update was proposed, and its outcome is unknown.
    OutcomeUnknown,
}

/// An entry of the meta group's log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum MetaCommand {
    /// Replaces the configuration if its current version is `expected`.
    PutConfig { expected: u64, next: ConfigVersion },
    /// Replaces the desired state if `next` directly follows the current revision.
    PutCluster { next: Cluster },
    /// Activates a protocol that every node supports. From now on its messages may be sent and its
    /// formats written.
    SetProtocol { protocol: u16 },
    /// Wraps another command, and records its change in the audit trail.
    Audited(Box<AuditedMetaCommand>),
    /// Records a generation, its beginning, verdicts or a take-over.
    Lineage(LineageRecord),
}

impl MetaCommand {
    pub fn encode(&self) -> Bytes {
        Bytes::from(codec::encode(self))
    }

    /// Decodes the command in the entry at `index`.
    pub fn decode(index: u64, payload: &[u8]) -> io::Result<Self> {
        let to_error = |error| io::Error::other(format!("meta log entry {index}: {error}"));
        codec::decode(payload).map_err(to_error)
    }
}

/// The result of applying an entry, as returned to its proposer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryOutcome {
    /// The entry took effect. Holds the new configuration version or cluster revision, or the log
    /// index for other entries.
    Done(u64),
    /// The entry was based on an outdated version or revision. Holds the current one.
    Conflict(u64),
}

impl fmt::Display for EntryOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// The state of the meta group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetaState {
    /// The retained versions of the configuration, oldest first. The last is in effect.
    pub versions: Arc<Vec<ConfigVersion>>,
    /// The desired state of the cluster.
    pub cluster: Arc<Cluster>,
    /// The newest protocol that all nodes are known to support. 0 until one is agreed on.
    pub protocol: u16,
    /// The newest changes that clients requested.
    pub audit: EntryList<MetaChange>,
    /// Empty in a cluster that was never restored or recovered.
    pub lineage: LineageRecord,
}

impl Default for MetaState {
    fn default() -> Self {
        let default_config = ConfigVersion { version: 0, at: UnixMs(0), document: String::new() };
        MetaState {
            versions: Arc::new(vec![default_config]),
            cluster: Arc::default(),
            protocol: 0,
            audit: EntryList::default(),
            lineage: LineageRecord::default(),
        }
    }
}

impl MetaState {
    /// Encodes the state. Older binaries cannot decode the fields from `protocol` on. So these
    /// fields come last, and are written only once all nodes support them.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = codec::encode(&(&self.versions, &self.cluster));

        let has_lineage = self.lineage != LineageRecord::default();
        let has_audit = self.audit.last_seq() > 0 || has_lineage;

        if self.protocol > 0 || has_audit {
            codec::put(&self.protocol, &mut bytes);
        }
        if has_audit {
            codec::put(&self.audit, &mut bytes);
        }
        if has_lineage {
            let lineage = &self.lineage;
            codec::put(&(&lineage.generation, &lineage.verdicts), &mut bytes);
        }
        if let Some(replaced) = &self.lineage.replaced.0 {
            codec::put(replaced, &mut bytes);

            // The default id stands for no take-over, if another field follows.
            let taken_over = self.lineage.taken_over.0.clone();
            if self.lineage.needs_take_over.0.is_some() {
                codec::put(&taken_over.unwrap_or_default(), &mut bytes);
                codec::put(&self.lineage.needs_take_over.0, &mut bytes);
            } else if let Some(taken_over) = &taken_over {
                codec::put(taken_over, &mut bytes);
            }
        }

        bytes
    }

    /// Decodes the output of [`MetaState::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let ((versions, cluster), mut rest) = codec::decode_front::<DECODED_BYTES_MAX, _>(bytes)?;
        let protocol = if rest.is_empty() { 0 } else { codec::take(&mut rest)? };
        let audit = if rest.is_empty() { EntryList::default() } else { codec::take(&mut rest)? };

        let mut lineage = LineageRecord::default();
        if !rest.is_empty() {
            (lineage.generation, lineage.verdicts) = codec::take(&mut rest)?;
        }
        if !rest.is_empty() {
            lineage.replaced.0 = Some(codec::take(&mut rest)?);
        }
        if !rest.is_empty() {
            let id: GenerationId = codec::take(&mut rest)?;
            lineage.taken_over.0 = (id != GenerationId::default()).then_some(id);
        }
        if !rest.is_empty() {
            lineage.needs_take_over.0 = codec::take(&mut rest)?;
        }

        let state = MetaState { versions, cluster, protocol, audit, lineage };
        match rest.len() {
            0 => Ok(state),
            bytes => Err(DecodeError::Trailing { bytes }),
        }
    }

    /// The current version of the configuration.
    pub fn config_version(&self) -> u64 {
        self.versions.last().map_or(0, |version| version.version)
    }

    /// Removes the oldest versions of the configuration if there are too many.
    pub(crate) fn trim_versions(&mut self) {
        let excess = self.versions.len().saturating_sub(HISTORY_MAX);
        Arc::make_mut(&mut self.versions).drain(..excess);
    }

    /// Applies a command, unless it conflicts with an earlier one.
    pub fn execute(&mut self, command: MetaCommand) -> EntryOutcome {
        match command {
            MetaCommand::Audited(audited) => self.execute_audited(*audited),
            MetaCommand::PutConfig { expected, mut next } => {
                let current = self.config_version();
                if current != expected {
                    return EntryOutcome::Conflict(current);
                }

                next.version = current + 1;
                Arc::make_mut(&mut self.versions).push(next);
                self.trim_versions();
                EntryOutcome::Done(current + 1)
            }

            MetaCommand::PutCluster { next } => {
                let current = self.cluster.revision;
                if next.revision != current + 1 {
                    return EntryOutcome::Conflict(current);
                }

                self.cluster = Arc::new(next);
                EntryOutcome::Done(current + 1)
            }

            MetaCommand::Lineage(change) => {
                self.lineage.apply(change);
                EntryOutcome::Done(self.cluster.revision)
            }

            MetaCommand::SetProtocol { protocol } => {
                self.protocol = self.protocol.max(protocol);
                EntryOutcome::Done(protocol.into())
            }
        }
    }
}
