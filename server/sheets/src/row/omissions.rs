//! Finds the sales that lack a start, a price or a SKU. That needs the whole sheet, because a pool
//! needs none of them, and some shops keep their prices elsewhere.

use std::collections::HashSet;

use qiang_api::fields::Field;

use crate::cell::CellError;
use crate::headings::Table;
use crate::{Row, Warning};

/// The warnings that refuse a row of a strict plan.
const STRICT_IN_PLAN: [Warning; 3] =
    [Warning::NoSku, Warning::SpaceInSku, Warning::NightAfterEndDate];

pub(super) fn check(rows: &mut [Row], table: &Table<'_>) {
    let pools: HashSet<String> =
        rows.iter().flat_map(|row| row.texts("pools")).map(str::to_owned).collect();
    let has_prices = rows.iter().any(|row| !row.term("price").is_null());
    let expects_starts = table.expects_starts();
    let is_plan = table.options.plan().is_some();
    let is_sale = |row: &&mut Row| row.promotion.is_some() && !pools.contains(row.id());

    // A pool that has a SKU is on sale itself.
    for row in rows.iter_mut().filter(|row| expects_starts && !table.is_exported(row.number)) {
        let is_offered = is_sale(&row) || row.texts("sku_ids").next().is_some();
        if is_offered && row.time("starts_at").is_none() {
            row.warn(Warning::NoStart);
        }
    }

    let mut refused_rows = HashSet::new();
    for row in rows.iter_mut().filter(is_sale) {
        if row.texts("sku_ids").next().is_none() {
            row.warn(Warning::NoSku);
        }

        if has_prices
            && row.lacks_price
            && let Some(column) = table.column(Field::Price)
        {
            if is_plan {
                let error = CellError::new("no_price", Warning::NoPrice.to_string());
                row.refuse_cell(table.heading(column.at), "", &error);
            } else if !table.is_exported(row.number) {
                row.warn(Warning::NoPrice);
            }
        }

        for warning in STRICT_IN_PLAN {
            if is_plan && table.options.strict && row.cell_warnings.contains(&warning) {
                row.refuse("doubtful", &format!("it {warning}"));
            }
        }

        if !row.problems.is_empty() {
            refused_rows.insert(row.number);
        }
    }

    for pool in rows.iter_mut().filter(|row| row.is_pool) {
        if refused_rows.contains(&pool.number) {
            pool.refuse("doubtful", "the slots of this pool are refused");
        }
    }
}
