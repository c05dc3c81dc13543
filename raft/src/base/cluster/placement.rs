//! Placement: which nodes vote in both groups, and which should lead the sales group. The plan is a
//! pure function of the nodes and the current placement.
//!
//! Invariants of a plan:
//! - With two data centres, each has two voters, so every majority spans both.
//! - The exception is a primary data centre, which has a majority of the voters.
//! - A voter keeps its vote unless its duty or the number of voters requires a change.
//! - Planning is idempotent.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::base::cluster::member::{Duty, Member};

/// Voters in each of two data centres. A majority is three of the four voters, so it always
/// includes both data centres.
pub(super) const VOTERS_PER_DC: usize = 2;

/// Voters in a cluster with a single data centre. One node may fail.
const VOTERS_ALONE: usize = 3;

/// Which nodes vote, and which should lead. All other nodes are learners.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "StoredPlacement", into = "StoredPlacement")]
pub struct Placement {
    /// The voters of both groups, ascending.
    pub voters: Vec<u64>,
    /// The intended leader of the sales group. `None` if no voter may lead.
    pub leader: Option<u64>,
}

/// The stored form of a placement. The format dates from when there were several logs. It holds the
/// voters and leader of each log, then the voters of the meta group. Only the first log is used
/// now.
#[derive(Clone, Serialize, Deserialize)]
struct StoredPlacement {
    logs: Vec<(Vec<u64>, Option<u64>)>,
    meta: Vec<u64>,
}

impl From<StoredPlacement> for Placement {
    fn from(stored: StoredPlacement) -> Self {
        let (voters, leader) = stored.logs.into_iter().next().unwrap_or_default();
        Placement { voters, leader }
    }
}

impl From<Placement> for StoredPlacement {
    fn from(placement: Placement) -> Self {
        StoredPlacement {
            meta: placement.voters.clone(),
            logs: vec![(placement.voters, placement.leader)],
        }
    }
}

/// What changes between two placements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// Nodes that become voters, ascending.
    pub add: Vec<u64>,
    /// Nodes that stop being voters, ascending.
    pub remove: Vec<u64>,
    /// A change of leader: the previous leader, if any, and the next.
    pub lead: Option<(Option<u64>, u64)>,
}

impl Placement {
    /// The difference between this placement and `next`. `None` if there is none.
    pub fn move_to(&self, next: &Placement) -> Option<Move> {
        let without = |nodes: &[u64], excluded: &[u64]| -> Vec<u64> {
            nodes.iter().copied().filter(|node| !excluded.contains(node)).collect()
        };
        let new_leader = if self.leader == next.leader { None } else { next.leader };
        let change = Move {
            add: without(&next.voters, &self.voters),
            remove: without(&self.voters, &next.voters),
            lead: new_leader.map(|leader| (self.leader, leader)),
        };

        let has_changes =
            !change.add.is_empty() || !change.remove.is_empty() || change.lead.is_some();
        has_changes.then_some(change)
    }

    /// Whether a majority of the voters is among these nodes.
    pub fn has_quorum(&self, alive: &BTreeSet<u64>) -> bool {
        let alive_voters = self.voters.iter().filter(|node| alive.contains(node)).count();
        alive_voters * 2 > self.voters.len()
    }
}

/// Plans the voters and the leader, starting from the `present` placement.
///
/// With two data centres, two nodes vote in each. With one data centre, three vote. Fewer vote if
/// there are not enough nodes. Every witness also votes. The leader is in `preferred_dc` if a voter
/// there may lead.
///
/// Beside a `primary`, the other data centre has one voter less than the primary.
///
/// If no node may vote, the placement stays unchanged: a group never loses its last voters.
pub fn plan(
    nodes: &BTreeMap<u64, Member>,
    present: &Placement,
    preferred_dc: &str,
    primary: Option<&str>,
) -> Placement {
    let (witnesses, others): (Vec<_>, Vec<_>) = nodes
        .iter()
        .filter(|(_, member)| member.may_vote())
        .partition(|(_, member)| member.is_witness());
    let mut centres: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for (id, member) in others {
        centres.entry(&member.info.dc).or_default().push(*id);
    }

    let seats_per_dc = match centres.len() {
        0 => return present.clone(),
        1 => VOTERS_ALONE,
        _ => VOTERS_PER_DC,
    };

    let drains = |id: &u64| nodes[id].duty == Duty::NoLeading;
    let mut voters = Vec::new();
    let primary_nodes = primary.and_then(|dc| centres.get(dc));
    let seats_beside_primary = primary_nodes.map(|centre| centre.len().min(seats_per_dc) - 1);

    for (dc, mut centre) in centres {
        let seats = if Some(dc) == primary {
            seats_per_dc
        } else {
            seats_beside_primary.unwrap_or(seats_per_dc)
        };

        // Current voters keep their seats. Among the rest, nodes that may lead come first.
        centre.sort_by_key(|id| (!present.voters.contains(id), drains(id), *id));
        voters.extend(centre.into_iter().take(seats));
    }

    let leader = voters.iter().copied().min_by_key(|id| {
        let is_away = nodes[id].info.dc != preferred_dc;
        (drains(id), is_away, present.leader != Some(*id), *id)
    });

    voters.extend(witnesses.into_iter().map(|(id, _)| *id));
    voters.sort_unstable();
    Placement { voters, leader }
}

#[cfg(test)]
mod tests;
