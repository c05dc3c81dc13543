//! Tests of the request bodies built from flags.

use super::*;
use crate::cli::promo::PromoCommand;
use clap::{CommandFactory, Parser};

#[derive(Debug, Parser)]
struct CommandLine {
    #[command(subcommand)]
    command: PromoCommand,
}

fn created(arguments: &[&str]) -> Value {
    let line = CommandLine::try_parse_from([&["promo", "create"], arguments].concat()).unwrap();
    let PromoCommand::Create(args) = line.command else { panic!("{line:?}") };
    args.body(&Value::Null).unwrap()
}

#[test]
fn only_what_was_given_is_sent() {
    assert_eq!(created(&["A", "--quantity", "3"]), json!({"promotion_id": "A", "quantity": 3}));
    let body = created(&[
        "A",
        "--quantity",
        "3",
        "--per-pin",
        "2",
        "--sku",
        "1",
        "--sku",
        "2",
        "--channels",
        "app,web",
        "--rate-attempts",
        "5",
        "--rate-window-ms",
        "1000",
        "--starts-at",
        "2026-06-18T00:00:00Z",
        "--original-price",
        "0.02",
        "--price",
        "0.01",
        "--currency",
        "CNY",
    ]);
    let expected = json!({
        "promotion_id": "A", "quantity": 3, "limits": {"per_pin": 2}, "sku_ids": ["1", "2"],
        "channels": ["app", "web"], "rate": {"window_ms": 1000, "attempts": 5},
        "starts_at": "2026-06-18T00:00:00.000Z",
        "price": {"original_cents": 2, "promotion_cents": 1, "currency": "CNY"}
    });
    assert_eq!(body, expected);
}

#[test]
fn file_conflicts_with_every_other_argument() {
    let mut line = CommandLine::command();
    line.build();
    let create = line.find_subcommand("create").unwrap();
    let mut others: Vec<_> = create.get_arguments().map(clap::Arg::get_id).collect();
    others.retain(|id| !["file", "help"].contains(&id.as_str()));
    let file = create.get_arguments().find(|arg| arg.get_id() == "file");
    let refused = create.get_arg_conflicts_with(file.unwrap());
    for other in others {
        assert!(refused.iter().any(|arg| arg.get_id() == other), "{other}");
    }
}

#[test]
fn incomplete_rate_or_price_is_a_usage_error() {
    for half in [&["--rate-attempts", "5"][..], &["--currency", "CNY"]] {
        let line = [&["promo", "create", "A", "--quantity", "3"], half].concat();
        assert!(CommandLine::try_parse_from(&line).is_err(), "{line:?}");
    }
}

#[test]
fn a_change_names_only_what_was_given() {
    let line = "promo update A --per-order none --per-ip 9 --expected-version 4";
    let line = CommandLine::try_parse_from(line.split(' ')).unwrap();
    let PromoCommand::Update(args) = line.command else { panic!("{line:?}") };
    let expected = json!({"limits": {"per_order": null, "per_ip": 9}, "expected_version": 4});
    assert_eq!(args.body(&Value::Null).unwrap(), expected);
    let line = CommandLine::try_parse_from(["promo", "update", "A", "--no-end"]).unwrap();
    let PromoCommand::Update(args) = line.command else { panic!("{line:?}") };
    assert_eq!(args.body(&Value::Null).unwrap(), json!({"ends_at": null}));
}

#[test]
fn a_new_currency_is_in_iso_4217_and_a_shared_sign_keeps_the_current_one() {
    let currency = |flags: &str, current: &str| {
        let line = format!("promo update A {flags}");
        let line = CommandLine::try_parse_from(line.split(' ')).unwrap();
        let PromoCommand::Update(args) = line.command else { panic!("{line:?}") };
        let price = json!({"promotion_cents": 5, "original_cents": 5, "currency": current});
        args.body(&json!({"price": price})).ok().map(|body| body["price"]["currency"].clone())
    };

    for (flags, current, expected) in [
        ("--price 9 --currency JYP", "JPY", None),
        ("--price 9 --currency Won", "USD", None),
        ("--price 9 --currency PTS", "PTS", Some("PTS")),
        ("--price 9", "PTS", Some("PTS")),
        ("--price £9", "EGP", Some("EGP")),
        ("--price £9", "USD", Some("GBP")),
        ("--price 9zł", "PLN", Some("PLN")),
        ("--price 9zł", "USD", None),
    ] {
        assert_eq!(currency(flags, current), expected.map(Value::from), "{flags} in {current}");
    }
}

#[test]
fn a_copy_moves_its_draw_and_has_no_seed() {
    let model = json!({
        "quantity": 5, "starts_at": "2026-06-18T00:00:00.000Z", "waiting_list": {"max": 9},
        "draw": {"at": "2026-06-18T02:00:00.000Z", "commitment": "00", "seed": "11"},
        "pools": ["hall"], "waiting": 3,
    });
    let copy = duplicate(&model, &json!("2026-06-19T00:00:00.000Z"));
    let expected = json!({
        "quantity": 5, "starts_at": "2026-06-18T00:00:00.000Z", "waiting_list": {"max": 9},
        "draw": {"at": "2026-06-19T02:00:00.000Z"}, "pools": ["hall"],
    });
    assert_eq!(copy, expected);
}

fn changed(flags: &str) -> Result<Value, String> {
    let line = format!("promo update A {flags}");
    let line = CommandLine::try_parse_from(line.split(' ')).map_err(|error| error.to_string())?;
    let PromoCommand::Update(args) = line.command else { panic!("{line:?}") };
    Ok(args.body(&Value::Null).unwrap())
}

#[test]
fn each_form_of_a_field_has_its_syntax() {
    let keys = json!({"limits": {"per_key": {"card": 1, "device": null}}});
    let counts = |is_on: bool| json!({"limits": {"unpaid_counts_cancels": is_on}});
    for (flags, expected) in [
        ("--payment-timeout-ms 15m", json!({"payment_timeout_ms": 900_000})),
        ("--limit-period-ms 1d", json!({"limits": {"period_ms": 86_400_000}})),
        ("--limit-period-ms none", json!({"limits": {"period_ms": null}})),
        ("--waiting-list none", json!({"waiting_list": null})),
        ("--per-key card=1 --per-key device=none", keys),
        ("--unpaid-counts-cancels", counts(true)),
        ("--unpaid-counts-cancels=false", counts(false)),
        ("--sku 1 --sku 2", json!({"sku_ids": ["1", "2"]})),
        ("--skus 1，2", json!({"sku_ids": ["1", "2"]})),
        ("--no-skus --no-pools", json!({"sku_ids": [], "pools": []})),
    ] {
        assert_eq!(changed(flags), Ok(expected), "{flags}");
    }
}

#[test]
fn a_value_outside_the_range_of_its_field_names_the_flag() {
    for (flag, value, advice) in [
        ("--per-pin", "0", "`none` removes it"),
        ("--per-pin", "all", "from 1 to 2147483648"),
        ("--ipv6-prefix", "129", "from 1 to 128"),
        ("--payment-timeout-ms", "31d", "from 1ms to 30d"),
        ("--payment-timeout-ms", "none", "such as"),
        ("--rate-window-ms", "none", "such as"),
        ("--kind", "1", "unexpected argument"),
    ] {
        let error = changed(&format!("{flag} {value}")).unwrap_err();
        assert!(error.contains(flag) && error.contains(advice), "{error}");
    }
}
