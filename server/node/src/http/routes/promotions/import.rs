//! `POST /v1/promotions/import`: creates many promotions. The request has one JSON line per
//! promotion, and the response has one JSON line per result.
//!
//! Invariant: every non-blank line gets one result, in order and with its line number. An invalid
//! line does not affect the others.

use std::collections::{BTreeSet, HashSet};

use qiang_api::Problem;
use qiang_api::limits::IMPORT_LINES_MAX;
use qiang_api::reply::audit_view::FieldChange;
use qiang_api::reply::live_view::LiveJson;
use qiang_api::reply::plan_view::PlanNotes;
use qiang_api::reply::pool_warning::PoolWarning;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::request::channels::DeclaredChannels;
use qiang_api::request::offer::Offer;
use qiang_api::request::promotion_body::parse_create;
use qiang_api::request::query::Query;
use qiang_engine::ids::PlanName;
use qiang_engine::promotion::Promotion;
use qiang_engine::{PromotionId, Refusal};
use qiang_sheets::file::BYTE_ORDER_MARK;
use qiang_sheets::warnings::Warning;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::corrections::{self, Line};
use super::same_sku::ImportScope;
use super::{live, other_sales, plans, pool_warnings, same_sku};
use crate::service::import::Imported;
use crate::serving::{ApiRequest, ServerContext};

/// The approximate size of one result, used to preallocate the response.
const RESULT_BYTES: usize = 96;

/// What happened to a line, or would happen in a dry run.
#[derive(Debug, PartialEq, Serialize)]
#[serde(tag = "outcome", content = "changes", rename_all = "snake_case")]
pub(super) enum LineOutcome {
    Created,
    Exists,
    /// The promotion would be created.
    Valid,
    /// The promotion would be updated.
    Changed(Vec<FieldChange>),
    Updated(Vec<FieldChange>),
    /// In a plan: the line and its promotion are over.
    Past,
    /// In a plan: the promotion was discarded or deleted.
    Removed,
    /// In a plan: the promotion has ended before the line's end.
    Ended,
}

impl LineOutcome {
    /// The outcome of doing what a dry run predicts.
    pub(super) fn done(self) -> Self {
        match self {
            LineOutcome::Valid => LineOutcome::Created,
            LineOutcome::Changed(changes) => LineOutcome::Updated(changes),
            other => other,
        }
    }
}

/// How a line relates to other promotions and to its plan.
#[derive(Debug, Default, PartialEq, Serialize)]
pub(super) struct Relations {
    /// Only a dry run looks for these.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overlaps: Vec<String>,
    #[serde(flatten)]
    pub plan: PlanNotes,
    /// In a dry run: the promotion after the import, if it exists already.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub live: Option<LiveJson>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pool_warnings: Vec<PoolWarning>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// The promotion after the import, if it exists already and the import has read it.
    #[serde(skip)]
    pub after: Option<Promotion>,
}

pub(super) type LineResult = Result<LineOutcome, Problem>;

/// Creates the promotions. With `update=true`, it also corrects those that exist. With
/// `dry_run=true`, it only predicts the results.
pub(crate) async fn import(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    let query = parse_query(request.query)?;
    let mut batch = Batch::new(query.rules);
    let parsed = parse_lines(request.body, &mut batch, &context.service)?;

    let needed = batch.offers.iter().map(|offer| offer.terms.min_protocol_version());
    context.require_protocol(needed.max().unwrap_or_default())?;

    let results = batch.run(context, query.dry_run, request.by()).await?;

    let mut out = Vec::with_capacity(RESULT_BYTES * parsed.len());
    let mut results = batch.ids().zip(results);
    for (at, parsed) in parsed {
        let mut relations = Relations::default();
        let result = parsed.and_then(|()| {
            let (id, (result, line_relations)) =
                results.next().expect("every offer has its result");
            relations = line_relations;
            let about = |problem: Problem| problem.about(Some(id.clone()));
            result.map(|outcome| (id, outcome)).map_err(about)
        });
        write_result(query.first_line + at, &result, &relations, &mut out);
    }

    Ok(Reply::new(200, Media::Ndjson, out))
}

/// How an import treats the promotions that exist.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Rules {
    /// Existing promotions are corrected.
    pub update: bool,
    /// Each quantity is the shop's current stock, so a changed one caps the remaining units.
    pub current_stock: bool,
    /// A line is the existing promotion that has its SKUs and its start, whatever id that has.
    pub match_sku_and_start: bool,
    /// The plan that the lines belong to. It needs `update`.
    pub plan: Option<PlanName>,
}

/// The promotions of the valid lines, in order.
#[derive(Debug, Default)]
pub(super) struct Batch {
    offers: Vec<Offer>,
    rules: Rules,
    bodies: Vec<Value>,
    /// Filled only for an update.
    ids: HashSet<PromotionId>,
}

impl Batch {
    pub(super) fn new(rules: Rules) -> Self {
        Batch { rules, ..Self::default() }
    }

    /// Adds a line, if it is valid.
    pub(super) fn push(
        &mut self,
        line: &[u8],
        declared: &dyn DeclaredChannels,
    ) -> Result<(), Problem> {
        let offer = parse_offer(line, declared)?;
        // Reject a repeated id. Otherwise each run of the import would change the promotion to one
        // line's values and then to the other's.
        if self.rules.update && !self.ids.insert(offer.promotion_id.clone()) {
            return Err(Problem::invalid("promotion_id", "is in an earlier line"));
        }

        self.bodies.push(serde_json::from_slice(line).unwrap_or_default());
        self.offers.push(offer);
        Ok(())
    }

    /// The id of each promotion.
    pub(super) fn ids(&self) -> impl Iterator<Item = &PromotionId> {
        self.offers.iter().map(|offer| &offer.promotion_id)
    }

    /// Gives the promotions the ids of their existing matches, if the rules ask for that. Returns
    /// the promotions of their SKUs, if that or a dry run needs them.
    async fn match_ids(
        &mut self,
        context: &ServerContext,
        dry_run: bool,
    ) -> Result<Vec<Promotion>, Problem> {
        let must_match = self.rules.match_sku_and_start;
        let skus = if dry_run || must_match { skus_of(&self.offers) } else { BTreeSet::new() };

        let known = context.service.promotions_of_skus(&skus).await?;

        let now = context.service.now();
        if must_match {
            same_sku::adopt_ids(&mut self.offers, &known, self.rules.plan.is_some(), now);
        }
        Ok(known)
    }

    /// Returns one result for each promotion. The promotions then have their final ids.
    pub(super) async fn run(
        &mut self,
        context: &ServerContext,
        dry_run: bool,
        by: Option<&str>,
    ) -> Result<Vec<(LineResult, Relations)>, Problem> {
        let known = self.match_ids(context, dry_run).await?;
        let rules = &self.rules;
        let lines: Vec<_> = self
            .offers
            .iter()
            .zip(&self.bodies)
            .map(|(offer, body)| Line { offer, body, rules })
            .collect();

        let mut results = if rules.update {
            corrections::import(context, &lines, dry_run, by).await
        } else {
            create(context, &self.offers, dry_run, by)
                .await
                .into_iter()
                .map(|result| (result, Relations::default()))
                .collect()
        };

        if dry_run && !rules.update {
            note_existing(context, &lines, &mut results).await;
        }
        if dry_run {
            let now = context.service.now();
            for (line, (_, relations)) in lines.iter().zip(&mut results) {
                relations.live =
                    relations.after.as_ref().map(|promotion| live::describe(promotion, *line, now));
            }
        }

        note_pools(context, &self.offers, dry_run, &mut results).await;
        if dry_run {
            self.note_overlaps(context, known, &mut results).await?;
        }
        Ok(results)
    }

    /// Notes the sales that each line's promotion may repeat, and those that it overlaps as both
    /// are after the import.
    async fn note_overlaps(
        &self,
        context: &ServerContext,
        mut known: Vec<Promotion>,
        results: &mut [(LineResult, Relations)],
    ) -> Result<(), Problem> {
        let mut scope = ImportScope { named: self.ids().collect(), ..ImportScope::default() };
        if let Some(plan) = &self.rules.plan {
            scope.prunable =
                other_sales::note(context, plan, &self.offers, &known, results).await?;
            other_sales::note_ended(context, plan, &self.offers, &known, results).await?;
        }

        let mut compared = Vec::new();
        let mut lists = Vec::new();
        for (offer, (result, relations)) in self.offers.iter().zip(results) {
            let is_compared = match result {
                Ok(LineOutcome::Valid | LineOutcome::Changed(_)) => true,
                Ok(_) => self.rules.plan.is_none(),
                Err(_) => false,
            };
            if is_compared {
                let terms = relations.after.as_ref().map_or(&*offer.terms, |after| &*after.terms);
                compared.push(Offer { terms: Box::new(terms.clone()), ..offer.clone() });
                lists.push(&mut relations.overlaps);
            }
        }

        // A promotion keeps the SKUs that its line does not state.
        let kept_skus = &skus_of(&compared) - &skus_of(&self.offers);
        if !kept_skus.is_empty() {
            known.extend(context.service.promotions_of_skus(&kept_skus).await?);
        }

        let found = same_sku::overlaps_beside(&compared, &known, &scope, context.service.now());
        for (list, overlaps) in lists.into_iter().zip(found) {
            *list = overlaps;
        }
        Ok(())
    }
}

fn skus_of(offers: &[Offer]) -> BTreeSet<&str> {
    offers.iter().flat_map(|offer| &offer.terms.sku_ids).map(String::as_str).collect()
}

/// Without `update`, a line exists if its promotion was created with it. The promotion may have
/// been edited since.
async fn note_existing(
    context: &ServerContext,
    lines: &[Line<'_>],
    results: &mut [(LineResult, Relations)],
) {
    let existing: Vec<_> = lines
        .iter()
        .zip(results)
        .filter(|(_, (result, _))| matches!(result, Ok(LineOutcome::Exists)))
        .collect();
    let offers: Vec<&Offer> = existing.iter().map(|(line, _)| line.offer).collect();
    let found = context.service.find_existing(&offers).await;

    for ((_, (result, relations)), found) in existing.into_iter().zip(found) {
        match found {
            Ok(known) => relations.after = known,
            Err(refusal) => *result = Err(refusal.into()),
        }
    }
}

/// Warns of the pools that keep a line's promotion from selling, as both are after the import.
async fn note_pools(
    context: &ServerContext,
    offers: &[Offer],
    dry_run: bool,
    results: &mut [(LineResult, Relations)],
) {
    let now = context.service.now();
    let after = |(offer, (result, relations)): (&Offer, &(LineResult, Relations))| match result {
        Ok(LineOutcome::Valid | LineOutcome::Created) => Some(live::created(offer, now)),
        Ok(_) => relations.after.clone(),
        Err(_) => None,
    };
    let promotions: Vec<Option<Promotion>> = offers.iter().zip(&*results).map(after).collect();

    let written: Vec<&Promotion> = promotions.iter().flatten().collect();
    let pools = pool_warnings::read_pools(&context.service, &written, dry_run).await;
    for (promotion, (_, relations)) in promotions.iter().zip(results) {
        if let Some(promotion) = promotion {
            relations.pool_warnings = pool_warnings::of(promotion, &pools, now);
        }
    }
}

pub(super) async fn create(
    context: &ServerContext,
    offers: &[Offer],
    dry_run: bool,
    by: Option<&str>,
) -> Vec<LineResult> {
    let results = if dry_run {
        context.service.import_dry_run(offers).await
    } else {
        context.service.import(offers, by).await
    };
    let outcome = |result: Result<Imported, Refusal>| match result? {
        Imported::Created => Ok(LineOutcome::Created),
        Imported::Exists => Ok(LineOutcome::Exists),
        Imported::Valid => Ok(LineOutcome::Valid),
    };
    results.into_iter().map(outcome).collect()
}

/// The query parameters of an import.
#[derive(Debug, PartialEq, Eq)]
struct ImportQuery {
    dry_run: bool,
    rules: Rules,
    /// The number of the first line, for a file that is sent in parts.
    first_line: u64,
}

fn parse_query(query: Option<&str>) -> Result<ImportQuery, Problem> {
    let mut query = Query::parse(query)?;
    let dry_run = query.take_flag("dry_run")?;
    let plan = plans::take_plan(&mut query)?;
    let rules = Rules {
        update: query.take_flag("update")? || plan.is_some(),
        plan,
        current_stock: query.take_flag("current_stock")?,
        match_sku_and_start: query.take_flag("match_sku_and_start")?,
    };
    let first_line = query.take_number("first_line", 1, u64::from(u32::MAX), 1)?;
    query.finish()?;

    Ok(ImportQuery { dry_run, rules, first_line })
}

/// The non-blank lines, each with its index from 0.
pub(super) fn numbered_lines(body: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    // Concatenated files have a byte-order mark at the start of each part.
    let lines = body.split(|byte| *byte == b'\n').map(|line| line.trim_prefix(BYTE_ORDER_MARK));
    (0..).zip(lines).filter(|(_, line)| !line.trim_ascii().is_empty())
}

/// The index from 0 of a non-blank line, and whether it is valid.
type ParsedLine = (u64, Result<(), Problem>);

fn parse_lines(
    body: &[u8],
    batch: &mut Batch,
    declared: &dyn DeclaredChannels,
) -> Result<Vec<ParsedLine>, Problem> {
    let mut lines = numbered_lines(body);
    let parse = |(at, line)| (at, batch.push(line, declared));
    let parsed = lines.by_ref().take(IMPORT_LINES_MAX).map(parse).collect();

    if lines.next().is_some() {
        let reason = format!(
            "an import can have at most {IMPORT_LINES_MAX} lines: split it; nothing was created"
        );
        return Err(Problem::invalid("", &reason));
    }
    Ok(parsed)
}

pub(super) fn parse_offer(line: &[u8], declared: &dyn DeclaredChannels) -> Result<Offer, Problem> {
    parse_create(line, declared).map_err(|problem| {
        match serde_json::from_slice::<IgnoredAny>(line) {
            Ok(_) => problem,
            // Keep only the column. serde_json sees a single line, so its line number is always 1.
            Err(error) => {
                let message = error.to_string();
                let message = message.split(" at line ").next().unwrap_or_default();
                let column = error.column();
                Problem::invalid("", &format!("the line is not JSON: {message} at column {column}"))
            }
        }
    })
}

/// The promotion of a line, and what happened to it.
type Accepted<'a> = (&'a PromotionId, LineOutcome);

/// Appends the result of one line.
fn write_result(
    line: u64,
    result: &Result<Accepted<'_>, Problem>,
    relations: &Relations,
    out: &mut Vec<u8>,
) {
    out.extend_from_slice(format!("{{\"line\":{line},").as_bytes());
    for (name, value) in json!(relations).as_object().into_iter().flatten() {
        out.extend_from_slice(format!("\"{name}\":{value},").as_bytes());
    }

    match result {
        Ok((id, outcome)) => {
            let is_created = *outcome == LineOutcome::Created;
            let status = if is_created { 201 } else { 200 };
            let outcome = serde_json::to_string(outcome).unwrap_or_default();
            let id = json!(id);
            let outcome = outcome.trim_start_matches('{');
            let fields = format!("\"status\":{status},\"promotion_id\":{id},{outcome}");
            out.extend_from_slice(fields.as_bytes());
        }
        Err(problem) => problem.write_fields(out),
    }
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_lines(body: &[u8]) -> Result<Vec<ParsedLine>, Problem> {
        super::parse_lines(body, &mut Batch::default(), &Vec::new())
    }

    #[test]
    fn lines_keep_their_numbers_after_blank_and_invalid_lines() {
        let body = b"{\"promotion_id\":\"A\",\"quantity\":1}\r\n\n{\"promotion_id\":\"B\"}\n  \n{\"promotion_id\":\"C\",\"quantity\":1}";
        let mut batch = Batch::default();
        let lines = super::parse_lines(body, &mut batch, &Vec::new()).unwrap();
        let ids: Vec<&str> = batch.offers.iter().map(|offer| offer.promotion_id.as_str()).collect();
        assert_eq!(ids, ["A", "C"]);
        let parsed = lines.iter();
        let parsed: Vec<(u64, Result<&(), &str>)> =
            parsed.map(|(at, parsed)| (*at, parsed.as_ref().map_err(Problem::field))).collect();
        assert_eq!(parsed, [(0, Ok(&())), (2, Err("quantity")), (4, Ok(&()))]);
    }

    #[test]
    fn invalid_json_is_reported_with_its_column() {
        let wrong = parse_offer(b"{\"promotion_id\": oops}", &Vec::new()).unwrap_err();
        assert_eq!((wrong.status(), wrong.field()), (400, ""));
        let message = wrong.detail();
        assert!(message.ends_with(" at column 18") && !message.contains("line 1"), "{message}");
    }

    #[test]
    fn one_line_over_the_limit_refuses_the_whole_import() {
        let most = "{}\n".repeat(IMPORT_LINES_MAX);
        assert_eq!(parse_lines(most.as_bytes()).unwrap().len(), IMPORT_LINES_MAX);
        let more = most + "\n\n{}";
        assert!(parse_lines(more.as_bytes()).unwrap_err().detail().contains("8192"));
        assert!(parse_lines(b"").unwrap().is_empty());
    }

    #[test]
    fn a_result_is_a_line_of_json_with_its_number_and_status() {
        let id = PromotionId::new("A").unwrap();
        let written = |result: &Result<Accepted<'_>, Problem>| -> Value {
            let mut out = Vec::new();
            write_result(7, result, &Relations::default(), &mut out);
            assert_eq!(out.pop(), Some(b'\n'));
            serde_json::from_slice(&out).unwrap()
        };
        let created = serde_json::json!({"line": 7, "status": 201, "promotion_id": "A", "outcome": "created"});
        assert_eq!(written(&Ok((&id, LineOutcome::Created))), created);
        let refused = written(&Err(Problem::invalid("quantity", "is missing")));
        let fields = ["line", "status", "code", "field"].map(|field| refused[field].to_string());
        assert_eq!(fields, ["7", "400", "\"invalid_request\"", "\"quantity\""]);
    }

    #[test]
    fn by_default_an_import_is_not_a_dry_run_and_starts_at_line_1() {
        let query =
            |dry_run, first_line| ImportQuery { dry_run, rules: Rules::default(), first_line };
        assert_eq!(parse_query(None), Ok(query(false, 1)));
        let parsed = parse_query(Some("dry_run=true&first_line=8193"));
        assert_eq!(parsed, Ok(query(true, 8193)));
        for (field, wrong) in
            [("dry_run", "dry_run=maybe"), ("first_line", "first_line=0"), ("x", "x=1")]
        {
            assert_eq!(parse_query(Some(wrong)).unwrap_err().field(), field);
        }
    }
}
