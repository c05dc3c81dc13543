//! The outages of a run, and what each must and must not do to sales:
//! - The other site loses its power or its link, or its disks hang. Sales must resume within the
//!   timeout plus two seconds.
//! - The link flaps around the timeout.
//! - The leader crashes or is cut off during either switch.
//! - All machines lose their power, and one site starts first.
//! - Any one node fails.
//! - The primary is moved or cleared, and a fault interrupts that.
//!
//! Every outage starts in a healthy cluster that requires both sites. Before a quarter of them, the
//! leadership moves to the other site.

use std::time::Duration;

use qiang_engine::sites::SiteMode;
use qiang_raft::runtime::Random;
use qiang_raft::{ClusterChange, Node};
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::{DONE_WITHIN, POLL_INTERVAL, Run, coin, machines_in, sleep_ms};
use crate::environment::net::Quality;
use crate::sim::MACHINES;

/// The documented time that sales may pause beyond the primary's timeout.
const PAUSE_BEYOND_TIMEOUT: Duration = Duration::from_secs(2);

/// The time around a switch in which faults are injected.
const AROUND_MS: u64 = 400;

/// The time from the return of the other site until the switch back starts.
const REJOINS_AFTER_MS: std::ops::Range<u64> = 2_900..3_700;

impl Run {
    pub(super) async fn run_any_outage(&mut self) -> Result<(), String> {
        if Random.random_range(0..4) == 0 {
            self.lead_in_other_site().await?;
        }
        sleep_ms(0..500).await;
        match Random.random_range(0..8) {
            0 | 1 => self.lose_other_site().await,
            2 => self.flap().await,
            3 | 4 => self.fail_over_during_switch().await,
            5 => self.cut_power().await,
            6 => self.lose_one_node().await,
            _ => self.change_primary().await,
        }
    }

    /// Moves the leadership to the voter of the other site.
    async fn lead_in_other_site(&self) -> Result<(), String> {
        let cluster = self.sim.newest_cluster().ok_or("no node runs")?;
        let mut there = machines_in(self.other).into_iter();
        let node_id = there.find(|id| cluster.voters().contains(id));
        let node_id = node_id.ok_or("the other site has no voter")?;
        self.sim.trace.note(format_args!("{node_id} is to lead"));
        let lead = |node: Node| async move {
            let planned = node.admin().change_cluster(ClusterChange::Lead { node_id }).await;
            planned.map_err(|why| format!("the leader was not moved: {why:?}"))
        };
        self.on_node_in(self.primary, lead).await?;
        let until = Instant::now() + DONE_WITHIN;
        while self.leader() != Some(node_id) && Instant::now() < until {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// The other site stores nothing, and the primary continues in time.
    async fn lose_other_site(&self) -> Result<(), String> {
        let pause = self.pause_max();
        match Random.random_range(0..3) {
            0 => self.crash_site(self.other),
            1 => self.cut_link(),
            _ => {
                self.sim.trace.note("the disks of the other site hang");
                for id in machines_in(self.other) {
                    self.sim.stall_disk(id, pause + PAUSE_BEYOND_TIMEOUT);
                }
            }
        }
        self.expect_sale_within(self.primary, pause).await?;
        sleep_ms(0..2_000).await;
        Ok(())
    }

    /// The link fails for about the timeout, and returns briefly or until the switch back starts.
    async fn flap(&self) -> Result<(), String> {
        if coin() {
            self.sim.net.set_quality(Quality::BAD);
        }
        for _ in 0..3 {
            self.cut_link();
            self.sleep_around_timeout().await;
            self.heal_links();
            sleep_ms(if coin() { 0..500 } else { REJOINS_AFTER_MS }).await;
        }
        Ok(())
    }

    /// The leader crashes or is cut off during the switch to one site, or during the switch back.
    /// No operator is needed, because the other node of the primary keeps running.
    async fn fail_over_during_switch(&self) -> Result<(), String> {
        self.cut_link();
        match Random.random_range(0..3) {
            0 => sleep_ms(0..self.timeout_ms).await,
            1 => self.sleep_around_timeout().await,
            _ => {
                self.expect_sale_within(self.primary, self.pause_max()).await?;
                self.heal_links();
                sleep_ms(REJOINS_AFTER_MS).await;
                self.cut_link();
            }
        }

        let [first, second] = machines_in(self.primary);
        let leader = if self.leader() == Some(second) { second } else { first };
        if coin() {
            self.crash(leader);
            sleep_ms(0..1_000).await;
            self.start(leader).await;
        } else {
            self.sim.trace.note("the primary's nodes lose their link");
            self.sim.net.cut(first, second);
            self.sim.net.cut(second, first);
            sleep_ms(300..1_500).await;
            self.heal_links();
            self.cut_link();
        }

        self.expect_sale_within(self.primary, DONE_WITHIN).await
    }

    /// All machines lose their power, and one site starts first.
    async fn cut_power(&self) -> Result<(), String> {
        let was_alone = Random.random_range(0..3) == 0;
        if was_alone {
            self.crash_site(self.other);
            self.wait_until_alone().await?;
        }

        self.crash_site(self.primary);
        self.crash_site(self.other);
        // A response to a buyer may still be in flight.
        sleep(POLL_INTERVAL).await;

        let first = if Random.random_range(0..3) == 0 { self.other } else { self.primary };
        self.start_site(first).await;
        if was_alone && first == self.primary {
            return self.expect_sale_within(first, DONE_WITHIN).await;
        }

        let pause = self.pause_max() + Duration::from_secs(1);
        if self.expect_sale_within(first, pause).await.is_ok() {
            return Err(format!("{first} sold alone after a power cut"));
        }

        if first == self.other || coin() {
            return Ok(());
        }
        self.sim.trace.note("an operator confirms");
        let confirm = |node: Node| async move {
            let confirmed = node.admin().continue_alone().await;
            confirmed.map_err(|why| format!("the confirmation failed: {why:?}"))
        };
        self.on_node_in(first, confirm).await?;
        self.expect_sale_within(first, DONE_WITHIN).await
    }

    /// Any one node fails, and both sites stay required.
    async fn lose_one_node(&self) -> Result<(), String> {
        let (id, _) = MACHINES[Random.random_range(0..MACHINES.len())];
        self.crash(id);
        sleep(self.pause_max()).await;
        self.expect_sale_within(self.primary, PAUSE_BEYOND_TIMEOUT).await?;
        if self.is_alone() {
            return Err(format!("the primary is alone, although only {id} has failed"));
        }
        Ok(())
    }

    /// The primary is moved, perhaps by way of no primary, and a fault interrupts that.
    async fn change_primary(&mut self) -> Result<(), String> {
        if coin() {
            self.set_primary(None).await?;
            sleep_ms(0..1_000).await;
        }
        self.set_primary(Some(self.other)).await?;
        std::mem::swap(&mut self.primary, &mut self.other);
        sleep_ms(0..600).await;
        match (Random.random_range(0..3), self.leader()) {
            (0, Some(leader)) => self.crash(leader),
            (1, _) => self.cut_link(),
            _ => return Ok(()),
        }
        sleep_ms(0..2 * self.timeout_ms).await;
        Ok(())
    }

    pub(super) async fn end_faults(&self) {
        self.heal_links();
        self.sim.net.set_quality(Quality::GOOD);
        for (id, _) in MACHINES {
            self.sim.stall_disk(id, Duration::ZERO);
            if self.sim.process(id).is_none() {
                self.start(id).await;
            }
        }
    }

    /// Cuts the link between the sites, in both directions or in one.
    pub(super) fn cut_link(&self) {
        let directions = Random.random_range(0..4);
        self.sim.trace.note(format_args!("the link is cut, in way {directions}"));
        for near in machines_in(self.primary) {
            for far in machines_in(self.other) {
                if directions != 0 {
                    self.sim.net.cut(near, far);
                }
                if directions != 1 {
                    self.sim.net.cut(far, near);
                }
            }
        }
    }

    fn heal_links(&self) {
        if self.sim.net.heal() {
            self.sim.trace.note("the links are back");
        }
    }

    pub(super) fn crash_site(&self, dc: &str) {
        for id in machines_in(dc) {
            self.crash(id);
        }
    }

    pub(super) async fn start_site(&self, dc: &str) {
        for id in machines_in(dc) {
            self.start(id).await;
        }
    }

    fn crash(&self, id: u64) {
        self.sim.trace.note(format_args!("{id} crashes"));
        self.sim.crash(id);
    }

    async fn start(&self, id: u64) {
        self.sim.trace.note(format_args!("{id} starts"));
        self.sim.start(id, false).await;
    }

    fn pause_max(&self) -> Duration {
        Duration::from_millis(self.timeout_ms) + PAUSE_BEYOND_TIMEOUT
    }

    async fn sleep_around_timeout(&self) {
        sleep_ms(self.timeout_ms - AROUND_MS..self.timeout_ms + AROUND_MS).await;
    }

    /// The leader of the sales group, as a node of the primary knows it.
    fn leader(&self) -> Option<u64> {
        let mut running = machines_in(self.primary).into_iter();
        running.find_map(|id| self.sim.process(id)?.node.leader())
    }

    fn is_alone(&self) -> bool {
        let processes = self.sim.processes();
        let mut statuses = processes.iter().filter_map(|(_, it)| it.node.status().site_status());
        statuses.any(|status| matches!(status.mode, SiteMode::Alone(_)))
    }

    async fn wait_until_alone(&self) -> Result<(), String> {
        self.expect_sale_within(self.primary, self.pause_max()).await?;
        let why = "the primary sells without the other site, but is not alone";
        self.is_alone().then_some(()).ok_or(why.to_owned())
    }
}
