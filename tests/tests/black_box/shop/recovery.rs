//! `examples/recovery/recover.py`, with the file and the output of its page.

use super::{ROOT, blocks, read};
use qiang_tests::{
    DocExamples, Node, free_port, matches_printed, rfc3339, run, skip_missing, succeeds, wait_until,
};
use serde_json::json;
use std::process::Command;
use std::time::Duration;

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

#[test]
fn the_script_repairs_a_restored_cluster_before_its_take_over() {
    if !succeeds("python3", &["--version"]) {
        return skip_missing("python3-venv");
    }
    let source = Node::start();
    source.promotion("watch").create();
    source.promotion("list").quantity(0).waiting_list(9).create();
    source.grab("unpaid", "unpaid").of("list", 1).waits();
    source.grab("o-2", "o-2").of("list", 1).waits();
    source.promotion("draw").quantity(1).waiting_list(9).draw_in_ms(3_600_000).create();

    let mut node = Node::builder().patient().prepare();
    let (backup, file) = (source.scratch("backup"), source.scratch("paid.csv"));
    let [backup, dir] = [&backup, node.data_dir()].map(|path| path.to_str().expect("UTF-8"));
    source.cli(&["backup", backup]).ok();
    source.cli(&["restore", backup, "--data-dir", dir, "--replace"]).ok();
    node.restart();

    let paid = "order_id,pin,ip,channel,promotion_id,quantity,total_cents,currency\n\
                o-1,o-1,203.0.113.1,web,watch,1,,\n\
                o-2,o-2,203.0.113.2,web,list,1,,\n\
                o-3,o-3,203.0.113.3,web,draw,1,,\n";
    std::fs::write(&file, paid).expect("a file");
    let repair = || {
        let mut command = Command::new(format!("{ROOT}/examples/recovery/recover.py"));
        run(command.env("QIANG_SERVER", node.http_address()).arg("--repair").arg(&file)).stdout
    };

    let list = node.promotion_by_id("list");
    list.merge(&json!({"add_quantity": 1, "ends_at": rfc3339(300)})).expect(200);
    wait_until(Duration::from_secs(30), "the sale has ended", || {
        let state = list.state();
        (state == "ended").then_some(()).ok_or(state)
    });
    assert!(repair().contains("o-2: refused: ended"));
    list.merge(&json!({"ends_at": null})).expect(200);

    let found = repair();
    assert_eq!(node.order("o-1").state(), "confirmed");
    for line in ["o-2: refused: order_waiting", "o-3: refused: draw_pending"] {
        assert!(found.contains(line), "{found}");
    }

    // The page's steps for these two findings.
    node.recovering().grab("o-3", "o-3").of("draw", 1).waits();
    let due = json!({"draw": {"at": "2020-01-01T00:00:00Z"}});
    node.promotion_by_id("draw").merge(&due).expect(200);
    node.cli(&["raft", "take-over", "--yes"]).ok();
    wait_until(Duration::from_secs(30), "the lists are served", || {
        let states = ["o-2", "o-3"].map(|order| node.order(order).state());
        (states == ["held"; 2]).then_some(()).ok_or(format!("{states:?}"))
    });
    assert_eq!(repair(), "o-2: repaired\no-3: repaired\nOrders that differ: 0\n");
}
