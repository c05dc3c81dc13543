//! Parses the options that may follow the items of `GRAB` and `GRAB.TAKE`.
//!
//! Invariant: a promotion id may equal an option's name. The next argument shows which is meant: a
//! promotion is always followed by a number, and an option never is.

use qiang_api::Problem;
use qiang_api::request::keys::{KeyValue, KeysBody};
use qiang_engine::ids::check_id;

/// The arguments of a command, from its first promotion on.
pub(super) struct ItemsAndOptions<'a, 'w> {
    /// Pairs of promotion id and quantity.
    pub(super) items: &'a [[&'w [u8]; 2]],
    /// Whether the command's flag is given.
    pub(super) has_flag: bool,
    pub(super) keys: KeysBody,
}

/// Parses `promotion quantity [promotion quantity …] [FLAG] [KEY name value …]`. `field` is the
/// name of the items in error messages.
pub(super) fn parse<'a, 'w>(
    args: &'a [&'w [u8]],
    field: &str,
    flag: &str,
) -> Result<ItemsAndOptions<'a, 'w>, Problem> {
    let is = |arg: &[u8], name: &str| arg.eq_ignore_ascii_case(name.as_bytes());
    let is_option = |pair: &[&[u8]]| {
        let is_word = |arg: &&[u8]| arg.first().is_some_and(u8::is_ascii_alphabetic);
        pair.get(1).is_none_or(is_word) && (is(pair[0], flag) || is(pair[0], "KEY"))
    };

    let options_at = args.chunks(2).position(is_option);
    let (items, mut options) = args.split_at(options_at.map_or(args.len(), |pair| 2 * pair));
    let (items, []) = items.as_chunks() else {
        return Err(Problem::invalid(field, "the last promotion has no quantity"));
    };

    let mut has_flag = false;
    let mut keys = KeysBody::default();
    loop {
        options = match options {
            [] => {
                return Ok(ItemsAndOptions { items, has_flag, keys });
            }
            [option, rest @ ..] if is(option, flag) => {
                has_flag = true;
                rest
            }
            [option, name, value, rest @ ..] if is(option, "KEY") => {
                add_key(&mut keys, name, value)
                    .map_err(|detail| Problem::invalid("keys", &detail))?;
                rest
            }
            _ => {
                let detail =
                    format!("after the items, expected {flag}, or KEY with a name and a value");
                return Err(Problem::invalid("", &detail));
            }
        };
    }
}

fn add_key(keys: &mut KeysBody, name: &[u8], value: &[u8]) -> Result<(), String> {
    let value = str::from_utf8(value).map_err(|_| "a value is not UTF-8")?;
    check_id(value).map_err(|error| format!("a value {error}"))?;
    keys.insert(&String::from_utf8_lossy(name), KeyValue(value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<(usize, bool, usize), Problem> {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let parsed = parse(&args, "items", "WAIT")?;
        Ok((parsed.items.len(), parsed.has_flag, parsed.keys.into_keys().len()))
    }

    #[test]
    fn a_promotion_may_have_the_name_of_an_option() {
        for (line, expected) in [
            ("A 1", (1, false, 0)),
            ("A 1 wait", (1, true, 0)),
            ("WAIT 1 KEY 2", (2, false, 0)),
            ("WAIT 1 WAIT KEY card 7", (1, true, 1)),
            ("KEY 1 KEY card 7 key device WAIT", (1, false, 2)),
        ] {
            assert_eq!(parsed(line), Ok(expected), "{line}");
        }
    }

    #[test]
    fn incomplete_and_repeated_options_are_rejected() {
        for (line, field) in [
            ("A 1 B", "items"),
            ("A 1 KEY card", ""),
            ("A 1 WAIT B 1", ""),
            ("A 1 KEY card 1 KEY card 2", "keys"),
        ] {
            assert_eq!(parsed(line).unwrap_err().field(), field, "{line}");
        }
    }
}
