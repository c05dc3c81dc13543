//! Reads the visible sheets of an XLSX workbook. Each cell becomes the text that a person would
//! have typed. calamine reads the values, and `styles` adds how they are displayed.
//!
//! Invariant: calamine only sees an archive that has been unpacked once within the bounds. It is
//! read cell by cell, because its ranges allocate memory for every empty cell between two others.

mod archive;
mod number_format;
mod styles;

use std::borrow::Cow;
use std::fmt::Display;
use std::io::Cursor;
use std::panic::catch_unwind;

use calamine::{DataRef, Dimensions, ExcelDateTime, Reader, SheetType, SheetVisible, Xlsx};

use super::grid::Budget;
use super::{FileBounds, Grid, Opened, Shown};
use crate::sheets::error::SheetError;
use archive::ArchiveParts;
use styles::{Formulas, Styles};

/// The maximum number of visible sheets: one for each day of two months. All of them are read.
const SHEETS_MAX: usize = 64;

/// The size of a sheet in Excel.
const ROWS_MAX: u32 = 1 << 20;
const COLUMNS_MAX: u32 = 1 << 14;

type Workbook<'a> = Xlsx<Cursor<&'a [u8]>>;

pub(super) fn read(bytes: &[u8], bounds: FileBounds) -> Result<Opened, SheetError> {
    let parts = ArchiveParts::unpack(bytes, bounds)?;
    // calamine does arithmetic on numbers from the file, and an overflow panics in all our builds.
    catch_unwind(|| read_sheets(bytes, &parts, bounds))
        .unwrap_or_else(|_| Err(damaged("its content is invalid")))
}

fn damaged(error: impl Display) -> SheetError {
    SheetError::Damaged(format!("it does not open as an XLSX workbook ({error})"))
}

fn read_sheets(
    bytes: &[u8],
    parts: &ArchiveParts,
    bounds: FileBounds,
) -> Result<Opened, SheetError> {
    let mut workbook = Workbook::new(Cursor::new(bytes)).map_err(damaged)?;
    let sheets = workbook.sheets_metadata().iter().cloned();
    let (visible, hidden): (Vec<_>, Vec<_>) = sheets
        .filter(|sheet| sheet.typ == SheetType::WorkSheet)
        .partition(|sheet| sheet.visible == SheetVisible::Visible);
    if visible.len() > SHEETS_MAX {
        return Err(SheetError::TooLarge(format!(
            "more than {SHEETS_MAX} sheets"
        )));
    }
    let styles = Styles::read(parts)?;
    let mut budget = Budget::new(bounds);
    let read = |sheet: calamine::Sheet| {
        let name = sheet.name;
        let mut grid = read_cells(&mut workbook, &name, styles.formulas, &mut budget)?;
        styles.apply(parts, &name, &mut grid, &mut budget)?;
        for range in workbook.merge_cells_by_sheet_name(&name).map_err(damaged)? {
            fill_merged(range, &mut grid, &mut budget)?;
        }
        grid.rows.retain(|_, cells| !cells.filled.is_empty());
        grid.name = Some(name);
        Ok(grid)
    };
    // Add-ins keep their own data in sheets that are "very hidden".
    let hidden = hidden.into_iter();
    let hidden = hidden.filter(|sheet| sheet.visible == SheetVisible::Hidden);
    Ok(Opened::Workbook {
        visible: visible.into_iter().map(read).collect::<Result<_, _>>()?,
        hidden: hidden.map(|sheet| sheet.name).collect(),
    })
}

fn read_cells(
    workbook: &mut Workbook<'_>,
    name: &str,
    formulas: Formulas,
    budget: &mut Budget,
) -> Result<Grid, SheetError> {
    let mut grid = Grid::default();
    let mut cells = workbook.worksheet_cells_reader(name).map_err(damaged)?;
    while let Some(cell) = cells.next_cell_with_formula_metadata().map_err(damaged)? {
        let (row, column) = cell.pos;
        if row >= ROWS_MAX || column >= COLUMNS_MAX {
            return Err(damaged("a cell is outside its sheet"));
        }
        let text = match &cell.value {
            value if cell.formula.is_some() && !is_calculated(value, formulas) => {
                "#FORMULA!".into()
            }
            DataRef::DateTimeIso(text) if text.ends_with('Z') => {
                budget.charge(0)?;
                grid.style_mut(row + 1, column).is_marked_utc = true;
                text.trim_end_matches('Z').into()
            }
            value => as_typed(value),
        };
        if !text.is_empty() {
            budget.put(grid.rows.entry(row + 1).or_default(), column, &text)?;
        }
    }
    for cells in grid.rows.values_mut() {
        cells.filled.sort_by_key(|(column, _)| *column);
    }
    Ok(grid)
}

/// Whether the stored result of a formula is real. Libraries that write workbooks cannot calculate,
/// so they store no result, an empty string or 0.
fn is_calculated(value: &DataRef<'_>, formulas: Formulas) -> bool {
    match (formulas, value) {
        (Formulas::Stale, _) | (_, DataRef::Empty) => false,
        (Formulas::Calculated, _) => true,
        (Formulas::CalculatedOnLoad, value) => {
            !matches!(as_typed(value).as_ref(), "" | "0" | "00:00:00")
        }
    }
}

/// Copies a merged cell into each row that it spans, and removes the values that it covers.
fn fill_merged(range: Dimensions, grid: &mut Grid, budget: &mut Budget) -> Result<(), SheetError> {
    let (top, left) = (range.start.0.min(ROWS_MAX) + 1, range.start.1);
    let bottom = (range.end.0.min(ROWS_MAX) + 1).max(top);
    let right = range.end.1.clamp(left.min(COLUMNS_MAX), COLUMNS_MAX);
    let text = grid.at(top, left).to_owned();
    let mut style = grid.style(top, left).clone();
    style.merged_rows = Some(top..=bottom);
    style.merged_to_column = right;
    let shown_bytes = match &style.shown {
        Shown::Text(shown) => shown.len(),
        _ => 0,
    };
    for (row, cells) in grid.rows.range_mut(top..=bottom) {
        budget.charge(text.len() + shown_bytes + size_of_val(&style))?;
        let from = cells.filled.partition_point(|(at, _)| *at < left);
        let to = cells.filled.partition_point(|(at, _)| *at <= right);
        let copy = (!text.is_empty()).then(|| (left, text.clone()));
        cells.filled.splice(from..to.max(from), copy);
        grid.styles.insert((*row, left), style.clone());
    }
    Ok(())
}

fn as_typed<'a>(value: &'a DataRef<'_>) -> Cow<'a, str> {
    match value {
        DataRef::Empty => "".into(),
        DataRef::SharedString(text) => (*text).into(),
        DataRef::String(text) | DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => {
            text.into()
        }
        DataRef::Int(number) => number.to_string().into(),
        DataRef::Float(number) => number_text(*number).into(),
        DataRef::Bool(truth) => truth.to_string().into(),
        DataRef::DateTime(time) => time_text(time).into(),
        DataRef::Error(error) => error.to_string().into(),
    }
}

/// Formats a number with the 15 digits that spreadsheets keep. Further digits are rounding noise.
fn number_text(number: f64) -> String {
    let rounded: f64 = format!("{number:.14e}").parse().unwrap_or(number);
    if rounded.abs() < 1e15 {
        return rounded.to_string();
    }
    format!("{rounded:E}").replace('E', "E+")
}

/// Formats a date, a time of day, or both.
fn time_text(time: &ExcelDateTime) -> String {
    /// Days from 1900 to the year 10000, which is the end of the calendar in spreadsheets.
    const DAYS_MAX: f64 = 2_958_466.0;
    if !(0.0..DAYS_MAX).contains(&time.as_f64()) {
        return "########".to_owned();
    }
    let (year, month, day, hour, minute, second, ms) = time.to_ymd_hms_milli();
    let date = format!("{year}-{month:02}-{day:02}");
    let clock = format!("{hour:02}:{minute:02}:{second:02}.{ms:03}");
    match clock.trim_end_matches(".000") {
        clock if time.as_f64() < 1.0 => clock.to_owned(),
        // A time typed as 24:00 is stored as one whole day.
        "00:00:00" if time.as_f64() < 2.0 => "24:00:00".to_owned(),
        "00:00:00" => date,
        clock => format!("{date} {clock}"),
    }
}
