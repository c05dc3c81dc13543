//! Rolled-back nodes elect a node in a term that it has led before. Their new entries then have the
//! ids of the entries that a returning voter still has. Its log is shorter or longer than theirs.
//!
//! Invariant: that voter never passes as healthy. It is marked as diverged, and the leader then
//! restarts. If both logs are equally long at that election, the replicas are reported to differ
//! once sales are quiet. Sales resume after the restart. If the voter is still marked then, no
//! order since the rollback is lost.

use std::collections::BTreeMap;
use std::time::Duration;

use qiang_raft::divergence_in;
use qiang_storage::GroupId;
use tokio::time::{Instant, sleep};

use super::{META, NOTICED_WITHIN, REVIEWED_WITHIN, SALES, any_of, one_in, random_ms, without};
use crate::disks::{POLL_INTERVAL, Run};
use crate::environment::machine::Process;

/// A stored entry starts with its version, its term and its leader.
const ENTRY_ID_BYTES: usize = 17;

/// How often the nodes are rolled back until they repeat their election.
const ROLLBACKS_MAX: usize = 20;

/// The time until the planned leader has taken over from the winner of an election.
const LEADER_SETTLED_WITHIN: Duration = Duration::from_secs(3);

/// How the cluster reports the voter that has returned.
#[derive(PartialEq, Eq)]
enum Report {
    /// It is marked as diverged, and rejects the leader's entries of the sales if they collide.
    Diverged,
    /// Its replica of the sales has accepted the leader's log.
    DifferingReplicas,
}

impl Run {
    /// Starts the same disks twice, and lets a voter keep the entries of the first time. Its log is
    /// longer or shorter than the new one.
    pub(super) async fn survive_reused_term(&mut self) -> Result<(), String> {
        let diverged = any_of(&self.voters());
        let others = without(&self.sim.machines(), &[diverged]);
        let (snapshots, granted) = self.snapshot_at_rest(&others).await?;

        self.sim.crash(diverged);
        self.roll_back(&others, &snapshots);
        self.sell_after_start(&others).await?;
        let first_leader = self.leader_and_term();

        // If the voter is the planned leader, it takes over, and so has a later term too.
        self.sim.start(diverged, false).await;
        self.buyers.set_paused(false);
        self.pass(random_ms(2_000..6_000)).await?;
        let lost_indexes = self.stop_when_current(diverged).await?;

        for _ in 0..ROLLBACKS_MAX {
            self.sim.trace.note(format_args!("{others:?} are rolled back"));
            self.roll_back(&others, &snapshots);
            sleep(POLL_INTERVAL).await;
            self.buyers.forget_grants_beyond(granted);

            self.sell_after_start(&others).await?;
            if self.leader_and_term() == first_leader {
                self.sim.trace.note("the election is repeated");
                break;
            }
        }

        if one_in(2) {
            self.sim.trace.note("the new log becomes the longer one");
            self.buyers.set_paused(false);
            self.commit_beyond(lost_indexes).await?;
        }

        // A leader sends all entries of its own term to a voter that returns.
        let must_be_marked = self.leader_and_term() == first_leader;
        self.survive_return(diverged, must_be_marked).await
    }

    /// Starts the voter that has the lost entries, and then restarts the leader.
    pub(super) async fn survive_return(
        &mut self,
        diverged: u64,
        must_be_marked: bool,
    ) -> Result<(), String> {
        self.sim.start(diverged, false).await;
        let mut report = self.expect_report(diverged).await?;
        if must_be_marked && report != Report::Diverged {
            return Err(format!("node {diverged} has accepted entries that collide with its own"));
        }

        if report == Report::Diverged {
            self.buyers.set_paused(false);
            self.restart_leader().await?;
            sleep(REVIEWED_WITHIN).await;
            report = self.expect_report(diverged).await?;
        }

        // If both logs are equally long, a new leader sends no colliding entry. Orders can then be
        // lost, and only an operator can choose a side.
        if report == Report::DifferingReplicas {
            self.sim.trace.note("the replicas are reported to differ");
            self.needs_operator = true;
            return Ok(());
        }

        self.buyers.set_paused(false);
        self.continue_without(diverged).await
    }

    /// Starts these machines, sells an order, and pauses the buyers.
    async fn sell_after_start(&self, ids: &[u64]) -> Result<(), String> {
        self.start_in_any_order(ids).await;
        self.buyers.set_paused(false);
        self.expect_grant("the start").await?;

        self.buyers.set_paused(true);
        sleep(LEADER_SETTLED_WITHIN).await;
        Ok(())
    }

    /// Sells an order, pauses the buyers, and waits until an operator would see a fault.
    async fn expect_report(&self, diverged: u64) -> Result<Report, String> {
        self.buyers.set_paused(false);
        self.expect_grant("the return").await?;
        self.buyers.set_paused(true);

        let node = self.running(diverged)?.node;
        let began = Instant::now();
        while began.elapsed() < NOTICED_WITHIN {
            sleep(POLL_INTERVAL).await;
            let sales = node.status().group_statuses().swap_remove(0);
            if sales.stopped.as_deref().and_then(divergence_in).is_some() {
                return Ok(Report::Diverged);
            }
            if self.compare_replicas().await {
                return Ok(Report::DifferingReplicas);
            }
        }

        // A node that has diverged in the meta group is not compared.
        if node.status().report().divergence().is_none() {
            return Err(format!("node {diverged} has other entries, but passes as healthy"));
        }
        let mut others = without(&self.sim.machines(), &[diverged]).into_iter();
        let do_sales_differ = others.any(|other| self.has_reused_ids_in(SALES, diverged, other));
        Ok(if do_sales_differ { Report::DifferingReplicas } else { Report::Diverged })
    }

    /// Lets every node compare the replicas, as `qiang status` does. Returns whether any differ.
    async fn compare_replicas(&self) -> bool {
        let mut do_differ = false;
        for (_, Process { life, node, .. }) in self.sim.processes() {
            let compare = async move {
                node.status().survey().await;
                node.status().differing_replicas().is_some()
            };
            do_differ |= life.spawn(compare).await.expect("it is not killed");
        }
        do_differ
    }

    /// The leader of the sales, and its term.
    fn leader_and_term(&self) -> Option<(u64, u64)> {
        let leader = self.leader_of("0")?;
        let statuses = self.sim.process(leader)?.node.status().group_statuses();
        Some((leader, statuses[0].term))
    }

    /// Whether two nodes have different entries with the same id.
    pub(super) fn has_reused_ids(&self, one: u64, other: u64) -> bool {
        [SALES, META].into_iter().any(|group| self.has_reused_ids_in(group, one, other))
    }

    fn has_reused_ids_in(&self, group: GroupId, one: u64, other: u64) -> bool {
        let entries_of = |id| {
            let (disk, _) = self.sim.storage_of(id).expect("the machine is not starting");
            disk.synced_entries(group)
        };

        let counterparts: BTreeMap<_, _> = entries_of(other).into_iter().collect();
        entries_of(one).iter().any(|(index, entry)| {
            counterparts.get(index).is_some_and(|counterpart| {
                counterpart[..ENTRY_ID_BYTES] == entry[..ENTRY_ID_BYTES] && counterpart != entry
            })
        })
    }
}
