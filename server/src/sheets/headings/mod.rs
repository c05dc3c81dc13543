//! Works out what each column of a table means.
//!
//! `locate` finds the heading rows, `names` parses a heading, and `select` chooses a column for
//! each field, following the user's `mapping`. Then `unread` checks the other columns and `notes`
//! checks the text around the table. They use `attributes` for status, unit and discount columns,
//! `statements` for ends and discounts, and `prose` for other text. `layout` is the report.
//!
//! Invariant: every column is read, or is listed as ignored, or stops the import.

mod attributes;
mod field;
mod layout;
mod locate;
mod mapping;
mod names;
mod notes;
mod prose;
mod select;
mod statements;
mod unread;

pub(super) use field::Field;
pub(crate) use layout::Layout;
pub(super) use locate::{Candidate, Fit, has_values};
pub(crate) use mapping::{Assignment, Mapping};
pub(super) use unread::is_remark_on_terms;

use std::collections::HashSet;

use super::SheetOptions;
use super::cell::time::shape;
use super::cell::unit::Unit;
use super::cell::{is_error, is_none, is_one_of, shortened, trimmed};
use super::error::SheetError;
use super::file::{Cells, Confidence, Grid, OTHER_ENCODING, cell_name};
use field::Topic;
use layout::{ColumnProblem, ColumnReport, Note};
use locate::{Heading, HeadingRows};
use names::Meaning;
use notes::NoteChecker;
use select::Selection;

/// The maximum number of notes in a report.
const NOTES_MAX: usize = 50;

/// A column that is read.
#[derive(Debug, Clone)]
pub(super) struct Column {
    pub(super) at: u32,
    pub(super) heading: String,
    pub(super) meaning: Meaning,
    /// The user has chosen the field.
    is_assigned: bool,
}

impl Column {
    fn new(heading: &Heading, meaning: Meaning) -> Self {
        Column {
            at: heading.at,
            heading: heading.text.clone(),
            meaning,
            is_assigned: false,
        }
    }

    pub(super) fn unit(&self) -> &Unit {
        &self.meaning.unit
    }

    /// Whether the column is clearly about the sale, unlike 库存 or "Price".
    fn is_specific(&self) -> bool {
        self.is_assigned || !self.meaning.is_generic()
    }
}

/// A grid whose columns have been identified.
#[derive(Debug)]
pub(super) struct Table<'a> {
    pub(super) grid: &'a Grid,
    /// The last heading row.
    pub(super) heading_row: u32,
    pub(super) columns: Vec<Column>,
    /// The columns that are not read and that the user has not explicitly ignored.
    pub(super) unread: Vec<u32>,
    pub(super) encoding: Confidence,
    /// The rows whose text is a note, although it is in a column that is read.
    footnote_rows: HashSet<u32>,
}

impl<'a> Table<'a> {
    /// Identifies the columns. Fails if anything that could change money, time or stock is unclear.
    pub(super) fn read(
        grid: &'a Grid,
        options: &SheetOptions,
    ) -> Result<(Self, Layout), SheetError> {
        let candidate = Candidate::find(grid, &options.mapping);
        // Known Chinese headings prove that the encoding was guessed correctly.
        let is_proven = candidate.as_ref().is_some_and(|found| {
            let mut known = found.known.iter().map(|(at, _)| grid.at(found.row, *at));
            known.any(|heading| !heading.is_ascii() && Meaning::parse(heading).is_some())
        });
        let encoding = if is_proven {
            Confidence::Certain
        } else {
            grid.encoding
        };
        if encoding == Confidence::Unlikely {
            return Err(OTHER_ENCODING);
        }
        let Some(candidate) = candidate else {
            let first = *grid.rows.keys().next().ok_or(SheetError::Empty)?;
            let missing = [Field::Id, Field::Quantity].map(Field::name).to_vec();
            return Err(headings_missing(
                grid,
                first,
                Layout {
                    missing,
                    ..Layout::default()
                },
            ));
        };
        let header = HeadingRows::read(grid, &candidate, &options.mapping)?;
        // An export of orders also has a promotion id and a quantity in each row.
        if (header.headings.iter()).any(|heading| is_one_of(&heading.text, "order_id|订单号")) {
            return Err(SheetError::OtherKind("a list of orders"));
        }
        let mut table = Table {
            grid,
            heading_row: header.last_row,
            columns: Vec::new(),
            unread: Vec::new(),
            encoding,
            footnote_rows: HashSet::new(),
        };
        let selection = select::select(&header, &options.mapping, &mut table)?;
        table.footnote_rows = table.find_footnote_rows(&options.mapping);
        let all = header.headings.iter().map(|heading| heading.at);
        table.unread = all
            .filter(|at| !table.reads(*at) && !selection.ignored.contains(at))
            .collect();
        let layout = table.layout(&header, &selection, options);
        if !layout.missing.is_empty() {
            return Err(headings_missing(grid, candidate.row, layout));
        }
        if let Some(&(first, second)) = selection.ties.first() {
            let [first, second] = [first, second].map(|at| cell_name(at, table.heading_row));
            return Err(SheetError::HeadingTwice {
                first,
                second,
                layout: Box::new(layout),
            });
        }
        if layout.unclear_columns().next().is_some() || !layout.notes.is_empty() {
            return Err(SheetError::MappingNeeded(Box::new(layout)));
        }
        Ok((table, layout))
    }

    fn layout(
        &self,
        header: &HeadingRows,
        selection: &Selection,
        options: &SheetOptions,
    ) -> Layout {
        let checker = NoteChecker::new(self, options);
        let report = |heading: &Heading| {
            let read = self.columns.iter().find(|column| column.at == heading.at);
            let is_tied = |(a, b): &(u32, u32)| [*a, *b].contains(&heading.at);
            let problem = match read {
                _ if selection.ties.iter().any(is_tied) => Some(ColumnProblem::Duplicate),
                Some(column) => self.problem_of(column),
                None => (self.unread.contains(&heading.at)
                    && unread::matters(heading, self, &checker))
                .then_some(ColumnProblem::Unread),
            };
            let unknown = read.filter(|_| problem == Some(ColumnProblem::UnknownWords));
            ColumnReport {
                cell: cell_name(heading.at, self.heading_row),
                heading: heading.text.clone(),
                example: self.values(heading.at).next().map(shortened),
                field: read.map(|column| column.meaning.field.name()),
                problem,
                unknown_words: unknown.map(|column| column.meaning.unknown.join(", ")),
            }
        };
        let required = [Field::Id, Field::Quantity].into_iter();
        let missing = required.filter(|field| self.column(*field).is_none());
        let (notes, skipped_notes) = self.notes(header, &checker, &options.mapping);
        Layout {
            columns: header.headings.iter().map(report).collect(),
            notes,
            skipped_notes,
            missing: missing.map(Field::name).collect(),
        }
    }

    fn problem_of(&self, column: &Column) -> Option<ColumnProblem> {
        let field = column.meaning.field;
        if column.is_assigned
            || field.measure().is_none()
            || self.values(column.at).next().is_none()
        {
            return None;
        }
        // Shops strike out the original price as a matter of style.
        let is_struck = self
            .grid
            .style(self.heading_row, column.at)
            .strike
            .is_some();
        if !column.meaning.unknown.is_empty() {
            Some(ColumnProblem::UnknownWords)
        } else if self.grid.is_hidden(column.at) {
            Some(ColumnProblem::Hidden)
        } else {
            (is_struck && field != Field::OriginalPrice).then_some(ColumnProblem::StruckOut)
        }
    }

    /// The notes that stop the import, and those that are skipped. Notes are the cells above the
    /// headings, in rows without data, and in the heading row where nothing is below them.
    fn notes(
        &self,
        header: &HeadingRows,
        checker: &NoteChecker<'_>,
        mapping: &Mapping,
    ) -> (Vec<Note>, Vec<Note>) {
        let (mut unclear, mut skipped) = (Vec::new(), Vec::new());
        for (row, cells) in &self.grid.rows {
            let is_note = |at: u32| match row.cmp(&self.heading_row) {
                std::cmp::Ordering::Less => self.grid.at(self.heading_row, at) != cells.at(at),
                std::cmp::Ordering::Equal => {
                    self.unread.contains(&at) && self.values(at).next().is_none()
                }
                std::cmp::Ordering::Greater => true,
            };
            let is_below = *row > self.heading_row;
            if is_below && self.has_data(*row, cells) {
                continue;
            }
            for (at, text) in cells.filled.iter().filter(|(at, _)| is_note(*at)) {
                let cell = cell_name(*at, *row);
                if unclear.len() == NOTES_MAX || mapping.ignores_note(&cell) {
                    continue;
                }
                // The unused rows of a template keep their row numbers and formulas.
                let is_leftover =
                    is_below && (!text.contains(char::is_alphabetic) || is_error(text));
                let is_prose =
                    !is_leftover && !trimmed(text).is_empty() && !header.includes(*row, *at, text);
                let note = Note {
                    cell,
                    text: shortened(text),
                };
                if checker.conflicts(text) || is_prose && !checker.is_harmless(text) {
                    unclear.push(note);
                } else if is_prose && skipped.len() < NOTES_MAX {
                    skipped.push(note);
                }
            }
        }
        (unclear, skipped)
    }

    /// The rows that start in the first column or the id column, and hold only notes.
    fn find_footnote_rows(&self, mapping: &Mapping) -> HashSet<u32> {
        let id = self.column(Field::Id).map(|column| column.at);
        let rows = self.rows().filter(|(row, cells)| {
            let is_note = |(at, text): &(u32, String)| {
                prose::is_sentence(text) || mapping.ignores_note(&cell_name(*at, *row))
            };
            let first = cells.filled.first().map(|(at, _)| *at);
            (first == Some(0) || first == id) && cells.filled.iter().rev().all(is_note)
        });
        rows.map(|(row, _)| row).collect()
    }

    pub(super) fn column(&self, field: Field) -> Option<&Column> {
        self.columns
            .iter()
            .find(|column| column.meaning.field == field)
    }

    /// The rows below the headings that have something in a column that is read.
    pub(super) fn rows(&self) -> impl Iterator<Item = (u32, &'a Cells)> {
        let rows = self.grid.rows.range(self.heading_row + 1..);
        let rows = rows.filter(|(row, cells)| self.has_data(**row, cells));
        rows.map(|(row, cells)| (*row, cells))
    }

    fn has_data(&self, row: u32, cells: &Cells) -> bool {
        let mut read = self.columns.iter().map(|column| cells.at(column.at));
        !self.footnote_rows.contains(&row)
            && (self.columns.is_empty() || read.any(|text| !trimmed(text).is_empty()))
    }

    fn reads(&self, at: u32) -> bool {
        self.columns.iter().any(|column| column.at == at)
    }

    fn about(&self, topic: Topic) -> impl Iterator<Item = &Column> {
        let columns = self.columns.iter();
        columns.filter(move |column| column.meaning.field.topic() == Some(topic))
    }

    fn is_assigned(&self, topic: Topic) -> bool {
        self.about(topic).any(|column| column.is_assigned)
    }

    /// The cells of a column, except those that are empty or say "none".
    fn values(&self, at: u32) -> impl Iterator<Item = &'a str> {
        let cells = self.rows().map(move |(_, cells)| cells.at(at));
        cells.filter(|text| !trimmed(text).is_empty() && !is_none(text))
    }

    /// Whether the start column holds a whole period in any row.
    fn has_period(&self) -> bool {
        let start = self.column(Field::Start);
        start.is_some_and(|start| self.values(start.at).any(|v| shape::period(v).is_some()))
    }

    /// Whether `column` holds the same values as the column `at`, and for the same topic.
    fn repeats(&self, column: &Column, topic: Topic, at: u32) -> bool {
        column.meaning.field.topic() == Some(topic)
            && topic != Topic::Limit
            && self
                .rows()
                .all(|(_, cells)| cells.at(column.at) == cells.at(at))
    }

    /// Whether the heading of a price, time or quantity is merged over the column `at`.
    fn is_under_merged_heading(&self, at: u32) -> bool {
        self.columns.iter().any(|column| {
            let end = self
                .grid
                .style(self.heading_row, column.at)
                .merged_to_column;
            column.meaning.field.measure().is_some() && (column.at..=end).contains(&at)
        })
    }
}

fn headings_missing(grid: &Grid, row: u32, layout: Layout) -> SheetError {
    let texts = grid.rows[&row].filled.iter().map(|(_, text)| text.as_str());
    SheetError::HeadingsMissing {
        row,
        found: shortened(&texts.collect::<Vec<_>>().join(", ")),
        layout: Box::new(layout),
    }
}
