//! Buyers who send grabs to random nodes, and retry those that have no response yet. The disks are
//! checked at every acknowledgement, also of a retry.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use qiang_raft::runtime::Random;
use rand::RngExt;
use rand::seq::IteratorRandom;
use tokio::time::sleep;

use super::disks::Disks;
use crate::environment::machine::Process;
use crate::schedule::grab;
use crate::sim::Sim;

/// The longest pause between two grabs.
const PAUSE_MS_MAX: u64 = 400;

/// With this many orders without a response, the buyers only retry.
const OPEN_MAX: usize = 3;

pub struct Buyers {
    sim: Arc<Sim>,
    disks: Disks,
    orders: Mutex<Orders>,
}

#[derive(Default)]
struct Orders {
    count: usize,
    open: BTreeSet<String>,
    acknowledged: BTreeSet<String>,
    /// Whether a site is lost for good, so that no later grab can be in both.
    has_one_site: bool,
}

impl Buyers {
    pub fn new(sim: &Arc<Sim>) -> Arc<Self> {
        Arc::new(Buyers { sim: sim.clone(), disks: Disks::of(sim), orders: Mutex::default() })
    }

    /// Sends grabs until the run stops.
    pub async fn run(self: Arc<Self>) {
        while !self.sim.is_stopping() {
            let open = self.orders().open.clone();
            let retries = Random.random_range(0..OPEN_MAX) < open.len();
            let order = open.into_iter().choose(&mut Random).filter(|_| retries);
            if let Some(process) = self.sim.any_process() {
                let order = order.unwrap_or_else(|| self.new_order());
                tokio::spawn(self.clone().buy(process, order));
            }
            sleep(Duration::from_millis(Random.random_range(0..PAUSE_MS_MAX))).await;
        }
    }

    /// A new order id. All have the same length, so that none is part of another.
    pub fn new_order(&self) -> String {
        let mut orders = self.orders();
        orders.count += 1;
        let order = format!("order-{:05}", orders.count);
        orders.open.insert(order.clone());
        order
    }

    /// Sends one grab. Returns whether it was acknowledged.
    pub async fn buy(self: Arc<Self>, process: Process, order: String) -> bool {
        let trace = &self.sim.trace;
        if grab(&process, &self.sim.offers[1].id, &order).await.is_err() {
            return false;
        }
        let has_one_site = self.orders().has_one_site;
        match self.disks.check(&order) {
            Err(_) if has_one_site => trace.note(format_args!("{order} granted")),
            Ok(is_in_both) => trace.note(format_args!("{order} granted; in both: {is_in_both}")),
            Err(why) => trace.violate(why),
        }
        let mut orders = self.orders();
        orders.open.remove(&order);
        if orders.acknowledged.insert(order) {
            trace.count_grant();
        }
        true
    }

    /// Ends the check of the disks, before a recovery.
    pub fn lose_site(&self) {
        self.orders().has_one_site = true;
    }

    pub fn acknowledged(&self) -> BTreeSet<String> {
        self.orders().acknowledged.clone()
    }

    fn orders(&self) -> MutexGuard<'_, Orders> {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
