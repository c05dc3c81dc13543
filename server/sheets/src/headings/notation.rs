//! Finds the decimal mark of a table in the numbers that it reads.
//!
//! Invariant: a workbook's numeric cell needs no mark, and proves none.

use qiang_api::fields::{Field, Measure};

use super::{Column, Table};
use crate::cell::decimal_mark::{DecimalMark, Evidence, Notation};
use crate::cell::{money, number};

impl Table<'_> {
    /// The notation of all numbers that are written as text.
    pub(super) fn find_notation(&self) -> Notation {
        if let Some(mark) = self.options.decimal_mark() {
            return Notation::Stated(mark);
        }

        let is_number = |column: &&Column| {
            column.meaning.field.measure().is_some_and(|measure| measure != Measure::Time)
        };
        let numbers = self
            .columns
            .iter()
            .filter(is_number)
            .flat_map(|column| self.rows.iter().map(move |row| self.evidence(*row, column)));
        Notation::of(numbers, matches!(self.grid.separator, None | Some(b',')))
    }

    fn evidence(&self, row: u32, column: &Column) -> Evidence {
        let cell = self.grid.at(row, column.at);
        let is_plain = cell.bytes().all(|byte| byte.is_ascii_digit());
        if is_plain || self.grid.style(row, column.at).is_fraction {
            return Evidence::None;
        }

        let unit = &column.meaning.unit;
        match column.meaning.field.measure() {
            Some(Measure::Money) => {
                let has_own_currency = self.column(Field::Currency).is_some();
                let stated = if has_own_currency { None } else { self.options.currency.as_deref() };
                money::evidence(cell, unit, stated)
            }
            Some(Measure::Duration) => number::duration_evidence(cell, unit),
            _ => number::count_evidence(cell, unit),
        }
    }

    /// The notation of a field's cell in one row.
    pub(crate) fn notation_of(&self, row: u32, field: Field) -> Notation {
        let is_fraction = |column: &Column| {
            self.grid.style(self.source_row(row, column.at), column.at).is_fraction
        };
        if self.column(field).is_some_and(is_fraction) {
            return Notation::Stated(DecimalMark::Point);
        }
        self.notation
    }
}
