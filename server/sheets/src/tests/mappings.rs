//! Saved and built-in mappings, and row filters.

use serde_json::{Value, json};

use super::{Mapping, Sheet, SheetError, SheetOptions, options, sheet, sheet_with, unread_of};
use crate::Outcome;

fn with_saved(file: &str, saved: Mapping, flags: &[&str]) -> Result<Sheet, SheetError> {
    let options = SheetOptions { saved, currency: Some("USD".to_owned()), ..options(flags) };
    sheet_with(file, &options)
}

fn promotions(sheet: &Sheet) -> Value {
    sheet.rows.iter().map(|row| json!(row.promotion)).collect()
}

#[test]
fn a_filter_keeps_the_rows_with_its_values() {
    let file = "id,qty,审核结果\na,1,通过\nb,x,不通过\nc,1,\nd,1, 免审 \n";
    for (filter, left_out) in [
        ("?审核结果=通过", &[3, 4, 5][..]),
        ("?C＝通过|免审", &[3, 4]),
        ("?审核结果!=不通过", &[3]),
        ("?审核结果!=", &[4]),
        ("?审核结果=none", &[2, 3, 4, 5]),
    ] {
        let read = sheet(file, &[filter]).unwrap();
        assert_eq!(read.filtered_rows, left_out, "{filter}");
        assert!(read.ignored.is_empty(), "{filter}");
        assert_eq!(unread_of(&read), vec![""; 4 - left_out.len()], "{filter}");
    }
    for filter in ["?审核结果", "?结果=通过"] {
        let error = sheet(file, &[filter]).unwrap_err();
        assert!(matches!(error, SheetError::InvalidMapping("where", _)), "{error}");
    }
}

#[test]
fn a_saved_mapping_reads_the_next_file_and_warns_of_what_it_does_not_know() {
    let file = "Plan\nSKU,核定,Preis,备注,OK\na,5,4900,x,y\n";
    let flags = ["quantity=B", "promotion_price(cents)=Preis", "?OK=y"];
    let saved = json!(sheet(file, &flags).unwrap().mapping);
    let read =
        |file, flags| with_saved(file, serde_json::from_value(saved.clone()).unwrap(), flags);

    let next =
        read("Plan\nOK,Preis,核定,SKU,备注,新列\ny,100,7,b,x,\nn,1,1,c,x,\ny,1,1,d,x,9\n", &[])
            .unwrap();
    let price = json!({"promotion_cents": 100, "currency": "USD"});
    let expected = json!({"promotion_id": "b", "sku_ids": ["b"], "quantity": 7, "price": price});
    assert_eq!(promotions(&next)[0], expected);
    assert_eq!(unread_of(&next), ["", "F5 9"]);

    let overridden = read("SKU,核定,Menge,OK\na,5,6,y\n", &["quantity=Menge"]).unwrap();
    assert_eq!(promotions(&overridden)[0]["quantity"], 6);
    let without_filter = read("SKU,核定\na,5\n", &[]);
    assert!(matches!(without_filter, Err(SheetError::InvalidMapping("where", _))));
    let other_title = read("单位：万件\nSKU,核定,OK\na,5,y\n", &[]);
    assert!(matches!(other_title, Err(SheetError::MappingNeeded(_))));
}

#[test]
fn a_saved_mapping_keeps_the_units_of_headings_in_two_rows() {
    let file = "id,数量,价格（分）,,开始时间,\n,,原价,活动价,,\na,1,9900,4900,2127-11-11,20:00\n";
    let read = with_saved(file, Mapping::default(), &[]).unwrap();
    let again = with_saved(file, read.mapping.clone(), &[]).unwrap();
    assert_eq!(promotions(&again), promotions(&read));
    assert_eq!(promotions(&read)[0]["price"]["promotion_cents"], 4900);
}

#[test]
fn a_shopify_export_gives_one_promotion_for_each_active_variant() {
    let body = "tee,Tee,<p>Soft</p>,S,T-S,5,19.00,29.00,a.jpg,active\ntee,,,M,T-M,6,19.00,,,\n\
        tee,,,,,,,,b.jpg,\ncap,Cap,,S,C-S,1,9.00,,,draft\ncap,,,M,C-M,1,9.00,,,\n";
    for headings in [
        "Handle,Title,Body (HTML),Option1 Value,Variant SKU,Variant Inventory Qty,Variant Price,\
         Variant Compare At Price,Image Src,Status",
        "URL handle,Title,Description,Option1 value,SKU,Inventory quantity,Price,Compare-at price,\
         Product image URL,Status",
    ] {
        let mapping = Mapping::built_in("shopify").unwrap();
        let read = with_saved(&format!("{headings}\n{body}"), mapping, &[]).unwrap();
        let expected = json!([
            {"promotion_id": "T-S", "sku_ids": ["T-S"], "title": "Tee", "quantity": 5,
             "price": {"original_cents": 2900, "promotion_cents": 1900, "currency": "USD"}},
            {"promotion_id": "T-M", "sku_ids": ["T-M"], "title": "Tee", "quantity": 6,
             "price": {"promotion_cents": 1900, "currency": "USD"}}
        ]);
        assert_eq!(promotions(&read), expected);
        assert_eq!(unread_of(&read), ["", ""]);
    }
}

#[test]
fn a_woocommerce_export_gives_its_published_products_with_a_sale_price() {
    let file = "ID,Type,SKU,Name,Published,Date sale price starts,Date sale price ends,Stock,\
        Weight (kg),Sale price,Regular price,Attribute 1 name\n\
        48,simple,hat,Hat,1,2127-11-11 0:00:00,2127-11-11 23:59:59,50,0.2,18,20,Color\n\
        49,simple,bag,Bag,1,,,5,,,30,\n50,simple,pen,Pen,-1,,,5,,1,2,\n";
    let read = with_saved(file, Mapping::built_in("woocommerce").unwrap(), &[]).unwrap();
    let expected = json!([{
        "promotion_id": "48", "sku_ids": ["hat"], "title": "Hat", "quantity": 50,
        "starts_at": "2127-11-10T16:00:00.000Z", "ends_at": "2127-11-11T15:59:59.000Z",
        "price": {"original_cents": 2000, "promotion_cents": 1800, "currency": "USD"}
    }]);
    assert_eq!(promotions(&read), expected);
    assert_eq!(unread_of(&read), [""]);
}

#[test]
fn an_update_removes_a_waiting_list_only_if_all_its_cells_are_empty() {
    let update = SheetOptions { update: true, ..options(&[]) };
    let list = |columns: &str, cells: &str| {
        let sheet = sheet_with(format!("id,qty,{columns}\na,5,{cells}"), &update).unwrap();
        let promotion = sheet.rows[0].promotion.as_ref();
        promotion.map_or(json!("refused"), |own| own["waiting_list"].clone())
    };
    let both = "waiting_list,waiting_list_strict";
    assert_eq!(list(both, ","), json!(null));
    assert_eq!(list(both, "9,"), json!({"max": 9, "strict": null}));
    assert_eq!(list(both, ",yes"), "refused");
    assert_eq!(list("waiting_list_strict", ""), json!({"strict": null}));
}

#[test]
fn a_cell_with_the_letter_of_a_mapped_column_is_no_heading() {
    let file = "Artikel;Anzahl;Klasse\nX1;10;A\nX2;10;B\n";
    let read = sheet(file, &["sku_ids=A", "quantity=B"]).unwrap();
    assert_eq!(read.rows.iter().map(super::Row::id).collect::<Vec<_>>(), ["X1", "X2"]);
}

#[test]
fn the_sign_of_the_dollar_in_south_america_sets_its_currency() {
    for file in ["id;qty;Precio U$S\na;1;199\n", "id;qty;Precio\na;1;U$S 199\n"] {
        let read = sheet(file, &["promotion_price=C"]).unwrap();
        let expected = json!({"promotion_cents": 19_900, "currency": "USD"});
        assert_eq!(read.rows[0].term("price"), &expected, "{file}");
    }
}

#[test]
fn a_table_has_at_most_1024_columns() {
    let read = |columns: usize| {
        let images: Vec<String> = (2..columns).map(|at| format!("image{at},")).collect();
        sheet(format!("{}SKU,qty\n{}a,5\n", images.concat(), ",".repeat(columns - 2)), &[])
    };
    let widest = read(1024).unwrap();
    assert_eq!(widest.rows[0].term("quantity"), 5);
    assert_eq!(widest.layout.skipped_notes, []);
    assert!(read(1025).unwrap_err().to_string().contains("1024 columns: delete"));
}

#[test]
fn an_empty_column_of_ids_counts_as_absent_unless_it_is_mapped() {
    let ids = |file: &str, flags| -> Vec<(String, Outcome)> {
        let rows = sheet(format!("Promotion id,qty,SKU\n{file}"), flags).unwrap().rows;
        assert!(rows.iter().all(|row| row.unread.is_empty()));
        rows.iter().map(|row| (row.id().to_owned(), row.outcome)).collect()
    };
    let valid = |id: &str| (id.to_owned(), Outcome::Valid);
    let refused = || (String::new(), Outcome::Refused);

    assert_eq!(ids(",5,M\n ,5,T\n", &[]), [valid("M"), valid("T")]);
    assert_eq!(ids("a,5,M\n,5,T\n", &[]), [valid("a"), refused()]);
    assert_eq!(ids(",5,M\n", &["promotion_id=A"]), [refused()]);
}
