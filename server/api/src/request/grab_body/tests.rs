//! Valid and invalid grabs, field by field.

use proptest::prelude::*;
use qiang_engine::promotion::Channel;
use serde_json::{Value, json};

use super::*;

fn parse_grab(body: &[u8]) -> Result<Grab, Problem> {
    qiang_testkit::keep_for_fuzzer("sale_request", body);
    super::parse_grab(body, &Vec::<Channel>::new())
}

fn parse_batch(body: &[u8]) -> Result<Vec<SaleRequest>, Problem> {
    qiang_testkit::keep_for_fuzzer("sale_request", body);
    crate::request::batch_body::parse_requests(body, &Vec::<Channel>::new())
}

fn grab() -> Value {
    json!({"order_id": "o-1", "pin": "bob", "ip": "203.0.113.9", "channel": "app",
           "items": [{"promotion_id": "A", "quantity": 1}]})
}

fn read(body: &Value) -> Result<Grab, Problem> {
    parse_grab(body.to_string().as_bytes())
}

/// The sample grab with the field at `pointer` set to `value`.
fn with(pointer: &str, value: Value) -> Value {
    let mut body = grab();
    let (parent, field) = pointer.rsplit_once('/').unwrap();
    body.pointer_mut(parent).unwrap()[field] = value;
    body
}

fn without(parent: &str, field: &str) -> Value {
    let mut body = grab();
    let parent = body.pointer_mut(parent).unwrap();
    parent.as_object_mut().unwrap().remove(field);
    body
}

/// Real-world ids, including some that JSON writes with escapes.
#[test]
fn ids_are_kept_as_given() {
    for id in [
        "li.lei@example.com",
        "+8613800138000",
        "#1001",
        "gid://shopify/Order/4507",
        "李雷",
        "30612190-5233 16½",
        "\"\\",
    ] {
        let mut body = with("/order_id", json!(id));
        body["pin"] = json!(id);
        body["items"][0]["promotion_id"] = json!(id);
        let read = read(&body).unwrap();
        let ids = (read.order_id.as_str(), read.pin.as_str());
        assert_eq!(ids, (id, id));
        assert_eq!(read.items[0].promotion_id.as_str(), id);
    }
}

#[test]
fn a_number_in_a_string_field_gets_a_quoting_hint() {
    let problem_for = |value| read(&with("/order_id", value)).unwrap_err();
    assert_eq!(problem_for(json!(1001)).detail(), "order_id: write \"1001\"");
    assert_eq!(problem_for(json!(-5)).detail(), "order_id: write \"-5\"");
    // A payment number with more digits than a float can hold.
    let long = problem_for(json!(4_200_001_234_202_606_181_234_567_890.0));
    assert_eq!(
        long.detail(),
        "order_id: is a number, expected a string: write it in quotation marks"
    );
    assert!(problem_for(json!(1.5)).detail().contains("expected a string"));
}

#[test]
fn an_integer_may_have_a_decimal_point() {
    for (text, quantity) in [("5.0", 5), ("1e3", 1000)] {
        let body = grab().to_string();
        let body = body.replace("\"quantity\":1", &format!("\"quantity\":{text}"));
        assert_eq!(parse_grab(body.as_bytes()).unwrap().items[0].quantity, quantity);
    }
}

#[test]
fn every_field_of_a_grab_is_parsed() {
    let read = read(&grab()).unwrap();
    assert_eq!(read.order_id.as_str(), "o-1");
    assert_eq!(read.pin.as_str(), "bob");
    assert_eq!(read.ip.to_string(), "203.0.113.9");
    assert_eq!(read.channel, Channel::App);
    assert_eq!((read.items[0].promotion_id.as_str(), read.items[0].quantity), ("A", 1));
}

#[test]
fn each_invalid_field_is_named() {
    let long = "x".repeat(129);
    let over = (1_u64 << 31) + 1;
    let quantity = "items[0].quantity";
    let cases = [
        ("order_id", without("", "order_id")),
        ("pin", without("", "pin")),
        ("ip", without("", "ip")),
        ("channel", without("", "channel")),
        ("items", without("", "items")),
        (quantity, without("/items/0", "quantity")),
        ("items[0].promotion_id", without("/items/0", "promotion_id")),
        ("order_id", with("/order_id", json!(5))),
        ("order_id", with("/order_id", json!(null))),
        ("order_id", with("/order_id", json!(""))),
        ("order_id", with("/order_id", json!(long))),
        ("order_id", with("/order_id", json!("o-1 "))),
        ("order_id", with("/order_id", json!("o\u{0}1"))),
        ("pin", with("/pin", json!("a\nb"))),
        ("pin", with("/pin", json!(["alice"]))),
        ("ip", with("/ip", json!("203.0.113"))),
        ("ip", with("/ip", json!("203.0.113.256"))),
        ("ip", with("/ip", json!(""))),
        ("ip", with("/ip", json!(7))),
        ("ip", with("/ip", json!([203, 0, 113, 9]))),
        ("channel", with("/channel", json!("telegram"))),
        ("channel", with("/channel", json!({"app": null}))),
        ("items", with("/items", json!([]))),
        ("items", with("/items", json!("A"))),
        ("items", with("/items", json!({"promotion_id": "A", "quantity": 1}))),
        ("items[0]", with("/items", json!([["A", 1]]))),
        (quantity, with("/items/0/quantity", json!(0))),
        (quantity, with("/items/0/quantity", json!(-1))),
        (quantity, with("/items/0/quantity", json!(1.5))),
        (quantity, with("/items/0/quantity", json!("1"))),
        (quantity, with("/items/0/quantity", json!(over))),
        (quantity, with("/items/0/quantity", json!(u64::MAX))),
        ("items[0].promotion_id", with("/items/0/promotion_id", json!(" A"))),
        ("colour", with("/colour", json!("red"))),
        ("items[0].size", with("/items/0/size", json!(1))),
    ];
    for (field, body) in cases {
        let problem = read(&body).unwrap_err();
        assert_eq!(problem.field(), field, "{body}: {}", problem.detail());
        assert_eq!(problem.status(), 400);
        assert!(problem.detail().contains(field), "{body}: {}", problem.detail());
    }
}

#[test]
fn a_grab_written_as_an_array_is_rejected() {
    assert!(
        parse_grab(br#"["o-1","bob","203.0.113.9","app",[{"promotion_id":"A","quantity":1}]]"#)
            .is_err()
    );
}

#[test]
fn a_duplicate_field_is_named() {
    let twice = r#"{"order_id":"o-1","order_id":"o-2","pin":"bob"}"#;
    assert_eq!(parse_grab(twice.as_bytes()).unwrap_err().field(), "order_id");
    let inside = r#"{"order_id":"o-1","items":[{"promotion_id":"A","quantity":1,"quantity":2}]}"#;
    assert_eq!(parse_grab(inside.as_bytes()).unwrap_err().field(), "items[0].quantity");
}

#[test]
fn maximum_values_are_accepted() {
    let id = format!("{:-<128}", "abcXYZ019._:-");
    let mut body = with("/items/0/quantity", json!(1_u64 << 31));
    for field in ["order_id", "pin"] {
        body[field] = json!(id);
    }
    body["items"][0]["promotion_id"] = json!(id);
    assert_eq!(read(&body).unwrap().items[0].quantity, 1 << 31);
    let items = |count: usize| {
        with("/items", json!(vec![json!({"promotion_id": "A", "quantity": 1}); count]))
    };
    assert_eq!(read(&items(32)).unwrap().items[0].quantity, 32);
    assert_eq!(read(&items(33)).unwrap_err().field(), "items");
}

#[test]
fn items_of_one_promotion_are_summed_at_its_first_position() {
    let item = |id: &str, quantity: u64| json!({"promotion_id": id, "quantity": quantity});
    let body = with("/items", json!([item("A", 1), item("B", 5), item("A", 2)]));
    let items = read(&body).unwrap().items;
    let summed: Vec<_> =
        items.iter().map(|item| (item.promotion_id.as_str(), item.quantity)).collect();
    assert_eq!(summed, [("A", 3), ("B", 5)]);
    let most = 1_u64 << 31;
    let problem = read(&with("/items", json!([item("A", most), item("A", 1)]))).unwrap_err();
    assert_eq!(problem.field(), "items");
    assert!(problem.detail().contains("quantity") && problem.detail().contains('A'));
}

#[test]
fn ip_addresses_are_canonicalised() {
    let ip = |text: &str| read(&with("/ip", json!(text))).unwrap().ip;
    assert_eq!(ip("::ffff:203.0.113.9"), ip("203.0.113.9"));
    assert_eq!(ip("2001:db8::1"), ip("2001:0db8:0:0:0:0:0:1"));
}

#[test]
fn an_invalid_batch_element_does_not_fail_the_others() {
    let grabs = [grab(), json!({"order_id": 5}), json!("text"), with("/colour", json!(1)), grab()];
    let batch = json!({"requests": grabs.map(|grab| json!({"grab": grab}))});
    let read = parse_batch(batch.to_string().as_bytes()).unwrap();
    let fields: Vec<_> = read
        .iter()
        .enumerate()
        .filter_map(|(at, grab)| Some((at, grab.command.as_ref().err()?.field())))
        .collect();
    assert_eq!(fields, [(1, "order_id"), (2, ""), (3, "colour")]);
    assert_eq!(read.len(), 5);
}

#[test]
fn a_malformed_batch_is_rejected_entirely() {
    let batch = |count: usize| json!({"requests": vec![json!(1); count]}).to_string();
    assert_eq!(parse_batch(batch(8192).as_bytes()).unwrap().len(), 8192);
    assert_eq!(parse_batch(br#"{"requests":[]}"#).unwrap().len(), 0);
    for (body, field) in [
        (batch(8193).as_str(), "requests"),
        ("{}", "requests"),
        (r#"{"requests":5}"#, "requests"),
        (r#"{"requests":[],"requests":[]}"#, "requests"),
        (r#"{"requests":[],"odd":1}"#, "odd"),
        ("[]", ""),
        (r#"{"requests":[{]}"#, ""),
    ] {
        let problem = parse_batch(body.as_bytes()).unwrap_err();
        assert_eq!(problem.field(), field, "{}", problem.detail());
    }
}

/// Parses a grab with the full JSON parser.
fn read_as_json(text: &str) -> Option<GrabBody> {
    let read = serde_json::from_str::<Object<GrabBody>>(text);
    read.ok().map(|Object(grab)| grab)
}

#[test]
fn the_fast_parser_agrees_with_the_full_parser() {
    let plain = [
        r#"{"order_id":"o-1","pin":"bob","ip":"203.0.113.9","channel":"app","items":[{"promotion_id":"A","quantity":1}]}"#,
        r#"{"items":[{"quantity":2147483648,"promotion_id":"A"},{"promotion_id":"A.b_c:d-9","quantity":10}],
            "channel" : "wechat", "ip":"::1","pin":"b", "order_id":"o" }
        "#,
    ];
    for text in plain {
        let read = plain::read_grab(text.as_bytes());
        assert!(read.is_some() && read == read_as_json(text), "{text}");
    }
}

#[test]
fn unusual_input_is_left_to_the_full_parser() {
    let plain = |text: &str| plain::read_grab(text.as_bytes()).is_some();
    let grab = r#"{"order_id":"o-1","pin":"bob","ip":"203.0.113.9","channel":"app","items":[{"promotion_id":"A","quantity":1}]}"#;
    assert!(plain(grab));
    for (part, other) in [
        ("o-1", "o\\u002d1"),
        ("o-1", "o\t1"),
        ("o-1\"", "o-1\n\""),
        ("pin\"", "pin \""),
        ("{\"order_id\"", "{\"order_id\" \"order_id\""),
        ("o-1", ""),
        ("o-1", "订单"),
        ("o-1", "o 1"),
        ("order_id", "order"),
        ("203.0.113.9", "203.0.113.09"),
        ("\"app\"", "\"App\""),
        ("\"app\"", "null"),
        ("\"quantity\":1", "\"quantity\":01"),
        ("\"quantity\":1", "\"quantity\":1.0"),
        ("\"quantity\":1", "\"quantity\":1e0"),
        ("\"quantity\":1", "\"quantity\":+1"),
        ("\"quantity\":1", "\"quantity\":0"),
        ("\"quantity\":1", "\"quantity\":2147483649"),
        ("\"quantity\":1", "\"quantity\":36893488147419103233"),
        ("\"quantity\":1", "\"quantity\":1,\"quantity\":1"),
        ("\"quantity\":1", "\"quantity\":1,"),
        ("}]", "},]"),
        ("}]}", "}]}}"),
        ("}]}", "}]"),
        ("}]}", "}]}\u{a0}"),
    ] {
        assert!(grab.contains(part), "{part}");
        assert!(!plain(&grab.replacen(part, other, 1)), "{other}");
    }
}

proptest! {
    /// For any corrupted input: if the fast parser accepts it, the full parser gives the same
    /// result.
    #[test]
    fn both_parsers_agree_on_corrupted_input(
        spots in prop::collection::vec((any::<prop::sample::Index>(), 0..3, any::<prop::sample::Index>()), 0..4)
    ) {
        const PIECES: [&str; 24] = [
            "\"", "\\", "{", "}", "[", "]", ",", ":", " ", "\n", "\u{b}", "0", "1", "9", "-", ".", "e", "a", "A", "/", "é",
            "\"pin\":\"c\",", "\"ip\":\"::ffff:1.2.3.4\",", "{\"promotion_id\":\"B\",\"quantity\":7},",
        ];
        let mut text = grab().to_string();
        for (at, how, piece) in spots {
            let places: Vec<usize> = text.char_indices().map(|(slot, _)| slot).collect();
            let slot = places[at.index(places.len())];
            if how > 0 {
                text.remove(slot);
            }
            if how != 1 {
                text.insert_str(slot, PIECES[piece.index(PIECES.len())]);
            }
        }
        if let Some(grab) = plain::read_grab(text.as_bytes()) {
            prop_assert_eq!(Some(grab), read_as_json(&text), "{}", text);
        }
    }
}

#[test]
fn both_parsers_agree_on_every_octet_of_an_ipv4_address() {
    let numbers = (0..=1_100).flat_map(|number| [format!("{number}"), format!("0{number}")]);
    for octet in numbers.chain(["", "-1", "1 ", "1.1", "a"].map(str::to_owned)) {
        for ip in [format!("{octet}.20.3.255"), format!("0.100.9.{octet}")] {
            let text = with("/ip", json!(ip)).to_string();
            assert_eq!(plain::read_grab(text.as_bytes()), read_as_json(&text), "{ip}");
        }
    }
}

#[test]
fn both_parsers_agree_on_options() {
    for (options, is_valid) in [
        (r#""wait":true"#, true),
        (r#""wait" : false"#, true),
        (r#""keys":{"device":"d", "card" : "4 1"},"wait":true"#, true),
        (r#""wait":1"#, false),
        (r#""wait":truer"#, false),
        (r#""wait":true,"wait":true"#, false),
        (r#""keys":{"card":"1","card":"2"}"#, false),
        (r#""keys":{"card":" 1"}"#, false),
        (r#""keys":{"c d":"1"}"#, false),
        (r#""keys":{"a":"1","b":"1","c":"1","d":"1","e":"1"}"#, false),
    ] {
        let text = format!("{{{options},{}", &grab().to_string()[1..]);
        let (fast, full) = (plain::read_grab(text.as_bytes()), read_as_json(&text));
        assert_eq!(full.is_some(), is_valid, "{text}");
        assert!(fast.is_none() || fast == full, "{text}");
    }
    let unused = read(&with("/wait", json!(false))).unwrap();
    assert_eq!(unused, read(&grab()).unwrap());
}

const CART: &str = r#"{"order_id":"o","pin":"p","ip":"::1","channel":"app","replace":true,"revision":9007199254740991,
    "items":[{"promotion_id":"A","quantity":1},{"promotion_id":"B","quantity":1,"total_cents":10,"currency":"CNY"},
    {"currency":"CNY","total_cents":25,"promotion_id":"B","quantity":2}]}"#;

#[test]
fn both_parsers_agree_on_a_cart_whichever_byte_is_wrong() {
    assert!(plain::read_grab(CART.as_bytes()).is_some());
    for at in 0..CART.len() {
        for wrong in ["", " ", "0", "9", "c", "\"", "\\", "."] {
            let text = [&CART[..at], wrong, &CART[at + 1..]].concat();
            if let Some(fast) = plain::read_grab(text.as_bytes()) {
                assert_eq!(Some(fast), read_as_json(&text), "{text}");
            }
        }
    }
}

#[test]
fn the_totals_of_one_promotion_are_summed() {
    let grab = parse_grab(CART.as_bytes()).unwrap();
    let totals = grab.replace.as_deref().unwrap().totals.iter();
    let cents: Vec<_> = totals.map(|total| total.map(|total| total.cents)).collect();
    assert_eq!((grab.items[1].quantity, cents), (3, vec![None, Some(35)]));
}

#[test]
fn the_invalid_field_of_a_cart_is_named() {
    for (field, right, wrong) in [
        ("replace", "true", "false"),
        ("replace", r#""replace":true,"revision":9007199254740991,"#, ""),
        ("revision", r#""revision":9007199254740991,"#, ""),
        ("revision", "9007199254740991", "0"),
        ("revision", "0991", "0992"),
        ("wait", "true", r#"true,"wait":true"#),
        ("items", "CNY", "USD"),
        ("items", r#""total_cents":10,"#, ""),
        ("items", r#","total_cents":10,"currency":"CNY""#, ""),
        ("items[1].currency", "CNY", "cny"),
        ("items[1].total_cents", ":10", ":-10"),
    ] {
        let text = CART.replacen(right, wrong, 1);
        assert_eq!(parse_grab(text.as_bytes()).unwrap_err().field(), field, "{text}");
    }
}

#[test]
fn both_parsers_keep_the_skus_of_all_items_of_a_promotion() {
    let item =
        |id, sku_ids: &[&str]| json!({"promotion_id": id, "quantity": 1, "sku_ids": sku_ids});
    let plain_item = json!({"promotion_id": "B", "quantity": 1});
    let body = with("/items", json!([item("A", &["s", "m"]), plain_item, item("A", &["l"])]));

    let text = body.to_string();
    assert_eq!(plain::read_grab(text.as_bytes()).unwrap(), read_as_json(&text).unwrap());

    let parsed = read(&body).unwrap();
    let skus = parsed.skus.iter();
    let skus: Vec<_> = skus.map(|sku| format!("{}:{}", sku.promotion_id, sku.sku_id)).collect();
    assert_eq!(skus, ["A:s", "A:m", "A:l"]);
    assert_eq!(read(&grab()).unwrap().skus, []);
}

#[test]
fn an_invalid_list_of_skus_is_named() {
    for (sku_ids, field) in [
        (json!([]), "items[0].sku_ids"),
        (json!(null), "items[0].sku_ids"),
        (json!("watch"), "items[0].sku_ids"),
        (json!(["watch", ""]), "items[0].sku_ids[1]"),
        (json!(vec!["watch"; 129]), "items[0].sku_ids"),
    ] {
        let problem = read(&with("/items/0/sku_ids", sku_ids)).unwrap_err();
        assert_eq!((problem.status(), problem.field()), (400, field));
    }

    let item = |count| json!({"promotion_id": "A", "quantity": 1, "sku_ids": vec!["s"; count]});
    read(&with("/items", json!([item(64), item(64)]))).unwrap();
    assert_eq!(read(&with("/items", json!([item(64), item(65)]))).unwrap_err().field(), "items");
}
