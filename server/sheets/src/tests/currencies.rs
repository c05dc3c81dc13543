//! The order of precedence of a row's currency, and what a note does to a guess.

use jiff::Timestamp;
use serde_json::json;

use super::{SheetOptions, options, sheet_with};
use crate::{Outcome, Row};

/// Reads a file whose lines are separated by `|`, with `default` as the user's default currency.
/// Returns each row's currency, with `?` after a guess, or else `refused` or `stops`.
fn currencies(default: &str, file: &str, flags: &[&str]) -> String {
    let default_currency = (!default.is_empty()).then(|| default.to_owned());
    let options = SheetOptions { default_currency, ..options(flags) };
    let Ok(sheet) = sheet_with(file.replace('|', "\n"), &options) else {
        return "stops".to_owned();
    };

    // Only a guess is refused as a change of an existing promotion's currency.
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
    for (default, file, expected) in cases {
        assert_eq!(currencies(default, file, &[]), *expected, "default {default:?}: {file}");
    }
}

#[test]
fn a_cell_or_an_unambiguous_sign_or_heading_states_a_currency() {
    check(&[
        ("USD", "id,qty,price,currency|a,5,¥8,JPY|b,5,8,", "JPY USD?"),
        ("USD", "id,qty,price|a,5,€8|b,5,HK$8元|c,5,RMB 8元", "EUR HKD CNY"),
        ("", "id,qty,price,original price|a,5,8円,¥9", "JPY"),
        ("", "id,qty,price (元)|a,5,NT$8|b,5,¥8", "TWD CNY"),
        ("", "id,qty,price,original price (日元)|a,5,8,9|b,5,¥8,|c,5,€8,", "JPY JPY EUR"),
    ]);
}

#[test]
fn an_ambiguous_sign_and_a_default_are_only_guesses() {
    check(&[
        ("", "id,qty,price|a,5,8|b,5,¥8|c,5,8元|d,5,$8", "CNY? CNY? CNY? refused"),
        ("HKD", "id,qty,price|a,5,8|b,5,¥8|c,5,8元|d,5,$8", "HKD? CNY? CNY? refused"),
        ("", "id,qty,活动价(元)|a,5,8", "CNY?"),
        ("", "id,qty,原价(元),活动价|a,5,,8", "CNY?"),
    ]);
}

#[test]
fn a_note_confirms_a_guess_or_stops_the_import() {
    check(&[
        ("JPY", "Prices in JPY|id,qty,price|a,5,8", "JPY?"),
        ("", "Prices in CNY|id,qty,price|a,5,¥8|b,5,8", "CNY CNY?"),
        ("USD", "单位：元|id,qty,price|a,5,8", "CNY?"),
        ("USD", "Prices in USD|id,qty,price|a,5,8|b,5,¥8", "USD? CNY?"),
        ("JPY", "Prices in JPY|id,qty,price|a,5,¥8|b,5,4", "stops"),
        ("HKD", "id,qty,price|a,5,8元|b,5,4|单位：港元", "stops"),
        ("", "Prices in JPY|id,qty,price|a,5,¥8|b,5,4円", "stops"),
        ("", "Prices in EUR|id,qty,price|a,5,€8|b,5,4", "stops"),
        ("USD", "Prices in $|id,qty,price|a,5,8", "stops"),
    ]);

    let ignored = currencies("USD", "单位：元|id,qty,price|a,5,8", &["!A1"]);
    assert_eq!(ignored, "USD?");
}

#[test]
fn a_note_between_the_rows_or_in_a_column_leaves_the_other_rows_alone() {
    check(&[
        ("", "id,qty,price|海外（美元）|a,5,US$8|国内专区|b,5,4", "USD CNY?"),
        ("", "id,qty,price|a,5,4|海外（美元）|b,5,US$8", "CNY? USD"),
        ("", "id,qty,price|海外（美元）|手机专区|a,5,US$8|b,5,4", "stops"),
        ("", "id,qty,price,结算货币|a,5,US$8,美元|b,5,4,人民币", "USD CNY?"),
        ("", "id,qty,price,采购币种|a,5,8,人民币|b,5,4,美元", "CNY? CNY?"),
        ("", "id,qty,price,结算货币|a,5,8,美元", "stops"),
    ]);
}

#[test]
fn a_note_about_the_rows_that_name_its_currency_leaves_the_other_rows_alone() {
    check(&[
        ("", "id,qty,price|a,5,99|b,5,US$8|注：海外商品以美元计价", "CNY? USD"),
        ("", "id,qty,price,currency|a,5,99,|b,5,8,USD|Overseas prices in USD", "CNY? USD"),
        ("", "id,qty,price|a,5,¥99|b,5,800円|日本商品：日元", "CNY? JPY"),
        ("", "id,qty,price|a,5,99元|b,5,HK$8|香港商品：港元", "CNY? HKD"),
        ("", "id,qty,price|a,5,99|b,5,€8|Note: all prices in EUR", "stops"),
        ("", "春季促销，单位：日元|id,qty,price|a,5,¥800|b,5,400", "stops"),
        ("USD", "id,qty,原价(元),活动价|a,5,,8|海外（美元）|b,5,,US$8", "CNY? USD"),
        ("USD", "id,qty,原价(元),活动价|a,5,,8|b,5,,US$8|海外商品：美元", "CNY? USD"),
        ("EUR", "id,qty,原价(美元),活动价|a,5,,8|欧洲（欧元）|b,5,,€8", "USD EUR"),
        ("", "id,qty,原价(美元),活动价|a,5,,8|国内（人民币）|b,5,,¥8", "USD CNY"),
        ("", "id,qty,原价(美元),活动价,币种|a,5,,8,|台湾（单位：元）|b,5,,8,TWD", "USD TWD"),
    ]);
}

#[test]
fn the_heading_of_an_empty_column_yields_to_a_note() {
    check(&[
        ("", "id,qty,原价(美元),活动价|a,5,,8|b,5,,$8|c,5,,¥8", "USD USD CNY?"),
        ("", "单位：美元|id,qty,原价(美元),活动价|a,5,,8", "USD"),
        ("", "单位：元|id,qty,原价(美元),活动价|a,5,,8", "CNY?"),
        ("", "id,qty,原价(美元),活动价|单位：元|a,5,,8|其他专区|b,5,,8", "CNY? CNY?"),
        ("", "id,qty,原价(港元),活动价|单位：元|a,5,,8|其他专区|b,5,,8", "HKD HKD"),
        ("", "id,qty,原价(美元),活动价|a,5,,8|国内（人民币）|b,5,,8", "stops"),
        ("", "id,qty,原价(美元),活动价|a,5,,8|国内（人民币）|b,5,,$8", "stops"),
        ("", "id,qty,原价(美元),活动价|a,5,,8|国内（人民币）|b,5,,8|单位：元", "CNY? CNY?"),
        ("EUR", "单位：元|id,qty,原价(美元),活动价|a,5,,8", "CNY?"),
        ("HKD", "单位：港元|id,qty,原价(元),活动价|a,5,,8", "HKD?"),
        ("", "单位：欧元|id,qty,原价(美元),活动价|a,5,,8|b,5,,€8", "stops"),
        ("", "单位：元|id,qty,原价(美元),活动价|a,5,9,8|b,5,,8", "stops"),
    ]);
}

#[test]
fn a_note_about_all_prices_stops_a_row_without_its_sign() {
    let notes = [
        "备注：以上价格均为新台币",
        "注：本表所有商品的活动价均以新台币计价",
        "以上价格含税，单位：新台币",
        "除特别注明外，上述价格均为新台币，最终解释权归本公司所有",
        "说明：1、每人限购2件；2、价格均为新台币",
        "每人限购2件，以上均为新台币",
        "註：以上價格均為 TWD",
        "單位：TWD",
        "All prices above are in TWD",
        "Please note that the sale prices are quoted in NT$",
        "Prepared by Mei. All prices in this sheet are in TWD (subject to change)",
        "All prices shown here are in TWD",
        "All prices mentioned above are in TWD",
        "All prices above are final and in TWD",
        "以上價格皆以新台幣計算",
        "All our prices are in TWD",
        "All promo prices are in TWD",
        "All flash sale prices are in TWD",
        "All Black Friday prices are in TWD",
        "All the above prices are denominated in TWD",
        "All prices above are in TWD, only while stocks last",
        "All prices above are in TWD, overseas shipping is extra",
        "以上价格均为新台币，仅限会员",
        "以上特价均为新台币",
        "以上價格皆為新台幣",
        "以上價格均以新臺幣計價",
        "所有價格皆為台幣",
    ];
    for note in notes {
        let file = |price| format!("id,qty,活动价(元)|a,5,NT$800|b,5,{price}|\"{note}\"");
        check(&[("", &file("400"), "stops"), ("", &file("NT$400"), "TWD TWD")]);
    }

    check(&[
        ("", "id,qty,price|a,5,NT$8|b,5,4|以上价格均为新台币|c,5,¥8", "stops"),
        ("", "id,qty,price|a,5,4|台湾专区|b,5,NT$8|以上价格均为新台币|c,5,¥8", "CNY? TWD CNY?"),
    ]);
}

#[test]
fn a_note_about_all_prices_of_some_rows_leaves_the_other_rows_alone() {
    let notes = [
        "以上海外商品均以美元计价",
        "上海仓的价格均为美元",
        "海外商品：所有价格均为美元",
        "海外商品，价格均为美元",
        "海外商品不退换。均以美元计价",
        "1001、1002均为美元",
        "以上价格均含税，海外商品为美元",
        "All overseas prices are in USD",
        "Overseas: all prices in USD",
        "Marked prices are in USD",
        "Prices in USD (overseas)",
        "All prices in USD (overseas only)",
        "All prices include tax. Imports are in USD",
        "All prices include tax, books are in USD",
        "All prices in USD are converted at checkout",
        "Prices in USD are including tax",
        "All prices of imported goods are in USD",
        "All prices are in USD, except for domestic goods",
        "All refunds are in USD",
        "All Nike prices are in USD",
        "All prices of Nike shoes are in USD",
        "苹果手机价格均为美元",
        "以上日本商品价格均为美元",
    ];
    for note in notes {
        check(&[("", &format!("id,qty,price|a,5,99|b,5,US$8|\"{note}\""), "CNY? USD")]);
    }
}
