//! Tables of headings, notes and cells, each with the promotion or the refusal that it must give.
//! The black-box tests cover workbooks, the command line and the HTTP route.

use std::time::{Duration, Instant};

use encoding_rs::{BIG5, EUC_KR, GBK, SHIFT_JIS, WINDOWS_1252};
use serde_json::{Value, json};

use super::*;

mod prose;

/// 20:00 and 22:00 on 2127-11-11 in Shanghai.
const EIGHT: &str = "2127-11-11T12:00:00.000Z";
const TEN: &str = "2127-11-11T14:00:00.000Z";

/// Reads a file with flags such as `quantity=C`, `-D` (ignore a column) and `!A1` (ignore a note).
fn sheet(file: impl AsRef<[u8]>, flags: &[&str]) -> Result<Sheet, SheetError> {
    let mut mapping = Mapping::default();
    for flag in flags {
        match flag.split_at_checked(1) {
            Some(("-", column)) => mapping.ignored_columns.push(column.to_owned()),
            Some(("!", cell)) => mapping.ignored_notes.push(cell.to_owned()),
            _ => mapping.columns.push(Assignment::parse(flag).unwrap()),
        }
    }
    let options = SheetOptions {
        time_zone: Some(cell::time::zone("+08:00").unwrap()),
        currency: None,
        sheet: None,
        mapping,
        channels: Some(Vec::new()),
        bounds: FileBounds {
            rows: 100_000,
            bytes: 64 << 20,
        },
    };
    match read(file.as_ref(), &options)? {
        Content::Sheet(sheet) => Ok(*sheet),
        Content::Lines(_) => panic!("the file was read as JSON"),
    }
}

/// The first promotion, or else the cells that stop the import or the code that refuses the row.
fn first(file: &str, flags: &[&str]) -> Value {
    match sheet(file, flags) {
        Ok(sheet) => match &sheet.rows[0].promotion {
            Some(promotion) => promotion.clone(),
            None => json!(sheet.rows[0].problems[0].code),
        },
        Err(error) => {
            let layout = error.layout().unwrap_or_else(|| panic!("{file}: {error}"));
            let columns = layout.unclear_columns().map(|column| column.cell.as_str());
            let notes = layout.notes.iter().map(|note| note.cell.as_str());
            let all: Vec<&str> = columns.chain(notes).chain(layout.missing.clone()).collect();
            json!(all.join(" "))
        }
    }
}

/// Checks the value at `pointer` in each file's first promotion, or else what refuses it.
#[track_caller]
fn check(pointer: &str, cases: &[(&str, Value)]) {
    let failures = cases.iter().filter_map(|(file, expected)| {
        let read = first(file, &[]);
        let read = read.pointer(pointer).unwrap_or(&read);
        (read != expected).then(|| format!("{file:?}: {read}, not {expected}"))
    });
    assert_eq!(failures.collect::<Vec<_>>(), [""; 0]);
}

/// The warnings of the last row, except those for a missing start or limit.
fn warnings(file: impl AsRef<[u8]>) -> Vec<warnings::Warning> {
    use warnings::Warning::{NoLimitPerPin, StartsAtOnce};
    let mut row = sheet(file, &[]).unwrap().rows.pop().unwrap();
    assert!(row.problems.is_empty(), "{row:?}");
    row.warn(jiff::Timestamp::UNIX_EPOCH);
    row.warnings
        .retain(|warning| ![StartsAtOnce, NoLimitPerPin].contains(warning));
    row.warnings
}

#[test]
fn a_word_in_a_heading_is_understood_or_stops_the_import() {
    let quantities = [
        ("id,数量（万支）\na,2", json!(20_000)),
        ("id,Qty (k)\na,2", json!(2000)),
        ("id,Qty ('000s)\na,2", json!(2000)),
        ("id,数量 in thousands\na,2", json!(2000)),
        ("id,数量（百件，必填）\na,2", json!(200)),
        ("id,数量（请填写正整数）\na,2", json!(2)),
        ("id,数量（打）\na,2", json!("B1")),
        ("id,数量（每人）\na,2", json!("B1")),
        ("id,Qty (millions, required)\na,2", json!("B1")),
    ];
    check("/quantity", &quantities);
    let prices = [
        (
            "id,qty,原价(单位为分),活动价(以分为单位)\na,1,9900,4900",
            json!(4900),
        ),
        (
            "id,qty,原价（元/件）,活动价（含税，保留两位小数）\na,1,99,49",
            json!(4900),
        ),
        ("id,qty,List price,Sale price %\na,1,99,49", json!("D1")),
        ("id,qty,原价,活动价（折）\na,1,99,8", json!("D1")),
        (
            "id,qty,原价（美分）,活动价（zł）\na,1,99,49",
            json!("C1 D1"),
        ),
    ];
    check("/price/promotion_cents", &prices);
    check(
        "/price/currency",
        &[(
            "id,qty,List price (RM),Sale price (RM)\na,1,9,4",
            json!("MYR"),
        )],
    );
    let limits = [
        (
            "id,qty,限购数量（每单，必填）\na,9,2",
            json!({"per_order": 2}),
        ),
        (
            "id,qty,每人限购（不填则不限）\na,9,2",
            json!({"per_pin": 2}),
        ),
        ("id,qty,每人限购（每天）\na,9,2", json!("C1")),
        ("id,qty,每人限购（每单）\na,9,2", json!("C1")),
    ];
    check("/limits", &limits);
}

#[test]
fn headings_in_two_rows_are_combined() {
    let prices = [
        (
            "id,数量,价格（分）,\n,,原价,活动价\na,1,9900,4900",
            json!(4900),
        ),
        (
            ",,价格（分）,\nid,数量,原价,活动价\na,1,9900,4900",
            json!(4900),
        ),
        ("id,数量,原价,活动价\n,件,分,分\na,1,9900,4900", json!(4900)),
        (
            "基本信息,,价格信息,\nid,数量,原价,活动价\na,1,99,49",
            json!(4900),
        ),
        (
            ",,价格（美分）,\nid,数量,原价,活动价\na,1,9900,4900",
            json!("C2 D2 C1"),
        ),
    ];
    check("/price/promotion_cents", &prices);
    let times = "id,数量,开始,,结束,\n,,日期,时间,日期,时间\na,1,2127/11/11,20:00,2127/11/11,22:00";
    check("/ends_at", &[(times, json!(TEN))]);
}

#[test]
fn a_note_that_contradicts_the_columns_stops_the_import() {
    let table = "id,数量,开始时间,原价,活动价,备注\na,5,2127/11/11 20:00,99,49,";
    for (note, stops) in [
        ("双十一秒杀（金额单位：分）", true),
        ("所有价格以分为单位", true),
        ("单位：万件", true),
        ("单位：打", true),
        ("All prices in USD", true),
        ("Amounts in cents", true),
        ("以下时间均为美东时间", true),
        ("Times are UTC", true),
        ("每人限购2件", true),
        ("双十一秒杀（单位：元）", false),
        ("时间均为北京时间（UTC+8）", false),
        ("填报单位：华东分公司 2127年10月1日", false),
        ("11月11日 20点场 目标100万元", false),
        ("Try our best sale - part 2", false),
    ] {
        let above = format!("{note}\n{table}");
        let below = format!("{table}\n,,,,,{note}");
        for (file, cell) in [(above, "A1"), (below, "F3")] {
            assert_eq!(first(&file, &[]) == cell, stops, "{file}");
            assert_eq!(
                first(&file, &[&format!("!{cell}")])["quantity"],
                5,
                "{file}"
            );
        }
    }
    let starts = [
        ("11月11日 20:00 开抢\nid,qty\na,5", json!("A1")),
        ("导出时间：2127-10-01 09:00\nid,qty\na,5", json!(5)),
    ];
    check("/quantity", &starts);
}

#[test]
fn a_note_that_states_an_end_needs_an_end_in_the_table() {
    for (note, states_end) in [
        ("活动截止：2127-11-11 22:00", true),
        ("今晚十点结束（10月1日更新）", true),
        ("活动时间：11月11日 20:00-22:00", true),
        ("11月11日-12日 秒杀", true),
        ("即日起至11月12日", true),
        ("22:00止", true),
        ("Sale ends 12 Nov 2127", true),
        ("8 PM to 10 PM", true),
        ("2127-11-11 ~ 2127-11-12", true),
        ("2127-11-11 20:00 秒杀计划", false),
        ("11月11日-20点场，售完为止", false),
        ("Year-end sale 2127-11-11", false),
        ("导出时间：2127-10-01 09:00", false),
    ] {
        for (columns, has_end) in [
            ("开始时间\na,5,2127/11/11 20:00", false),
            ("开始时间,结束时间\na,5,2127/11/11 20:00,", false),
            ("开始时间,结束时间\na,5,2127/11/11 20:00,22:00", true),
            ("活动时间\na,5,2127/11/11 20:00-22:00", true),
        ] {
            let file = format!("{note}\nid,qty,{columns}");
            assert_eq!(first(&file, &[]) == "A1", states_end && !has_end, "{file}");
            assert_eq!(first(&file, &["!A1"])["starts_at"], EIGHT, "{file}");
        }
    }
}

#[test]
fn a_note_that_states_a_discount_stops_the_import() {
    for (note, stops) in [
        ("全场8折", true),
        ("全场八五折", true),
        ("折扣：0.8", true),
        ("下单立减 ¥20", true),
        ("满100减20", true),
        ("第二件半价", true),
        ("Everything 20% OFF", true),
        ("$5 off", true),
        ("10% discount", true),
        ("双11折扣活动", false),
        ("三折叠手机专场", false),
        ("Kick-off for 2 offices", false),
    ] {
        let file = format!("{note}\nid,qty,原价,活动价\na,5,99,49");
        assert_eq!(first(&file, &[]) == "A1", stops, "{file}");
        assert_eq!(first(&file, &["!A1"])["quantity"], 5, "{file}");
    }
    check("/quantity", &[("id,qty,折扣,立减\na,5,,", json!(5))]);
}

#[test]
fn many_notes_do_not_each_scan_the_table() {
    // A scan for each note takes many minutes.
    let started = Instant::now();
    let file = format!("id,qty,price,x\na,5,,\n{}", ",,,元\n".repeat(40_000));
    assert_eq!(first(&file, &[])["quantity"], 5);
    let elapsed = started.elapsed();
    assert!(elapsed < Duration::from_secs(90), "{elapsed:?}");
}

#[test]
fn an_error_value_in_an_unread_column_counts_as_a_figure() {
    let cases = [
        ("id,库存,促销库存\na,5000,#FORMULA!", json!("C1")),
        ("id,库存,Kontingent\na,5000,#REF!", json!("C1")),
        ("id,库存,是否参加\na,5,是\nb,5,是\nc,5,#N/A", json!("C1")),
        ("id,qty,开始时间,场次\na,5,2127/1/1 8:00,#N/A", json!("D1")),
        (
            "id,qty,limit,原价,活动价,Beginn\na,5,1,9,8,#N/A",
            json!("F1"),
        ),
        ("id,库存,毛利率\na,5,#DIV/0!", json!(5)),
        ("id,活动库存,仓库库存\na,5,#N/A", json!(5)),
    ];
    check("/quantity", &cases);
}

#[test]
fn an_updated_or_approved_term_stops_the_import() {
    let cases = [
        ("ID,Qty,Updated qty\na,5000,50", json!("C1")),
        ("id,活动库存,Modified stock\na,5000,50", json!("C1")),
        ("id,活动库存,审核数量\na,5000,50", json!("C1")),
        ("id,qty,原价,活动价,更新后价格\na,5,9,8,7", json!("E1")),
        ("id,qty,Updated start\na,5,2127/1/1 8:00", json!("C1")),
        ("id,qty,更新时间,审核人\na,5,2127/1/1 8:00,007", json!(5)),
        (
            "id,qty,Updated,Updated cost price\na,5,2127/1/1,3",
            json!(5),
        ),
    ];
    check("/quantity", &cases);
}

#[test]
fn a_currency_sign_in_a_column_of_cents_is_refused() {
    for (cell, expected) in [
        ("¥4999", json!("unclear_format")),
        ("49.99元", json!("unclear_format")),
        ("CNY 4999", json!("unclear_format")),
        ("4999", json!(4999)),
    ] {
        let file = format!("id,qty,原价（分）,活动价（分）\na,1,{cell},3999");
        check("/price/original_cents", &[(&file, expected)]);
    }
}

#[test]
fn an_unread_column_that_could_hold_a_term_stops_the_import() {
    for (headings, cells) in [
        ("促销库存", "50"),
        ("Promo Stock", "50"),
        ("报名数量", "50"),
        ("Kontingent", "50"),
        ("每人限购量", "2"),
        ("Customer Purchase Limit", "2"),
        ("促销开始日期", "2127-11-11 20:00"),
        ("Beginn", "2127-11-11 20:00"),
        ("Preis", "€5"),
        ("折扣", "八折"),
        ("是否参加", "否"),
        ("单位", "万件"),
        ("", "50"),
    ] {
        let file = format!("id,库存,{headings},备注\na,5000,{cells},x");
        assert_eq!(first(&file, &[]), "C1", "{file}");
        assert_eq!(first(&file, &["-C"])["quantity"], 5000, "{file}");
    }
    let rivals = [
        ("id,活动库存,秒杀数量\na,5,6", json!("C1")),
        ("id,qty,原价,活动价,最终价\na,5,9,8,7", json!("E1")),
        ("id,qty,原价,售价,到手价\na,5,9,8,7", json!("E1")),
        (
            "id,qty,开始时间,截单时间\na,5,2127/1/1 8:00,2127/1/2",
            json!("D1"),
        ),
    ];
    check("/quantity", &rivals);
}

#[test]
fn an_unread_column_that_cannot_hold_a_term_is_only_listed() {
    for file in [
        "序号,id,qty,品牌,成本价,毛利率,条码,创建时间\n7,a,5,3M,12,30%,690123,2127/1/1",
        "Nr,id,qty,Farbe,Telefon,促销库存\n1,a,5,rot,13800138000,\n2,b,6,blau,13800138001,",
        "id,活动库存,仓库库存,可售数量\na,5,900,800",
        "id,数量,库存,单位\na,5,900,件",
        "id,qty,原价,秒杀价,活动折扣\na,5,10,8,0.8",
        "id,qty,原价,秒杀价,会员价,折扣\na,5,10,8,9,80%",
        "id,qty,开始时间,场次,上架时间\na,5,2127/11/11 20:00,20点场,2127/1/1",
        "id,qty,limit,原价,活动价,楼层\na,5,1,10,8,3",
    ] {
        assert_eq!(first(file, &[])["quantity"], 5, "{file}");
        assert!(!sheet(file, &[]).unwrap().ignored.is_empty(), "{file}");
    }
}

#[test]
fn a_mapping_resolves_what_is_not_understood() {
    let stock = "id,库存,促销库存（万）\na,5000,2";
    for flag in ["quantity=促销库存（万）", "数量=c", "quantity=C1"] {
        assert_eq!(first(stock, &[flag])["quantity"], 20_000, "{flag}");
    }
    assert_eq!(first(stock, &["quantity(k)=C"])["quantity"], 2000);
    let german = "Plan\nAktion;Menge;Alt;Neu\na;5;9900;4900";
    assert_eq!(first(german, &[]), "B2 C2 D2 promotion_id quantity");
    let flags = [
        "id=Aktion",
        "quantity=B",
        "original_price(cents)=Alt",
        "promotion_cents=Neu",
    ];
    assert_eq!(first(german, &flags)["price"]["promotion_cents"], 4900);
    assert_eq!(first("id,qty,Qty\na,1,2", &["quantity=C"])["quantity"], 2);
    assert_eq!(first("id,数量（打）\na,2", &["quantity=B"])["quantity"], 2);
    for flags in [
        &["quantity=X"][..],
        &["-none"],
        &["qty=B", "qty=C"],
        &["qty=B", "-B"],
    ] {
        let error = sheet(stock, flags).unwrap_err();
        assert!(
            matches!(error, SheetError::InvalidMapping { .. }),
            "{error}"
        );
    }
    for flag in ["quantity", "quantity=", "colour=B", "quantity(打)=B"] {
        assert!(Assignment::parse(flag).is_err(), "{flag}");
    }
}

#[test]
fn ordinary_forms_are_read() {
    let quantities = [
        ("id,qty\na,100包", json!(100)),
        ("id,qty\na,1w", json!(10_000)),
        ("id,qty\na,1.5K", json!(1500)),
        ("id,qty\na,2打", json!("not_a_number")),
        ("id,qty\na,\"10,0000\"", json!("unclear_number")),
        ("id,qty\na,\"1000,000\"", json!("unclear_number")),
        ("id,名称\na,b", json!("quantity")),
    ];
    check("/quantity", &quantities);
    check(
        "/price/original_cents",
        &[("id,qty,售价,秒杀价\na,1,99,49", json!(9900))],
    );
    let product = json!({"promotion_id": "1001", "quantity": 5, "sku_ids": ["1001"]});
    check("", &[("商品ID,秒杀库存\n1001,5", product)]);
    for cells in [
        "活动时间\na,1,2127年11月11日 晚上8点-10点",
        "Period\na,1,11 Nov 2127 8 PM to 10:00",
        "活动时间,场次\na,1,2127-11-11,20:00-22:00",
        "开始时间,,结束时间,\na,1,2127-11-11,20:00,2127-11-11,22:00",
    ] {
        let read = first(&format!("id,qty,{cells}"), &[]);
        assert_eq!(
            [&read["starts_at"], &read["ends_at"]],
            [EIGHT, TEN],
            "{read}"
        );
    }
    let offsets = [
        (
            "id,qty,活动时间\na,1,2127-11-11 08:00:00-10:00",
            json!("unclear_time"),
        ),
        (
            "id,qty,开始时间\na,1,2127-11-11 10:00:00-12:00",
            json!("unclear_time"),
        ),
        (
            "id,qty,starts_at\na,1,2127-11-11 04:00:00-08:00",
            json!(EIGHT),
        ),
    ];
    check("/starts_at", &offsets);
}

#[test]
fn total_rows_are_skipped_if_they_add_up() {
    for label in [
        "合 计",
        "共计",
        "合計",
        "总合计",
        "手机 汇总",
        "Total units",
    ] {
        let file = format!("id,qty\na,10\nb,20\n{label},30\nc,5\n小计,5\n总计,35\n");
        let read = sheet(&file, &[]).unwrap();
        assert_eq!(
            (read.rows.len(), read.total_rows),
            (3, vec![4, 6, 7]),
            "{label}"
        );
    }
    let read = sheet("id,qty\na,10\ntotal-care,10\n合 计,99\n", &[]).unwrap();
    let outcomes: Vec<Outcome> = read.rows.iter().map(|row| row.outcome).collect();
    assert_eq!(outcomes, [Outcome::Valid, Outcome::Valid, Outcome::Refused]);
}

#[test]
fn implausible_rows_get_a_warning() {
    use warnings::Warning as W;
    for (file, expected) in [
        ("id,qty,原价,活动价\na,1,4999,0.85\n", W::PriceNearZero),
        ("id,qty,原价,活动价\na,1,0,0\n", W::PriceNearZero),
        ("id,qty,per order\na,1,2\n", W::LimitAboveQuantity),
        ("id,qty,原价,活动价,SKU\na,1,49,39", W::ShortLastLine),
        ("id,qty,title\na,1,A\nb,2,B\nSumme,3,\n", W::LooksLikeTotal),
        ("id,qty,备注\na,1,限购2件\n", W::UnreadRemark),
        (
            "id,title,qty\na,\"Big\nb,Case,20\nc,27\",30\n",
            W::QuotedLineBreak,
        ),
    ] {
        assert_eq!(warnings(file), [expected], "{file}");
    }
    assert_eq!(warnings("id,qty,备注\na,1,主推\nb,2,\nc,3,"), []);
    let joined = "id,title,qty\na,\"Big,10\nb,Case,20\nc,27\",30\n";
    assert_eq!(first(joined, &[]), "stray_quote");
}

#[test]
fn short_gbk_is_read_and_other_code_pages_are_refused() {
    let file = |title| format!("id,qty,title\na,1,{title}\n");
    for title in ["茅台", "手机", "iPhone手机壳", "手機殼", "苹果", "大米"] {
        let bytes = GBK.encode(&file(title)).0.into_owned();
        let row = sheet(&bytes, &[]).unwrap().rows.remove(0);
        assert_eq!(row.promotion.unwrap()["title"], title);
        assert_eq!(warnings(bytes), [warnings::Warning::DoubtfulEncoding]);
    }
    assert_eq!(warnings(GBK.encode("编号,数量,标题\na,1,茅台\n").0), []);
    for title in ["Café", "Größe", "£5 × 2", "Скидка", "été"] {
        assert_eq!(first(&file(title), &[])["title"], title);
        assert_eq!(warnings(file(title)), [], "{title}");
    }
    for (encoding, title) in [
        (BIG5, "手機殼"),
        (BIG5, "限時特賣"),
        (EUC_KR, "휴대폰 케이스"),
        (SHIFT_JIS, "スマホケース"),
        (WINDOWS_1252, "Größe"),
    ] {
        let refused = sheet(encoding.encode(&file(title)).0, &[]).err();
        assert_eq!(refused, Some(file::OTHER_ENCODING), "{title}");
    }
}

#[test]
fn exported_text_that_a_spreadsheet_would_convert_is_guarded() {
    for id in [
        "1111.10", "1E5", "3/4", "11-11", "MAR1", "20:00", "5%", "(5)", "TRUE", "１２", "1月2日",
    ] {
        assert_eq!(cell::guarded(id), format!("'{id}"));
        assert_eq!(cell::id(&cell::guarded(id)).unwrap(), id);
    }
    for id in ["1111", "A-1", "E5", "may", "203.0.113.9", "双11"] {
        assert_eq!(cell::guarded(id), id);
    }
}
