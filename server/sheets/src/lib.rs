//! Imports promotions from spreadsheets, and exports promotions and orders as CSV. The command line
//! and the HTTP routes both use this module. It does not talk to a node.
//!
//! An import has three steps. `file` turns bytes into cells, `headings` works out what each column
//! means, and `row` turns each row into a promotion. `cell` parses numbers, money and times.
//! `preview` reports each row to the user. `changes` and `warnings` say which changes and findings
//! stop an import, and `questions` lists those. `plan` compares the rows with the promotions of
//! their plan, and `outdated` compares two previews. `write` implements the export.
//!
//! Invariant: if the importer cannot fully parse a cell that it reads, it refuses the row. Content
//! that it does not read never affects a promotion. Such content causes a warning that quotes a
//! sample.

// Rejected alternatives:
// - A keyword search in unused cells blocks ordinary titles, but misses rows marked as rejected.
// - A library that reads only values needs a second pass for formats, hidden rows and comments.
// - If a corrected sheet listed additional units, a retry would add them again.
// - If footnotes counted as settings, "free shipping from 99 USD" would set the currency.
// - A script does not read warnings, and a list of the mistakes that stop it is never complete. So
//   every finding is a question, unless it is listed as harmless.
// - A default currency would sell prices of other countries in CNY, and rules that let notes
//   correct it cannot be complete.
// - Every detector of text encodings misjudges short files. So `chardetng` guesses, but a guess
//   never reaches an id.

pub mod cell;
pub mod changes;
mod error;
pub mod file;
#[cfg(any(test, fuzzing))]
mod fuzz_tests;
mod headings;
mod literal_terms;
mod outdated;
pub mod paid_orders;
pub mod plan;
mod preview;
pub mod questions;
mod row;
#[cfg(test)]
mod tests;
pub mod warnings;
pub mod write;

use std::collections::{BTreeSet, HashMap};
use std::num::NonZero;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use qiang_api::fields::Field;
use qiang_engine::ids::PlanName;
use qiang_engine::promotion::Channel;
use serde::Serialize;
use serde_json::{Value, json};

pub use error::SheetError;
#[cfg(fuzzing)]
pub use fuzz_tests::check_sheet;
pub use headings::{Assignment, Layout, Mapping, SlotQuantity};
pub use preview::{Outcome, Row, Unread};
pub use row::is_pool_of_slots;

use cell::decimal_mark::DecimalMark;
use cell::time::DateOrder;
use error::{Result, check_count};
use file::{FileBounds, Grid, Guess, Opened};
use headings::{Fit, Scorer, Table};
use plan::{Planned, SheetPlan};
use questions::Question;
use warnings::Warning;

/// The user's options for reading a file.
#[derive(Debug, Clone)]
pub struct SheetOptions {
    /// The zone of times that do not name one.
    pub time_zone: Option<TimeZone>,
    /// The currency of prices that do not name one.
    pub currency: Option<String>,
    /// The sheet of a workbook to import.
    pub sheet: Option<String>,
    /// The user's mapping for this file. It overrides the `saved` mapping.
    pub mapping: Mapping,
    pub saved: Mapping,
    /// Read the columns as they are suggested, except where a suggestion needs a review.
    pub accept_suggestions: bool,
    /// Refuse the rows that have unread content.
    pub strict: bool,
    /// Whether to update existing promotions. In an update, an empty cell removes that setting from
    /// the promotion.
    pub update: bool,
    /// A date without a year means its next occurrence after this time.
    pub now: Timestamp,
    /// Existing promotions in the API's format, by id. They ensure that a row means what it meant
    /// in the first import, such as the same year. [`Sheet::lookups`] gives the ids to look up.
    pub existing: HashMap<String, Value>,
    /// The promotions of the [plan](SheetOptions::plan).
    pub planned: Planned,
    pub bounds: FileBounds,
    /// The channels that the cluster declares, or `None` if they are unknown. With `None`, only the
    /// node checks whether a channel exists.
    pub channels: Option<Vec<Channel>>,
}

impl SheetOptions {
    /// The plan that the sheet describes, if any.
    pub fn plan(&self) -> Option<&PlanName> {
        self.mapping.plan.as_ref().or(self.saved.plan.as_ref())
    }

    /// Whether existing promotions are updated, as they are in every plan.
    pub fn updates(&self) -> bool {
        self.update || self.plan().is_some()
    }

    fn id_from(&self) -> &[String] {
        if self.mapping.id_from.is_empty() { &self.saved.id_from } else { &self.mapping.id_from }
    }

    fn encoding(&self) -> Option<&str> {
        self.mapping.encoding.as_deref().or(self.saved.encoding.as_deref())
    }

    fn date_order(&self) -> Option<DateOrder> {
        self.mapping.date_order.or(self.saved.date_order)
    }

    fn decimal_mark(&self) -> Option<DecimalMark> {
        self.mapping.decimal_mark.or(self.saved.decimal_mark)
    }
}

/// The content of a file of promotions.
#[derive(Debug)]
pub enum Content {
    /// JSON lines, as `POST /v1/promotions/import` accepts them.
    Lines(Vec<u8>),
    Sheet(Box<Sheet>),
}

/// The promotions of one table, and the parts of the file that were left out.
#[derive(Debug, Default, Serialize)]
pub struct Sheet {
    /// The name of the sheet in its workbook.
    #[serde(rename = "sheet")]
    pub name: Option<String>,
    /// The encoding of the file, if that is a guess.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guessed_encoding: Option<Guess>,
    /// The `cell` and `heading` of each column that is neither read nor used by a filter.
    pub ignored: Vec<Value>,
    /// The other sheets of the workbook, except empty ones.
    pub ignored_sheets: Vec<String>,
    /// The numbers of the total and subtotal rows, which are skipped.
    pub total_rows: Vec<u32>,
    /// The numbers of the rows that a filter leaves out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub filtered_rows: Vec<u32>,
    /// The number of time slots that are left out because they are over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub past_slots: Option<NonZero<usize>>,
    /// The number of time slots that are left out because the clocks skip them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped_slots: Option<NonZero<usize>>,
    /// The rows must be imported with `current_stock=true`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub current_stock: bool,
    /// The file is qiang's own export of promotions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_export: bool,
    /// A row is the existing promotion that has its SKU and start, whatever id that has.
    #[serde(skip)]
    pub is_identified_by_sku_and_start: bool,
    #[serde(flatten)]
    pub layout: Layout,
    /// Sorted by row number.
    pub rows: Vec<Row>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<SheetPlan>,
    /// What the user must answer first. [`Sheet::find_questions`] lists it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub questions: Vec<Question>,
    /// Without a plan: the ids of the rows that a filter leaves out.
    #[serde(skip)]
    pub filtered_ids: Vec<String>,
    /// The fields that the saved mapping reads, and for which the file has no column.
    #[serde(skip)]
    pub missing_fields: Vec<Field>,
    /// If promotions with these ids exist, read the file again with [`SheetOptions::existing`].
    #[serde(skip)]
    pub lookups: BTreeSet<String>,
    /// The mapping to save. If a later file has the same headings, this mapping suppresses the
    /// warnings about its unread columns and notes.
    #[serde(skip)]
    pub mapping: Mapping,
}

/// Reads a file of promotions. The file type is detected from the content.
pub fn read(bytes: &[u8], options: &SheetOptions) -> Result<Content> {
    if let (None, Some(saved)) = (&options.mapping.encoding, &options.saved.encoding) {
        file::check_saved_encoding(bytes, saved)?;
    }

    let guess = if options.encoding().is_none() { file::guess_encoding(bytes) } else { None };
    read_with(bytes, options, guess).map_err(|error| match guess {
        Some(guess) if error != SheetError::Empty => SheetError::AfterGuess(Box::new(error), guess),
        _ => error,
    })
}

fn read_with(bytes: &[u8], options: &SheetOptions, guess: Option<Guess>) -> Result<Content> {
    let assignments = options
        .mapping
        .columns
        .iter()
        .chain(&options.saved.columns)
        .map(|text| Assignment::parse(text))
        .collect::<Result<Vec<_>, _>>()
        .map_err(|why| SheetError::InvalidMapping("column", why))?;

    let score = &|grid: &Grid| headings::score(grid, &assignments);
    let encoding = options.encoding().or(guess.map(|guess| guess.0));
    // Rows that are filtered out or over do not count, so only the bytes limit the table.
    let opened = file::open(bytes, encoding, options.bounds, usize::MAX, score)?;
    let (mut visible, hidden) = match opened {
        // The node reads the lines, and cannot tell which ids a wrong guess has garbled.
        Opened::Lines(_) if guess.is_some() => {
            return Err(SheetError::OtherKind("JSON that is not in UTF-8"));
        }
        Opened::Lines(_) if options.mapping.filters.len() + options.saved.filters.len() > 0 => {
            let reason = "a row filter needs a table, and this file is JSON".to_owned();
            return Err(SheetError::InvalidMapping("where", reason));
        }
        Opened::Lines(_) if !options.id_from().is_empty() => {
            let reason = "ids are built only from a table, and this file is JSON".to_owned();
            return Err(SheetError::InvalidMapping("id_from", reason));
        }
        Opened::Lines(_) if options.plan().is_some() => {
            let reason = "a plan needs a table, and this file is JSON".to_owned();
            return Err(SheetError::InvalidMapping("plan", reason));
        }
        Opened::Lines(lines) => return Ok(Content::Lines(lines)),
        Opened::Tables(visible, hidden) => (visible, hidden),
    };

    let grid = visible.remove(choose_sheet(&visible, score, options.sheet.as_ref())?);
    let other_sheets: Vec<String> = visible
        .into_iter()
        .filter(|grid| !grid.rows.is_empty())
        .filter_map(|grid| grid.name)
        .collect();

    let table = Table::read(&grid, &assignments, options, guess)?;
    let mentions = row::read_mentions(&table)?;
    let row::Rows { mut rows, total_rows, past_slots, skipped_slots } =
        row::read_all(&table, &mentions)?;
    let layout = table.layout(&rows)?;

    let mut shared = layout.skipped_notes.clone();
    if options.sheet.is_none() {
        shared.extend(
            other_sheets.iter().map(|name| Unread::new(Warning::UnreadSheet, None, None, name)),
        );
    }

    let has_more_than_title = shared.iter().any(|unread| !unread.is_title);
    for row in &mut rows {
        if has_more_than_title {
            row.warn(Warning::UnreadContent);
        }
        row.add_unread(&shared, options.strict);
        // The first row reports all unread notes and sheets. Each later row reports only one sample
        // per kind of warning.
        shared.dedup_by_key(|unread| unread.code);
    }

    // The short line may itself be a note or be filtered out, so the last row gets the question.
    if table.has_short_last_line() {
        if let Some(last) = rows.last_mut() {
            last.warn(Warning::ShortLastLine);
        } else if options.plan().is_some() {
            let reason = "its last line is short, so it may be cut off".to_owned();
            return Err(SheetError::Damaged(reason));
        }
    }

    let filtered_ids = match options.plan() {
        Some(_) => Vec::new(),
        None => mentions.values().flat_map(|mention| mention.ids.clone()).collect(),
    };
    let plan = SheetPlan::read(&mut rows, &table, mentions);

    let mut lookups = table.lookups.take();
    let with_assumed_year = rows.iter().filter_map(Row::id_if_year_is_assumed);
    lookups.extend(with_assumed_year.map(str::to_owned));

    let ignored = layout
        .columns
        .iter()
        .filter(|column| column.field.is_none())
        .filter(|column| !table.filter_heading_cells.contains(&column.cell))
        .map(|column| json!({"cell": column.cell, "heading": column.heading}));

    Ok(Content::Sheet(Box::new(Sheet {
        name: grid.name.clone(),
        guessed_encoding: guess,
        ignored: ignored.collect(),
        ignored_sheets: [other_sheets, hidden].concat(),
        total_rows,
        past_slots: NonZero::new(past_slots),
        skipped_slots: NonZero::new(skipped_slots),
        current_stock: table.is_current_stock,
        is_export: table.is_export,
        is_identified_by_sku_and_start: table.is_identified_by_sku_and_start(),
        mapping: table.mapping(),
        filtered_rows: table.filtered_rows,
        missing_fields: table.missing_fields,
        layout,
        rows,
        plan,
        questions: Vec::new(),
        filtered_ids,
        lookups,
    })))
}

/// The index of the sheet that the user has named. Without a name, it is the sheet whose headings
/// fit best. Fails if several fit equally well.
fn choose_sheet(grids: &[Grid], score: Scorer<'_>, name: Option<&String>) -> Result<usize> {
    let names: Vec<String> = grids.iter().filter_map(|grid| grid.name.clone()).collect();
    if let Some(name) = name
        && !names.is_empty()
    {
        let index = names.iter().position(|sheet_name| sheet_name == name);
        return index.ok_or_else(|| SheetError::NoSuchSheet(name.clone(), names));
    }

    let scores: Vec<_> = grids.iter().map(score).collect();
    let best = (0..grids.len())
        .filter(|at| !grids[*at].rows.is_empty())
        .rev()
        .max_by_key(|at| scores[*at])
        .ok_or(SheetError::Empty)?;

    let fit = |at: usize| scores[at].0;
    let rivals: Vec<String> = (0..names.len())
        .filter(|at| fit(*at) == fit(best) && fit(best) > Fit::Incomplete)
        .map(|at| names[at].clone())
        .collect();
    if rivals.len() > 1 {
        return Err(SheetError::SeveralSheets(rivals));
    }
    Ok(best)
}
