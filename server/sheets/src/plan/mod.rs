//! Compares a whole sheet with the promotions of its plan. `matching` and `pools` find each row's
//! promotion, and `leftovers` finds the promotions without a row. The node compares the cells of
//! each row. `corrected_skus` and `corrected_starts` find a new sale that may repeat a leftover.
//! `years` keeps the year of a date that is written without one. `shift` notices a wrong time zone.

mod corrected_skus;
mod corrected_starts;
mod days;
mod leftovers;
mod matching;
mod pools;
mod shift;
mod years;

use std::collections::{BTreeMap, BTreeSet};

use qiang_api::reply::plan_view::{DISCARDED, PlannedJson};
use qiang_engine::ids::PlanName;
use serde::Serialize;

use crate::headings::Table;
use crate::row::Mention;
use crate::{Outcome, Row, is_pool_of_slots};
pub use corrected_skus::SkuCorrection;
pub use leftovers::{KeepReason, Leftover};
pub(crate) use years::YearKey;

/// The promotions of a plan by id, as `GET /v1/plans/{plan}` lists them.
pub type Planned = BTreeMap<String, PlannedJson>;

/// What a sheet means for its plan, apart from its rows.
#[derive(Debug, Serialize)]
pub struct SheetPlan {
    pub name: PlanName,
    /// The coming and running sales that the sheet no longer describes. Pools come last.
    pub leftovers: Vec<Leftover>,
    /// The coming and running sales whose rows are filtered out, unless they are stopped or kept.
    /// They are not leftovers, because a filter may only select one store's rows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub filtered_sales: Vec<String>,
    /// The kept sales that have no row at all, and are not stopped.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept_sales: Vec<String>,
    /// The rows' promotions that staff have discarded. Once the plan forgets one, its row creates
    /// it again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub discarded: Vec<String>,
    /// The closed promotions and the year marks that no row needs. The plan can forget them.
    pub obsolete: Vec<String>,
    /// The year marks that the plan has yet to store.
    pub new_years: BTreeSet<String>,
    /// The ignored rows without a year that may have been meant for a coming date, as ranges such
    /// as `2-40`.
    pub old_rows: Vec<String>,
    /// The minutes by which the rows start later than at the last import, if that moves or replaces
    /// all their sales. The time zone is then probably wrong.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shift_minutes: Option<i64>,
    #[serde(skip)]
    mentions: BTreeMap<u32, Mention>,
}

impl SheetPlan {
    /// Gives the rows the ids of their promotions, and marks those that are past. Does nothing if
    /// the sheet is not a plan.
    pub(crate) fn read(
        rows: &mut [Row],
        table: &Table<'_>,
        mut mentions: BTreeMap<u32, Mention>,
    ) -> Option<Self> {
        let options = table.options;
        let name = options.plan()?;
        let planned = &options.planned;

        let shift_minutes = shift::common_shift_minutes(rows, planned);
        matching::match_sales(rows, &mut mentions, table);
        pools::match_pools(rows, &mentions, planned);

        let is_open = |id: &str| planned.get(id).is_some_and(PlannedJson::is_open);
        let is_old = |number: &u32| mentions.get(number).is_some_and(|mention| mention.is_old);
        let mut old_rows: BTreeSet<u32> = table.rows.iter().copied().filter(is_old).collect();
        for row in rows {
            let mention = &mentions[&row.number];
            let is_over = || mention.is_over && !mention.ids.iter().any(|id| is_open(id));
            let has_ended = row.time("ends_at").is_some_and(|end| end <= options.now);
            let has_sale = row.promotion.is_some() && is_open(row.id());
            if !has_sale && (has_ended || is_over()) || mention.frees_id {
                row.outcome = Outcome::Past;
                row.problems.clear();
                continue;
            }

            old_rows.remove(&row.number);
            if is_new_slot_of_discarded_pool(row, planned) {
                let detail = "the pool of this row was discarded: give the new slots a row of \
                              their own";
                row.refuse("pool_discarded", detail);
            }
        }

        let new_years = mentions
            .values()
            .flat_map(|mention| &mention.year_marks)
            .filter(|id| !planned.contains_key(*id))
            .cloned()
            .collect();

        Some(SheetPlan {
            name: name.clone(),
            leftovers: Vec::new(),
            filtered_sales: Vec::new(),
            kept_sales: Vec::new(),
            discarded: Vec::new(),
            obsolete: Vec::new(),
            new_years,
            old_rows: ranges(&Vec::from_iter(old_rows)),
            shift_minutes,
            mentions,
        })
    }
}

fn ranges(numbers: &[u32]) -> Vec<String> {
    let text = |run: &[u32]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    numbers.chunk_by(|one, next| one + 1 == *next).map(text).collect()
}

fn is_new_slot_of_discarded_pool(row: &Row, planned: &Planned) -> bool {
    let mut pools = row.texts("pools").filter_map(|id| planned.get(id));
    !planned.contains_key(row.id())
        && pools.any(|pool| pool.state == DISCARDED && is_pool_of_slots(&pool.promotion_id))
}
