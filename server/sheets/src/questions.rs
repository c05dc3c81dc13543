//! Finds what the user must answer before an import changes anything. [`Warning::rule`] decides
//! which findings are questions.
//!
//! Invariants: a person, a script and the console are asked the same questions. A question is about
//! what this import brings about, so importing the same file again asks nothing.

use std::collections::{BTreeSet, HashMap, HashSet};

use jiff::Timestamp;
use qiang_api::fields::Field;
use qiang_api::reply::live_view::LiveJson;
use qiang_api::reply::plan_view::{OtherSale, PlannedJson};
use serde::Serialize;
use serde_json::{Value, json};

use crate::cell::time::time_of;
use crate::changes::{Change, Circumstances};
use crate::warnings::Warning;
use crate::{Outcome, Row, Sheet, SheetOptions, is_pool_of_slots};

/// Promotions in the API's format, by id.
type Promotions = HashMap<String, Value>;

/// The fields that decide whether two sales overlap.
const OVERLAP_FIELDS: [Field; 4] = [Field::Start, Field::End, Field::Skus, Field::Pools];

/// One question about one sale.
#[derive(Debug, Clone, Serialize)]
pub struct Question {
    pub code: Warning,
    /// `None` for a sale whose row is filtered out.
    pub row: Option<u32>,
    /// The sale as it would be after the import.
    pub sale: Sale,
    /// The sale as it is now, if the import would change its dates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Sale>,
    /// The sales that it may repeat or overlap.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<Sale>,
    /// The title that may be garbled, or the fields that were edited by hand or have no column.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sample: Option<String>,
    #[serde(flatten)]
    pub values: Values,
}

/// The values that a question about an existing sale states.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Values {
    /// The changes that are no plain corrections. If the original price is among them, so is a
    /// change of the sale price.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<Change>,
    /// The currency of the amounts in `changes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub currency: Option<String>,
    /// The resulting total, if the row changes a quantity that staff have changed too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub units: Option<Units>,
}

/// The units that a sale offers, of which staff have added or removed some.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Units {
    pub total: u64,
    /// Negative if staff have removed units.
    pub added_by_hand: i64,
}

impl Units {
    /// The units after an import, if staff have changed them.
    pub fn of(live: &LiveJson) -> Option<Self> {
        Some(Units { total: live.terms["quantity"].as_u64()?, added_by_hand: live.added_by_hand? })
    }

    /// The quantity that was imported.
    pub fn imported(self) -> u64 {
        self.total.saturating_sub_signed(self.added_by_hand)
    }
}

/// A sale and its dates, which are in the API's format.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Sale {
    pub promotion_id: String,
    pub starts_at: Value,
    pub ends_at: Value,
}

impl Sale {
    fn new(id: &str, terms: &Value) -> Self {
        Sale {
            promotion_id: id.to_owned(),
            starts_at: terms["starts_at"].clone(),
            ends_at: terms["ends_at"].clone(),
        }
    }

    pub(crate) fn planned(sale: &PlannedJson) -> Self {
        Sale::new(&sale.promotion_id, &json!(sale))
    }

    fn of_other_plan(sale: &OtherSale) -> Self {
        Sale::new(&sale.promotion_id, &json!(sale))
    }

    /// Whether both sales sell at some moment from `now` on.
    fn overlaps(&self, other: &Sale, now: Timestamp) -> bool {
        let start = |sale: &Sale| time_of(&sale.starts_at).unwrap_or(now).max(now);
        let end = |sale: &Sale| time_of(&sale.ends_at).unwrap_or(Timestamp::MAX);
        start(self).max(start(other)) < end(self).min(end(other))
    }
}

/// What the rows of a sheet are compared with.
struct Surroundings<'a> {
    related: &'a Promotions,
    /// The sales that the import discards.
    pruned: HashSet<&'a str>,
    /// The sales that have a row.
    in_file: HashSet<String>,
    /// Those of them that a changing row overlaps, unless they are stopped.
    neighbours: HashMap<String, Neighbour>,
    options: &'a SheetOptions,
    missing_fields: &'a [Field],
    is_export: bool,
    /// Some row's promotion exists. An export that is loaded into another cluster has no such row.
    has_existing: bool,
}

/// A sale that has a row, as it would be after the import.
struct Neighbour {
    sale: Sale,
    differs_from_row: bool,
}

impl Sheet {
    /// The ids to look up for [`Sheet::find_questions`]. Call it after [`Sheet::find_leftovers`].
    pub fn related_ids(&self, options: &SheetOptions) -> BTreeSet<String> {
        let changing = || self.rows.iter().filter(|row| row.has_effect());
        let others = changing().flat_map(|row| row.overlaps.iter().chain(&row.plan.unplanned));
        let in_file = self.ids_in_file();
        let mut ids: BTreeSet<String> =
            others.chain(&self.filtered_ids).filter(|id| !in_file.contains(*id)).cloned().collect();

        let is_retitled = |row: &&Row| row.effect().change(Field::Title).is_some();
        let without_sku = changing().filter(is_retitled).filter(|row| !row.has_sku());
        ids.extend(without_sku.map(|row| row.id().to_owned()));

        if self.is_export {
            let changed = changing().filter(|row| row.outcome == Outcome::Changed);
            let checked = changed.filter(|row| row.has_version_checked(options));
            ids.extend(checked.map(|row| row.id().to_owned()));
        }
        ids
    }

    /// Completes the rows' warnings, and lists the questions. `related` has the promotions of
    /// [`Sheet::related_ids`]. If the import `prunes`, no sale overlaps those that it discards.
    pub fn find_questions(&mut self, options: &SheetOptions, related: &Promotions, prunes: bool) {
        let prunable: HashSet<&str> = self
            .plan
            .iter()
            .flat_map(|plan| &plan.leftovers)
            .filter(|leftover| leftover.keep_reason.is_none())
            .map(|leftover| leftover.promotion_id.as_str())
            .collect();
        let has_effect = !prunable.is_empty() || self.rows.iter().any(Row::has_effect);

        let exists =
            |row: &Row| matches!(row.outcome, Outcome::Exists | Outcome::Changed | Outcome::Ended);
        let surroundings = Surroundings {
            related,
            pruned: if prunes { prunable } else { HashSet::new() },
            in_file: self.ids_in_file(),
            neighbours: self.neighbours(),
            options,
            missing_fields: &self.missing_fields,
            is_export: self.is_export,
            has_existing: self.rows.iter().any(exists),
        };

        let mut questions = self.ask_about_filtered(&surroundings);
        for row in &mut self.rows {
            if row.has_effect() {
                row.compare(&surroundings);
                let asked = row.warnings.iter().filter(|warning| warning.asks_about(row.effect()));
                row.questions = asked.copied().collect();
            } else if has_effect && row.cell_warnings.contains(&Warning::ShortLastLine) {
                // Rows may be missing after this one, whatever it does itself.
                row.questions = vec![Warning::ShortLastLine];
            }
            questions.extend(row.questions.iter().map(|code| row.question(*code, &surroundings)));
        }
        self.questions = questions;
    }

    fn ids_in_file(&self) -> HashSet<String> {
        self.rows.iter().filter(|row| row.is_in_file()).map(|row| row.id().to_owned()).collect()
    }

    fn neighbours(&self) -> HashMap<String, Neighbour> {
        let changing = self.rows.iter().filter(|row| row.has_effect());
        let overlapped: HashSet<&str> =
            changing.flat_map(|row| &row.overlaps).map(String::as_str).collect();

        let is_stopped = |row: &Row| row.live.as_ref().is_some_and(|live| live.state == "stopped");
        let neighbour =
            |row: &Row| Neighbour { sale: row.after(), differs_from_row: row.differs_from_sale() };
        self.rows
            .iter()
            .filter(|row| row.is_in_file() && overlapped.contains(row.id()) && !is_stopped(row))
            .map(|row| (row.id().to_owned(), neighbour(row)))
            .collect()
    }

    fn ask_about_filtered(&self, found: &Surroundings<'_>) -> Vec<Question> {
        let in_plan = self.plan.iter().flat_map(|plan| &plan.filtered_sales);
        let without_plan = self
            .filtered_ids
            .iter()
            .filter(|id| !found.in_file.contains(*id) && !is_pool_of_slots(id))
            .filter_map(|id| found.selling(id));

        in_plan
            .map(|id| Sale::planned(&found.options.planned[id]))
            .chain(without_plan)
            .map(|sale| Question {
                code: Warning::FilteredOut,
                row: None,
                sale,
                before: None,
                others: Vec::new(),
                sample: None,
                values: Values::default(),
            })
            .collect()
    }
}

impl Surroundings<'_> {
    /// The related sale with this id, if it is coming or running, and is not stopped.
    fn selling(&self, id: &str) -> Option<Sale> {
        let promotion = self.related.get(id)?;
        let is_idle = matches!(promotion["state"].as_str()?, "stopped" | "ended" | "deleted");
        (!is_idle).then(|| Sale::new(id, promotion))
    }
}

impl Row {
    /// Adds the warnings that depend on the plan and on other promotions.
    fn compare(&mut self, found: &Surroundings<'_>) {
        self.overlaps.retain(|id| !found.pruned.contains(id.as_str()));

        let asked: Vec<Warning> = self.asked_changes(found).iter().map(|(code, _)| *code).collect();
        for warning in asked {
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }

        let is_update = self.outcome == Outcome::Changed;
        let version = found.related.get(self.id()).and_then(|live| live["version"].as_u64());
        let is_outdated = is_update && self.exported_version != version;
        let is_checked = found.is_export && self.has_version_checked(found.options);

        // The file has other sales of this cluster, so this one was discarded or is a copy.
        let is_added = !is_update && found.has_existing;
        if is_added {
            self.warnings.append(&mut self.exported_omissions);
        }
        let is_gone = is_added && self.exported_version.is_some();

        let checks = [
            (Warning::Overlaps, !self.overlaps.is_empty()),
            (Warning::NewOverlap, !self.new_overlaps(found).is_empty()),
            (Warning::CorrectedSku, !self.may_repeat.is_empty()),
            (Warning::RepeatsLeftover, !self.repeated_leftovers.is_empty()),
            (Warning::IdlePool, !self.pool_warnings.is_empty()),
            (Warning::Overrides, !self.plan.overrides.is_empty()),
            (Warning::Adopts, self.plan.adopts && is_update),
            (Warning::Unplanned, !self.plan.unplanned.is_empty()),
            (Warning::OtherSales, !self.plan.other_sales.is_empty()),
            (Warning::ChangedSinceExport, is_checked && is_outdated),
            (Warning::GoneSinceExport, is_checked && is_gone),
        ];
        let applying = checks.into_iter().filter(|(_, applies)| *applies);
        self.warnings.extend(applying.map(|(warning, _)| warning));
    }

    /// The changes that are no plain corrections, each with its question.
    fn asked_changes(&self, found: &Surroundings<'_>) -> Vec<(Warning, &Change)> {
        // The slots have the dates and the title of their pool, so they have the questions too.
        let (Some(line), false) = (&self.promotion, self.is_pool) else {
            return Vec::new();
        };

        let existing = found.related.get(self.id());
        let [original, price] = [Field::OriginalPrice, Field::Price]
            .map(|field| field.get(self.resulting_terms()).as_u64());
        let sale = Circumstances {
            line,
            has_sku: self.has_sku() || existing.is_some_and(|sale| sale["sku_ids"][0].is_string()),
            lacks_price: self.lacks_price,
            may_state_original_price: self.has_general_price && original > price,
            now: found.options.now,
        };

        self.changes.iter().filter_map(|change| Some((change.question(sale)?, change))).collect()
    }

    fn has_sku(&self) -> bool {
        self.texts("sku_ids").next().is_some()
    }

    fn is_in_file(&self) -> bool {
        !matches!(self.outcome, Outcome::Refused | Outcome::Past)
    }

    /// Whether a row of an export must have its promotion's version. A plan keeps edits by hand, so
    /// there a row needs none.
    fn has_version_checked(&self, options: &SheetOptions) -> bool {
        options.update || options.plan().is_some() && self.exported_version.is_some()
    }

    /// Whether an edit by hand lets the sale overlap others than the row shows.
    fn differs_from_sale(&self) -> bool {
        let differences = self.live.iter().flat_map(|live| &live.differences);
        let mut fields = differences.filter_map(|difference| Field::at(&difference.field));
        fields.any(|field| OVERLAP_FIELDS.contains(&field))
    }

    fn leaves_pool(&self) -> bool {
        let Some(Change { old, new, .. }) = self.effect().change(Field::Pools) else {
            return false;
        };
        let is_kept = |pool| new.as_array().is_some_and(|pools| pools.contains(pool));
        !old.as_array().into_iter().flatten().all(is_kept)
    }

    /// The sales that the row's sale overlaps only because of this import, unless two rows plainly
    /// show that overlap.
    fn new_overlaps(&self, found: &Surroundings<'_>) -> Vec<Sale> {
        let is_plain = !self.differs_from_sale() && !self.leaves_pool();
        let unseen = |id: &String| {
            if !found.in_file.contains(id) {
                return found.selling(id);
            }
            let other = found.neighbours.get(id)?;
            (!is_plain || other.differs_from_row).then(|| other.sale.clone())
        };

        let has_other_stock = self.effect().sets(&[Field::Skus, Field::Pools]);
        let is_new =
            |other: &Sale| has_other_stock || !self.before().overlaps(other, found.options.now);
        self.overlaps.iter().filter_map(unseen).filter(is_new).collect()
    }

    fn after(&self) -> Sale {
        Sale::new(self.id(), self.resulting_terms())
    }

    fn before(&self) -> Sale {
        let mut sale = self.after();
        if let Some(change) = self.effect().change(Field::Start) {
            sale.starts_at = change.old.clone();
        }
        if let Some(change) = self.effect().change(Field::End) {
            sale.ends_at = change.old.clone();
        }
        sale
    }

    fn question(&self, code: Warning, found: &Surroundings<'_>) -> Question {
        let unplanned = |id: &String| Some(Sale::new(id, found.related.get(id)?));
        let others = match code {
            Warning::NewOverlap => self.new_overlaps(found),
            Warning::CorrectedSku => self.may_repeat.clone(),
            Warning::RepeatsLeftover => self.repeated_leftovers.clone(),
            Warning::Unplanned => self.plan.unplanned.iter().filter_map(unplanned).collect(),
            Warning::OtherSales => self.plan.other_sales.iter().map(Sale::of_other_plan).collect(),
            _ => Vec::new(),
        };
        let sample = match code {
            Warning::GuessedEncoding => self.term("title").as_str().map(str::to_owned),
            Warning::Overrides => Some(self.plan.overrides.join(", ")),
            Warning::MissingColumn => {
                let names: Vec<_> = found.missing_fields.iter().map(|field| field.name()).collect();
                Some(names.join(", "))
            }
            _ => None,
        };

        let sale = self.after();
        let before = Some(self.before()).filter(|before| *before != sale);
        let values = self.values(code, found);
        Question { code, row: Some(self.number), sale, before, others, sample, values }
    }

    fn values(&self, code: Warning, found: &Surroundings<'_>) -> Values {
        let mut values = Values::default();
        if code == Warning::ChangesTerms {
            let asked = self.asked_changes(found).into_iter().filter(|(own, _)| *own == code);
            values.changes = asked.map(|(_, change)| change.clone()).collect();

            // A sale price that reaches the original price removes it, and buyers pay the rise.
            let is_listed = |field| values.changes.iter().any(|change| change.field == Some(field));
            if is_listed(Field::OriginalPrice) && !is_listed(Field::Price) {
                values.changes.extend(self.effect().change(Field::Price).cloned());
            }

            let old = self.effect().change(Field::Currency).map(|change| &change.old);
            let currency = old.unwrap_or(Field::Currency.get(self.resulting_terms()));
            values.currency = currency.as_str().map(str::to_owned);
        }
        if code == Warning::Overrides && self.effect().change(Field::Quantity).is_some() {
            values.units = self.live.as_ref().and_then(Units::of);
        }
        values
    }
}
