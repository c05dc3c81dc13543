//! Builders and handles for promotions, grabs and orders, on top of the HTTP client.
//!
//! Invariant: a builder sends only the fields that the test sets, plus defaults for the required
//! ones.

use crate::{Client, Response, parse_rfc3339_ms, rfc3339, wait_until};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value, json};
use std::time::Duration;

impl Client {
    /// Starts building a promotion. The default quantity is 100.
    pub fn promotion(&self, id: &str) -> PromotionBuilder<'_> {
        let mut body = Map::new();
        body.insert("promotion_id".into(), id.into());
        body.insert("quantity".into(), 100.into());
        PromotionBuilder { client: self, id: id.to_owned(), body }
    }

    /// A handle for an existing promotion.
    pub fn promotion_by_id(&self, id: &str) -> PromotionHandle<'_> {
        PromotionHandle { client: self, id: id.to_owned() }
    }

    /// Starts building a grab of `order` by the buyer `pin`. The defaults are a fixed IP address
    /// and the channel `app`.
    pub fn grab(&self, order: &str, pin: &str) -> GrabBuilder<'_> {
        GrabBuilder {
            client: self,
            body: json!({
                "order_id": order, "pin": pin, "ip": "203.0.113.9", "channel": "app", "items": []
            }),
        }
    }

    /// Sends the bodies of grabs as one batch.
    #[track_caller]
    pub fn grab_batch(&self, grabs: &[Value]) -> Response {
        let requests: Vec<Value> = grabs.iter().map(|grab| json!({"grab": grab})).collect();
        self.post("/v1/batch", &json!({"requests": requests}))
    }

    /// A handle for an order, which need not exist.
    pub fn order(&self, id: &str) -> OrderHandle<'_> {
        OrderHandle { client: self, id: id.to_owned(), query: String::new() }
    }

    /// Turns off the hold of expiry after an outage, and ends a running one.
    #[track_caller]
    pub fn disable_outage_hold(&self) {
        // Right after a start, the node may not have the newest configuration yet.
        wait_until(Duration::from_secs(30), "the hold is disabled", || {
            let mut config = self.get("/v1/config").expect(200);
            config["outage_hold_ms_max"] = 0.into();
            let response = self.put("/v1/config", &config);
            let is_done = response.status == 200;
            is_done.then_some(()).ok_or(response.to_string())
        });
    }

    /// Waits until this node reports a hold of expiry, and returns it.
    #[track_caller]
    pub fn wait_for_expiry_hold(&self) -> Value {
        wait_until(Duration::from_secs(30), "expiry is held", || {
            let view = self.get("/v1/cluster?local=true").expect(200);
            let hold = Some(view["expiry_hold"].clone()).filter(Value::is_object);
            hold.ok_or(view.to_string())
        })
    }

    /// The value of a metric without labels.
    #[track_caller]
    pub fn metric(&self, name: &str) -> f64 {
        let page = self.get("/metrics").text;
        let mut samples = page.lines().filter_map(|line| line.split_once(' '));
        let (_, value) = samples.find(|(found, _)| *found == name).expect(name);
        value.parse().expect("a number")
    }
}

/// Percent-encodes an id for a URL path or query.
pub fn url_encode(id: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(id, ESCAPED).to_string()
}

/// Builds a request that creates a promotion.
#[derive(Debug, Clone)]
pub struct PromotionBuilder<'a> {
    client: &'a Client,
    id: String,
    body: Map<String, Value>,
}

impl<'a> PromotionBuilder<'a> {
    /// Sets any field of the body.
    #[must_use]
    pub fn with(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.body.insert(field.to_owned(), value.into());
        self
    }

    fn limit(mut self, field: &str, units: u64) -> Self {
        let limits = self.body.entry("limits").or_insert_with(|| json!({}));
        limits[field] = units.into();
        self
    }

    /// Sets the initial stock.
    #[must_use]
    pub fn quantity(self, units: u64) -> Self {
        self.with("quantity", units)
    }

    /// Limits the units per order.
    #[must_use]
    pub fn per_order(self, units: u64) -> Self {
        self.limit("per_order", units)
    }

    /// Limits the units in all live orders of one buyer.
    #[must_use]
    pub fn per_pin(self, units: u64) -> Self {
        self.limit("per_pin", units)
    }

    /// Limits the units in all live orders from one IP address.
    #[must_use]
    pub fn per_ip(self, units: u64) -> Self {
        self.limit("per_ip", units)
    }

    /// Limits how many orders one buyer may let expire.
    #[must_use]
    pub fn unpaid_per_pin(self, orders: u64) -> Self {
        self.limit("unpaid_per_pin", orders)
    }

    /// Gives the promotion a waiting list of at most `max` orders.
    #[must_use]
    pub fn waiting_list(self, max: u64) -> Self {
        self.with("waiting_list", json!({"max": max}))
    }

    /// Adds a draw that takes place `ms` from now.
    #[must_use]
    pub fn draw_in_ms(self, ms: i64) -> Self {
        self.with("draw", json!({"at": rfc3339(ms)}))
    }

    /// Sets the promotions whose stock and limits this one shares.
    #[must_use]
    pub fn pools(self, pools: &[&str]) -> Self {
        self.with("pools", json!(pools))
    }

    /// Sets the rate limit.
    #[must_use]
    pub fn rate(self, window_ms: u64, attempts: u64) -> Self {
        self.with("rate", json!({"window_ms": window_ms, "attempts": attempts}))
    }

    /// Sets the allowed sales channels.
    #[must_use]
    pub fn channels(self, channels: &[&str]) -> Self {
        self.with("channels", json!(channels))
    }

    /// Sets how long an unpaid order is held.
    #[must_use]
    pub fn payment_timeout_ms(self, ms: u64) -> Self {
        self.with("payment_timeout_ms", ms)
    }

    /// Sets the start to `ms` from now. A negative value is in the past.
    #[must_use]
    pub fn starts_in_ms(self, ms: i64) -> Self {
        self.with("starts_at", rfc3339(ms))
    }

    /// Sets the end to `ms` from now.
    #[must_use]
    pub fn ends_in_ms(self, ms: i64) -> Self {
        self.with("ends_at", rfc3339(ms))
    }

    /// Sets the regular price and the promotion price.
    #[must_use]
    pub fn price(self, original_cents: u64, promotion_cents: u64) -> Self {
        self.with(
            "price",
            json!({"original_cents": original_cents, "promotion_cents": promotion_cents, "currency": "CNY"}),
        )
    }

    /// The request body.
    pub fn body(&self) -> Value {
        Value::Object(self.body.clone())
    }

    /// Sends the request and returns the unchecked response.
    #[track_caller]
    pub fn response(&self) -> Response {
        self.client.post("/v1/promotions", &self.body())
    }

    /// Creates the promotion. Panics if the request is rejected.
    #[track_caller]
    pub fn create(self) -> PromotionHandle<'a> {
        let response = self.response();
        let response = response.after_retries();
        // After an election, the node's own retry finds the promotion that it has just created.
        let is_retry = self.client.expects_elections && response.status == 200;
        response.expect(if is_retry { 200 } else { 201 });
        PromotionHandle { client: self.client, id: self.id }
    }
}

/// A handle for an existing promotion.
#[derive(Debug, Clone)]
pub struct PromotionHandle<'a> {
    client: &'a Client,
    /// The promotion id.
    pub id: String,
}

impl PromotionHandle<'_> {
    fn path(&self) -> String {
        format!("/v1/promotions/{}", url_encode(&self.id))
    }

    /// Reads the promotion and returns the unchecked response.
    #[track_caller]
    pub fn response(&self) -> Response {
        self.client.get(&self.path())
    }

    /// Reads the promotion as JSON.
    #[track_caller]
    pub fn view(&self) -> Value {
        self.response().expect(200)
    }

    /// Reads a numeric field. Panics if there is no such field.
    #[track_caller]
    pub fn number(&self, field: &str) -> i64 {
        let view = self.view();
        view[field].as_i64().unwrap_or_else(|| panic!("no number {field:?} in {view}"))
    }

    /// Reads the remaining stock.
    #[track_caller]
    pub fn remaining(&self) -> i64 {
        self.number("remaining")
    }

    /// Reads the promotion's state.
    #[track_caller]
    pub fn state(&self) -> String {
        self.view()["state"].as_str().expect("a promotion has a state").to_owned()
    }

    /// Changes the given fields, with the content type of plain JSON.
    #[track_caller]
    pub fn patch(&self, change: &Value) -> Response {
        self.send_change(change, |change| self.client.patch(&self.path(), change))
    }

    /// Like [`Self::patch`], with the content type of a merge patch.
    #[track_caller]
    pub fn merge(&self, change: &Value) -> Response {
        self.send_change(change, |change| self.client.merge(&self.path(), change))
    }

    /// Gives an `add_quantity` the current version, unless the test has set one.
    #[track_caller]
    fn send_change(&self, change: &Value, send: impl Fn(&Value) -> Response) -> Response {
        if change.get("add_quantity").is_none() || change.get("expected_version").is_some() {
            return send(change);
        }

        let mut change = change.clone();
        loop {
            change["expected_version"] = self.number("version").into();
            let response = send(&change);
            if response.status != 409 || response.json()["code"] != "version_conflict" {
                return response;
            }
        }
    }

    /// Moves the draw to now, waits until it has taken place, and returns its seed.
    #[track_caller]
    pub fn draw_now(&self) -> String {
        self.merge(&json!({"draw": {"at": rfc3339(0)}})).expect(200);
        wait_until(Duration::from_secs(30), "the draw takes place", || {
            let view = self.view();
            let seed = view["draw"]["seed"].as_str().map(str::to_owned);
            seed.ok_or_else(|| view.to_string())
        })
    }

    /// Stops the sale.
    #[track_caller]
    pub fn stop(&self) -> Response {
        self.client.post_text(&format!("{}/stop", self.path()), "")
    }

    /// Ends the sale and releases its orders.
    #[track_caller]
    pub fn call_off(&self, refund: bool) -> Response {
        let path = format!("{}/call-off", self.path());
        self.client.post(&path, &json!({"refund": refund}))
    }

    /// Resumes the sale.
    #[track_caller]
    pub fn resume(&self) -> Response {
        self.client.post_text(&format!("{}/resume", self.path()), "")
    }

    /// Deletes the promotion.
    #[track_caller]
    pub fn delete(&self) -> Response {
        self.client.delete(&self.path())
    }

    /// Asserts `original + added == remaining + held + confirmed`. `added` is the number of units
    /// that the test added. `held` is the granted units that are neither returned nor confirmed.
    #[track_caller]
    pub fn assert_balanced(&self, added: i64) {
        let view = self.view();
        let number = |field: &str| {
            view[field].as_i64().unwrap_or_else(|| panic!("no number {field:?} in {view}"))
        };
        let held = number("granted") - number("returned") - number("confirmed");
        assert_eq!(
            number("original") + added,
            number("remaining") + held + number("confirmed"),
            "original + added == remaining + held + confirmed in {view}"
        );
    }
}

/// Builds a grab request.
#[derive(Debug, Clone)]
pub struct GrabBuilder<'a> {
    client: &'a Client,
    body: Value,
}

impl GrabBuilder<'_> {
    /// Adds an item: `quantity` units of `promotion`.
    #[must_use]
    pub fn of(mut self, promotion: &str, quantity: u64) -> Self {
        let items = self.body["items"].as_array_mut().expect("items are a list");
        items.push(json!({"promotion_id": promotion, "quantity": quantity}));
        self
    }

    /// Makes the grab state all items of its order.
    #[must_use]
    pub fn replace(self, revision: u64) -> Self {
        self.with("replace", true).with("revision", revision)
    }

    /// States what the last item costs, in CNY.
    #[must_use]
    pub fn total(mut self, cents: u64) -> Self {
        let item = self.body["items"].as_array_mut().and_then(|items| items.last_mut());
        let item = item.expect("the grab has an item");
        (item["total_cents"], item["currency"]) = (cents.into(), "CNY".into());
        self
    }

    /// Names the SKUs of the last item.
    #[must_use]
    pub fn skus(mut self, sku_ids: &[&str]) -> Self {
        let item = self.body["items"].as_array_mut().and_then(|items| items.last_mut());
        item.expect("the grab has an item")["sku_ids"] = sku_ids.into();
        self
    }

    /// Sets the buyer's IP address.
    #[must_use]
    pub fn ip(self, ip: &str) -> Self {
        self.with("ip", ip)
    }

    /// Sets the sales channel.
    #[must_use]
    pub fn channel(self, channel: &str) -> Self {
        self.with("channel", channel)
    }

    /// Sets any field of the body.
    #[must_use]
    pub fn with(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.body[field] = value.into();
        self
    }

    /// The request body.
    pub fn body(&self) -> Value {
        self.body.clone()
    }

    /// Sends the grab and returns the unchecked response.
    #[track_caller]
    pub fn response(&self) -> Response {
        self.client.post("/v1/grabs", &self.body)
    }

    /// Sends the grab and asserts that it is granted for the first time.
    #[track_caller]
    pub fn granted(&self) -> Value {
        self.outcome(false)
    }

    /// Sends the grab with `wait`, and asserts that its order is waiting. Returns its position.
    #[track_caller]
    pub fn waits(self) -> Option<u64> {
        let body = self.with("wait", true).response().expect(202);
        assert_eq!(body["outcome"], "waiting", "{body}");
        body["position"].as_u64()
    }

    /// Retries the grab until it is granted, for at most `within`. Use it around failovers: no node
    /// can grant during an election, and a node's own retry can turn the first grant into a replay.
    #[track_caller]
    pub fn granted_within(&self, within: Duration) -> Value {
        wait_until(within, "the grab is granted", || {
            let response = self.response();
            match response.status {
                429 | 503 | 504 => Err(response.to_string()),
                _ => Ok(response.expect(200)),
            }
        })
    }

    /// Sends the grab and asserts that it is an idempotent replay.
    #[track_caller]
    pub fn replayed(&self) -> Value {
        self.outcome(true)
    }

    #[track_caller]
    fn outcome(&self, replayed: bool) -> Value {
        let sent_at = rfc3339(0);
        let response = self.response();
        let body = response.expect(200);
        assert_eq!(body["outcome"], "granted", "{response}");
        if replayed || body["replayed"] != true || !self.is_own_retry(&sent_at) {
            assert_eq!(body["replayed"], replayed, "{response}");
        }
        assert_eq!(body["order_id"], self.body["order_id"], "{response}");
        body
    }

    /// Whether a replay comes from a retry of the request that was sent at `sent_at`. A node
    /// retries by itself after an election.
    #[track_caller]
    fn is_own_retry(&self, sent_at: &str) -> bool {
        self.client.expects_elections && {
            let id = self.body["order_id"].as_str().expect("an order id");
            let order = self.client.order(id).view();
            let granted_at = order["granted_at"].as_str().expect("a time");
            parse_rfc3339_ms(granted_at) >= parse_rfc3339_ms(sent_at)
        }
    }

    /// Sends the grab and asserts that it is rejected.
    #[track_caller]
    pub fn refused(&self, status: u16, code: &str) -> Value {
        self.response().refused(status, code)
    }
}

/// A handle for an order.
#[derive(Debug, Clone)]
pub struct OrderHandle<'a> {
    client: &'a Client,
    id: String,
    query: String,
}

impl OrderHandle<'_> {
    fn path(&self) -> String {
        format!("/v1/orders/{}", url_encode(&self.id))
    }

    /// Adds `promotion` as a routing hint, so that requests go straight to its shard.
    #[must_use]
    pub fn at(mut self, promotion: &str) -> Self {
        self.query = format!("?promotion_id={}", url_encode(promotion));
        self
    }

    /// Reads the order and returns the unchecked response.
    #[track_caller]
    pub fn response(&self) -> Response {
        self.client.get(&format!("{}{}", self.path(), self.query))
    }

    /// Reads the order as JSON.
    #[track_caller]
    pub fn view(&self) -> Value {
        self.response().expect(200)
    }

    /// Reads the order's state: `waiting`, `held`, `confirmed` or `returned`.
    #[track_caller]
    pub fn state(&self) -> String {
        self.view()["state"].as_str().expect("an order has a state").to_owned()
    }

    /// Confirms payment.
    #[track_caller]
    pub fn confirm(&self) -> Response {
        self.client.post_text(&format!("{}/confirm{}", self.path(), self.query), "")
    }

    /// Confirms the payment of these promotions and quantities.
    #[track_caller]
    pub fn pay(&self, items: &[(&str, u64)]) -> Response {
        let item = |(id, units): &(&str, u64)| json!({"promotion_id": id, "quantity": units});
        let body = json!({"items": items.iter().map(item).collect::<Vec<_>>()});
        self.client.post(&format!("{}/confirm{}", self.path(), self.query), &body)
    }

    /// Settles a payment, and returns the unchecked response.
    #[track_caller]
    pub fn settle(&self, payment: &Value) -> Response {
        self.client.post(&format!("{}/settle", self.path()), payment)
    }

    /// Waits until the order has expired.
    #[track_caller]
    pub fn wait_for_expiry(&self) {
        wait_until(Duration::from_mins(1), "the order expires", || {
            let view = self.view();
            (view["reason"] == "expired").then_some(()).ok_or(view.to_string())
        });
    }

    /// Changes the order with a `PATCH`.
    #[track_caller]
    pub fn change(&self, change: &Value) -> Response {
        let path = format!("/v1/orders/{}{}", self.id, self.query);
        self.client.patch(&path, change)
    }

    /// Cancels the order with this reason.
    #[track_caller]
    pub fn cancel(&self, reason: &str) -> Response {
        self.cancel_with(&json!({"reason": reason}))
    }

    /// Cancels the order with a custom request body.
    #[track_caller]
    pub fn cancel_with(&self, body: &Value) -> Response {
        self.client.post(&format!("{}/cancel{}", self.path(), self.query), body)
    }
}
