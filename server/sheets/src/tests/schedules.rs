//! Sales that repeat: ids that include the start, time slots, intervals and the order of dates.

use serde_json::{Value, json};

use super::{DateOrder, EIGHT, Mapping, Row, SheetError, SheetOptions, SlotQuantity, TEN};
use super::{first, options, rows, sheet_with};

fn with(mapping: Mapping) -> SheetOptions {
    SheetOptions { mapping, ..options(&[]) }
}

fn id_from(parts: &str) -> SheetOptions {
    with(Mapping { id_from: parts.split(',').map(str::to_owned).collect(), ..Mapping::default() })
}

pub(super) fn slots(quantity: SlotQuantity) -> SheetOptions {
    with(Mapping { slots: Some(quantity), ..Mapping::default() })
}

/// For each row, the value at `pointer` in its promotion, or the code that refuses it.
pub(super) fn each(file: &str, options: &SheetOptions, pointer: &str) -> Value {
    let value = |row: &Row| match &row.promotion {
        Some(promotion) => json!(promotion.pointer(pointer)),
        None => json!(row.problems[0].code),
    };
    sheet_with(file, options).unwrap().rows.iter().map(value).collect()
}

fn ids(file: &str, options: &SheetOptions) -> Value {
    each(file, options, "/promotion_id")
}

#[test]
fn an_id_is_built_from_the_named_parts() {
    let file = "SKU,qty,start,Shop\nM,1,2127/11/11 10:00,n\nM,1,2127/11/11 20:00:30,s\n\
        M,1,2127/11/11 10:00,s\nM,1,,\n";
    let by_start = json!(["M-21271111-1000", "M-21271111-200030", "duplicate_id", "missing"]);
    assert_eq!(ids(file, &id_from("sku,start")), by_start);
    let by_shop = json!(["n-M", "s-M", "duplicate_id", "missing"]);
    assert_eq!(ids(file, &id_from("Shop,sku")), by_shop);
    for (parts, is_identified) in [("start,sku", true), ("sku,start,D", false)] {
        let read = sheet_with(file, &id_from(parts)).unwrap();
        assert_eq!(read.is_identified_by_sku_and_start, is_identified);
        assert_eq!(read.mapping.id_from.join(","), parts);
    }
    for parts in ["start", "colour,start"] {
        let error = sheet_with(file, &id_from(parts)).unwrap_err();
        assert!(matches!(error, SheetError::InvalidMapping("id_from", _)));
    }
}

#[test]
fn a_built_id_keeps_its_year_after_the_day_has_passed() {
    let file = "SKU,qty,start\nM,1,5月30日 10:00";
    let mut options = id_from("sku,start");
    assert_eq!(ids(file, &options), json!(["M-21280530-1000"]));
    let row = sheet_with(file, &options).unwrap().rows.remove(0);
    let earlier = row.id_if_year_is_assumed().unwrap().to_owned();
    let known = json!({"created_at": "2127-05-20T00:00:00Z"});
    options.existing.insert(earlier, known);
    assert_eq!(ids(file, &options), json!(["M-21270530-1000"]));
}

#[test]
fn slots_without_a_year_stay_in_the_week_that_has_begun() {
    // It is noon on 2127-06-01.
    let file = |last| format!("SKU,qty,start date,end date,time\nM,1,5月30日,{last},20:00-22:00");
    let mut options = slots(SlotQuantity::Each);
    options.update = true;
    assert_eq!(ids(&file("6月1日"), &options), json!(["M-21270601-2000"]));
    assert_eq!(ids(&file("5月31日"), &options)[0], "M-21280530-2000");
    let last = json!({"starts_at": "2127-05-31T12:00:00Z"});
    options.existing.insert("M-21270531-2000".to_owned(), last);
    assert_eq!(ids(&file("5月31日"), &options)[0], "M-21270530-2000");
}

#[test]
fn a_row_becomes_one_promotion_for_each_day_and_slot_only_if_asked() {
    let expected = ["21271111-1000", "21271111-2000", "21271112-1000", "21271112-2000"];
    let expected = json!(expected.map(|start| format!("M-{start}")));
    for (headings, cells) in [
        ("开始日期,结束日期,时段", "2127/11/11,2127/11/12,10:00-12:00、20:00-22:00"),
        ("日期,场次", "2127/11/11-2127/11/12,晚上8点-10点 上午10点-11点"),
        ("Date,Start,End", "11/11/2127 to 11/12/2127,10 AM;8 PM,11 AM;10 PM"),
    ] {
        let file = format!("SKU,qty,{headings}\nM,5,{cells}");
        let mut options = slots(SlotQuantity::Each);
        options.mapping.date_order = Some(DateOrder::MonthFirst);
        assert_eq!(ids(&file, &options), expected, "{file}");
        assert_eq!(each(&file, &options, "/starts_at")[1], EIGHT, "{file}");
        assert_eq!(each(&file, &options, "/ends_at")[1], TEN, "{file}");
        assert_eq!(each(&file, &options, "/quantity"), json!([5, 5, 5, 5]));
        assert_eq!(first(&file, &[]), "slots_needed", "{file}");
    }
}

#[test]
fn a_slot_ends_at_its_end_or_at_the_next_slot_or_at_midnight() {
    for (cell, ends) in [
        ("20:00/10:00", json!([EIGHT, "2127-11-11T16:00:00.000Z"])),
        ("22:00-2:00", json!(["2127-11-11T18:00:00.000Z"])),
        ("晚上10点-2点", json!(["2127-11-11T18:00:00.000Z"])),
    ] {
        let file = format!("id,qty,date,time\na,5,2127/11/11,{cell}");
        assert_eq!(each(&file, &slots(SlotQuantity::Each), "/ends_at"), ends);
    }
}

#[test]
fn slots_keep_their_time_of_day_when_the_clocks_change() {
    let file = "id,qty,date,Start (America/New_York)\na,5,2127-11-01/2127-11-02,10:00-12:00";
    let starts = json!(["2127-11-01T14:00:00.000Z", "2127-11-02T15:00:00.000Z"]);
    assert_eq!(each(file, &slots(SlotQuantity::Each), "/starts_at"), starts);
}

#[test]
fn shared_slots_get_a_pool_and_slots_that_are_over_are_left_out() {
    // It is noon on 2127-06-01.
    let file = "SKU,qty,limit,date,time\nM,5,1,2127/5/31~2127/6/1,10:00-11:00;20:00-22:00";
    let read = sheet_with(file, &slots(SlotQuantity::Shared)).unwrap();
    let expected = json!([
        {"promotion_id": "M-21270531-1000-pool", "quantity": 5,
         "starts_at": "2127-05-31T02:00:00.000Z", "ends_at": "2127-06-01T14:00:00.000Z"},
        {"promotion_id": "M-21270601-2000", "quantity": 5, "sku_ids": ["M"], "limits": {"per_pin": 1},
         "starts_at": "2127-06-01T12:00:00.000Z", "ends_at": "2127-06-01T14:00:00.000Z",
         "pools": ["M-21270531-1000-pool"]}
    ]);
    let promotions: Value = read.rows.iter().map(|row| json!(row.promotion)).collect();
    assert_eq!(promotions, expected);
    assert_eq!(read.past_slots.map(usize::from), Some(3));
}

#[test]
fn a_row_with_invalid_slots_is_refused_once() {
    for (cells, code) in [
        ("2127/11/12,2127/11/11,10:00,", "ends_before_start"),
        ("2127/11/11,2172/11/11,10:00,", "out_of_range"),
        ("2127/11/11,,10:00;20:00,12:00", "not_a_time"),
        ("2127/11/11,,10:00;soon,", "not_a_time"),
        ("2127/11/11,,下午2:00、4:00,", "unclear_time"),
        ("2127/11/11,,8:00;10:00 PM,", "unclear_time"),
        ("2127/11/11,,13:00;20:00,2:00;10:00 PM", "unclear_time"),
    ] {
        let file = format!("id,qty,start date,end date,start,end\na,5,{cells}");
        assert_eq!(ids(&file, &slots(SlotQuantity::Shared)), json!([code]), "{cells}");
    }
    let mut few = slots(SlotQuantity::Each);
    few.bounds.rows = 10;
    let many = sheet_with("id,qty,date,time\na,5,2127/11/1-2127/11/11,10:00", &few);
    assert!(matches!(many, Err(SheetError::TooLarge(_))));
}

#[test]
fn a_schedule_with_one_meaning_is_read() {
    for (headings, cells) in [
        ("开始日期,结束日期,时段", "2127/11/11,2127-11-11,20:00-22:00"),
        ("start", "2127-11-11T07:00-05:00/2127-11-11T10:00-04:00"),
        ("start", "2127-11-11T20:00+0800/2127-11-11T22:00+0800"),
        ("start", "2127-11-11T12:00Z/14:00"),
        ("start", "2127-11-11T20:00/PT2H"),
    ] {
        let read = first(&format!("id,qty,{headings}\na,5,{cells}"), &[]);
        assert_eq!([&read["starts_at"], &read["ends_at"]], [EIGHT, TEN], "{cells}: {read}");
    }
    let other_days = "id,qty,开始日期,结束日期,时段\na,5,2127/11/11,2127/11/12,20:00-22:00";
    assert_eq!(first(other_days, &[]), "slots_needed");
}

#[test]
fn the_order_of_day_and_month_is_proved_by_the_file_or_stated() {
    let february = "2127-02-01T00:00:00.000Z";
    let january = "2127-01-02T00:00:00.000Z";
    let file = |others: &str| format!("id,qty,start\na,5,2/1/2127 8:00\n{others}");
    for (others, expected) in [
        ("b,5,1/15/2127", february),
        ("b,5,15/1/2127", january),
        ("b,5,1/15/2127\nc,5,15/1/2127", "unclear_time"),
        ("b,5,15.1.2127", "unclear_time"),
        ("b,5,1/45/2127\nc,5,3/3/2127", "unclear_time"),
    ] {
        assert_eq!(each(&file(others), &options(&[]), "/starts_at")[0], expected, "{others}");
    }
    let day_first = with(Mapping { date_order: Some(DateOrder::DayFirst), ..Mapping::default() });
    let read = each(&file("b,5,1/15/2127"), &day_first, "/starts_at");
    assert_eq!(read, json!([january, "unclear_time"]));
    let apart = rows("id,qty,date,time\na,5,2/1/2127,8:00\nb,5,1/15/2127,8:00");
    assert_eq!(apart[0][1]["starts_at"], february);
    let proved = sheet_with(file("b,5,1/15/2127"), &options(&[])).unwrap();
    assert_eq!(proved.mapping.date_order, None);
}

#[test]
fn a_mapped_column_keeps_the_zone_of_its_heading() {
    for (heading, expected) in [
        ("开抢（美东）", "2127-11-12T01:00:00.000Z"),
        ("美东开抢时间", "2127-11-12T01:00:00.000Z"),
        ("UK time", "2127-11-11T20:00:00.000Z"),
        ("上链接时间", EIGHT),
        ("日本馆开抢", EIGHT),
        ("开抢（美国馆）", EIGHT),
        ("UK launch", EIGHT),
        ("Go live (launch time)", EIGHT),
        ("Opens (1st)", EIGHT),
        ("Go live (PST)", "unknown_zone"),
    ] {
        let file = format!("id,qty,{heading}\na,5,2127-11-11 20:00");
        let read = each(&file, &options(&["starts_at=C"]), "/starts_at");
        assert_eq!(read, json!([expected]), "{heading}");
    }
}

#[test]
fn slots_past_midnight_work_when_the_clocks_change() {
    let mut options = slots(SlotQuantity::Each);
    options.time_zone = Some(crate::cell::time::zone("Europe/Berlin").unwrap());
    let ends = |day: &str, times: &str| {
        let file = format!("SKU,qty,start date,time\nM,1,{day},{times}\n");
        each(&file, &options, "/ends_at")
    };
    let (spring, autumn) = ("2027-03-28T01:00:00.000Z", "2027-10-31T00:00:00.000Z");
    assert_eq!(ends("2027/3/27", "22:00-2:00"), json!([spring]));
    assert_eq!(ends("2027/3/27", "22:00-2:30"), json!([spring]));
    assert_eq!(ends("2027/3/28", "1:00-2:00;2:00-3:00"), json!([spring]));
    assert_eq!(ends("2027/3/28", "2:00-3:00"), json!(["not_a_time"]));
    assert_eq!(ends("2027/10/30", "22:00-2:00"), json!([autumn]));
}
