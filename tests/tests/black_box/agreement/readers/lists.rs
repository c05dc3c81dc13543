//! `GET /v1/orders` and `GET /v1/promotions`, with every filter and in small pages.

use qiang_tests::{Client, url_encode};
use serde_json::{Value, json};

use crate::agreement::report::Report;
use crate::agreement::state::{ById, State, list, number, replicated, text};
use crate::agreement::writes::PINS;

const ORDER_STATES: [&str; 4] = ["waiting", "held", "confirmed", "returned"];
const PROMOTION_STATES: [&str; 6] =
    ["scheduled", "active", "sold_out", "stopped", "ended", "deleted"];

/// Small, so that most lists have several pages.
const PAGE_SIZE: usize = 23;

/// The parameters of a list, with their values.
#[derive(Debug, Clone)]
pub struct Filter(Vec<(&'static str, String)>);

impl Filter {
    fn of(parameters: &[(&'static str, &str)]) -> Self {
        let own = |(name, value): &(&'static str, &str)| (*name, (*value).to_owned());
        Filter(parameters.iter().map(own).collect())
    }

    /// No filter, each filter alone with each of its values, and some combinations.
    pub fn of_orders(state: &State) -> Vec<Self> {
        let mut all = vec![Self::of(&[])];
        all.extend(ORDER_STATES.map(|state| Self::of(&[("state", state)])));
        all.extend(PINS.map(|pin| Self::of(&[("pin", pin)])));
        let held = state.orders.values().filter(|order| order["state"] == "held");
        let deadlines = held.map(|order| ("pay_before", text(&order["pay_by"])));
        all.extend(deadlines.take(3).map(|deadline| Self::of(&[deadline])));
        for (at, id) in state.promotions.keys().enumerate() {
            let promotion = ("promotion_id", id.as_str());
            let (state, pin) = (("state", ORDER_STATES[at % 4]), ("pin", PINS[at % 7]));
            let combined: [&[_]; 4] =
                [&[promotion, state], &[promotion, pin], &[pin, state], &[promotion, pin, state]];
            all.extend([Self::of(&[promotion]), Self::of(combined[at / 4 % 4])]);
        }
        all
    }

    pub fn of_promotion_states() -> Vec<Self> {
        let states = PROMOTION_STATES.map(|state| Self::of(&[("state", state)]));
        states.into_iter().chain([Self::of(&[])]).collect()
    }

    pub fn query(&self) -> String {
        let pair = |(name, value): &(&str, String)| format!("{name}={}", url_encode(value));
        self.0.iter().map(pair).collect::<Vec<_>>().join("&")
    }

    pub fn promotion_id(&self) -> Option<&str> {
        let found = self.0.iter().find(|(name, _)| *name == "promotion_id");
        found.map(|(_, id)| id.as_str())
    }

    /// The orders that the list must have. One that was cancelled in advance is in no list.
    pub fn orders(&self, state: &State) -> ById {
        let mut orders = self.matching(&state.orders, |order, name, value| match name {
            "promotion_id" => {
                let mut lines = list(&order["items"]).iter().chain(list(&order["refunds"]));
                lines.any(|line| state.takes_from(line, value))
            }
            "pay_before" => order["state"] == "held" && text(&order["pay_by"]) < value,
            _ => order[name] == value,
        });
        orders.retain(|_, order| order["channel"].is_string());
        orders
    }

    /// The promotions that the list must have.
    pub fn promotions(&self, state: &State) -> ById {
        self.matching(&state.promotions, |promotion, name, value| match name {
            "sku_id" => list(&promotion["sku_ids"]).iter().any(|id| id == value),
            "pool" => list(&promotion["pools"]).iter().any(|id| id == value),
            _ => promotion[name] == value,
        })
    }

    fn matching(&self, all: &ById, matches: impl Fn(&Value, &str, &str) -> bool) -> ById {
        let matches_all =
            |one: &Value| self.0.iter().all(|(name, value)| matches(one, name, value));
        let found = all.iter().filter(|(_, one)| matches_all(one));
        found.map(|(id, one)| (id.clone(), one.clone())).collect()
    }
}

pub fn check_orders(reader: &str, node: &Client, state: &State, report: &mut Report) {
    for filter in Filter::of_orders(state) {
        let found = all_pages(node, "order", &filter);
        let path = format!("orders?{}", filter.query());
        report.compare_all(reader, &path, &filter.orders(state), &found);
    }
    // The list of a pool also has the entries of its members, in no particular order.
    let lists = state.promotions.iter();
    for (id, promotion) in
        lists.filter(|(id, it)| number(&it["waiting"]) > 0 && !id.starts_with("pool"))
    {
        let filter = Filter::of(&[("promotion_id", id), ("state", "waiting")]);
        let is_ranked = promotion["draw"].is_null() || promotion["draw"]["seed"].is_string();
        let expected = (1..=number(&promotion["waiting"])).map(|at| json!(is_ranked.then_some(at)));
        let found = in_pages(node, "order", &filter, 2).into_iter();
        let found = found.map(|order| order["position"].clone());
        report.compare(reader, &filter.query(), &expected.collect(), &found.collect());
    }
}

pub fn check_promotions(reader: &str, node: &Client, state: &State, report: &mut Report) {
    let mut filters = Filter::of_promotion_states();
    filters.push(Filter::of(&[("sku_id", "sku-0")]));
    filters.push(Filter::of(&[("sku_id", "sku-1"), ("state", "active")]));
    filters.push(Filter::of(&[("promotion_id", "sale-1")]));
    for pool in state.promotions.keys().filter(|id| id.starts_with("pool")) {
        filters.push(Filter::of(&[("pool", pool)]));
    }
    for filter in filters {
        let found = all_pages(node, "promotion", &filter);
        let path = format!("promotions?{}", filter.query());
        report.compare_all(reader, &path, &filter.promotions(state), &found);
    }
}

/// `kind` is `order` or `promotion`.
fn all_pages(node: &Client, kind: &str, filter: &Filter) -> ById {
    let mut all = ById::new();
    for one in in_pages(node, kind, filter, PAGE_SIZE) {
        let id = text(&one[format!("{kind}_id")]).to_owned();
        let earlier = all.insert(id, replicated(one));
        assert_eq!(earlier, None, "{filter:?} lists it twice");
    }
    all
}

fn in_pages(node: &Client, kind: &str, filter: &Filter, page_size: usize) -> Vec<Value> {
    let (mut all, mut after) = (Vec::new(), String::new());
    loop {
        let path = format!("/v1/{kind}s?limit={page_size}&{}{after}", filter.query());
        let page = node.get(&path).expect(200);
        all.extend_from_slice(list(&page[format!("{kind}s")]));
        match page["next"].as_str() {
            Some(next) => after = format!("&after={}", url_encode(next)),
            None => return all,
        }
    }
}
