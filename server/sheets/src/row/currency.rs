//! Decides the currency of a row's price. The manual's spreadsheet formats list the sources.
//!
//! Invariant: the currency is never guessed.

use qiang_api::fields::Field;

use super::RowReader;
use super::times::Schedule;
use crate::cell::money::{self, Codes, codes_of, only_code, signs_in};
use crate::cell::{CellError, is_one_of, normalized};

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

        let mut signs = self.price_signs();
        signs.extend(cell_sign);
        let with_heading = [&signs, self.heading_of_original_prices()].concat();
        if let Some(code) = only_code(&signs).or_else(|| only_code(&with_heading)) {
            return Some(code.to_owned());
        }

        self.row.has_implied_currency = true;
        let implied = self.table.options.currency.clone().or_else(|| self.sale_currency(schedule));
        let (field, reason) = match implied {
            Some(code) if cell_sign.is_none_or(|sign| is_one_of(&code, sign)) => return Some(code),
            Some(code) => (Field::Currency, format!("is not {code}: write the currency's code")),
            None => (Field::Price, "does not say which currency it is in".to_owned()),
        };
        self.refuse(field, &CellError::new("unclear_currency", reason));
        None
    }

    /// The currency signs in the row's prices, and in the headings of those prices.
    fn price_signs(&self) -> Vec<Codes> {
        [Field::OriginalPrice, Field::Price]
            .into_iter()
            .filter_map(|field| self.given(field))
            .flat_map(|(cell, unit)| unit.currencies.iter().copied().chain(signs_in(cell)))
            .collect()
    }

    /// The currency signs in the heading of the original prices. They also count for a row without
    /// one, unless no row has one. An empty column may be left over from a template.
    fn heading_of_original_prices(&self) -> &[Codes] {
        match self.table.column(Field::OriginalPrice) {
            Some(column) if self.table.has_original_prices => &column.meaning.unit.currencies,
            _ => &[],
        }
    }

    /// The currency of the sale that the row corrects. Of several slots, that is the next one.
    fn sale_currency(&mut self, schedule: &Schedule) -> Option<String> {
        let now = self.table.options.now;
        let start = match schedule {
            Schedule::Once(start) => start.as_ref(),
            Schedule::Slots(slots) => {
                let next = slots.iter().find(|slot| slot.end.timestamp() > now);
                next.or(slots.last()).map(|slot| &slot.start)
            }
        };

        let id = if self.table.id_parts.is_empty() {
            self.row.promotion_id.clone()
        } else {
            self.id_at(start, "")
        };
        self.table.existing(&id?)?["price"]["currency"].as_str().map(str::to_owned)
    }
}
