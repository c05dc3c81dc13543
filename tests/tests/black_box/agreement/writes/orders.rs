//! The writes that place and change orders.

use qiang_tests::{RedisClient, Response};
use serde_json::{Value, json};

use super::Step;
use super::promotions::is_pool;
use crate::agreement::sale::after_stretches;
use crate::agreement::state::{list, merge, number, text};

pub const PINS: [&str; 8] = ["ann", "bob", "cai", "dan", "eva", "fei", "gus", "hua"];

/// The last two share a /64 network.
const IPS: [&str; 4] = ["203.0.113.1", "203.0.113.2", "2001:db8::1", "2001:db8::2"];

/// Most writes choose among this many of the newest orders, so that their changes add up.
const RECENT: usize = 30;

/// How many orders a write reads to find one that suits it.
const SEARCHES: usize = 12;

/// More than it takes to use up the 32 lines of an order, if emptied lines counted.
const MANY_EXCHANGES: usize = 14;

/// A grab by buyer number `buyer`. Two buyers share each card and each address.
pub fn grab_body(order_id: &str, buyer: usize, items: &[Value]) -> Value {
    json!({
        "order_id": order_id, "pin": PINS[buyer], "ip": IPS[buyer % IPS.len()], "channel": "app",
        "keys": {"card": format!("card-{}", buyer / 2)}, "items": items,
    })
}

pub(super) fn item(promotion_id: &str, quantity: i64) -> Value {
    json!({"promotion_id": promotion_id, "quantity": quantity})
}

fn holds_units(order: &Value) -> bool {
    matches!(text(&order["state"]), "held" | "confirmed")
}

impl Step<'_> {
    fn new_order_id(&mut self) -> String {
        let ids = &mut self.sale.ids.orders;
        ids.push(format!("o-{}", ids.len()));
        ids[ids.len() - 1].clone()
    }

    /// Up to `count` items of popular promotions that match.
    fn items(&mut self, count: i64, matches: impl Fn(&Value) -> bool) -> Option<Vec<Value>> {
        let ids = self.pick_several(&self.popular(matches), count);
        let items: Vec<Value> = ids.iter().map(|id| item(id, self.between(1, 3))).collect();
        (!items.is_empty()).then_some(items)
    }

    fn active_items(&mut self, count: i64) -> Option<Vec<Value>> {
        self.items(count, |promotion| promotion["state"] == "active")
    }

    pub(super) fn new_grab(&mut self, items: &[Value]) -> Value {
        let buyer = self.random.below(PINS.len() as u64) as usize;
        let mut grab = grab_body(&self.new_order_id(), buyer, items);
        grab["channel"] = json!(self.pick(&["app", "app", "web", "kiosk"]));
        grab
    }

    fn pick_order(&mut self, matches: impl Fn(&Value) -> bool) -> Option<Value> {
        let all = self.sale.ids.orders.clone();
        let first = if self.chance(70) { all.len().saturating_sub(RECENT) } else { 0 };
        (0..SEARCHES).find_map(|_| {
            let id = self.pick(&all[first..])?;
            let response = self.sale.node.order(&id).response();
            (response.status == 200).then(|| response.json()).filter(&matches)
        })
    }

    fn pick_in(&mut self, state: &str, matches: impl Fn(&Value) -> bool) -> Option<Value> {
        let page = self.sale.node.get(&format!("/v1/orders?state={state}&limit=1000")).expect(200);
        let mut entries = list(&page["orders"]).to_vec();
        entries.retain(matches);
        entries.sort_by(|one, other| text(&one["order_id"]).cmp(text(&other["order_id"])));
        self.pick(&entries)
    }

    /// States the order's next revision.
    fn replace(&self, order: &Value, items: &[Value]) -> Option<Response> {
        let buyer = PINS.iter().position(|pin| order["pin"] == *pin)?;
        let mut grab = grab_body(text(&order["order_id"]), buyer, items);
        merge(&mut grab, json!({"replace": true, "revision": number(&order["revision"]) + 1}));
        Some(self.sale.node.post("/v1/grabs", &grab))
    }

    pub(super) fn reusable_order(&mut self, matches: impl Fn(&Value) -> bool) -> Option<Value> {
        self.pick_in("returned", |it| it["reusable"] == true && matches(it))
    }

    /// Keys with the card of some buyer, or with one that no grab uses.
    fn any_card(&mut self) -> Value {
        json!({"card": format!("card-{}", self.between(0, 7))})
    }

    /// Pays for some of the units that the order lists.
    fn pay(&mut self, order: &Value) -> Response {
        let items = self.pick_several(list(&order["items"]), 2);
        let mut units = |item: &Value| self.between(1, number(&item["quantity"])).unsigned_abs();
        let paid: Vec<_> =
            items.iter().map(|item| (text(&item["promotion_id"]), units(item))).collect();
        self.sale.node.order(text(&order["order_id"])).pay(&paid)
    }

    fn change(&self, order: &Value, change: &Value) -> Response {
        self.sale.node.order(text(&order["order_id"])).change(change)
    }

    /// The first of the order's items with fewer units.
    fn fewer_units(&mut self, order: &Value) -> Option<Value> {
        let old = self.pick(list(&order["items"]))?;
        let kept = self.between(0, number(&old["quantity"]) - 1);
        Some(item(text(&old["promotion_id"]), kept))
    }
}

pub fn grab(step: &mut Step<'_>) -> Option<Response> {
    let items = step.items(1, |_| true)?;
    let grab = step.new_grab(&items);
    Some(step.sale.node.post("/v1/grabs", &grab))
}

pub fn grab_cart(step: &mut Step<'_>) -> Option<Response> {
    let items = step.active_items(3)?;
    let grab = step.new_grab(&items);
    Some(step.sale.node.post("/v1/grabs", &grab))
}

pub fn grab_or_wait(step: &mut Step<'_>) -> Option<Response> {
    let items = step.items(1, |promotion| promotion["waiting_list"].is_object())?;
    let mut grab = step.new_grab(&items);
    grab["wait"] = json!(true);
    Some(step.sale.node.post("/v1/grabs", &grab))
}

/// The grant and the payment share one log entry.
pub fn grab_and_pay_in_batch(step: &mut Step<'_>) -> Option<Response> {
    let items = step.active_items(2)?;
    let grab = step.new_grab(&items);
    let requests = json!([{"grab": grab}, {"confirm": {"order_id": grab["order_id"]}}]);
    Some(step.sale.node.post("/v1/batch", &json!({"requests": requests})))
}

pub fn grab_over_redis(step: &mut Step<'_>) -> Option<Response> {
    let (item, id) = (step.active_items(1)?.remove(0), step.new_order_id());
    let (promotion, units) = (text(&item["promotion_id"]), &item["quantity"]);
    let grab = format!("GRAB {id} ann {} app {promotion} {units} KEY card card-0", IPS[0]);
    RedisClient::connect(&step.sale.redis_address).call(&grab);
    Some(step.sale.node.order(&id).response())
}

pub fn reserve(step: &mut Step<'_>) -> Option<Response> {
    let (items, pin) = (step.active_items(2)?, step.pick(&PINS));
    let order = json!({"order_id": step.new_order_id(), "pin": pin});
    step.replace(&order, &items)
}

pub fn edit_cart(step: &mut Step<'_>) -> Option<Response> {
    let may_be_plain = step.chance(20);
    let order = step.pick_in("held", |order| may_be_plain || order["revision"].is_number())?;
    let count = step.between(0, 2);
    let items = step.active_items(count).unwrap_or_default();
    step.replace(&order, &items)
}

pub fn hold_again(step: &mut Step<'_>) -> Option<Response> {
    let order = step.reusable_order(|_| true)?;
    let items = step.active_items(2)?;
    step.replace(&order, &items)
}

pub fn pay_for_some(step: &mut Step<'_>) -> Option<Response> {
    let order = step.pick_in("held", |_| true)?;
    Some(step.pay(&order))
}

pub fn pay_late(step: &mut Step<'_>) -> Option<Response> {
    let order = step.reusable_order(|order| order["reason"] == "expired")?;
    Some(step.pay(&order))
}

pub fn change_card(step: &mut Step<'_>) -> Option<Response> {
    let order = step.pick_in("held", |order| order["pin"].is_string())?;
    let buyer = PINS.iter().position(|pin| order["pin"] == *pin)?;
    let same = |old: &Value| item(text(&old["promotion_id"]), number(&old["quantity"]));
    let items: Vec<Value> = list(&order["items"]).iter().map(same).collect();
    let mut grab = grab_body(text(&order["order_id"]), buyer, &items);
    let revision = number(&order["revision"]) + 1;
    merge(&mut grab, json!({"replace": true, "revision": revision, "keys": step.any_card()}));
    Some(step.sale.node.post("/v1/grabs", &grab))
}

/// Pays with any card, for a few units more or less than the order lists.
pub fn settle(step: &mut Step<'_>) -> Option<Response> {
    let state = step.pick(&["held", "held", "held", "returned", "waiting", "confirmed"])?;
    let order = step.pick_in(state, |it| state != "returned" || it["reusable"] == true)?;
    let paid = |old: &Value| {
        let units = (number(&old["quantity"]) + step.between(-1, 1)).max(1);
        let mut paid = item(text(&old["promotion_id"]), units);
        if old["currency"].is_string() {
            let cents = (units * number(&old["price_cents"]) + step.between(-1, 4)).max(0);
            merge(&mut paid, json!({"total_cents": cents, "currency": old["currency"]}));
        }
        paid
    };
    let items: Vec<Value> = list(&order["items"]).iter().map(paid).collect();
    let payment = json!({"items": items, "keys": step.any_card()});
    Some(step.sale.node.order(text(&order["order_id"])).settle(&payment))
}

/// The grant, the change of the card and the payment share one log entry.
pub fn settle_in_batch(step: &mut Step<'_>) -> Option<Response> {
    let items = step.active_items(2)?;
    let grab = step.new_grab(&items);
    let settle = json!({"order_id": grab["order_id"], "items": items, "keys": step.any_card()});
    let batch = json!({"requests": [{"grab": grab}, {"settle": settle}]});
    Some(step.sale.node.post("/v1/batch", &batch))
}

pub fn make_final(step: &mut Step<'_>) -> Option<Response> {
    let order = step.reusable_order(|_| true)?;
    Some(step.sale.node.order(text(&order["order_id"])).cancel("downstream"))
}

pub fn confirm(step: &mut Step<'_>) -> Option<Response> {
    let order = step.pick_order(|order| order["state"] == "held")?;
    Some(step.sale.node.order(text(&order["order_id"])).confirm())
}

pub fn cancel(step: &mut Step<'_>) -> Option<Response> {
    let order = step.pick_order(|order| order["state"] != "returned")?;
    let reason = step.pick(&["user", "user", "stock", "downstream"]);
    let order = step.sale.node.order(text(&order["order_id"]));
    Some(order.cancel_with(&json!({"reason": reason, "refund": true})))
}

/// The stock of all items is missing, or that of one.
pub fn cancel_missing(step: &mut Step<'_>) -> Option<Response> {
    let order = step.pick_order(holds_units)?;
    let mut cancel = json!({"reason": "stock", "refund": true, "restock": false});
    if step.chance(60) {
        cancel["missing"] = json!([step.pick(list(&order["items"]))?["promotion_id"]]);
    }
    let order = step.sale.node.order(text(&order["order_id"]));
    Some(order.cancel_with(&cancel))
}

/// Grabs a cart with one call of the Redis script for each item, and may roll one item back.
pub fn grab_cart_by_script(step: &mut Step<'_>) -> Option<Response> {
    let items = step.active_items(3)?;
    let id = step.new_order_id();
    let mut redis = RedisClient::connect(&step.sale.redis_address);
    let mut call = |script: &str, item: &Value, arguments: &str| {
        let keys =
            ["S", "P", "I", "R"].map(|key| format!("C_{{{}}}_{key}", text(&item["promotion_id"])));
        let keys = keys.iter().map(String::as_str);
        let words = ["EVAL", script, "4"].into_iter().chain(keys);
        redis.call_args(&words.chain(arguments.split(' ')).collect::<Vec<_>>())
    };
    let mut has_order = false;
    for item in &items {
        let arguments = format!("{id} ann {} {} 9999 9999 9999", IPS[0], item["quantity"]);
        has_order |=
            call(include_str!("../../../../../docs/redis/grab.lua"), item, &arguments) == "1";
    }
    if has_order && step.chance(50) {
        call(include_str!("../../../../../docs/redis/rollback.lua"), &step.pick(&items)?, &id);
    }
    Some(step.sale.node.order(&id).response())
}

pub fn cancel_in_advance(step: &mut Step<'_>) -> Option<Response> {
    let (promotion_id, id) = (step.pick(&step.popular(|_| true))?, step.new_order_id());
    let cancel = json!({"reason": "downstream", "promotion_ids": [promotion_id]});
    Some(step.sale.node.order(&id).cancel_with(&cancel))
}

/// For a paid order, this is a partial refund.
pub fn release(step: &mut Step<'_>) -> Option<Response> {
    let order = step.pick_order(holds_units)?;
    let (item, restock) = (step.fewer_units(&order)?, step.chance(70));
    Some(step.change(&order, &json!({"items": [item], "refund": true, "restock": restock})))
}

/// Takes units of one or two promotions, and often releases others in the same decision.
pub fn exchange(step: &mut Step<'_>) -> Option<Response> {
    let order = step.pick_order(holds_units)?;
    let count = step.between(1, 2);
    let mut take = step.active_items(count)?;
    if step.chance(30) {
        let own = step.pick(list(&order["items"]))?;
        take = vec![item(text(&own["promotion_id"]), number(&own["quantity"]) + 1)];
    }
    let mut change = json!({"take": take, "keys": {"card": "card-0"}, "refund": true});
    let fewer = step.fewer_units(&order)?;
    let is_taken = take.iter().any(|taken| taken["promotion_id"] == fewer["promotion_id"]);
    if !is_taken && step.chance(60) {
        (change["items"], change["restock"]) = (json!([fewer]), json!(step.chance(80)));
    }
    if step.chance(15) {
        change["pin"] = json!(step.pick(&PINS));
    }
    Some(step.change(&order, &change))
}

/// Swaps all units of an order for one other unit, again and again.
pub fn exchange_many_times(step: &mut Step<'_>) -> Option<Response> {
    let mut order = step.pick_order(holds_units)?;
    let (ids, mut last) = (step.popular(|promotion| promotion["state"] == "active"), None);
    for id in ids.iter().cycle().take(MANY_EXCHANGES) {
        let old = list(&order["items"]).iter().map(|old| text(&old["promotion_id"]));
        let mut take: Vec<Value> = old.filter(|old| old != id).map(|old| item(old, 0)).collect();
        take.push(item(id, 1));
        let change = json!({"take": take, "keys": {"card": "card-1"}, "refund": true});
        let response = step.change(&order, &change);
        match response.status {
            200 => order = last.insert(response).json(),
            404 | 409 => {}
            _ => return Some(response),
        }
    }
    last
}

/// Swaps some units of a paid order for as many of another promotion.
pub fn swap(step: &mut Step<'_>) -> Option<Response> {
    let order = step.pick_order(|order| order["state"] == "confirmed")?;
    let fewer = step.fewer_units(&order)?;
    let units_of = |id: &Value| {
        let found = list(&order["items"]).iter().find(|item| item["promotion_id"] == *id);
        found.map_or(0, |item| number(&item["quantity"]))
    };
    let is_other = |promotion: &Value| {
        let id = &promotion["promotion_id"];
        promotion["state"] == "active" && *id != fewer["promotion_id"] && !is_pool(text(id))
    };
    let id = step.pick(&step.popular(is_other))?;
    let released = units_of(&fewer["promotion_id"]) - number(&fewer["quantity"]);
    let change = json!({
        "items": [fewer], "take": [item(&id, units_of(&json!(id)) + released)],
        "keys": {"card": "card-0"}, "keep_price": true,
    });
    Some(step.change(&order, &change))
}

pub fn shrink_entry(step: &mut Step<'_>) -> Option<Response> {
    let entry = step.pick_in("waiting", |entry| number(&entry["items"][0]["quantity"]) > 1)?;
    let one = item(text(&entry["items"][0]["promotion_id"]), 1);
    Some(step.change(&entry, &json!({"items": [one]})))
}

pub fn move_entry(step: &mut Step<'_>) -> Option<Response> {
    let entry = step.pick_in("waiting", |entry| number(&entry["position"]) > 1)?;
    Some(step.change(&entry, &json!({"position": 1})))
}

pub fn transfer(step: &mut Step<'_>) -> Option<Response> {
    let (order, pin) = (step.pick_order(holds_units)?, step.pick(&PINS));
    Some(step.change(&order, &json!({"pin": pin})))
}

pub fn move_deadline(step: &mut Step<'_>) -> Option<Response> {
    let order = step.pick_order(|order| order["state"] == "held")?;
    let stretches = step.between(0, 3);
    let pay_by = step.sale.time_in(after_stretches(stretches));
    Some(step.change(&order, &json!({"pay_by": pay_by})))
}

/// Books any lines at any total, for an order in any state or for a new one. A refusal has the
/// status 200 too, so the response is that of the order, or none.
pub fn book(step: &mut Step<'_>) -> Option<Response> {
    let mut items = step.items(2, |_| true)?;
    let state = step.pick(&["held", "returned", "waiting", "lost"])?;
    let mut paid = step.new_grab(&items);
    if state != "lost" {
        let order = step.pick_in(state, |_| true)?;
        paid["order_id"] = order["order_id"].clone();
        if let Some(own) = step.pick(list(&order["items"]))
            && items.iter().all(|item| item["promotion_id"] != own["promotion_id"])
        {
            items[0]["promotion_id"] = own["promotion_id"].clone();
        }
    }

    for item in &mut items {
        merge(item, json!({"total_cents": step.between(0, 999), "currency": "CNY"}));
    }
    let ago_ms = step.between(0, 5_000);
    let paid_at = step.sale.time_in(-ago_ms);
    merge(&mut paid, json!({"items": items, "keys": step.any_card(), "paid_at": paid_at}));

    let response = step.sale.node.post("/v1/paid-orders", &json!({"orders": [paid]}));
    (response.status != 200 || response.json()["results"][0]["outcome"] == "paid")
        .then_some(response)
}

/// Pays the buyer's held orders and cancels the waiting ones, because they would block the erasure.
pub fn erase(step: &mut Step<'_>) -> Option<Response> {
    let (pin, node) = (step.pick(&PINS)?, &step.sale.node);
    loop {
        let response = node.post_text(&format!("/v1/pins/{pin}/erase"), "");
        if response.status != 409 {
            return Some(response);
        }
        for id in list(&response.refused(409, "open_orders")["orders"]) {
            let order = node.order(text(id));
            if order.confirm().status != 200 {
                order.cancel("user").expect(200);
            }
        }
    }
}
