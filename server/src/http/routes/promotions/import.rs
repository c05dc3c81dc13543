//! `POST /v1/promotions/import`: creates many promotions. The request has one JSON line per
//! promotion, and the response has one JSON line per result.
//!
//! Invariant: every non-blank line gets one result, in order and with its line number. An invalid
//! line does not affect the others.

use qiang_engine::PromotionId;
use serde::de::IgnoredAny;

use crate::api::reply::response::{ApiResult, Media, Reply};
use crate::api::request::channels::DeclaredChannels;
use crate::api::request::promotion_body::parse_create;
use crate::api::request::query::Query;
use crate::api::{Problem, ServerContext};
use crate::service::import::{Imported, Offer};
use crate::sheets::file::BYTE_ORDER_MARK;

/// The maximum number of lines in one import, which is part of the public API. It equals the limit
/// for a batch of grabs. The body size limit alone would allow a much larger response, because a
/// short line produces a longer result.
pub(crate) const LINES_MAX: usize = 8192;

/// The maximum size of one import, which is part of the public API.
pub(crate) use crate::api::request::body::BODY_BYTES_MAX as BYTES_MAX;

/// The approximate size of one result, used to preallocate the response.
const RESULT_BYTES: usize = 96;

/// Creates the promotions. With `dry_run=true`, it only predicts the results.
pub(crate) async fn import(
    context: &ServerContext,
    query: Option<&str>,
    body: &[u8],
    by: Option<&str>,
) -> ApiResult {
    let ImportQuery {
        dry_run,
        first_line,
    } = parse_query(query)?;
    let lines = parse_lines(body, &context.service)?;
    let needed = lines
        .offers
        .iter()
        .map(|offer| offer.terms.min_protocol_version());
    context.require_protocol(needed.max().unwrap_or_default())?;
    let service = &context.service;
    let outcomes = if dry_run {
        service.import_dry_run(&lines.offers).await
    } else {
        service.import(&lines.offers, by).await
    };
    let mut out = Vec::with_capacity(RESULT_BYTES * lines.parsed.len());
    let mut outcomes = lines.offers.iter().zip(outcomes);
    for (at, parsed) in lines.parsed {
        let result = parsed.and_then(|()| {
            let (offer, outcome) = outcomes.next().expect("every offer has its outcome");
            let id = &offer.promotion_id;
            let about = |refusal| Problem::from(refusal).about(Some(id.clone()));
            outcome.map(|imported| (id, imported)).map_err(about)
        });
        write_result(first_line + at, &result, &mut out);
    }
    Ok(Reply::new(200, Media::Ndjson, out))
}

/// The query parameters of an import.
#[derive(Debug, PartialEq, Eq)]
struct ImportQuery {
    dry_run: bool,
    /// The number of the first line, for a file that is sent in parts.
    first_line: u64,
}

fn parse_query(query: Option<&str>) -> Result<ImportQuery, Problem> {
    let mut query = Query::parse(query)?;
    let dry_run = query.take_flag("dry_run")?;
    let first_line = query.take_number("first_line", 1, u64::from(u32::MAX), 1)?;
    query.finish()?;
    Ok(ImportQuery {
        dry_run,
        first_line,
    })
}

/// The parsed lines of an import.
#[derive(Debug)]
struct ImportLines {
    /// The promotions of the valid lines, in order.
    offers: Vec<Offer>,
    /// For each non-blank line, its index from 0 and whether it is valid.
    parsed: Vec<(u64, Result<(), Problem>)>,
}

/// The non-blank lines, each with its index from 0.
pub(super) fn numbered_lines(body: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    let lines = body.split(|byte| *byte == b'\n');
    // Concatenated files have a byte-order mark at the start of each part.
    let lines = lines.map(|line| line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line));
    (0..)
        .zip(lines)
        .filter(|(_, line)| !line.trim_ascii().is_empty())
}

fn parse_lines(body: &[u8], declared: &dyn DeclaredChannels) -> Result<ImportLines, Problem> {
    let mut lines = numbered_lines(body);
    let (mut offers, mut parsed) = (Vec::new(), Vec::new());
    for (at, line) in lines.by_ref().take(LINES_MAX) {
        parsed.push((
            at,
            parse_offer(line, declared).map(|offer| offers.push(offer)),
        ));
    }
    if lines.next().is_some() {
        let reason =
            format!("an import can have at most {LINES_MAX} lines: split it; nothing was created");
        return Err(Problem::invalid("", &reason));
    }
    Ok(ImportLines { offers, parsed })
}

pub(super) fn parse_offer(line: &[u8], declared: &dyn DeclaredChannels) -> Result<Offer, Problem> {
    parse_create(line, declared).map_err(|problem| {
        match serde_json::from_slice::<IgnoredAny>(line) {
            Ok(_) => problem,
            // serde_json reports its own line number, which is always 1, so only the column is
            // kept.
            Err(error) => {
                let message = error.to_string();
                let message = message.split(" at line ").next().unwrap_or_default();
                let column = error.column();
                Problem::invalid(
                    "",
                    &format!("the line is not JSON: {message} at column {column}"),
                )
            }
        }
    })
}

/// Appends the result of one line.
fn write_result(line: u64, result: &Result<(&PromotionId, Imported), Problem>, out: &mut Vec<u8>) {
    out.extend_from_slice(format!("{{\"line\":{line},").as_bytes());
    match result {
        Ok((id, imported)) => {
            let (status, outcome) = match imported {
                Imported::Created => (201, "created"),
                Imported::Exists => (200, "exists"),
                Imported::Valid => (200, "valid"),
            };
            let id = serde_json::json!(id);
            let fields =
                format!("\"status\":{status},\"promotion_id\":{id},\"outcome\":\"{outcome}\"}}");
            out.extend_from_slice(fields.as_bytes());
        }
        Err(problem) => problem.write_fields(out),
    }
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn parse_lines(body: &[u8]) -> Result<ImportLines, Problem> {
        super::parse_lines(body, &Vec::new())
    }

    #[test]
    fn lines_keep_their_numbers_after_blank_and_invalid_lines() {
        let body = b"{\"promotion_id\":\"A\",\"quantity\":1}\r\n\n{\"promotion_id\":\"B\"}\n  \n{\"promotion_id\":\"C\",\"quantity\":1}";
        let lines = parse_lines(body).unwrap();
        let ids: Vec<&str> = lines
            .offers
            .iter()
            .map(|offer| offer.promotion_id.as_str())
            .collect();
        assert_eq!(ids, ["A", "C"]);
        let parsed = lines.parsed.iter();
        let parsed: Vec<(u64, Result<&(), &str>)> = parsed
            .map(|(at, parsed)| (*at, parsed.as_ref().map_err(Problem::field)))
            .collect();
        assert_eq!(parsed, [(0, Ok(&())), (2, Err("quantity")), (4, Ok(&()))]);
    }

    #[test]
    fn invalid_json_is_reported_with_its_column() {
        let wrong = parse_offer(b"{\"promotion_id\": oops}", &Vec::new()).unwrap_err();
        assert_eq!((wrong.status(), wrong.field()), (400, ""));
        let message = wrong.detail();
        assert!(
            message.ends_with(" at column 18") && !message.contains("line 1"),
            "{message}"
        );
    }

    #[test]
    fn one_line_over_the_limit_refuses_the_whole_import() {
        let most = "{}\n".repeat(LINES_MAX);
        assert_eq!(
            parse_lines(most.as_bytes()).unwrap().parsed.len(),
            LINES_MAX
        );
        let more = most + "\n\n{}";
        assert!(
            parse_lines(more.as_bytes())
                .unwrap_err()
                .detail()
                .contains("8192")
        );
        assert!(parse_lines(b"").unwrap().parsed.is_empty());
    }

    #[test]
    fn a_result_is_a_line_of_json_with_its_number_and_status() {
        let id = PromotionId::new("A").unwrap();
        let written = |result: &Result<(&PromotionId, Imported), Problem>| -> Value {
            let mut out = Vec::new();
            write_result(7, result, &mut out);
            assert_eq!(out.pop(), Some(b'\n'));
            serde_json::from_slice(&out).unwrap()
        };
        let created = serde_json::json!({"line": 7, "status": 201, "promotion_id": "A", "outcome": "created"});
        assert_eq!(written(&Ok((&id, Imported::Created))), created);
        let refused = written(&Err(Problem::invalid("quantity", "is missing")));
        let fields = ["line", "status", "code", "field"].map(|field| refused[field].to_string());
        assert_eq!(fields, ["7", "400", "\"invalid_request\"", "\"quantity\""]);
    }

    #[test]
    fn by_default_an_import_is_not_a_dry_run_and_starts_at_line_1() {
        let query = |dry_run, first_line| ImportQuery {
            dry_run,
            first_line,
        };
        assert_eq!(parse_query(None), Ok(query(false, 1)));
        let parsed = parse_query(Some("dry_run=true&first_line=8193"));
        assert_eq!(parsed, Ok(query(true, 8193)));
        for (field, wrong) in [
            ("dry_run", "dry_run=maybe"),
            ("first_line", "first_line=0"),
            ("x", "x=1"),
        ] {
            assert_eq!(parse_query(Some(wrong)).unwrap_err().field(), field);
        }
    }
}
