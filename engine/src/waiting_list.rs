//! Waiting lists and draws: their terms, and the order in which their entries are served.
//!
//! Invariant: the seed of a draw is readable outside the engine only after the draw.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::ids::{OrderId, UnixMs};

/// The terms of a promotion's waiting list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WaitingList {
    /// The most entries.
    pub max: u32,
}

/// A SHA-256 hash, or the seed of a draw.
pub type Bytes32 = [u8; 32];

/// A lottery among the entries that join a waiting list before a given time.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Draw {
    /// The time of the draw. Nothing is granted before it.
    pub at: UnixMs,
    seed: Bytes32,
    /// Whether the draw has taken place. It is stored, so a clock that goes back cannot admit
    /// entries after the seed was revealed.
    pub drawn: bool,
}

impl Draw {
    /// A draw that has not taken place. `seed` must come from a secure random number generator.
    pub fn new(at: UnixMs, seed: Bytes32) -> Self {
        let drawn = false;
        Draw { at, seed, drawn }
    }

    /// The SHA-256 of the seed, which is public from the start.
    pub fn commitment(&self) -> Bytes32 {
        Sha256::digest(self.seed).into()
    }

    /// The seed, once the draw has taken place.
    pub fn revealed_seed(&self) -> Option<Bytes32> {
        self.drawn.then_some(self.seed)
    }

    /// The rank of an entry. Lower ranks are served first.
    pub(crate) fn rank(&self, order_id: &[u8]) -> Bytes32 {
        let hash = Sha256::new().chain_update(self.seed).chain_update(order_id);
        hash.finalize().into()
    }

    /// The rank of an entry, once the draw has taken place.
    pub fn revealed_rank(&self, order_id: &OrderId) -> Option<Bytes32> {
        self.drawn.then(|| self.rank(order_id.as_bytes()))
    }
}

impl fmt::Debug for Draw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut draw = f.debug_struct("Draw");
        draw.field("at", &self.at).field("drawn", &self.drawn);
        draw.finish_non_exhaustive()
    }
}

/// The sequence number of a waiting entry. Among the lists that share a pool, a later entry has a
/// higher ticket. Tickets start with the time, so that they can be compared with that of a draw.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ticket(pub u64);

impl Ticket {
    /// The ticket of every entry of a draw. Its rank decides its position.
    pub const DRAW: Ticket = Ticket(0);

    /// The lowest ticket of a point in time. Times fit 48 bits.
    pub(crate) fn first_at(time: UnixMs) -> Self {
        Ticket(time.0 << 16)
    }

    /// The ticket of an entry that joins at `now`, behind the entry with the ticket `last`.
    pub(crate) fn next(last: Ticket, now: UnixMs) -> Self {
        Ticket(last.max(Self::first_at(now)).0 + 1)
    }
}

/// Marks an order that has joined a waiting list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// Whether it took part in the draw.
    pub in_draw: bool,
    /// Whether it was granted its units.
    pub served: bool,
}
