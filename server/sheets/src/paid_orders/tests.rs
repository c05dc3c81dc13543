use serde_json::{Value, json};

use super::*;

const HEADINGS: &str = "order_id,pin,ip,channel,promotion_id,quantity,total_cents,currency";

fn options() -> PaidOptions {
    let bounds = FileBounds { rows: 100, bytes: 1 << 20 };
    PaidOptions { time_zone: None, date_order: None, encoding: None, sheet: None, bounds }
}

fn orders(file: impl AsRef<[u8]>) -> Value {
    json!(read(file.as_ref(), &options()).unwrap())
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

    for file in [titled.as_bytes(), tabs.as_bytes(), &utf16, grouped.as_bytes()] {
        assert_eq!(orders(file), clean, "{}", String::from_utf8_lossy(file));
    }
}

#[test]
fn a_time_without_an_offset_is_read_in_the_stated_zone() {
    let file = format!("{HEADINGS},paid_at\no-1,ann,::1,web,A,1,,,13/1/2027 20:02\n");
    let options = PaidOptions { time_zone: cell::time::zone("+08:00").ok(), ..options() };
    let orders = json!(read(file.as_bytes(), &options).unwrap());
    assert_eq!(orders[0]["paid_at"], "2027-01-13T12:02:00.000Z");
}

#[test]
fn a_doubtful_cell_refuses_the_file_and_is_named() {
    for (rows, reason) in [
        ("o-1,ann,::1,web,A,1,999.00,CNY,", "total_cents \"999.00\" in cell G2 is not a whole"),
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
