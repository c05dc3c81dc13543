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
pub use text::{BYTE_ORDER_MARK, decode};
pub(super) use text::{Confidence, OTHER_ENCODING};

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

/// Opens a file. For CSV, it tries each separator and keeps the one that gives the best headings.
pub(super) fn open(bytes: &[u8], bounds: FileBounds, score: Scorer<'_>) -> Result<Opened> {
    if bytes.starts_with(b"PK\x03\x04") {
        return workbook::read(bytes, bounds);
    }
    if let Some((_, kind)) = OTHER_KINDS.iter().find(|(magic, _)| bytes.starts_with(magic)) {
        return Err(SheetError::OtherKind(kind));
    }

    let (text, encoding) = match text::decode_with_confidence(bytes) {
        Ok((text, encoding)) => (text.replace("\r\n", "\n").replace('\r', "\n"), encoding),
        // Accept JSON lines despite the decoding error. Only the lines with invalid bytes fail
        // later.
        Err(_) if json::has_lines(bytes) => return Ok(Opened::Lines(bytes.to_vec())),
        Err(error) => return Err(error),
    };

    let json_error = match json::to_lines(&text) {
        Ok(lines) if lines.is_empty() => return Err(SheetError::Empty),
        Ok(_) if encoding == Confidence::Unlikely => return Err(OTHER_ENCODING),
        Ok(lines) => return Ok(Opened::Lines(lines)),
        Err(error) => error,
    };
    if json::has_lines(text.as_bytes()) {
        return Ok(Opened::Lines(text.into_bytes()));
    }

    let table = read_delimited(&text, bounds, score);
    let has_headings = matches!(table, Ok(((Fit::ProductId | Fit::Complete, ..), _)));
    match text.trim_start().chars().next() {
        Some('{' | '[') if !has_headings => {
            Err(SheetError::Damaged(format!("not JSON: {json_error}")))
        }
        Some('<') if !has_headings => Err(SheetError::OtherKind("a web page (HTML) or XML")),
        _ => table.map(|(_, grid)| Opened::Tables(vec![Grid { encoding, ..grid }], Vec::new())),
    }
}

/// Reads CSV with the separator that gives the best headings. A wrong separator can make valid
/// quotation marks look unclosed, so a failed trial counts only if its headings are better.
fn read_delimited(text: &str, bounds: FileBounds, score: Scorer<'_>) -> Result<(Score, Grid)> {
    // The first row is compared, because a description may have more separators than any heading.
    let rank = |(fit, known, _): Score, grid: &Grid| {
        let first_row = grid.rows.values().next();
        (fit, known, first_row.map_or(0, |cells| cells.filled.len()))
    };

    let mut best = None::<(Score, Grid)>;
    let mut failure = None::<(Score, SheetError)>;
    for separator in delimited::SEPARATORS {
        let (grid, result) = delimited::read(text, separator, bounds);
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
