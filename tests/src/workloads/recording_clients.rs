//! Clients that record every call for the linearizability checker, [`crate::check`].
//!
//! Invariant: each client uses only one node, so a partitioned node blocks only its own clients.

use crate::{Call, Client, Random, Recorder, SettleOutcome, wait_until};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// The pause between one client's calls. It keeps a history of several minutes small enough to
/// check.
const PACE: Duration = Duration::from_millis(50);

/// A running set of recording clients.
#[derive(Debug)]
pub struct RecordingClients {
    recorder: Arc<Recorder>,
    stop: Arc<AtomicBool>,
    made: Arc<AtomicU64>,
    threads: Vec<JoinHandle<()>>,
}

impl RecordingClients {
    /// Starts `each` clients for every node in `addresses`. They grab or reserve single units of
    /// `promotions`, retry, settle and cancel their own orders, and read the promotions.
    pub fn start(addresses: &[String], each: u64, promotions: &[String], random: &Random) -> Self {
        let (recorder, stop, made) = (Arc::default(), Arc::default(), Arc::default());
        let targets = addresses.iter().cycle();
        let count = each * u64::try_from(addresses.len()).expect("few nodes");
        let threads = (0..count).zip(targets).map(|(number, address)| {
            let mut caller = RecordingClient {
                number,
                address: address.clone(),
                promotions: promotions.to_vec(),
                random: random.fork(1000 + number),
                recorder: Arc::clone(&recorder),
                orders: Vec::new(),
                sold: BTreeSet::new(),
            };
            let (stop, made) = (Arc::clone(&stop), Arc::clone(&made));
            std::thread::spawn(move || caller.call_until(&stop, &made))
        });
        let threads = threads.collect();
        Self { recorder, stop, made, threads }
    }

    /// Waits until `more` additional calls have been made.
    #[track_caller]
    pub fn wait_for_calls(&self, more: u64) {
        let wanted = self.made.load(Ordering::Relaxed) + more;
        wait_until(Duration::from_mins(1), "the clients make progress", || {
            let made = self.made.load(Ordering::Relaxed);
            (made >= wanted).then_some(()).ok_or_else(|| format!("{made} of {wanted}"))
        });
    }

    /// Stops the load and returns all recorded calls.
    pub fn stop(self) -> Vec<Call> {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().expect("a caller does not panic");
        }
        self.recorder.calls()
    }
}

struct RecordingClient {
    number: u64,
    address: String,
    promotions: Vec<String>,
    random: Random,
    recorder: Arc<Recorder>,
    /// The orders sent so far.
    orders: Vec<Order>,
    /// The orders that a settle has sold.
    sold: BTreeSet<Order>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Order {
    promotion: String,
    id: String,
    /// Whether it is a reserve. Only those are settled.
    is_reserve: bool,
}

impl RecordingClient {
    fn call_until(&mut self, stop: &AtomicBool, made: &AtomicU64) {
        for sequence in 0.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            self.call(sequence);
            made.fetch_add(1, Ordering::Relaxed);
            // This sleep only limits the request rate.
            std::thread::sleep(PACE);
        }
        // A cancel succeeds if a fault has undone the settle, and no history can explain that.
        let node = Client::new(&self.address).batched();
        for Order { promotion, id, .. } in &self.sold {
            self.recorder.cancel(self.number, &node, (promotion, id));
        }
    }

    fn call(&mut self, sequence: u64) {
        // Use a new connection, so that a broken earlier connection cannot affect this call.
        let node = Client::new(&self.address).batched();
        let has_orders = !self.orders.is_empty();
        let newest = self.orders.last().filter(|order| order.is_reserve);

        match (self.random.below(12), newest.cloned()) {
            (0..=3, _) => {
                let order = Order {
                    promotion: self.random.pick(&self.promotions).clone(),
                    id: format!("call-{}-{sequence}", self.number),
                    is_reserve: self.random.below(3) > 0,
                };
                self.grab(&node, &order);
                self.orders.push(order);
            }
            (4, _) if has_orders => {
                let order = self.random.pick(&self.orders);
                self.grab(&node, order);
            }
            (5, _) if has_orders => {
                let Order { promotion, id, .. } = self.random.pick(&self.orders);
                self.recorder.cancel(self.number, &node, (promotion, id));
            }
            (6..=8, Some(order)) => {
                let line = (order.promotion.as_str(), order.id.as_str(), 1);
                if self.recorder.settle(self.number, &node, line) == SettleOutcome::Sold {
                    self.sold.insert(order);
                }
            }
            _ => {
                let promotion = self.random.pick(&self.promotions);
                self.recorder.read(self.number, &node, promotion);
            }
        }
    }

    fn grab(&self, node: &Client, order: &Order) {
        let line = (order.promotion.as_str(), order.id.as_str(), 1);
        if order.is_reserve {
            self.recorder.reserve(self.number, node, line);
        } else {
            self.recorder.grab(self.number, node, line);
        }
    }
}
