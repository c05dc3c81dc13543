//! `qiang demo --traffic`: simulated buyers who grab, pay, cancel or let their orders expire.
//!
//! Invariant: the buyers use only their own promotion, and no failure stops them. An order whose
//! request fails simply expires.

use std::collections::BTreeMap;
use std::time::Duration;

use qiang_api::reply::promotion_view::PromotionJson;
use qiang_consumers::client::Client;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use rand::RngExt;
use rand::rngs::SmallRng;
use serde_json::{Value, json};
use tokio::time::MissedTickBehavior;

pub(super) const PROMOTION: &str = "live";

/// The buyers send one batch per tick.
const TICKS_PER_SECOND: u32 = 5;

/// A new rush begins every two minutes, after a restock.
const TICKS_PER_RUSH: u32 = 120 * TICKS_PER_SECOND;

/// The units on sale when a rush begins. They last about 25 s.
const UNITS_PER_RUSH: u64 = 1000;

/// The most buyers that arrive in one second. This load is small even for a laptop.
const PEAK_BUYERS_PER_SECOND: f64 = 70.0;

/// Short enough for orders to expire within the first minute.
const PAYMENT_TIMEOUT: Duration = Duration::from_secs(15);

/// The longest time that a buyer takes to pay or cancel.
const DECISION_TICKS_MAX: u32 = 8 * TICKS_PER_SECOND;

/// The shares of granted orders that are paid, and that are cancelled. The others expire.
const PAID_PERCENT: u32 = 78;
const CANCELLED_PERCENT: u32 = 7;

/// The share of buyers who try a second time with the same account, and hit the limit.
const REPEAT_PERCENT: u32 = 8;

/// Creates the buyers' promotion, unless an earlier demo on this data did.
pub(super) async fn create_promotion(client: &Client) -> Result<(), Failure> {
    let body = json!({
        "promotion_id": PROMOTION, "title": "Wireless earbuds", "quantity": UNITS_PER_RUSH,
        "sku_ids": ["earbuds"], "limits": {"per_pin": 1},
        "payment_timeout_ms": PAYMENT_TIMEOUT.as_millis(),
        "price": {"original_cents": 39_900, "promotion_cents": 19_900, "currency": "CNY"}
    });
    super::samples::create(client, body).await
}

/// Runs the buyers until the future is dropped.
pub(super) async fn run(client: Client) -> ! {
    let mut buyers = SimulatedBuyers::new(rand::make_rng());
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / TICKS_PER_SECOND);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut is_failing = false;

    loop {
        ticks.tick().await;

        if buyers.tick.is_multiple_of(TICKS_PER_RUSH)
            && let Err(failure) = restock(&client).await
        {
            print_stderr(format_args!(
                "cannot restock the promotion {PROMOTION} for the simulated buyers: {failure}"
            ));
        }

        let outcome = send_batch(&client, &mut buyers).await;
        if let Err(failure) = &outcome
            && !is_failing
        {
            print_stderr(format_args!(
                "a request of the simulated buyers failed, and they keep trying: {failure}"
            ));
        }
        is_failing = outcome.is_err();
    }
}

/// Raises the remaining units to [`UNITS_PER_RUSH`].
async fn restock(client: &Client) -> Result<(), Failure> {
    let path = format!("/v1/promotions/{PROMOTION}");
    let promotion: PromotionJson<'_> = client.get(&path).await?.read()?;
    let missing = UNITS_PER_RUSH.saturating_sub(promotion.remaining);
    if missing > 0 {
        let change = json!({"add_quantity": missing, "expected_version": promotion.version});
        client.patch(&path, &change).await?;
    }
    Ok(())
}

async fn send_batch(client: &Client, buyers: &mut SimulatedBuyers) -> Result<(), Failure> {
    let batch = json!({"requests": buyers.next_requests()});
    let response = client.post("/v1/batch", Some(&batch)).await?.json()?;
    for result in response["results"].as_array().into_iter().flatten() {
        buyers.on_result(result);
    }
    Ok(())
}

/// Decides the buyers' requests, without any IO.
struct SimulatedBuyers {
    random: SmallRng,
    /// A random part of every id, so that a demo on existing data does not reuse order ids.
    run_id: u32,
    tick: u32,
    orders: u64,
    /// The confirms and cancels that are due at each later tick.
    planned: BTreeMap<u32, Vec<Value>>,
}

impl SimulatedBuyers {
    fn new(mut random: SmallRng) -> Self {
        Self { run_id: random.random(), random, tick: 0, orders: 0, planned: BTreeMap::new() }
    }

    /// The batch of this tick. Advances to the next tick.
    fn next_requests(&mut self) -> Vec<Value> {
        let mut requests = self.planned.remove(&self.tick).unwrap_or_default();

        let seconds = f64::from(self.tick % TICKS_PER_RUSH) / f64::from(TICKS_PER_SECOND);
        let mut arrivals = buyers_per_second(seconds) / f64::from(TICKS_PER_SECOND);
        arrivals *= self.random.random_range(0.5..1.5);
        // Round at random: for example, 2.3 arrivals become 3 with a probability of 0.3.
        arrivals += self.random.random_range(0.0..1.0);

        while arrivals >= 1.0 {
            requests.push(self.next_grab());
            arrivals -= 1.0;
        }

        self.tick = self.tick.wrapping_add(1);
        requests
    }

    fn next_grab(&mut self) -> Value {
        self.orders += 1;
        let is_repeat = self.random.random_ratio(REPEAT_PERCENT, 100);
        let run_id = self.run_id;
        let order = self.orders;
        let buyer = order - u64::from(is_repeat);
        let channel = ["app", "app", "wechat", "web"][self.random.random_range(0..4)];

        json!({"grab": {
            "order_id": format!("live-{run_id:08x}-{order}"),
            "pin": format!("buyer-{run_id:08x}-{buyer}"),
            "ip": format!("192.0.2.{}", 1 + buyer % 254),
            "channel": channel,
            "items": [{"promotion_id": PROMOTION, "quantity": 1}]
        }})
    }

    /// Plans what the buyer of a granted order does next.
    fn on_result(&mut self, result: &Value) {
        if result["outcome"] != "granted" {
            return;
        }

        let order_id = &result["order_id"];
        let request = match self.random.random_range(0..100) {
            roll if roll < PAID_PERCENT => json!({"confirm": {"order_id": order_id}}),
            roll if roll < PAID_PERCENT + CANCELLED_PERCENT => {
                json!({"cancel": {"order_id": order_id, "reason": "user"}})
            }
            _ => return,
        };

        let delay = self.random.random_range(TICKS_PER_SECOND..DECISION_TICKS_MAX);
        self.planned.entry(self.tick.wrapping_add(delay)).or_default().push(request);
    }
}

/// The demand this many seconds into a rush: it peaks after 8 s, and then fades to a trickle.
fn buyers_per_second(seconds: f64) -> f64 {
    let rise = (seconds / 8.0).min(1.0);
    let decay = (-(seconds - 8.0).max(0.0) / 25.0).exp();
    3.0 + (PEAK_BUYERS_PER_SECOND - 3.0) * rise * decay
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    /// The requests of the first `seconds`, if every grab is granted.
    fn requests(seed: u64, seconds: u32) -> Vec<Value> {
        let mut buyers = SimulatedBuyers::new(SmallRng::seed_from_u64(seed));
        let mut all = Vec::new();
        for _ in 0..seconds * TICKS_PER_SECOND {
            for request in buyers.next_requests() {
                if let Some(grab) = request.get("grab") {
                    buyers.on_result(&json!({"outcome": "granted", "order_id": grab["order_id"]}));
                }
                all.push(request);
            }
        }
        all
    }

    fn count(requests: &[Value], kind: &str) -> u64 {
        let of_kind = requests.iter().filter(|one| one.get(kind).is_some());
        of_kind.count() as u64
    }

    #[test]
    fn demand_exceeds_the_stock_after_a_quarter_to_half_a_minute() {
        assert!(count(&requests(1, 15), "grab") < UNITS_PER_RUSH);
        assert!(count(&requests(1, 30), "grab") > UNITS_PER_RUSH * 11 / 10);
    }

    #[test]
    fn most_buyers_pay_a_few_cancel_and_the_rest_do_nothing() {
        let requests = requests(1, 120);
        let percent = |kind| count(&requests, kind) * 100 / count(&requests, "grab");
        assert!((70..85).contains(&percent("confirm")));
        assert!((4..10).contains(&percent("cancel")));
    }

    #[test]
    fn another_run_uses_other_order_ids() {
        let first_id = |seed| requests(seed, 2)[0]["grab"]["order_id"].clone();
        assert_ne!(first_id(1), first_id(2));
    }
}
