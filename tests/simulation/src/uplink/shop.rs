//! The shop's service, which reaches only some nodes, and retries until it has a definite response.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use qiang_engine::order::{OrderState, ReturnReason};
use qiang_engine::{Answer, Command, PromotionId, Refusal};
use qiang_raft::runtime::Random;
use rand::seq::IndexedRandom;
use tokio::time::{Instant, sleep, timeout};

use super::{DONE_WITHIN, POLL_INTERVAL};
use crate::environment::machine::Process;
use crate::schedule::grab;
use crate::sim::Sim;
use crate::workloads::buyers::order_id;

/// The timeout of one attempt. Several attempts fit into a hold of expiry.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(300);

pub struct Shop {
    sim: Arc<Sim>,
    pub promotion: PromotionId,
    /// The machines that it reaches.
    reaches: Mutex<[u64; 2]>,
    /// The first part of its order ids.
    name: &'static str,
    orders: AtomicU64,
}

impl Shop {
    pub fn new(sim: &Arc<Sim>, name: &'static str, reaches: [u64; 2]) -> Arc<Self> {
        Arc::new(Shop {
            sim: sim.clone(),
            promotion: PromotionId::new("P").expect("an id"),
            reaches: Mutex::new(reaches),
            name,
            orders: AtomicU64::new(0),
        })
    }

    pub fn switch_to(&self, site: [u64; 2]) {
        *self.reaches.lock().unwrap_or_else(PoisonError::into_inner) = site;
    }

    fn new_order(&self) -> String {
        format!("{}-{}", self.name, self.orders.fetch_add(1, Ordering::Relaxed))
    }

    fn any_process(&self) -> Option<Process> {
        let reaches = *self.reaches.lock().unwrap_or_else(PoisonError::into_inner);
        self.sim.process(*reaches.choose(&mut Random)?)
    }

    /// Runs `attempt` on the nodes that it reaches, until one has a result.
    async fn retry<T, F: Future<Output = Option<T>>>(
        &self,
        attempt: impl Fn(Process) -> F,
    ) -> Result<T, String> {
        let until = Instant::now() + DONE_WITHIN;
        while Instant::now() < until {
            if let Some(process) = self.any_process()
                && let Ok(Some(result)) = timeout(ATTEMPT_TIMEOUT, attempt(process)).await
            {
                return Ok(result);
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(format!("the nodes that {} reaches do not serve", self.name))
    }

    pub async fn send(&self, command: Command) -> Result<Answer, String> {
        let command = &command;
        let attempt = |process: Process| async move {
            let response = process.life.spawn(process.clone().send(command.clone()));
            match response.await.ok()? {
                Ok(answer) => Some(Ok(answer)),
                Err(Refusal::Rejected(why)) => Some(Err(format!("{why:?}"))),
                Err(_) => None,
            }
        };
        self.retry(attempt).await?
    }

    /// Places a new order, and returns its id.
    pub async fn order(&self) -> Result<String, String> {
        let order = self.new_order();
        let id = order.as_str();
        self.retry(|process| async move { grab(&process, &self.promotion, id).await.ok() }).await?;
        self.sim.trace.note(format_args!("{order} granted"));
        self.sim.trace.count_grant();
        Ok(order)
    }

    /// Sends one grab without a retry. Returns whether it was granted in time.
    pub async fn try_order(&self, promotion: &PromotionId) -> bool {
        let (Some(process), order) = (self.any_process(), self.new_order()) else {
            return false;
        };
        let granted = timeout(ATTEMPT_TIMEOUT, grab(&process, promotion, &order)).await;
        matches!(granted, Ok(Ok(_)))
    }

    /// Confirms a payment, and returns the order's id.
    pub async fn confirm(self: Arc<Self>, order: String) -> Result<String, String> {
        let confirm =
            Command::Confirm { order_id: order_id(&order), promotion_hint: None, payment: None };
        let confirmed = self.send(confirm).await;
        confirmed.map_err(|why| format!("{order} was paid, but cannot be confirmed: {why}"))?;
        self.sim.trace.note(format_args!("{order} confirmed"));
        Ok(order)
    }

    pub async fn state(&self, order: &str) -> Result<OrderState, String> {
        let read = Command::GetOrder { order_id: order_id(order), promotion_hint: None };
        match self.send(read).await {
            Ok(Answer::Order(order)) => Ok(order.state),
            other => Err(format!("{order} was acknowledged, and is lost: {other:?}")),
        }
    }

    /// Keeps sending cancels and reads, as a site's own servers do without any buyer.
    pub async fn run_background_jobs(self: Arc<Self>) {
        loop {
            let order = self.new_order();
            let cancel = Command::Cancel {
                order_id: order_id(&order),
                reason: ReturnReason::Downstream,
                refund: false,
                promotion_ids: vec![self.promotion.clone()],
                promotion_hint: None,
                scope: None,
            };
            let _ = self.send(cancel).await;
            let _ = self.state(&order).await;
            sleep(2 * POLL_INTERVAL).await;
        }
    }
}
