//! Decides the currency of a row's price. The manual's spreadsheet formats list the sources.
//!
//! Invariant: the currency is never guessed.

use qiang_api::fields::Field;

use super::RowReader;
use super::times::Schedule;
use crate::cell::currency::{self, Sign, common_codes, is_iso, is_like_code, set_by};
use crate::cell::money::signs_in;
use crate::cell::{CellError, narrowed};

impl RowReader<'_> {
    /// The row's currency. Refuses the row if nothing states one.
    pub(super) fn currency(&mut self, schedule: &Schedule) -> Option<String> {
        let cell = self.given(Field::Currency).map(|(cell, _)| narrowed(cell));

        // A sale keeps its shop's own code, even one such as RMB, which is also a sign of CNY.
        let may_be_own = cell.as_ref().is_some_and(|code| is_like_code(code) && !is_iso(code));
        if may_be_own && self.sale_currency(schedule) == cell {
            return cell;
        }

        // A currency cell with a sign such as `¥` only narrows the choice, as that sign does in a
        // price.
        let sign = cell.as_deref().and_then(Sign::of).filter(|sign| !sign.is_unambiguous());
        let (field, code) = if cell.is_some() && sign.is_none() {
            (Field::Currency, self.read(Field::Currency, |cell, _| currency::code(cell))?)
        } else {
            (Field::Price, self.currency_of_price(sign, schedule)?)
        };

        if let Err(error) = currency::check_new(&code)
            && self.sale_currency(schedule).as_ref() != Some(&code)
        {
            self.refuse(field, &error);
            return None;
        }
        Some(code)
    }

    /// The currency of a row whose currency cell has at most a sign.
    fn currency_of_price(
        &mut self,
        cell_sign: Option<&'static Sign>,
        schedule: &Schedule,
    ) -> Option<String> {
        let (price, unit) = self.given(Field::Price)?;
        let mut signs = signs_in(price);
        signs.extend(cell_sign);
        let in_cells = set_by(&signs);
        signs.extend(&unit.currencies);

        if let Some(code) = set_by(&signs).or(in_cells) {
            self.row.has_implied_currency = in_cells.is_none() && unit.has_mapped_currency;
            return Some(self.meant_currency(code, &signs, schedule));
        }

        self.row.has_implied_currency = true;
        let fits = |code: &String| signs.iter().all(|sign| sign.can_mean(code));
        let stated = self.table.options.currency.clone();

        // An original price in another currency than the user's is refused when it is read.
        let stated = stated.or_else(|| self.currency_of_original_price(&signs, schedule));
        if stated.as_ref().is_some_and(fits) {
            return stated;
        }

        let (field, reason) = match self.sale_currency(schedule) {
            Some(code) if fits(&code) => return Some(code),
            current => match stated.or(current) {
                Some(code) if cell_sign.is_none_or(|sign| sign.can_mean(&code)) => {
                    // The price is refused when it is read, with the sign that does not fit.
                    return Some(code);
                }
                Some(code) => {
                    (Field::Currency, format!("is not {code}: write the currency's code"))
                }
                None => (Field::Price, "does not say which currency it is in".to_owned()),
            },
        };
        self.refuse(field, &CellError::new("unclear_currency", reason));
        None
    }

    fn currency_of_original_price(
        &mut self,
        price_signs: &[&'static Sign],
        schedule: &Schedule,
    ) -> Option<String> {
        let (original, unit) = self.given(Field::OriginalPrice)?;
        let signs = [price_signs, &signs_in(original), &unit.currencies].concat();
        Some(self.meant_currency(set_by(&signs)?, &signs, schedule))
    }

    /// The `usual` currency of the signs, unless they can also mean the user's or the sale's. For
    /// example, `£` is also the sign of EGP.
    fn meant_currency(&mut self, usual: &str, signs: &[&Sign], schedule: &Schedule) -> String {
        let options = self.table.options;
        let codes = common_codes(signs);
        let fits = |code: &String| codes.contains(&code.as_str());

        let mut meant = options.currency.clone().filter(fits);
        if meant.is_none() && codes.len() > 1 && options.updates() {
            meant = self.sale_currency(schedule).filter(fits);
        }

        let meant = meant.unwrap_or_else(|| usual.to_owned());
        self.row.has_implied_currency |= meant != usual;
        self.row.currencies_of_signs = codes;
        meant
    }

    /// Whether a cell names the currency that the row's price has got.
    pub(super) fn has_currency(&self, cell: &str) -> bool {
        let currency = self.promotion["price"]["currency"].as_str();
        let sign = Sign::of(&narrowed(cell));
        currency.zip(sign).is_some_and(|(currency, sign)| sign.can_mean(currency))
    }

    /// The currency of the sale that the row corrects. Of several slots, that is the next one.
    fn sale_currency(&mut self, schedule: &Schedule) -> Option<String> {
        let now = self.table.options.now;
        let next = schedule.slots.iter().find(|slot| slot.end.timestamp() > now);
        let start = next.map(|slot| &slot.start).or(schedule.starts().last().flatten());
        let id = self.id_at(start, "")?;
        self.table.existing(&id)?["price"]["currency"].as_str().map(str::to_owned)
    }
}
