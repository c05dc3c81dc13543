//! Checks that a row's stored values match what a person sees. Hidden rows, struck-out or merged
//! cells, number formats and broken CSV lines can all make the stored values misleading. A quantity
//! in a merged cell is refused, and so is a formula that was never calculated. A struck-out
//! original price is imported normally, because that is how shops display it.

use qiang_api::fields::{Field, Measure};

use super::RowReader;
use crate::cell::{CellError, Written, money, number};
use crate::file::{Oddity, Shown, Strike};
use crate::headings::Column;
use crate::warnings::Warning;

const HIDDEN_ROW: &str = "the row is hidden or filtered out: unhide it to import it, or skip it";
const STRAY_QUOTE: &str = "quotation marks have joined rows into one cell: remove or double them";

impl RowReader<'_> {
    pub(super) fn check_appearance(&mut self) {
        self.check_line();
        for column in &self.table.columns {
            if self.given(column.meaning.field).is_some() {
                self.check_cell(column);
            }
        }
    }

    fn check_line(&mut self) {
        let filled = &self.cells.filled;
        let fields = self.cells.fields;
        let width = self.table.grid.rows[&self.table.heading_row].fields;

        // `1,200` without quotation marks is two fields, and shifts all later fields.
        let is_beyond = |(column, _): &(u32, String)| *column as usize >= width;
        let is_split = |pair: &[(u32, String)]| {
            let number = format!("{},{}", pair[0].1, pair[1].1);
            pair[0].0 + 1 == pair[1].0 && money::cents(&number, money::NO_CURRENCY).is_ok()
        };
        let has_commas = self.table.grid.separator == Some(b',');
        if fields > width
            && (filled.iter().any(is_beyond) || has_commas && filled.windows(2).any(is_split))
        {
            let separator = if has_commas { "a comma" } else { "the separator" };
            let detail = format!(
                "the row has {fields} cells under {width} headings: put quotation marks around \
                 values that contain {separator}"
            );
            self.row.refuse("extra_cells", &detail);
        }

        match self.cells.oddity {
            Some(Oddity::Hidden) => self.row.refuse("hidden_row", HIDDEN_ROW),
            Some(Oddity::QuotedRows) => self.row.refuse("stray_quote", STRAY_QUOTE),
            Some(Oddity::QuotedLine) => self.row.warn(Warning::QuotedLineBreak),
            _ => {}
        }
    }

    fn check_cell(&mut self, column: &Column) {
        let field = column.meaning.field;
        let unit = &column.meaning.unit;
        let style = self.table.grid.style(self.row.number, column.at);

        // Shops strike out the original price as a matter of style.
        let is_styling = field == Field::OriginalPrice && style.strike == Some(Strike::Whole);
        if style.strike.is_some() && !is_styling {
            let reason = "is struck out: delete it, or remove the strikethrough";
            self.refuse(field, &CellError::new("struck_out", reason));
        }

        let Some(measure) = field.measure() else {
            return;
        };

        if style.is_marked_utc {
            self.row.warn(Warning::UtcMarkIgnored);
        }
        if style.is_rounded {
            self.row.warn(Warning::RoundedByFormat);
            self.row.rounded_terms.push(field);
        }

        let is_unclear = match &style.shown {
            shown if measure == Measure::Time || *shown == Shown::Value => false,
            // The money parser refuses a currency sign in a column of cents.
            Shown::Text(text) if unit.is_minor && !money::signs_in(text).is_empty() => false,
            // The heading may state a scale, such as 分 (cents) or 万 (10,000). A sign or unit that
            // the number format adds must not override that scale.
            Shown::Text(text) => {
                let suffix = text.rsplit(|c: char| c.is_ascii_digit()).next();
                let factor = number::split_factor(suffix.unwrap_or_default()).0;
                unit.scales() && unit.factor != Some(factor)
            }
            _ => true,
        };
        if is_unclear {
            let reason = "has a format that changes its meaning: format it as a plain number";
            self.refuse(field, &CellError::new("unclear_format", reason));
        }

        if let Some(reason) = self.merge_problem(column) {
            self.refuse(field, &CellError::new("merged_cell", reason));
        }
    }

    /// A price, time or limit that is merged over several rows applies to each row. A merged
    /// quantity is refused, because it could also mean a total that the rows share.
    fn merge_problem(&self, column: &Column) -> Option<&'static str> {
        let grid = self.table.grid;
        let style = grid.style(self.row.number, column.at);
        let rows = style.merged_rows.clone()?;
        if column.meaning.field == Field::Quantity && grid.rows.range(rows).nth(1).is_some() {
            return Some("is merged over several rows: give each row its own quantity");
        }

        let covered = column.at + 1..=style.merged_to_column;
        let mut others = self.table.columns.iter().filter(|other| covered.contains(&other.at));
        let is_period = Written::period(self.cells.at(column.at)).is_some();
        if !is_period && others.any(|other| other.meaning.field.measure().is_some()) {
            return Some("is merged over several columns: give each column its own value");
        }
        None
    }
}
