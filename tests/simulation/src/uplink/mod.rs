//! A random run in which site a loses its uplink, and its machines keep running. The seed selects
//! the layout, the side of the cut that has the buyers, and whether an operator recovers in site b.
//! Any twelve consecutive seeds cover all combinations.
//!
//! Payments fall due during the cut, and the site's own servers keep sending reads and cancels. In
//! half of the runs without a witness, a node restarts. Then the link returns.
//!
//! If the buyers reach only a site without a quorum while the other one sells, they pay before the
//! cut. A running cluster that is restored elsewhere is covered by `founding::generations`.
//!
//! Invariants:
//! - No order that the buyers have paid expires or is lost.
//! - After a recovery, only one side sells: the one that has served the buyers, if any has.
//! - An unpaid order expires once payments could have arrived.

mod shop;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use qiang_api::cluster_config::ClusterConfig;
use qiang_engine::order::OrderState;
use qiang_engine::promotion::Terms;
use qiang_engine::sites::SiteMode;
use qiang_engine::{Command, PromotionId};
use qiang_raft::WITNESS_DC;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

use self::shop::Shop;
use crate::checks::invariants::InvariantChecker;
use crate::environment::machine::{Process, any_speed};
use crate::environment::retention::Retention;
use crate::scenario::{form, grow, home, settle};
use crate::sim::Sim;
use crate::trace::Trace;
use crate::workloads::buyers::promotion_command;

const SITE_A: [u64; 2] = [1, 2];
const SITE_B: [u64; 2] = [3, 4];
const WITNESS: u64 = 5;

// These times are short, because simulated time costs CPU time.
const PAY_WITHIN_MS: u64 = 3_000;
const HOLD_MS: u64 = 3_000;
const PRIMARY_TIMEOUT_MS: Range<u64> = 1_000..2_500;

/// The cut outlasts a deadline and a hold.
const CUT_LASTS: Duration = Duration::from_millis(PAY_WITHIN_MS + HOLD_MS + 1_000);

/// A timeout of the primary that outlasts the cut.
const LONG_TIMEOUT_MS: u64 = 60_000;

/// The time from the return of the link until only one generation sells.
const DECIDED_WITHIN: Duration = Duration::from_secs(5);

const DONE_WITHIN: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The orders that are paid as the link fails, and again those that are placed during the cut.
const ORDERS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// Site a is the primary.
    Primary,
    Equal,
    /// The witness stays connected to site b.
    Witness,
}

#[derive(Debug, Clone, Copy)]
struct Case {
    layout: Layout,
    /// The site that the buyers reach during the cut.
    buyers: [u64; 2],
    tries_recovery: bool,
    /// Whether nothing at all reaches the primary, and the link returns before its timeout.
    ends_within_timeout: bool,
}

impl Case {
    fn of(seed: u64) -> Self {
        Case {
            layout: match seed / 4 % 3 {
                0 => Layout::Primary,
                1 => Layout::Equal,
                _ => Layout::Witness,
            },
            buyers: if seed & 2 == 0 { SITE_B } else { SITE_A },
            tries_recovery: seed & 1 == 1,
            ends_within_timeout: seed % 24 == 12,
        }
    }

    fn recovers(self) -> bool {
        self.tries_recovery && self.layout != Layout::Witness
    }

    fn sells_during_cut(self, site: [u64; 2]) -> bool {
        match site {
            SITE_A => self.layout == Layout::Primary,
            _ => self.layout == Layout::Witness || self.recovers(),
        }
    }

    /// Whether site b continues for good while the buyers reach only a site without a quorum. It
    /// sees no outage then, so only an operator's hold protects their payments.
    fn strands_buyers(self) -> bool {
        self.sells_during_cut(SITE_B) && !self.sells_during_cut(self.buyers)
    }
}

struct Run {
    sim: Arc<Sim>,
    case: Case,
    shop: Arc<Shop>,
    /// A promotion without stock.
    sold_out: PromotionId,
    /// The tasks that deliver the confirmations. Each returns its order's id.
    payments: Vec<JoinHandle<Result<String, String>>>,
}

/// Runs one seed to completion.
pub async fn play(seed: u64) -> Trace {
    let home = home();
    let trace = Trace::new(seed, home.path());
    let sim = Sim::new(trace, home.path(), Retention::long(), |_| any_speed());
    let case = Case::of(seed);
    sim.trace.note(format_args!("{case:?}"));
    let run = Run {
        shop: Shop::new(&sim, "shop", case.buyers),
        sim: sim.clone(),
        case,
        sold_out: PromotionId::new("sold-out").expect("an id"),
        payments: Vec::new(),
    };
    if let Err(why) = run.play().await {
        sim.trace.violate(why);
    }
    sim.crash_all();
    sim.trace.clone()
}

async fn sleep_ms(range: Range<u64>) {
    sleep(Duration::from_millis(Random.random_range(range))).await;
}

impl Run {
    async fn play(mut self) -> Result<(), String> {
        let case = self.case;
        self.set_up().await?;
        let unpaid = self.shop.order().await?;

        self.cut_during_payments().await?;
        let cut_at = Instant::now();
        let jobs = (!case.ends_within_timeout)
            .then(|| tokio::spawn(Shop::new(&self.sim, "job", SITE_A).run_background_jobs()));
        // Beside a witness, a restart could delay a payment without counting as an outage.
        if case.layout != Layout::Witness && !case.ends_within_timeout && Random.random() {
            self.restart_any_node().await;
        }

        if case.tries_recovery {
            self.recover().await?;
        }
        if case.sells_during_cut(case.buyers) {
            for _ in 0..ORDERS {
                self.pay(self.shop.order().await?);
            }
            self.expect_expiry(&unpaid, true).await?;
        }

        sleep_until(cut_at + CUT_LASTS).await;
        self.sim.net.heal();
        self.sim.trace.note("the link is back");
        if let Some(jobs) = jobs {
            jobs.abort();
        }

        if case.recovers() {
            self.check_one_side_sells().await?;
        }

        // Every payment must have been confirmed, despite the cut.
        for payment in std::mem::take(&mut self.payments) {
            let order = payment.await.map_err(|error| error.to_string())??;
            match self.shop.state(&order).await? {
                OrderState::Confirmed { .. } => {}
                other => return Err(format!("{order} was paid, but is {other:?}")),
            }
        }
        self.expect_expiry(&unpaid, false).await?;

        if case.recovers() {
            return Ok(());
        }
        settle(&self.sim, &mut InvariantChecker::default()).await
    }

    fn process(&self, id: u64) -> Result<Process, String> {
        self.sim.process(id).ok_or_else(|| format!("node {id} does not run"))
    }

    async fn set_up(&self) -> Result<(), String> {
        form(&self.sim).await?;
        self.configure(ClusterConfig { outage_hold_ms_max: HOLD_MS, ..ClusterConfig::default() })
            .await?;
        match self.case.layout {
            Layout::Primary => self.set_primary().await?,
            Layout::Equal => {}
            Layout::Witness => grow(&self.sim, 1, [(WITNESS, WITNESS_DC)]).await?,
        }
        let brief = Terms { payment_timeout_ms: PAY_WITHIN_MS, ..Terms::default() };
        for (id, quantity, terms) in
            [(&self.shop.promotion, 1_000, brief), (&self.sold_out, 1, Terms::default())]
        {
            let (promotion_id, terms) = (id.clone(), Box::new(terms));
            let create = Command::CreatePromotion { promotion_id, quantity, terms };
            match promotion_command(&self.sim, id, create).await {
                Some(Ok(_)) => {}
                other => return Err(format!("{id} was not created: {other:?}")),
            }
        }
        self.shop.try_order(&self.sold_out).await;
        // Without a heartbeat of site b, the primary would wait for an operator.
        sleep_ms(500..1_000).await;
        settle(&self.sim, &mut InvariantChecker::default()).await
    }

    async fn configure(&self, config: ClusterConfig) -> Result<(), String> {
        let Process { life, service, .. } = self.process(1)?;
        let put = life.spawn(async move { service.put_config(0, config, None).await });
        let put = put.await.expect("it is not killed");
        put.map(drop).map_err(|why| format!("the configuration was refused: {why:?}"))
    }

    async fn set_primary(&self) -> Result<(), String> {
        let timeout_ms = Some(if self.case.ends_within_timeout {
            LONG_TIMEOUT_MS
        } else {
            Random.random_range(PRIMARY_TIMEOUT_MS)
        });
        let until = Instant::now() + DONE_WITHIN;
        while Instant::now() < until {
            let Process { life, node, .. } = self.process(1)?;
            if node.status().site_status().is_some_and(|it| it.mode == SiteMode::Both) {
                return Ok(());
            }
            let dc = Some("a".to_owned());
            let _ = life.spawn(async move { node.admin().set_primary(dc, timeout_ms).await }).await;
            sleep(2 * POLL_INTERVAL).await;
        }
        Err("no primary was set".to_owned())
    }

    fn pay(&mut self, order: String) {
        let (shop, backs_off) = (self.shop.clone(), self.case.ends_within_timeout);
        self.payments.push(tokio::spawn(async move {
            if backs_off {
                sleep(CUT_LASTS + Duration::from_millis(HOLD_MS / 2)).await;
            }
            shop.confirm(order).await
        }));
    }

    /// Cuts site a off between some orders and their confirmations. The first deadline may pass
    /// before the primary continues alone, but not during the failover to a witness's side.
    async fn cut_during_payments(&mut self) -> Result<(), String> {
        let mut orders = Vec::new();
        for _ in 0..ORDERS {
            let order = self.shop.order().await?;
            if self.case.strands_buyers() {
                self.shop.clone().confirm(order.clone()).await?;
            }
            orders.push(order);
            if self.case.layout != Layout::Witness {
                sleep_ms(300..700).await;
            }
        }
        self.sim.trace.note("site a loses its uplink");
        for inside in SITE_A {
            for outside in SITE_B.into_iter().chain([WITNESS]) {
                self.sim.net.cut(inside, outside);
                self.sim.net.cut(outside, inside);
            }
        }
        for order in orders {
            self.pay(order);
        }
        Ok(())
    }

    async fn restart_any_node(&self) {
        let id = Random.random_range(1..WITNESS);
        sleep_ms(0..3_000).await;
        self.sim.trace.note(format_args!("{id} restarts"));
        self.sim.crash(id);
        sleep_ms(0..500).await;
        self.sim.start(id, false).await;
    }

    /// Recovers in site b. If the buyers are elsewhere, only the operator's test order arrives. A
    /// forced recovery sells nothing until its take-over, which follows only if it has the buyers.
    async fn recover(&self) -> Result<(), String> {
        sleep_ms(2_000..4_000).await;
        let force = self.case.layout == Layout::Primary;
        let Process { life, node, .. } = self.process(SITE_B[0])?;
        let recovered = life.spawn(async move { node.admin().recover("b", &[], force).await });
        let recovered = recovered.await.expect("it is not killed");
        self.sim.trace.note(format_args!("recovery in site b: {recovered:?}"));
        if recovered.is_ok() != self.case.recovers() {
            return Err(format!("the recovery ended with {recovered:?}"));
        }

        let operator = Shop::new(&self.sim, "operator", SITE_B);
        if force {
            if operator.try_order(&operator.promotion).await {
                return Err("a forced recovery sells before its take-over".to_owned());
            }
            if self.case.buyers != SITE_B {
                return Ok(());
            }
            self.take_over().await?;
        }
        operator.order().await.map(drop)
    }

    async fn take_over(&self) -> Result<(), String> {
        let until = Instant::now() + DONE_WITHIN;
        loop {
            let Process { life, node, .. } = self.process(SITE_B[0])?;
            let done = life.spawn(async move { node.admin().take_over().await }).await;
            match done.expect("it is not killed") {
                Ok(()) => return Ok(()),
                Err(why) if Instant::now() >= until => {
                    return Err(format!("no take-over: {why:?}"));
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// A few grabs reach the losing side as the link returns. They must not make it win.
    async fn check_one_side_sells(&self) -> Result<(), String> {
        let has_a_served = self.case.buyers == SITE_A && self.case.sells_during_cut(SITE_A);
        let (winner, loser) = if has_a_served { (SITE_A, SITE_B) } else { (SITE_B, SITE_A) };
        let strays = Shop::new(&self.sim, "stray", loser);
        for _ in 0..Random.random_range(0..=ORDERS) {
            strays.try_order(&strays.promotion).await;
        }
        sleep(DECIDED_WITHIN).await;
        if strays.try_order(&strays.promotion).await {
            return Err(format!(
                "oversold: nodes {loser:?} sell, and lack the orders of nodes {winner:?}"
            ));
        }
        self.shop.switch_to(winner);
        self.shop.order().await.map(drop)
    }

    /// Waits until an unpaid order has expired. If buyers `keep_coming`, their grabs are refused.
    async fn expect_expiry(&self, order: &str, keep_coming: bool) -> Result<(), String> {
        let until = Instant::now() + DONE_WITHIN;
        while self.shop.state(order).await? == OrderState::Held {
            if Instant::now() >= until {
                return Err(format!("the unpaid order {order} does not expire"));
            }
            if keep_coming {
                self.shop.try_order(&self.sold_out).await;
            }
            sleep(3 * POLL_INTERVAL).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_uplink_that_returns_within_the_timeout_costs_no_paid_order() {
        crate::run_uplink(12).unwrap_or_else(|trace| panic!("{trace}"));
    }

    #[test]
    fn a_lost_uplink_costs_no_paid_order() {
        // These cases have a primary. The last one fails if a lone primary expires orders on time.
        for seed in [0, 1, 2, 3, 24] {
            crate::run_uplink(seed).unwrap_or_else(|trace| panic!("{trace}"));
        }
    }
}
