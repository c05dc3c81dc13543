//! Finds the promotion that a row stood for in the last import, where the row's id does not.
//!
//! If staff move a sale, its row can keep the old start. With ids from the SKU and the start, the
//! row can also take the new start. A later row in the vacated slot then gets an id that ends in
//! `-2`. Ids with and without a start find the same sale, so one plan may have both. Shared slots
//! keep their pool while the row's period overlaps the pool's.
//!
//! Invariant: no two rows get the same id, and an unchanged sheet gets the same ids again.

use std::collections::{BTreeSet, HashMap, HashSet};

use jiff::Timestamp;
use qiang_api::reply::plan_view::{DISCARDED, PlannedJson};
use qiang_api::reply::time::Time;
use serde_json::json;

use super::Planned;
use crate::row::without_start;
use crate::{Row, is_pool_of_slots};

/// Matches each row with the sale that was planned for the same goods and start. That sale has
/// another id if it was adopted or moved. The goods are the SKUs if `by_sku`, or else the id.
pub(super) fn match_sales(rows: &mut [Row], planned: &Planned, by_sku: bool) {
    let goods = |id: &str, skus: BTreeSet<String>| {
        if by_sku {
            skus
        } else {
            BTreeSet::from([without_start(id).unwrap_or_else(|| id.to_owned())])
        }
    };
    let start_of = |sale: &PlannedJson| sale.planned_starts_at.map(Time::timestamp);
    let is_sale = |row: &&mut Row| row.promotion.is_some() && !row.is_pool;
    let is_same = |row: &Row| planned.get(row.id()).map(start_of) == Some(row.time("starts_at"));

    let mut used: HashSet<String> = rows.iter().map(|row| row.id().to_owned()).collect();
    let matched: HashSet<&str> =
        rows.iter().filter(|row| !by_sku || is_same(row)).map(Row::id).collect();

    let mut free = HashMap::new();
    for (id, sale) in planned.iter().filter(|(id, _)| !matched.contains(id.as_str())) {
        let skus = sale.planned_sku_ids.iter().cloned().collect();
        free.extend(start_of(sale).map(|start| ((goods(id, skus), Some(start)), id)));
    }

    for row in rows.iter_mut().filter(is_sale).filter(|row| !is_same(row)) {
        let skus = row.texts("sku_ids").map(str::to_owned).collect();
        if let Some(id) = free.remove(&(goods(row.id(), skus), row.time("starts_at"))) {
            row.rename(id);
        } else if by_sku && planned.contains_key(row.id()) {
            // The sale with this id has moved, so the row is a new sale in the vacated slot.
            let id = (2..u32::MAX)
                .map(|number| format!("{}-{number}", row.id()))
                .find(|id| !planned.contains_key(id) && used.insert(id.clone()));
            row.rename(&id.expect("a plan has fewer ids than numbers"));
        }
    }
}

/// Lets shared slots keep their pool when their first slot, which names the pool, has changed. A
/// new pool would sell the row's quantity a second time. A pool that any row has `named` stays with
/// that row, even if the row is not imported.
pub(super) fn match_pools(rows: &mut [Row], planned: &Planned, named: &HashSet<&String>) {
    let mut free: HashMap<_, Vec<&PlannedJson>> = HashMap::new();
    for (id, pool) in planned {
        if is_pool_of_slots(id) && !named.contains(id) {
            free.entry(without_start(id)).or_default().push(pool);
        }
    }

    for group in rows.chunk_by_mut(|one, other| one.number == other.number) {
        let Some((row, slots)) = group.split_first_mut().filter(|(row, _)| row.is_pool) else {
            continue;
        };

        let built_id = row.id().to_owned();
        let pool = planned.get(&built_id).or_else(|| {
            let pools = free.get_mut(&without_start(&built_id))?;
            let at = pools.iter().position(|pool| is_pool_of(pool, row))?;
            Some(pools.remove(at))
        });
        let Some(pool) = pool else { continue };

        row.rename(&pool.promotion_id);

        // The first order fixes a promotion's start.
        if let Some(promotion) = &mut row.promotion
            && pool.has_orders
        {
            promotion["starts_at"] = json!(pool.planned_starts_at);
        }

        for slot in slots.iter_mut().filter_map(|slot| slot.promotion.as_mut()) {
            let ids = slot["pools"].as_array_mut().into_iter().flatten();
            for id in ids.filter(|id| **id == built_id) {
                *id = json!(pool.promotion_id);
            }
        }
    }
}

fn is_pool_of(pool: &PlannedJson, row: &Row) -> bool {
    // A discarded pool has sold nothing, so slots at other times can have a new one.
    if pool.state == DISCARDED {
        return pool.planned_starts_at.map(Time::timestamp) == row.time("starts_at");
    }
    let end = pool.ends_at.map_or(Timestamp::MAX, Time::timestamp);
    pool.starts_at.map(Time::timestamp) < row.time("ends_at") && row.time("starts_at") < Some(end)
}
