//! `examples/recovery/recover.py`, with the file and the output of its page.

use super::{ROOT, blocks, read};
use qiang_tests::{DocExamples, Node, free_port, matches_printed, run, skip_missing, succeeds};
use serde_json::json;
use std::process::Command;

const PAGE: &str = "docs/operations/restore.md";

#[test]
fn the_script_repairs_lost_payments_and_leaves_other_differences_to_a_person() {
    if !succeeds("python3", &["--version"]) {
        return skip_missing("python3-venv");
    }
    let node = Node::start();
    let watch = node.promotion("watch").price(129_900, 99_900).create();
    let sell = |id: &str, pin: &str, units| {
        node.grab(id, pin).of("watch", units).granted();
        node.order(id).confirm().expect(200);
    };
    sell("o-1", "ann", 1);
    // Bob added his second unit after the backup.
    node.grab("o-2", "bob").of("watch", 1).granted();
    let file = node.scratch("paid.csv");
    std::fs::write(&file, blocks(PAGE, "csv").concat()).expect("a file");
    // The first node of the list is dead.
    let servers = format!("127.0.0.1:{},http://{}", free_port(), node.http_address());
    let recover = |repairs: bool| {
        let mut command = Command::new(format!("{ROOT}/examples/recovery/recover.py"));
        command.env("QIANG_SERVER", &servers);
        run(command.arg(&file).args(repairs.then_some("--repair")))
    };
    let mut confirmed = Vec::new();
    for block in DocExamples::parse(&read(PAGE)).blocks {
        let step = &block.steps[0];
        let run = recover(step.command.ends_with("--repair"));
        assert!(run.code == Some(1) && matches_printed(&step.printed, &run.stdout), "{run}");
        confirmed.push(watch.number("confirmed"));
    }
    assert_eq!(confirmed, [1, 4]);

    let price = json!({"original_cents": 129_900, "promotion_cents": 89_900, "currency": "CNY"});
    watch.patch(&json!({"price": price})).expect(200);
    assert_eq!(recover(true).code, Some(0));

    sell("o-5", "eve", 1);
    let more = json!({"take": [{"promotion_id": "watch", "quantity": 2}]});
    node.order("o-1").change(&more).expect(200);
    let listed = "o-5: paid only in qiang\no-1: paid with other lines\nOrders that differ: 2\n";
    assert_eq!(recover(true).stdout, listed);
    assert_eq!(watch.number("confirmed"), 7);
    let mut with_url = Command::new(format!("{ROOT}/examples/recovery/recover.py"));
    with_url.arg(format!("http://{}", node.http_address()));
    assert_eq!(run(with_url.arg("--repair").arg(&file)).stdout, listed);
}

#[test]
fn a_repaired_order_counts_for_the_card_that_paid() {
    if !succeeds("python3", &["--version"]) {
        return skip_missing("python3-venv");
    }
    let node = Node::start();
    let limits = json!({"per_key": {"card": 1}});
    node.promotion("watch").with("limits", limits).create();
    let grab = |id: &str, card: &str| {
        let grab = node.grab(id, id).of("watch", 1).replace(1);
        grab.with("keys", json!({"card": card}))
    };
    grab("o-1", "o-1").granted();
    let file = node.scratch("paid.csv");
    let paid = "order_id,pin,ip,channel,promotion_id,quantity,total_cents,currency,key:card\n\
                o-1,o-1,203.0.113.1,web,watch,1,,,good\n";
    std::fs::write(&file, paid).expect("a file");
    let mut command = Command::new(format!("{ROOT}/examples/recovery/recover.py"));
    command.arg(format!("http://{}", node.http_address()));
    let run = run(command.arg("--repair").arg(&file));
    assert_eq!(run.stdout, "o-1: repaired\nOrders that differ: 0\n");
    grab("o-2", "good").refused(409, "key_limit");
}
