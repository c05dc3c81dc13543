//! Text without a byte-order mark. A wrong guess of its encoding never reaches an id.

use encoding_rs::{BIG5, EUC_KR, GBK, SHIFT_JIS, WINDOWS_1252};

use super::*;

#[test]
fn a_local_code_page_is_read_and_named_as_a_guess() {
    for (encoding, title) in [
        (WINDOWS_1252, "Grüner Tee für zwei"),
        (SHIFT_JIS, "ステンレスの炊飯器"),
        (GBK, "智能手机保护壳，家用电饭煲"),
    ] {
        let text = format!("id,qty,title\na,1,{title}\n");
        let read = sheet(encoding.encode(&text).0, &[]).unwrap();
        assert_eq!(read.rows[0].term("title"), title);
        assert_eq!(read.guessed_encoding, Some(Guess(encoding.name())));
        assert_eq!(sheet(text, &[]).unwrap().guessed_encoding, None);
    }
}

#[test]
fn a_code_page_of_windows_can_be_stated_by_its_number() {
    for (name, encoding, title) in [
        ("cp932", SHIFT_JIS, "炊飯器"),
        ("cp936", GBK, "电饭煲"),
        ("CP949", EUC_KR, "밥솥"),
        ("cp950", BIG5, "電鍋"),
    ] {
        let mut stated = options(&[]);
        stated.mapping.encoding = Some(name.to_owned());
        let text = format!("id,qty,title\na,1,{title}\n");
        let read = sheet_with(encoding.encode(&text).0, &stated).unwrap();
        assert_eq!(read.rows[0].term("title"), title);
    }
}

#[test]
fn an_id_outside_ascii_needs_a_stated_encoding_or_a_known_heading() {
    let file = |text: &str| SHIFT_JIS.encode(text).0.into_owned();
    let three = file("id,qty,SKU,pools\n黒,1,,\nb,1,TS-黒,\nc,1,,黒\n");
    let refused = ["A2", "C3", "D4"].map(|cell| format!("{cell} unclear_encoding"));
    assert_eq!(rows(&three), json!([[2, refused[0]], [3, refused[1]], [4, refused[2]]]));

    let mut stated = options(&[]);
    stated.saved.encoding = Some("shift_jis".to_owned());
    let read = sheet_with(&three, &stated).unwrap();
    assert_eq!(read.rows[1].term("sku_ids"), &json!(["TS-黒"]));
    assert_eq!(json!(read.mapping)["encoding"], "shift_jis");

    let mut built = options(&[]);
    built.mapping.id_from = vec!["sku".to_owned(), "Store".to_owned()];
    let read = sheet_with(file("SKU,qty,Store\na,1,しぶやのおみせ\n"), &built).unwrap();
    assert_eq!(read.rows[0].problems[0].code, "unclear_encoding");

    let confirmed = GBK.encode("活动编号,数量,商品名称\n牛奶,1,纯牛奶整箱\n").0;
    assert_eq!(rows(confirmed)[0][1]["promotion_id"], "牛奶");
    let remark = WINDOWS_1252.encode("id,qty,Title (für Käufer)\nGröße,1,Tee\n").0;
    assert_eq!(rows(remark)[0][1], "A2 unclear_encoding");
}

#[test]
fn a_saved_encoding_does_not_garble_a_later_file_in_utf_8() {
    let file = "SKU,qty\nKäse,5\n";
    let mut options = options(&[]);
    options.saved.encoding = Some("windows-1252".to_owned());
    let error = sheet_with(file, &options).unwrap_err();
    assert!(matches!(error, SheetError::InvalidMapping("encoding", _)), "{error}");
    assert_eq!(sheet_with(format!("\u{feff}{file}"), &options).unwrap().rows[0].id(), "Käse");

    options.mapping.encoding = Some("utf-8".to_owned());
    assert_eq!(sheet_with(file, &options).unwrap().rows[0].id(), "Käse");
}

#[test]
fn a_guess_lets_no_row_pass_a_filter_and_reports_each_cause_once() {
    let file = GBK.encode("SKU,qty,Status\na,5,下架\nb,5,ok\n").0;
    let error = sheet(file, &["?Status!=下架"]).unwrap_err().to_string();
    assert!(error.contains("garbled") && error.contains("--encoding"), "{error}");

    assert_eq!(rows(SHIFT_JIS.encode("SKU,qty\nTS-黒,5\n").0)[0][1], "A2 unclear_encoding");
    let headings = GBK.encode("活动编号,数量,开始时间,结束时间\n").0;
    assert_eq!(sheet(headings, &[]).unwrap_err(), SheetError::Empty);
}

#[test]
fn an_error_about_the_whole_file_names_the_guess() {
    for text in ["Größe,Stück\na,1\n", r#"{"promotion_id":"Größe für Käufer","quantity":1}"#]
    {
        let error = sheet(WINDOWS_1252.encode(text).0, &[]).unwrap_err().to_string();
        assert!(error.contains("windows-1252") && error.contains("--encoding"), "{error}");
    }
}
