//! `qiang order recover`, with the file and the output of its page.

use std::fmt::Write;
use std::fs;
use std::process::Command;
use std::time::Duration;

use qiang_tests::{DocExamples, Node, Run, matches_printed, rfc3339, run, wait_until};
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

/// Runs `query` on the tables of `examples/minimal`, which have `rows`. Returns the result as CSV.
fn export(rows: &str, query: &str) -> String {
    let shop = include_str!("../../../../examples/minimal/minimal_shop.py");
    let (_, schema) = shop.split_once("SCHEMA = \"\"\"").expect("the schema");
    let (schema, _) = schema.split_once("\"\"\"").expect("its end");

    let program = "import csv, sqlite3, sys\n\
        rows = sqlite3.connect(':memory:').executescript(sys.argv[1]).execute(sys.argv[2])\n\
        csv.writer(sys.stdout).writerows([[column[0] for column in rows.description], *rows])";
    let script = format!("{schema};{rows}");
    run(Command::new("python3").args(["-c", program, &script, query])).ok().to_owned()
}

#[test]
fn the_page_books_the_settled_orders_and_then_those_that_were_paid_during_the_outage() {
    let source = Node::start();
    source.promotion("watch").quantity(7).price(129_900, 99_900).create();
    for id in ["ann", "returned", "disputed"] {
        source.grab(id, id).of("watch", 1).granted();
        source.order(id).confirm().expect(200);
    }
    source.grab("bob", "bob").of("watch", 2).granted();
    let node = restored(&source);

    // Only one unit is left for the two buyers who paid during the outage.
    let rows = "INSERT INTO sales VALUES ('watch', 'steel', 1);
        INSERT INTO orders (order_id, pin, sale_id, sku, quantity, unit_cents, state, kept) VALUES
        ('late', 'late', 'watch', 'steel', 2, 99900, 'paid', NULL),
        ('outage', 'outage', 'watch', 'steel', 1, 99900, 'paid', NULL),
        ('ann', 'ann', 'watch', 'steel', 1, 99900, 'settled', 1),
        ('bob', 'bob', 'watch', 'steel', 2, 99900, 'settled', 2),
        ('cai', 'cai', 'watch', 'steel', 3, 89900, 'settled', 1),
        ('returned', 'returned', 'watch', 'steel', 1, 99900, 'returned', 1),
        ('disputed', 'disputed', 'watch', 'steel', 1, 99900, 'charged_back', 1),
        ('stopped', 'stopped', 'watch', 'steel', 1, 99900, 'charged_back', NULL),
        ('unsold', 'unsold', 'watch', 'steel', 1, 99900, 'settled', 0),
        ('unpaid', 'unpaid', 'watch', 'steel', 1, 99900, 'unpaid', NULL),
        ('closed', 'closed', 'watch', 'gold', 1, 99900, 'paid', NULL),
        ('other', 'other', 'cable', 'usb', 1, 900, 'settled', 1);
        UPDATE orders SET paid_at = '2026-06-18T12:03:05.123Z' WHERE order_id = 'cai'";
    let page = fs::read_to_string(root().join("docs/operations/restore.md")).expect("the page");
    let query = &page[page.find("SELECT order_id, pin").expect("the query")..];
    let (query, _) = query.split_once("```").expect("its end");

    let blocks = DocExamples::parse(&page).blocks;
    let mut steps = blocks.iter().flat_map(|block| &block.steps);
    let step = steps.find(|step| step.command.contains("order recover")).expect("the command");
    let flags: Vec<&str> = step.command.split(' ').skip(4).collect();
    let first = recover(&node, &export(rows, query), &flags);
    assert!(matches_printed(&step.printed, &(first.stderr.clone() + first.ok())), "{first}");
    assert_eq!(node.order("cai").view()["confirmed_at"], "2026-06-18T12:03:05.123Z");

    let second = recover(&node, &export(rows, &query.replace("--", "")), &flags);
    let expected = "late: refused: sold_out (watch)\nOrders booked: 1\nOrders that differ: 1\n";
    assert_eq!(second.exits(1), expected);

    node.cli(&["raft", "take-over", "--yes"]).ok();
    node.grab("new", "new").of("watch", 1).refused(409, "sold_out");
    let items = json!([{"promotion_id": "watch", "quantity": 1}]);
    assert_eq!(node.order("outage").settle(&json!({"items": items})).expect(200)["sold"], items);
}

/// A file with one unit for each order and sale.
fn one_unit_each(lines: &[(&str, &str)]) -> String {
    let row = |(order, sale): &(&str, &str)| format!("{order},{order},::1,web,{sale},1,,\n");
    format!("{HEADINGS}\n{}", lines.iter().map(row).collect::<String>())
}

#[test]
fn a_repeated_call_off_keeps_the_settled_orders_and_refuses_the_late_payers() {
    let source = Node::start();
    source.promotion("watch").quantity(4).create();
    for id in ["ann", "bob"] {
        source.grab(id, id).of("watch", 1).replace(1).granted();
    }
    let node = restored(&source);

    // Bob was settled before the call-off. Ann and Cai, whose grab is lost, were still paying.
    repair(&node, &one_unit_each(&[("bob", "watch")])).ok();
    node.cli(&["promo", "call-off", "watch", "--recovery", "--yes"]).ok();
    let all = one_unit_each(&[("ann", "watch"), ("bob", "watch"), ("cai", "watch")]);
    let expected = "ann: refused: called_off (watch)\ncai: refused: called_off (watch)\n\
                    Orders booked: 0\nOrders that differ: 2\n";
    assert_eq!(repair(&node, &all).exits(1), expected);

    node.cli(&["raft", "take-over", "--yes"]).ok();
    let last_change = changes_of(&node, "bob").pop().expect("a change");
    assert_eq!(last_change["type"], "order.confirmed");

    // Each late payer's settle ends, so that the shop refunds her.
    node.cli(&["order", "cancel", "cai", "--promotions", "watch", "--reason", "downstream"]).ok();
    let paid = json!({"items": [{"promotion_id": "watch", "quantity": 1}]});
    for id in ["ann", "cai"] {
        assert_eq!(node.order(id).settle(&paid).expect(200)["sold"], json!([]), "{id}");
    }
    assert_eq!(node.promotion_by_id("watch").number("confirmed"), 1);
}

#[test]
fn units_that_were_sold_again_are_booked_after_the_call_off_and_the_reopening() {
    let source = Node::start();
    source.promotion("watch").quantity(1).create();
    let node = restored(&source);

    repair(&node, &one_unit_each(&[("ann", "watch")])).ok();
    node.cli(&["promo", "call-off", "watch", "--refund", "--recovery", "--yes"]).ok();
    let resold = one_unit_each(&[("bob", "watch")]);
    assert!(repair(&node, &resold).exits(1).contains("bob: refused: called_off"));

    node.cli(&["promo", "update", "watch", "--ends-at", "+1h", "--yes"]).ok();
    assert_eq!(repair(&node, &resold).ok(), "Orders booked: 1\nOrders that differ: 0\n");
    assert_eq!(["ann", "bob"].map(|id| node.order(id).state()), ["returned", "confirmed"]);
}

#[test]
fn a_called_off_pool_refuses_a_whole_cart_until_its_line_is_removed() {
    let node = Node::start();
    node.promotion("hall").create();
    node.promotion("seat").pools(&["hall"]).create();
    node.promotion("cable").create();
    node.cli(&["promo", "call-off", "hall", "--yes"]).ok();

    let refused = repair(&node, &one_unit_each(&[("ann", "cable"), ("ann", "seat")]));
    let finding = "ann: refused: called_off (hall): none of its lines is booked. If this one";
    assert!(refused.exits(1).contains(finding), "{refused}");
    node.order("ann").response().refused(404, "order_not_found");

    repair(&node, &one_unit_each(&[("ann", "cable")])).ok();
    let line = |id| json!({"promotion_id": id, "quantity": 1});
    let settled = node.order("ann").settle(&json!({"items": [line("cable"), line("seat")]}));
    assert_eq!(settled.expect(200)["sold"], json!([line("cable")]));
}

#[test]
fn a_deletion_does_not_revive_the_orders_of_a_call_off() {
    let node = Node::start();
    node.promotion("watch").create();
    node.grab("ann", "ann").of("watch", 1).replace(1).granted();
    for command in ["call-off", "delete"] {
        node.cli(&["promo", command, "watch", "--yes"]).ok();
    }

    let refused = repair(&node, &one_unit_each(&[("ann", "watch")]));
    assert!(refused.exits(1).contains("ann: refused: deleted (watch)"), "{refused}");
    assert_eq!(node.order("ann").state(), "returned");
}

#[test]
fn each_lost_order_is_booked_at_its_own_price_and_time() {
    let source = Node::start();
    source.promotion("watch").price(129_900, 99_900).create();
    source.grab("o-1", "ann").of("watch", 1).granted();
    source.order("o-1").confirm().expect(200);
    // Bob added his second unit after the backup.
    source.grab("o-2", "bob").of("watch", 1).granted();
    let node = restored(&source);
    let watch = node.promotion_by_id("watch");
    let version = watch.number("version");

    let file = &format!(
        "{HEADINGS},paid_at\n\
         o-1,ann,203.0.113.1,web,watch,1,99900,CNY,2026-11-11T19:55:10+08:00\n\
         o-2,bob,203.0.113.2,web,watch,2,199800,CNY,2026-11-11T20:02:41+08:00\n\
         o-3,cai,203.0.113.3,app,watch,1,99900,CNY,2026-11-11T20:03:05+08:00\n\
         o-4,dan,203.0.113.4,web,watch,1,89900,CNY,2026-11-11T20:04:30+08:00\n"
    );
    let expected = "o-2: paid only in the shop\no-3: paid only in the shop\n\
                    o-4: paid only in the shop\nOrders that differ: 3\n";
    assert_eq!(recover(&node, file, &[]).exits(1), expected);
    assert_eq!(watch.number("confirmed"), 1);

    assert_eq!(repair(&node, file).ok(), "Orders booked: 3\nOrders that differ: 0\n");
    assert_eq!((watch.number("confirmed"), watch.number("version")), (5, version));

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
fn a_file_that_contradicts_qiang_books_nothing_without_the_flag() {
    let node = Node::start();
    node.promotion("watch").price(500, 100).create();
    node.promotion("cable").price(500, 100).create();
    node.grab("007", "ann").of("watch", 2).granted();
    node.order("007").confirm().expect(200);

    let cases = [
        (
            "007,ann,::1,web,watch,3,300,CNY",
            "3 units for 3.00 CNY in the file, and 2 units for 2.00",
        ),
        ("007,ann,::1,web,watch,2,100,CNY", "watch has 2 units for 1.00 CNY in the file"),
        ("007,ann,::1,web,watch,2,,", "watch has 2 units for nothing in the file"),
        ("007,ann,::1,web,cable,2,200,CNY", "and no units in qiang"),
        ("euro,bob,::1,web,watch,1,100,EUR", "it is in EUR, but watch sells in CNY"),
        ("7,ann,::1,web,watch,2,200,CNY", "it has the buyer and the units of 007"),
    ];
    for (number, (row, detail)) in cases.into_iter().enumerate() {
        let id = format!("lost-{number}");
        let file = format!("{HEADINGS}\n{row}\n{id},{id},::1,web,cable,1,100,CNY\n");
        let stopped = repair(&node, &file);
        stopped.fails_naming(1, &["nothing was booked", "--ignore-contradictions"]);
        let is_named = |line: &str| line.contains(detail) && line.ends_with("(contradiction)");
        assert!(stopped.stdout.lines().any(is_named), "{stopped}");
        node.order(&id).response().refused(404, "order_not_found");

        recover(&node, &file, &["--repair", "--yes", "--ignore-contradictions"]).exits(1);
        assert_eq!(node.order(&id).state(), "confirmed");
    }

    // Fewer units are only a finding, and a buyer may buy the same again.
    let file = format!(
        "{HEADINGS}\n007,ann,::1,web,watch,1,100,CNY\n7,ann,::1,web,watch,2,200,CNY\n\
         again,ann,::1,web,watch,2,200,CNY\n"
    );
    assert!(repair(&node, &file).exits(1).contains("Orders booked: 1"));
}

#[test]
fn an_order_that_has_lost_its_zeros_is_never_booked_unnoticed() {
    let node = Node::start();
    let watch = node.promotion("watch").price(500, 100).create();
    node.grab("007", "0042").of("watch", 1).granted();
    node.order("007").confirm().expect(200);
    let file = |row| format!("{HEADINGS}\n{row}\n8,bob,::1,web,watch,1,100,CNY\n");

    // The buyer has lost her zeros too, or the node would refuse the order for its empty total.
    let rows = ["7,42,::1,web,watch,1,100,CNY", "7,0042,::1,web,watch,1,,"];
    for row in rows {
        let stopped = repair(&node, &file(row));
        stopped.fails_naming(1, &["nothing was booked"]);
        assert!(
            stopped.stdout.contains("of 007, which the file lacks (contradiction)"),
            "{stopped}"
        );
        assert_eq!(watch.number("confirmed"), 1);
    }

    let asked = recover(&node, &file(rows[0]), &["--repair", "--ignore-contradictions"]);
    asked.fails_naming(2, &["although they contradict qiang", "7       it has the buyer"]);
}

#[test]
fn an_order_that_has_lost_its_zeros_never_displaces_its_held_original() {
    let source = Node::start();
    source.promotion("watch").quantity(2).create();
    source.grab("0071", "w1").of("watch", 2).granted();
    let node = restored(&source);

    for units in [2, 1] {
        let stopped = repair(&node, &format!("{HEADINGS}\n71,w1,::1,web,watch,{units},,\n"));
        stopped.fails_naming(1, &["nothing was booked"]);
        let finding = "held order 0071, which the file lacks (contradiction)";
        assert!(stopped.stdout.contains(finding), "{stopped}");
        assert_eq!(node.order("0071").state(), "held");
    }

    // Neither another buyer, another number nor a listed original contradicts qiang.
    for rows in [
        "71,w2,::1,web,watch,2,,",
        "72,w1,::1,web,watch,2,,",
        "71,w1,::1,web,watch,1,,\n0071,w1,::1,web,watch,1,,",
    ] {
        let compared = recover(&node, &format!("{HEADINGS}\n{rows}\n"), &[]);
        assert!(!compared.exits(1).contains("contradiction"), "{compared}");
    }
}

#[test]
fn the_command_and_the_route_agree_whether_two_payments_are_the_same() {
    let node = Node::start();
    node.promotion("priced").price(500, 100).create();
    node.promotion("plain").create();
    for id in ["priced", "plain"] {
        node.grab(id, "ann").of(id, 1).granted();
        node.order(id).confirm().expect(200);
    }

    for (id, cents, is_same) in [
        ("priced", Some(100), true),
        ("priced", Some(0), false),
        ("priced", None, false),
        ("plain", Some(100), false),
        ("plain", Some(0), true),
        ("plain", None, true),
    ] {
        let mut item = json!({"promotion_id": id, "quantity": 1});
        let mut total = ",".to_owned();
        if let Some(cents) = cents {
            item["total_cents"] = json!(cents);
            item["currency"] = json!("CNY");
            total = format!("{cents},CNY");
        }

        let command =
            recover(&node, &format!("{HEADINGS}\n{id},ann,::1,web,{id},1,{total}\n"), &[]);
        let order =
            json!({"order_id": id, "pin": "ann", "ip": "::1", "channel": "web", "items": [item]});
        let route = node.post("/v1/paid-orders", &json!({"orders": [order]})).expect(200);
        let verdicts = [command.code == Some(0), route["results"][0]["outcome"] == "paid"];
        assert_eq!(verdicts, [is_same; 2], "{id} for {cents:?}");
    }
}

#[test]
fn a_column_that_would_have_no_effect_refuses_the_file_until_it_is_named() {
    let node = Node::start();
    let seat = node.promotion("seat").create();
    let file = format!(
        "{HEADINGS},ticket,key:card\no-1,ann,::1,web,seat,1,,,T-1,c\no-1,ann,::1,web,seat,1,,,T-2,c\n"
    );
    repair(&node, &file).fails_naming(2, &["--ignore-column \"ticket\""]);
    let flags = ["--repair", "--yes", "--ignore-column=ticket", "--ignore-column=key:card"];
    recover(&node, &file, &flags[..3]).fails_naming(2, &["none of its sales limits the key card"]);
    assert_eq!(seat.number("confirmed"), 0);

    let booked = recover(&node, &file, &flags);
    assert!(booked.stderr.contains("equal row, because they differ in ticket: 1"), "{booked}");
    assert_eq!(seat.number("confirmed"), 2);
}

#[test]
fn a_file_or_an_order_that_is_too_large_is_refused() {
    let node = Node::start();
    let sparse = node.scratch("large.csv");
    fs::File::create(&sparse).and_then(|file| file.set_len((1 << 30) + 1)).expect("a file");
    let refused = node.cli(&["order", "recover", sparse.to_str().expect("UTF-8")]);
    refused.fails_naming(2, &["more than 1024 MiB"]);

    node.promotion("pool").create();
    let mut file = HEADINGS.to_owned();
    for number in 0..17 {
        node.promotion(&format!("p-{number}")).pools(&["pool"]).create();
        write!(file, "\no-1,ann,::1,web,p-{number},1,,").expect("a string");
    }
    repair(&node, &file).fails_naming(2, &["order o-1, which begins in row 2, has more than 32"]);
}

#[test]
fn one_run_books_orders_that_need_the_units_of_each_other() {
    let source = Node::start();
    source.promotion("M").quantity(1).waiting_list(9).create();
    for id in ["L", "red", "blue"] {
        source.promotion(id).quantity(1).create();
    }
    for (id, sale) in [("hal", "L"), ("yan", "M"), ("ann", "red"), ("bob", "blue")] {
        source.grab(id, id).of(sale, 1).replace(1).granted();
    }
    source.grab("xia", "xia").of("M", 1).waits();

    let node = restored(&source);
    let file = format!(
        "{HEADINGS}\nxia,xia,::1,web,M,1,,\nyan,yan,::1,web,L,1,,\n\
         ann,ann,::1,web,blue,1,,\nbob,bob,::1,web,red,1,,\n"
    );
    let run = repair(&node, &file);
    assert_eq!(run.ok(), "Orders booked: 4\nOrders that differ: 0\n");
    assert!(run.stderr.contains("because they swap units with others: bob"), "{run}");
    assert_eq!(recover(&node, &file, &[]).ok(), "Orders that differ: 0\n");
    assert_eq!(node.order("hal").state(), "returned");
}

#[test]
fn lost_added_units_are_repeated_after_the_end_until_the_take_over() {
    let source = Node::start();
    source.promotion("watch").quantity(1).create();
    let node = restored(&source);
    let watch = node.promotion_by_id("watch");
    watch.merge(&json!({"ends_at": rfc3339(300)})).expect(200);
    wait_until(Duration::from_mins(1), "the sale has ended", || {
        let state = watch.state();
        (state == "ended").then_some(()).ok_or(state)
    });

    let add = ["promo", "update", "watch", "--add-quantity", "3", "--yes"];
    node.cli(&add).ok();
    repair(&node, &format!("{HEADINGS}\no-1,ann,::1,web,watch,3,,\n")).ok();
    node.cli(&["raft", "take-over", "--yes"]).ok();

    node.grab("o-2", "bob").of("watch", 1).refused(409, "ended");
    node.cli(&add).fails_naming(1, &["it has ended"]);
    watch.assert_balanced(3);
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
    let expected = "unlisted: paid only in qiang\n\
                    refunded: refused: refunded\nfree: refused: no_total (watch)\n\
                    stray: refused: promotion_not_found (lost)\n\
                    other: paid with other lines: watch has 1 unit for 0.90 CNY in the file, \
                    and 1 unit for 1.00 CNY in qiang (contradiction)\n\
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
    source.cli(&["promo", "delete", "over", "--yes"]).ok();

    let node = restored(&source);
    node.promotion_by_id("list").merge(&json!({"add_quantity": 1})).expect(200);
    let file = format!(
        "{HEADINGS},Key:Card\no-1,a,::1,web,card,2,,,good\no-2,b,::1,web,list,1,,,\n\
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
