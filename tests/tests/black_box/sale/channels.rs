//! Channels that the cluster's configuration declares, and promotions that start without stock.

use qiang_tests::{Node, audit};
use serde_json::{Value, json};

fn declare(node: &Node, channels: &Value) -> qiang_tests::Response {
    let mut config = node.get("/v1/config").expect(200);
    config["channels"] = channels.clone();
    node.put("/v1/config", &config)
}

#[test]
fn a_declared_channel_sells_and_its_orders_outlive_the_declaration() {
    let mut node = Node::start();
    let at_the_door = |order, promotion| {
        let grab = node.grab(order, "alice").of(promotion, 1);
        grab.channel("box-office").response()
    };
    let door = node.promotion("door").channels(&["box-office"]);
    node.promotion("older").create();
    at_the_door("o-1", "older").invalid_field("channel");
    door.response().invalid_field("channels[0]");
    declare(&node, &json!(["app"])).invalid_field("channels");
    let config = declare(&node, &json!(["box-office"])).expect(200);
    assert_eq!(config["channels"], json!(["box-office"]));

    assert_eq!(door.create().view()["channels"], json!(["box-office"]));
    at_the_door("o-1", "door").expect(200);
    let online = node.grab("o-2", "bob").of("door", 1);
    online.refused(409, "channel_closed");
    let newer = node.promotion("newer").create();
    let all = json!(["app", "wechat", "qq", "web", "box-office"]);
    assert_eq!(newer.view()["channels"], all);
    node.promotion("older").response().expect(200);
    at_the_door("o-3", "older").refused(409, "channel_closed");
    let older = node.promotion_by_id("older");
    let kiosk = json!({"channels": ["app", "kiosk"]});
    older.patch(&kiosk).invalid_field("channels[1]");
    older.merge(&json!({"channels": all})).expect(200);
    at_the_door("o-3", "older").expect(200);

    let grabs = ["box-office", "kiosk"].map(|channel| {
        let grab = node.grab(channel, "carol").of("door", 1);
        grab.channel(channel).body()
    });
    let batch = node.grab_batch(&grabs);
    let results = &batch.expect(200)["results"];
    assert_eq!([&results[0]["status"], &results[1]["status"]], [200, 400]);
    let mut granted = node.changes("");
    granted.retain(|event| event["type"] == "order.granted");
    assert!(granted.iter().all(|event| event["channel"] == "box-office"));
    assert_eq!(granted.len(), 3);

    assert_eq!(declare(&node, &json!([])).expect(200)["channels"], json!([]));
    at_the_door("o-4", "door").invalid_field("channel");
    node.kill();
    node.restart();
    assert_eq!(node.order("o-1").view()["channel"], "box-office");
    assert_eq!(node.promotion_by_id("newer").view()["channels"], all);
    audit(&node);
}

#[test]
fn the_command_line_and_spreadsheets_accept_a_declared_channel() {
    let node = Node::start();
    let declare = ["config", "set", r#"channels=["box-office"]"#];
    node.cli(&declare).ok();
    let file = node.scratch("sale.csv");
    let sheet = "promotion_id,quantity,channels\nA,0,Box-Office/app\n";
    std::fs::write(&file, sheet).unwrap();
    let preview = node.post_bytes("/v1/sheets/preview", sheet.as_bytes());
    let channels = json!(["app", "box-office"]);
    let row = &preview.expect(200)["rows"][0];
    assert_eq!(row["promotion"]["channels"], channels);
    let import = ["promo", "import", file.to_str().unwrap(), "--yes"];
    node.cli(&import).ok();
    assert_eq!(node.promotion_by_id("A").view()["channels"], channels);
    let run = |line: &str| node.cli(&line.split(' ').collect::<Vec<_>>());
    run("promo create B --quantity 1 --channels box-office --yes").ok();
    run("grab --order o-1 --pin alice --ip 203.0.113.9 --channel box-office B").ok();
    assert_eq!(node.order("o-1").view()["channel"], "box-office");
}

#[test]
fn a_promotion_without_stock_is_sold_out_until_units_are_added() {
    let node = Node::start();
    let promotion = node.promotion("A").quantity(0).create();
    assert_eq!(promotion.state(), "sold_out");
    let grab = node.grab("o-1", "alice").of("A", 1);
    grab.refused(409, "sold_out");
    promotion.patch(&json!({"add_quantity": 1})).expect(200);
    grab.granted();
    promotion.assert_balanced(1);
}

#[test]
fn a_retry_returns_the_grant_after_its_channel_is_removed() {
    let node = Node::start();
    declare(&node, &json!(["kiosk"])).expect(200);
    node.promotion("A").create();
    let grab = |order| node.grab(order, "alice").of("A", 1).channel("kiosk");
    grab("o-1").granted();
    declare(&node, &json!([])).expect(200);
    grab("o-1").replayed();
    grab("o-2").response().invalid_field("channel");
}

#[test]
fn the_configuration_reads_a_number_with_a_zero_fraction_as_an_integer() {
    let node = Node::start();
    let config = |ms: f64| json!({"version": 0.0, "channels": ["k-5"], "order_retention_ms": ms});
    let fraction = node.put("/v1/config", &config(86_400_000.5));
    fraction.invalid_field("order_retention_ms");
    let stored = node.put("/v1/config", &config(86_400_000.0)).expect(200);
    assert_eq!(stored["order_retention_ms"], 86_400_000);
}
