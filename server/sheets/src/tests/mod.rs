//! Tables of headings, notes and cells, each with the promotion or the refusal that it must give.
//! The black-box tests cover the command line and the HTTP route.

mod cells;
mod changes;
mod currencies;
mod encodings;
mod exports;
mod formatting;
mod mappings;
mod notes;
mod numbers;
mod overlaps;
mod plans;
mod questions;
mod schedules;
mod shop_exports;
mod suggestions;

use std::cell::Cell;

use super::*;
use crate::changes::Change;

/// 0:00 on 2127-11-11 in Shanghai.
const MIDNIGHT: &str = "2127-11-10T16:00:00.000Z";

/// 20:00 and 22:00 on 2127-11-11 in Shanghai.
const EIGHT: &str = "2127-11-11T12:00:00.000Z";
const TEN: &str = "2127-11-11T14:00:00.000Z";

thread_local! {
    /// How many cells this test has looked up.
    static VISITS: Cell<usize> = const { Cell::new(0) };
}

pub(super) fn count_visit() {
    VISITS.set(VISITS.get() + 1);
}

/// The options for flags such as `quantity=C`, `-D` (ignore a column), `!A1` (ignore a note),
/// `?D=yes` (a filter) and `@one` (a sheet). The currency is CNY.
fn options(flags: &[&str]) -> SheetOptions {
    let (mut mapping, mut sheet) = (Mapping::default(), None);
    for flag in flags {
        match flag.split_at_checked(1) {
            Some(("-", column)) => mapping.ignore_columns.push(column.to_owned()),
            Some(("!", cell)) => mapping.ignore_notes.push(cell.to_owned()),
            Some(("?", filter)) => mapping.filters.push(filter.to_owned()),
            Some(("@", name)) => sheet = Some(name.to_owned()),
            _ => mapping.columns.push((*flag).to_owned()),
        }
    }
    let currency = Some("CNY".to_owned());
    SheetOptions { currency, sheet, mapping, ..fuzz_tests::options_in("Asia/Shanghai") }
}

/// A change as a node reports it.
fn change(field: &str, old: impl Serialize, new: impl Serialize) -> Change {
    serde_json::from_value(json!({"field": field, "old": old, "new": new})).unwrap()
}

fn sheet_with(file: impl AsRef<[u8]>, options: &SheetOptions) -> Result<Sheet, SheetError> {
    let mapping = serde_json::to_vec(&options.mapping).unwrap();
    qiang_testkit::keep_for_fuzzer("sheet", &[&mapping, file.as_ref()].concat());
    match read(file.as_ref(), options)? {
        Content::Sheet(sheet) => Ok(*sheet),
        Content::Lines(_) => panic!("the file was read as JSON"),
    }
}

fn sheet(file: impl AsRef<[u8]>, flags: &[&str]) -> Result<Sheet, SheetError> {
    sheet_with(file, &options(flags))
}

/// For each row, its number and either its promotion or `"CELL code"` for each problem.
#[track_caller]
fn rows(file: impl AsRef<[u8]>) -> Value {
    let row = |row: &Row| {
        let problems = row.problems.iter();
        let problems =
            problems.map(|own| format!("{} {}", own.cell.as_deref().unwrap_or("-"), own.code));
        let problems = json!(problems.collect::<Vec<_>>().join(", "));
        json!([row.number, row.promotion.as_ref().unwrap_or(&problems)])
    };
    sheet(file, &[]).unwrap().rows.iter().map(row).collect()
}

/// For each row, the cells and texts of its unread content.
fn unread_of(sheet: &Sheet) -> Vec<String> {
    let describe = |unread: &Unread| {
        let cell = unread.cell.as_deref().unwrap_or("-");
        format!("{cell} {}", json!(unread)["text"].as_str().unwrap())
    };
    let row = |row: &Row| row.unread.iter().map(describe).collect::<Vec<_>>().join(", ");
    sheet.rows.iter().map(row).collect()
}

#[track_caller]
fn unread(file: impl AsRef<[u8]>, flags: &[&str]) -> Vec<String> {
    unread_of(&sheet(file, flags).unwrap())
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
            let columns = layout.columns.iter().filter(|own| own.problem.is_some());
            let columns = columns.map(|column| column.cell.as_str());
            let notes = layout.notes.iter().filter_map(|note| note.cell.as_deref());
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

/// The warnings of the last row, except those for a missing start, limit or SKU.
fn warnings(file: impl AsRef<[u8]>) -> Vec<warnings::Warning> {
    use warnings::Warning::{NoLimitPerPin, NoSku, StartsAtOnce};
    let mut row = sheet(file, &[]).unwrap().rows.pop().unwrap();
    assert!(row.problems.is_empty(), "{row:?}");
    row.record(Outcome::Valid, Vec::new(), Timestamp::UNIX_EPOCH);
    row.warnings.retain(|warning| {
        ![StartsAtOnce, NoLimitPerPin, NoSku, Warning::NoEnd, Warning::UnreadContent]
            .contains(warning)
    });
    row.warnings
}

#[test]
fn a_unit_in_a_heading_is_applied_or_stops_the_import() {
    let quantities = [
        ("id,数量（万支）\na,2", json!(20_000)),
        ("id,Qty (k)\na,2", json!("B1")),
        ("id,Qty (W)\na,2", json!("B1")),
        ("id,数量（w件）\na,2", json!("B1")),
        ("id,Qty (w magazynie)\na,2", json!(2)),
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
        ("id,qty,原价(单位为分),活动价(以分为单位)\na,1,9900,4900", json!(4900)),
        ("id,qty,原价（元/件）,活动价（含税，保留两位小数）\na,1,99,49", json!(4900)),
        ("id,qty,List price,Sale price %\na,1,99,49", json!("D1")),
        ("id,qty,原价,活动价（折）\na,1,99,8", json!("D1")),
        ("id,qty,原价（美分）,活动价（₿）\na,1,99,49", json!("C1 D1")),
        ("id,qty,Sale price (w/ VAT)\na,1,49", json!(4900)),
        ("id,qty,Sale price (k€)\na,1,49", json!("C1")),
    ];
    check("/price/promotion_cents", &prices);
    check("/price/currency", &[("id,qty,List price (RM),Sale price (RM)\na,1,9,4", json!("MYR"))]);
    let limits = [
        ("id,qty,限购数量（每单，必填）\na,9,2", json!({"per_order": 2})),
        ("id,qty,每人限购（不填则不限）\na,9,2", json!({"per_pin": 2})),
        ("id,qty,每人限购（每天）\na,9,2", json!("C1")),
        ("id,qty,Limit (per household)\na,9,2", json!("C1")),
        ("id,qty,每人限购（每单）\na,9,2", json!("C1")),
    ];
    check("/limits", &limits);
}

#[test]
fn headings_in_two_rows_are_combined() {
    let prices = [
        ("id,数量,价格（分）,\n,,原价,活动价\na,1,9900,4900", json!(4900)),
        (",,价格（分）,\nid,数量,原价,活动价\na,1,9900,4900", json!(4900)),
        ("id,数量,原价,活动价\n,件,分,分\na,1,9900,4900", json!(4900)),
        ("基本信息,,价格信息,\nid,数量,原价,活动价\na,1,99,49", json!(4900)),
        (",,价格（美分）,\nid,数量,原价,活动价\na,1,9900,4900", json!("C1")),
    ];
    check("/price/promotion_cents", &prices);
    let times = "id,数量,开始,,结束,\n,,日期,时间,日期,时间\na,1,2127/11/11,20:00,2127/11/11,22:00";
    check("/ends_at", &[(times, json!(TEN))]);
}

#[test]
fn a_row_of_units_is_read_or_names_its_unknown_unit() {
    let file = |unit| format!("SKU,Quantity,Sale price\n-,{unit},EUR\na,5,9\n");
    let read = first(&file("-"), &[]);
    assert_eq!(json!([read["quantity"], read["price"]["currency"]]), json!([5, "EUR"]));

    let error = sheet(file("Stk"), &[]).unwrap_err().to_string();
    assert!(error.contains("column B") && error.ends_with("applied: \"Stk\""), "{error}");
    assert_eq!(first(&file("Stk"), &["quantity=B"])["quantity"], 5);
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
fn a_failed_trial_with_another_separator_does_not_refuse_a_valid_file() {
    for separator in [",", ";", "\t"] {
        let file = |text: &str| text.replace(',', separator);
        let rows = "TV,5,\"<p>Flat screen</p>\n<p>Size:</p>\n\"\nMUG,9,Mug\n";
        for headings in ["SKU,Stock quantity,Text", "Ware,Anzahl,Text"] {
            let error = sheet(file(&format!("{headings}\n{rows}")), &[]).unwrap_err();
            assert!(matches!(error, SheetError::HeadingsMissing(..)), "{error}");
            let unclosed = file(&format!("{headings}\nTV,5,\"Flat\nMUG,9,Mug\n"));
            let error = sheet(unclosed, &[]).unwrap_err();
            assert!(matches!(error, SheetError::Damaged(_)), "{error}");
        }
        let suggested = SheetOptions { accept_suggestions: true, ..options(&[]) };
        let read = sheet_with(file(&format!("SKU,Stock quantity,Text\n{rows}")), &suggested);
        let rows = read.unwrap().rows;
        assert_eq!(rows.iter().map(Row::id).collect::<Vec<_>>(), ["TV", "MUG"]);
    }
}

#[test]
fn common_headings_are_known() {
    let file =
        "SKU,库存,促销库存,RRP,销售价,每人限购量,Release date\na,900,5,99,49,2,2127-11-11 20:00";
    let expected = json!({
        "promotion_id": "a", "sku_ids": ["a"], "quantity": 5, "starts_at": EIGHT, "limits": {"per_pin": 2},
        "price": {"original_cents": 9900, "promotion_cents": 4900, "currency": "CNY"}
    });
    assert_eq!(first(file, &[]), expected);
    let starts = [
        ("id,qty,Release date,Time\na,5,2127-11-11,20:00", json!(EIGHT)),
        ("id,qty,Release date,Start\na,5,2120-01-01,2127-11-11 20:00", json!(EIGHT)),
        ("id,qty,Release date,Start date\na,5,2120-01-01,2127-11-11", json!(MIDNIGHT)),
    ];
    check("/starts_at", &starts);
    check("/limits/per_pin", &[("id,qty,每人限购量,每人限购\na,5,2,1", json!(1))]);
    check("/quantity", &[("id,qty,RRP\na,5,99", json!(5))]);
    check("/price/original_cents", &[("id,qty,RRP,售价,秒杀价\na,5,99,80,49", json!(8000))]);
}

#[test]
fn a_sale_price_needs_no_original_price() {
    let one = json!({"promotion_cents": 4900, "currency": "CNY"});
    let prices = [
        ("id,qty,Price\na,5,49", one.clone()),
        ("id,qty,原价,活动价\na,5,,49", one),
        ("id,qty,原价,活动价\na,5,49,", json!("missing")),
        ("id,qty,原价\na,5,49", json!("missing")),
    ];
    check("/price", &prices);
}

#[test]
fn in_an_update_an_empty_cell_removes_its_term() {
    let file = "id,qty,title,limit,price,结束日期,限流次数,限流窗口,支付时限\na,5,,不限,,,,,\n";
    let options = SheetOptions { update: true, ..options(&[]) };
    let expected = json!({
        "promotion_id": "a", "quantity": 5, "title": "", "limits": {"per_pin": null},
        "price": null, "ends_at": null, "rate": null
    });
    assert_eq!(sheet_with(file, &options).unwrap().rows[0].promotion, Some(expected));
    assert_eq!(first(file, &[]), json!({"promotion_id": "a", "quantity": 5}));
}

#[test]
fn a_mapping_resolves_what_is_not_understood() {
    let stock = "id,库存,促销库存（万）\na,5000,2";
    for flag in ["quantity=促销库存（万）", "数量=c", "quantity=C1"] {
        assert_eq!(first(stock, &[flag])["quantity"], 20_000, "{flag}");
    }
    assert_eq!(first(stock, &["quantity(k)=C"])["quantity"], 2000);
    let german = "Plan\nAktion;Menge;Alt;Neu\na;5;9900;4900";
    assert_eq!(first(german, &[]), "promotion_id quantity");
    let flags = ["id=Aktion", "quantity=B", "original_price(cents)=Alt", "promotion_cents=Neu"];
    assert_eq!(first(german, &flags)["price"]["promotion_cents"], 4900);
    assert_eq!(first("id,qty,Qty\na,1,2", &["quantity=C"])["quantity"], 2);
    assert_eq!(first("id,数量（打）\na,2", &["quantity=B"])["quantity"], 2);
    for flags in [&["quantity=X"][..], &["-none"], &["qty=B", "qty=C"], &["qty=B", "-B"]] {
        let error = sheet(stock, flags).unwrap_err();
        assert!(matches!(error, SheetError::InvalidMapping(..)), "{error}");
    }
    for flag in ["quantity", "quantity=", "colour=B", "quantity(打)=B"] {
        assert!(Assignment::parse(flag).is_err(), "{flag}");
    }
}

#[test]
fn only_the_user_makes_a_letter_in_a_heading_a_factor() {
    assert_eq!(first("id,Ilość w magazynie\na,50", &["quantity=B"])["quantity"], 50);
    assert_eq!(first("Quantities in k\nid,qty\na,50", &[]), "A1");

    let file = "id,Qty (k)\na,50";
    let error = sheet(file, &[]).unwrap_err().to_string();
    assert!(error.contains("--column 'quantity(k)=B'"), "{error}");

    let with_saved = |saved| sheet_with(file, &SheetOptions { saved, ..options(&[]) });
    for (flag, quantity) in [("quantity=B", 50), ("quantity(k)=B", 50_000)] {
        let read = sheet(file, &[flag]).unwrap();
        assert_eq!(read.rows[0].term("quantity"), quantity);
        assert_eq!(with_saved(read.mapping).unwrap().rows[0].term("quantity"), quantity);
    }

    let columns = vec!["quantity=Qty (k)".to_owned()];
    let unanswered = with_saved(Mapping { columns, ..Mapping::default() });
    assert!(matches!(unanswered, Err(SheetError::MappingNeeded(_))));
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
    check("/price/original_cents", &[("id,qty,售价,秒杀价\na,1,99,49", json!(9900))]);
    let product = json!({"promotion_id": "1001", "quantity": 5, "sku_ids": ["1001"]});
    check("", &[("商品ID,秒杀库存\n1001,5", product)]);
    for cells in [
        "活动时间\na,1,2127年11月11日 晚上8点-10点",
        "Period\na,1,11 Nov 2127 8 PM to 10:00",
        "活动时间,场次\na,1,2127-11-11,20:00-22:00",
        "开始时间,,结束时间,\na,1,2127-11-11,20:00,2127-11-11,22:00",
    ] {
        let read = first(&format!("id,qty,{cells}"), &[]);
        assert_eq!([&read["starts_at"], &read["ends_at"]], [EIGHT, TEN], "{read}");
    }
    let offsets = [
        ("id,qty,活动时间\na,1,2127-11-11 08:00:00-10:00", json!("unclear_time")),
        ("id,qty,开始时间\na,1,2127-11-11 10:00:00-12:00", json!("unclear_time")),
        ("id,qty,starts_at\na,1,2127-11-11 04:00:00-08:00", json!(EIGHT)),
    ];
    check("/starts_at", &offsets);
}

#[test]
fn total_rows_are_skipped_if_they_add_up() {
    for label in ["合 计", "共计", "合計", "总合计", "手机 汇总", "Total units"] {
        let file = format!("id,qty\na,10\nb,20\n{label},30\nc,5\n小计,5\n总计,35\n");
        let read = sheet(&file, &[]).unwrap();
        assert_eq!((read.rows.len(), read.total_rows), (3, vec![4, 6, 7]), "{label}");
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
        ("id,qty\na,100 200\n", W::SpaceInNumber),
        ("id,title,qty\na,\"Big\nb,Case,20\nc,27\",30\n", W::QuotedLineBreak),
    ] {
        assert_eq!(warnings(file), [expected], "{file}");
    }
    assert_eq!(warnings("id,qty,备注\na,1,主推\nb,2,\nc,3,"), []);
    let joined = "id,title,qty\na,\"Big,10\nb,Case,20\nc,27\",30\n";
    assert_eq!(first(joined, &[]), "stray_quote");
}

#[test]
fn exported_text_that_a_spreadsheet_would_convert_is_guarded() {
    for id in
        ["1111.10", "1E5", "3/4", "11-11", "MAR1", "20:00", "5%", "(5)", "TRUE", "１２", "1月2日"]
    {
        assert_eq!(cell::guarded(id), format!("'{id}"));
        assert_eq!(cell::id(&cell::guarded(id)).unwrap(), id);
    }
    for id in ["1111", "A-1", "E5", "may", "203.0.113.9", "双11"] {
        assert_eq!(cell::guarded(id), id);
    }
}

#[test]
fn the_columns_of_an_export_keep_their_positions_and_are_read_in_both_languages() {
    const RELEASED: &str = "promotion_id,title,quantity,starts_at,ends_at,per_pin,per_order,per_ip,\
        original_price,promotion_price,currency,sku_ids,channels,payment_timeout_ms,unpaid_per_pin,\
        ipv6_prefix,rate_attempts,rate_window_ms,kind,state,added,remaining,held,confirmed,returned,\
        waiting_list,draw_at,pools,per_key,limit_period_ms,unpaid_counts_cancels,rate_per_pin,\
        rate_per_ip,available,waiting,revenue_currency,revenue_paid,revenue_refunded,revenue_incomplete";
    let table = write::CsvTable::Promotions;
    let english = table.head(write::Language::English);
    assert!(file::decode(&english).unwrap().starts_with(RELEASED));
    let terms = qiang_api::fields::Field::ALL.iter().filter(|own| !own.spec().path.is_empty());
    let terms: Vec<&str> = terms.map(|field| field.name()).collect();
    for head in [english, table.head(write::Language::Chinese)] {
        let columns = sheet([&head[..], b"a,,1"].concat(), &[]).unwrap().layout.columns;
        let read: Vec<&str> = columns.iter().filter_map(|column| column.field).collect();
        assert_eq!(read, terms);
    }
}

#[test]
fn exported_text_is_no_formula_after_any_separator() {
    for text in ["x;=1+1;y", "a\t=2\tb", "a\n@b", "x;\"=1\"", "x; -1", "x;'=1", "=1;=2"] {
        let guarded = cell::guarded(text);
        let mut cells = guarded.split([';', '\t', '\n']);
        let is_formula =
            |cell: &str| cell.trim_start_matches(['"', ' ']).starts_with(['=', '-', '@']);
        assert!(!cells.any(is_formula), "{guarded}");
        assert_eq!(cell::title(&guarded).unwrap(), text);
    }
    assert_eq!(cell::guarded("a;b=1"), "a;b=1");
    assert_eq!(cell::title("a;'=1").unwrap(), "a;'=1");
}

#[test]
fn the_report_on_a_wide_table_is_bounded_but_names_every_column() {
    let mut options = options(&[]);
    options.strict = true;
    options.bounds.bytes = 1 << 20;
    let headings: Vec<String> = (0..30).map(|at| format!(",attribute {at}")).collect();
    let rows = (0..500).map(|at| format!("i{at},1{},\n", ",no".repeat(30)));
    let rows = rows.collect::<Vec<_>>().concat();
    let file = format!("id,qty{},last\n{rows}z,1{},yes", headings.concat(), ",no".repeat(30));
    let read = sheet_with(file, &options).unwrap();
    let samples: usize = read.rows.iter().map(|row| row.unread.len()).sum();
    assert!(samples <= 1024 + 502, "{samples}");
    assert!(read.rows.iter().all(|row| row.outcome == Outcome::Refused));
    assert_eq!(unread_of(&read)[500], "C502 no, AG502 yes");
}
