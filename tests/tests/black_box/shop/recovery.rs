//! `examples/recovery/recover.py`, with the file and the output of its page.

use super::{STARTS_WITHIN, blocks, python, read};
use qiang_tests::{DocExamples, Node, has_python_venv, matches_printed, run_within, skip_missing};
use serde_json::json;

const PAGE: &str = "docs/operations/recover-orders.md";

#[test]
fn the_script_repairs_lost_payments_and_leaves_other_differences_to_a_person() {
    if !has_python_venv() {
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
    let recover = |repairs: bool| {
        let mut command = python("examples/recovery/recover.py");
        command
            .arg(format!("http://{}", node.http_address()))
            .arg(&file);
        run_within(command.args(repairs.then_some("--repair")), STARTS_WITHIN)
    };
    let mut confirmed = Vec::new();
    for block in DocExamples::parse(&read(PAGE)).blocks {
        let step = &block.steps[0];
        let run = recover(step.command.ends_with("--repair"));
        assert!(
            run.code == Some(1) && matches_printed(&step.printed, &run.stdout),
            "{run}"
        );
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
}
