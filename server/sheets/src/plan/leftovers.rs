//! Finds the promotions of a plan that its sheet no longer describes.
//!
//! Invariant: a promotion that may belong to a refused, skipped or filtered row is neither pruned
//! nor forgotten. If it is not certain that the row describes it, it is still listed.

use std::collections::{BTreeMap, HashMap, HashSet};

use jiff::Timestamp;
use qiang_api::fields::Field;
use qiang_api::reply::plan_view::{DISCARDED, PlannedJson};
use qiang_api::reply::time::Time;
use serde::Serialize;
use serde_json::json;

use super::Planned;
use super::corrected_skus::{NewSales, SUSPECTS_MAX, SkuCorrection};
use super::corrected_starts::SalesWithoutRow;
use super::days::Days;
use crate::questions::Sale;
use crate::row::{Mention, without_start};
use crate::{Outcome, Row, Sheet, SheetOptions, is_pool_of_slots};

/// A coming or running sale without a row.
#[derive(Debug, Serialize)]
pub struct Leftover {
    pub promotion_id: String,
    pub starts_at: Option<Time>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// `None` if it can be pruned.
    #[serde(rename = "obstacle")]
    pub keep_reason: Option<KeepReason>,
    /// Set if a new row may be this sale with a corrected SKU, which would double its stock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sku_correction: Option<SkuCorrection>,
    /// The id of that row's sale, unless several rows are equally likely.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corrected_id: Option<String>,
}

/// Why a leftover cannot be pruned. Each message completes a sentence that starts with "it".
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum KeepReason {
    #[error("may belong to a row that is refused or cannot be read")]
    UnreadRow,
    #[error("has orders")]
    HasOrders,
    #[error("has started")]
    Started,
    #[error("is the pool of a sale that stays")]
    PoolInUse,
}

/// The sales that the rows of a sheet describe, or may describe.
#[derive(Default)]
struct Described<'a> {
    ids: HashSet<&'a str>,
    /// The id cell and the starts of each row that is not imported.
    starts: HashSet<(&'a str, Timestamp)>,
    /// The id cells of the rows that may stand for any sale of their goods.
    unclear: HashSet<&'a str>,
    /// A refused row does not even name its goods.
    is_all_unclear: bool,
}

impl<'a> Described<'a> {
    fn by(rows: &'a [Row], mentions: &'a BTreeMap<u32, Mention>) -> Self {
        Self::without(&[], rows, mentions)
    }

    /// The same, as if the sheet did not have the rows with these sorted `numbers`.
    fn without(numbers: &[u32], rows: &'a [Row], mentions: &'a BTreeMap<u32, Mention>) -> Self {
        let mut described = Described::default();
        let mut read_rows = HashSet::new();
        let mut refused_rows = HashSet::new();
        for row in rows.iter().filter(|row| !mentions[&row.number].frees_id) {
            if row.promotion.is_some() {
                described.ids.extend(row.texts("pools").chain([row.id()]));
                read_rows.insert(row.number);
            }
            if row.outcome == Outcome::Refused {
                refused_rows.insert(row.number);
            }
        }

        for (number, mention) in mentions {
            if mention.frees_id || numbers.binary_search(number).is_ok() {
                continue;
            }

            let name = mention.name.as_deref();
            let is_refused = refused_rows.contains(number);
            if !read_rows.contains(number) {
                described.add(mention);
            }
            if is_refused || mention.ids.is_empty() {
                described.unclear.extend(name);
            }
            described.is_all_unclear |= is_refused && name.is_none();
        }

        let marks = mentions.values().flat_map(|mention| &mention.year_marks);
        described.ids.extend(marks.map(String::as_str));
        described
    }

    fn add(&mut self, mention: &'a Mention) {
        let name = mention.name.as_deref();
        self.ids.extend(mention.ids.iter().map(String::as_str));
        self.starts.extend(mention.starts.iter().filter_map(|at| Some((name?, *at))));
    }

    fn has(&self, sale: &PlannedJson) -> bool {
        let stem = without_start(&sale.promotion_id);
        let mut names = sale.planned_sku_ids.iter().chain(&stem).chain([&sale.promotion_id]);
        let start = sale.planned_starts_at.map(Time::timestamp);
        self.ids.contains(sale.promotion_id.as_str())
            || start.is_some_and(|at| names.any(|name| self.starts.contains(&(name, at))))
    }

    /// Why a sale without a row cannot be pruned, whether or not it is a pool.
    fn keep_reason(&self, sale: &PlannedJson, now: Timestamp) -> Option<KeepReason> {
        let has_started = sale.starts_at.map(Time::timestamp) <= Some(now);
        let keep_reasons = [
            (KeepReason::UnreadRow, self.may_have(sale)),
            (KeepReason::HasOrders, sale.has_orders),
            (KeepReason::Started, has_started),
        ];
        keep_reasons.into_iter().find_map(|(keep_reason, applies)| applies.then_some(keep_reason))
    }

    fn may_have(&self, sale: &PlannedJson) -> bool {
        let stem = without_start(&sale.promotion_id).unwrap_or_default();
        let skus = sale.planned_sku_ids.iter().map(String::as_str);
        let first_parts = stem.match_indices('-').map(|(at, _)| &stem[..at]);
        let mut names = skus.chain(first_parts).chain([stem.as_str(), &sale.promotion_id]);

        // A year mark does not show which goods it is for.
        let may_need_mark = sale.is_year_mark() && !self.unclear.is_empty();
        self.is_all_unclear || may_need_mark || names.any(|name| self.unclear.contains(name))
    }
}

impl Sheet {
    /// Extends each pool of shared slots over its old slots that stay on sale, because a slot sells
    /// only while its pool does. Call it before the dry run.
    pub fn extend_pools(&mut self, options: &SheetOptions, prunes: bool) {
        let Some(plan) = &self.plan else { return };
        let described = Described::by(&self.rows, &plan.mentions);
        let ids: HashSet<&str> = self.rows.iter().map(Row::id).collect();

        let mut staying: HashMap<&str, Vec<&PlannedJson>> = HashMap::new();
        for (id, sale) in &options.planned {
            if !sale.is_open() || ids.contains(id.as_str()) {
                continue;
            }

            let is_wanted = sale.kept || described.has(sale);
            if !prunes || is_wanted || described.keep_reason(sale, options.now).is_some() {
                for pool in &sale.pools {
                    staying.entry(pool.as_str()).or_default().push(sale);
                }
            }
        }

        for row in self.rows.iter_mut().filter(|row| row.is_pool) {
            let Some(slots) = staying.get(row.id()) else {
                continue;
            };

            // The first order fixes a promotion's start.
            let is_fixed = options.planned.get(row.id()).is_some_and(|pool| pool.has_orders);
            let start = slots
                .iter()
                .filter_map(|slot| slot.starts_at)
                .min()
                .filter(|at| !is_fixed && Some(at.timestamp()) < row.time("starts_at"));
            let end = slots
                .iter()
                .filter_map(|slot| slot.ends_at)
                .max()
                .filter(|at| Some(at.timestamp()) > row.time("ends_at"));

            for (name, at) in [("starts_at", start), ("ends_at", end)] {
                if let (Some(pool), Some(at)) = (&mut row.promotion, at) {
                    pool[name] = json!(at);
                }
            }
        }
    }

    /// Compares the plan's promotions with the rows. Call it after the dry run, which gives each
    /// row its final id and outcome. If the import `keeps` the sales without a row, the user means
    /// them to sell as well.
    pub fn find_leftovers(&mut self, options: &SheetOptions, keeps: bool) {
        self.list_untouched(options);
        self.list_leftovers(options);
        self.mark_corrected_starts(options, keeps);
        self.narrow_other_sales(options);

        // The rows may only have followed sales that staff have moved.
        let moves = |row: &Row| row.effect().change(Field::Start).is_some();
        if let Some(plan) = &mut self.plan
            && plan.leftovers.is_empty()
            && !self.rows.iter().any(moves)
        {
            plan.shift_minutes = None;
        }
    }

    /// Lists the plan's sales that the import leaves as they are, although the sheet differs.
    fn list_untouched(&mut self, options: &SheetOptions) {
        let Some(plan) = &mut self.plan else { return };
        let described = Described::by(&self.rows, &plan.mentions);
        let unfiltered = Described::without(&self.filtered_rows, &self.rows, &plan.mentions);

        let selling = options
            .planned
            .values()
            .filter(|sale| sale.is_open() && sale.state != "stopped")
            .filter(|sale| !is_pool_of_slots(&sale.promotion_id) && !unfiltered.has(sale));
        for sale in selling {
            // Whoever withdraws a row may also empty its dates, which are part of its id.
            let may_be_filtered = described.may_have(sale) && !unfiltered.may_have(sale);
            match (sale.kept, described.has(sale) || may_be_filtered) {
                (false, true) => plan.filtered_sales.push(sale.promotion_id.clone()),
                (true, false) => plan.kept_sales.push(sale.promotion_id.clone()),
                _ => {}
            }
        }

        plan.discarded = self
            .rows
            .iter()
            .filter(|row| row.outcome == Outcome::Removed)
            .filter_map(|row| options.planned.get(row.id()))
            .filter(|sale| sale.state == DISCARDED)
            .map(|sale| sale.promotion_id.clone())
            .collect();
    }

    /// Lists the plan's promotions that have no row, and marks the new rows that may repeat one.
    fn list_leftovers(&mut self, options: &SheetOptions) {
        let Some(plan) = &mut self.plan else { return };
        let described = Described::by(&self.rows, &plan.mentions);

        let filtered: HashSet<&String> = plan.filtered_sales.iter().collect();
        let is_wanted = |sale: &&PlannedJson| {
            described.has(sale)
                || filtered.contains(&sale.promotion_id)
                || sale.kept && sale.is_open()
        };
        let (wanted, mut rest): (Vec<_>, Vec<_>) = options.planned.values().partition(is_wanted);
        let wanted_pools: HashSet<&String> =
            wanted.iter().filter(|sale| sale.is_open()).flat_map(|sale| &sale.pools).collect();
        rest.retain(|sale| !wanted_pools.contains(&sale.promotion_id));

        // A pool has no pools itself, so it follows its members.
        rest.sort_by_key(|sale| sale.pools.is_empty());

        let new_sales = NewSales::of(&self.rows, self.is_identified_by_sku_and_start);
        let mut repeated: HashMap<String, Vec<Sale>> = HashMap::new();
        let mut find_repetition = |sale, keep_reason| {
            let (correction, ids) = new_sales.repetition(sale, keep_reason, &options.planned)?;
            for id in &ids {
                let sales = repeated.entry((*id).to_owned()).or_default();
                if sales.len() < SUSPECTS_MAX {
                    sales.push(Sale::planned(sale));
                }
            }
            Some((correction, (ids.len() == 1).then(|| ids[0].to_owned())))
        };

        // A kept sale is no leftover, but a corrected SKU doubles its stock all the same.
        for sale in wanted.iter().filter(|sale| !described.has(sale)) {
            if sale.planned_starts_at.is_some() {
                find_repetition(sale, described.keep_reason(sale, options.now));
            }
        }

        let mut used_pools = HashSet::new();
        for sale in rest {
            let id = &sale.promotion_id;
            let in_use = used_pools.contains(id).then_some(KeepReason::PoolInUse);
            let keep_reason = described.keep_reason(sale, options.now).or(in_use);

            if sale.is_open() {
                if keep_reason.is_some() {
                    used_pools.extend(&sale.pools);
                }

                let (sku_correction, new_id) = find_repetition(sale, keep_reason).unzip();
                plan.leftovers.push(Leftover {
                    promotion_id: id.clone(),
                    starts_at: sale.starts_at,
                    stopped: sale.state == "stopped",
                    keep_reason,
                    sku_correction,
                    corrected_id: new_id.flatten(),
                });
            } else if keep_reason != Some(KeepReason::UnreadRow) {
                plan.obsolete.push(id.clone());
            }
        }

        for row in &mut self.rows {
            row.may_repeat = repeated.remove(row.id()).unwrap_or_default();
        }
    }

    /// Marks the new rows that have the SKU of a sale without a row.
    fn mark_corrected_starts(&mut self, options: &SheetOptions, keeps: bool) {
        let Some(plan) = &self.plan else { return };

        // Only the dry run finds the sales whose planned end has passed.
        let unlisted: Planned = self
            .rows
            .iter_mut()
            .flat_map(|row| std::mem::take(&mut row.plan.ended_sales))
            .map(|sale| (sale.promotion_id.clone(), sale))
            .collect();
        let described = Described::by(&self.rows, &plan.mentions);

        // A row or a slot that is over still describes its ended sale.
        let mut mentioned = Described::default();
        plan.mentions.values().for_each(|mention| mentioned.add(mention));

        let has_row =
            |sale: &PlannedJson| described.has(sale) || !sale.is_open() && mentioned.has(sale);
        let sales = options.planned.values().chain(unlisted.values()).filter(|sale| !has_row(sale));
        let without_row = SalesWithoutRow::new(sales, options, keeps);

        for row in self.rows.iter_mut().filter(|row| row.outcome == Outcome::Valid) {
            row.repeated_leftovers = without_row.repeated_by(row);
        }
    }

    /// Keeps only those sales outside the plan that a new sale may really repeat.
    fn narrow_other_sales(&mut self, options: &SheetOptions) {
        let Some(plan) = &self.plan else { return };
        let described = Described::by(&self.rows, &plan.mentions);

        // Once the plan has sales, a moved slot is a leftover, and other sales are not its concern.
        let has_no_sales = options.planned.values().all(PlannedJson::is_year_mark);
        let doubtful: HashSet<String> = self
            .rows
            .iter()
            .flat_map(|row| &row.plan.unplanned)
            .filter(|id| has_no_sales && !described.ids.contains(id.as_str()))
            .cloned()
            .collect();

        for row in &mut self.rows {
            row.plan.unplanned.retain(|id| doubtful.contains(id));
            let days = Days::of(row.time("starts_at"), row.time("ends_at"), options);
            row.plan.other_sales.retain(|other| {
                let [start, end] =
                    [other.starts_at, other.ends_at].map(|at| at.map(Time::timestamp));
                has_no_sales && days.overlaps(Days::of(start, end, options))
            });
        }
    }
}
