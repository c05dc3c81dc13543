//! Reads a shop's export of its paid lines, which `qiang order recover` compares and books.
//!
//! Invariant: one unreadable cell refuses the whole file. An order with some of its lines would be
//! booked for less than its buyer has paid.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use jiff::tz::TimeZone;
use qiang_api::limits::CENTS_MAX;
use qiang_api::reply::time::Time;
use qiang_engine::limits::QUANTITY_MAX;
use qiang_engine::promotion::Channel;
use qiang_engine::{PromotionId, UnixMs};
use serde::Serialize;

use crate::cell::time::{DateOrder, DateOrders, Written};
use crate::cell::{self, CellError, Parsed, normalized, number, shortened, trimmed};
use crate::file::{self, Cells, FileBounds, Grid, Guess, Oddity, Opened, cell_name};
use crate::headings::{Fit, Score};
use crate::{SheetError, choose_sheet};

/// The columns that every file has.
const REQUIRED: [&str; 8] =
    ["order_id", "pin", "ip", "channel", "promotion_id", "quantity", "total_cents", "currency"];

/// The start of the heading of a key, such as `key:card`.
const KEY_PREFIX: &str = "key:";

/// The number of rows that are searched for the headings. A title and notes may come first.
const ROWS_SEARCHED: usize = 50;

/// The user's options for reading the file.
#[derive(Debug, Clone)]
pub struct PaidOptions {
    /// The zone of times that do not name one.
    pub time_zone: Option<TimeZone>,
    pub date_order: Option<DateOrder>,
    pub encoding: Option<String>,
    /// The sheet of a workbook to read.
    pub sheet: Option<String>,
    pub bounds: FileBounds,
}

/// An order, as `POST /v1/paid-orders` takes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PaidOrder {
    pub order_id: String,
    pub pin: String,
    pub ip: IpAddr,
    pub channel: String,
    /// Each promotion once.
    pub items: Vec<PaidLine>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub keys: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paid_at: Option<Time>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize)]
pub struct PaidLine {
    pub promotion_id: PromotionId,
    pub quantity: u64,
    #[serde(flatten)]
    pub total: Option<PaidTotal>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize)]
pub struct PaidTotal {
    pub total_cents: u64,
    pub currency: String,
}

/// Reads the orders, in the sequence of their first rows. The error says what is wrong, and where.
pub fn read(bytes: &[u8], options: &PaidOptions) -> Result<Vec<PaidOrder>, String> {
    let guess = if options.encoding.is_none() { file::guess_encoding(bytes) } else { None };
    let encoding = options.encoding.as_deref().or(guess.map(|guess| guess.0));
    let opened = file::open(bytes, encoding, options.bounds, &score);
    let Opened::Tables(grids, _) = opened.map_err(|error| error.to_string())? else {
        return Err("it is JSON, and not a table".to_owned());
    };

    let sheet =
        choose_sheet(&grids, &score, options.sheet.as_ref()).map_err(|error| match error {
            SheetError::SeveralSheets(names) => {
                let names = names.join(", ");
                format!("several of its sheets have orders ({names}): choose one with --sheet")
            }
            error => error.to_string(),
        })?;
    let grid = &grids[sheet];
    let table = Table::of(grid, options, guess)?;

    let mut orders: Vec<PaidOrder> = Vec::new();
    let mut positions = HashMap::new();
    let mut rows_of_lines = HashMap::new();
    for (row, cells) in grid.rows.range(table.heading_row + 1..) {
        let Some(order) = table.read_row(*row, cells)? else {
            continue;
        };

        let position = *positions.entry(order.order_id.clone()).or_insert(orders.len());

        // Overlapping exports and joins repeat rows, and their sum would book the units twice.
        if let Some(first) = rows_of_lines.insert((position, order.items[0].clone()), row) {
            return Err(format!(
                "row {row} repeats row {first}: delete it, or add its units and total to that row"
            ));
        }

        match orders.get_mut(position) {
            Some(earlier) => earlier.merge(order).map_err(|why| format!("row {row} {why}"))?,
            None => orders.push(order),
        }
    }
    Ok(orders)
}

/// A heading in the spelling of [`REQUIRED`].
fn heading_name(cell: &str) -> String {
    normalized(cell).replace([' ', '-'], "_")
}

/// The row with the most required headings, and their number.
fn heading_row(grid: &Grid) -> Option<(u32, usize)> {
    let known = |cells: &Cells| {
        let names: Vec<String> = cells.filled.iter().map(|(_, text)| heading_name(text)).collect();
        REQUIRED.iter().filter(|required| names.iter().any(|name| name == *required)).count()
    };
    let rows = grid.rows.iter().take(ROWS_SEARCHED).map(|(row, cells)| (*row, known(cells)));
    rows.min_by_key(|(_, known)| REQUIRED.len() - known)
}

fn score(grid: &Grid) -> Score {
    let known = heading_row(grid).map_or(0, |(_, known)| known);
    (if known == REQUIRED.len() { Fit::Complete } else { Fit::Incomplete }, known, 0)
}

/// The columns of a sheet.
struct Table<'a> {
    grid: &'a Grid,
    options: &'a PaidOptions,
    guess: Option<Guess>,
    heading_row: u32,
    /// The column of each heading that is read, except those of keys.
    columns: HashMap<String, u32>,
    /// The name and the column of each key.
    keys: Vec<(String, u32)>,
    date_orders: DateOrders,
}

impl<'a> Table<'a> {
    fn of(grid: &'a Grid, options: &'a PaidOptions, guess: Option<Guess>) -> Result<Self, String> {
        let (heading_row, _) = heading_row(grid).ok_or("it is empty")?;

        let mut columns = HashMap::new();
        let mut keys = Vec::new();
        for (column, text) in &grid.rows[&heading_row].filled {
            let name = heading_name(text);
            if let (true, Some((_, key))) = (name.starts_with(KEY_PREFIX), text.split_once(':')) {
                keys.push((trimmed(key).to_owned(), *column));
            } else if (REQUIRED.contains(&name.as_str()) || name == "paid_at")
                && columns.insert(name.clone(), *column).is_some()
            {
                return Err(format!("it has two columns {name}"));
            }
        }

        let missing: Vec<_> =
            REQUIRED.into_iter().filter(|name| !columns.contains_key(*name)).collect();
        if !missing.is_empty() {
            return Err(format!("it has no column {}", missing.join(", ")));
        }

        let times = columns.get("paid_at").into_iter().flat_map(|column| {
            grid.rows.range(heading_row + 1..).map(|(_, cells)| cells.at(*column))
        });
        let date_orders = DateOrders::of(options.date_order, times);
        Ok(Table { grid, options, guess, heading_row, columns, keys, date_orders })
    }

    /// The order of one row, with its one line. `None` for a row of totals.
    fn read_row(&self, row: u32, cells: &Cells) -> Result<Option<PaidOrder>, String> {
        let has_ids = ["pin", "promotion_id"].iter().any(|name| !self.text(row, name).is_empty());
        if !has_ids && cells.filled.iter().any(|(_, text)| cell::is_total(text)) {
            return Ok(None);
        }
        self.check_row(row, cells).map_err(|why| format!("row {row} {why}"))?;

        let total_cents =
            self.optional(row, "total_cents", |cell| self.whole_number(cell, 0, CENTS_MAX))?;
        let total = match (total_cents, self.optional(row, "currency", currency)?) {
            (Some(total_cents), Some(currency)) => Some(PaidTotal { total_cents, currency }),
            (None, None) => None,
            _ => return Err(format!("row {row} needs both total_cents and currency, or neither")),
        };
        let line = PaidLine {
            promotion_id: self.required(row, "promotion_id", |cell| {
                Ok(PromotionId::new(&self.id(cell)?).expect("the id was checked"))
            })?,
            quantity: self
                .required(row, "quantity", |cell| self.whole_number(cell, 1, QUANTITY_MAX))?,
            total,
        };

        let mut keys = BTreeMap::new();
        for (name, column) in &self.keys {
            if let Some(value) = self.cell(row, *column, |cell| self.id(cell))? {
                keys.insert(name.clone(), value);
            }
        }

        Ok(Some(PaidOrder {
            order_id: self.required(row, "order_id", |cell| self.id(cell))?,
            pin: self.required(row, "pin", |cell| self.id(cell))?,
            ip: self.required(row, "ip", ip)?,
            channel: self.required(row, "channel", channel)?,
            items: vec![line],
            keys,
            paid_at: self.optional(row, "paid_at", |cell| self.time(cell))?,
        }))
    }

    /// Checks that a person who opens the file sees the row that is read.
    fn check_row(&self, row: u32, cells: &Cells) -> Result<(), &'static str> {
        let headings = &self.grid.rows[&self.heading_row];
        let is_struck =
            |(column, _): &(u32, String)| self.grid.style(row, *column).strike.is_some();
        let is_beyond_headings = |(column, _): &(u32, String)| *column as usize >= headings.fields;

        match cells.oddity {
            Some(Oddity::Hidden) => Err("is hidden: show it or delete it"),
            Some(Oddity::QuotedRows | Oddity::QuotedLine) => {
                Err("has stray quotation marks, which join it with other rows")
            }
            Some(Oddity::Unterminated) if cells.fields < headings.fields => {
                Err("is short, so the file may be cut off")
            }
            _ if cells.filled.iter().any(is_struck) => {
                Err("is struck out: delete it or restore it")
            }
            _ if headings.fields > 0 && cells.filled.iter().any(is_beyond_headings) => {
                Err("has more cells than there are headings")
            }
            _ => Ok(()),
        }
    }

    fn text(&self, row: u32, name: &str) -> &str {
        self.columns.get(name).map_or("", |column| trimmed(self.grid.at(row, *column)))
    }

    fn required<T>(
        &self,
        row: u32,
        name: &str,
        parse: impl FnOnce(&str) -> Parsed<T>,
    ) -> Result<T, String> {
        self.optional(row, name, parse)?.ok_or_else(|| format!("row {row} has no {name}"))
    }

    fn optional<T>(
        &self,
        row: u32,
        name: &str,
        parse: impl FnOnce(&str) -> Parsed<T>,
    ) -> Result<Option<T>, String> {
        self.columns.get(name).map_or(Ok(None), |column| self.cell(row, *column, parse))
    }

    /// Parses a cell. `None` if it is empty.
    fn cell<T>(
        &self,
        row: u32,
        column: u32,
        parse: impl FnOnce(&str) -> Parsed<T>,
    ) -> Result<Option<T>, String> {
        let text = self.grid.at(row, column);
        if trimmed(text).is_empty() {
            return Ok(None);
        }

        parse(text).map(Some).map_err(|error| {
            let heading = shortened(self.grid.at(self.heading_row, column));
            let cell = cell_name(column, row);
            format!("the {heading} {:?} in cell {cell} {}", shortened(text), error.reason)
        })
    }

    fn id(&self, text: &str) -> Parsed<String> {
        match self.guess {
            _ if cell::is_error(text) => Err(invalid("is an error of the spreadsheet")),
            Some(guess) if !text.is_ascii() => {
                Err(invalid(format!("may be garbled, because {guess}")))
            }
            _ => cell::id(text),
        }
    }

    /// Decimals are refused even if they are zeros, because `999.00` is hardly an amount in cents.
    fn whole_number(&self, text: &str, least: u64, most: u64) -> Parsed<u64> {
        let mut digits = normalized(text);
        let has_thousands_commas = matches!(self.grid.separator, None | Some(b','));
        if number::is_grouped(&digits, ' ')
            || has_thousands_commas && number::is_grouped(&digits, ',')
        {
            digits.retain(|c| c.is_ascii_digit());
        }

        let number = digits.parse().ok().filter(|number| (least..=most).contains(number));
        number.ok_or_else(|| {
            invalid(format!(
                "is not a whole number from {least} to {most}, written only with digits"
            ))
        })
    }

    fn time(&self, text: &str) -> Parsed<Time> {
        let written = self.date_orders.resolve(Written::parse(text)?)?;
        let zone = written.offset.map(TimeZone::fixed).or_else(|| self.options.time_zone.clone());
        let zone = zone.ok_or_else(|| invalid("has no time zone: add --time-zone"))?;

        let at = written.instant(&zone, None)?.timestamp();
        Ok(Time(UnixMs(at.as_millisecond().unsigned_abs())))
    }
}

impl PaidOrder {
    /// Adds another row of the order.
    fn merge(&mut self, row: PaidOrder) -> Result<(), String> {
        let id = &self.order_id;
        if row.pin != self.pin {
            return Err(format!("has another pin than the earlier rows of order {id}"));
        }
        for (name, value) in row.keys {
            if *self.keys.entry(name.clone()).or_insert_with(|| value.clone()) != value {
                return Err(format!("has another key:{name} than the earlier rows of order {id}"));
            }
        }
        self.paid_at = [self.paid_at, row.paid_at].into_iter().flatten().max_by_key(|at| at.0);

        for line in row.items {
            let same = self.items.iter_mut().find(|it| it.promotion_id == line.promotion_id);
            let Some(sum) = same else {
                self.items.push(line);
                continue;
            };

            sum.quantity += line.quantity;
            match (&mut sum.total, line.total) {
                (None, None) => {}
                (Some(sum), Some(total)) if sum.currency == total.currency => {
                    sum.total_cents = sum.total_cents.saturating_add(total.total_cents);
                }
                _ => return Err(format!("has another currency than the same line of order {id}")),
            }
        }
        Ok(())
    }
}

fn invalid(reason: impl Into<String>) -> CellError {
    CellError::new("invalid", reason)
}

fn ip(text: &str) -> Parsed<IpAddr> {
    trimmed(text)
        .parse()
        .map_err(|_| invalid("is not an IP address: write 0.0.0.0 if it is unknown"))
}

fn channel(text: &str) -> Parsed<String> {
    let channel = normalized(text).parse::<Channel>();
    Ok(channel.map_err(|_| invalid("is not the name of a channel"))?.as_str().to_owned())
}

/// A shop may have sold in a currency of its own, so any code is accepted.
fn currency(text: &str) -> Parsed<String> {
    let code = trimmed(text).to_ascii_uppercase();
    if code.len() != 3 || !code.bytes().all(|byte| byte.is_ascii_uppercase()) {
        return Err(invalid("is not a code of three letters, such as CNY"));
    }
    Ok(code)
}

#[cfg(test)]
mod tests;
