//! From a row of cells to a promotion, as `POST /v1/promotions` takes it.
//!
//! Invariant: a row has a promotion only if none of its cells is wrong, and each wrong cell is
//! named, so that one round of corrections is enough.

mod times;

use std::collections::HashMap;

use qiang_engine::limits::{PAYMENT_TIMEOUT_MS_MAX, QUANTITY_MAX, WINDOW_MS_MAX};
use serde::Serialize;
use serde_json::{Value, json};

use super::Options;
use super::cell::{self, Fault, money, number, trimmed};
use super::error::Error;
use super::file::{Cells, Grid};
use super::headings::{Field, Headings};
use super::preview::{Row, RowProblem};
use crate::settings::cluster_config::ATTEMPTS_MAX;

/// Bytes that an SKU takes once it is read, roughly. In its cell it may take two.
const SKU_BYTES: usize = 128;

/// Each limit with its member, and with what a cell may say that it is for.
const LIMITS: [(Field, &str, &str); 4] = [
    (Field::PerPin, "per_pin", "人|账号|用户|id"),
    (Field::PerOrder, "per_order", "单|次|笔"),
    (Field::PerIp, "per_ip", "ip"),
    (Field::UnpaidPerPin, "unpaid_per_pin", "人"),
];

/// Reads the rows below the headings, but for empty ones and the sum of those above.
pub(super) fn read_all(
    grid: &Grid,
    headings: &Headings,
    options: &Options,
) -> Result<Vec<Row>, Error> {
    let (mut rows, mut units, mut skus) = (Vec::new(), 0, 0);
    let skus_max = options.bounds.bytes / SKU_BYTES;
    let mut row_of_id: HashMap<String, u32> = HashMap::new();
    for (&row, cells) in grid.rows.range(headings.row + 1..) {
        if headings
            .columns
            .iter()
            .all(|column| trimmed(cells.at(column.at)).is_empty())
        {
            continue;
        }
        let mut reader = Reader {
            row,
            cells,
            headings,
            options,
            promotion: json!({}),
            problems: Vec::new(),
        };
        let id = reader.id();
        let quantity = reader.quantity();
        if id.is_none()
            && quantity == Some(units)
            && cells.filled.iter().any(|(_, text)| cell::is_total(text))
        {
            continue;
        }
        if let Some(id) = &id {
            units += quantity.unwrap_or(0);
            let first = *row_of_id.entry(id.clone()).or_insert(row);
            if first != row {
                reader.refuse(
                    Field::Id,
                    &Fault::new("duplicate_id", format!("is in row {first}, too")),
                );
            }
        }
        reader.check_width();
        let doubt = reader.times()?;
        reader.price();
        reader.other_terms();
        skus += reader.promotion["sku_ids"].as_array().map_or(0, Vec::len);
        if skus > skus_max {
            return Err(Error::TooLarge(format!("more than {skus_max} SKUs")));
        }
        rows.push(Row {
            doubt,
            ..Row::new(row, id, reader.promotion, reader.problems)
        });
        options.bounds.check_rows(rows.len())?;
    }
    if rows.is_empty() {
        return Err(Error::Empty);
    }
    Ok(rows)
}

/// One row while it is read.
struct Reader<'a> {
    row: u32,
    cells: &'a Cells,
    headings: &'a Headings,
    options: &'a Options,
    promotion: Value,
    problems: Vec<RowProblem>,
}

impl<'a> Reader<'a> {
    fn id(&mut self) -> Option<String> {
        self.need(Field::Id, "the promotion's id");
        let id = self.read(Field::Id, |cell, _| match trimmed(cell) {
            "." | ".." => Err(Fault::new("not_an_id", "has a meaning in paths")),
            word if cell::is_total(word) => {
                let what = "looks like a row of sums: remove the row, or put ' before an id";
                Err(Fault::new("not_an_id", what))
            }
            _ => cell::id(cell),
        });
        self.set("promotion_id", id.as_ref());
        id
    }

    fn quantity(&mut self) -> Option<u64> {
        self.need(Field::Quantity, "the quantity");
        let quantity = self.count(Field::Quantity, 1, QUANTITY_MAX);
        self.set("quantity", quantity);
        quantity
    }

    /// `1,200` without quotation marks is two fields, and moves all that follow it.
    fn check_width(&mut self) {
        let Cells { filled, fields } = self.cells;
        let width = self.headings.fields;
        let is_beyond = |(column, _): &(u32, String)| *column as usize >= width;
        let is_split = |pair: &[(u32, String)]| {
            let number = format!("{},{}", pair[0].1, pair[1].1);
            pair[0].0 + 1 == pair[1].0 && money::cents(&number, "", money::CURRENCY_DEFAULT).is_ok()
        };
        if *fields > width && (filled.iter().any(is_beyond) || filled.windows(2).any(is_split)) {
            let detail = format!(
                "the row has {fields} cells under {width} headings: put quotation marks around \
                 what has a comma in it"
            );
            self.problems
                .push(RowProblem::of_row("extra_cells", &detail));
        }
    }

    fn price(&mut self) {
        let both = [Field::OriginalPrice, Field::Price];
        let given = both.map(|field| self.given(field));
        if given == [None, None] {
            return;
        }
        self.need(
            Field::OriginalPrice,
            "the original price (原价) beside the other",
        );
        self.need(
            Field::Price,
            "the promotion's price (活动价) beside the other",
        );
        let mut amounts = given.into_iter().flatten();
        let currency = self
            .read(Field::Currency, |cell, _| money::currency(cell))
            .or_else(|| self.options.currency.clone())
            .or_else(|| amounts.find_map(|(cell, note)| money::currency_in(cell, note)))
            .unwrap_or_else(|| money::CURRENCY_DEFAULT.to_owned());
        let [original, promotion] =
            both.map(|field| self.read(field, |cell, note| money::cents(cell, note, &currency)));
        self.promotion["price"] =
            json!({"original_cents": original, "promotion_cents": promotion, "currency": currency});
    }

    fn other_terms(&mut self) {
        let title = self.read(Field::Title, |cell, _| cell::title(cell));
        self.set("title", title);
        for (field, member, whose) in LIMITS {
            let read = |cell: &str, note: &str| number::limit(cell, note, whose, QUANTITY_MAX);
            if let Some(limit) = self.read(field, read) {
                self.promotion["limits"][member] = json!(limit);
            }
        }
        if let Some(bits) = self.count(Field::Ipv6Prefix, 1, 128) {
            self.promotion["limits"]["ipv6_prefix"] = json!(bits);
        }
        let sku_ids = self.read(Field::Skus, |cell, _| cell::sku_ids(cell));
        self.set("sku_ids", sku_ids);
        let channels = self.read(Field::Channels, |cell, _| cell::channels(cell));
        self.set("channels", channels);
        let timeout = self.duration(Field::PaymentTimeout, PAYMENT_TIMEOUT_MS_MAX);
        self.set("payment_timeout_ms", timeout);
        let kind = self.count(Field::Kind, 0, u32::MAX.into());
        self.set("kind", kind);
        let attempts = self.count(Field::RateAttempts, 0, ATTEMPTS_MAX);
        let window = self.duration(Field::RateWindow, WINDOW_MS_MAX);
        if attempts.or(window).is_some() {
            self.need(Field::RateAttempts, "the attempts of its window");
            self.need(Field::RateWindow, "the window of its attempts");
            self.promotion["rate"] = json!({"attempts": attempts, "window_ms": window});
        }
    }

    fn count(&mut self, field: Field, least: u64, most: u64) -> Option<u64> {
        self.read(field, |cell, note| number::count(cell, note, least..=most))
    }

    fn duration(&mut self, field: Field, most_ms: u64) -> Option<u64> {
        self.read(field, |cell, note| number::duration(cell, note, most_ms))
    }

    /// The cell of a field with the note of its heading, unless it is empty or says "none".
    fn given(&self, field: Field) -> Option<(&'a str, &'a str)> {
        let column = self.headings.column(field)?;
        let cell = self.cells.at(column.at);
        (!trimmed(cell).is_empty() && !cell::is_none(cell)).then_some((cell, &column.note))
    }

    /// What `parse` makes of what is given; a fault is noted.
    fn read<T>(
        &mut self,
        field: Field,
        parse: impl FnOnce(&str, &str) -> Result<T, Fault>,
    ) -> Option<T> {
        let (cell, note) = self.given(field)?;
        let parsed = if cell::is_error(cell) {
            Err(Fault::new("error_cell", "is a formula that has no value"))
        } else {
            parse(cell, note)
        };
        parsed.map_err(|fault| self.refuse(field, &fault)).ok()
    }

    fn need(&mut self, field: Field, what: &str) {
        if self.given(field).is_none() {
            self.refuse(field, &Fault::new("missing", format!("lacks {what}")));
        }
    }

    fn refuse(&mut self, field: Field, fault: &Fault) {
        self.problems.push(match self.headings.column(field) {
            Some(column) => RowProblem::of_cell(column, self.row, self.cells.at(column.at), fault),
            None => RowProblem::of_row(fault.code, &format!("the row {}", fault.what)),
        });
    }

    fn set(&mut self, member: &str, value: Option<impl Serialize>) {
        if let Some(value) = value {
            self.promotion[member] = json!(value);
        }
    }
}
