//! The Redis protocol: `GRAB.ORDER`, and the counters of a promotion.

use qiang_tests::RedisClient;
use serde_json::json;

use crate::agreement::report::Report;
use crate::agreement::sale::Sale;
use crate::agreement::state::{ById, State, number};

pub fn check(sale: &Sale, state: &State, report: &mut Report) {
    let mut redis = RedisClient::connect(&sale.redis_address);
    let mut orders = ById::new();
    for id in &sale.ids.orders {
        let reply = redis.call(&format!("GRAB.ORDER {id}"));
        if !reply.starts_with("-ORDER_NOT_FOUND") {
            let order = serde_json::from_str(&reply).unwrap_or_else(|_| json!(reply));
            orders.insert(id.clone(), order);
        }
    }
    report.compare_all("Redis", "orders", &state.orders, &orders);
    for id in &sale.ids.promotions {
        let readable = state.promotions.get(id).filter(|it| it["state"] != "deleted");
        let expected = readable.map(|promotion| {
            let offered = number(&promotion["original"]) + number(&promotion["added"]);
            format!("[{offered}, {}]", promotion["remaining"])
        });
        let expected = json!(expected.as_deref().unwrap_or("[nil, nil]"));
        let found = json!(redis.call(&format!("HMGET C_{{{id}}}_S o b")));
        report.compare("Redis", id, &expected, &found);
    }
}
