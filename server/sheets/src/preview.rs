//! The preview of a row, which is shown before anything is created.
//!
//! Invariant: a row is refused if, and only if, it has a problem.

use std::collections::BTreeSet;
use std::fmt;

use jiff::{SignedDuration, Timestamp};
use qiang_api::fields::Field;
use qiang_api::reply::live_view::LiveJson;
use qiang_api::reply::plan_view::PlanNotes;
use qiang_api::reply::pool_warning::PoolWarning;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::cell::time::time_of;
use super::cell::{CellError, shortened};
use super::changes::{Change, Effect};
use super::file::cell_name;
use super::headings::Heading;
use super::questions::Sale;
use super::warnings::Warning;

/// A new sale may have begun this long ago, as when its sheet is imported a day late. An earlier
/// start is probably a wrong date, and would put the goods on sale at once.
const START_AGE_MAX: SignedDuration = SignedDuration::from_hours(48);

/// A row and the result of importing it.
#[derive(Debug, Clone, Default, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a separate finding")]
pub struct Row {
    /// The row number that the spreadsheet shows. The time slots of one row have the same number.
    #[serde(rename = "row")]
    pub number: u32,
    pub promotion_id: Option<String>,
    pub outcome: Outcome,
    /// The line for `POST /v1/promotions/import`, or `None` if a cell is invalid.
    pub promotion: Option<Value>,
    pub problems: Vec<RowProblem>,
    pub warnings: Vec<Warning>,
    /// The warnings that the user must answer first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub questions: Vec<Warning>,
    /// The pools that will keep the promotion from selling.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pool_warnings: Vec<PoolWarning>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<Unread>,
    /// The changes that an update makes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<Change>,
    /// Some of the other promotions that sell one of its SKUs at the same time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overlaps: Vec<String>,
    /// The promotion only holds the stock that the time slots of the row share.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_pool: bool,
    #[serde(flatten)]
    pub plan: PlanNotes,
    /// The promotion after the import, if it exists already.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub live: Option<LiveJson>,
    /// The id that the row had in an earlier import, if there was one.
    #[serde(skip)]
    pub earlier_id: Option<String>,
    /// Warnings that come from the cells and cannot be derived from the promotion.
    #[serde(skip)]
    pub cell_warnings: Vec<Warning>,
    /// Neither the sale price, nor its heading, nor a currency cell names its currency.
    #[serde(skip)]
    pub has_implied_currency: bool,
    /// All currencies that the price's signs can mean. The row cannot replace one of them.
    #[serde(skip)]
    pub currencies_of_signs: Vec<&'static str>,
    /// The table has a column of sale prices, and the row's cell is empty.
    #[serde(skip)]
    pub lacks_price: bool,
    /// The row's only price may be meant as the original price.
    #[serde(skip)]
    pub has_general_price: bool,
    /// The start has a date from a column of dates, but no time of day.
    #[serde(skip)]
    pub lacks_start_time: bool,
    /// The terms whose cells have more decimals than they show.
    #[serde(skip)]
    pub rounded_terms: Vec<Field>,
    /// The plan's sales that the row may repeat under a corrected SKU.
    #[serde(skip)]
    pub may_repeat: Vec<Sale>,
    /// The plan's sales of the same SKU that the row may repeat under a corrected start.
    #[serde(skip)]
    pub repeated_leftovers: Vec<Sale>,
    /// In an export: the version that the promotion had.
    #[serde(skip)]
    pub exported_version: Option<u64>,
    /// The row is from qiang's or a shop's export, which lists sales that have long been running.
    #[serde(skip)]
    pub may_be_running: bool,
    /// The warnings about terms that the row lacks. They apply only to a new sale.
    #[serde(skip)]
    pub omissions: Vec<Warning>,
    /// In an export: the warnings about empty cells, which apply only if the row is a copy.
    #[serde(skip)]
    pub exported_omissions: Vec<Warning>,
    /// The terms that a literal reading of the cells would give, by JSON pointer: an original price
    /// of 0, a SKU with its apostrophe, an end as its day begins. Promotions that older versions
    /// have imported have these.
    #[serde(skip)]
    pub literal_terms: Vec<(&'static str, Value)>,
}

/// The result of importing a row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The promotion would be created.
    #[default]
    Valid,
    Created,
    /// The promotion would be updated.
    Changed,
    Updated,
    /// A promotion with the same id and terms already exists.
    Exists,
    Refused,
    /// In a plan: the row and its promotion are over, so the row is ignored.
    Past,
    /// In a plan or an export: staff have discarded or deleted the promotion, and it stays so.
    Removed,
    /// The promotion has ended at another time than the row says, and it stays so.
    Ended,
}

/// Why a row is refused.
#[derive(Debug, Clone, Default, Serialize)]
pub struct RowProblem {
    pub code: String,
    pub cell: Option<String>,
    heading: Option<String>,
    text: Option<String>,
    /// The whole problem as one sentence.
    pub detail: String,
}

/// Content that is not read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Unread {
    pub code: Warning,
    /// The cell's name. `None` if the unread content is a whole sheet.
    pub cell: Option<String>,
    /// The heading, for a value in an unread column.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heading: Option<String>,
    pub(crate) text: String,
    /// It is a note in the first row, above the headings, which raises no question.
    #[serde(skip)]
    pub(crate) is_title: bool,
}

impl Unread {
    pub(super) fn new(
        code: Warning,
        cell: Option<String>,
        heading: Option<&str>,
        text: &str,
    ) -> Self {
        let heading = heading.map(str::to_owned);
        Unread { code, cell, heading, text: shortened(text), is_title: false }
    }
}

impl fmt::Display for Unread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = &self.text;
        let cell = self.cell.as_deref().unwrap_or_default();
        match (self.code, &self.heading) {
            (_, Some(heading)) => write!(f, "the column {heading:?} with {text:?} in {cell}"),
            (Warning::UnreadSheet, _) => write!(f, "the sheet {text:?}"),
            (Warning::UnreadComment, _) => write!(f, "the comment {text:?} on {cell}"),
            _ => write!(f, "the note {text:?} in {cell}"),
        }
    }
}

impl Row {
    /// The promotion's id. Empty if it cannot be read.
    pub fn id(&self) -> &str {
        self.promotion_id.as_deref().unwrap_or_default()
    }

    /// A field of the promotion, or null.
    pub fn term(&self, name: &str) -> &Value {
        self.promotion.as_ref().map_or(&Value::Null, |promotion| &promotion[name])
    }

    /// The strings in a list field of the promotion.
    pub fn texts<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.term(name).as_array().into_iter().flatten().filter_map(Value::as_str)
    }

    /// A time field of the promotion.
    pub fn time(&self, name: &str) -> Option<Timestamp> {
        time_of(self.term(name))
    }

    /// The terms that the promotion has after the import, or null.
    pub fn resulting_terms(&self) -> &Value {
        self.live
            .as_ref()
            .map(|live| &live.terms)
            .or(self.promotion.as_ref())
            .unwrap_or(&Value::Null)
    }

    /// Whether importing the row creates or changes its promotion.
    pub fn has_effect(&self) -> bool {
        matches!(self.outcome, Outcome::Valid | Outcome::Changed)
    }

    /// What importing the row does, if it [has an effect](Row::has_effect).
    pub fn effect(&self) -> Effect<'_> {
        if self.outcome == Outcome::Valid { Effect::Create } else { Effect::Update(&self.changes) }
    }

    /// Whether importing the row may change its promotion or its plan.
    pub fn is_pending(&self) -> bool {
        self.problems.is_empty() && (self.has_effect() || self.plan.unrecorded)
    }

    /// Records the node's result for this row. For a dry run, it also computes the warnings, so
    /// set `live` first. The dry run refuses the row if it would change the promotion's currency
    /// without naming the new one itself.
    pub fn record(&mut self, outcome: Outcome, changes: Vec<Change>, now: Timestamp) {
        self.outcome = outcome;
        self.changes = changes;

        let converted_from =
            self.effect().change(Field::Currency).and_then(|change| change.old.as_str());
        if let Some(current) = converted_from
            && (self.has_implied_currency || self.currencies_of_signs.contains(&current))
            && outcome == Outcome::Changed
        {
            let implied = self.term("price")["currency"].as_str().unwrap_or_default();
            let detail = format!(
                "the promotion is in {current}, not in {implied}: import it in {current}, or write \
                 {implied} in the sale price or its heading to change the currency"
            );
            self.changes.clear();
            return self.refuse("other_currency", &detail);
        }

        // The slots have the dates, the prices and the limits, so they have the warnings too.
        if self.has_effect() && !self.is_pool {
            self.warnings = self.own_warnings(now);
        }
    }

    /// The warnings about the row's cells, and about the terms that it sets.
    fn own_warnings(&self, now: Timestamp) -> Vec<Warning> {
        let Some(promotion) = &self.promotion else {
            return Vec::new();
        };
        let effect = self.effect();
        let is_update = self.outcome == Outcome::Changed;

        let mut warnings = Warning::of_terms(promotion, effect, now);
        if !is_update {
            warnings.extend(&self.omissions);
            warnings.extend(self.has_old_start(now).then_some(Warning::StartedLongAgo));
        }
        warnings.extend(&self.cell_warnings);
        warnings.extend(Warning::of_durations(promotion, effect));

        // A new price is also compared with an original price that only the promotion has.
        let result = self.resulting_terms();
        let of_result = Warning::of_terms(result, effect, now);
        warnings.extend(of_result.into_iter().filter(|warning| warning.is_about_price()));

        if result["ends_at"].is_null() && effect.sets(&[Field::End]) {
            warnings.push(Warning::NoEnd);
        }
        // Without a column of SKUs, an existing promotion keeps its own.
        if is_update && promotion.get("sku_ids").is_none() {
            warnings.retain(|warning| *warning != Warning::NoSku);
        }
        if !effect.sets(&self.rounded_terms) {
            warnings.retain(|warning| *warning != Warning::RoundedByFormat);
        }

        let mut seen = BTreeSet::new();
        warnings.retain(|warning| seen.insert(*warning));
        warnings
    }

    fn has_old_start(&self, now: Timestamp) -> bool {
        let is_old = |start| now.duration_since(start) > START_AGE_MAX;
        !self.may_be_running && self.time("starts_at").is_some_and(is_old)
    }

    /// Records what a dry run has found out about other promotions. `id` differs from the row's own
    /// id if an existing promotion has the same SKU and start.
    pub fn relate(&mut self, id: &str, overlaps: Vec<String>) {
        self.rename(id);
        if self.has_effect() {
            self.overlaps = overlaps;
        }
    }

    pub(super) fn rename(&mut self, id: &str) {
        self.promotion_id = Some(id.to_owned());
        if let Some(promotion) = &mut self.promotion {
            promotion["promotion_id"] = id.into();
        }
    }

    /// Records that a node has refused the promotion.
    pub fn refuse(&mut self, code: &str, detail: &str) {
        self.outcome = Outcome::Refused;
        self.problems.push(RowProblem {
            code: code.to_owned(),
            detail: detail.to_owned(),
            ..RowProblem::default()
        });
    }

    /// Refuses the row because its cell in the column `heading` is invalid. `text` is that cell's
    /// text.
    pub(super) fn refuse_cell(&mut self, heading: &Heading, text: &str, error: &CellError) {
        let cell = cell_name(heading.at, self.number);
        let text = shortened(text);
        let heading = heading.text.clone();
        let reason = &error.reason;
        let detail = match text.as_str() {
            "" => format!("{cell} ({heading}) is empty: the row {reason}"),
            _ => format!("{cell} ({heading}): {text:?} {reason}"),
        };

        // One cell can be both the id and the SKU.
        if self.problems.iter().any(|problem| problem.detail == detail) {
            return;
        }

        self.outcome = Outcome::Refused;
        self.problems.push(RowProblem {
            code: error.code.to_owned(),
            cell: Some(cell),
            heading: Some(heading),
            text: Some(text),
            detail,
        });
    }

    /// The id to look up, if one of the row's dates has no year. See [`SheetOptions::existing`].
    ///
    /// [`SheetOptions::existing`]: super::SheetOptions::existing
    pub(super) fn id_if_year_is_assumed(&self) -> Option<&str> {
        let is_assumed = self.cell_warnings.contains(&Warning::YearAssumed);
        if is_assumed { self.earlier_id.as_deref() } else { None }
    }

    pub(super) fn warn(&mut self, warning: Warning) {
        if !self.cell_warnings.contains(&warning) {
            self.cell_warnings.push(warning);
        }
    }

    /// Adds `shared`, the unread content that concerns all rows, to the row's own unread content.
    /// Then adds a warning for each kind of unread content. If `strict` is set, any unread content
    /// also causes the row to be refused.
    pub(super) fn add_unread(&mut self, shared: &[Unread], strict: bool) {
        let all_unread = [&self.unread, shared].concat();
        for unread in &all_unread {
            self.warn(unread.code);
            if strict {
                self.refuse("unread", &format!("{unread} is not read"));
            }
        }
        self.unread = all_unread;
    }
}
