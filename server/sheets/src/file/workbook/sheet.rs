//! Reads the cells of one sheet, with their merges and comments.

use jiff::SignedDuration;
use jiff::civil::{Time, date};

use super::archive::{Archive, Element};
use super::number_format::{self, number_text};
use super::{Book, Result, damaged};
use crate::file::grid::{Budget, Position, Style};
use crate::file::{Grid, Oddity, Strike, parse_cell_name};

/// The size of a sheet in Excel.
const ROWS_MAX: u32 = 1 << 20;
const COLUMNS_MAX: u32 = 1 << 14;

/// What a spreadsheet shows for a date outside its calendar.
const OUT_OF_CALENDAR: &str = "########";

impl Book {
    pub fn read_sheet(&self, archive: &Archive, path: &str, budget: &mut Budget) -> Result<Grid> {
        let mut grid = Grid::default();
        let mut merges = Vec::new();

        // A row or cell without a position follows the one before it.
        let mut next = (0_u32, 0);
        let mut oddity = None;
        let is_found = archive.walk(path, |section, element| {
            let is_hidden =
                |size| element.flag("hidden") == Some(true) || element.number(size) == Some(0);

            if section == "cols" && is_hidden("width") {
                let [min, max] = ["min", "max"].map(|end| element.number(end).unwrap_or(1).max(1));
                grid.hidden_columns.push(min - 1..=max - 1);
            } else if section == "mergeCells" {
                let range = element.text("ref");
                let (first, last) = range.split_once(':').unwrap_or_default();
                merges.extend(position(first).zip(position(last)));
            } else if section == "sheetData" && element.is("row") {
                next = (element.number("r").unwrap_or(next.0.saturating_add(1)), 0);
                oddity = is_hidden("ht").then_some(Oddity::Hidden);
            } else if section == "sheetData" && element.is("c") {
                let (row, column) = position(&element.text("r")).unwrap_or(next);
                if !(1..=ROWS_MAX).contains(&row) || column >= COLUMNS_MAX {
                    return Err(damaged("a cell is outside its sheet"));
                }
                next = (row, column + 1);

                let (text, style) = self.cell(&element);
                if !text.is_empty() {
                    grid.put((row, column), &text, budget)?.oddity = oddity;
                    if style != Style::default() {
                        budget.charge(style.bytes())?;
                        grid.styles.insert((row, column), style);
                    }
                }
            }
            Ok(())
        })?;
        if !is_found {
            return Err(damaged("a sheet is absent"));
        }

        // `fill_merged` searches each row by column, so sort the cells first.
        for cells in grid.rows.values_mut() {
            cells.filled.sort_by_key(|(column, _)| *column);
        }
        for corners in merges {
            fill_merged(corners, &mut grid, budget)?;
        }
        grid.rows.retain(|_, cells| !cells.filled.is_empty());

        read_comments(archive, path, &mut grid, budget)?;
        Ok(grid)
    }

    /// The text of a cell, and how it is displayed.
    fn cell(&self, cell: &Element<'_>) -> (String, Style) {
        let cell_style = self.styles.get(cell.number("s").unwrap_or(0) as usize);
        let [format, font] = cell_style.copied().unwrap_or_default();
        let code =
            self.formats.get(&format).map_or(number_format::built_in(format), String::as_str);

        let kind = cell.text("t");
        let value = cell.content.trim();
        let mut style = Style::default();
        let mut is_partly_struck = cell.is_struck;

        // Libraries that write workbooks cannot evaluate formulas. In place of the result, they
        // store nothing, an empty string or 0.
        let is_placeholder = self.is_calculated_on_load && ["", "0"].contains(&value);
        let is_missing = self.is_stale || is_placeholder || value.is_empty() && kind != "str";

        let text = match (kind.as_str(), value.parse::<f64>()) {
            _ if cell.has_formula && is_missing => "#FORMULA!".to_owned(),
            _ if value.is_empty() => String::new(),

            ("s", _) => {
                let shared = self.strings.get(value.parse().unwrap_or(usize::MAX));
                is_partly_struck = shared.is_some_and(|(_, is_struck)| *is_struck);
                shared.map_or("#REF!".to_owned(), |(text, _)| text.clone())
            }
            ("b", _) => (value != "0").to_string(),

            ("d", _) => {
                style.is_marked_utc = value.ends_with('Z');
                let text = value.trim_end_matches('Z');
                let is_date = number_format::is_time(code) && !number_format::has_hours(code);
                match text.trim_end_matches(['0', ':', '.']).strip_suffix('T') {
                    Some(date) if is_date => date.to_owned(),
                    _ => text.to_owned(),
                }
            }

            ("" | "n", Ok(days)) if number_format::is_time(code) => {
                let text = self.time_text(days);
                style.shows_midnight = !text.contains(':') && number_format::has_hours(code);
                text
            }
            ("" | "n", Ok(number)) => {
                (style.shown, style.is_rounded) = number_format::show(code, number);
                let text = number_text(number);
                style.is_fraction = text.contains('.');
                text
            }

            _ => cell.content.clone(),
        };

        let is_struck = self.struck_fonts.get(font as usize) == Some(&true);
        style.strike =
            is_partly_struck.then_some(Strike::Part).or(is_struck.then_some(Strike::Whole));

        // XLSX escapes control characters in its own way.
        let text = text
            .replace("_x000D_", "\r")
            .replace("_x000A_", "\n")
            .replace("_x0009_", "\t")
            .replace("_x005F_", "_");
        (text, style)
    }

    /// Formats a number of days as a date, a time of day, or both.
    fn time_text(&self, days: f64) -> String {
        let epoch = self.epoch.unwrap_or(date(1899, 12, 30));
        let since = SignedDuration::from_millis((days * 86_400_000.0).round() as i64);
        match epoch.at(0, 0, 0, 0).checked_add(since) {
            // A time typed as 24:00 is stored as one whole day.
            Ok(_) if since == SignedDuration::from_hours(24) => "24:00:00".to_owned(),
            Ok(time) if (0.0..1.0).contains(&days) => time.time().to_string(),
            Ok(time) if days > 1.0 && time.time() == Time::MIN => time.date().to_string(),
            Ok(time) if days > 1.0 => format!("{} {}", time.date(), time.time()),
            _ => OUT_OF_CALENDAR.to_owned(),
        }
    }
}

/// Adds the comments of the sheet at `path` to its grid.
fn read_comments(
    archive: &Archive,
    path: &str,
    grid: &mut Grid,
    budget: &mut Budget,
) -> Result<()> {
    let file = path.rsplit('/').next().unwrap_or(path);
    let mut comments_path = None;
    archive.walk(&format!("_rels/{file}.rels"), |_, relation| {
        if relation.text("Type").ends_with("/comments") {
            comments_path = Some(relation.text("Target"));
        }
        Ok(())
    })?;

    if let Some(path) = comments_path {
        archive.walk(&path, |_, comment| {
            budget.charge(comment.content.len())?;
            let cell = position(&comment.text("ref"));
            grid.comments.extend(cell.map(|cell| (cell, comment.content)));
            Ok(())
        })?;
    }
    Ok(())
}

/// The row and the column of a cell name.
fn position(name: &str) -> Option<Position> {
    parse_cell_name(name).and_then(|(column, row)| Some((row?, column)))
}

/// Copies the value of a merged cell into each row that it spans. Removes any other values inside
/// the merged range.
fn fill_merged(corners: (Position, Position), grid: &mut Grid, budget: &mut Budget) -> Result<()> {
    let ((top, left), (bottom, right)) = corners;
    let text = grid.at(top, left).to_owned();
    let mut style = grid.style(top, left).clone();
    style.merged_rows = Some(top..=bottom.max(top));
    style.merged_to_column = right;

    for (row, cells) in grid.rows.range_mut(top..=bottom.max(top)) {
        budget.charge(text.len() + style.bytes())?;
        let from = cells.filled.partition_point(|(at, _)| *at < left);
        let to = cells.filled.partition_point(|(at, _)| *at <= right);
        let copy = (!text.is_empty()).then(|| (left, text.clone()));
        cells.filled.splice(from..to.max(from), copy);
        grid.styles.insert((*row, left), style.clone());
    }
    Ok(())
}
