//! Compares a payment that a shop states with the one that qiang has. A node and
//! `qiang order recover` both use this rule.
//!
//! Invariant: only the units and the money of each promotion count. So it does not matter how the
//! money is spread over the units, and a total of 0 equals no total.

use super::LineTotal;
use crate::ids::PromotionId;

/// What was paid for, sorted by promotion.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PaidLines(Vec<PaidUnits>);

/// The paid units of one promotion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PaidUnits {
    pub promotion_id: PromotionId,
    pub units: u64,
    /// The total in each currency, sorted by currency. None of them is 0.
    pub totals: Vec<LineTotal>,
}

/// A promotion in which two payments differ. A payment that lacks it has 0 units.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mismatch {
    pub stated: PaidUnits,
    pub known: PaidUnits,
}

impl PaidLines {
    /// Adds units, and what they cost together.
    pub fn add(&mut self, promotion_id: &PromotionId, units: u64, total: Option<LineTotal>) {
        if units == 0 {
            return;
        }

        let position = self.position(promotion_id).unwrap_or_else(|position| {
            self.0.insert(position, PaidUnits::none(promotion_id));
            position
        });
        let line = &mut self.0[position];
        line.units += units;

        if let Some(total) = total.filter(|total| total.cents > 0) {
            match line.totals.binary_search_by_key(&total.currency, |sum| sum.currency) {
                Ok(at) => line.totals[at].cents = line.totals[at].cents.saturating_add(total.cents),
                Err(at) => line.totals.insert(at, total),
            }
        }
    }

    /// The units of each promotion.
    pub fn units(&self) -> impl Iterator<Item = (&PromotionId, u64)> {
        self.0.iter().map(|line| (&line.promotion_id, line.units))
    }

    /// How this stated payment differs from the `known` one. `None` if they are the same. Of
    /// several mismatches, it returns [a contradiction](Mismatch::is_contradiction) first.
    pub fn mismatch(&self, known: &PaidLines) -> Option<Mismatch> {
        if self == known {
            return None;
        }

        self.units()
            .chain(known.units())
            .map(|(id, _)| Mismatch { stated: self.line(id), known: known.line(id) })
            .filter(|mismatch| mismatch.stated != mismatch.known)
            .min_by_key(|mismatch| !mismatch.is_contradiction())
    }

    fn line(&self, promotion_id: &PromotionId) -> PaidUnits {
        match self.position(promotion_id) {
            Ok(position) => self.0[position].clone(),
            Err(_) => PaidUnits::none(promotion_id),
        }
    }

    fn position(&self, promotion_id: &PromotionId) -> Result<usize, usize> {
        self.0.binary_search_by(|line| line.promotion_id.cmp(promotion_id))
    }
}

impl PaidUnits {
    fn none(promotion_id: &PromotionId) -> Self {
        PaidUnits { promotion_id: promotion_id.clone(), units: 0, totals: Vec::new() }
    }
}

impl Mismatch {
    /// Whether the shop states more units, or the same units for another total. Fewer units are no
    /// contradiction, because a shop may refund units without reporting that to qiang.
    pub fn is_contradiction(&self) -> bool {
        self.stated.units >= self.known.units
    }
}

#[cfg(test)]
mod tests {
    use super::super::Currency;
    use super::*;

    /// Parses lots such as `A 2 200 CNY, B 1`.
    fn lines(text: &str) -> PaidLines {
        let mut lines = PaidLines::default();
        for lot in text.split(", ") {
            let words: Vec<&str> = lot.split(' ').collect();
            let total = words.get(2).map(|cents| LineTotal {
                cents: cents.parse().unwrap(),
                currency: Currency::new(words[3]).unwrap(),
            });
            lines.add(&words[0].parse().unwrap(), words[1].parse().unwrap(), total);
        }
        lines
    }

    #[test]
    fn only_the_units_and_the_money_of_each_promotion_count() {
        for (stated, known, expected) in [
            ("B 1, A 2 181 CNY", "A 1 90 CNY, A 1 91 CNY, B 1, C 0", None),
            ("A 1 0 EUR", "A 1", None),
            ("A 1", "A 1 0 CNY", None),
            ("A 1", "A 1 5 CNY", Some(("A", true))),
            ("A 1 5 EUR", "A 1 5 CNY", Some(("A", true))),
            ("A 2 10 CNY", "A 1 5 CNY, A 1 5 EUR", Some(("A", true))),
            ("A 2 5 CNY", "A 1 5 CNY", Some(("A", true))),
            ("A 1 5 CNY", "A 2 10 CNY", Some(("A", false))),
            ("A 1", "A 1, B 1", Some(("B", false))),
            ("A 1, B 1", "A 2", Some(("B", true))),
        ] {
            let mismatch = lines(stated).mismatch(&lines(known));
            let found = mismatch
                .as_ref()
                .map(|it| (it.stated.promotion_id.as_str(), it.is_contradiction()));
            assert_eq!(found, expected, "{stated} and {known}");
        }
    }
}
