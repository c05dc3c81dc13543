//! The ways in which a generation is created: a restore, a rebuild and a recovery.
//!
//! Invariant: a new generation has leaders, and no contact with any other.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::Duration;

use qiang_engine::executor::SingleThread;
use qiang_engine::{ChangeSetId, Replica};
use qiang_raft::GroupStatus;
use qiang_raft::backup::{Reader, write_state};
use qiang_raft::runtime::Random;
use qiang_storage::node_number;
use rand::RngExt;
use tokio::time::sleep;

use super::scenarios::OldCluster;
use super::{Run, STEP, Side, one_in, wait_until};
use crate::environment::machine::{Process, true_clock};
use crate::environment::net::Net;
use crate::founding::host::{Host, HostSettings};
use crate::founding::mistakes::Sender;
use crate::workloads::backups;

/// How far a wrong clock is off.
const SKEW_MS_MAX: i64 = 60_000;

/// How long survivors take to notice that the other nodes are gone.
const NOTICED_WITHIN: Duration = Duration::from_secs(1);

/// A crash interrupts a forced recovery within this time. It outlasts the whole recovery.
const INTERRUPTED_WITHIN_MS: u64 = 2_500;

/// The machines of a restored cluster.
#[derive(Debug, Clone, Copy)]
pub struct Machines {
    /// Whether a node of the other data centre joins the restored one.
    pub has_second: bool,
    pub has_wrong_clock: bool,
}

impl Machines {
    pub fn any() -> Self {
        Machines { has_second: one_in(3), has_wrong_clock: one_in(5) }
    }

    /// For a verdict that depends on the time of the take-over.
    pub fn with_true_clock() -> Self {
        Machines { has_wrong_clock: false, ..Self::any() }
    }
}

impl Run {
    pub(super) async fn back_up(&self, side: usize) -> Result<PathBuf, String> {
        let path = self.deployment.site.home.join(format!("backup-{side}"));
        let file = backups::take(&self.process(self.sides[side].places[0])?).await?;
        std::fs::write(&path, file).map_err(|error| error.to_string())?;
        Ok(path)
    }

    /// Writes the file that a rebuild from SQL tables restores. It has only the shards' state and
    /// the history id.
    pub(super) fn rebuild_from(&self, backup: &Path) -> Result<PathBuf, String> {
        let history = self.process(0)?.node.history();
        let path = backup.with_extension("rebuilt");
        let write = || -> Result<(), Box<dyn std::error::Error>> {
            let mut reader = Reader::begin(BufReader::new(File::open(backup)?))?;
            let cut = reader.next_group()?.ok_or("the backup is empty")?;
            let at = reader.header().at;
            let mut state = Replica::load(&mut reader, 1, &SingleThread)?;
            state.last_change_set = ChangeSetId::default();
            let out = File::create(&path)?;
            Ok(write_state(&mut state, None, &history, cut.index, at, "", out)?)
        };
        write().map_err(|error| error.to_string())?;
        Ok(path)
    }

    /// Puts the first generation into this state.
    pub(super) async fn disturb(&mut self, old: OldCluster) {
        let places = self.sides[0].places.clone();
        self.isolate(&places);
        for place in places {
            match old {
                OldCluster::Down => self.deployment.hosts[place].crash(),
                OldCluster::Scattered => self.isolate(&[place]),
                OldCluster::Running => {}
            }
        }
        sleep(STEP).await;
    }

    /// Restores `file` on new hosts. Returns the new side, which waits.
    pub(super) async fn restore(
        &mut self,
        file: &Path,
        machines: Machines,
    ) -> Result<usize, String> {
        let site = self.deployment.site.clone();
        let first = self.deployment.hosts.len();
        let number = first as u64 + 1;
        let clock = machines.has_wrong_clock.then(|| {
            let clock = true_clock(self.began);
            let ahead_ms = Random.random_range(-SKEW_MS_MAX..SKEW_MS_MAX);
            self.note(format!("the clock of the next restore is {ahead_ms} ms ahead"));
            clock.set_ahead_ms(ahead_ms);
            clock
        });

        let settings = |number, peers| HostSettings {
            peers,
            clock: clock.clone(),
            ..HostSettings::of(number)
        };
        let mut hosts = vec![Host::with(number, &site, settings(number, None))];
        hosts[0].restore(file)?;
        if machines.has_second {
            let peers = Some(vec![Net::name(number)]);
            hosts.push(Host::with(number + 1, &site, settings(number + 1, peers)));
        }

        let places: Vec<usize> = (first..first + hosts.len()).collect();
        self.isolate(&places);
        for mut host in hosts {
            site.net.publish(host.number);
            host.start();
            self.deployment.hosts.push(host);
        }

        let voters = places.len();
        let is_complete = |group: &GroupStatus| group.voters.len() == voters && !group.changing;
        for place in &places {
            let is_ready = |it: Process| it.node.status().group_statuses().iter().all(is_complete);
            let has_grown = || self.process(*place).is_ok_and(is_ready);
            wait_until("a restored cluster has its nodes", has_grown).await?;
        }

        let side = self.sides.len();
        self.sides.push(Side::new(places, true));
        self.wait_for_leaders(side..side + 1).await?;
        Ok(side)
    }

    /// Lets the first host continue alone, so that the other three can still form a quorum. Buyers
    /// keep trying it. Returns the new side, which `waits` unless its protocol is too old.
    pub(super) async fn force_recovery(
        &mut self,
        old: OldCluster,
        waits: bool,
    ) -> Result<usize, String> {
        let lost = vec![node_number(self.process(2)?.node.node_id())];
        self.sides[0].places.remove(0);
        self.disturb(old).await;
        if old == OldCluster::Running {
            self.wait_for_leaders(0..1).await?;
        }

        let side = self.sides.len();
        self.sides.push(Side::new(vec![0], waits));
        sleep(NOTICED_WITHIN).await;
        if waits {
            drop(self.send_grabs(side, Sender::Buyer));
        }

        if waits && one_in(2) {
            self.force_recovery_with_crash(lost).await?;
        } else {
            recover(self.process(0)?, "a", lost, true).await?;
        }
        self.wait_for_leaders(side..side + 1).await?;
        Ok(side)
    }

    /// The survivor crashes during or soon after its recovery. The operator then repeats the
    /// command, with force only if that is needed.
    async fn force_recovery_with_crash(&mut self, lost: Vec<u64>) -> Result<(), String> {
        let attempt = tokio::spawn(recover(self.process(0)?, "a", lost.clone(), true));
        sleep(Duration::from_millis(Random.random_range(0..INTERRUPTED_WITHIN_MS))).await;
        self.deployment.hosts[0].crash();
        let has_finished = matches!(attempt.await, Ok(Ok(())));

        sleep(STEP).await;
        self.deployment.hosts[0].start();
        wait_until("the survivor runs", || self.process(0).is_ok()).await?;
        if has_finished {
            return Ok(());
        }

        sleep(NOTICED_WITHIN).await;
        for force in [false, true] {
            let result = recover(self.process(0)?, "a", lost.clone(), force).await;
            self.note(format!("the recovery is repeated, with force: {force}: {result:?}"));
            if result.is_ok() {
                break;
            }
        }
        Ok(())
    }

    /// Destroys the hosts of a side in data centre b, and recovers the others without force.
    pub(super) async fn recover_in_a(&mut self, side: usize) -> Result<(), String> {
        let hosts = &mut self.deployment.hosts;
        let (survivors, lost): (Vec<usize>, Vec<usize>) =
            self.sides[side].places.iter().partition(|place| hosts[**place].settings.dc == "a");
        for place in lost {
            hosts[place].destroy();
        }
        for place in &survivors {
            hosts[*place].start();
        }
        self.sides[side].places = survivors;

        // The old nodes may have been cut off from each other. If another side is recovered, they
        // must stay so, because they would regain their quorum.
        if side == 0 {
            self.deployment.site.net.heal();
            for side in &self.sides {
                self.isolate(&side.places);
            }
        }
        self.recover_side(side).await
    }

    /// Recovers a side, which is the whole of one data centre, without force.
    pub(super) async fn recover_side(&self, side: usize) -> Result<(), String> {
        let places = &self.sides[side].places;
        let all_run = || places.iter().all(|place| self.process(*place).is_ok());
        wait_until("the survivors run", all_run).await?;
        sleep(NOTICED_WITHIN).await;

        let dc = self.deployment.hosts[places[0]].settings.dc;
        recover(self.process(places[0])?, dc, Vec::new(), false).await?;
        self.wait_for_leaders(side..side + 1).await
    }
}

async fn recover(
    Process { life, node, .. }: Process,
    dc: &'static str,
    lost: Vec<u64>,
    force: bool,
) -> Result<(), String> {
    let recovered = life.spawn(async move { node.admin().recover(dc, &lost, force).await });
    let recovered = recovered.await.map_err(|_| "the node is gone")?;
    recovered.map(drop).map_err(|error| error.to_string())
}
