//! Reads a shop's export of its paid lines, which `qiang order recover` compares and books.
//!
//! Invariant: one unreadable cell refuses the whole file. An order with some of its lines would be
//! booked for less than its buyer has paid.

mod columns;
mod equal_rows;

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use jiff::tz::TimeZone;
use qiang_api::limits::CENTS_MAX;
use qiang_api::reply::time::Time;
use qiang_engine::limits::{ITEMS_MAX, KEYS_MAX, QUANTITY_MAX};
use qiang_engine::promotion::Channel;
use qiang_engine::{PromotionId, UnixMs};
use serde::Serialize;

use self::columns::{Columns, ROWS_SEARCHED, score};
pub use self::equal_rows::AddedRows;
use self::equal_rows::EqualRows;
use crate::cell::time::{DateOrder, DateOrders, Written};
use crate::cell::{self, CellError, Parsed, normalized, number, shortened, trimmed};
use crate::file::{self, Cells, FileBounds, Grid, Guess, Oddity, Opened, cell_name};
use crate::{SheetError, choose_sheet};

/// The user's options for reading the file.
#[derive(Debug, Clone)]
pub struct PaidOptions {
    /// The zone of times that do not name one.
    pub time_zone: Option<TimeZone>,
    pub date_order: Option<DateOrder>,
    pub encoding: Option<String>,
    /// The sheet of a workbook to read.
    pub sheet: Option<String>,
    /// The headings of the columns that are not read.
    pub ignored_columns: Vec<String>,
    pub bounds: FileBounds,
}

/// The content of a file.
#[derive(Debug)]
pub struct PaidFile {
    /// In the sequence of their first rows.
    pub orders: Vec<PaidOrder>,
    /// The names of the keys, as the headings spell them.
    pub key_names: Vec<String>,
    pub added_rows: AddedRows,
}

/// An order, as `POST /v1/paid-orders` takes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PaidOrder {
    /// Its first row in the file.
    #[serde(skip)]
    pub row: u32,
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

/// Reads the orders. The error says what is wrong, and where.
pub fn read(bytes: &[u8], options: &PaidOptions) -> Result<PaidFile, String> {
    let guess = if options.encoding.is_none() { file::guess_encoding(bytes) } else { None };
    let encoding = options.encoding.as_deref().or(guess.map(|guess| guess.0));
    let opened = file::open(bytes, encoding, options.bounds, ROWS_SEARCHED, &score);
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
    let rows = grid.rows.range(table.columns.heading_row + 1..);
    options.bounds.check_rows(rows.clone().count()).map_err(|error| error.to_string())?;

    let mut orders: Vec<PaidOrder> = Vec::new();
    let mut positions = HashMap::new();
    let mut equal_rows = EqualRows::new(grid, &table.columns.ignored);
    for (row, cells) in rows {
        let Some(order) = table.read_row(*row, cells)? else {
            continue;
        };

        let position = *positions.entry(order.order_id.clone()).or_insert(orders.len());
        equal_rows.add(*row, position, &order.items[0])?;

        let in_row = |why| format!("row {row} {why}");
        match orders.get_mut(position) {
            Some(earlier) => earlier.merge(order).map_err(in_row)?,
            None => orders.push(order),
        }
        orders[position].check_size().map_err(in_row)?;
    }

    let key_names = table.columns.keys.keys().cloned().collect();
    Ok(PaidFile { orders, key_names, added_rows: equal_rows.added })
}

/// The sheet that has the orders.
struct Table<'a> {
    grid: &'a Grid,
    options: &'a PaidOptions,
    guess: Option<Guess>,
    columns: Columns,
    date_orders: DateOrders,
}

impl<'a> Table<'a> {
    fn of(grid: &'a Grid, options: &'a PaidOptions, guess: Option<Guess>) -> Result<Self, String> {
        let columns = Columns::of(grid, &options.ignored_columns)?;

        let times = columns.named.get("paid_at").into_iter().flat_map(|column| {
            grid.rows.range(columns.heading_row + 1..).map(|(_, cells)| cells.at(*column))
        });
        let date_orders = DateOrders::of(options.date_order, times);
        Ok(Table { grid, options, guess, columns, date_orders })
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
        for (name, column) in &self.columns.keys {
            if let Some(value) = self.cell(row, *column, |cell| self.id(cell))? {
                keys.insert(name.clone(), value);
            }
        }

        Ok(Some(PaidOrder {
            row,
            order_id: self.required(row, "order_id", |cell| self.order_id(cell))?,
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
        let headings = &self.grid.rows[&self.columns.heading_row];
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
        self.columns.named.get(name).map_or("", |column| trimmed(self.grid.at(row, *column)))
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
        self.columns.named.get(name).map_or(Ok(None), |column| self.cell(row, *column, parse))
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
            let heading = shortened(self.grid.at(self.columns.heading_row, column));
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

    /// qiang would not know a number with the backtick, and would book its order a second time.
    fn order_id(&self, text: &str) -> Parsed<String> {
        let id = self.id(text)?;
        if id.starts_with('`') {
            return Err(invalid(
                "begins with a backtick, which WeChat Pay's bill puts before each value: remove it",
            ));
        }
        Ok(id)
    }

    /// A program such as pandas writes `99900.0` in a column that has empty cells. Other decimals
    /// are refused even if they are zeros, because `999.00` is hardly an amount in cents.
    fn whole_number(&self, text: &str, least: u64, most: u64) -> Parsed<u64> {
        let text = normalized(text);
        let mut digits = text.strip_suffix(".0").unwrap_or(&text).to_owned();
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
        let written = self.date_orders.resolve(Written::parse(text)?).map_err(|error| {
            if self.options.date_order.is_some() {
                return error;
            }
            invalid("is an ambiguous date: add --date-order mdy or --date-order dmy")
        })?;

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

    /// Checks that a node can take the order. It would refuse a whole request, and name no row.
    fn check_size(&self) -> Result<(), String> {
        let cents = |line: &PaidLine| line.total.as_ref().map_or(0, |total| total.total_cents);
        let excess = if self.items.len() > ITEMS_MAX {
            format!("{ITEMS_MAX} promotions")
        } else if self.keys.len() > KEYS_MAX {
            format!("{KEYS_MAX} keys")
        } else if self.items.iter().any(|line| line.quantity > QUANTITY_MAX) {
            format!("{QUANTITY_MAX} units of one promotion")
        } else if self.items.iter().any(|line| cents(line) > CENTS_MAX) {
            format!("{CENTS_MAX} cents for one promotion")
        } else {
            return Ok(());
        };
        Err(format!("gives order {} more than {excess}", self.order_id))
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
