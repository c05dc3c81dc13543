//! Decides the currency of a row's price. The manual has the order of precedence as a table, in
//! `docs/reference/spreadsheet-formats.md`.
//!
//! Invariant: only [`RowReader::currency`] chooses a row's currency. The parser of amounts, the
//! check of the notes and the preview act on its result.

use qiang_api::fields::Field;

use super::RowReader;
use crate::cell::is_one_of;
use crate::cell::money::{self, CURRENCY_DEFAULT, Codes, default_code, signs_in};

/// The currency of a row's price.
#[derive(Debug, Clone, Default)]
pub struct Currency {
    pub(crate) code: String,
    /// Nothing states the currency, so it may not replace that of an existing promotion.
    pub(crate) is_guess: bool,
    /// What the notes say that contradict this currency. They stop the import.
    pub(crate) contradicted: Vec<Codes>,
}

impl Currency {
    fn stated(code: &str) -> Self {
        Currency { code: code.to_owned(), ..Currency::default() }
    }
}

impl RowReader<'_> {
    /// The row's currency. The first step that finds one decides.
    pub(super) fn currency(&mut self) -> Currency {
        let table = self.table;
        let notes = &table.currency_notes;

        // 1. The currency cell. 2. The user's `currency`.
        let cell = self.read(Field::Currency, |cell, _| money::currency(cell));
        if let Some(code) = cell.as_ref().or(table.options.currency.as_ref()) {
            return Currency::stated(code);
        }

        // 3. An unambiguous sign or heading. Both prices have one currency, so the heading of the
        // original price also counts in a row without one, if other rows use that column.
        let own_signs = self.price_signs();
        let other_heading = self.heading_of_absent_original_price();
        let all_signs = [&own_signs, other_heading].concat();
        let stated = match only_code(&own_signs) {
            None if table.has_original_prices => only_code(&all_signs),
            code => code,
        };
        if let Some(code) = stated {
            return Currency::stated(code);
        }

        // The user's default, unless a note says CNY. A sign in a note has its default meaning.
        let user_default = table.options.default_currency.as_deref();
        let user_default = user_default.filter(|code| *code != CURRENCY_DEFAULT);
        let fallback = match user_default {
            Some(code) if !notes.name(CURRENCY_DEFAULT) => code,
            _ => CURRENCY_DEFAULT,
        };

        // A note does not describe a price whose own sign rules it out, as `¥` rules out USD.
        let mut row_notes = notes.about(self.row.number);
        row_notes.retain(|note| own_signs.iter().all(|sign| overlap(sign, note)));
        let is_confirmed = |code: &str| row_notes.iter().any(|note| is_one_of(code, note));
        let against = |code: &str| if is_confirmed(code) { Vec::new() } else { row_notes.clone() };

        // 4. The default meaning of an ambiguous sign. 5. That of the other heading. A template
        // often has a column that nobody uses, so the heading of such a column yields to a note.
        let yields = |code: &str| {
            let is_unused = own_signs.is_empty() && !table.has_original_prices;
            let is_supported = if row_notes.is_empty() {
                notes.all().any(|note| is_one_of(code, note))
            } else {
                is_confirmed(code)
            };
            // The note may be about other rows, which name that currency themselves.
            let has_note = notes.all().any(|note| {
                default_code(note) == Some(fallback)
                    && (is_confirmed(fallback) || !notes.is_named_in_rows(note))
            });
            is_unused && !is_supported && code != fallback && has_note
        };
        let signed = all_signs.iter().copied().find_map(default_code);
        if let Some(code) = signed.filter(|code| !yields(code)) {
            // Ambiguous signs can state a currency together: only CNY is both `¥` and `元`.
            let mut agreeing = [all_signs.as_slice(), &row_notes].concat();
            agreeing.retain(|codes| is_one_of(code, codes));
            let is_guess = only_code(&agreeing).is_none();
            return Currency { code: code.to_owned(), is_guess, contradicted: against(code) };
        }

        // If the heading has yielded to a note further down, the import stops. That note may not be
        // about this row.
        if signed.is_some()
            && let Some(note) = notes.only_below(self.row.number, fallback)
        {
            let contradicted = vec![note];
            return Currency { code: fallback.to_owned(), is_guess: true, contradicted };
        }

        // 6. The user's default. It is the weakest guess, so every note must confirm it. It does
        // not choose what `$` stands for.
        if user_default.is_some() && own_signs.is_empty() {
            let mut contradicted: Vec<Codes> = notes.all().chain(row_notes).collect();
            contradicted.retain(|note| default_code(note) != Some(fallback));
            return Currency { code: fallback.to_owned(), is_guess: true, contradicted };
        }

        // 7. CNY. The parser of amounts then refuses a `$`.
        let contradicted = against(CURRENCY_DEFAULT);
        Currency { code: CURRENCY_DEFAULT.to_owned(), is_guess: true, contradicted }
    }

    /// The currency signs in the row's prices, and in the headings of those prices.
    fn price_signs(&self) -> Vec<Codes> {
        [Field::OriginalPrice, Field::Price]
            .into_iter()
            .filter_map(|field| self.given(field))
            .flat_map(|(cell, unit)| unit.currencies.iter().copied().chain(signs_in(cell)))
            .collect()
    }

    /// The currency signs in the heading of the original price, if the row has no such price.
    fn heading_of_absent_original_price(&self) -> &[Codes] {
        match self.table.column(Field::OriginalPrice) {
            Some(column) if self.given(Field::OriginalPrice).is_none() => {
                &column.meaning.unit.currencies
            }
            _ => &[],
        }
    }
}

/// The codes that all of the `signs` can stand for.
fn common_codes(signs: &[Codes]) -> impl Iterator<Item = &'static str> {
    let candidates = signs.first().copied().unwrap_or_default().split('|');
    candidates.filter(|code| !code.is_empty() && signs.iter().all(|sign| is_one_of(code, sign)))
}

/// The currency that the `signs` state together, if they leave exactly one.
fn only_code(signs: &[Codes]) -> Option<&'static str> {
    let mut codes = common_codes(signs);
    let first = codes.next()?;
    codes.next().is_none().then_some(first)
}

fn overlap(one: Codes, other: Codes) -> bool {
    common_codes(&[one, other]).next().is_some()
}
