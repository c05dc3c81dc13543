//! Interned unit prices. An order line refers to the price at the time of its grant, even if the
//! promotion's price has changed since.

use std::collections::BTreeMap;

use super::chunk::ChunkedVec;
use crate::model::order::UnitPrice;

/// An interned price. Real prices are numbered from 1, and the default means "no price".
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PriceNumber(u32);

impl PriceNumber {
    pub(crate) const NONE: Self = PriceNumber(0);
}

/// Every distinct price that a promotion of this shard has had.
#[derive(Debug, Clone, Default)]
pub(crate) struct PriceTable {
    /// The prices. Price number `n` is at index `n - 1`.
    all: ChunkedVec<UnitPrice>,
    numbers: BTreeMap<UnitPrice, PriceNumber>,
}

impl PriceTable {
    /// The number of a price. A new price is interned.
    pub(crate) fn number_of(&mut self, price: Option<UnitPrice>) -> PriceNumber {
        let Some(price) = price else {
            return PriceNumber::NONE;
        };
        *self.numbers.entry(price).or_insert_with(|| {
            self.all.push(price);
            let number = u32::try_from(self.all.len());
            PriceNumber(number.expect("the number of prices fits the index type"))
        })
    }

    pub(crate) fn get(&self, number: PriceNumber) -> Option<UnitPrice> {
        let position = (number.0 as usize).checked_sub(1)?;
        Some(self.all[position])
    }
}
