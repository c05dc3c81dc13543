//! Decides the currency of a row's price. The manual's spreadsheet formats list the sources.
//!
//! Invariant: the currency is never guessed.

use qiang_api::fields::Field;

use super::RowReader;
use super::times::Schedule;
use crate::cell::money::{self, codes_of, only_code, signs_in};
use crate::cell::{CellError, is_one_of, normalized};

/// The currencies besides GBP that are written with `£`.
const OTHER_POUNDS: &str = "EGP|FKP|GIP|LBP|SDG|SHP|SSP|SYP";

impl RowReader<'_> {
    /// The row's currency. Refuses the row if nothing states one.
    pub(super) fn currency(&mut self, schedule: &Schedule) -> Option<String> {
        // A currency cell with a sign such as `¥` only narrows the choice, as that sign does in a
        // price.
        let cell = self.given(Field::Currency).map(|(cell, _)| cell);
        let cell_sign = cell.and_then(|cell| codes_of(&normalized(cell)));
        if cell.is_some() && cell_sign.is_none_or(|sign| only_code(&[sign]).is_some()) {
            return self.read(Field::Currency, |cell, _| money::currency(cell));
        }

        let (price, unit) = self.given(Field::Price)?;
        let users_currency = self.table.options.currency.as_deref();
        let mut signs = signs_in(price);
        signs.extend(cell_sign);
        let in_cells = only_code(&signs);
        signs.extend(&unit.currencies);

        if let Some(code) = in_cells.or_else(|| only_code(&signs)) {
            if let Some(pound) = users_currency.filter(|other| is_one_of(other, OTHER_POUNDS))
                && code == "GBP"
                && !price.contains(code)
            {
                let reason = format!("may be in GBP or in {pound}: remove the £, or write GBP");
                self.refuse(Field::Price, &CellError::new("unclear_currency", reason));
                return None;
            }
            self.row.has_implied_currency = in_cells.is_none() && unit.has_mapped_currency;
            return Some(code.to_owned());
        }

        // An original price in another currency than the user's is refused when it is read.
        if let Some((original, unit)) = self.given(Field::OriginalPrice) {
            signs.extend(signs_in(original));
            signs.extend(&unit.currencies);
        }
        self.row.has_implied_currency = true;
        let stated = users_currency.or_else(|| only_code(&signs)).map(str::to_owned);
        let implied = stated.or_else(|| self.sale_currency(schedule));
        let (field, reason) = match implied {
            Some(code) if cell_sign.is_none_or(|sign| is_one_of(&code, sign)) => return Some(code),
            Some(code) => (Field::Currency, format!("is not {code}: write the currency's code")),
            None => (Field::Price, "does not say which currency it is in".to_owned()),
        };
        self.refuse(field, &CellError::new("unclear_currency", reason));
        None
    }

    /// Whether a cell names the currency that the row's price has got.
    pub(super) fn has_currency(&self, cell: &str) -> bool {
        let currency = self.promotion["price"]["currency"].as_str();
        let codes = codes_of(&normalized(cell));
        currency.zip(codes).is_some_and(|(currency, codes)| is_one_of(currency, codes))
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
