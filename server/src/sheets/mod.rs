//! Imports promotions from spreadsheets, and exports promotions and orders as CSV. The command line
//! and the HTTP routes both use this module. It does not talk to a node.
//!
//! An import goes through three steps: `file` turns bytes into cells, `headings` works out what
//! each column means, and `row` turns each row into a promotion. `cell` parses numbers, money and
//! times. `preview` and `warnings` are what the user sees of a row. `write` is the export.
//!
//! Invariant: anything that could change money, time or stock, and that is not understood, stops
//! the import and is named. Nothing ambiguous is guessed.

pub(crate) mod cell;
mod error;
pub(crate) mod file;
mod headings;
mod preview;
mod row;
#[cfg(test)]
mod tests;
pub(crate) mod warnings;
pub(crate) mod write;

use jiff::tz::TimeZone;
use qiang_engine::promotion::Channel;
use serde::Serialize;

pub(crate) use error::SheetError;
pub(crate) use headings::{Assignment, Layout, Mapping};
pub(crate) use preview::{Outcome, Row, RowProblem};

use file::{FileBounds, Grid, Opened};
use headings::{Candidate, Field, Fit, Table};

/// What the user adds to a file.
#[derive(Debug, Clone)]
pub(crate) struct SheetOptions {
    /// The zone of times that do not name one.
    pub(crate) time_zone: Option<TimeZone>,
    /// The currency of prices that do not name one.
    pub(crate) currency: Option<String>,
    /// The sheet of a workbook to import.
    pub(crate) sheet: Option<String>,
    pub(crate) mapping: Mapping,
    pub(crate) bounds: FileBounds,
    /// The channels that the cluster declares. `None` if they are unknown, so that the node must
    /// check the names.
    pub(crate) channels: Option<Vec<Channel>>,
}

/// The content of a file of promotions.
#[derive(Debug)]
pub(crate) enum Content {
    /// JSON lines, as `POST /v1/promotions/import` accepts them.
    Lines(Vec<u8>),
    Sheet(Box<Sheet>),
}

/// The promotions of one table, and the parts of the file that were left out.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Sheet {
    /// The name of the sheet in its workbook.
    #[serde(rename = "sheet")]
    pub(crate) name: Option<String>,
    /// The columns that are not read.
    pub(crate) ignored: Vec<Ignored>,
    /// The other sheets of the workbook, except empty ones.
    pub(crate) ignored_sheets: Vec<String>,
    /// The numbers of the total and subtotal rows, which are skipped.
    pub(crate) total_rows: Vec<u32>,
    #[serde(flatten)]
    pub(crate) layout: Layout,
    /// Sorted by row number.
    pub(crate) rows: Vec<Row>,
}

/// A column that is not read.
#[derive(Debug, Serialize)]
pub(crate) struct Ignored {
    pub(crate) cell: String,
    pub(crate) heading: String,
}

/// Reads a file of promotions. The file type is detected from the content.
pub(crate) fn read(bytes: &[u8], options: &SheetOptions) -> Result<Content, SheetError> {
    options.mapping.check()?;
    let score = |grid: &Grid| {
        let score = Candidate::find(grid, &options.mapping).map(|found| found.score());
        (score.is_some_and(|(fit, ..)| fit > Fit::Incomplete), score)
    };
    let (grid, ignored_sheets) = match file::open(bytes, options.bounds, score)? {
        Opened::Lines(lines) => return Ok(Content::Lines(lines)),
        Opened::Table(grid) => (grid, Vec::new()),
        Opened::Workbook {
            mut visible,
            hidden,
        } => {
            let grid = visible.remove(choose_sheet(&visible, options)?);
            let others = visible.into_iter().filter(|grid| !grid.rows.is_empty());
            (
                grid,
                others.filter_map(|grid| grid.name).chain(hidden).collect(),
            )
        }
    };
    let (table, layout) = Table::read(&grid, options)?;
    let (rows, total_rows) = row::read_all(&table, options)?;
    let unread = layout
        .columns
        .iter()
        .filter(|column| column.field.is_none());
    let ignored = unread.map(|column| Ignored {
        cell: column.cell.clone(),
        heading: column.heading.clone(),
    });
    Ok(Content::Sheet(Box::new(Sheet {
        name: grid.name.clone(),
        ignored: ignored.collect(),
        layout,
        ignored_sheets,
        total_rows,
        rows,
    })))
}

/// The index of the sheet that the user has named, or else of the only one that may have
/// promotions.
fn choose_sheet(grids: &[Grid], options: &SheetOptions) -> Result<usize, SheetError> {
    if let Some(name) = &options.sheet {
        let names = || grids.iter().filter_map(|grid| grid.name.clone()).collect();
        let found = grids.iter().position(|grid| grid.name == options.sheet);
        return found.ok_or_else(|| SheetError::NoSuchSheet(name.clone(), names()));
    }
    let found: Vec<Option<Candidate>> = (grids.iter())
        .map(|grid| Candidate::find(grid, &options.mapping))
        .collect();
    let filled = (0..grids.len()).filter(|at| !grids[*at].rows.is_empty());
    let score = |at: &usize| found[*at].as_ref().map(Candidate::score);
    let best = filled
        .clone()
        .rev()
        .max_by_key(score)
        .ok_or(SheetError::Empty)?;
    let is_rival = |at: &usize| match (&found[*at], &found[best]) {
        _ if *at == best => true,
        (Some(other), Some(best)) => may_have_promotions(&grids[*at], other, best),
        _ => false,
    };
    let rivals = filled.filter(is_rival);
    let names: Vec<String> = rivals.filter_map(|at| grids[at].name.clone()).collect();
    if names.len() > 1 {
        return Err(SheetError::SeveralSheets(names));
    }
    Ok(best)
}

/// Whether another sheet than the `best` one may have promotions too. A product list or a page of
/// instructions does not.
fn may_have_promotions(grid: &Grid, headings: &Candidate, best: &Candidate) -> bool {
    if headings.fit == best.fit && best.fit > Fit::Incomplete {
        return true;
    }
    let mut below = grid.rows.range(headings.row + 1..);
    let has_numbers = below.any(|(_, cells)| headings::has_values(cells));
    // A product list often has a column "ID", but not 活动编号 or a start.
    let id = headings
        .column(Field::Id)
        .map(|at| cell::normalized(grid.at(headings.row, at)));
    let has = |field| headings.column(field).is_some();
    let is_about_a_sale = id.is_some_and(|id| !cell::is_one_of(&id, "id|编号"))
        || has(Field::Start)
        || has(Field::PerPin)
        || headings.known.len() * 2 > best.known.len() && has(Field::Id);
    has_numbers && is_about_a_sale && !headings::has_values(&grid.rows[&headings.row])
}
