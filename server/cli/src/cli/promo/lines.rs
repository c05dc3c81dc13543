//! Sends promotions to a node as NDJSON, and reports the result of each line.
//!
//! Invariants: a file of any length is sent in chunks within the node's limits, with one chunk in
//! memory at a time. Every non-blank line gets a result with its line number. The whole file is
//! imported even if stdout is closed early.

use std::io::{BufRead, Read};

use jiff::tz::TimeZone;
use qiang_api::limits::{BODY_BYTES_MAX, IMPORT_LINES_MAX};
use qiang_api::reply::live_view::LiveJson;
use qiang_api::reply::plan_view::PlanNotes;
use qiang_api::reply::pool_warning::PoolWarning;
use qiang_consumers::client::Client;
use qiang_consumers::client::url::with_query;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{print_stderr, printable};
use qiang_engine::ids::PlanName;
use qiang_sheets::Outcome;
use qiang_sheets::changes::Change;
use qiang_sheets::warnings::Warning;
use serde::Deserialize;
use serde_json::{Value, json};

use super::import_report::{describe_changes, describe_differences, idle_state};
use super::shown::{print_added_units, print_warning, warning_text};
use crate::cli::output::Output;

/// What a node does with the lines.
#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a parameter of the route")]
pub(super) struct Mode<'a> {
    pub(super) dry_run: bool,
    /// Whether existing promotions are updated.
    pub(super) update: bool,
    pub(super) current_stock: bool,
    pub(super) match_sku_and_start: bool,
    pub(super) plan: Option<&'a PlanName>,
}

/// Imports the lines, and prints the result of each.
pub(super) async fn import(
    lines: impl BufRead,
    mode: Mode<'_>,
    client: &Client,
    out: &mut Output,
) -> Result<Tally, Failure> {
    if !out.is_json() {
        out.text(&columns(["LINE", "OUTCOME", "PROMOTION", "DETAIL"]))?;
    }

    let print = |result: &LineResult, text: &str| {
        let id = result.promotion_id.as_deref().unwrap_or_default();
        if result.changes.iter().any(Change::adds_key) {
            print_warning(id, Warning::KeyAdded);
        }
        if !mode.current_stock && result.changes.iter().any(Change::adds_units) {
            print_added_units(id);
        }
        for warning in &result.pool_warnings {
            print_warning(id, warning);
        }

        if out.is_json() { out.json_line(text) } else { out.text(&result.row()) }
    };
    send(lines, mode, client, print).await
}

/// Sends the lines in chunks. Calls `each` with every result and its raw JSON line.
pub(super) async fn send(
    lines: impl BufRead,
    mode: Mode<'_>,
    client: &Client,
    mut each: impl FnMut(&LineResult, &str) -> Result<(), Failure>,
) -> Result<Tally, Failure> {
    let mut parts = Parts::of(lines);
    let mut tally = Tally::default();
    while let Some(part) = parts.next()? {
        let path = import_path(part.first_line, mode);
        let response = client.post_lines(&path, part.text).await?;
        for text in response.text()?.lines() {
            let result: LineResult = client.read_line(text)?;
            each(&result, text)?;
            for code in &result.warnings {
                let id = result.promotion_id.as_deref().unwrap_or_default();
                print_warning(id, warning_text(code));
            }
            tally.count(&result, text);
        }
    }
    Ok(tally)
}

fn import_path(first_line: u64, mode: Mode<'_>) -> String {
    let flag = |is_set: bool| is_set.then(|| "true".to_owned());
    let parameters = [
        ("first_line", Some(first_line.to_string())),
        ("dry_run", flag(mode.dry_run)),
        ("update", flag(mode.update)),
        ("current_stock", flag(mode.current_stock)),
        ("match_sku_and_start", flag(mode.match_sku_and_start)),
        ("plan", mode.plan.map(PlanName::to_string)),
    ];
    with_query("/v1/promotions/import", &parameters)
}

/// Splits a file into chunks within the node's import limits.
struct Parts<R> {
    reader: R,
    /// The number of the next line to be read.
    line: u64,
    /// A line that did not fit into the previous chunk.
    kept: Vec<u8>,
}

/// A chunk of complete lines.
#[derive(Debug, PartialEq, Eq)]
struct LineChunk {
    first_line: u64,
    text: Vec<u8>,
}

impl<R: BufRead> Parts<R> {
    fn of(reader: R) -> Self {
        Parts { reader, line: 1, kept: Vec::new() }
    }

    fn next(&mut self) -> Result<Option<LineChunk>, Failure> {
        let mut text = std::mem::take(&mut self.kept);
        let mut lines = u64::from(!text.is_empty());
        let first_line = self.line - lines;

        while lines < IMPORT_LINES_MAX as u64 {
            let line = self.read_line()?;
            if line.is_empty() {
                break;
            }

            self.line += 1;
            if text.len() + line.len() > BODY_BYTES_MAX {
                self.kept = line;
                break;
            }
            text.extend_from_slice(&line);
            lines += 1;
        }
        Ok((lines > 0).then_some(LineChunk { first_line, text }))
    }

    /// The next line with its newline; empty at the end of the file.
    fn read_line(&mut self) -> Result<Vec<u8>, Failure> {
        let mut line = Vec::new();
        let bytes_max = BODY_BYTES_MAX as u64 + 1;
        self.reader
            .by_ref()
            .take(bytes_max)
            .read_until(b'\n', &mut line)
            .map_err(|error| Failure::Usage(format!("cannot read line {}: {error}", self.line)))?;

        if line.len() > BODY_BYTES_MAX {
            let number = self.line;
            return Err(Failure::Usage(format!(
                "line {number} is longer than any promotion: write one promotion a line"
            )));
        }
        Ok(line)
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct LineResult {
    line: u64,
    status: u16,
    pub(super) promotion_id: Option<String>,
    #[serde(default)]
    pub(super) overlaps: Vec<String>,
    #[serde(default)]
    pub(super) pool_warnings: Vec<PoolWarning>,
    #[serde(default)]
    warnings: Vec<Value>,
    pub(super) outcome: Option<Outcome>,
    #[serde(default)]
    pub(super) changes: Vec<Change>,
    pub(super) code: Option<String>,
    pub(super) detail: Option<String>,
    pub(super) live: Option<LiveJson>,
    #[serde(flatten)]
    pub(super) plan: PlanNotes,
}

impl LineResult {
    /// Whether the line has failed with a server error. `text` is the result's JSON.
    pub(super) fn has_failed(&self, text: &str) -> bool {
        let failure = || Failure::from_problem(self.status, text.as_bytes());
        self.outcome.is_none() && matches!(failure(), Failure::Server(_))
    }

    fn row(&self) -> String {
        let text = |text: Option<&str>| printable(text.unwrap_or("-"));
        let outcome = json!(self.outcome);
        let outcome = text(outcome.as_str().or(self.code.as_deref()));
        let promotion = text(self.promotion_id.as_deref());

        let zone = TimeZone::system();
        let changes = describe_changes(&self.changes, &Value::Null, &zone);
        let live = self.live.as_ref();
        let kept = live.and_then(|live| describe_differences(live, &stated_price(live), &zone));
        let idle = live.and_then(|live| idle_state(live, self.outcome?));

        let changes = Some(changes)
            .filter(|changes| !changes.is_empty())
            .into_iter()
            .chain(kept)
            .chain(idle.map(|state| format!("{state}: it will not be on sale")))
            .collect::<Vec<_>>()
            .join("; ");
        let changes = Some(changes.as_str()).filter(|changes| !changes.is_empty());

        let detail = text(self.detail.as_deref().or(changes));
        columns([&self.line.to_string(), &outcome, &promotion, &detail])
    }
}

/// A price in the currency that the line states, which the promotion may not have.
fn stated_price(live: &LiveJson) -> Value {
    match live.differences.iter().find(|difference| difference.field == "price.currency") {
        Some(currency) => json!({"currency": currency.sheet}),
        None => live.terms["price"].clone(),
    }
}

/// Formats a table row. Columns have fixed widths, because each chunk is printed before the next is
/// sent.
fn columns([line, outcome, promotion, detail]: [&str; 4]) -> String {
    format!("{line:>7}   {outcome:<16}   {promotion:<20}   {detail}")
}

/// The number of lines with each outcome.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) created: u64,
    pub(super) updated: u64,
    pub(super) there_already: u64,
    /// The lines of a plan that are past, or whose promotions are removed or have ended.
    pub(super) ignored: u64,
    pub(super) refused: u64,
    /// Lines that failed with a server error; a retry may succeed.
    pub(super) failed: u64,
}

impl Tally {
    fn count(&mut self, result: &LineResult, text: &str) {
        if result.has_failed(text) {
            self.failed += 1;
        } else {
            self.add(result.outcome.unwrap_or(Outcome::Refused));
        }
    }

    pub(super) fn add(&mut self, outcome: Outcome) {
        let count = match outcome {
            Outcome::Valid | Outcome::Created => &mut self.created,
            Outcome::Changed | Outcome::Updated => &mut self.updated,
            Outcome::Exists => &mut self.there_already,
            Outcome::Past | Outcome::Removed | Outcome::Ended => &mut self.ignored,
            Outcome::Refused => &mut self.refused,
        };
        *count += 1;
    }

    /// Prints the totals. With `skip_bad`, refused lines do not make the command fail.
    pub(super) fn end(&self, mode: Mode<'_>, skip_bad: bool) -> Result<(), Failure> {
        let Tally { created, updated, there_already, ignored, refused, failed } = self;

        let would = if mode.dry_run { "would be " } else { "" };
        let mut summary = format!("{created} {would}created");
        if mode.update {
            summary = format!("{summary}, {updated} {would}updated");
        }
        summary = format!("{summary}, {there_already} there already, {refused} refused");
        if *ignored > 0 {
            summary = format!("{summary}, {ignored} ignored");
        }
        if *failed > 0 {
            summary = format!("{summary}, {failed} without a result: import the same file again");
        }

        match (*refused > 0 && !skip_bad, failed) {
            (false, 0) => {
                print_stderr(&summary);
                Ok(())
            }
            (false, _) => Err(Failure::Server(summary)),
            _ => Err(Failure::Refused(summary)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts_of(text: &str) -> Vec<LineChunk> {
        let mut parts = Parts::of(text.as_bytes());
        std::iter::from_fn(|| parts.next().unwrap()).collect()
    }

    #[test]
    fn a_difference_shows_each_price_in_its_own_currency() {
        let result = json!({"line": 1, "status": 200, "outcome": "exists", "live": {
            "state": "active",
            "price": {"promotion_cents": 990, "currency": "EUR"},
            "differences": [
                {"field": "price.currency", "sheet": "USD", "live": "EUR"},
                {"field": "price.promotion_cents", "sheet": 500, "live": 990},
            ],
        }});
        let row = serde_json::from_value::<LineResult>(result).unwrap().row();
        let expected = "sale price will be 9.90 EUR, but the sheet says 5.00 USD";
        assert!(row.contains(expected), "{row}");
    }

    #[test]
    fn parts_hold_whole_lines_and_are_as_large_as_a_node_takes() {
        let line = "x".repeat(BODY_BYTES_MAX / 4) + "\n";
        let parts = parts_of(&line.repeat(7));
        let shape = |part: &LineChunk| (part.first_line, part.text.len() / line.len());
        assert_eq!(parts.iter().map(shape).collect::<Vec<_>>(), [(1, 3), (4, 3), (7, 1)]);
        let short = parts_of(&"\n".repeat(IMPORT_LINES_MAX + 1));
        let first_lines: Vec<u64> = short.iter().map(|part| part.first_line).collect();
        assert_eq!(first_lines, [1, IMPORT_LINES_MAX as u64 + 1]);
        let exact = "x".repeat(BODY_BYTES_MAX);
        assert_eq!(parts_of(&exact).len(), 1);
        assert_eq!(parts_of(""), []);
    }

    #[test]
    fn a_line_longer_than_any_part_is_wrong_use_and_named() {
        let text = "{}\n".to_owned() + &"x".repeat(BODY_BYTES_MAX + 1);
        let failure = Parts::of(text.as_bytes()).next().unwrap_err();
        assert!(
            matches!(&failure, Failure::Usage(told) if told.starts_with("line 2 ")),
            "{failure}"
        );
    }

    #[test]
    fn the_exit_code_tells_a_refused_line_from_a_server_that_could_not() {
        let code = |results: &[Value]| {
            let mut tally = Tally::default();
            for result in results {
                let text = result.to_string();
                tally.count(&serde_json::from_str(&text).unwrap(), &text);
            }
            tally.end(Mode::default(), false).map_err(|failure| failure.exit_code())
        };
        let created = json!({"line": 1, "status": 201, "outcome": "created"});
        let exists = json!({"line": 2, "status": 200, "outcome": "exists"});
        let kind = "urn:problem-type:qiang:promotion_exists";
        let other = json!({"line": 3, "type": kind, "status": 409, "code": "promotion_exists"});
        let away = json!({"line": 4, "status": 503, "code": "unavailable"});
        assert_eq!(code(&[created.clone(), exists]), Ok(()));
        assert_eq!(code(&[created.clone(), away.clone()]), Err(5));
        assert_eq!(code(&[created, other, away]), Err(1));
    }
}
