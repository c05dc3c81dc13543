//! Computes how much the promotions that share pools add to the total remaining stock.
//!
//! Invariant: a unit counts once. A member is a promotion that takes units from pools. The total
//! counts only the part of a member's stock that its pools can supply. The pools' own stock is not
//! added.

use std::collections::BTreeMap;

use qiang_engine::PromotionId;

use super::series::Second;

/// The pools of each member.
pub(super) type Memberships = BTreeMap<PromotionId, Vec<PromotionId>>;

/// The stock of members and pools over time.
pub(super) struct PooledStock<'a> {
    /// The position of each promotion in `remaining`.
    positions: BTreeMap<&'a PromotionId, usize>,
    /// For each member, its own position and those of its pools.
    members: Vec<Vec<usize>>,
    remaining: Vec<i64>,
    changes: BTreeMap<Second, Vec<(usize, i64)>>,
}

impl<'a> PooledStock<'a> {
    pub(super) fn new(memberships: &'a Memberships) -> Self {
        let mut positions = BTreeMap::new();
        let mut members = Vec::new();
        for (member, pools) in memberships {
            let position = |id| {
                let next = positions.len();
                *positions.entry(id).or_insert(next)
            };
            members.push(pools.iter().chain([member]).map(position).collect());
        }

        PooledStock {
            remaining: vec![0; positions.len()],
            positions,
            members,
            changes: BTreeMap::new(),
        }
    }

    /// Whether a promotion is a pool or a member.
    pub(super) fn contains(&self, id: &PromotionId) -> bool {
        self.positions.contains_key(id)
    }

    /// Sets a promotion's stock at the start, and its later changes.
    pub(super) fn set(
        &mut self,
        id: &PromotionId,
        remaining: i64,
        changes: impl Iterator<Item = (Second, i64)>,
    ) {
        let position = self.positions[id];
        self.remaining[position] = remaining;
        for (second, change) in changes {
            self.changes.entry(second).or_default().push((position, change));
        }
    }

    /// The units that can be sold at the start, and the later changes of that number.
    pub(super) fn totals(mut self) -> (i64, Vec<(Second, i64)>) {
        let start = self.sellable();
        let mut before = start;
        let mut totals = Vec::new();
        for (second, changes) in std::mem::take(&mut self.changes) {
            for (position, change) in changes {
                self.remaining[position] += change;
            }

            let after = self.sellable();
            totals.push((second, after - before));
            before = after;
        }
        (start, totals)
    }

    /// The number of units that can be sold. Each member in turn takes as many units as its own
    /// stock and its pools allow.
    fn sellable(&self) -> i64 {
        let mut remaining = self.remaining.clone();
        let mut sold = 0;
        for positions in &self.members {
            let units =
                positions.iter().map(|position| remaining[*position]).min().unwrap_or(0).max(0);
            for position in positions {
                remaining[*position] -= units;
            }
            sold += units;
        }
        sold
    }
}
