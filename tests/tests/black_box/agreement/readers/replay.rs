//! Computes promotions, orders, revenue and the timeline's totals from the change feed, as its
//! documentation tells a consumer to.
//!
//! Invariant: counters and money are derived here from units and unit prices. They are never copied
//! from a change.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::money;
use crate::agreement::state::{ById, add, list, merge, number, select, text};

/// The fields of a promotion that a change has if any of them changed.
const TERMS: &[&str] = &[
    "kind",
    "title",
    "sku_ids",
    "starts_at",
    "ends_at",
    "limits",
    "rate",
    "payment_timeout_ms",
    "channels",
    "price",
    "waiting_list",
    "draw",
    "pools",
    "imported_quantity",
];

/// The key of the totals of all promotions.
pub const ALL: &str = "";

#[derive(Debug, Default)]
pub struct Replay {
    /// They also have `closed_at`.
    pub promotions: ById,
    pub orders: ById,
    /// The totals of each promotion's timeline, and of [`ALL`].
    pub totals: BTreeMap<String, Value>,
    /// Where a change does not fit the changes before it.
    pub contradictions: Vec<String>,
    /// By order and currency: the payments less the refunds, as the changes show them.
    balances: BTreeMap<(String, String), i64>,
}

/// How a change moves units. A release names the counter that falls, and the timeline's total.
#[derive(Debug, Clone, Copy)]
enum Movement {
    Grant,
    Payment,
    Release { from: &'static str, total: &'static str },
}

impl Replay {
    pub fn of(feed: &[Value]) -> Self {
        let mut replay = Replay::default();
        for change in feed {
            match text(&change["type"]).split_once('.') {
                // It only announces the changes of orders that follow.
                Some(("promotion", "called_off")) => {}
                Some(("promotion", kind)) => replay.promotion_change(kind, change),
                Some(("order", kind)) => replay.order_change(kind, change),
                _ => replay.erase(change),
            }
        }
        replay
    }

    /// The earlier changes are already redacted, but those of an order that the buyer received
    /// still have the address of its first buyer.
    fn erase(&mut self, change: &Value) {
        assert_eq!(change["type"], "buyer.erased");
        for id in list(&change["order_ids"]) {
            self.orders.get_mut(text(id)).expect("it was placed")["ip"] = Value::Null;
        }
    }

    fn promotion_change(&mut self, kind: &str, change: &Value) {
        let id = text(&change["promotion_id"]);
        let promotion = self.promotions.entry(id.to_owned()).or_default();
        match kind {
            "created" => {
                // The id may have belonged to a promotion that was purged.
                self.totals.remove(id);
                *promotion = json!({
                    "original": change["quantity"], "remaining": change["quantity"], "added": 0,
                    "held": 0, "confirmed": 0, "granted": 0, "returned": 0,
                    "created_at": change["at"], "revenue": [], "revenue_incomplete": false,
                });
            }
            "closed" => promotion["closed_at"] = change["at"].clone(),
            _ => {
                add(promotion, "added", number(&change["add_quantity"]));
                add(promotion, "remaining", number(&change["add_quantity"]));
            }
        }
        add(promotion, "version", 1);
        if change.get("payment_timeout_ms").is_some() {
            merge(promotion, select(change, TERMS));
            promotion["closed_at"] = Value::Null;
        }
    }

    fn order_change(&mut self, kind: &str, change: &Value) {
        let id = text(&change["order_id"]);
        let mut order = self.orders.remove(id).unwrap_or_else(|| {
            let absent =
                ["ip", "channel", "granted_at", "pay_by", "closed_at", "confirmed_at", "reason"];
            select(&Value::Null, &absent)
        });
        let before = order.clone();
        merge(&mut order, select(change, &["order_id", "pin", "draw_entry", "served"]));
        order["items"] = items_after(kind, change);
        let at = &change["at"];
        let fields = match kind {
            "waiting" => {
                json!({"state": "waiting", "ip": change["ip"], "channel": change["channel"], "joined_at": at})
            }
            "granted" => json!({
                "state": "held", "ip": change["ip"], "channel": change["channel"],
                "granted_at": at, "pay_by": change["pay_by"], "joined_at": null,
                "closed_at": null, "reason": null,
            }),
            "confirmed" => json!({"state": "confirmed", "closed_at": at, "confirmed_at": at}),
            "returned" => json!({
                "state": "returned", "closed_at": at, "reason": change["reason"], "missing": change["missing"],
            }),
            _ if change["pay_by"].is_string() => json!({"pay_by": change["pay_by"]}),
            _ => json!({}),
        };
        merge(&mut order, fields);
        for item in order["items"].as_array_mut().expect("a list") {
            let promotion = &self.promotions[text(&item["promotion_id"])];
            item["pools"] = promotion["pools"].clone();
            // A late payment is due at once, and has the prices of the expired order.
            let price = if change["again"] == true && change["pay_by"] == *at {
                let mut earlier = list(&before["items"]).iter();
                &earlier.find(|it| it["promotion_id"] == item["promotion_id"]).expect("it was held")
                    ["price_cents"]
            } else {
                &promotion["price"]["promotion_cents"]
            };
            // A recovery books the price that was paid.
            if kind == "granted" && change["recovered"] != true && item["price_cents"] != *price {
                self.contradictions.push(format!("the price was {price}: {change}"));
            }
        }
        self.count_order(kind, change, &before);
        self.count_money(change, &before, &mut order);
        self.orders.insert(id.to_owned(), order);
    }

    fn count_money(&mut self, change: &Value, before: &Value, order: &mut Value) {
        let amounts = money::amounts(before, order);
        let mut shown = list(&change["amounts"]).to_vec();
        shown.sort_by_key(money::sort_key);
        if shown != amounts {
            self.contradictions.push(format!("the amounts are {}: {change}", json!(amounts)));
        }
        self.check_balance(change, order);
        for amount in &amounts {
            let promotion = self.promotions.get_mut(text(&amount["promotion_id"]));
            money::add_revenue(promotion.expect("it was created"), amount);
        }
        money::add_refunds(order, &amounts);
    }

    /// An order's refunds never exceed its payments, and no change has both in one currency. So a
    /// shop that pays out every refund has never paid more than the buyer had given.
    fn check_balance(&mut self, change: &Value, order: &Value) {
        let amounts = list(&change["amounts"]);
        for amount in amounts {
            let key = [&order["order_id"], &amount["currency"]].map(|it| text(it).to_owned());
            let balance = self.balances.entry(key.into()).or_default();
            let refunded = number(&amount["refunded_cents"]);
            *balance += number(&amount["paid_cents"]) - refunded;
            let pays =
                |other: &Value| other["currency"] == amount["currency"] && other["paid_cents"] != 0;
            if *balance < 0 || refunded > 0 && amounts.iter().any(pays) {
                self.contradictions.push(format!("it refunds what is not owed: {change}"));
            }
        }
    }

    fn count_order(&mut self, kind: &str, change: &Value, before: &Value) {
        let is_paid = before["state"] == "confirmed";
        if change.get("paid").is_some_and(|paid| *paid != is_paid) {
            self.contradictions.push(format!("the order was {}: {change}", before["state"]));
        }
        let (from, total) = match change["reason"].as_str() {
            _ if is_paid && list(&change["items"]).iter().any(|item| item["taken"].is_number()) => {
                ("confirmed", "exchanged")
            }
            _ if is_paid => ("confirmed", "refunded"),
            Some("expired") => ("held", "expired"),
            _ => ("held", "cancelled"),
        };
        let mut movements =
            vec![("released", Movement::Release { from, total }), ("taken", Movement::Grant)];
        match kind {
            "waiting" => self.count_event("waiting", change),
            "granted" => {
                self.count_event("orders", change);
                movements.push(("quantity", Movement::Grant));
            }
            "confirmed" => movements.push(("quantity", Movement::Payment)),
            _ if is_paid => movements.push(("taken", Movement::Payment)),
            _ => {}
        }
        for (field, movement) in movements {
            for item in list(&change["items"]) {
                self.count_total(ALL, movement, number(&item[field]));
            }
            for (id, line) in lines(change) {
                self.move_units(id, movement, number(&line[field]));
            }
        }
    }

    /// Counts an order once in the timeline of each of its promotions.
    fn count_event(&mut self, total: &str, change: &Value) {
        for id in lines(change).into_keys().chain([ALL]) {
            add(self.totals.entry(id.to_owned()).or_default(), total, 1);
        }
    }

    fn count_total(&mut self, id: &str, movement: Movement, units: i64) {
        let total = match movement {
            Movement::Grant => "granted",
            Movement::Payment => "confirmed",
            Movement::Release { total, .. } => total,
        };
        add(self.totals.entry(id.to_owned()).or_default(), total, units);
    }

    fn move_units(&mut self, id: &str, movement: Movement, units: i64) {
        self.count_total(id, movement, units);
        let (falls, rise): (_, &[_]) = match movement {
            Movement::Grant => ("remaining", &["held", "granted"]),
            Movement::Payment => ("held", &["confirmed"]),
            Movement::Release { from, .. } => (from, &["remaining", "returned"]),
        };
        let promotion = self.promotions.get_mut(id).expect("it was created");
        add(promotion, falls, -units);
        for counter in rise {
            add(promotion, counter, units);
        }
    }
}

/// The units of a change by promotion, with those that its items take from pools. Units that one
/// member releases and another takes stay where they are.
fn lines(change: &Value) -> BTreeMap<&str, Value> {
    let mut lines = BTreeMap::<&str, Value>::new();
    for item in list(&change["items"]).iter().chain(list(&change["pool_items"])) {
        let line = lines.entry(text(&item["promotion_id"])).or_default();
        for field in ["quantity", "released", "taken"] {
            add(line, field, number(&item[field]));
        }
        let swapped = number(&line["released"]).min(number(&line["taken"]));
        add(line, "released", -swapped);
        add(line, "taken", -swapped);
    }
    lines
}

/// The items that an order lists after a change.
fn items_after(kind: &str, change: &Value) -> Value {
    let keeps_items =
        kind != "returned" || change["restocked"] != false || change["missing"].is_array();
    let items = list(&change["items"]).iter();
    let kept = items.filter(|item| keeps_items && item["quantity"] != 0);
    let fields = ["promotion_id", "quantity", "price_cents", "currency", "added"];
    kept.map(|item| select(item, &fields)).collect()
}
