//! The same goods go on sale again: ids with a start, time slots, and undoing a mistake.

use qiang_tests::{Node, Run, audit};
use serde_json::{Value, json};

use super::{MIDNIGHT, saved};

#[track_caller]
pub(super) fn import(node: &Node, sheet: &str, flags: &str) -> Run {
    let file = saved(node, sheet);
    let arguments = ["promo", "import", &file, "--time-zone", "+08:00"].into_iter();
    let currency = if flags.contains("--currency") { None } else { Some("--currency=CNY") };
    node.cli(&arguments.chain(currency).chain(flags.split_whitespace()).collect::<Vec<_>>())
}

pub(super) fn ids(node: &Node) -> Value {
    let listed = node.get("/v1/promotions").json();
    let promotions = listed["promotions"].as_array().expect("a list").iter();
    promotions.map(|own| own["promotion_id"].clone()).collect()
}

#[test]
fn a_sku_sells_again_and_a_row_with_its_sku_and_start_is_the_existing_promotion() {
    let node = Node::start();
    let sheet = |rows: &[(u8, u8)], price: u8| {
        let row = |(day, hour)| format!("M,5,{price},2127/11/{day} {hour}:00-23:00\n");
        let rows: Vec<String> = rows.iter().copied().map(row).collect();
        format!("SKU,qty,price,period\n{}", rows.concat())
    };
    import(&node, &sheet(&[(11, 10)], 9), "").ok();
    let both_choices = ["to move or correct", "--plan NAME", "--id-from sku,start"];
    import(&node, &sheet(&[(18, 10)], 9), "").fails_naming(1, &both_choices);
    let weeks = [(11, 10), (18, 10)];
    import(&node, &sheet(&weeks, 9), "").fails_naming(1, &["several times, add --id-from"]);

    let mapping = node.scratch("plan.json");
    let flags = format!("--id-from sku,start --save-mapping {}", mapping.display());
    import(&node, &sheet(&weeks, 9), &flags).fails_naming(0, &["1 created, 1 there already"]);
    let flags = format!("--mapping {} --update", mapping.display());
    import(&node, &sheet(&weeks, 8), &flags).fails_naming(0, &["0 created, 2 updated"]);
    assert_eq!(ids(&node), json!(["M", "M-21271118-1000"]));
    assert_eq!(node.promotion_by_id("M").view()["price"]["promotion_cents"], 800);

    let path = "/v1/sheets/preview?time_zone=%2B08:00&currency=CNY&id_from=sku,start";
    let preview = node.post_text(path, &sheet(&[(11, 10), (18, 20), (19, 20)], 9));
    let rows = &preview.expect(200)["rows"];
    assert_eq!(rows[0]["promotion"]["promotion_id"], "M");
    assert_eq!(rows[1]["overlaps"], json!(["M-21271118-1000"]));
    assert_eq!(rows[2]["warnings"], json!(["no_limit_per_pin"]));

    node.cli(&["promo", "delete", "M", "--yes"]).ok();
    import(&node, &sheet(&weeks, 8), &flags).fails_naming(1, &["deleted"]);
}

#[test]
fn a_row_in_a_vacated_slot_does_not_replace_the_moved_sale() {
    let node = Node::start();
    let flags = "--id-from sku,start --update";
    let first = "SKU,qty,start\nM,5,2127/11/2 10:00\n";
    import(&node, first, flags).ok();
    let id = "M-21271102-1000";
    let later = json!({"starts_at": MIDNIGHT});
    node.promotion_by_id(id).patch(&later).expect(200);
    import(&node, first, flags).fails_naming(1, &["differs from the start of", id]);
    let both = format!("{first}M,7,2127/11/11 00:00\n");
    import(&node, &both, &format!("{flags} --skip-bad"))
        .fails_naming(0, &["0 created, 1 updated", "1 refused"]);
    assert_eq!(ids(&node), json!([id]));
    assert_eq!(node.promotion_by_id(id).view()["starts_at"], MIDNIGHT);
    assert_eq!(node.promotion_by_id(id).remaining(), 7);
}

#[test]
fn the_slots_of_a_row_share_its_quantity_through_a_pool() {
    let node = Node::start();
    let sheet =
        "SKU,qty,start date,end date,time\nM,3,2127/11/11,2127/11/12,10:00-12:00;20:00-22:00\n";
    import(&node, sheet, "").fails_naming(1, &["add --slots each"]);
    import(&node, sheet, "--slots shared").fails_naming(0, &["5 created"]);
    import(&node, sheet, "--slots shared --update").fails_naming(0, &["5 there already"]);
    import(&node, sheet, "--slots each --update").fails_naming(1, &["shares the quantity of"]);
    let more = sheet.replace("M,3", "M,4");
    let preview = import(&node, &more, "--slots shared --update --dry-run");
    let change = "quantity 3 → 4 (M-21271112-2000)";
    assert!(preview.stdout.contains(change), "{}", preview.stdout);
    let trimmed = sheet.replace("10:00-12:00;", "");
    import(&node, &trimmed, "--slots shared --update").fails_naming(1, &["would get a new pool"]);
    let slots = ["M-21271111-1000", "M-21271112-2000"];
    for id in slots.into_iter().chain(["M-21271111-1000-pool"]) {
        let start_now = json!({"starts_at": null});
        node.promotion_by_id(id).patch(&start_now).expect(200);
    }
    node.grab("o-1", "ann").of(slots[0], 2).granted();
    node.grab("o-2", "bob").of(slots[1], 2).refused(409, "sold_out");
}

#[test]
fn a_sale_that_started_by_mistake_is_moved_or_discarded_until_it_has_an_order() {
    let mut node = Node::start();
    let sheet = "SKU,qty,Promo Start Date\nA,5,2127-11-11\nB,5,2127-11-11\nC,5,2127-11-11\n";
    let lead = "column C (Promo Start Date) looks like start_date";
    import(&node, sheet, "").fails_naming(2, &[lead, "--accept-suggestions"]);
    import(&node, sheet, "--ignore-column C").ok();
    node.grab("o-1", "ann").of("C", 1).granted();
    node.cli(&["promo", "discard", "B", "--yes"]).ok();
    assert_eq!(node.promotion_by_id("B").response().status, 404);
    let sold = node.post_text("/v1/promotions/C/discard", "");
    sold.refused(409, "promotion_in_use");

    let corrected = import(&node, sheet, "--accept-suggestions --update --skip-bad --yes");
    corrected.fails_naming(0, &["1 created, 1 updated", "1 refused"]);
    node.kill();
    node.restart();
    for id in ["A", "B"] {
        assert_eq!(node.promotion_by_id(id).view()["starts_at"], MIDNIGHT);
        node.grab("o-2", "bob").of(id, 1).refused(409, "not_started");
    }
    let trail = node.get("/v1/audit?promotion_id=B");
    assert_eq!(trail.text.matches("promotion.deleted").count(), 1, "{trail}");
    node.cli(&["flows", "verify"]).ok();
    audit(&node);
}

#[test]
fn a_shops_export_does_not_subtract_the_sold_units_again() {
    let node = Node::start();
    let headings = "Variant SKU,Variant Inventory Qty,Status,Title,Price,Compare-at price";
    let remaining_after = |stock: u8| {
        let sheet = format!("{headings}\nT,{stock},active,Tee,9,\n");
        let flags = "--mapping shopify --column quantity=B --currency USD --update";
        import(&node, &sheet, flags).fails_naming(0, &["read as the current stock"]);
        node.promotion_by_id("T").remaining()
    };
    assert_eq!(remaining_after(45), 45);
    node.grab("o-1", "ann").of("T", 20).granted();
    node.order("o-1").confirm().expect(200);
    assert_eq!([45, 25, 25, 30, 10].map(remaining_after), [25, 25, 25, 30, 10]);
}
