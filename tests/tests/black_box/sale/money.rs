//! Payments and refunds in orders, promotions, the change feed, the CSV files and the command line.

use crate::node::backup::restored;
use qiang_tests::{Client, Node};
use serde_json::{Value, json};

fn reprice(client: &Client, id: &str, cents: u64, currency: &str) {
    let price = json!({"original_cents": cents, "promotion_cents": cents, "currency": currency});
    let change = json!({"price": price});
    client.promotion_by_id(id).patch(&change).expect(200);
}

fn units(id: &str, quantity: u64) -> Value {
    json!([{"promotion_id": id, "quantity": quantity}])
}

fn total(currency: &str, paid: u64, refunded: u64) -> Value {
    json!({"currency": currency, "paid_cents": paid, "refunded_cents": refunded})
}

fn refund(id: &str, currency: &str, cents: u64) -> Value {
    json!({"promotion_id": id, "currency": currency, "refunded_cents": cents})
}

/// Sells `ticket`, a member of `hall`, and `mug`, and leaves the order `cart` paid.
///
/// | order | pays | gets back |
/// |---|---|---|
/// | `refunded` | 2 tickets at 100 CNY | all |
/// | `unpaid` | nothing | nothing |
/// | `cart` | 3 tickets at 100 CNY, 1 mug, 2 tickets at 10 USD | the mug, 1 ticket at 10 USD |
pub(crate) fn sell(client: &Client) {
    client.promotion("hall").quantity(50).price(700, 700).create();
    let ticket = client.promotion("ticket").quantity(50).pools(&["hall"]);
    ticket.price(10_000, 10_000).create();
    client.promotion("mug").quantity(50).price(900, 500).create();
    for order in ["refunded", "unpaid"] {
        client.grab(order, "alice").of("ticket", 2).granted();
    }
    let cart = client.grab("cart", "bob").of("ticket", 3);
    cart.of("mug", 1).granted();
    reprice(client, "ticket", 1_000, "USD");
    for order in ["refunded", "cart"] {
        client.order(order).confirm().expect(200);
    }
    let cancel = json!({"reason": "user", "refund": true});
    for order in ["refunded", "unpaid"] {
        client.order(order).cancel_with(&cancel).expect(200);
    }
    for change in [
        json!({"items": units("mug", 0), "refund": true, "restock": false}),
        json!({"take": units("ticket", 5)}),
        json!({"items": units("ticket", 4), "refund": true, "pin": "carol"}),
    ] {
        client.order("cart").change(&change).expect(200);
    }
}

#[track_caller]
fn assert_revenue(client: &Client, id: &str, expected: &Value) {
    let promotion = client.promotion_by_id(id).view();
    assert_eq!(promotion["revenue"], *expected, "{id}");
    assert_eq!(promotion["revenue_incomplete"], false, "{id}");
}

#[track_caller]
fn assert_sold(client: &Client) {
    let ticket = json!([total("CNY", 50_000, 20_000), total("USD", 2_000, 1_000)]);
    assert_revenue(client, "ticket", &ticket);
    assert_revenue(client, "mug", &json!([total("CNY", 500, 500)]));
    assert_revenue(client, "hall", &json!([]));
    let [refunded, unpaid, cart] = ["refunded", "unpaid", "cart"].map(|id| client.order(id).view());
    assert!(refunded["confirmed_at"].is_string(), "{refunded}");
    assert_eq!(refunded["items"][0]["refunded_cents"], 20_000);
    assert_eq!(unpaid["confirmed_at"], Value::Null);
    assert_eq!(unpaid["items"][0]["refunded_cents"], 0);
    assert_eq!(unpaid.get("refunds"), None);
    assert_eq!(cart["confirmed_at"], cart["closed_at"]);
    assert_eq!(cart["items"][0]["refunded_cents"], 0);
    let refunds = json!([refund("mug", "CNY", 500), refund("ticket", "USD", 1_000)]);
    assert_eq!(cart["refunds"], refunds);
}

/// Some columns of a CSV file without quoted cells, as sorted lines.
fn columns(csv: &str, names: &[&str]) -> Vec<String> {
    let mut rows = csv.trim_start_matches('\u{feff}').lines();
    let head: Vec<&str> = rows.next().expect("headings").split(',').collect();
    let position = |name: &&str| head.iter().position(|one| one == name).expect("a column");
    let positions: Vec<usize> = names.iter().map(position).collect();
    let line = |row: &str| {
        let cells: Vec<&str> = row.split(',').collect();
        let cells: Vec<&str> = positions.iter().map(|at| cells[*at]).collect();
        cells.join(",")
    };
    let mut lines: Vec<String> = rows.map(line).collect();
    lines.sort();
    lines
}

#[test]
fn money_keeps_the_prices_paid_through_a_restart_and_a_restore() {
    let mut node = Node::start();
    sell(&node);
    assert_sold(&node);
    node.cli(&["flows", "verify"]).ok();
    let backup = node.scratch("money.qiang");
    let file = backup.to_str().expect("a UTF-8 path");
    node.cli(&["backup", file]).ok();
    assert_sold(&restored(&backup, &node.scratch("restored")));
    node.stop_gracefully();
    let data_dir = node.data_dir().to_str().expect("a UTF-8 path");
    node.cli(&["flows", "verify", "--data-dir", data_dir]).ok();
    node.restart();
    assert_sold(&node);

    node.promotion_by_id("hall").call_off(true).expect(200);
    let ticket = json!([total("CNY", 50_000, 50_000), total("USD", 2_000, 2_000)]);
    assert_revenue(&node, "ticket", &ticket);
}

#[test]
fn the_feed_the_csv_files_and_the_command_line_show_every_amount_once() {
    let node = Node::start();
    sell(&node);
    let changes = node.changes("&order_id=cart");
    let amounts = changes.iter().filter_map(|change| change["amounts"].as_array());
    let fields = ["promotion_id", "currency", "paid_cents", "refunded_cents"];
    let line = |amount: &Value| fields.map(|name| amount[name].to_string()).join(" ");
    let mut amounts: Vec<String> = amounts.flatten().map(line).collect();
    amounts.sort();
    let expected = [
        r#""mug" "CNY" 0 500"#,
        r#""mug" "CNY" 500 0"#,
        r#""ticket" "CNY" 30000 0"#,
        r#""ticket" "USD" 0 1000"#,
        r#""ticket" "USD" 2000 0"#,
    ];
    assert_eq!(amounts, expected);

    let orders = node.get("/v1/orders.csv").text;
    let names = ["order_id", "promotion_id", "quantity", "currency", "refunded"];
    let expected = [
        "cart,mug,0,CNY,5.00",
        "cart,ticket,1,USD,10.00",
        "cart,ticket,3,CNY,0.00",
        "refunded,ticket,2,CNY,200.00",
        "unpaid,ticket,2,CNY,0.00",
    ];
    assert_eq!(columns(&orders, &names), expected);
    let times = columns(&orders, &["order_id", "confirmed_at"]);
    let unpaid: Vec<&String> = times.iter().filter(|row| row.ends_with(',')).collect();
    assert_eq!(unpaid, ["unpaid,"]);
    let promotions = node.get("/v1/promotions.csv").text;
    let end = ",CNY | USD,500.00 | 20.00,200.00 | 10.00,false";
    assert!(promotions.contains(end), "{promotions}");

    for (command, expected) in [
        (&["promo", "get", "mug"][..], "0.00 CNY (5.00 CNY paid, 5.00 CNY refunded)"),
        (&["promo", "list"], "300.00 CNY + 10.00 USD"),
        (&["order", "get", "cart"], "ticket:10.00 USD"),
        (&["order", "list"], "ticket:200.00 CNY"),
    ] {
        let printed = node.cli(command).ok().to_owned();
        assert!(printed.contains(expected), "{printed}");
    }
}
