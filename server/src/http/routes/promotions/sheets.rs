//! `POST /v1/sheets/preview`: reports what importing each row of a spreadsheet would do.
//!
//! Invariant: nothing is changed. One file is read at a time, within its bounds, on a thread that
//! serves no connection.

use std::time::Duration;

use jiff::Timestamp;
use qiang_engine::promotion::Channel;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::import::{LINES_MAX, numbered_lines, parse_offer};
use crate::api::reply::response::{ApiResult, Reply};
use crate::api::request::channels::DeclaredChannels;
use crate::api::request::query::Query;
use crate::api::{Problem, ServerContext};
use crate::service::import::{Imported, Offer};
use crate::sheets::cell::{money, time};
use crate::sheets::file::FileBounds;
use crate::sheets::{
    self, Assignment, Content, Mapping, Row, RowProblem, Sheet, SheetError, SheetOptions,
};

/// The limits for an uploaded file: as many rows as one import accepts, and 2 KiB per row.
const BOUNDS: FileBounds = FileBounds {
    rows: LINES_MAX,
    bytes: 16 << 20,
};

/// How long a request waits while other files are being read.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(2);

static PREVIEW_PERMITS: Semaphore = Semaphore::const_new(1);

/// Reads a file, and checks each row with a dry run of the import.
pub(crate) async fn preview(
    context: &ServerContext,
    query: Option<&str>,
    body: &[u8],
) -> ApiResult {
    let options = parse_query(query, context.service.declared_channels())?;
    let permit = timeout(QUEUE_TIMEOUT, PREVIEW_PERMITS.acquire()).await;
    let permit =
        permit.map_err(|_| Problem::overloaded("other files are being read; try again"))?;
    let file = body.to_vec();
    // The thread holds the permit, because it keeps running if the client disconnects.
    let read = tokio::task::spawn_blocking(move || (read(&file, &options), permit)).await;
    let (read, _permit) =
        read.map_err(|error| Problem::internal(format!("cannot read the file: {error}")))?;
    let (mut sheet, offers) = read?;
    let outcomes = context.service.import_dry_run(&offers).await;
    let now = Timestamp::from_millisecond(context.service.now().0.cast_signed())
        .unwrap_or(Timestamp::MAX);
    let offered = sheet.rows.iter_mut().filter(|row| row.problems.is_empty());
    for (row, outcome) in offered.zip(outcomes) {
        match outcome.map_err(Problem::from) {
            Ok(Imported::Exists) => row.outcome = sheets::Outcome::Exists,
            Ok(_) => row.warn(now),
            // This error is a failure of the node, so fail the whole request. If the row were
            // reported as refused, the user might skip a valid row.
            Err(problem) if problem.status() >= 429 => return Err(problem),
            Err(problem) => row.refuse(problem.code(), problem.detail()),
        }
    }
    Ok(Reply::json(200, &sheet))
}

fn parse_query(query: Option<&str>, channels: Vec<Channel>) -> Result<SheetOptions, Problem> {
    let mut query = Query::parse_with_repeats(query, &["column", "ignore_column", "ignore_note"])?;
    let currency = query.take("currency");
    let currency = currency.map(|text| money::currency(&text)).transpose();
    let options = SheetOptions {
        time_zone: take_zone(&mut query)?,
        currency: currency.map_err(|error| Problem::invalid("currency", &error.to_string()))?,
        sheet: query.take("sheet"),
        mapping: take_mapping(&mut query)?,
        bounds: BOUNDS,
        channels: Some(channels),
    };
    query.finish()?;
    Ok(options)
}

fn take_mapping(query: &mut Query<'_>) -> Result<Mapping, Problem> {
    let columns = query.take_all("column");
    let columns = columns.iter().map(|text| Assignment::parse(text));
    let columns = columns.collect::<Result<_, _>>();
    Ok(Mapping {
        columns: columns.map_err(|reason| Problem::invalid("column", &reason))?,
        ignored_columns: query.take_all("ignore_column"),
        ignored_notes: query.take_all("ignore_note"),
    })
}

/// Takes the `time_zone` parameter. A space in it is read as `+`, because an unescaped `+` is
/// decoded as a space and no time zone contains one.
pub(crate) fn take_zone(query: &mut Query<'_>) -> Result<Option<jiff::tz::TimeZone>, Problem> {
    let zone = query.take("time_zone");
    let zone = zone.map(|text| time::zone(&text.replace(' ', "+")));
    zone.transpose()
        .map_err(|reason| Problem::invalid("time_zone", &reason))
}

/// Reads the rows, and builds the promotion to create for each row that has no problem.
fn read(file: &[u8], options: &SheetOptions) -> Result<(Sheet, Vec<Offer>), SheetError> {
    let declared = options.channels.clone().unwrap_or_default();
    let mut sheet = match sheets::read(file, options)? {
        Content::Sheet(sheet) => *sheet,
        Content::Lines(lines) => {
            BOUNDS.check_rows(numbered_lines(&lines).count())?;
            Sheet {
                rows: numbered_lines(&lines)
                    .map(|line| row_of_line(line, &declared))
                    .collect(),
                ..Sheet::default()
            }
        }
    };
    let offer = |row: &mut Row| {
        let offer = parse_offer(row.promotion.as_ref()?.to_string().as_bytes(), &declared);
        offer
            .map_err(|problem| row.refuse(problem.code(), problem.detail()))
            .ok()
    };
    let offers = sheet.rows.iter_mut().filter_map(offer).collect();
    Ok((sheet, offers))
}

fn row_of_line((at, line): (u64, &[u8]), declared: &dyn DeclaredChannels) -> Row {
    let promotion: Value = serde_json::from_slice(line).unwrap_or_default();
    let id = promotion["promotion_id"].as_str().map(str::to_owned);
    let problem = parse_offer(line, declared).err();
    let problem = problem.map(|problem| RowProblem::of_row(problem.code(), problem.detail()));
    Row::new(at as u32 + 1, id, promotion, problem.into_iter().collect())
}

impl From<SheetError> for Problem {
    fn from(error: SheetError) -> Self {
        let title = "The file cannot be read";
        let detail = format!("the file cannot be imported: {error}");
        let problem = match &error {
            SheetError::Empty => Problem::new(400, "file_empty", title, detail),
            SheetError::OtherKind(_) => Problem::new(400, "file_of_other_kind", title, detail),
            SheetError::Damaged(_) => Problem::new(400, "file_damaged", title, detail),
            SheetError::TooLarge(_) => Problem::new(400, "file_too_large", title, detail),
            SheetError::HeadingsMissing { .. } => {
                Problem::new(400, "headings_missing", title, detail)
            }
            SheetError::HeadingTwice { .. } => Problem::new(400, "heading_twice", title, detail),
            SheetError::MappingNeeded(_) => Problem::new(400, "mapping_needed", title, detail),
            SheetError::InvalidMapping { parameter, reason } => Problem::invalid(parameter, reason),
            SheetError::ZoneNeeded { .. } => Problem::new(400, "time_zone_needed", title, detail),
            SheetError::SeveralSheets(names) | SheetError::NoSuchSheet(_, names) => {
                Problem::new(400, "sheet_needed", title, detail).with_sheets(names.clone())
            }
        };
        problem.with_layout(error.layout().cloned())
    }
}
