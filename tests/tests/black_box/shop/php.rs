//! The functions of `docs/guides/checkout-php.md`, as printed.

use super::{WITHIN, blocks};
use qiang_tests::{Node, run, skip_missing, succeeds, wait_until};
use serde_json::{Value, json};
use std::process::Command;

const CALL: &str = "try { echo json_encode($argv[1](...json_decode($argv[2], true))); }
    catch (RuntimeException $error) { echo json_encode($error->getMessage()); }";

#[test]
fn the_php_page_reserves_settles_and_compares() {
    if !succeeds("php", &["-r", "curl_init();"]) {
        return skip_missing("php-curl");
    }
    let node = Node::start();
    let script = node.scratch("checkout.php");
    let code = blocks("docs/guides/checkout-php.md", "php").concat() + CALL;
    std::fs::write(&script, code).expect("a file");
    let call = |function: &str, arguments: Value| -> Value {
        let mut php = Command::new("php");
        php.env("QIANG_NODES", format!("http://{}", node.http_address()))
            .env("no_proxy", "*");
        let run = run(php.arg(&script).arg(function).arg(arguments.to_string()));
        assert_eq!(run.stderr, "");
        serde_json::from_str(&run.stdout).unwrap_or_else(|_| panic!("{run}"))
    };
    let reserve = |id: &str, items: &Value| call("reserve", json!([id, id, "203.0.113.9", items]));
    let settle = |id: &str, items: &Value| call("settle", json!([id, items]));
    let line = |id: &str, units: u32| json!({"promotion_id": id, "quantity": units, "total_cents": 500 * units, "currency": "CNY"});
    node.promotion("pool").quantity(2).create();
    node.promotion("A").quantity(5).price(900, 500).create();
    let member = node.promotion("7").pools(&["pool"]).price(900, 500);
    member.with("payment_timeout_ms", json!(1000)).create();

    assert_eq!(reserve("ann", &json!([line("A", 6)])), "sold_out");
    assert_eq!(reserve("ann", &json!([line("A", 1)])), Value::Null);
    assert_eq!(call("held", json!(["ann"])), json!({"A": 1}));
    let (anns, bobs) = (json!([line("A", 2), line("7", 1)]), json!([line("7", 1)]));
    for (id, items) in [("ann", &anns), ("bob", &bobs)] {
        assert_eq!(reserve(id, items), Value::Null);
    }
    wait_until(WITHIN, "both orders expire", || {
        let states = ["ann", "bob"].map(|id| node.order(id).state());
        (states == ["returned"; 2])
            .then_some(())
            .ok_or(format!("{states:?}"))
    });
    assert_eq!(call("held", json!(["ann"])), json!([]));

    // Both pay late, after a rival has emptied the pool.
    node.grab("cai", "cai").of("pool", 2).granted();
    assert_eq!(
        settle("ann", &anns),
        json!({"sold": {"A": 2}, "owed_cents": 500})
    );
    assert_eq!(settle("bob", &bobs), json!({"sold": [], "owed_cents": 500}));
    node.order("cai").cancel("user").expect(200);
    assert_eq!(settle("bob", &bobs), json!({"sold": [], "owed_cents": 500}));

    let refund = json!({"items": [{"promotion_id": "A", "quantity": 1}], "refund": true});
    node.order("ann").change(&refund).expect(200);
    assert_eq!(
        settle("ann", &anns),
        json!({"sold": {"A": 1}, "owed_cents": 1000})
    );
    assert!(
        settle("lost", &bobs)
            .to_string()
            .contains("order_not_found")
    );
}
