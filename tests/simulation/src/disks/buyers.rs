//! Buyers who send a new order to each node in turn, until the run stops its workloads.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use qiang_engine::promotion::Terms;
use qiang_engine::{Command, PromotionId};
use tokio::time::{Instant, sleep};

use crate::environment::machine::Process;
use crate::schedule::grab;
use crate::sim::Sim;

/// The pause between two grabs.
const PAUSE: Duration = Duration::from_millis(200);

/// The sequencer reports an entry as applied before it updates the read view. This exceeds the
/// longest delay that the simulation injects in between.
const READ_VIEW_LAG_MAX: Duration = Duration::from_millis(250);

/// Neither the stock nor an order's payment timeout runs out in any run.
const QUANTITY: u64 = 10_000_000;
const PAYMENT_TIMEOUT_MS: u64 = 24 * 3_600_000;

#[derive(Clone)]
pub struct Buyers {
    sim: Arc<Sim>,
    promotion: PromotionId,
    results: Arc<Mutex<Results>>,
}

struct Results {
    granted: u64,
    /// When the newest granted order was sent.
    sent_at: Instant,
    /// The node of each grab that was not granted.
    failed_on: Vec<u64>,
    is_paused: bool,
}

impl Buyers {
    /// Creates their promotion, and sends grabs in the background.
    pub async fn start(sim: &Arc<Sim>) -> Result<Self, String> {
        let promotion = PromotionId::new("tea").expect("an id");
        let create = Command::CreatePromotion {
            promotion_id: promotion.clone(),
            quantity: QUANTITY,
            terms: Box::new(Terms { payment_timeout_ms: PAYMENT_TIMEOUT_MS, ..Terms::default() }),
        };
        let Process { life, service, .. } = sim.process(1).ok_or("node 1 does not run")?;
        let id = promotion.clone();
        let created = life.spawn(async move { service.promotion(&id, create).await });
        let created = created.await.expect("it is not killed");
        created.map_err(|refusal| format!("no promotion was created: {refusal:?}"))?;
        let buyers = Buyers {
            sim: sim.clone(),
            promotion,
            results: Arc::new(Mutex::new(Results {
                granted: 0,
                sent_at: Instant::now(),
                failed_on: Vec::new(),
                is_paused: false,
            })),
        };
        tokio::spawn(buyers.clone().run());
        Ok(buyers)
    }

    /// Stops or resumes the sending of new orders.
    pub fn set_paused(&self, is_paused: bool) {
        self.results().is_paused = is_paused;
    }

    /// How many orders were granted.
    pub fn granted(&self) -> u64 {
        self.results().granted
    }

    /// Expects only the first `count` grants so far to be kept.
    pub fn forget_grants_beyond(&self, count: u64) {
        self.results().granted = count;
    }

    /// When the newest granted order was sent.
    pub fn last_granted_sent_at(&self) -> Instant {
        self.results().sent_at
    }

    /// How many grabs have failed on other nodes than this one.
    pub fn failures_beside(&self, id: u64) -> usize {
        let results = self.results();
        results.failed_on.iter().filter(|on| **on != id).count()
    }

    /// Checks that every node holds at least the units that were granted.
    pub async fn check_none_is_lost(&self) -> Result<(), String> {
        let granted = self.results().granted;
        sleep(READ_VIEW_LAG_MAX).await;
        for (id, process) in self.sim.processes() {
            let promotion = process.node.read_view().get(&self.promotion);
            let held = promotion.map_or(0, |promotion| promotion.counters.held);
            if held < granted {
                return Err(format!("node {id} holds {held} of {granted} granted units"));
            }
        }
        Ok(())
    }

    async fn run(self) {
        for number in (0..).take_while(|_| !self.sim.is_stopping()) {
            let mut processes = self.sim.processes();
            let is_paused = self.results().is_paused;
            if !is_paused && let Some(turn) = usize::checked_rem(number, processes.len()) {
                let (id, process) = processes.swap_remove(turn);
                tokio::spawn(self.clone().buy(id, process, format!("order-{number}")));
            }
            sleep(PAUSE).await;
        }
    }

    async fn buy(self, id: u64, process: Process, order: String) {
        let sent_at = Instant::now();
        let is_granted = grab(&process, &self.promotion, &order).await.is_ok();
        let mut results = self.results();
        if is_granted {
            self.sim.trace.count_grant();
            results.granted += 1;
            results.sent_at = results.sent_at.max(sent_at);
        } else {
            results.failed_on.push(id);
        }
    }

    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
