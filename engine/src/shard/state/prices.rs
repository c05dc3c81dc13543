//! Interned unit prices. An order line refers to the price at the time of its grant, even if the
//! promotion's price has changed since.

use std::collections::BTreeMap;

use super::chunk::ChunkedVec;
use super::orders::Line;
use crate::ids::PromotionId;
use crate::order::{GrantedItem, UnitPrice};
use crate::shard::Shard;

/// The price number that means "no price". Real prices are numbered from 1.
const NO_PRICE: u32 = 0;

/// Every distinct price that a promotion of this shard has had.
#[derive(Debug, Clone, Default)]
pub(crate) struct PriceTable {
    /// The prices. Price number `n` is at index `n - 1`.
    all: ChunkedVec<UnitPrice>,
    numbers: BTreeMap<UnitPrice, u32>,
}

impl PriceTable {
    /// The number of a price. A new price is interned.
    pub(crate) fn number_of(&mut self, price: Option<UnitPrice>) -> u32 {
        let Some(price) = price else { return NO_PRICE };
        *self.numbers.entry(price).or_insert_with(|| {
            self.all.push(price);
            u32::try_from(self.all.len()).expect("the number of prices fits the index type")
        })
    }

    pub(crate) fn get(&self, number: u32) -> Option<UnitPrice> {
        let position = (number as usize).checked_sub(1)?;
        Some(self.all[position])
    }
}

impl Shard {
    /// Sets a promotion's current price from its terms.
    pub(crate) fn update_price(&mut self, number: u32) {
        let price = self
            .promotion_at(number)
            .terms
            .price
            .as_ref()
            .and_then(UnitPrice::of);
        self.promotions.derived_mut(number).price = self.prices.number_of(price);
    }

    /// The current unit price of a promotion, if it is on this shard and has a price.
    pub(crate) fn price_now(&self, promotion_id: &PromotionId) -> Option<UnitPrice> {
        let number = self.promotion_number(promotion_id)?;
        self.prices.get(self.promotions.derived(number).price)
    }

    /// Whether any line of a sub-order has a price.
    pub(crate) fn has_price(&self, slot: u32) -> bool {
        self.lines(slot).any(|line| line.price != NO_PRICE)
    }

    /// The unit price of an order's item, if the item is on this shard and has a price.
    pub(crate) fn price_in(&self, slot: u32, item: &GrantedItem) -> Option<UnitPrice> {
        let is_it = |line: &Line| {
            let promotion = &self.promotions[line.promotion as usize];
            promotion.id == item.promotion_id
        };
        let line = self.lines(slot).find(is_it)?;
        self.prices.get(line.price)
    }
}
