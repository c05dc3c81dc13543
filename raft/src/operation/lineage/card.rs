//! What two nodes exchange when they meet. Discovery's transport carries and authenticates it.
//!
//! Invariant: a card fits into the 4 KiB that a non-member may send.

use qiang_engine::codec::Since;
use qiang_engine::{codec, protocol};
use serde::{Deserialize, Serialize};

use super::quorum_times::QuorumTimes;
use super::stake::Stake;
use crate::base::cluster::generation::{GenerationId, Side, Verdict};

/// Maximum encoded bytes of a card. The rest of a request is its signature and its frame.
const CARD_BYTES_MAX: usize = 3_900;

/// A node's description of its generation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Card {
    /// The names of its lineage. Only a cluster that an older binary has restored or recovered has
    /// more than one.
    pub lineages: Vec<String>,
    pub side: Side,
    pub quorum_times: QuorumTimes,
    pub has_quorum: bool,
    /// Whether the node leads the meta group, has caught up with the sales log, and has merged the
    /// quorum times of its members. Only such a card is complete enough for a verdict.
    pub leads: bool,
    /// The peer address of its meta leader.
    pub leader_address: Option<String>,
    /// The generations because of which it has stopped selling.
    pub superseded_by: Vec<GenerationId>,
    /// Its verdicts, oldest first.
    pub verdicts: Vec<Verdict>,
    /// It counts only if both sides have one, so that both apply the same rule.
    pub stake: Since<{ protocol::REPLACEMENTS }, Stake>,
}

impl Card {
    /// Leaves out the oldest verdicts until the card fits into a request. The receiver gets them
    /// when it calls back, because a response has no such limit.
    #[must_use]
    pub fn fit_for_request(mut self) -> Self {
        while !self.verdicts.is_empty() && codec::encode(&self).len() > CARD_BYTES_MAX {
            self.verdicts.remove(0);
        }
        self
    }
}
