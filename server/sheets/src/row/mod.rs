//! Turns a row of cells into a promotion, in the format of `POST /v1/promotions`.
//!
//! Invariant: a row yields a promotion only if all its cells are valid. Every invalid cell is
//! named, so one round of corrections is enough. Only a very long report is shortened (`samples`).

mod appearance;
mod currency;
mod ids;
mod mentions;
mod omissions;
mod samples;
mod slots;
mod terms;
mod times;
mod totals;

use std::collections::{BTreeMap, HashSet};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use qiang_api::fields::{Field, Measure};
use qiang_engine::limits::QUANTITY_MAX;
use serde::Serialize;
use serde_json::{Value, json};

use super::cell::decimal_mark::Notation;
use super::cell::{self, CellError, Parsed, Unit, number, trimmed};
use super::file::{Cells, Shown, cell_name};
use super::headings::{Column, Table};
use super::{Outcome, Result, Row, SheetError, Unread, Warning, check_count};
use ids::UsedIds;
pub(crate) use ids::without_start;
pub(crate) use mentions::{Mention, read_mentions};
use samples::Samples;
pub(crate) use slots::POOL_SUFFIX;
use slots::Slot;
pub use slots::is_pool_of_slots;
use times::Schedule;
use totals::Totals;

/// Approximate memory of one parsed SKU, in bytes. The file size limit is not enough to bound this
/// memory, because a SKU may take only two bytes in the file.
const SKU_BYTES: usize = 128;

/// The maximum number of unread cells that a row lists. The layout lists all columns.
const UNREAD_MAX: usize = 32;

/// A plan keeps the rows of past weeks. Their slots become no promotions, so this many count
/// as one row towards the size of a file.
const PAST_SLOTS_PER_ROW: usize = 16;

/// The rows of a table.
#[derive(Debug, Default)]
#[expect(clippy::struct_field_names, reason = "the fields are named as in the preview")]
pub(super) struct Rows {
    pub rows: Vec<Row>,
    /// The numbers of the total rows, which are skipped.
    pub total_rows: Vec<u32>,
    /// The number of time slots that are left out because they are over.
    pub past_slots: usize,
    /// The number of time slots that are left out because the clocks skip them.
    pub skipped_slots: usize,
}

/// Reads the rows below the headings.
pub(super) fn read_all(table: &Table<'_>, mentions: &BTreeMap<u32, Mention>) -> Result<Rows> {
    let bounds = table.options.bounds;
    let mut result = Rows::default();
    let mut totals = Totals::default();
    let mut used_ids = UsedIds::default();
    let mut samples = Samples::new(bounds);
    // The slots that are refused or over count too, because they take as long to read.
    let mut sales = 0;
    let mut skus = 0;

    let open_starts: HashSet<Timestamp> = table
        .options
        .planned
        .values()
        .filter(|sale| sale.is_open())
        .filter_map(|sale| Some(sale.planned_starts_at?.timestamp()))
        .collect();
    let is_past = |slot: &Slot| {
        slot.end.timestamp() <= table.options.now && !open_starts.contains(&slot.start.timestamp())
    };

    for &number in &table.rows {
        let mut reader = RowReader::new(table, number);
        reader.read_id();
        let quantity = reader.quantity();

        if totals.skip(&reader, quantity) {
            result.total_rows.push(number);
            continue;
        }
        reader.row.exported_version = table.exported_version(number);
        reader.row.may_be_running = table.is_exported(number) || table.is_shop_export();
        let is_sale = reader.row.promotion_id.is_some();
        if is_sale && totals.add(&reader, quantity) && !table.is_exported(number) {
            reader.row.warn(Warning::LooksLikeTotal);
        }

        reader.promotion = json!({"promotion_id": reader.row.promotion_id, "quantity": quantity});
        let schedule = reader.terms()?;

        let slots = &schedule.slots;
        if table.options.plan().is_some() && !slots.is_empty() && slots.iter().all(is_past) {
            result.past_slots += slots.len();
            bounds.check_rows(result.past_slots / PAST_SLOTS_PER_ROW)?;
            continue;
        }

        let count = schedule.starts().count();
        sales += count;
        skus += count * reader.promotion["sku_ids"].as_array().map_or(0, Vec::len);
        bounds.check_rows(sales)?;
        check_count(skus, bounds.bytes / SKU_BYTES, "SKUs")?;

        result.skipped_slots += schedule.skipped_slots;
        for mut row in reader.into_rows(schedule, &mut result.past_slots) {
            if !mentions.get(&number).is_some_and(|mention| mention.frees_id) {
                used_ids.claim(&mut row, table);
            }
            samples.shorten(&mut row);
            result.rows.push(row);
        }
        bounds.check_rows(result.rows.len())?;
    }

    // A plan without rows may still have leftovers.
    if result.rows.is_empty() && table.filtered_rows.is_empty() && table.options.plan().is_none() {
        return Err(SheetError::Empty);
    }

    omissions::check(&mut result.rows, table);
    let is_deleted = |row: &&mut Row| table.exported_state(row.number) == Some("deleted");
    for row in result.rows.iter_mut().filter(is_deleted) {
        row.outcome = Outcome::Removed;
        row.problems.clear();
    }
    Ok(result)
}

/// The state of reading one row.
struct RowReader<'a> {
    cells: &'a Cells,
    table: &'a Table<'a>,
    promotion: Value,
    /// The time zone in the row's own column.
    zone: Option<TimeZone>,
    /// The error for the first time that has no zone. It concerns the whole file.
    missing_zone: Option<SheetError>,
    /// A date without a year means its next occurrence after this time.
    today: Timestamp,
    /// In a plan: the marks of the years that were chosen for such dates.
    year_marks: Vec<String>,
    row: Row,
}

impl<'a> RowReader<'a> {
    fn new(table: &'a Table<'a>, number: u32) -> Self {
        RowReader {
            cells: &table.grid.rows[&number],
            table,
            promotion: json!({}),
            zone: None,
            missing_zone: None,
            today: table.options.now,
            year_marks: Vec::new(),
            row: Row { number, ..Row::default() },
        }
    }

    /// Reads everything but the id and the quantity.
    fn terms(&mut self) -> Result<Schedule> {
        self.check_appearance();
        let schedule = self.checked_times();
        self.price(&schedule);
        self.other_terms();
        self.list_unread();
        self.missing_zone.take().map_or(Ok(schedule), Err)
    }

    /// The row with its promotion, unless it has a problem.
    fn finish(mut self) -> Row {
        self.row.promotion = self.row.problems.is_empty().then_some(self.promotion);
        self.row
    }

    fn read_id(&mut self) {
        self.require(Field::Id, "the promotion id");
        let id = self.read(Field::Id, |cell, _| match trimmed(cell) {
            "." | ".." => Err(CellError::new("not_an_id", "cannot be used in a URL path")),
            word if cell::is_total(word) => {
                let reason = "labels a total that does not match the rows above: remove the row, \
                              or put ' before an id";
                Err(CellError::new("not_an_id", reason))
            }
            _ => cell::id(cell),
        });
        self.row.promotion_id = id.map(|id| self.unprotected(id));
    }

    fn quantity(&mut self) -> Option<u64> {
        self.require(Field::Quantity, "the quantity");
        let notation = self.notation(Field::Quantity);
        let parse = |cell: &str, unit: &Unit| number::count(cell, unit, notation, 0..=QUANTITY_MAX);
        self.read(Field::Quantity, parse)
    }

    /// Lists the values in the columns that are not read, and the comments on the row's cells.
    fn list_unread(&mut self) {
        let table = self.table;
        let row = self.row.number;
        let values = table
            .headings
            .iter()
            .filter(|heading| table.is_unread(heading.at))
            .map(|heading| (heading.at, Some(&*heading.text), self.cells.at(heading.at)));

        let comments = table
            .grid
            .comments
            .range((row, 0)..(row + 1, 0))
            .map(|((_, at), text)| (*at, None, text.as_str()));

        for (at, heading, text) in comments.chain(values) {
            let (code, question) = match heading {
                _ if trimmed(text).is_empty() => continue,
                Some(_) if table.suggestion(at).is_some() => {
                    (Warning::UnreadRemark, Warning::UnreadTerm)
                }
                Some(_) if table.vacant_columns.contains(&at) => continue,
                Some(_) if table.currency_columns.contains(&at) && self.has_currency(text) => {
                    continue;
                }
                Some(_) => (Warning::UnreadRemark, Warning::UnreadContent),
                None if table.ignores_note(&cell_name(at, row), text) => continue,
                None => (Warning::UnreadComment, Warning::UnreadContent),
            };

            self.row.warn(question);
            if self.row.unread.len() < UNREAD_MAX {
                self.row.unread.push(Unread::new(code, Some(cell_name(at, row)), heading, text));
            }
        }
    }

    /// Returns a field's cell and its column's unit. Returns `None` if the cell is empty or says
    /// "none".
    fn given(&self, field: Field) -> Option<(&'a str, &'a Unit)> {
        let column = self.table.column(field)?;
        let cell = self.text(column);
        (!trimmed(cell).is_empty() && !cell::is_none(cell)).then_some((cell, &column.meaning.unit))
    }

    /// The text of a cell. A number includes the sign or unit that its format shows.
    fn text(&self, column: &Column) -> &'a str {
        match &self.table.grid.style(self.row.number, column.at).shown {
            Shown::Text(shown) if is_number(column.meaning.field) => shown,
            _ => self.table.text(self.row.number, column.at),
        }
    }

    fn notation(&self, field: Field) -> Notation {
        self.table.notation_of(self.row.number, field)
    }

    /// Parses the cell of a field, if it is given. An error is recorded as a problem of the row.
    fn read<T>(&mut self, field: Field, parse: impl Fn(&str, &Unit) -> Parsed<T>) -> Option<T> {
        let (cell, unit) = self.given(field)?;

        let gap = if is_number(field) { number::gap(cell) } else { None };
        let parsed = match gap {
            _ if cell::is_error(cell) => {
                let reason = "is a formula without a value: open the file in a spreadsheet, \
                              correct or recalculate it, and save it";
                Err(CellError::new("error_cell", reason))
            }
            _ if matches!(field, Field::Id | Field::Skus | Field::Pools) => {
                self.table.check_encoding(cell).and_then(|()| parse(cell, unit))
            }
            // A space may group thousands. Spreadsheets write non-breaking spaces for that.
            None | Some("\u{a0}" | "\u{202f}" | "\u{2009}") => parse(cell, unit),
            Some(" ") => parse(cell, unit).inspect(|_| self.row.warn(Warning::SpaceInNumber)),
            Some(_) => Err(CellError::new("unclear_number", "has several numbers")),
        };
        parsed.map_err(|error| self.refuse(field, &error)).ok()
    }

    fn require(&mut self, field: Field, what: &str) {
        if self.given(field).is_none() {
            self.refuse(field, &CellError::new("missing", format!("lacks {what}")));
        }
    }

    fn refuse(&mut self, field: Field, error: &CellError) {
        let Some(column) = self.table.column(field) else {
            return self.row.refuse(error.code, &format!("the row {}", error.reason));
        };
        let heading = self.table.heading(column.at);
        let text = self.text(column);
        self.row.refuse_cell(heading, text, error);
    }

    /// Sets a field of the promotion. In an update, a null value removes the field's current value.
    /// But if the table has no column for the field, the current value is kept.
    fn set(&mut self, field: Field, value: impl Serialize) {
        let mut value = json!(value);
        if value.is_null() {
            let column = self.table.column(field).or(self.table.column(field.day()));
            value = match field {
                _ if !self.table.options.updates() || column.is_none() => return,
                Field::PaymentTimeout | Field::Channels => return,
                Field::Title => json!(""),
                Field::Skus => json!([]),
                Field::Kind => json!(0),
                _ => Value::Null,
            };
        }

        field.set(&mut self.promotion, value);
    }
}

fn is_number(field: Field) -> bool {
    field.measure().is_some_and(|measure| measure != Measure::Time)
}
