//! The options with which a shop states its order: the cart in a grab, and the payment in a
//! confirm or a settle.
//!
//! Invariant: the order of the fields is part of the peer protocol.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::model::money::LineTotal;
use crate::model::order::{Item, Items};

/// The total that the buyer was shown for each item, in item order. It may end early.
pub type StatedTotals = SmallVec<Option<LineTotal>, 1>;

/// Makes a grab mean that its order holds exactly the grab's items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replace {
    /// The order changes only if this is higher than the order's revision.
    pub revision: NonZeroU64,
    pub totals: StatedTotals,
}

/// What the buyer paid for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payment {
    /// 1 to 32 items, each promotion once.
    pub items: Items,
    pub totals: StatedTotals,
}

impl Payment {
    /// Each item, with its total if that is stated.
    pub fn lines(&self) -> impl Iterator<Item = (&Item, Option<LineTotal>)> {
        let totals = self.totals.iter().copied().chain(std::iter::repeat(None));
        self.items.iter().zip(totals)
    }
}
