//! Fair sales over the Redis protocol, on the command line and in spreadsheets.

use super::{HOUR_MS, fields, states};
use crate::redis::serving;
use qiang_tests::{Node, RedisClient, Run};
use serde_json::{Value, json};

fn cli(node: &Node, line: &str) -> Run {
    node.cli(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn redis_clients_wait_send_keys_and_exchange() {
    let (node, address) = serving(Node::builder());
    node.promotion("A").quantity(1).waiting_list(9).create();
    node.promotion("B").with("limits", json!({"per_key": {"card": 1}})).create();
    let mut redis = RedisClient::connect(&address);
    for (command, reply) in [
        ("GRAB o-1 alice ::1 app A 1 WAIT", r#""outcome":"granted""#),
        ("GRAB o-2 bob ::1 app A 1 wait", r#""outcome":"waiting","position":1"#),
        ("GRAB.CONFIRM o-2", "-ORDER_WAITING"),
        ("GRAB.TAKE o-1 A 0 B 1", "-INVALID_REQUEST keys.card"),
        ("GRAB.TAKE o-1 A 0 A 1", "-INVALID_REQUEST take[1].promotion_id"),
        ("GRAB.TAKE o-1 A 0 B 1 KEY card 7", r#""promotion_id":"B","quantity":1"#),
        ("GRAB.ORDER o-2", r#""state":"held""#),
        ("GRAB o-3 eve ::1 app B 1 KEY card 7", "-KEY_LIMIT"),
        ("GRAB o-3 eve ::1 app B 1 KEY card 8", r#""outcome":"granted""#),
    ] {
        let found = redis.call(command);
        assert!(found.contains(reply), "{command}: {found}");
    }
}

#[test]
fn the_command_line_sets_every_term_waits_and_exchanges() {
    let node = Node::start();
    node.promotion("hall").create();
    let terms = "--waiting-list 5 --pool hall --per-key card=1 --limit-period-ms 60000 \
        --unpaid-counts-cancels --rate-window-ms 1000 --rate-per-pin 9 --rate-per-ip 99";
    let created = cli(&node, &format!("promo create A --quantity 1 {terms} -o json")).json();
    let limits = json!({"per_order": null, "per_pin": null, "per_ip": null, "ipv6_prefix": 64,
        "per_key": {"card": 1}, "period_ms": 60000, "unpaid_counts_cancels": true});
    let expected =
        json!([{"max": 5}, ["hall"], limits, {"window_ms": 1000, "per_pin": 9, "per_ip": 99}]);
    assert_eq!(fields(&created, "waiting_list pools limits rate"), expected);
    let copy = cli(&node, "promo create B --like A --draw-at +1h -o json").json();
    assert_eq!(fields(&copy, "waiting_list pools limits rate"), expected);
    assert!(cli(&node, "promo get B").ok().contains("draw.commitment"));

    cli(&node, "grab --order o-1 --pin a --ip ::1 --key card=1 A").ok();
    let waiting = cli(&node, "grab --order o-2 --pin b --ip ::1 --key card=2 --wait A");
    assert!(waiting.ok().contains("POSITION"), "{waiting}");
    assert!(cli(&node, "order list --state waiting").ok().contains("o-2"));
    cli(&node, "order update o-1 --keep A:0 --take hall:2").ok();
    assert_eq!(states(&node, "o-1 o-2"), "held held");

    let removals = "--waiting-list none --per-key card=none --limit-period-ms none \
        --unpaid-counts-cancels=false --rate-per-pin none --rate-per-ip none --ipv6-prefix none";
    let changed = cli(&node, &format!("promo update A {removals} -o json")).json();
    let limits = json!({"per_order": null, "per_pin": null, "per_ip": null});
    assert_eq!(fields(&changed, "waiting_list limits rate"), json!([null, limits, null]));
}

#[test]
fn an_export_restores_all_terms_although_a_pool_comes_after_its_member() {
    let (node, other) = (Node::start(), Node::start());
    node.promotion("hall").create();
    let limits = json!({"per_key": {"card": 1, "device": 2}, "period_ms": 5000, "unpaid_counts_cancels": true});
    let member = node.promotion("A").waiting_list(7).draw_in_ms(HOUR_MS).pools(&["hall"]);
    let member = member
        .with("limits", limits)
        .with("rate", json!({"window_ms": 9, "per_pin": 1, "per_ip": 2}));
    let terms =
        |view: &Value| (fields(view, "waiting_list pools limits rate"), view["draw"]["at"].clone());
    let expected = terms(&member.create().view());
    let file = other.scratch("sale.csv");
    let import = ["promo", "import", file.to_str().expect("a path that is text")];
    for (language, outcome) in [("zh", "2 created"), ("en", "2 there already")] {
        let csv = node.get(&format!("/v1/promotions.csv?language={language}")).text;
        std::fs::write(&file, csv).expect("a scratch file");
        other.cli(&import).fails_naming(0, &[outcome]);
    }
    assert_eq!(terms(&other.promotion_by_id("A").view()), expected);

    let csv = "promotion_id,quantity,pools,per_key,unpaid_counts_cancels\nB,1,nowhere,,\nC,1,A,,\nD,1,,card,\nE,1,,,maybe\n";
    let preview = other.post_text("/v1/sheets/preview", csv).expect(200);
    let codes = [0, 1, 2, 3].map(|row| preview["rows"][row]["problems"][0]["code"].clone());
    assert_eq!(
        codes,
        ["promotion_not_found", "invalid_request", "not_key_limits", "not_yes_or_no"]
    );
}
