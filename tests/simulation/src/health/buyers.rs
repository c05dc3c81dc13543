//! Buyers who send new orders to the nodes in turn, and note when one is granted.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::schedule::grab;
use crate::sim::Sim;

/// The pause between two grabs.
const PAUSE: Duration = Duration::from_millis(150);

pub struct Buyers {
    sim: Arc<Sim>,
    state: Mutex<State>,
}

struct State {
    orders: usize,
    /// When the newest granted order was sent, and when the last grant arrived.
    sent_at: Instant,
    granted_at: Instant,
}

impl Buyers {
    pub fn new(sim: &Arc<Sim>) -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Buyers {
            sim: sim.clone(),
            state: Mutex::new(State { orders: 0, sent_at: now, granted_at: now }),
        })
    }

    /// Sends grabs until the task is dropped.
    pub async fn run(self: Arc<Self>) {
        self.run_with_pause(PAUSE).await;
    }

    /// Like [`Buyers::run`], with another pause between two grabs.
    pub async fn run_with_pause(self: Arc<Self>, pause: Duration) {
        loop {
            self.send();
            sleep(pause).await;
        }
    }

    /// Sends grabs until one of them is granted. Returns false if none is within `within`.
    pub async fn buy_within(self: &Arc<Self>, within: Duration) -> bool {
        let began = Instant::now();
        while began.elapsed() < within {
            self.send();
            sleep(PAUSE).await;
            if self.state().sent_at >= began {
                return true;
            }
        }
        false
    }

    /// When the last grant arrived.
    pub fn granted_at(&self) -> Instant {
        self.state().granted_at
    }

    fn send(self: &Arc<Self>) {
        let mut state = self.state();
        state.orders += 1;
        let mut processes = self.sim.processes();
        if processes.is_empty() {
            return;
        }
        let (_, process) = processes.swap_remove(state.orders % processes.len());
        let (buyers, order) = (self.clone(), format!("order-{}", state.orders));
        tokio::spawn(async move {
            let (sim, sent_at) = (&buyers.sim, Instant::now());
            if grab(&process, &sim.offers[1].id, &order).await.is_ok() {
                sim.trace.count_grant();
                let mut state = buyers.state();
                state.sent_at = state.sent_at.max(sent_at);
                state.granted_at = Instant::now();
            }
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
