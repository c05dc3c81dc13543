//! `qiang promo import`: creates or updates promotions from a spreadsheet or from JSON.
//!
//! Invariant: all rows of a spreadsheet are checked and shown before any promotion is created. If a
//! row is refused, no row is imported, unless `--skip-bad` is given. JSON lines are independent.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::PathBuf;

use clap::Args;
use futures::{StreamExt, stream};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use qiang_api::reply::plan_view::PlanAction;
use qiang_consumers::client::Client;
use qiang_consumers::client::url::url_encode;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{print_stderr, printable};
use qiang_engine::PromotionId;
use qiang_engine::promotion::Channel;
use qiang_sheets as sheets;
use qiang_sheets::cell::{currency, time};
use qiang_sheets::file::{FileBounds, has_json_lines};
use qiang_sheets::plan::Planned;
use qiang_sheets::{Content, Mapping, Row, Sheet, SheetError, SheetOptions};
use serde::Deserialize;
use serde_json::{Value, json};

use super::import_report::{
    explain, print_advice, print_left_out, print_missed_terms, print_plan_notes, print_table,
};
use super::lines::{self, LineResult, Mode, Tally};
use super::mapping::MappingArgs;
use super::plan::{self, LeftoverArgs};
use super::questions::Answers;
use super::{lines_review, mapping_step, parts, questions};
use crate::cli::Session;
use crate::cli::output::Output;
use crate::cli::values::Prompt;

/// The maximum size of a file that is read into memory. Only an NDJSON file may be larger.
const FILE_BYTES_MAX: usize = 64 << 20;

/// The preview keeps all rows in memory.
const BOUNDS: FileBounds = FileBounds { rows: 100_000, bytes: 256 << 20 };

/// The most ids that the list of promotions takes.
const LOOKUP_IDS_MAX: usize = 100;

/// The size of one lookup's query. A proxy may refuse a request line above 8 KiB.
const LOOKUP_BYTES_MAX: usize = 7 << 10;

/// The most lookups in flight.
const LOOKUPS_AT_ONCE: usize = 8;

/// The arguments of `promo import`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct ImportArgs {
    /// XLSX or CSV with one promotion per row, or JSON as for `POST /v1/promotions`; - for stdin
    file: PathBuf,
    /// Time zone for times that do not name one, such as Asia/Shanghai or +08:00
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    #[arg(value_parser = |text: &str| time::zone(text).map(|_| text.to_owned()))]
    time_zone: Option<String>,
    /// Currency for prices that do not name one; it never changes the currency of a promotion
    #[arg(long, value_name = "CODE", value_parser = currency::code)]
    currency: Option<String>,
    /// The sheet to import, if a workbook has several with promotions
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    #[command(flatten)]
    mapping: MappingArgs,
    /// Update the promotions that exist, even over edits by hand; for a spreadsheet, use --plan
    ///
    /// The stock changes by the difference to the quantity that was imported before. An empty cell
    /// removes its term, and a term without a column stays as it is.
    #[arg(long)]
    update: bool,
    #[command(flatten)]
    leftovers: LeftoverArgs,
    /// Refuse rows with a column, note, comment or sheet that is not read, even with --yes
    ///
    /// In a plan, also refuse rows without a SKU, with two SKUs in one, or with a doubtful night.
    #[arg(long)]
    strict: bool,
    /// Create the valid rows even if others are refused, and exit with 0
    #[arg(long)]
    skip_bad: bool,
    /// Show the preview without changing anything
    #[arg(long)]
    dry_run: bool,
}

/// Imports a file of any supported type.
pub(super) async fn run(args: &ImportArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, prompt, out } = session;
    let unreadable = |error| Failure::Usage(format!("cannot read {}: {error}", args.name()));
    let (start, rest) = args.open().map_err(unreadable)?;

    let mut options = args.options()?;
    let has_filter = options.mapping.filters.len() + options.saved.filters.len() > 0;
    if options.plan().is_none() && (args.leftovers.prune || args.leftovers.keep && !has_filter) {
        return Err(Failure::Usage("--prune and --keep need --plan NAME".to_owned()));
    }

    let mode = Mode {
        dry_run: args.dry_run,
        update: options.updates(),
        plan: None,
        current_stock: options.mapping.current_stock,
        match_sku_and_start: false,
    };

    out.outlive_reader();
    let tally = if start.len() > FILE_BYTES_MAX {
        let builds_ids = options.mapping.id_from.len() + options.saved.id_from.len() > 0;
        if !has_json_lines(&start) || has_filter || builds_ids || options.plan().is_some() {
            let size = format!("more than {} MiB", FILE_BYTES_MAX >> 20);
            return Err(args.refusal(&SheetError::TooLarge(size)));
        }

        // A pipe cannot be read twice, so only its start is reviewed.
        if args.file.is_file() {
            let open = || Ok(BufReader::new(File::open(&args.file).map_err(unreadable)?));
            lines_review::run(open, &options, mode, *prompt, client).await?;
        } else {
            lines_review::run(|| Ok(start.as_slice()), &options, mode, *prompt, client).await?;
        }

        let whole = BufReader::new(start.as_slice().chain(rest));
        lines::import(whole, mode, client, out).await?
    } else {
        if prompt.has_person() && !out.is_json() {
            mapping_step::run(&start, &mut options, out)?;
        }
        read_plan_and_time(&mut options, client).await?;

        match read_file(&start, &options, client).await? {
            Ok(Content::Sheet(sheet)) => {
                import_sheet(*sheet, &start, &options, args, *prompt, client, out).await?
            }
            Ok(Content::Lines(text)) => {
                lines_review::run(|| Ok(text.as_slice()), &options, mode, *prompt, client).await?;
                lines::import(text.as_slice(), mode, client, out).await?
            }
            Err(error @ SheetError::Empty) => {
                print_stderr(format_args!("{}: {error}", args.name()));
                Tally::default()
            }
            Err(error) => return Err(args.refusal(&error)),
        }
    };

    tally.end(mode, args.skip_bad)
}

/// Brings the options up to date for a preview.
async fn read_plan_and_time(options: &mut SheetOptions, client: &Client) -> Result<(), Failure> {
    options.now = Timestamp::now();
    if let Some(name) = options.plan() {
        options.planned = plan::read(name, client).await?;
    }
    Ok(())
}

/// Parses a file. Some rows depend on the cluster's channels or on existing promotions. If the file
/// has such rows, fetches that data and parses the file again.
async fn read_file(
    file: &[u8],
    options: &SheetOptions,
    client: &Client,
) -> Result<Result<Content, SheetError>, Failure> {
    let content = sheets::read(file, options);
    let Ok(Content::Sheet(sheet)) = &content else {
        return Ok(content);
    };

    let mut completed_options = options.clone();
    completed_options.existing = existing(&sheet.lookups, client).await?;
    if sheet.rows.iter().any(names_channels) {
        completed_options.channels = declared_channels(client).await;
    }

    if completed_options.existing.is_empty() && completed_options.channels == options.channels {
        return Ok(content);
    }
    Ok(sheets::read(file, &completed_options))
}

/// The cluster's channels. `None` if the configuration cannot be read, for example because the
/// token's role forbids it. The node then checks the channel names in its dry run.
async fn declared_channels(client: &Client) -> Option<Vec<Channel>> {
    let config: Value = client.get("/v1/config").await.ok()?.json().ok()?;
    let names = config["channels"].as_array().into_iter().flatten();
    Some(names.filter_map(|name| name.as_str()?.parse().ok()).collect())
}

/// Fetches those of the promotions that exist. A missed one could be created a second time, so any
/// other failure ends the import.
pub(super) async fn existing(
    ids: &BTreeSet<String>,
    client: &Client,
) -> Result<HashMap<String, Value>, Failure> {
    let parameters: Vec<String> = ids
        .iter()
        .filter(|id| id.parse::<PromotionId>().is_ok())
        .map(|id| format!("promotion_id={}", url_encode(id)))
        .collect();
    let longest = parameters.iter().map(String::len).max().unwrap_or_default();
    let batches = parameters.chunks(LOOKUP_IDS_MAX.min(LOOKUP_BYTES_MAX / (longest + 1)));
    let mut results = stream::iter(batches)
        .map(|batch| list_all(batch.join("&"), client))
        .buffer_unordered(LOOKUPS_AT_ONCE);

    let mut existing = HashMap::new();
    while let Some(promotions) = results.next().await {
        for promotion in promotions? {
            let id = promotion["promotion_id"].as_str().unwrap_or_default().to_owned();
            existing.insert(id, promotion);
        }
    }
    Ok(existing)
}

/// The promotions that match a query. Large promotions need several pages.
async fn list_all(query: String, client: &Client) -> Result<Vec<Value>, Failure> {
    #[derive(Deserialize)]
    struct Page {
        promotions: Vec<Value>,
        next: Option<String>,
    }

    let mut promotions = Vec::new();
    let mut path = format!("/v1/promotions?{query}");
    loop {
        let page: Page = client.get(&path).await?.read()?;
        promotions.extend(page.promotions);

        let Some(next) = page.next else {
            return Ok(promotions);
        };
        path = format!("/v1/promotions?{query}&after={}", url_encode(&next));
    }
}

/// Whether a row has a cell with channels, valid or not.
fn names_channels(row: &Row) -> bool {
    row.promotion.as_ref().is_some_and(|promotion| promotion.get("channels").is_some())
        || row.problems.iter().any(|problem| problem.code == "unknown_channel")
}

impl ImportArgs {
    fn is_stdin(&self) -> bool {
        self.file.as_os_str() == "-"
    }

    fn name(&self) -> String {
        if self.is_stdin() { "stdin".to_owned() } else { self.file.display().to_string() }
    }

    /// Reads up to one byte more than [`FILE_BYTES_MAX`]. Also returns a reader for the rest.
    fn open(&self) -> io::Result<(Vec<u8>, Box<dyn Read>)> {
        let mut file: Box<dyn Read> =
            if self.is_stdin() { Box::new(io::stdin()) } else { Box::new(File::open(&self.file)?) };
        let mut start = Vec::new();
        file.by_ref().take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut start)?;
        Ok((start, file))
    }

    fn options(&self) -> Result<SheetOptions, Failure> {
        let saved = self.mapping.load(self.currency.is_some())?;
        let invalid = |reason: String| Failure::Usage(format!("--mapping: {reason}"));
        let zone = self.time_zone.as_ref().or(saved.time_zone.as_ref());
        let currency = self
            .currency
            .as_ref()
            .or(saved.currency.as_ref())
            .map(|text| currency::code(text))
            .transpose();

        Ok(SheetOptions {
            time_zone: zone.map(|text| time::zone(text)).transpose().map_err(invalid)?,
            currency: currency.map_err(|error| invalid(format!("currency: {error}")))?,
            sheet: self.sheet.clone(),
            channels: Some(Vec::new()),
            mapping: self.mapping.flags(),
            saved,
            accept_suggestions: self.mapping.accept_suggestions,
            strict: self.strict,
            update: self.update,
            now: Timestamp::now(),
            existing: HashMap::new(),
            planned: Planned::new(),
            bounds: BOUNDS,
        })
    }

    /// Saves the mapping of a sheet if `--save-mapping` asks for it.
    fn save_mapping(&self, mut mapping: Mapping) -> Result<(), Failure> {
        mapping.time_zone = self.time_zone.clone().or(mapping.time_zone);
        mapping.currency = self.currency.clone().or(mapping.currency);
        self.mapping.save(&mapping)
    }

    fn refusal(&self, error: &SheetError) -> Failure {
        Failure::Usage(explain(&self.name(), error))
    }
}

/// The dry run of a sheet's rows.
fn preview_mode<'a>(sheet: &Sheet, options: &'a SheetOptions) -> Mode<'a> {
    Mode {
        dry_run: true,
        update: options.updates(),
        plan: options.plan(),
        current_stock: sheet.current_stock,
        match_sku_and_start: sheet.is_identified_by_sku_and_start,
    }
}

/// Finds the outcome of each row, the leftovers and the questions. Changes nothing.
async fn preview_sheet(
    sheet: &mut Sheet,
    options: &SheetOptions,
    leftovers: LeftoverArgs,
    client: &Client,
) -> Result<Tally, Failure> {
    let mode = preview_mode(sheet, options);

    sheet.extend_pools(options, leftovers.prune);
    let mut tally = send(&mut sheet.rows, mode, client).await?;
    let conflicts = sheet.conflicts();
    if tally.failed == 0 && !conflicts.is_empty() {
        sheet.keep_literal_terms(&existing(&conflicts, client).await?);
        tally = send(&mut sheet.rows, mode, client).await?;
    }

    sheet.find_leftovers(options, leftovers.keep);
    if tally.failed == 0 {
        let related = existing(&sheet.related_ids(options), client).await?;
        sheet.find_questions(options, &related, leftovers.prune);
    }
    Ok(tally)
}

async fn import_sheet(
    mut sheet: Sheet,
    file: &[u8],
    options: &SheetOptions,
    args: &ImportArgs,
    prompt: Prompt,
    client: &Client,
    out: &mut Output,
) -> Result<Tally, Failure> {
    let preview = preview_mode(&sheet, options);
    let mut tally = preview_sheet(&mut sheet, options, args.leftovers, client).await?;

    let zone = &options.time_zone.clone().unwrap_or_else(TimeZone::system);
    print_preview(&sheet, &tally, preview, zone, prompt, out)?;

    let plan = if tally.failed == 0 { sheet.plan.as_ref() } else { None };
    let choice = plan.map_or(Ok(()), |plan| args.leftovers.review(plan, zone));
    let has_problems = tally.failed > 0 || tally.refused > 0 && !args.skip_bad;
    let is_held_back = has_problems || choice.is_err();
    let sends = !args.dry_run && !is_held_back;

    let answers = Answers { yes: prompt.yes && !args.dry_run, keep: args.leftovers.keep };
    questions::list(&sheet, answers, zone);

    if sends {
        let pruned = plan.map_or(0, |plan| args.leftovers.ids(plan, PlanAction::Prune).len());
        if questions::confirm(&sheet, &tally, pruned, answers, prompt)? {
            check_preview(&sheet, file, options, args, client).await?;
        }
    }

    // A saved mapping suppresses the warnings about content that this run did not read. So do not
    // save it if the import is refused.
    if !is_held_back {
        args.save_mapping(sheet.mapping)?;
    }

    if sends {
        // Pruning comes first, so that an interrupted import does not leave a slot on sale twice.
        if let Some(plan) = plan {
            args.leftovers.apply(plan, client).await?;
        }
        // The preview has given each row its final id.
        let mode = Mode { dry_run: false, match_sku_and_start: false, ..preview };
        tally = send(&mut sheet.rows, mode, client).await?;
    } else if !args.dry_run && has_problems {
        // The preview may have been redirected to a file, or have scrolled off the screen.
        if let Some(first) = sheet.rows.iter().find_map(|row| row.problems.first()) {
            let detail = printable(&first.detail);
            print_stderr(format_args!("the first problem: {detail}"));
        }
        if tally.failed == 0 {
            print_stderr("nothing is created: correct the refused rows, or add --skip-bad");
        }
        tally.created = 0;
        tally.updated = 0;
    }

    if out.is_json() {
        sheet.rows.iter().try_for_each(|row| out.json_line(&json!(row).to_string()))?;
    }
    if !has_problems {
        choice?;
    }
    Ok(tally)
}

/// Prints the rows with their warnings and advice.
fn print_preview(
    sheet: &Sheet,
    tally: &Tally,
    preview: Mode<'_>,
    zone: &TimeZone,
    prompt: Prompt,
    out: &mut Output,
) -> Result<(), Failure> {
    print_missed_terms(&sheet.layout);
    if let Some(guess) = sheet.guessed_encoding {
        print_stderr(format_args!("warning: {guess}"));
    }

    // Print the table only if the cluster checked every row. Rows that failed with a server error
    // would wrongly appear as refused.
    if !out.is_json() && tally.failed == 0 {
        print_table(&sheet.rows, zone, out)?;
    }

    print_left_out(sheet, prompt.has_person() && !out.is_json());
    print_advice(sheet);
    if preview.update && sheet.current_stock {
        print_stderr(
            "the quantity is read as the current stock: a changed one caps what remains, and a rise \
             adds only what exceeds the remaining and held units",
        );
    }
    print_plan_notes(&sheet.rows, zone, out.is_json());
    questions::warn(sheet);
    Ok(())
}

/// Previews the file again, and fails if that differs from what the user has `confirmed`. Staff may
/// have edited or created a sale while the prompt was open.
async fn check_preview(
    confirmed: &Sheet,
    file: &[u8],
    options: &SheetOptions,
    args: &ImportArgs,
    client: &Client,
) -> Result<(), Failure> {
    let mut options = options.clone();
    read_plan_and_time(&mut options, client).await?;

    let content = read_file(file, &options, client).await?.map_err(|error| args.refusal(&error))?;
    let Content::Sheet(mut current) = content else {
        unreachable!("the bytes decide whether a file is a sheet");
    };
    if preview_sheet(&mut current, &options, args.leftovers, client).await?.failed > 0 {
        return Err(unchecked());
    }
    questions::check_unchanged(confirmed, &current)
}

/// The failure of a dry run that has no result for some promotions.
pub(super) fn unchecked() -> Failure {
    let reason = "nothing is imported, because the cluster could not check every line: import the \
                  same file again";
    Failure::Server(reason.to_owned())
}

/// Sends the pending rows and records the node's result in each. The tally counts all rows.
pub(super) async fn send(
    rows: &mut [Row],
    mode: Mode<'_>,
    client: &Client,
) -> Result<Tally, Failure> {
    let mut tally = Tally::default();
    for row in rows.iter().filter(|row| !row.is_pending()) {
        tally.add(row.outcome);
    }
    for part in parts::split(rows, mode.dry_run) {
        let mut positions = part.rows.iter();
        let note = |result: &LineResult, text: &str| {
            if let Some(row) = positions.next().map(|at| &mut rows[*at]) {
                record(row, result, mode);
                if result.has_failed(text) {
                    tally.failed += 1;
                } else {
                    tally.add(row.outcome);
                }
            }
            Ok(())
        };
        lines::send(part.text.as_bytes(), mode, client, note).await?;
    }
    Ok(tally)
}

fn record(row: &mut Row, result: &LineResult, mode: Mode<'_>) {
    if mode.dry_run {
        row.live.clone_from(&result.live);
        row.pool_warnings.clone_from(&result.pool_warnings);
    }

    if let Some(outcome) = result.outcome {
        row.record(outcome, result.changes.clone(), Timestamp::now());
    } else {
        let detail = result.detail.as_deref().unwrap_or_default();
        row.refuse(result.code.as_deref().unwrap_or_default(), detail);
        // The preview showed this row as valid, so the refusal must be reported here.
        if !mode.dry_run {
            print_stderr(format_args!("row {}: {}", row.number, printable(detail)));
        }
    }
    if let Some(id) = &result.promotion_id {
        row.relate(id, result.overlaps.clone());
    }
    row.plan = result.plan.clone();
}
