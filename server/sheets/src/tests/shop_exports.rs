//! The habits of shop systems' exports.

use super::schedules::each;
use super::*;

const EXPORT: &str = "ID,SKU,Published,Stock,Sale price,Regular price,Date sale price ends\n\
    1,'7310,1,5,9,0.00,2127-11-10\n";

fn woocommerce() -> SheetOptions {
    SheetOptions { saved: Mapping::built_in("woocommerce").unwrap(), ..options(&[]) }
}

fn terms(row: &Row) -> Value {
    json!([row.term("sku_ids")[0], row.term("price")["original_cents"], row.term("ends_at")])
}

/// The export's row, after a dry run has refused it because of the promotion `known`.
fn after_conflict(code: &str, known: Value) -> Row {
    let mut sheet = sheet_with(EXPORT, &woocommerce()).unwrap();
    assert!(sheet.lookups.is_empty() && sheet.conflicts().is_empty());

    sheet.rows[0].refuse(code, "");
    assert!(sheet.conflicts().contains("1"));
    sheet.keep_literal_terms(&HashMap::from([("1".to_owned(), known)]));
    sheet.rows.remove(0)
}

#[test]
fn an_apostrophe_a_zero_and_an_end_date_are_read_as_the_shop_means_them() {
    let rows = sheet_with(EXPORT, &woocommerce()).unwrap().rows;
    assert_eq!(terms(&rows[0]), json!(["7310", null, MIDNIGHT]));
}

#[test]
fn a_promotion_that_cannot_be_updated_keeps_its_literal_terms() {
    let end = "2127-11-09T16:00:00.000Z";
    for (state, code) in [("ended", "ended"), ("active", "promotion_exists")] {
        let known = json!({"state": state, "sku_ids": ["'7310"], "ends_at": end,
            "price": {"original_cents": 0}});
        let row = after_conflict(code, known);
        assert!(row.is_pending());
        assert_eq!(terms(&row), json!(["'7310", 0, end]));
    }
}

#[test]
fn a_promotion_that_staff_have_ended_early_is_left_alone() {
    let known =
        json!({"state": "ended", "sku_ids": ["'7310"], "ends_at": "2127-05-01T00:00:00.000Z"});
    assert_eq!(after_conflict("ended", known).outcome, Outcome::Ended);
}

#[test]
fn an_id_keeps_its_apostrophe_only_if_that_promotion_exists() {
    let mut options = options(&[]);
    options.existing.insert("'2".to_owned(), json!({}));
    let file = "SKU,qty\n'1,5\n'2,5\n'90s,5\n";
    assert_eq!(each(file, &options, "/promotion_id"), json!(["1", "'2", "'90s"]));
    assert_eq!(each(file, &options, "/sku_ids/0"), json!(["1", "2", "'90s"]));
}

#[test]
fn a_two_digit_year_needs_a_stated_order() {
    let file = "id,qty,start\na,1,4/5/45 8:00\nb,1,4/25/2045 8:00\n";
    let start = |order| {
        let mut options = options(&[]);
        options.mapping.date_order = order;
        each(file, &options, "/starts_at")[0].clone()
    };
    assert_eq!(start(None), "unclear_time");
    assert_eq!(start(Some(DateOrder::MonthFirst)), "2045-04-05T00:00:00.000Z");
    assert_eq!(start(Some(DateOrder::DayFirst)), "2045-05-04T00:00:00.000Z");
}

#[test]
fn zero_is_no_limit_only_under_a_shops_heading() {
    let limit = |heading: &str| {
        let file = format!("id,qty,{heading}\na,1,0\n");
        each(&file, &options(&["per_order=C"]), "/limits/per_order")
    };
    assert_eq!(limit("max_cart_qty"), json!([null]));
    assert_eq!(limit("per_order"), json!(["zero_limit"]));
}
