//! Turns the bytes of a file into cells or into JSON lines. The file name is not used.
//!
//! Invariant: memory use stays within the [`FileBounds`], whatever sizes the file declares.

mod delimited;
mod grid;
mod json;
mod text;
mod workbook;

pub(super) use grid::{
    Cells, Grid, Oddity, Shown, Strike, cell_name, column_letters, parse_cell_name,
};
pub use json::has_lines as has_json_lines;
pub(super) use text::check_saved_encoding;
pub use text::{BYTE_ORDER_MARK, Guess, decode};

use super::headings::{Fit, Score, Scorer};
use super::{Result, SheetError, check_count};

/// The first bytes of file types that people mistake for a spreadsheet or pick by accident.
#[rustfmt::skip]
const OTHER_KINDS: [(&[u8], &str); 10] = [
    (b"\xD0\xCF\x11\xE0", "an old Excel or WPS file (.xls, .et), or one with a password"),
    (b"%PDF-", "a PDF document"),
    (b"\x89PNG", "a PNG image"),
    (b"\xFF\xD8\xFF", "a JPEG image"),
    (b"GIF8", "a GIF image"),
    (b"\x1F\x8B", "a gzip archive"),
    (b"Rar!", "a RAR archive"),
    (b"7z\xBC\xAF", "a 7z archive"),
    (b"{\\rtf", "an RTF document"),
    (b"\x7FELF", "a program"),
];

/// Size limits for one file.
#[derive(Debug, Clone, Copy)]
pub struct FileBounds {
    /// The maximum number of promotions.
    pub rows: usize,
    /// The maximum size in bytes. It applies to the unpacked workbook, and separately to the total
    /// size of all cells.
    pub bytes: usize,
}

impl FileBounds {
    /// Fails if `rows` promotions are too many.
    pub fn check_rows(self, rows: usize) -> Result<()> {
        check_count(rows, self.rows, "rows")
    }
}

/// The content of a file.
pub(super) enum Opened {
    Lines(Vec<u8>),
    /// The tables, and the names of the hidden sheets. A workbook has one table for each visible
    /// sheet, and a CSV file has a single table. Hidden sheets are not read.
    Tables(Vec<Grid>, Vec<String>),
}

/// The first bytes of a workbook, which is a ZIP archive.
const WORKBOOK_MAGIC: &[u8] = b"PK\x03\x04";

fn other_kind(bytes: &[u8]) -> Option<&'static str> {
    OTHER_KINDS.iter().find(|(magic, _)| bytes.starts_with(magic)).map(|(_, kind)| *kind)
}

/// Guesses the encoding of a file. `None` if the file needs no guess.
pub(super) fn guess_encoding(bytes: &[u8]) -> Option<Guess> {
    if bytes.starts_with(WORKBOOK_MAGIC) || other_kind(bytes).is_some() {
        return None;
    }
    text::guess(bytes)
}

/// Opens a file. For CSV, it tries each separator and keeps the one that gives the best headings.
/// It stops reading CSV that has more than `spare_rows` filled rows beyond those of `bounds`.
pub(super) fn open(
    bytes: &[u8],
    encoding: Option<&str>,
    bounds: FileBounds,
    spare_rows: usize,
    score: Scorer<'_>,
) -> Result<Opened> {
    if bytes.starts_with(WORKBOOK_MAGIC) {
        return workbook::read(bytes, bounds);
    }
    if let Some(kind) = other_kind(bytes) {
        return Err(SheetError::OtherKind(kind));
    }

    let text = text::decode_as(bytes, encoding)?.replace("\r\n", "\n").replace('\r', "\n");

    let json_error = match json::to_lines(&text) {
        Ok(lines) if lines.is_empty() => return Err(SheetError::Empty),
        Ok(lines) => return Ok(Opened::Lines(lines)),
        Err(error) => error,
    };
    if json::has_lines(text.as_bytes()) {
        return Ok(Opened::Lines(text.into_bytes()));
    }

    let table = read_delimited(&text, bounds, spare_rows, score);
    let has_headings = matches!(table, Ok(((Fit::ProductId | Fit::Complete, ..), _)));
    match text.trim_start().chars().next() {
        Some('{' | '[') if !has_headings => {
            Err(SheetError::Damaged(format!("not JSON: {json_error}")))
        }
        Some('<') if !has_headings => Err(SheetError::OtherKind("a web page (HTML) or XML")),
        _ => table.map(|(_, grid)| Opened::Tables(vec![grid], Vec::new())),
    }
}

/// Reads CSV with the separator that gives the best headings. A wrong separator can make valid
/// quotation marks look unclosed, so a failed trial counts only if its headings are better.
fn read_delimited(
    text: &str,
    bounds: FileBounds,
    spare_rows: usize,
    score: Scorer<'_>,
) -> Result<(Score, Grid)> {
    // The first row is compared, because a description may have more separators than any heading.
    let rank = |(fit, known, _): Score, grid: &Grid| {
        let first_row = grid.rows.values().next();
        (fit, known, first_row.map_or(0, |cells| cells.filled.len()))
    };

    // Excel's line `sep=;` names the separator. It stays as an empty row.
    let (separators, text) = match text.as_bytes() {
        [b's', b'e', b'p', b'=', separator @ (b',' | b';' | b'|' | b'\t'), b'\n', ..] => {
            (vec![*separator], &text[5..])
        }
        _ => (delimited::SEPARATORS.to_vec(), text),
    };

    let mut best = None::<(Score, Grid)>;
    let mut failure = None::<(Score, SheetError)>;
    for separator in separators {
        let (grid, result) = delimited::read(text, separator, bounds, spare_rows);
        let grid_score = score(&grid);
        match result {
            Ok(()) if best.as_ref().is_none_or(|(best, _)| grid_score > *best) => {
                best = Some((grid_score, grid));
            }
            Err(error)
                if failure.as_ref().is_none_or(|(best, _)| rank(grid_score, &grid) > *best) =>
            {
                failure = Some((rank(grid_score, &grid), error));
            }
            _ => {}
        }
    }

    let is_better = |(grid_score, grid): &(Score, Grid)| {
        grid_score.0 > Fit::Incomplete
            || failure.as_ref().is_none_or(|(other, _)| rank(*grid_score, grid) >= *other)
    };
    best.filter(is_better).ok_or_else(|| failure.map_or(SheetError::Empty, |(_, error)| error))
}
