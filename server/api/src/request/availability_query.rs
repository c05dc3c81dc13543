//! The queries of `/v1/availability` and `/v1/availability/list`.
//!
//! Invariant: a query is parsed as [`Query`] would parse each of its parameters. Ids that need no
//! decoding only take a shorter way, because these reads are most of a sale's requests.

use std::borrow::Cow;

use qiang_engine::PromotionId;
use qiang_engine::ids::check_id;
use qiang_engine::limits::ID_BYTES_MAX;
use qiang_engine::promotion::Channel;

use super::channels::{DeclaredChannels, check_channel};
use super::query::Query;
use crate::Problem;

/// The most promotion ids and SKUs in one request, together.
pub const LIST_PARAMETERS_MAX: usize = 100;

/// The most promotions on one page of the list with `all=true`: about 450 KB of JSON.
pub const PAGE_PROMOTIONS_MAX: usize = 1_000;

/// The bytes that are valid anywhere in an id, and stand for themselves in a query.
const LITERAL: [bool; 256] = {
    let mut literal = [false; 256];
    let mut byte = b'!';
    while byte <= b'~' {
        literal[byte as usize] = !matches!(byte, b'&' | b'%' | b'+');
        byte += 1;
    }
    literal
};

/// The promotions and SKUs that a page asks for.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AvailabilityQuery<'a> {
    pub promotion_ids: Vec<PromotionId>,
    pub sku_ids: Vec<Cow<'a, str>>,
    pub channel: Option<Channel>,
    /// Whether a SKU adds only the next of its coming sales.
    pub is_current: bool,
    /// Whether it asks for the sales of all SKUs, page by page. It then has no ids.
    pub is_all: bool,
    /// The `next` of the previous page.
    pub after: Option<PromotionId>,
}

impl<'a> AvailabilityQuery<'a> {
    /// Parses the query of `/v1/availability`.
    ///
    /// # Errors
    /// 400, naming the parameter.
    pub fn parse_one(
        query: Option<&str>,
        declared: &dyn DeclaredChannels,
    ) -> Result<(PromotionId, Option<Channel>), Problem> {
        if let Some((id, "")) = query.and_then(|query| split_literal("promotion_id=", query))
            && let Ok(id) = id.parse()
        {
            return Ok((id, None));
        }

        let mut query = Query::parse(query)?;
        let id = query.take_id("promotion_id")?;
        let channel = take_channel(&mut query, declared)?;
        query.finish()?;

        let id =
            id.ok_or_else(|| Problem::invalid("promotion_id", "this parameter is required"))?;
        Ok((id, channel))
    }

    /// Parses the query of `/v1/availability/list`.
    ///
    /// # Errors
    /// 400, naming the parameter.
    pub fn parse_list(
        query: Option<&'a str>,
        declared: &dyn DeclaredChannels,
    ) -> Result<Self, Problem> {
        let mut rest = query.unwrap_or_default();
        let mut list = AvailabilityQuery {
            sku_ids: Vec::with_capacity(LIST_PARAMETERS_MAX),
            ..Self::default()
        };

        while !rest.is_empty() {
            let sku_count = list.sku_ids.len();
            if let Some((sku_id, after)) = split_literal("sku_id=", rest) {
                list.sku_ids.push(Cow::Borrowed(sku_id));
                rest = after;
            } else {
                let (parameter, after) = rest.split_once('&').unwrap_or((rest, ""));
                list.add(parameter, declared)?;
                rest = after;
            }

            if list.promotion_ids.len() + list.sku_ids.len() > LIST_PARAMETERS_MAX {
                // The error names the kind of parameter that was added last.
                return Err(too_many(list.sku_ids.len() > sku_count));
            }
        }

        if list.is_all && !(list.sku_ids.is_empty() && list.promotion_ids.is_empty()) {
            let what = "cannot be combined with sku_id or promotion_id";
            return Err(Problem::invalid("all", what));
        }
        if list.after.is_some() && !list.is_all {
            return Err(Problem::invalid("after", "needs all=true"));
        }

        Ok(list)
    }

    fn add(&mut self, parameter: &str, declared: &dyn DeclaredChannels) -> Result<(), Problem> {
        let mut query = Query::parse(Some(parameter))?;

        self.promotion_ids.extend(query.take_id::<PromotionId>("promotion_id")?);
        if let Some(sku_id) = query.take("sku_id") {
            check_id(&sku_id).map_err(|error| Problem::invalid("sku_id", &error.to_string()))?;
            self.sku_ids.push(Cow::Owned(sku_id));
        }

        if let Some(channel) = take_channel(&mut query, declared)?
            && self.channel.replace(channel).is_some()
        {
            return Err(Problem::invalid("channel", "is given twice"));
        }
        if let Some(after) = query.take_id("after")?
            && self.after.replace(after).is_some()
        {
            return Err(Problem::invalid("after", "is given twice"));
        }

        self.is_current |= query.take_flag("current")?;
        self.is_all |= query.take_flag("all")?;
        query.finish()
    }
}

fn take_channel(
    query: &mut Query<'_>,
    declared: &dyn DeclaredChannels,
) -> Result<Option<Channel>, Problem> {
    let Some(name) = query.take("channel") else {
        return Ok(None);
    };

    let channel =
        name.parse::<Channel>().map_err(|error| Problem::invalid("channel", &error.to_string()))?;
    check_channel("channel", &channel, declared)?;
    Ok(Some(channel))
}

/// If `query` starts with `prefix` and a valid id that needs no decoding, returns that id and the
/// other parameters.
#[inline]
fn split_literal<'a>(prefix: &str, query: &'a str) -> Option<(&'a str, &'a str)> {
    let text = query.strip_prefix(prefix)?;
    let length = text.bytes().position(|byte| !LITERAL[usize::from(byte)]);
    let (id, after) = text.split_at(length.unwrap_or(text.len()));
    let after = if after.is_empty() { after } else { after.strip_prefix('&')? };
    let is_valid = (1..=ID_BYTES_MAX).contains(&id.len());
    is_valid.then_some((id, after))
}

#[cold]
fn too_many(is_sku: bool) -> Problem {
    let name = if is_sku { "sku_id" } else { "promotion_id" };
    let what = format!(
        "at most {LIST_PARAMETERS_MAX} promotion ids and SKUs together are allowed in one request"
    );
    Problem::invalid(name, &what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skus_and_promotion_ids_are_decoded_in_order() {
        let query = "sku_id=a=1&&promotion_id=P%201&sku_id=b+c&sku%5Fid=%E8%8C%B6&sku_id=d&";
        let list = AvailabilityQuery::parse_list(Some(query), &Vec::new()).unwrap();
        assert_eq!(list.sku_ids, ["a=1", "b c", "茶", "d"]);
        assert_eq!(list.promotion_ids, [PromotionId::new("P 1").unwrap()]);
    }

    #[test]
    fn a_lone_promotion_id_is_parsed_as_after_an_empty_parameter() {
        let parse = |query: &str| {
            AvailabilityQuery::parse_one(Some(query), &Vec::new())
                .map_err(|problem| problem.field().to_owned())
        };

        let longest = "x".repeat(ID_BYTES_MAX);
        let ids = (' '..='\u{80}').flat_map(|mark| {
            [
                format!("{mark}"),
                format!("a{mark}"),
                format!("a{mark}41"),
                format!("{longest}{mark}"),
            ]
        });
        for id in ids.chain([String::new(), longest.clone(), "a&channel=web".to_owned()]) {
            let query = format!("promotion_id={id}");
            assert_eq!(parse(&query), parse(&format!("&{query}")), "{query}");
        }
    }

    #[test]
    fn an_invalid_list_names_its_parameter() {
        let full = "sku_id=a&promotion_id=b&".repeat(LIST_PARAMETERS_MAX / 2);
        AvailabilityQuery::parse_list(Some(&full), &Vec::new()).unwrap();
        for (query, field) in [
            (format!("{full}sku_id=c"), "sku_id"),
            (format!("{full}promotion_id=c"), "promotion_id"),
            (format!("sku_id={}", "x".repeat(129)), "sku_id"),
            ("sku_id=&sku_id=a".to_owned(), "sku_id"),
            ("sku_id=a%0A".to_owned(), "sku_id"),
            ("sku_id=a%f".to_owned(), "sku_id"),
            ("promotion_id".to_owned(), "promotion_id"),
            ("sku_id=a&colour=red".to_owned(), "colour"),
            ("channel=wbe".to_owned(), "channel"),
            ("channel=".to_owned(), "channel"),
            ("channel=web&channel=app".to_owned(), "channel"),
            ("current=1".to_owned(), "current"),
            ("all=true&sku_id=a".to_owned(), "all"),
            ("promotion_id=a&all=true".to_owned(), "all"),
            ("after=a".to_owned(), "after"),
            ("all=true&after=".to_owned(), "after"),
            ("all=true&after=a&after=b".to_owned(), "after"),
        ] {
            let problem = AvailabilityQuery::parse_list(Some(&query), &Vec::new()).unwrap_err();
            assert_eq!(problem.field(), field, "{query}");
        }
    }
}
