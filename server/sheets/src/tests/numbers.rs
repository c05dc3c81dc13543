//! A file has one decimal mark, and a number is read exactly or refused.

use std::fmt::Write;

use proptest::prelude::*;

use super::*;
use crate::cell::currency::decimals;
use DecimalMark::{Comma, Point};

/// Reads rows that are separated by `|`, and describes each as `quantity@cents` or by the code of
/// its first problem.
fn numbers(currency: &str, mark: Option<DecimalMark>, rows: &str) -> String {
    let separator = if rows.contains(';') { ";" } else { "," };
    let mut file = ["id", "qty", "price"].join(separator);
    for (at, row) in rows.split('|').enumerate() {
        write!(file, "\nr{at}{separator}{row}").unwrap();
    }

    let describe = |row: &Row| match &row.promotion {
        Some(read) => format!("{}@{}", read["quantity"], read["price"]["promotion_cents"]),
        None => row.problems[0].code.clone(),
    };
    let read = sheet_with(file, &stating(Some(currency), mark)).unwrap();
    read.rows.iter().map(describe).collect::<Vec<_>>().join(" ")
}

fn stating(currency: Option<&str>, decimal_mark: Option<DecimalMark>) -> SheetOptions {
    let mapping = Mapping { decimal_mark, ..Mapping::default() };
    SheetOptions { currency: currency.map(str::to_owned), mapping, ..options(&[]) }
}

#[test]
fn the_numbers_that_are_read_prove_the_mark() {
    for (currency, rows, expected) in [
        ("EUR", "12,000;18,90", "12@1890"),
        ("EUR", "1.200;1.234,50", "1200@123450"),
        ("EUR", "7,000;4,5|7;0,990", "7@450 7@99"),
        ("EUR", "1,200;18.90|12.000;5", "1200@1890 12@500"),
        ("EUR", r#"1.200,"18,90""#, "1200@1890"),
        ("VND", "1.200;1.200.000", "1200@1200000"),
        ("INR", "1,200;1,20,000", "1200@12000000"),
        ("CHF", "1’200;1’234.50", "1200@123450"),
        ("TND", "5;12,500|5;1 234,500", "5@12500 5@1234500"),
        ("KWD", "5;1,200|5;0,5", "5@1200 5@500"),
    ] {
        assert_eq!(numbers(currency, None, rows), expected, "{rows}");
    }

    let unread = "id;qty;weight\na;1.200;0,45";
    assert_eq!(first(unread, &[]), "unclear_number");
}

#[test]
fn a_proof_never_changes_a_number_that_is_read_without_it() {
    for (currency, rows, expected, stated) in [
        ("USD", r#"10,"2,500"|5,"2,50""#, "unclear_number 5@250", "10@250 5@250"),
        ("USD", r#""1,000",5|5,"2,50""#, "unclear_number 5@250", "1@500 5@250"),
        ("USD", r#""10,0000",5|5,"2,50""#, "unclear_number 5@250", "10@500 5@250"),
        ("KWD", "5;1.200|5;0,5", "unclear_number 5@500", "5@1200000 5@500"),
    ] {
        assert_eq!(numbers(currency, None, rows), expected, "{rows}");
        assert_eq!(numbers(currency, Some(Comma), rows), stated, "{rows}");
    }
}

#[test]
fn only_a_stated_mark_gives_an_ambiguous_price_more_decimals_than_its_currency_has() {
    for (currency, rows, expected) in [
        ("VND", "1.5k;99.000", "unclear_number"),
        ("CLP", "100.0;15.000", "unclear_number"),
        ("VND", "5;99.000|5;1,299,000", "unclear_number 5@1299000"),
        ("EUR", "5;1,000 JPY|5;9,90", "unclear_number 5@990"),
        ("EUR", "7;4,500|7;0,990", "unclear_number 7@99"),
    ] {
        assert_eq!(numbers(currency, None, rows), expected, "{rows}");
    }
    assert_eq!(
        first("id;qty;price (IDR);Payment timeout\na;5;15.000;1.5 h", &[]),
        "unclear_number"
    );
    assert_eq!(numbers("EUR", Some(Comma), "7;4,500|7;0,990"), "7@450 7@99");
}

#[test]
fn a_refusal_names_the_mark_that_another_number_proves() {
    for file in ["id,qty,price\na,5,\"1,299\"\nb,5,\"9,90\"", "id;qty;price\na;1,200;9,90"] {
        let detail = &sheet(file, &[]).unwrap().rows[0].problems[0].detail;
        assert!(detail.contains("decimal comma") && detail.contains("--decimal-mark"), "{detail}");
    }
}

#[test]
fn without_a_proof_only_the_usual_forms_of_an_ambiguous_number_are_read() {
    for (currency, rows, expected) in [
        ("EUR", "1.200;5|1,200;5|5;1,200", "unclear_number unclear_number unclear_number"),
        ("EUR", r#"1.200,5|"1,200",5"#, "unclear_number 1200@500"),
        ("XOF", "\"12,000\",1\u{202f}990", "unclear_number"),
        ("KWD", "5;1.200|5;1,200", "5@1200 unclear_number"),
        ("KWD", r#"5,1.200|5,"1,200""#, "5@1200 unclear_number"),
        // An invalid number proves nothing, but puts the others in doubt.
        ("EUR", r#""1,20",5|"12,000",5"#, "not_a_number unclear_number"),
        ("JPY", r#"5,"4,99"|5,"12,000""#, "not_money unclear_number"),
        ("EUR", r#"5,"-1,200"|"12,000",5"#, "out_of_range unclear_number"),
        ("KWD", "5;1234,500|5;12.000", "5@1234500 unclear_number"),
        ("EUR", r#""10,0000",5|"12,000",5"#, "unclear_number unclear_number"),
    ] {
        assert_eq!(numbers(currency, None, rows), expected, "{rows}");
    }
}

#[test]
fn a_contradiction_refuses_only_the_numbers_that_it_concerns() {
    let rows = "5;9,90|5;9.90|1.200;5";
    assert_eq!(numbers("EUR", None, rows), "5@990 5@990 unclear_number");
    assert_eq!(numbers("EUR", Some(Comma), rows), "5@990 unclear_number 1200@500");
    assert_eq!(numbers("EUR", Some(Point), rows), "unclear_number 5@990 not_a_number");

    for (mark, rows) in
        [(None, "a;1.200;5"), (None, "a;1.200;9,9\nb;5;9.9"), (Some(Point), "a;5;9,9")]
    {
        let read = sheet_with(format!("id;qty;price\n{rows}"), &stating(Some("EUR"), mark));
        let detail = &read.unwrap().rows[0].problems[0].detail;
        assert!(detail.contains("--decimal-mark"), "{detail}");
    }
}

#[test]
fn a_mapping_saves_only_a_stated_mark() {
    let file = "id;qty;price\na;1.200;9,90";
    let saved = |mark| sheet_with(file, &stating(Some("EUR"), mark)).unwrap().mapping;
    assert_eq!(saved(None).decimal_mark, None);
    assert_eq!(json!(saved(Some(Comma)))["decimal_mark"], "comma");

    let options = SheetOptions { saved: saved(Some(Comma)), ..options(&[]) };
    let read = sheet_with("id;qty\na;1.200", &options).unwrap();
    assert_eq!(read.rows[0].term("quantity"), 1200);
}

#[test]
fn an_empty_last_cell_refuses_a_row_only_where_a_comma_can_have_split_a_number() {
    let file = "id|qty|limit\na|1|200|\n";
    for separator in [";", "\t"] {
        assert_eq!(first(&file.replace('|', separator), &[])["quantity"], 1);
    }
    assert_eq!(first(&file.replace('|', ","), &[]), "extra_cells");
    assert_eq!(first("id;qty\na;1;200\n", &[]), "extra_cells");
}

/// How a country writes numbers: its decimal mark, its separator of thousands, and the size of all
/// groups but the last.
type Convention = (DecimalMark, &'static str, usize);

const CONVENTIONS: &[Convention] = &[
    (Point, "", 3),
    (Point, ",", 3),
    (Point, ",", 2),
    (Point, "’", 3),
    (Point, "\u{a0}", 3),
    (Comma, "", 3),
    (Comma, ".", 3),
    (Comma, " ", 3),
    (Comma, "\u{202f}", 3),
];

/// Currencies, each with the forms of its prices. `#` stands for the number.
const PRICES: &[(&str, &[&str])] = &[
    ("EUR", &["#", "€#", "#\u{a0}€", "EUR #", "# eur"]),
    ("USD", &["#", "$#", "US$ #"]),
    ("CLP", &["#", "$#", "# CLP"]),
    ("JPY", &["#", "￥#", "#円", "\\#"]),
    ("KRW", &["₩#", "\\#"]),
    ("PLN", &["#", "# zł"]),
    ("CZK", &["# Kč"]),
    ("DKK", &["# kr", "# kr.", "kr. #"]),
    ("HUF", &["# Ft", "# HUF"]),
    ("TRY", &["₺#", "# TL"]),
    ("BYN", &["# Br", "# руб."]),
    ("EGP", &["£#", "\u{200f}#\u{a0}ج.م.\u{200f}"]),
    ("ILS", &["\u{200f}#\u{a0}\u{200f}₪"]),
    ("MMK", &["# K", "K#"]),
    ("BWP", &["P#"]),
    ("KWD", &["#", "KWD #", "# د.ك."]),
];

/// Writes `units` of 10^-`scale`, with `shown` decimals or as many more as it needs.
fn written(units: u64, scale: u32, shown: usize, (mark, separator, size): Convention) -> String {
    let one = 10_u64.pow(scale);
    let mut text = (units / one).to_string();
    let mut end = text.len().saturating_sub(3);
    while end > 0 {
        text.insert_str(end, separator);
        end = end.saturating_sub(size);
    }

    let fraction = (one + units % one).to_string();
    let fraction = format!("{:0<shown$}", fraction[1..].trim_end_matches('0'));
    match mark {
        _ if fraction.is_empty() => text,
        Point => format!("{text}.{fraction}"),
        Comma => format!("{text},{fraction}"),
    }
}

/// Numbers of every length, many of them round.
fn amounts() -> impl Strategy<Value = u64> {
    (1..1000_u64, 0..6_u32, prop_oneof![Just(0), 0..1000_u64])
        .prop_map(|(digits, zeros, rest)| digits * 10_u64.pow(zeros) + rest)
}

proptest! {
    #[test]
    fn a_number_in_any_convention_is_read_exactly_or_refused(
        convention in prop::sample::select(CONVENTIONS),
        (currency, forms) in prop::sample::select(PRICES),
        form in any::<prop::sample::Index>(),
        separator in prop::sample::select(&[",", ";", "\t"][..]),
        shown in [0..=3_usize, 0..=3_usize],
        rows in prop::collection::vec((amounts(), amounts()), 1..4),
    ) {
        let (mark, ..) = convention;
        let scale = decimals(currency);
        let mut file = ["id", "qty", "price"].join(separator);
        for (at, (quantity, cents)) in rows.iter().enumerate() {
            let quantity = written(*quantity, 0, shown[0], convention);
            let price = form.get(forms).replace('#', &written(*cents, scale, shown[1], convention));
            write!(file, "\nr{at}{separator}\"{quantity}\"{separator}\"{price}\"").unwrap();
        }

        // Without a proof, two forms have their usual meaning: "1,200" between commas, and 1.200
        // in a currency with three decimals. A file that means otherwise must state its mark.
        let must_state = mark == Comma && (separator == "," && shown.contains(&3) || scale == 3);
        let marks = if must_state { vec![Some(mark)] } else { vec![Some(mark), None] };

        for stated_mark in marks {
            let read = sheet_with(&file, &stating(Some(currency), stated_mark)).unwrap();
            prop_assert_eq!(read.rows.len(), rows.len());

            for (row, (quantity, cents)) in read.rows.iter().zip(&rows) {
                if row.promotion.is_none() && stated_mark.is_none() {
                    prop_assert_eq!(&row.problems[0].code, "unclear_number", "{}", file);
                    continue;
                }
                let meant = json!([quantity, {"promotion_cents": cents, "currency": currency}]);
                let terms = json!([row.term("quantity"), row.term("price")]);
                prop_assert_eq!(terms, meant, "{:?}: {}", stated_mark, file);
            }
        }
    }
}
