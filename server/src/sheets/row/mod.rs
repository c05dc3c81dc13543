//! Turns a row of cells into a promotion, in the format of `POST /v1/promotions`.
//!
//! Invariant: a row yields a promotion only if all its cells are valid. Every invalid cell is
//! named, so one round of corrections is enough.

mod appearance;
mod fair_terms;
mod times;
mod totals;

use std::collections::HashMap;

use qiang_engine::limits::{PAYMENT_TIMEOUT_MS_MAX, QUANTITY_MAX, WINDOW_MS_MAX};
use serde::Serialize;
use serde_json::{Value, json};

use super::SheetOptions;
use super::cell::unit::{Measure, Unit};
use super::cell::{self, CellError, money, number, trimmed};
use super::error::SheetError;
use super::file::{Cells, Shown};
use super::headings::{Column, Field, Table};
use super::preview::{Row, RowProblem};
use super::warnings::Warning;
use crate::settings::cluster_config::ATTEMPTS_MAX;
use totals::Totals;

/// Approximate memory of one parsed SKU, in bytes. In its cell, it can take as little as two.
const SKU_BYTES: usize = 128;

/// Each limit, with the words that a cell may use for its scope, as in `2件/人`.
const LIMITS: [(Field, &str); 4] = [
    (Field::PerPin, "人|账号|用户|id"),
    (Field::PerOrder, "单|次|笔"),
    (Field::PerIp, "ip"),
    (Field::UnpaidPerPin, "人"),
];

/// Reads the rows below the headings. Also returns the numbers of the total rows that it skips.
pub(super) fn read_all(
    table: &Table<'_>,
    options: &SheetOptions,
) -> Result<(Vec<Row>, Vec<u32>), SheetError> {
    let (mut rows, mut total_rows, mut totals) = (Vec::new(), Vec::new(), Totals::default());
    let (mut skus, skus_max) = (0, options.bounds.bytes / SKU_BYTES);
    let mut row_of_id: HashMap<String, u32> = HashMap::new();
    for (row, cells) in table.rows() {
        let mut reader = RowReader {
            row,
            cells,
            table,
            options,
            promotion: json!({}),
            problems: Vec::new(),
            warnings: Vec::new(),
        };
        let id = reader.id();
        let quantity = reader.quantity();
        if totals.skip(&reader, quantity) {
            total_rows.push(row);
            continue;
        }
        if let Some(id) = &id {
            if totals.add(&reader, quantity) {
                reader.warn(Warning::LooksLikeTotal);
            }
            let first = *row_of_id.entry(id.clone()).or_insert(row);
            if first != row {
                let error = CellError::new("duplicate_id", format!("is also in row {first}"));
                reader.refuse(Field::Id, &error);
            }
        }
        reader.check_appearance();
        reader.times()?;
        reader.price();
        reader.other_terms();
        reader.rate();
        reader.fair_terms();
        skus += reader.promotion["sku_ids"].as_array().map_or(0, Vec::len);
        if skus > skus_max {
            return Err(SheetError::TooLarge(format!("more than {skus_max} SKUs")));
        }
        rows.push(Row {
            cell_warnings: reader.warnings,
            ..Row::new(row, id, reader.promotion, reader.problems)
        });
        options.bounds.check_rows(rows.len())?;
    }
    if rows.is_empty() {
        return Err(SheetError::Empty);
    }
    Ok((rows, total_rows))
}

/// The state of reading one row.
struct RowReader<'a> {
    row: u32,
    cells: &'a Cells,
    table: &'a Table<'a>,
    options: &'a SheetOptions,
    promotion: Value,
    problems: Vec<RowProblem>,
    warnings: Vec<Warning>,
}

impl<'a> RowReader<'a> {
    fn id(&mut self) -> Option<String> {
        self.require(Field::Id, "the promotion id");
        let id = self.read(Field::Id, |cell, _| match trimmed(cell) {
            "." | ".." => Err(CellError::new("not_an_id", "cannot be used in a URL path")),
            word if cell::is_total(word) => {
                let reason = "labels a total that does not match the rows above: remove the row, or put ' \
                              before an id";
                Err(CellError::new("not_an_id", reason))
            }
            _ => cell::id(cell),
        });
        self.set("promotion_id", id.as_ref());
        id
    }

    fn quantity(&mut self) -> Option<u64> {
        self.require(Field::Quantity, "the quantity");
        let quantity = self.count(Field::Quantity, 0, QUANTITY_MAX);
        self.set("quantity", quantity);
        quantity
    }

    fn price(&mut self) {
        let both = [Field::OriginalPrice, Field::Price];
        let given = both.map(|field| self.given(field));
        if given.iter().all(Option::is_none) {
            return;
        }
        self.require(
            Field::OriginalPrice,
            "the original price (原价), which a sale price requires",
        );
        self.require(
            Field::Price,
            "the sale price (活动价), which an original price requires",
        );
        let mut amounts = given.into_iter().flatten();
        let currency = self
            .read(Field::Currency, |cell, _| money::currency(cell))
            .or_else(|| self.options.currency.clone())
            .or_else(|| amounts.find_map(|(cell, unit)| money::currency_in(cell, unit)))
            .unwrap_or_else(|| money::CURRENCY_DEFAULT.to_owned());
        let [original, promotion] = both.map(|field| {
            self.read(field, |cell, unit| {
                money::cents_in_column(cell, unit, &currency)
            })
        });
        self.promotion["price"] =
            json!({"original_cents": original, "promotion_cents": promotion, "currency": currency});
    }

    fn other_terms(&mut self) {
        let title = self.read(Field::Title, |cell, _| cell::title(cell));
        self.set("title", title);
        for (field, scopes) in LIMITS {
            let read = |cell: &str, unit: &Unit| number::limit(cell, unit, scopes, QUANTITY_MAX);
            if let Some(limit) = self.read(field, read) {
                self.promotion["limits"][field.name()] = json!(limit);
            }
        }
        if let Some(bits) = self.count(Field::Ipv6Prefix, 1, 128) {
            self.promotion["limits"]["ipv6_prefix"] = json!(bits);
        }
        let sku_ids = self.read(Field::Skus, |cell, _| cell::sku_ids(cell));
        self.set("sku_ids", sku_ids);
        let declared = self.options.channels.as_deref();
        let channels = self.read(Field::Channels, |cell, _| cell::channels(cell, declared));
        self.set("channels", channels.flatten());
        let timeout = self.duration(Field::PaymentTimeout, PAYMENT_TIMEOUT_MS_MAX);
        self.set("payment_timeout_ms", timeout);
        let kind = self.count(Field::Kind, 0, u32::MAX.into());
        self.set("kind", kind);
    }

    fn rate(&mut self) {
        let attempts = self.count(Field::RateAttempts, 0, ATTEMPTS_MAX);
        let per_pin = self.count(Field::RatePerPin, 1, QUANTITY_MAX);
        let per_ip = self.count(Field::RatePerIp, 1, QUANTITY_MAX);
        let window = self.duration(Field::RateWindow, WINDOW_MS_MAX);
        let fields = [
            ("attempts", attempts),
            ("per_pin", per_pin),
            ("per_ip", per_ip),
            ("window_ms", window),
        ];
        for (name, number) in fields {
            if let Some(number) = number {
                self.promotion["rate"][name] = json!(number);
            }
        }
        if self.promotion.get("rate").is_some() {
            if self
                .given(Field::RatePerPin)
                .or(self.given(Field::RatePerIp))
                .is_none()
            {
                self.require(Field::RateAttempts, "the attempts of its rate limit");
            }
            self.require(Field::RateWindow, "the window of its rate limit");
        }
    }

    fn count(&mut self, field: Field, min: u64, max: u64) -> Option<u64> {
        self.read(field, |cell, unit| number::count(cell, unit, min..=max))
    }

    fn duration(&mut self, field: Field, max_ms: u64) -> Option<u64> {
        self.read(field, |cell, unit| number::duration(cell, unit, max_ms))
    }

    /// The cell of a field and the unit of its column, unless the cell is empty or says "none".
    fn given(&self, field: Field) -> Option<(&'a str, &'a Unit)> {
        let column = self.table.column(field)?;
        let cell = self.text(column);
        (!trimmed(cell).is_empty() && !cell::is_none(cell)).then_some((cell, column.unit()))
    }

    /// The text of a cell. A number includes the sign or unit that its format shows.
    fn text(&self, column: &Column) -> &'a str {
        let is_number = column
            .meaning
            .field
            .measure()
            .is_some_and(|m| m != Measure::Time);
        match &self.table.grid.style(self.row, column.at).shown {
            Shown::Text(shown) if is_number => shown,
            _ => self.cells.at(column.at),
        }
    }

    /// Parses the cell of a field, if it is given. An error is recorded as a problem of the row.
    fn read<T>(
        &mut self,
        field: Field,
        parse: impl FnOnce(&str, &Unit) -> Result<T, CellError>,
    ) -> Option<T> {
        let (cell, unit) = self.given(field)?;
        let parsed = if cell::is_error(cell) {
            Err(CellError::new(
                "error_cell",
                "is a formula without a value: open the file in a spreadsheet, correct or recalculate it, and \
                 save it",
            ))
        } else {
            parse(cell, unit)
        };
        parsed.map_err(|error| self.refuse(field, &error)).ok()
    }

    fn require(&mut self, field: Field, what: &str) {
        if self.given(field).is_none() {
            self.refuse(field, &CellError::new("missing", format!("lacks {what}")));
        }
    }

    fn refuse(&mut self, field: Field, error: &CellError) {
        self.problems.push(match self.table.column(field) {
            Some(column) => RowProblem::of_cell(column, self.row, self.text(column), error),
            None => RowProblem::of_row(error.code, &format!("the row {}", error.reason)),
        });
    }

    fn warn(&mut self, warning: Warning) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    fn set(&mut self, key: &str, value: Option<impl Serialize>) {
        if let Some(value) = value {
            self.promotion[key] = json!(value);
        }
    }
}
