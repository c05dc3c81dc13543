//! What a user must answer before an import, and what a mapping answers.

use super::*;

/// The sheet after a dry run in which every row has this outcome and these changes.
fn reviewed(file: &[u8], options: &SheetOptions, outcome: Outcome, changes: &[Change]) -> Sheet {
    let mut sheet = sheet_with(file, options).unwrap();
    for row in &mut sheet.rows {
        row.record(outcome, changes.to_vec(), options.now);
    }
    sheet.find_questions(options, &HashMap::new(), false);
    sheet
}

/// The questions of the last row, if it is new.
fn questions(file: &str, options: &SheetOptions) -> Value {
    let mut sheet = reviewed(file.as_bytes(), options, Outcome::Valid, &[]);
    json!(sheet.rows.pop().unwrap().questions)
}

#[test]
fn a_new_sale_is_asked_about_only_if_the_sheet_may_mean_another() {
    for (file, expected) in [
        ("id,qty,price\na,5,9", json!([])),
        ("Week 46\nid,qty\na,5", json!([])),
        ("sep=|\nid|qty\na|5", json!([])),
        ("Week 46\nid,qty\na,5\nPhones\nb,5", json!(["unread_content"])),
        ("Week 46\nOnly 50 units each\nid,qty\na,5", json!(["unread_content"])),
        ("id,qty,Approved\na,5,no", json!(["unread_content"])),
        ("id,qty,Flash sale price\na,5,9", json!(["unread_term"])),
        ("id,qty,price\na,5,0", json!(["price_near_zero"])),
        ("id,qty,list price,price\na,5,399,499", json!(["price_above_original"])),
        ("id,qty,price,limit\na,5,39", json!(["short_last_line"])),
        ("id,qty,payment_timeout_ms\na,5,15", json!(["short_duration"])),
        ("id,qty,start\na,5,\nb,5,", json!(["no_start"])),
        ("id,qty,Start date\na,5,\nb,5,", json!(["no_start"])),
        ("id,qty,price\na,5,\nb,5,\n", json!(["no_price"])),
        ("id,qty,start\na,5,2127/5/30 11:59", json!(["started_long_ago"])),
        ("id,qty,start\na,1 200,6月2日\nb,5,2127/5/30 12:00", json!([])),
        ("id,qty,start\na,5,2127/11/11\nb,5,", json!(["no_start"])),
        (
            "id,qty,Start date,Start time\na,5,2127/11/11,20:00\nb,5,2127/11/11,",
            json!(["no_start"]),
        ),
        ("id,qty,Start date,Start time\na,5,2127/11/11,20:00\nb,5,2127/11/11,0:00", json!([])),
        ("id,qty,Start date,Start time\na,5,2127/11/11,\nb,5,2127/11/11,", json!(["no_start"])),
        ("id,qty,price\na,5,9\nb,5,", json!(["no_price"])),
        ("id,qty,price\na,5,9\nb,5,none", json!([])),
        ("id,qty,SKU\na,5,1000120 1000121", json!(["space_in_sku"])),
        ("id,qty,start\nTotal care,5,2127/11/11", json!([])),
        ("id,qty,price\na,5,none\nb,6,none\nc,11,\n", json!(["no_price", "looks_like_total"])),
    ] {
        assert_eq!(questions(file, &options(&[])), expected, "{file}");
    }
}

#[test]
fn an_export_may_have_sales_that_began_long_ago() {
    let export = "id,qty,starts_at,added,remaining,version\na,5,2126/1/1,0,5,";
    assert_eq!(questions(&format!("{export}1"), &options(&[])), json!([]));
    assert_eq!(questions(export, &options(&[])), json!(["started_long_ago"]));

    let mut shop = options(&[]);
    shop.mapping.current_stock = true;
    assert_eq!(questions("id,qty,start\na,5,2126/1/1", &shop), json!([]));
}

#[test]
fn a_new_sale_is_asked_about_if_it_lacks_what_all_sales_of_its_plan_have() {
    let asked = |sales: Value| {
        let mut options = options(&[]);
        options.mapping.plan = Some("weekly".parse().unwrap());
        for (id, terms) in sales.as_object().unwrap() {
            let sale = qiang_api::reply::plan_view::PlannedJson {
                promotion_id: id.clone(),
                state: "scheduled".to_owned(),
                planned_starts_at: serde_json::from_value(terms[0].clone()).unwrap(),
                planned_promotion_cents: terms[1].as_u64(),
                ..Default::default()
            };
            options.planned.insert(id.clone(), sale);
        }
        questions("id,qty\nnew,5", &options)
    };

    let both = json!(["no_start", "no_price"]);
    assert_eq!(asked(json!({"a": [EIGHT, 900]})), both);
    assert_eq!(asked(json!({"a": [EIGHT, 900], "a-21271111-2000-pool": [EIGHT, null]})), both);
    assert_eq!(asked(json!({"a": [EIGHT, 900], "b": [EIGHT, null]})), json!(["no_start"]));
    assert_eq!(asked(json!({"a": [EIGHT, 900], "b": [null, 900]})), json!(["no_price"]));
    assert_eq!(asked(json!({})), json!([]));
}

#[test]
fn a_new_sale_is_asked_about_if_a_field_of_the_saved_mapping_has_no_column() {
    let saved = sheet("id,qty,Limit\na,5,1", &[]).unwrap().mapping;
    let with_saved = |flags| SheetOptions { saved: saved.clone(), ..options(flags) };

    let read = reviewed(b"id,qty\na,5", &with_saved(&[]), Outcome::Valid, &[]);
    let question = json!(read.questions[0]);
    assert_eq!([&question["code"], &question["sample"]], ["missing_column", "per_pin"]);

    let restocked = [change("quantity", 4, 5)];
    let read = reviewed(b"id,qty\na,5", &with_saved(&[]), Outcome::Changed, &restocked);
    assert!(read.questions.is_empty());

    assert_eq!(questions("id,qty,Limit\na,5,", &with_saved(&[])), json!([]));
    assert_eq!(questions("id,qty,Per person\na,5,1", &with_saved(&[])), json!([]));
    assert_eq!(questions("id,qty,Limit\na,5,1", &with_saved(&["-Limit"])), json!([]));

    let shop = "Title,SKU,Inventory quantity,Price,Compare-at price,Status\nTee,T,5,9,,active";
    let saved = Mapping::built_in("shopify").unwrap();
    assert_eq!(questions(shop, &SheetOptions { saved, ..options(&[]) }), json!([]));
}

#[test]
fn unknown_words_in_a_mapped_heading_are_a_note_until_its_unit_is_stated() {
    for (heading, field, expected) in [
        ("Цена, тыс. руб.", "promotion_price", json!(["unread_content"])),
        ("Giá bán (nghìn đồng)", "promotion_price", json!(["unread_content"])),
        ("판매가(천원)", "promotion_price", json!(["unread_content"])),
        ("活动价（韩元）", "promotion_price", json!(["unread_content"])),
        ("Anzahl (Kartons)", "per_pin", json!(["unread_content"])),
        ("Цена тыс. руб.", "promotion_price", json!(["unread_content"])),
        ("Цена в тыс. руб.", "promotion_price", json!(["unread_content"])),
        ("Цена / тыс. руб.", "promotion_price", json!(["unread_content"])),
        ("ЦЕНА В ТЫСЯЧАХ (руб.)", "promotion_price", json!(["unread_content"])),
        ("售价万元", "promotion_price", json!(["unread_content"])),
        ("판매가 천원", "promotion_price", json!(["unread_content"])),
        ("Menge in Tsd.", "per_pin", json!(["unread_content"])),
        ("Цена тыс. руб.", "promotion_price(thousands)", json!([])),
        ("Preis in thousands", "promotion_price", json!([])),
        ("百亿补贴价", "promotion_price", json!([])),
        ("每人最多千克", "per_pin", json!([])),
        ("Цена, тыс. руб.", "promotion_price(thousands)", json!([])),
        ("Anzahl (Kartons)", "per_pin(each)", json!([])),
        ("Цена, руб.", "promotion_price", json!([])),
        ("Neuer Preis", "promotion_price", json!([])),
        ("Name (kurz)", "title", json!([])),
    ] {
        let file = format!("id;qty;{heading}\na;500;199\n");
        let in_roubles =
            |flags| SheetOptions { currency: Some("RUB".to_owned()), ..options(flags) };
        let flag = format!("{field}=C");
        let flags = [flag.as_str()];
        assert_eq!(questions(&file, &in_roubles(&flags)), expected, "{heading} as {field}");

        let saved = Mapping { columns: vec![flag.clone()], ..Mapping::default() };
        let stored = SheetOptions { saved, ..in_roubles(&[]) };
        assert_eq!(questions(&file, &stored), json!([]), "{heading} as {field}");
    }
}

#[test]
fn a_sku_is_asked_about_if_its_parts_look_like_skus() {
    let is_asked = |sku: &&str| {
        questions(&format!("id,qty,SKU\na,5,{sku}"), &options(&[])) == json!(["space_in_sku"])
    };
    let two = [
        "MILK-1 MILK-2",
        "MILK-9 TEA-10 RICE-1",
        "AB1001 AB1002",
        "AB1001 / AB1002",
        "AB-12/34 AB-12/36",
        "1001 1002",
        "100012043978/100012043979",
        "1000120 and 1000121",
    ];
    let one = ["TEE 2024 XL", "AB-12/34", "2027 500", "32/34", "W32 L34", "BLUE MUGS", "AB1001"];
    assert_eq!(two.into_iter().chain(one).filter(is_asked).collect::<Vec<_>>(), two);
}

#[test]
fn an_emptied_sku_is_asked_about() {
    let asked = |outcome, changes: &[Change]| {
        let options = SheetOptions { update: true, ..options(&[]) };
        json!(reviewed(b"id,qty,SKU\na,5,", &options, outcome, changes).rows[0].questions)
    };
    let emptied = change("sku_ids", ["M"], [""; 0]);
    assert_eq!(asked(Outcome::Changed, &[emptied]), json!(["no_sku"]));

    let restocked = change("quantity", 4, 5);
    assert_eq!(asked(Outcome::Changed, &[restocked]), json!([]));
    assert_eq!(asked(Outcome::Valid, &[]), json!([]));
}

#[test]
fn an_empty_start_is_meant_only_by_woocommerce_and_in_an_exported_row() {
    let filtered = "id,qty,start,ok\na,5,2127/11/11,n\nb,5,,y";
    assert_eq!(questions(filtered, &options(&["?ok=y"])), json!(["no_start"]));

    let shop = "ID,Published,Stock,Sale price,Date sale price starts,Date sale price ends,Name,SKU,\
        Regular price\n1,1,5,9,2127-11-11,,,,\n2,1,5,9,,,,,";
    let saved = Mapping::built_in("woocommerce").unwrap();
    assert_eq!(questions(shop, &SheetOptions { saved, ..options(&[]) }), json!([]));

    let export =
        "id,qty,starts_at,price,added,remaining,version\na,5,2127/11/11,9,0,5,1\nb,5,,,0,5,";
    assert_eq!(questions(&format!("{export}1"), &options(&[])), json!([]));
    assert_eq!(questions(export, &options(&[])), json!(["no_start", "no_price"]));
}

#[test]
fn a_correction_is_asked_about_only_for_what_it_changes() {
    // The row has an empty start, an empty price, two SKUs in one, and a title in a guessed
    // encoding.
    let file = b"id,qty,start,price,SKU,title\na,5,2127/11/11,9,,\nb,5,,,1000120 1000121,\xa35 off";
    let (past, coming, later) = ("2127-01-01T00:00:00.000Z", EIGHT, TEN);
    for (field, old, new, expected) in [
        ("quantity", json!(4), json!(5), json!([])),
        ("limits.per_pin", json!(1), json!(2), json!([])),
        ("starts_at", json!(coming), json!(null), json!(["moves"])),
        ("starts_at", json!(coming), json!(later), json!(["moves"])),
        ("ends_at", json!(coming), json!(later), json!([])),
        ("ends_at", json!(coming), json!(null), json!(["changes_terms"])),
        ("ends_at", json!(null), json!(past), json!(["ends_now"])),
        ("ends_at", json!(past), json!(coming), json!(["reopens"])),
        ("price.promotion_cents", json!(900), json!(null), json!(["no_price"])),
        (
            "sku_ids",
            json!([]),
            json!(["1000120 1000121"]),
            json!(["space_in_sku", "changes_terms"]),
        ),
        ("title", json!(""), json!("£5 off"), json!(["guessed_encoding"])),
    ] {
        let change = change(field, &old, &new);
        let sheet = reviewed(file, &options(&[]), Outcome::Changed, &[change]);
        assert_eq!(json!(sheet.rows[1].questions), expected, "{field}: {old} to {new}");
    }
    assert!(reviewed(file, &options(&[]), Outcome::Exists, &[]).questions.is_empty());
}

#[test]
fn the_reference_has_every_question_and_the_reason_of_every_harmless_warning() {
    let api: Value = serde_json::from_str(include_str!("../../../openapi.json")).unwrap();
    let codes = api["components"]["schemas"]["SheetWarning"]["x-extensible-enum"].clone();
    let page = include_str!("../../../../docs/reference/spreadsheet-formats.md");
    let (questions, rest) = page.split_once("## Warnings").unwrap();

    for warning in serde_json::from_value::<Vec<Warning>>(codes).unwrap() {
        let code = format!("`{}`", json!(warning).as_str().unwrap());
        let is_listed = match warning.rule() {
            warnings::Rule::Harmless(reason) => {
                rest.lines().any(|line| line.contains(&code) && line.contains(reason))
            }
            _ => questions.contains(&code),
        };
        assert!(is_listed, "{code}");
    }
}

#[test]
fn a_saved_mapping_ignores_a_likely_term_only_if_the_user_did() {
    let file = |price| format!("id,qty,Remark,Flash sale price\na,5,x,{price}");
    let after_saving = |price, flags| {
        let saved = sheet(file(price), flags).unwrap().mapping;
        questions(&file("9"), &SheetOptions { saved, ..options(&[]) })
    };

    assert_eq!(after_saving("9", &[]), json!(["unread_term"]));
    assert_eq!(after_saving("", &[]), json!(["unread_term"]));
    assert_eq!(after_saving("9", &["-D"]), json!([]));
}

#[test]
fn a_saved_mapping_does_not_ignore_a_column_that_has_said_nothing_yet() {
    for (heading, first_value, next_value, expected) in [
        ("Special price", "0", "99", json!(["unread_term"])),
        ("Blitzpreis", "", "99.00", json!(["unread_term"])),
        ("Go live", "-", "2127-11-11 20:00", json!(["unread_term"])),
        ("Market currency", "CNY", "USD", json!("stops")),
    ] {
        let file = |value| format!("id,qty,Price,{heading}\na,5,499,{value}\n");
        let saved = sheet(file(first_value), &[]).unwrap().mapping;
        let options = SheetOptions { saved, ..options(&[]) };
        assert_eq!(questions(&file(first_value), &options), json!([]), "{heading}");

        let next = file(next_value);
        let asked = sheet_with(&next, &options).map(|_| questions(&next, &options));
        assert_eq!(asked.unwrap_or(json!("stops")), expected, "{heading}");
    }
}

#[test]
fn a_cut_off_line_is_asked_about_even_if_it_is_no_row() {
    let asks = |last: &str, flags| {
        let mut sheet = sheet(format!("id,qty,OK\nnew,5,y\na,5,y\n{last}"), flags).unwrap();
        sheet.rows[1].outcome = Outcome::Exists;
        sheet.find_questions(&options(flags), &HashMap::new(), false);
        sheet.rows[1].questions == [Warning::ShortLastLine]
    };
    assert!(asks("TE", &[]) && asks("TEA,5", &["?OK=y"]));
    assert!(!asks("Signed", &["!Signed"]));

    let mut plan = options(&["?OK=y"]);
    plan.mapping.plan = Some("weekly".parse().unwrap());
    assert!(matches!(sheet_with("id,qty,OK\nTEA,5", &plan), Err(SheetError::Damaged(_))));
}
