//! A sheet as a plan: its stricter cells, its past rows and its leftovers.

use qiang_api::reply::plan_view::PlannedJson;

use super::schedules::{each, slots};
use super::*;

const HEADINGS: &str = "SKU,qty,price,start date,end date,time,ok\n";

fn plan(quantity: SlotQuantity) -> SheetOptions {
    let mut options = slots(quantity);
    options.mapping.plan = Some("weekly".parse().unwrap());
    options
}

/// The options for the next import, after these rows were imported.
fn imported(rows: &str, quantity: SlotQuantity) -> SheetOptions {
    let mut options = plan(quantity);
    options.mapping.filters = vec!["ok=y".to_owned()];
    for row in read_rows(rows, &options).rows {
        let time = |name| serde_json::from_str(&row.term(name).to_string()).unwrap();
        let texts = |name| row.texts(name).map(str::to_owned).collect();
        let sale = PlannedJson {
            promotion_id: row.id().to_owned(),
            state: "scheduled".to_owned(),
            starts_at: time("starts_at"),
            ends_at: time("ends_at"),
            pools: texts("pools"),
            planned_sku_ids: texts("sku_ids"),
            planned_starts_at: time("starts_at"),
            planned_quantity: row.term("quantity").as_u64().unwrap_or_default(),
            planned_promotion_cents: row.term("price")["promotion_cents"].as_u64(),
            ..PlannedJson::default()
        };
        options.planned.insert(row.id().to_owned(), sale);
    }
    options
}

fn read_rows(rows: &str, options: &SheetOptions) -> Sheet {
    let mut sheet = sheet_with(format!("{HEADINGS}{rows}\n"), options).unwrap();
    sheet.find_leftovers(options, false);
    sheet
}

fn leftovers(rows: &str, options: &SheetOptions) -> Value {
    let all = read_rows(rows, options).plan.unwrap().leftovers.into_iter();
    all.map(|own| (own.promotion_id, json!(own.keep_reason))).collect()
}

#[test]
fn a_row_that_is_not_imported_protects_its_sales() {
    let tea = "T,5,9,2127/11/11,,10:00,y";
    let options = imported(&format!("{tea}\nM,5,9,2127/11/11,,10:00,y"), SlotQuantity::Each);
    let (prunable, unclear) =
        (json!({"M-21271111-1000": null}), json!({"M-21271111-1000": "unread_row"}));
    for (row, expected) in [
        ("", &prunable),
        ("M,5,9,2127/11/11,,14:00,y", &prunable),
        ("M,5,9,2127/11/18,,10:00,n", &prunable),
        ("M,5,9,2127/11/11,,10:00,n", &json!({})),
        ("M,lots,9,2127/11/11,,10:00,y", &json!({})),
        ("M,lots,9,2127/11/11,,14:00,y", &unclear),
        ("M,5,9,soon,,10:00,n", &json!({})),
        (",5,9,2127/11/11,,10:00,y", &unclear),
        ("M", &unclear),
    ] {
        assert_eq!(leftovers(&format!("{tea}\n{row}"), &options), *expected, "{row}");
    }
}

#[test]
fn shared_slots_keep_their_pool_and_a_pool_in_use_is_not_pruned() {
    let mut options = imported("M,5,9,2127/11/11,2127/11/12,10:00,y", SlotQuantity::Shared);
    let (first, second, pool) = ("M-21271111-1000", "M-21271112-1000", "M-21271111-1000-pool");
    let shorter = "M,5,9,2127/11/12,,10:00,y";
    let rows = read_rows(shorter, &options).rows;
    assert_eq!((rows[0].id(), rows[1].term("pools")), (pool, &json!([pool])));
    assert_eq!(leftovers(shorter, &options), json!({first: null}));

    options.planned.get_mut(second).unwrap().has_orders = true;
    let expected = json!({first: null, second: "has_orders", pool: "pool_in_use"});
    assert_eq!(leftovers("M,5,9,2127/11/18,,10:00,y", &options), expected);
}

#[test]
fn new_slots_take_neither_a_filtered_rows_pool_nor_a_discarded_one() {
    let mut options = imported("M,5,9,2127/11/11,,10:00,y", SlotQuantity::Shared);
    let (evening, own_pool) = ("M,5,9,2127/11/11,,20:00,y", "M-21271111-2000-pool");
    let both = format!("M,5,9,2127/11/11,,10:00,n\n{evening}");
    assert_eq!(read_rows(&both, &options).rows[0].id(), own_pool);
    for sale in options.planned.values_mut() {
        sale.state = "discarded".to_owned();
    }
    assert_eq!(read_rows(evening, &options).rows[0].id(), own_pool);
}

#[test]
fn removing_the_last_row_leaves_its_sale_over() {
    let options = imported("M,5,9,2127/11/11,,10:00,y", SlotQuantity::Each);
    assert_eq!(leftovers("", &options), json!({"M-21271111-1000": null}));
}

#[test]
fn a_past_row_is_ignored_whatever_its_cells_say() {
    let rows = "M,lots,9,2127/5/1,2127/5/1,,y\nM,5,9,6月2日,,10:00,y\n\
        M,lots,9,2127/5/3,2127/5/30,10:00,y";
    let mut options = plan(SlotQuantity::Each);
    options.bounds.rows = 9;
    let Sheet { rows, past_slots, .. } = read_rows(rows, &options);
    assert_eq!(past_slots, NonZero::new(28));
    let outcomes: Vec<Outcome> = rows.iter().map(|row| row.outcome).collect();
    assert_eq!(outcomes, [Outcome::Past, Outcome::Valid]);
}

#[test]
fn an_old_row_without_a_year_does_not_become_next_years_sale() {
    let mut options = plan(SlotQuantity::Each);
    let mut file = "SKU,qty,start,end\n".to_owned();
    // The plan gets only its year marks, as if every promotion were purged at once.
    for week in 0..60 {
        let tomorrow = options.now + jiff::SignedDuration::from_hours(24);
        file += &tomorrow.strftime("M,5,%m月%d日,%m月%d日\n").to_string();
        let mut sheet = sheet_with(&file, &options).unwrap();
        sheet.find_leftovers(&options, false);
        let outcomes: Vec<Outcome> = sheet.rows.iter().map(|row| row.outcome).collect();
        assert_eq!(outcomes[..week], vec![Outcome::Past; week]);
        assert_eq!(outcomes[week..], [Outcome::Valid]);
        let plan = sheet.plan.unwrap();
        assert_eq!((plan.new_years.len(), plan.obsolete.len()), (1, 0));
        for id in plan.new_years {
            let mark = PlannedJson {
                promotion_id: id.clone(),
                state: "discarded".to_owned(),
                ..PlannedJson::default()
            };
            options.planned.insert(id, mark);
        }
        options.now += jiff::SignedDuration::from_hours(7 * 24);
    }
    assert!(options.planned.contains_key("year:9673f77e05fb8d34:2127"));
    let obsolete = |rows| read_rows(rows, &options).plan.unwrap().obsolete.len();
    assert_eq!(obsolete("M,5,9,6月2日,,10:00,y"), 59);
    assert_eq!(obsolete("M,5,9,soon,,10:00,y"), 0);
}

#[test]
fn a_new_row_that_is_past_only_by_its_guessed_year_is_refused_and_gets_no_mark() {
    let rows = "M,5,9,11月20日,,10:00,y\nE,5,9,4月1日,,,y\nS,5,9,5月2日,5月2日,,y\n\
        T,5,9,8月20日,,10:00,y\nR,5,9,5月30日,6月5日,,y";
    let sheet = read_rows(rows, &plan(SlotQuantity::Each));

    let codes = sheet.rows.iter().map(|row| row.problems.first().map(|problem| &*problem.code));
    let refused = Some("unclear_year");
    assert_eq!(codes.collect::<Vec<_>>(), [refused, refused, refused, None, None]);
    assert_eq!(sheet.plan.unwrap().new_years.len(), 2);
}

#[test]
fn a_guessed_start_is_refused_if_its_sale_would_be_ignored_or_may_begin_a_year_later() {
    for (times, outcome) in [
        ("9月10日,2127/9/20", Outcome::Refused),
        ("5月1日,2128/5/5", Outcome::Refused),
        ("10月1日,6月10日", Outcome::Refused),
        ("5月30日,2127/6/5", Outcome::Valid),
    ] {
        let sheet = read_rows(&format!("M,5,9,{times},,y"), &plan(SlotQuantity::Each));
        assert_eq!(sheet.rows[0].outcome, outcome, "{times}");
    }
}

#[test]
fn an_end_date_includes_its_day_with_and_without_a_plan() {
    let file = "SKU,qty,start,end\nM,1,2127/11/10,2127/11/10\nT,1,2127/11/10,2127/11/11 0:00\n";
    let saved = serde_json::from_str(r#"{"includes_end_date":false}"#).unwrap();
    for options in [plan(SlotQuantity::Each), SheetOptions { saved, ..options(&[]) }] {
        assert_eq!(each(file, &options, "/ends_at"), json!([MIDNIGHT, MIDNIGHT]));
    }
}

#[test]
fn doubtful_cells_warn_and_refuse_only_a_plan() {
    let start = "id,SKU,qty,price,start date,end date,time\na,A,1,9,2127/11/1,2127/11/7,20:00-2:00";
    for (row, warning) in [
        ("b,B,1,,2127/11/1,,10:00", Some(Warning::NoPrice)),
        ("b,B,1,none,2127/11/1,,10:00", None),
        ("b,,1,9,2127/11/1,,10:00", Some(Warning::NoSku)),
        ("b,1000120 1000121,1,9,2127/11/1,,10:00", Some(Warning::SpaceInSku)),
        ("b,2027 500,1,9,2127/11/1,,10:00", None),
        ("b,B,1,9,2127/11/1,2127/11/2,20:00-2:00", Some(Warning::NightAfterEndDate)),
        ("b,B,1,9,2127/11/1,,20:00-2:00", None),
    ] {
        let last = |options, strict| {
            let options = SheetOptions { strict, ..options };
            let mut rows = sheet_with(format!("{start}\n{row}\n"), &options).unwrap().rows;
            assert!(rows[0].cell_warnings.is_empty() && rows[0].omissions.is_empty());
            rows.pop().unwrap()
        };
        let plain = last(slots(SlotQuantity::Each), true);
        assert_eq!(plain.outcome, Outcome::Valid, "{row}");
        let warnings = [plain.cell_warnings, plain.omissions].concat();
        assert_eq!(warnings, Vec::from_iter(warning), "{row}");
        let is_refused =
            |strict| last(plan(SlotQuantity::Each), strict).outcome == Outcome::Refused;
        assert_eq!(is_refused(true), warning.is_some(), "{row}");
        assert_eq!(is_refused(false), warning == Some(Warning::NoPrice), "{row}");
    }
}

#[test]
fn a_sale_is_listed_while_only_a_filtered_row_describes_it_and_it_can_sell() {
    let row = "M,5,9,2127/11/11,2127/11/12,10:00";
    let mut options = imported(&format!("{row},y"), SlotQuantity::Shared);
    let (first, second) = ("M-21271111-1000", "M-21271112-1000");
    let listed =
        |rows: &str, options: &SheetOptions| read_rows(rows, options).plan.unwrap().filtered_sales;

    assert_eq!(listed(&format!("{row},n"), &options), [first, second]);
    assert_eq!(listed("M,5,9,,,,n", &options), [first, second]);
    assert_eq!(listed(&format!("{row},n\nM,5,9,2127/11/12,,10:00,y"), &options), [first]);
    for rows in [format!("{row},y"), "M,lots,9,2127/11/11,,10:00,y".to_owned(), String::new()] {
        assert_eq!(listed(&rows, &options), [""; 0], "{rows}");
    }

    options.planned.get_mut(first).unwrap().state = "stopped".to_owned();
    assert_eq!(listed(&format!("{row},n"), &options), [second]);
}

#[test]
fn a_new_sku_in_the_slot_of_a_sale_that_stays_gets_advice() {
    let advice = |rows: &str, options: &SheetOptions| {
        json!(read_rows(rows, options).plan.unwrap().leftovers[0].sku_correction)
    };
    let (old, corrected) = ("M1,5,9,2127/11/11,,10:00,y", "M01,5,9,2127/11/11,,10:00,y");

    // Pruning takes back the quantity of a sale without orders.
    let mut options = imported(old, SlotQuantity::Each);
    assert_eq!(advice(corrected, &options), Value::Null);

    options.planned.get_mut("M1-21271111-1000").unwrap().has_orders = true;
    assert_eq!(advice(corrected, &options), "update");
    assert_eq!(advice("M01,5,9,2127/11/18,,10:00,y", &options), Value::Null);
    assert_eq!(advice("M01,5,9,2127/11/11,,10:00,n", &options), Value::Null);

    let mut options = imported(old, SlotQuantity::Shared);
    options.planned.get_mut("M1-21271111-1000-pool").unwrap().has_orders = true;
    assert_eq!(advice(corrected, &options), "update_and_restore");
}

#[test]
fn a_corrected_sku_is_found_although_its_start_or_quantity_changes_too() {
    let advice = |old: &str, new: &str| {
        let mut options = imported(old, SlotQuantity::Each);
        for sale in options.planned.values_mut() {
            sale.has_orders = true;
        }
        json!(read_rows(new, &options).plan.unwrap().leftovers[0].sku_correction)
    };

    let old = "M1,5,9,2127/11/11,,10:00-14:00,y";
    for (new, expected) in [
        ("M01,6,8,2127/11/11,,10:10-14:00,y", json!("update_and_restore")),
        ("M01,6,9,2127/11/11,,10:10-15:00,y", json!("update_and_restore")),
        ("M01,5,8,2127/11/11,,10:10-15:00,y", Value::Null),
        ("M01,5,9,2127/11/11,,14:00-16:00,y", Value::Null),
        ("M01,5,9,2127/11/11,,8:00-10:00,y", Value::Null),
        ("M1,5,9,2127/11/11,,10:10-14:00,y", Value::Null),
    ] {
        assert_eq!(advice(old, new), expected, "{new}");
    }
}

/// The ids of the sales that the new sales of these rows may repeat under another start.
fn repeated(rows: &str, options: &SheetOptions) -> Vec<String> {
    let rows = read_rows(rows, options).rows.into_iter();
    rows.flat_map(|row| row.repeated_leftovers).map(|sale| sale.promotion_id).collect()
}

#[test]
fn a_new_row_may_repeat_a_used_sale_of_its_sku_or_a_kept_one_of_its_day() {
    let old = "M,5,9,2127/11/11,,10:00-12:00,y";
    let id = "M-21271111-1000";
    let same_day = "M,5,9,2127/11/11,,14:00-16:00,y";
    let other_day = "M,5,9,2127/11/18,,10:00-12:00,y";

    for (state, has_orders, kept, expected) in [
        ("scheduled", false, false, [false, false]),
        ("scheduled", false, true, [true, false]),
        ("stopped", false, true, [false, false]),
        ("scheduled", true, false, [true, true]),
        ("stopped", true, true, [true, true]),
        ("active", false, false, [true, true]),
        ("ended", true, false, [true, false]),
        ("ended", false, true, [false, false]),
    ] {
        let mut options = imported(old, SlotQuantity::Each);
        let sale = options.planned.get_mut(id).unwrap();
        sale.state = state.to_owned();
        sale.has_orders = has_orders;
        sale.kept = kept;
        if state == "active" {
            sale.starts_at = None;
        }

        let found = [same_day, other_day].map(|row| repeated(row, &options) == [id]);
        assert_eq!(found, expected, "{state}, has orders: {has_orders}, kept: {kept}");

        // Neither other goods nor a further sale repeat it.
        assert_eq!(repeated(&same_day.replace('M', "T"), &options), [""; 0]);
        assert_eq!(repeated(&format!("{old}\n{same_day}"), &options), [""; 0]);
    }
}

#[test]
fn a_new_row_may_repeat_a_sale_that_has_ended_today_unless_that_still_has_its_row() {
    let morning = "M,5,9,2127/11/11,,10:00-12:00,y";
    let evening = "M,5,9,2127/11/11,,20:00-22:00,y";
    let mut options = imported(morning, SlotQuantity::Each);
    let sale = options.planned.get_mut("M-21271111-1000").unwrap();
    sale.state = "ended".to_owned();
    sale.has_orders = true;

    options.now = "2127-11-11T13:00+08:00".parse().unwrap();
    assert_eq!(repeated(evening, &options), ["M-21271111-1000"]);
    assert_eq!(repeated(&format!("{morning}\n{evening}"), &options), [""; 0]);
    assert_eq!(repeated("M,5,9,2127/11/11,,\"10:00-12:00,20:00-22:00\",y", &options), [""; 0]);

    options.now = "2127-11-12T13:00+08:00".parse().unwrap();
    assert_eq!(repeated(&evening.replace("11/11", "11/12"), &options), [""; 0]);
}

#[test]
fn a_new_slot_repeats_no_slot_of_its_own_pool() {
    let mut options = imported("M,5,9,2127/11/11,,10:00-15:00,y", SlotQuantity::Shared);
    options.planned.get_mut("M-21271111-1000").unwrap().has_orders = true;

    assert_eq!(repeated("M,5,9,2127/11/11,,14:00-16:00,y", &options), [""; 0]);
    assert_eq!(repeated("M,5,9,2127/11/18,,14:00-16:00,y", &options), ["M-21271111-1000"]);
}

#[test]
fn a_filtered_row_with_several_skus_protects_its_sale_whose_id_has_no_start() {
    let mut options = imported("\"A,B\",5,9,2127/11/11,,10:00,y", SlotQuantity::Each);
    let (_, sale) = options.planned.pop_first().unwrap();
    options
        .planned
        .insert("A,B".to_owned(), PlannedJson { promotion_id: "A,B".to_owned(), ..sale });

    assert_eq!(leftovers("\"A,B\",5,9,2127/11/11,,10:00,n", &options), json!({}));
    assert_eq!(leftovers("\"A,B\",5,9,soon,,10:00,y", &options), json!({"A,B": "unread_row"}));
}

#[test]
fn without_dates_the_same_price_suggests_a_corrected_sku() {
    let mut options = options(&[]);
    options.mapping.plan = Some("weekly".parse().unwrap());
    let sale = PlannedJson {
        promotion_id: "M1".to_owned(),
        state: "active".to_owned(),
        planned_sku_ids: vec!["M1".to_owned()],
        planned_quantity: 5,
        planned_promotion_cents: Some(900),
        ..PlannedJson::default()
    };
    options.planned.insert("M1".to_owned(), sale);

    let suspect = |row| read_rows(row, &options).plan.unwrap().leftovers.remove(0).corrected_id;
    assert_eq!(suspect("M01,6,9,,,,").as_deref(), Some("M01"));
    assert_eq!(suspect("M01,5,8,,,,"), None);
}

/// One row for each of these days.
fn daily(days: impl IntoIterator<Item = u8>) -> String {
    let rows = days.into_iter().map(|day| format!("M,5,9,2127/11/{day},,10:00-12:00,y"));
    rows.collect::<Vec<_>>().join("\n")
}

/// The days in the ids of the rows' promotions.
fn days_in_ids(rows: &str, options: &SheetOptions) -> String {
    let rows = read_rows(rows, options).rows;
    let ids = rows.iter().filter(|row| row.promotion.is_some()).map(Row::id);
    ids.map(|id| id.replace("M-212711", "").replace("-1000", "")).collect::<Vec<_>>().join(" ")
}

/// The sales of the 11th to the 13th, after staff have moved them by a day.
fn moved_by_a_day(quantity: SlotQuantity) -> SheetOptions {
    let mut options = imported(&daily(11..=13), quantity);
    for sale in options.planned.values_mut() {
        for time in [&mut sale.starts_at, &mut sale.ends_at].into_iter().flatten() {
            time.0.0 += 86_400_000;
        }
    }
    options
}

#[test]
fn rows_take_the_current_starts_only_if_those_fit_better() {
    let options = moved_by_a_day(SlotQuantity::Each);
    for (days, expected) in [
        (11..=13, "11 12 13"),
        (12..=14, "11 12 13"),
        (12..=15, "11 12 13 15"),
        (12..=13, "12 13"),
        (11..=14, "11 12 13 14"),
    ] {
        assert_eq!(days_in_ids(&daily(days.clone()), &options), expected, "{days:?}");
    }
}

#[test]
fn a_row_that_is_not_imported_follows_its_moved_sale_too() {
    let options = moved_by_a_day(SlotQuantity::Each);
    for (last, filtered_sales) in [
        ("M,lots,9,2127/11/14,,10:00-12:00,y", vec![]),
        ("M,5,9,2127/11/14,,10:00-12:00,n", vec!["M-21271113-1000"]),
        ("M,5,9,2127/11/14,,10:00-12:00,y\nM,5,9,2127/11/12,,10:00-12:00,n", vec![]),
    ] {
        let rows = format!("{}\n{last}", daily(12..=13));
        assert!(days_in_ids(&rows, &options).starts_with("11 12"), "{last}");

        let plan = read_rows(&rows, &options).plan.unwrap();
        assert!(plan.leftovers.is_empty(), "{last}");
        assert_eq!(plan.filtered_sales, filtered_sales, "{last}");
    }
}

#[test]
fn a_sale_takes_the_row_of_a_discarded_one_whose_day_it_has_got() {
    let mut options = moved_by_a_day(SlotQuantity::Each);
    let last = options.planned.get_mut("M-21271113-1000").unwrap();
    last.state = "discarded".to_owned();
    last.starts_at = last.planned_starts_at;

    assert_eq!(days_in_ids(&daily(11..=13), &options), "11 12 13");
    assert_eq!(days_in_ids(&daily(12..=13), &options), "11 12");
}

#[test]
fn an_import_that_has_recorded_only_some_new_starts_can_be_repeated() {
    for recorded in 0..8 {
        let mut options = moved_by_a_day(SlotQuantity::Each);
        for (at, sale) in options.planned.values_mut().enumerate() {
            if (recorded >> at) & 1 == 1 {
                sale.planned_starts_at = sale.starts_at;
            }
        }
        assert_eq!(days_in_ids(&daily(12..=14), &options), "11 12 13", "{recorded:03b}");
    }
}

#[test]
fn a_row_in_a_vacated_slot_gets_a_sale_and_a_pool_of_its_own() {
    let mut options = moved_by_a_day(SlotQuantity::Shared);
    options.planned.values_mut().for_each(|sale| sale.planned_starts_at = sale.starts_at);
    assert_eq!(days_in_ids(&daily(11..=12), &options), "11-2-pool 11-2 11-pool 11");
}

#[test]
fn a_past_row_does_not_protect_the_moved_sale_that_has_its_id() {
    let mut options = moved_by_a_day(SlotQuantity::Each);
    options.planned.values_mut().for_each(|sale| sale.planned_starts_at = sale.starts_at);
    options.planned.remove("M-21271111-1000");
    options.now = "2127-11-12T20:00+08:00".parse().unwrap();

    assert_eq!(leftovers(&daily([12, 14]), &options), json!({"M-21271112-1000": null}));
}
