//! The tables of the SQL sink, which has run since the start.

use qiang_tests::wait_until;
use serde_json::{Value, json};

use crate::agreement::report::Report;
use crate::agreement::sale::{Sale, WITHIN};
use crate::agreement::state::{ById, State, add, api_time, list, merge, number, select, text};

const READER: &str = "SQL";

/// The columns that have the name and the value of a JSON field.
const ORDER_FIELDS: &[&str] = &[
    "order_id",
    "state",
    "pin",
    "ip",
    "channel",
    "granted_at",
    "pay_by",
    "confirmed_at",
    "reason",
    "revision",
];
const PROMOTION_FIELDS: &[&str] = &[
    "promotion_id",
    "shard",
    "title",
    "starts_at",
    "ends_at",
    "original",
    "added",
    "remaining",
    "held",
    "confirmed",
    "granted",
    "returned",
    "version",
    "created_at",
    "revenue",
];

pub fn check(sale: &Sale, state: &State, report: &mut Report) {
    wait_for_sink(sale);
    let mut columns = PROMOTION_FIELDS.to_vec();
    columns.push("terms");
    let mut promotions = ById::new();
    for row in rows(sale, &columns, "promotions WHERE promotion_purged_at IS NULL") {
        let mut promotion = select(&row, PROMOTION_FIELDS);
        promotion["title"] = json!(row["title"].as_str().unwrap_or_default());
        merge(&mut promotion, row["terms"].clone());
        promotions.insert(text(&row["promotion_id"]).to_owned(), promotion);
    }
    report.compare_shown(READER, "promotions", &state.promotions, &promotions);

    let columns = [ORDER_FIELDS, &["returned_at"]].concat();
    let mut orders = ById::new();
    for row in rows(sale, &columns, "orders WHERE order_purged_at IS NULL") {
        let mut order = select(&row, ORDER_FIELDS);
        let closed_at = if row["state"] == "returned" { "returned_at" } else { "confirmed_at" };
        order["closed_at"] = row[closed_at].clone();
        orders.insert(text(&row["order_id"]).to_owned(), order);
    }
    report.compare_shown(READER, "orders", &state.orders, &orders);
    check_lines(sale, state, report);
}

/// An order has a row for each item, and for each pool of its items.
fn check_lines(sale: &Sale, state: &State, report: &mut Report) {
    const ITEM_QUANTITY: &str = "NULLIF(quantity - pooled_quantity, 0)";
    const MISSING: &str = "CASE WHEN stock_missing THEN 1 END";
    let mut expected = ById::new();
    for (order_id, order) in &state.orders {
        for item in list(&order["items"]) {
            let id = &item["promotion_id"];
            let pools = list(&state.promotions[text(id)]["pools"]);
            for source in pools.iter().chain([id]) {
                let line = expected.entry(format!("{order_id} {}", text(source))).or_default();
                add(line, "quantity", number(&item["quantity"]));
                if source == id {
                    line["item_quantity"] = item["quantity"].clone();
                    line["missing"] = json!(list(&order["missing"]).contains(id).then_some(1));
                    merge(
                        line,
                        select(item, &["price_cents", "currency", "added", "refunded_cents"]),
                    );
                }
            }
        }
    }
    let columns = [
        "order_id",
        "promotion_id",
        "quantity",
        "unit_price_cents",
        "unit_currency",
        "additions",
        "refunded_cents",
        ITEM_QUANTITY,
        MISSING,
    ];
    let unpurged = "order_lines WHERE quantity > 0 \
        AND order_id IN (SELECT order_id FROM orders WHERE order_purged_at IS NULL)";
    let mut found = ById::new();
    for row in rows(sale, &columns, unpurged) {
        let name = format!("{} {}", text(&row["order_id"]), text(&row["promotion_id"]));
        let mut line = json!({
            "quantity": row["quantity"], "item_quantity": row[ITEM_QUANTITY], "missing": row[MISSING],
        });
        let is_priced = row["unit_currency"].is_string();
        let refunded = is_priced.then(|| number(&row["refunded_cents"]));
        // The API shows no price for the units that an order takes from a pool.
        if expected.get(&name).is_some_and(|line| line.get("price_cents").is_some()) {
            merge(
                &mut line,
                json!({
                    "price_cents": row["unit_price_cents"], "currency": row["unit_currency"],
                    "added": row["additions"], "refunded_cents": refunded,
                }),
            );
        }
        // The additions of a pool's row include those of its members.
        if has_members(state, &row["promotion_id"]) {
            line["added"] = json!(expected.get(&name).map(|line| &line["added"]));
        }
        found.insert(name, line);
    }
    report.compare_all(READER, "order_lines", &expected, &found);
}

fn has_members(state: &State, id: &Value) -> bool {
    let mut promotions = state.promotions.values();
    promotions.any(|promotion| list(&promotion["pools"]).contains(id))
}

fn wait_for_sink(sale: &Sale) {
    wait_until(WITHIN, "the tables have all flows and the configuration", || {
        let query =
            "SELECT feed_cursor FROM sink_state WHERE pending_copy IS NULL AND config IS NOT NULL";
        let rows = sale.database.try_query(query)?.concat();
        let cursor = rows.first().ok_or("they are still loading")?;
        let rest = sale.node.get(&format!("/v1/changes?view=flows&after={cursor}"));
        let is_at_end = list(&rest.expect(200)["flows"]).is_empty();
        is_at_end.then_some(()).ok_or(rest.to_string())
    });
}

/// Each row as an object, with its values in the API's format.
fn rows(sale: &Sale, columns: &[&str], from: &str) -> Vec<Value> {
    let rows = sale.database.query(&format!("SELECT {} FROM {from}", columns.join(", ")));
    let object = |row: &Vec<String>| {
        let cells = columns.iter().zip(row);
        cells.map(|(column, cell)| (*column, value_of(column, cell))).collect()
    };
    rows.iter().map(object).collect()
}

fn value_of(column: &str, cell: &str) -> Value {
    if cell == "NULL" {
        Value::Null
    } else if column.ends_with("_at") || column == "pay_by" {
        json!(api_time(cell))
    } else {
        // MariaDB's client doubles backslashes.
        serde_json::from_str(&cell.replace("\\\\", "\\")).unwrap_or_else(|_| json!(cell))
    }
}
