//! The habits of shop systems' exports.

use super::schedules::each;
use super::*;

const EXPORT: &str = "ID,SKU,Published,Stock,Sale price,Regular price,Date sale price ends\n\
    1,'7310,1,5,9,0.00,2127-11-10\n";

fn woocommerce(update: bool) -> SheetOptions {
    SheetOptions { saved: Mapping::built_in("woocommerce").unwrap(), update, ..options(&[]) }
}

fn terms(options: &SheetOptions) -> Value {
    let pointers = ["/sku_ids/0", "/price/original_cents", "/ends_at"];
    json!(pointers.map(|pointer| each(EXPORT, options, pointer)[0].clone()))
}

#[test]
fn an_apostrophe_a_zero_and_an_end_date_are_read_as_the_shop_means_them() {
    assert_eq!(terms(&woocommerce(false)), json!(["7310", null, MIDNIGHT]));
}

#[test]
fn a_promotion_that_cannot_be_updated_keeps_its_literal_terms() {
    let end = "2127-11-09T16:00:00.000Z";
    let read = |state: &str, update| {
        let mut options = woocommerce(update);
        assert!(sheet_with(EXPORT, &options).unwrap().lookups.contains("1"));
        let known = json!({"state": state, "sku_ids": ["'7310"], "ends_at": end,
            "price": {"original_cents": 0}});
        options.existing.insert("1".to_owned(), known);
        terms(&options)
    };
    assert_eq!(read("ended", true), json!(["'7310", 0, end]));
    assert_eq!(read("active", false), json!(["'7310", 0, end]));
    assert_eq!(read("active", true), json!(["7310", null, MIDNIGHT]));
}

#[test]
fn a_promotion_that_staff_have_ended_early_is_left_alone() {
    let mut options = woocommerce(true);
    let known =
        json!({"state": "ended", "sku_ids": ["'7310"], "ends_at": "2127-05-01T00:00:00.000Z"});
    options.existing.insert("1".to_owned(), known);
    assert_eq!(sheet_with(EXPORT, &options).unwrap().rows[0].outcome, Outcome::Ended);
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
