//! `GET /v1/orders.csv` and `GET /v1/promotions.csv`, with every filter.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::lists::Filter;
use crate::agreement::report::Report;
use crate::agreement::sale::Sale;
use crate::agreement::state::{
    ById, State, add, api_time, list, merge, number, purchases, select, text,
};

/// The columns that have the name and the value of a JSON field.
const ORDER_FIELDS: &[&str] = &[
    "order_id",
    "state",
    "pin",
    "ip",
    "channel",
    "granted_at",
    "pay_by",
    "closed_at",
    "confirmed_at",
    "reason",
    "position",
    "joined_at",
];
const PROMOTION_FIELDS: &[&str] = &[
    "promotion_id",
    "title",
    "quantity",
    "starts_at",
    "ends_at",
    "payment_timeout_ms",
    "state",
    "added",
    "remaining",
    "held",
    "confirmed",
    "returned",
    "available",
    "waiting",
    "pools",
    "sku_ids",
    "channels",
    "revenue_incomplete",
];

pub fn check(sale: &Sale, state: &State, report: &mut Report) {
    for filter in Filter::of_orders(state) {
        let rows = |order: &Value| order_rows(order, state, filter.promotion_id());
        let path = format!("/v1/orders.csv?{}", filter.query());
        compare(sale, &path, &filter.orders(state), rows, report);
    }
    for filter in Filter::of_promotion_states() {
        let rows = |promotion: &Value| vec![promotion_row(promotion)];
        let path = format!("/v1/promotions.csv?{}", filter.query());
        compare(sale, &path, &filter.promotions(state), rows, report);
    }
}

/// One row for each purchase of each item, or one row without an item.
fn order_rows(order: &Value, state: &State, only: Option<&str>) -> Vec<Value> {
    let items = list(&order["items"]).iter();
    let mut rows = Vec::new();
    for item in items.filter(|item| only.is_none_or(|id| state.takes_from(item, id))) {
        for purchase in purchases(item) {
            rows.push(json!({
                "promotion_id": item["promotion_id"], "quantity": purchase["quantity"],
                "price": amount(&purchase["price_cents"]), "currency": purchase["currency"],
                "refunded": purchase["currency"].is_string().then_some("0.00"),
            }));
        }
    }
    // Each refund appears once, so that the column can be summed.
    for refund in list(&order["refunds"]) {
        let mut row = select(refund, &["promotion_id", "currency"]);
        let same =
            rows.iter().position(|other| select(other, &["promotion_id", "currency"]) == row);
        row["refunded"] = json!(amount(&refund["refunded_cents"]));
        if let Some(at) = same {
            merge(&mut rows[at], row);
        } else if only.is_none_or(|id| state.takes_from(refund, id)) {
            row["quantity"] = json!(0);
            rows.push(row);
        }
    }
    if rows.is_empty() {
        rows.push(json!({"promotion_id": null, "quantity": null, "price": null}));
    }
    for row in &mut rows {
        let is_missing = list(&order["missing"]).contains(&row["promotion_id"]);
        row["missing"] = json!(is_missing.then_some(true));
        merge(row, select(order, ORDER_FIELDS));
    }
    rows
}

fn promotion_row(promotion: &Value) -> Value {
    let (price, limits) = (&promotion["price"], &promotion["limits"]);
    let mut row = json!({
        "promotion_price": amount(&price["promotion_cents"]), "currency": price["currency"],
        "waiting_list": promotion["waiting_list"]["max"], "draw_at": promotion["draw"]["at"],
        "waiting_list_strict": promotion["waiting_list"]["strict"], "count_waiting": limits["count_waiting"],
        "waiting_list_payment_timeout_ms": promotion["waiting_list"]["payment_timeout_ms"],
    });
    for (column, field) in [("revenue_paid", "paid_cents"), ("revenue_refunded", "refunded_cents")]
    {
        let amounts = list(&promotion["revenue"]).iter().filter_map(|total| amount(&total[field]));
        row[column] = json!(amounts.collect::<Vec<_>>().join(" | "));
    }
    merge(&mut row, select(promotion, PROMOTION_FIELDS));
    // If an import has changed the quantity, the API counts the difference in `added`. The export
    // counts it in `quantity` instead.
    if let Some(imported) = promotion["imported_quantity"].as_i64() {
        add(&mut row, "added", number(&promotion["quantity"]) - imported);
        row["quantity"] = json!(imported);
    }
    merge(&mut row, select(limits, &["per_order", "per_pin", "per_ip", "unpaid_per_pin"]));
    row
}

/// All currencies of this test have two decimals.
fn amount(cents: &Value) -> Option<String> {
    (!cents.is_null()).then(|| format!("{}.{:02}", number(cents) / 100, number(cents) % 100))
}

/// How a value is written in a cell.
fn cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(values) => values.iter().map(text).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

/// Compares the columns that the expected rows have. The first column of a file is the id.
fn compare(
    sale: &Sale,
    path: &str,
    listed: &ById,
    rows_of: impl Fn(&Value) -> Vec<Value>,
    report: &mut Report,
) {
    let response = sale.node.get(path);
    assert_eq!(response.status, 200, "{response}");
    let mut file = csv::Reader::from_reader(response.text.as_bytes());
    let headings = file.headers().expect("headings").clone();
    let (mut found, mut counts) = (ById::new(), BTreeMap::<String, usize>::new());
    for record in file.records() {
        let record = record.expect("a valid row");
        let count = counts.entry(record[0].to_owned()).or_default();
        let normalised = |cell: &str| {
            if cell.ends_with("+00:00") { api_time(cell) } else { cell.to_owned() }
        };
        let row = headings.iter().zip(record.iter().map(normalised)).collect();
        found.insert(format!("{} row {count}", &record[0]), row);
        *count += 1;
    }
    let mut expected = ById::new();
    for (id, one) in listed {
        for (at, row) in rows_of(one).iter().enumerate() {
            let fields = row.as_object().expect("an object").iter();
            let cells = fields.map(|(name, value)| (name, cell(value)));
            expected.insert(format!("{id} row {at}"), cells.collect());
        }
    }
    for (name, row) in &mut found {
        if let (Some(cells), Some(known)) = (row.as_object_mut(), expected.get(name)) {
            cells.retain(|heading, _| known.get(heading).is_some());
        }
    }
    report.compare_all("CSV", path, &expected, &found);
}
