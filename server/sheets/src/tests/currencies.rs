//! The sources of a row's currency, and the notes that stop an import.

use super::*;

/// Reads a file whose lines are separated by `|`, with `currency` as the user's currency. The
/// promotion `old` exists, and is in TWD. Returns each row's currency, with `?` if the row does not
/// name it, or else `refused` or `stops`.
fn currencies(currency: &str, file: &str) -> String {
    let currency = (!currency.is_empty()).then(|| currency.to_owned());
    let existing = HashMap::from([("old".to_owned(), json!({"price": {"currency": "TWD"}}))]);
    let options = SheetOptions { currency, existing, ..options(&[]) };
    let Ok(sheet) = sheet_with(file.replace('|', "\n"), &options) else {
        return "stops".to_owned();
    };

    // Only a row that names its currency may change that of a promotion.
    let describe = |mut row: Row| {
        let Some(code) = row.term("price")["currency"].as_str().map(str::to_owned) else {
            return "refused".to_owned();
        };
        let change = json!({"field": "price.currency", "old": "CHF", "new": code});
        row.record(Outcome::Changed, vec![change], Timestamp::MIN);
        if row.outcome == Outcome::Refused { code + "?" } else { code }
    };
    sheet.rows.into_iter().map(describe).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn check(cases: &[(&str, &str, &str)]) {
    for (currency, file, expected) in cases {
        assert_eq!(currencies(currency, file), *expected, "{currency:?}: {file}");
    }
}

#[test]
fn a_cell_or_an_unambiguous_sign_or_heading_names_a_currency() {
    check(&[
        ("USD", "id,qty,price,currency|a,5,¥8,JPY|b,5,8,|c,5,8,RMB", "JPY USD? CNY"),
        ("USD", "id,qty,price|a,5,€8|b,5,HK$8元|c,5,RMB 8元", "EUR HKD CNY"),
        ("", "id,qty,price,original price|a,5,8円,¥9", "JPY"),
        ("", "id,qty,price (元)|a,5,NT$8|b,5,¥8", "TWD CNY"),
        ("", "id,qty,price,original price (日元)|a,5,8,9|b,5,¥8,9|c,5,€8,", "JPY? JPY? EUR"),
    ]);

    let price = |cell| first(&format!("id;qty;price\na;5;{cell}"), &[])["price"].clone();
    assert_eq!(price("690,00 ₽"), json!({"promotion_cents": 69_000, "currency": "RUB"}));
    assert_eq!(price("6,300원"), json!({"promotion_cents": 6300, "currency": "KRW"}));
}

#[test]
fn any_other_price_gets_the_users_currency_or_its_sales_or_is_refused() {
    let signs = "id,qty,price|a,5,8|b,5,¥8|c,5,8元|d,5,$8|old,5,8";
    check(&[
        ("", signs, "refused refused refused refused TWD?"),
        ("HKD", signs, "HKD? refused HKD? HKD? HKD?"),
        ("", "id,qty,price|a,5,399 USD|b,5,39", "USD refused"),
        ("", "id,qty,原价(美元),活动价|a,5,,8", "refused"),
        ("", "id,qty,price,currency|a,5,8,¥", "refused"),
        ("JPY", "id,qty,price,currency|a,5,8,¥|b,5,8,$", "JPY? refused"),
        ("", "Prices in CNY|id,qty,price|a,5,¥8", "refused"),
    ]);
}

#[test]
fn a_sign_that_may_not_be_the_sale_prices_currency_does_not_overrule_the_user() {
    check(&[
        ("CHF", "id,qty,price,list price (EUR)|a,5,9,20|b,5,€9,20", "refused EUR"),
        ("USD", "id,qty,price,list price|a,5,9,€20", "refused"),
        ("EGP", "id,qty,price|a,5,£99|b,5,99 GBP|c,5,99", "refused GBP EGP?"),
    ]);
}

#[test]
fn a_currency_in_a_mapping_is_not_the_rows_own() {
    let is_implied = |heading: &str| {
        let read = sheet(format!("id,qty,{heading}\na,5,9\n"), &["promotion_price(EUR)=C"]);
        read.unwrap().rows[0].has_implied_currency
    };
    assert_eq!(["Sale price", "Preis (EUR)"].map(is_implied), [true, false]);
}

#[test]
fn a_refused_price_names_its_cause() {
    let row =
        |cell: &str| sheet(format!("id,qty,price\na,5,{cell}\n"), &[]).unwrap().rows.remove(0);
    for (cell, words) in [("99 zł", "\"zł\" is not a known"), ("$9", "or TWD, not in CNY")] {
        let problems = row(cell).problems;
        assert!(problems[0].detail.contains(words), "{problems:?}");
    }

    let mut converted = row("9");
    let change = json!({"field": "price.currency", "old": "USD", "new": "CNY"});
    converted.record(Outcome::Changed, vec![change], Timestamp::MIN);
    assert_eq!((converted.outcome, converted.changes.len()), (Outcome::Refused, 0));
}

#[test]
fn a_note_stops_the_import_if_a_price_without_a_currency_would_get_another() {
    check(&[
        ("JPY", "Prices in JPY|id,qty,price|a,5,8|b,5,€8", "JPY? EUR"),
        ("", "Prices in JPY|id,qty,price|b,5,€8", "EUR"),
        ("CNY", "Prices in JPY|id,qty,price|a,5,¥8", "stops"),
        ("", "Prices in JPY|id,qty,price|old,5,8", "stops"),
        ("CNY", "id,qty,price|a,5,99|b,5,US$8|Overseas prices in USD", "stops"),
        ("USD", "Prices in yen|id,qty,price|a,5,8", "stops"),
        ("", "Prices in CHF|id,qty,price,list price|a,5,9,€20", "stops"),
        ("EUR", "id,qty,price,Währung|a,5,8,EUR|b,5,8,CHF", "stops"),
        ("CNY", "id,qty,price,结算货币|a,5,8,人民币", "CNY?"),
        ("CNY", "id,qty,price,结算货币|a,5,8,人民币|b,5,4,美元", "stops"),
    ]);
}
