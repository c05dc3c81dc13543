//! XLSX: the visible sheets, with each cell as the text that a person would have typed.
//!
//! Invariant: calamine gets only what has been unpacked once within the bounds, and is asked cell
//! by cell: its ranges take memory for every empty cell between two others.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{Cursor, Read};
use std::panic::catch_unwind;

use calamine::{DataRef, ExcelDateTime, Reader, SheetType, SheetVisible, Xlsx};
use zip::ZipArchive;

use super::{Bounds, Cells, Grid, Room};
use crate::sheets::error::Error;

/// Visible sheets of a workbook, at most: one for each day of two months. All are read.
const SHEETS_MAX: usize = 64;

/// Rows and columns that a sheet has.
const ROWS_MAX: u32 = 1 << 20;
const COLUMNS_MAX: u32 = 1 << 14;

/// Bytes that calamine keeps for a tag of styles beside its texts, roughly.
const TAG_BYTES: usize = 256;

/// Bytes that styles and the list of sheets may come to at the worst; real ones take far less.
const STYLES_BYTES_MAX: usize = 128 << 20;

/// Parts by which other zip archives are known.
const OTHER_KINDS: [(&str, &str); 4] = [
    ("content.xml", "an OpenDocument file (.ods)"),
    ("xl/workbook.bin", "a binary Excel workbook (.xlsb)"),
    ("word/document.xml", "a Word document"),
    ("Index/Document.iwa", "a Numbers document"),
];

type Workbook<'a> = Xlsx<Cursor<&'a [u8]>>;

/// Reads the sheets.
pub(super) fn read(bytes: &[u8], bounds: Bounds) -> Result<Vec<Grid>, Error> {
    check_archive(bytes, bounds)?;
    // calamine counts with numbers from the file, and an overflow panics in all of our builds.
    catch_unwind(|| read_sheets(bytes, bounds))
        .unwrap_or_else(|_| Err(damaged("its content is impossible")))
}

fn damaged(error: impl Display) -> Error {
    Error::Damaged(format!("it does not open as an XLSX workbook ({error})"))
}

/// Unpacks every part, for the sizes that an archive states may be false.
fn check_archive(bytes: &[u8], bounds: Bounds) -> Result<(), Error> {
    let mut archive = ZipArchive::new(Cursor::new(bytes)).map_err(damaged)?;
    let has = |name| archive.index_for_name(name).is_some();
    if let Some((_, kind)) = OTHER_KINDS.iter().find(|(name, _)| has(name)) {
        return Err(Error::OtherKind(kind));
    }
    let too_large = || Error::TooLarge(format!("more than {} MiB unpacked", bounds.bytes >> 20));
    let (mut left, mut tags, mut longest, mut is_workbook) = (bounds.bytes, 0, 0, false);
    for index in 0..archive.len() {
        let part = archive.by_index(index).map_err(damaged)?;
        let name = part.name().map_err(damaged)?.to_lowercase();
        let mut content = Vec::new();
        part.take(left as u64 + 1)
            .read_to_end(&mut content)
            .map_err(damaged)?;
        left = left.checked_sub(content.len()).ok_or_else(too_large)?;
        is_workbook |= name.ends_with("workbook.xml");
        if name.contains("styles.xml") || name.contains("workbook.xml") {
            tags += memchr::memchr_iter(b'<', &content).count();
            longest = longest_attribute(&content).max(longest);
        }
    }
    // calamine copies a font's name into every style that uses it, and a path into every sheet.
    if tags.saturating_mul(TAG_BYTES + longest) > STYLES_BYTES_MAX {
        return Err(Error::TooLarge("too many styles".to_owned()));
    }
    if !is_workbook {
        return Err(Error::OtherKind("a zip archive"));
    }
    Ok(())
}

/// Bytes of the longest text between quotation marks that follow a `=`.
fn longest_attribute(xml: &[u8]) -> usize {
    let length = |at: usize| match xml[at + 1..].trim_ascii_start() {
        [mark @ (b'"' | b'\''), rest @ ..] => memchr::memchr(*mark, rest),
        _ => None,
    };
    memchr::memchr_iter(b'=', xml)
        .filter_map(length)
        .max()
        .unwrap_or(0)
}

fn read_sheets(bytes: &[u8], bounds: Bounds) -> Result<Vec<Grid>, Error> {
    let mut workbook = Workbook::new(Cursor::new(bytes)).map_err(damaged)?;
    let mut sheets = workbook.sheets_metadata().to_vec();
    sheets.retain(|sheet| {
        sheet.typ == SheetType::WorkSheet && sheet.visible == SheetVisible::Visible
    });
    if sheets.len() > SHEETS_MAX {
        return Err(Error::TooLarge(format!("more than {SHEETS_MAX} sheets")));
    }
    let mut room = Room::new(bounds);
    let read = |sheet: calamine::Sheet| {
        let mut grid = read_cells(&mut workbook, &sheet.name, &mut room)?;
        fill_merged(&mut workbook, &sheet.name, &mut grid, &mut room)?;
        grid.name = Some(sheet.name);
        Ok(grid)
    };
    sheets.into_iter().map(read).collect()
}

fn read_cells(workbook: &mut Workbook<'_>, name: &str, room: &mut Room) -> Result<Grid, Error> {
    let mut grid = Grid::default();
    let mut cells = workbook.worksheet_cells_reader(name).map_err(damaged)?;
    while let Some(cell) = cells.next_cell_with_formula_metadata().map_err(damaged)? {
        let (row, column) = cell.pos;
        if row >= ROWS_MAX || column >= COLUMNS_MAX {
            return Err(damaged("a cell lies outside of its sheet"));
        }
        let text = match &cell.value {
            // A program wrote the formula, and no spreadsheet has calculated it.
            DataRef::Empty if cell.formula.is_some() => "#FORMULA!".into(),
            value => as_typed(value),
        };
        if !text.is_empty() {
            room.put(grid.rows.entry(row + 1).or_default(), column, &text)?;
        }
    }
    for cells in grid.rows.values_mut() {
        cells.filled.sort_by_key(|(column, _)| *column);
    }
    Ok(grid)
}

/// A cell that is merged with those below it holds for all of their rows.
fn fill_merged(
    workbook: &mut Workbook<'_>,
    name: &str,
    grid: &mut Grid,
    room: &mut Room,
) -> Result<(), Error> {
    let mut below: BTreeMap<u32, Cells> = BTreeMap::new();
    for merged in workbook.merge_cells_by_sheet_name(name).map_err(damaged)? {
        let (top, column) = (merged.start.0.min(ROWS_MAX) + 1, merged.start.1);
        let bottom = (merged.end.0.min(ROWS_MAX) + 1).max(top);
        let text = grid.rows.get(&top).map_or("", |cells| cells.at(column));
        if !text.is_empty() {
            for (row, _) in grid.rows.range(top..=bottom).skip(1) {
                room.put(below.entry(*row).or_default(), column, text)?;
            }
        }
    }
    for (row, mut merged) in below {
        // What a merged cell covers is not seen, so it does not count.
        let cells = grid.rows.entry(row).or_default();
        merged.filled.append(&mut cells.filled);
        merged.filled.sort_by_key(|(column, _)| *column);
        merged.filled.dedup_by_key(|(column, _)| *column);
        *cells = merged;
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

/// Spreadsheets keep 15 digits: further ones are noise of binary fractions, or were lost.
fn number_text(number: f64) -> String {
    let rounded: f64 = format!("{number:.14e}").parse().unwrap_or(number);
    if rounded.abs() < 1e15 {
        return rounded.to_string();
    }
    format!("{rounded:E}").replace('E', "E+")
}

/// A day, a time of day, or both.
fn time_text(time: &ExcelDateTime) -> String {
    /// Days from 1900 to the year 10000, where spreadsheets end.
    const DAYS_MAX: f64 = 2_958_466.0;
    if !(0.0..DAYS_MAX).contains(&time.as_f64()) {
        return "########".to_owned();
    }
    let (year, month, day, hour, minute, second, ms) = time.to_ymd_hms_milli();
    let date = format!("{year}-{month:02}-{day:02}");
    let clock = format!("{hour:02}:{minute:02}:{second:02}.{ms:03}");
    match clock.trim_end_matches(".000") {
        clock if time.as_f64() < 1.0 => clock.to_owned(),
        // Typed as 24:00, it is a whole day.
        "00:00:00" if time.as_f64() < 2.0 => "24:00:00".to_owned(),
        "00:00:00" => date,
        clock => format!("{date} {clock}"),
    }
}
