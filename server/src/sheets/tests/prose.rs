//! Free text around the table and in unread columns passes only if it is known to be harmless.

use serde_json::json;

use super::{EIGHT, TEN, check, first, sheet, warnings};
use crate::sheets::warnings::Warning;

const HEADINGS: &str = "活动编号,数量,开始时间,原价,活动价";
const ROW: &str = "a,100,2127/11/11 20:00,59,39";

#[test]
fn a_note_with_a_figure_or_a_term_stops_the_import() {
    for note in [
        "Prices in pence",
        "Quantities in dozens",
        "限量50件",
        "每人限购一件",
        "One per customer",
        "活动持续2小时",
        "Sale runs for 2 hours",
        "注：全场8折",
        "All prices in USD",
        "买一送一",
        "仅售3日",
        "Buy two get a third",
        "注：仅前100人",
        "制表人：张三 每人一件",
        "Sale starts tomorrow",
    ] {
        let above = format!("{note}\n{HEADINGS}\n{ROW}");
        let beside = format!(",,,{note}\n{HEADINGS}\n{ROW}");
        let below = format!("{HEADINGS}\n{ROW}\n{note}");
        for (file, cell) in [(above, "A1"), (beside, "D1"), (below, "A3")] {
            let stopped = first(&file, &[]);
            assert!(
                stopped.as_str().is_some_and(|cells| cells.ends_with(cell)),
                "{file}"
            );
            if cell != "D1" {
                let read = sheet(&file, &[&format!("!{cell}")]).unwrap();
                assert_eq!(read.rows.len(), 1, "{file}");
            }
        }
    }
    for note in [
        "双11零点开抢",
        "晚八点开抢",
        "Opens at noon",
        "晚八点开抢（10月1日更新）",
    ] {
        assert_eq!(first(&format!("{note}\nid,qty\na,5"), &[]), "A1", "{note}");
    }
}

#[test]
fn a_plain_title_or_signature_is_skipped_and_listed() {
    for note in [
        "[双11] 秒杀 第一场; 终稿",
        "2027年618大促活动一览表",
        "2027年11月秒杀计划",
        "Black Friday 2027 flash sale plan (v2)",
        "制表人：张三 审核人：李四",
        "制表日期：2027年10月1日",
        "Prepared by Ann on 1 Oct 2027",
        "All prices are in CNY",
        "双十一秒杀 金额单位：元",
    ] {
        let read = sheet(format!("{note}\nid,qty,原价,活动价\na,5,59,39"), &[]);
        let skipped = read.expect(note).layout.skipped_notes;
        assert_eq!(json!(skipped), json!([{"cell": "A1", "text": note}]));
    }
    let cents = "所有价格以分为单位\nid,qty,原价（分）,活动价（分）\na,5,5900,3900";
    check("/price/promotion_cents", &[(cents, json!(3900))]);
}

#[test]
fn a_lone_cell_in_the_id_column_is_a_note_unless_it_reads_as_an_id() {
    let counts = |cell: &str, flags: &[&str]| {
        let read = sheet(format!("{HEADINGS}\n{ROW}\n{cell}\n7x,1"), flags).unwrap();
        (read.rows.len(), read.layout.skipped_notes.len())
    };
    assert_eq!(counts("制表人：张三", &[]), (2, 1));
    assert_eq!(counts("制表人：张三,审核人：李四", &[]), (2, 2));
    assert_eq!(counts("Prepared by Ann", &[]), (2, 1));
    for id in ["phone-2", "sku:1", "手机壳2", "red case", "1001"] {
        assert_eq!(counts(id, &[]), (3, 0), "{id}");
        assert_eq!(counts(id, &["!A3"]), (2, 0), "{id}");
    }
}

#[test]
fn an_unread_column_that_states_a_term_in_words_stops_the_import() {
    for (heading, cell, stops) in [
        ("结算货币", "美元", true),
        ("Market currency", "euro", true),
        ("Markt", "euro", true),
        ("单位", "打", true),
        ("折扣", "8折", true),
        ("玩法", "每人一件", true),
        ("下架", "当晚十点", true),
        ("状态", "已下架", true),
        ("Status", "Draft", true),
        ("审核状态", "驳回", true),
        ("结算货币", "人民币", false),
        ("折扣", "6.6折", false),
        ("Discount", "34% off", false),
        ("状态", "已上架", false),
        ("Status", "Active", false),
        ("是否限购", "否", false),
        ("颜色", "红", false),
    ] {
        let file = format!("{HEADINGS},{heading}\n{ROW},{cell}");
        assert_eq!(first(&file, &[]) == "F1", stops, "{file}");
        assert_eq!(first(&file, &["-F"])["quantity"], 100, "{file}");
    }
    let cases = [
        ("ID,Qty,When\na,5,Black Friday", json!("C1")),
        ("id,qty,state,added,remaining\na,5,stopped,0,5", json!(5)),
    ];
    check("/quantity", &cases);
}

#[test]
fn a_remark_with_a_figure_in_words_gets_a_warning() {
    for column in [
        "备注\na,5,每人一件",
        "Notes\na,5,one per customer",
        "备注\na,5,八折",
    ] {
        assert_eq!(
            warnings(format!("id,qty,{column}\n")),
            [Warning::UnreadRemark]
        );
    }
    assert_eq!(warnings("id,qty,备注,成本价\na,5,双11主推,12元\n"), []);
}

#[test]
fn a_period_may_name_the_part_of_the_day_once() {
    let file = |period| format!("id,qty,活动时间\na,5,2127/11/11 {period}");
    let apart = "id,qty,日期,场次\na,5,2127/11/11,8-10pm";
    check(
        "/starts_at",
        &[(&file("8-10pm"), json!(EIGHT)), (apart, json!(EIGHT))],
    );
    let next_day = json!("2127-11-11T18:00:00.000Z");
    check(
        "/ends_at",
        &[
            (&file("8-10pm"), json!(TEN)),
            (&file("11-1pm"), json!("not_a_time")),
            (&file("晚上10点-2点"), next_day.clone()),
            (&file("晚上10点-凌晨2点"), next_day),
            (&file("晚上8点-6点"), json!("ends_before_start")),
        ],
    );
}
