//! Works out what each column and row of a table is.
//!
//! `locate` finds the heading rows. `meaning` parses a heading, and `name` looks up its field.
//! `select` chooses a column for each field, following the user's `mapping`. `suggest` proposes
//! fields for the other columns. `notes` searches the unread text for units that the import would
//! ignore. `layout` builds the report.
//!
//! Invariant: every non-empty cell is either read or reported as unread, unless the user has
//! excluded it.

mod id_from;
mod layout;
mod locate;
mod mapping;
mod meaning;
mod name;
mod notation;
mod notes;
#[cfg(test)]
mod reference_tests;
mod select;
mod shop_headings;
mod suggest;

pub(super) use id_from::IdPart;
pub use layout::Layout;
pub(super) use locate::{Fit, Heading, Score, Scorer, score};
pub use mapping::{Assignment, Mapping, SlotQuantity};
pub(super) use meaning::PERIODS;

use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};

use qiang_api::fields::{Field, Measure};
use serde_json::Value;

use super::cell::currency::{Sign, normalized_with_codes};
use super::cell::decimal_mark::Notation;
use super::cell::time::DateOrders;
use super::cell::{
    CellError, Parsed, is_none, is_one_of, normalized, number, shortened, trimmed, unguarded,
};
use super::file::{Cells, Grid, Guess, Oddity, cell_name, column_letters};
use super::{Result, SheetError, SheetOptions, write};
use locate::Candidate;
use mapping::{is_same, matches};
use meaning::{GENERIC, Meaning};
use suggest::{Suggestion, is_shop_heading, key};

/// The maximum number of rows that `fill_down` searches upwards for a value. A product in Shopify
/// has at most 2,048 variants and 250 images.
const FILL_ROWS_MAX: usize = 2500;

/// The maximum number of a file's notes that its mapping remembers. Each is compared with every
/// row of a later file.
const SAVED_NOTES_MAX: usize = 1000;

/// The headings of two columns of an export.
const REMAINING: &str = "remaining|剩余数";
const VERSION: &str = "version|版本";

/// A column that is read.
#[derive(Debug, Clone)]
pub(super) struct Column {
    pub(super) at: u32,
    pub(super) meaning: Meaning,
}

/// A grid whose columns and rows have been identified.
#[derive(Debug)]
pub(super) struct Table<'a> {
    pub(super) grid: &'a Grid,
    pub(super) options: &'a SheetOptions,
    /// The first and the last heading row.
    first_row: u32,
    pub(super) heading_row: u32,
    pub(super) headings: Vec<Heading>,
    pub(super) columns: Vec<Column>,
    /// The fields that the saved mapping reads, and for which the file has no column.
    pub(super) missing_fields: Vec<Field>,
    /// The columns that the user leaves out or filters by.
    ignored: Vec<u32>,
    pub(super) filter_heading_cells: Vec<String>,
    fill_down: Vec<u32>,
    /// The numbers of the rows to import, in ascending order.
    pub(super) rows: Vec<u32>,
    /// The numbers of the rows that a filter leaves out, in ascending order.
    pub(super) filtered_rows: Vec<u32>,
    /// The file's encoding, if it is a guess that no heading confirms.
    doubtful_encoding: Option<Guess>,
    suggestions: Vec<Suggestion>,
    /// Empty if each id is the text of its cell.
    pub(super) id_parts: Vec<IdPart>,
    pub(super) date_orders: DateOrders,
    notation: Notation,
    /// The unread columns that have no values, or only prices of 0.
    pub(super) vacant_columns: Vec<u32>,
    /// The unread columns whose values are all currencies.
    pub(super) currency_columns: Vec<u32>,
    /// See [`Mapping::current_stock`].
    pub(super) is_current_stock: bool,
    pub(super) is_export: bool,
    /// The ids that [`Table::existing`] was asked for.
    pub(super) lookups: RefCell<BTreeSet<String>>,
}

impl<'a> Table<'a> {
    /// Identifies the columns and rows. Fails if a required column is missing or is not unique.
    pub fn read(
        grid: &'a Grid,
        mapped: &[Assignment],
        options: &'a SheetOptions,
        guess: Option<Guess>,
    ) -> Result<Self> {
        let top = *grid.rows.keys().next().ok_or(SheetError::Empty)?;
        let candidate = Candidate::find(grid, mapped);
        let first_row = candidate.as_ref().map_or(top, |candidate| candidate.row);
        let (heading_row, headings) = match candidate {
            Some(candidate) => candidate.headings(grid, mapped)?,
            None => (top, Vec::new()),
        };

        // A wrong guess does not turn bytes outside ASCII into a known name.
        let is_proof = |heading: &Heading| match &heading.meaning {
            Some(meaning) => !meaning.name.text.is_ascii(),
            None => !key(&heading.text).is_ascii() && is_shop_heading(&heading.text, None),
        };
        let doubtful_encoding = if headings.iter().any(is_proof) { None } else { guess };

        let has = |names| headings.iter().any(|heading| is_one_of(&heading.text, names));
        // An export of orders also has a promotion id and a quantity in each row.
        if has("order_id|订单号") {
            return Err(SheetError::OtherKind("a list of orders"));
        }

        // An export of promotions has counter columns such as `remaining`. An import ignores them.
        let is_export = has("added|追加数") && has(REMAINING);
        let is_report =
            |heading: &&Heading| heading.meaning.is_none() && write::is_report(&heading.text);
        let reports = headings.iter().filter(|heading| is_export && is_report(heading));

        let below =
            grid.rows.range(heading_row + 1..).skip(locate::instruction_rows(grid, heading_row));
        let mut table = Table {
            grid,
            options,
            first_row,
            heading_row,
            ignored: reports.map(|heading| heading.at).collect(),
            headings,
            columns: Vec::new(),
            missing_fields: Vec::new(),
            filter_heading_cells: Vec::new(),
            fill_down: Vec::new(),
            rows: below.map(|(row, _)| *row).collect(),
            filtered_rows: Vec::new(),
            doubtful_encoding,
            suggestions: Vec::new(),
            id_parts: Vec::new(),
            date_orders: DateOrders::default(),
            notation: Notation::Alone,
            vacant_columns: Vec::new(),
            currency_columns: Vec::new(),
            is_current_stock: options.mapping.current_stock,
            is_export,
            lookups: RefCell::default(),
        };

        table.select_columns(mapped)?;
        table.select_rows()?;

        let is_time = |column: &&Column| column.meaning.field.measure() == Some(Measure::Time);
        let cells = table.columns.iter().filter(is_time).flat_map(|column| table.values(column.at));
        table.date_orders = DateOrders::of(options.date_order(), cells);
        table.notation = table.find_notation();

        let is_currency = |cell| Sign::among_words(&normalized_with_codes(cell)).is_some();
        for heading in &table.headings {
            let at = heading.at;
            if !table.is_unread(at) {
                continue;
            }

            if table.values(at).next().is_none() || table.has_only_zero_prices(heading) {
                table.vacant_columns.push(at);
            } else if table.values(at).all(is_currency) {
                table.currency_columns.push(at);
            }
        }
        Ok(table)
    }

    /// Decides which column each field is read from.
    fn select_columns(&mut self, mapped: &[Assignment]) -> Result<()> {
        if !self.headings.is_empty() {
            self.assign(mapped)?;
        }

        let assigned_columns = self.columns.clone();
        let mut ties = self.detect();
        self.suggestions = suggest::suggestions(self);
        if self.options.accept_suggestions {
            self.accept_suggestions();
            self.columns = assigned_columns;
            ties = self.detect();
        }

        self.missing_fields = self.fields_without_column(mapped);

        // If the ids cannot be built because a column is missing, the report on the columns helps
        // more than that error.
        let id_result = self.choose_id_parts();
        self.check_required(&ties)?;
        id_result
    }

    /// The existing promotion with this id, if the caller has already looked it up.
    pub(super) fn existing(&self, id: &str) -> Option<&'a Value> {
        self.lookups.borrow_mut().insert(id.to_owned());
        self.options.existing.get(id)
    }

    /// Refuses the text of an id, a SKU or a pool that a wrong guess may have garbled.
    pub(super) fn check_encoding(&self, text: &str) -> Parsed<()> {
        match self.doubtful_encoding {
            Some(guess) if !trimmed(text).is_ascii() => {
                let reason = format!("may be garbled, because {guess}");
                Err(CellError::new("unclear_encoding", reason))
            }
            _ => Ok(()),
        }
    }

    /// Whether the file ends within a line, unless the user has left that line out as a note.
    pub(super) fn has_short_last_line(&self) -> bool {
        let width = self.grid.rows[&self.heading_row].fields;
        self.grid.rows.last_key_value().is_some_and(|(row, cells)| {
            let is_ignored =
                |(at, text): &(u32, String)| self.ignores_note(&cell_name(*at, *row), text);
            cells.oddity == Some(Oddity::Unterminated)
                && cells.fields < width
                && !cells.filled.iter().all(is_ignored)
        })
    }

    /// A row's cell in the column that an export has under one of these names, if there is one.
    fn exported_cell(&self, row: u32, names: &str) -> Option<&'a str> {
        if !self.is_export {
            return None;
        }
        let heading = self.headings.iter().rfind(|heading| is_one_of(&heading.text, names))?;
        Some(trimmed(self.grid.at(row, heading.at)))
    }

    /// The state that a row's promotion had when it was exported.
    pub(super) fn exported_state(&self, row: u32) -> Option<&'a str> {
        self.exported_cell(row, "state|状态")
    }

    pub(super) fn exported_version(&self, row: u32) -> Option<u64> {
        self.exported_cell(row, VERSION)?.parse().ok()
    }

    /// Whether an export has written the row, or the row that it is a copy of. A row that the user
    /// has typed has neither counters nor a version.
    pub(super) fn is_exported(&self, row: u32) -> bool {
        self.is_export
            && [REMAINING, VERSION].iter().all(|name| self.exported_cell(row, name) != Some(""))
    }

    /// Whether the only column of prices has a heading such as `Price`. Beside a column of sale
    /// prices, which may have been deleted, it would have the original prices.
    pub(super) fn has_only_general_price(&self) -> bool {
        let is_general =
            |column: &Column| column.meaning.assigned.is_none() && column.meaning.is_among(GENERIC);
        self.column(Field::OriginalPrice).is_none()
            && self.column(Field::Price).is_some_and(is_general)
    }

    /// WooCommerce leaves the start empty for a sale that is on now.
    pub(super) fn has_woocommerce_start(&self) -> bool {
        let heading = self.column(Field::Start).map(|column| self.heading(column.at));
        heading.is_some_and(|heading| is_same("Date sale price starts", &heading.text))
    }

    /// Whether the file lists a shop's products as they are now.
    pub(super) fn is_shop_export(&self) -> bool {
        self.is_current_stock || self.options.saved.current_stock || self.has_woocommerce_start()
    }

    pub(super) fn slots(&self) -> Option<SlotQuantity> {
        self.options.mapping.slots.or(self.options.saved.slots)
    }

    pub(super) fn suggestion(&self, at: u32) -> Option<&Suggestion> {
        self.suggestions.iter().find(|suggestion| suggestion.at == at)
    }

    /// Keeps the rows that hold a promotion and pass the filters.
    fn select_rows(&mut self) -> Result<()> {
        let flags = &self.options.mapping;
        let saved = &self.options.saved;
        for name in &saved.fill_down {
            self.fill_down.extend(self.find(name));
        }

        let mut filters = Vec::new();
        for filter in flags.filters.iter().chain(&saved.filters) {
            let invalid = |reason| SheetError::InvalidMapping("where", reason);
            let (name, values) = filter
                .split_once(['=', '＝'])
                .ok_or_else(|| invalid(format!("{filter:?} has no =")))?;
            let is_negated = name.ends_with(['!', '！']);

            // A garbled cell differs from every value, so it would pass.
            if is_negated && !values.is_ascii() && self.doubtful_encoding.is_some() {
                return Err(invalid(format!("{filter:?} may be compared with garbled text")));
            }

            let at = self.only_named(name.trim_end_matches(['!', '！']), "where")?;
            self.ignored.push(at);
            self.filter_heading_cells.push(cell_name(at, self.heading_row));
            filters.push((at, values, is_negated));
        }

        let passes = |row: &u32| {
            filters.iter().all(|(at, values, is_negated)| {
                let text = self.text(*row, *at);
                values.split('|').any(|value| is_same(value, text)) != *is_negated
            })
        };
        let holds = |row: &u32| self.holds_promotion(*row, &self.grid.rows[row]);

        // If no row looks like a promotion, keep the rows that have an id. Such rows resemble
        // category rows, but are probably promotions whose quantity is missing.
        let has_any = self.rows.iter().any(holds);
        let id = self.column(Field::Id).map_or(0, |column| column.at);
        let has_id = |row: &u32| !trimmed(self.grid.at(*row, id)).is_empty();

        let rows = self.rows.iter().copied().filter(|row| holds(row) || !has_any && has_id(row));
        (self.rows, self.filtered_rows) = rows.partition(passes);
        Ok(())
    }

    /// Whether a row is a promotion, and not a category row, a footnote or a repeated heading row.
    fn holds_promotion(&self, row: u32, cells: &Cells) -> bool {
        let mut read_cells = cells.filled.iter().filter(|(at, text)| {
            let is_ignored = self.ignores_note(&cell_name(*at, row), text);
            self.reads(*at) && !trimmed(text).is_empty() && !is_ignored
        });
        let Some((at, first)) = read_cells.next() else {
            return false;
        };

        let text = normalized(first);
        // Do not treat a code such as A-1 as a note. It is a promotion id, even if the rest of its
        // row is empty.
        let is_code = text.is_ascii() && !text.contains(' ') && text.contains(char::is_numeric);
        let is_prose = text.contains(char::is_alphabetic) && !is_code && unguarded(first).is_none();

        let quantity = self.column(Field::Quantity).map(|column| cells.at(column.at));
        let is_label = text.contains(':')
            && !quantity
                .is_some_and(|quantity| quantity != first && quantity.contains(char::is_numeric));

        // A category row may also have a row number.
        let names = [Field::Id, Field::Title].map(|field| Some(self.column(field)?.at));
        let is_at_start = *at == 0 || names.contains(&Some(*at));
        let is_alone = is_at_start && cells.filled.len() <= 2 && read_cells.next().is_none();

        let is_note = is_prose && !number::is_numeric(first) && (is_label || is_alone);
        !is_note && cells.filled != self.grid.rows[&self.heading_row].filled
    }

    pub(super) fn column(&self, field: Field) -> Option<&Column> {
        self.columns.iter().find(|column| column.meaning.field == field)
    }

    pub(super) fn heading(&self, at: u32) -> &Heading {
        &self.headings[self.headings.partition_point(|heading| heading.at < at)]
    }

    fn column_at(&self, at: u32) -> Option<&Column> {
        self.columns.iter().find(|column| column.at == at)
    }

    fn reads(&self, at: u32) -> bool {
        self.column_at(at).is_some()
    }

    pub(super) fn is_id_part(&self, at: u32) -> bool {
        self.id_parts.contains(&IdPart::Column(at))
    }

    /// Whether a column is not read, although the user has not excluded it.
    pub(super) fn is_unread(&self, at: u32) -> bool {
        !self.reads(at) && !self.ignored.contains(&at) && !self.is_id_part(at)
    }

    pub(super) fn ignores_note(&self, cell: &str, text: &str) -> bool {
        let flags = &self.options.mapping;
        let saved = &self.options.saved;
        flags
            .ignore_notes
            .iter()
            .chain(&saved.ignore_notes)
            .any(|name| name.trim().eq_ignore_ascii_case(cell) || matches(name, text))
    }

    /// The text of a cell, or the text that `fill_down` takes from a cell above it.
    pub(super) fn text(&self, row: u32, at: u32) -> &'a str {
        self.grid.at(self.source_row(row, at), at)
    }

    /// The row from which a cell has its text.
    fn source_row(&self, row: u32, at: u32) -> u32 {
        if !self.fill_down.contains(&at) {
            return row;
        }

        let mut above =
            self.grid.rows.range(self.heading_row + 1..=row).rev().take(1 + FILL_ROWS_MAX);
        above.find(|(_, cells)| !cells.at(at).is_empty()).map_or(row, |(source, _)| *source)
    }

    /// The cells of a column, except those that are empty or say "none".
    fn values(&self, at: u32) -> impl Iterator<Item = &'a str> {
        self.rows
            .iter()
            .map(move |row| self.grid.at(*row, at))
            .filter(|text| !trimmed(text).is_empty() && !is_none(text))
    }

    /// Builds a mapping for saving, so that later files with these headings are read in the same
    /// way. The mapping ignores the columns and notes that are unread now, except a column that may
    /// be a term. It identifies each note by its text and not by its cell, because in another file
    /// the same cell may state a unit.
    pub(super) fn mapping(&self) -> Mapping {
        let flags = &self.options.mapping;
        let saved = &self.options.saved;

        let name = |at: u32| {
            let text = &self.heading(at).text;
            if self.find(text) == [at] { text.clone() } else { column_letters(at) }
        };
        let assignment = |column: &Column| {
            let field = column.meaning.assigned.as_deref().unwrap_or(column.meaning.field.name());
            // The unit `each` says that a letter in the heading is no factor.
            let doubt = select::unanswered_factor(&self.heading(column.at).text, &column.meaning);
            let unit = if doubt.is_some() { "(each)" } else { "" };
            format!("{field}{unit}={}", name(column.at))
        };

        // Saving `quantity=Stock` would end the question about a column Flash sale stock, also if
        // only the next file fills that column.
        let is_decided = |column: &&Column| {
            let is_rival = |suggestion: &Suggestion| {
                suggestion.field == column.meaning.field && self.is_unread(suggestion.at)
            };
            let may_get_rival = column.meaning.is_among(GENERIC) && !self.vacant_columns.is_empty();
            let has_rival = may_get_rival || self.suggestions.iter().any(is_rival);
            column.meaning.assigned.is_some() || !has_rival
        };

        // The next file may fill a vacant column, or have another currency.
        let is_open_term = |heading: &Heading| {
            let at = &heading.at;
            self.is_unread(*at) && self.suggestion(*at).is_some()
                || self.vacant_columns.contains(at)
                || self.currency_columns.contains(at)
        };
        let unread = self
            .headings
            .iter()
            .filter(|heading| !self.reads(heading.at) && !is_open_term(heading));
        let notes = self.notes().map(|(_, _, text)| shortened(text));

        let mut mapping = saved.clone();
        mapping.columns = self.columns.iter().filter(is_decided).map(assignment).collect();
        mapping.id_from = self.options.id_from().to_vec();
        mapping.slots = self.slots();
        mapping.current_stock = self.is_current_stock;
        mapping.date_order = self.options.date_order();
        mapping.decimal_mark = self.options.decimal_mark();
        mapping.encoding = self.options.encoding().map(str::to_owned);
        mapping.plan = self.options.plan().cloned();

        add_new(&mut mapping.ignore_columns, unread.map(|heading| name(heading.at)));
        add_new(&mut mapping.ignore_notes, notes.take(SAVED_NOTES_MAX));
        add_new(&mut mapping.filters, flags.filters.iter().cloned());
        mapping
    }
}

fn add_new(list: &mut Vec<String>, items: impl Iterator<Item = String>) {
    let mut seen = HashSet::new();
    let is_listed = |item: &String| list.iter().any(|pattern| matches(pattern, item));
    let new: Vec<String> =
        items.filter(|item| seen.insert(item.clone()) && !is_listed(item)).collect();
    list.extend(new);
}
