//! Clients that record every call for the linearizability checker, [`crate::check`].
//!
//! Invariant: each client uses only one node, so a partitioned node blocks only its own clients.

use crate::{Call, Client, Random, Recorder, wait_until};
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
    /// Starts `each` clients for every node in `addresses`. They grab single units of `promotions`,
    /// retry and cancel their own grabs, and read the promotions.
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
            };
            let (stop, made) = (Arc::clone(&stop), Arc::clone(&made));
            std::thread::spawn(move || caller.call_until(&stop, &made))
        });
        let threads = threads.collect();
        Self {
            recorder,
            stop,
            made,
            threads,
        }
    }

    /// Waits until `more` additional calls have been made.
    #[track_caller]
    pub fn wait_for_calls(&self, more: u64) {
        let wanted = self.made.load(Ordering::Relaxed) + more;
        wait_until(Duration::from_mins(1), "the clients make progress", || {
            let made = self.made.load(Ordering::Relaxed);
            (made >= wanted)
                .then_some(())
                .ok_or_else(|| format!("{made} of {wanted}"))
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
    /// The promotion and order id of each grab sent so far.
    orders: Vec<(String, String)>,
}

impl RecordingClient {
    fn call_until(&mut self, stop: &AtomicBool, made: &AtomicU64) {
        for sequence in 0.. {
            if stop.load(Ordering::Relaxed) {
                return;
            }
            self.call(sequence);
            made.fetch_add(1, Ordering::Relaxed);
            // This sleep only limits the request rate.
            std::thread::sleep(PACE);
        }
    }

    fn call(&mut self, sequence: u64) {
        // Use a new connection, so that a broken earlier connection cannot affect this call.
        let node = Client::new(&self.address).batched();
        let (recorder, number) = (&self.recorder, self.number);
        match self.random.below(10) {
            0..=3 => {
                let promotion = self.random.pick(&self.promotions).clone();
                let order = format!("call-{number}-{sequence}");
                recorder.grab(number, &node, (&promotion, &order, 1));
                self.orders.push((promotion, order));
            }
            4 if !self.orders.is_empty() => {
                let (promotion, order) = self.random.pick(&self.orders);
                recorder.grab(number, &node, (promotion, order, 1));
            }
            5 if !self.orders.is_empty() => {
                let (promotion, order) = self.random.pick(&self.orders);
                recorder.cancel(number, &node, (promotion, order));
            }
            _ => {
                let promotion = self.random.pick(&self.promotions);
                recorder.read(number, &node, promotion);
            }
        }
    }
}
