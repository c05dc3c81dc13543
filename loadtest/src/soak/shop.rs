//! A simulated shop that keeps creating and removing every kind of resource: promotions, orders,
//! carts, readers, event subscribers, configurations and snapshots.
//!
//! Invariant: the load is the same every minute, and everything that is opened is also closed.

use std::net::Ipv4Addr;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::client::AdminClient;
use crate::error::LoadTestError;

/// How many rounds of requests the shop sends per second. Each round puts a new promotion on sale.
pub const ROUNDS_PER_SECOND: u64 = 2;

/// Rounds after which a promotion is deleted.
const ON_SALE_ROUNDS: u64 = 10;

/// The shortest retention that the server accepts.
const RETENTION_MS: u64 = 60_000;

/// The payment timeout. Most orders are never paid and expire.
const PAY_WITHIN_MS: u64 = 5_000;

/// One in this many orders has several items.
const CARTS_ONE_IN: u64 = 4;

/// How long an event subscriber stays connected.
const SUBSCRIPTION_DURATION: Duration = Duration::from_secs(5);

/// The client that generates the soak test's load.
pub struct SoakShop<'a> {
    nodes: &'a [AdminClient],
    orders_per_round: u64,
    /// The number of completed rounds.
    rounds: u64,
    /// The numbers of orders sent, granted and settled.
    orders: u64,
    pub granted: u64,
    pub settled: u64,
}

impl<'a> SoakShop<'a> {
    /// Creates a shop that sends `rate` orders per second.
    pub fn new(nodes: &'a [AdminClient], rate: u64) -> Self {
        SoakShop {
            nodes,
            orders_per_round: rate / ROUNDS_PER_SECOND,
            rounds: 0,
            orders: 0,
            granted: 0,
            settled: 0,
        }
    }

    /// Sends the next round of requests to the next node. If the round fails, the next call repeats
    /// it.
    pub async fn run_round(&mut self) -> Result<(), LoadTestError> {
        let round = self.rounds;
        let nodes = self.nodes;
        let node = |index: u64| &nodes[index as usize % nodes.len()];
        let every = |seconds: u64| {
            let rounds = seconds * ROUNDS_PER_SECOND;
            round.is_multiple_of(rounds).then(|| node(round / rounds))
        };

        if let Some(node) = every(10) {
            configure(node).await?;
            let node = node.clone();
            let listen = async move { node.get("/v1/events").await };
            tokio::spawn(tokio::time::timeout(SUBSCRIPTION_DURATION, listen));
        }
        if let Some(node) = every(15) {
            node.post("/v1/cluster/snapshot", &json!({})).await?;
        }

        self.create_promotions(node(round)).await?;
        self.sell(node(round)).await?;
        self.read(node(round)).await?;

        if let Some(old) = round.checked_sub(ON_SALE_ROUNDS) {
            node(round).delete(&format!("/v1/promotions/sale-{old}")).await?;
        }

        self.rounds += 1;
        Ok(())
    }

    /// Creates one promotion that gets orders, and one that ends without any.
    async fn create_promotions(&self, node: &AdminClient) -> Result<(), LoadTestError> {
        let sale = json!({
            "promotion_id": format!("sale-{}", self.rounds),
            "quantity": 1_000_000,
            "price": {"original_cents": 1_290, "promotion_cents": 990, "currency": "CNY"},
            "limits": {"per_pin": 1, "per_ip": 5},
            "payment_timeout_ms": PAY_WITHIN_MS,
        });

        let ends_at = Timestamp::now() + SignedDuration::from_secs(10);
        let unsold = json!({
            "promotion_id": format!("unsold-{}", ends_at.as_millisecond()),
            "quantity": 1,
            "ends_at": format!("{ends_at:.3}"),
        });

        node.post("/v1/promotions", &sale).await?;
        node.post("/v1/promotions", &unsold).await.map(drop)
    }

    /// Sends one round's orders. One is confirmed and one is cancelled. Half are reserves, as a
    /// checkout sends them, and a third of those are settled. The rest expire.
    async fn sell(&mut self, node: &AdminClient) -> Result<(), LoadTestError> {
        for (verb, body) in [("confirm", json!({})), ("cancel", json!({"reason": "user"}))] {
            node.post("/v1/grabs", &self.next_grab()).await?;
            self.granted += 1;
            let path = format!("/v1/orders/order-{}/{verb}", self.orders);
            node.post(&path, &body).await?;
        }

        let mut grabs: Vec<Value> = (2..self.orders_per_round).map(|_| self.next_grab()).collect();
        let (reserves, _) = grabs.split_at_mut(self.orders_per_round as usize / 2);
        for reserve in &mut *reserves {
            reserve["replace"] = json!(true);
            reserve["revision"] = json!(1);
        }

        let settle = |grab: &Value| {
            let order = json!({"order_id": grab["order_id"], "items": grab["items"]});
            json!({"settle": order})
        };
        // The step shares no factor with `CARTS_ONE_IN`, so some carts are paid and some expire.
        let settles = reserves.iter().step_by(3).map(settle).collect();

        let grabs = grabs.iter().map(|grab| json!({"grab": grab})).collect();
        let granted = br#""outcome":"granted""#;
        self.granted += send_batch(node, grabs, granted).await?;
        let sold = br#""unsold":[]"#;
        self.settled += send_batch(node, settles, sold).await?;
        Ok(())
    }

    fn next_grab(&mut self) -> Value {
        self.orders += 1;
        let earlier = if self.orders.is_multiple_of(CARTS_ONE_IN) { 2 } else { 0 };
        let sales = self.rounds.saturating_sub(earlier)..=self.rounds;
        let item = |sale| json!({"promotion_id": format!("sale-{sale}"), "quantity": 1});
        json!({
            "order_id": format!("order-{}", self.orders),
            "pin": format!("buyer-{}", self.orders),
            "ip": Ipv4Addr::from_bits(self.orders as u32),
            "channel": "app",
            "items": sales.map(item).collect::<Vec<_>>(),
        })
    }

    async fn read(&self, node: &AdminClient) -> Result<(), LoadTestError> {
        node.get("/v1/promotions?state=active&limit=10").await?;
        // This promotion is old enough to exist on every replica.
        if let Some(sale) = self.rounds.checked_sub(ON_SALE_ROUNDS) {
            node.get(&format!("/v1/promotions/sale-{sale}?consistency=stale")).await?;
        }
        let shard = self.rounds % 16;
        node.get(&format!("/v1/flows?shard={shard}&limit=10")).await.map(drop)
    }
}

/// Sends the `elements` of a batch, and returns their number. Each result must contain `success`.
async fn send_batch(
    node: &AdminClient,
    elements: Vec<Value>,
    success: &[u8],
) -> Result<u64, LoadTestError> {
    let response = node.post("/v1/batch", &json!({"requests": elements})).await?;

    let succeeded = memchr::memmem::find_iter(&response, success).count();
    if succeeded < elements.len() {
        let address = node.address();
        let sent = elements.len();
        return Err(LoadTestError::Server(format!(
            "{succeeded} of {sent} requests of a batch succeeded on {address}"
        )));
    }
    Ok(succeeded as u64)
}

/// Stores a new version of the cluster configuration, with the shortest retention.
async fn configure(node: &AdminClient) -> Result<(), LoadTestError> {
    let config = node.get_json("/v1/config").await?;

    let version = config["version"].as_u64().unwrap_or_default();
    let next = json!({
        "version": version,
        "grab_concurrency": 20_000 + version % 2,
        "order_retention_ms": RETENTION_MS,
        "flow_retention_ms": RETENTION_MS,
    });
    node.put("/v1/config", &next).await.map(drop)
}
