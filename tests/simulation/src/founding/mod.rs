//! One random run of automatic founding. Three to seven empty hosts start in any order with the
//! same `--peers` and `--expect`, among crashes, partitions, late DNS and a lost volume. Then they
//! must:
//! - form one cluster;
//! - repair it without an operator, after a volume is lost or all addresses change;
//! - withstand one of an operator's `mistakes`;
//! - found no other cluster after losing most of their volumes.
//!
//! Invariant: two clusters are never founded (`host.rs` checks it). The faults stay within the
//! assumptions in docs/internals/decisions.md#automatic-founding.

#[cfg(test)]
mod early_loss;
pub mod generations;
mod host;
mod mistakes;
#[cfg(test)]
mod old_image;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use qiang_engine::promotion::Terms;
use qiang_engine::{Command, PromotionId};
use qiang_raft::DiscoveryOptions;
use qiang_raft::runtime::Random;
use qiang_storage::node_number;
use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::time::{Instant, sleep};

use self::host::{Host, Site};
use crate::environment::machine::true_clock;
use crate::environment::net::{ALL_HOSTS, Net, Quality};
use crate::scenario::home;
use crate::trace::Trace;

/// How long faults are injected while the hosts found their cluster.
const FAULTS_LAST: Duration = Duration::from_secs(10);

/// The interval at which faults are considered. It is shorter than a round of Paxos.
const FAULT_TICK: Duration = Duration::from_millis(5);

/// One in this many ticks has a random event.
const EVENT_ONE_IN: u32 = 20;

/// One in this many steps of Paxos is followed at once by a fault on the host that took it.
const STEP_FAULT_ONE_IN: u32 = 5;

/// The timeout for a healthy network to have one complete cluster. Replacing a node takes 10 s.
const SETTLE_WITHIN: Duration = Duration::from_mins(1);

/// How long empty hosts are given to found a second cluster.
const SECOND_FOUNDING_WITHIN: Duration = Duration::from_secs(6);

/// The hosts of one run.
struct Deployment {
    site: Arc<Site>,
    hosts: Vec<Host>,
    /// The fewest empty hosts that can found a cluster.
    quorum: usize,
}

/// Runs one seed to completion.
pub async fn play(seed: u64) -> Trace {
    let home = home();
    let trace = Trace::new(seed, home.path());
    let mut deployment = Deployment::any(&trace, home.path());
    if let Err(why) = deployment.play().await {
        trace.violate(why);
    }
    deployment.hosts.iter_mut().for_each(Host::crash);
    trace
}

impl Deployment {
    /// Either every host is listed and `expect` may be as low as 2, or one name stands for the
    /// hosts that DNS knows so far and `expect` is a majority.
    fn any(trace: &Trace, home: &std::path::Path) -> Self {
        let count: usize = Random.random_range(3..=7);
        let (numbers, majority) = (1..=count as u64, count / 2 + 1);
        let (peers, expect) = if Random.random_range(0..2) == 0 {
            (
                numbers.map(Net::name).collect(),
                [2, Random.random_range(2..=count)][Random.random_range(0..2)],
            )
        } else {
            (vec![ALL_HOSTS.to_owned()], Random.random_range(majority..=count))
        };
        Deployment::of(trace, home, count, peers, expect)
    }

    fn of(
        trace: &Trace,
        home: &std::path::Path,
        count: usize,
        peers: Vec<String>,
        expect: usize,
    ) -> Self {
        trace.note(format_args!("{count} hosts, --peers {peers:?} --expect {expect}"));
        let site = Arc::new(Site {
            net: Net::new(trace.clone()),
            trace: trace.clone(),
            clock: true_clock(Instant::now()),
            home: home.to_owned(),
            discovery: DiscoveryOptions {
                peers,
                expect,
                secrets: vec!["simulated".to_owned()],
                may_admit: true,
            },
            cluster_id: OnceLock::new(),
        });
        Deployment {
            hosts: (1..=count as u64).map(|number| Host::new(number, &site)).collect(),
            site,
            quorum: expect.max(count / 2 + 1),
        }
    }

    async fn play(&mut self) -> Result<(), String> {
        self.inject_faults().await;
        self.settle().await?;
        let promotion = PromotionId::new("P").expect("an id");
        self.create(&promotion, 1).await?;
        if Random.random_range(0..2) == 0 {
            self.site.trace.note("all addresses change");
            for host in &mut self.hosts {
                host.crash();
                self.site.net.change_address(host.number);
            }
            self.settle().await?;
        } else {
            self.replace_one().await?;
        }
        self.check_all_have(&promotion).await?;
        if Random.random_range(0..2) == 0 {
            self.start_stray_node().await?;
        } else {
            self.restore_beside(&promotion).await?;
        }
        self.lose_most_volumes().await;
        Ok(())
    }

    async fn inject_faults(&mut self) {
        // A founding is on at least `quorum` volumes. One of them may be lost if that leaves too
        // few empty hosts for another founding, and a majority of at least three voters.
        let empty_after_loss = self.hosts.len() - self.quorum + 1;
        let mut may_lose_volume = self.quorum >= 3 && empty_after_loss < self.quorum;
        let mut files = vec![Vec::new(); self.hosts.len()];

        if Random.random_range(0..2) == 0 {
            self.partition_randomly();
        }
        if Random.random_range(0..2) == 0 {
            self.start_all().await;
        }

        let mut isolates_first_founder = Random.random_range(0..3) > 0;
        let until = Instant::now() + FAULTS_LAST;
        while Instant::now() < until {
            sleep(FAULT_TICK).await;
            if Random.random_range(0..EVENT_ONE_IN) == 0 {
                self.random_event();
            }

            for (place, known) in files.iter_mut().enumerate() {
                let file = self.hosts[place].founding_file();
                let has_stepped = std::mem::replace(known, file) != *known;
                // The others may not know yet that a founding is chosen, and propose again.
                if has_stepped
                    && self.site.cluster_id.get().is_some()
                    && std::mem::take(&mut isolates_first_founder)
                {
                    self.partition(&[self.hosts[place].number]);
                    self.start_all().await;
                    sleep(SECOND_FOUNDING_WITHIN).await;
                }

                if !has_stepped || Random.random_range(0..STEP_FAULT_ONE_IN) > 0 {
                    continue;
                }
                match Random.random_range(0..3) {
                    0 if std::mem::take(&mut may_lose_volume) => self.hosts[place].lose_volume(),
                    1 => self.partition_randomly(),
                    _ => self.hosts[place].crash(),
                }
            }
        }
    }

    fn random_event(&mut self) {
        let place = Random.random_range(0..self.hosts.len());
        let (host, Site { net, trace, .. }) = (&mut self.hosts[place], &*self.site);
        match Random.random_range(0..32) {
            0 => host.crash(),
            1 => self.partition_randomly(),
            2 => {
                trace.note("the network heals");
                net.heal();
            }
            3 => net.set_quality(Quality::BAD),
            4 | 5 => net.set_quality(Quality::GOOD),
            6..16 => net.publish(host.number),
            _ => host.start(),
        }
    }

    /// Replaces any partition by a new one, at a random place.
    fn partition_randomly(&mut self) {
        let mut numbers: Vec<u64> = self.hosts.iter().map(|host| host.number).collect();
        numbers.shuffle(&mut Random);
        self.partition(&numbers[..Random.random_range(1..=numbers.len() / 2)]);
    }

    fn partition(&self, side: &[u64]) {
        let Site { net, trace, .. } = &*self.site;
        trace.note(format_args!("{side:?} are cut off"));
        net.heal();
        for other in self.hosts.iter().filter(|host| !side.contains(&host.number)) {
            for number in side {
                net.cut(*number, other.number);
                net.cut(other.number, *number);
            }
        }
    }

    /// Repairs the network and DNS, and starts every host.
    async fn start_all(&mut self) {
        sleep(FAULT_TICK).await;
        self.site.net.set_quality(Quality::GOOD);
        for host in &mut self.hosts {
            self.site.net.publish(host.number);
            host.start();
        }
    }

    /// Ends all faults, and waits until the hosts are exactly the members of one healthy cluster.
    async fn settle(&mut self) -> Result<(), String> {
        self.site.net.heal();
        self.start_all().await;
        let until = Instant::now() + SETTLE_WITHIN;
        while let Some(why) = self.hosts.iter().find_map(|host| self.unsettled(host)) {
            if Instant::now() >= until || self.site.trace.violation().is_some() {
                return Err(format!("not settled after {SETTLE_WITHIN:?}: {why}"));
            }
            sleep(Duration::from_millis(100)).await;
        }
        self.site.trace.note("the cluster is complete");
        Ok(())
    }

    fn unsettled(&self, host: &Host) -> Option<String> {
        let number = host.number;
        let Some(process) = host.process() else {
            return Some(format!("{number} has no node: {}", host.status()));
        };
        let (node, cluster) = (&process.node, process.node.cluster());
        let own = cluster.nodes.get(&node.node_id());
        let is_registered = own.is_some_and(|own| own.info == node.options().info);
        if !is_registered || cluster.nodes.len() != self.hosts.len() {
            return Some(format!("{number} knows {cluster:?}"));
        }
        let mut groups = node.status().group_statuses().into_iter();
        let group = groups.find(|group| !group.has_quorum || group.voters != cluster.voters())?;
        Some(format!("{number} has {group:?}"))
    }

    /// One host loses its volume and its address, and must get its node number back.
    async fn replace_one(&mut self) -> Result<(), String> {
        let place = Random.random_range(0..self.hosts.len());
        let number_of = |host: &Host| host.process().map(|it| node_number(it.node.node_id()));
        let before = number_of(&self.hosts[place]);
        self.hosts[place].lose_volume();
        self.site.net.change_address(self.hosts[place].number);
        self.settle().await?;
        let after = number_of(&self.hosts[place]);
        if after != before {
            return Err(format!("node {before:?} has returned as node {after:?}"));
        }
        Ok(())
    }

    async fn create(&self, promotion: &PromotionId, quantity: u64) -> Result<(), String> {
        let process = self.hosts[0].process().ok_or("host 1 does not run")?;
        let create = Command::CreatePromotion {
            promotion_id: promotion.clone(),
            quantity,
            terms: Box::new(Terms::default()),
        };
        let (service, id) = (process.service.clone(), promotion.clone());
        let created = process.life.spawn(async move { service.promotion(&id, create).await });
        let created = created.await.map_err(|_| "host 1 is gone")?;
        created.map(drop).map_err(|refusal| format!("{promotion} was not created: {refusal:?}"))
    }

    async fn check_all_have(&self, promotion: &PromotionId) -> Result<(), String> {
        let has = |host: &&Host| {
            host.process().is_some_and(|it| {
                let read = it.node.replica().read(|replica| replica.get(promotion));
                matches!(read, Some((Some(_), _)))
            })
        };
        let until = Instant::now() + SETTLE_WITHIN;
        while let Some(host) = self.hosts.iter().find(|host| !has(host)) {
            if Instant::now() >= until {
                return Err(format!("{} lacks an acknowledged promotion", host.number));
            }
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    /// Either all hosts but one lose their volumes and can reach that one, or one host too few for
    /// a founding does and they are cut off from the others.
    async fn lose_most_volumes(&mut self) {
        self.hosts.shuffle(&mut Random);
        let is_cut_off = Random.random_range(0..2) == 0;
        let lost = if is_cut_off { self.quorum } else { self.hosts.len() } - 1;
        self.hosts[..lost].iter_mut().for_each(Host::lose_volume);
        if is_cut_off {
            let side: Vec<u64> = self.hosts[..lost].iter().map(|host| host.number).collect();
            self.partition(&side);
        }
        self.start_all().await;
        sleep(SECOND_FOUNDING_WITHIN).await;
    }
}

#[cfg(test)]
mod tests {
    use crate::run_founding;

    /// The number of seeds. `simulate --founding` runs more.
    const SEEDS: u64 = 8;

    #[test]
    fn no_schedule_of_faults_founds_two_clusters() {
        for seed in 1..=SEEDS {
            run_founding(seed).unwrap_or_else(|trace| panic!("{trace}"));
        }
    }
}
