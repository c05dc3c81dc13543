//! Background load for a cluster. Like a well-written order service, each buyer fails over to the
//! next node and retries an order until it gets a definite result.
//!
//! Invariant: an order counts as acknowledged, and is timestamped, only after its `200` response
//! has been read completely.

use crate::{Client, Random, wait_until};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How long a buyer retries one order before reporting it as failed.
const ORDER_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the buyers keep their full rate after a test has waited for sales. A test injects its
/// fault at that point, so this covers the fault and the election after it.
const FULL_RATE_FOR: Duration = Duration::from_millis(500);

/// At other times, a buyer's pauses are this many times longer. Every order costs CPU on all nodes.
const SLOWDOWN: u32 = 8;

/// One acknowledged order.
#[derive(Debug, Clone)]
pub struct Sale {
    /// The request body.
    pub body: Value,
    /// When the response was read.
    pub at: Instant,
}

/// A period without any acknowledged order.
#[derive(Debug, Clone, Copy)]
pub struct Gap {
    /// Its duration.
    pub length: Duration,
    /// Its start.
    pub from: Instant,
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    /// When the test last waited for sales.
    awaited_at: Mutex<Option<Instant>>,
    sales: Mutex<Vec<Sale>>,
    failed: Mutex<Vec<String>>,
}

/// A running set of buyers.
#[derive(Debug)]
pub struct Buyers {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

const LOCK: &str = "the lock is not poisoned";

impl Buyers {
    /// Starts `count` buyers that send orders to the nodes at `addresses`. Each order is for one
    /// unit of one of `promotions`. Order ids start with `name`, which must be unused. Each buyer
    /// sleeps for `pause` between orders during and shortly after [`Self::wait_for_sales`], and
    /// longer at other times.
    pub fn start(
        addresses: &[String],
        name: &str,
        promotions: &[String],
        count: u64,
        pause: Duration,
        random: &Random,
    ) -> Self {
        let shared = Arc::new(Shared::default());
        let threads = (0..count)
            .map(|number| {
                let mut buyer = Buyer {
                    addresses: addresses.to_vec(),
                    // Spread the buyers over the nodes.
                    next: usize::try_from(number).expect("few buyers"),
                    client: None,
                    name: format!("{name}-{number}"),
                    promotions: promotions.to_vec(),
                    random: random.fork(number),
                    shared: Arc::clone(&shared),
                };
                std::thread::spawn(move || buyer.buy(pause))
            })
            .collect();
        Self { shared, threads }
    }

    /// The number of orders acknowledged so far.
    pub fn count(&self) -> usize {
        self.shared.sales.lock().expect(LOCK).len()
    }

    /// Waits until `more` additional orders have been acknowledged.
    #[track_caller]
    pub fn wait_for_sales(&self, more: usize) {
        let wanted = self.count() + more;
        wait_until(ORDER_TIMEOUT * 2, "the buyers make progress", || {
            *self.shared.awaited_at.lock().expect(LOCK) = Some(Instant::now());
            let count = self.count();
            (count >= wanted)
                .then_some(())
                .ok_or_else(|| format!("{count} of {wanted}"))
        });
    }

    /// Stops the load. Returns the acknowledged orders, and an error message for each order that
    /// timed out.
    pub fn stop(self) -> (Vec<Sale>, Vec<String>) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().expect("a buyer's thread does not panic");
        }
        let mut sales = std::mem::take(&mut *self.shared.sales.lock().expect(LOCK));
        sales.sort_by_key(|sale| sale.at);
        let failed = std::mem::take(&mut *self.shared.failed.lock().expect(LOCK));
        (sales, failed)
    }
}

impl Gap {
    /// Groups `sales` by the key that `of` returns, and finds the longest pause between two sales
    /// of one group. `sales` must be sorted by time.
    pub fn longest(sales: &[Sale], of: impl Fn(&Sale) -> String) -> Self {
        let mut last: std::collections::BTreeMap<String, Instant> =
            std::collections::BTreeMap::new();
        let mut longest = Gap {
            length: Duration::ZERO,
            from: sales.first().map_or_else(Instant::now, |sale| sale.at),
        };
        for sale in sales {
            if let Some(before) = last.insert(of(sale), sale.at) {
                let length = sale.at.saturating_duration_since(before);
                if length > longest.length {
                    longest = Gap {
                        length,
                        from: before,
                    };
                }
            }
        }
        longest
    }
}

struct Buyer {
    addresses: Vec<String>,
    next: usize,
    client: Option<Client>,
    name: String,
    promotions: Vec<String>,
    random: Random,
    shared: Arc<Shared>,
}

impl Buyer {
    fn buy(&mut self, pause: Duration) {
        for number in 0.. {
            if self.shared.stop.load(Ordering::Relaxed) {
                return;
            }
            let promotion = self.random.pick(&self.promotions).clone();
            let body = json!({
                "order_id": format!("{}-{number}", self.name), "pin": format!("pin-{}", self.random.below(500)),
                "ip": "203.0.113.9", "channel": "app",
                "items": [{"promotion_id": promotion, "quantity": 1}],
            });
            match self.order(&body) {
                Ok(true) => {
                    let sale = Sale {
                        body,
                        at: Instant::now(),
                    };
                    self.shared.sales.lock().expect(LOCK).push(sale);
                }
                Ok(false) => {}
                Err(why) => self.shared.failed.lock().expect(LOCK).push(why),
            }
            // These sleeps only limit the request rate.
            for _ in 0..SLOWDOWN {
                std::thread::sleep(pause);
                let awaited_at = *self.shared.awaited_at.lock().expect(LOCK);
                if awaited_at.is_some_and(|at| at.elapsed() < FULL_RATE_FOR) {
                    break;
                }
            }
        }
    }

    /// Retries an order until the result is definite. Returns whether it was granted.
    fn order(&mut self, body: &Value) -> Result<bool, String> {
        let until = Instant::now() + ORDER_TIMEOUT;
        loop {
            let address = self.addresses[self.next % self.addresses.len()].clone();
            let client = self
                .client
                .get_or_insert_with(|| Client::new(&address).batched());
            let why = match client.try_post("/v1/grabs", body) {
                Ok(response) if response.status == 200 => return Ok(true),
                // A business rejection, such as sold out or a limit.
                Ok(response) if response.status == 409 || response.status == 422 => {
                    return Ok(false);
                }
                Ok(response) => response.to_string(),
                Err(error) => error.to_string(),
            };
            if Instant::now() >= until {
                return Err(format!("{body}: {why}"));
            }
            self.next += 1;
            self.client = None;
            // Back off briefly before the retry.
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}
