//! An independent stock audit: replays all flows into plain maps and compares the result with the
//! counters that the API reports.
//!
//! Invariant: after every flow, no promotion is oversold, no limit is exceeded, and no order has
//! taken units twice. At the end, every promotion's counters equal the replayed ones.

use crate::{Client, Flow, FlowKind, Settlement, comes_true, shard_of};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long the audit retries while background changes still produce new flows.
const RETRY_WITHIN: Duration = Duration::from_mins(1);

/// How long a follower may take to apply the flows that the leader's counters already include.
const CATCHES_UP_WITHIN: Duration = Duration::from_secs(10);

/// The part of an order on one shard, according to the flows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubOrderRef {
    /// The promotion id and quantity of each item.
    pub items: Vec<(String, i64)>,
    /// The buyer's account id.
    pub pin: String,
    /// The buyer's IP address.
    pub ip: String,
    /// `held`, `confirmed` or `returned`.
    pub state: &'static str,
}

/// A promotion's counters and limits, according to the flows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PromotionTotals {
    /// Units offered at creation.
    pub original: i64,
    /// Units added after creation.
    pub added: i64,
    /// Total units granted, excluding undone attempts.
    pub granted: i64,
    /// Total units released.
    pub returned: i64,
    /// Units in orders that were paid.
    pub confirmed: i64,
    was_closed: bool,
    per_pin: Option<i64>,
    per_ip: Option<i64>,
    by_pin: BTreeMap<String, i64>,
    by_ip: BTreeMap<String, i64>,
}

impl PromotionTotals {
    /// Units that are still available.
    pub fn remaining(&self) -> i64 {
        self.original + self.added - self.granted + self.returned
    }
}

/// The state that results from replaying every flow.
#[derive(Debug, Clone, Default)]
pub struct Audit {
    /// Orders by shard and id. A cart that spans shards has one part on each.
    pub orders: BTreeMap<(u64, String), SubOrderRef>,
    /// Promotions by id.
    pub promotions: BTreeMap<String, PromotionTotals>,
}

/// Replays all flows of the node and compares the result with the promotions' counters. Panics at
/// the first mismatch.
///
/// Call it when no requests are in flight. If a background change (such as the resolution of a cart
/// after a crash) happens between reading the flows and the counters, the audit retries.
#[track_caller]
pub fn audit(client: &Client) -> Audit {
    let until = Instant::now() + RETRY_WITHIN;
    loop {
        let flows = client.all_flows();
        let mut audit = Audit::default();
        for (shard, flows) in (0_u64..).zip(&flows) {
            for flow in flows {
                audit.replay(shard, flow);
            }
        }
        let Err(mismatch) = audit.compare(client) else {
            return audit;
        };
        let count = |flows: &[Vec<Flow>]| flows.iter().map(Vec::len).sum::<usize>();
        let has_more = comes_true(CATCHES_UP_WITHIN, || count(&client.all_flows()) > count(&flows));
        assert!(has_more && Instant::now() < until, "{mismatch}");
    }
}

fn compare(id: &str, totals: &PromotionTotals, view: &Value) -> Result<(), String> {
    let expected = [
        ("original", totals.original),
        ("remaining", totals.remaining()),
        ("granted", totals.granted),
        ("returned", totals.returned),
        ("confirmed", totals.confirmed),
    ];
    for (field, expected) in expected {
        if view[field].as_i64() != Some(expected) {
            return Err(format!(
                "{field} of {id} differs from the flows, which give {expected}: {view} {totals:?}"
            ));
        }
    }
    assert_eq!(view["shard"].as_u64(), Some(shard_of(id)), "{view}");
    Ok(())
}

impl Audit {
    /// Compares each promotion's counters with the replayed ones, and returns the first mismatch.
    fn compare(&self, client: &Client) -> Result<(), String> {
        for (id, totals) in &self.promotions {
            compare(id, totals, &client.promotion_by_id(id).view())?;
        }
        Ok(())
    }

    #[track_caller]
    fn replay(&mut self, shard: u64, flow: &Flow) {
        match flow.kind {
            FlowKind::Created => self.create(flow),
            FlowKind::Changed => self.change(flow),
            FlowKind::Granted => self.grant(shard, flow),
            FlowKind::Confirmed => self.confirm(shard, flow),
            FlowKind::Returned => self.return_order(shard, flow, "returned"),
            FlowKind::Undone => self.undo(shard, flow),
            FlowKind::OrderChanged => self.change_order(shard, flow),
            FlowKind::OrderExchanged => self.exchange(shard, flow),
            FlowKind::Closed => self.close(flow),
            FlowKind::Sealed | FlowKind::Other => {}
        }
    }

    fn create(&mut self, flow: &Flow) {
        let id = flow.promotion_id().expect("a creation names its promotion").to_owned();
        let original = flow.json["quantity"].as_i64().expect("a creation has its quantity");
        let mut totals = PromotionTotals { original, ..PromotionTotals::default() };
        totals.set_limits(&flow.json["limits"]);
        let before = self.promotions.insert(id, totals);
        let is_free = before.is_none_or(|old| old.was_closed && old.granted == 0);
        assert!(is_free, "created twice: {}", flow.json);
    }

    /// A promotion that is closed without orders may be discarded, which frees its id.
    fn close(&mut self, flow: &Flow) {
        let id = flow.promotion_id().expect("a closing names its promotion");
        self.promotion(id).was_closed = true;
    }

    fn change(&mut self, flow: &Flow) {
        let totals = self.promotion(flow.promotion_id().expect("a change names its promotion"));
        totals.added += flow.json["add_quantity"].as_i64().unwrap_or(0);
        if let Some(limits) = flow.json.get("limits") {
            totals.set_limits(limits);
        }
        assert!(totals.remaining() >= 0, "stock was reduced below the held units: {}", flow.json);
    }

    #[track_caller]
    fn grant(&mut self, shard: u64, flow: &Flow) {
        let order = order_of(flow);
        let text = |field: &str| {
            flow.json[field]
                .as_str()
                .unwrap_or_else(|| panic!("no {field}: {}", flow.json))
                .to_owned()
        };
        let held =
            SubOrderRef { items: flow.items(), pin: text("pin"), ip: text("ip"), state: "held" };

        for (promotion, units) in &held.items {
            assert_eq!(shard_of(promotion), shard, "on a wrong shard: {}", flow.json);
            let totals = self.promotion(promotion);
            totals.granted += units;

            let of_pin = totals.by_pin.entry(held.pin.clone()).or_default();
            *of_pin += units;
            let over_pin = totals.per_pin.is_some_and(|limit| *of_pin > limit);
            let of_ip = totals.by_ip.entry(held.ip.clone()).or_default();
            *of_ip += units;
            let over_ip = totals.per_ip.is_some_and(|limit| *of_ip > limit);

            assert!(!over_pin && !over_ip, "over a limit: {} {totals:?}", flow.json);
            assert!(totals.remaining() >= 0, "oversold: {} {totals:?}", flow.json);
        }

        let before = self.orders.insert((shard, order), held);
        assert!(before.is_none(), "granted twice: {} after {before:?}", flow.json);
    }

    #[track_caller]
    fn confirm(&mut self, shard: u64, flow: &Flow) {
        let held = self.live(shard, flow);
        assert_eq!(held.state, "held", "confirmed an order that is not held: {}", flow.json);
        for (promotion, units) in &held.items {
            self.promotion(promotion).confirmed += units;
        }
        self.orders.insert((shard, order_of(flow)), SubOrderRef { state: "confirmed", ..held });
    }

    #[track_caller]
    fn return_order(&mut self, shard: u64, flow: &Flow, state: &'static str) {
        let order = order_of(flow);
        if !self.orders.contains_key(&(shard, order.clone())) {
            // A cancel that arrived before its grab leaves a tombstone and moves no units.
            let tombstone =
                SubOrderRef { items: Vec::new(), pin: String::new(), ip: String::new(), state };
            self.orders.insert((shard, order), tombstone);
            return;
        }
        let held = self.live(shard, flow);
        self.release(&held);
        self.orders.insert((shard, order), SubOrderRef { state, ..held });
    }

    #[track_caller]
    fn undo(&mut self, shard: u64, flow: &Flow) {
        // An attempt that this shard rejected or never received took no units, so its `undone` flow
        // has no order id.
        let Some(order) = flow.order_id() else { return };
        let held = self.orders.remove(&(shard, order.to_owned()));
        let held =
            held.unwrap_or_else(|| panic!("undid an order that was never granted: {}", flow.json));
        assert_eq!(held.state, "held", "undid an order that is not held: {}", flow.json);
        for (promotion, units) in &held.items {
            let totals = self.promotion(promotion);
            totals.granted -= units;
            totals.free(&held.pin, &held.ip, *units);
        }
    }

    /// Applies an order change: some units are released, or the order moves to another buyer.
    #[track_caller]
    fn change_order(&mut self, shard: u64, flow: &Flow) {
        let mut held = self.live(shard, flow);
        let back = SubOrderRef { items: flow.items(), ..held.clone() };
        self.release(&back);

        for (promotion, units) in &back.items {
            let item = held.items.iter_mut().find(|(id, _)| id == promotion);
            let (_, left) = item.expect("a released item is part of the order");
            *left -= units;
            assert!(*left >= 0, "released more units than the order had: {}", flow.json);
        }

        if let Some(pin) = flow.json["pin"].as_str() {
            for (promotion, units) in &held.items {
                let totals = self.promotion(promotion);
                *totals.by_pin.entry(held.pin.clone()).or_default() -= units;
                let of_pin = totals.by_pin.entry(pin.to_owned()).or_default();
                *of_pin += units;
                let is_over = totals.per_pin.is_some_and(|limit| *of_pin > limit);
                assert!(!is_over || *units == 0, "over a limit: {}", flow.json);
            }
            pin.clone_into(&mut held.pin);
        }

        self.orders.insert((shard, order_of(flow)), held);
    }

    /// Applies an exchange that releases units. No audited workload takes units in an exchange.
    #[track_caller]
    fn exchange(&mut self, shard: u64, flow: &Flow) {
        let taken = flow.json["taken"].as_array();
        assert!(
            taken.is_none_or(Vec::is_empty),
            "the audit cannot replay taken units: {}",
            flow.json
        );
        if !flow.items().is_empty() {
            self.change_order(shard, flow);
        }
    }

    fn release(&mut self, held: &SubOrderRef) {
        for (promotion, units) in &held.items {
            let totals = self.promotion(promotion);
            totals.returned += units;
            if held.state == "confirmed" {
                totals.confirmed -= units;
            }
            totals.free(&held.pin, &held.ip, *units);
        }
    }

    #[track_caller]
    fn live(&self, shard: u64, flow: &Flow) -> SubOrderRef {
        let held = self.orders.get(&(shard, order_of(flow)));
        let held = held
            .unwrap_or_else(|| panic!("flow for an order that was never granted: {}", flow.json));
        assert_ne!(
            held.state, "returned",
            "flow for an order that was already returned: {}",
            flow.json
        );
        held.clone()
    }

    #[track_caller]
    fn promotion(&mut self, id: &str) -> &mut PromotionTotals {
        self.promotions.get_mut(id).unwrap_or_else(|| panic!("a flow of {id} before its creation"))
    }

    /// The part of `order` that is on the shard of the promotion `first`.
    pub fn order(&self, first: &str, order: &str) -> Option<&SubOrderRef> {
        self.orders.get(&(shard_of(first), order.to_owned()))
    }

    /// Checks that the flows leave a settled order paid with exactly the units that it sold, on
    /// every shard. An order that sold nothing must be released.
    pub fn check_settled(&self, Settlement { payment, .. }: &Settlement) -> Result<(), String> {
        for (promotion, sold) in &payment.sold_units {
            let part = self.order(promotion, &payment.order_id);
            let is_right = part.is_some_and(|part| {
                let own = part.items.iter().filter(|(id, _)| id == promotion);
                let units: i64 = own.map(|(_, units)| units).sum();
                part.state == payment.final_state()
                    && (part.state == "returned" || units == sold.cast_signed())
            });
            if !is_right {
                return Err(format!(
                    "a settle of {} sold {sold} of {promotion}, but the flows give {part:?}",
                    payment.order_id
                ));
            }
        }
        Ok(())
    }
}

impl PromotionTotals {
    fn set_limits(&mut self, limits: &Value) {
        self.per_pin = limits["per_pin"].as_i64();
        self.per_ip = limits["per_ip"].as_i64();
    }

    fn free(&mut self, pin: &str, ip: &str, units: i64) {
        for (by, key) in [(&mut self.by_pin, pin), (&mut self.by_ip, ip)] {
            *by.get_mut(key).expect("a live order is counted") -= units;
        }
    }
}

#[track_caller]
fn order_of(flow: &Flow) -> String {
    flow.order_id().unwrap_or_else(|| panic!("no order_id: {}", flow.json)).to_owned()
}
