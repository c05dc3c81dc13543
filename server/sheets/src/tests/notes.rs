//! Content that is not read gets a warning, and stops the import only if it states a unit.

use serde_json::json;

use super::{SheetOptions, VISITS, first, options, rows, sheet, sheet_with, unread, warnings};
use crate::warnings::Warning;

const HEADINGS: &str = "活动编号,数量,开始时间,原价,活动价";
const ROW: &str = "a,100,2127/11/11 20:00,59,39";

/// The note above and below a table, each with its cell.
fn placed(note: &str) -> [(String, &'static str); 2] {
    [(format!("{note}\n{HEADINGS}\n{ROW}\n"), "A1"), (format!("{HEADINGS}\n{ROW}\n{note}\n"), "A3")]
}

#[test]
fn a_note_with_a_unit_currency_discount_or_zone_that_is_not_applied_stops_the_import() {
    let notes = "双十一秒杀（金额单位：分）|所有价格以分为单位|单位：万件|单位：打|All prices in USD|\
        Amounts in cents|Prices in pence|Quantities in dozens|价格为美元|以下时间均为美东时间|Times are UTC|\
        Times in Europe/Paris|Spring in EUR|时区：UTC+05:30|全场8折|全场八五折|折扣：0.8|下单立减 ¥30|半价|Everything 10% OFF|$5 off|10% discount";
    for (file, cell) in notes.split('|').flat_map(placed) {
        assert_eq!(first(&file, &[]), cell, "{file}");
        assert_eq!(unread(&file, &[&format!("!{cell}")]), [""], "{file}");
    }
    assert_eq!(first(&format!("{HEADINGS},单位：分\n{ROW}"), &[]), "F1 F1");
}

#[test]
fn any_other_note_gets_a_warning_with_its_text() {
    let notes = "Week 46 deals|小米14新品首发秒杀|3C数码专场|周五会员日秒杀|千元机专场|Made in Japan|\
        双十一秒杀（单位：元）|时间均为北京时间（UTC+8）|填报单位：华东分公司|11月11日 20点场 目标100万元|\
        每人限购2件|活动截止：2127-11-11 22:00|全场6.6折|立减20|Up to 70% off|5折起|满100减30|双11折扣活动|\
        三折叠手机专场|Kick-off for 2 offices|Free shipping over 99 USD|All prices are in CNY";
    for note in notes.split('|') {
        for (file, cell) in placed(note) {
            assert_eq!(unread(&file, &[]), [format!("{cell} {note}")]);
            assert_eq!(warnings(&file), [Warning::UnreadNote], "{file}");
        }
    }
    let cents = "所有价格以分为单位\nid,qty,原价（分）,活动价（分）\na,5,5900,3900";
    assert_eq!(first(cents, &[])["price"]["promotion_cents"], 3900);
    assert_eq!(unread("id,数量（运营填）\na,5", &[]), ["B1 数量（运营填）"]);
}

#[test]
fn an_unread_column_gets_a_warning_in_each_row_that_has_a_value() {
    let columns = "审核结果=不通过|Approved=No|Status=Planned|核定库存=50|确认价=109|卖点=续航30小时|\
        秒杀价=35|折扣=6.6折|Discount=34% off|单位=件|成本价（USD）=3|x=#N/A|=50";
    for (heading, value) in columns.split('|').filter_map(|pair| pair.split_once('=')) {
        let file = format!("{HEADINGS},{heading}\nb,1,,,,\n{ROW},{value}\n");
        assert_eq!(unread(&file, &[]), [String::new(), format!("F3 {value}")]);
        assert_eq!(warnings(&file), [Warning::UnreadRemark], "{file}");
        assert_eq!(unread(&file, &["-F"]), ["", ""], "{file}");
    }
}

#[test]
fn an_unread_column_with_a_unit_that_is_not_applied_stops_the_import() {
    let columns = "结算货币=美元|Market currency=euro|单位=打|单位=万件|折扣=8折|Discount=10%|\
        Price unit=CAD";
    for (heading, value) in columns.split('|').filter_map(|pair| pair.split_once('=')) {
        let file = format!("{HEADINGS},{heading}\n{ROW},{value}");
        assert_eq!(first(&file, &[]), "F1", "{file}");
        assert_eq!(first(&file, &["-F"])["quantity"], 100, "{file}");
    }
    assert_eq!(first("id,qty,售价,折扣\na,5,100,8折", &[]), "D1");
}

#[test]
fn a_strict_import_refuses_the_rows_with_unread_content() {
    let strict = SheetOptions { strict: true, ..options(&[]) };
    let outcomes = |file: &str| {
        let rows = sheet_with(file, &strict).unwrap().rows;
        json!(rows.iter().map(|row| row.outcome).collect::<Vec<_>>())
    };
    let table = "id,qty,Approved\na,1,\nb,1,No\n";
    assert_eq!(outcomes(table), json!(["valid", "refused"]));
    assert_eq!(outcomes(&format!("Week 46\n{table}")), json!(["refused", "refused"]));
    let export = "id,qty,state,added,remaining\na,5,stopped,0,5";
    assert_eq!(outcomes(export), json!(["valid"]));
}

#[test]
fn category_rows_and_signatures_are_notes_but_an_id_without_a_quantity_is_refused() {
    let file = "id,qty\nPhones\na,1\n3C数码,\nid,qty\nb,2\n制表人：张三,审核人：李四\n";
    let notes = "A2 Phones, A4 3C数码, A7 制表人：张三, B7 审核人：李四";
    assert_eq!(unread(file, &[]), [notes, "A2 Phones"]);
    for id in ["phone-2", "sku:1", "1001"] {
        let file = format!("id,qty\na,1\n{id}\n");
        assert_eq!(rows(&file)[1][1], "B3 missing", "{id}");
        assert_eq!(sheet(&file, &["!A3"]).unwrap().rows.len(), 1, "{id}");
    }
    assert_eq!(rows("id,qty\nphone,\n")[0][1], "B2 missing");
    assert_eq!(rows("id,qty\n双11:手机,待定5\n")[0][1], "B2 not_a_number");
}

#[test]
fn many_notes_do_not_each_scan_the_table() {
    let visits = |count: usize| {
        let rows = (0..count).map(|number| format!("a{number},5,,\n,,,元\n"));
        let file = format!("id,qty,price,x\n{}", rows.collect::<Vec<_>>().concat());
        VISITS.set(0);
        assert_eq!(first(&file, &[])["quantity"], 5);
        VISITS.get()
    };
    // A scan for each note would visit four times as many cells.
    let (once, twice) = (visits(200), visits(400));
    assert!(once > 200 && twice <= 2 * once, "{once}, then {twice}");
}

#[test]
fn an_empty_column_with_a_number_is_a_note_unless_that_only_numbers_the_column() {
    let notes = |headings: &str| {
        let read = sheet(format!("id,qty,{headings}\na,5\n"), &[]).unwrap();
        read.layout.skipped_notes.len()
    };
    for names in ["ean13", "address_line2", "Image 1 URL,Image 2 URL", "图片1,图片2"] {
        assert_eq!(notes(names), 0, "{names}");
    }
    for (remarks, count) in [("Only 2 each", 1), ("每人限购2件", 1), ("2pm", 1), ("10:00,14:00", 2)]
    {
        assert_eq!(notes(remarks), count, "{remarks}");
    }
}

#[test]
fn a_saved_mapping_has_more_notes_than_a_report() {
    let groups = (0..60).map(|number| format!("Aisle no. {number}\nitem-{number},5\n"));
    let file = format!("id,qty\n{}", groups.collect::<String>());
    let read = sheet(&file, &[]).unwrap();
    assert_eq!((read.rows.len(), read.layout.skipped_notes.len()), (60, 50));

    let again = sheet_with(&file, &SheetOptions { saved: read.mapping, ..options(&[]) }).unwrap();
    assert_eq!(again.layout.skipped_notes, []);
}
