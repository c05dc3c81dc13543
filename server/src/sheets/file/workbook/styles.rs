//! Reads what calamine does not report: number formats, struck-out text, hidden rows and columns,
//! and whether formulas have been calculated.

use std::collections::{HashMap, HashSet};

use super::archive::{ArchiveParts, XmlNode, XmlTag};
use super::number_format;
use crate::sheets::error::SheetError;
use crate::sheets::file::grid::{Budget, Style};
use crate::sheets::file::{Grid, Oddity, Shown, Strike, parse_cell_name};

/// What a workbook declares about the stored results of its formulas.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Formulas {
    #[default]
    Calculated,
    /// The spreadsheet is asked to calculate them when it opens the file. Libraries set this.
    CalculatedOnLoad,
    /// The file was saved without calculating them.
    Stale,
}

/// The formatting that all sheets of a workbook share.
#[derive(Debug, Default)]
pub(super) struct Styles {
    pub(super) formulas: Formulas,
    /// The path of each sheet's part, by sheet name.
    sheet_paths: HashMap<String, String>,
    /// Custom number formats, by id.
    formats: HashMap<u32, String>,
    /// The number format id and the font index of each cell style.
    cell_formats: Vec<(u32, usize)>,
    /// For each font, whether it is struck out.
    struck_fonts: Vec<bool>,
    /// The indexes of the shared strings that contain struck-out text.
    struck_strings: HashSet<usize>,
}

impl Styles {
    pub(super) fn read(parts: &ArchiveParts) -> Result<Self, SheetError> {
        let mut styles = Styles::default();
        let mut targets = HashMap::new();
        walk_tags(parts, "workbook.xml.rels", |_, tag| {
            targets.extend(tag.text("Id").zip(tag.text("Target")));
        })?;
        walk_tags(parts, "workbook.xml", |_, tag| {
            if tag.is("sheet") {
                let path = tag.text("id").and_then(|id| targets.get(&id).cloned());
                styles.sheet_paths.extend(tag.text("name").zip(path));
            } else if tag.is("calcPr") {
                styles.formulas = formulas(tag);
            }
        })?;
        walk_tags(parts, "styles.xml", |section, tag| styles.add(section, tag))?;
        let mut strings = 0_usize;
        walk_tags(parts, "sharedStrings.xml", |_, tag| {
            strings += usize::from(tag.is("si"));
            if is_strike(tag) {
                styles.struck_strings.extend(strings.checked_sub(1));
            }
        })?;
        Ok(styles)
    }

    fn add(&mut self, section: &str, tag: &XmlTag<'_>) {
        match section {
            "numFmts" => {
                let format = tag.number("numFmtId").zip(tag.text("formatCode"));
                self.formats.extend(format);
            }
            "fonts" if tag.is("font") => self.struck_fonts.push(false),
            "fonts" if is_strike(tag) => {
                if let Some(font) = self.struck_fonts.last_mut() {
                    *font = true;
                }
            }
            "cellXfs" if tag.is("xf") => {
                let [format, font] = ["numFmtId", "fontId"].map(|id| tag.number(id).unwrap_or(0));
                self.cell_formats.push((format, font as usize));
            }
            _ => {}
        }
    }

    /// Adds the formatting of the sheet `name` to its cells, which are already in `grid`.
    pub(super) fn apply(
        &self,
        parts: &ArchiveParts,
        name: &str,
        grid: &mut Grid,
        budget: &mut Budget,
    ) -> Result<(), SheetError> {
        let Some(path) = self.sheet_paths.get(name) else {
            return Ok(());
        };
        // A row or cell without a position follows the one before it.
        let (mut row, mut column, mut next_column) = (0_u32, 0, 0);
        let (mut is_shared_string, mut in_value) = (false, false);
        parts.walk(path, |node| {
            let mut is_partly_struck = false;
            match node {
                XmlNode::Tag("cols", tag) if is_hidden(&tag, "width") => {
                    let [min, max] = ["min", "max"].map(|end| tag.number(end).unwrap_or(1).max(1));
                    grid.hidden_columns.push(min - 1..=max - 1);
                }
                XmlNode::Tag("sheetData", tag) if tag.is("row") => {
                    (row, next_column) = (tag.number("r").unwrap_or(row.saturating_add(1)), 0);
                    if let Some(cells) = grid.rows.get_mut(&row).filter(|_| is_hidden(&tag, "ht")) {
                        cells.oddity = Some(Oddity::Hidden);
                    }
                }
                XmlNode::Tag("sheetData", tag) if tag.is("c") => {
                    let position = tag.text("r").and_then(|name| parse_cell_name(&name));
                    column = position.map_or(next_column, |(column, _)| column);
                    row = position.and_then(|(_, row)| row).unwrap_or(row);
                    next_column = column.saturating_add(1);
                    is_shared_string = tag.text("t").is_some_and(|kind| kind == "s");
                    in_value = false;
                    self.apply_to_cell(&tag, (row, column), grid, budget)?;
                }
                XmlNode::Tag("sheetData", tag) => {
                    in_value = tag.is("v");
                    is_partly_struck = is_strike(&tag);
                }
                XmlNode::Text(index) if in_value && is_shared_string => {
                    let index = index.trim().parse();
                    is_partly_struck = index.is_ok_and(|at| self.struck_strings.contains(&at));
                }
                _ => {}
            }
            if is_partly_struck {
                budget.charge(size_of::<Style>())?;
                grid.style_mut(row, column).strike = Some(Strike::Part);
            }
            Ok(())
        })
    }

    fn apply_to_cell(
        &self,
        tag: &XmlTag<'_>,
        (row, column): (u32, u32),
        grid: &mut Grid,
        budget: &mut Budget,
    ) -> Result<(), SheetError> {
        let text = grid.at(row, column);
        let style = self.cell_formats.get(tag.number("s").unwrap_or(0) as usize);
        let Some((format, font)) = style.filter(|_| !text.is_empty()) else {
            return Ok(());
        };
        let code = self.formats.get(format).map(String::as_str);
        let code = code.or_else(|| number_format::built_in(*format));
        let is_number = tag.text("t").is_none_or(|kind| kind == "n");
        let (shown, is_rounded) = match code {
            Some(code) if is_number => number_format::show(code, text),
            _ => (Shown::Value, false),
        };
        let is_struck = self.struck_fonts.get(*font) == Some(&true);
        if is_struck || is_rounded || shown != Shown::Value {
            budget.charge(size_of::<Style>() + code.map_or(0, str::len))?;
            let style = grid.style_mut(row, column);
            style.shown = shown;
            style.is_rounded = is_rounded;
            style.strike = is_struck.then_some(Strike::Whole);
        }
        Ok(())
    }
}

fn walk_tags(
    parts: &ArchiveParts,
    path: &str,
    mut visit: impl FnMut(&str, &XmlTag<'_>),
) -> Result<(), SheetError> {
    parts.walk(path, |node| {
        if let XmlNode::Tag(section, tag) = node {
            visit(section, &tag);
        }
        Ok(())
    })
}

fn formulas(settings: &XmlTag<'_>) -> Formulas {
    let is_manual = settings.text("calcMode").is_some_and(|m| m == "manual");
    let is_off = |name| settings.flag(name) == Some(false);
    if is_off("calcCompleted") || is_manual && is_off("calcOnSave") {
        Formulas::Stale
    } else if settings.flag("fullCalcOnLoad") == Some(true) {
        Formulas::CalculatedOnLoad
    } else {
        Formulas::Calculated
    }
}

fn is_strike(tag: &XmlTag<'_>) -> bool {
    tag.is("strike") && tag.flag("val") != Some(false)
}

/// Whether a row or column is hidden, or its `size` attribute is 0.
fn is_hidden(tag: &XmlTag<'_>, size: &str) -> bool {
    tag.flag("hidden") == Some(true) || tag.number(size) == Some(0)
}
