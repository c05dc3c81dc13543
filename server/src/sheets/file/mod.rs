//! From the bytes of a file to cells of text, or to lines of JSON. Its name plays no part.
//!
//! Invariant: whatever a file says of its own size, no more of it is kept than its [`Bounds`].

mod delimited;
mod json;
mod text;
mod workbook;

use std::collections::BTreeMap;

pub(crate) use json::has_lines as has_json_lines;
pub(crate) use text::{BYTE_ORDER_MARK, decode};

use super::error::Error;

/// Bytes that a cell takes beside its text, roughly.
const CELL_BYTES: usize = 48;

/// What files begin with that people take for a spreadsheet, or pick by mistake.
const OTHER_KINDS: [(&[u8], &str); 10] = [
    (
        b"\xD0\xCF\x11\xE0",
        "an old Excel or WPS file (.xls, .et), or one with a password",
    ),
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

/// How large a file may turn out to be.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// Promotions.
    pub(crate) rows: usize,
    /// Bytes of a workbook when it is unpacked, and of all cells.
    pub(crate) bytes: usize,
}

impl Bounds {
    /// Checks that there may be so many promotions.
    pub(crate) fn check_rows(self, rows: usize) -> Result<(), Error> {
        if rows > self.rows {
            return Err(Error::TooLarge(format!("more than {} rows", self.rows)));
        }
        Ok(())
    }
}

/// What is in a file.
pub(super) enum Opened {
    Lines(Vec<u8>),
    Table(Grid),
    Workbook(Vec<Grid>),
}

/// A table: the rows that have something in them, by their numbers from 1.
#[derive(Debug, Default)]
pub(super) struct Grid {
    pub(super) name: Option<String>,
    pub(super) rows: BTreeMap<u32, Cells>,
}

/// One row.
#[derive(Debug, Default)]
pub(super) struct Cells {
    /// Those that are not empty, in the order of their columns, which count from 0.
    pub(super) filled: Vec<(u32, String)>,
    /// Fields of a line of CSV, blank ones too; 0 in a workbook, whose cells cannot slip.
    pub(super) fields: usize,
}

impl Cells {
    /// The text in a column; empty where there is none.
    pub(super) fn at(&self, column: u32) -> &str {
        let found = self.filled.binary_search_by_key(&column, |(at, _)| *at);
        found.map_or("", |at| &self.filled[at].1)
    }
}

/// Counts the bytes of cells: one long text may stand in any number of them.
struct Room {
    taken: usize,
    bytes: usize,
}

impl Room {
    fn new(Bounds { bytes, .. }: Bounds) -> Self {
        Room { taken: 0, bytes }
    }

    fn put(&mut self, cells: &mut Cells, column: u32, text: &str) -> Result<(), Error> {
        self.taken += CELL_BYTES + text.len();
        if self.taken > self.bytes {
            let most = self.bytes >> 20;
            return Err(Error::TooLarge(format!(
                "more than {most} MiB in its cells"
            )));
        }
        cells.filled.push((column, text.to_owned()));
        Ok(())
    }
}

/// `C7` of column 2 in row 7.
pub(super) fn cell_name(column: u32, row: u32) -> String {
    let mut name = row.to_string();
    let mut left = u64::from(column) + 1;
    while left > 0 {
        name.insert(0, char::from(b'A' + ((left - 1) % 26) as u8));
        left = (left - 1) / 26;
    }
    name
}

/// Opens a file. A text is split at that separator with which it `has_headings`.
pub(super) fn open(
    bytes: &[u8],
    bounds: Bounds,
    has_headings: fn(&Grid) -> bool,
) -> Result<Opened, Error> {
    if bytes.starts_with(b"PK\x03\x04") {
        return workbook::read(bytes, bounds).map(Opened::Workbook);
    }
    if let Some((_, kind)) = OTHER_KINDS
        .iter()
        .find(|(start, _)| bytes.starts_with(start))
    {
        return Err(Error::OtherKind(kind));
    }
    let text = match decode(bytes) {
        Ok(text) => text.replace("\r\n", "\n").replace('\r', "\n"),
        // A line with wrong bytes fails alone.
        Err(_) if json::has_lines(bytes) => return Ok(Opened::Lines(bytes.to_vec())),
        Err(error) => return Err(error),
    };
    let no_json = match json::to_lines(&text) {
        Ok(lines) if lines.is_empty() => return Err(Error::Empty),
        Ok(lines) => return Ok(Opened::Lines(lines)),
        Err(error) => error,
    };
    if json::has_lines(text.as_bytes()) {
        return Ok(Opened::Lines(text.into_bytes()));
    }
    let mut refusal = None;
    for separator in delimited::SEPARATORS {
        match delimited::read(&text, separator, bounds) {
            Ok(grid) if has_headings(&grid) => return Ok(Opened::Table(grid)),
            Ok(_) => {}
            Err(error) => refusal = refusal.or(Some(error)),
        }
    }
    match (text.trim_start().chars().next(), refusal) {
        (Some('{' | '['), _) => Err(Error::Damaged(format!("not JSON: {no_json}"))),
        (Some('<'), _) => Err(Error::OtherKind("a web page (HTML) or XML")),
        (_, Some(error)) => Err(error),
        (_, None) => delimited::read(&text, b',', bounds).map(Opened::Table),
    }
}
