//! The state that a cluster had at any cursor, computed from the events of its change feed.
//!
//! Invariant: it shares no code with the engine or a sink, and it does not read flows. Prices,
//! amounts, counters and versions are derived here.

use crate::{Client, GrantedGrab};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The fields of a promotion that come from its terms.
const TERMS: [&str; 10] = [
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
];

/// Every promotion and order, by id, as the API shows them.
#[derive(Debug, Default)]
pub struct SalesState {
    promotions: BTreeMap<String, Value>,
    orders: BTreeMap<String, Value>,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}

fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_else(|| panic!("{value} is not a number"))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("{value} is not a list"))
}

impl SalesState {
    /// The state after all changes up to `cursor`. The node must have its whole feed, and must not
    /// have purged anything. `u64::MAX` gives the current state.
    pub fn at(client: &Client, cursor: u64) -> Self {
        let cursor_in = |value: &Value| text(value).parse::<u64>().expect("a cursor");
        let (mut state, mut after) = (Self::default(), 0);
        loop {
            let page = client.get(&format!("/v1/changes?after={after}")).expect(200);
            let changes = list(&page["changes"]).iter();
            for change in changes.filter(|change| cursor_in(&change["cursor"]) <= cursor) {
                state.apply(change);
            }
            after = cursor_in(&page["next"]);
            if after >= cursor.min(cursor_in(&page["end"])) {
                return state;
            }
        }
    }

    /// The orders, by id.
    pub fn orders(&self) -> &BTreeMap<String, Value> {
        &self.orders
    }

    fn apply(&mut self, change: &Value) {
        match text(&change["type"]) {
            "promotion.called_off" => {}
            kind if kind.starts_with("promotion.") => self.apply_to_promotion(kind, change),
            "order.granted" => self.grant(change),
            "order.returned" if change["before_grab"] == true => {
                let order = json!({
                    "order_id": change["order_id"], "state": "returned", "pin": null, "ip": null,
                    "channel": null, "items": [], "granted_at": null, "pay_by": null,
                    "closed_at": change["at"], "reason": change["reason"], "confirmed_at": null,
                });
                self.orders.insert(text(&change["order_id"]).to_owned(), order);
            }
            kind => {
                let id = text(&change["order_id"]);
                let mut order = self.orders.remove(id).expect("the order was granted");
                self.apply_to_order(kind, change, &mut order);
                self.orders.insert(id.to_owned(), order);
            }
        }
    }

    fn apply_to_promotion(&mut self, kind: &str, change: &Value) {
        let id = &change["promotion_id"];
        let promotion = self.promotions.entry(text(id).to_owned()).or_insert_with(|| {
            json!({
                "original": change["quantity"], "remaining": change["quantity"], "added": 0, "held": 0,
                "confirmed": 0, "granted": 0, "returned": 0, "version": 0, "state": "active",
                "created_at": change["at"], "revenue": [], "revenue_incomplete": false,
            })
        });

        if change.get("payment_timeout_ms").is_some() {
            for name in TERMS {
                promotion[name] = change[name].clone();
            }
        }

        let is_open = matches!(text(&promotion["state"]), "active" | "stopped");
        match kind {
            "promotion.closed" => promotion["state"] = change["reason"].clone(),
            "promotion.changed" if is_open || change.get("payment_timeout_ms").is_some() => {
                promotion["state"] =
                    json!(if change["stopped"] == true { "stopped" } else { "active" });
            }
            _ => {}
        }

        let added = change["add_quantity"].as_i64().unwrap_or(0);
        self.count(id, &[("version", 1), ("added", added), ("remaining", added)]);
    }

    fn count(&mut self, promotion_id: &Value, counters: &[(&str, i64)]) {
        let promotion = self.promotions.get_mut(text(promotion_id));
        let promotion = promotion.expect("the promotion was created");
        for (name, units) in counters {
            promotion[name] = json!(number(&promotion[name]) + units);
        }
    }

    /// Adds the value of some units of an item to one field of its promotion's revenue. Returns
    /// whether they have any value.
    fn add_revenue(&mut self, item: &Value, field: &str, units: i64) -> bool {
        let cents = units * item["price_cents"].as_i64().unwrap_or(0);
        if cents == 0 {
            return false;
        }
        let promotion = self.promotions.get_mut(text(&item["promotion_id"]));
        let revenue = promotion.expect("the promotion was created")["revenue"].as_array_mut();
        let nothing = json!({"currency": item["currency"], "paid_cents": 0, "refunded_cents": 0});
        let total = entry(revenue.expect("a list"), "currency", nothing);
        total[field] = json!(number(&total[field]) + cents);
        true
    }

    fn grant(&mut self, change: &Value) {
        let mut items = Vec::new();
        for granted in list(&change["items"]) {
            let (id, units) = (&granted["promotion_id"], number(&granted["quantity"]));
            self.count(id, &[("remaining", -units), ("held", units), ("granted", units)]);
            let mut item = json!({"promotion_id": id, "quantity": units});
            let price = &self.promotions[text(id)]["price"];
            if !price.is_null() {
                item["price_cents"] = price["promotion_cents"].clone();
                item["currency"] = price["currency"].clone();
                item["refunded_cents"] = json!(0);
            }
            items.push(item);
        }

        let order = json!({
            "order_id": change["order_id"], "state": "held", "pin": change["pin"], "ip": change["ip"],
            "channel": change["channel"], "items": items, "granted_at": change["at"],
            "pay_by": change["pay_by"], "closed_at": null, "reason": null, "confirmed_at": null,
        });
        self.orders.insert(text(&change["order_id"]).to_owned(), order);
    }

    fn apply_to_order(&mut self, kind: &str, change: &Value, order: &mut Value) {
        let from = text(&order["state"]).to_owned();
        let mut refunds = order["refunds"].as_array().cloned().unwrap_or_default();
        let items = order["items"].as_array_mut().expect("items");

        for item in items.iter_mut() {
            let (id, mut units) = (item["promotion_id"].clone(), number(&item["quantity"]));
            if kind == "order.confirmed" {
                self.count(&id, &[("held", -units), ("confirmed", units)]);
                self.add_revenue(item, "paid_cents", units);
                continue;
            }

            if kind == "order.changed" {
                let changed = list(&change["items"]).iter().find(|of| of["promotion_id"] == id);
                units = changed.map_or(0, |changed| number(&changed["released"]));
            }
            self.count(&id, &[(from.as_str(), -units), ("remaining", units), ("returned", units)]);
            if from == "confirmed" && self.add_revenue(item, "refunded_cents", units) {
                add_refund(item, units, &mut refunds);
            }

            // A returned order still lists the units that went back on sale.
            if kind == "order.changed" || change["restocked"] == false {
                item["quantity"] = json!(number(&item["quantity"]) - units);
            }
        }
        items.retain(|item| item["quantity"] != 0);

        if !refunds.is_empty() {
            order["refunds"] = json!(refunds);
        }
        if kind == "order.confirmed" {
            order["confirmed_at"] = change["at"].clone();
        }

        if kind == "order.changed" {
            for name in ["pin", "pay_by"].into_iter().filter(|name| !change[name].is_null()) {
                order[name] = change[name].clone();
            }
        } else {
            order["state"] = json!(kind.trim_start_matches("order."));
            order["closed_at"] = change["at"].clone();
            order["reason"] = change["reason"].clone();
        }
    }

    /// Checks that the node has exactly these promotions and orders, and that it answers a retry of
    /// each of `grabs` accordingly. Changes nothing.
    #[track_caller]
    pub fn assert_is_served_by(&self, client: &Client, grabs: &[GrantedGrab]) {
        let promotions = listed(client, "promotions", "promotion_id");
        assert!(promotions.keys().eq(self.promotions.keys()), "{:?}", promotions.keys());
        for (id, expected) in &self.promotions {
            let mut shown = promotions[id].clone();
            if shown["state"] == "sold_out" {
                shown["state"] = json!("active");
            }
            let fields = shown.as_object_mut().expect("an object");
            fields.retain(|name, _| expected.get(name).is_some());
            assert_eq!(shown, *expected, "promotion {id}");
        }

        let mut orders = listed(client, "orders", "order_id");
        for (id, expected) in &self.orders {
            let shown = orders.remove(id).unwrap_or_else(|| client.order(id).view());
            assert_eq!(shown, *expected, "order {id}");
        }
        assert!(orders.is_empty(), "unexpected orders: {:?}", orders.keys());

        for GrantedGrab { request, response } in grabs {
            let Some(order) = self.orders.get(text(&request["order_id"])) else {
                continue;
            };
            let retried = client.post("/v1/grabs", request);
            if order["state"] == "returned" {
                retried.refused(409, "order_returned");
                continue;
            }
            let retried = retried.expect(200);
            assert_eq!(retried["replayed"], true, "{retried}");
            assert_eq!(retried["items"], response["items"], "{request}");
        }
    }

    /// Checks that each buyer may grab exactly what the limits leave. It places orders, so call it
    /// last.
    #[track_caller]
    pub fn assert_limits_hold_in(&self, client: &Client) {
        let mut used: BTreeMap<(&str, &str), i64> = BTreeMap::new();
        for order in self.orders.values().filter(|order| order["state"] != "returned") {
            for item in list(&order["items"]) {
                let key = (text(&item["promotion_id"]), text(&order["pin"]));
                *used.entry(key).or_default() += number(&item["quantity"]);
            }
        }

        for (at, ((id, pin), units)) in used.into_iter().enumerate() {
            let promotion = &self.promotions[id];
            let limit = promotion["limits"]["per_pin"].as_i64();
            let Some(limit) = limit.filter(|_| promotion["state"] == "active") else {
                continue;
            };

            let left = (limit - units).max(0).unsigned_abs();
            let (order, ip) = (format!("limit-{at}"), format!("10.9.{}.{}", at / 250, at % 250));
            let grab = |units| client.grab(&order, pin).ip(&ip).of(id, units);
            grab(left + 1).refused(409, "pin_limit");
            if left > 0 {
                grab(left).granted();
            }
        }

        for order in self.orders.values().filter(|order| order["reason"] == "expired") {
            let id = text(&order["items"][0]["promotion_id"]);
            if self.promotions[id]["limits"]["unpaid_per_pin"] == 1 {
                let grab = client.grab("blocked", text(&order["pin"])).of(id, 1);
                grab.refused(409, "unpaid_limit");
            }
        }
    }
}

/// Adds the refund of some units to an item, and to the refunds of its order.
fn add_refund(item: &mut Value, units: i64, refunds: &mut Vec<Value>) {
    let cents = number(&item["refunded_cents"]) + units * number(&item["price_cents"]);
    item["refunded_cents"] = json!(cents);
    let refund = json!({"promotion_id": item["promotion_id"], "currency": item["currency"]});
    entry(refunds, "promotion_id", refund)["refunded_cents"] = json!(cents);
}

/// The element with the same `key` as `new` in a list that is sorted by it. Inserts `new` if
/// needed.
fn entry<'a>(list: &'a mut Vec<Value>, key: &str, new: Value) -> &'a mut Value {
    let found = list.binary_search_by(|element| text(&element[key]).cmp(text(&new[key])));
    let position = found.unwrap_or_else(|position| {
        list.insert(position, new);
        position
    });
    &mut list[position]
}

/// All pages of a list, by id.
fn listed(client: &Client, name: &str, key: &str) -> BTreeMap<String, Value> {
    let (mut all, mut after) = (BTreeMap::new(), String::new());
    loop {
        let page = client.get(&format!("/v1/{name}?limit=1000{after}")).expect(200);
        let rows = list(&page[name]).iter();
        all.extend(rows.map(|row| (text(&row[key]).to_owned(), row.clone())));
        match page["next"].as_str() {
            Some(next) => after = format!("&after={}", crate::url_encode(next)),
            None => return all,
        }
    }
}
