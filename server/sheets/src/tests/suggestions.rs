//! Columns with unknown headings get suggestions, which apply only once they are accepted.

use serde_json::json;

use super::{EIGHT, Sheet, SheetError, SheetOptions, TEN, first, options, sheet, sheet_with};
use super::{Warning, warnings};

fn accepting(file: &str) -> Result<Sheet, SheetError> {
    let options = SheetOptions { accept_suggestions: true, ..options(&[]) };
    sheet_with(file, &options)
}

/// The suggestions as `C=field`. One that needs a review ends with `?`.
fn suggested(file: &str) -> String {
    let layout = match sheet(file, &[]) {
        Ok(sheet) => sheet.layout,
        Err(error) => error.layout().unwrap().clone(),
    };
    let all = layout.columns.iter().filter_map(|column| {
        let suggestion = column.suggestion?;
        let mark = if suggestion.needs_review { "?" } else { "" };
        Some(format!("{}={}{mark}", column.letters, suggestion.field))
    });
    all.collect::<Vec<_>>().join(" ")
}

#[test]
fn the_layouts_of_shop_systems_are_read_once_the_suggestions_are_accepted() {
    let times = "2127-11-11 20:00,2127-11-11 22:00";
    for (headings, cells) in [
        (
            "sku,qty,price,special_price,special_price_from_date,special_price_to_date",
            format!("M,5,99,49,{times}"),
        ),
        (
            "item_sku,quantity,standard_price,sale_price,sale_from_date,sale_end_date",
            format!("M,5,99,49,{times}"),
        ),
        (
            "Product ID,Seller SKU,Stock,Campaign Stock,Price,Campaign Price,Go live,Take down",
            format!("1,M,900,5,99,49,{times}"),
        ),
        (
            "商家编码,活动总库存,一口价,限时价（元）,直播日期,秒杀时段",
            "M,5,99,49,2127/11/11,20:00-22:00".to_owned(),
        ),
    ] {
        let file = format!("{headings}\n{cells}");
        let read = accepting(&file).unwrap();
        let expected = json!({
            "promotion_id": "M", "sku_ids": ["M"], "quantity": 5, "starts_at": EIGHT, "ends_at": TEN,
            "price": {"original_cents": 9900, "promotion_cents": 4900, "currency": "CNY"}
        });
        assert_eq!(json!(read.rows[0].promotion), expected, "{headings}");
        let saved = SheetOptions { saved: read.mapping, strict: true, ..options(&[]) };
        let again = sheet_with(&file, &saved).unwrap();
        assert_eq!(json!(again.rows[0].promotion), expected, "{headings}");
    }
}

#[test]
fn future_dates_suggest_a_start_and_an_end() {
    for (columns, expected) in [
        ("X,Y\na,5,2127-11-12 8:00,2127-11-11 8:00", "C=ends_at D=starts_at"),
        ("X\na,5,2127-11-11", "C=start_date"),
        ("X\na,5,2/11/2127 8:00", "C=starts_at"),
        ("Offer ends\na,5,2127-11-11 8:00", "C=ends_at"),
        ("Start,X\na,5,2127-11-11 8:00,2127-11-12 8:00", "D=ends_at"),
        ("X,Y,Z\na,5,2127-11-11,2127-11-12,2127-11-13", "C=start_date? D=end_date?"),
        ("Start,X\na,5,2127-11-11 8:00,2127-11-10 8:00", ""),
        ("X\na,5,2127-01-01 8:00", ""),
        ("保质期,Delivery date,Lot\na,5,2127-11-11,2127-11-12,21271113", ""),
    ] {
        assert_eq!(suggested(&format!("id,qty,{columns}")), expected, "{columns}");
    }
}

#[test]
fn a_price_that_only_its_values_suggest_is_never_accepted() {
    for (columns, expected) in [
        ("X,Y\na,5,€99.00,€49.00", "C=original_price? D=promotion_price?"),
        ("X,Y\na,5,99.00,49.00", ""),
        ("Precio,Peso (kg),Volumen\na,5,120.50,0.45,2 L", "C=promotion_price?"),
        ("Price,Wochenpreis\na,5,99,49", "D=promotion_price?"),
        ("Price,Our price\na,5,99,49", "D=promotion_price?"),
        ("Sale price,Shelf price\na,5,49,99", "D=original_price?"),
        ("Sale price,Net price\na,5,49,20", ""),
        ("Price,Cost price,进货价\na,5,99,20,20", ""),
        ("Price,EKPreis,UnitCost,Preis (EK)\na,5,99.00,20.00,20.00,20.00", ""),
        ("Price,unitcost,PreisEK,Week price\na,5,99.00,20.00,20.00,49.00", "F=promotion_price?"),
        ("Price,LetzterEK,Costco price\na,5,99.00,20.00,49.00", "E=promotion_price?"),
        ("Price,COSTPRICE,EKNetto,NETTOEK,Einstand\na,5,99.00,20.00,20.00,20.00,20.00", ""),
        ("Price,Supplier price,Buying price,Nettoeinkaufspreis,拿货价\na,5,99,20,20,20,20", ""),
        ("Price,Special price,Our price\na,5,99.00,0.00,0.00", ""),
    ] {
        let file = format!("id,qty,{columns}");
        assert_eq!(suggested(&file), expected, "{columns}");
        assert_eq!(json!(accepting(&file).unwrap().rows[0].promotion), first(&file, &[]));
    }
}

#[test]
fn an_article_number_is_preferred_to_a_barcode() {
    for headings in ["EAN,Artikelnummer", "商品条码,产品编号"] {
        assert_eq!(suggested(&format!("qty,{headings}\n5,4006381333931,A-1")), "C=sku_ids");
    }
}

#[test]
fn each_term_that_is_not_read_is_named() {
    let file = "SKU,qty,Item name,Promo Start Date\nM,5,Milk,2127-11-11 20:00\n";
    assert_eq!(first(file, &[])["starts_at"], json!(null));
    assert!(warnings(file).contains(&Warning::UnreadTerm));
    let missed = sheet(file, &[]).unwrap().layout.missed_terms();
    assert!(
        missed[1].starts_with("column D (Promo Start Date) looks like starts_at"),
        "{missed:?}"
    );
    assert_eq!(missed.len(), 2);
    let ignored = sheet(file, &["-C", "-D"]).unwrap();
    assert_eq!(ignored.layout.missed_terms(), [""; 0]);
}

#[test]
fn an_accepted_column_is_checked_like_a_known_one() {
    let cents = accepting("id,qty,直播价（分）\na,5,4900").unwrap();
    assert_eq!(json!(cents.rows[0].promotion)["price"]["promotion_cents"], 4900);
    let unknown = accepting("id,qty,直播价（折）\na,5,8");
    assert!(matches!(unknown, Err(SheetError::MappingNeeded(_))));
    let eastern = accepting("id,qty,美东上线\na,5,2127-11-11 7:00").unwrap();
    assert_eq!(json!(eastern.rows[0].promotion)["starts_at"], EIGHT);
    assert!(accepting("id,Stock on hand\na,5").unwrap().current_stock);
    assert!(!accepting("id,Deal stock\na,5").unwrap().current_stock);
}

#[test]
fn the_instructions_of_a_template_are_notes() {
    let file = "id,qty\nMandatory,Optional\nYour own code,Units to sell\na,5\nb,TBD\n";
    let read = sheet(file, &[]).unwrap();
    let numbers: Vec<u32> = read.rows.iter().map(|row| row.number).collect();
    assert_eq!(numbers, [4, 5]);
    assert_eq!(read.layout.skipped_notes.len(), 2);
}
