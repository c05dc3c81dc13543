//! A cell is read as its author means it, or is refused with the name of the cell.

use serde_json::{Value, json};

use super::{EIGHT, MIDNIGHT, SheetOptions, options, rows, sheet_with, warnings};
use crate::warnings::Warning;

/// Imports each of the `|`-separated cells under `heading`. The expected value is either the value
/// at `pointer` in the promotion or the code of the refusal.
#[track_caller]
fn check(heading: &str, pointer: &str, cases: &[(&str, Value)]) {
    let price = if pointer.starts_with("/price") { "1" } else { "" };
    let is_price = heading.starts_with("活动价") || heading.starts_with("Sale price");
    let (other, value) = if is_price { ("备注", "") } else { ("活动价", price) };
    for (cells, expected) in cases {
        for cell in cells.split('|') {
            let quoted = cell.replace('"', "\"\"");
            let file = format!("活动编号,数量,{heading},{other}\nA,1,\"{quoted}\",{value}");
            let read = match rows(file)[0][1].take() {
                Value::String(problem) => json!(problem.strip_prefix("C2 ").expect("the cell")),
                promotion => promotion.pointer(pointer).cloned().unwrap_or_default(),
            };
            assert_eq!(read, *expected, "{heading}: {cell:?}");
        }
    }
}

#[test]
fn counts_and_durations() {
    let counts = [
        ("1200|1,200| 1 200 |1\u{a0}200|１，２００|1200.0|1,200.00|1.200,00", json!(1200)),
        ("1.2E+03|0.12万|1.2千件|1200件|1200 pcs", json!(1200)),
        ("|不限|无|-|None", Value::Null),
        ("1.200|1.000|100\n200|1\t200|1 200\n300|100\u{3000}200", json!("unclear_number")),
        ("1.5|1,2|1,20,0|about 5|5 kg|NaN|n/a|5%|1-2|1e99|一百", json!("not_a_number")),
        ("每人1件|限购1件|每人限购1件|1件/人|1/账号", json!(1)),
        ("2件/单|每单2件|1件/天|每天1件", json!("other_limit")),
        ("0", json!("zero_limit")),
        ("-1|2147483649", json!("out_of_range")),
        ("#N/A|#DIV/0!", json!("error_cell")),
    ];
    check("每人限购", "/limits/per_pin", &counts);
    check("每人限购（万件）", "/limits/per_pin", &[("2|2万", json!(20_000))]);
    let two = [("2", json!(2))];
    check("每人限购（千克）", "/limits/per_pin", &two);
    check("限购数量（每单）", "/limits/per_order", &two);
    let lengths = [
        ("15分钟|15 min|900s|0.25h", json!(900_000)),
        ("15|soon", json!("not_a_duration")),
        ("31天", json!("out_of_range")),
    ];
    check("支付时限", "/payment_timeout_ms", &lengths);
    for heading in ["支付时限（分钟）", "Minutes to pay"] {
        check(heading, "/payment_timeout_ms", &[("15", json!(900_000))]);
    }
}

#[test]
fn money() {
    let amounts = [
        ("4999.9|4,999.90|¥4,999.90|￥ 4999.9|4999.9元|RMB 4999.9|4.999,90 €", json!(499_990)),
        ("19.99|19,99|1,999 JPY|1.999 KWD", json!(1999)),
        ("4.999", json!("unclear_number")),
        ("0.001|free|NaN|8折|5.5 JPY|.5", json!("not_money")),
        ("-1|1e20", json!("out_of_range")),
        ("$5", json!("unclear_currency")),
        ("", Value::Null),
        ("100\n200", json!("unclear_number")),
    ];
    check("活动价", "/price/promotion_cents", &amounts);
    check("活动价", "/price/currency", &[("5|¥5", json!("CNY")), ("€5", json!("EUR"))]);
    let words = [("5", json!("CNY")), ("5 off", json!("not_money"))];
    check("List price (net)", "/price/currency", &words);
    let dollars = [("5|$5", json!("USD")), ("€5", json!("unclear_currency"))];
    check("Sale price (USD)", "/price/currency", &dollars);
    for heading in ["活动价 USD", "活动价（美金，必填）"] {
        check(heading, "/price/currency", &[("5", json!("USD"))]);
    }
    let five = [("5", json!(500))];
    check("原价/千克", "/price/original_cents", &five);
    let unknown = [("5", json!("unclear_currency"))];
    check("原价（韩元）", "/price/original_cents", &unknown);
    for heading in [
        "原价（分）",
        "原价 单位：分",
        "原价（分）（必填）",
        "原价（人民币分）",
        "price.original_cents",
    ] {
        check(heading, "/price/original_cents", &[("1999", json!(1999))]);
    }
}

#[test]
fn times() {
    let evening = json!("2127-11-30T12:30:00.000Z");
    let times = [
        ("2127/11/11 0:00|2127-11-11|2127.11.11 00:00:00|21271111|11/11/2127", json!(MIDNIGHT)),
        ("2127年11月11日0点|2127-11-10 24:00|11 Nov 2127 12:00 AM", json!(MIDNIGHT)),
        ("2127-11-10T16:00:00Z|2127-11-10 21:30+0530|2127-11-10T11:00-05:00", json!(MIDNIGHT)),
        ("2127/11/30 20：30|2127年11月30日 下午8点30分|30.11.2127 20:30", evening.clone()),
        ("11/30/2127 8:30 PM|November 30, 2127 20:30|2127-11-30 13:30 UTC+1", evening.clone()),
        (
            "2127年11月30日 晚上8点半|2127年11月30日（周日）20:30|Sunday, November 30, 2127 8:30 PM",
            evening,
        ),
        (
            "2127/11/11 凌晨0点|2127/11/10 晚上12点|2127/11/11 星期二 0点整|2127/11/11 0点场",
            json!(MIDNIGHT),
        ),
        ("2127/11/11 中午12点", json!("2127-11-11T04:00:00.000Z")),
        ("2127/11/11 周三 0:00", json!("other_day")),
        // Shanghai skipped the last of these hours.
        (
            "01/02/2127|11/12 20:00|11/11/27 0:00|1988-04-17 2:30|2127年11月11日 上午12点",
            json!("unclear_time"),
        ),
        ("20:00|10-14|11.30|46702|2127-02-30|2127-11-11 25:00|soon|########", json!("not_a_time")),
        ("2127-11-11 晚上1点|2127-11-11 下午|2127-11-11 0:00 CST", json!("not_a_time")),
        ("1900-01-01|9999-12-31", json!("out_of_range")),
    ];
    check("开始时间", "/starts_at", &times);
    for (heading, expected) in [
        ("Start (UTC)", MIDNIGHT),
        ("开始时间 UTC", MIDNIGHT),
        ("开始时间（必填，GMT +0）", MIDNIGHT),
        ("开始时间（格式：yyyy-MM-dd HH:mm）", "2127-11-10T08:00:00.000Z"),
        ("Start (JST)", "unknown_zone"),
        ("开始时间（美国时间）", "unknown_zone"),
        ("开始时间（欧洲）", "unknown_zone"),
        ("Start (Australian Eastern)", "unknown_zone"),
        ("开始时间（美东）", "2127-11-10T21:00:00.000Z"),
        ("开始时间（美东时间）", "2127-11-10T21:00:00.000Z"),
        ("Start (London)", MIDNIGHT),
        ("Start (CST)", "2127-11-10T08:00:00.000Z"),
    ] {
        let cases = [("2127-11-10 16:00", json!(expected))];
        check(heading, "/starts_at", &cases);
    }
    let apart = "id,qty,开始日期（UTC）,开始时间\nA,1,2127/11/10,16:00";
    assert_eq!(rows(apart)[0][1]["starts_at"], MIDNIGHT);
    let apart = "id,qty,开始日期,开始时间,时区\nA,1,2127/11/11,1:00,Asia/Tokyo";
    assert_eq!(rows(apart)[0][1]["starts_at"], MIDNIGHT);
}

#[test]
fn start_and_end_may_share_a_cell_or_a_day() {
    let read = |headings: &str, cells: &str| {
        let file = format!("活动编号,数量,{headings}\nA,1,{cells}");
        match rows(file)[0][1].take() {
            Value::String(problem) => json!(problem),
            promotion => json!([promotion["starts_at"], promotion["ends_at"]]),
        }
    };
    for (headings, cells) in [
        ("活动时间", "2127/10/30 10:00-12:00"),
        ("活动时间", "2127-10-30 10:00:00 - 2127-10-30 12:00:00"),
        ("秒杀时间", "2127年10月30日10点至12点"),
        ("Period", "30 Oct 2127 10:00-12:00"),
        ("Period", "30 Oct 2127 10 AM to 12 PM"),
        ("日期,场次", "2127/10/30,10:00～12:00"),
        ("活动日期,开始时间,结束时间", "2127/10/30,10:00,12:00"),
        ("活动日期,开始时间,结束时间", "2127/10/30,2127/10/30 10:00,12:00"),
        ("时间（开始）,时间（结束）", "2127/10/30 10:00,2127/10/30 12:00"),
        ("Start/开始时间,End (必填)", "2127/10/30 10:00,2127/10/30 12:00"),
    ] {
        let meant = json!(["2127-10-30T02:00:00.000Z", "2127-10-30T04:00:00.000Z"]);
        assert_eq!(read(headings, cells), meant, "{headings}: {cells}");
    }
    for (headings, cells, problem) in [
        ("活动时间", "2127/10/30 22:00-2:00", "C2 ends_before_start"),
        ("Period", "2127/10/30 8:00-10:00 PM", "C2 not_a_time"),
        ("Period", "2127/10/30 8:00-10:00 UTC", "C2 not_a_time"),
        ("Start,End", "2127/10/30 8:00 UTC,22:00", "D2 not_a_time"),
        ("日期,开始时间", "2127/10/29,2127/10/30 10:00", "D2 other_day"),
        ("开始时间（站点时间）", "2127/10/30 10:00", "C2 unknown_zone"),
        ("Start (PST)", "2127/10/30 10:00", "C2 unknown_zone"),
    ] {
        assert_eq!(read(headings, cells), problem, "{headings}: {cells}");
    }
}

#[test]
fn an_end_without_a_time_includes_its_day() {
    for (headings, cells) in [
        ("开始日期,结束日期", "2127/11/1,2127/11/10"),
        ("活动时间", "2127/11/1-2127/11/10"),
        ("开始日期,结束日期", "2127/11/1,2127/11/11 0:00"),
        ("开始时间,结束时间", "2127/11/1,2127年11月11日0点"),
    ] {
        let file = format!("id,qty,limit,{headings}\nA,1,1,{cells}");
        assert_eq!(rows(&file)[0][1]["ends_at"], MIDNIGHT, "{cells}");
        assert_eq!(warnings(file), [], "{cells}");
    }
}

#[test]
fn a_qualifier_in_the_heading_selects_the_kind_of_limit() {
    for (headings, member) in [
        ("限购数量（每单）|限购（件/单）|限购/单|Limit (order)|单笔限购件数", "per_order"),
        ("限购数量（每IP）", "per_ip"),
        ("限购数量|限购件数（每人）|每人限购（单）|单人限购数量", "per_pin"),
    ] {
        for heading in headings.split('|') {
            check(heading, "/limits", &[("2", json!({member: 2}))]);
        }
    }
}

#[test]
fn lists_and_texts() {
    let skus = [
        ("007,红 XL|007，红 XL|007、红 XL；|007\n红 XL", json!(["007", "红 XL"])),
        ("100012043978|'100012043978|=\"100012043978\"|100012043978\t", json!(["100012043978"])),
        ("1.00012E+11|1,00012E+11|1E+11|7，1.2e11|100,012,043,978", json!("mangled_number")),
        ("12E45", json!(["12E45"])),
        ("a\tb", json!("not_an_id")),
    ];
    check("SKU", "/sku_ids", &skus);
    let channels =
        [("微信、APP|app/wechat", json!(["app", "wechat"])), ("抖音|,", json!("unknown_channel"))];
    check("渠道", "/channels", &channels);
    let long = "抢".repeat(171);
    check("标题", "/title", &[(" 'tis ", json!("'tis")), (&long, json!("too_long"))]);
}

#[test]
fn a_date_without_a_year_is_its_next_occurrence_and_gets_a_warning() {
    // Today is 2127-06-01.
    for (cells, start, end) in [
        ("11月11日 20:00,22:00", "2127-11-11T12", "2127-11-11T14"),
        ("Nov 11 8pm,11/11 22:00", "2127-11-11T12", "2127-11-11T14"),
        ("6月1日 20点-22点,", "2127-06-01T12", "2127-06-01T14"),
        ("5-31 20:00,6月2日 20:00", "2128-05-31T12", "2128-06-02T12"),
        ("12月31日20点至1月1日20点,", "2127-12-31T12", "2128-01-01T12"),
        ("2130-02-01 8:00,29 Feb 8:00", "2130-02-01T00", "2132-02-29T00"),
    ] {
        let file = format!("id,qty,start,end\na,1,{cells}\n");
        let read = &rows(&file)[0][1];
        let expected = [start, end].map(|hour| json!(format!("{hour}:00:00.000Z")));
        assert_eq!(json!([read["starts_at"], read["ends_at"]]), json!(expected));
        assert_eq!(warnings(&file), [Warning::YearAssumed], "{cells}");
    }
    let times = [("11月11日（周三）20:00", json!("other_day")), ("2月30日", json!("not_a_time"))];
    check("开始时间", "/starts_at", &times);
}

#[test]
fn a_period_may_name_the_part_of_the_day_once() {
    let ends = [
        ("8-10pm|晚上8点-10点", json!("2127-11-11T14:00:00.000Z")),
        ("晚上10点-2点|晚上10点-凌晨2点", json!("2127-11-11T18:00:00.000Z")),
        ("11-1pm", json!("not_a_time")),
        ("晚上8点-6点", json!("ends_before_start")),
    ];
    for (cells, expected) in ends {
        let cells = format!("2127/11/11 {}", cells.replace('|', "|2127/11/11 "));
        check("活动时间", "/ends_at", &[(&cells, expected)]);
    }
    let apart = rows("id,qty,日期,场次\na,5,2127/11/11,8-10pm");
    assert_eq!(apart[0][1]["starts_at"], "2127-11-11T12:00:00.000Z");
}

#[test]
fn a_date_without_a_year_keeps_the_year_of_its_first_import() {
    let start = |cell: &str, now: &str, update: bool| {
        let known = json!({"created_at": "2127-06-01T04:00:00Z", "starts_at": EIGHT});
        let options = SheetOptions {
            update,
            now: now.parse().unwrap(),
            existing: [("a".to_owned(), known)].into(),
            ..options(&[])
        };
        let row = sheet_with(format!("id,qty,start\na,5,{cell}"), &options).unwrap().rows.remove(0);
        assert_eq!(row.id_if_year_is_assumed(), Some("a"));
        row.promotion.unwrap()["starts_at"].take()
    };
    for update in [false, true] {
        for now in ["2127-11-01T00:00:00Z", "2127-11-12T00:00:00Z", "2130-01-01T00:00:00Z"] {
            assert_eq!(start("11月11日 20:00", now, update), EIGHT, "{now}");
        }
    }
    // A correction does not put the promotion on sale at once.
    let moved = start("7月1日 20:00", "2127-11-01T00:00:00Z", true);
    assert_eq!(moved, "2128-07-01T12:00:00.000Z");
}
