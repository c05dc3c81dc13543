//! Reads the visible sheets of an XLSX workbook. Each cell is converted to the text that a person
//! would have typed. Formatting is kept if it changes the cell's meaning. This file reads the data
//! that all sheets share, and `sheet` reads their cells.
//!
//! Invariant: all retained data counts against a memory budget, whatever sizes the file declares.

mod archive;
mod number_format;
mod sheet;

use std::collections::HashMap;
use std::fmt::Display;

use archive::{Archive, Element};
use jiff::civil::{Date, date};

use super::grid::Budget;
use super::{FileBounds, Opened, Result, SheetError, check_count};

/// The maximum number of visible sheets. A limit is needed because every visible sheet is read. It
/// allows one sheet per day for two months.
const SHEETS_MAX: usize = 64;

const SHARED_PARTS: &str = "workbook.xml workbook.xml.rels styles.xml sharedStrings.xml";

/// What all sheets of a workbook share.
#[derive(Debug, Default)]
struct Book {
    /// The target of each relationship, by id.
    targets: HashMap<String, String>,
    /// The name, the visibility and the relationship id of each sheet.
    sheets: Vec<[String; 3]>,
    /// The file was saved without calculating its formulas.
    is_stale: bool,
    /// The file requests a recalculation when it is opened. Libraries that write workbooks set
    /// this.
    is_calculated_on_load: bool,
    /// Dates are stored as days since an epoch. This is set if the epoch is not the default one.
    epoch: Option<Date>,
    /// Custom number formats, by id.
    formats: HashMap<u32, String>,
    /// The number format id and the font index of each cell style.
    styles: Vec<[u32; 2]>,
    /// For each font, whether it is struck out.
    struck_fonts: Vec<bool>,
    /// The shared strings. The flag is true if part of the string is struck out.
    strings: Vec<(String, bool)>,
}

pub(super) fn read(bytes: &[u8], bounds: FileBounds) -> Result<Opened> {
    let archive = Archive::unpack(bytes, bounds.bytes)?;

    let mut book = Book::default();
    let mut budget = Budget::new(bounds);
    for path in SHARED_PARTS.split(' ') {
        let is_found = archive.walk(path, |section, element| {
            budget.charge(element.content.len())?;
            book.add(section, element);
            Ok(())
        })?;
        if !is_found && path == "workbook.xml" {
            return Err(SheetError::OtherKind("a zip archive"));
        }
    }

    let mut visible = Vec::new();
    let mut hidden = Vec::new();
    let mut budget = Budget::new(bounds);
    for [name, state, id] in &book.sheets {
        match state.as_str() {
            "hidden" => hidden.push(name.clone()),
            // Add-ins keep their own data in such sheets.
            "veryHidden" => {}
            _ => {
                check_count(visible.len() + 1, SHEETS_MAX, "sheets")?;
                let path = book.targets.get(id).ok_or(damaged("a sheet is missing"))?;
                let mut grid = book.read_sheet(&archive, path, &mut budget)?;
                grid.name = Some(name.clone());
                visible.push(grid);
            }
        }
    }

    Ok(Opened::Tables(visible, hidden))
}

fn damaged(error: impl Display) -> SheetError {
    SheetError::Damaged(format!("it does not open as an XLSX workbook ({error})"))
}

impl Book {
    fn add(&mut self, section: &str, element: Element<'_>) {
        let text = |name| element.text(name);
        let number = |name| element.number(name).unwrap_or(0);
        let is_on = |name| element.flag(name) == Some(true);
        let is_off = |name| element.flag(name) == Some(false);

        match section {
            "Relationship" => _ = self.targets.insert(text("Id"), text("Target")),
            "sheets" if element.is("sheet") => self.sheets.push(["name", "state", "id"].map(text)),
            // Old versions of Excel for Mac count days from 1904.
            "workbookPr" if is_on("date1904") => self.epoch = Some(date(1904, 1, 1)),

            "calcPr" => {
                let is_manual = text("calcMode") == "manual" && is_off("calcOnSave");
                self.is_stale = is_manual || is_off("calcCompleted");
                self.is_calculated_on_load = is_on("fullCalcOnLoad");
            }

            "numFmts" => _ = self.formats.insert(number("numFmtId"), text("formatCode")),
            "fonts" if element.is("font") => self.struck_fonts.push(element.is_struck),
            "cellXfs" if element.is("xf") => self.styles.push(["numFmtId", "fontId"].map(number)),
            "si" => self.strings.push((element.content, element.is_struck)),
            _ => {}
        }
    }
}
