//! `qiang order recover`, with the file and the output of its page.

use std::fmt::Write;
use std::fs;

use qiang_tests::{DocExamples, Node, Run, matches_printed};
use serde_json::{Value, json};

use super::manual::root;

const HEADINGS: &str = "order_id,pin,ip,channel,promotion_id,quantity,total_cents,currency";

fn recover(node: &Node, file: &str, flags: &[&str]) -> Run {
    let path = node.scratch("paid.csv");
    fs::write(&path, file).expect("a file");
    node.cli(&[&["order", "recover", path.to_str().expect("UTF-8")], flags].concat())
}

fn repair(node: &Node, file: &str) -> Run {
    recover(node, file, &["--repair", "--yes"])
}

/// A cluster that was restored from a backup of `source`, and waits for its take-over.
fn restored(source: &Node) -> Node {
    let mut node = Node::builder().patient().prepare();
    let backup = source.scratch("backup");
    let [backup, dir] = [&backup, node.data_dir()].map(|path| path.to_str().expect("UTF-8"));
    source.cli(&["backup", backup]).ok();
    source.cli(&["restore", backup, "--data-dir", dir, "--replace"]).ok();
    node.restart();
    node
}

fn changes_of(node: &Node, order_id: &str) -> Vec<Value> {
    let lines = node.cli(&["changes", "--order", order_id, "-o", "json"]);
    lines.ok().lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[test]
fn the_page_books_each_lost_order_at_its_own_price_and_time() {
    let source = Node::start();
    source.promotion("watch").price(129_900, 99_900).create();
    source.grab("o-1", "ann").of("watch", 1).granted();
    source.order("o-1").confirm().expect(200);
    // Bob added his second unit after the backup.
    source.grab("o-2", "bob").of("watch", 1).granted();
    let node = restored(&source);
    let watch = node.promotion_by_id("watch");
    let version = watch.number("version");

    let page = fs::read_to_string(root().join("docs/operations/restore.md")).expect("the page");
    let (_, file) = page.split_once("```csv\n").expect("the file");
    let (file, _) = file.split_once("```").expect("its end");
    let mut confirmed = Vec::new();
    for block in DocExamples::parse(&page).blocks {
        let step = &block.steps[0];
        let flags: Vec<&str> = step.command.split(' ').skip(4).collect();
        let run = recover(&node, file, &flags);
        let printed =
            if flags.is_empty() { run.stdout.clone() } else { run.stderr.clone() + &run.stdout };
        assert!(matches_printed(&step.printed, &printed), "{run}");
        confirmed.push((run.code, watch.number("confirmed")));
    }
    assert_eq!(confirmed, [(Some(1), 1), (Some(0), 5)]);
    assert_eq!(watch.number("version"), version);

    let order = node.order("o-4").response().expect(200);
    assert_eq!(order["items"][0]["price_cents"], 89_900);
    assert_eq!(order["confirmed_at"], "2026-11-11T12:04:30.000Z");
    let summary = |change: &Value| json!([change["type"], change["recovered"]]);
    let changes: Value = changes_of(&node, "o-4").iter().map(summary).collect();
    assert_eq!(changes, json!([["order.granted", true], ["order.confirmed", true]]));
    let audit = node.get("/v1/audit?action=order.recovered").expect(200);
    assert_eq!(audit["entries"].as_array().expect("a list").len(), 3);

    assert_eq!(repair(&node, file).ok(), "Orders booked: 0\nOrders that differ: 0\n");
    node.cli(&["raft", "take-over", "--yes"]).ok();
    assert_eq!(recover(&node, file, &[]).ok(), "Orders that differ: 0\n");
}

#[test]
fn a_paid_or_refunded_order_is_reported_and_never_changed() {
    let node = Node::start();
    let watch = node.promotion("watch").price(500, 100).create();
    for id in ["other", "refunded", "unlisted"] {
        node.grab(id, id).of("watch", 1).granted();
        node.order(id).confirm().expect(200);
    }
    node.cli(&["order", "refund", "refunded"]).ok();

    let file = format!(
        "{HEADINGS}\nother,a,::1,web,watch,1,90,CNY\nrefunded,b,::1,web,watch,1,100,CNY\n\
         free,c,::1,web,watch,1,,\nstray,d,::1,web,lost,1,,\n"
    );
    let expected = "other: paid with other lines\nunlisted: paid only in qiang\n\
                    refunded: refused: refunded\nfree: refused: no_total (watch)\n\
                    stray: refused: promotion_not_found (lost)\n\
                    Orders booked: 0\nOrders that differ: 5\n";
    let run = repair(&node, &file);
    assert_eq!((run.code, &*run.stdout), (Some(1), expected), "{run}");
    assert_eq!(watch.number("confirmed"), 2);
}

#[test]
fn unpaid_holds_give_way_only_while_the_cluster_waits_and_after_a_question() {
    let source = Node::start();
    source.promotion("watch").quantity(3).create();
    for (id, minutes) in [("late", 9), ("early", 5), ("listed", 1)] {
        source.grab(id, id).of("watch", 1).replace(1).granted();
        source.cli(&["order", "update", id, "--pay-by", &format!("+{minutes}m")]).ok();
    }
    let file = format!(
        "{HEADINGS}\nlarge,a,::1,web,watch,3,,\nlost,b,::1,web,watch,1,,\nlisted,c,::1,web,watch,1,,\n"
    );
    let states = |node: &Node| ["late", "early", "listed"].map(|id| node.order(id).state());

    let node = restored(&source);
    let unconfirmed = recover(&node, &file, &["--repair"]);
    unconfirmed.fails_naming(2, &["early   watch:1", "Book 2 orders as paid, and expire 1 order?"]);
    assert_eq!(states(&node), ["held"; 3]);

    let expected = "large: refused: sold_out (watch)\nOrders booked: 2\nOrders that differ: 1\n";
    assert_eq!(repair(&node, &file).stdout, expected);
    assert_eq!(states(&node), ["held", "returned", "confirmed"]);
    let displaced = node.order("early").response().expect(200);
    assert_eq!(json!([displaced["reason"], displaced["reusable"]]), json!(["expired", true]));

    assert!(repair(&source, &file).stdout.contains("lost: refused: sold_out"));
    assert_eq!(states(&source), ["held", "held", "confirmed"]);
    source.post("/v1/paid-orders", &json!({"expire": ["late"]})).invalid_field("expire");
}

#[test]
fn a_booked_order_counts_for_its_card_and_needs_no_open_sale_or_place_in_a_list() {
    let source = Node::start();
    source.promotion("card").with("limits", json!({"per_key": {"card": 1}})).create();
    source.promotion("list").quantity(0).waiting_list(9).create();
    source.promotion("draw").quantity(1).waiting_list(9).draw_in_ms(3_600_000).create();
    source.promotion("over").create();
    source.grab("ahead", "ahead").of("list", 1).waits();
    source.grab("o-2", "o-2").of("list", 2).waits();
    source.cli(&["promo", "call-off", "over", "--yes"]).ok();

    let node = restored(&source);
    node.promotion_by_id("list").merge(&json!({"add_quantity": 1})).expect(200);
    let file = format!(
        "{HEADINGS},key:card\no-1,a,::1,web,card,2,,,good\no-2,b,::1,web,list,1,,,\n\
         o-3,c,::1,kiosk,draw,1,,,\no-4,d,::1,web,over,1,,,\n"
    );
    assert_eq!(repair(&node, &file).ok(), "Orders booked: 4\nOrders that differ: 0\n");

    node.cli(&["raft", "take-over", "--yes"]).ok();
    assert_eq!(node.order("ahead").state(), "waiting");
    let grab = node.grab("o-5", "eve").of("card", 1).with("keys", json!({"card": "good"}));
    grab.refused(409, "key_limit");
}

#[test]
fn a_file_that_needs_several_requests_is_booked_whole() {
    let node = Node::start();
    let watch = node.promotion("watch").quantity(2_000).create();
    let mut file = HEADINGS.to_owned();
    for number in 0..1_100 {
        write!(file, "\no-{number},p-{number},0.0.0.0,web,watch,1,7,EUR").expect("a string");
    }

    let run = recover(&node, &file, &["--repair", "--yes", "-o", "json"]);
    assert_eq!(run.json(), json!({"booked": 1_100, "differences": []}));
    assert_eq!(watch.number("confirmed"), 1_100);
    assert_eq!(recover(&node, &file, &[]).ok(), "Orders that differ: 0\n");
}

#[test]
fn a_refund_that_an_admin_repeats_is_marked_as_recovered() {
    let node = Node::start();
    node.promotion("watch").create();
    node.grab("o-1", "ann").of("watch", 1).granted();
    node.cli(&["order", "confirm", "o-1", "--recovery"]).ok();
    node.cli(&["order", "refund", "o-1", "--recovery"]).ok();

    let marks: Value = changes_of(&node, "o-1").iter().map(|it| it["recovered"].clone()).collect();
    assert_eq!(marks, json!([null, true, true]));
}
