//! A random run of a cluster with a primary data centre (site). Two `outages` follow each other
//! while `buyers` send grabs. In the end, half of the runs lose the primary and force a recovery in
//! the other site, which then takes over. In some of those, the primary has started again behind a
//! cut link.
//!
//! Invariants:
//! - Every grab that is acknowledged while both sites are required is on a disk in each (`disks`).
//! - No acknowledged grab is lost, even by that recovery.
//! - A primary that has started behind a cut link neither sells nor wins against the recovered
//!   site.
//! - In the audit trail, the switches to one site and back alternate.

mod buyers;
mod disks;
mod outages;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use qiang_engine::audit::{AuditedChange, Direction};
use qiang_engine::sites::SiteMode;
use qiang_raft::Node;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::{Instant, sleep};

use self::buyers::Buyers;
use crate::checks::invariants::InvariantChecker;
use crate::environment::machine::any_speed;
use crate::environment::retention::Retention;
use crate::scenario::{create_offers, first_violation, form, home};
use crate::schedule::grab;
use crate::sim::{MACHINES, Sim};
use crate::trace::Trace;

/// The number of outages in a run.
const OUTAGES: usize = 2;

/// The range of the primary's timeout. It is short, because simulated time costs CPU time.
const TIMEOUT_MS: std::ops::Range<u64> = 1_000..2_000;

/// The timeout of everything that a healthy cluster does by itself.
const DONE_WITHIN: Duration = Duration::from_mins(1);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The state of one run.
struct Run {
    sim: Arc<Sim>,
    buyers: Arc<Buyers>,
    checker: InvariantChecker,
    primary: &'static str,
    other: &'static str,
    timeout_ms: u64,
}

/// Runs one seed to completion.
pub async fn play(seed: u64) -> Trace {
    let home = home();
    let trace = Trace::new(seed, home.path());
    let sim = Sim::new(trace, home.path(), Retention::long(), |_| any_speed());
    let run = Run {
        buyers: Buyers::new(&sim),
        sim: sim.clone(),
        checker: InvariantChecker::default(),
        primary: "a",
        other: "b",
        timeout_ms: Random.random_range(TIMEOUT_MS),
    };
    tokio::select! {
        biased;
        played = run.play() => {
            if let Err(why) = played {
                sim.trace.violate(why);
            }
        }
        () = first_violation(&sim.trace) => {}
    }
    sim.crash_all();
    sim.trace.clone()
}

fn coin() -> bool {
    Random.random()
}

async fn sleep_ms(range: std::ops::Range<u64>) {
    sleep(Duration::from_millis(Random.random_range(range))).await;
}

/// The two machines of a site.
fn machines_in(dc: &str) -> [u64; 2] {
    let mut there = MACHINES.iter().filter(|(_, there)| *there == dc);
    [(); 2].map(|()| there.next().expect("each site has two machines").0)
}

impl Run {
    async fn play(mut self) -> Result<(), String> {
        form(&self.sim).await?;
        create_offers(&self.sim).await?;
        tokio::spawn(self.buyers.clone().run());
        self.set_primary(Some(self.primary)).await?;
        self.heal().await?;
        for _ in 0..OUTAGES {
            self.run_any_outage().await?;
            self.heal().await?;
        }
        self.check_audit_trail().await?;
        if coin() {
            self.lose_primary_and_recover().await?;
        }
        self.sim.set_stopping(true);
        self.expect_sale_within(self.other, DONE_WITHIN).await?;
        self.check_nothing_is_lost().await
    }

    /// Runs `call` in the process of a running node of the site `dc`, until it succeeds.
    async fn on_node_in<T: Send + 'static, F>(
        &self,
        dc: &str,
        call: impl Fn(Node) -> F,
    ) -> Result<T, String>
    where
        F: Future<Output = Result<T, String>> + Send + 'static,
    {
        let until = Instant::now() + DONE_WITHIN;
        loop {
            let id = machines_in(dc)[usize::from(coin())];
            let mut why = format!("node {id} does not run");
            if let Some(process) = self.sim.process(id) {
                match process.life.spawn(call(process.node.clone())).await {
                    Ok(Ok(result)) => return Ok(result),
                    Ok(Err(refusal)) => why = refusal,
                    Err(_) => {}
                }
            }
            if Instant::now() >= until {
                return Err(why);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn set_primary(&self, dc: Option<&'static str>) -> Result<(), String> {
        let timeout_ms = dc.map(|_| self.timeout_ms);
        let note = format_args!("the primary is set to {dc:?}, with {timeout_ms:?} ms");
        self.sim.trace.note(note);
        let set = |node: Node| async move {
            let set = node.admin().set_primary(dc.map(str::to_owned), timeout_ms).await;
            set.map(drop).map_err(|why| format!("no primary was set: {why:?}"))
        };
        self.on_node_in(self.primary, set).await
    }

    /// Ends all faults, and waits until both sites are required and the voters are as planned.
    async fn heal(&mut self) -> Result<(), String> {
        self.end_faults().await;
        let revision = self.sim.newest_cluster().map(|cluster| cluster.revision);
        let until = Instant::now() + DONE_WITHIN;
        loop {
            // The primary's timeout may still fire before the sites have reconnected. A sale that
            // leaves both sites required shows that they have.
            if self.is_healthy(revision) {
                self.expect_sale_within(self.primary, DONE_WITHIN).await?;
                if self.is_healthy(revision) {
                    break;
                }
            }
            if Instant::now() >= until {
                return Err("a healthy cluster has not returned to both sites".to_owned());
            }
            sleep(POLL_INTERVAL).await;
        }
        self.sim.trace.note("both sites are required");
        self.checker.check(&self.sim);
        Ok(())
    }

    /// Whether every node requires both sites, and has the voters of this revision or a later one.
    fn is_healthy(&self, revision: Option<u64>) -> bool {
        let is_healthy = |node: &Node| {
            let cluster = node.cluster();
            let statuses = || node.status().group_statuses().into_iter();
            node.status().site_status().is_some_and(|it| it.mode == SiteMode::Both)
                && cluster.primary_dc() == Some(self.primary)
                && Some(cluster.revision) >= revision
                && statuses()
                    .all(|it| it.has_quorum && !it.changing && it.voters == cluster.voters())
        };
        let processes = self.sim.processes();
        processes.iter().all(|(_, it)| is_healthy(&it.node))
    }

    /// Sends one new order to the nodes of `dc` again and again, until it is acknowledged.
    async fn expect_sale_within(&self, dc: &str, within: Duration) -> Result<(), String> {
        let order = self.buyers.new_order();
        let until = Instant::now() + within;
        while !self.buyers.acknowledged().contains(&order) {
            if Instant::now() >= until {
                return Err(format!("{order} was not granted within {within:?}"));
            }
            if let Some(process) = self.sim.process(machines_in(dc)[usize::from(coin())]) {
                tokio::spawn(self.buyers.clone().buy(process, order.clone()));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn check_audit_trail(&self) -> Result<(), String> {
        let read =
            |node: Node| async move { node.audit_trails().await.ok_or("no trail".to_owned()) };
        let trails = self.on_node_in(self.other, read).await?;
        let entries = trails.sales.entries(0, Direction::OldestFirst).flatten();
        let switches = entries.filter_map(|entry| match entry.change {
            AuditedChange::Sites { dc, is_alone } => Some((dc, is_alone)),
            _ => None,
        });
        let mut alone: Option<String> = None;
        for (dc, is_alone) in switches {
            if is_alone == (alone.as_ref() == Some(&dc)) {
                return Err(format!("the audit trail has {dc} alone: {is_alone}, after {alone:?}"));
            }
            alone = is_alone.then_some(dc);
        }
        Ok(())
    }

    /// The primary loses its power before it would continue alone, perhaps after the link has
    /// failed. It may start again behind a cut link before the other site is recovered.
    async fn lose_primary_and_recover(&self) -> Result<(), String> {
        if coin() {
            self.cut_link();
        }
        sleep_ms(0..self.timeout_ms / 2).await;
        self.crash_site(self.primary);
        self.buyers.lose_site();
        let returns = coin();
        if returns {
            self.cut_link();
            self.start_site(self.primary).await;
            sleep_ms(0..3_000).await;
        }
        self.recover_other_site().await?;
        self.take_over_in_other_site().await?;
        if returns {
            self.expect_sale_within(self.other, DONE_WITHIN).await?;
            self.expect_primary_sells_nothing().await?;
            self.sim.net.heal();
            self.expect_primary_sells_nothing().await?;
        }
        Ok(())
    }

    async fn recover_other_site(&self) -> Result<(), String> {
        let dc = self.other;
        let recover = |node: Node| async move {
            if node.admin().recover(dc, &[], false).await.is_ok() {
                return Ok(false);
            }
            let forced = node.admin().recover(dc, &[], true).await;
            forced.map(|_| true).map_err(|error| error.to_string())
        };
        let needed_force = self.on_node_in(dc, recover).await?;
        self.sim.trace.note("the other site is recovered");
        let why = "the other site was recovered without force";
        needed_force.then_some(()).ok_or(why.to_owned())
    }

    async fn take_over_in_other_site(&self) -> Result<(), String> {
        let process = self.sim.process(machines_in(self.other)[0]);
        let process = process.ok_or("the other site does not run")?;
        if grab(&process, &self.sim.offers[1].id, "early").await.is_ok() {
            return Err("the recovered site sells before its take-over".to_owned());
        }

        let take_over = |node: Node| async move {
            node.admin().take_over().await.map_err(|why| format!("no take-over: {why:?}"))
        };
        self.on_node_in(self.other, take_over).await
    }

    /// The request waits for its own timeout, which is longer than the primary's.
    async fn expect_primary_sells_nothing(&self) -> Result<(), String> {
        let process = self.sim.process(machines_in(self.primary)[0]);
        let process = process.ok_or("the primary does not run")?;
        match grab(&process, &self.sim.offers[1].id, "oversold").await {
            Ok(_) => Err("the primary sells beside the recovered site".to_owned()),
            Err(_) => Ok(()),
        }
    }

    async fn check_nothing_is_lost(&self) -> Result<(), String> {
        let process = self.sim.process(machines_in(self.other)[0]);
        let process = process.ok_or("the other site does not run")?;
        let retry = async |order: String| {
            let until = Instant::now() + DONE_WITHIN;
            loop {
                match grab(&process, &self.sim.offers[1].id, &order).await {
                    Ok(granted) if granted.replayed => return Ok(()),
                    Ok(_) => return Err(format!("{order} was acknowledged, and is lost")),
                    Err(why) if Instant::now() >= until => return Err(why),
                    Err(_) => sleep_ms(1..100).await,
                }
            }
        };
        let retries = self.buyers.acknowledged().into_iter().map(retry);
        join_all(retries).await.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_grab_is_in_both_sites_unless_the_primary_is_alone() {
        let traces = (1..=crate::seeds(8, 100)).map(crate::run_primary);
        let lines = traces.flat_map(|trace| trace.unwrap_or_else(|it| panic!("{it}")).lines());
        let sold_alone = lines.filter(|line| line.ends_with("in both: false"));
        assert!(sold_alone.count() > 0, "the primary was never alone");
    }
}
