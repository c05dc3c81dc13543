//! The sources of a row's currency, and the notes that stop an import.

use super::*;

/// Reads a file whose lines are separated by `|`, with `currency` as the user's currency. The
/// promotion `old` exists in TWD, `cairo` in EGP, and `points` and `yuan` in a shop's own codes.
/// Returns each row's currency, with `?` if the row does not name it, or else `refused` or `stops`.
fn currencies(currency: &str, file: &str) -> String {
    let currency = (!currency.is_empty()).then(|| currency.to_owned());
    let existing = [("old", "TWD"), ("cairo", "EGP"), ("points", "PTS"), ("yuan", "RMB")]
        .map(|(id, code)| (id.to_owned(), json!({"price": {"currency": code}})))
        .into();
    let options = SheetOptions { currency, existing, update: true, ..options(&[]) };
    let Ok(sheet) = sheet_with(file.replace('|', "\n"), &options) else {
        return "stops".to_owned();
    };

    // Only a row that names its currency may change that of a promotion.
    let describe = |mut row: Row| {
        let Some(code) = row.term("price")["currency"].as_str().map(str::to_owned) else {
            return "refused".to_owned();
        };
        let change = change("price.currency", "CHF", &code);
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

    let price = |cell| first(&format!("id,qty,price\na,5,\"{cell}\""), &[])["price"].clone();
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
        ("EGP", "id,qty,price|a,5,£99|b,5,99 GBP|c,5,99", "EGP? GBP EGP?"),
        ("EGP", "id,qty,price,currency|a,5,99,£", "EGP?"),
        ("BYN", "id,qty,price|a,5,9 руб.|b,5,9 ₽", "BYN? RUB"),
        ("", "id,qty,price|a,5,£9|cairo,5,£9|old,5,£9|b,5,9 руб.", "GBP EGP? GBP RUB"),
        ("", "id,qty,price,list price|cairo,5,9,£20", "EGP?"),
        ("", "id,qty,price (EGP)|a,5,£9", "EGP"),
    ]);

    let pounds = SheetOptions { currency: Some("GBP".to_owned()), ..options(&[]) };
    for (old, outcome) in [("EGP", Outcome::Refused), ("USD", Outcome::Changed)] {
        let mut row = sheet_with("id,qty,price\na,5,£9", &pounds).unwrap().rows.remove(0);
        let change = change("price.currency", old, "GBP");
        row.record(Outcome::Changed, vec![change], Timestamp::MIN);
        assert_eq!(row.outcome, outcome, "{old}");
    }
}

#[test]
fn a_code_in_capitals_sets_a_currency_and_a_local_sign_only_confirms_one() {
    check(&[
        ("", "id,qty,price|a,5,990 HUF|b,5,990 huf|c,5,9 zł|d,5,9 usd", "HUF refused refused USD"),
        ("GBP", "id,qty,price|a,5,99p|b,5,9 kr|c,5,£.99", "refused refused refused"),
        ("ZAR", "id,qty,price|a,5,R 99|b,5,R.99", "ZAR? refused"),
        ("MMK", "id,qty,price|a,5,12 K|b,5,12k", "MMK? refused"),
        ("", "id,qty,price|cairo,5,9 LE", "EGP?"),
        ("SEK", "id,qty,price,currency|a,5,9,kr|b,5,9,zł|c,5,9,huf", "SEK? refused HUF"),
        ("EUR", "id,qty,price (HUF)|a,5,9", "HUF"),
        ("", "id,qty,price (MAD)|a,5,9", "MAD"),
        ("EUR", "id,qty,price (per cup)|a,5,9", "EUR?"),
        ("EUR", "ALL PRICES|ID,QTY,PRICE (PER CUP),SIZE,REGION|a,5,9,L,ALL", "EUR?"),
        ("PLN", "Prices in zł|id,qty,price (zł)|a,5,9", "PLN?"),
        ("EUR", "id,qty,price (zł)|a,5,9", "refused"),
        ("EUR", "Prices in zł|id,qty,price|a,5,9", "stops"),
        ("EUR", "Prices in HUF|id,qty,price|a,5,9", "stops"),
    ]);

    let strict = SheetOptions { currency: Some("HUF".to_owned()), strict: true, ..options(&[]) };
    let read = sheet_with("id,qty,price (Ft)\na,5,990", &strict).unwrap();
    assert_eq!(read.rows[0].outcome, Outcome::Valid);
}

#[test]
fn a_code_that_is_also_a_word_overrules_no_currency() {
    check(&[
        ("USD", "id,qty,Sale price (KGS)|a,5,9", "stops"),
        ("USD", "id,qty,Sale price (ALL)|a,5,9", "stops"),
        ("", "id,qty,Sale price (CUP)|a,5,9|old,5,9", "stops"),
        ("KGS", "id,qty,Sale price (KGS)|a,5,9|old,5,9", "KGS KGS"),
        ("USD", "id,qty,price,currency|a,5,9,all|b,5,9,ALL", "refused ALL"),
        ("", "id,qty,price,currency|a,5,9,all|old,5,9,Top", "refused refused"),
        ("MAD", "id,qty,price,currency|a,5,9,mad", "MAD?"),
    ]);

    let file = "id,qty,Sale price (KGS)\na,5,9";
    let error = sheet(file, &["promotion_price=C"]).unwrap_err().to_string();
    assert!(
        error.contains("--currency KGS") && error.contains("'promotion_price(CNY)=C'"),
        "{error}"
    );
    for code in ["CNY", "KGS"] {
        let read = first(file, &[&format!("promotion_price({code})=C")]);
        assert_eq!(read["price"]["currency"], code);
    }
}

#[test]
fn cents_and_pence_are_never_read_as_dollars_and_pounds() {
    check(&[
        ("USD", "id,qty,Sale price (¢)|a,5,99", "stops"),
        ("USD", "id,qty,Sale price ¢|a,5,99", "stops"),
        ("USD", "id,qty,Sale price (US¢)|a,5,99", "stops"),
        ("USD", "Prices in ¢|id,qty,price|a,5,99", "stops"),
        ("GBP", "id,qty,Sale price (GBp)|a,5,99", "stops"),
        ("GBP", "id,qty,Sale price (p)|a,5,99", "stops"),
        ("GBP", "id,qty,price|a,5,99 GBp|b,5,GBp 99|c,5,99 gbp", "refused refused GBP"),
        ("GBP", "id,qty,price,currency|a,5,99,GBp", "refused"),
    ]);
}

#[test]
fn a_currencys_own_sign_is_never_a_factor() {
    check(&[("KRW", "id,qty,price|a,5,\"12,000W\"|b,5,1w|c,5,W900", "refused refused KRW?")]);

    let read = |flags: &[&str]| {
        let kyat = SheetOptions { currency: Some("MMK".to_owned()), ..options(flags) };
        sheet_with("id,qty,Sale price (K)\na,5,900", &kyat)
    };
    for flags in [&[][..], &["promotion_price(k)=C"]] {
        let error = read(flags).unwrap_err().to_string();
        assert!(
            error.ends_with("'promotion_price(MMK)=C'. Otherwise write the prices in full"),
            "{error}"
        );
    }
    let answered = read(&["promotion_price(MMK)=C"]).unwrap();
    assert_eq!(answered.rows[0].term("price")["promotion_cents"], 90_000);
}

#[test]
fn only_a_sale_that_has_it_gets_a_currency_that_iso_4217_lacks() {
    let export = "id,qty,price,currency,added,remaining";
    check(&[
        ("", "id,qty,price,currency|a,5,9,Won|b,5,9,JYP|old,5,9,NTD", "refused refused refused"),
        ("KRW", "id,qty,price,currency|a,5,9,Won", "KRW?"),
        ("PTS", "id,qty,price|a,5,9|points,5,9 PTS", "refused PTS?"),
        ("", "id,qty,price,currency|points,5,9,PTS|a,5,9,PTS", "PTS refused"),
        ("", "id,qty,price,currency|yuan,5,9,RMB|a,5,9,RMB", "RMB CNY"),
        ("", &format!("{export}|points,5,9,PTS,0,5|yuan,5,9,RMB,0,5"), "PTS RMB"),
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
    for (cell, words) in [
        ("99 coins", "\"coins\" is not a known"),
        ("99 zł", "not one of CNY, but of PLN"),
        ("$9", "with the sign $, not in CNY"),
    ] {
        let problems = row(cell).problems;
        assert!(problems[0].detail.contains(words), "{problems:?}");
    }

    let mut converted = row("9");
    let change = change("price.currency", "USD", "CNY");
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
