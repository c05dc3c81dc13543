//! `POST /v1/sheets/preview`: reports what importing each row of a spreadsheet would do.
//!
//! Invariant: nothing is changed. Files are limited in size. They are read one at a time, on a
//! thread that serves no connections.

use std::collections::{BTreeSet, HashMap};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use qiang_api::Problem;
use qiang_api::limits::IMPORT_LINES_MAX;
use qiang_api::reply::promotion_view::TermsJson;
use qiang_api::reply::response::{ApiResult, Reply};
use qiang_api::reply::time::Time;
use qiang_api::request::channels::DeclaredChannels;
use qiang_api::request::query::Query;
use qiang_engine::PromotionId;
use qiang_engine::promotion::Channel;
use qiang_sheets as sheets;
use qiang_sheets::SheetError;
use qiang_sheets::cell::{currency, time};
use qiang_sheets::changes::Change;
use qiang_sheets::file::FileBounds;
use qiang_sheets::plan::Planned;
use qiang_sheets::{Content, Mapping, Outcome, Row, Sheet, SheetOptions};
use serde_json::{Value, json};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::import::{Batch, LineOutcome, Rules, numbered_lines, parse_offer};
use super::plans;
use crate::serving::ServerContext;

/// The limits for an uploaded file: as many rows as one import accepts, and 2 KiB per row.
const BOUNDS: FileBounds = FileBounds { rows: IMPORT_LINES_MAX, bytes: 16 << 20 };

/// How long a request waits while other files are being read.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(2);

static PREVIEW_PERMITS: Semaphore = Semaphore::const_new(1);

/// Reads a file, and checks each row with a dry run of the import.
pub(crate) async fn preview(
    context: &ServerContext,
    query: Option<&str>,
    body: &[u8],
) -> ApiResult {
    let now = Timestamp::from_millisecond(context.service.now().0.cast_signed())
        .unwrap_or(Timestamp::MAX);
    let mut options = parse_query(query, context.service.declared_channels(), now)?;

    let Ok(Ok(permit)) = timeout(QUEUE_TIMEOUT, PREVIEW_PERMITS.acquire()).await else {
        return Err(Problem::overloaded("other files are being read; try again"));
    };
    let permit = Arc::new(permit);

    if let Some(plan) = options.plan() {
        options.planned = plans::read_all(context, plan).await?;
    }

    let (mut sheet, mut batch) = read_on_thread(body, options.clone(), permit.clone()).await?;
    options.existing = existing(context, &sheet.lookups).await?;
    if !options.existing.is_empty() {
        drop((sheet, batch));
        (sheet, batch) = read_on_thread(body, options.clone(), permit.clone()).await?;
    }

    dry_run(context, &mut sheet, batch, now).await?;
    let conflicts = sheet.conflicts();
    if !conflicts.is_empty() {
        sheet.keep_literal_terms(&existing(context, &conflicts).await?);
        let batch = batch_of(&mut sheet, &options);
        dry_run(context, &mut sheet, batch, now).await?;
    }

    sheet.find_leftovers(&options, false);
    let related = existing(context, &sheet.related_ids(&options)).await?;
    sheet.find_questions(&options, &related, false);
    Ok(Reply::json(200, &sheet))
}

/// Checks the `batch` of the sheet's pending rows, and records the result in each.
async fn dry_run(
    context: &ServerContext,
    sheet: &mut Sheet,
    mut batch: Batch,
    now: Timestamp,
) -> Result<(), Problem> {
    let results = batch.run(context, true, None).await?;
    let offered = sheet.rows.iter_mut().filter(|row| row.is_pending());
    for ((row, (result, relations)), id) in offered.zip(results).zip(batch.ids()) {
        row.live = relations.live;
        match result {
            Ok(LineOutcome::Exists) => row.outcome = Outcome::Exists,
            Ok(LineOutcome::Past) => row.outcome = Outcome::Past,
            Ok(LineOutcome::Removed) => row.outcome = Outcome::Removed,
            Ok(LineOutcome::Ended) => row.outcome = Outcome::Ended,
            Ok(LineOutcome::Changed(changes)) => {
                row.record(Outcome::Changed, changes.into_iter().map(Change::from).collect(), now);
            }
            Ok(_) => row.record(Outcome::Valid, Vec::new(), now),
            // This error is a failure of the node, so fail the whole request. If the row were
            // reported as refused, the user might skip a valid row.
            Err(problem) if problem.status() >= 429 => return Err(problem),
            Err(problem) => row.refuse(problem.code(), problem.detail()),
        }

        row.relate(id.as_str(), relations.overlaps);
        row.plan = relations.plan;
        row.pool_warnings = relations.pool_warnings;
    }
    Ok(())
}

/// Reads the file on a blocking thread. The thread holds the permit until it finishes, because it
/// keeps running even if the client disconnects.
async fn read_on_thread(
    file: &[u8],
    options: SheetOptions,
    permit: Arc<SemaphorePermit<'static>>,
) -> Result<(Sheet, Batch), Problem> {
    let file = file.to_vec();
    let read = tokio::task::spawn_blocking(move || (read(&file, &options), permit)).await;
    let (read, _permit) =
        read.map_err(|error| Problem::internal(format!("cannot read the file: {error}")))?;
    Ok(read?)
}

/// Looks up the promotions that the rows depend on.
async fn existing(
    context: &ServerContext,
    ids: &BTreeSet<String>,
) -> Result<HashMap<String, Value>, Problem> {
    let ids: Vec<PromotionId> = ids.iter().filter_map(|id| id.parse().ok()).collect();
    let mut existing = HashMap::new();
    for found in context.service.find_by_id(&ids).await {
        if let Some(known) = found? {
            let mut view = json!(TermsJson::from(&*known.terms));
            view["created_at"] = json!(Time(known.created_at));
            view["version"] = known.version.into();
            view["state"] = known.state(context.service.now()).as_str().into();
            existing.insert(known.id.to_string(), view);
        }
    }
    Ok(existing)
}

fn parse_query(
    query: Option<&str>,
    channels: Vec<Channel>,
    now: Timestamp,
) -> Result<SheetOptions, Problem> {
    let repeated = ["column", "ignore_column", "ignore_note", "where"];
    let mut query = Query::parse_with_repeats(query, &repeated)?;

    let currency = query
        .take("currency")
        .map(|text| currency::code(&text))
        .transpose()
        .map_err(|error| Problem::invalid("currency", &error.to_string()))?;

    let id_from = query.take("id_from").unwrap_or_default();
    let options = SheetOptions {
        time_zone: take_zone(&mut query)?,
        saved: take_built_in(&mut query, currency.is_some())?,
        currency,
        sheet: query.take("sheet"),
        mapping: Mapping {
            columns: query.take_all("column"),
            ignore_columns: query.take_all("ignore_column"),
            ignore_notes: query.take_all("ignore_note"),
            filters: query.take_all("where"),
            id_from: id_from.split_terminator(',').map(str::to_owned).collect(),
            slots: take_parsed(&mut query, "slots")?,
            current_stock: query.take_flag("current_stock")?,
            date_order: take_parsed(&mut query, "date_order")?,
            decimal_mark: take_parsed(&mut query, "decimal_mark")?,
            encoding: query.take("encoding"),
            plan: plans::take_plan(&mut query)?,
            ..Mapping::default()
        },
        accept_suggestions: query.take_flag("accept_suggestions")?,
        strict: query.take_flag("strict")?,
        update: query.take_flag("update")?,
        now,
        existing: HashMap::new(),
        planned: Planned::new(),
        bounds: BOUNDS,
        channels: Some(channels),
    };

    query.finish()?;
    Ok(options)
}

fn take_parsed<T: FromStr<Err = String>>(
    query: &mut Query<'_>,
    name: &'static str,
) -> Result<Option<T>, Problem> {
    query
        .take(name)
        .map(|text| text.parse())
        .transpose()
        .map_err(|reason: String| Problem::invalid(name, &reason))
}

/// Takes the `mapping` parameter, which names a built-in mapping.
fn take_built_in(query: &mut Query<'_>, has_currency: bool) -> Result<Mapping, Problem> {
    match query.take("mapping").map(|name| Mapping::built_in(&name)) {
        None => Ok(Mapping::default()),
        Some(None) => Err(Problem::invalid("mapping", "is not shopify or woocommerce")),
        Some(Some(mapping)) if has_currency => Ok(mapping),
        Some(Some(_)) => {
            let reason = "is required, because a shop's export does not state it";
            Err(Problem::invalid("currency", reason))
        }
    }
}

/// Takes the `time_zone` parameter. Spaces are converted to `+`, because URL decoding turns an
/// unescaped `+` into a space. No time zone contains a real space.
pub(crate) fn take_zone(query: &mut Query<'_>) -> Result<Option<jiff::tz::TimeZone>, Problem> {
    query
        .take("time_zone")
        .map(|text| time::zone(&text.replace(' ', "+")))
        .transpose()
        .map_err(|reason| Problem::invalid("time_zone", &reason))
}

/// Reads the rows, and builds the promotion to create for each row that has no problem.
fn read(file: &[u8], options: &SheetOptions) -> Result<(Sheet, Batch), SheetError> {
    let declared = options.channels.clone().unwrap_or_default();
    let mut sheet = match sheets::read(file, options)? {
        Content::Sheet(sheet) => *sheet,
        Content::Lines(lines) => {
            BOUNDS.check_rows(numbered_lines(&lines).count())?;
            Sheet {
                rows: numbered_lines(&lines).map(|line| row_of_line(line, &declared)).collect(),
                current_stock: options.mapping.current_stock,
                ..Sheet::default()
            }
        }
    };

    sheet.extend_pools(options, false);
    let batch = batch_of(&mut sheet, options);
    Ok((sheet, batch))
}

/// The promotions of the pending rows. Refuses a row whose promotion is not valid.
fn batch_of(sheet: &mut Sheet, options: &SheetOptions) -> Batch {
    let declared = options.channels.clone().unwrap_or_default();
    let mut batch = Batch::new(Rules {
        update: options.updates(),
        plan: options.plan().cloned(),
        current_stock: sheet.current_stock,
        match_sku_and_start: sheet.is_identified_by_sku_and_start,
    });

    for row in sheet.rows.iter_mut().filter(|row| row.is_pending()) {
        let line = json!(row.promotion).to_string();
        if let Err(problem) = batch.push(line.as_bytes(), &declared) {
            row.refuse(problem.code(), problem.detail());
        }
    }
    batch
}

fn row_of_line((at, line): (u64, &[u8]), declared: &dyn DeclaredChannels) -> Row {
    let promotion: Value = serde_json::from_slice(line).unwrap_or_default();
    let mut row = Row {
        number: at as u32 + 1,
        promotion_id: promotion["promotion_id"].as_str().map(str::to_owned),
        ..Row::default()
    };
    match parse_offer(line, declared) {
        Ok(_) => row.promotion = Some(promotion),
        Err(problem) => row.refuse(problem.code(), problem.detail()),
    }
    row
}
