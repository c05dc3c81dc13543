//! Reads a row's price, and the promotion fields that each come from a single cell.

use qiang_api::fields::{Field, Form, collapse_removals};
use qiang_engine::limits::QUANTITY_MAX;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::RowReader;
use super::times::Schedule;
use crate::Warning;
use crate::cell::decimal_mark::Notation;
use crate::cell::number::{count, duration, limit};
use crate::cell::{self, COMMAS, CellError, Parsed, Unit, money, trimmed};

impl RowReader<'_> {
    /// Sets `price`. If the row has only a sale price, that also serves as the original price.
    pub(super) fn price(&mut self, schedule: &Schedule) {
        let both = [Field::OriginalPrice, Field::Price];
        let cells = both.map(|field| self.given(field));

        // A shop's export has 0 for a product without an original price.
        let is_zero = |(cell, _): (&str, &Unit)| {
            let mut digits = cell.chars().filter(|c| c.is_numeric()).peekable();
            digits.peek().is_some() && digits.all(|digit| digit == '0')
        };
        if cells[1].is_none() && cells[0].is_none_or(is_zero) {
            let cell = self.table.column(Field::Price).map(|column| self.text(column));
            let is_meant = |cell| cell::is_one_of(&cell::normalized(cell), "none|无");
            self.row.lacks_price = cell.is_some_and(|cell| !is_meant(cell));
            return self.set(Field::Price, Value::Null);
        }

        self.row.has_general_price = self.table.has_only_general_price();
        self.require(Field::Price, "the sale price (活动价)");
        let Some(currency) = cells[1].and_then(|_| self.currency(schedule)) else {
            return;
        };

        for field in both {
            let notation = self.notation(field);
            let mut cents = self
                .read(field, |cell, unit| money::cents_in_column(cell, unit, notation, &currency));
            if field == Field::OriginalPrice && cents == Some(0) {
                let literal = ("/price/original_cents", cents.take().into());
                self.row.literal_terms.push(literal);
            }
            self.set(field, cents);
        }
        self.set(Field::Currency, &currency);
    }

    /// Sets the fields that each come from a single cell, except the quantity.
    pub(super) fn other_terms(&mut self) {
        let declared = self.table.options.channels.as_deref();
        for &field in Field::ALL.iter().filter(|field| **field != Field::Quantity) {
            let notation = self.notation(field);
            match field.spec().form {
                Form::Title => self.title(),
                Form::Channels => self.term(field, |cell, _| cell::channels(cell, declared)),
                Form::Limit(scopes) => self.limit(field, scopes),
                Form::Count(min, max) | Form::Code(min, max) => {
                    self.term(field, |cell, unit| count(cell, unit, notation, min..=max));
                }
                Form::Duration(max) => {
                    self.term(field, |cell, unit| duration(cell, unit, notation, max));
                }
                Form::Ids(max) if field == Field::Skus => self.skus(max),
                Form::Ids(max) => self.term(field, |cell, _| cell::ids(cell, max)),
                Form::KeyLimits => self.term(field, |cell, unit| key_limits(cell, unit, notation)),
                Form::YesOrNo => self.term(field, |cell, _| yes_or_no(cell)),
                Form::Id | Form::Time | Form::Zone | Form::Money | Form::Currency => {}
            }
        }

        collapse_removals(&mut self.promotion);
        // If all rate limit cells are empty, an update removes the whole `rate` object.
        let rate = self.promotion["rate"].as_object();
        if rate.is_some_and(|parts| parts.values().all(Value::is_null)) {
            self.promotion["rate"] = Value::Null;
        }

        if !self.promotion["rate"].is_null() {
            let for_callers = [Field::RatePerPin, Field::RatePerIp].map(|field| self.given(field));
            if for_callers.iter().all(Option::is_none) {
                self.require(Field::RateAttempts, "the attempts of its rate limit");
            }
            self.require(Field::RateWindow, "the window of its rate limit");
        }

        let needs_waiting_list = Field::ALL
            .iter()
            .filter(|field| self.given(**field).is_some())
            .any(|field| *field == Field::DrawAt || field.spec().path.starts_with("waiting_list."));
        if needs_waiting_list {
            self.require(Field::WaitingList, "the size of its waiting list");
        }
    }

    fn title(&mut self) {
        self.term(Field::Title, |cell, _| cell::title(cell));

        let text = self.given(Field::Title).map_or("", |(cell, _)| cell);
        if self.table.check_encoding(text).is_err() {
            self.row.warn(Warning::GuessedEncoding);
        }
    }

    /// Shop systems write 0 for no limit. In other files, 0 may be meant to stop the sale.
    fn limit(&mut self, field: Field, scopes: &str) {
        let table = self.table;
        let notation = self.notation(field);
        self.term(field, |cell, unit| match limit(cell, unit, notation, scopes) {
            Err(error) if error.code == "zero_limit" && table.has_shop_heading(field) => Ok(None),
            units => units.map(Some),
        });
    }

    fn skus(&mut self, max: usize) {
        let mut skus = self.read(Field::Skus, |cell, _| cell::ids(cell, max));
        let text = self.given(Field::Skus).map_or("", |(cell, _)| cell);
        if let (Some(digits), Some(literal)) = (cell::protected_sku(text), &mut skus)
            && *literal != [digits]
        {
            self.row.literal_terms.push(("/sku_ids", json!(literal)));
            *literal = vec![digits.to_owned()];
        }

        // A JSON array leaves no doubt where a SKU ends.
        let is_array = trimmed(text).starts_with('[');
        if !is_array && skus.iter().flatten().any(|sku| cell::looks_like_two_skus(sku)) {
            self.row.warn(Warning::SpaceInSku);
        }

        self.set(Field::Skus, skus);
    }

    fn term<T: Serialize>(&mut self, field: Field, parse: impl Fn(&str, &Unit) -> Parsed<T>) {
        let value = self.read(field, parse);
        self.set(field, value);
    }
}

fn yes_or_no(cell: &str) -> Parsed<bool> {
    match cell::normalized(cell).as_str() {
        "true" | "yes" | "y" | "1" | "是" => Ok(true),
        "false" | "no" | "n" | "0" | "否" => Ok(false),
        _ => Err(CellError::new("not_yes_or_no", "is neither yes nor no")),
    }
}

/// Parses a list such as `card=1, device=2`.
fn key_limits(cell: &str, unit: &Unit, notation: Notation) -> Parsed<Value> {
    let reason = "is not a list of different keys with their limits, such as card=1, device=2";
    let invalid = || CellError::new("not_key_limits", reason);

    let list = cell::unguarded(cell).unwrap_or(cell.into());
    let mut limits = Map::new();
    for pair in list.split(COMMAS).filter(|pair| !trimmed(pair).is_empty()) {
        let (name, units) = pair.split_once(['=', '＝', ':', '：']).ok_or_else(invalid)?;
        let units = json!(count(units, unit, notation, 1..=QUANTITY_MAX)?);
        if limits.insert(trimmed(name).to_owned(), units).is_some() {
            return Err(invalid());
        }
    }
    Ok(Value::Object(limits))
}
