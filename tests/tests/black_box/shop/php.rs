//! The functions of `docs/guides/checkout-php.md`, as printed.

use super::{WITHIN, blocks};
use qiang_tests::{Node, run, skip_missing, succeeds, wait_until};
use serde_json::{Value, json};
use std::process::Command;

const CALL: &str = "try { echo json_encode($argv[1](...json_decode($argv[2], true))); }
    catch (RuntimeException $error) { echo json_encode($error->getMessage()); }";

#[test]
fn the_php_page_reserves_and_settles() {
    if !succeeds("php", &["-r", "curl_init();"]) {
        return skip_missing("php-curl");
    }
    let node = Node::start();
    let script = node.scratch("checkout.php");
    let code = blocks("docs/guides/checkout-php.md", "php").concat() + CALL;
    std::fs::write(&script, code).expect("a file");
    // The page's timeout is short, so a busy machine may need a retry.
    let call = |function: &str, arguments: Value| -> Value {
        wait_until(WITHIN, "the call has a response", || {
            let mut php = Command::new("php");
            php.env("QIANG_NODES", format!("http://{}", node.http_address()))
                .env("no_proxy", "*");
            let run = run(php.arg(&script).arg(function).arg(arguments.to_string()));
            assert_eq!(run.stderr, "");
            if run.stdout.contains("timed out") {
                return Err(run.stdout);
            }
            Ok(serde_json::from_str(&run.stdout).unwrap_or_else(|_| panic!("{run}")))
        })
    };
    let reserve = |id: &str, items: &Value, keys: Value| {
        call("reserve", json!([id, id, "203.0.113.9", items, keys]))
    };
    let settle = |id: &str, items: &Value, keys: Value| {
        let result = call("settle", json!([id, items, keys]));
        json!([result["sold"], result["unsold"]])
    };
    let line = |id: &str, units: u32| json!({"promotion_id": id, "quantity": units, "total_cents": 500 * units, "currency": "CNY"});
    node.promotion("pool").quantity(2).create();
    node.promotion("A").quantity(5).price(900, 500).create();
    let member = node.promotion("7").pools(&["pool"]).price(900, 500);
    member.with("payment_timeout_ms", json!(1000)).create();
    let limited = node.promotion("B").price(900, 500);
    limited
        .with("limits", json!({"per_key": {"card": 1}}))
        .create();

    let refusal = reserve("ann", &json!([line("A", 6)]), json!([]));
    assert_eq!(refusal["code"], "sold_out");
    // A saved cart may outlive its sale. After an error, the buyer would try again for ever.
    let refusal = reserve("ann", &json!([line("purged", 1)]), json!([]));
    assert_eq!(refusal["code"], "promotion_not_found");
    // Two lines of a cart may share a promotion.
    let anns = json!([line("A", 1), line("7", 1), line("A", 1)]);
    assert!(reserve("ann", &anns, json!([]))["pay_by"].is_string());
    wait_until(WITHIN, "the order expires", || {
        let state = node.order("ann").state();
        (state == "returned").then_some(()).ok_or(state)
    });

    // She pays late, after a rival has emptied the pool. A repeat has the same result.
    node.grab("cai", "cai").of("pool", 2).granted();
    let result = json!([[line("A", 2)], [line("7", 1)]]);
    assert_eq!(settle("ann", &anns, json!([])), result);
    node.order("cai").cancel("user").expect(200);
    assert_eq!(settle("ann", &anns, json!([])), result);

    let one = json!([line("B", 1)]);
    for (id, result) in [("dan", json!([one, []])), ("eve", json!([[], one]))] {
        assert_eq!(reserve(id, &one, json!({"card": id}))["outcome"], "granted");
        assert_eq!(settle(id, &one, json!({"card": "shared"})), result);
    }
    let lost = call("settle", json!(["lost", one, []]));
    assert!(lost.to_string().contains("order_not_found"), "{lost}");
}
