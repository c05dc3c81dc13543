//! The cluster's own state: its document and the configuration, and the commands that change them.
//!
//! Commands are decided when they are carried out, on every node alike, so nothing runs ahead here.
//! The configuration document is text that this crate gives no meaning; those before it are kept.

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use qiang_engine::UnixMs;
use qiang_engine::codec::{self, DECODED_BYTES_MAX, DecodeError};
use serde::{Deserialize, Serialize};

use crate::cluster::desired_state::Cluster;

/// Versions of the configuration that are kept for `history` and `rollback`.
const HISTORY_MAX: usize = 100;

/// One version of the configuration document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigVersion {
    /// Grows by one with every change; 0 is the default, before the first.
    pub version: u64,
    /// When it was put.
    pub at: UnixMs,
    /// The document; empty before the first.
    pub document: String,
}

/// Why a configuration was not put.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigRefusal {
    /// Another version is in force than the caller expects.
    Conflict {
        /// The version in force.
        current: u64,
    },
    /// No leader or quorum just now; nothing was done.
    Unavailable,
    /// It was sent for commit and its outcome is not known.
    OutcomeUnknown,
}

/// What the meta group's log holds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum MetaCommand {
    /// Put a document in the place of version `expected`.
    PutConfig { expected: u64, next: ConfigVersion },
    /// Put the cluster's next revision in the place of the one before it.
    PutCluster { next: Cluster },
    /// Every node knows this protocol: it is spoken from now on, and what it can say may be
    /// written.
    SetProtocol { protocol: u16 },
}

impl MetaCommand {
    pub fn encode(&self) -> Bytes {
        Bytes::from(codec::encode(self))
    }

    /// The command in the entry at `index`.
    pub fn decode(index: u64, payload: &[u8]) -> io::Result<Self> {
        let to_error = |error| io::Error::other(format!("meta log entry {index}: {error}"));
        codec::decode(payload).map_err(to_error)
    }
}

/// What applying an entry came to, for whoever proposed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryOutcome {
    /// It took effect: in this version of the configuration or revision of the cluster; for a
    /// shard's entry, and others, at this log index.
    Done(u64),
    /// Another version or revision than the one it was decided on is in force.
    Conflict(u64),
}

impl fmt::Display for EntryOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// The cluster's own state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetaState {
    /// All versions of the configuration, oldest first; the last is in force.
    pub versions: Arc<Vec<ConfigVersion>>,
    /// The cluster as it should be.
    pub cluster: Arc<Cluster>,
    /// The newest protocol that all nodes are known to speak; 0 while none was agreed on.
    pub protocol: u16,
}

impl Default for MetaState {
    fn default() -> Self {
        let before_the_first = ConfigVersion {
            version: 0,
            at: UnixMs(0),
            document: String::new(),
        };
        MetaState {
            versions: Arc::new(vec![before_the_first]),
            cluster: Arc::default(),
            protocol: 0,
        }
    }
}

impl MetaState {
    /// The state as bytes. What programs from before it was there do not know comes last, and only
    /// once all nodes know it.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = codec::encode(&(&self.versions, &self.cluster));
        if self.protocol > 0 {
            codec::put(&self.protocol, &mut bytes);
        }
        bytes
    }

    /// The state that [`MetaState::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let ((versions, cluster), mut rest) = codec::decode_front::<DECODED_BYTES_MAX, _>(bytes)?;
        let protocol = if rest.is_empty() {
            0
        } else {
            codec::take(&mut rest)?
        };
        let state = MetaState {
            versions,
            cluster,
            protocol,
        };
        match rest.len() {
            0 => Ok(state),
            bytes => Err(DecodeError::Trailing { bytes }),
        }
    }

    /// The version of the configuration in force.
    pub fn config_version(&self) -> u64 {
        self.versions.last().map_or(0, |version| version.version)
    }

    /// Carries out a command, unless another came first.
    pub fn execute(&mut self, command: MetaCommand) -> EntryOutcome {
        match command {
            MetaCommand::PutConfig { expected, mut next } => {
                let current = self.config_version();
                if current != expected {
                    return EntryOutcome::Conflict(current);
                }
                next.version = current + 1;
                let versions = Arc::make_mut(&mut self.versions);
                versions.push(next);
                if versions.len() > HISTORY_MAX {
                    versions.remove(0);
                }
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
            MetaCommand::SetProtocol { protocol } => {
                self.protocol = self.protocol.max(protocol);
                EntryOutcome::Done(protocol.into())
            }
        }
    }
}
