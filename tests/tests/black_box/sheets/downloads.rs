//! Promotions and orders as CSV.

use qiang_tests::Node;
use serde_json::json;

use super::command::in_shanghai;
use super::saved;

#[test]
fn promotions_are_imported_again_with_all_their_terms_and_no_cell_is_a_formula() {
    let node = Node::start();
    let whole = json!({
        "promotion_id": "A", "quantity": 1200, "kind": 7, "title": " 手机, \"半价\"\n第二行 ",
        "sku_ids": ["a,b", "c"], "channels": ["app", "qq"], "payment_timeout_ms": 1234,
        "starts_at": "2127-11-10T16:00:00.250Z", "ends_at": "2127-11-12T00:00:00Z",
        "limits": {"per_order": 1, "per_pin": 2, "per_ip": 3, "unpaid_per_pin": 4, "ipv6_prefix": 64},
        "rate": {"window_ms": 1000, "attempts": 0},
        "price": {"original_cents": 4999, "promotion_cents": 5, "currency": "KWD"}
    });
    let odd = "=1+1|+1|-1|@a|'=b|'c|-|007|100012043978|1E+11|#N/A|total|无|[]|=\"d\"".split('|');
    // More than a page.
    let texts = odd.map(str::to_owned).chain((0..284).map(|number| format!("P-{number}")));
    let others = texts
        .map(|text| json!({"promotion_id": text, "quantity": 1, "title": text, "sku_ids": [text]}));
    let lines: Vec<String> = others.chain([whole]).map(|line| line.to_string()).collect();
    node.post_text("/v1/promotions/import", &lines.join("\n"));

    let printed = in_shanghai(&node, "promo list -o csv").ok().to_owned();
    assert_eq!(node.get("/v1/promotions.csv?time_zone=Asia/Shanghai").text, printed);
    let chinese = node.get("/v1/promotions.csv?language=zh&time_zone=-05:00").text;
    assert!(chinese.starts_with("\u{feff}活动编号,标题,数量,"), "{chinese}");
    for csv in [printed, chinese] {
        let mut cells = csv.split([',', '\n']).map(|cell| cell.trim_start_matches('"'));
        assert_eq!(cells.find(|cell| cell.starts_with(['=', '+', '-', '@'])), None);
        let again = node.cli(&["promo", "import", &saved(&node, csv)]);
        again.fails_naming(0, &["0 created, 300 there already, 0 refused"]);
    }
}

#[test]
fn a_deleted_promotion_in_an_export_stays_deleted() {
    let node = Node::start();
    node.promotion("A").create();
    node.promotion("gone").create().delete().expect(200);

    for language in ["en", "zh"] {
        let csv = node.get(&format!("/v1/promotions.csv?language={language}")).text;
        let again = node.cli(&["promo", "import", &saved(&node, csv), "--update"]);
        again.fails_naming(0, &["gone was discarded or deleted", "1 there already, 0 refused"]);
    }

    let listed = saved(&node, node.cli(&["promo", "list", "-o", "csv"]).ok());
    node.cli(&["promo", "import", &listed]).fails_naming(0, &["1 there already, 0 refused"]);
}

#[test]
fn orders_of_a_promotion_have_a_row_each_with_money() {
    let node = Node::start();
    in_shanghai(
        &node,
        "promo create A --quantity 999 --price 39.9 --original-price 59 --currency CNY",
    )
    .ok();
    node.promotion("B").create();
    let grab = |number: u64| {
        json!({
            "order_id": (202_711_110_000_000_000 + number).to_string(), "pin": "=cmd()",
            "ip": "203.0.113.9", "channel": "app", "items": [{"promotion_id": "A", "quantity": 2}]
        })
    };
    let mut grabs: Vec<_> = (0..300).map(grab).collect();
    let cart = grabs[0]["items"].as_array_mut().expect("items");
    cart.push(json!({"promotion_id": "B", "quantity": 1}));
    node.grab_batch(&grabs).expect(200);

    let csv = node.get("/v1/orders.csv?promotion_id=A&time_zone=Asia/Shanghai").text;
    // The command lists the newest orders first, and the download the earliest deadlines.
    let listed = in_shanghai(&node, "order list --promotion A -o csv");
    let mut rows: Vec<&str> = listed.ok().split_inclusive('\n').collect();
    rows[1..].reverse();
    assert_eq!(rows.concat(), csv);
    assert_eq!(csv.lines().count(), 301);
    assert!(
        csv.contains("\n'202711110000000000,held,'=cmd(),A,2,39.90,CNY,203.0.113.9,app,"),
        "{csv}"
    );
    assert_eq!(node.get("/v1/orders.csv").text.lines().count(), 302);
    node.cli(&["promo", "import", &saved(&node, csv)]).fails_naming(2, &["a list of orders"]);
    in_shanghai(&node, "promo stop A -o csv").fails_naming(2, &["promo list"]);
}
