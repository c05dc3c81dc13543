//! Promotions as merchandisers keep them: read from spreadsheets, and written for them. The command
//! line and the console's routes both go through here; nothing here asks a node.
//!
//! Each part uses only those after it: `write` makes CSV; `row` makes a promotion of a row, and
//! `preview` is what people see of that; `warnings` says what is seldom meant; `headings` what the
//! columns are; `cell` reads numbers, money and times; `file` turns bytes into cells; `error` says
//! why a whole file cannot be read.
//!
//! Invariant: what can be read in two ways is refused with the name of its cell, never guessed.

pub(crate) mod cell;
mod error;
pub(crate) mod file;
mod headings;
mod preview;
mod row;
pub(crate) mod warnings;
pub(crate) mod write;

use jiff::tz::TimeZone;
use serde::Serialize;

pub(crate) use error::Error;
pub(crate) use preview::{Outcome, Row, RowProblem};

use file::{Bounds, Grid, Opened};
use headings::{Headings, Ignored};

/// What a file does not say itself.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    /// The zone of times that name none.
    pub(crate) time_zone: Option<TimeZone>,
    /// The currency of prices that name none.
    pub(crate) currency: Option<String>,
    /// Which sheet of a workbook is meant.
    pub(crate) sheet: Option<String>,
    pub(crate) bounds: Bounds,
}

/// What a file of promotions holds.
#[derive(Debug)]
pub(crate) enum Content {
    /// JSON, as `POST /v1/promotions/import` takes it.
    Lines(Vec<u8>),
    Sheet(Sheet),
}

/// The promotions of a table.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Sheet {
    /// What it is called in its workbook.
    #[serde(rename = "sheet")]
    pub(crate) name: Option<String>,
    /// Columns that are not read.
    pub(crate) ignored: Vec<Ignored>,
    /// In the order of their numbers.
    pub(crate) rows: Vec<Row>,
}

/// Reads a file of promotions, whose kind is told by its bytes.
pub(crate) fn read(bytes: &[u8], options: &Options) -> Result<Content, Error> {
    let grid = match file::open(bytes, options.bounds, Headings::are_in)? {
        Opened::Lines(lines) => return Ok(Content::Lines(lines)),
        Opened::Table(grid) => grid,
        Opened::Workbook(grids) => choose(grids, options.sheet.as_deref())?,
    };
    let headings = Headings::find(&grid)?;
    let rows = row::read_all(&grid, &headings, options)?;
    Ok(Content::Sheet(Sheet {
        name: grid.name,
        ignored: headings.ignored,
        rows,
    }))
}

/// The sheet that is `named`, or else the only one with promotions.
fn choose(mut grids: Vec<Grid>, named: Option<&str>) -> Result<Grid, Error> {
    let names = |grids: &[Grid]| grids.iter().filter_map(|grid| grid.name.clone()).collect();
    if let Some(name) = named {
        let at = grids.iter().position(|grid| grid.name.as_deref() == named);
        let at = at.ok_or_else(|| Error::NoSuchSheet(name.to_owned(), names(&grids)))?;
        return Ok(grids.swap_remove(at));
    }
    let (with, without): (Vec<Grid>, Vec<Grid>) = grids.into_iter().partition(Headings::are_in);
    if with.len() > 1 {
        return Err(Error::SeveralSheets(names(&with)));
    }
    let mut grids = with.into_iter().chain(without);
    grids.find(|grid| !grid.rows.is_empty()).ok_or(Error::Empty)
}
