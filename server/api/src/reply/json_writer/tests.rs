use std::collections::BTreeMap;
use std::net::IpAddr;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use serde_json::Value;
use serde_json::value::RawValue;

use super::*;

/// Any string, and plain strings with at most one special character at any position.
fn text() -> impl Strategy<Value = String> {
    prop_oneof![any::<String>(), "[a-z,抢]{0,20}[\\x00-\\x23\\\\\\x7f]?[a-z,]{0,20}"]
}

fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        (any::<u64>(), 0..64).prop_map(|(number, bits)| Value::from(number >> bits)),
        (any::<i64>(), 0..64).prop_map(|(number, bits)| Value::from(number >> bits)),
        text().prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 24, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::from),
            btree_map("[a-z_]{0,32}", inner, 0..4).prop_map(Value::from_iter),
        ]
    })
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    SoldOut,
    Moved(u8),
}

#[derive(Debug, Serialize)]
struct Part {
    #[serde(skip_serializing_if = "Option::is_none")]
    small: Option<i8>,
}

#[derive(Debug, Serialize)]
struct View {
    ip: Option<IpAddr>,
    state: State,
    nested: Part,
    #[serde(flatten)]
    flattened: Option<Part>,
    rest: Value,
}

/// Checks the bytes, and returns whether they were written without serde_json.
fn check(value: &impl Serialize) -> bool {
    let mut out = b"before,".to_vec();
    write_json(value, &mut out);
    let expected = format!("before,{}", serde_json::to_string(value).unwrap());
    assert_eq!(String::from_utf8(out).unwrap(), expected);
    value.serialize(JsonWriter(&mut Vec::new())).is_ok()
}

proptest! {
    #[test]
    fn the_shapes_of_views_are_written_as_by_serde_json(
        (ip, small, flattened) in any::<(Option<IpAddr>, Option<i8>, Option<Option<i8>>)>(),
        rest in value(),
    ) {
        let view = View {
            ip,
            state: State::SoldOut,
            nested: Part { small },
            flattened: flattened.map(|small| Part { small }),
            rest,
        };
        assert!(check(&view));
    }

    #[test]
    fn any_key_is_written_as_by_serde_json(map in btree_map(text(), any::<bool>(), 0..3)) {
        check(&map);
    }
}

#[test]
fn every_ascii_character_is_escaped_as_by_serde_json_at_every_position() {
    for length in 1..=34 {
        for (at, byte) in (0..length).flat_map(|at| (0..128).map(move |byte| (at, byte))) {
            let mut text = vec![b'a'; length];
            text[at] = byte;
            assert!(check(&String::from_utf8(text).unwrap()));
        }
    }
}

#[test]
fn other_shapes_are_left_to_serde_json() {
    let raw = RawValue::from_string("[1, 2]".to_owned()).unwrap();
    assert!(!check(&vec![raw]));
    assert!(!check(&vec![State::SoldOut, State::Moved(3)]));
    assert!(!check(&BTreeMap::from([(1, 2)])));
    assert!(!check(&vec![None, Some(0.5)]));
    assert!(!check(&(i64::MIN, u128::MAX, 'c')));
    assert!(check(&vec![i64::MIN, i64::MAX]));
}
