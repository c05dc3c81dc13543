//! Shows what a recovery is about to do. No price is checked in a booking, so the operator must be
//! able to see a wrong export here.

use std::collections::{BTreeMap, HashMap};

use qiang_consumers::program::terminal::printable;
use qiang_engine::PromotionId;
use qiang_sheets::paid_orders::AddedRows;

use super::compare::Lost;
use super::difference::{Difference, Finding};
use super::plan::{Hold, Plan};
use super::sales::Sales;
use crate::cli::cells::{money_cell, shown, time_cell};
use crate::cli::output::table;

/// The sum of the lines of one sale at one unit price.
#[derive(Default)]
struct Sum {
    orders: u64,
    units: u64,
    cents: u64,
}

pub(super) fn text(
    plan: &Plan<'_>,
    lost: &[Lost<'_>],
    sales: &Sales,
    differences: &[Difference],
) -> String {
    let mut parts = vec![totals(plan, sales)];
    if !plan.released.is_empty() {
        let row =
            |(id, units): (&PromotionId, &u64)| vec![printable(id.as_str()), units.to_string()];
        let rows: Vec<_> = plan.released.iter().map(row).collect();
        let units = table(&["PROMOTION", ">UNITS"], &rows);
        parts.push(format!(
            "These units go back on sale, because the orders hold more than the file states:\n{units}"
        ));
    }

    if !plan.expiring.is_empty() {
        let rows: Vec<_> = plan.expiring.iter().map(hold_row).collect();
        let holds = table(&["ORDER", "ITEMS", "PAY BY"], &rows);
        parts.push(format!(
            "These unpaid orders expire, because paid ones need their units:\n{holds}"
        ));
    }

    if !plan.swapping.is_empty() {
        let ids: Vec<&str> = plan.swapping.iter().map(|order| order.order_id.as_str()).collect();
        parts.push(format!(
            "These paid orders expire before they are booked, because they swap units with others: {}",
            printable(&ids.join(", "))
        ));
    }

    parts.extend(contradictions(plan, lost));
    parts.push(unbooked(differences));
    parts.join("\n\n")
}

/// The orders that only `--ignore-contradictions` lets through. The user may have added that flag
/// for another order.
fn contradictions(plan: &Plan<'_>, lost: &[Lost<'_>]) -> Option<String> {
    let reasons: HashMap<&String, &String> = lost
        .iter()
        .filter_map(|lost| Some((&lost.order.order_id, lost.contradiction.as_ref()?)))
        .collect();

    let row = |id: &String| Some(vec![printable(id), printable(reasons.get(id)?)]);
    let rows: Vec<_> = plan.orders.iter().filter_map(|order| row(&order.order_id)).collect();
    if rows.is_empty() {
        return None;
    }

    let orders = table(&["ORDER", "CONTRADICTION"], &rows);
    Some(format!("These orders are booked although they contradict qiang:\n{orders}"))
}

pub(super) fn added_rows(added: &AddedRows) -> String {
    let columns: Vec<&str> = added.columns.iter().map(String::as_str).collect();
    printable(&format!(
        "Rows that are added to an equal row, because they differ in {}: {}",
        columns.join(", "),
        added.count
    ))
}

/// How many orders the booking leaves as they are, and why.
fn unbooked(differences: &[Difference]) -> String {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let others = differences.iter().filter(|it| it.finding != Finding::OnlyInQiang);
    for difference in others {
        *counts.entry(printable(&difference.finding.to_string())).or_default() += 1;
    }

    let others: usize = counts.values().sum();
    let mut lines = vec![
        format!(
            "Orders paid only in qiang, which keep their units: {}",
            differences.len() - others
        ),
        format!("Other orders that cannot be booked: {others}"),
    ];
    lines.extend(counts.iter().map(|(finding, count)| format!("  {finding}: {count}")));
    lines.join("\n")
}

pub(super) fn question(plan: &Plan<'_>) -> String {
    let orders = |count: usize| format!("{count} order{}", if count == 1 { "" } else { "s" });
    let booked = orders(plan.orders.len());
    match plan.expiring.len() {
        0 => format!("Book {booked} as paid?"),
        holds => format!("Book {booked} as paid, and expire {}?", orders(holds)),
    }
}

/// The totals by sale and unit price. The price of an uneven total is rounded down.
fn totals(plan: &Plan<'_>, sales: &Sales) -> String {
    let mut sums: BTreeMap<_, Sum> = BTreeMap::new();
    for line in plan.orders.iter().flat_map(|order| &order.items) {
        let total = line.total.as_ref();
        let price = total.map(|total| (&total.currency, total.total_cents / line.quantity));
        let sum = sums.entry((&line.promotion_id, price)).or_default();
        sum.orders += 1;
        sum.units += line.quantity;
        sum.cents = sum.cents.saturating_add(total.map_or(0, |total| total.total_cents));
    }

    let rows: Vec<_> = sums
        .into_iter()
        .map(|((id, price), sum)| {
            vec![
                printable(id.as_str()),
                shown(sales.price(id).map(|own| money_cell(own.promotion_cents, &own.currency))),
                shown(price.map(|(currency, cents)| money_cell(cents, currency))),
                sum.orders.to_string(),
                sum.units.to_string(),
                shown(price.map(|(currency, _)| money_cell(sum.cents, currency))),
            ]
        })
        .collect();
    table(&["PROMOTION", ">SALE PRICE", ">PAID PRICE", ">ORDERS", ">UNITS", ">TOTAL"], &rows)
}

fn hold_row(hold: &Hold) -> Vec<String> {
    let items: Vec<_> = hold.items.iter().map(|(id, units)| format!("{id}:{units}")).collect();
    vec![printable(&hold.order_id), printable(&items.join(",")), time_cell(hold.pay_by)]
}
