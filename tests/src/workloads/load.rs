//! Background load for one node: several threads place orders and record which were acknowledged.
//! Most orders are reserved and then settled, and the others are plain grabs.
//!
//! Invariant: a request counts as acknowledged only after its `200` response has been read
//! completely.

use super::checkout::maybe_reserve;
use crate::{Client, Payment, Random, Settlement};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

/// A grab or a reserve that the node granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledged {
    /// The request body, for retries.
    pub body: Value,
    /// The payment deadline in the response.
    pub pay_by: String,
    /// Its settle, if one was acknowledged.
    pub settlement: Option<Settlement>,
    /// The payment, while the outcome of its settle is unknown.
    unsettled: Option<Payment>,
}

impl Acknowledged {
    /// The order's id.
    pub fn order_id(&self) -> &str {
        self.body["order_id"].as_str().expect("a grab names its order")
    }

    /// The promotion of its first item.
    pub fn promotion_id(&self) -> &str {
        self.body["items"][0]["promotion_id"].as_str().expect("a grab names its promotion")
    }

    /// Repeats the settle if its outcome is unknown, as a shop's job does after an outage.
    #[track_caller]
    pub fn retry_settle(&mut self, client: &Client) {
        self.settle(client);
        assert!(self.unsettled.is_none(), "a settle failed again: {self:?}");
    }

    /// Sends the settle once, if there is a payment. A wrong result fails the test.
    #[track_caller]
    fn settle(&mut self, client: &Client) {
        let Some(payment) = &self.unsettled else {
            return;
        };
        if let Ok(response) = client.try_post(&payment.path(), &payment.body())
            && !matches!(response.status, 429 | 500..)
        {
            self.settlement = Some(payment.settled_by(&response).expect("the right result"));
            self.unsettled = None;
        }
    }
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    count: AtomicUsize,
    acknowledged: Mutex<Vec<Acknowledged>>,
    unknown: Mutex<Vec<Value>>,
}

/// A running load.
#[derive(Debug)]
pub struct Load {
    shared: Arc<Shared>,
    workers: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts `threads` buyers that grab one or two items of `promotions` per order, until
    /// [`Self::stop`].
    ///
    /// Order ids start with `name`, which must be unused. A buyer stops by itself when the node no
    /// longer responds.
    pub fn start(
        client: &Client,
        name: &str,
        promotions: &[String],
        threads: u64,
        random: &Random,
    ) -> Self {
        let shared = Arc::new(Shared::default());
        let workers = (0..threads)
            .map(|thread| {
                // Each buyer has its own connection pool, so that buyers do not wait for each
                // other.
                let client = Client::new(client.address());
                let (shared, promotions) = (Arc::clone(&shared), promotions.to_vec());
                let (name, mut random) = (format!("{name}-{thread}"), random.fork(thread));
                std::thread::spawn(move || {
                    grab_until_stopped(&client, &name, &promotions, &mut random, &shared);
                })
            })
            .collect();
        Self { shared, workers }
    }

    /// The number of grabs, reserves and settles acknowledged so far.
    pub fn acknowledged(&self) -> usize {
        self.shared.count.load(Ordering::Relaxed)
    }

    /// Stops the load. Returns the acknowledged grabs, and the bodies of grabs with an unknown
    /// outcome.
    pub fn stop(self) -> (Vec<Acknowledged>, Vec<Value>) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for worker in self.workers {
            worker.join().expect("a buyer's thread does not panic");
        }
        let take = "the lock is not poisoned";
        (
            std::mem::take(&mut *self.shared.acknowledged.lock().expect(take)),
            std::mem::take(&mut *self.shared.unknown.lock().expect(take)),
        )
    }
}

fn grab_until_stopped(
    client: &Client,
    name: &str,
    promotions: &[String],
    random: &mut Random,
    shared: &Shared,
) {
    const LOCK: &str = "the lock is not poisoned";
    for number in 0.. {
        if shared.stop.load(Ordering::Relaxed) {
            return;
        }

        let mut items = vec![json!({"promotion_id": random.pick(promotions), "quantity": 1})];
        if random.below(3) == 0 {
            items.push(json!({"promotion_id": random.pick(promotions), "quantity": 1}));
        }
        let mut body = json!({
            "order_id": format!("{name}-{number}"), "pin": format!("pin-{}", random.below(500)),
            "ip": format!("10.1.{}.{}", random.below(8), random.below(250)), "channel": "app", "items": items,
        });
        maybe_reserve(&mut body, random);

        match client.try_post("/v1/grabs", &body) {
            Ok(response) if response.status == 200 => {
                let grant = response.json();
                let mut order = Acknowledged {
                    pay_by: grant["pay_by"].as_str().unwrap_or_default().to_owned(),
                    settlement: None,
                    unsettled: Payment::after(&body, &grant, random),
                    body,
                };

                shared.count.fetch_add(1, Ordering::Relaxed);
                order.settle(client);
                if order.settlement.is_some() {
                    shared.count.fetch_add(1, Ordering::Relaxed);
                }
                shared.acknowledged.lock().expect(LOCK).push(order);
            }
            Ok(response) if response.status < 500 => {}
            Ok(_) => shared.unknown.lock().expect(LOCK).push(body),
            Err(_) => {
                shared.unknown.lock().expect(LOCK).push(body);
                return;
            }
        }
    }
}
