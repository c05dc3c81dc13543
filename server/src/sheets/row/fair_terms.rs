//! Reads a row's waiting list, pools, and limits by key and period.

use qiang_engine::limits::{POOLS_MAX, QUANTITY_MAX, WAITING_ENTRIES_MAX};
use serde_json::{Map, Value, json};

use super::RowReader;
use crate::settings::cluster_config::RETENTION_MS_MAX;
use crate::sheets::cell::unit::Unit;
use crate::sheets::cell::{self, COMMAS, CellError, number, trimmed};
use crate::sheets::headings::Field;

impl RowReader<'_> {
    pub(super) fn fair_terms(&mut self) {
        let max = self.count(Field::WaitingList, 1, WAITING_ENTRIES_MAX.into());
        self.set("waiting_list", max.map(|max| json!({"max": max})));
        if self.given(Field::DrawAt).is_some() {
            self.require(
                Field::WaitingList,
                "the size of the waiting list, which a draw requires",
            );
        }
        let pools = self.read(Field::Pools, |cell, _| pools(cell));
        self.set("pools", pools);
        let per_key = self.read(Field::PerKey, key_limits);
        let period_ms = self.duration(Field::LimitPeriod, RETENTION_MS_MAX);
        let counts_cancels = self.read(Field::UnpaidCountsCancels, |cell, _| yes_or_no(cell));
        for (name, value) in [
            ("per_key", per_key),
            ("period_ms", period_ms.map(Value::from)),
            ("unpaid_counts_cancels", counts_cancels.map(Value::from)),
        ] {
            if let Some(value) = value {
                self.promotion["limits"][name] = value;
            }
        }
    }
}

fn pools(cell: &str) -> Result<Vec<String>, CellError> {
    let ids = cell::sku_ids(cell)?;
    if ids.len() > POOLS_MAX {
        return Err(CellError::new(
            "too_long",
            format!("has more than {POOLS_MAX} pools"),
        ));
    }
    Ok(ids)
}

/// Parses a list such as `card=1, device=2`.
fn key_limits(cell: &str, unit: &Unit) -> Result<Value, CellError> {
    let invalid = || {
        let reason = "is not a list of different keys with their limits, such as card=1, device=2";
        CellError::new("not_key_limits", reason)
    };
    let list = cell::unguarded(cell).unwrap_or(cell);
    let mut limits = Map::new();
    for pair in list.split(COMMAS).filter(|pair| !trimmed(pair).is_empty()) {
        let (name, units) = pair
            .split_once(['=', '＝', ':', '：'])
            .ok_or_else(invalid)?;
        let units = number::count(units, unit, 1..=QUANTITY_MAX)?;
        if limits
            .insert(trimmed(name).to_owned(), json!(units))
            .is_some()
        {
            return Err(invalid());
        }
    }
    Ok(Value::Object(limits))
}

fn yes_or_no(cell: &str) -> Result<bool, CellError> {
    match cell::normalized(cell).as_str() {
        "true" | "yes" | "y" | "1" | "是" => Ok(true),
        "false" | "no" | "n" | "0" | "否" => Ok(false),
        _ => Err(CellError::new("not_yes_or_no", "is neither yes nor no")),
    }
}
