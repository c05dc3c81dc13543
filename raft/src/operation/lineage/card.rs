//! What two nodes exchange when they meet. Discovery's transport carries and authenticates it.
//!
//! Invariant: a card fits into the 4 KiB that a non-member may send.

use qiang_engine::codec::Since;
use qiang_engine::{UnixMs, codec, protocol};
use serde::{Deserialize, Serialize};

use super::quorum_times::QuorumTimes;
use super::stake::Stake;
use crate::base::cluster::generation::{Generation, GenerationId, Side, Verdict, lineage_of};
use crate::base::peer::PeerIdentity;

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
    /// The card as it is exchanged with a cluster of protocol 16.
    #[must_use]
    pub fn without_stake(mut self) -> Self {
        self.stake = Since(None);
        self
    }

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

/// What a node gets in return for its card.
pub enum CardReply {
    Card(Box<Card>),
    /// The other node runs an older binary.
    NotUnderstood,
    /// It has no card, another lineage or another secret, or the call has failed.
    Nothing,
}

/// A node whose binary cannot exchange cards, as it has described itself in a greeting.
pub struct OlderNode {
    pub identity: PeerIdentity,
    /// Its advertised peer address.
    pub address: String,
    /// Whether it is the meta leader, and a quorum has just confirmed that.
    pub leads: bool,
    /// The addresses of the other nodes that it knows.
    pub peers: Vec<String>,
}

impl OlderNode {
    /// The card that stands in for its own. It causes no verdict, which that node would not obey.
    /// Its cluster cannot stop itself, so with a quorum it counts as always having had one.
    pub fn card(&self) -> Card {
        let identity = &self.identity;
        let mut quorum_times = QuorumTimes::default();
        if self.leads {
            quorum_times.add(UnixMs(0), UnixMs(u64::MAX));
        }

        Card {
            lineages: vec![lineage_of(&identity.cluster_id).to_owned()],
            side: Side {
                generation: Generation::implicit(&identity.cluster_id, identity.incarnation),
                history: String::new(),
                orders: 0,
                node_id: identity.node_id,
                peer_address: self.address.clone(),
                http_address: String::new(),
            },
            quorum_times,
            has_quorum: self.leads,
            leads: false,
            leader_address: None,
            superseded_by: Vec::new(),
            verdicts: Vec::new(),
            stake: Since(None),
        }
    }
}
