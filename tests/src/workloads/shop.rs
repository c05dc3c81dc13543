//! A random workload with every kind of change: carts, confirms, cancels, refunds, changes of
//! orders and promotions, and call-offs. It is the input of the tests that recover a cluster's
//! state.
//!
//! Invariant: nothing changes with time alone after [`Shop::open`]. A cluster that is recovered
//! later must therefore show exactly the state at the cursor from which it was recovered.

use crate::{Client, Random, Response, id_on_shard, rfc3339, wait_until};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

/// The shards of the promotions on sale. Two share a shard, so that carts also stay on one.
const SHARDS: [u64; 5] = [12, 2, 2, 7, 0];

/// The number of buyer accounts. There are few, so that they reach their limits.
const PINS: u64 = 12;

/// Long enough on a busy machine.
const WITHIN: Duration = Duration::from_mins(1);

const LOCK: &str = "the lock is not poisoned";

/// A grab that was granted.
#[derive(Debug, Clone)]
pub struct GrantedGrab {
    /// The request.
    pub request: Value,
    /// The response.
    pub response: Value,
}

#[derive(Debug, Default)]
struct ShopState {
    stop: AtomicBool,
    /// The requests that succeeded.
    accepted: AtomicUsize,
    /// Numbers the ids of new orders and promotions.
    next_id: AtomicUsize,
    /// The promotion in each place of [`SHARDS`]. A call-off replaces one.
    on_sale: Mutex<Vec<String>>,
    grabs: Mutex<Vec<GrantedGrab>>,
}

/// The promotions of a shop, and its customers while they are busy.
#[derive(Debug)]
pub struct Shop {
    state: Arc<ShopState>,
    random: Random,
    workers: Vec<JoinHandle<()>>,
}

impl Shop {
    /// Creates the promotions, and lets one order expire so that its buyer is blocked.
    pub fn open(client: &Client, random: &Random) -> Self {
        let state = ShopState::default();
        for shard in SHARDS {
            let (id, body) = state.new_promotion(shard);
            client.post("/v1/promotions", &body).expect(201);
            state.on_sale.lock().expect(LOCK).push(id);
        }
        let brief = client.promotion("brief").quantity(5).unpaid_per_pin(1);
        brief.payment_timeout_ms(1).create();
        client.grab("expires", "slow").of("brief", 1).granted();
        wait_until(WITHIN, "the order expires", || {
            let state = client.order("expires").state();
            (state == "returned").then_some(()).ok_or(state)
        });
        Shop { state: Arc::new(state), random: random.fork(u64::MAX), workers: Vec::new() }
    }

    /// Starts `threads` customers. They ignore errors, so the node may be killed at any time.
    pub fn start(&mut self, client: &Client, threads: u64) {
        self.state.stop.store(false, Ordering::Relaxed);
        for _ in 0..threads {
            let number = self.random.bits();
            let mut customer = Customer {
                client: Client::new(client.address()),
                random: self.random.fork(number),
                shop: Arc::clone(&self.state),
            };
            self.workers.push(std::thread::spawn(move || {
                while !customer.shop.stop.load(Ordering::Relaxed) {
                    customer.act();
                }
            }));
        }
    }

    /// Waits until this many more requests have succeeded.
    #[track_caller]
    pub fn wait_for(&self, requests: u64) {
        let accepted = || self.state.accepted.load(Ordering::Relaxed) as u64;
        let goal = accepted() + requests;
        wait_until(WITHIN, "the customers make progress", || {
            let now = accepted();
            (now >= goal).then_some(()).ok_or(format!("{now} of {goal}"))
        });
    }

    /// Stops the customers. [`Self::start`] may be called again.
    pub fn stop(&mut self) {
        self.state.stop.store(true, Ordering::Relaxed);
        for worker in self.workers.drain(..) {
            worker.join().expect("a customer's thread does not panic");
        }
    }

    /// Every grab whose grant was acknowledged.
    pub fn grabs(&self) -> Vec<GrantedGrab> {
        self.state.grabs.lock().expect(LOCK).clone()
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        self.state.stop.store(true, Ordering::Relaxed);
    }
}

impl ShopState {
    fn new_number(&self) -> usize {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    fn new_promotion(&self, shard: u64) -> (String, Value) {
        let number = self.new_number();
        let id = id_on_shard(&format!("sale-{number}-"), shard);
        let mut body = json!({
            "promotion_id": id, "title": "茶 \"tea\"", "quantity": 500, "sku_ids": ["1", "2"],
            "limits": {"per_pin": 12, "per_ip": 200}, "payment_timeout_ms": 86_400_000,
        });
        if !number.is_multiple_of(4) {
            body["price"] = price(100 + number as u64);
        }
        (id, body)
    }
}

fn price(cents: u64) -> Value {
    let currency = ["CNY", "EUR"][usize::from(cents.is_multiple_of(2))];
    json!({"original_cents": 2 * cents, "promotion_cents": cents, "currency": currency})
}

struct Customer {
    client: Client,
    random: Random,
    shop: Arc<ShopState>,
}

impl Customer {
    fn act(&mut self) {
        match self.random.below(100) {
            0..42 => self.grab(),
            42..84 => self.handle_order(),
            84..87 => {
                let id = format!("never-{}", self.shop.new_number());
                let body = json!({"reason": "downstream", "promotion_ids": [self.promotion()]});
                self.send("POST", &format!("/v1/orders/{id}/cancel"), &body);
            }
            87..99 => self.change_promotion(),
            _ => self.call_off(),
        }
    }

    /// Returns the response if the request succeeded.
    fn send(&self, method: &str, path: &str, body: &Value) -> Option<Response> {
        let response = match method {
            "PATCH" => self.client.try_patch(path, body),
            _ => self.client.try_post(path, body),
        };
        let Ok(response) = response else {
            // The node is down. Leave the processor to the rest of the test.
            std::thread::sleep(Duration::from_millis(5));
            return None;
        };
        assert_ne!(response.status, 500, "{path} {body}: {response}");
        let is_accepted = response.status < 300;
        self.shop.accepted.fetch_add(usize::from(is_accepted), Ordering::Relaxed);
        is_accepted.then_some(response)
    }

    fn promotion(&mut self) -> String {
        self.random.pick(&self.shop.on_sale.lock().expect(LOCK)).clone()
    }

    fn pin(&mut self) -> String {
        format!("pin-{}", self.random.below(PINS))
    }

    fn grab(&mut self) {
        let mut items: Vec<Value> = Vec::new();
        for _ in 0..=self.random.below(3) {
            let id = self.promotion();
            if items.iter().all(|item| item["promotion_id"] != id) {
                items.push(json!({"promotion_id": id, "quantity": 1 + self.random.below(3)}));
            }
        }
        let request = json!({
            "order_id": format!("order-{}", self.shop.new_number()), "pin": self.pin(), "items": items,
            "ip": self.random.pick(&["10.1.0.1", "10.1.0.2", "2001:db8::1"]),
            "channel": self.random.pick(&["app", "wechat", "web"]),
        });
        if let Some(response) = self.send("POST", "/v1/grabs", &request) {
            let response = response.json();
            self.shop.grabs.lock().expect(LOCK).push(GrantedGrab { request, response });
        }
    }

    fn handle_order(&mut self) {
        let grab = {
            let grabs = self.shop.grabs.lock().expect(LOCK);
            let recent = &grabs[grabs.len().saturating_sub(30)..];
            (!recent.is_empty()).then(|| self.random.pick(recent).request.clone())
        };
        let Some(grab) = grab else {
            return;
        };

        let path = format!("/v1/orders/{}", grab["order_id"].as_str().expect("an id"));
        let item = self.random.pick(grab["items"].as_array().expect("items"));
        let (method, path, body) = match self.random.below(10) {
            0..4 => ("POST", format!("{path}/confirm"), json!({})),
            4 | 5 => {
                let body = json!({"reason": "user", "refund": self.random.below(2) == 0});
                ("POST", format!("{path}/cancel"), body)
            }
            6 | 7 => {
                let kept =
                    json!({"promotion_id": item["promotion_id"], "quantity": self.random.below(2)});
                let restock = self.random.below(3) > 0;
                ("PATCH", path, json!({"items": [kept], "refund": true, "restock": restock}))
            }
            8 => ("PATCH", path, json!({"pin": self.pin()})),
            _ => ("PATCH", path, json!({"pay_by": rfc3339(7_200_000)})),
        };

        self.send(method, &path, &body);
    }

    fn change_promotion(&mut self) {
        let path = format!("/v1/promotions/{}", self.promotion());
        let body = match self.random.below(6) {
            0 => {
                self.send("POST", &format!("{path}/stop"), &json!({}));
                self.send("POST", &format!("{path}/resume"), &json!({}));
                return;
            }
            1 => match self.client.try_get(&path) {
                Ok(read) if read.status == 200 => {
                    json!({"add_quantity": 7, "expected_version": read.json()["version"]})
                }
                _ => return,
            },
            2 => json!({"limits": {"per_pin": 10 + self.random.below(20), "per_ip": 200}}),
            _ => json!({"price": price(1 + self.random.below(10_000))}),
        };
        self.send("PATCH", &path, &body);
    }

    /// Replaces a promotion by a new one, and calls it off.
    fn call_off(&mut self) {
        let place = *self.random.pick(&[0, 1, 2, 3, 4]);
        let (id, body) = self.shop.new_promotion(SHARDS[place]);
        if self.send("POST", "/v1/promotions", &body).is_some() {
            let old = std::mem::replace(&mut self.shop.on_sale.lock().expect(LOCK)[place], id);
            let body = json!({"refund": self.random.below(2) == 0});
            self.send("POST", &format!("/v1/promotions/{old}/call-off"), &body);
        }
    }
}
