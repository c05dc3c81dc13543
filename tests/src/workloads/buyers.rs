//! Background load for a cluster. Like a well-written order service, each buyer fails over to the
//! next node and retries a request until it gets a definite result. Most orders are reserved and
//! then settled, and the others are plain grabs. Some payments have a unit less, a unit more or a
//! cent too little, so each settle has one right list of sold and unsold lines.
//!
//! Invariant: a request counts as acknowledged, and is timestamped, only after its `200` response
//! has been read completely.

use super::checkout::maybe_reserve;
use crate::{Client, Payment, Random, Response, Settlement, wait_until};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How long a buyer retries one request before reporting it as failed.
const ORDER_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the buyers keep their full rate after a test has waited for sales. A test injects its
/// fault at that point, so this covers the fault and the election after it.
const FULL_RATE_FOR: Duration = Duration::from_millis(500);

/// At other times, a buyer's pauses are this many times longer. Every order costs CPU on all nodes.
const SLOWDOWN: u32 = 8;

/// One acknowledged order.
#[derive(Debug, Clone)]
pub struct Sale {
    /// The body of its grab or reserve.
    pub body: Value,
    /// When the response was read.
    pub at: Instant,
    /// Its settle, if the buyer paid.
    pub settlement: Option<Settlement>,
}

/// A period without any acknowledged request.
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
    /// The acknowledged grabs, reserves and settles.
    count: AtomicUsize,
}

/// A running set of buyers.
#[derive(Debug)]
pub struct Buyers {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Buyer>>,
}

const LOCK: &str = "the lock is not poisoned";

impl Buyers {
    /// Starts `count` buyers that send orders to the nodes at `addresses`. Each order is for one
    /// or two of `promotions`. Order ids start with `name`, which must be unused. Each buyer
    /// sleeps for `pause` between requests during and shortly after [`Self::wait_for_sales`], and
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
                let buyer = Buyer {
                    addresses: addresses.to_vec(),
                    // Spread the buyers over the nodes.
                    next: usize::try_from(number).expect("few buyers"),
                    client: None,
                    name: format!("{name}-{number}"),
                    promotions: promotions.to_vec(),
                    random: random.fork(number),
                    shared: Arc::clone(&shared),
                    orders: 0,
                    sales: Vec::new(),
                    unsettled: None,
                    failed: Vec::new(),
                };
                std::thread::spawn(move || buyer.buy(pause))
            })
            .collect();
        Self { shared, threads }
    }

    /// The number of grabs, reserves and settles acknowledged so far.
    pub fn count(&self) -> usize {
        self.shared.count.load(Ordering::Relaxed)
    }

    /// Waits until `more` additional grabs, reserves or settles have been acknowledged.
    #[track_caller]
    pub fn wait_for_sales(&self, more: usize) {
        let wanted = self.count() + more;
        wait_until(ORDER_TIMEOUT * 2, "the buyers make progress", || {
            *self.shared.awaited_at.lock().expect(LOCK) = Some(Instant::now());
            let count = self.count();
            (count >= wanted).then_some(()).ok_or_else(|| format!("{count} of {wanted}"))
        });
    }

    /// Stops the load. Returns the acknowledged orders, and an error message for each request
    /// that timed out or had a wrong result.
    pub fn stop(self) -> (Vec<Sale>, Vec<String>) {
        self.shared.stop.store(true, Ordering::Relaxed);
        let (mut sales, mut failed) = (Vec::new(), Vec::new());
        for thread in self.threads {
            let buyer = thread.join().expect("a buyer's thread does not panic");
            sales.extend(buyer.sales);
            failed.extend(buyer.failed);
        }
        sales.sort_by_key(|sale| sale.at);
        (sales, failed)
    }
}

impl Gap {
    /// Groups `sales` by the key that `of` returns, and finds the longest pause between two
    /// acknowledged requests of one group.
    pub fn longest(sales: &[Sale], of: impl Fn(&Sale) -> String) -> Self {
        let mut last: std::collections::BTreeMap<String, Instant> =
            std::collections::BTreeMap::new();
        let mut responses = Vec::new();
        for sale in sales {
            responses.push((sale.at, sale));
            responses.extend(sale.settlement.as_ref().map(|settled| (settled.at, sale)));
        }
        responses.sort_by_key(|(at, _)| *at);

        let mut longest = Gap {
            length: Duration::ZERO,
            from: responses.first().map_or_else(Instant::now, |(at, _)| *at),
        };
        for (at, sale) in responses {
            if let Some(before) = last.insert(of(sale), at) {
                let length = at.saturating_duration_since(before);
                if length > longest.length {
                    longest = Gap { length, from: before };
                }
            }
        }
        longest
    }
}

#[derive(Debug)]
struct Buyer {
    addresses: Vec<String>,
    next: usize,
    client: Option<Client>,
    name: String,
    promotions: Vec<String>,
    random: Random,
    shared: Arc<Shared>,
    /// The number of order ids used.
    orders: u64,
    sales: Vec<Sale>,
    /// The payment to settle next, with its index in `sales`.
    unsettled: Option<(usize, Payment)>,
    failed: Vec<String>,
}

impl Buyer {
    /// Sends one request after each pause, so a fault also falls between a reserve and its settle.
    fn buy(mut self, pause: Duration) -> Self {
        while !self.shared.stop.load(Ordering::Relaxed) {
            if !self.settle_next() {
                self.order();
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
        if self.failed.is_empty() {
            self.settle_next();
        }
        self
    }

    fn order(&mut self) {
        let mut body = self.new_grab();
        maybe_reserve(&mut body, &mut self.random);
        if body.get("replace").is_some() {
            let second = self.random.pick(&self.promotions).clone();
            if self.random.below(3) == 0 && body["items"][0]["promotion_id"] != second {
                let items = body["items"].as_array_mut().expect("items");
                items.push(json!({"promotion_id": second, "quantity": 1}));
            }
        }
        self.grab(body);
    }

    fn new_grab(&mut self) -> Value {
        self.orders += 1;
        json!({
            "order_id": format!("{}-{}", self.name, self.orders), "pin": format!("pin-{}", self.random.below(500)),
            "ip": "203.0.113.9", "channel": "app",
            "items": [{"promotion_id": self.random.pick(&self.promotions), "quantity": 1}],
        })
    }

    fn grab(&mut self, body: Value) {
        // A business rejection, such as sold out or a limit, is definite too.
        let response = self.send("/v1/grabs", &body, &[200, 409, 422]);
        if let Some(grant) = response.filter(|response| response.status == 200) {
            let at = Instant::now();
            let payment = Payment::after(&body, &grant.json(), &mut self.random);
            self.unsettled = payment.map(|payment| (self.sales.len(), payment));
            self.sales.push(Sale { body, at, settlement: None });
            self.shared.count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Settles the last payment. Returns false if there is none.
    fn settle_next(&mut self) -> bool {
        let Some((index, payment)) = self.unsettled.take() else {
            return false;
        };
        let response = self.send(&payment.path(), &payment.body(), &[200, 404, 409]);
        match response.map(|response| payment.settled_by(&response)) {
            Some(Ok(settlement)) => {
                self.sales[index].settlement = Some(settlement);
                self.shared.count.fetch_add(1, Ordering::Relaxed);
            }
            Some(Err(why)) => self.failed.push(why),
            None => {}
        }
        true
    }

    /// Retries a request until its status is `definite`. If that takes too long, records the
    /// failure and returns `None`.
    fn send(&mut self, path: &str, body: &Value, definite: &[u16]) -> Option<Response> {
        let until = Instant::now() + ORDER_TIMEOUT;
        loop {
            let address = self.addresses[self.next % self.addresses.len()].clone();
            let client = self.client.get_or_insert_with(|| Client::new(&address).batched());
            let why = match client.try_post(path, body) {
                Ok(response) if definite.contains(&response.status) => return Some(response),
                Ok(response) => response.to_string(),
                Err(error) => error.to_string(),
            };

            if Instant::now() >= until {
                self.failed.push(format!("{path} {body}: {why}"));
                return None;
            }

            self.next += 1;
            self.client = None;
            // Back off briefly before the retry.
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}
