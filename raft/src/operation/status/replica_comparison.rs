//! Compares the digests in the nodes' reports. Replicas that have applied the same log entries have
//! the same digests, so a difference exposes a wrong replica, whatever its cause. The digests
//! cover the sales, and not the cluster's configuration.
//!
//! Invariant: the comparison only reports. It marks no node, because digests do not show which
//! replica is right.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use qiang_engine::routing::SHARDS;
use qiang_storage::node_number;

use super::Reporter;
use crate::base::runtime::sleep_to_tick;
use crate::operation::messages::NodeReport;

/// The time between two comparisons that no operator has asked for. Each costs one report from
/// every node.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(10);

/// Replicas that had different states after the same log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DifferingReplicas {
    /// The index of that entry.
    pub index: u64,
    /// For each state, the ids of the nodes that had it. There are at least two sides.
    pub sides: Vec<Vec<u64>>,
}

/// Every member by its id, with the state of its replica if that can be compared.
type Replicas = BTreeMap<u64, Option<State>>;

#[derive(Debug, Clone, PartialEq, Eq)]
struct State {
    index: u64,
    /// The digest of each shard.
    digests: Vec<u64>,
}

/// Compares the replicas until the task is dropped, so that the metrics show a difference.
pub async fn run_replica_comparison(status: Arc<Reporter>) {
    loop {
        sleep_to_tick(COMPARISON_INTERVAL).await;
        status.survey().await;
    }
}

impl Reporter {
    /// The difference between replicas that the last survey has found or kept.
    pub fn differing_replicas(&self) -> Option<DifferingReplicas> {
        self.lock_differing_replicas().clone()
    }

    /// Updates [`Reporter::differing_replicas`] from every member's id and report.
    pub(super) fn compare_replicas<'a>(
        &self,
        members: impl Iterator<Item = (u64, Option<&'a NodeReport>)>,
    ) {
        let incarnation = self.groups.store.identity().incarnation;
        let state_of = |report: &NodeReport| {
            let is_comparable = report.incarnation == incarnation && is_current(report);
            if is_comparable { state_in(report) } else { None }
        };
        let replicas: Replicas =
            members.map(|(id, report)| (id, report.and_then(state_of))).collect();

        let mut known = self.lock_differing_replicas();
        let was_known = known.is_some();
        *known = find_difference(&replicas).or_else(|| known.take()?.if_unresolved(&replicas));

        if !was_known && let Some(differing) = &*known {
            tracing::error!(
                index = differing.index,
                sides = ?differing.numbered_sides(),
                "the replicas differ after the same log entry, so a change of leader can lose orders: run `qiang status`"
            );
        }
    }

    fn lock_differing_replicas(&self) -> MutexGuard<'_, Option<DifferingReplicas>> {
        self.differing_replicas.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A node that has stopped or is catching up is not ready anyway. Its digests may be those of a
/// state that a recovery or a snapshot is replacing.
fn is_current(report: &NodeReport) -> bool {
    report.can_commit() && !report.is_in_recovery() && report.catching_up.is_none()
}

/// The state of a node's shards, if they all report the same log index.
fn state_in(report: &NodeReport) -> Option<State> {
    let shards = report.groups.get(..usize::from(SHARDS))?;
    let (index, _) = shards[0].digest?;

    let digests = shards.iter().map(|shard| {
        let (shard_index, digest) = shard.digest?;
        (shard.hosted && shard_index == index).then_some(digest)
    });
    Some(State { index, digests: digests.collect::<Option<_>>()? })
}

/// The newest index at which replicas differ. Replicas at different indexes prove nothing.
fn find_difference(replicas: &Replicas) -> Option<DifferingReplicas> {
    let mut sides_by_index: BTreeMap<u64, BTreeMap<&[u64], Vec<u64>>> = BTreeMap::new();
    for (node, state) in replicas {
        if let Some(State { index, digests }) = state {
            sides_by_index.entry(*index).or_default().entry(digests).or_default().push(*node);
        }
    }

    let (index, sides) = sides_by_index.into_iter().rfind(|(_, sides)| sides.len() > 1)?;
    Some(DifferingReplicas { index, sides: sides.into_values().collect() })
}

impl DifferingReplicas {
    /// The sides with the node numbers that operators use, ascending.
    pub fn numbered_sides(&self) -> Vec<Vec<u64>> {
        let numbered = |side: &Vec<u64>| side.iter().copied().map(node_number).collect();
        let sides: BTreeSet<BTreeSet<u64>> = self.sides.iter().map(numbered).collect();
        sides.into_iter().map(Vec::from_iter).collect()
    }

    /// Indexes seldom match in a rush, and a stopped node can return. So a difference lasts until
    /// two sides have the same state, or all members are on one side. An emptied node has a new id.
    fn if_unresolved(mut self, replicas: &Replicas) -> Option<Self> {
        for side in &mut self.sides {
            side.retain(|node| replicas.contains_key(node));
        }
        self.sides.retain(|side| !side.is_empty());

        let mut earlier_states: Vec<&State> = Vec::new();
        for side in &self.sides {
            let states = side.iter().filter_map(|node| replicas[node].as_ref());
            if states.clone().any(|state| earlier_states.contains(&state)) {
                return None;
            }
            earlier_states.extend(states);
        }

        (self.sides.len() > 1).then_some(self)
    }
}

#[cfg(test)]
mod tests {
    use qiang_engine::protocol;

    use super::*;
    use crate::base::health_state::{Cause, IN_RECOVERY, NodeHealth, NotSelling};
    use crate::testing::start_node;

    /// A ready node's report, in which the last shard has this digest.
    fn report(template: &NodeReport, node: u64, index: u64, digest: u64) -> NodeReport {
        let mut report = template.clone();
        report.node_id = node;
        report.catching_up = None;
        for (shard, status) in (1..=SHARDS).zip(&mut report.groups) {
            status.hosted = true;
            status.digest = Some((index, if shard == SHARDS { digest } else { 0 }));
        }
        report
    }

    /// Runs surveys, each with the node, index and digest of every report. `change` is applied to
    /// the reports of node 2. Returns the sides that remain.
    async fn sides_after(
        surveys: &[&[(u64, u64, u64)]],
        change: fn(&mut NodeReport),
    ) -> Vec<Vec<u64>> {
        let dir = tempfile::tempdir().unwrap();
        let node = start_node(&dir, protocol::NEWEST).await;
        let template = node.status().report();
        node.stop().await;

        for survey in surveys {
            let mut reports: Vec<NodeReport> = survey
                .iter()
                .map(|&(node, index, digest)| report(&template, node, index, digest))
                .collect();
            reports.iter_mut().filter(|report| report.node_id == 2).for_each(change);
            let members = reports.iter().map(|report| (report.node_id, Some(report)));
            node.status().compare_replicas(members);
        }
        node.status().differing_replicas().map_or(Vec::new(), |found| found.numbered_sides())
    }

    const DIFFERING: &[(u64, u64, u64)] = &[(1, 9, 70), (2, 9, 50), (3, 9, 70)];

    #[tokio::test(flavor = "multi_thread")]
    async fn every_side_at_one_index_is_named() {
        assert_eq!(sides_after(&[DIFFERING], |_| ()).await, [vec![1, 3], vec![2]]);

        let three_sides = &[(1, 9, 70), (2, 9, 50), (3, 9, 60), (4, 8, 40)];
        assert_eq!(sides_after(&[three_sides], |_| ()).await, [[1], [2], [3]]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_difference_outlasts_a_rush_until_a_side_has_gone_or_agrees() {
        let rush = &[(1, 22, 72), (2, 20, 50), (3, 22, 72)];
        assert!(sides_after(&[rush], |_| ()).await.is_empty());
        assert_eq!(sides_after(&[DIFFERING, rush], |_| ()).await, [vec![1, 3], vec![2]]);

        let agreeing = &[(1, 22, 72), (2, 21, 71), (3, 21, 71)];
        let without_node_2 = &[(1, 22, 72), (3, 21, 71)];
        assert!(sides_after(&[DIFFERING, agreeing], |_| ()).await.is_empty());
        assert!(sides_after(&[DIFFERING, without_node_2], |_| ()).await.is_empty());
    }

    #[test]
    fn a_member_that_does_not_respond_stays_on_its_side() {
        let differing = DifferingReplicas { index: 9, sides: vec![vec![1], vec![2]] };
        let replicas = [(1, Some(State { index: 20, digests: vec![70] })), (2, None)].into();
        assert_eq!(differing.clone().if_unresolved(&replicas), Some(differing));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_replica_that_is_outside_or_in_flux_is_not_compared() {
        let changes: [fn(&mut NodeReport); 6] = [
            |report| report.fenced = Some("abandoned".to_owned()),
            |report| report.incarnation += 1,
            |report| report.catching_up = Some("behind".to_owned()),
            |report| report.groups[0].stopped = Some("damaged".to_owned()),
            |report| report.groups[15].digest = Some((8, 50)),
            |report| {
                let stop = NotSelling { cause: Cause::OutOfCluster, detail: IN_RECOVERY.into() };
                let health = NodeHealth { not_selling: Some(stop), ..NodeHealth::default() };
                report.health = Some(health);
            },
        ];
        for (number, change) in changes.into_iter().enumerate() {
            assert!(sides_after(&[DIFFERING], change).await.is_empty(), "change {number}");
        }
    }
}
