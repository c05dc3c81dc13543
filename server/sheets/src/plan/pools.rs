//! Finds the pool of each row's shared slots. The pool's id is built from the first slot, which may
//! have moved or gone. A new pool would sell the row's quantity a second time.
//!
//! Invariant: no two rows get the same pool.

use std::collections::{BTreeMap, HashMap, HashSet};

use jiff::Timestamp;
use qiang_api::reply::plan_view::{DISCARDED, PlannedJson};
use qiang_api::reply::time::Time;
use serde_json::json;

use super::Planned;
use super::matching::numbered_id;
use crate::row::{Mention, POOL_SUFFIX, without_start};
use crate::{Row, is_pool_of_slots};

/// Gives each row the pool of its slots' sales. A row without such sales gets the pool with its id,
/// or else one whose period it overlaps, unless another row names that. Call it after the slots
/// have their ids.
pub(super) fn match_pools(rows: &mut [Row], mentions: &BTreeMap<u32, Mention>, planned: &Planned) {
    let of_slots = pools_of_slots(rows, planned);
    let taken: HashSet<&String> = of_slots.values().map(|pool| &pool.promotion_id).collect();
    let named: HashSet<&String> = mentions
        .iter()
        .filter(|(number, _)| !of_slots.contains_key(*number))
        .flat_map(|(_, mention)| &mention.ids)
        .collect();
    let built: HashSet<&str> = named.iter().map(|id| id.as_str()).collect();

    let mut free: HashMap<_, Vec<&PlannedJson>> = HashMap::new();
    for (id, pool) in planned {
        if is_pool_of_slots(id) && !taken.contains(id) && !named.contains(id) {
            free.entry(without_start(id)).or_default().push(pool);
        }
    }

    for group in rows.chunk_by_mut(|one, other| one.number == other.number) {
        let Some((row, slots)) = group.split_first_mut().filter(|(row, _)| row.is_pool) else {
            continue;
        };

        let built_id = row.id().to_owned();
        let is_taken = taken.contains(&built_id);
        let with_id = if is_taken { None } else { planned.get(&built_id) };
        let pool = of_slots.get(&row.number).copied().or(with_id).or_else(|| {
            let pools = free.get_mut(&without_start(&built_id))?;
            let at = pools.iter().position(|pool| is_pool_of(pool, row))?;
            Some(pools.remove(at))
        });

        let id = match pool {
            Some(pool) => pool.promotion_id.clone(),
            None if is_taken => {
                numbered_id(built_id.trim_suffix(POOL_SUFFIX), POOL_SUFFIX, planned, &built)
            }
            None => continue,
        };
        row.rename(&id);

        // The first order fixes a promotion's start. A row may still follow a move by staff.
        let start = row.time("starts_at");
        if let (Some(promotion), Some(pool)) = (&mut row.promotion, pool)
            && pool.has_orders
            && start != pool.starts_at.map(Time::timestamp)
        {
            promotion["starts_at"] = json!(pool.planned_starts_at);
        }

        for slot in slots.iter_mut().filter_map(|slot| slot.promotion.as_mut()) {
            let pool_ids = slot["pools"].as_array_mut().into_iter().flatten();
            for pool_id in pool_ids.filter(|pool_id| **pool_id == built_id) {
                *pool_id = json!(id);
            }
        }
    }
}

/// The pool that the sales of each row's slots share, by row number. If a row was split, the pool
/// stays with the part that builds its id, or else with the first part.
fn pools_of_slots<'a>(rows: &[Row], planned: &'a Planned) -> HashMap<u32, &'a PlannedJson> {
    let mut candidates: Vec<(&Row, &PlannedJson)> = Vec::new();
    for group in rows.chunk_by(|one, other| one.number == other.number) {
        let Some((row, slots)) = group.split_first().filter(|(row, _)| row.is_pool) else {
            continue;
        };

        let pools = slots
            .iter()
            .filter_map(|slot| planned.get(slot.id()))
            .flat_map(|sale| &sale.pools)
            .filter(|id| is_pool_of_slots(id))
            .filter_map(|id| planned.get(id))
            .filter(|pool| pool.state != DISCARDED || is_pool_of(pool, row));
        candidates.extend(pools.map(|pool| (row, pool)));
    }
    candidates.sort_by_key(|(row, pool)| row.id() != pool.promotion_id);

    let mut pools = HashMap::new();
    let mut taken = HashSet::new();
    for (row, pool) in candidates {
        if !pools.contains_key(&row.number) && taken.insert(&pool.promotion_id) {
            pools.insert(row.number, pool);
        }
    }
    pools
}

fn is_pool_of(pool: &PlannedJson, row: &Row) -> bool {
    // A discarded pool has sold nothing, so slots at other times can have a new one.
    if pool.state == DISCARDED {
        return pool.planned_starts_at.map(Time::timestamp) == row.time("starts_at");
    }
    let end = pool.ends_at.map_or(Timestamp::MAX, Time::timestamp);
    pool.starts_at.map(Time::timestamp) < row.time("ends_at") && row.time("starts_at") < Some(end)
}
