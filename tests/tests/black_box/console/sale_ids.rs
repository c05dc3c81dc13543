//! The ids of imported sales. Without an id column, a sale is its SKU and its start.

use std::path::Path;

use qiang_tests::{Browser, Node, Run};
use serde_json::{Value, json};

use crate::node::backup::restored;

const CONFIRMATION: &str = "I have reviewed these warnings";
const REPEATS: &str = "Has the SKU of a sale that has lost its row";
const ADD_START: &str = "Add the start to each ID";

/// A sheet whose rows are a SKU, and the day and the hour of its start in January 2099.
fn sheet(rows: &[(&str, u8, u8)]) -> String {
    let lines = rows
        .iter()
        .map(|(sku, day, hour)| format!("{sku},5,1,9,2099-01-{day} {hour}:00-{hour}:59\n"));
    format!("SKU,Qty,Limit,Price,Start\n{}", lines.collect::<String>())
}

/// Chooses a file, and states its time zone and its currency.
fn upload<'a>(page: &'a Browser, name: &str, sheet: &str) -> &'a Browser {
    page.upload(name, sheet.as_bytes())
        .fill("Time zone of the file", "Asia/Shanghai")
        .fill("Currency", "CNY")
}

/// Imports a sheet into the plan `week` with the command, and with its default ids.
fn import_with_command(node: &Node, sheet: &str) -> Run {
    let file = node.scratch("week.csv");
    std::fs::write(&file, sheet).expect("a scratch file");

    let flags = ["--plan", "week", "--time-zone", "Asia/Shanghai", "--currency", "CNY"];
    node.cli(&[&["promo", "import", &file.to_string_lossy()], &flags[..]].concat())
}

fn promotions(node: &Node) -> Value {
    node.get("/v1/promotions").expect(200)["promotions"].clone()
}

fn ids(node: &Node) -> Value {
    let promotions = promotions(node);
    let all = promotions.as_array().expect("a list");
    all.iter().map(|promotion| promotion["promotion_id"].clone()).collect()
}

#[test]
fn each_weeks_file_is_its_own_plan_so_a_correction_leaves_the_other_week_alone() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    page.open(&node, "sheet");
    upload(&page, "W02.csv", &sheet(&[("JAM", 12, 10), ("OAT", 12, 10), ("TEA", 12, 10)]));
    page.press("Create 3 promotions")
        .sees("under its ID in the preview, such as JAM-20990112-1000");
    page.press("Create").sees("3 created");

    upload(&page, "W03.csv", &sheet(&[("JAM", 19, 10), ("TEA", 19, 10)])).sees("2 to create");
    page.sees_in("Plan", "W03").does_not_see("belongs to the plan").does_not_see(ADD_START);
    page.press("Create 2 promotions").press("Create").sees("2 created");

    upload(&page, "W02.csv", &sheet(&[("JAM", 12, 14), ("OAT", 12, 10), ("TEA", 12, 10)]));
    page.press("Discard 1 sale").sees("JAM-20990112-1000").sees("edits by hand").sees("old ID");
    page.press("Discard").press("Create 1 promotion").press("Create").sees("1 created");

    upload(&page, "W02.csv", &sheet(&[("JAM", 12, 14), ("OAT", 12, 10)]));
    page.press("Discard 1 sale").press("Discard").sees("2 unchanged");
    let expected =
        ["JAM-20990112-1400", "JAM-20990119-1000", "OAT-20990112-1000", "TEA-20990119-1000"];
    assert_eq!(ids(&node), json!(expected));

    // The browser has filled in both settings, and they also apply without a plan.
    let mixed = sheet(&[("JAM", 19, 10), ("OAT", 12, 10), ("JAM", 12, 14)]);
    page.reload().open(&node, "sheet").upload("W02.csv", mixed.as_bytes());
    page.sees("belongs to the plan “W03”").press("Import without a plan").sees("3 unchanged");
    page.sees_in("Time zone of the file", "Asia/Shanghai").sees_in("Currency", "CNY");
}

#[test]
fn the_question_about_many_leftovers_is_on_the_first_screen_and_a_button_leads_to_it() {
    const IS_VISIBLE: &str = "const {top, bottom} = find('button', 'Discard 30 sales')
        .getBoundingClientRect(); return top >= 0 && bottom <= innerHeight";
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let skus: Vec<String> = (0..30).map(|number| format!("S{number}")).collect();
    let at = |hour| sheet(&skus.iter().map(|sku| (sku.as_str(), 12, hour)).collect::<Vec<_>>());
    import_with_command(&node, &at(10)).ok();

    page.open(&node, "sheet");
    upload(&page, "week.csv", &at(14)).press("Its next version").until(IS_VISIBLE);

    page.until("scrollTo(0, document.body.scrollHeight); return scrollY > innerHeight");
    page.press("First decide about 30 sales without a row").until(IS_VISIBLE);
}

#[test]
fn a_corrected_start_of_a_sale_with_orders_is_asked_about_even_after_its_stop() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let running = json!({"promotion_id": "JAM", "quantity": 5, "sku_ids": ["JAM"]});
    node.post_text("/v1/promotions/import?plan=week", &running.to_string());
    node.grab("o-1", "alice").of("JAM", 2).granted();

    page.open(&node, "sheet");
    upload(&page, "week.csv", &sheet(&[("JAM", 12, 10)])).press("Its next version").sees(REPEATS);
    page.press("Stop 1 sale").press("Stop").sees("Create 1 promotion");
    page.sees(REPEATS).sees("subtract their units").sees("old ID");

    page.press("Create 1 promotion").sees(REPEATS).sees(CONFIRMATION);
    page.until("return !front.querySelector('form').checkValidity()");
}

#[test]
fn a_leftover_that_is_stopped_is_not_offered_to_be_stopped() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let running = json!({"promotion_id": "JAM", "quantity": 5, "sku_ids": ["JAM"]});
    node.post_text("/v1/promotions/import?plan=week", &running.to_string());
    node.promotion_by_id("JAM").stop().expect(200);

    page.open(&node, "sheet");
    upload(&page, "week.csv", &sheet(&[("TEA", 12, 10)])).press("Its next version");
    page.sees("Keep 1 sale").does_not_see("Stop 1 sale");
}

#[test]
fn the_ids_stay_as_in_the_file_if_the_user_or_the_file_needs_that() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let jam = sheet(&[("JAM", 12, 10)]);
    page.open(&node, "sheet");

    upload(&page, "week.csv", &format!("{jam}TEA,5,1,9,\n")).sees("2 to create");
    page.sees("JAM SKU JAM").does_not_see("JAM-2099");

    let pooled = "SKU,Qty,Pools,Start\nHALL,9,,2099-01-12 10:00\nJAM,5,HALL,2099-01-12 10:00\n";
    upload(&page, "week.csv", pooled).sees("HALL SKU HALL").does_not_see("JAM-2099");

    upload(&page, "week.csv", &jam).sees("JAM-20990112-1000").fill("IDs", "file");
    page.sees("JAM SKU JAM").press("Create 1 promotion").press("Create").sees("1 created");

    // The browser remembers the choice, so a new start moves the sale.
    upload(&page, "week.csv", &sheet(&[("JAM", 12, 14)])).sees("Moves to another start");
    page.sees(ADD_START).press("Update 1 promotion").press(CONFIRMATION).press("Update");
    page.sees("1 updated").does_not_see("they need their own IDs");
    assert_eq!(ids(&node), json!(["JAM"]));
}

#[test]
fn an_id_with_another_start_can_get_its_start_whether_its_row_asks_or_is_refused() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let with_ids = |rows: &[(&str, u8, u8)]| sheet(rows).replace("SKU", "ID");
    import_with_command(&node, &with_ids(&[("jam", 12, 10), ("tea", 12, 10)])).ok();
    node.promotion("oat").create();
    node.grab("o-1", "alice").of("oat", 1).granted();
    page.open(&node, "sheet");

    upload(&page, "started.csv", &with_ids(&[("oat", 19, 10)]));
    page.sees("1 row with errors").sees("they need their own IDs");

    upload(&page, "same.csv", &with_ids(&[("jam", 12, 10), ("rye", 12, 10)]));
    page.sees("belongs to the plan “week”").does_not_see("they need their own IDs");
    upload(&page, "other.csv", &with_ids(&[("jam", 19, 10), ("rye", 19, 10)]));
    page.sees("belongs to the plan “week”").sees("they need their own IDs");

    // With their own ids, the rows no longer belong to the first week's plan.
    upload(&page, "next.csv", &with_ids(&[("jam", 19, 10), ("tea", 19, 10)]));
    page.sees("Moves to another start").sees_in("Plan", "week");
    page.press(ADD_START).sees("2 to create").sees_in("Plan", "next");
    page.press("Create 2 promotions").press("Create").sees("2 created");
    assert_eq!(ids(&node), json!(["jam", "jam-20990119-1000", "oat", "tea", "tea-20990119-1000"]));
}

#[test]
fn adding_the_start_to_the_ids_keeps_the_time_zone_and_the_currency() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    // The second file is readable as it is, so both settings come only from the first one's plan.
    let on = |day: u8| format!("ID,Qty,Price,Start\njam,5,9 CNY,2099-01-{day}T10:00:00+08:00\n");
    page.open(&node, "sheet");
    upload(&page, "I1.csv", &on(12)).press("Create 1 promotion").press("Create").sees("1 created");

    page.upload("I2.csv", on(19).as_bytes()).sees_in("Plan", "I1").press(ADD_START);
    page.sees("jam-20990119-1000").sees_in("Plan", "I2");
    page.sees_in("Time zone of the file", "Asia/Shanghai").sees_in("Currency", "CNY");
}

#[test]
fn the_start_in_the_ids_is_remembered_only_with_an_import_and_names_a_row_without_a_start() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let on = |day| sheet(&[("BUN", day, 10), ("EGG", day, 10)]);
    let with_now = |day| on(day) + "NOW,5,1,9,\n";
    page.open(&node, "sheet");
    upload(&page, "X1.csv", &with_now(12)).press("Create 3 promotions").press(CONFIRMATION);
    page.press("Create").sees("3 created");

    upload(&page, "X2.csv", &with_now(19)).sees("Every row then needs a start").sees("row 4");
    page.press(ADD_START).sees("1 row with errors");
    upload(&page, "X1.csv", &with_now(12)).sees("3 unchanged").does_not_see("no longer describes");

    upload(&page, "X2.csv", &on(19)).sees("2 to create").fill("IDs", "id,start");
    page.press("Create 2 promotions").press("Create").sees("2 created");
    upload(&page, "X3.csv", &with_now(26)).sees("Your saved mapping").sees("BUN-20990126-1000");
}

#[test]
fn the_command_and_the_console_share_a_plan_whichever_has_created_a_sale() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let both = sheet(&[("JAM", 12, 10), ("TEA", 12, 10)]);
    import_with_command(&node, &sheet(&[("JAM", 12, 10)])).ok();

    page.open(&node, "sheet");
    upload(&page, "week.csv", &both).press("Its next version").sees("1 unchanged · 1 to create");
    page.press("Create 1 promotion").press("Create").sees("1 created");

    import_with_command(&node, &both.replace(",9,", ",8,"))
        .fails_naming(0, &["0 created, 2 updated"]);
    assert_eq!(ids(&node), json!(["JAM", "TEA-20990112-1000"]));

    let moved = sheet(&[("JAM", 12, 10), ("TEA", 12, 14)]);
    import_with_command(&node, &moved).fails_naming(1, &["no longer in the sheet: TEA-2099"]);
}

/// The console of 0.10.0 has written `merged_plan.backup`. It imported `W02.csv` with JAM, TEA and
/// RICE for 12 January. It then took `W03.csv`, with JAM, TEA and OAT for 19 January, into the same
/// plan as new sales, and kept the first week. A correction moved TEA to the 20th, and staff moved
/// OAT by an hour.
#[test]
fn a_plan_in_which_an_earlier_release_has_merged_two_weeks_keeps_its_sales() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let backup = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/merged_plan.backup");
    let folder = tempfile::tempdir().expect("a temporary directory");
    let node = restored(&backup, &folder.path().join("data"));
    let until_six = |rows: &[(&str, u8, u8)]| sheet(rows).replace("10:59", "18:00");
    let before = promotions(&node);

    page.open(&node, "sheet");
    upload(&page, "W03.csv", &until_six(&[("JAM", 19, 10), ("TEA", 20, 10), ("OAT", 19, 10)]));
    page.sees("3 unchanged").sees_in("Plan", "W02").sees("without a row: JAM, RICE, TEA");
    page.does_not_see("no longer describes").does_not_see("Save plan");

    // The first week's sales are kept, so moving one of their rows leaves no leftover.
    upload(&page, "W02.csv", &until_six(&[("JAM", 12, 20), ("TEA", 12, 10), ("RICE", 12, 10)]));
    page.sees(REPEATS).sees("beside JAM 2099-01-12 10:00:00");
    page.press("Keep 3 sales").press("Keep").press("Create 1 promotion").sees(CONFIRMATION);
    assert_eq!(promotions(&node), before);
}

#[test]
fn a_sheet_that_has_followed_a_rescheduled_week_corrects_the_sale_of_the_right_day() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let week = |first: u8| sheet(&Vec::from_iter((first..first + 7).map(|day| ("MILK", day, 10))));
    page.open(&node, "sheet");
    upload(&page, "week.csv", &week(11)).press("Create 7 promotions").press("Create");
    page.sees("7 created");

    page.open(&node, "promotions").press("Select all").press("Reschedule");
    page.fill("Starts", "2099-01-12T10:00").press("Reschedule").sees("7 promotions");
    page.until("return !document.querySelector('dialog[open]')");

    page.open(&node, "sheet");
    let corrected = week(12).replace("9,2099-01-15", "4.90,2099-01-15");
    upload(&page, "week.csv", &corrected).sees("6 unchanged").does_not_see("no longer describes");
    page.press("Update 1 promotion").press("Update").sees("1 updated");

    let promotions = promotions(&node);
    let day_and_price = |sale: &Value| {
        let start = sale["starts_at"].as_str().expect("a start");
        format!("{} {}", &start[8..10], sale["price"]["promotion_cents"])
    };
    let sales: Vec<String> =
        promotions.as_array().expect("a list").iter().map(day_and_price).collect();
    assert_eq!(sales, ["12 900", "13 900", "14 900", "15 490", "16 900", "17 900", "18 900"]);
}

#[test]
fn keeping_a_sale_does_not_outdate_the_preview() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    import_with_command(&node, &sheet(&[("JAM", 12, 10)])).ok();

    // A new preview would ask about the kept sale, because it is on the same day.
    page.open(&node, "sheet");
    upload(&page, "week.csv", &sheet(&[("JAM", 12, 14)])).press("Its next version");
    page.press("Keep 1 sale").press("Keep").sees("1 sale kept");
    page.press("Create 1 promotion").press("Create").sees("1 created");
}

#[test]
fn the_template_needs_no_ids() {
    for (language, template, create) in
        [("en", "Download template", "Create 1 promotion"), ("zh", "下载模板", "创建 1 个活动")]
    {
        let Some(page) = Browser::with_language(language) else {
            return;
        };
        let node = Node::start();
        let headings = page.open(&node, "sheet").press(template).downloaded();

        let row = ",Jam,5,2099-01-12T10:00+08:00,2099-01-12T12:00+08:00,1,,,9 CNY,JAM";
        page.upload("week.csv", format!("{headings}{row}\n").as_bytes());
        page.sees("JAM-20990112-1000").sees(create);
    }
}

#[test]
fn a_sheet_in_another_time_zone_than_at_its_last_import_is_pointed_out() {
    const CAUSE: &str = "starts are about 7 hours later than at the plan’s last import";
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let week = sheet(&[("JAM", 12, 10), ("TEA", 13, 20)]);
    import_with_command(&node, &week).ok();

    page.open(&node, "sheet");
    upload(&page, "week.csv", &week).sees("2 unchanged").does_not_see("last import");
    page.fill("Time zone of the file", "Europe/Berlin");
    page.sees("no longer describes 2 sales").sees(CAUSE);
}
