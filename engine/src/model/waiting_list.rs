//! Waiting lists and draws: their terms, and the sequence in which their orders are served.
//!
//! Invariant: the seed of a draw is readable outside the engine only after the draw.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::ids::{OrderId, PromotionId, UnixMs};

/// The terms of a promotion's waiting list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct WaitingList {
    /// The most waiting orders.
    pub max: u32,
    /// Whether free units are reserved for the first order until its full quantity is available.
    pub strict: bool,
    /// The payment timeout for served orders. If set, it overrides the promotion's timeout, and
    /// served orders are [offers](Listing::is_offer).
    pub payment_timeout_ms: Option<u64>,
}

impl WaitingList {
    /// A list of this size, without options.
    pub const fn of(max: u32) -> Self {
        WaitingList { max, strict: false, payment_timeout_ms: None }
    }
}

/// The remaining units of a promotion that no grab may take, because orders wait for them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    pub units: u64,
    /// The oldest order for which they are kept.
    pub order_id: OrderId,
    /// The promotion on whose list that order waits.
    pub promotion_id: PromotionId,
}

/// A SHA-256 hash, or the seed of a draw.
pub type Bytes32 = [u8; 32];

/// A lottery among the orders that join a waiting list before a given time.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Draw {
    /// The time of the draw. Nothing is granted before it.
    pub at: UnixMs,
    seed: Bytes32,
    /// Whether the draw has taken place. This is stored instead of derived from the time.
    /// Otherwise, if the clock went back, buyers could enter after the seed was revealed.
    pub drawn: bool,
}

impl Draw {
    /// A draw that has not taken place. `seed` must come from a secure random number generator.
    pub fn new(at: UnixMs, seed: Bytes32) -> Self {
        Draw { at, seed, drawn: false }
    }

    /// The SHA-256 of the seed. Unlike the seed, this hash is public before the draw.
    pub fn commitment(&self) -> Bytes32 {
        Sha256::digest(self.seed).into()
    }

    /// The seed, once the draw has taken place.
    pub fn revealed_seed(&self) -> Option<Bytes32> {
        self.drawn.then_some(self.seed)
    }

    /// The rank of an order. Lower ranks are served first.
    pub(crate) fn rank(&self, order_id: &[u8]) -> Bytes32 {
        Sha256::new().chain_update(self.seed).chain_update(order_id).finalize().into()
    }

    /// The rank of an order, once the draw has taken place.
    pub fn revealed_rank(&self, order_id: &OrderId) -> Option<Bytes32> {
        self.drawn.then(|| self.rank(order_id.as_bytes()))
    }
}

impl fmt::Debug for Draw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Draw")
            .field("at", &self.at)
            .field("drawn", &self.drawn)
            .finish_non_exhaustive()
    }
}

/// The sequence number of a waiting order. Among the lists that share a pool, a later order has a
/// higher ticket. The upper bits hold the time, so a ticket can be compared with a draw's time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ticket(pub u64);

impl Ticket {
    /// The ticket of every order in a draw. These orders are sorted by their rank instead.
    pub const DRAW: Ticket = Ticket(0);

    /// Marks an order that was moved to the front. Among those, the highest ticket is served first.
    const MOVED: u64 = 1 << 62;

    /// A lower bound for the tickets that are issued at `time`. Times fit 46 bits.
    pub(crate) fn first_at(time: UnixMs) -> Self {
        Ticket(time.0 << 16)
    }

    /// The ticket of an order that joins at `now`, behind the order with the ticket `last`.
    pub(crate) fn next(last: Ticket, now: UnixMs) -> Self {
        Ticket(last.max(Self::first_at(now)).0 + 1)
    }

    /// The ticket of an order that is moved ahead of the order with the ticket `first`.
    pub(crate) fn ahead_of(first: Ticket, now: UnixMs) -> Self {
        Ticket(first.0.max(Self::MOVED | Self::first_at(now).0) + 1)
    }

    /// Whether its waiting order was moved to the front.
    pub(crate) fn is_moved(self) -> bool {
        self.0 >= Self::MOVED
    }
}

/// Marks an order that has joined a waiting list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(bool, Stage)", into = "(bool, Stage)")]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Listing {
    /// Whether it took part in the draw.
    pub in_draw: bool,
    /// Whether it was granted its units.
    pub served: bool,
    /// Whether it was served as an *offer*. An ignored or cancelled offer does not count as an
    /// unpaid order. An exchange accepts the offer and clears this flag.
    pub is_offer: bool,
    /// Whether it was served fewer units than its grab requested.
    pub is_shrunk: bool,
    /// The units that it was served, if it [is shrunk](Listing::is_shrunk). `None` if it was served
    /// before [`STOCK_DETAILS`](crate::protocol::STOCK_DETAILS).
    pub served_units: Option<u32>,
}

impl Listing {
    /// The listing of an order that has just joined a list with this ticket.
    pub(crate) fn joined_with(ticket: Ticket) -> Self {
        Listing { in_draw: ticket == Ticket::DRAW, ..Listing::default() }
    }
}

/// The stored form of a listing. The first five variants are encoded like the numbers 0 to 4.
#[derive(Serialize, Deserialize)]
enum Stage {
    Unserved,
    Served,
    Offered,
    Shrunk,
    ShrunkOffer,
    ShrunkTo { units: u32, is_offer: bool },
}

impl From<Listing> for (bool, Stage) {
    fn from(listing: Listing) -> Self {
        let is_offer = listing.is_offer;
        let stage = match (listing.served_units, listing.is_shrunk, is_offer) {
            _ if !listing.served => Stage::Unserved,
            (Some(units), ..) => Stage::ShrunkTo { units, is_offer },
            (None, false, false) => Stage::Served,
            (None, false, true) => Stage::Offered,
            (None, true, false) => Stage::Shrunk,
            (None, true, true) => Stage::ShrunkOffer,
        };
        (listing.in_draw, stage)
    }
}

impl From<(bool, Stage)> for Listing {
    fn from((in_draw, stage): (bool, Stage)) -> Self {
        let (number, served_units) = match stage {
            Stage::Unserved => (0_u8, None),
            Stage::Served => (1, None),
            Stage::Offered => (2, None),
            Stage::Shrunk => (3, None),
            Stage::ShrunkOffer => (4, None),
            Stage::ShrunkTo { units, is_offer } => (3 + u8::from(is_offer), Some(units)),
        };
        Listing { served_units, ..(in_draw, number).into() }
    }
}

/// The form in an order's slot, without the served units. The `u8` is 0 for an order that was not
/// served, and otherwise 1 to 4.
impl From<Listing> for (bool, u8) {
    fn from(listing: Listing) -> Self {
        let options = u8::from(listing.is_offer) | u8::from(listing.is_shrunk) << 1;
        (listing.in_draw, u8::from(listing.served) + options)
    }
}

impl From<(bool, u8)> for Listing {
    fn from((in_draw, stage): (bool, u8)) -> Self {
        let options = stage.saturating_sub(1);
        Listing {
            in_draw,
            served: stage > 0,
            is_offer: options & 1 != 0,
            is_shrunk: options & 2 != 0,
            served_units: None,
        }
    }
}
