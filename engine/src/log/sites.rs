//! Which data centres (sites) must store a log entry before its responses are sent, and the log
//! entry that switches between these modes. Only a cluster with a primary data centre writes it.
//!
//! A switch is not a change set. It needs no write session, because a new leader may have to switch
//! before it can start one. Readers of flows skip it, like a no-op entry.
//!
//! The order of the variants and of their fields is the stored format (see [`crate::codec`]).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::{self, DecodeError};
use crate::ids::UnixMs;

/// The first byte of an encoded switch. A change set starts with its version, a small number.
const SWITCH_TAG: u8 = 0xf0;

/// Where an entry must be stored before its responses are sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteMode {
    /// On a Raft quorum. This is the mode of a cluster without a primary.
    #[default]
    Quorum,
    /// On a quorum, and in both data centres.
    Both,
    /// On a quorum, and in the data centre that continues alone.
    Alone(LoneSite),
    /// Like [`SiteMode::Both`], but the other data centre is not yet known to have this switch. So
    /// it may still lack entries that were acknowledged before.
    Rejoining(LoneSite),
}

/// The only data centre that is known to have every acknowledged entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoneSite {
    pub dc: String,
    pub since: UnixMs,
}

impl SiteMode {
    /// Whether the data centre `dc` must store an entry.
    pub fn requires(&self, dc: &str) -> bool {
        match self {
            SiteMode::Quorum => false,
            SiteMode::Both | SiteMode::Rejoining(_) => true,
            SiteMode::Alone(lone) => lone.dc == dc,
        }
    }

    pub fn requires_both(&self) -> bool {
        matches!(self, SiteMode::Both | SiteMode::Rejoining(_))
    }

    /// Set while acknowledged entries may be in only one data centre.
    pub fn lone_site(&self) -> Option<&LoneSite> {
        match self {
            SiteMode::Quorum | SiteMode::Both => None,
            SiteMode::Alone(lone) | SiteMode::Rejoining(lone) => Some(lone),
        }
    }
}

/// The payload of a log entry that sets the mode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteSwitch {
    pub mode: SiteMode,
    pub at: UnixMs,
    /// The name of the token, if an operator confirmed the switch.
    pub by: Option<String>,
}

impl SiteSwitch {
    /// Whether the payload of a log entry is a switch rather than a change set.
    pub fn is_in(payload: &[u8]) -> bool {
        payload.first() == Some(&SWITCH_TAG)
    }

    pub fn encode(&self) -> Bytes {
        [vec![SWITCH_TAG], codec::encode(self)].concat().into()
    }

    /// Decodes the payload of a log entry. `None` if it is not a switch.
    pub fn decode(payload: &[u8]) -> Result<Option<Self>, DecodeError> {
        payload.strip_prefix(&[SWITCH_TAG]).map(codec::decode).transpose()
    }
}
