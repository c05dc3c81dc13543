//! What happens before the generations meet, and who must sell afterwards. Side 0 is the old
//! cluster, or its recovery.
//!
//! Invariant: any [`CASES`] consecutive seeds play each scenario with the old cluster running, and
//! with it down or scattered.

use std::path::PathBuf;

use futures::future::join_all;
use qiang_engine::protocol;
use qiang_raft::Node;
use qiang_raft::peer::PROTOCOLS;
use tokio::time::sleep;

use super::births::Machines;
use super::{LISTED, QUORUM_TIMES_PRECISION, Run, Seller, Side, any, one_in, wait_until};
use crate::environment::binaries::PREVIOUS_RELEASE;
use crate::environment::machine::Process;
use crate::founding::mistakes::Sender;

/// The number of scenarios, each with two states of the old cluster.
pub const CASES: u64 = 2 * Scenario::ALL.len() as u64;

/// More orders than a generation grants with its first sale.
const MANY_ORDERS: usize = 12;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// The new side takes over. It wins, even against a busier old cluster.
    TakesOver,
    /// The new side recovers orders, but does not take over. Even an idle old cluster wins.
    Waits,
    /// A restored cluster sells and dies, and its own restore waits. The original would oversell.
    RestoredTwice,
    /// The old cluster is recovered after the backup, and then the restore takes over.
    RecoveredBeforeTakeOver,
    /// The old cluster is recovered after the restore has taken over.
    RecoveredAfterTakeOver,
    /// Both data centres get an ordinary recovery.
    RecoveredInBothSites,
    /// A restore that waits gets an ordinary recovery.
    RecoveredWhileWaiting,
    /// A forced recovery in the previous protocol sells at once, and is then upgraded.
    ForcedBeforeUpgrade,
}

impl Scenario {
    const ALL: [Self; 8] = [
        Self::TakesOver,
        Self::Waits,
        Self::RestoredTwice,
        Self::RecoveredBeforeTakeOver,
        Self::RecoveredAfterTakeOver,
        Self::RecoveredInBothSites,
        Self::RecoveredWhileWaiting,
        Self::ForcedBeforeUpgrade,
    ];

    pub fn of(seed: u64) -> Self {
        Self::ALL[(seed % CASES / 2) as usize]
    }
}

/// The first generation's state while the next one is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OldCluster {
    Down,
    /// Its nodes run, but none reaches another.
    Scattered,
    /// It has a quorum, but no contact with the new generation.
    Running,
}

impl OldCluster {
    pub fn of(seed: u64) -> Self {
        if seed.is_multiple_of(2) { Self::Running } else { any(&[Self::Down, Self::Scattered]) }
    }
}

/// What can be restored of the first generation.
struct Files {
    backup: PathBuf,
    rebuilt: PathBuf,
}

impl Files {
    fn any(&self) -> &PathBuf {
        any(&[&self.backup, &self.rebuilt])
    }
}

impl Run {
    pub(super) async fn play_scenario(
        &mut self,
        scenario: Scenario,
        old: OldCluster,
    ) -> Result<Seller, String> {
        let is_forced = matches!(scenario, Scenario::TakesOver | Scenario::Waits) && one_in(2);
        let is_previous = scenario == Scenario::ForcedBeforeUpgrade || !is_forced && one_in(2);
        let files = &self.found(is_previous).await?;

        let expected = match scenario {
            Scenario::TakesOver | Scenario::Waits => {
                let new = if is_forced {
                    self.force_recovery(old, true).await?
                } else {
                    self.disturb(old).await;
                    self.restore(files.any(), Machines::any()).await?
                };
                self.end_wait_or_not(new, old, scenario == Scenario::TakesOver).await?
            }
            Scenario::RestoredTwice => self.restore_twice(files, old).await?,
            Scenario::RecoveredBeforeTakeOver => self.recover_before_take_over(files, old).await?,
            Scenario::RecoveredAfterTakeOver => self.recover_after_take_over(files, old).await?,
            Scenario::RecoveredInBothSites => self.recover_both_sites(old).await?,
            Scenario::RecoveredWhileWaiting => self.recover_while_waiting(files, old).await?,
            Scenario::ForcedBeforeUpgrade => self.force_before_upgrade(old).await?,
        };

        let has_room = (self.deployment.hosts.len() as u64) < LISTED;
        if has_room && one_in(4) { self.restore_again(files, expected).await } else { Ok(expected) }
    }

    /// Founds the first generation, and backs it up.
    async fn found(&mut self, is_previous: bool) -> Result<Files, String> {
        if is_previous {
            self.note(format!("the old nodes run {}", PREVIOUS_RELEASE.name));
            for host in &mut self.deployment.hosts {
                host.settings.protocols = protocol::OLDEST..=protocol::PREVIOUS;
            }
        }
        self.deployment.settle().await?;
        self.deployment.create(&self.promotion, 1 << 20).await?;

        // Both sides have these orders, so they must count for neither.
        self.sell(0, MANY_ORDERS, Sender::Buyer).await?;
        let backup = self.back_up(0).await?;
        Ok(Files { rebuilt: self.rebuild_from(&backup)?, backup })
    }

    /// A side that waits is busy, and may restart. Then it takes over, or the old cluster wins.
    async fn end_wait_or_not(
        &mut self,
        new: usize,
        old: OldCluster,
        takes_over: bool,
    ) -> Result<Seller, String> {
        self.work_while_waiting(new).await?;
        if !takes_over {
            return Ok(Seller::Side(0));
        }

        self.take_over_early(new).await?;
        if old == OldCluster::Running {
            self.sell(0, MANY_ORDERS, Sender::Buyer).await?;
            // A running cluster sells until the verdict arrives. After a restart, it must not sell.
            self.sides[0].is_used = one_in(2);
            if self.sides[0].is_used {
                self.crash_side(0);
            }
        }
        Ok(Seller::Side(new))
    }

    /// An operator recovers orders, while buyers are kept out.
    async fn work_while_waiting(&mut self, side: usize) -> Result<(), String> {
        self.sell(side, any(&[1, MANY_ORDERS]), Sender::Operator).await?;
        if one_in(3) {
            self.restart_side(side).await?;
        }
        join_all(self.send_grabs(side, Sender::Buyer)).await;
        Ok(())
    }

    /// The operator takes over on a replacement before any contact. It may then sell or restart.
    async fn take_over_early(&mut self, side: usize) -> Result<(), String> {
        let process = self.process(any(&self.sides[side].places))?;
        let can_old_side_win = |node: &Node| {
            let replacement = node.status().generations().and_then(|it| it.replacement);
            replacement.is_some_and(|it| it.old_side_can_win)
        };
        wait_until("the replacement warns", || can_old_side_win(&process.node)).await?;

        self.take_over_on(side, process.clone()).await?;
        if can_old_side_win(&process.node) {
            return Err("the replacement still warns after its take-over".to_owned());
        }

        self.sell(side, any(&[0, 1]), Sender::Buyer).await?;
        if one_in(2) { self.restart_side(side).await } else { Ok(()) }
    }

    async fn restore_twice(&mut self, files: &Files, old: OldCluster) -> Result<Seller, String> {
        self.disturb(old).await;
        let first = self.restore(&files.backup, Machines::with_true_clock()).await?;
        self.take_over_early(first).await?;
        self.sell(first, 1, Sender::Buyer).await?;

        let backup = self.back_up(first).await?;
        for place in self.sides.remove(first).places {
            self.deployment.hosts[place].destroy();
        }
        let second = self.restore(&backup, Machines::any()).await?;
        self.work_while_waiting(second).await?;

        // The first restore's take-over died with it. So a running original wins if it has accepted
        // more changes, however many orders the second restore has recovered.
        if old == OldCluster::Running && one_in(2) {
            self.sell(0, MANY_ORDERS, Sender::Buyer).await?;
            return Ok(Seller::Side(0));
        }
        self.sides[0].is_used = old != OldCluster::Running;
        Ok(Seller::Nobody)
    }

    async fn recover_before_take_over(
        &mut self,
        files: &Files,
        old: OldCluster,
    ) -> Result<Seller, String> {
        self.recover_in_a(0).await?;
        self.sell(0, 1, Sender::Buyer).await?;
        self.disturb(old).await;

        let new = self.restore(&files.backup, Machines::with_true_clock()).await?;
        self.work_while_waiting(new).await?;
        self.take_over_early(new).await?;
        Ok(Seller::Side(if old == OldCluster::Running { 0 } else { new }))
    }

    async fn recover_after_take_over(
        &mut self,
        files: &Files,
        old: OldCluster,
    ) -> Result<Seller, String> {
        self.disturb(old).await;
        let new = self.restore(&files.backup, Machines::with_true_clock()).await?;
        self.work_while_waiting(new).await?;
        self.take_over_early(new).await?;
        sleep(QUORUM_TIMES_PRECISION).await;

        self.recover_in_a(0).await?;
        self.sell(0, any(&[0, 1]), Sender::Buyer).await?;
        self.sides[0].is_used = false;
        Ok(Seller::Side(if old == OldCluster::Running { 0 } else { new }))
    }

    /// Only one site has buyers. `other` is the state of the other one when they arrive.
    async fn recover_both_sites(&mut self, other: OldCluster) -> Result<Seller, String> {
        self.sides = vec![Side::new(vec![0, 2], false), Side::new(vec![1, 3], false)];
        for side in &self.sides {
            self.isolate(&side.places);
        }
        self.recover_side(0).await?;
        self.recover_side(1).await?;

        // A generation that is not recorded yet would be created after the other has begun.
        let has_generation = |it: Process| it.node.status().generations().is_some();
        let all_have = || (0..4).all(|place| self.process(place).is_ok_and(has_generation));
        wait_until("both generations are recorded", all_have).await?;

        let used = any(&[0, 1]);
        self.sides[1 - used].is_used = false;
        if other != OldCluster::Running {
            self.crash_side(1 - used);
        }
        self.sell(used, 1, Sender::Buyer).await?;
        Ok(Seller::Side(used))
    }

    async fn recover_while_waiting(
        &mut self,
        files: &Files,
        old: OldCluster,
    ) -> Result<Seller, String> {
        self.disturb(old).await;
        let machines = Machines { has_second: true, has_wrong_clock: false };
        let waiting = self.restore(files.any(), machines).await?;
        self.work_while_waiting(waiting).await?;

        if one_in(2) {
            self.recover_in_a(waiting).await?;
            return self.end_wait_or_not(waiting, old, one_in(2)).await;
        }

        // Another restore takes over meanwhile. The quorum of the wait must not count against it.
        let other = self.restore(&files.backup, Machines::with_true_clock()).await?;
        self.take_over_early(other).await?;
        sleep(QUORUM_TIMES_PRECISION).await;
        self.recover_in_a(waiting).await?;
        self.work_while_waiting(waiting).await?;

        self.sides[0].is_used = old != OldCluster::Running;
        Ok(Seller::Side(other))
    }

    async fn force_before_upgrade(&mut self, old: OldCluster) -> Result<Seller, String> {
        let new = self.force_recovery(old, false).await?;
        self.sell(new, 1, Sender::Buyer).await?;

        self.deployment.hosts[0].settings.protocols = PROTOCOLS;
        self.restart_side(new).await?;
        let is_switched = |it: Process| it.node.protocol_version() == protocol::NEWEST;
        wait_until("the protocol is switched", || self.process(0).is_ok_and(is_switched)).await?;
        self.sell(new, 1, Sender::Buyer).await?;

        if old != OldCluster::Running {
            return Ok(Seller::Side(new));
        }

        // Both run, so the side that has the buyers must win.
        let used = any(&[0, new]);
        self.note(format!("only generation {used} has buyers"));
        self.sides[new - used].is_used = false;
        self.sell(used, if used == 0 { MANY_ORDERS } else { 1 }, Sender::Buyer).await?;
        Ok(Seller::Side(used))
    }

    /// Somebody restores the first backup once more. While that waits, it changes no winner.
    async fn restore_again(&mut self, files: &Files, expected: Seller) -> Result<Seller, String> {
        let file = files.any();
        let machines = Machines::any();
        let side = self.restore(file, machines).await?;
        self.work_while_waiting(side).await?;
        if one_in(3) {
            self.take_over_early(side).await?;
            return Ok(Seller::Any);
        }

        // Of two generations that have not begun, the older one wins. A wrong clock can make the
        // restore seem older than a recovery.
        Ok(if machines.has_wrong_clock { Seller::Any } else { expected })
    }
}
