//! Finds the sales that lack a start, a price or a SKU. That needs the whole sheet, because a pool
//! needs none of them, and some shops keep their prices elsewhere. So a start or a price is
//! expected only if the file has its column, or if all the plan's sales have one. If they all have
//! two prices, a lone column such as `Price` does not count as the sale price.

use std::collections::HashSet;

use qiang_api::fields::Field;
use qiang_api::reply::plan_view::{DISCARDED, PlannedJson};

use crate::cell::CellError;
use crate::headings::Table;
use crate::plan::Planned;
use crate::{Row, Warning, is_pool_of_slots};

/// The warnings that refuse a row of a strict plan.
const STRICT_IN_PLAN: [Warning; 3] =
    [Warning::NoSku, Warning::SpaceInSku, Warning::NightAfterEndDate];

pub(super) fn check(rows: &mut [Row], table: &Table<'_>) {
    let pools: HashSet<String> =
        rows.iter().flat_map(|row| row.texts("pools")).map(str::to_owned).collect();
    let has_prices = rows.iter().any(|row| !row.term("price").is_null());
    let planned = &table.options.planned;
    let has_times = table.column(Field::Start).is_some();
    let expects_starts = has_times
        || table.column(Field::StartDay).is_some()
        || all_sales(planned, |sale| sale.planned_starts_at.is_some());
    let expects_prices = all_sales(planned, |sale| sale.planned_promotion_cents.is_some());
    let expects_discounts =
        all_sales(planned, |sale| sale.planned_original_cents > sale.planned_promotion_cents);
    let is_plan = table.options.plan().is_some();
    let is_sale = |row: &&mut Row| row.promotion.is_some() && !pools.contains(row.id());

    // A pool that has a SKU is on sale itself.
    for row in rows.iter_mut().filter(|_| expects_starts && !table.has_woocommerce_start()) {
        let is_offered = is_sale(&row) || row.texts("sku_ids").next().is_some();
        let lacks_start = row.time("starts_at").is_none() || has_times && row.lacks_start_time;
        if is_offered && lacks_start {
            // A scheduled sale had a start when it was exported.
            let was_scheduled = table.exported_state(row.number) == Some("scheduled");
            row.note_omission(Warning::NoStart, table.is_exported(row.number) && !was_scheduled);
        }
    }

    let mut refused_rows = HashSet::new();
    for row in rows.iter_mut().filter(is_sale) {
        if row.texts("sku_ids").next().is_none() {
            row.warn(Warning::NoSku);
        }

        let price_column = table.column(Field::Price);
        if let Some(column) = price_column
            && is_plan
            && has_prices
            && row.lacks_price
        {
            let error = CellError::new("no_price", Warning::NoPrice.to_string());
            row.refuse_cell(table.heading(column.at), "", &error);
        } else if row.lacks_price
            || expects_prices && price_column.is_none()
            || expects_discounts && row.has_general_price
        {
            row.note_omission(Warning::NoPrice, table.is_exported(row.number));
        }

        if !table.missing_fields.is_empty() {
            row.omissions.push(Warning::MissingColumn);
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

/// Whether a plan has sales, and all of them pass the `test`. Its pools do not count.
fn all_sales(planned: &Planned, test: impl Fn(&PlannedJson) -> bool) -> bool {
    let pools: HashSet<&String> = planned.values().flat_map(|sale| &sale.pools).collect();
    let mut sales = planned
        .iter()
        .filter(|(id, sale)| sale.state != DISCARDED && !pools.contains(id))
        .filter(|(id, _)| !is_pool_of_slots(id))
        .peekable();
    sales.peek().is_some() && sales.all(|(_, sale)| test(sale))
}

impl Row {
    /// Only the cluster shows whether an exported row is a copy, so its warning is held back.
    fn note_omission(&mut self, warning: Warning, is_exported: bool) {
        if is_exported {
            self.exported_omissions.push(warning);
        } else {
            self.omissions.push(warning);
        }
    }
}
