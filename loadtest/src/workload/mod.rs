//! The workloads: a run's promotions, and the content of each order.
//!
//! Invariant: the content of order number *n* depends only on the seed and *n*. A retry is
//! therefore the same request, and the audit can compute what should have been granted.

mod generator;
mod step;

use clap::ValueEnum;
use serde_json::{Value, json};
use smallvec::SmallVec;

pub use generator::{OrderSource, StepGenerator, StepResult};
pub use step::{LoadStep, OrderRange, RequestKind};

use crate::ids::RunId;
use crate::rng::SeededRng;

/// The default payment timeout: a month, so that no order expires during a run.
pub const PAYMENT_MS: u64 = 30 * 24 * 3_600_000;

/// The price of a unit in `purchase`.
pub const PRICE_CENTS: u64 = 100;

/// The currency of that price.
pub const CURRENCY: &str = "CNY";

/// The payment timeout of promotions whose orders should expire during the run.
const EXPIRING_PAYMENT_MS: u64 = 1_000;

/// In `mixed`, one in this many promotions has the short payment timeout.
const EXPIRING_EVERY: u32 = 4;

/// The per-order and per-pin limit. It exceeds what any workload requests, so the check runs but
/// never fails.
const UNITS_PER_BUYER: u32 = 1_000;

/// The per-IP limit. It is high because random addresses sometimes repeat.
const UNITS_PER_IP: u32 = 1_000_000_000;

/// The rate limit per window, which is never reached. 2^53 − 1 is the API's maximum.
const ATTEMPTS: u64 = (1 << 53) - 1;

/// The default minimum and maximum number of items in a cart.
const CART_ITEMS: (u32, u32) = (2, 5);

/// Mixed into the seed, so that a buyer's behaviour is independent of the order's content.
const BEHAVIOUR: u64 = 0x6265_6861_7669_6f75;

/// In `checkout`, this percentage of the orders is confirmed. The others are cancelled.
const PAID_PERCENT: u64 = 80;

/// Mixed into the seed, so that the choice of carts is independent of their content.
const CARTS: u64 = 0x6361_7274;

/// The quantity of a promotion that must not sell out.
const PLENTY: u32 = 2_000_000_000;

/// In `opening`, the number of the promotion that opens.
pub const OPENING_PROMOTION: u32 = 0;

/// In `opening`, this percentage of the orders is for the shop's other promotions.
const OTHER_ORDERS_PERCENT: u64 = 10;

/// The start time of that promotion until the load has connected.
const NOT_YET: &str = "2400-01-01T00:00:00Z";

/// The available workloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum WorkloadKind {
    /// Grabs spread evenly over 1,000 promotions
    Spread,
    /// All grabs go to one promotion
    Hot,
    /// One promotion with 100 units; all other grabs are refused
    Stampede,
    /// Buyers retry their grabs, some after losing their connection
    Retry,
    /// Grabs, confirms, cancels (before and after the grab), expiries and reads
    Mixed,
    /// Orders with 2 to 5 items, spanning several shards
    Cart,
    /// Many independent grabs per request
    Batch,
    /// Every grab is directly followed by its confirm
    Confirm,
    /// Promotion reads only
    Read,
    /// Each buyer reads a promotion, grabs, confirms (80 %) or cancels, and looks up the order
    Checkout,
    /// 1,000 connections rush 1,000 units at their start time, while earlier orders are confirmed
    Opening,
    /// A sale of 1,000 units as the client libraries send it: three availability reads per grab
    Rush,
    /// Many independent grabs per request, as the client libraries send them
    Library,
    /// Each buyer reserves a unit of one promotion and settles it, as the client libraries do
    Purchase,
}

impl WorkloadKind {
    /// The default number of promotions.
    fn promotions(self) -> u32 {
        match self {
            WorkloadKind::Spread
            | WorkloadKind::Batch
            | WorkloadKind::Confirm
            | WorkloadKind::Read
            | WorkloadKind::Checkout
            | WorkloadKind::Library => 1_000,
            WorkloadKind::Hot
            | WorkloadKind::Stampede
            | WorkloadKind::Rush
            | WorkloadKind::Purchase => 1,
            WorkloadKind::Retry
            | WorkloadKind::Mixed
            | WorkloadKind::Cart
            | WorkloadKind::Opening => 64,
        }
    }

    /// The default number of connections. Batches use fewer, because 64 batches of 1,000 would
    /// exceed a node's admission limit of 20,000 grabs.
    pub fn connections(self) -> u32 {
        match self {
            WorkloadKind::Batch | WorkloadKind::Library => 8,
            WorkloadKind::Opening => 1_000,
            _ => 64,
        }
    }

    /// Whether the workload imitates the client libraries. It then uses their routes and headers,
    /// spreads its reads over all targets, and sends its grabs to the leader.
    pub fn imitates_libraries(self) -> bool {
        matches!(self, WorkloadKind::Rush | WorkloadKind::Library | WorkloadKind::Purchase)
    }

    /// Whether a connection needs a socket to only one of its targets at a time.
    pub fn uses_one_socket(self) -> bool {
        self == WorkloadKind::Purchase
    }

    /// Whether a request holds many grabs, which only HTTP allows.
    pub fn sends_batches(self) -> bool {
        matches!(self, WorkloadKind::Batch | WorkloadKind::Library)
    }

    /// The default units per promotion. Workloads that should not sell out get plenty.
    fn quantity(self) -> u32 {
        match self {
            WorkloadKind::Spread
            | WorkloadKind::Hot
            | WorkloadKind::Batch
            | WorkloadKind::Confirm
            | WorkloadKind::Read
            | WorkloadKind::Checkout
            | WorkloadKind::Library
            | WorkloadKind::Purchase => PLENTY,
            WorkloadKind::Opening | WorkloadKind::Rush => 1_000,
            WorkloadKind::Stampede => 100,
            WorkloadKind::Cart => 100_000,
            // Some promotions should sell out within seconds and be restocked by cancels.
            WorkloadKind::Retry | WorkloadKind::Mixed => 2_000,
        }
    }
}

/// One item of an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OrderItem {
    /// The promotion's number.
    pub promotion: u32,
    /// The number of units.
    pub quantity: u32,
}

/// The items of an order. No promotion appears twice.
pub type OrderItems = SmallVec<OrderItem, { CART_ITEMS.1 as usize }>;

/// How the buyer of an order behaves in `retry`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Behaviour {
    /// Sends the grab once.
    SendsOnce,
    /// Sends the grab again after the response.
    Repeats,
    /// Disconnects right after sending the grab, then retries.
    Disconnects,
    /// Disconnects when the response has arrived, without reading it, then retries.
    DropsResponse,
}

/// The workload of one run.
#[derive(Debug, Clone)]
pub struct Workload {
    /// The kind of workload.
    pub name: WorkloadKind,
    /// The seed of all random choices.
    pub seed: u64,
    /// The number of promotions.
    pub promotions: u32,
    /// The units of each promotion. In `opening`, only the promotion that opens is limited.
    pub quantity: u32,
    /// Orders per request in `batch`, `library` and `purchase`.
    pub batch: u32,
    /// The minimum and maximum number of items in a cart.
    pub cart_items: (u32, u32),
    /// The percentage of carts among the orders of `batch`.
    pub cart_percent: u64,
}

impl Workload {
    /// Creates a workload with its default parameters.
    pub fn new(name: WorkloadKind, seed: u64) -> Self {
        Self {
            name,
            seed,
            promotions: name.promotions(),
            quantity: name.quantity(),
            batch: if name == WorkloadKind::Purchase { 1 } else { 1_000 },
            cart_items: CART_ITEMS,
            cart_percent: 0,
        }
    }

    /// The items of an order.
    pub fn items(&self, order: u64) -> OrderItems {
        let mut rng = SeededRng::new(self.seed, order);
        let mut random_item = |most: u64| OrderItem {
            promotion: rng.below(u64::from(self.promotions)) as u32,
            quantity: 1 + rng.below(most) as u32,
        };

        match self.name {
            WorkloadKind::Mixed => OrderItems::from([random_item(2)]),
            WorkloadKind::Cart => self.cart(order),
            WorkloadKind::Batch if self.is_among(order, CARTS, self.cart_percent) => {
                self.cart(order)
            }
            WorkloadKind::Opening => {
                let others = u64::from(self.promotions - 1);
                let promotion = if self.is_in_opening(order) {
                    OPENING_PROMOTION
                } else {
                    1 + SeededRng::new(self.seed, order).below(others) as u32
                };
                OrderItems::from([OrderItem { promotion, quantity: 1 }])
            }
            _ => OrderItems::from([random_item(1)]),
        }
    }

    fn cart(&self, order: u64) -> OrderItems {
        let mut rng = SeededRng::new(self.seed, order);
        let (least, most) = self.cart_items;
        let wanted = least + rng.below(u64::from(most - least + 1)) as u32;
        let wanted = wanted.min(self.promotions) as usize;

        let mut items = OrderItems::new();
        while items.len() < wanted {
            let promotion = rng.below(u64::from(self.promotions)) as u32;
            if items.iter().all(|item| item.promotion != promotion) {
                let quantity = 1 + rng.below(2) as u32;
                items.push(OrderItem { promotion, quantity });
            }
        }
        items
    }

    /// The last three bytes of the buyer's IP address, which is in 10.0.0.0/8.
    pub fn ip(&self, order: u64) -> [u8; 3] {
        let [a, b, c, ..] = SeededRng::new(!self.seed, order).number().to_le_bytes();
        [a, b, c]
    }

    /// How the buyer of an order behaves.
    pub fn behaviour(&self, order: u64) -> Behaviour {
        if self.name != WorkloadKind::Retry {
            return Behaviour::SendsOnce;
        }
        // Reconnecting is expensive, so only a few percent of the buyers disconnect.
        match SeededRng::new(self.seed ^ BEHAVIOUR, order).below(100) {
            0..3 => Behaviour::Disconnects,
            3..6 => Behaviour::DropsResponse,
            6..36 => Behaviour::Repeats,
            _ => Behaviour::SendsOnce,
        }
    }

    /// Whether the buyer confirms the order in `checkout`. Otherwise the buyer cancels it.
    pub fn is_paid(&self, order: u64) -> bool {
        self.is_among(order, BEHAVIOUR, PAID_PERCENT)
    }

    /// Whether an order is for the promotion that opens in `opening`.
    pub fn is_in_opening(&self, order: u64) -> bool {
        self.name == WorkloadKind::Opening
            && (self.promotions == 1 || !self.is_among(order, BEHAVIOUR, OTHER_ORDERS_PERCENT))
    }

    /// Whether an order is in a random `percent` of all orders. `salt` selects the random choice.
    fn is_among(&self, order: u64, salt: u64, percent: u64) -> bool {
        SeededRng::new(self.seed ^ salt, order).below(100) < percent
    }

    /// Whether a promotion's unpaid orders expire during the run.
    pub fn expires(&self, promotion: u32) -> bool {
        self.name == WorkloadKind::Mixed && promotion % EXPIRING_EVERY == EXPIRING_EVERY - 1
    }

    /// The request body that creates a promotion.
    pub fn create_request(&self, run: &RunId, promotion: u32) -> Value {
        if self.name == WorkloadKind::Purchase {
            return json!({
                "promotion_id": run.promotion(promotion),
                "title": "load test",
                "quantity": self.quantity,
                "limits": {"per_pin": UNITS_PER_BUYER},
                "price": {"original_cents": 2 * PRICE_CENTS, "promotion_cents": PRICE_CENTS, "currency": CURRENCY},
                "payment_timeout_ms": PAYMENT_MS,
            });
        }

        let expires = self.expires(promotion);
        let mut request = json!({
            "promotion_id": run.promotion(promotion),
            "title": "load test",
            "quantity": self.quantity,
            "limits": {"per_order": UNITS_PER_BUYER, "per_pin": UNITS_PER_BUYER, "per_ip": UNITS_PER_IP},
            "rate": {"window_ms": 60_000, "attempts": ATTEMPTS},
            "payment_timeout_ms": if expires { EXPIRING_PAYMENT_MS } else { PAYMENT_MS },
        });

        match (self.name, promotion) {
            (WorkloadKind::Opening, OPENING_PROMOTION) => request["starts_at"] = NOT_YET.into(),
            (WorkloadKind::Opening, _) => request["quantity"] = PLENTY.into(),
            _ => {}
        }
        request
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_content_is_deterministic() {
        for name in WorkloadKind::value_variants() {
            let (one, two) = (Workload::new(*name, 5), Workload::new(*name, 5));
            for order in [0, 1, 99, 1 << 40] {
                assert_eq!(one.items(order), two.items(order));
                assert_eq!(one.ip(order), two.ip(order));
                assert_eq!(one.behaviour(order), two.behaviour(order));
            }
        }
    }

    #[test]
    fn a_cart_has_as_many_promotions_as_was_asked_for() {
        let mut workload = Workload::new(WorkloadKind::Cart, 1);
        workload.cart_items = (7, 7);
        assert!((0..100).all(|order| workload.items(order).len() == 7));
    }

    #[test]
    fn a_cart_has_two_to_five_promotions_and_none_twice() {
        let workload = Workload::new(WorkloadKind::Cart, 1);
        let mut sizes = [0; 6];
        for order in 0..1_000 {
            let items = workload.items(order);
            sizes[items.len()] += 1;
            let mut promotions: Vec<u32> = items.iter().map(|item| item.promotion).collect();
            promotions.sort_unstable();
            promotions.dedup();
            assert_eq!(promotions.len(), items.len());
        }
        assert!(sizes[2..].iter().all(|size| *size > 100), "{sizes:?}");
        assert_eq!(sizes[..2], [0, 0]);
    }

    #[test]
    fn a_cart_is_no_larger_than_the_sale() {
        let mut workload = Workload::new(WorkloadKind::Cart, 1);
        workload.promotions = 1;
        assert!((0..100).all(|order| workload.items(order).len() == 1));
    }

    #[test]
    fn orders_spread_over_all_promotions() {
        let workload = Workload::new(WorkloadKind::Spread, 3);
        let mut grabs = vec![0_u32; workload.promotions as usize];
        for order in 0..100_000 {
            grabs[workload.items(order)[0].promotion as usize] += 1;
        }
        assert!(grabs.iter().all(|grabs| (50..200).contains(grabs)));
    }
}
