use std::io::{Cursor, Write};

use serde_json::{Value, json};
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::*;

const HEADINGS: &str = "order_id,pin,ip,channel,promotion_id,quantity,total_cents,currency";

fn options() -> PaidOptions {
    PaidOptions {
        time_zone: None,
        date_order: None,
        encoding: None,
        sheet: None,
        ignored_columns: vec!["note".to_owned(), "Ticket No".to_owned()],
        bounds: FileBounds { rows: 100, bytes: 1 << 20 },
    }
}

fn orders(file: impl AsRef<[u8]>) -> Value {
    json!(read(file.as_ref(), &options()).unwrap().orders)
}

fn refusal(file: impl AsRef<[u8]>) -> String {
    read(file.as_ref(), &options()).unwrap_err()
}

#[test]
fn the_rows_of_an_order_are_merged_wherever_they_stand() {
    let file = format!(
        "{HEADINGS},key:Card,paid_at\n\
         o-1,ann,::1,web,A,1,100,CNY,c-1,2027-01-06T10:00:00Z\n\
         o-2,bob,0.0.0.0,app,B,1,,,,\n\
         o-1,ann,::1,web,B,3,,,,\n\
         o-1,ann,::1,web,A,2,150,CNY,c-1,2027-01-06 18:00:01.250123+08\n"
    );
    let expected = json!([
        {"order_id": "o-1", "pin": "ann", "ip": "::1", "channel": "web", "keys": {"Card": "c-1"},
         "paid_at": "2027-01-06T10:00:01.250Z", "items": [
            {"promotion_id": "A", "quantity": 3, "total_cents": 250, "currency": "CNY"},
            {"promotion_id": "B", "quantity": 3}]},
        {"order_id": "o-2", "pin": "bob", "ip": "0.0.0.0", "channel": "app",
         "items": [{"promotion_id": "B", "quantity": 1}]},
    ]);
    assert_eq!(orders(file), expected);
}

#[test]
fn a_file_as_a_spreadsheet_saves_it_is_read_like_a_clean_one() {
    let clean = orders(format!("{HEADINGS}\no-1,ann,::1,web,A,1,99900,CNY\n"));
    let titled = "Paid orders\r\n\r\nOrder ID;Pin;IP;Channel;Promotion ID;Quantity;Total cents;Currency;Note\r\n\
                  o-1; ann ;::1;Web;A;1;99 900;cny;gift\r\n;;;;;;;;\r\nTotal;;;;;1;99900;;\r\n";
    let tabs =
        format!("\u{feff}{}\no-1\tann\t::1\tweb\tA\t1\t99900\tCNY", HEADINGS.replace(',', "\t"));
    let utf16: Vec<u8> = tabs.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let grouped = format!("{HEADINGS}\no-1,ann,::1,web,A,1,\"99,900\",CNY\n");
    let floats = format!("{HEADINGS}\no-1,ann,::1,web,A,1.0,99900.0,CNY\n");

    for file in [titled.as_bytes(), tabs.as_bytes(), &utf16, grouped.as_bytes(), floats.as_bytes()]
    {
        assert_eq!(orders(file), clean, "{}", String::from_utf8_lossy(file));
    }
}

#[test]
fn a_time_without_an_offset_is_read_in_the_stated_zone() {
    let file = format!("{HEADINGS},paid_at\no-1,ann,::1,web,A,1,,,13/1/2027 20:02\n");
    let options = PaidOptions { time_zone: cell::time::zone("+08:00").ok(), ..options() };
    let orders = json!(read(file.as_bytes(), &options).unwrap().orders);
    assert_eq!(orders[0]["paid_at"], "2027-01-13T12:02:00.000Z");
}

#[test]
fn a_doubtful_cell_refuses_the_file_and_is_named() {
    for (rows, reason) in [
        ("o-1,ann,::1,web,A,1,999.00,CNY,", "total_cents \"999.00\" in cell G2 is not a whole"),
        ("o-1,ann,::1,web,A,1,99.900,CNY,", "in cell G2 is not a whole"),
        ("o-1,ann,::1,web,A,1,999.0.0,CNY,", "in cell G2 is not a whole"),
        ("o-1,ann,::1,web,A,1,.0,CNY,", "in cell G2 is not a whole"),
        ("`1001,ann,::1,web,A,1,,,", "in cell A2 begins with a backtick, which WeChat Pay"),
        (" `1001,ann,::1,web,A,1,,,", "in cell A2 begins with a backtick"),
        ("o-1,ann,::1,web,A,1,,,2/1/2027 10:00Z", "ambiguous date: add --date-order"),
        ("o-1,ann,::1,web,A,0,,,", "in cell F2 is not a whole number from 1"),
        ("o-1,ann,::1,web,A,1,999,,", "row 2 needs both"),
        ("1.2E+17,ann,::1,web,A,1,,,", "may have lost digits"),
        ("#N/A,ann,::1,web,A,1,,,", "an error of the spreadsheet"),
        ("o-1,ann,,web,A,1,,,", "row 2 has no ip"),
        ("o-1,ann,::1,web,A,1,,,2027-01-06 10:00", "add --time-zone"),
        ("o-1,ann,::1,web,A,1,99,900,CNY,x", "more cells than"),
        ("o-1,ann,::1,web,A,1", "may be cut off"),
        ("o-1,ann,::1,web,A,1,,,\no-1,bob,::1,web,B,1,,,", "row 3 has another pin"),
        ("o-1,ann,::1,web,A,1,5,CNY,\no-1,ann,::1,web,A,1,5,CNY,", "row 3 repeats row 2"),
        ("o-1,ann,::1,web,A,1,5,CNY,\no-1,ann,::1,web,A,1,5,EUR,", "row 3 has another currency"),
    ] {
        let error = read(format!("{HEADINGS},paid_at\n{rows}").as_bytes(), &options()).unwrap_err();
        assert!(error.contains(reason), "{rows}: {error}");
    }

    let error = read(b"order_id,pin,promotion_id,quantity\n", &options()).unwrap_err();
    assert_eq!(error, "it has no column ip, channel, total_cents, currency");

    let guessed = [HEADINGS.as_bytes(), b"\no-1,Ren\xe9e,::1,web,A,1,,\n"].concat();
    assert!(read(&guessed, &options()).unwrap_err().contains("--encoding"));
}

#[test]
fn an_unread_column_refuses_the_file_until_it_is_named() {
    let file = format!("{HEADINGS},Status,note,,\no-1,ann,::1,web,A,1,,,refunded,gift,void,\n");
    let error = refusal(&file);
    assert!(error.ends_with(r#"add --ignore-column "Status" --ignore-column "K""#), "{error}");

    let ignoring = |headings: &[&str]| {
        let ignored_columns = headings.iter().map(ToString::to_string).collect();
        read(file.as_bytes(), &PaidOptions { ignored_columns, ..options() })
    };
    assert_eq!(ignoring(&["status", "note", "K"]).unwrap().orders.len(), 1);
    assert!(ignoring(&["status", "note", "K", "pin"]).unwrap_err().contains("pin is needed"));
}

#[test]
fn the_heading_of_a_key_may_have_capitals_and_a_wide_colon() {
    let file = format!("{HEADINGS},Key:Card,KEY ：phone\no-1,ann,::1,web,A,1,,,c-1,p-1\n");
    assert_eq!(orders(file)[0]["keys"], json!({"Card": "c-1", "phone": "p-1"}));
    assert_eq!(refusal(format!("{HEADINGS},key:a,Key:a\n")), "it has two columns Key:a");
}

#[test]
fn equal_rows_are_added_up_only_if_an_ignored_column_tells_them_apart() {
    let file = |ignored_cells: &[&str]| {
        let row = |cells: &&str| format!("o-1,ann,::1,web,A,1,5,CNY,{cells}\n");
        let rows: Vec<String> = ignored_cells.iter().map(row).collect();
        format!("{HEADINGS},ticket_no,note\n{}", rows.concat())
    };

    let tickets = read(file(&["T-1,gift", "T-2,gift", "T-3,gift"]).as_bytes(), &options()).unwrap();
    let line = json!({"promotion_id": "A", "quantity": 3, "total_cents": 15, "currency": "CNY"});
    assert_eq!(json!(tickets.orders[0].items), json!([line]));
    assert_eq!(tickets.added_rows, AddedRows { count: 2, columns: ["ticket_no".into()].into() });

    for (cells, reason) in [
        (["T-1,", "T-2,", "T-1,"], "row 4 repeats row 2"),
        (["T-1,", "T-2,", "T-2,"], "row 4 repeats row 3"),
        (["T-1,", "T-2,", ","], "row 4 repeats row 2"),
        ([",", "T-1,", "T-2,"], "row 3 repeats row 2"),
    ] {
        assert!(refusal(file(&cells)).starts_with(reason), "{cells:?}");
    }
}

#[test]
fn an_order_with_too_many_lines_is_named_with_its_row() {
    let file = |lines: usize| {
        let rows: Vec<_> = (0..lines).map(|at| format!("o-1,ann,::1,web,P{at},1,,\n")).collect();
        format!("{HEADINGS}\n{}", rows.concat())
    };
    assert_eq!(orders(file(32))[0]["items"][31]["promotion_id"], "P31");
    assert_eq!(refusal(file(33)), "row 34 gives order o-1 more than 32 promotions");
}

#[test]
fn too_many_rows_are_refused_and_a_long_file_is_not_parsed() {
    let file = |count: usize| {
        let rows: Vec<_> = (0..count).map(|at| format!("o-{at},ann,::1,web,A,1,,\r\n")).collect();
        format!("\u{feff}{HEADINGS}\r\n{}", rows.concat())
    };
    assert_eq!(orders(file(100))[99]["order_id"], "o-99");
    assert!(refusal(file(101)).contains("more than 100 rows"));

    // A parser would fail at the unclosed quotation mark.
    let long = file(200) + "\"a\nb";
    assert!(refusal(&long).contains("more than 100 rows"));
    assert!(refusal(long.replacen("ann", "24\" ann", 1)).contains("more than 100 rows"));
}

#[test]
fn only_filled_rows_count_against_the_limit() {
    let file = |note: &str| {
        let row = |at| format!("o-{at},ann,::1,web,A,1,,,{note}\r\n");
        let rows: Vec<_> = (0..100).map(row).collect();
        format!("\u{feff}{HEADINGS},note\r\n{}", rows.concat())
    };
    let empty_rows = file("") + &",,,,,,,,\r\n".repeat(100);
    let addresses = file("\"1 Bund\nShanghai\"");
    let inch_mark = addresses.replacen(",ann,", ",24\" ann,", 1);
    // In UTF-16, one byte of 上 is that of a line break.
    let utf16: Vec<u8> = file("上海市").encode_utf16().flat_map(u16::to_le_bytes).collect();

    for file in [empty_rows.as_bytes(), addresses.as_bytes(), inch_mark.as_bytes(), &utf16] {
        assert_eq!(orders(file)[99]["order_id"], "o-99");
    }
}

#[test]
fn a_workbook_that_declares_too_many_bytes_is_not_unpacked() {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    archive.start_file("xl/workbook.xml", SimpleFileOptions::default()).unwrap();
    archive.write_all(&vec![b' '; 2 << 20]).unwrap();
    let mut file = archive.finish().unwrap().into_inner();

    // Unpacking would fail at these bytes.
    file[45..200].fill(0xFF);
    assert!(refusal(&file).contains("more than 1 MiB unpacked"), "{}", refusal(&file));
}
