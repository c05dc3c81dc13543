//! Strict JSON parsing: anything that is not understood is rejected.
//!
//! Invariant: an accepted body has all required fields, no unknown or duplicate fields, and no
//! value out of range. An error names the field by its path, such as `items[0].quantity`.

use std::fmt;
use std::marker::PhantomData;

use qiang_engine::UnixMs;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Unexpected, Visitor};
use serde_json::Value;
use serde_json::error::Category;

use crate::Problem;
use crate::reply::time::parse_time;

/// Parses `bytes` as one JSON value of type `T`.
///
/// # Errors
/// 400 `invalid_request`, with the invalid field or the position of the syntax error.
pub fn parse<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Problem> {
    // Tracking the field path costs more than the parsing itself. So the path is found in a second
    // pass, which runs only after an error.
    serde_json::from_slice(bytes).map_err(|error| explain::<T>(bytes, error))
}

fn explain<'de, T: Deserialize<'de>>(bytes: &'de [u8], error: serde_json::Error) -> Problem {
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    let (path, error) = match serde_path_to_error::deserialize::<_, T>(&mut deserializer) {
        Ok(_) => (String::new(), error),
        Err(error) => {
            let path = error.path().to_string();
            let path = if path == "." { String::new() } else { path };
            (path, error.into_inner())
        }
    };

    if error.classify() == Category::Data {
        let (field, what) = split_error(&path, &error.to_string());
        Problem::invalid(&field, &what)
    } else if bytes.trim_ascii().is_empty() {
        Problem::invalid("", "the body is empty: expected a JSON object")
    } else {
        Problem::invalid("", &format!("the body is not JSON: {error}"))
    }
}

/// Extracts the field path and a description of the error from serde's message.
fn split_error(path: &str, message: &str) -> (String, String) {
    // Drop the line and column, because the path is more useful.
    let message = message.rsplit_once(" at line ").map_or(message, |(message, _)| message);

    let quoted = |start: &str| message.strip_prefix(start)?.strip_suffix('`');
    let field_path = |name: &str| match path {
        "" => name.to_owned(),
        _ => format!("{path}.{name}"),
    };

    if let Some(name) = quoted("missing field `") {
        return (field_path(name), "is missing".to_owned());
    }
    if let Some(name) = quoted("duplicate field `") {
        return (field_path(name), "is given twice".to_owned());
    }

    if let Some((name, known)) =
        message.strip_prefix("unknown field `").and_then(|rest| rest.split_once("`, "))
    {
        // The path may already end with the unknown field's name. Do not append the name twice.
        let before = path.strip_suffix(name);
        let field = if before.is_some_and(|before| before.is_empty() || before.ends_with('.')) {
            path.to_owned()
        } else {
            field_path(name)
        };
        return (field, format!("is not known here: {known}"));
    }

    let number = message.strip_prefix("invalid type: integer `");
    if let Some((number, _)) = number.and_then(|rest| rest.split_once("`, expected a string")) {
        return (path.to_owned(), format!("write \"{number}\""));
    }

    // Do not quote the number in the error message. It was parsed as a float and may have lost
    // digits.
    if message.starts_with("invalid type: floating point") && message.ends_with("expected a string")
    {
        let what = "is a number, expected a string: write it in quotation marks";
        return (path.to_owned(), what.to_owned());
    }

    (path.to_owned(), message.to_owned())
}

/// Accepts only a JSON object. A derived `Deserialize` would also accept an array of the field
/// values.
#[derive(Debug)]
pub struct Object<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ObjectVisitor<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
            type Value = Object<T>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Object<T>, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map)).map(Object)
            }
        }

        deserializer.deserialize_map(ObjectVisitor(PhantomData))
    }
}

/// Rewrites numbers such as `5.0` as integers, for a type whose fields are plain integers. All
/// other bytes stay the same, even if they are not valid JSON.
pub fn with_plain_integers(json: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(json.len());
    let mut rest = json;
    while !rest.is_empty() {
        let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<Value>();
        let is_scalar = matches!(rest[0], b'"' | b'-' | b'0'..=b'9');
        let value = if is_scalar { Some(values.next().and_then(Result::ok)) } else { None };
        let length = match &value {
            None => 1,
            Some(Some(_)) => values.byte_offset(),
            Some(None) => rest.len(),
        };

        let float = value.flatten().filter(Value::is_f64);
        match float.and_then(|float| float_to_integer(float.as_f64()?)) {
            Some(whole) => plain.extend(whole.to_string().bytes()),
            None => plain.extend(&rest[..length]),
        }

        rest = &rest[length..];
    }

    plain
}

/// Converts a float that has no fractional part to an integer. As in JSON Schema, `5.0` counts as
/// 5. Returns `None` for a fraction, or if the number is too large for a float to represent
/// exactly.
fn float_to_integer(number: f64) -> Option<i64> {
    const EXACT: f64 = 9_007_199_254_740_991.0;
    let is_integer = number.fract() == 0.0 && number.abs() <= EXACT;
    #[expect(clippy::cast_possible_truncation, reason = "the value is an integer in range")]
    is_integer.then_some(number as i64)
}

/// An integer from `MIN` to `MAX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BoundedUint<const MIN: u64, const MAX: u64>(pub u64);

impl<const MIN: u64, const MAX: u64> BoundedUint<MIN, MAX> {
    /// The value as `u32`. Compiles only if `MAX` fits.
    pub fn u32(self) -> u32 {
        const { assert!(MAX <= u32::MAX as u64) };
        u32::try_from(self.0).expect("the bound fits 32 bits")
    }
}

impl<'de, const MIN: u64, const MAX: u64> Deserialize<'de> for BoundedUint<MIN, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct UintVisitor<const MIN: u64, const MAX: u64>;
        impl<const MIN: u64, const MAX: u64> Visitor<'_> for UintVisitor<MIN, MAX> {
            type Value = BoundedUint<MIN, MAX>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "a whole number from {MIN} to {MAX}")
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
                if (MIN..=MAX).contains(&number) {
                    Ok(BoundedUint(number))
                } else {
                    Err(E::invalid_value(Unexpected::Unsigned(number), &self))
                }
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Self::Value, E> {
                match u64::try_from(number) {
                    Ok(number) => self.visit_u64(number),
                    Err(_) => Err(E::invalid_value(Unexpected::Signed(number), &self)),
                }
            }

            fn visit_f64<E: Error>(self, number: f64) -> Result<Self::Value, E> {
                match float_to_integer(number) {
                    Some(whole) => self.visit_i64(whole),
                    None => Err(E::invalid_value(Unexpected::Float(number), &self)),
                }
            }
        }

        deserializer.deserialize_u64(UintVisitor::<MIN, MAX>)
    }
}

/// An integer from `-MAX` to `MAX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BoundedInt<const MAX: u64>(pub i64);

impl<'de, const MAX: u64> Deserialize<'de> for BoundedInt<MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct IntVisitor<const MAX: u64>;
        impl<const MAX: u64> Visitor<'_> for IntVisitor<MAX> {
            type Value = BoundedInt<MAX>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "a whole number from -{MAX} to {MAX}")
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Self::Value, E> {
                if number.unsigned_abs() <= MAX {
                    Ok(BoundedInt(number))
                } else {
                    Err(E::invalid_value(Unexpected::Signed(number), &self))
                }
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
                match i64::try_from(number) {
                    Ok(number) => self.visit_i64(number),
                    Err(_) => Err(E::invalid_value(Unexpected::Unsigned(number), &self)),
                }
            }

            fn visit_f64<E: Error>(self, number: f64) -> Result<Self::Value, E> {
                match float_to_integer(number) {
                    Some(whole) => self.visit_i64(whole),
                    None => Err(E::invalid_value(Unexpected::Float(number), &self)),
                }
            }
        }

        deserializer.deserialize_i64(IntVisitor::<MAX>)
    }
}

/// A list of `MIN` to `MAX` elements. Parsing fails at the first element beyond `MAX`, so a long
/// list cannot exhaust memory.
#[derive(Debug)]
pub struct List<T, const MIN: usize, const MAX: usize>(pub Vec<T>);

impl<'de, T: Deserialize<'de>, const MIN: usize, const MAX: usize> Deserialize<'de>
    for List<T, MIN, MAX>
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ListVisitor<T, const MIN: usize, const MAX: usize>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>, const MIN: usize, const MAX: usize> Visitor<'de>
            for ListVisitor<T, MIN, MAX>
        {
            type Value = List<T, MIN, MAX>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "a list of {MIN} to {MAX} elements")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
                let mut elements = Vec::new();
                while elements.len() < MAX {
                    match list.next_element()? {
                        Some(element) => elements.push(element),
                        None if elements.len() < MIN => {
                            return Err(A::Error::invalid_length(elements.len(), &self));
                        }
                        None => return Ok(List(elements)),
                    }
                }

                match list.next_element::<serde::de::IgnoredAny>()? {
                    Some(_) => Err(A::Error::custom(format_args!("has more than {MAX} elements"))),
                    None => Ok(List(elements)),
                }
            }
        }

        deserializer.deserialize_seq(ListVisitor(PhantomData))
    }
}

/// A string of at most `MAX` bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Text<const MAX: usize>(pub String);

impl<'de, const MAX: usize> Deserialize<'de> for Text<MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct TextVisitor<const MAX: usize>;
        impl<const MAX: usize> Visitor<'_> for TextVisitor<MAX> {
            type Value = Text<MAX>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "a string of at most {MAX} bytes")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
                if text.len() <= MAX {
                    Ok(Text(text.to_owned()))
                } else {
                    Err(E::custom(format_args!(
                        "is {} bytes long: at most {MAX} are allowed",
                        text.len()
                    )))
                }
            }
        }

        deserializer.deserialize_str(TextVisitor::<MAX>)
    }
}

/// A time in RFC 3339.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeText(pub UnixMs);

impl<'de> Deserialize<'de> for TimeText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Rfc3339;
        impl Visitor<'_> for Rfc3339 {
            type Value = TimeText;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a time such as \"2026-06-18T00:00:00Z\"")
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<TimeText, E> {
                parse_time(text).map(TimeText).map_err(E::custom)
            }
        }

        deserializer.deserialize_str(Rfc3339)
    }
}

/// Deserializes a field that may be absent but not null.
pub fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// The value of a field for which null and absent have different meanings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Nullable<T>(pub Option<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Nullable<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Option::deserialize(deserializer).map(Nullable)
    }
}

/// Checks that the body is absent or `{}`.
///
/// # Errors
/// 400, naming the first field.
pub fn check_no_body(body: &[u8]) -> Result<(), Problem> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct EmptyBody {}

    if body.is_empty() {
        return Ok(());
    }
    parse::<Object<EmptyBody>>(body).map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Inner {
        number: BoundedUint<1, 5>,
        #[serde(default, deserialize_with = "present")]
        text: Option<Text<4>>,
    }

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Outer {
        list: List<Object<Inner>, 1, 2>,
        #[serde(default, deserialize_with = "present")]
        time: Option<Nullable<TimeText>>,
        #[serde(default)]
        signed: Option<BoundedInt<9>>,
    }

    fn refused(body: &str) -> (String, String) {
        let problem = parse::<Object<Outer>>(body.as_bytes()).unwrap_err();
        assert_eq!((problem.status(), problem.code()), (400, "invalid_request"));
        (problem.field().to_owned(), problem.detail().to_owned())
    }

    #[test]
    fn an_invalid_field_is_named_by_its_path() {
        let cases = [
            (r#"{"list":[{"number":0}]}"#, "list[0].number"),
            (r#"{"list":[{"number":6}]}"#, "list[0].number"),
            (r#"{"list":[{"number":-1}]}"#, "list[0].number"),
            (r#"{"list":[{"number":1.5}]}"#, "list[0].number"),
            (r#"{"list":[{"number":"1"}]}"#, "list[0].number"),
            (r#"{"list":[{"number":null}]}"#, "list[0].number"),
            (r#"{"list":[{"number":99999999999999999999}]}"#, "list[0].number"),
            (r#"{"list":[{"number":1},{}]}"#, "list[1].number"),
            (r#"{"list":[{"number":1,"number":1}]}"#, "list[0].number"),
            (r#"{"list":[{"number":1,"odd":1}]}"#, "list[0].odd"),
            (r#"{"list":[{"number":1,"text":null}]}"#, "list[0].text"),
            (r#"{"list":[{"number":1,"text":"12345"}]}"#, "list[0].text"),
            (r#"{"list":[[1]]}"#, "list[0]"),
            (r#"{"list":[]}"#, "list"),
            (r#"{"list":{}}"#, "list"),
            (r#"{"list":[{"number":1},{"number":1},{"number":1}]}"#, "list"),
            (r#"{"list":[{"number":1}],"list":[]}"#, "list"),
            (r#"{"list":[{"number":1}],"time":"soon"}"#, "time"),
            (r#"{"list":[{"number":1}],"time":5}"#, "time"),
            (r#"{"list":[{"number":1}],"signed":-10}"#, "signed"),
            (r#"{"list":[{"number":1}],"signed":18446744073709551615}"#, "signed"),
            ("{}", "list"),
        ];
        for (body, field) in cases {
            let (named, detail) = refused(body);
            assert_eq!(named, field, "{body}: {detail}");
            assert!(detail.starts_with(&format!("{field}: ")), "{body}: {detail}");
            assert!(!detail.contains(" at line "), "{body}: {detail}");
        }
    }

    #[test]
    fn a_non_object_body_is_rejected_without_a_field() {
        let deep = "[".repeat(100_000);
        for body in ["", "{", "null", "[]", "5", "\"list\"", "{} {}", "{'list':1}", &deep] {
            let (field, detail) = refused(body);
            assert_eq!(field, if body == "{} {}" { "list" } else { "" }, "{body:.20}: {detail}");
        }
        let whole = r#"{"list":[{"number":1}]}"#;
        assert_eq!(refused(&format!("{whole} {{}}")).0, "");
        assert!(parse::<Object<Outer>>(b"{\"list\":[{\"number\":1,\"text\":\"\xff\"}]}").is_err());
    }

    #[test]
    fn absent_null_and_present_fields_are_distinguished() {
        let read = |body: &str| parse::<Object<Outer>>(body.as_bytes()).unwrap().0;
        let absent = read(r#"{"list":[{"number":5}]}"#);
        assert_eq!((absent.time, absent.signed), (None, None));
        assert_eq!((absent.list.0[0].0.number, &absent.list.0[0].0.text), (BoundedUint(5), &None));
        let null = read(r#"{"list":[{"number":5}],"time":null}"#);
        assert_eq!(null.time, Some(Nullable(None)));
        let given = read(
            r#"{"list":[{"number":1,"text":"1234"}],"time":"1970-01-01T00:00:00Z","signed":-9}"#,
        );
        let time = Some(Nullable(Some(TimeText(UnixMs(0)))));
        assert_eq!((given.time, given.signed), (time, Some(BoundedInt(-9))));
        assert_eq!(given.list.0[0].0.text, Some(Text("1234".to_owned())));
    }
}
