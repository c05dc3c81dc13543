//! `qiang promo import`: promotions from a spreadsheet, or from JSON.
//!
//! Invariant: of a spreadsheet nothing is created before all rows are looked at and shown, nor,
//! without `--skip-bad`, while one is refused. Lines of JSON stand each for itself.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::PathBuf;

use clap::Args;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use super::lines::{self, LineResult, Tally};
use super::shown::{self, start_and_end};
use crate::cli::output::Output;
use crate::cli::values::Prompt as Ask;
use crate::client::Client;
use crate::program::Failure;
use crate::program::terminal::{cell, print_stderr as tell, printable};
use crate::sheets::cell::{money, time};
use crate::sheets::file::{Bounds, has_json_lines};
use crate::sheets::warnings::Warning;
use crate::sheets::{self, Content, Error, Options, Outcome, Row, Sheet};

/// Bytes of a file that is read as a whole. Only lines of JSON can be longer.
const FILE_BYTES_MAX: usize = 64 << 20;

/// All rows are in memory for the preview.
const BOUNDS: Bounds = Bounds {
    rows: 100_000,
    bytes: 256 << 20,
};

/// What to import.
#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// XLSX or CSV with a promotion a row, or JSON as `POST /v1/promotions` takes it; - for stdin
    file: PathBuf,
    /// The zone of times that name none: Asia/Shanghai, or +08:00
    #[arg(long, value_name = "ZONE", value_parser = time::zone, allow_hyphen_values = true)]
    time_zone: Option<TimeZone>,
    /// The currency of prices that name none; without it CNY
    #[arg(long, value_name = "CODE", value_parser = money::currency)]
    currency: Option<String>,
    /// Which sheet of a workbook, where several have promotions
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    /// Create the good rows though others are refused, and exit with 0
    #[arg(long)]
    skip_bad: bool,
    /// Only say what would become of each row, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// Imports a file of any kind.
pub(super) async fn run(
    args: &ImportArgs,
    ask: Ask,
    client: &Client,
    out: &mut Output,
) -> Result<(), Failure> {
    let unreadable = |error| Failure::Usage(format!("cannot read {}: {error}", args.name()));
    let (start, rest) = args.open().map_err(unreadable)?;
    out.outlive_reader();
    let tally = if start.len() > FILE_BYTES_MAX {
        if !has_json_lines(&start) {
            let size = format!("more than {} MiB", FILE_BYTES_MAX >> 20);
            return Err(args.refusal(&Error::TooLarge(size)));
        }
        let whole = BufReader::new(start.as_slice().chain(rest));
        lines::import(whole, args.dry_run, client, out).await?
    } else {
        match sheets::read(&start, &args.options()) {
            Ok(Content::Sheet(sheet)) => import_sheet(sheet, args, ask, client, out).await?,
            Ok(Content::Lines(text)) => {
                if ask.has_person() && !args.dry_run {
                    ask_about_lines(&text, ask)?;
                }
                lines::import(text.as_slice(), args.dry_run, client, out).await?
            }
            Err(error @ Error::Empty) => {
                tell(format_args!("{}: {error}", args.name()));
                Tally::default()
            }
            Err(error) => return Err(args.refusal(&error)),
        }
    };
    tally.end(args.dry_run, args.skip_bad)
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

    /// The file up to a byte more than [`FILE_BYTES_MAX`], and the rest of it.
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

    fn options(&self) -> Options {
        Options {
            time_zone: self.time_zone.clone(),
            currency: self.currency.clone(),
            sheet: self.sheet.clone(),
            bounds: BOUNDS,
        }
    }

    fn refusal(&self, error: &Error) -> Failure {
        let advice = match error {
            Error::ZoneNeeded { .. } => {
                let now = jiff::Zoned::now();
                let offset = now.strftime("%:z").to_string();
                let own = now.time_zone().iana_name().unwrap_or(&offset);
                format!(": add --time-zone {own} if this machine's is meant")
            }
            Error::SeveralSheets(_) => "; name one with --sheet".to_owned(),
            _ => String::new(),
        };
        Failure::Usage(printable(&format!(
            "cannot import {}: {error}{advice}",
            self.name()
        )))
    }
}

async fn import_sheet(
    mut sheet: Sheet,
    args: &ImportArgs,
    ask: Ask,
    client: &Client,
    out: &mut Output,
) -> Result<Tally, Failure> {
    let mut tally = send(&mut sheet.rows, true, client).await?;
    // Rows for which the cluster did not answer would look like bad ones.
    if !out.is_json() && tally.failed == 0 {
        let zone = args.time_zone.clone().unwrap_or_else(TimeZone::system);
        print_table(&sheet.rows, &zone, out)?;
    }
    if !sheet.ignored.is_empty() {
        let ignored = sheet
            .ignored
            .iter()
            .map(|column| format!("{} ({})", column.heading, column.cell));
        tell(printable(&format!(
            "columns that are not read: {}",
            ignored.collect::<Vec<_>>().join(", ")
        )));
    }
    let is_held_back = tally.failed > 0 || tally.refused > 0 && !args.skip_bad;
    if !args.dry_run && is_held_back {
        // The preview may have gone to a file, or far up the screen.
        if let Some(first) = sheet.rows.iter().find_map(|row| row.problems.first()) {
            tell(format_args!(
                "the first problem: {}",
                printable(&first.detail)
            ));
        }
        if tally.failed == 0 {
            tell("nothing is created: correct the rows that are refused, or add --skip-bad");
        }
        tally.created = 0;
    } else if !args.dry_run && tally.created > 0 {
        if ask.has_person() {
            ask.confirm(&format!(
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

/// Sends the valid rows, and notes in each what the node says. The tally is of all rows.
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
                // The preview has shown it as valid.
                if !dry_run {
                    tell(format_args!("row {}: {}", row.number, printable(detail)));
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

/// The rows, and below them what is wrong with which.
fn print_table(rows: &[Row], zone: &TimeZone, out: &mut Output) -> Result<(), Failure> {
    let cells = |row: &Row| {
        let promotion = row.promotion.as_ref().unwrap_or(&Value::Null);
        let [start, end] = start_and_end(promotion, zone);
        let price = &promotion["price"];
        vec![
            row.number.to_string(),
            cell(&json!(row.outcome)),
            cell(&json!(row.promotion_id)),
            cell(&promotion["quantity"]),
            cell(&promotion["limits"]["per_pin"]),
            shown::money(&price["promotion_cents"], price),
            shown::money(&price["original_cents"], price),
            start,
            end,
            cell(&promotion["title"]),
        ]
    };
    let columns = [
        ">ROW",
        "OUTCOME",
        "PROMOTION",
        ">QUANTITY",
        ">PER PERSON",
        ">SALE PRICE",
        ">ORIGINAL",
        "STARTS",
        "ENDS",
        "TITLE",
    ];
    out.table(&columns, &rows.iter().map(cells).collect::<Vec<_>>())?;
    let offset = || zone.to_offset(Timestamp::now()).to_string();
    let name = zone
        .iana_name()
        .map_or_else(|| format!("UTC{}", offset()), str::to_owned);
    out.text(&format!("times are in {name}"))?;
    for Row {
        number, warnings, ..
    } in rows.iter().filter(|row| !row.warnings.is_empty())
    {
        let words: Vec<&str> = warnings.iter().map(|warning| warning.words()).collect();
        out.text(&format!(
            "row {number}, warning: it {}",
            words.join(", and ")
        ))?;
    }
    for row in rows {
        for problem in &row.problems {
            out.text(&format!(
                "row {}, refused: {}",
                row.number,
                printable(&problem.detail)
            ))?;
        }
    }
    Ok(())
}

/// Lines of JSON have no preview, so a person is asked only if something looks wrong.
fn ask_about_lines(text: &[u8], ask: Ask) -> Result<(), Failure> {
    let mut counts: BTreeMap<Warning, usize> = BTreeMap::new();
    let lines = text.split(|byte| *byte == b'\n');
    for promotion in lines.filter_map(|line| serde_json::from_slice(line).ok()) {
        for warning in Warning::all_of(&promotion, Timestamp::now()) {
            *counts.entry(warning).or_default() += 1;
        }
    }
    for (warning, count) in &counts {
        tell(format_args!(
            "warning, {count} ×: a promotion {}",
            warning.words()
        ));
    }
    if counts.is_empty() {
        Ok(())
    } else {
        ask.confirm("Go ahead?")
    }
}
