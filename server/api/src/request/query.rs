//! Parses and percent-decodes path ids and query parameters.
//!
//! Invariant: an unknown or duplicate parameter is rejected, and the error names it.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use qiang_engine::UnixMs;
use qiang_engine::ids::IdError;

use crate::Problem;
use crate::reply::time::parse_time;

/// Maximum number of query parameters. No route has this many.
const PARAMETERS_MAX: usize = 16;

/// Maximum total number of values, across all repeatable parameters.
const REPEATED_MAX: usize = 512;

/// Maximum number of ids in one repeatable parameter. This many ids fit within the request header
/// limit, even if each id has the maximum length.
const IDS_MAX: usize = 100;

/// The query parameters that the route has not consumed yet.
#[derive(Debug)]
pub struct Query<'a> {
    parameters_left: Vec<(Cow<'a, str>, Cow<'a, str>)>,
}

impl<'a> Query<'a> {
    /// Parses `name=value&…`.
    ///
    /// # Errors
    /// 400 for an invalid escape or a duplicate parameter.
    #[inline]
    pub fn parse(query: Option<&'a str>) -> Result<Self, Problem> {
        match query {
            None => Ok(Query { parameters_left: Vec::new() }),
            Some(_) => Self::parse_with_repeats(query, &[]),
        }
    }

    /// Whether `query` has no parameters.
    pub fn is_empty(query: &str) -> bool {
        query.split('&').all(str::is_empty)
    }

    /// Like [`Query::parse`], but the `repeatable` parameters can be given several times.
    ///
    /// # Errors
    /// 400 for an invalid escape, or if any other parameter is a duplicate.
    pub fn parse_with_repeats(
        query: Option<&'a str>,
        repeatable: &[&str],
    ) -> Result<Self, Problem> {
        let mut parameters_left: Vec<(Cow<'a, str>, Cow<'a, str>)> = Vec::new();
        let mut repeated = Vec::new();

        let query = query.unwrap_or_default();
        let is_encoded = query.bytes().any(|byte| matches!(byte, b'%' | b'+'));
        let decoded = |text: &'a str| {
            if is_encoded {
                decode(&text.replace('+', " ")).map(Cow::Owned)
            } else {
                Some(Cow::Borrowed(text))
            }
        };

        for pair in query.split('&') {
            if pair.is_empty() {
                continue;
            }

            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let Some(name) = decoded(name) else {
                return Err(Problem::invalid(name, "is not valid percent-encoded UTF-8"));
            };
            let Some(value) = decoded(value) else {
                return Err(Problem::invalid(&name, "is not valid percent-encoded UTF-8"));
            };

            if parameters_left.len() == PARAMETERS_MAX || repeated.len() == REPEATED_MAX {
                return Err(Problem::invalid(&name, "the query has too many parameters"));
            }
            if parameters_left.iter().any(|(known, _)| *known == name) {
                return Err(Problem::invalid(&name, "is given twice"));
            }

            if repeatable.contains(&&*name) {
                repeated.push((name, value));
            } else {
                parameters_left.push((name, value));
            }
        }

        parameters_left.append(&mut repeated);
        Ok(Query { parameters_left })
    }

    /// Takes the parameter `name`, if it was given.
    pub fn take(&mut self, name: &str) -> Option<String> {
        self.take_text(name).map(Cow::into_owned)
    }

    fn take_text(&mut self, name: &str) -> Option<Cow<'a, str>> {
        let at = self.parameters_left.iter().position(|(parameter, _)| parameter == name)?;
        Some(self.parameters_left.swap_remove(at).1)
    }

    /// Takes all values of the repeatable parameter `name`, in no particular order.
    pub fn take_all(&mut self, name: &str) -> Vec<String> {
        std::iter::from_fn(|| self.take(name)).collect()
    }

    /// Takes the parameter `name` as an id, if it was given.
    ///
    /// # Errors
    /// 400, naming the parameter.
    pub fn take_id<T: FromStr<Err = IdError>>(&mut self, name: &str) -> Result<Option<T>, Problem> {
        let Some(text) = self.take_text(name) else {
            return Ok(None);
        };

        let id = text.parse().map_err(|error: IdError| {
            let mut what = error.to_string();
            if text.starts_with(' ') {
                what.push_str("; in a query, + means a space: write %2B for a +");
            }
            Problem::invalid(name, &what)
        })?;
        Ok(Some(id))
    }

    /// Takes all values of the repeatable parameter `name` as ids.
    ///
    /// # Errors
    /// 400, naming the parameter, if an id is invalid or there are more than `IDS_MAX`.
    pub fn take_ids<T: FromStr<Err = IdError> + Ord>(
        &mut self,
        name: &str,
    ) -> Result<BTreeSet<T>, Problem> {
        let mut ids = BTreeSet::new();
        while let Some(id) = self.take_id(name)? {
            ids.insert(id);
        }

        if ids.len() > IDS_MAX {
            let what = format!("at most {IDS_MAX} ids are allowed in one request");
            return Err(Problem::invalid(name, &what));
        }
        Ok(ids)
    }

    /// Takes the parameter `name` as an integer from `least` to `most`, or `default` if it is
    /// absent.
    ///
    /// # Errors
    /// 400, naming the parameter.
    pub fn take_number(
        &mut self,
        name: &str,
        least: u64,
        most: u64,
        default: u64,
    ) -> Result<u64, Problem> {
        let Some(text) = self.take(name) else {
            return Ok(default);
        };
        parse_number(name, &text, least, most)
    }

    /// Takes the times `from` and `to`.
    ///
    /// # Errors
    /// 400 if one is not a time, or if `to` is not later than `from`.
    pub fn take_period(&mut self) -> Result<(Option<UnixMs>, Option<UnixMs>), Problem> {
        let mut take = |name: &str| {
            // An unescaped + in a UTC offset is decoded as a space.
            self.take(name)
                .map(|text| parse_time(&text.replace(' ', "+")))
                .transpose()
                .map_err(|what| Problem::invalid(name, &what))
        };

        let (from, to) = (take("from")?, take("to")?);
        if to.is_some() && to <= from {
            return Err(Problem::invalid("to", "must be later than from"));
        }
        Ok((from, to))
    }

    /// Takes the parameter `name` as a boolean, or false if it is absent.
    ///
    /// # Errors
    /// 400, naming the parameter.
    pub fn take_flag(&mut self, name: &str) -> Result<bool, Problem> {
        match self.take(name).as_deref() {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(text) => {
                let what = format!("{text:?} is neither true nor false");
                Err(Problem::invalid(name, &what))
            }
        }
    }

    /// Checks that all parameters were consumed.
    ///
    /// # Errors
    /// 400, naming the first unknown parameter.
    pub fn finish(self) -> Result<(), Problem> {
        match self.parameters_left.first() {
            None => Ok(()),
            Some((name, _)) => Err(Problem::invalid(name, "this route has no such parameter")),
        }
    }
}

/// Parses the value of the parameter `name` as an integer from `least` to `most`.
///
/// # Errors
/// 400, naming the parameter.
pub fn parse_number(name: &str, text: &str, least: u64, most: u64) -> Result<u64, Problem> {
    let is_digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_digits
        && let Ok(number) = text.parse()
        && (least..=most).contains(&number)
    {
        return Ok(number);
    }

    let what = format!("{text:?} is not a whole number from {least} to {most}");
    Err(Problem::invalid(name, &what))
}

/// Parses a path segment as an id.
///
/// # Errors
/// 400, with `name` as the field.
pub fn path_id<T: FromStr<Err = IdError>>(name: &str, segment: &str) -> Result<T, Problem> {
    let invalid = |what: &str| Problem::invalid(name, what);
    if !segment.contains('%') {
        return segment.parse().map_err(|error: IdError| invalid(&error.to_string()));
    }

    let text = decode(segment).ok_or_else(|| invalid("is not valid percent-encoded UTF-8"))?;
    text.parse().map_err(|error: IdError| invalid(&error.to_string()))
}

/// Checks that a new id can be used in a URL path. HTTP clients remove `.` and `..` segments.
///
/// # Errors
/// 400, with `name` as the field.
pub fn check_in_path(name: &str, id: &str) -> Result<(), Problem> {
    match id {
        "." | ".." => {
            Err(Problem::invalid(name, "must not be . or .., which have a meaning in paths"))
        }
        _ => Ok(()),
    }
}

/// Decodes percent escapes. Returns `None` if an escape is invalid or the result is not UTF-8.
fn decode(text: &str) -> Option<String> {
    // `percent_decode_str` leaves an invalid escape unchanged, so the escapes are checked here.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    text.split('%').skip(1).all(is_escape).then(|| decoded.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use qiang_engine::PromotionId;

    #[test]
    fn parameters_are_decoded_and_taken_once() {
        let mut query = Query::parse(Some("a=1&b=x%3Ay&&c&d=p+q")).unwrap();
        assert_eq!(query.take("b").as_deref(), Some("x:y"));
        assert_eq!(query.take("b"), None);
        assert_eq!(query.take("c").as_deref(), Some(""));
        assert_eq!(query.take("d").as_deref(), Some("p q"));
        assert_eq!(query.take_number("a", 1, 9, 5).unwrap(), 1);
        assert_eq!(query.take_number("a", 1, 9, 5).unwrap(), 5);
        query.finish().unwrap();
        let mut flags = Query::parse(Some("f=true&g=false")).unwrap();
        let taken = ["f", "g", "h"].map(|name| flags.take_flag(name).unwrap());
        assert_eq!(taken, [true, false, false]);
        Query::parse(None).unwrap().finish().unwrap();
    }

    #[test]
    fn invalid_parameters_are_named() {
        let number =
            |query: &str| Query::parse(Some(query)).unwrap().take_number("n", 1, 9, 5).unwrap_err();
        for query in
            ["n=0", "n=10", "n=-1", "n=+1", "n=", "n=many", "n=1.0", "n=99999999999999999999"]
        {
            assert_eq!(number(query).field(), "n", "{query}");
        }
        let id = |query: &str| {
            Query::parse(Some(query)).unwrap().take_id::<PromotionId>("p").unwrap_err()
        };
        for query in ["f=", "f=1", "f=yes", "f=True"] {
            let flag = Query::parse(Some(query)).unwrap().take_flag("f");
            assert_eq!(flag.unwrap_err().field(), "f", "{query}");
        }
        for query in ["p=", "p=%20b", "p=+b", "p=a%0Ab", "p=a%00b"] {
            assert_eq!(id(query).field(), "p", "{query}");
        }
        for (query, field) in [("a=1&a=2", "a"), ("a=%ff", "a"), ("a=%4", "a"), ("a=%zz", "a")] {
            assert_eq!(Query::parse(Some(query)).unwrap_err().field(), field, "{query}");
        }
        let many: Vec<String> = (0..=PARAMETERS_MAX).map(|at| format!("p{at}=1")).collect();
        let many = Query::parse(Some(&many.join("&"))).unwrap_err();
        assert_eq!((many.status(), many.field()), (400, "p16"));
        let left = Query::parse(Some("colour=red")).unwrap().finish().unwrap_err();
        assert_eq!((left.status(), left.field()), (400, "colour"));
    }

    #[test]
    fn ids_in_paths_are_decoded() {
        let id = |segment: &str| path_id::<PromotionId>("promotion_id", segment);
        for (segment, decoded) in
            [("a%3Ab", "a:b"), ("%23a%2Fb%20c", "#a/b c"), ("%E8%AE%A2+1", "订+1")]
        {
            assert_eq!(id(segment).unwrap().as_str(), decoded);
        }
        for segment in ["a%20", "a%0Ab", "%ff", "a%", &"x".repeat(129)] {
            assert_eq!(id(segment).unwrap_err().field(), "promotion_id", "{segment}");
        }
    }
}
