//! Many concurrent buyers compete for little stock, with grabs, retries, carts, confirms, cancels,
//! refunds, changes and expiries.
//!
//! The flows and the buyers' responses must show that nothing is oversold, `original + added ==
//! remaining + held + confirmed`, limits hold over all live orders, every order is granted at most
//! once, and every cart is atomic.

use qiang_tests::{
    Audit, Client, Node, Random, Response, audit, id_on_another_shard, id_on_shard, shard_of,
    wait_until,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const BUYERS: u64 = 6;
const STEPS: usize = 400;

/// What a buyer has observed about one order.
#[derive(Debug, Default, Clone)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is one thing a buyer was told, and they come in many combinations"
)]
struct Observed {
    body: Value,
    granted: bool,
    confirmed: bool,
    cancelled: bool,
    refunded: bool,
    /// Cancelled before it was ever granted.
    early: bool,
}

#[test]
fn concurrent_mixed_operations_keep_all_invariants() {
    let random = Random::from_environment();
    let node = Node::start();
    let promotions = create_promotions(&node);
    let (observed, added) = std::thread::scope(|scope| {
        let shopkeeper = {
            let (promotions, node) = (&promotions, &node);
            let mut random = random.fork(1000);
            scope.spawn(move || change_quantities(node, promotions, &mut random))
        };
        let buyers: Vec<_> = (0..BUYERS)
            .map(|buyer| {
                let (promotions, node) = (&promotions, &node);
                let random = random.fork(buyer);
                scope.spawn(move || Buyer::new(node, buyer, promotions, random).shop())
            })
            .collect();
        let mut observed = BTreeMap::new();
        for buyer in buyers {
            observed.extend(buyer.join().expect("a buyer"));
        }
        (observed, shopkeeper.join().expect("the shopkeeper"))
    });
    wait_until_nothing_held(&node, &promotions);
    let audited = audit(&node);
    for (id, added) in &added {
        node.promotion_by_id(id).assert_balanced(*added);
    }
    for (order, observed) in &observed {
        assert_observations_hold(&node, &audited, order, observed);
    }
    let granted = observed.values().filter(|observed| observed.granted).count();
    eprintln!("{} orders, {granted} granted", observed.len());
    assert!(granted > 50, "too few grants to mean anything: {granted}");
}

/// Creates six promotions on four shards, with little stock, short deadlines and limits.
fn create_promotions(client: &Client) -> Vec<String> {
    let first = "W".to_owned();
    let same = id_on_shard("same", shard_of(&first));
    let other = id_on_another_shard("other", &[&first]);
    let third = id_on_another_shard("third", &[&first, &other]);
    let fourth = id_on_another_shard("fourth", &[&first, &other, &third]);
    let beside = id_on_shard("beside", shard_of(&other));
    client.promotion(&first).quantity(20).payment_timeout_ms(400).create();
    client.promotion(&same).quantity(15).payment_timeout_ms(900).per_pin(3).create();
    client.promotion(&other).quantity(10).payment_timeout_ms(600).per_ip(6).create();
    client.promotion(&third).quantity(25).payment_timeout_ms(300).per_order(2).create();
    client.promotion(&fourth).quantity(12).payment_timeout_ms(700).per_pin(2).per_ip(4).create();
    client.promotion(&beside).quantity(30).payment_timeout_ms(500).create();
    vec![first, same, other, third, fourth, beside]
}

/// Randomly adds and removes stock. Returns the net change per promotion.
fn change_quantities(
    client: &Client,
    promotions: &[String],
    random: &mut Random,
) -> BTreeMap<String, i64> {
    let mut added: BTreeMap<String, i64> = promotions.iter().map(|id| (id.clone(), 0)).collect();
    for _ in 0..120 {
        let id = random.pick(promotions);
        let change = i64::try_from(random.below(9)).expect("small") - 4;
        if change == 0 {
            continue;
        }
        let response = client.promotion_by_id(id).patch(&json!({"add_quantity": change}));
        match response.status {
            200 => *added.get_mut(id).expect("a known promotion") += change,
            _ => drop(response.refused(409, "insufficient_remaining")),
        }
    }
    added
}

struct Buyer<'a> {
    client: Client,
    name: String,
    promotions: &'a [String],
    random: Random,
    observed: BTreeMap<String, Observed>,
    orders: Vec<String>,
}

impl<'a> Buyer<'a> {
    fn new(client: &Client, number: u64, promotions: &'a [String], random: Random) -> Self {
        Self {
            client: Client::new(client.address()),
            name: format!("buyer{number}"),
            promotions,
            random,
            observed: BTreeMap::new(),
            orders: Vec::new(),
        }
    }

    fn shop(mut self) -> BTreeMap<String, Observed> {
        for step in 0..STEPS {
            match self.random.below(10) {
                0..=3 => self.grab_new(step),
                4 | 5 => self.grab_again(),
                6 | 7 => self.confirm(),
                8 => self.cancel(),
                _ => self.refund_or_cancel_early(step),
            }
        }
        self.observed
    }

    fn draw_grab(&mut self, order: &str) -> Value {
        let mut items = Vec::new();
        for _ in 0..=self.random.below(3) {
            let quantity = 1 + self.random.below(2);
            items.push(
                json!({"promotion_id": self.random.pick(self.promotions), "quantity": quantity}),
            );
        }
        // Buyers share accounts and IP addresses, so that they hit the limits.
        json!({"order_id": order, "pin": format!("pin{}", self.random.below(8)),
               "ip": format!("10.0.0.{}", self.random.below(5)), "channel": "app", "items": items})
    }

    fn grab_new(&mut self, step: usize) {
        let order = format!("{}-{step}", self.name);
        let body = self.draw_grab(&order);
        self.observed.insert(order.clone(), Observed { body, ..Observed::default() });
        self.orders.push(order.clone());
        self.send_grab(&order);
    }

    fn grab_again(&mut self) {
        if let Some(order) = self.draw_order() {
            self.send_grab(&order);
        }
    }

    fn draw_order(&mut self) -> Option<String> {
        // Pick a recent order, because older ones have ended.
        let recent = self.orders.len().saturating_sub(12);
        (!self.orders.is_empty()).then(|| self.random.pick(&self.orders[recent..]).clone())
    }

    fn send_grab(&mut self, order: &str) {
        let observed = self.observed.get_mut(order).expect("a known order");
        let response = self.client.post("/v1/grabs", &observed.body);
        if response.status == 200 {
            let replayed = response.json()["replayed"] == true;
            assert_eq!(
                replayed, observed.granted,
                "granted twice, or replayed without a grant: {response}"
            );
            assert!(!observed.cancelled, "granted after its cancel: {response}");
            observed.granted = true;
            return;
        }
        let problem = response.problem(response.status);
        let code = problem["code"].as_str().expect("a code");
        let known = ["sold_out", "pin_limit", "ip_limit", "order_limit", "order_returned"];
        assert!(known.contains(&code), "{response}");
        if code == "order_returned" {
            assert!(
                observed.granted || observed.early,
                "order_returned for an order that was never granted or cancelled: {response}"
            );
            assert!(
                !observed.confirmed || observed.refunded,
                "returned after it was paid: {response}"
            );
        } else {
            assert!(!observed.granted, "an order that was granted is refused: {response}");
        }
    }

    fn confirm(&mut self) {
        let Some(order) = self.draw_order() else {
            return;
        };
        let response = self.route(&order, "confirm", &json!({}));
        let observed = self.observed.get_mut(&order).expect("a known order");
        match response.status {
            200 => {
                assert!(observed.granted && !observed.cancelled, "{response} after {observed:?}");
                observed.confirmed = true;
            }
            404 => assert!(!observed.granted, "{response} after {observed:?}"),
            _ => {
                response.refused(409, "order_returned");
                assert!(!observed.confirmed || observed.refunded, "{response} after {observed:?}");
            }
        }
    }

    fn cancel(&mut self) {
        let Some(order) = self.draw_order() else {
            return;
        };
        let response = self.route(&order, "cancel", &json!({"reason": "user"}));
        let observed = self.observed.get_mut(&order).expect("a known order");
        match response.status {
            200 => {
                assert!(observed.granted || observed.early, "{response} after {observed:?}");
                assert!(!observed.confirmed || observed.refunded, "{response} after {observed:?}");
                observed.cancelled = true;
            }
            404 => assert!(!observed.granted, "{response} after {observed:?}"),
            _ => {
                response.refused(409, "order_confirmed");
                assert!(observed.confirmed, "{response} after {observed:?}");
            }
        }
    }

    fn refund_or_cancel_early(&mut self, step: usize) {
        if self.random.below(2) == 0 {
            let order = format!("{}-{step}", self.name);
            let body = self.draw_grab(&order);
            let items = body["items"].as_array().expect("items");
            let promotions: Vec<&Value> = items.iter().map(|item| &item["promotion_id"]).collect();
            let cancel = json!({"reason": "downstream", "promotion_ids": promotions});
            self.client.post(&format!("/v1/orders/{order}/cancel"), &cancel).expect(200);
            self.observed.insert(
                order.clone(),
                Observed { body, cancelled: true, early: true, ..Observed::default() },
            );
            self.orders.push(order);
            return;
        }
        let Some(order) = self.draw_order() else {
            return;
        };
        let response = self.route(&order, "cancel", &json!({"reason": "user", "refund": true}));
        let observed = self.observed.get_mut(&order).expect("a known order");
        if response.status == 200 {
            assert!(observed.granted || observed.early, "{response} after {observed:?}");
            observed.refunded |= observed.confirmed;
            observed.cancelled = true;
        } else {
            response.refused(404, "order_not_found");
            assert!(!observed.granted, "{response} after {observed:?}");
        }
    }

    /// Calls a route of the order, randomly with or without the routing hint.
    fn route(&mut self, order: &str, verb: &str, body: &Value) -> Response {
        let observed = &self.observed[order];
        let home =
            observed.body["items"][0]["promotion_id"].as_str().expect("a promotion").to_owned();
        let query =
            if self.random.below(2) == 0 { format!("?promotion_id={home}") } else { String::new() };
        let path = format!("/v1/orders/{order}/{verb}{query}");
        if verb == "confirm" {
            self.client.post_text(&path, "")
        } else {
            self.client.post(&path, body)
        }
    }
}

/// Waits until every unpaid order has expired on every shard.
fn wait_until_nothing_held(node: &Node, promotions: &[String]) {
    wait_until(Duration::from_secs(15), "nothing is held", || {
        let held: Vec<String> = promotions
            .iter()
            .map(|id| node.promotion_by_id(id).view())
            .filter(|view| {
                let number = |field: &str| view[field].as_i64().expect("a number");
                number("granted") - number("returned") - number("confirmed") != 0
            })
            .map(|view| view.to_string())
            .collect();
        held.is_empty().then_some(()).ok_or(format!("{held:?}"))
    });
}

#[track_caller]
fn assert_observations_hold(node: &Node, audited: &Audit, order: &str, observed: &Observed) {
    let items = observed.body["items"].as_array().expect("items");
    let promotions: Vec<&str> =
        items.iter().map(|item| item["promotion_id"].as_str().expect("an id")).collect();
    let expected = if observed.confirmed && !observed.refunded { "confirmed" } else { "returned" };
    for promotion in &promotions {
        let part = audited.order(promotion, order);
        if !observed.granted {
            let taken = part.is_some_and(|part| part.items.iter().any(|(_, units)| *units > 0));
            assert!(!taken, "{order} took units without a grant: {part:?} {observed:?}");
            continue;
        }
        let part = part
            .unwrap_or_else(|| panic!("{order} was granted and is not in the flows: {observed:?}"));
        assert_eq!(part.state, expected, "{order} at {promotion}: {part:?} {observed:?}");
    }
    if observed.granted {
        for promotion in promotions {
            assert_eq!(
                node.order(order).at(promotion).state(),
                expected,
                "{order} at {promotion}: {observed:?}"
            );
        }
    }
}
