//! The writes that create and change promotions.

use qiang_tests::Response;
use serde_json::{Value, json};

use super::Step;
use crate::agreement::sale::after_stretches;
use crate::agreement::state::{list, number, text};

/// Generates the value of a field.
type Term = fn(&mut Step<'_>) -> Value;

/// The options that can be set at creation and changed later, and the percentage of the promotions
/// that start with each.
const TERMS: &[(&str, u64, Term)] = &[
    ("price", 80, price),
    ("limits", 35, limits),
    ("waiting_list", 55, waiting_list),
    ("title", 50, |step| json!(format!("Sale, \"{}\" 号", step.between(1, 99)))),
    ("channels", 15, |step| json!(["app", step.pick(&["web", "kiosk"])])),
    ("rate", 10, |_| json!({"window_ms": 1000, "attempts": 100_000})),
    ("payment_timeout_ms", 100, |step| json!(after_stretches(step.between(0, 2)))),
    ("ends_at", 25, |step| json!(step.some_later_time(1))),
];

/// Every fourth promotion is meant as a pool.
const POOL_EVERY: usize = 4;

/// Most writes choose among this many of the newest open promotions, so that they compete.
const POPULAR: usize = 10;

fn price(step: &mut Step<'_>) -> Value {
    let currency = if step.chance(85) { "CNY" } else { "USD" };
    json!({"original_cents": 9900, "promotion_cents": step.between(0, 5000), "currency": currency})
}

fn waiting_list(step: &mut Step<'_>) -> Value {
    let offer_ms = step.chance(40).then(|| after_stretches(0));
    json!({"max": step.pick(&[2, 30, 30]), "strict": step.chance(30), "payment_timeout_ms": offer_ms})
}

fn limits(step: &mut Step<'_>) -> Value {
    let all = [
        ("per_order", json!(step.between(3, 6))),
        ("per_pin", json!(step.between(3, 8))),
        ("per_ip", json!(step.between(6, 12))),
        ("per_key", json!({"card": step.between(3, 8)})),
        ("unpaid_per_pin", json!(step.between(1, 3))),
        ("unpaid_counts_cancels", json!(true)),
        ("count_waiting", json!(false)),
        ("period_ms", json!(after_stretches(1))),
        ("ipv6_prefix", json!(64)),
    ];
    let mut limits: Value = all.into_iter().filter(|_| step.chance(50)).collect();
    // These two modify another limit.
    for (name, needed) in [("period_ms", "per_pin"), ("unpaid_counts_cancels", "unpaid_per_pin")] {
        if limits.get(name).is_some() && limits.get(needed).is_none() {
            limits[needed] = json!(3);
        }
    }
    limits
}

impl Step<'_> {
    fn some_later_time(&mut self, stretches_min: i64) -> String {
        let stretches = self.between(stretches_min, stretches_min + 1);
        self.sale.time_in(after_stretches(stretches))
    }

    /// The promotions that match, newest first.
    fn promotions(&self, matches: impl Fn(&Value) -> bool) -> Vec<Value> {
        let page = self.sale.node.get("/v1/promotions?limit=1000").expect(200);
        let mut found: Vec<Value> = list(&page["promotions"]).into();
        found.retain(matches);
        // Two promotions can have the same `created_at`, so it would not give a fixed order.
        let ids = &self.sale.ids.promotions;
        found.sort_by_cached_key(|it| ids.iter().rev().position(|id| it["promotion_id"] == *id));
        found
    }

    /// The ids of the popular promotions that match. Their pools are open too.
    pub(super) fn popular(&self, matches: impl Fn(&Value) -> bool) -> Vec<String> {
        let open = self.promotions(is_open);
        let is_open_pool = |id: &Value| open.iter().any(|pool| pool["promotion_id"] == *id);
        let found =
            open.iter().filter(|it| matches(it) && list(&it["pools"]).iter().all(is_open_pool));
        let id = |promotion: &Value| text(&promotion["promotion_id"]).to_owned();
        found.take(POPULAR).map(id).collect()
    }

    fn pick_promotion(&mut self, matches: impl Fn(&Value) -> bool) -> Option<Value> {
        self.pick(&self.promotions(matches))
    }

    fn patch(&self, promotion: &Value, change: &Value) -> Response {
        let id = text(&promotion["promotion_id"]);
        self.sale.node.promotion_by_id(id).patch(change)
    }

    /// A new id, or sometimes that of a purged promotion.
    fn promotion_id(&mut self) -> String {
        let old = self.pick(&self.sale.ids.promotions.clone());
        let is_purged = |id: &String| self.sale.node.promotion_by_id(id).response().status == 404;
        let purged = old.filter(is_purged);
        let ids = &mut self.sale.ids.promotions;
        let id = match purged {
            Some(id) => id,
            None if ids.len().is_multiple_of(POOL_EVERY) => format!("pool-{}", ids.len()),
            None => format!("sale-{}", ids.len()),
        };
        ids.retain(|other| *other != id);
        ids.push(id.clone());
        id
    }
}

fn is_open(promotion: &Value) -> bool {
    !matches!(text(&promotion["state"]), "ended" | "deleted")
}

pub(super) fn is_pool(id: &str) -> bool {
    id.starts_with("pool")
}

fn has_pending_draw(promotion: &Value) -> bool {
    promotion["draw"].is_object() && promotion["draw"]["seed"].is_null()
}

#[expect(clippy::unnecessary_wraps, reason = "every write has this signature")]
pub fn create(step: &mut Step<'_>) -> Option<Response> {
    let id = step.promotion_id();
    let quantity = if is_pool(&id) { step.between(15, 60) } else { step.between(0, 14) };
    let sku = format!("sku-{}", step.between(0, 2));
    let mut body = json!({"promotion_id": id, "quantity": quantity, "sku_ids": [sku]});
    for (name, percent, term) in TERMS {
        if step.chance(*percent) {
            body[name] = term(step);
        }
    }
    if !is_pool(&id) {
        let pools = step.popular(|pool| is_pool(text(&pool["promotion_id"])));
        let count = step.between(0, 2);
        body["pools"] = json!(step.pick_several(&pools, count));
        let next_stretch = step.sale.time_in(after_stretches(0));
        if body["waiting_list"].is_object() && step.chance(40) {
            body["draw"] = json!({"at": next_stretch});
        } else if step.chance(10) {
            body["starts_at"] = json!(next_stretch);
        }
    }
    Some(step.sale.node.post("/v1/promotions", &body))
}

pub fn change_terms(step: &mut Step<'_>) -> Option<Response> {
    let promotion = step.pick_promotion(is_open)?;
    let (name, _, term) = step.pick(TERMS)?;
    let may_remove = matches!(name, "price" | "rate" | "ends_at")
        || name == "waiting_list" && !has_pending_draw(&promotion);
    let value = if may_remove && step.chance(50) { Value::Null } else { term(step) };
    Some(step.patch(&promotion, &json!({name: value})))
}

pub fn change_price(step: &mut Step<'_>) -> Option<Response> {
    let (promotion, price) = (step.pick_promotion(is_open)?, price(step));
    Some(step.patch(&promotion, &json!({"price": price})))
}

pub fn change_quantity(step: &mut Step<'_>) -> Option<Response> {
    let is_scarce = |promotion: &Value| is_open(promotion) && number(&promotion["remaining"]) < 9;
    let (promotion, units) = (step.pick_promotion(is_scarce)?, step.between(-3, 12));
    Some(step.patch(&promotion, &json!({"add_quantity": units})))
}

pub fn import_correction(step: &mut Step<'_>) -> Option<Response> {
    let promotion = step.pick_promotion(is_open)?;
    let line = json!({
        "promotion_id": promotion["promotion_id"], "quantity": step.between(10, 40),
        "sku_ids": ["sku-0", "sku-1"],
    });
    Some(step.sale.node.post("/v1/promotions/import?update=true", &line))
}

/// Creates a draw with more entries than units.
pub(super) fn open_draw(step: &mut Step<'_>) -> Value {
    let id = format!("draw-{}", step.sale.ids.promotions.len());
    step.sale.ids.promotions.push(id.clone());
    let body = json!({
        "promotion_id": id, "quantity": 3, "price": price(step), "waiting_list": {"max": 30},
        "draw": {"at": step.sale.time_in(after_stretches(0))},
        "payment_timeout_ms": after_stretches(0),
    });
    let promotion = step.sale.node.post("/v1/promotions", &body).expect(201);
    for _ in 0..5 {
        let mut entry = step.new_grab(&[json!({"promotion_id": id, "quantity": 1})]);
        entry["wait"] = json!(true);
        step.sale.node.post("/v1/grabs", &entry).expect(202);
    }
    promotion
}

#[expect(clippy::unnecessary_wraps, reason = "every write has this signature")]
pub fn draw_now(step: &mut Step<'_>) -> Option<Response> {
    let pending = step.pick_promotion(|it| is_open(it) && has_pending_draw(it));
    let promotion = pending.unwrap_or_else(|| open_draw(step));
    Some(step.patch(&promotion, &json!({"draw": {"at": step.sale.time_in(-1000)}})))
}

pub fn stop_or_resume(step: &mut Step<'_>) -> Option<Response> {
    let stopped = step.pick_promotion(|promotion| promotion["state"] == "stopped");
    let action = if stopped.is_some() { "resume" } else { "stop" };
    let promotion = stopped.or_else(|| step.pick_promotion(is_open))?;
    let path = format!("/v1/promotions/{}/{action}", text(&promotion["promotion_id"]));
    Some(step.sale.node.post_text(&path, ""))
}

/// Prefers a promotion with waiting orders, because few other writes leave an order unserved.
pub fn call_off(step: &mut Step<'_>) -> Option<Response> {
    let promotion = step
        .pick_promotion(|promotion| number(&promotion["waiting"]) > 0)
        .or_else(|| step.pick_promotion(|promotion| number(&promotion["granted"]) > 0))?;
    let refund = step.chance(60);
    let promotion = step.sale.node.promotion_by_id(text(&promotion["promotion_id"]));
    Some(promotion.call_off(refund))
}

/// Calls off a promotion first, if no ended one has units.
pub fn remove_unsold(step: &mut Step<'_>) -> Option<Response> {
    let has_units = |promotion: &Value| number(&promotion["remaining"]) > 0;
    let Some(promotion) = step.pick_promotion(|it| it["state"] == "ended" && has_units(it)) else {
        let id = format!("over-{}", step.sale.ids.promotions.len());
        step.create(&id, json!({"quantity": 9}));
        step.sale.node.promotion_by_id(&id).call_off(false).expect(200);
        return remove_unsold(step);
    };

    let units = step.between(1, number(&promotion["remaining"]));
    Some(step.patch(&promotion, &json!({"add_quantity": -units})))
}

pub fn reopen(step: &mut Step<'_>) -> Option<Response> {
    let promotion = step.pick_promotion(|promotion| promotion["state"] == "ended")?;
    Some(step.patch(&promotion, &json!({"ends_at": null})))
}

/// Only the orders of deleted promotions are purged within a day.
pub fn delete(step: &mut Step<'_>) -> Option<Response> {
    let promotion = step.pick_promotion(|promotion| promotion["state"] != "deleted")?;
    let promotion = step.sale.node.promotion_by_id(text(&promotion["promotion_id"]));
    Some(promotion.delete())
}
