//! The currencies that a table's notes name, and the rows that each note describes.
//!
//! A title, a heading or a footnote describes all rows, unless it is about those that name its
//! currency themselves, as in "Overseas prices in USD". A note between the rows, such as a category
//! name, describes the rows down to the next such note. If it says that all prices above are in a
//! currency, it describes the rows up to the previous note too.
//!
//! Invariant: the notes are scanned once, and not once for each row.

use std::collections::{BTreeMap, BTreeSet};

use qiang_api::fields::Field;

use super::Table;
use super::note_scope::{says_only_a_currency, statements};
use super::notes::{column_note, currencies_in};
use crate::cell::is_one_of;
use crate::cell::money::{self, Codes, default_code, signs_in};
use crate::file::cell_name;

#[derive(Debug, Default)]
pub(crate) struct CurrencyNotes {
    /// What any note names, with the first row that such a note can describe. Of an unread column,
    /// only the first value counts.
    first_rows: BTreeMap<Codes, u32>,
    /// What the notes name that describe all rows.
    general: BTreeSet<Codes>,
    /// What the notes between the rows name, by the first row that they describe.
    sections: BTreeMap<u32, BTreeSet<Codes>>,
    /// The currencies that the rows name in their own cells.
    in_rows: BTreeSet<String>,
}

impl CurrencyNotes {
    /// Collects the notes, except those that the user ignores.
    pub(super) fn of(table: &Table<'_>) -> Self {
        let mut notes = CurrencyNotes { in_rows: currencies_in_rows(table), ..Self::default() };

        for (_, (row, at), text) in table.placed_notes() {
            let is_ignored = table.ignores_note(&cell_name(at, row), text);
            let text = if is_ignored { "" } else { text };

            let next_row = table.rows.get(table.rows.partition_point(|other| *other < row));
            match next_row {
                Some(next_row) if row > table.heading_row => notes.add_section(*next_row, text),
                _ => notes.add_general(text),
            }
        }

        for heading in table.headings.iter().filter(|heading| table.may_be_note(heading)) {
            let example = table.values(heading.at).next();
            let Some(note) = column_note(heading, example) else { continue };
            if example.is_some() {
                notes.add_named(&currencies_in(&note), 0);
            } else {
                notes.add_general(&note);
            }
        }

        notes
    }

    fn add_section(&mut self, first_row: u32, note: &str) {
        let named = currencies_in(note);
        self.add_named(&named, first_row);
        self.sections.entry(first_row).or_default().extend(&named);

        for statement in statements(note) {
            if statement.is_about_rows_above && named.contains(&statement.codes) {
                let above = self.sections.range(..first_row).next_back().map_or(0, |(row, _)| *row);
                self.sections.entry(above).or_default().insert(statement.codes);
            }
        }
    }

    fn add_general(&mut self, note: &str) {
        let mut named = currencies_in(note);
        self.add_named(&named, 0);

        if !says_only_a_currency(note) {
            let of_all: BTreeSet<Codes> =
                statements(note).iter().map(|found| found.codes).collect();
            named.retain(|codes| of_all.contains(codes) || !self.is_named_in_rows(codes));
        }
        self.general.extend(named);
    }

    fn add_named(&mut self, named: &[Codes], row: u32) {
        for codes in named {
            let first_row = self.first_rows.entry(codes).or_insert(row);
            *first_row = row.min(*first_row);
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = Codes> {
        self.first_rows.keys().copied()
    }

    /// What the first note says that names `currency`, if that note is between rows below `row`.
    pub(crate) fn only_below(&self, row: u32, currency: &str) -> Option<Codes> {
        let naming = self.all().filter(|codes| default_code(codes) == Some(currency));
        let first = naming.min_by_key(|codes| self.first_rows[codes])?;
        (self.first_rows[first] > row).then_some(first)
    }

    /// Whether any note names `currency`, or has a sign with that default meaning.
    pub(crate) fn name(&self, currency: &str) -> bool {
        self.all().any(|codes| default_code(codes) == Some(currency))
    }

    /// Whether a row names one of these `codes` in its own cells.
    pub(crate) fn is_named_in_rows(&self, codes: &str) -> bool {
        self.in_rows.iter().any(|currency| is_one_of(currency, codes))
    }

    /// What the notes name that describe `row`.
    pub(crate) fn about(&self, row: u32) -> Vec<Codes> {
        let mut named = self.general.clone();
        if let Some((_, section)) = self.sections.range(..=row).next_back() {
            named.extend(section);
        }
        named.into_iter().collect()
    }
}

/// The currencies in the currency cells, and the default meanings of the signs in the prices.
fn currencies_in_rows(table: &Table<'_>) -> BTreeSet<String> {
    let values = |field| table.column(field).into_iter().flat_map(|column| table.values(column.at));

    let in_cells = values(Field::Currency).filter_map(|cell| money::currency(cell).ok());
    let in_prices = values(Field::OriginalPrice)
        .chain(values(Field::Price))
        .flat_map(signs_in)
        .filter_map(default_code)
        .map(str::to_owned);
    in_cells.chain(in_prices).collect()
}
