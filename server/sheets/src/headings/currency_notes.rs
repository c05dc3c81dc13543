//! The currencies that a table's notes name, and the rows that each note describes.
//!
//! A title, a heading or a footnote describes all rows. A note between the rows, such as a category
//! name, describes the rows down to the next such note. A cell in an unread column such as
//! 结算货币 (currency) describes its own row.
//!
//! Invariant: the notes are scanned once, and not once for each row.

use std::collections::{BTreeMap, BTreeSet};

use super::Table;
use super::notes::{column_note, currencies_in};
use crate::cell::money::{Codes, default_code};
use crate::file::cell_name;

#[derive(Debug, Default)]
pub(crate) struct CurrencyNotes {
    /// What any note names. Of an unread column, only the first value counts.
    all: BTreeSet<Codes>,
    /// What the notes above and below the rows name.
    general: BTreeSet<Codes>,
    /// What the notes between the rows name, by the first row that they describe.
    sections: BTreeMap<u32, BTreeSet<Codes>>,
    /// The unread columns whose cells may name a currency.
    columns: Vec<u32>,
}

impl CurrencyNotes {
    /// Collects the notes, except those that the user ignores.
    pub(super) fn of(table: &Table<'_>) -> Self {
        let mut notes = CurrencyNotes::default();

        for (_, (row, at), text) in table.placed_notes() {
            let next_row = table.rows.get(table.rows.partition_point(|other| *other < row));
            let described = match next_row {
                Some(next_row) if row > table.heading_row => {
                    notes.sections.entry(*next_row).or_default()
                }
                _ => &mut notes.general,
            };
            if !table.ignores_note(&cell_name(at, row), text) {
                described.extend(currencies_in(text));
            }
        }

        for heading in table.headings.iter().filter(|heading| table.may_be_note(heading)) {
            let example = table.values(heading.at).next();
            let Some(note) = column_note(heading, example) else { continue };
            if example.is_some() {
                notes.all.extend(currencies_in(&note));
                notes.columns.push(heading.at);
            } else {
                notes.general.extend(currencies_in(&note));
            }
        }

        notes.all.extend(notes.general.iter().chain(notes.sections.values().flatten()));
        notes
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = Codes> {
        self.all.iter().copied()
    }

    /// Whether any note names `currency`, or has a sign with that default meaning.
    pub(crate) fn name(&self, currency: &str) -> bool {
        self.all().any(|codes| default_code(codes) == Some(currency))
    }

    /// What the notes name that describe `row`.
    pub(crate) fn about(&self, table: &Table<'_>, row: u32) -> Vec<Codes> {
        let mut named = self.general.clone();
        if let Some((_, section)) = self.sections.range(..=row).next_back() {
            named.extend(section);
        }

        let cells = table.grid.rows[&row].filled.iter();
        for (at, text) in cells.filter(|(at, _)| self.columns.binary_search(at).is_ok()) {
            let note = column_note(table.heading(*at), Some(text));
            named.extend(currencies_in(&note.unwrap_or_default()));
        }
        named.into_iter().collect()
    }
}
