//! `qiang promo import`: creates promotions from a spreadsheet or from JSON.
//!
//! Invariant: nothing from a spreadsheet is created before all its rows have been checked and
//! shown. Without `--skip-bad`, one refused row holds back all of them. JSON lines are independent
//! of each other.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::PathBuf;

use clap::Args;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use super::import_report::{explain, print_left_out, print_table};
use super::lines::{self, LineResult, Tally};
use crate::cli::output::Output;
use crate::cli::values::Prompt;
use crate::client::Client;
use crate::program::Failure;
use crate::program::terminal::{print_stderr, printable};
use crate::sheets::cell::{money, time};
use crate::sheets::file::{FileBounds, has_json_lines};
use crate::sheets::warnings::Warning;
use crate::sheets::{
    self, Assignment, Content, Mapping, Outcome, Row, Sheet, SheetError, SheetOptions,
};

/// The maximum size of a file that is read into memory. Only JSON lines can be longer.
const FILE_BYTES_MAX: usize = 64 << 20;

/// The preview keeps all rows in memory.
const BOUNDS: FileBounds = FileBounds {
    rows: 100_000,
    bytes: 256 << 20,
};

/// The arguments of `promo import`.
#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// XLSX or CSV with one promotion per row, or JSON as for `POST /v1/promotions`; - for stdin
    file: PathBuf,
    /// Time zone for times that do not name one, such as Asia/Shanghai or +08:00
    #[arg(long, value_name = "ZONE", value_parser = time::zone, allow_hyphen_values = true)]
    time_zone: Option<TimeZone>,
    /// Currency for prices that do not name one (default: CNY)
    #[arg(long, value_name = "CODE", value_parser = money::currency)]
    currency: Option<String>,
    /// The sheet to import, if a workbook has several with promotions
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    /// Read a column as a field, such as quantity=促销库存 or quantity=C; can be repeated
    ///
    /// COLUMN is a heading or a column letter. The fields are `promotion_id`, `title`, `quantity`,
    /// `starts_at`, `start_date`, `ends_at`, `end_date`, `time_zone`, `per_pin`, `per_order`,
    /// `per_ip`, `unpaid_per_pin`, `ipv6_prefix`, `original_price`, `promotion_price`, `currency`,
    /// `sku_ids`, `channels`, `payment_timeout`, `rate_attempts`, `rate_window`, `kind`,
    /// `waiting_list`, `draw_at`, `pools`, `per_key`, `limit_period`, `unpaid_counts_cancels`,
    /// `rate_per_pin` and `rate_per_ip`.
    ///
    /// A field can state the unit of the column: `promotion_price(cents)=D`, `quantity(万)=B`,
    /// `starts_at(UTC)=E`. Words in the heading that are not understood are then disregarded.
    #[arg(long = "column", value_name = "FIELD=COLUMN", value_parser = Assignment::parse)]
    columns: Vec<Assignment>,
    /// Leave out the column with this heading or letter; can be repeated
    #[arg(long = "ignore-column", value_name = "COLUMN")]
    ignored_columns: Vec<String>,
    /// Disregard the title or footnote in this cell, such as A1; can be repeated
    #[arg(long = "ignore-note", value_name = "CELL")]
    ignored_notes: Vec<String>,
    /// Create the valid rows even if others are refused, and exit with 0
    #[arg(long)]
    skip_bad: bool,
    /// Show the preview without changing anything
    #[arg(long)]
    dry_run: bool,
}

/// Imports a file of any supported type.
pub(super) async fn run(
    args: &ImportArgs,
    prompt: Prompt,
    client: &Client,
    out: &mut Output,
) -> Result<(), Failure> {
    let unreadable = |error| Failure::Usage(format!("cannot read {}: {error}", args.name()));
    let (start, rest) = args.open().map_err(unreadable)?;
    out.outlive_reader();
    let tally = if start.len() > FILE_BYTES_MAX {
        if !has_json_lines(&start) {
            let size = format!("more than {} MiB", FILE_BYTES_MAX >> 20);
            return Err(args.refusal(&SheetError::TooLarge(size)));
        }
        let whole = BufReader::new(start.as_slice().chain(rest));
        lines::import(whole, args.dry_run, client, out).await?
    } else {
        match read_file(&start, &args.options(), client).await {
            Ok(Content::Sheet(sheet)) => import_sheet(*sheet, args, prompt, client, out).await?,
            Ok(Content::Lines(text)) => {
                if prompt.has_person() && !args.dry_run {
                    confirm_warnings(&text, prompt)?;
                }
                lines::import(text.as_slice(), args.dry_run, client, out).await?
            }
            Err(error @ SheetError::Empty) => {
                print_stderr(format_args!("{}: {error}", args.name()));
                Tally::default()
            }
            Err(error) => return Err(args.refusal(&error)),
        }
    };
    tally.end(args.dry_run, args.skip_bad)
}

/// Reads a file. If it names channels, it is read again with those that the cluster declares.
async fn read_file(
    file: &[u8],
    options: &SheetOptions,
    client: &Client,
) -> Result<Content, SheetError> {
    let content = sheets::read(file, options)?;
    if !matches!(&content, Content::Sheet(sheet) if sheet.rows.iter().any(Row::names_channels)) {
        return Ok(content);
    }
    // Not every role may read the configuration. The node then checks the names in its dry run.
    let config = client.get("/v1/config").await;
    let config = config.and_then(|config| config.json()).ok();
    let channels = config.map(|config| {
        let names = config["channels"].as_array().into_iter().flatten();
        names
            .filter_map(|name| name.as_str()?.parse().ok())
            .collect()
    });
    if channels == options.channels {
        return Ok(content);
    }
    let options = options.clone();
    sheets::read(
        file,
        &SheetOptions {
            channels,
            ..options
        },
    )
}

impl ImportArgs {
    fn is_stdin(&self) -> bool {
        self.file.as_os_str() == "-"
    }

    fn name(&self) -> String {
        if self.is_stdin() {
            "stdin".to_owned()
        } else {
            self.file.display().to_string()
        }
    }

    /// Reads up to one byte more than [`FILE_BYTES_MAX`]. Also returns a reader for the rest.
    fn open(&self) -> io::Result<(Vec<u8>, Box<dyn Read>)> {
        let mut file: Box<dyn Read> = if self.is_stdin() {
            Box::new(io::stdin())
        } else {
            Box::new(File::open(&self.file)?)
        };
        let mut start = Vec::new();
        file.by_ref()
            .take(FILE_BYTES_MAX as u64 + 1)
            .read_to_end(&mut start)?;
        Ok((start, file))
    }

    fn options(&self) -> SheetOptions {
        SheetOptions {
            time_zone: self.time_zone.clone(),
            currency: self.currency.clone(),
            sheet: self.sheet.clone(),
            channels: Some(Vec::new()),
            mapping: Mapping {
                columns: self.columns.clone(),
                ignored_columns: self.ignored_columns.clone(),
                ignored_notes: self.ignored_notes.clone(),
            },
            bounds: BOUNDS,
        }
    }

    fn refusal(&self, error: &SheetError) -> Failure {
        Failure::Usage(explain(&self.name(), error))
    }
}

async fn import_sheet(
    mut sheet: Sheet,
    args: &ImportArgs,
    prompt: Prompt,
    client: &Client,
    out: &mut Output,
) -> Result<Tally, Failure> {
    let mut tally = send(&mut sheet.rows, true, client).await?;
    // Print the table only if the cluster checked every row. Rows that failed with a server error
    // would wrongly appear as refused.
    if !out.is_json() && tally.failed == 0 {
        let zone = args.time_zone.clone().unwrap_or_else(TimeZone::system);
        print_table(&sheet.rows, &zone, out)?;
    }
    print_left_out(&sheet);
    let is_held_back = tally.failed > 0 || tally.refused > 0 && !args.skip_bad;
    if !args.dry_run && is_held_back {
        // The preview may have been redirected to a file, or have scrolled off the screen.
        if let Some(first) = sheet.rows.iter().find_map(|row| row.problems.first()) {
            print_stderr(format_args!(
                "the first problem: {}",
                printable(&first.detail)
            ));
        }
        if tally.failed == 0 {
            print_stderr("nothing is created: correct the refused rows, or add --skip-bad");
        }
        tally.created = 0;
    } else if !args.dry_run && tally.created > 0 {
        if prompt.has_person() {
            prompt.confirm(&format!(
                "Create {} of {}?",
                tally.created,
                sheet.rows.len()
            ))?;
        }
        tally = send(&mut sheet.rows, false, client).await?;
    }
    if out.is_json() {
        sheet
            .rows
            .iter()
            .try_for_each(|row| out.json_line(&json!(row).to_string()))?;
    }
    Ok(tally)
}

/// Sends the valid rows and records the node's result in each. The tally counts all rows.
async fn send(rows: &mut [Row], dry_run: bool, client: &Client) -> Result<Tally, Failure> {
    let count = |outcome| rows.iter().filter(|row| row.outcome == outcome).count() as u64;
    let (there_already, refused) = (count(Outcome::Exists), count(Outcome::Refused));
    let valid: Vec<&mut Row> = rows
        .iter_mut()
        .filter(|row| row.outcome == Outcome::Valid)
        .collect();
    let promotions = valid.iter().filter_map(|row| row.promotion.as_ref());
    let text = promotions
        .map(Value::to_string)
        .collect::<Vec<_>>()
        .join("\n");
    let mut valid = valid.into_iter();
    let note = |result: &LineResult, _: &str| {
        let surplus =
            || Failure::Server(format!("{} sent more results than rows", client.server()));
        let row = valid.next().ok_or_else(surplus)?;
        match result.outcome.as_deref() {
            Some("valid") => row.warn(Timestamp::now()),
            Some("exists") => row.outcome = Outcome::Exists,
            Some(_) => row.outcome = Outcome::Created,
            None => {
                let detail = result.detail.as_deref().unwrap_or_default();
                row.refuse(result.code.as_deref().unwrap_or_default(), detail);
                // The preview showed this row as valid, so the refusal must be reported here.
                if !dry_run {
                    print_stderr(format_args!("row {}: {}", row.number, printable(detail)));
                }
            }
        }
        Ok(())
    };
    let mut tally = lines::send(text.as_bytes(), dry_run, client, note).await?;
    tally.there_already += there_already;
    tally.refused += refused;
    Ok(tally)
}

/// JSON lines have no preview, so a person is asked to confirm only if there are warnings.
fn confirm_warnings(text: &[u8], prompt: Prompt) -> Result<(), Failure> {
    let mut counts: BTreeMap<Warning, usize> = BTreeMap::new();
    let lines = text.split(|byte| *byte == b'\n');
    for promotion in lines.filter_map(|line| serde_json::from_slice(line).ok()) {
        for warning in Warning::all_of(&promotion, Timestamp::now()) {
            *counts.entry(warning).or_default() += 1;
        }
    }
    for (warning, count) in &counts {
        print_stderr(format_args!(
            "warning, {count} ×: a promotion {}",
            warning.words()
        ));
    }
    if counts.is_empty() {
        Ok(())
    } else {
        prompt.confirm("Go ahead?")
    }
}
