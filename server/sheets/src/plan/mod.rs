//! Compares a whole sheet with the promotions of its plan. `matching` finds each row's promotion,
//! and `leftovers` finds the promotions without a row. The node compares the cells of each row.

mod leftovers;
mod matching;

use std::collections::BTreeMap;

use qiang_api::reply::plan_view::{DISCARDED, PlannedJson};
use qiang_engine::ids::PlanName;
use serde::Serialize;

use crate::headings::Table;
use crate::row::Mention;
use crate::{Outcome, Row, is_pool_of_slots};
pub use leftovers::{Leftover, Obstacle};

/// The promotions of a plan by id, as `GET /v1/plans/{plan}` lists them.
pub type Planned = BTreeMap<String, PlannedJson>;

/// What a sheet means for its plan, apart from its rows.
#[derive(Debug, Serialize)]
pub struct SheetPlan {
    pub name: PlanName,
    /// The coming and running sales that the sheet no longer describes. Pools come last.
    pub leftovers: Vec<Leftover>,
    /// The ended and removed promotions that the sheet no longer names. The plan can forget them.
    pub obsolete: Vec<String>,
    #[serde(skip)]
    mentions: BTreeMap<u32, Mention>,
}

impl SheetPlan {
    /// Gives the rows the ids of their promotions, and marks those that are past. Does nothing if
    /// the sheet is not a plan.
    pub(crate) fn read(
        rows: &mut [Row],
        table: &Table<'_>,
        mentions: BTreeMap<u32, Mention>,
    ) -> Option<Self> {
        let options = table.options;
        let name = options.plan()?;
        let planned = &options.planned;
        matching::match_sales(rows, planned, table.is_identified_by_sku_and_start());
        let named = mentions.values().flat_map(|mention| &mention.ids);
        matching::match_pools(rows, planned, &named.collect());
        let is_open = |id: &str| planned.get(id).is_some_and(PlannedJson::is_open);
        for row in rows {
            let mention = &mentions[&row.number];
            let is_past = match row.time("ends_at") {
                Some(end) => end <= options.now && !is_open(row.id()),
                None => mention.is_over && !mention.ids.iter().any(|id| is_open(id)),
            };
            if is_past || mention.frees_id {
                row.outcome = Outcome::Past;
                row.problems.clear();
            } else if is_new_slot_of_discarded_pool(row, planned) {
                let detail = "the pool of this row was discarded: give the new slots a row of \
                              their own";
                row.refuse("pool_discarded", detail);
            }
        }
        Some(SheetPlan {
            name: name.clone(),
            leftovers: Vec::new(),
            obsolete: Vec::new(),
            mentions,
        })
    }
}

fn is_new_slot_of_discarded_pool(row: &Row, planned: &Planned) -> bool {
    let mut pools = row.texts("pools").filter_map(|id| planned.get(id));
    !planned.contains_key(row.id())
        && pools.any(|pool| pool.state == DISCARDED && is_pool_of_slots(&pool.promotion_id))
}
