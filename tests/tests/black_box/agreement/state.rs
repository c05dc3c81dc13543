//! The reference that all other readers are compared with: what `GET /v1/promotions/{id}` and
//! `GET /v1/orders/{id}` return. Also helpers for reading JSON.

use std::collections::BTreeMap;

use qiang_tests::Client;
use serde_json::Value;

use super::sale::Ids;

/// Promotions or orders in the API's format, by id.
pub type ById = BTreeMap<String, Value>;

/// Everything that exists and was not purged.
#[derive(Debug, Default)]
pub struct State {
    pub promotions: ById,
    pub orders: ById,
}

impl State {
    pub fn read(node: &Client, ids: &Ids) -> Self {
        let read = |kind: &str, id: &String| {
            let response = node.get(&format!("/v1/{kind}/{id}"));
            (response.status != 404).then(|| (id.clone(), replicated(response.expect(200))))
        };
        let (promotions, orders) = (ids.promotions.iter(), ids.orders.iter());
        State {
            promotions: promotions.filter_map(|id| read("promotions", id)).collect(),
            orders: orders.filter_map(|id| read("orders", id)).collect(),
        }
    }

    /// Whether an item takes units from a promotion, directly or as one of its pools.
    pub fn takes_from(&self, item: &Value, promotion_id: &str) -> bool {
        let pools = &self.promotions[text(&item["promotion_id"])]["pools"];
        item["promotion_id"] == promotion_id || list(pools).iter().any(|id| id == promotion_id)
    }
}

/// Removes the count of attempts, which only the running leader has. Also removes the kept units,
/// which follow from the orders. The reader `availability` checks them.
pub fn replicated(mut shown: Value) -> Value {
    remove(&mut shown, &["attempts", "kept"]);
    shown
}

pub fn remove(object: &mut Value, names: &[&str]) {
    let fields = object.as_object_mut().expect("an object");
    fields.retain(|name, _| !names.contains(&name.as_str()));
}

/// An object with these fields of `object`. A field that it lacks is null.
pub fn select(object: &Value, names: &[&str]) -> Value {
    let field = |name: &&str| ((*name).to_owned(), object[name].clone());
    names.iter().map(field).collect()
}

/// Overwrites the fields of `object` with those of `fields`.
pub fn merge(object: &mut Value, fields: Value) {
    let Value::Object(fields) = fields else {
        panic!("{fields} is not an object");
    };
    object.as_object_mut().expect("an object").extend(fields);
}

#[track_caller]
pub fn text(value: &Value) -> &str {
    let text = value.as_str();
    text.unwrap_or_else(|| panic!("{value} is not a string"))
}

/// An absent number is 0.
#[track_caller]
pub fn number(value: &Value) -> i64 {
    let number = value.as_i64().or(value.is_null().then_some(0));
    number.unwrap_or_else(|| panic!("{value} is not a number"))
}

/// An absent list is empty.
#[track_caller]
pub fn list(value: &Value) -> &[Value] {
    let list = value.as_array().map(Vec::as_slice);
    let list = list.or(value.is_null().then_some(&[]));
    list.unwrap_or_else(|| panic!("{value} is not a list"))
}

pub fn add(object: &mut Value, name: &str, amount: i64) {
    object[name] = (number(&object[name]) + amount).into();
}

/// The units of an item by purchase: those of the grab if any are left, then those of each
/// exchange. Each has `quantity`, `price_cents` and `currency`.
pub fn purchases(item: &Value) -> Vec<Value> {
    let purchase = |of| select(of, &["quantity", "price_cents", "currency"]);
    let added = list(&item["added"]);
    let mut first = purchase(item);
    for added in added {
        add(&mut first, "quantity", -number(&added["quantity"]));
    }
    let first = (first["quantity"] != 0).then_some(first);
    first.into_iter().chain(added.iter().map(purchase)).collect()
}

/// A time in UTC from a database or a spreadsheet, in the API's format.
pub fn api_time(time: &str) -> String {
    let time = time.split('+').next().unwrap_or(time).replace(' ', "T");
    let (seconds, fraction) = time.split_once('.').unwrap_or((&time, ""));
    format!("{seconds}.{fraction:0<3}Z")
}
