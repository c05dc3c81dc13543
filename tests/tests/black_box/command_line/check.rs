//! `qiang check` finds what would fail a sale.

use qiang_tests::{Cluster, Node, Run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::FileExt;
use std::time::Duration;

fn line(checked: &Run, name: &str) -> String {
    let mut lines = checked.stdout.lines();
    let found = lines.find(|line| line.split_whitespace().nth(1) == Some(name));
    let words = found.expect("every check has a line").split_whitespace();
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn check_names_each_problem_with_its_remedy() {
    let node = Node::start();
    let coming = |id| node.promotion(id).starts_in_ms(3_600_000);
    coming("fine").per_pin(1).create();
    coming("unlimited").create();
    node.promotion("pool").per_pin(1).create();
    coming("member").pools(&["pool"]).create();
    node.promotion("far").starts_in_ms(50 * 3_600_000).create();
    let checked = node.cli(&["check"]);
    checked.exits(6);
    assert!(line(&checked, "backup").starts_with("FAILED backup no archiver"));
    assert!(line(&checked, "switches").starts_with("ok"));
    assert_eq!(
        line(&checked, "promotions"),
        "warning promotions unlimited has no limit per person. Correct it with `qiang promo update`"
    );

    let phone = |id| coming(id).per_pin(1).with("sku_ids", vec!["phone"]);
    phone("dear").price(100, 900).create();
    phone("twin").create();
    node.cli(&["promo", "stop", "fine"]).ok();
    node.cli(&["promo", "stop", "pool"]).ok();
    node.cli(&["config", "set", "degraded=true"]).ok();
    let checked = node.cli(&["check", "--dc", "b"]);
    for (name, part) in [
        ("promotions", "dear costs more"),
        ("promotions", "each of dear, twin overlaps"),
        ("promotions", "its pool pool is stopped"),
        ("promotions", "fine is stopped"),
        ("switches", "degraded=false"),
        ("leader", "no node is in data centre b"),
    ] {
        let line = line(&checked, name);
        assert!(line.starts_with("FAILED") && line.contains(part), "{line}");
    }
    node.get("/v1/cluster/checks").expect(200);
    node.get("/v1/cluster/checks?dc=a/b").invalid_field("dc");
}

#[test]
fn check_only_warns_of_a_mistake_in_the_price_of_a_running_sale() {
    let node = Node::start();
    let found = || line(&node.cli(&["check"]), "promotions");
    node.promotion("fair").price(900, 100).create();
    node.promotion("pool").price(900, 0).create();
    node.promotion("member").pools(&["pool"]).create();
    node.promotion("over").price(100, 900).ends_in_ms(-3_600_000).create();
    node.promotion("coming").per_pin(1).starts_in_ms(3_600_000).create();
    assert_eq!(
        found(),
        "ok promotions no likely mistake in the promotions of the next 48 hours (1), or in a \
         running sale's price"
    );

    node.promotion("dear").price(100, 1000).create();
    node.promotion("cheap").price(900, 9).create();
    assert_eq!(
        found(),
        "warning promotions dear costs more than its original price; cheap is free, or costs \
         less than 5% of its original price. Correct it with `qiang promo update`"
    );
}

#[test]
fn check_warns_of_the_price_of_a_sold_out_sale_until_its_orders_are_paid() {
    let node = Node::start();
    let found = || line(&node.cli(&["check"]), "promotions");
    node.promotion("cheap").quantity(1).price(900, 9).create();

    node.grab("o-1", "alice").of("cheap", 1).granted();
    assert!(found().starts_with("warning promotions cheap is free"), "{}", found());

    node.order("o-1").confirm().expect(200);
    assert!(found().starts_with("ok"), "{}", found());
}

#[test]
fn check_only_warns_of_a_sale_that_ends_before_its_pool_starts() {
    let node = Node::start();
    let pool = node.promotion("pool").per_pin(1);
    pool.starts_in_ms(3 * 3_600_000).create();
    let member = node.promotion("early").pools(&["pool"]);
    let member = member.starts_in_ms(3_600_000).ends_in_ms(2 * 3_600_000);
    member.create();
    assert_eq!(
        line(&node.cli(&["check"]), "promotions"),
        "warning promotions early ends before its pool pool starts. Start the pool earlier"
    );
}

#[test]
fn the_members_of_a_late_pool_do_not_hide_a_rarer_currency() {
    let node = Node::start();
    let pool = node.promotion("pool").per_pin(1);
    pool.starts_in_ms(3 * 3_600_000).create();
    for slot in 0..6 {
        let currency = if slot == 0 { "CNY" } else { "USD" };
        let member = node.promotion(&format!("slot-{slot}")).pools(&["pool"]);
        let member = member.starts_in_ms(3_600_000).ends_in_ms(2 * 3_600_000);
        member.with("price", price_in(currency)).create();
    }
    let found = line(&node.cli(&["check"]), "promotions");
    assert!(found.contains("CNY") && found.contains("its pool"), "{found}");
}

#[test]
fn check_warns_of_sales_whose_sku_or_currency_differs_from_the_others() {
    let node = Node::start();
    let priced = |id: &str, currency: &str| {
        let promotion = node.promotion(id).per_pin(1);
        promotion.with("price", price_in(currency))
    };
    let with_sku = |id, currency| priced(id, currency).with("sku_ids", vec![id]);
    let found = || line(&node.cli(&["check"]), "promotions");
    priced("cap", "USD").starts_in_ms(3_600_000).create();
    priced("hoodie", "CNY").create();
    // No promotion has a SKU, and neither currency is rarer.
    assert_eq!(
        found(),
        "warning promotions the currencies CNY, USD are equally common, so compare these: CNY \
         (hoodie), USD (cap). Check that your shop sells in these currencies"
    );

    // A sale that is over shows what is usual. It is not reported, and neither is a pool.
    for (id, currency) in [("past", "USD"), ("old", "EUR")] {
        with_sku(id, currency).create();
        sell_one_and_end(&node, id);
    }
    priced("pool", "USD").create();
    with_sku("member", "USD").pools(&["pool"]).create();
    node.promotion("unpriced").create();
    priced("far", "CNY").starts_in_ms(50 * 3_600_000).create();
    assert_eq!(
        found(),
        "warning promotions other promotions have a SKU, but these priced ones have none: cap, \
         hoodie; the usual currency is USD, but these differ: CNY (hoodie). Add the SKU, or no \
         product page finds the sale. Check that your shop sells in these currencies"
    );
}

fn price_in(currency: &str) -> Value {
    json!({"promotion_cents": 4999, "currency": currency})
}

fn sell_one_and_end(node: &Node, id: &str) {
    node.grab(id, "alice").of(id, 1).granted();
    node.order(id).confirm().expect(200);
    node.promotion_by_id(id).call_off(false).expect(200);
}

#[test]
fn check_compares_only_the_first_500_ended_sales_and_only_if_they_sold() {
    let node = Node::builder().patient().start();
    let priced = |id: &str, currency| node.promotion(id).with("price", price_in(currency));
    let found = || line(&node.cli(&["check"]), "promotions");
    let mistake = |number| {
        let sale = priced(&format!("mistake-{number}"), "CNY").with("sku_ids", vec!["cap"]);
        sale.ends_in_ms(-3_600_000).create();
    };
    (1..500).for_each(mistake);
    priced("corrected", "USD").create();
    assert!(found().starts_with("ok"), "{}", found());

    priced("sold", "EUR").create();
    sell_one_and_end(&node, "sold");
    let tie = "the currencies EUR, USD are equally common, so compare these: USD (corrected).";
    assert!(found().contains(tie), "{}", found());

    mistake(500);
    assert!(found().starts_with("ok"), "{}", found());
}

#[test]
fn check_lists_all_rarer_currencies_in_one_finding() {
    let node = Node::start();
    for (id, currency) in [("a", "USD"), ("b", "USD"), ("c", "CNY"), ("d", "EUR")] {
        node.promotion(id).with("price", price_in(currency)).create();
    }

    let found = line(&node.cli(&["check"]), "promotions");
    let currencies = "the usual currency is USD, but these differ: CNY (c), EUR (d).";
    assert!(found.contains(currencies), "{found}");
}

#[test]
fn check_shows_each_kind_of_warning_once_after_the_failures_and_a_missing_limit_last() {
    let node = Node::start();
    let coming = |id: &str| {
        let sale = node.promotion(id).starts_in_ms(3_600_000).ends_in_ms(2 * 3_600_000);
        sale.with("price", price_in("USD"))
    };
    let with_sku = |id: &str| coming(id).with("sku_ids", vec![id]);
    let found = || line(&node.cli(&["check"]), "promotions");

    for slot in 1..=5 {
        with_sku(&format!("milk-{slot}")).create();
    }
    let free = json!({"promotion_cents": 0, "currency": "USD"});
    with_sku("radio").per_pin(1).with("price", free).create();
    with_sku("stool").quantity(1).per_pin(2).create();
    with_sku("kettle").per_pin(1).with("price", price_in("CNY")).create();
    coming("toaster").per_pin(1).create();
    node.promotion("hall").per_pin(1).starts_in_ms(3 * 3_600_000).create();
    with_sku("ticket").per_pin(1).pools(&["hall"]).create();

    let warnings = "radio is free, or costs less than 5% of its original price; \
        stool has a purchase limit above its quantity; \
        other promotions have a SKU, but these priced ones have none: toaster; \
        the usual currency is USD, but these differ: CNY (kettle); \
        ticket ends before its pool hall starts; \
        each of milk-1, milk-2, milk-3, milk-4, milk-5 has no limit per person.";
    assert!(found().starts_with(&format!("warning promotions {warnings}")), "{}", found());

    for number in 1..=6 {
        let id = format!("stopped-{number}");
        with_sku(&id).per_pin(1).create();
        node.cli(&["promo", "stop", &id]).ok();
    }
    assert!(found().starts_with("FAILED promotions stopped-1 is stopped"), "{}", found());
    assert!(found().contains(&format!("; and 1 more; {warnings}")), "{}", found());
}

#[test]
fn one_warning_names_the_first_ten_sales_of_all_late_pools() {
    let node = Node::start();
    let member = |id: &str, pool| {
        let member = node.promotion(id).pools(&[pool]);
        member.starts_in_ms(3_600_000).ends_in_ms(2 * 3_600_000).create();
    };
    let found = || line(&node.cli(&["check"]), "promotions");
    for pool in ["hall", "yard"] {
        node.promotion(pool).per_pin(1).starts_in_ms(3 * 3_600_000).create();
    }

    member("a", "hall");
    member("b", "hall");
    assert!(found().contains(" each of a, b ends before its pool hall starts."), "{}", found());

    for number in 1..=9 {
        member(&format!("c-{number}"), "yard");
    }
    for part in [" each of a (hall), b (hall), c-1 (yard), ", "c-8 (yard), … ends before its pool"]
    {
        assert!(found().contains(part), "{}", found());
    }
}

#[test]
fn check_finds_tomorrow_s_mistake_behind_a_large_plan() {
    let node = Node::builder().patient().start();
    let later = |number| {
        let promotion = node.promotion(&format!("later-{number}")).per_pin(1);
        promotion.starts_in_ms(100 * 3_600_000).body().to_string() + "\n"
    };
    let plan = node.scratch("plan.ndjson");
    fs::write(&plan, (0..10_001).map(later).collect::<String>()).expect("a file");
    node.cli(&["promo", "import", plan.to_str().expect("UTF-8"), "--yes"]).ok();
    let last = node.promotion("tomorrow").starts_in_ms(3_600_000);
    last.per_pin(1).price(100, 900).create();
    let found = line(&node.cli(&["check"]), "promotions");
    assert!(found.starts_with("FAILED promotions tomorrow costs more"), "{found}");
}

#[test]
fn check_warns_of_old_sold_out_promotions_until_they_have_an_end() {
    let node = Node::start();
    let sell_out = |id: &str, days_ago: i64| {
        let promotion = node.promotion(id).quantity(500);
        promotion.starts_in_ms(-days_ago * 86_400_000).create();
        node.grab(id, "alice").of(id, 500).granted();
        node.order(id).confirm().expect(200);
        line(&node.cli(&["check"]), "retention")
    };
    assert!(sell_out("old", 31).starts_with("ok"));
    assert!(sell_out("recent", 29).starts_with("ok"));
    let found = sell_out("older", 40);
    assert!(found.starts_with("warning retention old has no end"), "{found}");
    node.cli(&["promo", "update", "old", "--ends-at", "+1m"]).ok();
    assert!(line(&node.cli(&["check"]), "retention").starts_with("ok"));
}

#[test]
fn check_fails_for_a_node_that_lacks_the_public_routes() {
    let mut cluster =
        Cluster::of_one(Node::builder().env("QIANG_HTTP__AVAILABILITY_PUBLIC", "true"));
    cluster.add(2, "a");
    let expected =
        "FAILED settings the nodes differ in http.availability_public: [1] true, [2] false.";
    wait_until(Duration::from_mins(1), "the check fails", || {
        let checked = cluster.node(1).cli(&["check"]);
        let is_named =
            !checked.stdout.is_empty() && line(&checked, "settings").starts_with(expected);
        is_named.then_some(()).ok_or(checked.to_string())
    });
}

#[test]
fn check_fails_for_a_node_that_has_read_a_damaged_entry_and_is_still_ready() {
    let node = Node::builder()
        .patient()
        .env("QIANG_STORAGE__MEMTABLE_BYTES", "1048576")
        .env("QIANG_STORAGE__TAIL_BYTES_PER_GROUP", "65536")
        .env("QIANG_STORAGE__BLOCK_CACHE_BYTES", "1048576")
        .start();
    node.promotion("A").quantity(1_000_000).create();
    let mut ids = (0..).map(|number| format!("{number:0128}"));
    let table = wait_until(Duration::from_mins(1), "four tables are written", || {
        let grab = |id: String| node.grab(&id, &id).of("A", 1).body();
        let grabs: Vec<Value> = ids.by_ref().take(500).map(grab).collect();
        node.grab_batch(&grabs).expect(200);
        let files = fs::read_dir(node.data_dir().join("db")).expect("the database");
        let is_large = |file: &fs::DirEntry| file.metadata().is_ok_and(|it| it.len() > 300_000);
        let mut tables: Vec<_> = files.flatten().filter(is_large).map(|it| it.path()).collect();
        tables.retain(|path| path.extension().is_some_and(|it| it == "sst"));
        tables.sort();
        (tables.len() >= 4).then(|| tables[0].clone()).ok_or(format!("{tables:?}"))
    });
    assert!(line(&node.cli(&["check"]), "storage").starts_with("ok"));
    let file = fs::File::options().write(true).open(table).expect("the table");
    file.write_all_at(b"damage", 200_000).expect("a write");
    node.cli(&["changes", "-o", "json"]).exits(5);
    let found = line(&node.cli(&["check"]), "storage");
    assert!(found.starts_with("FAILED storage node 1"), "{found}");
    assert!(node.metric("qiang_storage_corrupt") > 0.5);
    assert_eq!(node.get("/readyz").status, 200);
}
