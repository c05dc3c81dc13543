//! A sheet as a plan: adoption, other plans, moved sales, shared slots and backups. `plan_model.rs`
//! tests the rule itself.

use qiang_tests::{Node, rfc3339};
use serde_json::{Value, json};

use super::weekly::{ids, import};
use crate::node::backup::restored;

const PLAN: &str = "--plan weekly --id-from sku,start";

const SHEET: &str = "SKU,qty,price,start\nM,5,9,2127/11/11 10:00\nT,5,9,2127/11/11 10:00\n";

const MILK: &str = "M-21271111-1000";
const TEA: &str = "T-21271111-1000";

fn price(node: &Node, id: &str) -> Value {
    node.promotion_by_id(id).view()["price"]["promotion_cents"].clone()
}

fn raise_price(node: &Node, id: &str) {
    let change = json!({"price": {"promotion_cents": 9900, "currency": "CNY"}});
    node.promotion_by_id(id).patch(&change).expect(200);
}

#[test]
fn the_first_import_asks_before_it_changes_what_it_adopts() {
    let node = Node::start();
    import(&node, SHEET, "").ok();
    raise_price(&node, "M");
    import(&node, SHEET, PLAN).fails_naming(2, &["promotion M is adopted by the plan", "--yes"]);
    assert_eq!(price(&node, "M"), 9900);
    import(&node, SHEET, &format!("{PLAN} --yes")).fails_naming(0, &["0 created, 1 updated"]);
    assert_eq!(price(&node, "M"), 900);

    // The unchanged row was adopted too, under the id that it had.
    node.cli(&["promo", "discard", "T", "--yes"]).ok();
    import(&node, SHEET, PLAN).fails_naming(0, &["T was discarded or deleted"]);
    assert_eq!(ids(&node), json!(["M"]));
}

#[test]
fn a_plan_cannot_change_or_prune_the_sales_of_another() {
    let node = Node::start();
    import(&node, SHEET, PLAN).ok();
    let (other, tea) =
        (PLAN.replace("weekly", "tea"), SHEET.replace("M,5,9,2127/11/11 10:00\n", ""));
    let advice = ["belongs to the plan weekly", "--plan weekly", "--keep"];
    import(&node, &tea, &other).fails_naming(1, &advice);
    let prune = json!({"action": "prune", "promotion_ids": [TEA]});
    assert_eq!(node.post("/v1/plans/tea", &prune).expect(200)["skipped"], json!([TEA]));

    let milk = SHEET.replace("T,5,9,2127/11/11 10:00\n", "");
    import(&node, &milk, &format!("{PLAN} --keep")).ok();
    import(&node, &tea, &other).fails_naming(0, &["the plan adopts: 1"]);
    import(&node, &milk, &format!("{PLAN} --prune")).ok();
    assert_eq!(ids(&node), json!([MILK, TEA]));
    import(&node, &milk, "--prune").fails_naming(2, &["need --plan"]);
}

#[test]
fn a_row_can_follow_a_moved_sale_and_another_can_take_its_slot() {
    let node = Node::start();
    import(&node, SHEET, PLAN).ok();
    let later = json!({"starts_at": "2127-11-12T02:00:00.000Z"});
    node.promotion_by_id(MILK).patch(&later).expect(200);
    let followed = SHEET.replacen("11/11", "11/12", 1);
    for sheet in [SHEET, &followed] {
        import(&node, sheet, PLAN).fails_naming(0, &["2 there already"]);
    }
    let both = followed + "M,7,9,2127/11/11 10:00\n";
    import(&node, &both, PLAN).fails_naming(0, &["1 created, 0 updated"]);
    import(&node, &both, PLAN).fails_naming(0, &["3 there already"]);
    assert_eq!(ids(&node), json!([MILK, format!("{MILK}-2"), TEA]));
    assert_eq!(node.promotion_by_id(MILK).view()["starts_at"], later["starts_at"]);
}

#[test]
fn shared_slots_move_within_their_pool_and_are_pruned_with_it() {
    let node = Node::start();
    let sheet = "SKU,qty,start date,time\nM,3,2127/11/11,10:00-12:00;20:00-22:00\n";
    let flags = "--plan weekly --slots shared --prune";
    import(&node, sheet, flags).fails_naming(0, &["3 created"]);
    let moved = sheet.replace("10:00-12:00", "14:00-16:00");
    let run = import(&node, &moved, flags);
    run.fails_naming(0, &["1 discarded", "1 created, 1 updated"]);
    assert!(!run.stderr.contains("--id-from"), "{run}");
    import(&node, &moved, flags).fails_naming(0, &["3 there already"]);
    let pool = format!("{MILK}-pool");
    assert_eq!(node.promotion_by_id("M-21271111-1400").view()["pools"], json!([pool]));
    let prune = json!({"action": "prune", "promotion_ids": [pool]});
    assert_eq!(node.post("/v1/plans/weekly", &prune).expect(200)["skipped"], json!([pool]));
    import(&node, &moved.replace("11/11", "11/18"), flags)
        .fails_naming(0, &["3 discarded", "3 created"]);
}

#[test]
fn following_the_advice_takes_a_slot_out_of_its_pool() {
    let node = Node::start();
    let week = "SKU,qty,start date,end date,time\nM,3,2127/11/11,2127/11/12,10:00-12:00\n";
    let flags = "--plan weekly --slots shared --prune";
    let advice = ["once without this row"];
    import(&node, week, flags).ok();
    import(&node, week, &flags.replace("shared", "each")).fails_naming(1, &advice);
    let first_day = week.replace("11/12", "11/11");
    let split = format!("{first_day}M,4,2127/11/12,2127/11/12,10:00-12:00\n");
    import(&node, &split, flags).fails_naming(1, &advice);
    import(&node, &first_day, flags).fails_naming(0, &["1 discarded"]);
    import(&node, &split, flags).fails_naming(0, &["2 created"]);
}

/// A sheet with one slot on each of these days.
fn days(first: u8, last: u8) -> String {
    format!("SKU,qty,start date,end date,time\nM,3,2127/11/{first},2127/11/{last},10:00-12:00\n")
}

#[test]
fn a_pool_stays_open_for_its_kept_slots() {
    let node = Node::start();
    let flags = "--plan weekly --slots shared";
    import(&node, &days(11, 13), flags).ok();
    for choice in ["--keep", "", "--prune"] {
        import(&node, &days(12, 12), &format!("{flags} {choice}")).ok();
        let pool = node.promotion_by_id(&format!("{MILK}-pool")).view();
        assert_eq!(pool["starts_at"], "2127-11-11T02:00:00.000Z");
        assert_eq!(pool["ends_at"], "2127-11-13T04:00:00.000Z");
    }
}

#[test]
fn following_the_advice_adds_slots_after_their_pool_was_discarded() {
    let node = Node::start();
    let flags = "--plan weekly --slots shared";
    import(&node, &days(11, 11), flags).ok();
    for id in [MILK, &format!("{MILK}-pool")] {
        node.cli(&["promo", "discard", id, "--yes"]).ok();
    }
    import(&node, &days(11, 12), flags).fails_naming(1, &["a row of their own"]);
    let split = days(11, 11) + "M,3,2127/11/12,2127/11/12,10:00-12:00\n";
    import(&node, &split, flags).fails_naming(0, &["2 created"]);
}

#[test]
fn the_first_import_asks_about_a_sale_whose_row_has_moved() {
    let node = Node::start();
    import(&node, SHEET, "--id-from sku,start").ok();
    let moved = SHEET.replacen("10:00", "14:00", 1);
    import(&node, &moved, PLAN).fails_naming(2, &[&format!("discard {MILK}"), "--yes"]);
    assert_eq!(ids(&node), json!([MILK, TEA]));
    node.cli(&["promo", "discard", MILK, "--yes"]).ok();
    import(&node, &moved, PLAN).fails_naming(0, &["1 created"]);
}

#[test]
fn a_past_row_leaves_its_id_to_a_coming_one() {
    let node = Node::start();
    let past = "SKU,qty,start,end\nM,3,2020/11/11 10:00,2020/11/11 12:00\n";
    let both = format!("{past}M,5,2127/11/11 10:00,2127/11/11 12:00\n");
    import(&node, &both, "--plan weekly").fails_naming(0, &["1 created"]);
    import(&node, &both, "--plan weekly").fails_naming(0, &["0 updated, 1 there already"]);
    import(&node, past, "--plan weekly").fails_naming(1, &["no longer describes 1 "]);
}

#[test]
fn a_restored_cluster_remembers_the_plan_of_a_saved_mapping() {
    let node = Node::start();
    let [mapping, backup] = ["plan.json", "backup"].map(|name| node.scratch(name));
    import(&node, SHEET, &format!("{PLAN} --save-mapping {}", mapping.display())).ok();
    raise_price(&node, MILK);
    node.cli(&["promo", "discard", TEA, "--yes"]).ok();
    node.cli(&["backup", &backup.to_string_lossy()]).ok();
    let copy = restored(&backup, &node.scratch("copy"));
    let flags = format!("--mapping {}", mapping.display());
    import(&copy, SHEET, &flags).fails_naming(0, &["0 created, 0 updated"]);
    let preview = import(&copy, &SHEET.replace(",9,", ",8,"), &format!("{flags} --yes"));
    preview.fails_naming(0, &["overrides an edit by hand of sale price"]);
    assert_eq!((ids(&copy), price(&copy, MILK)), (json!([MILK]), json!(800)));
}

#[test]
fn every_page_of_a_plan_is_read() {
    let node = Node::start();
    let line = |number| format!(r#"{{"promotion_id":"P{number}","quantity":1}}"#);
    let lines: Vec<String> = (0..300).map(line).collect();
    node.post_text("/v1/promotions/import?plan=weekly", &lines.join("\n"));
    assert!(node.get("/v1/plans/weekly").json()["next"].is_string());
    import(&node, SHEET, PLAN).fails_naming(1, &["no longer describes 300 "]);
}

#[test]
fn promotions_are_listed_by_time_and_text() {
    let node = Node::start();
    let sheet = "id,SKU,title,qty,start,end\n\
        a,X1,Äpfel,1,2127/11/1 8:00,2127/11/2 8:00\nb,X2,Tea,1,2127/11/2 8:00,\n";
    import(&node, sheet, "").ok();
    for (query, expected) in [
        ("from=2127-11-02T00:00:00Z", "b"),
        ("to=2127-11-02T00:00:00Z", "a"),
        ("from=2127-11-01T12:00:00Z&to=2127-11-02T12:00:00Z", "ab"),
        ("search=%C3%A4PF", "a"),
        ("search=x2", "b"),
        ("search=tea&sku_id=X1", ""),
    ] {
        let page = node.get(&format!("/v1/promotions?{query}")).expect(200);
        let found = page["promotions"].as_array().expect("a list").iter();
        let found: String = found.filter_map(|own| own["promotion_id"].as_str()).collect();
        assert_eq!(found, expected, "{query}");
    }
}

#[test]
fn a_plan_stores_the_year_of_a_row_until_the_row_is_removed() {
    let node = Node::start();
    let marks = || -> Vec<String> {
        let listed = node.get("/v1/plans/weekly").json();
        let all = listed["promotions"].as_array().expect("a list").iter();
        let all = all.filter_map(|own| own["promotion_id"].as_str());
        all.filter(|id| id.starts_with("year:")).map(str::to_owned).collect()
    };
    let act = |action: &str, id: &str| {
        let body = json!({"action": action, "promotion_ids": [id]});
        node.post("/v1/plans/weekly", &body).expect(200)["skipped"].clone()
    };
    // A fixed day would be a coming, a running or a past sale, depending on today's date.
    let soon = rfc3339(30 * 86_400_000);
    let [month, day] = [&soon[5..7], &soon[8..10]].map(|part| part.trim_start_matches('0'));
    let sheet = format!("{SHEET}R,5,9,{month}月{day}日\n");
    let flags = format!("{PLAN} --prune");
    let path = "/v1/sheets/preview?time_zone=UTC&currency=CNY&plan=weekly";
    let preview = node.post_text(path, &sheet).expect(200);
    let mark = preview["plan"]["new_years"][0].as_str().expect("a year mark").to_owned();
    import(&node, &sheet, &flags).ok();
    assert_eq!(marks(), [mark.as_str()]);
    let older = format!("{}2020", &mark[..mark.len() - 4]);
    assert_eq!(act("forget", &mark), json!([]));
    assert_eq!(act("remember", &older), json!([]));
    assert_eq!(act("remember", "other"), json!(["other"]));
    import(&node, &sheet, &flags).fails_naming(0, &["past and ignored: 4.", "0 created"]);
    assert_eq!(marks(), [older]);
    import(&node, SHEET, &flags).ok();
    assert_eq!(marks().pop(), None);
}

#[test]
fn a_sale_whose_row_is_filtered_out_stops_the_import_until_it_is_kept_or_stopped() {
    let export = "ID,SKU,Published,Stock,Sale price,Regular price,Name,Date sale price starts,\
        Date sale price ends\n7,M,1,5,9,12,,,\n8,T,1,5,8,12,,,\n";
    let emptied = export.replace(",9,", ",,");
    let question = ["promotion 7 stays on sale, although its row is filtered out", "--keep"];
    let node = Node::start();
    let flags = "--plan shop --mapping woocommerce --currency USD --strict --prune";
    import(&node, export, flags).ok();

    import(&node, &emptied, &format!("{flags} --yes")).fails_naming(2, &question);
    assert_eq!(node.promotion_by_id("7").state(), "active");
    let path = "/v1/sheets/preview?plan=shop&mapping=woocommerce&currency=USD&strict=true";
    let preview = node.post_text(path, &emptied).expect(200);
    assert_eq!(preview["questions"][0]["code"], "filtered_out");
    let plan = &preview["plan"];
    assert_eq!([&plan["filtered_sales"], &plan["leftovers"]], [&json!(["7"]), &json!([])]);

    // A sale stays kept only until a sheet describes it again.
    import(&node, &emptied, &format!("{flags} --keep")).ok();
    import(&node, &emptied, flags).ok();
    import(&node, export, flags).ok();
    import(&node, &emptied, flags).fails_naming(2, &question);

    let without_plan = "--mapping woocommerce --currency USD --update";
    import(&node, &emptied, without_plan).fails_naming(2, &question);
    import(&node, &emptied, &format!("{without_plan} --keep")).ok();

    node.cli(&["promo", "stop", "7", "--yes"]).ok();
    import(&node, &emptied, flags).ok();
    import(&node, &emptied, without_plan).ok();
}

#[test]
fn a_kept_sale_is_named_and_is_left_over_again_after_a_sheet_has_described_it() {
    let node = Node::start();
    let milk = SHEET.replace("T,5,9,2127/11/11 10:00\n", "");
    import(&node, SHEET, PLAN).ok();
    import(&node, &milk, &format!("{PLAN} --keep")).ok();
    import(&node, &milk, PLAN).fails_naming(0, &[&format!("without a row: {TEA}")]);

    import(&node, SHEET, PLAN).ok();
    import(&node, &milk, PLAN).fails_naming(1, &["no longer describes 1 "]);
}

/// A sale that is running, and a sheet in which its SKU is corrected.
const RUNNING: &str = "SKU,qty,price,start,end\nL1,5,9,2020/11/11 10:00,2127/11/11 10:00\n";
const CORRECTED: &str = "SKU,qty,price,start,end\nL01,5,9,2020/11/11 10:00,2127/11/11 10:00\n";

#[test]
fn following_the_advice_corrects_the_sku_of_a_running_sale() {
    let node = Node::start();
    let id = "L1-20201111-1000";
    import(&node, RUNNING, &format!("{PLAN} --yes")).ok();

    let advice = ["stock would double", &format!("promo update {id} --skus"), "then import"];
    import(&node, CORRECTED, PLAN).fails_naming(1, &advice);
    for flag in ["--prune", "--keep"] {
        import(&node, CORRECTED, &format!("{PLAN} {flag}")).fails_naming(2, &advice);
    }
    let path = "/v1/sheets/preview?time_zone=%2B08:00&currency=CNY&plan=weekly&id_from=sku,start";
    let preview = node.post_text(path, CORRECTED).expect(200);
    assert_eq!(preview["plan"]["leftovers"][0]["sku_correction"], "update");

    node.cli(&["promo", "update", id, "--skus", "L01"]).ok();
    for _ in 0..2 {
        import(&node, CORRECTED, PLAN).fails_naming(0, &["0 created"]);
    }
    assert_eq!(ids(&node), json!([id]));
}

#[test]
fn a_corrected_start_of_a_running_sale_is_asked_about_until_that_sale_is_discarded() {
    let node = Node::start();
    let id = "L1-20201111-1000";
    import(&node, RUNNING, &format!("{PLAN} --yes")).ok();
    node.promotion_by_id(id).stop().expect(200);

    let moved = "SKU,qty,price,start,end\nL1,5,9,2127/11/11 14:00,2127/11/18 12:00\n";
    let question = ["stock may be offered twice", &format!("promo discard {id}"), "--yes"];
    for flag in ["--prune", "--keep"] {
        import(&node, moved, &format!("{PLAN} {flag}")).fails_naming(2, &question);
    }
    assert_eq!(ids(&node), json!([id]));

    node.cli(&["promo", "discard", id, "--yes"]).ok();
    import(&node, moved, PLAN).fails_naming(0, &["1 created"]);
}

#[test]
fn a_corrected_start_is_asked_about_on_the_day_on_which_its_sale_has_reached_its_planned_end() {
    const MINUTE_MS: i64 = 60_000;
    let node = Node::start();
    let utc_hour: i8 = rfc3339(0)[11..13].parse().expect("an hour");
    let noon_zone = format!("--time-zone={:+03}:00", 12 - utc_hour);
    let import = |rows: &str, flag: &str| {
        let file = super::saved(&node, format!("SKU,qty,start,end\n{rows}"));
        let flags = PLAN.split(' ').chain([noon_zone.as_str(), flag]);
        node.cli(&["promo", "import", &file].into_iter().chain(flags).collect::<Vec<_>>())
    };

    let now = |minutes: i64| format!("{}Z", &rfc3339(minutes * MINUTE_MS)[..19]);
    let start = now(-60);
    import(&format!("M,5,{start},{}\nT,5,{start},{}\n", now(60), now(60)), "--yes").ok();
    let id = ids(&node)[0].as_str().expect("an id").to_owned();
    node.grab("o-1", "alice").of(&id, 2).granted();
    let over = format!("M,5,{start},{}\nT,5,{start},{}\n", now(-1), now(-1));
    import(&over, "--yes").fails_naming(0, &["2 updated"]);
    assert_eq!(node.get("/v1/plans/weekly").json()["promotions"], json!([]));

    let later = |sku: &str, minutes| format!("{sku},5,{},{}\n", now(minutes), now(minutes + 60));
    import(&later("M", 120), "--strict").fails_naming(2, &["stock may be offered twice", &id]);

    let day = 24 * 60;
    for rows in [over + &later("M", 120), later("T", 120), later("M", day), later("M", 7 * day)] {
        let run = import(&rows, "--dry-run");
        run.fails_naming(0, &[]);
        assert!(!run.stderr.contains("question:"), "{rows}: {run}");
    }
}

#[test]
fn a_sku_that_is_the_whole_id_is_corrected_only_in_the_sale() {
    let node = Node::start();
    import(&node, RUNNING, "--plan weekly --yes").ok();

    let advice = ["stock would double", "promo update L1 --skus", "keep the old SKU"];
    import(&node, CORRECTED, "--plan weekly").fails_naming(1, &advice);

    node.cli(&["promo", "update", "L1", "--skus", "L01"]).ok();
    import(&node, RUNNING, "--plan weekly").fails_naming(0, &["0 created, 0 updated"]);
    assert_eq!(node.promotion_by_id("L1").view()["sku_ids"], json!(["L01"]));

    // Other goods may really take the slot.
    import(&node, CORRECTED, "--plan weekly --prune --yes").fails_naming(0, &["1 created"]);
}

#[test]
fn a_corrected_sku_is_asked_about_after_its_sale_was_kept() {
    let node = Node::start();
    import(&node, RUNNING, &format!("{PLAN} --yes")).ok();
    import(&node, "SKU,qty,price,start,end\n", &format!("{PLAN} --keep")).ok();
    import(&node, CORRECTED, PLAN).fails_naming(2, &["stock would double", "beside L1-2020"]);
}

#[test]
fn without_a_start_only_the_same_price_suggests_a_corrected_sku() {
    let node = Node::start();
    import(&node, "SKU,qty,price\nA,5,9\nB,6,9\nC,7,8\n", "--plan weekly").ok();
    let warnings = |rows: &str| -> Vec<String> {
        let run =
            import(&node, &format!("SKU,qty,price\n{rows}"), "--plan weekly --prune --dry-run");
        run.ok();
        let details = run.stderr.lines().filter(|line| line.contains(", beside "));
        details.map(|line| line.replace("at once without an end", "…")).collect()
    };

    assert_eq!(warnings("X,5,7\n"), [""; 0]);
    assert_eq!(warnings("X,5,8\n"), ["  X: …, beside C (…)"]);
    assert_eq!(warnings("X,6,9\n"), ["  X: …, beside A (…), beside B (…)"]);
    assert_eq!(warnings("X,7,8\nY,7,8\n"), ["  X: …, beside C (…)", "  Y: …, beside C (…)"]);
}

#[test]
fn correcting_every_sku_of_a_sheet_without_starts_doubles_nothing_unasked() {
    let node = Node::start();
    let sheet = |skus: &[&str]| format!("SKU,qty,price\n{},5,9\n", skus.join(",5,9\n"));
    import(&node, &sheet(&["A", "B"]), "--plan weekly").ok();

    // Sales that still have their rows do not count.
    import(&node, &sheet(&["A", "B", "C"]), "--plan weekly").ok();

    import(&node, &sheet(&["0A", "0B", "0C"]), "--plan weekly --prune")
        .fails_naming(2, &["each of 3 promotions may be an earlier sale"]);
}

#[test]
fn with_a_start_several_alike_rows_still_suggest_a_corrected_sku() {
    let node = Node::start();
    import(&node, RUNNING, &format!("{PLAN} --yes")).ok();

    let sheet = format!("{CORRECTED}T,5,9,2020/11/11 10:00,2127/11/11 10:00\n");
    import(&node, &sheet, PLAN).fails_naming(1, &["each of 2 promotions may be an earlier sale"]);
}

#[test]
fn next_weeks_sale_needs_only_keep_while_this_weeks_is_running() {
    let node = Node::start();
    import(&node, RUNNING, &format!("{PLAN} --yes")).ok();

    let next_week = "SKU,qty,price,start,end\nL1,5,9,2127/11/18 10:00,2127/11/18 12:00\n";
    let question = ["stock may be offered twice", "on other days, add --keep"];
    import(&node, next_week, &format!("{PLAN} --prune")).fails_naming(2, &question);

    // The flag answers no other question.
    let flags = format!("{PLAN} --keep");
    import(&node, &next_week.replace(",9,", ",0,"), &flags).fails_naming(2, &["is free"]);
    import(&node, next_week, &flags).fails_naming(0, &["1 kept", "1 created"]);
}

#[test]
fn a_sheet_in_another_time_zone_than_at_its_last_import_is_pointed_out() {
    let warning = "starts are about 7h earlier than at the plan's last import";
    // Summer time makes the second difference 6 hours.
    let sheet = "SKU,qty,start\nM,5,2127/1/11 10:00\nT,5,2127/7/11 10:00\n";
    let node = Node::start();

    for (flags, code) in [(PLAN, 1), ("--plan other", 2)] {
        let sheet = sheet.replace(",5,", &format!("{code},5,"));
        let file = super::saved(&node, &sheet);
        let arguments = ["promo", "import", &file, "--time-zone=Europe/Berlin"].into_iter();
        node.cli(&arguments.chain(flags.split(' ')).collect::<Vec<_>>()).ok();

        import(&node, &sheet, flags).fails_naming(code, &[warning, "check the time zone"]);
    }
}
