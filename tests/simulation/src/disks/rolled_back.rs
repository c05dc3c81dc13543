//! Machines are rolled back to snapshots of their disks, again and again, while one voter with all
//! orders stays reachable. That voter is the *keeper*. Any thirty consecutive seeds cover each of
//! these cases in each layout:
//! - Some or all other nodes are rolled back. The keeper may restart or have a slow disk, and
//!   another node may have missed the orders. The snapshots may be older than a move of the
//!   primary.
//! - The keeper cannot be elected. While its disk hangs, nothing may be sold. Once it is stopped,
//!   or if it has been removed, sales must resume.
//! - A voter has diverged in the sales group or in the meta group, and then all machines lose their
//!   power.
//! - The rolled-back nodes repeat an election (`reused_ids`).
//!
//! Invariant: no rollback beside a keeper loses an order or a configuration. After every rollback
//! and every power cut, sales resume within 15 s of the last start.

mod reused_ids;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use qiang_api::cluster_config::ClusterConfig;
use qiang_engine::routing::SHARDS;
use qiang_raft::divergence_in;
use qiang_raft::runtime::Random;
use qiang_storage::GroupId;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::time::{Instant, sleep};

use super::{Layout, POLL_INTERVAL, Run};
use crate::checks::invariants::InvariantChecker;
use crate::environment::machine::{DiskSnapshot, Process};
use crate::scenario::{leave, settle};
use crate::trace::Trace;

const SALES: GroupId = GroupId(0);
const META: GroupId = GroupId(SHARDS);

/// The time from the last start until sales resume. A diverged node may win the first elections,
/// and each costs the time until its followers reject it.
const RESUMED_WITHIN: Duration = Duration::from_secs(15);

/// The time until a running node has the committed entries, or reports that it has diverged.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);

/// The time until a node with the quorum's log withdraws its report of a divergence.
const REVIEWED_WITHIN: Duration = Duration::from_secs(5);

type Snapshots = BTreeMap<u64, DiskSnapshot>;

#[derive(Debug, Clone, Copy)]
enum Fault {
    Rollbacks,
    /// A rollback beside a keeper that has been removed, or whose disk hangs or has failed.
    UnelectableKeeper,
    /// A power cut, after a node has diverged in this group.
    PowerCut(GroupId),
    /// A node returns with other entries under the ids of the leader's.
    ReusedTerm,
}

/// Five consecutive seeds have each layout, and thirty have each fault in each layout.
fn case_of(seed: u64) -> (Layout, Fault) {
    let layout = match seed % 5 {
        0 => Layout::Spare,
        1 => Layout::Three,
        2 => Layout::Four,
        3 => Layout::Primary,
        _ => Layout::Five,
    };
    let fault = match seed % 6 {
        0 => Fault::PowerCut(META),
        3 => Fault::PowerCut(SALES),
        4 => Fault::ReusedTerm,
        5 => Fault::UnelectableKeeper,
        _ => Fault::Rollbacks,
    };
    (layout, fault)
}

/// Runs one seed, in which rollbacks begin for `lasts`. There is at least one.
pub async fn play(seed: u64, lasts: Duration) -> Trace {
    let (layout, fault) = case_of(seed);
    let faults = async |run: &mut Run| {
        run.sim.trace.note(format_args!("{layout:?}, {fault:?}"));
        if layout == Layout::Three {
            for unused in [2, 4] {
                run.sim.remove_machine(unused);
            }
        }

        run.pass(random_ms(500..3_000)).await?;
        match fault {
            Fault::Rollbacks => run.survive_rollbacks(layout, lasts).await,
            Fault::UnelectableKeeper => run.survive_unelectable_keeper(layout).await,
            Fault::PowerCut(group) => run.survive_power_cut(group).await,
            Fault::ReusedTerm => run.survive_reused_term().await,
        }
    };
    super::play(seed, layout, faults).await
}

fn random_ms(range: Range<u64>) -> Duration {
    Duration::from_millis(Random.random_range(range))
}

fn one_in(count: u32) -> bool {
    Random.random_range(0..count) == 0
}

fn any_of(ids: &[u64]) -> u64 {
    *ids.choose(&mut Random).expect("every layout has such a node")
}

fn without(ids: &[u64], excluded: &[u64]) -> Vec<u64> {
    ids.iter().copied().filter(|id| !excluded.contains(id)).collect()
}

fn committed_index(process: &Process, group: GroupId) -> Option<u64> {
    let log = process.node.store().log(group).ok()?;
    log.committed().map(|(index, _)| index)
}

impl Run {
    async fn survive_rollbacks(&mut self, layout: Layout, lasts: Duration) -> Result<(), String> {
        let began = Instant::now();
        loop {
            self.survive_rollback(layout).await?;
            if began.elapsed() >= lasts {
                return Ok(());
            }
        }
    }

    async fn survive_rollback(&mut self, layout: Layout) -> Result<(), String> {
        let machines = self.sim.machines();
        let mut snapshots = Snapshots::new();
        for id in &machines {
            snapshots.insert(*id, self.sim.snapshot_disk(*id));
            sleep(random_ms(0..300)).await;
        }

        // The snapshots may lack a change of voters, terms, a configuration, and purged entries.
        if layout == Layout::Primary && one_in(3) {
            self.move_primary().await?;
        }
        if one_in(2) {
            self.restart_leader().await?;
        }
        let absent = if one_in(3) { vec![self.crash_follower()] } else { Vec::new() };
        if one_in(2) {
            self.configure().await?;
        }
        let sells_ms_max = if one_in(4) { 25_000 } else { 3_000 };
        self.pass(random_ms(1_500..sells_ms_max)).await?;
        self.expect_grant("the snapshots").await?;

        let keeper = any_of(&without(&self.voters(), &absent));
        let mut rolled_back = without(&machines, &[keeper]);
        let are_all_rolled_back = one_in(2);
        if !are_all_rolled_back {
            rolled_back.shuffle(&mut Random);
            rolled_back.truncate(Random.random_range(1..=rolled_back.len()));
        }

        self.wait_until_current(keeper).await?;
        let config_version = self.running(keeper)?.node.config_version();
        self.sim.trace.note(format_args!("{rolled_back:?} are rolled back beside {keeper}"));
        self.roll_back(&rolled_back, &snapshots);

        // A crash loses the newest commit mark, so a running node with one entry less could win.
        if are_all_rolled_back && one_in(4) {
            self.sim.trace.note(format_args!("{keeper} restarts"));
            self.sim.crash(keeper);
            self.sim.start(keeper, false).await;
        }
        if one_in(3) {
            self.sim.stall_disk(keeper, random_ms(0..400));
        }
        self.pass(random_ms(0..2_000)).await?;

        self.start_in_any_order(&machines).await;
        self.expect_grant("the rollback").await?;
        self.sim.stall_disk(keeper, Duration::ZERO);
        self.check_all_is_kept(config_version).await
    }

    async fn check_all_is_kept(&mut self, config_version: u64) -> Result<(), String> {
        self.buyers.set_paused(true);
        self.pass(Duration::from_secs(1)).await?;
        settle(&self.sim, &mut self.checker).await?;
        self.buyers.check_none_is_lost().await?;
        self.buyers.set_paused(false);

        for (id, process) in self.sim.processes() {
            if process.node.config_version() < config_version {
                return Err(format!("node {id} has lost configuration {config_version}"));
            }
        }
        Ok(())
    }

    /// The other voters must wait for a keeper that responds, until it is stopped or removed.
    async fn survive_unelectable_keeper(&mut self, layout: Layout) -> Result<(), String> {
        let leaders: Vec<u64> = ["0", "meta"].iter().filter_map(|it| self.leader_of(it)).collect();
        let keeper = any_of(&without(&self.voters(), &leaders));
        let others = without(&self.sim.machines(), &[keeper]);
        let (snapshots, granted) = self.snapshot_at_rest(&others).await?;

        self.buyers.set_paused(false);
        self.pass(random_ms(1_000..3_000)).await?;
        self.wait_until_current(keeper).await?;

        // Only a spare node lets every voter be removed.
        let is_removed = layout == Layout::Spare;
        if is_removed {
            leave(&self.sim, keeper).await?;
        } else if one_in(2) {
            self.sim.stall_disk(keeper, Duration::MAX);
        } else {
            self.running(keeper)?.node.store().stop_writing("the simulation fails this disk");
        }

        self.sim.trace.note(format_args!("all are rolled back beside {keeper}"));
        self.roll_back(&others, &snapshots);
        sleep(POLL_INTERVAL).await;
        let granted_before = self.buyers.granted();
        self.start_in_any_order(&others).await;

        if !is_removed {
            sleep(random_ms(1_000..6_000)).await;
            if self.buyers.granted() > granted_before {
                return Err(format!("sales have resumed without the entries of node {keeper}"));
            }
            self.expect_awaited(keeper).await?;
            self.sim.crash(keeper);
        }
        self.buyers.forget_grants_beyond(granted);
        self.expect_grant("the rollback").await?;

        self.sim.remove_machine(keeper);
        self.checker = InvariantChecker::default();
        Ok(())
    }

    /// Waits until every other node tells an operator to keep `keeper`.
    async fn expect_awaited(&self, keeper: u64) -> Result<(), String> {
        let began = Instant::now();
        for id in without(&self.sim.machines(), &[keeper]) {
            while self.running(id)?.node.status().awaited_voter() != Some(keeper) {
                if began.elapsed() >= NOTICED_WITHIN {
                    return Err(format!("node {id} does not report that it waits for {keeper}"));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Lets a voter diverge in `group`, and restarts the whole cluster. The other group diverges
    /// too if that voter has seen later terms.
    async fn survive_power_cut(&mut self, group: GroupId) -> Result<(), String> {
        let voters = self.voters();
        let diverged = any_of(&voters);
        let mut others = without(&self.sim.machines(), &[diverged]);
        let lost_indexes = self.lose_entries(group, diverged, &others).await?;

        // Of five voters, one can miss the new entries, and so cannot see the conflict by itself.
        let has_laggard = voters.len() == 5 && one_in(2);
        others.shuffle(&mut Random);
        let laggard = if has_laggard { others.pop() } else { None };

        self.start_in_any_order(&others).await;
        self.buyers.set_paused(false);
        self.expect_grant("the loss").await?;
        self.configure().await?;
        self.expect_grant("the configuration").await?;
        if has_laggard || one_in(2) {
            self.commit_beyond(lost_indexes).await?;
        }

        if self.has_reused_ids(diverged, others[0]) {
            self.sim.trace.note("both logs have entries of the same leader and term");
            return self.survive_return(diverged, false).await;
        }
        self.sim.start(diverged, false).await;
        self.expect_divergence(diverged, group).await?;

        // The quorum then needs the laggard.
        if let Some(laggard) = laggard {
            others[0] = laggard;
        }
        others.push(diverged);
        self.sim.trace.note(format_args!("the power fails, and returns for {others:?}"));
        self.sim.crash_all();
        self.start_in_any_order(&others).await;
        self.expect_grant("the power cut").await?;
        self.continue_without(diverged).await
    }

    async fn continue_without(&mut self, diverged: u64) -> Result<(), String> {
        self.sim.remove_machine(diverged);
        self.start_in_any_order(&self.sim.machines()).await;

        // If the diverged node has won an election, the others report that until their next review.
        sleep(REVIEWED_WITHIN).await;
        self.checker = InvariantChecker::default();
        Ok(())
    }

    /// Commits entries in `group` that only `holder` keeps, and leaves all machines stopped.
    /// Returns the holder's commit index in each group.
    async fn lose_entries(
        &mut self,
        group: GroupId,
        holder: u64,
        others: &[u64],
    ) -> Result<[Option<u64>; 2], String> {
        let (snapshots, granted) = self.snapshot_at_rest(others).await?;

        if one_in(2) {
            self.buyers.set_paused(false);
            for _ in 0..2 {
                self.restart_leader().await?;
            }
        }
        if group == SALES {
            self.buyers.set_paused(false);
            self.pass(random_ms(1_000..5_000)).await?;
        } else {
            for _ in 0..Random.random_range(1..10) {
                self.configure().await?;
            }
        }

        let indexes = self.stop_when_current(holder).await?;
        self.sim.trace.note("all others are rolled back");
        self.roll_back(others, &snapshots);
        self.buyers.forget_grants_beyond(granted);
        Ok(indexes)
    }

    /// Pauses the buyers, and stops a node once it has all entries. Returns its commit index in
    /// each group.
    async fn stop_when_current(&mut self, id: u64) -> Result<[Option<u64>; 2], String> {
        self.buyers.set_paused(true);
        self.wait_until_current(id).await?;
        self.pass(Duration::from_secs(1)).await?;
        let process = self.running(id)?;
        let indexes = [SALES, META].map(|group| committed_index(&process, group));

        // A plain crash could lose the commit mark, which is written without a sync.
        self.sim.trace.note(format_args!("{id} stops"));
        self.sim.roll_back_disk(id, &self.sim.snapshot_disk(id));
        Ok(indexes)
    }

    /// Pauses the buyers, and copies these disks. Also returns how many orders were granted.
    async fn snapshot_at_rest(&mut self, ids: &[u64]) -> Result<(Snapshots, u64), String> {
        self.buyers.set_paused(true);
        self.pass(Duration::from_secs(1)).await?;

        let snapshots = ids.iter().map(|id| (*id, self.sim.snapshot_disk(*id))).collect();
        Ok((snapshots, self.buyers.granted()))
    }

    /// Makes both groups commit more entries than `indexes` says.
    async fn commit_beyond(&self, [sales, meta]: [Option<u64>; 2]) -> Result<(), String> {
        while self.newest_commit(META) <= meta {
            self.configure().await?;
        }
        while self.newest_commit(SALES) <= sales {
            self.expect_grant("the last grant").await?;
        }
        Ok(())
    }

    fn roll_back(&self, ids: &[u64], snapshots: &Snapshots) {
        for id in ids {
            self.sim.roll_back_disk(*id, &snapshots[id]);
        }
    }

    /// Starts those of the machines that are stopped, at once or with pauses.
    async fn start_in_any_order(&self, ids: &[u64]) {
        let mut ids = ids.to_vec();
        ids.shuffle(&mut Random);
        let pause_ms_max = if one_in(2) { 1 } else { 1_000 };
        for id in ids {
            self.sim.start(id, false).await;
            sleep(random_ms(0..pause_ms_max)).await;
        }
    }

    async fn restart_leader(&self) -> Result<(), String> {
        self.expect_grant("the calm").await?;
        let leader = self.leader_of("0").expect("sales have just resumed");
        self.sim.trace.note(format_args!("the leader {leader} restarts"));
        self.sim.crash(leader);
        sleep(random_ms(0..1_500)).await;
        self.sim.start(leader, false).await;
        self.expect_grant("the leader's restart").await
    }

    /// Makes the other site the primary. Its learner becomes a voter.
    async fn move_primary(&mut self) -> Result<(), String> {
        self.expect_grant("the calm").await?;
        let voters_in_a = self.voters().iter().filter(|id| [1, 2].contains(id)).count();
        let site = if voters_in_a == 2 { "b" } else { "a" };
        self.sim.trace.note(format_args!("site {site} becomes the primary"));

        let Process { life, node, .. } = self.running(1)?;
        let set = async move { node.admin().set_primary(Some(site.to_owned()), None).await };
        let set = life.spawn(set).await.expect("it is not killed");
        set.map_err(|why| format!("the primary was not moved: {why:?}"))?;

        self.pass(Duration::from_secs(1)).await?;
        settle(&self.sim, &mut self.checker).await
    }

    /// Crashes a node that does not lead the sales, and returns its id.
    fn crash_follower(&self) -> u64 {
        let id = any_of(&without(&self.sim.machines(), self.leader_of("0").as_slice()));
        self.sim.trace.note(format_args!("{id} stops, and misses the next orders"));
        self.sim.crash(id);
        id
    }

    /// Commits a new version of the configuration.
    async fn configure(&self) -> Result<(), String> {
        let began = Instant::now();
        loop {
            let running: Vec<u64> = self.sim.processes().into_iter().map(|(id, _)| id).collect();
            let Process { life, service, .. } = self.running(any_of(&running))?;
            let config = ClusterConfig {
                grab_concurrency: Random.random_range(10_000..1_000_000),
                ..self.sim.retention.config()
            };
            let put =
                async move { service.put_config(service.config().version, config, None).await };

            match life.spawn(put).await.expect("it is not killed") {
                Ok(_) => return Ok(()),
                Err(why) if began.elapsed() >= RESUMED_WITHIN => {
                    return Err(format!("the configuration was refused: {why:?}"));
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    fn running(&self, id: u64) -> Result<Process, String> {
        self.sim.process(id).ok_or_else(|| format!("node {id} does not run"))
    }

    fn voters(&self) -> Vec<u64> {
        self.sim.newest_cluster().expect("a node runs").voters().to_vec()
    }

    fn newest_commit(&self, group: GroupId) -> Option<u64> {
        let processes = self.sim.processes();
        processes.iter().filter_map(|(_, process)| committed_index(process, group)).max()
    }

    /// Waits for a moment at which no node has committed more than this one. Its log must be synced
    /// too, because the other nodes can commit an entry that a crash would take from this one.
    async fn wait_until_current(&self, id: u64) -> Result<(), String> {
        let process = self.running(id)?;
        let is_current = |group| {
            let log = process.node.store().log(group);
            let is_synced = log.is_ok_and(|log| log.first_unsynced_index().is_none());
            is_synced && committed_index(&process, group) == self.newest_commit(group)
        };

        let began = Instant::now();
        while !(is_current(SALES) && is_current(META)) {
            if began.elapsed() >= NOTICED_WITHIN {
                return Err(format!("node {id} does not catch up"));
            }
            sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    async fn expect_divergence(&self, id: u64, group: GroupId) -> Result<(), String> {
        let name = if group == META { "meta" } else { "0" };
        let process = self.running(id)?;
        let has_diverged = || {
            let statuses = process.node.status().group_statuses();
            let status = statuses.iter().find(|status| status.group == name);
            status.and_then(|status| divergence_in(status.stopped.as_deref()?)).is_some()
        };

        let began = Instant::now();
        while !has_diverged() {
            if began.elapsed() >= NOTICED_WITHIN {
                return Err(format!("node {id} does not report a divergence in group {name}"));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until both groups have a leader, and an order that is sent from now on is granted. It
    /// checks no invariants, because a diverged node breaks them.
    async fn expect_grant(&self, after: &str) -> Result<(), String> {
        let began = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            let leaders = ["0", "meta"].map(|group| self.leader_of(group));
            let waited = began.elapsed();
            if self.buyers.last_granted_sent_at() > began && !leaders.contains(&None) {
                self.sim.trace.note(format_args!("sales resume {waited:?} after {after}"));
                return Ok(());
            }
            if waited >= RESUMED_WITHIN {
                return Err(format!(
                    "sales have not resumed {RESUMED_WITHIN:?} after {after}; the leaders are {leaders:?}"
                ));
            }
        }
    }
}
