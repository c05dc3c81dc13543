//! What units cost when they were granted: a line of an order refers to a price that its promotion
//! had then, whatever it has become since.

use std::collections::BTreeMap;

use super::orders::Line;
use crate::order::{GrantedItem, UnitPrice};
use crate::promotion::Terms;
use crate::shard::Shard;

/// No price; others are numbered from 1.
const NO_PRICE: u32 = 0;

/// All prices that anything of a shard has had, each once.
#[derive(Debug, Clone, Default)]
pub(crate) struct Prices {
    /// By number, from 1.
    all: Vec<UnitPrice>,
    numbers: BTreeMap<UnitPrice, u32>,
    /// By number of the promotion: what its units cost from now on.
    now: Vec<u32>,
}

impl Prices {
    /// The number of a price, which may be new.
    pub(crate) fn number_of(&mut self, price: Option<UnitPrice>) -> u32 {
        let Some(price) = price else { return NO_PRICE };
        *self.numbers.entry(price).or_insert_with(|| {
            self.all.push(price);
            u32::try_from(self.all.len()).expect("changes of prices are few")
        })
    }

    /// The price of a number.
    pub(crate) fn get(&self, number: u32) -> Option<UnitPrice> {
        let place = (number as usize).checked_sub(1)?;
        Some(self.all[place])
    }

    /// The number of what units of a promotion cost now.
    pub(crate) fn now(&self, promotion: u32) -> u32 {
        self.now[promotion as usize]
    }

    /// A promotion, the next or one that there is, has these terms from now on.
    pub(crate) fn set(&mut self, promotion: u32, terms: &Terms) {
        let price = self.number_of(terms.price.as_ref().and_then(UnitPrice::of));
        match self.now.get_mut(promotion as usize) {
            Some(now) => *now = price,
            None => self.now.push(price),
        }
    }
}

/// Prices as answers and stored orders have them: none at all where no item has one.
pub(crate) fn listed(prices: impl Iterator<Item = Option<UnitPrice>>) -> crate::order::Prices {
    let prices: crate::order::Prices = prices.collect();
    if prices.iter().any(Option::is_some) {
        prices
    } else {
        crate::order::Prices::new()
    }
}

impl Shard {
    /// What one unit of an item of an order cost, as far as it is known here.
    pub(crate) fn price_in(&self, slot: u32, item: &GrantedItem) -> Option<UnitPrice> {
        let is_it = |line: &Line| {
            let promotion = &self.promotions[line.promotion as usize];
            promotion.id == item.promotion_id
        };
        let line = self.lines(slot).find(is_it)?;
        self.prices.get(line.price)
    }
}
